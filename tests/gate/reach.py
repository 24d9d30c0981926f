"""Finds the tests that no command selects. `files` has the text of each path, and a command is a list of words."""

import ast
import re
from collections import defaultdict
from fnmatch import fnmatch
from itertools import pairwise
from posixpath import basename, dirname, normpath

# Tests that another test runs in a copy of their folder.
NESTED = ("tests/packages/python/", "tests/packages/node/", "tests/testcontainers/node/")
# Programs that no step runs: measurements and comparisons, the checks of a release, and tools that write files.
OTHER_ENTRIES = ["scripts/prove", "scripts/release", "tests/console/screenshot", "tests/upgrade/write-data"]
PYTHON_TEST = re.compile(r"^ *(async )?def test_", re.MULTILINE)
OTHER_TEST = re.compile(r"\.(test|spec)\.\w+$|_test\.(go|yml)$")
RUST_TEST = re.compile(r"#\[(?:tokio::)?test\b.*?\bfn (\$?\w+)", re.DOTALL)
RUST_MODULE = re.compile(r"( *)(?:pub\S* )?mod (\w+)(;| \{)")


def unreached(files, commands):
    """The files and single tests that the commands leave out."""
    words = {word for command in commands for word in command}
    named = named_files(files, [*words, *OTHER_ENTRIES, *filter(is_python_suite, files)])
    found = unreached_rust(files, [command[1:] for command in commands if command[0] == "scripts/lib/cargo-test"])
    for path, text in files.items():
        if path.endswith(".py") and PYTHON_TEST.search(text) and not path.startswith(NESTED):
            found += unreached_python(path, text, commands)
        elif OTHER_TEST.search(path) and not path.startswith(NESTED):
            if not any(runs_whole_file(command, path) for command in commands):
                found.append(path)
        elif path.startswith("tests/") and is_program(path, text) and path not in named:
            found.append(path)
    return sorted(found)


def is_python_suite(path):
    return re.fullmatch(r"tests/[^/]+/(test_\w+|conftest)\.py", path)


def is_program(path, text):
    return text.startswith("#!") or path.endswith((".py", ".sh", ".js", ".mjs", ".cjs", ".mts"))


def named_files(files, entries):
    """The entries, and the programs that they import or name outside of comments, however indirectly."""
    by_name = defaultdict(list)
    for path, text in files.items():
        if path.startswith(("tests/", "scripts/")) and is_program(path, text):
            by_name[basename(path)].append(path)
    named, waiting = set(), [entry for entry in entries if entry in files]
    while waiting:
        path = waiting.pop()
        if path in named:
            continue
        named.add(path)
        code = re.sub(r"(?m)^\s*(#|//).*", "", files[path])
        # The gate's own tests name programs without running them.
        words = set() if path.startswith("tests/gate/") else set(re.findall(r"[\w./-]+", code))
        for module in re.findall(r"(?:import|from|-p) (\w+)", code):
            waiting += by_name[f"{module}.py"]
        for word in words:
            waiting += [other for other in by_name[basename(word)] if names(word, dirname(path), other)]
    return named


def names(word, folder, path):
    """Many programs are called `run`, so a word names a file of another suite only with its folder or its suffix."""
    is_near = folder.count("/") and path.startswith(f"{folder}/")
    return is_near or "." in basename(path) or word.endswith("/".join(path.split("/")[-2:]))


def runs_whole_file(command, path):
    if command[:2] == ["npm", "test"]:
        return dirname(path) == "crates/server/console/web/src" and path.endswith(".test.ts")
    if command[:2] == ["go", "test"]:
        return dirname(path) in command and not values(command, "-run", "-skip")
    is_runner = command[0] in ("node", "promtool")
    return is_runner and path in command and not values(command, "--test-name-pattern", "--test-skip-pattern")


def values(command, *options):
    """The values of these options, whether they follow a space or an equals sign."""
    pairs = [*pairwise(command), *(word.split("=", 1) for word in command if "=" in word)]
    return [value for option, value in pairs if option in options]


def holds(expression, term, is_true):
    """Evaluates `and`, `or`, `not` and parentheses over the terms that match the pattern `term`."""

    def evaluated(match):
        return match[0] if match[0] in ("and", "or", "not") else str(is_true(match[0]))

    logic = re.sub(term, evaluated, expression)
    assert re.fullmatch(r"(True|False|and|or|not|[ ()])+", logic), f"reach.py cannot read the selection {expression}"
    return eval(logic)


def unreached_python(path, text, commands):
    if ["python3", path] in commands and "unittest.main()" in text:
        return [f"{path}::{name}" for name in re.findall(r"(?m)^def (test_\w+)", text)]
    runs = [command[at + 1 :] for command in commands for at, word in enumerate(command) if word.endswith("pytest")]
    runs = [arguments for arguments in runs if collects(arguments, path)]
    if not runs:
        return [path]
    # Parsing every file would take too long.
    if "\nclass " not in text and not all(values(arguments, "-k", "-m", "--deselect") for arguments in runs):
        return []
    tests = python_tests(ast.parse(text), path, set())
    return [test for test, marks in tests if not any(pytest_selects(arguments, test, marks) for arguments in runs)]


def collects(arguments, path):
    def covers(words):
        return any(f"{path}/".startswith(f"{word}/") or fnmatch(path, word) for word in words)

    is_found = path in arguments or (basename(path).startswith("test_") and covers(arguments))
    return is_found and not covers(values(arguments, "--ignore", "--ignore-glob"))


def python_tests(scope, prefix, marks):
    def marks_in(nodes):
        return {mark for node in nodes for mark in re.findall(r"\bmark\.(\w+)", ast.unparse(node))}

    assignments = (node for node in scope.body if isinstance(node, ast.Assign))
    marks = marks | marks_in(node for node in assignments if ast.unparse(node.targets[0]) == "pytestmark")
    for node in scope.body:
        if isinstance(node, ast.ClassDef):
            yield from python_tests(node, f"{prefix}::{node.name}", marks | marks_in(node.decorator_list))
        elif isinstance(node, ast.FunctionDef | ast.AsyncFunctionDef) and node.name.startswith("test_"):
            yield f"{prefix}::{node.name}", marks | marks_in(node.decorator_list)


def pytest_selects(arguments, test, marks):
    keywords, term = " ".join([test, *marks]).lower(), r"[^ ()]+"
    return (
        all(name.startswith("Test") for name in test.split("::")[1:-1])
        and all(holds(one, term, lambda word: word.lower() in keywords) for one in values(arguments, "-k"))
        and all(holds(one, term, lambda word: word in marks) for one in values(arguments, "-m"))
        and not test.startswith(tuple(values(arguments, "--deselect")))
    )


def unreached_rust(files, runs):
    """Each test must run both with nextest and without it."""
    runs = [run for run in runs if "--no-run" not in run and "--doc" not in run]
    with_nextest = [run for run in runs if "--nextest" in run or "--tests" not in run]
    without = [run for run in runs if "--nextest" not in run]
    modules, found = rust_modules(files), []
    for path, text in files.items():
        tests = RUST_TEST.findall(text) if path.endswith(".rs") else []
        if tests and (path not in modules or re.search(r"#\[(cfg_attr\(.*, )?ignore\b", text)):
            found.append(path)
            continue
        for test in tests:
            binary, module = modules[path]
            name = module + ("tests::" if "mod tests {" in text else "") + test
            if not all(any(cargo_selects(run, binary, name) for run in form) for form in (with_nextest, without)):
                found.append(f"{path}::{test}")
    return found


def rust_modules(files):
    """The test binary and the module path of each file that Cargo compiles for the tests."""
    waiting, modules = [], {}
    for path, text in files.items():
        if basename(path) == "Cargo.toml":
            for root in re.findall(r'(?m)^path = "(.*\.rs)"', text):
                waiting.append((f"{dirname(path)}/{root}", basename(root.removesuffix("/main.rs")), ""))
        root = re.fullmatch(r"(.*)/(?:src/(?:lib|main)|tests/([\w-]+)(?:/main)?)\.rs", path)
        if root and f"{root[1]}/Cargo.toml" in files:
            waiting.append((path, root[2], ""))
    while waiting:
        path, binary, module = waiting.pop()
        if path in modules or path not in files:
            continue
        modules[path] = binary, module
        folder = dirname(path) if not module or path.endswith("/mod.rs") else path.removesuffix(".rs")
        for given, name in declared_modules(files[path]):
            stem = f"{folder}/{name.replace('::', '/')}"
            children = [f"{dirname(path)}/{given}"] if given else [f"{stem}.rs", f"{stem}/mod.rs"]
            waiting += [(normpath(child), binary, f"{module}{name}::") for child in children]
    return modules


def declared_modules(text):
    """The `path` attribute and the name of each module that has its own file."""
    inline = given = ""
    for line in text.splitlines():
        if "#[path = " in line:
            given = line.split('"')[1]
        elif "mod " in line and (declaration := RUST_MODULE.match(line)):
            indent, name, end = declaration.groups()
            if end == ";":
                yield given, f"{inline}::{name}" if indent else name
            else:
                inline = name
            given = ""


def cargo_selects(run, binary, name):
    def matches(term):
        kind, _, pattern = term.removesuffix(")").partition("(")
        subject = name if kind == "test" else binary or ""
        return subject == pattern[1:] if pattern.startswith("=") else pattern in subject

    if "--tests" not in run and binary not in values(run, "--test"):
        return False
    taken = values(run, "--test", "--skip", "--filterset")
    filters = [word for word in run if not word.startswith("-") and word not in taken]
    return (
        any(word in name for word in filters or [""])
        and not any(word in name for word in values(run, "--skip"))
        and all(holds(one, r"(binary|test)\(=?[\w:-]+\)", matches) for one in values(run, "--filterset"))
    )
