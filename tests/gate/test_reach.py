"""`scripts/prove tests` reaches every test in the tree, and the check for that finds tests that were forgotten."""

import subprocess
from pathlib import Path

import dry_run
import pytest
from reach import unreached

ROOT = Path(__file__).resolve().parents[2]
PYTHON, RUST = "def test_lost(): pass\n", "#[test]\nfn lost() {}\n"


@pytest.fixture(scope="module")
def files():
    listing = ["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"]
    names = subprocess.check_output(listing, cwd=ROOT, text=True).split("\0")
    names = [name for name in names if (ROOT / name).is_file() and not name.startswith("tests/data/")]
    return {name: (ROOT / name).read_text(errors="ignore") for name in names}


def test_the_steps_reach_every_test(files, tmp_path):
    lost = unreached(files, dry_run.commands(files, tmp_path))
    assert not lost, "no step runs these tests, or SELECTORS in dry_run.py lacks their script:\n" + "\n".join(lost)


def test_forgotten_files_and_tests_that_every_selection_leaves_out_are_found(files, tmp_path):
    forgotten = {
        "tests/clients/test_lost.py": PYTHON,
        "tests/tiering/lost_tests.py": PYTHON,
        "tests/packages/python/test_lost.py": PYTHON,
        "tests/lost/run": "#!/usr/bin/env bash\n",
        "tests/runbooks/lost_runbook.py": "",
        "tests/console/lost.test.js": "",
        "crates/server/console/web/src/lost.spec.ts": "",
        "docs/examples/test_lost.py": PYTHON,
        "crates/server/console/web/src/deeper/lost.test.ts": "",
        "crates/lost/src/undeclared.rs": RUST,
        "crates/lost/tests/ignored.rs": f"#[ignore]\n{RUST}",
        "tests/lost/main.rs": RUST,
    }
    steps = "step lost 1\nrun_lost() { pytest tests/lost -m 'not slow'; pytest tests/lost -k named; }\n"
    slow = "".join(f"@pytest.mark.slow\ndef test_{name}(): pass\n" for name in ("named", "lost"))
    partly_selected = {
        "scripts/gate/steps.sh": files["scripts/gate/steps.sh"] + steps,
        "tests/lost/test_some.py": f"def test_fast(): pass\n{slow}class Misnamed:\n    {PYTHON}",
        "crates/lost/Cargo.toml": "",
        "crates/lost/src/lib.rs": RUST + RUST.replace("lost", "the_leader_dies_twice"),
    }
    # The real crates would only cost time.
    tree = {name: text for name, text in files.items() if not name.startswith("crates/")} | forgotten | partly_selected
    assert {name for name in unreached(tree, dry_run.commands(tree, tmp_path)) if name not in files} == {
        *forgotten,
        "tests/lost/test_some.py::test_lost",
        "tests/lost/test_some.py::Misnamed::test_lost",
        "crates/lost/src/lib.rs::the_leader_dies_twice",
    }
