"""An HTTP proxy in front of the S3 server, which records requests and injects faults.

with S3Proxy(server.port) as proxy:
    with proxy.fault(status=503, method="PUT", key=r"\\.data$") as fault:
        until("an upload fails", lambda: fault.hits)
"""

import http.client
import math
import re
import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Any, Self

from harness import TIMEOUT

CHUNK_BYTES = 1 << 20
UPLOAD_CHUNK_BYTES = 64 << 10
CODES = {403: "AccessDenied", 404: "NoSuchKey", 500: "InternalError", 503: "SlowDown"}


@dataclass
class Request:
    method: str
    """PUT, GET, LIST or DELETE."""
    key: str
    """The path, which begins with the bucket; for LIST, also the query."""
    size: int = 0
    """The bytes of the object that have passed so far."""


@dataclass(eq=False)
class Fault:
    """What happens to the requests with this method whose key matches the pattern."""

    method: str | None = None
    key: str = ""
    delay: float = 0
    """Seconds before the request is passed on."""
    hang: bool = False
    """The request waits until the fault ends, and is then passed on, even if its sender has given up."""
    status: int | None = None
    """The request is refused with this status and S3's usual code, such as NoSuchKey for 404."""
    lose_response: bool = False
    """The server performs the request, but the connection is closed instead of an answer."""
    cut_body: bool = False
    """The connection is closed halfway through the response's body."""
    flip_bit: bool = False
    """One bit in the middle of the response's body is wrong."""
    times: int | None = None
    """Only this many requests are affected."""
    every: int = 1
    """Only one in this many matching requests is affected."""
    matches: int = 0
    hits: int = 0
    ended: threading.Event = field(default_factory=threading.Event)

    def applies_to(self, request: Request) -> bool:
        is_spent = self.times is not None and self.hits >= self.times
        if is_spent or self.method not in (None, request.method) or not re.search(self.key, request.key):
            return False
        self.matches += 1
        return self.matches % self.every == 0


class S3Proxy(ThreadingHTTPServer):
    """Runs for the length of a `with` block. Of several faults that apply to a request, the newest wins."""

    request_queue_size = 1024

    def __init__(self, server_port: int) -> None:
        super().__init__(("127.0.0.1", 0), Relay)
        self.upstream_port = server_port
        self.port: int = self.server_address[1]
        self.requests: list[Request] = []
        self.upload_bytes_per_second = math.inf
        """The bandwidth that all connections share."""
        self.uploaded_bytes = 0
        self._link_free_at = 0.0
        self._faults: list[Fault] = []
        self._lock = threading.Lock()

    def __enter__(self) -> Self:
        threading.Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
        return self

    def __exit__(self, *_: object) -> None:
        self.shutdown()
        self.server_close()

    @contextmanager
    def fault(self, **properties: Any) -> Iterator[Fault]:
        """Injects a `Fault` for the length of a `with` block."""
        fault = Fault(**properties)
        with self._lock:
            self._faults.insert(0, fault)
        try:
            yield fault
        finally:
            with self._lock:
                self._faults.remove(fault)
            fault.ended.set()

    def seen(self, method: str | None = None, key: str = "") -> list[Request]:
        """The requests so far with this method whose key matches the pattern."""
        return list(filter(Fault(method, key).applies_to, self.requests[:]))

    def wait_for_link(self, size: int) -> None:
        with self._lock:
            now = time.monotonic()
            self.uploaded_bytes += size
            self._link_free_at = passed_at = max(self._link_free_at, now) + size / self.upload_bytes_per_second
        time.sleep(passed_at - now)

    def admit(self, request: Request) -> Fault:
        with self._lock:
            self.requests.append(request)
            fault = next((fault for fault in self._faults if fault.applies_to(request)), Fault())
            fault.hits += 1
            return fault


class Relay(BaseHTTPRequestHandler):
    """One client connection. The headers pass unchanged, so the signature stays valid."""

    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: S3Proxy

    def handle(self) -> None:
        self.upstream = http.client.HTTPConnection("127.0.0.1", self.server.upstream_port, timeout=TIMEOUT)
        # Killed nodes and cancelled requests break connections all the time.
        with suppress(OSError, http.client.HTTPException):
            super().handle()
        self.upstream.close()

    def log_message(self, *_: Any) -> None:
        pass

    def relay(self) -> None:
        length = int(self.headers.get("Content-Length", 0))
        body = self.receive(length)
        request = Request("LIST" if "list-type=" in self.path else self.command, self.path, length)
        fault = self.server.admit(request)
        time.sleep(fault.delay)
        if fault.hang:
            fault.ended.wait()
        if fault.status:
            code = CODES.get(fault.status, "InvalidRequest")
            self.answer(fault.status, [], f"<Error><Code>{code}</Code></Error>".encode())
            return
        response = self.forward(body)
        if fault.lose_response:
            raise ConnectionAbortedError
        if fault.cut_body or fault.flip_bit or response.length is None:
            self.answer(response.status, response.getheaders(), response.read(), fault)
            return
        self.begin(response.status, response.getheaders(), response.length)
        while chunk := response.read(CHUNK_BYTES):
            request.size += len(chunk)
            self.wfile.write(chunk)

    def receive(self, length: int) -> bytes:
        body = bytearray()
        while len(body) < length:
            chunk = self.rfile.read(min(length - len(body), UPLOAD_CHUNK_BYTES))
            if not chunk:
                raise ConnectionAbortedError
            self.server.wait_for_link(len(chunk))
            body += chunk
        return bytes(body)

    def forward(self, body: bytes) -> http.client.HTTPResponse:
        if self.upstream.sock and is_closed(self.upstream.sock):
            self.upstream.close()
        self.upstream.request(self.command, self.path, body, dict(self.headers))
        return self.upstream.getresponse()

    def begin(self, status: int, headers: list[tuple[str, str]], length: int) -> None:
        self.send_response_only(status)
        for name, value in headers:
            if name.lower() not in ("content-length", "transfer-encoding", "connection"):
                self.send_header(name, value)
        self.send_header("Content-Length", str(length))
        self.end_headers()

    def answer(self, status: int, headers: list[tuple[str, str]], body: bytes, fault: Fault | None = None) -> None:
        self.begin(status, headers, len(body))
        middle = len(body) // 2
        if fault and fault.cut_body:
            self.wfile.write(body[:middle])
            raise ConnectionAbortedError
        if fault and fault.flip_bit and body:
            body = body[:middle] + bytes([body[middle] ^ 1]) + body[middle + 1 :]
        self.wfile.write(body)

    do_GET = do_PUT = do_DELETE = relay


def is_closed(connection: socket.socket) -> bool:
    """Whether the server has closed an idle connection."""
    connection.setblocking(False)
    try:
        return not connection.recv(1, socket.MSG_PEEK)
    except OSError as error:
        return not isinstance(error, BlockingIOError)
    finally:
        connection.settimeout(TIMEOUT)
