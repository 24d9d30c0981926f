"""Runs scripts/write-figures on copies of its sources. Needs only the standard library."""

import shutil
import subprocess
import sys
import tempfile
import unittest
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
SCRIPT = "scripts/write-figures"
RESULTS = "crates/testing/faults/results.tsv"
ENVIRONMENTS = "crates/testing/faults/environments.tsv"
PAUSES = "tests/clients/pauses.tsv"
LATENCIES = "tests/clients/latencies.tsv"
PERFORMANCE = "docs/reference/performance.md"
RECORD = "docs/reference/failure-record.md"


class Figures(unittest.TestCase):
    def setUp(self):
        self.root = Path(tempfile.mkdtemp())
        self.addCleanup(shutil.rmtree, self.root)
        for name in (SCRIPT, RESULTS, ENVIRONMENTS, PAUSES, LATENCIES, PERFORMANCE, RECORD, "README.md"):
            (self.root / name).parent.mkdir(parents=True, exist_ok=True)
            shutil.copy(ROOT / name, self.root / name)

    def read(self, name):
        return (self.root / name).read_text("utf-8")

    def replace(self, name, old, new):
        self.assertIn(old, self.read(name))
        (self.root / name).write_text(self.read(name).replace(old, new), "utf-8")

    def change_result(self, fault, system, changes):
        head, *rows = (line.split("\t") for line in self.read(RESULTS).splitlines())
        (row,) = (row for row in rows if row[3] == fault and row[4].startswith(system))
        changed = [changes.get(column, cell) for column, cell in zip(head, row, strict=True)]
        self.replace(RESULTS, "\t".join(row), "\t".join(changed))

    def error(self, *arguments):
        done = subprocess.run([sys.executable, self.root / SCRIPT, *arguments], capture_output=True, text=True)
        self.assertEqual(done.returncode, 1 if done.stderr else 0)
        return done.stderr

    def test_the_pages_are_up_to_date(self):
        self.assertEqual(self.error("--check"), "")

    def test_a_new_result_reaches_both_pages(self):
        changes = {"write gap": "1234 / 2345 / 3456 ms", "anomalies": "7", "failed runs": "1"}
        self.change_result("kill-leader", "Klamm", changes)
        before = self.read("README.md")
        self.assertIn(f"outdated figures in README.md and {RECORD}", self.error("--check"))
        self.assertEqual(self.read("README.md"), before)
        self.assertEqual(self.error(), "")
        self.assertIn("killed | 1.2 s |", self.read("README.md"))
        self.assertIn("found\n7 lost", self.read("README.md"))
        self.assertIn("is killed | 1234 / 2345 / 3456 ms |", self.read(RECORD))
        self.assertNotIn("recovered in time in every recorded run", self.read(RECORD))
        self.assertEqual(self.error("--check"), "")

    def test_the_longest_gaps_are_ordered_across_units(self):
        self.change_result("kill-two", "Klamm", {"scenario": "second", "write gap": "1 / 2 / 98000 ms"})
        self.change_result("storm", "Klamm", {"scenario": "first", "write gap": "1.0 / 2.0 / 99.0 s"})
        self.assertEqual(self.error(), "")
        self.assertIn("--- |\n| first | 1.0 / 2.0 / 99.0 s |\n| second | 1 / 2 / 98000 ms |", self.read(RECORD))

    def test_a_missing_result_is_named(self):
        self.change_result("pause-leader", "Apache Kafka", {"fault": "another"})
        self.assertIn("one row for pause-leader on Apache Kafka, but has 0", self.error())

    def test_a_missing_steal_time_is_named(self):
        self.change_result("kill-two", "Klamm", {"steal %": ""})
        self.assertIn("has runs without a steal time", self.error())

    def test_a_missing_benchmark_is_named(self):
        self.replace(PERFORMANCE, "| 1 KiB, 6 partitions |", "| another |")
        self.assertIn("one 'MB/s' for '1 KiB, 6 partitions' on Klamm", self.error())

    def test_results_from_different_machines_are_not_compared(self):
        self.change_result("kill-leader", "Klamm", {"machine": "another"})
        self.assertIn("must come from one machine", self.error())

    def test_results_of_different_builds_are_not_added_up(self):
        self.change_result("kill-two", "Klamm", {"system": "Klamm 0.1.0 (3a7357e)"})
        self.assertIn("must come from one build", self.error())

    def test_faults_from_another_processor_stay_out_of_the_readme(self):
        self.replace(RESULTS, " × ", " × another ")
        self.change_result("kill-leader", "Klamm", {"write gap": "1234 / 2345 / 3456 ms"})
        before = self.read("README.md")
        self.assertEqual(self.error(), "")
        self.assertIn("1234 / 2345", self.read(RECORD))
        self.assertEqual(self.read("README.md"), before)
        self.assertIn(f"but {RESULTS} is for", self.error("--check"))

    def test_the_readme_takes_no_figure_of_another_build(self):
        self.replace(LATENCIES, "\tKlamm 0.", "\tKlamm 9.")
        self.assertIn(f"but {LATENCIES} is for Klamm 9.", self.error("--check"))
        self.change_result("pause-leader", "Apache Kafka", {"system": "Apache Kafka 3.0.0"})
        self.assertRegex(self.error("--check"), f"but {RESULTS} is for .*Apache Kafka 3.0.0")

    def test_the_readme_takes_no_figure_of_too_few_runs(self):
        self.change_result("pause-leader", "Apache Kafka", {"runs": "2"})
        self.assertIn("fewer than 3 runs of pause-leader", self.error("--check"))

    def test_a_new_way_to_lose_records_must_be_described(self):
        self.change_result("kill-two", "Klamm", {"allowed loss": "1"})
        self.assertIn("kill-two may lose records", self.error())

    def test_a_missing_marker_is_named(self):
        self.replace("README.md", "<!-- figures: totals -->", "")
        self.assertIn("README.md needs the lines <!-- figures: totals -->", self.error())


if __name__ == "__main__":
    unittest.main()
