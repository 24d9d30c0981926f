"""Finds the classes in Kafka's test jars that start a cluster, by following the references between class files."""

import re
import zipfile
from collections.abc import Iterable
from pathlib import Path

# Every cluster in Kafka's tests is started through one of these classes or annotations.
KITS = {
    "org.apache.kafka.common.test.KafkaClusterTestKit",
    "org.apache.kafka.common.test.api.ClusterTest",
    "org.apache.kafka.common.test.api.ClusterTemplate",
    "kafka.server.QuorumTestHarness",
}
# The match ends before `$`, so a nested class counts as its outer class.
CLASS_NAME = re.compile(rb"(?:org/apache/)?kafka/[\w/]+")


def cluster_classes(jars: Iterable[Path]) -> dict[str, str]:
    """The module of each class that refers to a kit, directly or through other classes of `jars`."""
    modules: dict[str, str] = {}
    references: dict[str, set[str]] = {}
    for jar in jars:
        with zipfile.ZipFile(jar) as archive:
            for file in archive.namelist():
                if file.endswith(".class"):
                    name = re.split(r"[$.]", file)[0].replace("/", ".")
                    modules[name] = re.split(r"[-_]\d", jar.name)[0]
                    found = set(CLASS_NAME.findall(archive.read(file)))
                    references.setdefault(name, set()).update(path.decode().replace("/", ".") for path in found)
    reached = set(KITS)
    while more := {name for name, used in references.items() if name not in reached and used & reached}:
        reached |= more
    return {name: modules[name] for name in sorted(reached - KITS)}
