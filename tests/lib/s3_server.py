"""A real S3 server on 127.0.0.1: SeaweedFS, with a minimal client to inspect and damage its objects.

    with S3Server() as server:
        server.put("prefix/key", b"value")

The program is $WEED, or `weed` on the PATH. Otherwise micromamba installs it from conda-forge into the target folder.
"""

import hashlib
import hmac
import http.client
import json
import os
import shutil
import subprocess
import tempfile
import time
import urllib.parse
from contextlib import ExitStack
from pathlib import Path
from typing import Self
from xml.etree import ElementTree

from harness import TIMEOUT, free_ports, until

PACKAGE = "seaweedfs=4.18"
BUCKET = "klamm"
ACCESS_KEY_ID = "test-access-key"
SECRET_ACCESS_KEY = "test-secret-access-key"
REGION = "us-east-1"
SERVICES = ["master", "volume", "filer", "s3"]


def find_weed() -> str:
    if program := os.environ.get("WEED") or shutil.which("weed"):
        return program
    target = Path(os.environ.get("CARGO_TARGET_DIR", Path(__file__).resolve().parents[2] / "target")).resolve()
    prefix = target / "seaweedfs"
    if not (prefix / "bin/weed").exists():
        command = ["micromamba", "create", "--yes", "--quiet", f"--prefix={prefix}", "--channel=conda-forge", PACKAGE]
        subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return str(prefix / "bin/weed")


def signed_headers(method: str, host: str, path: str, query: str, body: bytes) -> dict[str, str]:
    """The headers of AWS Signature Version 4. The query must be in canonical form."""
    now = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime())
    digest = hashlib.sha256(body).hexdigest()
    headers = {"host": host, "x-amz-content-sha256": digest, "x-amz-date": now}
    names = ";".join(headers)
    canonical = [method, path, query, *(f"{name}:{value}" for name, value in headers.items()), "", names, digest]
    scope = [now[:8], REGION, "s3", "aws4_request"]
    text = ["AWS4-HMAC-SHA256", now, "/".join(scope), hashlib.sha256("\n".join(canonical).encode()).hexdigest()]
    key = f"AWS4{SECRET_ACCESS_KEY}".encode()
    for part in [*scope, "\n".join(text)]:
        key = hmac.digest(key, part.encode(), "sha256")
    credential = "/".join([ACCESS_KEY_ID, *scope])
    authorization = f"AWS4-HMAC-SHA256 Credential={credential}, SignedHeaders={names}, Signature={key.hex()}"
    return {**headers, "authorization": authorization}


class S3Server:
    """Runs for the length of a `with` block, with one empty bucket. Keys are relative to that bucket."""

    def __init__(self, wait: bool = True) -> None:
        """The server idles for 15 seconds before it is ready. A caller with other work can wait for that later."""
        self._waits = wait

    def __enter__(self) -> Self:
        with ExitStack() as cleanup:
            self.folder = Path(cleanup.enter_context(tempfile.TemporaryDirectory(prefix="klamm-s3-")))
            self._start(cleanup)
            if self._waits:
                self.wait_until_ready()
            self._cleanup = cleanup.pop_all()
        return self

    def __exit__(self, *_: object) -> None:
        self._cleanup.close()

    def wait_until_ready(self) -> None:
        until("the S3 server accepts an object", self._accepts_objects)
        # A new server accepts one object at once, and holds up the second one.
        self.put("ready", b"again")
        self.delete("ready")

    def _start(self, cleanup: ExitStack) -> None:
        keys = [{"accessKey": ACCESS_KEY_ID, "secretKey": SECRET_ACCESS_KEY}]
        identity = {"name": "test", "credentials": keys, "actions": ["Admin", "Read", "Write", "List"]}
        (self.folder / "keys.json").write_text(json.dumps({"identities": [identity]}))
        names = [f"{service}.{port}" for service in SERVICES for port in ("port", "port.grpc")]
        ports = dict(zip(names, free_ports(len(names)), strict=True))
        self.port = ports["s3.port"]
        options = {
            **ports,
            "dir": self.folder,
            "ip": "127.0.0.1",
            "master.peers": "none",
            "master.telemetry": "false",
            "master.volumeSizeLimitMB": 1024,
            "volume.max": 100,
            "filer.localSocket": self.folder / "filer.sock",
            "s3": "true",
            "s3.config": self.folder / "keys.json",
            "s3.localSocket": self.folder / "s3.sock",
            "s3.port.iceberg": 0,
        }
        command = [find_weed(), f"-logdir={self.folder}", "server", *(f"-{k}={v}" for k, v in options.items())]
        with (self.folder / "output").open("w") as output:
            self.process = subprocess.Popen(command, cwd=self.folder, stdout=output, stderr=output)
        # A graceful stop takes half a minute, and a killed server leaves these sockets behind.
        for service in SERVICES:
            path = Path(f"/tmp/seaweedfs-{service}-grpc-{ports[f'{service}.port.grpc']}.sock")
            cleanup.callback(path.unlink, missing_ok=True)
        cleanup.callback(self.process.wait)
        cleanup.callback(self.process.kill)

    def _accepts_objects(self) -> bool:
        assert self.process.poll() is None, (self.folder / "output").read_text()[-3000:]
        try:
            return self.request("PUT", "")[0] in (200, 409) and self.request("PUT", "ready", b"x" * 4096)[0] == 200
        except (OSError, http.client.HTTPException):
            return False

    def settings(self, prefix: str, port: int | None = None) -> dict[str, str]:
        """A node's settings for a prefix in the bucket. `port` is that of a proxy."""
        return {
            "bucket_url": f"s3://{BUCKET}/{prefix}",
            "bucket_endpoint": f"http://127.0.0.1:{port or self.port}",
            "bucket_access_key_id": ACCESS_KEY_ID,
            "bucket_secret_access_key": SECRET_ACCESS_KEY,
        }

    def request(
        self, method: str, key: str, body: bytes = b"", query: dict[str, str] | None = None
    ) -> tuple[int, bytes]:
        path = urllib.parse.quote(f"/{BUCKET}/{key}".rstrip("/"))
        encoded = urllib.parse.urlencode(sorted((query or {}).items()), quote_via=urllib.parse.quote)
        headers = signed_headers(method, f"127.0.0.1:{self.port}", path, encoded, body)
        connection = http.client.HTTPConnection("127.0.0.1", self.port, timeout=TIMEOUT)
        try:
            connection.request(method, f"{path}?{encoded}".rstrip("?"), body, headers)
            response = connection.getresponse()
            return response.status, response.read()
        finally:
            connection.close()

    def _succeed(self, method: str, key: str, body: bytes = b"", query: dict[str, str] | None = None) -> bytes:
        status, answer = self.request(method, key, body, query)
        assert status in (200, 204), f"{method} {key}: {status} {answer!r}"
        return answer

    def put(self, key: str, body: bytes) -> None:
        self._succeed("PUT", key, body)

    def get(self, key: str) -> bytes:
        return self._succeed("GET", key)

    def delete(self, key: str) -> None:
        self._succeed("DELETE", key)

    def sizes(self, prefix: str) -> dict[str, int]:
        """The size of each object whose key begins with the prefix."""
        sizes: dict[str, int] = {}
        query = {"list-type": "2", "prefix": prefix}
        while True:
            page = ElementTree.fromstring(self._succeed("GET", "", query=query))
            for entry in page.iterfind("{*}Contents"):
                sizes[entry.findtext("{*}Key", "")] = int(entry.findtext("{*}Size", ""))
            if not (token := page.findtext("{*}NextContinuationToken")):
                return sizes
            query["continuation-token"] = token


if __name__ == "__main__":
    print(find_weed())
