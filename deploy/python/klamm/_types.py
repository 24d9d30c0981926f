"""The values that a cluster takes and returns."""

import json
import os
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field, fields
from enum import Enum
from typing import Any, Literal

Setting = str | int | float | bool | os.PathLike[str]
Settings = Mapping[str, Setting | Sequence[Setting]]
Data = str | bytes | None
FaultKind = Literal[
    "lose-ack", "lose-write", "delay", "fail-commit", "fence-transaction", "time-out-transaction", "fail-request"
]


class Error(Exception):
    """An operation has failed.

    `code` is an error of the control interface (`invalid`, `not-found`, `refused` or `timeout`), `not-started` if a
    cluster could not start or a check could not finish, or `unreachable` if the cluster has ended.
    """

    def __init__(self, code: str, message: str) -> None:
        super().__init__(code, message)
        self.code = code

    def __str__(self) -> str:
        return str(self.args[1])


@dataclass(frozen=True)
class Security:
    """How clients connect. Fields that do not apply are None."""

    protocol: Literal["PLAINTEXT", "SSL", "SASL_PLAINTEXT", "SASL_SSL"]
    ca_file: str | None = None
    mechanism: str | None = None
    username: str | None = None
    password: str | None = field(default=None, repr=False)
    properties_file: str | None = None


@dataclass(frozen=True)
class Node:
    """A node at one moment: its id, state, addresses and log file."""

    node: int
    state: str
    kafka: str
    http: str
    log: str


@dataclass(frozen=True)
class Status:
    """The current nodes, including added ones."""

    bootstrap: str
    nodes: list[Node]


@dataclass(frozen=True)
class Topic:
    topic: str
    partitions: int
    replication_factor: int


@dataclass(frozen=True, kw_only=True)
class NewRecord:
    """A record to write. Strings are encoded as UTF-8."""

    key: str | bytes | None = None
    value: str | bytes | None = None
    headers: Mapping[str, Data] | Sequence[tuple[str, Data]] = ()
    partition: int | None = None


@dataclass(frozen=True)
class Position:
    partition: int
    offset: int


@dataclass(frozen=True)
class Record:
    partition: int
    offset: int
    timestamp_ms: int
    key: bytes | None
    value: bytes | None
    headers: list[tuple[str, bytes | None]]


@dataclass(frozen=True)
class Fault:
    """A request fault at one moment. It has hit `fired` requests, and ends after `times`."""

    id: int
    kind: FaultKind
    times: int
    fired: int


@dataclass(frozen=True)
class Event:
    id: int
    at_ms: int
    kind: str
    text: str


@dataclass(frozen=True)
class Role:
    """Names whichever node has a role when the operation runs."""

    request: Mapping[str, object]


Target = int | Node | Role


def leader(topic: str, partition: int = 0) -> Target:
    """The leader of a partition."""
    return Role({"topic": topic, "partition": partition})


def coordinator(group: str) -> Target:
    """The coordinator of a group."""
    return Role({"group": group})


def transaction_coordinator(transactional_id: str) -> Target:
    """The coordinator of a producer's transactions."""
    return Role({"transactional_id": transactional_id})


def controller() -> Target:
    """The active controller."""
    return Role({"controller": True})


def parse[T](kind: type[T], response: Mapping[str, Any]) -> T:
    """Builds a dataclass from a response, which may have more fields."""
    names = {one.name for one in fields(kind)}  # type: ignore[arg-type]
    return kind(**{name: value for name, value in response.items() if name in names})


def as_strings(settings: Settings | None) -> dict[str, str]:
    """A list is sent as JSON, because only the cluster knows the separator of each setting."""
    if not isinstance(settings or {}, Mapping):
        raise TypeError("settings must be a dictionary")
    strings = {}
    for key, value in (settings or {}).items():
        if isinstance(value, list | tuple | set | frozenset):
            strings[key] = json.dumps([_as_string(key, item) for item in value])
        else:
            strings[key] = _as_string(key, value)
    return strings


def _as_string(key: str, value: object) -> str:
    if isinstance(value, Enum):
        value = value.value
    if value is None or (isinstance(value, Iterable) and not isinstance(value, str)):
        raise TypeError(f"{key} must be a string, a number, a boolean or a list of these, not {type(value).__name__}")
    if isinstance(value, float) and value.is_integer():
        return str(int(value))
    return str(value).lower() if isinstance(value, bool) else str(value)


def setting_flags(settings: Settings | None) -> list[str]:
    return [f"--set={key}={value}" for key, value in as_strings(settings).items()]


def require_list(name: str, value: object) -> None:
    """Strings and dictionaries are iterable too, so they would silently count as lists of characters or keys."""
    if isinstance(value, str | bytes | bytearray | Mapping):
        raise TypeError(f"{name} must be a list, not {type(value).__name__}")
