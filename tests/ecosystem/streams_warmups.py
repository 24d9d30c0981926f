"""What Kafka Streams 4.4 adds to streams groups: warm-up tasks, rack tags and topology descriptions."""

import subprocess
from pathlib import Path
from typing import Any

from counting import create
from running import JARS, PATIENCE, wait
from share_workers import jvm
from streams_groups import FIRST_PORT, Counter, word_counter
from streams_runner import describe, streams_home

ONE_THREAD: dict[str, object] = {"num.stream.threads": 1}
ACCEPTABLE_LAG = 100


def member(counter: Counter, number: int) -> dict[str, Any]:
    """The only thread of an instance; empty until it has joined."""
    members = describe(counter.application.cluster, "counter").get("members", [])
    return next((one for one in members if one["endpoint"].endswith(str(FIRST_PORT + number))), {})


def stateful(counter: Counter, number: int, role: str) -> set[str]:
    return {task for task in member(counter, number)["tasks"][role] if task.startswith("1_")}


def output(*command: str) -> str:
    return subprocess.run(command, stdout=subprocess.PIPE, text=True, timeout=PATIENCE, check=True).stdout


def history(counter: Counter) -> str:
    return output(counter.application.cluster.klamm, "-b", counter.bootstrap, "group", "why", "counter")


def check_scale_out(klamm: str, folder: Path, version: str, older: str) -> str:
    def warmup() -> set[str]:
        wait("a warm-up task has a lag", lambda: bool(member(counter, 2).get("task_lags")))
        counter.count_more()
        assert len(stateful(counter, 1, "active")) == 4, "a task has moved without its state"
        return stateful(counter, 2, "warmup")

    with word_counter(klamm, folder, version, standbys=0) as counter:
        application, cluster = counter.application, counter.application.cluster
        application.configure({"num.warmup.replicas": 1, "acceptable.recovery.lag": ACCEPTABLE_LAG})
        create(counter.bootstrap, "words")
        counter.launch(1, ONE_THREAD)
        counter.words.write(500)
        counter.count_more()
        (brake := folder / "brake").touch()
        counter.launch(2, ONE_THREAD | {"slow.while": brake, "restore.consumer.max.poll.records": 1})
        (task,) = warmup()
        assert f"{task} (lag " in output(klamm, "-b", counter.bootstrap, "group", "members", "counter")
        for node in (1, 2, 3):
            cluster.kill(node)
            assert warmup() == {task}
            cluster.start(node)
        brake.unlink()
        application.wait_until_stable("streams", 2)
        moved = stateful(counter, 2, "active")
        assert task in moved and len(moved) == 2, moved
        assert "has caught up" in history(counter)
        counter.count_more()
        application.home = streams_home(older)
        counter.launch(3, {"num.stream.threads": 2})
        members = application.wait_until_stable("streams", 4)["members"]
        assert [len(one["tasks"]["active"]) for one in members] == [2] * 4, "the older client lacks tasks"
        counter.count_more()
        return f"two tasks move after their warm-ups, and an instance of {older} needs none; {counter.verdict()}"


def check_empty_state_and_tags(klamm: str, folder: Path, version: str) -> str:
    with word_counter(klamm, folder, version, standbys=0) as counter:
        application = counter.application
        create(counter.bootstrap, "words")
        for number, zone in enumerate(("north", "north", "south"), 1):
            counter.launch(number, ONE_THREAD | {"client.tag.zone": zone})
            application.wait_until_stable("streams", number)
        assert "restores no further records" in history(counter)
        application.configure({"num.standby.replicas": 1, "rack.aware.assignment.tags": "zone"})
        north = stateful(counter, 1, "active") | stateful(counter, 2, "active")
        wait("the south has the north's standbys", lambda: stateful(counter, 3, "standby") == north)
        counter.check_queries()
        counter.stop_all()
        flags = ["--bootstrap-server", counter.bootstrap, "--describe", "--group", "counter", "--topology"]
        topology = output(*jvm(JARS), "org.apache.kafka.tools.streams.StreamsGroupCommand", *flags)
        assert "(stores: [counts])" in topology and "(topic: counts)" in topology, topology
        (tool := folder / "kafka-streams-groups").symlink_to(klamm)
        assert output(str(tool), *flags) == topology
        return f"every standby is in the other zone, and both tools print the same topology; {counter.verdict()}"
