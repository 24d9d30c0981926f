//! The table of cluster settings that are not defaults for topics.

use super::backoff;
use super::demotion::{ACTIONS, DEMOTED, DEMOTION_LAG, SLOW_BROKER_ACTION};
use super::group_table::{BACKOFFS, DELIVERY_COUNTS, LOCK_DURATIONS, RECORD_LOCKS, REPLICA_COUNTS};
use super::replication::{PRODUCER_EXPIRATION, SHARE_FACTOR, SHARE_MIN_ISR, TRANSACTIONS_MIN_ISR};
use super::streams::{self, STANDBYS, STANDBYS_MAX};
use super::table::{Bounds, ClusterSetting, INT, Kind, POSITIVE};
use super::tiers::{BACKUP_MAX_LOSS, BACKUP_RETENTION, BACKUP_VERIFY_RATE};

/// The topic in which the schema registry stores its schemas.
pub const SCHEMAS_TOPIC: &str = "_schemas";
/// The setting in which the schema registry records its highest id.
pub const HIGHEST_SCHEMA_ID: &str = "klamm.schemas.highest.id";
/// The setting that a quorum recovery turns on.
pub const RECOVERY_HOLD: &str = "klamm.recovery.hold";
pub(super) const ELECTION_WAIT: &str = "klamm.election.wait.ms";
pub(super) const DELETED_RETENTION: &str = "klamm.deleted.topic.retention.ms";
pub(super) const DELETED_PARTITIONS_MAX: &str = "klamm.deleted.topic.max.partitions";

/// Whether a setting keeps its value when a legacy AlterConfigs request omits it. Resetting these settings can lose data
/// or move leaders, and tools that were written for Kafka never name them.
pub fn survives_replacement(name: &str) -> bool {
    matches!(
        name,
        HIGHEST_SCHEMA_ID
            | RECOVERY_HOLD
            | ELECTION_WAIT
            | DELETED_RETENTION
            | DELETED_PARTITIONS_MAX
            | BACKUP_MAX_LOSS
            | BACKUP_RETENTION
            | DEMOTED
            | SLOW_BROKER_ACTION
    )
}

const fn cluster(
    name: &'static str,
    kind: Kind,
    default: &'static str,
    bounds: Bounds,
    doc: &'static str,
) -> ClusterSetting {
    ClusterSetting {
        name,
        kind,
        default,
        bounds,
        doc,
    }
}

/// All settings of the cluster that are not defaults for topics, sorted by name.
pub const CLUSTER_SETTINGS: &[ClusterSetting] = &[
    cluster(
        "auto.create.topics.enable",
        Kind::Boolean,
        "true",
        Bounds::Any,
        "Whether a topic is created when a client first requests it.",
    ),
    cluster(
        "auto.leader.rebalance.enable",
        Kind::Boolean,
        "true",
        Bounds::Any,
        "Whether leadership is periodically moved back to the preferred replicas.",
    ),
    cluster(
        "broker.session.timeout.ms",
        Kind::Int,
        "2000",
        Bounds::Range(100, INT),
        "How long a broker may go without a heartbeat before it is fenced. Six round trips are added.",
    ),
    cluster(
        "cluster.move.rate",
        Kind::Long,
        "104857600",
        Bounds::Range(0, i64::MAX),
        "The default rate of new plans, including self-healing, in bytes per second for each broker and direction. \
         0 means no limit.",
    ),
    cluster(
        "cluster.self.healing",
        Kind::Boolean,
        "false",
        Bounds::Any,
        "Whether the controller automatically rebuilds the replicas of lost brokers and disks, gives new brokers their \
         share and relieves nearly full disks.",
    ),
    cluster(
        "cluster.self.healing.delay.ms",
        Kind::Long,
        "900000",
        Bounds::Range(1000, i64::MAX),
        "How long a broker or a disk must be down before self-healing rebuilds its replicas elsewhere.",
    ),
    cluster(
        "cluster.self.healing.disk.percent",
        Kind::Int,
        "85",
        Bounds::Range(20, 100),
        "The disk usage above which self-healing moves replicas off a disk.",
    ),
    cluster(
        "default.replication.factor",
        Kind::Int,
        "3",
        Bounds::Range(1, 32_767),
        "The default replication factor for new topics. With fewer brokers, the missing replicas are added later.",
    ),
    cluster(
        "delete.topic.enable",
        Kind::Boolean,
        "true",
        Bounds::Any,
        "Whether topics may be deleted.",
    ),
    cluster(
        "errors.deadletterqueue.auto.create.topics.enable",
        Kind::Boolean,
        "false",
        Bounds::Any,
        "Whether a share group's dead-letter topic is created when it is first needed.",
    ),
    cluster(
        "errors.deadletterqueue.topic.name.prefix",
        Kind::String,
        "dlq.",
        Bounds::TopicName,
        "The required prefix of share groups' dead-letter topics. Empty allows any name.",
    ),
    cluster(
        "group.initial.rebalance.delay.ms",
        Kind::Int,
        "3000",
        Bounds::Range(0, INT),
        "How long a new group waits for more members before its first assignment.",
    ),
    cluster(
        "group.share.delivery.count.limit",
        Kind::Int,
        "5",
        DELIVERY_COUNTS,
        "The default for a group's share.delivery.count.limit.",
    ),
    cluster(
        "group.share.max.delivery.count.limit",
        Kind::Int,
        "25",
        DELIVERY_COUNTS,
        "The maximum for a group's share.delivery.count.limit.",
    ),
    cluster(
        "group.share.max.partition.max.record.locks",
        Kind::Int,
        "10000",
        RECORD_LOCKS,
        "The maximum for a group's share.partition.max.record.locks.",
    ),
    cluster(
        "group.share.max.record.lock.duration.ms",
        Kind::Int,
        "3600000",
        LOCK_DURATIONS,
        "The maximum for a group's share.record.lock.duration.ms.",
    ),
    cluster(
        backoff::CLUSTER_MAX,
        Kind::Int,
        "60000",
        BACKOFFS,
        "The maximum for a group's share.release.backoff.ms and share.release.backoff.max.ms.",
    ),
    cluster(
        "group.share.min.delivery.count.limit",
        Kind::Int,
        "2",
        DELIVERY_COUNTS,
        "The minimum for a group's share.delivery.count.limit.",
    ),
    cluster(
        "group.share.min.partition.max.record.locks",
        Kind::Int,
        "100",
        RECORD_LOCKS,
        "The minimum for a group's share.partition.max.record.locks.",
    ),
    cluster(
        "group.share.min.record.lock.duration.ms",
        Kind::Int,
        "100",
        LOCK_DURATIONS,
        "The minimum for a group's share.record.lock.duration.ms.",
    ),
    cluster(
        "group.share.partition.max.record.locks",
        Kind::Int,
        "2000",
        RECORD_LOCKS,
        "The default for a group's share.partition.max.record.locks.",
    ),
    cluster(
        "group.share.record.lock.duration.ms",
        Kind::Int,
        "30000",
        LOCK_DURATIONS,
        "The default for a group's share.record.lock.duration.ms.",
    ),
    cluster(
        streams::RECOVERY_LAG,
        Kind::Long,
        "10000",
        Bounds::Range(0, i64::MAX),
        "The default for a group's streams.acceptable.recovery.lag.",
    ),
    cluster(
        STANDBYS_MAX,
        Kind::Int,
        "2",
        REPLICA_COUNTS,
        "The maximum for a group's streams.num.standby.replicas, and for its default.",
    ),
    cluster(
        streams::WARMUPS_MAX,
        Kind::Int,
        "20",
        REPLICA_COUNTS,
        "The maximum for a group's streams.num.warmup.replicas, and for its default.",
    ),
    cluster(
        streams::OFFSET_INTERVAL_MIN,
        Kind::Int,
        "15000",
        Bounds::Range(1, INT),
        "The minimum for a group's streams.task.offset.interval.ms, and for its default.",
    ),
    cluster(
        STANDBYS,
        Kind::Int,
        "0",
        REPLICA_COUNTS,
        "The default for a group's streams.num.standby.replicas.",
    ),
    cluster(
        streams::WARMUPS,
        Kind::Int,
        "2",
        REPLICA_COUNTS,
        "The default for a group's streams.num.warmup.replicas.",
    ),
    cluster(
        streams::RACK_TAGS,
        Kind::List,
        "",
        Bounds::TagKeys,
        "The default for a group's streams.rack.aware.assignment.tags.",
    ),
    cluster(
        streams::OFFSET_INTERVAL,
        Kind::Int,
        "60000",
        Bounds::Range(1, INT),
        "The default for a group's streams.task.offset.interval.ms.",
    ),
    cluster(
        BACKUP_MAX_LOSS,
        Kind::Long,
        "-1",
        Bounds::ValueOrRange(-1, 1000, i64::MAX),
        "The most time whose writes a restore from the bucket may lose. The cluster takes restore points often enough \
         to keep this limit. -1 turns backups off.",
    ),
    cluster(
        BACKUP_RETENTION,
        Kind::Long,
        "86400000",
        Bounds::Range(0, i64::MAX),
        "How long restore points are kept, and so how far back a restore can go. The newest one is always kept.",
    ),
    cluster(
        BACKUP_VERIFY_RATE,
        Kind::Long,
        "10485760",
        Bounds::Range(0, i64::MAX),
        "The rate at which the cluster reads its backup back to find damage. With 0, only `klamm backup verify` does \
         so, without a limit.",
    ),
    cluster(
        DELETED_PARTITIONS_MAX,
        Kind::Int,
        "10000",
        Bounds::Range(1, 100_000),
        "The maximum number of partitions in deleted topics. Above it, the oldest deleted topics are purged early, \
         but never the newest one.",
    ),
    cluster(
        DELETED_RETENTION,
        Kind::Long,
        "86400000",
        Bounds::Range(0, i64::MAX),
        "How long a deleted topic can be restored. A change also applies to topics that are already deleted, and 0 \
         makes deletions final. The default is 0 in clusters that were created below metadata level 9.",
    ),
    cluster(
        DEMOTION_LAG,
        Kind::Long,
        "5000",
        Bounds::ValueOrRange(-1, 1000, INT),
        "How far a demoted replica outside the ISR may lag before producers are slowed to its pace. If another replica \
         fails, writes pause until the demoted one has caught up. With -1, the lag and that pause have no bound.",
    ),
    cluster(
        ELECTION_WAIT,
        Kind::Long,
        "30000",
        Bounds::Range(0, i64::MAX),
        "How long a restarted replica waits for absent replicas, whose logs would show whether it is an old copy. \
         It is then elected unverified. With 0, logs are not compared, and the first eligible replica leads.",
    ),
    cluster(
        "klamm.max.groups",
        Kind::Int,
        "1000000",
        Bounds::Range(1, INT),
        "The maximum number of groups, including those that only have committed offsets. \
         Each partition of __consumer_offsets gets an equal share, rounded up. Existing groups keep working.",
    ),
    cluster(
        "klamm.max.partitions",
        Kind::Int,
        "200000",
        Bounds::Range(1, INT),
        "The maximum number of partitions, not counting replicas, internal topics and _schemas. Existing partitions \
         keep working.",
    ),
    cluster(
        "klamm.max.topics",
        Kind::Int,
        "100000",
        Bounds::Range(1, INT),
        "The maximum number of topics, not counting internal topics and _schemas. Existing topics keep working.",
    ),
    cluster(
        "klamm.max.transactional.ids",
        Kind::Int,
        "10000000",
        Bounds::Range(1, INT),
        "The maximum number of transactional ids that have not expired. \
         Each partition of __transaction_state gets an equal share, rounded up. Existing ids keep working.",
    ),
    cluster(
        RECOVERY_HOLD,
        Kind::Boolean,
        "false",
        Bounds::Any,
        "Whether retention, compaction and automatic unclean elections are suspended. A quorum recovery turns the \
         hold on, because the recovered settings may be outdated.",
    ),
    cluster(
        HIGHEST_SCHEMA_ID,
        Kind::Int,
        "0",
        Bounds::Range(0, INT),
        "The highest schema id so far. The registry maintains this value so that it never reuses an id, even after \
         _schemas is deleted. The value can be raised or deleted, but not lowered.",
    ),
    cluster(
        "klamm.schemas.max.bytes",
        Kind::Long,
        "268435456",
        POSITIVE,
        "The maximum total size of the schema registry's schemas and settings, which every node keeps in memory. \
         Existing schemas keep working.",
    ),
    cluster(
        "klamm.schemas.protection.enable",
        Kind::Boolean,
        "true",
        Bounds::Any,
        "Whether to refuse deleting _schemas, deleting its records, adding partitions to it \
         and changing its cleanup.policy away from compact.",
    ),
    cluster(
        super::STRICT_SCHEMA_ACLS,
        Kind::Boolean,
        "false",
        Bounds::Any,
        "Whether deleting a subject's schemas, or changing its compatibility level or other settings, requires \
         ALTER_CONFIGS on the subject's topics instead of WRITE. Registering a compatible version always requires only WRITE.",
    ),
    cluster(
        SLOW_BROKER_ACTION,
        Kind::String,
        "demote",
        Bounds::OneOf(ACTIONS),
        "What the controller does about one slow, blocked or flapping broker. With demote-leaders, the broker stays in \
         its ISRs. The default is report in clusters that were created below metadata level 11.",
    ),
    cluster(
        "num.partitions",
        Kind::Int,
        "1",
        Bounds::Range(1, INT),
        "The default number of partitions for new topics.",
    ),
    cluster(
        PRODUCER_EXPIRATION,
        Kind::Int,
        "86400000",
        Bounds::Range(1, INT),
        "How long a partition remembers an idle producer, and so recognises its retries as duplicates.",
    ),
    cluster(
        "replica.lag.time.max.ms",
        Kind::Long,
        "2000",
        Bounds::Range(100, i64::MAX),
        "A follower leaves the ISR when it has not caught up for this long, unless it is advancing about as fast \
         as the other replicas.",
    ),
    cluster(
        SHARE_MIN_ISR,
        Kind::Int,
        "2",
        Bounds::Range(1, 32_767),
        "If set, the minimum ISR of __consumer_offsets, which holds the state of share groups. If \
         min.insync.replicas is also set, the higher value applies.",
    ),
    cluster(
        SHARE_FACTOR,
        Kind::Int,
        "1",
        Bounds::Range(1, 32_767),
        "A lower bound for the replication factor of __consumer_offsets, which holds the state of share groups.",
    ),
    cluster(
        TRANSACTIONS_MIN_ISR,
        Kind::Int,
        "2",
        Bounds::Range(1, INT),
        "If set, the minimum ISR of __transaction_state, in place of the cluster's min.insync.replicas.",
    ),
];
