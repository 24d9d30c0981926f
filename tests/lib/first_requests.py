"""A client's first request for a group or a transaction, without the retries that would hide a refusal.

Each function of REQUESTS finds the coordinator through the given broker, sends it one request, and returns the first
error code, or 0.
"""

import socket
import struct
from collections.abc import Callable

Address = tuple[str, int]
GROUP, TRANSACTION = 0, 1
FIND_COORDINATOR, JOIN_GROUP, INIT_PRODUCER_ID, ADD_OFFSETS_TO_TXN, SHARE_GROUP_HEARTBEAT = 10, 11, 22, 25, 76
TIMEOUT_MS = 30_000


def string(text: str) -> bytes:
    return struct.pack(">h", len(text)) + text.encode()


def compact_string(text: str) -> bytes:
    return bytes([len(text) + 1]) + text.encode()


def ask(address: Address, api: int, version: int, body: bytes) -> bytes:
    """Returns the response from after its correlation id."""
    request = struct.pack(">hhi", api, version, 1) + string("first") + body
    with socket.create_connection(address, TIMEOUT_MS / 1000) as connection, connection.makefile("rb") as stream:
        connection.sendall(struct.pack(">i", len(request)) + request)
        (size,) = struct.unpack(">i", stream.read(4))
        return stream.read(size)[4:]


def short_at(response: bytes, position: int) -> int:
    return int.from_bytes(response[position : position + 2], signed=True)


def at_coordinator(broker: Address, key_type: int, key: str, send: Callable[[Address], int]) -> int:
    found = ask(broker, FIND_COORDINATOR, 1, string(key) + bytes([key_type]))
    if error := short_at(found, 4):
        return error
    # The throttle time, the error code, the error message and the node id come before the host.
    host = 8 + max(short_at(found, 6), 0) + 4
    (port,) = struct.unpack(">i", found[-4:])
    return send((found[host + 2 : -4].decode(), port))


def join_group(broker: Address) -> int:
    protocols = struct.pack(">i", 1) + string("none") + struct.pack(">i", 0)
    body = string("first") + struct.pack(">i", TIMEOUT_MS) + string("") + string("test") + protocols
    return at_coordinator(broker, GROUP, "first", lambda address: short_at(ask(address, JOIN_GROUP, 0, body), 0))


def join_share_group(broker: Address) -> int:
    # The header's tagged fields, the group and member, epoch 0, no rack, one topic, and the body's tagged fields.
    member = compact_string("queue") + compact_string("member") + struct.pack(">i", 0)
    body = b"\0" + member + b"\0\x02" + compact_string("orders") + b"\0"

    def send(address: Address) -> int:
        return short_at(ask(address, SHARE_GROUP_HEARTBEAT, 1, body), 5)

    return at_coordinator(broker, GROUP, "queue", send)


def begin_transaction(broker: Address) -> int:
    """Also adds a group's offsets, which needs the second internal topic."""

    def send(address: Address) -> int:
        response = ask(address, INIT_PRODUCER_ID, 0, string("first") + struct.pack(">i", TIMEOUT_MS))
        body = string("first") + response[6:16] + string("first")
        return short_at(response, 4) or short_at(ask(address, ADD_OFFSETS_TO_TXN, 0, body), 4)

    return at_coordinator(broker, TRANSACTION, "first", send)


REQUESTS = {"group": join_group, "share group": join_share_group, "transaction": begin_transaction}
