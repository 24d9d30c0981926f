"""Kafka's wire format. Client libraries hide which broker answers, and back off too long for hundreds of elections.

A layout has one letter per field: b, h, i and q are integers, s a string, y bytes, u a UUID, and [...] an array.
Flexible versions use S for a string, {...} for an array, and T for tagged fields.
"""

import socket
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import cache, lru_cache, reduce
from io import BytesIO
from struct import calcsize, pack, unpack, unpack_from
from typing import Any, NamedTuple

HEADER_BYTES = 61
TRANSACTIONAL, CONTROL = 0x10, 0x20
RESPONSE_SECONDS = 30


class Api(NamedTuple):
    key: int
    version: int
    request: str
    response: str


PRODUCE = Api(0, 3, "shi[s[iy]]", "[s[ihqq]]")
FETCH = Api(1, 5, "iiiib[s[iqqi]]", "i[s[ihqqq[qq]y]]")
LIST_OFFSETS = Api(2, 1, "i[s[iq]]", "[s[ihqq]]")
METADATA = Api(3, 1, "i", "[isis]i[hsb[hii[i][i]]]")
OFFSET_COMMIT = Api(8, 2, "sisq[s[iqs]]", "[s[ih]]")
OFFSET_FETCH = Api(9, 1, "s[s[i]]", "[s[iqsh]]")
FIND_COORDINATOR = Api(10, 1, "sb", "ihsi")
CREATE_TOPICS = Api(19, 2, "[sih[i[i]][ss]]ib", "i[shs]")
DELETE_RECORDS = Api(21, 0, "[s[iq]]i", "i[s[iqh]]")
INIT_PRODUCER_ID = Api(22, 0, "si", "ihqh")
EPOCH_END = Api(23, 2, "[s[iii]]", "i[s[hiiq]]")
ADD_PARTITIONS = Api(24, 0, "sqh[s[i]]", "i[s[ih]]")
END_TRANSACTION = Api(26, 0, "sqhb", "ih")
ELECT_LEADERS = Api(43, 0, "[s[i]]i", "i")
REASSIGN = Api(45, 0, "Ti{S{i{i}T}T}T", "Tih")
DESCRIBE_QUORUM = Api(55, 0, "T{S{iT}T}T", "Th{S{ihiiq{iqT}{iqT}T}T}")
DESCRIBE_TRANSACTIONS = Api(65, 0, "T{S}T", "Ti{hSSiqqh{S{i}T}T}")
SHARE_OFFSETS = Api(90, 0, "T{S{S{i}T}T}T", "Ti{S{Su{iqihST}T}hST}")


def varint(number: int) -> bytes:
    return bytes([number]) if number < 128 else bytes([number & 127 | 128]) + varint(number >> 7)


def read_varint(source: BytesIO) -> int:
    byte = source.read(1)[0]
    return byte if byte < 128 else byte & 127 | read_varint(source) << 7


def read_signed(source: BytesIO) -> int:
    number = read_varint(source)
    return number >> 1 ^ -(number & 1)


@cache
def fields(layout: str) -> list[str]:
    found, depth = [], 0
    for letter in layout:
        if not depth:
            found.append("")
        found[-1] += letter
        depth += (letter in "[{") - (letter in "]}")
    return found


def encode(layout: str, values: Any) -> bytes:
    rest = iter(values if isinstance(values, tuple) else [values])
    return b"".join(b"\0" if field == "T" else encode_field(field, next(rest)) for field in fields(layout))


def encode_field(field: str, value: Any) -> bytes:
    match field[0]:
        case "s":
            return pack(">h", -1) if value is None else pack(">h", len(value)) + value.encode()
        case "S":
            return varint(len(value) + 1) + value.encode()
        case "y":
            return pack(">i", len(value)) + value
        case "[" | "{":
            count = pack(">i", len(value)) if field[0] == "[" else varint(len(value) + 1)
            return count + b"".join(encode(field[1:-1], item) for item in value)
    return pack(f">{field}", value)


def decode(layout: str, source: BytesIO) -> Any:
    values = []
    for field in fields(layout):
        if field != "T":
            values.append(decode_field(field, source))
            continue
        for _ in range(read_varint(source)):
            read_varint(source)
            source.read(read_varint(source))
    return values


def decode_field(field: str, source: BytesIO) -> Any:
    kind = field[0]
    if kind in "bhiq":
        return unpack(f">{kind}", source.read(calcsize(kind)))[0]
    if kind == "u":
        return source.read(16)
    size = max(0, read_varint(source) - 1 if kind in "S{" else decode_field("h" if kind == "s" else "i", source))
    if kind in "[{":
        return [(decode_field if len(field) == 3 else decode)(field[1:-1], source) for _ in range(size)]
    return source.read(size) if kind == "y" else source.read(size).decode()


def call(port: int, api: Api, *values: Any) -> Any:
    request = pack(">hhih", api.key, api.version, 1, 0) + encode(api.request, values)
    with socket.create_connection(("127.0.0.1", port), RESPONSE_SECONDS) as link, link.makefile("rb") as stream:
        link.sendall(pack(">i", len(request)) + request)
        size = int.from_bytes(stream.read(4))
        response = stream.read(size)
    if not size or len(response) < size:
        raise ConnectionError("the broker closed the connection")
    return decode(api.response, BytesIO(response[4:]))


CRC_TABLE = [reduce(lambda crc, _: crc >> 1 ^ 0x82F63B78 * (crc & 1), range(8), byte) for byte in range(256)]


@lru_cache(20_000)
def crc32c(content: bytes) -> int:
    crc = 0xFFFFFFFF
    for byte in content:
        crc = CRC_TABLE[(crc ^ byte) & 255] ^ crc >> 8
    return crc ^ 0xFFFFFFFF


class Record(NamedTuple):
    timestamp: int
    key: bytes
    value: bytes | None


@dataclass
class Producer:
    """Every partition gets the same number of records, so one sequence serves them all."""

    transactional_id: str | None
    id: int
    epoch: int
    sequence: int = 0

    def batch(self, records: Sequence[Record]) -> bytes:
        def sized(content: bytes | None) -> bytes:
            return b"\1" if content is None else varint(2 * len(content)) + content

        first, count = records[0].timestamp, len(records)
        body = pack(">hiqq", TRANSACTIONAL if self.transactional_id else 0, count - 1, first, records[-1].timestamp)
        body += pack(">qhii", self.id, self.epoch, self.sequence, count)
        for delta, (timestamp, key, value) in enumerate(records):
            deltas = varint(2 * (timestamp - first)) + varint(2 * delta)
            body += sized(b"\0" + deltas + sized(key) + sized(value) + b"\0")
        return pack(">qiibI", 0, len(body) + 9, -1, 2, crc32c(body)) + body


class Batch(NamedTuple):
    place: range
    offsets: range
    epoch: int
    attributes: int
    producer: int
    records: dict[int, Record]


class CorruptBatch(Exception):
    pass


def batches(content: bytes) -> Iterator[Batch]:
    """Ignores an incomplete batch or zeros at the end."""
    at, used = 0, len(content.rstrip(b"\0"))
    while at < used and at + HEADER_BYTES <= len(content):
        base, size, epoch, magic, crc, attributes, last, _, _, producer = unpack_from(">qiibIhiqqq", content, at)
        end = at + 12 + size
        if end > len(content):
            return
        body = content[at + 21 : end]
        if magic != 2 or end < at + HEADER_BYTES or crc32c(body) != crc:
            raise CorruptBatch(f"at byte {at}")
        yield Batch(range(at, end), range(base, base + last + 1), epoch, attributes, producer, records_in(base, body))
        at = end


@lru_cache(20_000)
def records_in(base: int, body: bytes) -> dict[int, Record]:
    source, records = BytesIO(body), {}
    _, _, first, *_, count = decode("hiqqqhii", source)
    for _ in range(count):
        record = BytesIO(source.read(read_signed(source))[1:])
        timestamp = first + read_signed(record)
        offset = base + read_signed(record)
        key = record.read(max(0, read_signed(record)))
        size = read_signed(record)
        records[offset] = Record(timestamp, key, None if size < 0 else record.read(size))
    return records
