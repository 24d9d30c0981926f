"""Damages every kind of file of a real cluster in every way, and compares the cluster with its clients' ledger.

A case is named SCOPE:KIND:FAULT:ROLE:MOMENT, and a story story:NAME. A control without damage runs first, and lists the
kinds of file. A single node cannot detect that its whole directory is older or gone, or that the last writes before a
crash are missing from its journal.
"""

import argparse
import os
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections import Counter, defaultdict
from collections.abc import Iterable
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch
from itertools import product
from pathlib import Path
from random import Random

from audit import Audit
from cycle import FAILED, INTERNAL, MAIN_TOPICS, RIGHT, VOID, Case, Cycle, Result
from file_faults import FAULTS, IN_PLACE, build_bad_sectors, node_kinds, partition_kinds, version_of
from fleet import Fleet, Partition, Refusal, Setup
from scrub_stories import STORIES
from template import METADATA_SNAPSHOT, Template
from workload import TOPICS, Workload

MOMENTS = ("running", "stopped", "outage")
ROLES = ("leader", "follower", "single")
# The other files of these scopes are like those of the main topics.
ONLY = {"large": "resume-point.*", "unflushed": "unflushed", "queue": ""}
ONLY |= dict.fromkeys(INTERNAL, "folder|open.log")
PARTITIONS_PER_CLUSTER = 100
CYCLES_PER_TEMPLATE = 30
SAMPLE_CASES = 24
RECORD = Path(__file__).resolve().parents[2] / "docs/reference/failure-record.md"


def control(setup: Setup, topics: Iterable[str]) -> dict[tuple[str, str], bool]:
    """Audits a cluster without damage. Returns whether each scope's kinds of file have any content."""
    kinds: dict[tuple[str, str], bool] = defaultdict(bool)
    partitions = {topic: Partition(topic, 0) for topic in topics} | INTERNAL

    def survey(data: Path) -> None:
        scopes = {scope: partition_kinds(data / str(one)) for scope, one in partitions.items()}
        for scope, found in (scopes | {"node": node_kinds(data)}).items():
            for kind, path in found.items():
                if re.fullmatch(ONLY.get(scope, ".*"), kind):
                    kinds[scope, kind] |= any(version_of(path).values())

    with Fleet(setup, setup.folder / "control", 3) as fleet:
        fleet.start(*fleet.ids)
        workload = Workload(fleet, dict.fromkeys(partitions.values(), 1))
        workload.fill()
        if setup.has_scrub:
            fleet.run("scrub run")
        for node in fleet.ids:
            survey(fleet.data(node))
        fleet.stop(1)
        survey(fleet.data(1))
        fleet.start(1)
        audit = Audit(workload)
        audit.every_leader(1)
        audit.files()
        assert not audit.problems, f"the control fails: {audit.problems}"
        fleet.run("doctor")
        survey(fleet.data(1))
    shutil.rmtree(fleet.folder)
    # The first snapshot takes a minute, so only its own cases wait for it.
    return kinds | {("node", METADATA_SNAPSHOT): True}


def all_cases(kinds: dict[tuple[str, str], bool]) -> list[Case]:
    cases = []
    for (scope, kind), has_content in sorted(kinds.items()):
        moments = ["stopped"] if kind == "clean-stop" else MOMENTS
        variants = list(product(FAULTS if has_content else ["delete"], ROLES, moments))
        if scope in MAIN_TOPICS and kind.endswith(".log"):
            variants += [*product(IN_PLACE, ["all"], MOMENTS), *product(IN_PLACE, ["survivors"], ["stopped"])]
        cases += [Case(scope, kind, *variant) for variant in variants]
    return cases


def choose(cases: list[Case], options: argparse.Namespace) -> list[Case]:
    chance = Random(options.seed)
    shared = [case for case in cases if case.scope in TOPICS]
    alone = [case for case in cases if case.scope not in TOPICS]
    chance.shuffle(shared)
    chance.shuffle(alone)
    if options.quick:
        moment = chance.choice(MOMENTS)
        return [case for case in shared if case.role in ROLES[:2] and case.moment == moment][:SAMPLE_CASES]
    if not options.exhaustive:
        shared = list({case if case.kind.endswith(".log") else case[1:]: case for case in shared}.values())
        alone = list({case[:3] if case.kind != "directory" else case[:3] + case[4:]: case for case in alone}.values())
    return {"partition": shared, "node": alone}.get(options.level, shared + alone)


def dealt[Item](items: list[Item], most: int) -> list[list[Item]]:
    count = -(-len(items) // most)
    return [items[start::count] for start in range(count)]


def plan(cases: list[Case], setup: Setup) -> list[list[list[Case]]]:
    """Groups the cases into cycles, and the cycles into series that share a template."""
    groups, series = defaultdict(list), defaultdict(list)
    for case in sorted(cases):
        binary = setup.dynamic if case.fault == "eio" else setup.klamm
        shared = case.moment, case.role.replace("follower", "leader"), binary
        groups[shared if case.scope in TOPICS else case].append(case)
    for group in groups.values():
        first = group[0]
        key = (first.scope not in TOPICS, first.kind != METADATA_SNAPSHOT, first.role == "single")
        series[key] += dealt(group, PARTITIONS_PER_CLUSTER)
    return [part for _, cycles in sorted(series.items()) for part in dealt(cycles, CYCLES_PER_TEMPLATE)]


def conclude(fleet: Fleet, title: str, began: float, results: dict[str, Result]) -> dict[str, Result]:
    counts = Counter(result.outcome for result in results.values())
    summary = ", ".join(f"{count} {outcome}" for outcome, count in counts.items())
    print(f"{time.monotonic() - began:4.0f} s  {title}: {summary}", flush=True)
    if counts[FAILED]:
        kept = fleet.folder.rename(tempfile.mkdtemp(prefix="failed-", dir=fleet.setup.folder))
        results = {name: Result(outcome, f"{text} [{kept.name}]") for name, (outcome, text) in results.items()}
    else:
        shutil.rmtree(fleet.folder)
    with (fleet.setup.folder / "results.tsv").open("a") as table:
        table.write("".join(f"{name}\t{outcome}\t{text!r}\n" for name, (outcome, text) in results.items()))
    return results


def run_cycle(template: Template, cases: list[Case]) -> dict[str, Result]:
    """Leaves out the cases that have stopped the node, and so need a cluster of their own."""
    began, cycle = time.monotonic(), Cycle(template, cases)
    with cycle.fleet as fleet:
        results = cycle.run()
    if cases[1:] and fleet.refusal:
        print(f"splitting {len(cases)} cases after a refusal: {fleet.refusal[-300:]}", flush=True)
        shutil.rmtree(fleet.folder)
        half = len(cases) // 2
        return run_cycle(template, cases[:half]) | run_cycle(template, cases[half:])
    roles = " and ".join(sorted({case.role for case in cases}))
    judged = {str(case): result for case, result in results.items() if cycle.partitions.get(case) not in fleet.blamed}
    return conclude(fleet, f"{roles}, {cycle.moment}" if cases[1:] else str(cases[0]), began, judged)


def run_series(setup: Setup, cycles: list[list[Case]]) -> dict[str, Result]:
    cases, began = [case for cycle in cycles for case in cycle], time.monotonic()
    counts: Counter[str] = Counter()
    for cycle in cycles:
        counts |= Counter([*MAIN_TOPICS, *MAIN_TOPICS, *(case.scope for case in cycle if case.scope in TOPICS)])
    fleet = Fleet(setup, Path(tempfile.mkdtemp(dir=setup.folder)), 1 if cases[0].role == "single" else 3)
    try:
        template = Template(fleet, counts, {case.kind for case in cases})
    except (AssertionError, OSError, subprocess.TimeoutExpired) as error:
        failure = Result(FAILED, f"before any damage, {error}")
        return conclude(fleet, "filling", began, dict.fromkeys(map(str, cases), failure))
    print(f"{time.monotonic() - began:4.0f} s  filled {counts.total()} partitions for {len(cases)} cases", flush=True)
    results = {name: result for cycle in cycles for name, result in run_cycle(template, cycle).items()}
    shutil.rmtree(template.folder)
    rest = [[case] for case in cases if str(case) not in results]
    return results | (run_series(setup, rest) if rest else {})


def run_story(setup: Setup, name: str) -> dict[str, Result]:
    (size, story), began, result = STORIES[name], time.monotonic(), Result(RIGHT)
    with Fleet(setup, setup.folder / name.replace(":", "-"), size) as fleet:
        try:
            story(fleet)
        except (AssertionError, OSError, Refusal, subprocess.TimeoutExpired) as error:
            result = Result(FAILED, str(error))
    return conclude(fleet, name, began, {name: result})


def print_failures(results: dict[str, Result]) -> None:
    groups = defaultdict(list)
    for name, (outcome, text) in sorted(results.items()):
        if outcome == FAILED:
            symptom = re.split(r":| \[| \(", text)[0]
            groups[symptom].append(f"  {name} {text.removeprefix(symptom).lstrip(':')}")
    for symptom, lines in sorted(groups.items()):
        print(f"\n{symptom} ({len(lines)})", *lines, sep="\n")


def write_record(setup: Setup, results: dict[str, Result]) -> None:
    """scripts/write-figures leaves this block alone."""
    applied = {name: one for name, one in results.items() if one.outcome != VOID and name not in STORIES}
    counts = Counter({FAILED: 0})
    counts.update(result.outcome for result in applied.values())
    version = subprocess.check_output([setup.klamm, "--version"], text=True).strip()
    kinds = len({name.split(":")[1] for name in applied})
    text = f"With seed {setup.seed}, `{version}` ran {len(applied):,} cases on {kinds} kinds of file and folder.\n\n"
    text += "| outcome | cases |\n| --- | --: |\n"
    text += "".join(f"| {outcome} | {count:,} |\n" for outcome, count in counts.most_common())
    block = r"(?s)(?<=<!-- figures: damaged files -->\n).*?(?=<!-- end -->)"
    page, found = re.subn(block, text, RECORD.read_text(), count=1)
    assert found, f"{RECORD} has no block for damaged files"
    RECORD.write_text(page)


def program(path: str) -> Path:
    if not (found := shutil.which(path)):
        raise argparse.ArgumentTypeError(f"{path} is not a program")
    return Path(found).resolve()


def parse_options() -> argparse.Namespace:
    parser = argparse.ArgumentParser("tests/damaged-files/run", description=__doc__)
    add = parser.add_argument
    add("klamm", type=program)
    add("--dynamic", type=program, help="a dynamically linked binary for the failing reads, if the first is static")
    add("--only", nargs="+", metavar="PATTERN", help="such as 'plain:first.log:*:outage' or 'story:*'")
    add("--level", choices=["partition", "node"], help="only the cases that share a cluster, or only the others")
    add("--quick", action="store_true", help="a sample of the partitions' cases")
    add("--exhaustive", action="store_true", help="every combination, instead of drawn topics, roles and moments")
    add("--list", action="store_true", help="print the chosen cases after the control, and run none")
    add("--seed", type=int, default=os.environ.get("TEST_SEED") or Random().getrandbits(32))
    add("--jobs", type=int, choices=range(1, 33), default=2, metavar="N", help="clusters at once (2)")
    add("--patience", type=float, default=30, metavar="SECONDS", help="how long an audit may make no progress (30)")
    add("--old", type=program, help="an older binary, for the story of a rollback")
    add("--without-scrub", action="store_true", help="for a binary that has no scrub")
    add("--record", action="store_true", help="write the counts into the failure record")
    options = parser.parse_args()
    if options.record and (options.only or options.level or options.quick or options.list or options.without_scrub):
        parser.error("--record needs a whole run")
    return options


def run_all(setup: Setup, options: argparse.Namespace) -> dict[str, Result]:
    def is_wanted(name: object) -> bool:
        return any(fnmatch(str(name), pattern) for pattern in options.only or ["*"])

    build_bad_sectors(setup.folder)
    kinds = control(setup, MAIN_TOPICS if options.quick else TOPICS)
    print(f"the control passes, with {len({kind for _, kind in kinds})} kinds of file and folder", flush=True)
    cases = choose(list(filter(is_wanted, all_cases(kinds))), options)
    stories = list(filter(is_wanted, STORIES)) if setup.has_scrub and not (options.quick or options.level) else []
    if not setup.old and any("rollback" in name for name in stories):
        print("the stories of a rollback: skipped, they need --old")
        stories = [name for name in stories if "rollback" not in name]
    assert cases or stories, "no case matches the options"
    if options.list:
        print(*sorted(cases), *stories, sep="\n")
        return {}
    pool = ThreadPoolExecutor(options.jobs)
    try:
        jobs = [pool.submit(run_story, setup, name) for name in stories]
        jobs += [pool.submit(run_series, setup, cycles) for cycles in plan(cases, setup)]
        return {name: result for job in jobs for name, result in job.result().items()}
    finally:
        Fleet.is_cancelled = True
        pool.shutdown(cancel_futures=True)


def main() -> None:
    signal.signal(signal.SIGTERM, lambda *_: sys.exit("terminated"))
    options = parse_options()
    # No case loses power, so syncs to a device would only cost time.
    has_memory = "TMPDIR" not in os.environ and shutil.disk_usage("/dev/shm").free > 4 << 30
    has_memory = has_memory and not os.statvfs("/dev/shm").f_flag & os.ST_NOEXEC
    folder = Path(tempfile.mkdtemp(prefix="klamm-damaged-", dir="/dev/shm" if has_memory else None))
    binaries = options.klamm, options.dynamic or options.klamm, options.old
    setup = Setup(*binaries, not options.without_scrub, folder, options.seed, options.patience)
    print(f"seed {setup.seed}, in {folder}", flush=True)
    try:
        results = run_all(setup, options)
    except AssertionError as error:
        sys.exit(f"{error}\nThe logs are in {folder}.")
    print_failures(results)
    counts = Counter(result.outcome for result in results.values())
    print("", *(f"{count:6} {outcome}" for outcome, count in counts.most_common()), sep="\n")
    if options.record:
        write_record(setup, results)
    if counts[FAILED]:
        sys.exit(f"The logs are in {folder}. Repeat a case with --seed {setup.seed} --only CASE.")
    shutil.rmtree(folder)


if __name__ == "__main__":
    main()
