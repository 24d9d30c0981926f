"""Fails on purpose, so that pytest shows the cluster's events."""

import pytest


@pytest.mark.klamm(nodes=1)
def test_failure(klamm_cluster):
    klamm_cluster.kill(1)
    pytest.fail("on purpose")
