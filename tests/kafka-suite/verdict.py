"""Compares the results of Kafka's tests with known-failures.txt and not-run.txt, and counts them. Does no I/O."""

import re
from collections import Counter
from collections.abc import Iterator
from fnmatch import fnmatchcase
from typing import NamedTuple

MESSAGE_CHARACTERS_MIN = 12
UNFINISHED = "The test has no result yet."


class Result(NamedTuple):
    """One run of a test method. A method with parameters has several cases."""

    test: str
    build: str
    passed_cases: int
    failures: list[str]
    skip_reason: str


class Entry(NamedTuple):
    reason: str
    tests: str
    may_pass: bool
    message: str

    def names(self, test: str) -> bool:
        return fnmatchcase(f".{test}", f"*.{self.tests}" if "#" in self.tests else f"*.{self.tests}#*")

    def expects(self, failure: str) -> bool:
        """The message must not end within a number, because line 7 is not line 71."""
        return re.search(".*".join(map(re.escape, self.message.split("*"))) + r"(?!\d)", failure) is not None


class Verdict(NamedTuple):
    outcome: str
    reason: str = ""
    problem: str = ""


def entries(text: str) -> Iterator[Entry]:
    reason = ""
    for line in text.splitlines():
        if line.startswith(" "):
            tests, _, message = line.strip().partition(" ")
            if not reason:
                raise ValueError(f"{tests} has no reason")
            yield Entry(reason, tests.removesuffix("?"), tests.endswith("?"), message.strip())
        elif not line.startswith("#"):
            reason = line


class Lists:
    def __init__(self, *, known_failures: str, not_run: str) -> None:
        self.known_failures = list(entries(known_failures))
        self.not_run = list(entries(not_run))
        for entry in self.known_failures:
            if len(entry.message.replace("*", "")) < MESSAGE_CHARACTERS_MIN:
                raise ValueError(f"{entry.tests} needs a message of at least {MESSAGE_CHARACTERS_MIN} characters")

    def reason_not_to_run(self, test: str) -> str:
        return next((entry.reason for entry in self.not_run if entry.names(test)), "")

    def unused(self, tests: list[str]) -> list[str]:
        """The entries that name no test. A known failure must name a test that runs."""
        running = [test for test in tests if not self.reason_not_to_run(test)]
        unused = [entry.tests for entry in self.not_run if not any(map(entry.names, tests))]
        return unused + [entry.tests for entry in self.known_failures if not any(map(entry.names, running))]

    def judge(self, test: str, result: Result | None) -> Verdict:
        if reason := self.reason_not_to_run(test):
            return Verdict("not run", reason)
        if result is None:
            return Verdict("not run", UNFINISHED, "has no result, and not-run.txt does not list it")
        known = [entry for entry in self.known_failures if entry.names(test)]
        for failure in result.failures:
            if not any(entry.expects(failure) for entry in known):
                return Verdict("failed", "The failure is unexpected.", f"fails: {failure}")
        if result.failures:
            return Verdict("failed", next(entry.reason for entry in known if any(map(entry.expects, result.failures))))
        problem = "" if all(entry.may_pass for entry in known) else "does not fail, but known-failures.txt lists it"
        if result.passed_cases:
            return Verdict("passed", "", problem)
        return Verdict("not run", result.skip_reason, problem)


def tables(verdicts: dict[str, Verdict], modules: dict[str, str]) -> Iterator[str]:
    """Counts test methods by module, and then by reason. `modules` has the module of each class."""
    counts = Counter((modules[test.partition("#")[0]], verdict.outcome) for test, verdict in verdicts.items())
    rows = [*sorted({module for module, _ in counts}), "all"]
    counts.update(("all", verdict.outcome) for verdict in verdicts.values())
    yield "| module | passed | failed | not run |\n| --- | --: | --: | --: |"
    for row in rows:
        yield f"| {row} | {counts[row, 'passed']} | {counts[row, 'failed']} | {counts[row, 'not run']} |"
    for outcome in ("failed", "not run"):
        yield f"\n| {outcome} | reason |\n| --: | --- |"
        reasons = Counter(verdict.reason for verdict in verdicts.values() if verdict.outcome == outcome)
        yield from (f"| {count} | {reason} |" for reason, count in reasons.most_common())


def results_of(job: list[str], lines: list[str], build: str) -> Iterator[Result]:
    """Reads the runner's lines for the tests of one class. A line about the class applies to all of them."""
    rows = [line.split("\t") for line in lines if line.count("\t") == 2]
    for test in job:
        own = [(outcome, text) for name, outcome, text in rows if name in (test, test.partition("#")[0])]
        failures = [text for outcome, text in own if outcome == "FAILED"] if own else ["JUnit has reported nothing"]
        skip_reason = next((text for outcome, text in own if outcome == "SKIPPED"), "")
        yield Result(test, build, sum(outcome == "SUCCESSFUL" for outcome, _ in own), failures, skip_reason)
