//! The table of settings that can be set for a single group.

use super::backoff;
use super::streams::{self, STANDBYS};
use super::table::{Bounds, INT, Kind};

/// A setting that can be set for a single group.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct GroupSetting {
    pub name: &'static str,
    pub kind: Kind,
    pub bounds: Bounds,
    /// The node or cluster setting that applies to groups without their own value.
    pub fallback: Option<&'static str>,
    pub default: &'static str,
    pub doc: &'static str,
}

pub(super) const BACKOFFS: Bounds = Bounds::Range(1, 86_400_000);
pub(super) const DELIVERY_COUNTS: Bounds = Bounds::Range(2, 25);
pub(super) const RECORD_LOCKS: Bounds = Bounds::Range(100, 10_000);
pub(super) const REPLICA_COUNTS: Bounds = Bounds::Range(0, INT);
pub(super) const LOCK_DURATIONS: Bounds = Bounds::Range(100, 3_600_000);

/// All settings that can be set for a single group, sorted by name.
pub const GROUP_SETTINGS: &[GroupSetting] = &[
    GroupSetting {
        name: "consumer.assignment.interval.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(0, 15_000),
        fallback: Some("group.consumer.assignment.interval.ms"),
        default: "0",
        doc: "The minimum time between two assignments. With 0, every change is assigned immediately.",
    },
    GroupSetting {
        name: "consumer.assignor.offload.enable",
        kind: Kind::Boolean,
        bounds: Bounds::Any,
        fallback: None,
        default: "true",
        doc: "Accepted without effect, because the coordinator computes every assignment itself.",
    },
    GroupSetting {
        name: "consumer.heartbeat.interval.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(1, INT),
        fallback: Some("group.consumer.heartbeat.interval.ms"),
        default: "5000",
        doc: "The longest heartbeat interval for the group's members.",
    },
    GroupSetting {
        name: "consumer.session.timeout.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(1, INT),
        fallback: Some("group.consumer.session.timeout.ms"),
        default: "45000",
        doc: "How long the group keeps a member that sends no heartbeats.",
    },
    GroupSetting {
        name: "errors.deadletterqueue.copy.record.enable",
        kind: Kind::Boolean,
        bounds: Bounds::Any,
        fallback: None,
        default: "false",
        doc: "Whether a share group's dead letters contain a copy of the record, or only its position.",
    },
    GroupSetting {
        name: "errors.deadletterqueue.topic.name",
        kind: Kind::String,
        bounds: Bounds::TopicName,
        fallback: None,
        default: "",
        doc: "The topic for records that a share group rejects or that reach the delivery limit. Empty means none.",
    },
    GroupSetting {
        name: "klamm.share.key.order.enable",
        kind: Kind::Boolean,
        bounds: Bounds::Any,
        fallback: None,
        default: "false",
        doc: "Whether a share group delivers the records of each key one at a time, in offset order.",
    },
    GroupSetting {
        name: "klamm.share.partition.max.waiting.records",
        kind: Kind::Int,
        bounds: Bounds::Range(100, 10_000),
        fallback: None,
        default: "5000",
        doc: "How many records of a partition can wait for a backoff or behind their key before later records wait too.",
    },
    GroupSetting {
        name: "share.assignment.interval.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(0, 15_000),
        fallback: None,
        default: "0",
        doc: "Accepted without effect, because every change in a share group is assigned immediately.",
    },
    GroupSetting {
        name: "share.assignor.offload.enable",
        kind: Kind::Boolean,
        bounds: Bounds::Any,
        fallback: None,
        default: "true",
        doc: "Accepted without effect, because the coordinator computes every assignment itself.",
    },
    GroupSetting {
        name: "share.auto.offset.reset",
        kind: Kind::String,
        bounds: Bounds::OffsetReset,
        fallback: None,
        default: "latest",
        doc: "Where a share group starts in a topic that it has not consumed before.",
    },
    GroupSetting {
        name: "share.delivery.count.limit",
        kind: Kind::Int,
        bounds: DELIVERY_COUNTS,
        fallback: Some("group.share.delivery.count.limit"),
        default: "5",
        doc: "The maximum number of delivery attempts for a record.",
    },
    GroupSetting {
        name: "share.heartbeat.interval.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(1, INT),
        fallback: Some("group.share.heartbeat.interval.ms"),
        default: "5000",
        doc: "The longest heartbeat interval in a share group.",
    },
    GroupSetting {
        name: "share.isolation.level",
        kind: Kind::String,
        bounds: Bounds::OneOf(&["read_committed", "read_uncommitted"]),
        fallback: None,
        default: "read_uncommitted",
        doc: "With read_committed, a share group gets no records of open or aborted transactions.",
    },
    GroupSetting {
        name: "share.partition.max.record.locks",
        kind: Kind::Int,
        bounds: RECORD_LOCKS,
        fallback: Some("group.share.partition.max.record.locks"),
        default: "2000",
        doc: "How many offsets of a partition can be in flight, counted from the oldest unfinished record.",
    },
    GroupSetting {
        name: "share.record.lock.duration.ms",
        kind: Kind::Int,
        bounds: LOCK_DURATIONS,
        fallback: Some("group.share.record.lock.duration.ms"),
        default: "30000",
        doc: "How long a consumer may hold a record before the record is delivered again.",
    },
    GroupSetting {
        name: backoff::MAX,
        kind: Kind::Int,
        bounds: BACKOFFS,
        fallback: Some(backoff::CLUSTER_MAX),
        default: "60000",
        doc: "The longest wait before a record's next delivery.",
    },
    GroupSetting {
        name: backoff::MODE,
        kind: Kind::String,
        bounds: Bounds::OneOf(&["off", "fixed", "exponential"]),
        fallback: None,
        default: "off",
        doc: "Whether a released or expired record waits before its next delivery. With exponential, each wait is twice the previous one.",
    },
    GroupSetting {
        name: backoff::FIRST,
        kind: Kind::Int,
        bounds: BACKOFFS,
        fallback: None,
        default: "2000",
        doc: "The wait after a record's first failed delivery.",
    },
    GroupSetting {
        name: "share.renew.acknowledge.enable",
        kind: Kind::Boolean,
        bounds: Bounds::Any,
        fallback: None,
        default: "true",
        doc: "Whether consumers may renew their record locks.",
    },
    GroupSetting {
        name: "share.session.timeout.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(1, INT),
        fallback: Some("group.share.session.timeout.ms"),
        default: "45000",
        doc: "How long a share group keeps a member that sends no heartbeats.",
    },
    GroupSetting {
        name: "streams.acceptable.recovery.lag",
        kind: Kind::Long,
        bounds: Bounds::Range(0, i64::MAX),
        fallback: Some(streams::RECOVERY_LAG),
        default: "10000",
        doc: "The lag, in changelog offsets, at which a warm-up task becomes active.",
    },
    GroupSetting {
        name: "streams.assignment.interval.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(0, 15_000),
        fallback: Some("group.streams.assignment.interval.ms"),
        default: "0",
        doc: "The minimum time between two assignments of a streams group. With 0, every change is assigned immediately.",
    },
    GroupSetting {
        name: streams::ASSIGNOR_NAME,
        kind: Kind::String,
        bounds: Bounds::OneOf(&[streams::STREAMS_ASSIGNOR]),
        fallback: None,
        default: streams::STREAMS_ASSIGNOR,
        doc: "The task assignor of a streams group.",
    },
    GroupSetting {
        name: "streams.assignor.offload.enable",
        kind: Kind::Boolean,
        bounds: Bounds::Any,
        fallback: None,
        default: "true",
        doc: "Accepted without effect, because the coordinator computes every assignment itself.",
    },
    GroupSetting {
        name: "streams.heartbeat.interval.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(1, INT),
        fallback: Some("group.streams.heartbeat.interval.ms"),
        default: "5000",
        doc: "The longest heartbeat interval in a streams group.",
    },
    GroupSetting {
        name: "streams.initial.rebalance.delay.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(0, INT),
        fallback: Some("group.streams.initial.rebalance.delay.ms"),
        default: "3000",
        doc: "How long an empty streams group waits for more members before its first assignment.",
    },
    GroupSetting {
        name: "streams.num.standby.replicas",
        kind: Kind::Int,
        bounds: REPLICA_COUNTS,
        fallback: Some(STANDBYS),
        default: "0",
        doc: "The number of standby tasks for each stateful task of a streams group.",
    },
    GroupSetting {
        name: "streams.num.warmup.replicas",
        kind: Kind::Int,
        bounds: REPLICA_COUNTS,
        fallback: Some(streams::WARMUPS),
        default: "2",
        doc: "How many tasks of a streams group warm up at a time. With 0, stateful tasks move at once.",
    },
    GroupSetting {
        name: "streams.rack.aware.assignment.tags",
        kind: Kind::List,
        bounds: Bounds::TagKeys,
        fallback: Some(streams::RACK_TAGS),
        default: "",
        doc: "The client tags in which the instances with a task's copies should differ.",
    },
    GroupSetting {
        name: "streams.session.timeout.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(1, INT),
        fallback: Some("group.streams.session.timeout.ms"),
        default: "45000",
        doc: "How long a streams group keeps a member that sends no heartbeats.",
    },
    GroupSetting {
        name: "streams.task.offset.interval.ms",
        kind: Kind::Int,
        bounds: Bounds::Range(1, INT),
        fallback: Some(streams::OFFSET_INTERVAL),
        default: "60000",
        doc: "How often members report their task offsets. Members with warm-up tasks report every second.",
    },
];

pub fn group_setting(name: &str) -> Option<&'static GroupSetting> {
    GROUP_SETTINGS.iter().find(|setting| setting.name == name)
}
