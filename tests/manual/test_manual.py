"""Every command in the manual is listed in not-run.txt, or runs here and prints what its page shows. Links resolve."""

import re
import tempfile
from contextlib import closing
from pathlib import Path

import pytest
from outputs import stale_lines
from pages import ROOT, Block, Command, anchors, blocks, commands, read_exemptions, read_pages, relative_links
from scenes import SCENES, Scene
from terminal import Terminal, is_runnable

PAGES = read_pages()
EXEMPTIONS = list(read_exemptions())
COMMANDS = [command for page, text in PAGES.items() for command in commands(page, text)]
NOT_EXEMPT = [command for command in COMMANDS if not any(exemption.covers(command) for exemption in EXEMPTIONS)]


def to_run(page: str) -> list[Block]:
    chosen = [
        Block([one for one in block.commands if one in NOT_EXEMPT and is_runnable(one.text)], block.shown)
        for block in blocks(page, PAGES[page])
    ]
    return [block for block in chosen if block.commands]


def test_commands_are_found_in_every_kind_of_block() -> None:
    text = (
        "# A `page`\n\n    one \\\n      --flag  # comment\n\n* prose\n    continued\n\n"
        "## Next, please\n```sh\n# comment\ntwo ' # quoted'\n```\n```text\n\n    output\n```\n"
        "1. step\n\n       three\n\n   ```\n   four\n   ```\n~~~zsh\nfive\n~~~\n"
    )
    later = [Command("p#next-please", command) for command in ("two ' # quoted'", "three", "four", "five")]
    assert commands("p", text) == [Command("p#a-page", "one --flag"), *later]
    assert [block.shown for block in blocks("p", text)] == [[], ["output"], []]


def test_only_numbers_ids_addresses_and_padding_may_differ_from_the_shown_output() -> None:
    output = "cluster q1Sh-9_ISia_zwGINzRvyQ\n2  127.0.0.1:40123  1,3  1.2 KiB\nwaited 2 s for the leader\n"
    current = ["cluster MkU3OEVBNTcwNTJENDM2Qk", "1 a.example:9092 1,2,3 980 B", "…", "waited 40 ms … leader"]
    stale = ["cluster", "node 1 a.example:9092 …", "waited 2 s for a leader"]
    assert stale_lines(current + stale, output) == stale


def test_every_command_is_run_or_exempt() -> None:
    missing = [f"  {command.place} {command.text}" for command in NOT_EXEMPT if not is_runnable(command.text)]
    assert not missing, "list these in tests/manual/not-run.txt, or mark their block as text:\n" + "\n".join(missing)


def test_every_exemption_is_used_and_explained() -> None:
    for exemption in EXEMPTIONS:
        assert any(map(exemption.covers, COMMANDS)), f"no command matches {exemption}"
        reason = re.match(r"Covered by ([\w./-]*\w)|Not run: \w", exemption.reason)
        assert reason, f"{exemption} names neither a test nor a reason"
        assert not reason[1] or (ROOT / reason[1]).is_file(), f"{reason[1]} does not exist"


def test_project_files_in_commands_exist() -> None:
    text = "\n".join(command.text for command in COMMANDS)
    paths = re.findall(r"(?<![\w/])(?:scripts|deploy|tests)/[\w./-]+", text)
    assert paths
    assert [path for path in paths if not (ROOT / path).exists()] == []


def test_links_resolve() -> None:
    broken = []
    for page, text in PAGES.items():
        for link in relative_links(text):
            path, _, anchor = link.partition("#")
            target = (ROOT / page).parent / path if path else ROOT / page
            if not target.exists() or (anchor and anchor not in anchors(target.read_text())):
                broken.append(f"{page}: {link}")
    assert not broken, "\n".join(broken)


def test_the_runbooks_of_alerts_exist() -> None:
    links = re.findall(r"runbook: (\S+)", (ROOT / "deploy/prometheus/alerts.yml").read_text())
    sections = {f"{page}#{anchor}" for page, text in PAGES.items() for anchor in anchors(text)}
    assert links
    assert [link for link in links if link not in sections] == []


@pytest.mark.parametrize("page", sorted({*filter(to_run, PAGES), *SCENES}))
def test_commands_work(page: str) -> None:
    assert to_run(page), "the page has a scene, but no commands"
    scene_type = SCENES.get(page, Scene)
    with (
        tempfile.TemporaryDirectory(prefix="klamm-manual-") as scratch,
        closing(Terminal(Path(scratch), scene_type.dev_options)) as terminal,
    ):
        terminal.wait_for_cluster()
        scene = scene_type(terminal)
        scene.prepare()
        unchecked, stale = dict(scene.expected), []
        for block in to_run(page):
            outputs = []
            for command in (terminal.localised(one.text) for one in block.commands):
                outputs.append(output := scene.run(command))
                print(f"$ {command}\n{output[:3000]}")
                for start in list(filter(command.startswith, unchecked)):
                    assert unchecked.pop(start) in output, command
            stale += stale_lines(block.shown, "\n".join(outputs))
        assert not unchecked, "the scene expects commands that are not on the page"
        assert not stale, "the page shows lines that its commands do not print:\n" + "\n".join(stale)
