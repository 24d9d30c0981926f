"""Runs the instances of a Kafka Streams application, and reads the state of its group."""

import contextlib
import json
import shutil
import subprocess
from pathlib import Path
from typing import Any

from confluent_kafka.admin import AdminClient, AlterConfigOpType, ConfigEntry, ConfigResource
from harness import Cluster
from running import JARS, OLDER_KAFKA, PATIENCE, wait
from share_workers import Process, jvm, start

HERE = Path(__file__).resolve().parent
SESSION_TIMEOUT_MS = 10_000


def streams_home(version: str) -> Path:
    """Downloads a release of Kafka Streams with its tests."""
    home = Path(f"{JARS}-streams-{version}")
    fixtures = "test" if version == OLDER_KAFKA else "test-fixtures"
    if not (home / f"lib/kafka-clients-{version}-{fixtures}.jar").exists():
        maven = [
            "mvn",
            "--quiet",
            "--batch-mode",
            "--file",
            str(HERE / "streams/pom.xml"),
            f"-Dkafka.version={version}",
            f"-Dfixtures={fixtures}",
        ]
        subprocess.run([*maven, "dependency:copy-dependencies", f"-DoutputDirectory={home}/lib"], check=True, stdout=2)
    shutil.copy(JARS / "log4j2.properties", home)
    return home


def describe(cluster: Cluster, group: str) -> dict[str, Any]:
    """Empty while the group does not exist."""
    command = [cluster.klamm, f"--bootstrap={cluster.bootstrap}", "--output=json", "group", "describe", group]
    result = subprocess.run(command, capture_output=True, text=True, timeout=PATIENCE, check=False)
    return json.loads(result.stdout)[0] if result.returncode == 0 else {}


class Application(contextlib.ExitStack):
    """Its instances end with the `with` block. An instance's number selects its state directory."""

    def __init__(self, cluster: Cluster, folder: Path, name: str, version: str, standbys: int) -> None:
        super().__init__()
        self.cluster, self.folder, self.name, self.home = cluster, folder, name, streams_home(version)
        self.launched: list[Process] = []
        self.settings: dict[str, object] = {
            "bootstrap.servers": cluster.bootstrap,
            "application.id": name,
            "processing.guarantee": "exactly_once_v2",
            "replication.factor": 3,
        }
        # The classic protocol takes these settings from the instances, and a streams group from the cluster.
        self.classic_settings: dict[str, object] = {
            "num.standby.replicas": standbys,
            "session.timeout.ms": SESSION_TIMEOUT_MS,
        }
        self.configure(self.classic_settings)

    def configure(self, settings: dict[str, object]) -> None:
        """Changes the group's `streams.*` settings."""
        entries = [
            ConfigEntry(f"streams.{key}", str(value), incremental_operation=AlterConfigOpType.SET)
            for key, value in settings.items()
        ]
        admin = AdminClient({"bootstrap.servers": self.cluster.bootstrap})
        group = ConfigResource("group", self.name, incremental_configs=entries)
        admin.incremental_alter_configs([group])[group].result(PATIENCE)

    def launch(self, number: int, program: str, arguments: list[str], settings: dict[str, object]) -> Process:
        """The program gets a file of settings as its first argument."""
        file = self.folder / f"instance-{number}-run-{len(self.launched)}.properties"
        settings = self.settings | {"state.dir": self.folder / f"state-{number}"} | settings
        if settings.get("group.protocol") == "classic":
            settings |= self.classic_settings
        file.write_text("".join(f"{key}={value}\n" for key, value in settings.items()))
        command = [*jvm(self.home), program, str(file), *arguments]
        self.launched.append(self.enter_context(start(command, file.with_suffix(".out"))))
        return self.launched[-1]

    def wait_until_stable(self, kind: str, members: int) -> dict[str, Any]:
        group: dict[str, Any] = {}

        def is_stable() -> bool:
            failed = [one.output.stem for one in self.launched if one.process.poll() == 1]
            assert not failed, f"these programs have failed: {failed}"
            group.update(describe(self.cluster, self.name))
            if kind == "streams" and any(one.get("tasks", {}).get("warmup") for one in group.get("members", [])):
                return False
            return (group.get("type"), group.get("state"), len(group.get("members", []))) == (kind, "Stable", members)

        wait(f"the {kind} group is stable with {members} members", is_stable)
        return group

    def wait_for_state(self, state: str) -> None:
        wait(f"the group is {state}", lambda: describe(self.cluster, self.name).get("state") == state)


def stop(*instances: Process) -> None:
    """Lets the instances close, as on SIGTERM."""
    for instance in instances:
        instance.process.terminate()
    for instance in instances:
        instance.process.wait(PATIENCE)
