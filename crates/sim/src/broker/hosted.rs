//! The state of a broker's process while it runs: its own, and that of each replica it hosts.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use klamm_log::{CompactedTo, CompactionRules, FlushJob, Journal, JournalContent, Log, LogConfig};
use klamm_partition::{OpenError, Opening};
use klamm_replication::{
    AlterAttempt, FlushId, Judge, Limits, Looks, PartitionView, Replica, RequestId, SubscriptionNumber,
};
use klamm_types::{BrokerEpoch, Incarnation, LeaderEpoch, Moment, NodeId, Offset, Timestamp};

use super::coordinating::Coordinating;
use super::journal::{self, Written};
use super::serving::Fetch;
use super::{Broker, DiskState};
use crate::plan::Time;
use crate::world::ConnectionId;

/// Identifies a replica by the numbers of its broker and partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Place {
    pub broker: usize,
    pub partition: usize,
}

impl fmt::Display for Place {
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
    Fetch(Fetch),
    Deletion,
    /// From the coordinator next to the replica.
    Round,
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
    pub broker_epoch: BrokerEpoch,
    /// Connections to leaders, by leader, and from followers.
    pub following: BTreeMap<usize, ConnectionId>,
    pub serving: BTreeMap<ConnectionId, Served>,
    /// The monotonic clock of this process has its own starting point and runs too fast or too slow.
    pub clock_offset: u64,
    pub drift: i64,
    /// Judges whether the worker that performs all writes is stuck.
    pub judge: Judge,
    pub journal: Option<Journal>,
    /// A round of the journal is on its way to the disk.
    pub is_journalling: bool,
}

/// A flush on its way.
#[derive(Debug)]
pub enum Flushing {
    Segments(FlushJob),
    Journal(Written),
}

/// How often the worker is checked.
pub const LOOKS: Looks = Looks {
    interval: Duration::from_millis(20),
    late_max: Duration::from_millis(50),
};

/// One replica and its log.
#[derive(Debug)]
pub struct Hosted {
    pub log: Log,
    pub damaged_from: Option<Offset>,
    pub replica: Replica,
    /// The last view that was passed to the replica.
    pub view: Option<PartitionView>,
    pub flush: Option<(FlushId, Flushing)>,
    /// Compacted segments that have not replaced the old ones yet.
    pub compacted: Option<CompactedTo>,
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
    pub fn place(&self) -> Place {
        Place {
            broker: self.broker,
            partition: self.partition,
        }
    }
}

impl Process {
    /// The replica of a partition.
    pub fn here(&mut self, place: Place) -> Option<Here<'_>> {
        Some(Here {
            broker: place.broker,
            partition: place.partition,
            own: self.hosted.get_mut(&place.partition)?,
            host: &mut self.host,
        })
    }

    pub fn replica(&self, partition: usize) -> Option<&Replica> {
        self.hosted.get(&partition).map(|own| &own.replica)
    }
}

const MILLION: i64 = 1_000_000;

impl Host {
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
    pub fn new_request(&mut self, asked: Asked) -> RequestId {
        self.requests_count += 1;
        let request = RequestId(self.requests_count);
        self.requests.insert(request, asked);
        request
    }
}

/// Whether the marker of a clean stop was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CleanStop {
    Marked,
    NotMarked,
}

impl Broker {
    /// Opens a log as a starting process does.
    pub fn open(
        &mut self,
        partition: usize,
        now: Timestamp,
        clean_stop: CleanStop,
        journal: Option<&Arc<JournalContent>>,
        compaction: Option<CompactionRules>,
    ) -> Result<Hosted, OpenError> {
        let (node, disk, is_whole) = (self.node, self.disk.clone(), self.disk_state == DiskState::Whole);
        let files = self.files.entry(partition).or_default();
        let opening = Opening {
            disk: Arc::new(self.disk.clone()),
            config: LogConfig {
                compaction,
                ..log_config()
            },
            marks: files.marks,
            clean_stop: clean_stop == CleanStop::Marked,
            now,
            journals: journal.into_iter().cloned().collect(),
            // The disk reserve is large enough for that.
            make_room: Box::new(move || {
                if is_whole {
                    disk.take_faults();
                }
            }),
        };
        let place = (&*log_name(partition), journal::identity(partition));
        let (log, opened) = klamm_partition::open(Path::new("/"), place, opening)?;
        files.marks = files.marks.map(|marks| marks.found(log.log_end_offset()));
        // Recovery flushes a log whose open segment has no flushed batch.
        files.flushed = files.flushed.max(log.flushed_offset());
        Ok(Hosted {
            log,
            damaged_from: opened.damaged_from,
            replica: Replica::open(node, BrokerEpoch::NONE, limits(), opened),
            view: None,
            flush: None,
            compacted: None,
            requests: BTreeMap::new(),
            requests_count: 0,
            alter: None,
            subscribed: None,
            checked: Offset(0),
            damage_heard_at: None,
            tick_at: None,
            shard: None,
        })
    }
}

/// The name of a partition's directory.
pub fn log_name(partition: usize) -> String {
    format!("sim-{partition}")
}

pub fn log_dir(partition: usize) -> PathBuf {
    Path::new("/").join(log_name(partition))
}

/// Small pushes, few credits and few unflushed bytes, so that all these limits are reached.
fn limits() -> Limits {
    Limits {
        push_bytes_max: 1_500,
        credit_bytes: 6_000,
        unflushed_bytes_max: 3_000,
        ..Limits::default()
    }
}

/// Small segments, so that rolling, snapshots and truncation across several segments occur.
fn log_config() -> LogConfig {
    LogConfig {
        segment_bytes: 6_000,
        index_interval_bytes: 400,
        retention_ms: None,
        retention_bytes: None,
        tail_bytes_max: 4_000,
        ..LogConfig::default()
    }
}
