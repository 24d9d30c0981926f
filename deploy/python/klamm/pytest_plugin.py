"""Fixtures for pytest, which loads this module by itself. A failed test shows the events of all running clusters."""

import time
from collections.abc import Generator, Iterator
from typing import Any

import pytest

from ._asyncio import AsyncCluster
from ._cluster import Cluster, running

STARTED_MS = pytest.StashKey[int]()


@pytest.fixture(scope="session")
def klamm_options() -> dict[str, Any]:
    """The arguments of `klamm.Cluster` for both cluster fixtures. Override this fixture in conftest.py."""
    return {}


@pytest.fixture
def klamm_cluster(request: pytest.FixtureRequest, klamm_options: dict[str, Any]) -> Iterator[Cluster]:
    """A new cluster for this test. `@pytest.mark.klamm(...)` overrides `klamm_options`."""
    options = dict(klamm_options)
    for marker in reversed(list(request.node.iter_markers("klamm"))):
        if marker.args:
            raise TypeError("@pytest.mark.klamm takes only keyword arguments, such as nodes=1")
        options |= marker.kwargs
    with Cluster(**options) as cluster:
        yield cluster


@pytest.fixture
def klamm_async_cluster(klamm_cluster: Cluster) -> AsyncCluster:
    """`klamm_cluster` with awaitable methods, for any plugin that runs asyncio tests."""
    return AsyncCluster(klamm_cluster)


@pytest.fixture(scope="session")
def klamm_session_cluster(klamm_options: dict[str, Any]) -> Iterator[Cluster]:
    """One cluster for all tests of this process. Its topics and faults outlast each test."""
    with Cluster(**klamm_options) as cluster:
        yield cluster


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "klamm(**options): the arguments of klamm.Cluster for the fixture klamm_cluster")


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    item.stash[STARTED_MS] = int(time.time() * 1000)


@pytest.hookimpl(hookwrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, Any]:
    report = (yield).get_result()
    if report.failed:
        for cluster in running:
            events = cluster.format_events(since_ms=item.stash.get(STARTED_MS, 0))
            report.sections.append((f"Events of {cluster}", events))
