"""A Kafka Streams application with exactly-once processing in a streams group: interactive queries, standby tasks,
static members, a shutdown, a new release, and migration. The application is streams/WordCounter.java."""

import contextlib
from collections.abc import Iterator
from pathlib import Path

from counting import WORDS, Counts, Words, create
from harness import Cluster
from running import wait
from share_workers import Process
from streams_runner import HERE, Application, describe, stop

TIMES = 20
THREADS = 3
FIRST_PORT = 7000


class Counter:
    """The application, with its input and output."""

    def __init__(self, application: Application) -> None:
        self.application, self.bootstrap = application, application.cluster.bootstrap
        self.instances: dict[int, Process] = {}
        create(self.bootstrap, "counts")
        self.words = Words(self.bootstrap, "words")
        self.counts = Counts(self.bootstrap, "counts", int.from_bytes)

    def launch(self, number: int, settings: dict[str, object] | None = None) -> None:
        """Nothing listens on an instance's port: the port only names the instance."""
        usual: dict[str, object] = {
            "group.protocol": "streams",
            "application.server": f"127.0.0.1:{FIRST_PORT + number}",
            "num.stream.threads": THREADS,
            "statestore.cache.max.bytes": 0,
        }
        program = str(HERE / "streams/WordCounter.java")
        self.instances[number] = self.application.launch(number, program, WORDS, usual | (settings or {}))

    def view(self, number: int) -> list[str]:
        """The instance's state, and what it knows about each word."""
        views = [line.split()[1:] for line in self.instances[number].lines() if line.startswith("view ")]
        return views[-1] if views else ["STARTING"]

    def wait_for_all(self, state: str) -> None:
        wait(f"every instance is in the state {state}", lambda: all(self.view(n)[0] == state for n in self.instances))

    def count_more(self) -> None:
        self.words.write(TIMES)
        self.counts.wait_for_all(self.words.times)

    def finds_every_word(self) -> bool:
        """Whether every instance names a word's owner, which has the exact count, and another instance as standby."""
        views = {}
        for number in self.instances:
            entries = (entry.split(":") for entry in self.view(number)[1:])
            views[str(FIRST_PORT + number)] = {word: answer for word, *answer in entries}
        answers = [(word, *view[word][:2]) for view in views.values() for word in view]
        return len(answers) == len(views) * len(WORDS) and all(
            standby in views.keys() - {owner} and views.get(owner, {}).get(word, [""])[-1] == str(self.words.times)
            for word, owner, standby in answers
        )

    def check_queries(self) -> None:
        self.count_more()
        wait("every instance finds every word", self.finds_every_word)

    def stop_all(self) -> None:
        stop(*self.instances.values())
        self.instances.clear()
        self.application.wait_for_state("Empty")

    def verdict(self) -> str:
        assert self.counts.are_exact(self.words.times), "some counts are repeated or missing"
        return f"{self.counts.total():,} counts, all exact"


@contextlib.contextmanager
def word_counter(klamm: str, folder: Path, version: str, standbys: int = 1) -> Iterator[Counter]:
    with (
        Cluster(klamm) as cluster,
        Application(cluster, folder, "counter", version, standbys) as application,
    ):
        yield Counter(application)


def check_queries(klamm: str, folder: Path, version: str) -> str:
    with word_counter(klamm, folder, version) as counter:
        application, cluster = counter.application, counter.application.cluster
        counter.launch(1)
        application.wait_for_state("NotReady")
        assert "Source topics words are missing" in str(describe(cluster, application.name)["statuses"])
        create(counter.bootstrap, "words")
        counter.launch(2)
        counter.check_queries()
        # Killing every broker hits the group's coordinator too.
        for node in (1, 2, 3):
            counter.words.write(TIMES)
            cluster.kill(node)
            counter.check_queries()
            cluster.start(node)
        counter.launch(3)
        while counter.view(3)[0] != "RUNNING":
            counter.count_more()
        counter.words.write(TIMES)
        counter.instances.pop(1).kill()
        counter.check_queries()
        return f"every instance finds every word and its standby; {counter.verdict()}"


def check_releases(klamm: str, folder: Path, version: str) -> str:
    with word_counter(klamm, folder, version) as counter:
        create(counter.bootstrap, "words")
        for number in (1, 2):
            counter.launch(number, {"fail.on": "poison"})
        counter.check_queries()
        counter.words.producer.produce("words", "poison")
        counter.words.producer.flush()
        counter.wait_for_all("ERROR")
        counter.stop_all()
        for number in (1, 2):
            counter.launch(number, {"with.store": True})
        counter.check_queries()
        assert "counter-texts-changelog" in str(describe(counter.application.cluster, "counter")["topology"])
        return f"one failure stops both instances, and the next release continues; {counter.verdict()}"


def check_migration(klamm: str, folder: Path, version: str) -> str:
    with word_counter(klamm, folder, version) as counter:
        create(counter.bootstrap, "words")
        for protocol in ("classic", "streams", "classic"):
            counter.launch(1, {"group.protocol": protocol, "with.joins": True})
            counter.count_more()
            counter.application.wait_until_stable(protocol, THREADS)
            counter.stop_all()
        return counter.verdict()


def check_static_members(klamm: str, folder: Path, version: str) -> str:
    def placement() -> tuple[int, dict[str, object]]:
        group = counter.application.wait_until_stable("streams", 2 * THREADS)
        return group["group_epoch"], {member["instance"]: member["tasks"] for member in group["members"]}

    with word_counter(klamm, folder, version) as counter:
        create(counter.bootstrap, "words")
        counter.application.configure({"session.timeout.ms": 120_000})
        for number in (1, 2):
            counter.launch(number, {"group.instance.id": f"static-{number}"})
        counter.check_queries()
        before = placement()
        stop(counter.instances[1])
        counter.launch(1, {"group.instance.id": "static-1"})
        counter.check_queries()
        assert placement() == before, "the restart caused a rebalance"
        return f"the same tasks without a rebalance; {counter.verdict()}"
