//! The table of broker settings that can be changed at run time, for one broker or for all.

use super::demotion::{DEMOTED, SCOPES};
use super::table::{Bounds, INT, Kind, POSITIVE};
use super::tuning_table::TUNING_SETTINGS;

pub const CLEANER_RATE: &str = "log.cleaner.io.max.bytes.per.second";
pub(super) const COMPACTION_RATE: &str = "compaction.bytes.per.second.max";
pub(crate) const CONSUMER_ASSIGNMENT_INTERVAL: &str = "group.consumer.assignment.interval.ms";
pub const CORDONED_LOG_DIRS: &str = "cordoned.log.dirs";
pub const DIRECTORY_MOVE_RATE: &str = "replica.alter.log.dirs.io.max.bytes.per.second";
pub const FOLLOWER_THROTTLED_RATE: &str = "follower.replication.throttled.rate";
pub const LEADER_THROTTLED_RATE: &str = "leader.replication.throttled.rate";
pub const LOG_LEVEL: &str = "log.level";
pub(super) const TIER_COPY_RATE: &str = "remote.log.manager.copy.max.bytes.per.second";
pub(super) const TIER_FETCH_RATE: &str = "remote.log.manager.fetch.max.bytes.per.second";
pub(super) const TIER_SEARCH_TIMEOUT: &str = "remote.list.offsets.request.timeout.ms";

/// A broker setting that takes effect without a restart.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct BrokerSetting {
    /// The name in the metadata, which is Kafka's name if Kafka has the setting.
    pub name: &'static str,
    /// The node setting that this one overrides, spelled with dots. It provides the default and the description.
    pub node_name: Option<&'static str>,
    pub kind: Kind,
    /// The default, unless a node setting provides it.
    pub default: Option<&'static str>,
    pub bounds: Bounds,
    /// Empty if the setting overrides a node setting.
    pub doc: &'static str,
}

const fn overriding(name: &'static str, kind: Kind, bounds: Bounds) -> BrokerSetting {
    BrokerSetting {
        name,
        node_name: Some(name),
        kind,
        default: None,
        bounds,
        doc: "",
    }
}

const fn dynamic_only(name: &'static str, kind: Kind, bounds: Bounds, doc: &'static str) -> BrokerSetting {
    BrokerSetting {
        name,
        node_name: None,
        kind,
        default: None,
        bounds,
        doc,
    }
}

impl BrokerSetting {
    const fn of_node(mut self, name: &'static str) -> BrokerSetting {
        self.node_name = Some(name);
        self
    }
}

const POSITIVE_INT: Bounds = Bounds::Range(1, INT);
const THROTTLE: Bounds = Bounds::Range(0, i64::MAX);
const OPTIONAL_RATE: Bounds = Bounds::ValueOrRange(0, 1 << 20, i64::MAX);

/// The broker settings that can be changed at run time, apart from [`TUNING_SETTINGS`], sorted by name.
pub const BROKER_SETTINGS: &[BrokerSetting] = &[
    overriding("catch.up.bytes.per.second.max", Kind::Long, OPTIONAL_RATE),
    overriding("catch.up.disk.percent", Kind::Int, Bounds::Range(1, 100)),
    overriding(COMPACTION_RATE, Kind::Long, OPTIONAL_RATE),
    overriding("connections.max.idle.ms", Kind::Long, Bounds::Range(1000, INT)).of_node("connections.idle.ms.max"),
    dynamic_only(
        CORDONED_LOG_DIRS,
        Kind::List,
        Bounds::Any,
        "The data directories that take no new replicas, or * for all. Only for a single broker.",
    ),
    dynamic_only(
        FOLLOWER_THROTTLED_RATE,
        Kind::Long,
        THROTTLE,
        "The maximum bytes per second that the broker receives for throttled replicas outside the ISR.",
    ),
    overriding(CONSUMER_ASSIGNMENT_INTERVAL, Kind::Int, Bounds::Range(0, 15_000)),
    overriding("group.consumer.max.size", Kind::Int, POSITIVE_INT),
    overriding("group.max.session.timeout.ms", Kind::Int, POSITIVE_INT),
    overriding("group.max.size", Kind::Int, POSITIVE_INT),
    overriding("group.min.session.timeout.ms", Kind::Int, POSITIVE_INT),
    overriding(
        "group.streams.assignment.interval.ms",
        Kind::Int,
        Bounds::Range(0, 15_000),
    ),
    dynamic_only(
        DEMOTED,
        Kind::String,
        Bounds::OneOf(SCOPES),
        "What `klamm cluster demote` has taken from the broker: its leaderships, or also its places in the ISRs. \
         Deleting the setting also ends an automatic demotion. Only for a single broker.",
    ),
    dynamic_only(
        LEADER_THROTTLED_RATE,
        Kind::Long,
        THROTTLE,
        "The maximum bytes per second that the broker's throttled replicas send to followers outside the ISR.",
    ),
    dynamic_only(
        CLEANER_RATE,
        Kind::Double,
        Bounds::Positive,
        "Kafka's name for compaction.bytes.per.second.max, which wins if both are set for the same broker or both for \
         the cluster. A value below 1048576 counts as 1048576.",
    ),
    overriding(LOG_LEVEL, Kind::String, Bounds::LogFilter),
    overriding("log.retention.check.interval.ms", Kind::Long, Bounds::Range(100, INT))
        .of_node("retention.check.interval.ms"),
    overriding("max.connections", Kind::Int, POSITIVE_INT).of_node("connections.max"),
    overriding("max.connections.per.ip", Kind::Int, POSITIVE_INT),
    overriding("offset.metadata.max.bytes", Kind::Int, Bounds::Range(0, INT)),
    overriding("offsets.retention.minutes", Kind::Int, POSITIVE_INT),
    overriding(TIER_SEARCH_TIMEOUT, Kind::Long, POSITIVE).of_node("tier.list.offsets.timeout.ms"),
    overriding(TIER_COPY_RATE, Kind::Long, POSITIVE).of_node("tier.copy.bytes.per.second.max"),
    overriding(TIER_FETCH_RATE, Kind::Long, POSITIVE).of_node("tier.fetch.bytes.per.second.max"),
    dynamic_only(
        DIRECTORY_MOVE_RATE,
        Kind::Long,
        THROTTLE,
        "The maximum bytes per second that the broker copies between its data directories.",
    ),
];

/// Finds a setting by Kafka's name or the node's, spelled with dots or underscores.
pub fn broker_setting(name: &str) -> Option<&'static BrokerSetting> {
    let dotted = || name.bytes().map(|byte| if byte == b'_' { b'.' } else { byte });
    let matches = |known: &str| dotted().eq(known.bytes());
    broker_settings().find(|setting| matches(setting.name) || setting.node_name.is_some_and(matches))
}

/// All broker settings that can be changed at run time.
pub fn broker_settings() -> impl Iterator<Item = &'static BrokerSetting> {
    BROKER_SETTINGS.iter().chain(TUNING_SETTINGS)
}
