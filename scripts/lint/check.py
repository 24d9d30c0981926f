"""Runs ruff, mypy and shellcheck on the scripts of the git working tree whose root is the current directory.

Untracked files are checked too, unless git ignores them. Tests need no type annotations. The files that EXEMPT lists
are not checked.
"""

import os
import re
import subprocess
import sys
from enum import Enum, auto
from pathlib import Path

HERE = Path(__file__).resolve().parent
EXEMPT = Path("scripts/lint/exempt.txt")
FIRST_LINE_BYTES_MAX = 256

RUFF = ["ruff", "check", "--quiet", "--no-cache", "--config", str(HERE / "ruff.toml")]
MYPY = ["mypy", "--no-error-summary", "--config-file", str(HERE / "mypy.ini")]
SHELLCHECK = ["shellcheck", "--norc", "--external-sources", "--source-path=SCRIPTDIR"]


class Language(Enum):
    PYTHON = auto()
    SHELL = auto()


def language_of(path: Path) -> Language | None:
    if path.suffix in (".py", ".pyi"):
        return Language.PYTHON
    if path.suffix in (".sh", ".bash"):
        return Language.SHELL
    with path.open("rb") as file:
        first_line = file.readline(FIRST_LINE_BYTES_MAX)
    if re.match(rb"#! ?/.*\bpython[0-9.]*\s", first_line):
        return Language.PYTHON
    # A file that is only sourced has a shellcheck directive instead of a shebang.
    if re.match(rb"#! ?/.*\b(ba|da|k)?sh\s|# shellcheck shell=", first_line):
        return Language.SHELL
    return None


def find_scripts() -> dict[Path, Language]:
    names = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"])
    paths = sorted(Path(os.fsdecode(name)) for name in names.split(b"\0") if name)
    # git still lists a deleted file until the deletion is staged.
    files = [path for path in paths if path.is_file() and not path.is_symlink()]
    return {path: language for path in files if (language := language_of(path))}


def linters_for(path: Path, language: Language) -> list[list[str]]:
    if language is Language.SHELL:
        return [SHELLCHECK]
    is_test = "tests" in path.parent.parts or path.name.startswith("test_")
    return [RUFF] if is_test else [RUFF, MYPY]


def main() -> int:
    scripts = find_scripts()
    exempt = {Path(line) for line in EXEMPT.read_text().splitlines() if line and not line.startswith("#")}
    failures = [f"{path}: no such script; update or remove its line in {EXEMPT}" for path in exempt - scripts.keys()]
    checked = sorted(scripts.keys() - exempt)
    # One file at a time, because mypy rejects two scripts with the same module name.
    for path in checked:
        for linter in linters_for(path, scripts[path]):
            if subprocess.run([*linter, f"./{path}"], stderr=subprocess.STDOUT, check=False).returncode != 0:
                failures.append(f"{path}: {linter[0]} failed")
    print(f"{len(checked)} scripts checked, {len(exempt)} exempt")
    for failure in sorted(failures):
        print(failure, file=sys.stderr)
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
