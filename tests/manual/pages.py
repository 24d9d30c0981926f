"""Finds the commands, outputs, headings and links in the Markdown pages, and reads the exemptions in not-run.txt."""

import re
import subprocess
from collections.abc import Iterator
from dataclasses import dataclass
from fnmatch import fnmatchcase
from itertools import groupby, pairwise
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
# A block in any other language counts as shell, so an unfamiliar tag cannot hide commands.
CODE = {"diff", "toml", "ini", "conf", "properties", "yaml", "json", "rust", "python", "java", "go", "js", "ts"}
BLOCK_KINDS = {"text": "output", "mermaid": "code"} | dict.fromkeys(CODE, "code")
QUOTED_OR_COMMENT = re.compile(r"""('[^']*'|"[^"]*")|(?:^|\s)#.*""")


@dataclass(frozen=True)
class Command:
    place: str  # PAGE#ANCHOR
    text: str


@dataclass(frozen=True)
class Block:
    commands: list[Command]
    shown: list[str]  # The lines of the `text` block that directly follows the commands, if there is one.


@dataclass(frozen=True)
class Exemption:
    reason: str
    place: str
    pattern: str

    def covers(self, command: Command) -> bool:
        return command.place == self.place and fnmatchcase(command.text, self.pattern)


def read_pages() -> dict[str, str]:
    """The text of each page by its path, including pages that are not committed yet."""
    git = ["git", "ls-files", "--cached", "--others", "--exclude-standard", "*.md"]
    paths = subprocess.check_output(git, cwd=ROOT, text=True).splitlines()
    return {path: (ROOT / path).read_text() for path in paths}


def classified(text: str) -> Iterator[tuple[str, str]]:
    """Yields each non-blank line with its kind: heading, prose, shell, output or code."""
    fenced, in_paragraph = None, False
    for line in re.sub(r" *\\\n *", " ", text).splitlines():
        kind = None
        if fence := re.match(r"\s*(?:```+|~~~+) *(\w*)", line):
            fenced = None if fenced else BLOCK_KINDS.get(fence[1], "shell")
        elif fenced:
            kind = fenced
        elif line.startswith(("    ", "\t")) and not in_paragraph:
            kind = "shell"
        elif line.strip():
            kind = "heading" if line.startswith("#") else "prose"
        in_paragraph = kind == "prose"
        if kind and line.strip():
            yield kind, line.strip()


def anchor(heading: str) -> str:
    return re.sub(r"[^\w -]", "", heading.lower()).strip().replace(" ", "-")


def anchors(text: str) -> set[str]:
    return {anchor(line) for kind, line in classified(text) if kind == "heading"}


def relative_links(text: str) -> list[str]:
    prose = "\n".join(line for kind, line in classified(text) if kind == "prose")
    return re.findall(r"\]\(([^):\s]+)\)", prose)


def blocks(page: str, text: str) -> Iterator[Block]:
    runs = [(kind, [line for _, line in run]) for kind, run in groupby(classified(text), key=lambda pair: pair[0])]
    section = ""
    for (kind, lines), (next_kind, next_lines) in pairwise([*runs, ("end", [])]):
        if kind == "heading":
            section = anchor(lines[-1])
        elif kind == "shell":
            bare = (QUOTED_OR_COMMENT.sub(r"\1", line).strip() for line in lines)
            found = [Command(f"{page}#{section}", command) for command in bare if command]
            yield Block(found, next_lines if next_kind == "output" else [])


def commands(page: str, text: str) -> list[Command]:
    return [command for block in blocks(page, text) for command in block.commands]


def read_exemptions() -> Iterator[Exemption]:
    reason = ""
    for line in Path(__file__).with_name("not-run.txt").read_text().splitlines():
        if line.startswith(" "):
            yield Exemption(reason, *line.split(maxsplit=1))
        elif not line.startswith("#"):
            reason = line
