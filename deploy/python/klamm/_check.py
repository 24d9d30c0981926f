"""Runs `klamm check`, which tests whether a program loses, repeats or reorders records."""

import json
import os
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Literal, TypedDict, Unpack

from ._binary import StrPath, spawn, stop
from ._types import Error, Settings, parse, require_list, setting_flags

Guarantee = Literal["at-least-once", "at-most-once", "exactly-once"]


class CheckOptions(TypedDict, total=False):
    """The program's directory and environment, and the flags of `klamm check`. Times are in seconds."""

    cwd: StrPath
    env: Mapping[str, str]
    sink: str
    sink_timeout: float
    dead_letter: str | Sequence[str]
    instances: int
    allow_early_commits: bool
    id: str
    guarantee: Guarantee
    any_order: bool
    seed: int
    faults: int
    only: Sequence[str]
    records: int
    partitions: int
    keys: int
    value: str
    baseline: bool
    idle_timeout: float
    outage: float
    settle: float
    log: StrPath


@dataclass(frozen=True)
class Finding:
    """The inputs to which the same thing happened after the same fault."""

    kind: Literal["lost", "repeated", "reordered", "aborted", "early-commit"]
    inputs: list[int]
    allowed: bool
    at_ms: int
    fault: str | None


@dataclass(frozen=True)
class TimelineEntry:
    at_ms: int
    fault: str | None
    text: str


@dataclass(frozen=True)
class Cause:
    """A mistake that the check has observed, and its remedy."""

    cause: str
    remedy: str


@dataclass(frozen=True, repr=False)
class Report:
    """The result of a check. `text` is the whole report, for people."""

    verdict: Literal["passed", "failed", "inconclusive"]
    summary: str
    guarantee: Guarantee
    seed: int
    inputs: int
    outputs: int
    lost: int
    repeated: int
    reordered: int
    unmatched: int
    findings: list[Finding]
    timeline: list[TimelineEntry]
    program_log: list[str]
    text: str
    causes: list[Cause] = field(default_factory=list)
    untested: list[str] = field(default_factory=list)
    early_commits: int = 0
    dead_letters: int = 0
    instances: int = 1

    @property
    def passed(self) -> bool:
        return self.verdict == "passed"

    def __bool__(self) -> bool:
        """Without this method, `assert klamm.check(...)` would accept every verdict."""
        return self.passed

    def __repr__(self) -> str:
        return f"<Report {self.verdict}: {self.summary}>"


def check(
    command: Sequence[StrPath],
    *,
    input: str,
    output: str | None = None,
    settings: Settings | None = None,
    binary: StrPath | None = None,
    **options: Unpack[CheckOptions],
) -> Report:
    """Checks a program that reads the topic `input` and writes the topic `output` or a `sink`, on a new cluster."""
    return run_check(binary, [*topic_flags(input, output), *setting_flags(settings)], command, options)


def topic_flags(input: str, output: str | None) -> list[str]:
    return [f"--input={input}", *([] if output is None else [f"--output={output}"])]


def run_check(binary: StrPath | None, flags: list[str], command: Sequence[StrPath], options: CheckOptions) -> Report:
    require_list("command", command)
    flags = [*flags, *(flag for name, value in options.items() for flag in _flags_of(name, value))]
    arguments = ["check", "-o", "json", f"--end-with={os.getpid()}", *flags, "--", *command]
    with spawn(binary, arguments, stderr=subprocess.PIPE, cwd=options.get("cwd"), env=options.get("env")) as process:
        try:
            stdout, stderr = process.communicate()
        finally:
            stop(process)
    if not stdout:
        raise Error("not-started", f"the check gave no verdict: {stderr.decode(errors='replace').strip()}")
    report = json.loads(stdout)
    if report.get("error"):
        raise Error("not-started", f"the check gave no verdict: {report['error']}\n{report['text']}")
    report["findings"] = [parse(Finding, finding) for finding in report["findings"]]
    report["timeline"] = [parse(TimelineEntry, entry) for entry in report["timeline"]]
    report["causes"] = [parse(Cause, cause) for cause in report.get("causes", [])]
    return parse(Report, report)


def _flags_of(name: str, value: Any) -> list[str]:
    if name not in CheckOptions.__annotations__:
        raise TypeError(f"check() has no option {name!r}")
    if name in ("cwd", "env") or value is None or value is False or (name == "dead_letter" and not value):
        return []
    if name == "only" or (name == "dead_letter" and not isinstance(value, str)):
        require_list(name, value)
        value = ",".join(value)
    elif name in ("idle_timeout", "outage", "settle", "sink_timeout"):
        value = value if isinstance(value, str) else f"{round(value * 1000)}ms"
    elif isinstance(value, Mapping | list | tuple | bytes):
        raise TypeError(f"{name} must be a string or a number, not {type(value).__name__}")
    flag = f"--{name.replace('_', '-')}"
    return [flag if value is True else f"{flag}={value}"]
