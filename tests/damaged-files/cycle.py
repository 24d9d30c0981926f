"""One life of a cluster: it is filled, suffers the damage of some cases at the same moment, and is audited."""

import re
import shutil
import subprocess
from collections import Counter
from contextlib import suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

import wire
from audit import Audit, Harm, Problem
from file_faults import inflict, node_kinds, partition_kinds, spoil, version_of
from fleet import Partition, Refusal
from template import Template
from workload import GROUPS, QUEUE, TOPICS, TRANSACTIONS, Workload

INTERNAL = {"groups": GROUPS, "transactions": TRANSACTIONS}
MAIN_TOPICS = ("plain", "compacted", "tiered")

RIGHT = "right"
REPLACED = "right after a refusal to start and an empty disk"
REPORTED = "reported by a single node"
REFUSED = "reported by a single node's refusal to start"
UNDETECTABLE = "undetectable on a single node"
VOID = "not applicable"
FAILED = "failed"


class Case(NamedTuple):
    # A topic, a key of INTERNAL, or `node`.
    scope: str
    kind: str
    fault: str
    # `leader`, `follower` or `single`; `all` damages another batch on each replica, and `survivors` does so on the
    # followers while the leader loses its disk.
    role: str
    moment: str

    def __str__(self) -> str:
        return ":".join(self)

    def is_undetectable(self) -> bool:
        """A single node has no witness outside its directory, and a journal's damaged end looks like a torn write."""
        if self.kind == "directory":
            return self.fault in ("delete", "older")
        return self.kind == "journal.N" and self.moment == "outage" and self.fault in ("flip", "zero", "older")


class Result(NamedTuple):
    outcome: str
    text: str = ""


def spoil_batches(logs: list[Path], fault: str, chance: Random) -> str:
    """Damages a different batch in each replica of a segment."""
    if fault == "eio":
        # A bad sector hides its whole page, and so all of a tiny segment. Each replica therefore loses another segment.
        names = sorted(set.intersection(*({one.name for one in log.parent.glob("*.log")} for log in logs)))
        names.sort(key=lambda name: name != logs[0].name)
        return ", ".join(spoil(log.with_name(name), fault, chance) for log, name in zip(logs, names, strict=False))
    places = [{batch.offsets.start: batch.place for batch in wire.batches(log.read_bytes())} for log in logs]
    shared = sorted(set.intersection(*map(set, places)))
    if len(shared) < len(logs):
        return ""
    chosen = zip(logs, places, chance.sample(shared, len(logs)), strict=True)
    return ", ".join(spoil(log, fault, chance, place[offset]) for log, place, offset in chosen)


class Cycle:
    """The cases share their moment. Each case in a topic has its own partition."""

    def __init__(self, template: Template, cases: list[Case]) -> None:
        self.workload = template.copy()
        self.fleet, self.cases = self.workload.fleet, cases
        self.role, self.moment = cases[0].role, cases[0].moment
        self.victim = 1
        self.partitions: dict[Case, Partition] = {}
        self.history = template.history.copy()
        self.damage: dict[Case, str] = {}
        self.report = ""
        self.is_doctor_failing = False

    def run(self) -> dict[Case, Result]:
        audit, failure = None, None
        try:
            audit = Audit(self.prepare())
            {"running": self.while_running, "stopped": self.while_stopped, "outage": self.in_outage}[self.moment]()
            if any(self.damage.values()):
                (self.audit_single if self.role == "single" else self.audit_cluster)(audit)
        except Refusal as refusal:
            failure = Result(REFUSED, str(refusal))
        except (AssertionError, OSError, subprocess.TimeoutExpired) as error:
            failure = Result(FAILED, f"{'' if self.damage else 'before any damage, '}{error}")
        return {case: self.result(case, audit.problems if audit else {}, failure) for case in self.cases}

    def prepare(self) -> Workload:
        fleet = self.fleet
        if any(case.fault == "eio" for case in self.cases):
            fleet.preload = fleet.setup.folder / "bad_sectors.so"
        fleet.start(*fleet.ids)
        maps = Path(f"/proc/{fleet.running[1].pid}/maps").read_text()
        assert not fleet.preload or fleet.preload.name in maps, "failing reads need a dynamically linked klamm"
        active = fleet.wait("a controller is active", fleet.active_controller)
        self.victim = active % len(fleet.ids) + 1 if self.role == "follower" else active
        workload = self.workload
        workload.leaders = self.assign()
        workload.ledgers = {one: ledger for one, ledger in workload.ledgers.items() if one in workload.leaders}
        workload.finish(self.remember)
        fleet.expendable = set(self.partitions.values()) if self.cases[1:] else set()
        return workload

    def assign(self) -> dict[Partition, int]:
        """In each main topic, the victim also leads one undamaged partition and follows another."""
        other = self.victim % len(self.fleet.ids) + 1
        leaders = {Partition(topic, at): node for topic in MAIN_TOPICS for at, node in enumerate([self.victim, other])}
        counts = Counter(one.topic for one in leaders)
        for case in (case for case in self.cases if case.scope != "node"):
            self.partitions[case] = INTERNAL.get(case.scope) or Partition(case.scope, counts[case.scope])
            leaders[self.partitions[case]] = other if case.role == "follower" else self.victim
            counts[case.scope] += 1
        return {QUEUE: self.victim, **leaders}

    def restart(self) -> None:
        self.fleet.stop(self.victim)
        self.fleet.start(self.victim)

    def home(self, case: Case, node: int) -> Path:
        return self.fleet.data(node) / str(self.partitions.get(case, ""))

    def remember(self) -> None:
        self.history.append({})
        for case in (case for case in self.cases if case.fault == "older"):
            with self.fleet.frozen(self.victim):
                self.history[-1] |= version_of(self.home(case, self.victim))

    def inflict_all(self) -> None:
        nodes = {"all": self.fleet.ids, "survivors": self.others()}.get(self.role, [self.victim])
        self.fleet.damaged.update(nodes)
        for case in self.cases:
            chance = Random(f"{self.fleet.setup.seed} {case}")
            kinds = node_kinds if case.scope == "node" else partition_kinds
            with self.fleet.frozen(self.victim):
                paths = [path for node in nodes if (path := kinds(self.home(case, node)).get(case.kind))]
                if len(paths) < len(nodes):
                    self.damage[case] = ""
                elif len(paths) > 1:
                    self.damage[case] = spoil_batches(paths, case.fault, chance)
                else:
                    self.damage[case] = inflict(paths[0], case.fault, chance, self.history)
            self.fleet.note(f"{case} in {self.partitions.get(case, 'node')} on {nodes}: {self.damage[case] or VOID}")

    def others(self) -> list[int]:
        return [node for node in self.fleet.ids if node != self.victim]

    def while_running(self) -> None:
        self.inflict_all()

    def while_stopped(self) -> None:
        nodes = self.fleet.ids if self.role in ("all", "survivors") else [self.victim]
        if self.role == "survivors":
            # Both survivors stay eligible. The story `no-eligible-end` has the other order.
            self.fleet.stop(self.victim)
        self.fleet.stop(*(node for node in nodes if node in self.fleet.running))
        self.inflict_all()
        if self.role == "survivors":
            shutil.rmtree(self.fleet.data(self.victim))
        self.fleet.start(*nodes)

    def in_outage(self) -> None:
        """The victim is among the last in-sync replicas, and is then the only broker until the others are fenced."""
        fleet = self.fleet
        if self.role == "single":
            fleet.kill(self.victim)
            self.inflict_all()
            fleet.start(self.victim)
            return
        late = self.victim % 3 + 1
        early = late % 3 + 1
        fleet.kill(early)
        fleet.wait("the ISRs shrink", lambda: all(early not in state.isr for state in fleet.states().values()))
        fleet.kill(self.victim, late)
        self.inflict_all()
        for node in (early, late):
            fleet.launch(node, roles="controller")
        fleet.start(self.victim)
        fleet.wait("the dead brokers are fenced", lambda: len(fleet.call(wire.METADATA, 0)[0]) == 1)
        for node in (late, early):
            fleet.kill(node)
            fleet.start(node)

    def audit_cluster(self, audit: Audit) -> None:
        if self.moment == "running" and self.cases[0][1:3] == ("directory", "delete"):
            # A running node writes nothing in the place of a vanished disk, so it cannot lead before its restart.
            audit.reads()
            self.restart()
        audit.every_leader(self.victim)
        if self.moment == "running":
            # Many files are read only at a start. In the topics, the scrub must find their damage before that.
            if self.cases[0].scope in TOPICS:
                self.audit_scrub(audit)
            self.restart()
            audit.reads(self.victim)
        self.audit_scrub(audit)

    def audit_scrub(self, audit: Audit) -> None:
        if not self.fleet.setup.has_scrub:
            return
        scrub = self.fleet.command("scrub run")
        audit.files()
        # A partition that has already failed would also fail the commands.
        if not audit.problems:
            assert scrub.returncode == 0, f"the scrub leaves damage: {scrub.stdout[-500:]}"
            self.fleet.lead({})
            self.fleet.wait("doctor passes after the scrub", lambda: self.fleet.command("doctor").returncode == 0)

    def audit_single(self, audit: Audit) -> None:
        # A single node waits for no peer.
        audit.patience /= 4
        audit.reads()
        if self.moment == "running":
            self.hear_doctor(audit)
            self.restart()
            audit.problems = {one: found for one, found in audit.problems.items() if found.harm != Harm.UNAVAILABLE}
            audit.reads()
        audit.writes()
        self.hear_doctor(audit)

    def hear_doctor(self, audit: Audit) -> None:
        if not audit.problems:
            return
        if self.fleet.setup.has_scrub:
            with suppress(subprocess.TimeoutExpired):
                self.report += self.fleet.command("scrub run").stdout
        doctor = self.fleet.command("doctor")
        self.report += doctor.stdout
        self.is_doctor_failing = doctor.returncode != 0

    def is_reported(self, partition: Partition, problem: Problem) -> bool:
        """Among many cases, the exit code proves little: a loss that clients cannot see must be named too."""
        is_named = re.search(rf"\b{partition.topic}[-/ ]+{partition.number}\b", self.report)
        is_evident = problem.harm == Harm.UNAVAILABLE or len(self.cases) == 1 or bool(is_named)
        return problem.harm != Harm.WRONG and self.is_doctor_failing and is_evident

    def result(self, case: Case, problems: dict[Partition, Problem], failure: Result | None) -> Result:
        if self.damage.get(case) == "":
            return Result(VOID)
        foreign = set(self.partitions.values()) - {self.partitions.get(case)}
        own = {one: problem for one, problem in problems.items() if one not in foreign}
        if self.role == "single":
            is_refused = failure is not None and failure.outcome == REFUSED
            excused = {one for one, problem in own.items() if is_refused and problem.harm != Harm.WRONG}
            hidden = {one: found for one, found in own.items() if one not in excused}
            hidden = {one: found for one, found in hidden.items() if not self.is_reported(one, found)}
            if own and not hidden:
                return failure or Result(REPORTED)
            if own and case.is_undetectable() and all(found.harm != Harm.WRONG for found in own.values()):
                return Result(UNDETECTABLE)
            own = hidden
        if own:
            problem = own.get(self.partitions.get(case, GROUPS)) or next(iter(own.values()))
            return Result(FAILED, f"{problem.text}; node {self.victim}, {self.damage[case][:120]}")
        return failure or Result(REPLACED if self.fleet.refusal else RIGHT, self.fleet.refusal)
