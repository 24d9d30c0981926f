//! The state of a broker's process while it runs: its own, and that of each replica it hosts.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use klamm_hosting::{NamedPartition, Order, Roster, Throttles};
use klamm_invariants::LastAttemptAlone;
use klamm_log::Log;
use klamm_partition::worker::{Backlog, Compaction, CompactionHolds, Truncations, Turns, Waiting, WaitingFetches};
use klamm_partition::{DataDir, Opened, Reader, RecoveredReplica};
use klamm_replication::{
    AlterAttempt, Event, Judge, Limits, Looks, OpenedLog, PartitionView, Replica, RequestId, SubscriptionNumber,
};
use klamm_sharing::Holdings;
use klamm_tiering::read::Cache;
use klamm_types::{BrokerEpoch, Incarnation, LeaderEpoch, Moment, NodeId, Offset, TopicPartition};
use parking_lot::Mutex;

use super::coordinating::Coordinating;
use super::drives::Directory;
use super::fetching::Fetcher;
use super::flushes::Threads;
use super::moving::Moving;
use super::worker::Command;
use crate::mirror::Copying;
use crate::plan::Time;
use crate::shares::Leading;
use crate::tier::Uploader;
use crate::world::ConnectionId;

/// Identifies a replica by the numbers of its broker and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ReplicaId {
    pub broker: usize,
    pub partition: usize,
}

impl fmt::Display for ReplicaId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "broker {}/{}", self.broker + 1, self.partition)
    }
}

/// A client request that a replica has not yet answered.
#[derive(Clone, Copy, Debug)]
pub enum Asked {
    Produce {
        client: usize,
        attempt: u64,
    },
    Deletion,
    Mirror {
        attempt: u64,
    },
    /// From the coordinator next to the replica.
    Bundle,
    /// A batch of a transaction.
    InTransaction {
        producer: usize,
        attempt: u64,
    },
    /// From a transaction coordinator.
    Marker {
        attempt: u64,
    },
}

/// A follower's connection, as seen by the leader.
#[derive(Clone, Debug)]
pub struct Served {
    pub follower: NodeId,
    pub broker_epoch: BrokerEpoch,
    /// The last subscription received on it, by partition.
    pub subscriptions: BTreeMap<usize, SubscriptionNumber>,
}

/// The state of a process apart from its replicas.
#[derive(Debug)]
pub struct Host {
    pub incarnation: Incarnation,
    pub is_registered: bool,
    /// A snapshot has replaced the image since the roster last saw the image.
    pub has_new_snapshot: bool,
    pub broker_epoch: BrokerEpoch,
    /// Connections to leaders, by leader, and from followers.
    pub following: BTreeMap<usize, ConnectionId>,
    pub serving: BTreeMap<ConnectionId, Served>,
    /// The monotonic clock of this process has its own starting point and runs too fast or too slow.
    pub clock_offset: u64,
    pub drift: i64,
    /// Judges whether the worker that performs all writes is stuck.
    pub judge: Judge,
    pub threads: Threads,
    /// The directories that are online, by the number of their disk.
    pub directories: BTreeMap<usize, Directory>,
    /// The logs that the next registration reports, each with its disk.
    pub recovered: Vec<(usize, RecoveredReplica)>,
    /// By disk: the logs that the first registration reports as short.
    pub short_logs: BTreeMap<usize, Vec<TopicPartition>>,
    /// With several disks: the recovered logs that wait for the roster's orders.
    pub found: BTreeMap<(usize, TopicPartition), Opened>,
    /// With several disks: the disk that gets each partition's orders.
    pub routes: BTreeMap<usize, usize>,
    /// The partitions whose logs could not be opened.
    pub unopened: BTreeSet<usize>,
    pub may_stop_cleanly: bool,
    /// The number of released replicas that wait for their rename.
    pub retiring: usize,
    pub roster: Roster,
    pub share_holdings: Arc<Mutex<Holdings>>,
    pub last_attempts: Arc<Mutex<LastAttemptAlone>>,
    pub cache: Cache,
    pub throttles: Throttles,
    /// When the timer of the throttles fires.
    pub grant_at: Option<Time>,
    /// The partitions whose directories are being renamed, each with the orders that wait for that, and their disks.
    pub renaming: BTreeMap<usize, Vec<(usize, Order)>>,
    /// The partitions whose logs are being created, truncated or recovered, or stand still at the end of a move.
    pub waiting: BTreeMap<usize, Waiting<Command>>,
    pub turns: Turns,
    pub fetches: WaitingFetches<Fetcher>,
    pub holds: CompactionHolds,
    pub iteration_at: Option<Time>,
}

/// How often the worker is checked.
pub const LOOKS: Looks = Looks {
    interval: Duration::from_millis(20),
    late_max: Duration::from_millis(50),
};

/// One replica and its log.
#[derive(Debug)]
pub struct Hosted {
    pub named: NamedPartition,
    /// Distinguishes this replica from earlier replicas of the partition in the same process.
    pub opened_at: Moment,
    pub drive: usize,
    pub data: Arc<DataDir>,
    pub log: Log,
    /// The newest epoch in which this replica has led, or in which a leader has accepted its log.
    pub log_epoch: LeaderEpoch,
    pub truncations: Truncations,
    pub backlog: Backlog<Event>,
    pub stores_log_start: bool,
    pub moving: Option<Box<Moving>>,
    /// The replica waits for the end of its move.
    pub stands_still: bool,
    pub replica: Replica,
    /// The last view that was passed to the replica.
    pub view: Option<PartitionView>,
    pub compaction: Compaction,
    pub requests: BTreeMap<RequestId, Asked>,
    pub requests_count: u64,
    pub alter: Option<AlterAttempt>,
    /// The newest subscription: leader, number, leader epoch.
    pub subscribed: Option<(NodeId, SubscriptionNumber, LeaderEpoch)>,
    /// The log has been compared with the committed records up to this offset.
    pub checked: Offset,
    /// The replica is told of the damage once this entry is applied.
    pub damage_heard_at: Option<u64>,
    pub tick_at: Option<Time>,
    /// The coordinator of the offsets partition, while this replica leads it.
    pub shard: Option<Box<Coordinating>>,
    pub copying: Option<Box<Copying>>,
    pub sharing: Option<Box<Leading>>,
    pub uploader: Option<Box<Uploader>>,
}

/// A broker's process with all its replicas, by partition.
#[derive(Debug)]
pub struct Process {
    pub host: Host,
    pub hosted: BTreeMap<usize, Hosted>,
}

/// The replica at which something happens, and its process.
pub struct Here<'a> {
    pub broker: usize,
    pub partition: usize,
    pub host: &'a mut Host,
    pub own: &'a mut Hosted,
}

impl Here<'_> {
    pub fn has_log(&self) -> bool {
        !self.host.waiting.contains_key(&self.partition)
    }

    pub fn replica_id(&self) -> ReplicaId {
        ReplicaId {
            broker: self.broker,
            partition: self.partition,
        }
    }
}

impl Process {
    /// The replica of a partition.
    pub fn here(&mut self, replica_id: ReplicaId) -> Option<Here<'_>> {
        Some(Here {
            broker: replica_id.broker,
            partition: replica_id.partition,
            own: self.hosted.get_mut(&replica_id.partition)?,
            host: &mut self.host,
        })
    }

    pub fn replica(&self, partition: usize) -> Option<&Replica> {
        self.hosted.get(&partition).map(|own| &own.replica)
    }
}

const MILLION: i64 = 1_000_000;

impl Host {
    /// The newest connection of a follower on which a subscription may have arrived.
    pub fn connection_of(
        &self,
        partition: usize,
        follower: NodeId,
        subscription: SubscriptionNumber,
    ) -> Option<ConnectionId> {
        let found = self.serving.iter().rfind(|(_, served)| {
            served.follower == follower && served.subscriptions.get(&partition) >= Some(&subscription)
        });
        found.map(|(&connection, _)| connection)
    }

    pub fn moment(&self, now: Time) -> Moment {
        Moment(now.saturating_add_signed(now as i64 * self.drift / MILLION) + self.clock_offset)
    }

    /// When this process's clock will show this moment, rounded up.
    pub fn time_of(&self, moment: Moment) -> Time {
        let shown = moment.0.saturating_sub(self.clock_offset) as i64;
        (shown * MILLION / (MILLION + self.drift)) as Time + 1
    }
}

impl Hosted {
    pub fn new(
        (node, broker_epoch): (NodeId, BrokerEpoch),
        (drive, data): (usize, Arc<DataDir>),
        named: NamedPartition,
        (log, state): (Log, OpenedLog),
        now: Moment,
    ) -> Hosted {
        Hosted {
            backlog: Backlog::new(named.id),
            named,
            opened_at: now,
            drive,
            data,
            log,
            log_epoch: LeaderEpoch::NONE,
            truncations: Truncations::default(),
            stores_log_start: false,
            moving: None,
            stands_still: false,
            replica: Replica::open(node, broker_epoch, limits(), state).with_ids_from(now),
            view: None,
            compaction: Compaction::Resting,
            requests: BTreeMap::new(),
            requests_count: 0,
            alter: None,
            subscribed: None,
            checked: Offset(0),
            damage_heard_at: None,
            tick_at: None,
            shard: None,
            copying: None,
            sharing: None,
            uploader: None,
        }
    }

    /// The leader epoch of the last batch, even if only the bucket has that batch.
    pub fn last_epoch(&self) -> Option<LeaderEpoch> {
        self.log.epochs_with_tier().latest()
    }

    /// The first offset that clients may read. Without a tier, the invariants take it from the log itself.
    pub fn log_start(&self) -> Offset {
        match self.replica.tier() {
            Some(_) => self.replica.log_start().into(),
            None => self.log.log_start_offset(),
        }
    }

    pub fn reader(&self) -> Reader<'_> {
        Reader::new(&self.replica, &self.log)
    }

    pub fn new_request(&mut self, asked: Asked) -> RequestId {
        self.requests_count += 1;
        let request = RequestId(self.requests_count);
        self.requests.insert(request, asked);
        request
    }
}

/// Small pushes, few credits and few unflushed bytes, so that all these limits are reached.
fn limits() -> Limits {
    Limits {
        push_bytes_max: 1_500,
        credit_bytes: 6_000,
        ahead_bytes_max: 2_000,
        unflushed_bytes_max: 3_000,
        reopen_delay: Duration::from_millis(20),
        ..Limits::default()
    }
}
