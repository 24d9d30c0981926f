"""The table in docs/reference/compatibility.md that says how each client can connect. test_security.py carries it out.

    table.py check      fails if the page has another table
    table.py write      updates the page
"""
import sys
from pathlib import Path

from kafka_clients import CLIENTS
from secured import MECHANISMS, WAYS

PAGE = Path(__file__).resolve().parents[2] / "docs/reference/compatibility.md"
COLUMNS = [*(str(way) for way in WAYS if not way.mechanism), *MECHANISMS, "OAUTHBEARER"]


def row(cells: list[str]) -> str:
    return f"| {' | '.join(cells)} |\n"


HEAD = row(["client", "version", *COLUMNS])


def updated(page: str) -> str:
    """The page with its table as it should be; an empty line ends the table."""
    before, head, rest = page.partition(HEAD)
    assert head, f"{PAGE.name} has no line {HEAD}"
    after = rest[rest.index("\n\n") + 1 :]
    lines = row(["---"] * (2 + len(COLUMNS)))
    for client in CLIENTS.values():
        lines += row([client.title, client.version, *(client.lacks.get(column, "works") for column in COLUMNS)])
    return before + head + lines + after


def main() -> None:
    page = PAGE.read_text()
    if sys.argv[1:] == ["write"]:
        PAGE.write_text(updated(page))
    elif updated(page) != page:
        sys.exit(f"{PAGE.name} differs from the tests: scripts/write-compatibility updates it")


main()
