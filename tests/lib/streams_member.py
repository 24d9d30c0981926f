"""A member of a streams group that processes nothing, for tests without Java. It leaves the group on SIGTERM.

    streams_member.py BOOTSTRAP GROUP SOURCE_TOPIC [NAME]

The topology counts words: subtopology 0 repartitions the source topic, and subtopology 1 has a changelog. Subtopology 0
also has the source topic as its changelog, as a table does. Each name is one process with one thread.
"""

import signal
import socket
import struct
import sys
import threading
from collections.abc import Sequence
from io import BytesIO

FIND_COORDINATOR, HEARTBEAT = (10, 3), (88, 0)
COORDINATOR_ERRORS = (14, 15, 16)
RETRY_SECONDS = 0.05
NULL = NO_TAGS = b"\0"
NULL_STRUCT, EMPTY = b"\xff", b"\1"


def text(value: str) -> bytes:
    assert len(value) < 127, "lengths must fit into one byte"
    return bytes([len(value) + 1]) + value.encode()


def array(items: Sequence[bytes]) -> bytes:
    return bytes([len(items) + 1]) + b"".join(items)


def take(data: BytesIO, layout: str) -> int:
    return int(struct.unpack(">" + layout, data.read(struct.calcsize(layout)))[0])


def take_length(data: BytesIO) -> int:
    """Returns -1 for null."""
    value = shift = 0
    while (byte := take(data, "B")) >= 128:
        value, shift = value | (byte & 127) << shift, shift + 7
    return (value | byte << shift) - 1


def take_text(data: BytesIO) -> str:
    return data.read(max(take_length(data), 0)).decode()


def take_tasks(data: BytesIO) -> bytes:
    """Returns a list of tasks as it is encoded, which is the same in requests."""
    start = data.tell()
    for _ in range(take_length(data)):
        take_text(data)
        data.read(4 * take_length(data) + len(NO_TAGS))
    return data.getvalue()[start : data.tell()]


def call(address: tuple[str, int], api: tuple[int, int], client: str, body: bytes) -> BytesIO:
    """Returns the response from its error code on."""
    request = struct.pack(">hhih", *api, 7, len(client)) + client.encode() + NO_TAGS + body + NO_TAGS
    with socket.create_connection(address, timeout=30) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        response = stream.read(struct.unpack(">i", stream.read(4))[0])
    # The correlation id, the header's tags and the throttle time.
    return BytesIO(response[9:])


def topology(group: str, source: str) -> bytes:
    def internal(name: str, policy: str) -> bytes:
        settings = array([text("cleanup.policy") + text(policy) + NO_TAGS])
        return array([text(name) + struct.pack(">ih", 0, -1) + settings + NO_TAGS])

    words, counts = f"{group}-words-repartition", f"{group}-counts-changelog"
    # The id, sources, patterns, changelogs, repartition sinks, repartition sources and copartition groups.
    parts = [
        [text("0"), array([text(source)]), EMPTY, internal(source, "compact"), array([text(words)]), EMPTY, EMPTY],
        [text("1"), EMPTY, EMPTY, internal(counts, "compact"), EMPTY, internal(words, "delete"), EMPTY],
    ]
    return b"\1" + struct.pack(">i", 0) + array([b"".join(part) + NO_TAGS for part in parts]) + NO_TAGS


class Member:
    def __init__(self, bootstrap: str, group: str, source: str, name: str = "a") -> None:
        host, port = bootstrap.split(",", maxsplit=1)[0].rsplit(":", 1)
        self.bootstrap, self.group, self.source, self.name = (host, int(port)), group, source, name
        self.epoch, self.tasks = 0, EMPTY * 3

    def coordinator(self) -> tuple[str, int] | None:
        response = call(self.bootstrap, FIND_COORDINATOR, self.name, text(self.group) + b"\0")
        if take(response, "h"):
            return None
        take_text(response)
        take(response, "i")
        return take_text(response), take(response, "i")

    def request(self) -> bytes:
        return b"".join(
            [
                text(self.group) + text(f"member-{self.name}") + struct.pack(">ii", self.epoch, -1),
                NULL + NULL + struct.pack(">i", 60_000),
                topology(self.group, self.source) if self.epoch == 0 else NULL_STRUCT,
                self.tasks + text(f"process-{self.name}"),
                # The endpoint, the tags, two lists of offsets, and the request to shut down.
                NULL_STRUCT + NULL * 3 + b"\0",
            ]
        )

    def heartbeat(self) -> float:
        """Returns the seconds until the next heartbeat."""
        coordinator = self.coordinator()
        if coordinator is None:
            return RETRY_SECONDS
        response = call(coordinator, HEARTBEAT, f"client-{self.name}", self.request())
        error, message = take(response, "h"), take_text(response)
        if error in COORDINATOR_ERRORS:
            return RETRY_SECONDS
        assert error == 0, f"the heartbeat got error {error}: {message}"
        take_text(response)
        self.epoch, interval_ms = take(response, "i"), take(response, "i")
        response.read(8)
        for _ in range(take_length(response)):
            take(response, "b")
            take_text(response)
            response.read(len(NO_TAGS))
        tasks = b"".join(take_tasks(response) for _ in range(3))
        if tasks != NULL * 3:
            self.tasks = tasks
        return min(interval_ms / 1000, 0.2)


def main() -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    member = Member(*sys.argv[1:])
    while not stopping.wait(member.heartbeat()):
        pass
    member.epoch = -1
    member.heartbeat()


if __name__ == "__main__":
    main()
