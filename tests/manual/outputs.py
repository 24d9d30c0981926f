"""Compares the output that a page shows with the output of a real run."""

import re

# The parts of a line that differ from run to run.
VARIABLE = re.compile(
    r"""
      [\w.-]+:\d{4,5}\b                                         # an address
    | (?<![\w-]) (?: [\w-]{22} | [0-9a-f-]{8,} ) (?![\w-])      # an id in base64 or hex
    | \d+ (?:[.,]\d+)* (?:\ (?:ms|s|min|B|[KMGT]iB)\b)?          # a number or a list, with a unit that scales
    """,
    re.VERBOSE,
)


def normalised(line: str) -> str:
    # A table shows `before → after` only for the numbers that change.
    return " ".join(VARIABLE.sub("#", line).replace("# → #", "#").split())


def stale_lines(shown: list[str], output: str) -> list[str]:
    """The shown lines that match no whole line of the output. `…` stands for any text."""
    real = [normalised(line) for line in output.splitlines()]

    def occurs(line: str) -> bool:
        pattern = ".*".join(re.escape(part.strip()) for part in normalised(line).split("…"))
        return any(re.fullmatch(pattern, candidate) for candidate in real)

    return [line for line in shown if not occurs(line)]
