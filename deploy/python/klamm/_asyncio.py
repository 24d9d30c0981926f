"""A cluster whose methods are coroutines, so that an application in the test's event loop runs during their waits."""

import asyncio
import functools
import threading
from collections.abc import AsyncIterator, Callable, Coroutine
from concurrent.futures import Future
from contextlib import asynccontextmanager
from typing import Any, Concatenate

from ._cluster import Cluster


def _in_thread[T](call: Callable[[], T]) -> Future[T]:
    """Unlike the threads of `asyncio.to_thread`, a cancelled call does not delay the end of the event loop."""
    future: Future[T] = Future()
    future.set_running_or_notify_cancel()

    def run() -> None:
        try:
            future.set_result(call())
        except BaseException as error:
            future.set_exception(error)

    threading.Thread(target=run, daemon=True).start()
    return future


def _awaitable[**P, T](
    method: Callable[Concatenate[Cluster, P], T],
) -> Callable[Concatenate[AsyncCluster, P], Coroutine[Any, Any, T]]:
    @functools.wraps(method)
    async def call(self: AsyncCluster, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return await asyncio.wrap_future(_in_thread(lambda: method(self.sync, *args, **kwargs)))

    return call


class AsyncCluster:
    """A `Cluster` with awaitable methods. A cancelled operation may still have its effect."""

    def __init__(self, cluster: Cluster) -> None:
        self.sync = cluster
        self.bootstrap = cluster.bootstrap
        self.brokers = cluster.brokers
        self.registry = cluster.registry
        self.console = cluster.console
        self.security = cluster.security
        self.folder = cluster.folder

    shutdown = _awaitable(Cluster.shutdown)
    status = _awaitable(Cluster.status)
    add_node = _awaitable(Cluster.add_node)
    heal = _awaitable(Cluster.heal)
    events = _awaitable(Cluster.events)
    format_events = _awaitable(Cluster.format_events)
    find = _awaitable(Cluster.find)
    kill = _awaitable(Cluster.kill)
    stop = _awaitable(Cluster.stop)
    pause = _awaitable(Cluster.pause)
    cut = _awaitable(Cluster.cut)
    fill = _awaitable(Cluster.fill)
    slow = _awaitable(Cluster.slow)
    start = _awaitable(Cluster.start)
    resume = _awaitable(Cluster.resume)
    reconnect = _awaitable(Cluster.reconnect)
    free = _awaitable(Cluster.free)
    speed_up = _awaitable(Cluster.speed_up)
    slow_nodes = _awaitable(Cluster.slow_nodes)
    create_topic = _awaitable(Cluster.create_topic)
    delete_topic = _awaitable(Cluster.delete_topic)
    empty_topic = _awaitable(Cluster.empty_topic)
    write = _awaitable(Cluster.write)
    read = _awaitable(Cluster.read)
    wait_for_group = _awaitable(Cluster.wait_for_group)
    wait_for_consumers = _awaitable(Cluster.wait_for_consumers)
    rebalance = _awaitable(Cluster.rebalance)
    evict = _awaitable(Cluster.evict)
    abort_transactions = _awaitable(Cluster.abort_transactions)
    inject = _awaitable(Cluster.inject)
    wait_for_fault = _awaitable(Cluster.wait_for_fault)
    faults = _awaitable(Cluster.faults)
    clear_faults = _awaitable(Cluster.clear_faults)
    check = _awaitable(Cluster.check)


@asynccontextmanager
async def async_cluster(nodes: int = 3, **options: Any) -> AsyncIterator[AsyncCluster]:
    """Runs a cluster for an `async with` block. The arguments are those of `Cluster`."""
    starting = _in_thread(lambda: Cluster(nodes, **options))
    failure: BaseException | None = None

    def finish() -> None:
        # After a cancellation, the cluster may still be starting.
        if starting.exception() is None:
            starting.result().__exit__(None, failure, None)

    try:
        yield AsyncCluster(await asyncio.wrap_future(starting))
    except BaseException as error:
        failure = error
        raise
    finally:
        await asyncio.wrap_future(_in_thread(finish))
