"""The fixtures: one S3 server for the whole run, and a prefix, a proxy and new clusters for each test."""

import os
import secrets
from contextlib import ExitStack, nullcontext

import pytest
from harness import Cluster
from s3_proxy import S3Proxy
from s3_server import S3Server

# Small objects and short intervals, so that a few MiB pass through both tiers within seconds.
SETTINGS = {
    "offsets_topic_num_partitions": 2,
    "transaction_state_log_num_partitions": 2,
    "retention_check_interval_ms": 200,
    "tier_object_bytes": 256 << 10,
    "tier_upload_interval_ms": 500,
    "tier_delete_delay_ms": 1000,
    "disk_reserve_bytes": 1 << 20,
    "journal_bytes": 4 << 20,
}


def pytest_configure(config):
    config.addinivalue_line("markers", "quick: part of the quick form, which scripts/test runs")


def pytest_collection_modifyitems(items):
    """The tests that need no S3 server run while the server starts."""
    items.sort(key=lambda item: "s3" in item.fixturenames)


@pytest.fixture(scope="session", autouse=True)
def starting_s3(request):
    is_needed = any("s3" in item.fixturenames for item in request.session.items)
    with S3Server(wait=False) if is_needed else nullcontext() as server:
        yield server


@pytest.fixture(scope="session")
def s3(starting_s3):
    starting_s3.wait_until_ready()
    return starting_s3


class Store:
    """One test's prefix in the S3 server. Nodes reach it through `proxy`; these methods bypass the proxy."""

    def __init__(self, server, proxy):
        self.server, self.proxy = server, proxy
        self.prefix = secrets.token_hex(4)
        self.settings = server.settings(self.prefix, proxy.port)
        self.url = self.settings["bucket_url"]

    def sizes(self, suffix=""):
        """The size of each object with this suffix, by its key below the prefix."""
        sizes = self.server.sizes(f"{self.prefix}/").items()
        return {key.removeprefix(f"{self.prefix}/"): size for key, size in sizes if key.endswith(suffix)}

    def get(self, key):
        return self.server.get(f"{self.prefix}/{key}")

    def put(self, key, body):
        self.server.put(f"{self.prefix}/{key}", body)

    def delete(self, key):
        self.server.delete(f"{self.prefix}/{key}")


@pytest.fixture
def store(s3):
    with S3Proxy(s3.port) as proxy:
        yield Store(s3, proxy)


@pytest.fixture
def bucket(tmp_path):
    return tmp_path / "bucket"


@pytest.fixture
def start(request):
    """`start(nodes=3, disks=1, **settings)` starts a cluster that runs until the test ends."""
    if "store" in request.fixturenames:
        # The proxy must outlive the clusters.
        request.getfixturevalue("store")
    failures = request.session.testsfailed
    clusters = []
    with ExitStack() as running:

        def start_cluster(nodes=3, disks=1, **settings):
            clusters.append(running.enter_context(Cluster(os.environ["KLAMM"], nodes, disks, **SETTINGS | settings)))
            return clusters[-1]

        yield start_cluster
        # pytest does not raise a test's exception inside its fixtures.
        if request.session.testsfailed > failures:
            for cluster in clusters:
                cluster.print_logs()


@pytest.fixture
def cluster(store, start):
    """Three nodes whose bucket is `store`."""
    return start(**store.settings)
