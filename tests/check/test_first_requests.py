"""A new cluster answers its first group, share group and transaction requests without an error."""

import os
from concurrent.futures import ThreadPoolExecutor

import pytest
from first_requests import REQUESTS
from harness import Cluster

SMALL = {"journal_bytes": 0, "offsets_topic_num_partitions": 3, "transaction_state_log_num_partitions": 3}


def test_quick_all_kinds_at_once():
    with Cluster(os.environ["KLAMM"], **SMALL) as cluster, ThreadPoolExecutor() as threads:
        pairs = zip(REQUESTS.items(), cluster.nodes.values(), strict=True)
        errors = {kind: threads.submit(request, node.kafka) for (kind, request), node in pairs}
        assert {kind: error.result() for kind, error in errors.items()} == dict.fromkeys(REQUESTS, 0)


@pytest.mark.parametrize("nodes", [1, 3])
@pytest.mark.parametrize("kind", REQUESTS)
def test_one_kind_alone(kind, nodes):
    with Cluster(os.environ["KLAMM"], nodes=nodes) as cluster:
        assert REQUESTS[kind](cluster.nodes[nodes].kafka) == 0
