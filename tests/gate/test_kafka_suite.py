"""The runner of Kafka's integration tests finds every test, and accepts only the failures that it expects."""

import sys
import zipfile
from pathlib import Path

import pytest

SUITE = Path(__file__).resolve().parents[1] / "kafka-suite"
sys.path.insert(0, str(SUITE))

from discovery import cluster_classes  # noqa: E402
from verdict import UNFINISHED, Lists, Result, Verdict, results_of, tables  # noqa: E402

KNOWN = """
# A comment.
The text differs.
  EosTest#always  expected: <[a]> * at EosTest.java:7

The client has a race.
  EosTest#some*?  ConcurrentModificationException
"""
LISTS = Lists(known_failures=KNOWN, not_run="It needs a plug-in.\n  tiered.PlugInTest\n")
TEXT, RACE, LOSS = "expected: <[a]> but was: <b> at EosTest.java:7", "ConcurrentModificationException", "lost records"


def judge(test, *failures):
    return LISTS.judge(test, Result(test, "build", 1, list(failures), ""))


def test_a_known_failure_has_its_reason_and_only_a_marked_one_may_pass():
    assert judge("a.EosTest#always", TEXT) == Verdict("failed", "The text differs.")
    assert judge("a.EosTest#sometimes", RACE) == Verdict("failed", "The client has a race.")
    assert judge("a.EosTest#sometimes") == Verdict("passed")
    assert "known-failures.txt lists it" in judge("a.EosTest#always").problem


@pytest.mark.parametrize(
    "test, failures",
    [
        ("a.EosTest#always", [LOSS]),
        ("a.EosTest#always", [RACE]),
        ("a.EosTest#always", [TEXT + "1"]),
        ("a.EosTest#sometimes", [LOSS]),
        ("a.EosTest#sometimes", [RACE, LOSS, RACE]),
        ("a.EosTest#unlisted", [RACE]),
        ("a.OtherEosTest#sometimes", [RACE]),
    ],
)
def test_no_entry_hides_another_failure(test, failures):
    assert judge(test, *failures).problem.startswith("fails: ")


@pytest.mark.parametrize("text", ["Why.\n  A#b", "Why.\n  A#b?  *************", f"Why.\n\n  A#b  {RACE}"])
def test_an_entry_needs_a_message_and_a_reason(text):
    with pytest.raises(ValueError, match="A#b"):
        Lists(known_failures=text, not_run="")


def test_a_test_without_a_result_is_counted_and_needs_a_reason():
    verdicts = {test: LISTS.judge(test, None) for test in ("a.tiered.PlugInTest#x", "a.PlugInTest#x")}
    assert [bool(verdict.problem) for verdict in verdicts.values()] == [False, True]
    rows = set(tables(verdicts, {"a.tiered.PlugInTest": "storage", "a.PlugInTest": "core"}))
    assert rows >= {"| all | 0 | 0 | 2 |", "| 1 | It needs a plug-in. |", f"| 1 | {UNFINISHED} |"}
    assert LISTS.unused(["a.EosTest#always"]) == ["tiered.PlugInTest", "EosTest#some*"]


def test_a_failure_of_the_class_and_a_missing_report_both_fail_a_test():
    job, lines = ["A#b", "A#c"], ["stray output", "A#b\tSUCCESSFUL\t"]
    assert [result.failures for result in results_of(job, lines, "")] == [[], ["JUnit has reported nothing"]]
    assert [result.failures for result in results_of(job, [*lines, "A\tFAILED\tx"], "")] == [["x"], ["x"]]


def test_discovery_follows_helpers_and_nested_classes(tmp_path):
    jar = tmp_path / "kafka-tools-1.0-test.jar"
    with zipfile.ZipFile(jar, "w") as archive:
        archive.writestr("kafka/Helper$1.class", "Lorg/apache/kafka/common/test/KafkaClusterTestKit$Builder;")
        archive.writestr("kafka/Indirect.class", "kafka/Helper")
        archive.writestr("kafka/Unit.class", "kafka/HelperWithoutCluster")
    assert cluster_classes([jar]) == {"kafka.Helper": "kafka-tools", "kafka.Indirect": "kafka-tools"}


def test_the_real_lists_are_valid():
    known, not_run = ((SUITE / name).read_text() for name in ("known-failures.txt", "not-run.txt"))
    assert Lists(known_failures=known, not_run=not_run).known_failures
