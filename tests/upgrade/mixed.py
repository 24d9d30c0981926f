"""Upgrades a cluster under load: the nodes are moved to this version one after another, and one of them goes back. Then
the cluster is secured, as the runbook tells.

    mixed.py KLAMM RELEASED     two programs; RELEASED is that of the earlier version

Meanwhile the client of each version writes and reads, and checks the result."""
import json
import signal
import subprocess
import sys
import time

import operations
import queues
import secure
import wire
from cluster import HOSTS, PATIENCE, Cluster, say, until

LINES = [f"line {number}" for number in range(300)]
KILLS_MAX = 20


class Load:
    """`klamm verify` of one version. It runs until its verdict is requested."""

    def __init__(self, cluster, program, name, protocol):
        self.name = name
        command = [program, "--bootstrap", cluster.bootstrap(), "--timeout", str(PATIENCE), "--output", "json", "verify"]
        command += ["--topic", f"load-{name}", "--duration", "1h", "--config", "min.insync.replicas=2", "--partitions", "6"]
        command += ["--rate", "600", "--gap-bound-ms", "20", "--group-protocol", protocol]
        self.process = subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.process.kill()
        self.process.wait()

    def report(self):
        assert self.process.poll() is None, f"the load of the {self.name} client ended by itself"
        self.process.send_signal(signal.SIGINT)
        report = json.loads(self.process.communicate()[0])
        told = {key: report["totals"][key] for key in ("sent", "acknowledged", "refused", "unknown", "read")}
        say(f"{self.name} client: {report['verdict']}, {told}")
        assert report["verdict"] == "good" and not report["troubles"], (report["anomalies"], report["examples"], report["troubles"])
        return report


class Upgrade:
    """The steps of the upgrade, with their times."""

    def __init__(self, cluster, programs):
        self.cluster, self.programs = cluster, programs
        self.runs, self.steps = {}, []

    def start(self, number, version):
        self.runs[number] = version
        self.cluster.nodes[number].klamm = self.programs[version]
        defaults = [queues.DEFAULT] if version == "today" else []
        self.cluster.start(number, f"controllers={self.cluster.voters()}", *defaults)

    def step(self, what, act):
        """Performs a step on a healthy cluster, and waits until the cluster is healthy again."""
        for host in HOSTS.values():
            self.cluster.until_typed(f"klamm healthcheck --in-sync --address {host}:7080")
        begin = time.time_ns() // 1_000_000
        act()
        self.cluster.all_in_sync()
        self.steps.append((what, begin, time.time_ns() // 1_000_000))
        self.offsets_are_kept()

    def replace(self, number, version):
        def act():
            self.cluster.stop(number)
            self.start(number, version)

        self.step(f"node {number} from {self.runs[number]} to {version}", act)

    def kill(self, number):
        def act():
            self.cluster.kill(number)
            until("another controller", lambda: self.controller() not in (None, number))
            self.start(number, self.runs[number])

        self.step(f"kill -9 of node {number} ({self.runs[number]}), the active controller", act)

    def controller(self):
        return self.cluster.json("cluster", "describe")["active_controller"]

    def both_lead(self):
        """Checks that each version leads partitions that the other one follows, and that each elects leaders as the
        active controller."""

        def mixed(version):
            (topic,) = self.cluster.json("topic", "describe", "kept")
            led = [one for one in topic["partitions"] if self.runs.get(one["leader"]) == version]
            return led and all(len(one["isr"]) == 3 for one in led)

        with wire.Connection(self.cluster.nodes[2].kafka) as connection:
            connection.elect_preferred_leaders()
        for version in self.programs:
            until(f"a partition led by {version}", lambda: mixed(version))
        elected = set()
        for kills in range(1, KILLS_MAX + 1):
            self.kill(self.controller())
            elected.add(self.runs[self.controller()])
            if elected == set(self.programs):
                return say(f"both versions lead, follow and elect, seen after {kills} deaths of the active controller")
        raise AssertionError(f"in {KILLS_MAX} elections only {elected} became the active controller")

    def write_what_is_kept(self):
        self.cluster.run("topic", "create", "kept", "--partitions", "3", "--replication-factor", "3")
        self.cluster.write("kept", LINES)
        self.cluster.run("group", "reset-offsets", "readers", "--topic", "kept", "--to", "end", "--execute")
        self.offsets = self.cluster.json("group", "offsets", "readers")
        assert sum(one["offset"] for one in self.offsets) == len(LINES), self.offsets

    def offsets_are_kept(self):
        found = self.cluster.json("group", "offsets", "readers")
        assert found == self.offsets, found

    def back(self, number, version):
        """Returns a node to the earlier version. If that version can't open the data, it must say why."""
        node, begin = self.cluster.nodes[number], time.time_ns() // 1_000_000
        self.cluster.stop(number)
        self.start(number, version)
        until(f"node {number} with {version}, or its end", lambda: node.process.poll() is not None or node.is_good("/in-sync"))
        if node.process.poll() is None:
            self.cluster.all_in_sync()
            self.steps.append((f"node {number} back to {version}", begin, time.time_ns() // 1_000_000))
            return say(f"node {number} went back to {version}, and is in sync")
        last = (node.folder / "log").read_text().splitlines()[-1]
        assert node.process.returncode in (1, 2) and "panicked" not in last, last
        say(f"node {number} cannot go back to {version}: {last}")
        return self.start(number, "today")

    def newer_features_are_refused(self):
        """Share groups and moves came with the same release, whose clusters start at a level that allows both."""
        if "--share-group" not in subprocess.check_output([self.programs["released"], "consume", "--help"], text=True):
            queues.are_refused(self.cluster)
            operations.are_refused(self.cluster)

    def raise_level(self):
        """Gives the upgraded cluster what the released version did not have."""
        self.newer_features_are_refused()
        self.cluster.run("cluster", "upgrade", "--http", self.cluster.nodes[1].http)
        queues.work(self.cluster)
        operations.work(self.cluster)
        self.offsets_are_kept()
        report = self.cluster.json("bench", "transactions", "--seconds", "2")
        assert report["transactions"] > 0, report
        self.cluster.run("topic", "delete-records", "kept", "--before", "end")
        assert self.cluster.read("kept") == []
        say(f"after the upgrade: {report['transactions']} transactions, and deleted records")

    def gaps(self, reports):
        """Prints the longest time without an acknowledged write, for each step and client."""
        for what, begin, end in self.steps:
            told = []
            for name, report in reports.items():
                started, away = report["run"]["started_ms"], report["unavailability"]
                spans = [(started + span["from_ms"], span["length_ms"]) for span in away["list"]]
                during = [length for at, length in spans if at < end and at + length > begin]
                told.append(f"{name} client {max(during)} ms" if during else f"{name} client under {away['bound_ms']} ms")
            say(f"{what}: longest write gap, {', '.join(told)}")


def main():
    today, released = sys.argv[1:]
    programs = {"released": released, "today": today}
    with Cluster(today, "Rolling restart") as cluster:
        upgrade = Upgrade(cluster, programs)
        for number in cluster.nodes:
            upgrade.start(number, "released")
        cluster.all_in_sync()
        upgrade.write_what_is_kept()
        with Load(cluster, released, "released", "classic") as old, Load(cluster, today, "today", "consumer") as new:
            until("the loads", lambda: cluster.produced() >= 1000)
            # Of two survivors with equal logs, the lower id campaigns first. So nodes 1 and 2 take turns as the active
            # controller, and must run different versions.
            upgrade.replace(2, "today")
            upgrade.both_lead()
            upgrade.newer_features_are_refused()
            upgrade.replace(1, "today")
            upgrade.replace(3, "today")
            upgrade.back(1, "released")
            cluster.all_in_sync()
            upgrade.offsets_are_kept()
            reports = {load.name: load.report() for load in (old, new)}
        upgrade.gaps(reports)
        assert sorted(cluster.read("kept")) == sorted(LINES)
        if upgrade.runs[1] != "today":
            upgrade.replace(1, "today")
        upgrade.raise_level()
        cluster.typed("klamm doctor")
        cluster.turn_to(secure.HEADING)
        secure.secure(cluster)


main()
