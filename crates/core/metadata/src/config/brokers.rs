//! The effective values of broker settings and replication throttles. A broker's own value takes precedence over the
//! cluster's. If the metadata has neither, the caller falls back to the settings that the node was started with.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::time::Duration;

use klamm_types::{NodeId, PartitionId};

use super::broker_table::{
    CLEANER_RATE, COMPACTION_RATE, CONSUMER_ASSIGNMENT_INTERVAL, FOLLOWER_THROTTLED_RATE, LEADER_THROTTLED_RATE,
    TIER_COPY_RATE, TIER_FETCH_RATE, TIER_SEARCH_TIMEOUT,
};
use crate::image::{Image, Resource};

/// The node settings that the metadata overrides for one broker.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct BrokerOverrides {
    pub catch_up_bytes_per_second: Option<u64>,
    pub catch_up_disk_percent: Option<u32>,
    pub compaction_bytes_per_second: Option<u64>,
    pub retention_check_interval: Option<Duration>,
    pub connections_max: Option<usize>,
    pub connections_per_address_max: Option<usize>,
    pub connections_idle_max: Option<Duration>,
    pub group_members_max: Option<usize>,
    pub group_consumer_assignment_interval: Option<Duration>,
    pub group_consumer_members_max: Option<usize>,
    pub group_session_timeout_min: Option<Duration>,
    pub group_session_timeout_max: Option<Duration>,
    pub group_streams_assignment_interval: Option<Duration>,
    pub offset_metadata_bytes_max: Option<usize>,
    pub offsets_retention: Option<Duration>,
    /// For both rates, 0 means no limit.
    pub tier_copy_bytes_per_second: Option<u64>,
    pub tier_fetch_bytes_per_second: Option<u64>,
    pub tier_list_offsets_timeout: Option<Duration>,
}

/// A broker's replication throttles in bytes per second. `None` means no limit, and 0 stops the throttled replicas.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ReplicationRates {
    pub leader: Option<u64>,
    pub follower: Option<u64>,
}

/// The replicas of a topic to which the [`ReplicationRates`] apply.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ThrottledReplicas {
    pub leader: ReplicaSet,
    pub follower: ReplicaSet,
}

/// Some or all replicas of a topic.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicaSet {
    all: bool,
    listed: BTreeSet<(PartitionId, NodeId)>,
}

impl ReplicaSet {
    pub fn contains(&self, partition: PartitionId, broker: NodeId) -> bool {
        self.all || self.listed.contains(&(partition, broker))
    }

    fn parse(list: &str) -> ReplicaSet {
        let replica = |item: &str| {
            let (partition, broker) = item.split_once(':')?;
            Some((PartitionId(partition.parse().ok()?), NodeId(broker.parse().ok()?)))
        };
        ReplicaSet {
            all: list == "*",
            listed: list.split(',').filter_map(replica).collect(),
        }
    }
}

/// Converts a value of `log.cleaner.io.max.bytes.per.second` to bytes per second. Kafka writes "no limit" as a huge
/// number, and Klamm as 0.
pub fn compaction_rate(cleaner_rate: &str) -> Option<u64> {
    let rate = cleaner_rate.parse::<f64>().ok().filter(|rate| *rate > 0.0)?;
    Some(if rate < i64::MAX as f64 { rate.ceil() as u64 } else { 0 })
}

impl Image {
    /// The value that is set for this broker, or else for all brokers.
    pub fn broker_value<T: FromStr>(&self, broker: NodeId, name: &str) -> Option<T> {
        let own = self.config(&Resource::Broker(broker), name);
        own.or_else(|| self.config(&Resource::ClusterDefaults, name))?
            .parse()
            .ok()
    }

    pub fn broker_overrides(&self, broker: NodeId) -> BrokerOverrides {
        let duration = |name, unit: Duration| self.broker_value(broker, name).map(|count: u32| unit * count);
        let (millisecond, minute) = (Duration::from_millis(1), Duration::from_secs(60));
        // Kafka writes "no limit" as the largest number.
        let rate = |name| {
            self.broker_value(broker, name)
                .map(|rate: u64| rate % i64::MAX.cast_unsigned())
        };
        BrokerOverrides {
            catch_up_bytes_per_second: self.broker_value(broker, "catch.up.bytes.per.second.max"),
            catch_up_disk_percent: self.broker_value(broker, "catch.up.disk.percent"),
            compaction_bytes_per_second: self.compaction_rate(broker),
            retention_check_interval: duration("log.retention.check.interval.ms", millisecond),
            connections_max: self.broker_value(broker, "max.connections"),
            connections_per_address_max: self.broker_value(broker, "max.connections.per.ip"),
            connections_idle_max: duration("connections.max.idle.ms", millisecond),
            group_members_max: self.broker_value(broker, "group.max.size"),
            group_consumer_assignment_interval: duration(CONSUMER_ASSIGNMENT_INTERVAL, millisecond),
            group_consumer_members_max: self.broker_value(broker, "group.consumer.max.size"),
            group_session_timeout_min: duration("group.min.session.timeout.ms", millisecond),
            group_session_timeout_max: duration("group.max.session.timeout.ms", millisecond),
            group_streams_assignment_interval: duration("group.streams.assignment.interval.ms", millisecond),
            offset_metadata_bytes_max: self.broker_value(broker, "offset.metadata.max.bytes"),
            offsets_retention: duration("offsets.retention.minutes", minute),
            tier_copy_bytes_per_second: rate(TIER_COPY_RATE),
            tier_fetch_bytes_per_second: rate(TIER_FETCH_RATE),
            tier_list_offsets_timeout: duration(TIER_SEARCH_TIMEOUT, millisecond),
        }
    }

    fn compaction_rate(&self, broker: NodeId) -> Option<u64> {
        let of = |resource: Resource| match self.config(&resource, COMPACTION_RATE) {
            Some(rate) => rate.parse().ok(),
            None => {
                let rate = compaction_rate(self.config(&resource, CLEANER_RATE)?)?;
                Some(if rate == 0 { 0 } else { rate.max(1 << 20) })
            }
        };
        of(Resource::Broker(broker)).or_else(|| of(Resource::ClusterDefaults))
    }

    pub fn replication_rates(&self, broker: NodeId) -> ReplicationRates {
        ReplicationRates {
            leader: self.broker_value(broker, LEADER_THROTTLED_RATE),
            follower: self.broker_value(broker, FOLLOWER_THROTTLED_RATE),
        }
    }

    /// Parses the topic's lists, so callers should keep the result for all of its partitions.
    pub fn throttled_replicas(&self, topic: &str) -> ThrottledReplicas {
        let topic = Resource::Topic(topic.into());
        let set = |name| self.config(&topic, name).map(ReplicaSet::parse).unwrap_or_default();
        ThrottledReplicas {
            leader: set("leader.replication.throttled.replicas"),
            follower: set("follower.replication.throttled.replicas"),
        }
    }
}
