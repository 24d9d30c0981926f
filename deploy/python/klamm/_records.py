"""Converts records to and from the JSON of the control interface."""

import base64
from collections.abc import Mapping
from typing import Any

from ._types import NewRecord, Record, parse


def encode_record(record: str | bytes | NewRecord | Record) -> dict[str, object]:
    if not isinstance(record, NewRecord | Record):
        return {"value": _encode(record, "a record that is no klamm.NewRecord")}
    headers = record.headers.items() if isinstance(record.headers, Mapping) else record.headers or ()
    return {
        "key": _encode(record.key, "a key"),
        "value": _encode(record.value, "a value"),
        "headers": [_encode_header(header) for header in headers],
        "partition": record.partition,
    }


def decode_record(record: Mapping[str, Any]) -> Record:
    headers = [(header["name"], _decode(header["value"])) for header in record["headers"]]
    return parse(
        Record, {**record, "key": _decode(record["key"]), "value": _decode(record["value"]), "headers": headers}
    )


def _encode_header(header: object) -> dict[str, object]:
    match header:
        case (str(name), value):
            return {"name": name, "value": _encode(value, f"the header {name}")}
    raise TypeError("headers must be a dictionary, or a list of pairs of a name and a value")


def _encode(data: object, role: str) -> str | None:
    if isinstance(data, str | bytes | bytearray | memoryview):
        return base64.b64encode(data.encode() if isinstance(data, str) else data).decode()
    if data is not None:
        raise TypeError(f"{role} must be str, bytes or None, not {type(data).__name__}")
    return None


def _decode(text: str | None) -> bytes | None:
    return None if text is None else base64.b64decode(text)
