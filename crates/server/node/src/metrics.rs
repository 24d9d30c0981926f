//! A node's metrics: what its parts have counted, and the current state of partitions, groups and quorum.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use klamm_broker::api::{PartitionRole, PartitionStatus};
use klamm_broker::coordinator::{self, Coordinators};
use klamm_broker::metrics::{self, Definition, Family, Value};
use klamm_broker::space::{Level, Room};
use klamm_coordinator::call::ListGroups;
use klamm_coordinator::share;
use klamm_coordinator::transactions::TransactionFilter;
use klamm_metadata::Image;
use klamm_security::Expiry;
use klamm_types::{Offset, short_of_replicas};

use super::group_lag::{self, Committed, committed, share_starts};
use super::{Broker, Node, share_group_metrics, storage_metrics};

klamm_broker::definitions! {
    "klamm_";
    /// Always 1; the label gives the Klamm version.
    NODE = "node_info": Gauge, "", ["version"];
    /// The last metadata log entry that this node has applied.
    APPLIED = "metadata_applied_index": Gauge, "entries", [];
    /// The last metadata log entry that this node knows to be committed.
    COMMITTED = "metadata_committed_index": Gauge, "entries", [];
    /// Registered brokers, according to this node's metadata.
    BROKERS = "cluster_brokers": Gauge, "brokers", ["state"];
    /// Offline partitions (without a leader), according to this node's metadata.
    LEADERLESS = "cluster_leaderless_partitions": Gauge, "partitions", [];
    /// Partitions with fewer replicas than another partition of their topic. Only such topics have a series.
    SHORT = "cluster_partitions_short_of_replicas": Gauge, "partitions", ["topic"];
    /// 1 from a quorum recovery until an operator releases `klamm.recovery.hold`.
    RECOVERY_HOLD = "cluster_recovery_hold": Gauge, "", [];
    /// Deleted topics that can still be restored, according to this node's metadata.
    DELETED_TOPICS = "cluster_deleted_topics": Gauge, "topics", [];
    /// Spans accepted by the trace collector.
    SPANS_SENT = "trace_spans_sent": Counter, "spans", [];
    /// Spans dropped because the queue was full or the collector did not accept them.
    SPANS_DROPPED = "trace_spans_dropped": Counter, "spans", [];
    /// Inter-node connections and requests rejected for lack of a node certificate, or over the limit. TLS only.
    GRPC_REFUSED = "grpc_connections_refused": Counter, "connections", [];
    /// The last measured round trip to another node. Deadlines between nodes grow with it.
    ROUND_TRIP = "grpc_round_trip_seconds": Gauge, "seconds", ["peer"];
    /// 1 on the active controller, 0 on the others.
    ACTIVE = "quorum_active_controller": Gauge, "", [];
    /// The Raft term, reported by the active controller.
    EPOCH = "quorum_epoch": Gauge, "", [];
    /// Quorum members, reported by the active controller.
    MEMBERS = "quorum_members": Gauge, "nodes", ["kind"];
    /// How far a quorum member is behind, reported by the active controller.
    MEMBER_LAG = "quorum_member_lag": Gauge, "entries", ["node"];
    /// 1 while a plan is running, reported by the active controller.
    PLAN_RUNNING = "plan_running": Gauge, "", [];
    /// 1 while a plan is paused, reported by the active controller.
    PLAN_PAUSED = "plan_paused": Gauge, "", [];
    /// 1 while a plan or self-healing is blocked; `klamm cluster why` gives the reason.
    PLAN_WAITING = "plan_waiting": Gauge, "", [];
    /// The active plan's unfinished moves, reported by the active controller.
    PLAN_MOVES = "plan_moves_remaining": Gauge, "moves", [];
    /// The data that the active plan has yet to copy, reported by the active controller.
    PLAN_BYTES = "plan_remaining_bytes": Gauge, "bytes", [];
    /// 1 while this broker is fenced.
    FENCED = "broker_fenced": Gauge, "", [];
    /// The size of this broker's replicas of deleted topics, which the other replica metrics leave out.
    DELETED_BYTES = "broker_deleted_topic_bytes": Gauge, "bytes", [];
    /// Replicas on this broker, by role.
    REPLICAS = "broker_replicas": Gauge, "replicas", ["role"];
    /// Partitions led by this broker that have an out-of-sync replica.
    UNDER_REPLICATED = "broker_under_replicated_partitions": Gauge, "partitions", [];
    /// Partitions led by this broker whose ISR is below `min.insync.replicas`; they reject `acks=all` writes.
    UNDER_MIN_ISR = "broker_under_min_isr_partitions": Gauge, "partitions", [];
    /// Produce requests waiting for acknowledgement, counted once per partition.
    WAITING = "broker_waiting_produces": Gauge, "requests", [];
    /// Bytes of records on this broker's disk.
    LOG_BYTES = "broker_log_bytes": Gauge, "bytes", [];
    /// Bytes written but not yet flushed. With `klamm.durability=replicated` they may already be acknowledged.
    UNFLUSHED = "broker_unflushed_bytes": Gauge, "bytes", [];
    /// Total size of the disks that hold the working data directories.
    DISK_BYTES = "broker_disk_bytes": Gauge, "bytes", [];
    /// Free space on these disks, not counting the node's reserve.
    DISK_FREE = "broker_disk_free_bytes": Gauge, "bytes", [];
    /// The free-space threshold of each level: `low` warns, `full` rejects producers, `read-only` stops all appends.
    DISK_MARK = "broker_disk_mark_bytes": Gauge, "bytes", ["level"];
    /// 1 for the disk's current free-space level; with several disks, for the level of the emptiest.
    DISK_LEVEL = "broker_disk_level": Gauge, "", ["level"];
    /// Age of the oldest unfinished flush; it grows when the disk stalls.
    OLDEST_FLUSH = "broker_oldest_flush_seconds": Gauge, "seconds", [];
    /// The share of roughly the last minute in which writes waited 10 ms or more for the disk; with several, the worst.
    DISK_SATURATION = "broker_disk_saturation": Gauge, "", [];
    /// The high watermark, reported by the leader: the offset of the next record that consumers will see.
    HIGH_WATERMARK = "partition_high_watermark": Gauge, "offset", ["topic", "partition"];
    /// The first readable offset of a partition, reported by the leader.
    LOG_START = "partition_log_start_offset": Gauge, "offset", ["topic", "partition"];
    /// Size of a partition on its leader's disk.
    PARTITION_BYTES = "partition_log_bytes": Gauge, "bytes", ["topic", "partition"];
    /// Records that a follower has not yet acknowledged, reported by the leader.
    REPLICA_LAG = "replica_lag": Gauge, "records", ["topic", "partition", "follower"];
    /// Groups that this broker coordinates.
    GROUPS = "groups": Gauge, "groups", ["state"];
    /// A group's committed offset. Subtract it from `klamm_partition_high_watermark` to get one partition's lag.
    GROUP_OFFSET = "group_committed_offset": Gauge, "offset", ["group", "topic", "partition"];
    /// A group's lag in a topic, summed over the partitions with a committed offset. Reported by the coordinator.
    GROUP_LAG = "group_lag": Gauge, "records", ["group", "topic"];
    /// Replaces `klamm_group_lag` while a leader does not respond: the lag in the topic's other partitions.
    GROUP_PARTIAL_LAG = "group_partial_lag": Gauge, "records", ["group", "topic"];
    /// Series omitted from `klamm_group_lag` because a partition's leader did not respond.
    GROUP_LAGS_UNKNOWN = "group_lags_unknown": Gauge, "series", [];
    /// Groups whose lag and committed offsets are omitted from the metrics because there are too many.
    GROUPS_LEFT_OUT = "groups_left_out": Gauge, "groups", [];
    /// Transactional ids that this broker coordinates. Open transactions have the state `Ongoing`.
    TRANSACTIONS = "transactions": Gauge, "transactional ids", ["state"];
}

/// The most samples of committed offsets in one answer. Clients decide how many offsets a group has.
const GROUP_SAMPLES_MAX: usize = 20_000;
/// Groups that are not reached within this time are left out, and counted.
const SURVEY_MAX: Duration = Duration::from_secs(1);
/// Parts that do not answer within this time are left out.
const ANSWER_MAX: Duration = Duration::from_secs(2);

/// The definitions of all metrics of a node, except those of the front end.
pub fn definitions() -> Vec<&'static Definition> {
    let counted = metrics::Metrics::DEFINITIONS
        .iter()
        .chain(coordinator::Metrics::DEFINITIONS)
        .chain(klamm_broker::memory::Metrics::DEFINITIONS);
    DEFINITIONS
        .iter()
        .chain(crate::clocks::DEFINITIONS)
        .chain(klamm_broker::log_queue::DEFINITIONS)
        .chain(share_group_metrics::DEFINITIONS)
        .chain(storage_metrics::DEFINITIONS)
        .chain(crate::latencies::DEFINITIONS)
        .chain(crate::machine::metrics::DEFINITIONS)
        .copied()
        .chain(counted)
        .chain(klamm_broker::tier::definitions())
        .collect()
}

impl Node {
    /// The current values of all metrics of this node.
    pub async fn metrics(&self) -> Vec<Family> {
        let image = self.published.image();
        let mut families = vec![with(&NODE, [(env!("CARGO_PKG_VERSION").to_owned(), 1)])];
        families.extend(metadata(&image, *self.committed.borrow()));
        families.extend(storage_metrics::of_cluster(&image));
        families.extend(crate::machine::metrics::families(&self.budgets));
        if self.tracer.is_on() {
            let counts = self.tracer.counts();
            families.push(Family::single(&SPANS_SENT, Value::Count(counts.sent)));
            families.push(Family::single(&SPANS_DROPPED, Value::Count(counts.dropped)));
        }
        let refused = self.tls.refused().map(Value::Count);
        families.extend(refused.map(|count| Family::single(&GRPC_REFUSED, count)));
        families.push(round_trips(&self.inside.dialer));
        families.extend(self.quorum().await);
        families.extend(self.clocks.families());
        families.extend(klamm_broker::log_queue::families());
        let of_broker = self.broker.as_ref().map(|broker| broker.partitions.room());
        let found = of_broker.or_else(|| self.space.as_ref().map(|space| space.room()));
        families.extend(found.iter().flat_map(room));
        if let Some(broker) = &self.broker {
            families.push(gauge(&FENCED, u64::from(!image.is_alive(self.id))));
            families.extend(broker.backend.assessments.families(&image, self.id));
            families.extend(broker.partitions.validation().violations.family(&image));
            families.extend(storage_metrics::of_broker(&image, self.id, &broker.partitions));
            let asked = tokio::time::timeout(ANSWER_MAX, broker.partitions.statuses());
            if let Ok(statuses) = asked.await {
                let is_deleted = |status: &PartitionStatus| image.deleted_topic(status.partition.topic).is_some();
                let (deleted, statuses): (Vec<_>, Vec<_>) = statuses.into_iter().partition(is_deleted);
                families.push(gauge(&DELETED_BYTES, deleted.iter().map(|one| one.size_bytes).sum()));
                families.extend(replicas(&statuses));
                families.extend(led(&image, &statuses));
                let shares = tokio::time::timeout(ANSWER_MAX, share_group_metrics::families(&broker.partitions));
                families.extend(shares.await.unwrap_or_default());
            }
            let oldest = broker.partitions.oldest_flush().unwrap_or_default();
            families.push(Family::single(&OLDEST_FLUSH, Value::Gauge(oldest.as_secs_f64())));
            let percent = broker
                .partitions
                .directories()
                .iter()
                .map(|one| one.saturation_percent)
                .max();
            let saturation = f64::from(percent.unwrap_or(0)) / 100.0;
            families.push(Family::single(&DISK_SATURATION, Value::Gauge(saturation)));
            families.extend(groups(self, broker).await);
            families.extend(transactions(broker).await);
            families.extend(broker.partitions.metrics().families());
            families.extend(broker.backend.coordinators.metrics().families());
            families.extend(broker.partitions.state_memory().families());
        }
        families
    }

    /// When the certificates for connections between nodes expire.
    pub fn certificate_expiries(&self) -> Vec<Expiry> {
        self.tls.expiries()
    }

    /// The metrics of the quorum. Only its leader knows the state of the other members.
    async fn quorum(&self) -> Vec<Family> {
        let Some(controller) = &self.controller else {
            return Vec::new();
        };
        let mut families = vec![gauge(&ACTIVE, u64::from(controller.is_active()))];
        let Some(plan) = controller.plan_gauges() else {
            return families;
        };
        families.extend([
            gauge(&PLAN_RUNNING, u64::from(plan.running)),
            gauge(&PLAN_PAUSED, u64::from(plan.paused)),
            gauge(&PLAN_WAITING, u64::from(plan.waiting)),
            gauge(&PLAN_MOVES, plan.moves_remaining),
            gauge(&PLAN_BYTES, plan.remaining_bytes),
        ]);
        let Ok(quorum) = controller.describe_quorum().await else {
            return families;
        };
        families.push(Family::single(&EPOCH, Value::Gauge(quorum.leader_epoch as f64)));
        let voters = quorum.members.iter().filter(|member| member.is_voter).count();
        let observers = quorum.members.len() - voters;
        families.push(with(
            &MEMBERS,
            [
                ("voter".to_owned(), voters as u64),
                ("observer".to_owned(), observers as u64),
            ],
        ));
        let log_end = quorum
            .members
            .iter()
            .map(|member| member.log_end_offset)
            .max()
            .unwrap_or(0);
        let lags = quorum.members.iter().filter(|member| member.log_end_offset >= 0);
        let lags = lags.map(|member| (member.node_id.to_string(), log_end.abs_diff(member.log_end_offset)));
        families.push(with(&MEMBER_LAG, lags));
        families
    }
}

fn gauge(definition: &'static Definition, value: u64) -> Family {
    Family::single(definition, Value::Gauge(value as f64))
}

/// A metric with one label.
fn with(definition: &'static Definition, values: impl IntoIterator<Item = (String, u64)>) -> Family {
    let mut family = Family::new(definition);
    for (label, value) in values {
        family.push(vec![label], Value::Gauge(value as f64));
    }
    family
}

fn round_trips(dialer: &klamm_transport::Dialer) -> Family {
    let mut family = Family::new(&ROUND_TRIP);
    for (peer, round_trip) in dialer.round_trips().all() {
        family.push(vec![peer.to_string()], Value::Gauge(round_trip.as_secs_f64()));
    }
    family
}

fn metadata(image: &Image, committed: u64) -> Vec<Family> {
    let alive = image.brokers().keys().filter(|&&node| image.is_alive(node)).count();
    let fenced = image.brokers().len() - alive;
    let partitions = image.live_topics().flat_map(|topic| &topic.partitions);
    let leaderless = partitions.filter(|partition| partition.leader.is_none()).count();
    let short = image.live_topics().filter_map(|topic| {
        let factors = Vec::from_iter(topic.partitions.iter().map(|partition| partition.original().len()));
        let count = short_of_replicas(&factors).count() as u64;
        (count > 0).then(|| (topic.name.to_string(), count))
    });
    vec![
        gauge(&APPLIED, image.applied_index()),
        gauge(&COMMITTED, committed),
        gauge(&RECOVERY_HOLD, u64::from(image.has_recovery_hold())),
        gauge(&DELETED_TOPICS, image.deleted_topics().count() as u64),
        with(
            &BROKERS,
            [("alive".to_owned(), alive as u64), ("fenced".to_owned(), fenced as u64)],
        ),
        gauge(&LEADERLESS, leaderless as u64),
        with(&SHORT, short),
    ]
}

fn room(room: &Room) -> Vec<Family> {
    let thresholds = [
        (Level::Low, room.thresholds.low),
        (Level::Full, room.thresholds.full),
        (Level::ReadOnly, room.thresholds.read_only),
    ];
    let levels = Level::ALL.map(|level| (level.name().to_owned(), u64::from(level == room.level)));
    vec![
        gauge(&DISK_BYTES, room.capacity),
        gauge(&DISK_FREE, room.available),
        with(
            &DISK_MARK,
            thresholds.map(|(level, bytes)| (level.name().to_owned(), bytes)),
        ),
        with(&DISK_LEVEL, levels),
    ]
}

/// Metrics that are not given for each partition.
fn replicas(statuses: &[PartitionStatus]) -> Vec<Family> {
    let in_role = |role| statuses.iter().filter(move |status| status.role == role);
    let roles = [
        ("leader", PartitionRole::Leader),
        ("follower", PartitionRole::Follower),
        ("none", PartitionRole::None),
        ("stopped", PartitionRole::Stopped),
    ];
    let counts = roles.map(|(name, role)| (name.to_owned(), in_role(role).count() as u64));
    let led = || in_role(PartitionRole::Leader);
    let sum = |figure: fn(&PartitionStatus) -> u64| statuses.iter().map(figure).sum();
    vec![
        with(&REPLICAS, counts),
        gauge(
            &UNDER_REPLICATED,
            led().filter(|status| status.isr.len() < status.replicas).count() as u64,
        ),
        gauge(
            &UNDER_MIN_ISR,
            led().filter(|status| status.isr.len() < status.min_isr).count() as u64,
        ),
        gauge(&WAITING, sum(|status| status.waiting_produces as u64)),
        gauge(&LOG_BYTES, sum(|status| status.size_bytes)),
        gauge(&UNFLUSHED, sum(|status| status.unflushed_bytes)),
    ]
}

/// Metrics of each partition that this broker leads.
fn led(image: &Image, statuses: &[PartitionStatus]) -> Vec<Family> {
    let mut families = [&HIGH_WATERMARK, &LOG_START, &PARTITION_BYTES].map(Family::new);
    let mut lags = Family::new(&REPLICA_LAG);
    for status in statuses.iter().filter(|status| status.role == PartitionRole::Leader) {
        let Some(topic) = image.live_topic(status.partition.topic) else {
            continue;
        };
        let labels = || vec![topic.name.to_string(), status.partition.partition.to_string()];
        let figures = [
            status.high_watermark.0,
            status.log_start_offset.0,
            status.size_bytes as i64,
        ];
        for (family, figure) in families.iter_mut().zip(figures) {
            family.push(labels(), Value::Gauge(figure as f64));
        }
        for (follower, written) in &status.followers {
            let mut labels = labels();
            labels.push(follower.to_string());
            lags.push(labels, Value::Gauge(lag(status, *written)));
        }
    }
    families.into_iter().chain([lags]).collect()
}

/// A follower that has acknowledged nothing may lack every record.
fn lag(status: &PartitionStatus, written: Option<Offset>) -> f64 {
    let from = written.map_or(status.log_start_offset.0, |offset| offset.0);
    (status.log_end_offset.0 - from).max(0) as f64
}

async fn groups(node: &Node, broker: &Broker) -> Vec<Family> {
    let coordinators = &broker.backend.coordinators;
    let image = node.image();
    let asked = tokio::time::timeout(ANSWER_MAX, survey(coordinators, &image));
    let Ok(Some((mut families, mut committed))) = asked.await else {
        return Vec::new();
    };
    let [mut offsets, mut lags, mut partial] = [&GROUP_OFFSET, &GROUP_LAG, &GROUP_PARTIAL_LAG].map(Family::new);
    let logs = node.follow_logs(&mut committed).await;
    let sums = group_lag::sum(&image, &committed, &logs);
    families.push(share_group_metrics::stalled(coordinators, &image, &committed, &sums).await);
    families.push(share_group_metrics::absent(coordinators, &committed).await);
    for ((group, topic), lag) in sums {
        let family = if lag.is_partial { &mut partial } else { &mut lags };
        family.push(
            vec![group.to_owned(), topic.to_owned()],
            Value::Gauge(lag.records as f64),
        );
    }
    let unknown = partial.samples.len() as u64;
    for one in committed {
        let labels = vec![one.group, one.topic, one.partition.to_string()];
        offsets.push(labels, Value::Gauge(one.offset as f64));
    }
    families.extend([offsets, lags, partial, gauge(&GROUP_LAGS_UNKNOWN, unknown)]);
    families
}

/// Returns `None` while a shard is loading.
async fn transactions(broker: &Broker) -> Option<Family> {
    let listed = broker
        .backend
        .coordinators
        .list_transactions(TransactionFilter::default());
    let listed = tokio::time::timeout(ANSWER_MAX, listed).await.ok()?.ok()?;
    let mut states: BTreeMap<String, u64> = BTreeMap::new();
    for transaction in &listed.transactions {
        *states.entry(transaction.state.name().to_owned()).or_default() += 1;
    }
    Some(with(&TRANSACTIONS, states))
}

/// Returns `None` while a shard is loading.
async fn survey(coordinators: &Coordinators, image: &Image) -> Option<(Vec<Family>, Vec<Committed>)> {
    let listed = coordinators.list(ListGroups::default()).await.ok()?;
    let mut states: BTreeMap<String, u64> = BTreeMap::new();
    for group in &listed {
        *states.entry(group.state.clone()).or_default() += 1;
    }
    let (mut offsets, mut told) = (Vec::new(), 0);
    let begun = Instant::now();
    for listed in &listed {
        if begun.elapsed() >= SURVEY_MAX {
            break;
        }
        let committed = match listed.kind.as_str() {
            share::KIND => share_starts(coordinators, image, &listed.group).await,
            _ => committed(coordinators, &listed.group).await,
        };
        if offsets.len() + committed.len() <= GROUP_SAMPLES_MAX {
            offsets.extend(committed);
            told += 1;
        }
    }
    let left_out = listed.len() - told;
    let counts = vec![with(&GROUPS, states), gauge(&GROUPS_LEFT_OUT, left_out as u64)];
    Some((counts, offsets))
}

#[cfg(test)]
pub(super) mod tests;
