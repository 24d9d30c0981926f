"""A filled and stopped cluster. Each cycle starts from a copy, because filling takes much longer than an audit."""

import shutil
from collections.abc import Mapping
from copy import deepcopy

from file_faults import Version, version_of
from fleet import Fleet, Partition
from workload import Workload

METADATA_SNAPSHOT = "quorum/metadata.snapshot"


class Template:
    """The copies share their ports and their path, so only one can run at a time."""

    def __init__(self, fleet: Fleet, counts: Mapping[str, int], kinds: set[str]) -> None:
        self.fleet, self.folder = fleet, fleet.folder.with_suffix(".template")
        self.history: list[Version] = []
        with fleet:
            fleet.start(*fleet.ids)
            partitions = [Partition(topic, number) for topic, count in counts.items() for number in range(count)]
            self.workload = Workload(fleet, dict.fromkeys(partitions, 1))
            self.workload.begin(self.remember)
            if fleet.setup.has_scrub:
                fleet.run("scrub run")
            for node in fleet.ids if METADATA_SNAPSHOT in kinds else []:
                fleet.wait("the metadata have a snapshot", (fleet.data(node) / METADATA_SNAPSHOT).exists)
            fleet.stop(*fleet.ids)
            self.remember()
        fleet.folder.rename(self.folder)

    def remember(self) -> None:
        self.history.append({})
        for node in self.fleet.ids:
            with self.fleet.frozen(node):
                self.history[-1] |= version_of(self.fleet.data(node))

    def copy(self) -> Workload:
        shutil.copytree(self.folder, self.fleet.folder, ignore=shutil.ignore_patterns("log-?", "steps"))
        records = {id(ledger.records): ledger.records.copy() for ledger in self.workload.ledgers.values()}
        return deepcopy(self.workload, records)
