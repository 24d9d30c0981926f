//! The inputs of a replica: the metadata of its partition, its limits, and the log with which it starts.
//!
//! These are plain values. The shell fetches the metadata and opens the log.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

pub use klamm_types::Durability;
use klamm_types::{
    BrokerEpoch, EpochStarts, HighWatermark, LeaderEpoch, LocalStartOffset, LogStartOffset, NodeId, Offset,
    PartitionEpoch,
};

use crate::effect::ReplaceReason;
use crate::endorsements::Endorsements;
use crate::epochs::EpochEnd;
use crate::flush_limits::FlushLimits;
use crate::mirror::Access;
use crate::producers::ProducerTable;
use crate::stalls::isr_without;
use crate::throttle::Throttle;
use crate::tier::Tier;

/// The topic settings that replication needs. All of them come from the metadata.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `min.insync.replicas`. A partition's view has the controller's effective value, which allows for reassignments.
    pub min_insync_replicas: usize,
    pub durability: Durability,
    pub flush_limits: FlushLimits,
    /// `replica.lag.time.max.ms`.
    pub lag_time_max: Duration,
    /// `klamm.demotion.lag.max.ms`.
    pub demotion_lag_max: Option<Duration>,
    /// `producer.id.expiration.ms`.
    pub producer_id_expiration: Duration,
}

/// For tests; a broker's settings come from its metadata.
impl Default for Settings {
    fn default() -> Settings {
        Settings {
            min_insync_replicas: 2,
            durability: Durability::Fsync,
            flush_limits: FlushLimits::default(),
            lag_time_max: Duration::from_millis(2000),
            demotion_lag_max: Some(Duration::from_millis(5000)),
            producer_id_expiration: Duration::from_millis(86_400_000),
        }
    }
}

/// One partition as one metadata image shows it. The shell creates a new view whenever an image changes anything in it,
/// including the registration or fencing of its replicas' brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PartitionView {
    /// In the order of preference.
    pub replicas: Vec<NodeId>,
    /// The number of replicas, without those that a reassignment is adding.
    pub replication_factor: usize,
    pub isr: BTreeSet<NodeId>,
    /// Eligible leader replicas: outside the ISR, but known to hold everything committed.
    pub elr: BTreeSet<NodeId>,
    pub leader: Option<NodeId>,
    pub leader_epoch: LeaderEpoch,
    pub partition_epoch: PartitionEpoch,
    /// The registrations of the replicas' brokers, fenced ones included, this broker's own included.
    pub brokers: BTreeMap<NodeId, BrokerView>,
    /// The replicas whose brokers have reported a full disk.
    pub full: BTreeSet<NodeId>,
    /// The replicas of live brokers that are demoted from their ISRs. While one is outside the ISR, its lag is bounded.
    pub demoted: BTreeSet<NodeId>,
    /// The demoted replicas that may not join, because the ISR has enough other members.
    pub left_out: BTreeSet<NodeId>,
    /// The throttles that this broker enforces, by follower. ISR members are never throttled.
    pub throttles: BTreeMap<NodeId, Throttle>,
    pub settings: Settings,
    pub access: Access,
    /// The leader epoch in which sealing began, if the partition belongs to a mirror and has reached that phase.
    pub sealing_epoch: Option<LeaderEpoch>,
    /// This broker's replica is moving to another data directory.
    pub is_changing_directory: bool,
    /// Set while the topic has `remote.storage.enable`.
    pub tier: Option<Tier>,
    /// Whether the controller wants to know where this broker's log ends.
    pub log_demand: Option<LogDemand>,
    /// The live ELR members that have reported that they get no records from the leader.
    pub cut_off: BTreeSet<NodeId>,
    /// Where their logs end, if all of them have restarted and so may be old copies; otherwise empty.
    pub restarted_ends: Vec<EpochEnd>,
    /// A follower whose log ends in this leader epoch or a later one objects to a truncation of committed records.
    /// `None` if the controller would ignore the objection.
    pub objects_from: Option<LeaderEpoch>,
    /// Whether leaders use [`Endorsements`]: all brokers support them, and another broker may hold a competing log.
    pub endorses: bool,
}

/// When a replica reports its log end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogDemand {
    Now,
    /// Once the replica has waited in vain for records from the leader.
    IfCutOff,
    /// If the replica has every committed record of the log that ends here.
    IfContains {
        last_epoch: LeaderEpoch,
        end: Offset,
    },
}

/// One broker's registration as the image shows it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BrokerView {
    pub epoch: BrokerEpoch,
    pub state: BrokerState,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BrokerState {
    /// May join an ISR.
    Active,
    /// Fenced or shutting down: may not join an ISR.
    Fenced,
}

impl PartitionView {
    /// min(`min.insync.replicas`, number of replicas), and never less than one.
    pub fn min_insync_effective(&self) -> usize {
        self.settings.min_insync_replicas.min(self.replicas.len()).max(1)
    }

    /// The registration of `node`, if there is one.
    pub fn broker_epoch(&self, node: NodeId) -> Option<BrokerEpoch> {
        self.brokers.get(&node).map(|broker| broker.epoch)
    }

    /// The ISR that a leader proposes when it asks to be replaced. `None` if no replica can take over.
    pub fn successors(&self, me: NodeId, reason: ReplaceReason) -> Option<Vec<(NodeId, BrokerEpoch)>> {
        match reason {
            ReplaceReason::Unreachable => isr_without(me, self.cut_off.iter().copied(), |node| self.broker_epoch(node)),
            ReplaceReason::SlowDisk | ReplaceReason::EpochSpent | ReplaceReason::Damage => self.isr_without(me),
        }
    }

    /// The ISR without this leader, which asks to be replaced. `None` if no other registered broker is in it.
    pub fn isr_without(&self, me: NodeId) -> Option<Vec<(NodeId, BrokerEpoch)>> {
        isr_without(me, self.isr.iter().copied(), |node| self.broker_epoch(node))
    }
}

/// Limits of one replica. They are set per process, not per topic; the defaults suit production.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Bytes of batches in one push, unless one batch is larger.
    pub push_bytes_max: u64,
    /// How many bytes a follower lets its leader send beyond what it has written, on a local network.
    pub credit_bytes: u64,
    /// A replica with more unflushed bytes starts a flush even if nobody waits for it, because a large sync would stall
    /// appends. A follower that catches up then also grants credit only for flushed bytes.
    pub unflushed_bytes_max: u64,
    /// How far a leader may be ahead of its in-sync replicas before producers must wait.
    pub ahead_bytes_max: u64,
    /// Produce requests that may wait for the high watermark.
    pub waiting_produces_max: usize,
    /// Fetches that may be parked.
    pub parked_fetches_max: usize,
    /// Subscriptions newer than the metadata that may be parked.
    pub parked_subscriptions_max: usize,
    /// Producer ids remembered. Beyond this, the one silent for longest is forgotten.
    pub producer_ids_max: usize,
    /// How long a follower waits after a refusal or a lost stream before it subscribes again.
    pub subscribe_retry: Duration,
    /// How long the leader waits after an undecided AlterPartition request before it retries.
    pub alter_partition_retry: Duration,
    /// How long a stopped replica waits before its log is recovered. Repeated failures lengthen the wait.
    pub reopen_delay: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            push_bytes_max: 1 << 20,
            credit_bytes: 4 << 20,
            unflushed_bytes_max: 4 << 20,
            ahead_bytes_max: 16 << 20,
            waiting_produces_max: 10_000,
            parked_fetches_max: 10_000,
            parked_subscriptions_max: 16,
            producer_ids_max: 65_536,
            subscribe_retry: Duration::from_millis(20),
            alter_partition_retry: Duration::from_millis(50),
            reopen_delay: Duration::from_secs(1),
        }
    }
}

/// The log as recovery left it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct OpenedLog {
    /// From `log-start-offset-checkpoint`: a lower bound. 0 if unknown.
    pub log_start: LogStartOffset,
    /// Becomes the log start if the metadata show that the partition has no tier.
    pub local_start: LocalStartOffset,
    /// Exclusive; everything below has been written.
    pub log_end: Offset,
    /// Everything below has been flushed, by this process or provably by an earlier one.
    pub flushed: Offset,
    /// Includes the epochs of the records that are only in the bucket.
    pub epochs: EpochStarts,
    pub endorsements: Endorsements,
    /// Rebuilt from a snapshot and the batches after it; see [`ProducerTable::decode`] and [`ProducerTable::replay`].
    pub producers: ProducerTable,
    /// From `replication-offset-checkpoint`: a lower bound. 0 if unknown.
    pub high_watermark: HighWatermark,
    /// Below this offset, the log may lack expired tombstones and transaction markers.
    pub recopy_offset: Offset,
    /// The unflushed mark is set: the log may hold records that counted before they were flushed, or may have lost
    /// them. The registration must report this.
    pub unflushed_mark: bool,
    /// Where the log ends, if it has lost flushed records at its end.
    pub damaged_from: Option<Offset>,
    /// Damage hides the producers, so the replica begins stopped.
    pub awaits_repair: bool,
}
