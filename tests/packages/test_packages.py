"""Installs the wheel and the npm package as users do, and runs the tests in `python` and `node` with them."""

import filecmp
import json
import os
import re
import shutil
import struct
import subprocess
import sys
import tempfile
import tomllib
from collections.abc import Iterator
from pathlib import Path

import pytest
from harness import until
from projects import ROOT, Project

KLAMM = os.environ["KLAMM"]
QUICK = bool(os.environ["QUICK"])
LIBRARIES = Path(os.environ["LIBRARIES"])
GUIDE = "docs/guide/testing.md"
CLONE = "../klamm"
GIT_URL = "git+https://git.example/klamm.git"
BUILD_WHEEL = [sys.executable, ROOT / "deploy/python/klamm_build.py"]
VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
PYTEST = ["python", "-m", "pytest", "-q", "-p", "no:cacheprovider", "--strict-markers", "--timeout=300"]
NODE_TEST = ["node", "--test", "--test-reporter=spec"]
KILL_EVENT = re.compile(r"\d\d:\d\d:\d\d\.\d{3} action .*kill")
NOTICES = [Path("LICENSE"), Path("deploy/licences/THIRD-PARTY-NOTICES")]


def assert_wheel_has_notices(project: Project) -> None:
    (info,) = project.venv.glob("lib/*/site-packages/klamm-*.dist-info")
    for notice in NOTICES:
        assert filecmp.cmp(ROOT / notice, info / notice.name, shallow=False)


def assert_npm_package_has_notices(project: Project) -> None:
    for notice in NOTICES:
        assert filecmp.cmp(ROOT / notice, project.folder / "node_modules/klamm" / notice, shallow=False)


def temporary_project() -> Iterator[Project]:
    # pytest would keep its own temporary directories, with a copy of the binary in each.
    with tempfile.TemporaryDirectory(prefix="packages-") as folder:
        yield Project(Path(folder).resolve())


project = pytest.fixture(temporary_project)


@pytest.fixture(scope="module")
def python() -> Iterator[Project]:
    for project in temporary_project():
        wheel = project.run(*BUILD_WHEEL, KLAMM, project.folder.parent, *["--uncompressed"] * QUICK).strip()
        project.create_venv()
        project.pip_install(wheel)
        if QUICK:
            project.borrow_libraries()
        else:
            project.pip_install(*(LIBRARIES / "wheels").iterdir())
        project.copy("python")
        yield project


@pytest.fixture(scope="module")
def node() -> Iterator[Project]:
    for project in temporary_project():
        tarball = project.folder.parent / ("klamm.tar" if QUICK else "klamm.tgz")
        architecture = {"x86_64": "amd64", "aarch64": "arm64"}[os.uname().machine]
        subprocess.run([ROOT / "deploy/node/pack", KLAMM, architecture, VERSION, tarball], check=True)
        shutil.copytree(LIBRARIES / "node", project.folder, symlinks=True, dirs_exist_ok=True)
        project.npm_install(tarball)
        project.copy("node")
        yield project


@pytest.mark.quick
def test_the_binary_is_on_the_path(python: Project, node: Project) -> None:
    expected = subprocess.check_output([KLAMM, "--version"], text=True, stderr=subprocess.STDOUT)
    assert python.run("klamm", "--version") == expected
    assert node.run("node_modules/.bin/klamm", "--version") == expected
    assert json.loads((ROOT / "package.json").read_text())["version"] == VERSION


@pytest.mark.quick
def test_the_packages_carry_the_licence_notices(python: Project, node: Project) -> None:
    assert_wheel_has_notices(python)
    assert_npm_package_has_notices(node)


@pytest.mark.quick
def test_each_language_has_a_method_for_each_operation(python: Project, node: Project) -> None:
    page = (ROOT / "docs/reference/control.md").read_text()
    rows = "".join(re.findall(r"^\| operation \|.*?\n\n", page, re.M | re.S))
    operations = set(re.findall(r"`([a-z-]+)`", "".join(re.findall(r"^\|[^|]*", rows, re.M))))
    expected = operations | {"check", "format-events"}

    for kind in ("Cluster", "AsyncCluster"):
        names = python.run("python", "-c", f"import klamm; print(*vars(klamm.{kind}))").split()
        assert {name.replace("_", "-") for name in names if not name.startswith("_")} == expected

    defined = node.run("node", "-p", "Object.getOwnPropertyNames(require('klamm').Cluster.prototype).join(' ')").split()
    types = (ROOT / "deploy/node/index.d.ts").read_text().split("export class Cluster")[1].split("\n}")[0]
    for names in (set(defined) - {"constructor"}, re.findall(r"^  (\w+)\(", types, re.M)):
        assert {re.sub("[A-Z]", r"-\g<0>", name).lower() for name in names} == expected


@pytest.mark.quick
def test_python_examples_pass_and_a_failure_shows_its_events_under_xdist(python: Project) -> None:
    examples = python.copy_examples(GUIDE, "python")
    if QUICK:
        examples.remove("test_invoices.py")
    shutil.copy(ROOT / "docs/examples/transactional.py", python.folder)
    output = python.run(*PYTEST, "-n2", *examples, "test_kafka_python.py", "failing.py", status=1)
    assert re.findall(r"^(?:FAILED|ERROR) (\S+)", output, re.M) == ["failing.py::test_failure"], output
    assert f"{len(examples) + 1} passed" in output
    assert "Events of <klamm.Cluster" in output and KILL_EVENT.search(output), output
    assert python.leftovers() == []


@pytest.mark.quick
def test_node_example_passes_and_a_failure_shows_its_events(node: Project) -> None:
    output = node.run(*NODE_TEST, *node.copy_examples(GUIDE, "js"), "failing.mjs", status=1)
    assert "pass 1\n" in output and "fail 1\n" in output, output
    assert output.count("Events of the cluster") == 1 and KILL_EVENT.search(output), output
    assert node.leftovers() == []


@pytest.mark.quick
@pytest.mark.parametrize("command", ["python abandon.py", "node abandon.cjs"])
def test_nothing_is_left_after_sigkill(request: pytest.FixtureRequest, command: str) -> None:
    project = request.getfixturevalue(command.split()[0])
    with project.spawn(*command.split()) as process:
        assert (line := process.stdout.readline()) == "paused\n", line + process.communicate()[0]
        assert len(project.leftovers()) >= 3
        process.kill()
        until("the cluster's end", lambda: not project.leftovers())


def test_python_api(python: Project) -> None:
    python.run(*PYTEST, "-n2", "test_api.py")
    assert python.leftovers() == []


def test_twenty_clusters_start_at_once(python: Project) -> None:
    assert python.run("python", "twenty.py") == "20 clusters\n"
    assert python.leftovers() == []


def test_node_api(node: Project) -> None:
    node.run(*NODE_TEST, "api.test.mjs")
    assert node.leftovers() == []


def test_the_guides_example_fails_without_idempotence(python: Project) -> None:
    example = python.folder / python.copy_examples(GUIDE, "python")[0]
    example.write_text(example.read_text().replace('"enable.idempotence": True', '"enable.idempotence": False'))
    assert "b'first' != b'second'" in python.run(*PYTEST, example, status=1)


@pytest.mark.parametrize(
    "command", ["node --test timing-out.mjs", "npx vitest run vitest.test.mjs", "npx jest jest.test.js"]
)
def test_other_node_failures_show_their_events(node: Project, command: str) -> None:
    output = node.run(*command.split(), status=1)
    assert KILL_EVENT.search(output), output
    assert node.leftovers() == []


def test_a_forgotten_cluster_does_not_keep_node_alive(node: Project) -> None:
    node.run("node", "--eval", "require('klamm').Cluster.start({ nodes: 1 })")
    until("the cluster's end", lambda: not node.leftovers())


def test_types(python: Project, node: Project) -> None:
    linters = subprocess.check_output([ROOT / "tests/clients/environment", "lint"], text=True).strip()
    python.run(f"{linters}/bin/mypy", "--strict", f"--python-executable={python.venv}/bin/python", "test_api.py")
    node.run("npx", "tsc", "--strict", "--noEmit", "--module", "node16", "--types", "node", "types.mts")


@pytest.mark.quick
def test_only_a_static_binary_is_tagged_for_every_linux(project: Project) -> None:
    def tags(machine: int, segment: int) -> str:
        header = b"\x7fELF\x02\x01".ljust(18, b"\0") + struct.pack("<H12xQ14xHH6x", machine, 64, 56, 1)
        (project.folder / "klamm").write_bytes(header + struct.pack("<I52x", segment))
        return project.run(*BUILD_WHEEL, "klamm", ".").strip().split("-py3-none-")[1]

    assert tags(183, segment=1) == "manylinux2014_aarch64.manylinux_2_17_aarch64.musllinux_1_1_aarch64.whl"
    assert tags(62, segment=3) == "linux_x86_64.whl"
    (project.folder / "klamm").write_bytes(struct.pack("<II", 0xFEEDFACF, 0x0100000C))
    assert project.run(*BUILD_WHEEL, "klamm", ".").endswith("-macosx_11_0_arm64.whl\n")


def test_a_package_for_another_machine_installs_and_fails_only_when_it_is_used(project: Project) -> None:
    other, tarball = "amd64" if os.uname().machine == "aarch64" else "arm64", project.folder.parent / "klamm.tar"
    subprocess.run([ROOT / "deploy/node/pack", shutil.which("true"), other, VERSION, tarball], check=True)
    project.npm_install(tarball)
    assert "this package is for linux-" in project.run("node", "-e", "require('klamm').Cluster.start()", status=1)
    assert "this package is for linux-" in project.run("npx", "klamm", status=1)


@pytest.fixture
def clone(project: Project) -> Path:
    """A repository with the packages' sources. The project's `cargo` pretends to compile `echo`."""
    clone = project.folder.parent / "klamm"
    sources = ["deploy", "Cargo.toml", "pyproject.toml", "package.json", "LICENSE", "README.md", ".gitignore"]
    listed = subprocess.check_output(["git", "ls-files", "-co", "--exclude-standard", *sources], cwd=ROOT, text=True)
    for name in listed.splitlines():
        (clone / name).parent.mkdir(parents=True, exist_ok=True)
        shutil.copy(ROOT / name, clone / name)
    git = ["git", "-C", clone, "-c", "user.name=test", "-c", "user.email=test@example.com"]
    for arguments in (["init"], ["add", "."], ["commit", "--no-gpg-sign", "--message=Sources"]):
        project.run(*git, *arguments)
    (project.tools / "cargo").write_text(
        f"""#!/bin/sh -e
        [ -f Cargo.toml ]
        [ "$1 $2 $3" = "build --profile quick" ]
        echo Compiling >&2
        install -D {shutil.which("echo")} target/quick/klamm
        echo '{{"reason":"compiler-artifact","executable":null}}'
        printf '{{"reason":"compiler-artifact","executable":"%s","fresh":false}}\\n' "$PWD/target/quick/klamm"
        """
    )
    (project.tools / "cargo").chmod(0o755)
    return clone


@pytest.mark.parametrize("source", ["{clone}", "git+file://{clone}", "--editable={clone}", "{sdist}"])
def test_pip_builds_from_source(project: Project, clone: Path, source: str) -> None:
    hook = f"import sys; sys.path.append('{clone}/deploy/python'); import klamm_build as b; print(b.build_sdist('.'))"
    sdist = project.run(sys.executable, "-c", hook).strip()
    project.create_venv()
    project.pip_install("--no-cache-dir", source.format(clone=clone, sdist=sdist))
    assert_wheel_has_notices(project)
    assert project.run("klamm", "built") == "built\n"
    assert project.run("python", "-c", "import klamm; print(klamm.binary_path())") == f"{project.venv}/bin/klamm\n"


def install_as_the_manual_says(project: Project, clone: Path, source: str, status: int = 0) -> str:
    """Runs the manual's npm commands that mention `source`."""
    page = (ROOT / "docs/guide/install.md").read_text()
    commands = re.findall(rf"^    (npm .*{re.escape(source)}.*)", page, re.M)
    assert commands, f"the manual does not install {source}"
    return project.run("sh", "-ec", "\n".join(commands).replace(GIT_URL, f"git+file://{clone}"), status=status)


@pytest.mark.parametrize("source", [CLONE, GIT_URL])
def test_npm_builds_from_source(project: Project, clone: Path, source: str) -> None:
    assert "Compiling" in install_as_the_manual_says(project, clone, source)
    assert_npm_package_has_notices(project)
    assert "built here\n" in project.run("npx", "klamm", "built", "here")
    assert project.run(project.run("node", "-p", "require('klamm').binaryPath()").strip(), "found") == "found\n"
    (project.folder / ".npmrc").write_text("allow-git=root\n")
    project.run("npm", "ci")
    assert project.run("node_modules/.bin/klamm", "two  spaces") == "two  spaces\n"


@pytest.mark.parametrize("source", ["{clone}", "git+file://{clone}"])
def test_the_command_names_the_remedy_if_npm_has_built_nothing(project: Project, clone: Path, source: str) -> None:
    if source == "{clone}":
        clone = clone.rename(clone.with_name("Ada's clone"))
    project.environment["npm_config_ignore_scripts"] = "true"
    project.npm_install("--allow-git=root", source.format(clone=clone))
    # Some versions of npm run `prepare` despite that setting.
    (project.folder / "node_modules/klamm/deploy/node/bin/klamm").unlink(missing_ok=True)
    problem = project.run("npx", "klamm", status=1).split("klamm: ")[1].splitlines()[0]
    assert problem in project.run("node", "-e", "require('klamm').Cluster.start()", status=1)
    for remedy in re.findall("`(.*?)`", problem):
        project.run("sh", "-c", remedy.replace("CLONE", CLONE))
    assert project.run("node_modules/.bin/klamm", "built") == "built\n"


def test_npm_installs_the_sources_on_an_unsupported_system(project: Project, clone: Path) -> None:
    (project.tools / "cargo").unlink()
    (project.tools / "aix.js").write_text("Object.defineProperty(process, 'platform', { value: 'aix' });")
    project.environment["NODE_OPTIONS"] = f"--require {project.tools}/aix.js"
    install_as_the_manual_says(project, clone, GIT_URL)
    assert "only on Linux and macOS" in project.run("npx", "klamm", status=1)
    assert "only on Linux and macOS" in project.run("node", "-e", "require('klamm').Cluster.start()", status=1)


def test_a_source_build_says_that_it_needs_rust(project: Project, clone: Path) -> None:
    (project.tools / "cargo").unlink()
    project.create_venv()
    assert "needs Rust" in project.pip_install(clone, status=1)
    assert "needs Rust" in install_as_the_manual_says(project, clone, CLONE, status=1)


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("Copyright", "(c)", "is out of date"),
        ('texts = ["tonic/LICENSE"]', "", "no licence text for tonic-prost"),
        ("tonic/LICENSE", "tonic/Cargo.toml", "no licence text for tonic-prost"),
        ("tonic/LICENSE", "gone/LICENSE", "gone/LICENSE, which does not exist"),
        ('"tonic-prost ', '"tonic-prost 9', "no longer linked: tonic-prost"),
        ('rust-version = "', 'rust-version = "0', "check the standard library's entry"),
    ],
)
def test_stale_or_incomplete_notices_are_refused(tmp_path: Path, old: str, new: str, error: str) -> None:
    for name in ("Cargo.toml", "Cargo.lock", "crates", "tests"):
        (tmp_path / name).symlink_to(ROOT / name)
    for name in ("scripts", "deploy/licences"):
        shutil.copytree(ROOT / name, tmp_path / name)
    supplement = tmp_path / "deploy/licences/supplement.toml"
    supplement.write_text(supplement.read_text().replace(old, new))
    result = subprocess.run([tmp_path / "scripts/write-notices", "--check"], capture_output=True, text=True)
    assert result.returncode == 1 and error in result.stderr, result.stderr
