"""Runs the real scripts/test and its runner in a scratch repository, with steps that only write down that they ran."""

import os
import re
import shutil
import signal
import subprocess
import sys
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
STEPS = """
BUDGET_TOTAL=10
EXCUSED_SKIPS=('no IPv6')
ran() { echo "$1" >>"$target/ran"; }
step build 1
run_build() { mkdir -p "$tested"; cp program "$tested/klamm"; }
step first 1 reads=first.txt
run_first() { ran first; grep -q good first.txt; ran after-first; }
step second 1 needs=binaries reads=second.txt
run_second() { ran second; }
step slow 0 reads=first.txt by=prove
run_slow() { echo started; sleep 100 & echo $! >"$target/child"; echo waiting; wait; }
step optional 1 needs=no-such-tool by=prove
run_optional() { ran optional; }
step partial 1 wants=no-such-tool by=prove
run_partial() { ran partial; }
step scripted - reads=body by=prove
run_scripted() { ran scripted; source ./body; }
step browser 1 needs=chromium by=prove
run_browser() { ran browser; }
install_packages() { :; }
"""


class Gate:
    def __init__(self, root):
        self.root = root
        shutil.copytree(ROOT / "scripts/gate", root / "scripts/gate")
        for script in ("scripts/test", "scripts/install-tools"):
            shutil.copy(ROOT / script, root / script)
        files = {"scripts/gate/steps.sh": STEPS, ".gitignore": "target\n", "program": "1"}
        for name, text in {**files, "first.txt": "good", "second.txt": ""}.items():
            self.write(name, text)
        subprocess.run(["git", "init", "--quiet"], cwd=root, check=True)

    def write(self, name, text):
        (self.root / name).write_text(text)

    def start(self, *arguments, program="scripts/test", **variables):
        (self.root / "target/ran").unlink(missing_ok=True)
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.root), **variables}
        command = [self.root / program, *arguments]
        return subprocess.Popen(command, env=environment, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)

    def run(self, *arguments, **variables):
        """The exit code, and the steps that ran."""
        process = self.start(*arguments, **variables)
        self.output = process.communicate()[0]
        print(self.output)
        ran = self.root / "target/ran"
        return process.returncode, ran.read_text().split() if ran.exists() else []

    def child_has_ended(self):
        status = Path(f"/proc/{(self.root / 'target/child').read_text().strip()}/status")
        return not status.exists() or "State:\tZ" in status.read_text()


@pytest.fixture
def gate(tmp_path):
    return Gate(tmp_path)


ALL = ["first", "after-first", "second"]


def test_a_failure_ends_its_step_but_not_the_run_and_only_that_step_runs_again(gate):
    gate.write("first.txt", "bad")
    assert gate.run() == (1, ["first", "second"])
    assert re.search(r"^second +passed +\d+ s +1 s", gate.output, re.MULTILINE)
    assert gate.output.endswith("    TEST_SEED=0 scripts/test --quick first\n2 passed, 1 failed, 0 skipped\n")
    assert gate.run("--quick", "first") == (1, ["first"])
    gate.write("first.txt", "good")
    assert gate.run() == (0, ["first", "after-first"])


def test_a_step_runs_again_when_something_that_it_depends_on_changes(gate):
    assert gate.run() == (0, ALL)
    assert gate.run() == (0, [])
    gate.write("second.txt", "edited")
    assert gate.run() == (0, ["second"])
    gate.write("program", "2")
    assert gate.run() == (0, ["second"])
    assert gate.run("second") == (0, ["second"]), "the quick form does not stand for the full one"
    assert gate.run(CI="true") == (0, ALL)
    assert gate.run("--again") == (0, ALL)


def test_a_fresh_clone_runs_everything_even_with_the_same_target_directory(gate):
    gate.run()
    (gate.root / ".git").rename(gate.root / "target/old.git")
    subprocess.run(["git", "init", "--quiet"], cwd=gate.root, check=True)
    assert gate.run() == (0, ALL)


def test_a_failed_build_holds_back_only_the_steps_that_need_it(gate):
    (gate.root / "program").unlink()
    assert gate.run() == (1, ["first", "after-first"])
    assert re.search(r"^second +not run .*the build failed", gate.output, re.MULTILINE)


def test_missing_tools_are_named_and_fail_only_in_ci(gate):
    assert gate.run("optional", "partial") == (0, ["partial"])
    assert "skipped optional: no no-such-tool\nskipped some tests of partial: no no-such-tool\n" in gate.output
    assert gate.output.endswith("\n1 passed, 0 failed, 2 skipped\n")
    assert gate.run("optional", CI="true")[0] == 1
    assert gate.run("partial", CI="true")[0] == 1
    assert gate.run("fist")[0] == gate.run("--quick", "scripted")[0] == 2


def test_every_kind_of_skip_counts_even_if_the_step_does_not_run_again(gate):
    gate.write("test_a.py", "import pytest\n@pytest.mark.parametrize('n', [1, 2])\ndef test(n): pytest.skip('no JDK')")
    printed = [
        "skipped: cut (needs `ip` (iproute2), /dev/net/tun (denied)), full-disk (needs root)",
        "\ufe63 a page (0.2ms) # no screen",
        "ok 3 - a unit # SKIP no clock",
        "-- a demo: skipped, only root can play it",
        "OK (skipped=1)",
    ]
    gate.write("printed", "\n".join(printed))
    rust = "cd /; echo 'ring::writes: no io_uring' >>\"$TEST_SKIPS\""
    gate.write("body", f"'{sys.executable}' -m pytest -q test_a.py; cat printed; {rust}")
    for ran in (["scripted"], []):
        assert gate.run("scripted") == (0, ran)
        assert re.findall("^skipped scripted: (.*)", gate.output, re.MULTILINE) == [
            "ring::writes: no io_uring",
            *["test_a.py:3: no JDK"] * 2,
            "cut: needs `ip` (iproute2), /dev/net/tun (denied)",
            "full-disk: needs root",
            "a page: no screen",
            "a unit: no clock",
            "a demo: only root can play it",
            "a unittest case: run its file with -v for the reason",
        ]
        assert gate.output.endswith("\n1 passed, 0 failed, 9 skipped\n")
    for reason, status in (("no JDK", 1), ("no IPv6", 0)):
        gate.write("body", f"echo 'a test: skipped, {reason}'")
        assert gate.run("scripted", CI="true")[0] == status
        assert gate.output.endswith(", 1 skipped\n")


def test_the_printed_command_installs_what_an_ordinary_user_lacks(gate):
    (gate.root / "bin").mkdir()
    apt_get = '[ "$AS_ROOT" ] && case "$*" in install*chromium) cp bin/id bin/a-browser; esac'
    for name, text in {"id": "echo 1000", "sudo": 'AS_ROOT=$ALLOWED "$@"', "apt-get": apt_get}.items():
        gate.write(f"bin/{name}", f"#!/bin/sh\n{text}\n")
        (gate.root / "bin" / name).chmod(0o755)
    machine = {"PATH": f"{gate.root}/bin:{os.environ['PATH']}", "CHROMIUM": "a-browser"}
    assert gate.run("browser", "optional", **machine) == (0, [])
    command = gate.output.splitlines()[-2].split()
    assert command == ["scripts/install-tools", "chromium"]
    for allowed, status in (("", 1), ("yes", 0), ("", 0)):
        assert subprocess.call(command, cwd=gate.root, env={**machine, "ALLOWED": allowed}) == status
    assert gate.run("browser", **machine) == (0, ["browser"])


def test_a_step_gets_the_seed_and_runs_again_with_another(gate):
    gate.write("body", 'ran "$(printenv TEST_SEED)"')
    assert gate.run("scripted") == (0, ["scripted", "0"])
    assert gate.run("scripted", TEST_SEED="4294967295") == (0, ["scripted", "4294967295"])
    for wrong in ("4294967296", "-1", "08", "fresh"):
        assert gate.run("scripted", TEST_SEED=wrong) == (2, [])


def test_a_step_that_hangs_is_stopped_with_its_children(gate):
    assert gate.run("--quick", "slow", "first", HANG_SECONDS_MIN="1") == (1, ["first", "after-first"])
    assert "stopped after 1 s" in gate.output
    assert gate.child_has_ended()


def test_an_interrupted_run_prints_its_summary(gate):
    process = gate.start("first", "slow")
    assert "waiting\n" in iter(process.stdout.readline, "")
    process.send_signal(signal.SIGTERM)
    output = process.communicate()[0]
    assert process.returncode == 130
    assert re.search(r"^first +passed.*\nslow +stopped", output, re.MULTILINE), output
    assert gate.child_has_ended()


RELEASE_STEPS = """
steps=(build first scripted)
step long - by=release
run_long() { ran "long-$TEST_SEED${LIBRARIES:-}"; cmp "$tested/klamm" klamm; }
"""


def test_the_proof_of_a_release_resumes_and_records_failures_and_skips(gate):
    for folder in ("scripts/proofs", "scripts/lib", "tests/release", "target/release", "bin"):
        (gate.root / folder).mkdir(parents=True)
    for script in ("scripts/proofs/release", "scripts/lib/same-source"):
        shutil.copy(ROOT / script, gate.root / script)
    gate.write("scripts/gate/steps.sh", STEPS.replace('cp program "$tested/klamm"', ":") + RELEASE_STEPS)
    gate.write("Cargo.toml", "")
    commit = "git add Cargo.toml && git -c user.name=test -c user.email=test@localhost commit -qm test"
    subprocess.run(commit, shell=True, cwd=gate.root, check=True)
    klamm = '#!/bin/sh\necho "klamm 1.0.0 ($(git rev-parse --short HEAD))"\n'
    for name in ("klamm", "bin/cargo", "target/release/klamm-sim", "target/release/klamm-faults"):
        gate.write(name, klamm)
        (gate.root / name).chmod(0o755)

    def prove(*arguments):
        path = f"{gate.root}/bin:{Path(sys.executable).parent}:{os.environ['PATH']}"
        return gate.run(gate.root / "klamm", *arguments, program="scripts/proofs/release", PATH=path, LIBRARIES="few")

    gate.write("first.txt", "bad")
    gate.write("body", "echo 'a test: skipped, no JDK'")
    assert prove("first", "scripted") == (1, ["first", "scripted"])
    assert gate.output.endswith("0 passed, 1 failed, 1 incomplete, 2 not run\n")
    record = gate.root / "tests/release/proofs.tsv"
    seed = re.search(r"TEST_SEED=(\d+)", record.read_text())[1]
    gate.write("first.txt", "good")
    gate.write("body", "echo 'a test: skipped, no IPv6'")
    assert prove() == (0, ["first", "after-first", "scripted", f"long-{seed}"])
    assert re.search(r"first\tpassed\t\d+\t1\tnone\nscripted\tpassed\t\d+\t0\t.*no IPv6\n", record.read_text())
    suite_results = record.with_name("kafka-suite.jsonl")
    suite_results.touch()
    assert prove() == (0, [])
    record.write_text(f"{record.read_text()}undeclared\tfailed\t1\t1\tnone\n")
    assert prove() == (1, [])
    gate.write("klamm", f"{klamm}# another build")
    assert prove() == (1, [])
    assert prove("--seed=7000000") == (2, [])
    assert suite_results.exists()
    assert prove("--new", "--seed=7000000", "scripted") == (1, ["scripted"])
    assert not suite_results.exists()
    assert "TEST_SEED=7000000" in gate.output
    # Other runs start while a step is running.
    other_runs = ("./klamm scripted first", "./klamm --new first", "bin/cargo long")
    gate.write("body", "".join(f"scripts/proofs/release {arguments} || true\n" for arguments in other_runs))
    assert prove("--new", "scripted", "first") == (1, ["scripted", "first", "after-first"])
    assert gate.output.endswith("2 passed, 0 failed, 0 incomplete, 2 not run\n")
    assert (gate.root / "target/prove/release/scripted.0.log").read_text().count("Another run is in progress") == 2
    gate.write("Cargo.toml", "edited")
    assert prove() == (1, [])


# These entries of scripts/prove give figures, or repeat a step under another name.
MEASUREMENTS = """failures environments scrub-latency first-write beside-kafka disk-bandwidth moves-beside-kafka sizes
    mirror-maker compaction groups queues stock-clients slow-nodes many-partitions restart data-threads batch-cost"""
COVERED = "release tests kafka-commands reassign garbage"


def test_a_release_runs_every_proof():
    entries = re.findall(r"(?m)^#   scripts/prove (\S+)", (ROOT / "scripts/prove").read_text())
    steps = subprocess.check_output([ROOT / "scripts/test", "--names", "--release"], text=True)
    assert set(entries) - set(steps.split()) == set(f"{MEASUREMENTS} {COVERED}".split())


def test_the_table_of_packages_has_every_tool_of_the_real_steps():
    each = 'for tool in $tools; do echo "$tool"; packages_of "$tool"; done'
    script = f"source scripts/gate/tools.sh; missing() {{ :; }}; tools=$(scripts/test --tools --release); {each}"
    subprocess.run(["bash", "-ec", script], cwd=ROOT, check=True)


def test_the_budgets_of_the_real_steps_fit_the_total():
    environment = {**os.environ, "ACCEPTANCE": "counted"}
    subprocess.run([ROOT / "scripts/test", "--list"], env=environment, check=True)
