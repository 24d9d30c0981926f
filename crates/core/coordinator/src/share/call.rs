//! Requests about a share group and their responses, independent of their encoding.

use std::collections::{BTreeMap, BTreeSet};

use klamm_sharing::{DeliveryState, RecordState, Stall, StoreRequest};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};

use super::{Refusal, Subscription};
use crate::call::{Client, PartitionsByTopic};
use crate::reply::NamedPartitions;

/// The length of a UUID in its usual notation.
const MEMBER_ID_CHARS_MAX: usize = 36;
const SUBSCRIPTION_BYTES_MAX: usize = 128 << 10;

/// A client's request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Request {
    Heartbeat(Heartbeat),
    /// A connection that carried the member's heartbeats has closed.
    Disconnected {
        member: String,
        connection: u64,
    },
    ListAbsent,
    Describe,
    DescribeOffsets,
    /// Sets start offsets. With [`Offset::NONE`], `share.auto.offset.reset` applies again.
    AlterOffsets(BTreeMap<TopicPartition, Offset>),
    DeleteOffsets(BTreeSet<TopicId>),
}

/// The response to the [`Request`] in the same position.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Response {
    Heartbeat {
        member_epoch: i32,
        interval_ms: i32,
        /// `None` if the member already knows its assignment.
        assignment: Option<PartitionsByTopic>,
    },
    Disconnected,
    /// The members that have lost their connection or missed a heartbeat.
    Absent(Vec<String>),
    Described(Described),
    /// The value is `None` until the partition's leader has chosen a start offset.
    Offsets(BTreeMap<TopicPartition, Option<Progress>>),
    Altered,
    /// The topics that had delivery state.
    Deleted(BTreeSet<TopicId>),
}

/// A partition leader's load or write.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Store {
    pub group: String,
    pub partition: TopicPartition,
    pub request: StoreRequest,
}

/// ShareGroupHeartbeat. A field that is `None` has not changed since the last heartbeat.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Heartbeat {
    pub member: String,
    /// 0 joins, and -1 leaves.
    pub member_epoch: i32,
    pub rack: Option<String>,
    pub client: Client,
    /// The broker's number for the client's connection.
    pub connection: Option<u64>,
    pub subscribed_names: Option<BTreeSet<String>>,
}

/// ShareGroupDescribe, for one group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Described {
    pub state: &'static str,
    pub epoch: i32,
    pub members: Vec<DescribedMember>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DescribedMember {
    pub member: String,
    pub epoch: i32,
    pub subscription: Subscription,
    pub assignment: NamedPartitions,
}

/// A group's position in a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Progress {
    /// The state of an idle group may still include deleted records.
    pub state: DeliveryState,
    pub leader_epoch: LeaderEpoch,
}

impl Progress {
    /// The number of unfinished offsets below `end`.
    pub fn lag(&self, end: Offset) -> i64 {
        end.0
            .saturating_sub(self.state.start.0)
            .saturating_sub(self.state.finished())
            .max(0)
    }

    /// Decides whether the share-partition is stalled, from the fault of the group's dead-letter topic and the
    /// leader's report. A new leader knows nothing about waiting dead letters until a consumer fetches.
    pub fn stall(&self, dead_letter_fault: Option<&str>, leader: Result<Option<Stall>, ErrorCode>) -> Option<Stall> {
        let mut ranges = self.state.ranges.iter();
        let has_dead_letters = ranges.any(|range| matches!(range.state, RecordState::Archiving(_)));
        match (leader, dead_letter_fault) {
            (Err(ErrorCode::LeaderNotAvailable), _) => Some(Stall::NoLeader),
            (_, Some(fault)) if has_dead_letters => Some(Stall::DeadLetters(fault.to_owned())),
            (reported, _) => reported.ok().flatten(),
        }
    }
}

impl Heartbeat {
    /// Makes the checks that need no coordinator.
    ///
    /// # Errors
    /// INVALID_REQUEST, with the cause.
    pub fn validate(&self, group: &str) -> Result<(), Refusal> {
        let is_blank = |text: &str| text.trim().is_empty();
        let names = || self.subscribed_names.iter().flatten();
        let cause = if is_blank(&self.member) || self.member.chars().count() > MEMBER_ID_CHARS_MAX {
            "the member id must have 1 to 36 characters"
        } else if is_blank(group) {
            "GroupId can't be empty."
        } else if self.rack.as_deref().is_some_and(is_blank) {
            "the rack id is empty"
        } else if self.member_epoch < -1 {
            "the member epoch is out of range"
        } else if self.member_epoch == 0 && names().next().is_none() {
            "a joining member must subscribe to at least one topic"
        } else if names().map(String::len).sum::<usize>() > SUBSCRIPTION_BYTES_MAX {
            "the names of the subscribed topics exceed 128 KiB"
        } else {
            return Ok(());
        };
        Err(Refusal::new(ErrorCode::InvalidRequest, cause))
    }
}
