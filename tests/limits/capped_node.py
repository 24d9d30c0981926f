"""Runs one node, and kills it if its resident memory ever exceeds a cap."""

import json
import os
import re
import socket
import struct
import subprocess
import threading
import time
import urllib.error
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any

CAP_MIB = 400
KAFKA_PORT, GRPC_PORT, HTTP_PORT = 19092, 19190, 17080
TIMEOUT = 60
OPENER = urllib.request.build_opener(urllib.request.ProxyHandler({}))


def until(what: str, condition: Callable[[], bool]) -> None:
    deadline = time.monotonic() + TIMEOUT
    while not condition():
        assert time.monotonic() < deadline, f"timed out waiting until {what}"
        time.sleep(0.02)


class Node:
    def __init__(self, program: str, folder: Path) -> None:
        self.program = program
        self.folder = folder
        self.log = folder / "log"
        # A loopback address of its own keeps the fixed ports free.
        self.host = f"127.37.{os.getpid() // 250 % 250}.{os.getpid() % 250 + 1}"
        self.peak_mib = 0

    def start(self) -> None:
        settings = {
            "node_id": 1,
            "data_dir": self.folder / "data",
            "controllers": f"1@{self.host}:{GRPC_PORT}",
            "grpc_bind": f"{self.host}:{GRPC_PORT}",
            "listeners": f"HOST://{self.host}:{KAFKA_PORT}",
            "http_bind": f"{self.host}:{HTTP_PORT}",
            "offsets_topic_num_partitions": 2,
            "transaction_state_log_num_partitions": 2,
            "socket_request_bytes_max": 8 << 20,
            "request_memory_bytes_max": 16 << 20,
        }
        flags = [f"--set={name}={value}" for name, value in settings.items()]
        with self.log.open("a") as log:
            self.process = subprocess.Popen([self.program, "server", *flags], stdout=log, stderr=log)
        threading.Thread(target=self.watch, args=[self.process], daemon=True).start()
        until("the node is ready", self.is_ready)

    def stop(self) -> None:
        self.measure(self.process)
        self.process.kill()
        self.process.wait()
        assert self.peak_mib <= CAP_MIB, f"the node used {self.peak_mib} MiB; the cap is {CAP_MIB} MiB"

    def is_ready(self) -> bool:
        assert self.process.poll() is None, "the node has exited"
        try:
            with OPENER.open(f"http://{self.host}:{HTTP_PORT}/readyz", timeout=TIMEOUT):
                return True
        except OSError:
            return False

    def watch(self, process: subprocess.Popen[bytes]) -> None:
        """Enforces the cap. An rlimit would count address space that the allocator reserves but never uses."""
        while process.poll() is None:
            self.measure(process)
            if self.peak_mib > CAP_MIB:
                process.kill()
            time.sleep(0.02)

    def measure(self, process: subprocess.Popen[bytes]) -> None:
        try:
            status = Path(f"/proc/{process.pid}/status").read_text()
        except OSError:
            return
        if peak := re.search(r"VmHWM:\s*(\d+)", status):
            self.peak_mib = max(self.peak_mib, int(peak[1]) >> 10)

    def command(self, line: str, refused_by: str = "") -> None:
        """Runs a klamm command. With `refused_by`, the command must fail and name that setting."""
        arguments = [self.program, "--bootstrap", f"{self.host}:{KAFKA_PORT}", *line.split()]
        done = subprocess.run(arguments, capture_output=True, text=True, input="", timeout=TIMEOUT)
        output = done.stdout + done.stderr
        assert (done.returncode != 0) == bool(refused_by) and refused_by in output, f"{line}: {output}"

    def configure(self, settings: str) -> None:
        self.command(f"config alter --cluster {settings}")

    def http(self, method: str, path: str, body: object = None) -> tuple[int, Any]:
        data = None if body is None else json.dumps(body).encode()
        headers = {"Content-Type": "application/json"}
        request = urllib.request.Request(f"http://{self.host}:{HTTP_PORT}{path}", data, headers, method=method)
        try:
            with OPENER.open(request, timeout=TIMEOUT) as response:
                return response.status, json.load(response)
        except urllib.error.HTTPError as error:
            return error.code, json.load(error)

    def kafka(self, request: bytes) -> bytes:
        """Returns the response after its correlation id, or nothing if the node closes the connection."""
        with socket.create_connection((self.host, KAFKA_PORT), TIMEOUT) as connection:
            connection.sendall(struct.pack(">i", len(request)) + request)
            with connection.makefile("rb") as stream:
                return stream.read(int.from_bytes(stream.read(4), "big"))[4:]
