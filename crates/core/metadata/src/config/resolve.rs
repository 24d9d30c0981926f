//! The effective values of settings as Rust types: the topic's own value, else the cluster's default, else the built-in
//! one.
//!
//! Values were checked when they were set. A value that this program cannot read, because a newer one wrote it, is
//! ignored.

use std::str::FromStr;

pub use klamm_types::Durability;
use klamm_types::NodeId;

use super::cluster_table::{DELETED_PARTITIONS_MAX, DELETED_RETENTION};
use super::replication::PRODUCER_EXPIRATION;
use super::{SCHEMAS_TOPIC, TierConfig, table};
use crate::image::{Image, PartitionState, Resource, Topic};

/// The codec with which batches are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compression {
    /// As the producer sent them.
    Producer,
    Uncompressed,
    Gzip,
    Snappy,
    Lz4,
    Zstd,
}

/// Which clock provides the timestamps of records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TimestampType {
    CreateTime,
    LogAppendTime,
}

/// The effective settings of a topic. Times are in milliseconds; -1 means "no limit" where it does in Kafka.
#[derive(Clone, Debug, PartialEq)]
pub struct TopicConfig {
    /// Whether old segments are deleted by age and size. If not, `retention_ms` and `retention_bytes` are -1 here.
    pub cleanup_delete: bool,
    pub cleanup_compact: bool,
    pub compression: Compression,
    pub compression_gzip_level: i32,
    pub compression_lz4_level: i32,
    pub compression_zstd_level: i32,
    pub delete_retention_ms: i64,
    pub durability: Durability,
    pub file_delete_delay_ms: i64,
    pub flush_messages: i64,
    pub flush_ms: i64,
    pub index_interval_bytes: i32,
    pub max_compaction_lag_ms: i64,
    pub max_message_bytes: i32,
    pub max_decompressed_message_bytes: i32,
    pub message_timestamp_after_max_ms: i64,
    pub message_timestamp_before_max_ms: i64,
    pub message_timestamp_type: TimestampType,
    pub min_cleanable_dirty_ratio: f64,
    pub min_compaction_lag_ms: i64,
    /// As set. For a partition the value is never more than its number of replicas.
    pub min_insync_replicas: i32,
    /// The same for all topics.
    pub producer_id_expiration_ms: i64,
    pub retention_bytes: i64,
    pub retention_ms: i64,
    pub segment_bytes: i32,
    pub segment_index_bytes: i32,
    pub segment_jitter_ms: i64,
    pub segment_ms: i64,
    /// `None` if the topic is not tiered.
    pub tier: Option<TierConfig>,
    pub unclean_leader_election_enable: bool,
}

/// The effective cluster settings that are not defaults for topics.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClusterConfig {
    pub auto_create_topics_enable: bool,
    pub auto_leader_rebalance_enable: bool,
    pub broker_session_timeout_ms: i32,
    pub default_replication_factor: i32,
    pub delete_topic_enable: bool,
    pub group_initial_rebalance_delay_ms: i32,
    pub max_groups: usize,
    pub max_partitions: usize,
    pub max_topics: usize,
    pub max_transactional_ids: usize,
    pub num_partitions: i32,
    pub replica_lag_time_max_ms: i64,
    pub schemas_highest_id: u32,
    pub schemas_max_bytes: usize,
    pub schemas_protection_enable: bool,
}

/// The effective settings of plans and of self-healing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PlanConfig {
    pub move_rate: u64,
    pub self_healing: bool,
    pub self_healing_delay_ms: u64,
    pub self_healing_disk_percent: u64,
}

/// The settings of a group. For those that are `None`, the settings of the coordinator's node apply.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct GroupConfig {
    pub consumer_assignment_interval_ms: Option<u32>,
    pub consumer_heartbeat_interval_ms: Option<u32>,
    pub consumer_session_timeout_ms: Option<u32>,
    pub share_heartbeat_interval_ms: Option<u32>,
    pub share_session_timeout_ms: Option<u32>,
    pub streams_assignment_interval_ms: Option<u32>,
    pub streams_heartbeat_interval_ms: Option<u32>,
    pub streams_initial_rebalance_delay_ms: Option<u32>,
    pub streams_session_timeout_ms: Option<u32>,
}

impl Image {
    /// `klamm.election.wait.ms`.
    pub fn election_wait_ms(&self) -> u64 {
        cluster(self, super::cluster_table::ELECTION_WAIT)
    }

    /// The groups with settings of their own, sorted by name.
    pub fn group_configs(&self) -> impl Iterator<Item = (&str, GroupConfig)> {
        let groups = self.configs().range(Resource::Group("".into())..);
        groups.filter_map(|(resource, settings)| {
            let Resource::Group(name) = resource else { return None };
            let value = |name: &str| settings.get(name)?.parse().ok();
            let config = GroupConfig {
                consumer_assignment_interval_ms: value("consumer.assignment.interval.ms"),
                consumer_heartbeat_interval_ms: value("consumer.heartbeat.interval.ms"),
                consumer_session_timeout_ms: value("consumer.session.timeout.ms"),
                share_heartbeat_interval_ms: value("share.heartbeat.interval.ms"),
                share_session_timeout_ms: value("share.session.timeout.ms"),
                streams_assignment_interval_ms: value("streams.assignment.interval.ms"),
                streams_heartbeat_interval_ms: value("streams.heartbeat.interval.ms"),
                streams_initial_rebalance_delay_ms: value("streams.initial.rebalance.delay.ms"),
                streams_session_timeout_ms: value("streams.session.timeout.ms"),
            };
            Some((&**name, config))
        })
    }

    /// The effective settings of a topic, whether or not it exists.
    pub fn effective_config(&self, topic: &str) -> TopicConfig {
        Lookup::new(self, topic).topic_config()
    }

    /// The effective settings of the cluster.
    pub fn cluster_config(&self) -> ClusterConfig {
        ClusterConfig {
            auto_create_topics_enable: cluster(self, "auto.create.topics.enable"),
            auto_leader_rebalance_enable: cluster(self, "auto.leader.rebalance.enable"),
            broker_session_timeout_ms: cluster(self, "broker.session.timeout.ms"),
            default_replication_factor: cluster(self, "default.replication.factor"),
            delete_topic_enable: cluster(self, "delete.topic.enable"),
            group_initial_rebalance_delay_ms: cluster(self, "group.initial.rebalance.delay.ms"),
            max_groups: cluster(self, "klamm.max.groups"),
            max_partitions: cluster(self, "klamm.max.partitions"),
            max_topics: cluster(self, "klamm.max.topics"),
            max_transactional_ids: cluster(self, "klamm.max.transactional.ids"),
            num_partitions: cluster(self, "num.partitions"),
            replica_lag_time_max_ms: cluster(self, "replica.lag.time.max.ms"),
            schemas_highest_id: cluster(self, "klamm.schemas.highest.id"),
            schemas_max_bytes: cluster(self, "klamm.schemas.max.bytes"),
            schemas_protection_enable: cluster(self, "klamm.schemas.protection.enable"),
        }
    }

    pub fn plan_config(&self) -> PlanConfig {
        PlanConfig {
            move_rate: cluster(self, "cluster.move.rate"),
            self_healing: cluster(self, "cluster.self.healing"),
            self_healing_delay_ms: cluster(self, "cluster.self.healing.delay.ms"),
            self_healing_disk_percent: cluster(self, "cluster.self.healing.disk.percent"),
        }
    }

    /// How long a deleted topic can be restored; 0 if deletions are final.
    pub fn deleted_topic_retention_ms(&self) -> i64 {
        match self.lacks_deleted_topics() {
            Some(_) => 0,
            None => cluster(self, DELETED_RETENTION),
        }
    }

    pub(crate) fn deleted_partitions_max(&self) -> usize {
        cluster(self, DELETED_PARTITIONS_MAX)
    }

    /// The value of a cluster setting that nobody has set. An upgrade must not start to keep deleted data, or to demote
    /// brokers.
    pub(super) fn built_in_default(&self, setting: &table::ClusterSetting) -> &'static str {
        match setting.name {
            DELETED_RETENTION if self.first_level().is_none() => "0",
            super::SLOW_BROKER_ACTION if self.first_level() < Some(crate::feature::DEMOTION_LEVEL) => "report",
            _ => setting.default,
        }
    }

    /// Whether requests that would destroy this topic's schemas are refused.
    pub fn is_protected(&self, topic: &str) -> bool {
        topic == SCHEMAS_TOPIC && self.cluster_config().schemas_protection_enable
    }

    /// How many in-sync replicas this partition needs: `min.insync.replicas`, capped at the replication factor.
    pub fn effective_min_isr(&self, topic: &Topic, state: &PartitionState) -> usize {
        state.min_isr(self.min_insync_replicas(&topic.name))
    }

    /// `min.insync.replicas` of a topic, as set.
    pub fn min_insync_replicas(&self, topic: &str) -> i32 {
        Lookup::new(self, topic).value("min.insync.replicas")
    }

    pub fn allows_unclean_election(&self, topic: &str) -> bool {
        Lookup::new(self, topic).value("unclean.leader.election.enable")
    }

    /// `klamm.durability` of a topic, taking `flush.messages=1` into account.
    pub fn durability(&self, topic: &str) -> Durability {
        Lookup::new(self, topic).durability()
    }
}

pub(crate) fn min_isr_for(min_insync_replicas: i32, replicas: &[NodeId]) -> usize {
    usize::try_from(min_insync_replicas.max(1)).map_or(replicas.len(), |min| min.min(replicas.len()))
}

/// The value of a setting of the cluster.
pub(super) fn cluster<T: FromStr + Default>(image: &Image, name: &str) -> T {
    let given = image.cluster_default(name);
    let default = table::cluster_setting(name).map_or("", |setting| image.built_in_default(&setting));
    read(given.unwrap_or(default), default)
}

/// The value as a Rust type. One that cannot be read counts as the default, which stands only in the table.
pub(super) fn read<T: FromStr + Default>(value: &str, default: &str) -> T {
    let value = value.parse().or_else(|_| default.parse());
    debug_assert!(value.is_ok(), "the table has a default of this type");
    value.unwrap_or_default()
}

/// Looks up the settings of one topic.
struct Lookup<'a> {
    image: &'a Image,
    name: &'a str,
    topic: Resource,
}

impl Lookup<'_> {
    fn new<'a>(image: &'a Image, name: &'a str) -> Lookup<'a> {
        let topic = Resource::Topic(name.into());
        Lookup { image, name, topic }
    }

    /// The effective value and the default.
    fn find(&self, name: &str) -> (&str, &'static str) {
        let Some(setting) = table::topic_setting(name) else {
            return ("", "");
        };
        let of_cluster = |name| self.image.cluster_default(self.image.cluster_name_for(self.name, name));
        let own = self.image.config(&self.topic, name);
        let given = own.or_else(|| setting.cluster_name.and_then(of_cluster));
        (given.unwrap_or(setting.default), setting.default)
    }

    fn text(&self, name: &str) -> &str {
        self.find(name).0
    }

    fn value<T: FromStr + Default>(&self, name: &str) -> T {
        let (value, default) = self.find(name);
        read(value, default)
    }

    /// The topic's own `klamm.durability` or `flush.messages` goes before the cluster's.
    fn durability(&self) -> Durability {
        let places = [
            (&self.topic, "flush.messages"),
            (&Resource::ClusterDefaults, "log.flush.interval.messages"),
        ];
        for (resource, flush) in places {
            match self.image.config(resource, "klamm.durability") {
                Some("replicated") => return Durability::Replicated,
                Some(_) => return Durability::Fsync,
                None if self.image.config(resource, flush) == Some("1") => return Durability::Fsync,
                None => {}
            }
        }
        match self.image.static_default("klamm.durability") {
            Some("replicated") => Durability::Replicated,
            _ => Durability::Fsync,
        }
    }

    fn topic_config(&self) -> TopicConfig {
        let policies = self.text("cleanup.policy");
        let cleanup_delete = policies.split(',').any(|policy| policy == "delete");
        let limit = |name| if cleanup_delete { self.value(name) } else { -1 };
        let tier = self.image.tier_config(self.name);
        TopicConfig {
            cleanup_delete,
            // A node's settings can change the default policy without the checks of a request.
            cleanup_compact: tier.is_none() && policies.split(',').any(|policy| policy == "compact"),
            compression: match self.text("compression.type") {
                "uncompressed" => Compression::Uncompressed,
                "gzip" => Compression::Gzip,
                "snappy" => Compression::Snappy,
                "lz4" => Compression::Lz4,
                "zstd" => Compression::Zstd,
                _ => Compression::Producer,
            },
            compression_gzip_level: self.value("compression.gzip.level"),
            compression_lz4_level: self.value("compression.lz4.level"),
            compression_zstd_level: self.value("compression.zstd.level"),
            delete_retention_ms: self.value("delete.retention.ms"),
            durability: self.durability(),
            file_delete_delay_ms: self.value("file.delete.delay.ms"),
            flush_messages: self.value("flush.messages"),
            flush_ms: self.value("flush.ms"),
            index_interval_bytes: self.value("index.interval.bytes"),
            max_compaction_lag_ms: self.value("max.compaction.lag.ms"),
            max_message_bytes: self.value("max.message.bytes"),
            max_decompressed_message_bytes: self.value(super::RECORD_LIMIT),
            message_timestamp_after_max_ms: self.value("message.timestamp.after.max.ms"),
            message_timestamp_before_max_ms: self.value("message.timestamp.before.max.ms"),
            message_timestamp_type: match self.text("message.timestamp.type") {
                "LogAppendTime" => TimestampType::LogAppendTime,
                _ => TimestampType::CreateTime,
            },
            min_cleanable_dirty_ratio: self.value("min.cleanable.dirty.ratio"),
            min_compaction_lag_ms: self.value("min.compaction.lag.ms"),
            min_insync_replicas: self.value("min.insync.replicas"),
            producer_id_expiration_ms: cluster(self.image, PRODUCER_EXPIRATION),
            retention_bytes: limit("retention.bytes"),
            retention_ms: limit("retention.ms"),
            segment_bytes: self.value("segment.bytes"),
            segment_index_bytes: self.value("segment.index.bytes"),
            segment_jitter_ms: self.value("segment.jitter.ms"),
            segment_ms: self.value("segment.ms"),
            tier,
            unclean_leader_election_enable: self.value("unclean.leader.election.enable"),
        }
    }
}
