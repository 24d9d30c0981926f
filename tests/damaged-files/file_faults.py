"""The kinds of file in a data directory, and the faults that a file or a folder can suffer."""

import os
import re
import shutil
import subprocess
from contextlib import suppress
from pathlib import Path
from random import Random

FAULTS = ("flip", "zero", "shorten", "delete", "eio", "older")
IN_PLACE = ("flip", "zero", "eio")
BLOCK_BYTES = 512
POISON = "~EIO!~"

SEGMENT_FILE = re.compile(r"(\d{20})\.(log|index|timeindex|txnindex|snapshot)")
TOPIC_ID_FILE = re.compile(r"partition\.metadata\.[\w-]{22}")
PARTITION_FOLDER = re.compile(r"\w+-\d+")
PARTITION_FILES = {
    "compacted-offset", "leader-epoch-checkpoint", "partition.metadata", "recopy-offset", "resume-point",
    "resume-point-unsynced", "segment-list.tmp", "tiered-epochs", "unflushed",
}  # fmt: skip
NODE_FILES = {
    ".needs-journal.N", "boot-id", "clean-stop", "identity.json", "journal.N", "lock", "log-start-offset-checkpoint",
    "quorum", "quorum/raft/acknowledged", "quorum/metadata.snapshot", "quorum/quorum.ages", "quorum/quorum.identity",
    "quorum/raft", "quorum/raft/blobs", "quorum/raft/blobs/N", "quorum/raft/conf", "quorum/raft/db",
    "quorum/raft/snap.N", "quorum/voters", "recovery-point-offset-checkpoint", "replication-offset-checkpoint",
    "reserve", "scrub-progress", "quorum/metadata.spare", "endorsement-checkpoint", "committed-epoch-checkpoint",
}  # fmt: skip
# These files exist only during a replacement or a deletion.
TRANSIENT = re.compile(r".*\.(tmp|new|deleted|staged|cleaned|generating)|joining-segments")

# The content of each file below a folder.
Version = dict[str, bytes]


def partition_kinds(folder: Path) -> dict[str, Path]:
    paths = sorted(folder.iterdir())
    bases = [path.stem for path in paths if path.suffix == ".log"]
    kinds = {"folder": folder}
    for path in paths:
        if match := SEGMENT_FILE.fullmatch(path.name):
            place = "open" if match[1] >= bases[-1] else "first" if match[1] <= bases[0] else "middle"
            kinds[f"{place}.{match[2]}"] = path
        elif TOPIC_ID_FILE.fullmatch(path.name):
            kinds["partition.metadata.ID"] = path
        elif path.name in PARTITION_FILES or not TRANSIENT.fullmatch(path.name):
            assert path.name in PARTITION_FILES, f"unknown kind of file: {path}"
            kinds[path.name] = path
    return kinds


def node_kinds(data: Path) -> dict[str, Path]:
    kinds = {"directory": data}
    for top in data.iterdir():
        for path in [] if PARTITION_FOLDER.fullmatch(top.name) else [top, *sorted(top.rglob("*"))]:
            if not TRANSIENT.fullmatch(path.name):
                kind = re.sub(r"(?<=[./])[0-9A-F]+$", "N", str(path.relative_to(data)))
                assert kind in NODE_FILES, f"unknown kind of file: {path}"
                kinds[kind] = path
    return kinds


def version_of(path: Path) -> Version:
    version = {}
    files = [f"{folder}/{name}" for folder, _, names in os.walk(path) for name in names]
    for name in sorted(files) or [str(path)]:
        with suppress(FileNotFoundError, IsADirectoryError), open(name, "rb", buffering=0) as file:
            version[name] = file.read()
    return version


def build_bad_sectors(folder: Path) -> None:
    source = Path(__file__).with_name("bad_sectors.c")
    command = ["cc", "-shared", "-fPIC", "-O2", f'-DPOISON="{POISON}"', source, "-o", folder / "bad_sectors.so"]
    subprocess.run(command, check=True)


def spoil(path: Path, fault: str, chance: Random, within: range | None = None) -> str:
    """Damages a file in place, and says where. Unused space is spared, and a file of zeros has no block to zero."""
    content = path.read_bytes()
    within = within or range(len(content))
    blocks = [range(at, min(at + BLOCK_BYTES, within.stop)) for at in within[::BLOCK_BYTES]]
    used = [block for block in blocks if content[block.start : block.stop].strip(b"\0")]
    if not blocks or (fault == "zero" and not used):
        return ""
    block = chance.choice(used or blocks)
    at = chance.choice(block)
    if fault == "shorten":
        os.truncate(path, at)
        return f"{path.name} from {len(content)} to {at} bytes"
    if fault == "flip":
        patch = bytes([content[at] ^ 1 << chance.randrange(8)])
    elif fault == "zero":
        at, patch = block.start, bytes(len(block))
    else:
        at = max(within.start, min(block.start, block.stop - len(POISON)))
        patch = (POISON.encode() * BLOCK_BYTES)[: max(block.stop - at, len(POISON))]
    before = path.stat()
    with path.open("r+b") as file:
        os.pwrite(file.fileno(), patch, at)
    # A failing device changes no modification time.
    os.utime(path, ns=(before.st_atime_ns, before.st_mtime_ns))
    return f"{path.name} at bytes {at}..{at + len(patch)} of {len(content)}"


def inflict(path: Path, fault: str, chance: Random, history: list[Version]) -> str:
    """Describes the damage; the text is empty if the fault cannot apply. In a folder, every file is damaged."""
    if fault == "delete":
        (shutil.rmtree if path.is_dir() else os.remove)(path)
        return path.name
    present = version_of(path)
    if fault != "older":
        return ", ".join(filter(None, [spoil(Path(file), fault, chance) for file in present]))
    prefix = f"{path}/"
    versions = [{file: content for file, content in one.items() if f"{file}/".startswith(prefix)} for one in history]
    if not (older := [number for number, version in enumerate(versions) if version and version != present]):
        return ""
    # The last two copies of a folder are newer than the node's last start, which makes them the hardest to detect.
    number = chance.choice(older[-2:] if path.is_dir() else older[-3:])
    if path.is_dir():
        shutil.rmtree(path)
    for file, content in versions[number].items():
        Path(file).parent.mkdir(parents=True, exist_ok=True)
        Path(file).write_bytes(content)
    return f"{path.name} from copy {number + 1} of {len(versions)}"
