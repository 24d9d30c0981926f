"""Runs scripts/lint/check.py on small git working trees that have no commits."""

import subprocess
import sys
from pathlib import Path

CHECK = Path(__file__).resolve().parents[2] / "scripts/lint/check.py"
EXEMPT = "scripts/lint/exempt.txt"

UNUSED_IMPORT = "import os\n"
UNANNOTATED = "def double(number):\n    return 2 * number\n"
UNQUOTED = "ls $1\n"

# The text of each file, and the linter that must reject it.
BAD = {
    "unused.py": (UNUSED_IMPORT, "ruff"),
    "unused": ("#!/usr/bin/env python3\n" + UNUSED_IMPORT, "ruff"),
    "tests/unused.py": (UNUSED_IMPORT, "ruff"),
    "unannotated.py": (UNANNOTATED, "mypy"),
    "no-annotations": ("#!/usr/bin/python3\n" + UNANNOTATED, "mypy"),
    "with space.sh": (UNQUOTED, "shellcheck"),
    "unquoted": ("#!/usr/bin/env bash\n" + UNQUOTED, "shellcheck"),
    "sourced": ("# shellcheck shell=bash\n" + UNQUOTED, "shellcheck"),
}
BAD_FILES = {name: text for name, (text, _) in BAD.items()}


def failures(root: Path, files: dict[str, str]) -> list[str]:
    """Lints a new tree in which only the folder `scripts` is tracked."""
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    subprocess.run(["git", "init", "--quiet"], cwd=root, check=True)
    subprocess.run(["git", "add", "scripts"], cwd=root, check=True)
    result = subprocess.run([sys.executable, CHECK], cwd=root, stderr=subprocess.PIPE, text=True, check=False)
    assert result.returncode == (1 if result.stderr else 0)
    return result.stderr.splitlines()


def test_a_bad_file_of_each_kind_fails(tmp_path: Path) -> None:
    files = {**BAD_FILES, "scripts/tracked.sh": UNQUOTED, EXEMPT: ""}
    expected = [f"{name}: {linter} failed" for name, (_, linter) in BAD.items()]
    assert failures(tmp_path, files) == sorted([*expected, "scripts/tracked.sh: shellcheck failed"])


def test_exempt_ignored_and_good_files_pass(tmp_path: Path) -> None:
    files = {
        **BAD_FILES,
        EXEMPT: "\n".join(BAD),
        ".gitignore": "ignored.py\n",
        "ignored.py": UNUSED_IMPORT,
        "tests/helper.py": UNANNOTATED,
        "uses-exempt-module": "#!/usr/bin/env python3\nfrom unannotated import double\n\nprint(double(1))\n",
        "uses-exempt-script": '#!/usr/bin/env bash\n. "$(dirname "$0")/sourced"\n',
    }
    assert failures(tmp_path, files) == []


def test_a_stale_exemption_fails(tmp_path: Path) -> None:
    expected = f"gone.py: no such script; update or remove its line in {EXEMPT}"
    assert failures(tmp_path, {EXEMPT: "gone.py\n"}) == [expected]
