"""Users' projects outside the checkout, whose PATH has no Rust."""

import os
import re
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path

HERE = Path(__file__).resolve().parent
ROOT = HERE.parents[1]
TOOLS = ["env", "sh", "node", "npm", "npx", "git", "uname", "dirname", "basename", "sed", "install"]


class Project:
    def __init__(self, folder: Path) -> None:
        self.folder, self.tools, self.temporary = folder / "project", folder / "tools", folder / "tmp"
        self.venv = folder / "venv"
        for path in (self.folder, self.tools, self.temporary):
            path.mkdir(parents=True)
        for tool in TOOLS:
            (self.tools / tool).symlink_to(shutil.which(tool) or sys.exit(f"{tool} is not installed"))
        self.environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYT", "KLAMM"))}
        self.environment |= {"PATH": f"{self.venv}/bin:{self.tools}", "TMPDIR": str(self.temporary), "NO_COLOR": "1"}
        # A cache of its own keeps the large package out of the user's cache. npm 12 refuses git URLs by default.
        npm = {"cache": str(folder / "npm-cache"), "offline": "true", "audit": "false", "fund": "false"}
        self.environment |= {f"npm_config_{name}": value for name, value in npm.items()}
        (self.folder / ".npmrc").write_text("allow-git=none\n")
        (self.folder / "package.json").write_text("{}")

    def spawn(self, *command: object) -> subprocess.Popen[str]:
        options = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "stderr": subprocess.STDOUT, "text": True}
        return subprocess.Popen(list(map(str, command)), cwd=self.folder, env=self.environment, **options)

    def run(self, *command: object, status: int = 0) -> str:
        process = self.spawn(*command)
        output = process.communicate()[0]
        assert process.returncode == status, output
        return output

    def create_venv(self) -> None:
        self.run(sys.executable, "-m", "venv", "--without-pip", self.venv)

    def pip_install(self, *arguments: object, status: int = 0) -> str:
        pip = [sys.executable, "-m", "pip", "--python", self.venv / "bin/python", "--disable-pip-version-check"]
        return self.run(*pip, "install", "--no-index", "--no-compile", *arguments, status=status)

    def borrow_libraries(self) -> None:
        """Uses this test's own pytest and Kafka clients, which saves their installation."""
        (next(self.venv.glob("lib/*/site-packages")) / "borrowed.pth").write_text(sysconfig.get_path("purelib"))

    def npm_install(self, *packages: object, status: int = 0) -> str:
        return self.run("npm", "install", "--save-dev", *packages, status=status)

    def copy(self, name: str) -> None:
        shutil.copytree(HERE / name, self.folder, dirs_exist_ok=True)

    def copy_examples(self, page: str, language: str) -> list[str]:
        """Saves the code blocks of a page. The first line of each block names its file."""
        blocks = re.findall(rf"^```{language}\n\S+ (\S+)\n(.*?)^```$", (ROOT / page).read_text(), re.M | re.S)
        assert blocks, f"{page} has no {language} example"
        for name, code in blocks:
            (self.folder / name).write_text(code)
        return [name for name, _ in blocks]

    def leftovers(self) -> list[str]:
        """The clusters' directories, and the processes that were started in this project."""
        found = [str(path) for path in self.temporary.glob("klamm*")]
        for process in Path("/proc").glob("[0-9]*"):
            try:
                if (program := (process / "exe").readlink()).is_relative_to(self.folder.parent):
                    found.append(f"process {process.name}: {program}")
            except OSError:  # The process has ended, or belongs to another user.
                pass
        return found
