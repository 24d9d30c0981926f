"""A minimal implementation of Kafka's protocol, for what client libraries don't offer: reading batches as they are
stored, reading the ends of leader epochs, and sending a batch twice."""
import socket
import struct
from typing import NamedTuple

# API keys and versions: in each case the last version without compact encodings.
PRODUCE, FETCH, LIST_OFFSETS, END_OF_EPOCH = (0, 8), (1, 11), (2, 4), (23, 3)
ELECT_LEADERS, API_VERSIONS = (43, 1), (18, 3)
CODECS = {0: "none", 1: "gzip", 2: "snappy", 3: "lz4", 4: "zstd"}
HEADER = struct.Struct(">qiibIhiqqqhii")


class Batch(NamedTuple):
    """The header of a record batch. The checksum covers all that producers send: records, timestamps, producer, codec."""

    base_offset: int
    length: int
    leader_epoch: int
    magic: int
    crc: int
    attributes: int
    last_offset_delta: int
    base_timestamp: int
    max_timestamp: int
    producer_id: int
    producer_epoch: int
    base_sequence: int
    count: int
    data: bytes

    @property
    def last_offset(self):
        return self.base_offset + self.last_offset_delta

    @property
    def codec(self):
        return CODECS[self.attributes & 7]


def batches(data):
    """The whole batches at the beginning of some bytes. An incomplete one at the end is ignored."""
    found, at = [], 0
    while at + HEADER.size <= len(data):
        head = HEADER.unpack_from(data, at)
        end = at + 12 + head[1]
        if end > len(data):
            break
        found.append(Batch(*head, data[at:end]))
        at = end
    return found


def plain_records(batch):
    """The offset, key and value of each record of an uncompressed batch."""
    assert batch.codec == "none", batch.codec
    reader, found = Reader(batch.data[HEADER.size :]), []
    for _ in range(batch.count):
        end = reader.varint() + reader.at
        reader.take("b")
        reader.varint()
        offset = batch.base_offset + reader.varint()
        found.append((offset, reader.field(), reader.field()))
        reader.at = end
    return found


def text(value):
    return struct.pack(">h", len(value)) + value.encode()


class Reader:
    """Parses a response from front to back."""

    def __init__(self, data):
        self.data, self.at = data, 0

    def take(self, layout):
        values = struct.unpack_from(">" + layout, self.data, self.at)
        self.at += struct.calcsize(">" + layout)
        return values if len(values) > 1 else values[0]

    def bytes(self, length):
        self.at += max(length, 0)
        return self.data[self.at - max(length, 0) : self.at]


    def varint(self):
        value = shift = 0
        while True:
            byte = self.take("B")
            value |= (byte & 127) << shift
            shift += 7
            if byte < 128:
                return (value >> 1) ^ -(value & 1)

    def field(self):
        """A key or a value: its length and its bytes, or None."""
        length = self.varint()
        return None if length < 0 else self.bytes(length)


class Connection:
    """One connection to one broker."""

    def __init__(self, address):
        host, port = address.rsplit(":", 1)
        self.stream = socket.create_connection((host, int(port)), timeout=30)
        # Only a client with the software name "klamm" sees every record of __consumer_offsets.
        self.call(API_VERSIONS, b"\x00\x06klamm\x021\x00")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stream.close()

    def call(self, api, body):
        request = struct.pack(">hhi", *api, 7) + text("upgrade") + body
        self.stream.sendall(struct.pack(">i", len(request)) + request)
        (length,) = struct.unpack(">i", self.receive(4))
        answer = Reader(self.receive(length))
        assert answer.take("i") == 7
        return answer

    def receive(self, length):
        data = b""
        while len(data) < length:
            part = self.stream.recv(length - len(data))
            assert part, "the broker has closed the connection"
            data += part
        return data

    def elect_preferred_leaders(self):
        _, error = self.call(ELECT_LEADERS, struct.pack(">bii", 0, -1, 30_000)).take("ih")
        assert error == 0, f"the election was answered with error {error}"

    def fetch(self, topic, partition, offset):
        """The log start offset, the high watermark, and the batches from an offset on."""
        one = struct.pack(">iiqqi", partition, -1, offset, -1, 1 << 20)
        body = struct.pack(">iiiibii", -1, 0, 0, 1 << 20, 0, 0, -1) + struct.pack(">i", 1) + text(topic) + struct.pack(">i", 1) + one
        answer = self.call(FETCH, body + struct.pack(">i", 0) + text(""))
        _, error, _, _ = answer.take("ihii")
        assert error == 0, f"fetching was answered with error {error}"
        answer.bytes(answer.take("h"))
        _, _, error, high_watermark, _, log_start, aborted = answer.take("iihqqqi")
        assert error == 0, f"fetching {topic}/{partition} from {offset} was answered with error {error}"
        answer.bytes(16 * aborted)
        _, length = answer.take("ii")
        return log_start, high_watermark, batches(answer.bytes(length))

    def log(self, topic, partition):
        """The log start offset, the high watermark, and all batches in between."""
        start, end, found = self.fetch(topic, partition, self.start(topic, partition))
        while found and found[-1].last_offset + 1 < end:
            more = self.fetch(topic, partition, found[-1].last_offset + 1)[2]
            assert more, f"{topic}/{partition} has nothing after {found[-1].last_offset}, but ends at {end}"
            found += more
        return start, end, found

    def start(self, topic, partition):
        """The earliest offset, from ListOffsets."""
        one = struct.pack(">iiq", partition, -1, -2)
        answer = self.call(LIST_OFFSETS, struct.pack(">ibi", -1, 0, 1) + text(topic) + struct.pack(">i", 1) + one)
        answer.take("ii")
        answer.bytes(answer.take("h"))
        _, _, error, _, offset, _ = answer.take("iihqqi")
        assert error == 0, f"the start of {topic}/{partition} was answered with error {error}"
        return offset

    def end_of_epoch(self, topic, partition, epoch):
        """The highest epoch up to the requested one, and its end offset."""
        one = struct.pack(">iii", partition, -1, epoch)
        answer = self.call(END_OF_EPOCH, struct.pack(">ii", -2, 1) + text(topic) + struct.pack(">i", 1) + one)
        answer.take("ii")
        answer.bytes(answer.take("h"))
        _, error, _, found, end = answer.take("ihiiq")
        assert error == 0, f"epoch {epoch} of {topic}/{partition} was answered with error {error}"
        return found, end

    def produce(self, topic, partition, data):
        """Sends bytes as a batch with acks=all; returns the error and the offset of the response."""
        one = struct.pack(">ii", partition, len(data)) + data
        body = struct.pack(">hhii", -1, -1, 10_000, 1) + text(topic) + struct.pack(">i", 1) + one
        answer = self.call(PRODUCE, body)
        answer.take("i")
        answer.bytes(answer.take("h"))
        _, _, error, offset = answer.take("iihq")
        return error, offset
