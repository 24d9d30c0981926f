"""Runs the commands of Apache Kafka's quick start, up to the step about Connect.

The address and the data directory are replaced, so that the test cannot touch a broker that runs on this machine.
"""

import os
import select
import signal
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

from harness import until
from transcript import TIMEOUT_SECONDS, loopback_address

FORMAT = """
KAFKA_CLUSTER_ID="$(bin/kafka-storage.sh random-uuid)"
bin/kafka-storage.sh format --standalone -t $KAFKA_CLUSTER_ID -c config/server.properties
"""
ADD_USER = "--add-scram 'SCRAM-SHA-512=[name=alice,password=secret]'"
INFO = "bin/kafka-storage.sh info -c config/server.properties"
START = "bin/kafka-server-start.sh config/server.properties"
CREATE = "bin/kafka-topics.sh --create --topic quickstart-events --bootstrap-server localhost:9092"
DESCRIBE = "bin/kafka-topics.sh --describe --topic quickstart-events --bootstrap-server localhost:9092"
PRODUCE = "bin/kafka-console-producer.sh --topic quickstart-events --bootstrap-server localhost:9092"
CONSUME = "bin/kafka-console-consumer.sh --topic quickstart-events --from-beginning --bootstrap-server localhost:9092"


class Terminal:
    def __init__(self, root: Path) -> None:
        self.root = root
        self.host = loopback_address()

    @contextmanager
    def start(self, command: str) -> Iterator[subprocess.Popen[bytes]]:
        with subprocess.Popen(
            ["bash", "-ec", command.replace("localhost", self.host)],
            cwd=self.root,
            env=os.environ | {"KLAMM_HTTP_BIND": f"{self.host}:27080", "KLAMM_LOG_LEVEL": "error"},
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            stderr=subprocess.STDOUT,
            bufsize=0,
        ) as process:
            try:
                yield process
            finally:
                process.kill()

    def run(self, command: str) -> str:
        with self.start(command) as process:
            output = process.communicate(timeout=TIMEOUT_SECONDS)[0].decode()
            assert process.returncode == 0, f"{command}: {output}"
            return output


def read_line(process: subprocess.Popen[bytes]) -> bytes:
    assert process.stdout and select.select([process.stdout], [], [], TIMEOUT_SECONDS)[0], "no output"
    return process.stdout.readline()


def run(root: Path) -> None:
    terminal = Terminal(root)
    properties = root / "config/server.properties"
    text = properties.read_text().replace("localhost", terminal.host)
    properties.write_text(text.replace("/tmp/kraft-combined-logs", str(root / "data")))
    assert "does not exist" in terminal.run(f"! {INFO}")
    assert "names the nodes 1,2," in terminal.run("! bin/kafka-storage.sh format -t a -c config/* -I 1@a:1:A,2@b:1:B")
    cluster_id = terminal.run(f"{FORMAT.rstrip()} {ADD_USER}; echo $KAFKA_CLUSTER_ID").split()[-1]
    assert f"cluster.id={cluster_id}, " in terminal.run(INFO)
    with terminal.start(START) as server:
        while b"Kafka Server started" not in (line := read_line(server)):
            assert line and not line.startswith(b"kafka-server-start:"), line
        assert terminal.run(CREATE) == "Created topic quickstart-events.\n"
        assert "Partition: 0\tLeader: 1\tReplicas: 1\tIsr: 1" in terminal.run(DESCRIBE)
        with terminal.start(PRODUCE) as producer, terminal.start(CONSUME) as consumer:
            assert producer.stdin
            for event in (b"first\n", b"second\n"):
                producer.stdin.write(event)
                assert read_line(consumer) == event
            for process in (producer, consumer, server):
                process.send_signal(signal.SIGINT)
                assert process.wait(TIMEOUT_SECONDS) == 0
            assert read_line(consumer) == b"Processed a total of 2 messages\n"
    restart_as_daemon(terminal, cluster_id)


def restart_as_daemon(terminal: Terminal, cluster_id: str) -> None:
    terminal.run(FORMAT.rstrip() + " --ignore-formatted")
    started = terminal.run("bin/kafka-server-start.sh -daemon config/server.properties --override num.partitions=4")
    daemon = int(started.split()[2].rstrip(";"))

    def is_running() -> bool:
        """Only this test runs the copy in its folder, so a reused process id does not count."""
        return os.path.realpath(f"/proc/{daemon}/exe") == os.path.realpath(terminal.root / "klamm")

    try:
        terminal.run("bin/cub kafka-ready -b localhost:9092 1 60")
        assert is_running()
        assert terminal.run("bin/kafka-cluster.sh cluster-id -b localhost:9092") == f"Cluster ID: {cluster_id}\n"
        users = terminal.run("bin/kafka-configs.sh -b localhost:9092 --describe --entity-type users")
        assert users == "SCRAM credential configs for user-principal 'alice' are SCRAM-SHA-512=iterations=4096\n"
        assert "no running node" in terminal.run("bin/kafka-server-stop.sh --node-id=2")
        assert "PartitionCount: 4" in terminal.run(f"{CREATE}; {DESCRIBE}".replace("quickstart", "other"))
        terminal.run("bin/kafka-server-stop.sh --process-role=broker,controller")
        until("the daemon has exited", lambda: not is_running())
        assert terminal.run("! bin/kafka-server-stop.sh") == "No kafka server to stop\n"
    finally:
        with suppress(ProcessLookupError):
            if is_running():
                os.kill(daemon, signal.SIGKILL)
