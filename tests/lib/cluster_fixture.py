"""The harness as a pytest plugin: pass `-p cluster_fixture`, with this folder on PYTHONPATH and the binary in KLAMM."""

import os
from collections.abc import Iterator

import pytest
from harness import Cluster


@pytest.fixture
def cluster(request: pytest.FixtureRequest) -> Iterator[Cluster]:
    """Three new nodes for each test. Small internal topics make the first group or transaction start sooner."""
    failures = request.session.testsfailed
    with Cluster(os.environ["KLAMM"], offsets_topic_num_partitions=2, transaction_state_log_num_partitions=2) as nodes:
        yield nodes
        # pytest does not raise a test's exception inside its fixtures.
        if request.session.testsfailed > failures:
            nodes.print_logs()
