"""Most tests share one cluster, and have topics of their own."""

import os
import random
from collections.abc import Iterator
from typing import Any

import pytest
from harness import Cluster


@pytest.fixture(scope="session")
def shared() -> Iterator[Cluster]:
    """Its nodes have the limits of the smallest supported machine."""
    settings: dict[str, Any] = {"auto_create_topics_enable": "false", "transaction_state_log_num_partitions": 1}
    with Cluster(os.environ["KLAMM"], memory_bytes_max=512 << 20, **settings) as cluster:
        yield cluster


@pytest.fixture
def impatient() -> Iterator[Cluster]:
    """A cluster for one test, in which HTTP requests time out early."""
    with Cluster(os.environ["KLAMM"], http_produce_timeout_ms=5000) as cluster:
        yield cluster


@pytest.fixture
def rng() -> random.Random:
    seed = int(os.environ.get("SEED") or random.randrange(1 << 32))
    print(f"SEED={seed}")
    return random.Random(seed)
