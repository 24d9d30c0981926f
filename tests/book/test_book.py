"""Runs scripts/book on a tiny manual. Needs mdbook and mdbook-mermaid on the PATH."""

import os
import shutil
import subprocess
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
MANUAL = {
    "README.md": "# Top\n\n## Start\n",
    "docs/README.md": "# Manual\n\n## Part\n\n* [Page](page.md)\n",
    "docs/page.md": "# Page\n\n[`a`](../README.md#start) [b](../client) [c](../client/main.rs) `f[0](x)`\n",
    "client/README.md": "# Client\n",
    "client/main.rs": "/*\n```\n*/\nfn main() -> Option<u8> {}\n",
}


class Book(unittest.TestCase):
    def build(self, changes):
        tree = Path(self.enterContext(tempfile.TemporaryDirectory()))
        shutil.copytree(ROOT / "docs/book", tree / "docs/book")
        for name, text in (MANUAL | changes | {"scripts/book": (ROOT / "scripts/book").read_text()}).items():
            (tree / name).parent.mkdir(exist_ok=True)
            (tree / name).write_text(text)
        environment = os.environ | {"CARGO_TARGET_DIR": "target"}
        done = subprocess.run(["python3", tree / "scripts/book"], env=environment, capture_output=True, text=True)
        return done, tree / "target/book/html"

    def test_links_lead_to_readmes_and_source_files(self):
        done, site = self.build({})
        self.assertEqual(done.returncode, 0, done.stderr)
        for expected in ("../README.html#start", "../client/README.html", "../client/main.rs.html", "f[0](x)"):
            self.assertIn(expected, (site / "docs/page.html").read_text())
        self.assertIn("Option&lt;u8&gt;", (site / "client/main.rs.html").read_text())

    def test_mistakes_fail_the_build(self):
        for page, text, message in (
            ("docs/page.md", "[a](gone.md)", "broken link gone.md"),
            ("docs/page.md", "[a]\n\n[a]: gone.md", "broken link gone.html"),
            ("docs/page.md", "[a](#gone)", "broken link #gone"),
            ("docs/page.md", "[a](../README.md#gone)", "broken link ../README.html#gone"),
            ("docs/page.md", "a <name> in prose", "<name>"),
            ("docs/new.md", "# New", "does not list docs/new.md"),
        ):
            with self.subTest(text):
                done, _ = self.build({page: text})
                self.assertEqual(done.returncode, 1)
                self.assertIn(message, done.stderr)


if __name__ == "__main__":
    unittest.main()
