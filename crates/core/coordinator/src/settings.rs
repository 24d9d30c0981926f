//! The settings of groups, with Kafka's names and defaults.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata::config::StreamsConfig;

/// The directions in which a group with members may change its protocol. An empty group may always change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MigrationPolicy {
    Bidirectional,
    /// Only from the classic protocol to KIP-848.
    Upgrade,
    Downgrade,
    /// Classic members cannot even join a KIP-848 group.
    Disabled,
}

impl MigrationPolicy {
    pub(crate) fn allows_upgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Upgrade)
    }

    pub(crate) fn allows_downgrade(self) -> bool {
        matches!(self, Self::Bidirectional | Self::Downgrade)
    }
}

/// The broker's settings for groups. The comment of each field names the Kafka setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Settings {
    /// `group.min.session.timeout.ms`
    pub session_timeout_min: Duration,
    /// `group.max.session.timeout.ms`
    pub session_timeout_max: Duration,
    /// `group.initial.rebalance.delay.ms`
    pub initial_rebalance_delay: Duration,
    /// One shard's share of `klamm.max.groups`.
    pub groups_max: usize,
    /// `group.max.size`
    pub members_max: usize,
    /// `group.consumer.session.timeout.ms`
    pub consumer_session_timeout: Duration,
    /// `group.consumer.heartbeat.interval.ms`: the longest interval that a member is given.
    pub consumer_heartbeat_interval: Duration,
    /// `group.consumer.reconcile.interval.ms`: the interval while the group reconciles.
    pub consumer_reconcile_interval: Duration,
    /// `group.consumer.resting.interval.ms`: the longest interval that a member of a small group is given.
    pub consumer_resting_interval: Duration,
    /// `group.consumer.max.size`
    pub consumer_members_max: usize,
    /// `group.consumer.assignment.interval.ms`
    pub consumer_assignment_interval: Duration,
    /// `group.consumer.migration.policy`
    pub consumer_migration_policy: MigrationPolicy,
    /// `group.share.session.timeout.ms`
    pub share_session_timeout: Duration,
    /// `group.share.heartbeat.interval.ms`: the longest interval that a member is given.
    pub share_heartbeat_interval: Duration,
    /// `group.share.max.size`
    pub share_members_max: usize,
    /// `group.streams.session.timeout.ms`
    pub streams_session_timeout: Duration,
    /// `group.streams.heartbeat.interval.ms`: the longest interval that a member is given.
    pub streams_heartbeat_interval: Duration,
    /// `group.streams.initial.rebalance.delay.ms`
    pub streams_initial_rebalance_delay: Duration,
    /// `group.streams.assignment.interval.ms`
    pub streams_assignment_interval: Duration,
    /// The `group.streams.*` settings that the metadata holds.
    pub streams: StreamsConfig,
    /// `group.streams.max.size`
    pub streams_members_max: usize,
    /// `offset.metadata.max.bytes`
    pub offset_metadata_bytes_max: usize,
    /// `offsets.retention.minutes`
    pub offsets_retention: Duration,
    /// `offsets.retention.check.interval.ms`
    pub offsets_retention_check: Duration,
    /// By group name: the complete settings of groups that override some of them.
    pub own: BTreeMap<String, Settings>,
}

impl Settings {
    /// The settings that apply to this group.
    pub fn of(&self, group: &str) -> &Settings {
        self.own.get(group).unwrap_or(self)
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            session_timeout_min: Duration::from_secs(6),
            session_timeout_max: Duration::from_secs(1800),
            initial_rebalance_delay: Duration::from_secs(3),
            groups_max: usize::MAX,
            members_max: i32::MAX as usize,
            consumer_session_timeout: Duration::from_secs(45),
            consumer_heartbeat_interval: Duration::from_secs(5),
            consumer_reconcile_interval: Duration::from_millis(100),
            consumer_resting_interval: Duration::from_secs(1),
            consumer_members_max: i32::MAX as usize,
            consumer_assignment_interval: Duration::ZERO,
            consumer_migration_policy: MigrationPolicy::Bidirectional,
            share_session_timeout: Duration::from_secs(45),
            share_heartbeat_interval: Duration::from_secs(5),
            share_members_max: 200,
            streams_session_timeout: Duration::from_secs(45),
            streams_heartbeat_interval: Duration::from_secs(5),
            streams_initial_rebalance_delay: Duration::from_secs(3),
            streams_assignment_interval: Duration::ZERO,
            streams: StreamsConfig::default(),
            streams_members_max: i32::MAX as usize,
            offset_metadata_bytes_max: 4096,
            offsets_retention: Duration::from_secs(10_080 * 60),
            offsets_retention_check: Duration::from_secs(600),
            own: BTreeMap::new(),
        }
    }
}
