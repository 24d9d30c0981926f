"""Finds out which commands the tests would run, without running them.

The real steps, and the scripts that choose tests for them, run in a copy of the tree. Every other program there only
records its arguments, and the PATH has nothing but a few text tools.
"""

import os
import shutil
import subprocess
from pathlib import Path

TOOLS = ["bash", "basename", "cut", "dirname", "grep", "mkdir", "realpath", "sed", "sort", "tr", "xargs"]
# A line has the folder and the words of one command, with tabs between them.
PRELUDE = r"""
note_command() { local IFS=$'\t'; local line="$PWD$IFS$*"; echo "${line//$'\n'/ }" >>"$COPY/commands"; }
command_not_found_handle() { note_command "$@"; }
command() { :; }
mktemp() { echo "$COPY/target"; }
exec() { "$@"; exit; }
"""
RECORD = 'note_command "$0" "$@"\n'
STAND_INS = {
    "tests/clients/environment": 'echo "$COPY/target/clients/$1"',
    "tests/clients/with-cluster": 'while [ "$1" != -- ]; do shift; done; BOOTSTRAP=nowhere "${@:2}"',
}
# A machine that has every tool, and a runner that does nothing but call the steps.
APPENDED = {
    "scripts/gate/tools.sh": "PATH=$COPY/bin\nmissing() { :; }",
    "scripts/gate/runner.sh": 'run_steps() { for name in "$@"; do ("run_$name"); done; }',
}
# The scripts that choose tests. The tests of a new script count as unreached until it is listed here.
SELECTORS = [
    "scripts/lint/run", "scripts/prove", "scripts/test", "tests/applications/run", "tests/check/run",
    "tests/clients/run", "tests/clients/test_sdk", "tests/console/run", "tests/kubernetes/run", "tests/manual/run",
    "tests/packages/installed", "tests/testcontainers/run", "tests/tiering/run", "tests/validation/run",
]  # fmt: skip


def commands(files, copy):
    """The commands of `scripts/prove tests`, with paths relative to the tree. `files` has the text of each path."""
    lay_out(files, copy)
    # This Cargo has nextest only in the first run, so that both forms of the step `units` are seen.
    for arguments, nextest in ((["tests"], 0), (["tests", "units"], 1)):
        write_program(copy / "bin/cargo", f'[ "$1" != nextest ] || exit {nextest}')
        environment = {"PATH": f"{copy}/bin", "COPY": str(copy), "BASH_ENV": f"{copy}/prelude"}
        run = [copy / "scripts/prove", *arguments]
        subprocess.run(run, env=environment, stdin=subprocess.DEVNULL, check=True, timeout=300)
    lines = (line.split("\t") for line in (copy / "commands").read_text().splitlines())
    return [[relative(word, folder, copy) for word in words] for folder, *words in lines]


def relative(word, folder, copy):
    path = os.path.normpath(os.path.join(folder, word))
    return os.path.relpath(path, copy) if word and os.path.exists(path) else word


def lay_out(files, copy):
    for name, text in files.items():
        if not name.startswith(("tests/", "scripts/")):
            continue
        if not text.startswith("#!"):
            write(copy / name, text + APPENDED.get(name, ""))
        elif name in SELECTORS:
            write_program(copy / name, text)
        else:
            write_program(copy / name, STAND_INS.get(name, ""))
        if name.startswith("tests/clients/requirements/"):
            for program in ("python", "pytest"):
                write_program(copy / "target/clients" / Path(name).stem / "bin" / program)
    for binary in ("debug/klamm", "release/klamm", "release/klamm-sim", "release/klamm-faults"):
        write_program(copy / "target" / binary)
    for folder in ("bin", "target/console", "target/testcontainers/node"):
        (copy / folder).mkdir(parents=True)
    for tool in TOOLS:
        (copy / "bin" / tool).symlink_to(shutil.which(tool))
    write(copy / "prelude", PRELUDE)


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)


def write_program(path, text=""):
    write(path, f"#!/usr/bin/env bash\n{RECORD}{text}\n")
    path.chmod(0o755)
