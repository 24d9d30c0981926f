"""Real Kafka-compatible clusters for tests, with faults on demand.

For example:

    with klamm.Cluster(nodes=3) as cluster:
        cluster.create_topic("orders")
        cluster.kill(klamm.leader("orders"))
"""

from ._asyncio import AsyncCluster, async_cluster
from ._binary import binary_path
from ._check import Cause, CheckOptions, Finding, Report, TimelineEntry, check
from ._cluster import Cluster
from ._types import (
    Error,
    Event,
    Fault,
    FaultKind,
    NewRecord,
    Node,
    Position,
    Record,
    Security,
    Status,
    Target,
    Topic,
    controller,
    coordinator,
    leader,
    transaction_coordinator,
)

__all__ = [
    "AsyncCluster",
    "Cause",
    "CheckOptions",
    "Cluster",
    "Error",
    "Event",
    "Fault",
    "FaultKind",
    "Finding",
    "NewRecord",
    "Node",
    "Position",
    "Record",
    "Report",
    "Security",
    "Status",
    "Target",
    "TimelineEntry",
    "Topic",
    "async_cluster",
    "binary_path",
    "check",
    "controller",
    "coordinator",
    "leader",
    "transaction_coordinator",
]
