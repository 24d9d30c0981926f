"""Kafka 4.4's Java client and tools, which use ApiVersions 5, DeleteGroups 3 and TxnOffsetCommit 6."""

import os
import re
import signal
import subprocess
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path

from harness import Server, free_ports, single_node
from kafka_clients import java


@contextmanager
def new_cluster(folder: Path, addresses: list[str]) -> Iterator[None]:
    kafka, grpc, http = addresses
    with Server(os.environ["KLAMM"], single_node(folder, grpc, http) | {"listeners": f"HOST://{kafka}"}) as node:
        node.wait_until_ready()
        yield


def test_transactions_group_deletion_and_rebootstrap(tmp_path: Path) -> None:
    addresses = [f"127.0.0.1:{port}" for port in free_ports(3)]
    command = ["java", "-ea", "-XX:TieredStopAtLevel=1", "-Dlog4j2.level=DEBUG"]
    command += ["-cp", f"{os.environ['KAFKA_HOME']}/lib/*"]
    command += [str(Path(__file__).with_name("NewestVersions.java")), addresses[0]]
    with ExitStack() as stack:
        pipe = subprocess.PIPE
        client = stack.enter_context(subprocess.Popen(command, stdin=pipe, stdout=pipe, text=True))
        stack.callback(client.kill)
        before = ""
        with new_cluster(tmp_path / "first", addresses):
            for line in client.stdout or ():
                print(line, end="")
                before += line
                if "replace the cluster" in line:
                    break
            # A client that finds the address unreachable would bootstrap again without being told.
            client.send_signal(signal.SIGSTOP)
        with new_cluster(tmp_path / "second", addresses):
            client.send_signal(signal.SIGCONT)
            after, _ = client.communicate("\n")
            print(after)
    assert client.returncode == 0
    for api, version in (("API_VERSIONS", 5), ("DELETE_GROUPS", 3), ("TXN_OFFSET_COMMIT", 6)):
        assert set(re.findall(rf"apiKey={api}, apiVersion=(\d+)", before)) == {str(version)}
    rebootstrap_required = "ApiVersionsResponseData(errorCode=129"
    assert (rebootstrap_required in before, rebootstrap_required in after) == (False, True)


def test_tools_set_up_a_queue(topic_name: str) -> None:
    def tool(name: str, line: str) -> str:
        lines = java(f"org.apache.kafka.tools.{name}", os.environ["BOOTSTRAP"], os.devnull, *line.split())
        return b"\n".join(lines).decode()

    assert "was upgraded" in tool("FeatureCommand", "upgrade --feature share.version=1")
    assert "metadata.version was upgraded to 33" in tool("FeatureCommand", "upgrade --release-version 4.4")
    features = tool("FeatureCommand", "describe")
    assert re.search(r"share\.version.*FinalizedVersionLevel: 2", features), features
    assert re.search(r"streams\.version.*FinalizedVersionLevel: 1", features), features
    tool("TopicCommand", f"--create --topic dlq.{topic_name} --config errors.deadletterqueue.group.enable=true")
    settings = [f"errors.deadletterqueue.topic.name=dlq.{topic_name}", "share.auto.offset.reset=by_duration:PT1H"]
    tool("ConfigCommand", f"--group {topic_name} --alter --add-config {','.join(settings)}")
    described = tool("ConfigCommand", f"--group {topic_name} --describe")
    assert all(setting in described for setting in settings), described
