"""Kafka's Java tools for share groups, unchanged."""

import contextlib
import json
import os
import subprocess
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path

from harness import Cluster
from running import JARS, PATIENCE, wait
from share_workers import Process, Queue, jvm, start

PEER = Path(__file__).resolve().parents[2] / "scripts/kafka-peer/cluster"
CONSOLE = "consumer.ConsoleShareConsumer"
GROUPS = "consumer.group.ShareGroupCommand"
DELIVERY_LIMIT = 5


def kafka_home(version: str | None) -> Path:
    """Downloads a release, unless it is the one that the other checks use."""
    if version is None:
        return JARS
    home = f"{JARS}-{version}"
    subprocess.run([PEER, "setup"], check=True, env={**os.environ, "KAFKA_HOME": home, "KAFKA_VERSION": version})
    return Path(home)


@dataclass
class Tools:
    home: Path
    bootstrap: str
    folder: Path

    def command(self, tool: str, arguments: str) -> list[str]:
        program = [*jvm(self.home), f"org.apache.kafka.tools.{tool}"]
        return [*program, "--bootstrap-server", self.bootstrap, *arguments.split()]

    def run(self, tool: str, arguments: str) -> subprocess.CompletedProcess[str]:
        command = self.command(tool, arguments)
        result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, cwd=self.folder, check=False)
        with (self.folder / "tools.log").open("a") as log:
            log.write(f"$ {tool} {arguments}\n{result.stdout}{result.stderr}")
        return result

    def lines(self, tool: str, arguments: str) -> list[str]:
        """The output with single spaces between columns, and without log lines, which begin with a bracket."""
        result = self.run(tool, arguments)
        assert result.returncode == 0, f"{arguments}: exit code {result.returncode}"
        return [" ".join(line.split()) for line in result.stdout.splitlines() if line.strip() and line[0] != "["]

    def expect(self, arguments: str, *expected: str) -> None:
        """Each expected text must occur as whole words in the output of kafka-share-groups."""
        lines = self.lines(GROUPS, arguments)
        assert all(any(f" {text} " in f" {line} " for line in lines) for text in expected), f"{arguments}: {lines}"

    def expect_refusal(self, arguments: str, reason: str) -> None:
        result = self.run(GROUPS, arguments)
        assert reason in result.stdout + result.stderr, f"{arguments} was not refused with '{reason}'"

    def expect_records(self, arguments: str, values: list[int]) -> None:
        lines = self.lines(CONSOLE, f"--group jobs --topic jobs --max-messages {len(values)} {arguments}")
        assert lines == [str(value) for value in values], f"the console consumer ({arguments}) printed {lines}"


def check(klamm: str, folder: Path, version: str | None = None) -> str:
    home = kafka_home(version)
    with Cluster(klamm) as cluster:
        tools = Tools(home, cluster.bootstrap, folder)
        check_verifiable_consumers(tools)
        queue = Queue(cluster.bootstrap, "jobs", partitions=1)
        queue.produce(10)
        tools.expect_records("", list(range(10)))
        tenth = datetime.now(UTC)
        queue.produce(5)
        tools.expect("--describe --group jobs", "jobs jobs 0 10 5")
        tools.expect_records("--reject", list(range(10, 15)))
        queue.produce(1)
        tools.expect_records("--release", [15] * DELIVERY_LIMIT)
        tools.expect("--describe --group jobs --offsets --verbose", "jobs jobs 0", "16 0")
        check_resets(tools, tenth)
        if not any(home.glob("lib/kafka-tools-4.[0-3].*")):
            check_resets_since_4_4(tools)
        check_deletion(tools)
    return "every command gave the expected output"


def check_verifiable_consumers(tools: Tools) -> None:
    queue = Queue(tools.bootstrap, "busy", partitions=1)
    with contextlib.ExitStack() as stack:
        consumers = []
        for mode in ("auto", "sync", "async"):
            arguments = f"--topic busy --group-id busy --offset-reset-strategy earliest --acknowledgement-mode {mode}"
            command = tools.command("VerifiableShareConsumer", arguments)
            consumers.append(stack.enter_context(start(command, tools.folder / mode)))

        def feed() -> bool:
            queue.produce(100)
            return all(offsets([consumer], "offsets_acknowledged") for consumer in consumers)

        wait("each consumer has acknowledged records", feed)
        check_active_group(tools)
        wait("all records are confirmed", lambda: len(offsets(consumers, "offsets_acknowledged")) >= queue.produced)
        for event in ("records_consumed", "offsets_acknowledged"):
            assert offsets(consumers, event) == list(range(queue.produced)), f"{event}: missing or repeated offsets"
        for consumer in consumers:
            consumer.process.terminate()
            consumer.process.wait(PATIENCE)
    tools.expect("--describe --group busy --state --verbose", "Empty")


def offsets(consumers: list[Process], name: str) -> list[int]:
    events = [json.loads(line) for consumer in consumers for line in consumer.lines() if line.startswith("{")]
    events = [event for event in events if event["name"] == name]
    assert all(event.get("success", True) for event in events), "an acknowledgement failed"
    return sorted(offset for event in events for partition in event["partitions"] for offset in partition["offsets"])


def check_active_group(tools: Tools) -> None:
    tools.expect("--list --state stable", "busy Stable")
    tools.expect("--describe --group busy --state", "Stable 3")
    members = tools.lines(GROUPS, "--describe --group busy --members --verbose")[1:]
    assert [member.split()[-1] for member in members] == ["busy:0"] * 3, f"the members are {members}"
    tools.expect_refusal("--reset-offsets --group busy --topic busy --to-earliest --execute", "not empty")
    tools.expect_refusal("--delete-offsets --group busy --topic busy", "the group has members")
    tools.expect_refusal("--delete --group busy", "GroupNotEmptyException")


def check_resets(tools: Tools, tenth: datetime) -> None:
    """The topic has 16 records, of which ten are older than `tenth`."""
    reset, moment = "--reset-offsets --group jobs", tenth.isoformat(timespec="milliseconds")
    tools.expect(f"{reset} --topic jobs --to-datetime {moment} --execute", "jobs jobs 0 10")
    tools.expect(f"{reset} --all-topics --to-earliest --dry-run", "jobs jobs 0 0")
    tools.expect_records("", list(range(10, 16)))
    tools.expect(f"{reset} --all-topics --to-earliest --execute", "jobs jobs 0 0")
    tools.expect("--reset-offsets --group new --topic jobs:0 --to-latest --execute", "new jobs 0 16")
    tools.expect("--describe --all-groups", "jobs jobs 0 0 16", "new jobs 0 16 0", "busy busy 0")


def check_resets_since_4_4(tools: Tools) -> None:
    reset = "--reset-offsets --group jobs"
    plan = tools.lines(GROUPS, f"{reset} --topic jobs --to-offset 7 --dry-run --export")
    (tools.folder / "plan.csv").write_text("\n".join(plan))
    tools.expect(f"{reset} --from-file plan.csv --execute", "jobs jobs 0 7")
    tools.expect(f"{reset} --topic jobs --to-current --execute", "jobs jobs 0 7")


def check_deletion(tools: Tools) -> None:
    tools.expect("--delete-offsets --group jobs --topic jobs", "jobs Successful")
    tools.expect("--describe --group jobs", "has no offset information.")
    tools.expect("--delete --group jobs", "was successful.")
    tools.expect("--list --state", "busy Empty", "new Empty")
    tools.expect("--delete --all-groups", "was successful.")
    assert not tools.lines(GROUPS, "--list"), "a deleted group is still listed"
