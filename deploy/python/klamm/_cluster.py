"""A temporary cluster of `klamm dev`. Each method is one request to its control interface."""

import atexit
import http.client
import json
import os
import sys
import tempfile
from collections.abc import Iterable, Sequence
from contextlib import closing
from datetime import datetime
from pathlib import Path
from types import TracebackType
from typing import Any, Unpack
from urllib.parse import urlsplit

from ._binary import StrPath, spawn, stop
from ._check import CheckOptions, Report, run_check, topic_flags
from ._records import decode_record, encode_record
from ._types import (
    Error,
    Event,
    Fault,
    FaultKind,
    NewRecord,
    Node,
    Position,
    Record,
    Role,
    Security,
    Settings,
    Status,
    Target,
    Topic,
    as_strings,
    parse,
    require_list,
    setting_flags,
)

# The cluster's own timeout error says what was missing, so the socket waits this much longer.
GRACE_SECONDS = 30
# The cluster closes the connection during a larger request, before its error can be read.
REQUEST_BYTES_MAX = 64 << 20
SHOWN_EVENTS_MAX = 100

running: list[Cluster] = []


class Cluster:
    """A cluster on free ports, which is ready when the constructor returns.

    It ends with `shutdown`, a `with` block or this process, and leaves no files. `settings` apply to every node.
    `timeout` is the default limit of each operation, in seconds. With `port`, the nodes listen on that port and the
    ports after it.
    """

    bootstrap: str
    """The value for `bootstrap.servers`."""
    brokers: list[str]
    """The same addresses as a list."""
    registry: str
    """The URL of the schema registry."""
    console: str
    """The URL of the web console."""
    security: Security
    folder: Path

    def __init__(
        self,
        nodes: int = 3,
        *,
        settings: Settings | None = None,
        port: int | None = None,
        tls: bool = False,
        sasl: bool = False,
        timeout: float = 30,
        binary: StrPath | None = None,
    ) -> None:
        self._binary, self._timeout, self._owner = binary, timeout, os.getpid()
        flags = [f"--owner={self._owner}", f"--nodes={nodes}", *setting_flags(settings)]
        flags += [flag for flag, wanted in (("--tls", tls), ("--sasl", sasl)) if wanted]
        flags += [f"--port={port}"] if port else []
        ready = self._launch(flags)
        self._control, self._token = urlsplit(ready["control"]), ready["token"]
        self.bootstrap, self.registry, self.console = ready["bootstrap"], ready["registry"], ready["console"]
        self.security, self.folder = parse(Security, ready["security"]), Path(ready["folder"])
        self.brokers = self.bootstrap.split(",")
        running.append(self)

    def __enter__(self) -> Cluster:
        return self

    def __exit__(self, kind: object, error: BaseException | None, traceback: TracebackType | None) -> None:
        try:
            if isinstance(error, Exception):
                print(f"Events of {self}:\n{self.format_events()}", file=sys.stderr)
        finally:
            self.shutdown()

    def __repr__(self) -> str:
        return f"<klamm.Cluster {self.bootstrap}>"

    def shutdown(self) -> None:
        """Ends the nodes and removes their files. Does nothing in a forked child."""
        if os.getpid() == self._owner and self in running:
            running.remove(self)
            stop(self._process)

    def status(self) -> Status:
        response = self._call("status")
        return Status(response["bootstrap"], [parse(Node, node) for node in response["nodes"]])

    def add_node(self, *, controller: bool = False) -> Node:
        return parse(Node, self._call("add-node", controller=controller))

    def heal(self, *, timeout: float | None = None) -> None:
        """Undoes all faults, and waits until every node is in sync."""
        self._call("heal", timeout)

    def events(self, *, after: int = 0) -> list[Event]:
        """The operations, faults, elections and warnings whose ids are above `after`."""
        return [parse(Event, event) for event in self._call("events", after=after)["events"]]

    def format_events(self, *, since_ms: int = 0) -> str:
        """The latest events as text. Never fails, because it explains other failures."""
        try:
            events = [event for event in self.events() if event.at_ms >= since_ms]
        except Error as error:
            return str(error)
        lines = [_format(event) for event in events[-SHOWN_EVENTS_MAX:]]
        if len(events) > len(lines):
            lines.insert(0, f"({len(events) - len(lines)} earlier events)")
        return "\n".join(lines) or "(no events)"

    def find(self, target: Target) -> Node:
        return self._act("find", target)

    def kill(self, target: Target) -> Node:
        """Sends SIGKILL. `start` undoes it."""
        return self._act("kill", target)

    def stop(self, target: Target) -> Node:
        """Stops a node cleanly. `start` undoes it."""
        return self._act("stop", target)

    def pause(self, target: Target) -> Node:
        """Freezes a node. `resume` undoes it."""
        return self._act("pause", target)

    def cut(self, target: Target) -> Node:
        """Stalls all connections of a node. `reconnect` undoes it."""
        return self._act("cut", target)

    def fill(self, target: Target) -> Node:
        """Makes a node find its disk full. `free` undoes it."""
        return self._act("fill", target)

    def slow(self, target: Target, *, delay: float = 0.6) -> Node:
        """Delays each of a node's disk syncs by `delay` seconds. The state stays `running`. `speed_up` undoes it."""
        return self._act("slow", target, delay_ms=round(delay * 1000))

    def start(self, node: int | Node) -> Node:
        return self._act("start", node)

    def resume(self, node: int | Node) -> Node:
        return self._act("resume", node)

    def reconnect(self, node: int | Node) -> Node:
        return self._act("reconnect", node)

    def free(self, node: int | Node) -> Node:
        return self._act("free", node)

    def speed_up(self, node: int | Node) -> Node:
        return self._act("speed-up", node)

    def slow_nodes(self) -> dict[int, float]:
        """The delay of each slow node in seconds, by the node's id."""
        return {slow["node"]: slow["delay_ms"] / 1000 for slow in self._call("slow-nodes")["nodes"]}

    def create_topic(
        self,
        topic: str,
        *,
        partitions: int | None = None,
        replication_factor: int | None = None,
        settings: Settings | None = None,
    ) -> Topic:
        request = {"partitions": partitions, "replication_factor": replication_factor, "settings": as_strings(settings)}
        return parse(Topic, self._call("create-topic", None, topic=topic, **request))

    def delete_topic(self, topic: str) -> None:
        """Deletes a topic for good, so that its name is free."""
        self._call("delete-topic", topic=topic)

    def empty_topic(self, topic: str) -> None:
        """Deletes all records of a topic. Offsets continue where they ended."""
        self._call("empty-topic", topic=topic)

    def write(
        self, topic: str, records: Iterable[str | bytes | NewRecord | Record], *, timeout: float | None = None
    ) -> list[Position]:
        """Writes records or plain values, and waits for their acknowledgements."""
        require_list("records", records)
        response = self._call("write", timeout, topic=topic, records=[encode_record(one) for one in records])
        return [parse(Position, record) for record in response["records"]]

    def read(
        self, topic: str, *, count: int | None = None, uncommitted: bool = False, timeout: float | None = None
    ) -> list[Record]:
        """The whole topic, by partition and offset. With `count`, first waits for at least that many records."""
        response = self._call("read", timeout, topic=topic, count=count, uncommitted=uncommitted)
        return [decode_record(record) for record in response["records"]]

    def wait_for_group(self, group: str, *, topics: Sequence[str] | None = None, timeout: float | None = None) -> None:
        """Waits until the group has committed every record that is readable now."""
        require_list("topics", topics)
        self._call("wait-for-group", timeout, group=group, topics=list(topics or ()))

    def wait_for_consumers(
        self, group: str, *, members: int = 1, topics: Sequence[str] | None = None, timeout: float | None = None
    ) -> int:
        """Waits until the group's members are fetching, and so receive every later record. Returns their number."""
        require_list("topics", topics)
        response = self._call("wait-for-consumers", timeout, group=group, members=members, topics=list(topics or ()))
        return int(response["members"])

    def rebalance(self, group: str, *, timeout: float | None = None) -> int:
        """Makes every member rejoin, and returns their number once each has been told."""
        return int(self._call("rebalance", timeout, group=group)["members"])

    def evict(self, group: str) -> int:
        """Removes all members at once, as if their sessions had expired, and returns their number."""
        return int(self._call("evict", group=group)["members"])

    def abort_transactions(self) -> list[str]:
        """Aborts all open transactions, and returns their transactional ids."""
        return list(self._call("abort-transactions")["transactional_ids"])

    def inject(
        self,
        kind: FaultKind,
        *,
        times: int = 1,
        api: str | None = None,
        error: str | None = None,
        delay: float | None = None,
        topic: str | None = None,
        partition: int | None = None,
        group: str | None = None,
        transactional_id: str | None = None,
        client_id: str | None = None,
    ) -> Fault:
        """Makes the next `times` matching requests fail, or wait for `delay` seconds."""
        match = {"topic": topic, "group": group, "transactional_id": transactional_id, "client_id": client_id}
        effect = {"kind": kind, "error": error, "delay_ms": None if delay is None else round(delay * 1000)}
        return parse(Fault, self._call("inject", None, times=times, api=api, partition=partition, **effect, **match))

    def wait_for_fault(self, fault: Fault, *, fired: int | None = None, timeout: float | None = None) -> Fault:
        """Waits until the fault has hit `fired` requests, by default all of its `times`."""
        return parse(Fault, self._call("wait-for-fault", timeout, id=fault.id, fired=fired))

    def faults(self) -> list[Fault]:
        return [parse(Fault, fault) for fault in self._call("faults")["faults"]]

    def clear_faults(self, fault: Fault | None = None) -> list[Fault]:
        """Removes one request fault or all of them, and returns the removed faults."""
        return [parse(Fault, one) for one in self._call("clear-faults", id=fault.id if fault else None)["faults"]]

    def check(
        self, command: Sequence[StrPath], *, input: str, output: str | None = None, **options: Unpack[CheckOptions]
    ) -> Report:
        """Runs `klamm.check` on this cluster. The topics must be missing or empty."""
        flags = [*topic_flags(input, output), f"--in={self.folder}"]
        return run_check(self._binary, flags, command, options)

    def _launch(self, flags: list[str]) -> Any:
        with tempfile.TemporaryFile() as stderr:
            self._process = spawn(self._binary, ["dev", "--temporary", *flags], stderr=stderr)
            assert self._process.stdout
            try:
                with self._process.stdout as stdout:
                    if line := stdout.readline():
                        return json.loads(line)
            except BaseException:
                stop(self._process)
                raise
            status = self._process.wait()
            stderr.seek(0)
            cause = stderr.read().decode(errors="replace").strip() or f"exit status {status}"
            raise Error("not-started", f"the cluster did not start: {cause}")

    def _act(self, operation: str, target: Target, **fields: object) -> Node:
        if isinstance(target, Node):
            target = target.node
        request = target.request if isinstance(target, Role) else {"node": target}
        return parse(Node, self._call(operation, None, **request, **fields))

    def _call(self, operation: str, timeout: float | None = None, /, **fields: object) -> Any:
        # The port of an ended cluster may belong to another program by now.
        if self not in running:
            raise Error("unreachable", f"{operation}: the cluster has been shut down")
        timeout = self._timeout if timeout is None else timeout
        request = {name: value for name, value in fields.items() if value is not None}
        body = json.dumps({**request, "timeout_ms": round(timeout * 1000)})
        if len(body) > REQUEST_BYTES_MAX:
            raise Error("invalid", f"{operation}: the request is larger than 64 MiB")
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": "application/json"}
        try:
            # Unlike urllib, http.client ignores the environment's proxies.
            connection = http.client.HTTPConnection(self._control.netloc, timeout=timeout + GRACE_SECONDS)
            with closing(connection):
                connection.request("POST", f"{self._control.path}/{operation}", body, headers)
                response = connection.getresponse()
                result = json.load(response)
        except (OSError, http.client.HTTPException, ValueError) as error:
            raise Error("unreachable", f"{operation}: the cluster does not respond: {error}") from error
        if response.status != 200:
            raise Error(result["error"], result["message"])
        return result


@atexit.register
def _shut_down_all() -> None:
    """The clusters would end by themselves, but only after this process."""
    for cluster in list(running):
        cluster.shutdown()


def _format(event: Event) -> str:
    time = datetime.fromtimestamp(event.at_ms / 1000).time().isoformat("milliseconds")
    return f"{time} {event.kind:6} {event.text}"
