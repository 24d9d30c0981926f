"""A cluster of local processes, addressed by the host names of the page: a.example is node 1, and so on."""
import json
import re
import shutil
import signal
import subprocess
import sys
import tempfile
import urllib.error
import urllib.request
from pathlib import Path

from page import Commands

sys.path.append(str(Path(__file__).resolve().parents[1] / "lib"))
from harness import Server, free_ports, until

PATIENCE = 60
HOSTS = {1: "a.example", 2: "b.example", 3: "c.example"}
ALL_HOSTS = HOSTS | {4: "d.example", 5: "e.example", 6: "f.example"}


def say(text):
    print(f"   {text}", flush=True)


class Node:
    """One process, its folder and its addresses."""

    def __init__(self, number, scratch):
        self.number, self.folder = number, scratch / f"node-{number}"
        self.folder.mkdir()
        self.data = self.folder / "data"
        kafka, grpc, http = (f"127.0.0.1:{port}" for port in free_ports(3))
        self.kafka, self.grpc, self.http = kafka, grpc, http
        self.process, self.arguments = None, []
        # The program that the node runs, if it differs from that of its cluster.
        self.klamm = None
        # Set if the HTTP port uses TLS.
        self.tls = None

    def ask(self, path):
        """The status and text of a response, or nothing if there is none."""
        try:
            url = f"{'https' if self.tls else 'http'}://{self.http}{path}"
            with urllib.request.urlopen(url, timeout=2, context=self.tls) as answer:
                return answer.status, answer.read().decode()
        except urllib.error.HTTPError as error:
            return error.code, error.read().decode()
        except OSError:
            return None

    def is_good(self, path):
        answer = self.ask(path)
        return answer is not None and answer[0] == 200


class Cluster:
    """The nodes of one runbook, the commands of its page, and a load that runs meanwhile."""

    def __init__(self, klamm, heading=None, nodes=3):
        self.klamm, self.commands = klamm, Commands(heading) if heading else None
        self.scratch = Path(tempfile.mkdtemp(prefix="klamm-runbook-"))
        self.nodes = {number: Node(number, self.scratch) for number in range(1, nodes + 1)}
        self.load = None

    def __enter__(self):
        return self

    def __exit__(self, kind, *_):
        if self.load and self.load.poll() is None:
            self.load.kill()
        for node in self.nodes.values():
            if node.process and node.process.poll() is None:
                node.process.kill()
                node.process.wait()
            if kind:
                log = node.folder / "log"
                print(f"-- the end of node {node.number}'s log\n" + "\n".join(log.read_text().splitlines()[-20:]) if log.exists() else "")
        shutil.rmtree(self.scratch, ignore_errors=True)
        if not kind and self.commands:
            self.commands.finish()

    def turn_to(self, heading):
        """Goes on with the commands of another section of the page."""
        self.commands.finish()
        self.commands = Commands(heading)

    def add_node(self, number: int) -> None:
        """Reserves a folder and addresses for one more node, without starting it."""
        self.nodes[number] = Node(number, self.scratch)

    def replica_counts(self) -> dict[int, int]:
        return {broker["id"]: broker["replicas"] for broker in self.json("cluster", "describe")["brokers"]}

    def voters(self, numbers=None):
        return ",".join(f"{number}@{self.nodes[number].grpc}" for number in numbers or self.nodes)

    def bootstrap(self):
        return ",".join(node.kafka for node in self.nodes.values() if node.process and node.process.poll() is None)

    def start(self, number, *settings):
        """Starts a node. Without settings it starts as it did before."""
        node = self.nodes[number]
        if settings or not node.arguments:
            own = [f"node_id={number}", f"data_dir={node.data}", f"listeners=HOST://{node.kafka}"]
            own += [f"grpc_bind={node.grpc}", f"http_bind={node.http}"]
            given = settings or [f"controllers={self.voters()}"]
            node.arguments = [word for setting in [*own, *given] for word in ("--set", setting)]
        self.spawn(node, node.arguments)

    def spawn(self, node, arguments):
        node.process = Server(node.klamm or self.klamm, {}, *arguments, log=node.folder / "log")

    def start_all(self):
        for number in self.nodes:
            self.start(number)
        self.all_in_sync()

    def all_in_sync(self):
        for number in self.nodes:
            self.until_good(number, "/in-sync")

    def until_good(self, number, path):
        node = self.nodes[number]

        def good():
            assert node.process.poll() is None, f"node {number} ended with {node.process.returncode}"
            return node.is_good(path)

        until(f"{path} of node {number}", good)

    def stop(self, number):
        """Sends SIGTERM, and waits until the node has ended."""
        node = self.nodes[number]
        node.process.terminate()
        code = node.process.wait(timeout=PATIENCE)
        assert code == 0, f"node {number} was stopped and ended with {code}"

    def kill(self, number):
        self.nodes[number].process.kill()
        self.nodes[number].process.wait()

    def substituted(self, command, on=1):
        """Replaces the addresses and folders in a command of the page by local ones."""
        for number, node in self.nodes.items():
            for port, address in (("9092", node.kafka), ("9190", node.grpc), ("7080", node.http)):
                command = command.replace(f"{ALL_HOSTS[number]}:{port}", address)
        command = command.replace("HOST://0.0.0.0:9092", f"HOST://{self.nodes[on].kafka}")
        command = command.replace("/var/lib/klamm", str(self.nodes[on].data))
        return command.replace("/backup", str(self.scratch)).split()[1:]

    def typed(self, command, on=1, code=0, input=None):
        """Runs a command, which must appear literally in the page, and returns its output."""
        if self.commands.take(command).startswith("klamm server "):
            return self.serve(command, on)
        return self.run(*self.substituted(command, on), code=code, input=input)

    def serve(self, command, on):
        """Starts a node with a `klamm server` command. All nodes share this machine, so each needs its own ports."""
        node = self.nodes[on]
        node.arguments = [*self.substituted(command, on)[1:], "--set", f"grpc_bind={node.grpc}", "--set", f"http_bind={node.http}"]
        self.spawn(node, node.arguments)

    def run(self, *arguments, code=0, input=None, bootstrap=None):
        common = ["--bootstrap", bootstrap or self.bootstrap(), "--timeout", str(PATIENCE)]
        done = subprocess.run([self.klamm, *common, *arguments], text=True, capture_output=True, input=input, check=False)
        assert done.returncode == code, f"{arguments} ended with {done.returncode}, not {code}:\n{done.stdout}{done.stderr}"
        return done.stdout

    def json(self, *arguments):
        return json.loads(self.run("--output", "json", *arguments))

    def until_typed(self, command, on=1):
        """Repeats a command of the page until it ends with 0, as a person would."""
        arguments = self.substituted(self.commands.take(command), on)
        return until(command, lambda: subprocess.run([self.klamm, *arguments], capture_output=True, check=False).returncode == 0)

    def voter_numbers(self):
        return sorted(voter["node"] for voter in self.json("quorum", "describe")["voters"])

    def under_load(self, *options, topic="load", bootstrap=None):
        """Starts `klamm verify`, which runs until its verdict is requested."""
        command = [self.klamm, "--bootstrap", bootstrap or self.bootstrap(), "--timeout", str(PATIENCE), "--output", "json"]
        command += ["verify", "--topic", topic, "--duration", "1h", "--config", "min.insync.replicas=2", "--rejoin-seconds", "0"]
        before = self.produced()
        self.load = subprocess.Popen([*command, *options], stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True)

        def flows():
            assert self.load.poll() is None, "the load ended at once"
            return self.produced() >= before + 100

        until("the load", flows)

    def produced(self):
        """The number of batches that the running nodes have received from producers."""
        pages = [node.ask("/metrics") or (0, "") for node in self.nodes.values()]
        return sum(int(count) for _, page in pages for count in re.findall(r"^klamm_broker_produced_batches_total (\d+)", page, re.MULTILINE))

    def verdict(self):
        """Ends the load and checks its verdict. Refused and unknown writes are only printed; a lost record is an
        error."""
        assert self.load.poll() is None, "the load ended by itself"
        self.load.send_signal(signal.SIGINT)
        report = json.loads(self.load.communicate()[0])
        told = {key: report["totals"][key] for key in ("sent", "acknowledged", "refused", "unknown")}
        told["longest_gap_ms"] = report["unavailability"]["longest_gap_ms"]
        assert report["verdict"] == "good", (told, report["anomalies"], report["examples"])
        say(f"klamm verify: {told}")
        return told

    def write(self, topic, lines):
        self.run("produce", topic, input="".join(f"{line}\n" for line in lines))

    def read(self, topic):
        return self.run("consume", topic, "--from", "beginning", "--stop-at-end").splitlines()

    def folders(self, number, pattern):
        """The folders in the node's data directory whose names match."""
        return sorted(path.name for path in self.nodes[number].data.iterdir() if re.fullmatch(pattern, path.name))
