"""Runs the programs of "Writing applications". The first line of each code block on the page names its file."""

import re
import subprocess
import sys
from pathlib import Path

import pytest
from harness import TIMEOUT, Cluster, Program, until

ROOT = Path(__file__).resolve().parents[2]
PAGE = (ROOT / "docs/guide/applications.md").read_text()
BLOCKS = re.findall(r"^```(\w*)\n(.*?)^```$", PAGE, re.MULTILINE | re.DOTALL)
SOURCES = {code.split()[1]: code.partition("\n")[2] for language, code in BLOCKS if language != "text"}
WORKERS = {"java": "Worker.java", "python": "worker.py", "rust": "queue_worker.rs"}
CLIENT_LOG = re.compile(r"SLF4J: |%\d\|")
RUNNERS = {".py": [sys.executable, "-u"], ".java": ["java", "-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]}


def start(cluster: Cluster, name: str) -> Program:
    source = cluster.folder / name
    if source.suffix == ".rs":
        return cluster.spawn(str(Path(cluster.klamm).with_name("examples") / source.stem), cluster.bootstrap)
    source.write_text(SOURCES[name])
    return cluster.spawn(*RUNNERS[source.suffix], name, cluster.bootstrap)


def read(cluster: Cluster, topic: str, isolation: str = "read-committed") -> list[str]:
    return cluster.run(f"consume {topic} --from beginning --stop-at-end --isolation {isolation}").splitlines()


def offsets(cluster: Cluster, group: str, key: str) -> list[int]:
    return [partition[key] for partition in cluster.json(f"group offsets {group}")]


def test_page_has_only_tested_programs() -> None:
    assert set(SOURCES) == {"produce.py", "transform.py", *WORKERS.values()}
    example = (ROOT / "crates/client/examples" / WORKERS["rust"]).read_text()
    assert SOURCES[WORKERS["rust"]] == re.sub(r"\A(//!.*\n)+\n", "", example)


def test_python_producer_survives_failovers(cluster: Cluster) -> None:
    cluster.run("topic create lines --partitions 1")
    producer = start(cluster, "produce.py").process
    sent: list[str] = []

    def send() -> None:
        lines = [f"line {len(sent) + number}" for number in range(1000)]
        print(*lines, sep="\n", file=producer.stdin, flush=True)
        sent.extend(lines)

    for fail in (cluster.kill, cluster.stop):
        send()
        until("the lines arrive", lambda: sent[-1] in read(cluster, "lines"))
        leader = cluster.json("topic describe lines")[0]["partitions"][0]["leader"]
        send()
        fail(leader)
        send()
        cluster.start(leader)
    producer.communicate(timeout=TIMEOUT)
    assert producer.returncode == 0
    assert read(cluster, "lines") == sent

    cluster.run("config alter --topic lines max.message.bytes=1000")
    refused = start(cluster, "produce.py")
    refused.process.communicate("x" * 2000, TIMEOUT)
    assert refused.process.returncode == 1 and "MSG_SIZE_TOO_LARGE" in refused.lines()[-1]


def test_python_transaction_hides_aborted_records(cluster: Cluster) -> None:
    cluster.run("topic create lines --partitions 1")
    # Every transaction aborts until the large record fits. Meanwhile, the other partitions accept their records.
    cluster.run("topic create capitals --partitions 3 --config max.message.bytes=1000")
    lines = [f"line {number}" for number in range(20)] + ["x" * 2000]
    cluster.run("produce lines --key-separator :", "".join(f"{key}:{line}\n" for key, line in enumerate(lines)))
    start(cluster, "transform.py").wait_for_line("aborted:")
    until("an aborted record is in the log", lambda: read(cluster, "capitals", "read-uncommitted"))
    assert read(cluster, "capitals") == []

    cluster.run("config alter --topic capitals --delete max.message.bytes")
    until("the offset is committed", lambda: offsets(cluster, "capitals", "offset") == [len(lines)])
    until("the output is committed", lambda: len(read(cluster, "capitals")) >= len(lines))
    assert sorted(read(cluster, "capitals")) == sorted(line.upper() for line in lines)
    assert len(read(cluster, "capitals", "read-uncommitted")) > len(lines)


@pytest.mark.parametrize("language", WORKERS)
def test_worker_finishes_every_job(cluster: Cluster, language: str) -> None:
    commands = re.findall(r"^    (.+)", re.sub(r"```.*?```", "", PAGE, flags=re.DOTALL), re.MULTILINE)
    # In the cluster's folder, `klamm` finds the nodes by itself, as it does for the reader.
    script = [f'klamm() {{ "{cluster.klamm}" "$@"; }}', *commands]
    subprocess.run(["bash", "-ec", "\n".join(script)], cwd=cluster.folder, check=True, timeout=TIMEOUT)
    (shown,) = [code.splitlines() for kind, code in BLOCKS if kind == "text"]

    worker = start(cluster, WORKERS[language])
    worker.wait_for_line(shown[-1])
    until("both jobs are finished", lambda: offsets(cluster, "workers", "start_offset") == [2])
    assert [line for line in worker.lines() if not CLIENT_LOG.match(line)] == shown
