"""Runs the real scripts/test and its runner in a scratch repository, with steps that only write down that they ran."""

import os
import re
import shutil
import signal
import subprocess
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
STEPS = """
BUDGET_TOTAL=10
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
install_packages() { :; }
"""


class Gate:
    def __init__(self, root):
        self.root = root
        shutil.copytree(ROOT / "scripts/gate", root / "scripts/gate")
        shutil.copy(ROOT / "scripts/test", root / "scripts/test")
        files = {"scripts/gate/steps.sh": STEPS, ".gitignore": "target\n", "program": "1"}
        for name, text in {**files, "first.txt": "good", "second.txt": ""}.items():
            self.write(name, text)
        subprocess.run(["git", "init", "--quiet"], cwd=root, check=True)

    def write(self, name, text):
        (self.root / name).write_text(text)

    def start(self, *arguments, **variables):
        (self.root / "target/ran").unlink(missing_ok=True)
        environment = {"PATH": os.environ["PATH"], "HOME": str(self.root), **variables}
        command = [self.root / "scripts/test", *arguments]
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
    assert gate.output.endswith("    scripts/test --quick first\n")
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
    assert gate.run("optional", CI="true")[0] == 1
    assert gate.run("partial", CI="true")[0] == 1
    assert gate.run("fist")[0] == 2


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


def test_the_budgets_of_the_real_steps_fit_the_total():
    environment = {**os.environ, "ACCEPTANCE": "counted"}
    subprocess.run([ROOT / "scripts/test", "--list"], env=environment, check=True)
