"""Turns the reports of several rounds into one Markdown table for each question, and stores tables of faults."""

import statistics
from collections.abc import Callable, Iterator
from pathlib import Path

from bench.cases import CASES, Question
from bench.clusters import Report
from bench.machine import REPLICAS

# A column's value in one report, or None if the case has no such value.
Columns = dict[str, Callable[[Report], float | None]]


def spread(values: list[float]) -> str:
    """The median, and the range if the values differ."""
    low, middle, high = (_number(value) for value in (min(values), statistics.median(values), max(values)))
    return middle if low == high else f"{middle} ({low}–{high})"


def _number(value: float) -> str:
    return f"{value:.1f}" if value < 9.95 else f"{value:,.0f}"


def _latency(report: Report) -> dict[str, float]:
    return report.get("end_to_end_ms") or report.get("latency_ms") or {}


def _disk_percent(report: Report) -> float | None:
    written = REPLICAS * report["megabytes_per_second"] * report.get("compressed_share", 1)
    return None if report["case"] in ("read", "behind") else float(100 * written / report["disk_megabytes_per_second"])


def _rate(report: Report) -> float:
    """Writes count only as far as the consumers keep up with them."""
    written: float = report["megabytes_per_second"]
    return min(written, float(report.get("delivered_megabytes_per_second", written)))


RATE: Columns = {"MB/s": _rate}
PERCENTILES: Columns = {
    "p50 ms": lambda report: _latency(report).get("p50"),
    "p99 ms": lambda report: _latency(report).get("p99"),
}
TAIL: Columns = {
    "p99.9 ms": lambda report: _latency(report).get("p999"),
    "bare sync p99.9 ms": lambda report: report.get("bare_sync_ms", {}).get("p999"),
}
CPU: Columns = {"CPU s/GB": lambda report: report["brokers"]["cpu_seconds_per_gigabyte"]}
MEMORY: Columns = {"MiB per broker": lambda report: max(report["brokers"]["rss_mib"])}
COMMITS: Columns = {"commits/s": lambda report: report.get("commits_per_second")}
STEAL: Columns = {"steal %": lambda report: report["steal_percent"]}
COLUMNS: dict[Question, Columns] = {
    Question.THROUGHPUT: {**RATE, "% of disk": _disk_percent, **CPU, **MEMORY, **STEAL},
    Question.LATENCY: {**PERCENTILES, **TAIL, **RATE, **CPU, **MEMORY, **STEAL},
    Question.TRANSACTIONS: {**COMMITS, **PERCENTILES, **RATE, **STEAL},
    Question.IDLE: {"% of a core": lambda report: statistics.mean(report["brokers"]["cpu_percent"]), **MEMORY},
}


def lines(reports: list[Report]) -> Iterator[str]:
    for question, columns in COLUMNS.items():
        if rows := list(_rows(question, reports)):
            head = [[question.value, "system", *columns], ["---", "---", *["--:"] * len(columns)]]
            yield from (f"| {' | '.join(row)} |" for row in head + rows)
            yield ""
    if reports:
        disk = spread(list({report["disk_megabytes_per_second"] for report in reports}))
        steal = spread([report["steal_percent"] for report in reports])
        yield f"The disk alone wrote {disk} MB/s. The steal time was {steal} %."


def _rows(question: Question, reports: list[Report]) -> Iterator[list[str]]:
    for case in CASES:
        by_system: dict[str, list[Report]] = {}
        for report in reports:
            if case.question is question and report["case"] == case.name:
                by_system.setdefault(report["system"], []).append(report)
        for number, (system, runs) in enumerate(by_system.items()):
            row = [case.title if number == 0 else "", system]
            for read in COLUMNS[question].values():
                values = [value for value in map(read, runs) if value is not None]
                row.append(spread(values) if values else "")
            yield row


def update(table: Path, head: list[str], rows: list[list[str]]) -> None:
    """Writes a file for scripts/write-figures, and keeps its rows for the faults that were not measured."""
    at = head.index("fault")
    stored = [line.split("\t") for line in table.read_text().splitlines()[1:]] if table.exists() else []
    kept = [old for old in stored if all(old[at] != row[at] for row in rows)]
    table.write_text("".join("\t".join(row) + "\n" for row in [head, *kept, *rows]))
