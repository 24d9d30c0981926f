"""Builds the wheel: as pip's build backend from source, or as a program from an existing binary."""

import argparse
import base64
import hashlib
import os
import re
import stat
import struct
import subprocess
import tarfile
import tempfile
import time
import zipfile
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
# The values of an ELF header's e_machine.
MACHINES = {62: "x86_64", 183: "aarch64"}
PT_INTERP = 3
# The first bytes of a Mach-O header: its magic number and its CPU type.
MAC_MACHINES = {bytes.fromhex("cffaedfe0c000001"): "arm64", bytes.fromhex("cffaedfe07000001"): "x86_64"}
# The ZIP format has no dates before 1980.
ZIP_TIME_MIN = 315532800

METADATA = """\
Metadata-Version: 2.1
Name: klamm
Version: {version}
Summary: Real Kafka-compatible clusters for tests, with faults on demand
License: Apache-2.0
Requires-Python: >=3.14
Classifier: Framework :: Pytest
Classifier: Operating System :: MacOS
Classifier: Operating System :: POSIX :: Linux
Classifier: Typing :: Typed
"""
ENTRY_POINTS = "[pytest11]\nklamm = klamm.pytest_plugin\n"


def crate_version() -> str:
    return str(re.findall(r'^version = "(.*)"$', (ROOT / "Cargo.toml").read_text(encoding="utf-8"), re.MULTILINE)[0])


def platform_tags(binary: bytes) -> list[str]:
    """A static binary runs on every Linux. Any other binary is tagged as a build for one machine."""
    if machine := MAC_MACHINES.get(binary[:8]):
        return [f"macosx_11_0_{machine}"]
    machine = MACHINES.get(int.from_bytes(binary[18:20], "little"))
    if not binary.startswith(b"\x7fELF\x02\x01") or machine is None:
        raise SystemExit("klamm: the binary is not a Linux or macOS program for x86-64 or arm64")
    table, entry_size, entries = struct.unpack_from("<Q14xHH", binary, 32)
    segments = [struct.unpack_from("<I", binary, table + index * entry_size)[0] for index in range(entries)]
    systems = ["linux"] if PT_INTERP in segments else ["manylinux2014", "manylinux_2_17", "musllinux_1_1"]
    return [f"{system}_{machine}" for system in systems]


def modules() -> dict[str, bytes]:
    paths = [*sorted(HERE.glob("klamm/*.py")), HERE / "klamm/py.typed"]
    return {f"klamm/{path.name}": path.read_bytes() for path in paths}


def metadata(version: str) -> dict[str, bytes]:
    return {
        "METADATA": METADATA.format(version=version).encode(),
        "entry_points.txt": ENTRY_POINTS.encode(),
        "LICENSE": (ROOT / "LICENSE").read_bytes(),
        "THIRD-PARTY-NOTICES": (ROOT / "deploy/licences/THIRD-PARTY-NOTICES").read_bytes(),
    }


def record_line(name: str, content: bytes) -> str:
    digest = base64.urlsafe_b64encode(hashlib.sha256(content).digest()).rstrip(b"=").decode()
    return f"{name},sha256={digest},{len(content)}\n"


def write_wheel(folder: Path, version: str, binary: bytes, code: dict[str, bytes], compression: int) -> str:
    """Returns the wheel's file name."""
    platforms = platform_tags(binary)
    program, info = f"klamm-{version}.data/scripts/klamm", f"klamm-{version}.dist-info"
    tags = "".join(f"Tag: py3-none-{platform}\n" for platform in platforms)
    files = {**code, program: binary, **{f"{info}/{name}": content for name, content in metadata(version).items()}}
    files[f"{info}/WHEEL"] = f"Wheel-Version: 1.0\nGenerator: klamm_build\nRoot-Is-Purelib: false\n{tags}".encode()
    record = "".join(record_line(name, content) for name, content in files.items())
    files[f"{info}/RECORD"] = f"{record}{info}/RECORD,,\n".encode()

    modified = time.gmtime(max(float(os.environ.get("SOURCE_DATE_EPOCH") or time.time()), ZIP_TIME_MIN))
    path = folder / f"klamm-{version}-py3-none-{'.'.join(platforms)}.whl"
    with zipfile.ZipFile(path, "w") as wheel:
        for name, content in files.items():
            entry = zipfile.ZipInfo(name, modified[:6])
            entry.external_attr = (stat.S_IFREG | (0o755 if name == program else 0o644)) << 16
            wheel.writestr(entry, content, compression)
    return path.name


def compile_binary() -> bytes:
    if os.name != "posix":
        raise SystemExit("klamm: the server runs only on Linux and macOS; on Windows, use WSL")
    with tempfile.TemporaryDirectory() as scratch:
        binary = Path(scratch, "klamm")
        # The script has printed the cause, which a traceback would bury.
        if status := subprocess.call(["sh", ROOT / "deploy/build-binary", binary]):
            raise SystemExit(status)
        return binary.read_bytes()


# The hooks of PEP 517 and PEP 660.


def build_wheel(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    return write_wheel(Path(wheel_directory), crate_version(), compile_binary(), modules(), zipfile.ZIP_DEFLATED)


def build_editable(wheel_directory: str, config_settings: object = None, metadata_directory: object = None) -> str:
    link = {"klamm.pth": os.fsencode(HERE) + b"\n"}
    return write_wheel(Path(wheel_directory), crate_version(), compile_binary(), link, zipfile.ZIP_STORED)


def prepare_metadata_for_build_wheel(metadata_directory: str, config_settings: object = None) -> str:
    """Lets an installer resolve dependencies without compiling."""
    info = Path(metadata_directory, f"klamm-{crate_version()}.dist-info")
    info.mkdir()
    for name, content in metadata(crate_version()).items():
        (info / name).write_bytes(content)
    return info.name


prepare_metadata_for_build_editable = prepare_metadata_for_build_wheel


def build_sdist(sdist_directory: str, config_settings: object = None) -> str:
    """Needs a git checkout, because only git can tell the sources from build output."""
    version = crate_version()
    tracked = subprocess.check_output(["git", "ls-files", "-z"], cwd=ROOT, text=True).split("\0")[:-1]
    path = Path(sdist_directory, f"klamm-{version}.tar.gz")
    with tarfile.open(path, "w:gz") as archive, tempfile.NamedTemporaryFile() as package_info:
        for name in tracked:
            archive.add(ROOT / name, f"klamm-{version}/{name}")
        Path(package_info.name).write_bytes(metadata(version)["METADATA"])
        archive.add(package_info.name, f"klamm-{version}/PKG-INFO")
    return path.name


def main() -> None:
    parser = argparse.ArgumentParser(description="Packs a klamm binary into a wheel, and prints the wheel's path.")
    parser.add_argument("binary", type=Path)
    parser.add_argument("folder", type=Path)
    parser.add_argument("--version", default=crate_version())
    parser.add_argument("--uncompressed", action="store_true")
    arguments = parser.parse_args()
    compression = zipfile.ZIP_STORED if arguments.uncompressed else zipfile.ZIP_DEFLATED
    name = write_wheel(arguments.folder, arguments.version, arguments.binary.read_bytes(), modules(), compression)
    print(arguments.folder / name)


if __name__ == "__main__":
    main()
