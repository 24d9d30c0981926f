"""`klamm check` gives the right verdict on real programs, and leaves nothing behind."""

import json
import os
import shlex
import sqlite3
import subprocess
import sys
from contextlib import closing
from pathlib import Path

import pytest
from harness import Cluster, package, until

HERE = Path(__file__).resolve().parent
EXAMPLES = HERE.parents[1] / "docs/examples"
EXIT_CODES = {"passed": 0, "inconclusive": 1, "failed": 5}
AIMED_KILLS = "--only kill-before-write,kill-before-commit"
SINGLE = "--instances 1"
LIST_ROWS = """import os, sqlite3
for row in sqlite3.connect(os.environ["DATABASE"]).execute("select id from rows"): print(*row)"""
SINK = shlex.join(["--sink", shlex.join([sys.executable, "-S", "-c", LIST_ROWS])])


@pytest.fixture(autouse=True)
def database(tmp_path, monkeypatch):
    monkeypatch.setenv("DATABASE", str(tmp_path / "database"))
    with closing(sqlite3.connect(tmp_path / "database")) as connection:
        connection.executescript("pragma journal_mode=wal; create table rows (id); create index ids on rows (id)")


def command_line(flags, program):
    topics = ["--input", "orders", *([] if "--sink" in flags else ["--output", "invoices"])]
    return [os.environ["KLAMM"], "check", "-o", "json", *topics, *shlex.split(flags), "--", *map(str, program)]


def attempt(flags, *program):
    return subprocess.run(command_line(flags, program), capture_output=True, text=True, check=False)


def check(verdict, flags, *program):
    done = attempt(flags, *program)
    assert done.stdout, done.stderr
    report = json.loads(done.stdout)
    print(report["text"], *report["program_log"], sep="\n")
    assert (report["verdict"], done.returncode) == (verdict, EXIT_CODES[verdict])
    return report


def example(name):
    return sys.executable, EXAMPLES / f"{name}.py"


def odd(oddity):
    return sys.executable, HERE / "odd_program.py", oddity


def flawed(traits):
    return sys.executable, HERE / "flawed.py", *traits.split()


def script(line):
    name, *arguments = line.split()
    python = sys.executable
    if name == "asyncio_tasks.py":
        folder = subprocess.check_output([HERE / "../clients/environment", "aiokafka"], text=True)
        python = f"{folder.strip()}/bin/python"
    return python, HERE / name, *arguments


def remedies(report):
    return " ".join(cause["remedy"] for cause in report["causes"])


def findings(report):
    return {(finding["kind"], finding["fault"]) for finding in report["findings"]}


def faults(report):
    return {entry["fault"] for entry in report["timeline"]} - {None}


def is_alive(pid_file):
    """A killed orphan stays a zombie until init reaps it."""
    try:
        return "(zombie)" not in Path(f"/proc/{int(pid_file.read_text())}/status").read_text()
    except OSError:
        return False


def test_quick_an_early_commit_loses_records():
    flags = f"{SINGLE} --settle 100ms --only kill-before-write,refuse-write"
    report = check("failed", flags, *example("commit_first"))
    assert findings(report) >= {("early-commit", None), ("lost", "kill-before-write"), ("lost", "refuse-write")}
    assert "only after its write" in remedies(report) and "lose-write" in report["untested"][0]


def test_quick_a_late_commit_repeats_records():
    flags = f"{SINGLE} {SINK} --output invoices --guarantee exactly-once --only kill-before-commit"
    report = check("failed", flags, *script("database.py both"))
    assert findings(report) == {("repeated", "kill-before-commit")}


def test_quick_transactions_pass():
    flags = f"{SINGLE} --guarantee exactly-once {AIMED_KILLS},abort-inputs"
    report = check("passed", flags, *example("transactional"))
    assert findings(report) == set()


def test_quick_mistakes_are_named():
    for flags, words in [
        ("--keys 3", "--id"),
        ("--bootstrap 127.0.0.1:1", "--in"),
        ("--only nothing", "lose-ack"),
        ("--dead-letter invoices", "different topics"),
        ("--sink true --baseline", "each id twice"),
    ]:
        done = attempt(flags, "true")
        assert (done.returncode, done.stdout) == (2, "")
        assert words in done.stderr


@pytest.mark.parametrize(
    ("name", "guarantee", "kinds"),
    [
        ("commit_first", "at-most-once", {"lost"}),
        ("at_least_once", "at-least-once", {"repeated"}),
        ("transactional", "exactly-once", set()),
    ],
)
def test_each_example_keeps_its_own_guarantee_through_every_fault(name, guarantee, kinds):
    report = check("passed", f"--guarantee {guarantee}", *example(name))
    assert {kind for kind, _ in findings(report)} - {"reordered"} == kinds
    assert len(faults(report)) == (23 if name == "transactional" else 21)
    assert report["instances"] == 2


@pytest.mark.parametrize(
    ("traits", "fault", "remedy"),
    [
        ("ignore-errors", "refuse-write", "result of every write"),
        ("ignore-errors retry-once", "refuse-all-writes", "result of every write"),
        ("ignore-timeout", "write-outage", "has timed out"),
        ("slow-timer", "kill-before-write", "Automatic commits"),
        ("acks-1", "lose-write", "acks=all"),
        ("acks-0", "lose-write", "acks=all"),
        ("commit-each-success", "partition-outage", "oldest unfinished input"),
        ("commit-on-exit", "stop-before-write", "last commit"),
        ("commit-on-revoke", "rebalance-before-write --outage 1s", "revoked"),
        ("read-uncommitted", "abort-inputs --guarantee exactly-once", "read_committed"),
        ("rare ignore-errors", "refuse-write --baseline", "result of every write"),
    ],
)
def test_each_mistake_is_caught_and_explained(traits, fault, remedy):
    report = check("failed", f"{SINGLE} --any-order --only {fault}", *flawed(traits))
    assert [remedy in cause["remedy"] for cause in report["causes"]] == [True]


@pytest.mark.parametrize(("traits", "flags"), [("retry", ""), ("exit-on-timeout", ""), ("rare", "--baseline")])
def test_correct_variations_pass(traits, flags):
    check("passed", f"--outage 5s {flags}", *flawed(traits))


@pytest.mark.parametrize("line", ["pool.py", "pool.py crc32", "pool.py same-partition", "asyncio_tasks.py"])
def test_a_commit_past_an_unfinished_input_fails_without_a_loss(line):
    report = check("failed", "--any-order --only delay-write", *script(line))
    assert report["early_commits"] > 0 and report["lost"] == 0
    assert remedies(report) == "Commit each partition only up to its oldest unfinished input."


@pytest.mark.parametrize(
    ("line", "flags"),
    [
        ("pool.py ordered", "--any-order"),
        ("asyncio_tasks.py batches", "--any-order"),
        ("database.py upsert", "SINK --guarantee exactly-once"),
        ("database.py outbox", AIMED_KILLS),
        ("database.py outbox", "--only lose-ack --allow-early-commits"),
    ],
)
def test_correct_designs_pass(line, flags):
    report = check("passed", f"--outage 5s {flags.replace('SINK', SINK)}", *script(line))
    assert report["instances"] == 2


@pytest.mark.parametrize(
    ("line", "flags", "remedy"),
    [
        ("database.py commit-first", "SINK --only kill-before-write", "only after its write"),
        ("database.py auto-commit", "SINK --only delay-write", "only after its write"),
        ("database.py row-last", "SINK --output invoices --only delay-write", "only after its write"),
        ("database.py append", "SINK --guarantee exactly-once --only kill-before-commit", "unique key"),
        ("pool.py sink", "SINK --only delay-write", "oldest unfinished input"),
        ("database.py deduplicate", AIMED_KILLS, "ids or offsets that it has seen"),
        (
            "odd_program.py one-offset",
            "--guarantee exactly-once --only kill-before-commit --faults 3",
            "every partition",
        ),
        ("share_worker.py hasty", "--any-order --only delay-write", "only after its write"),
    ],
)
def test_wrong_designs_get_their_own_remedy(line, flags, remedy):
    report = check("failed", flags.replace("SINK", SINK), *script(line))
    assert len(report["causes"]) == 1 and remedy in remedies(report)


def test_a_dead_letter_answers_its_input():
    flags = "--only refuse-write,refuse-all-writes"
    assert check("passed", f"{flags} --dead-letter refused", *flawed("dead-letter"))["dead_letters"] > 0
    report = check("failed", f"{flags} --dead-letter refused", *flawed("dead-letter ignore-errors"))
    assert ("lost", "refuse-all-writes") in findings(report) and "result of every write" in remedies(report)
    report = check("failed", flags, *flawed("dead-letter"))
    assert "add --dead-letter refused" in report["summary"] and report["causes"] == []


@pytest.mark.parametrize(
    ("line", "reason"),
    [
        ("odd_program.py none", "share the transactional.id odd"),
        ("flawed.py static", "share the group.instance.id only"),
        ("flawed.py lock", "instance 2 ended with exit status: 1"),
        ("flawed.py standby", "no further instance joined"),
        ("flawed.py own-group", "a group of its own"),
        ("flawed.py assign", "without a group"),
    ],
)
def test_a_program_that_cannot_run_twice_runs_once(line, reason):
    report = check("passed", "--guarantee exactly-once --only lose-ack", *script(line))
    assert report["instances"] == 1 and reason in " ".join(report["untested"])


@pytest.mark.parametrize(
    ("line", "flags", "words"),
    [
        ("flawed.py wrong-input", "", "asks for other topics, but not for orders"),
        ("flawed.py refuse-all", "", "writes to refused, but --output is invoices"),
        ("flawed.py refuse-all", "--dead-letter refused", "only dead letters"),
        ("flawed.py static", "--instances 2", "cannot run as 2 instances"),
        ("database.py upsert", "", "replace --output with --sink"),
        ("database.py upsert", "--sink true", "lists no id"),
        ("database.py upsert", "--sink no-such-command", "cannot run (exit status: 127)"),
        ("database.py upsert", "--sink 'echo no table >&2; false' --sink-timeout 3s", "(exit status: 1): no table"),
        ("database.py upsert", "--sink 'sleep 60' --sink-timeout 1s", "did not finish within 1 s"),
        ("database.py upsert", "--sink 'echo 7 rows'", '"7 rows", which is not an id'),
        ("database.py upsert", "--sink 'echo 7'", "must be empty at the start"),
        ("database.py upsert", "--sink yes", "64 MiB or more"),
    ],
)
def test_a_check_that_cannot_judge_says_why(line, flags, words):
    summary = check("inconclusive", flags, *script(line))["summary"]
    assert words in summary and "gave up" not in summary


def test_a_pure_producer_is_recognised():
    pipeline = f"seq 100 | {os.environ['KLAMM']} -b {{bootstrap}} produce invoices; sleep 60"
    assert "pure producer" in check("inconclusive", "", "sh", "-c", pipeline)["summary"]


def test_an_interrupted_check_keeps_its_timeline(tmp_path):
    with package.Cluster(1, binary=os.environ["KLAMM"]) as cluster:
        line = command_line(f"--in {cluster.folder}", ["sh", "-c", f"touch {tmp_path}/{{instance}}; exec sleep 60"])
        with subprocess.Popen(line, stdout=subprocess.PIPE) as process:
            until("the program runs", (tmp_path / "1").exists)
            process.terminate()
            report = json.load(process.stdout)
    assert process.returncode == 1 and report["verdict"] == "inconclusive" and report["error"] in report["summary"]
    assert report["timeline"][0]["text"] == "started the program"


def test_automatic_commits_lose_records_whose_writes_are_pending():
    report = check("failed", "--only kill-before-write", sys.executable, HERE / "auto_commit.py")
    assert ("lost", "kill-before-write") in findings(report)


def test_a_share_group_loses_nothing():
    check("passed", "--any-order", sys.executable, HERE / "share_worker.py")


def test_the_id_can_be_in_a_header_or_a_field():
    check("passed", "--guarantee exactly-once --faults 1 --id header:order --keys 5", *odd("none"))
    check("passed", "--guarantee exactly-once --faults 1 --id json:order.id", *odd("none"))
    report = check("inconclusive", "--id json:invoice", *odd("none"))
    assert '`{"order": {"id": ' in report["summary"]


def test_planted_wrong_outputs_are_found():
    report = check("failed", f"{SINGLE} --only lose-ack --faults 4", *odd("drop-one"))
    assert [(finding["kind"], finding["inputs"]) for finding in report["findings"]] == [("lost", [200])]
    assert check("failed", "--only lose-ack", *odd("reverse"))["reordered"] > 0


def test_a_filter_needs_a_baseline():
    flags = f"--guarantee exactly-once {AIMED_KILLS}"
    assert "--baseline" in check("failed", flags, *odd("filter"))["summary"]
    check("passed", f"{flags} --baseline", *odd("filter"))


def test_an_abandoned_transaction_does_not_hide_the_outputs():
    check("passed", f"--guarantee exactly-once --idle-timeout 20s {AIMED_KILLS}", *odd("random-id"))


def test_a_program_that_hangs_fails():
    report = check("failed", f"{SINGLE} --only lose-ack --faults 9 --idle-timeout 8s", *odd("hang"))
    assert "stopped making progress" in report["summary"]
    assert report["lost"] == 0


def test_a_program_that_no_fault_reaches_does_not_pass():
    check("inconclusive", "--only fence-transaction", *example("at_least_once"))


def test_a_program_that_only_crashes_does_not_pass():
    report = check("inconclusive", "", "sh", "-c", "echo cannot reach {bootstrap}; exit 3")
    assert "exit status: 3" in report["summary"]
    assert "cannot reach 127.0.0.1:" in report["text"]
    missing = attempt("", "./no-such-program")
    assert missing.returncode == 2
    assert "cannot run ./no-such-program" in missing.stderr


def test_a_daemon_ends_with_the_check(tmp_path):
    pid = tmp_path / "pid"
    script = f"setsid sh -c 'echo $$ > {pid}; exec sleep 60' &"
    check("inconclusive", "--idle-timeout 1s", "sh", "-c", script)
    assert not is_alive(pid)


def test_a_killed_check_leaves_no_process_and_no_file(tmp_path):
    pid, folder = tmp_path / "pid", tmp_path / "tmp"
    folder.mkdir()
    line = command_line("", ["sh", "-c", f"echo $$ > {pid}; exec sleep 60"])
    with subprocess.Popen(line, env={**os.environ, "TMPDIR": str(folder)}) as process:
        until("the program runs", lambda: pid.exists() and pid.read_text())
        process.kill()
    until("the program and the cluster are gone", lambda: not is_alive(pid) and not any(folder.iterdir()))


def test_a_secured_cluster_passes_its_client_properties_to_the_program():
    with package.Cluster(1, tls=True, sasl=True, binary=os.environ["KLAMM"]) as cluster:
        klamm = f"{os.environ['KLAMM']} -b {{bootstrap}} --command-config {{properties}}"
        pipeline = f"{klamm} consume orders --group copy | {klamm} produce invoices"
        flags = f"--in {cluster.folder} --id json:id --any-order --guarantee exactly-once --only lose-ack"
        check("passed", f"{flags} --allow-early-commits", "sh", "-c", pipeline)


def test_a_running_cluster_of_one_node_can_be_used_once_per_topic():
    with Cluster(os.environ["KLAMM"], nodes=1) as cluster:
        flags = f"--in {cluster.data} --only kill-output-leader,kill-program"
        check("passed", flags, *example("at_least_once"))
        assert cluster.nodes[1].is_in_sync()
        again = attempt(flags, *example("at_least_once"))
        assert again.returncode == 4
        assert "topic orders has records already" in again.stderr
