//! The records of share groups, to and from bytes. Groups and members have Kafka's format; delivery state has Klamm's.

use std::collections::BTreeSet;

use bytes::Bytes;
use klamm_sharing::{DeliveryState, RecordState, StateRange, Stored};
use klamm_types::{LeaderEpoch, Offset, PartitionId, TopicId, TopicPartition};
use klamm_wire::share_group_current_member_assignment_value::TopicPartitions;
use klamm_wire::{
    EncodeError, RecordKey, ShareGroupCurrentMemberAssignmentKey as AssignmentKey,
    ShareGroupCurrentMemberAssignmentValue as AssignmentValue, ShareGroupMemberMetadataKey as MemberKey,
    ShareGroupMemberMetadataValue as MemberValue, ShareGroupMetadataKey, ShareGroupMetadataValue,
    SharePartitionStateKey, SharePartitionStateValue, ShareStateEpochKey, ShareStateEpochValue, decode_record_key,
    record_type, share_partition_state_value,
};

use crate::call::{Client, PartitionsByTopic};
use crate::record::{Unreadable, decoded, encoded};

const VERSION: i16 = 0;

/// A record without its group id. A `None` value is a tombstone.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Record {
    Epoch(Option<i32>),
    Subscription(String, Option<Subscription>),
    Assignment(String, Option<Assignment>),
    State(TopicPartition, Option<Stored>),
    /// Belongs to the shard, so that a recreated group reuses no state epoch.
    HighestStateEpoch(i32),
}

/// A member's own description.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subscription {
    pub rack: Option<String>,
    pub client: Client,
    pub names: BTreeSet<String>,
}

/// The latest assignment that was sent to a member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Assignment {
    pub epoch: i32,
    /// The member repeats this epoch if the response is lost.
    pub previous_epoch: i32,
    pub partitions: PartitionsByTopic,
}

impl Record {
    pub(super) fn of(self, group: &str) -> crate::Record {
        let group = group.to_owned();
        crate::Record::Share { group, record: self }
    }

    pub(crate) fn is_tombstone(&self) -> bool {
        matches!(
            self,
            Record::Epoch(None) | Record::Subscription(_, None) | Record::Assignment(_, None) | Record::State(_, None)
        )
    }

    pub(crate) fn encode(&self, group_id: &str) -> Result<(Bytes, Option<Bytes>), EncodeError> {
        match self {
            Record::Epoch(epoch) => {
                let value = epoch.map(|epoch| ShareGroupMetadataValue {
                    epoch,
                    metadata_hash: 0,
                });
                encoded(&ShareGroupMetadataKey { group_id }, value.zip(Some(VERSION)))
            }
            Record::Subscription(member_id, value) => {
                let value = value.as_ref().map(|value| (member_value(value), VERSION));
                encoded(&MemberKey { group_id, member_id }, value)
            }
            Record::Assignment(member_id, value) => {
                let value = value.as_ref().map(|value| (assignment_value(value), VERSION));
                encoded(&AssignmentKey { group_id, member_id }, value)
            }
            Record::State(partition, stored) => {
                let key = SharePartitionStateKey {
                    group_id,
                    topic_id: partition.topic.0,
                    partition: partition.partition.0,
                };
                encoded(&key, stored.as_ref().map(|stored| (state_value(stored), VERSION)))
            }
            &Record::HighestStateEpoch(state_epoch) => {
                let value = ShareStateEpochValue { state_epoch };
                encoded(&ShareStateEpochKey { group_id }, Some((value, VERSION)))
            }
        }
    }
}

pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<crate::Record, Unreadable> {
    Ok(match record_type(key)? {
        ShareGroupMetadataKey::TYPE => {
            let key: ShareGroupMetadataKey<'_> = decode_record_key(key)?;
            Record::Epoch(decoded(value, |value: ShareGroupMetadataValue| value.epoch)?).of(key.group_id)
        }
        MemberKey::TYPE => {
            let key: MemberKey<'_> = decode_record_key(key)?;
            Record::Subscription(key.member_id.to_owned(), decoded(value, subscription)?).of(key.group_id)
        }
        AssignmentKey::TYPE => {
            let key: AssignmentKey<'_> = decode_record_key(key)?;
            Record::Assignment(key.member_id.to_owned(), decoded(value, assignment)?).of(key.group_id)
        }
        SharePartitionStateKey::TYPE => {
            let key: SharePartitionStateKey<'_> = decode_record_key(key)?;
            let partition = TopicPartition {
                topic: TopicId(key.topic_id),
                partition: PartitionId(key.partition),
            };
            Record::State(partition, decoded(value, stored)?.transpose()?).of(key.group_id)
        }
        ShareStateEpochKey::TYPE => {
            let epoch = decoded(value, |value: ShareStateEpochValue| value.state_epoch)?;
            Record::HighestStateEpoch(epoch.unwrap_or(0)).of("")
        }
        unknown => return Err(Unreadable::UnknownType(unknown)),
    })
}

fn member_value(subscription: &Subscription) -> MemberValue<'_> {
    MemberValue {
        rack_id: subscription.rack.as_deref(),
        client_id: &subscription.client.id,
        client_host: &subscription.client.host,
        subscribed_topic_names: subscription.names.iter().map(String::as_str).collect(),
    }
}

fn subscription(value: MemberValue<'_>) -> Subscription {
    Subscription {
        rack: value.rack_id.map(str::to_owned),
        client: Client {
            id: value.client_id.to_owned(),
            host: value.client_host.to_owned(),
        },
        names: value.subscribed_topic_names.into_iter().map(str::to_owned).collect(),
    }
}

fn assignment_value(assignment: &Assignment) -> AssignmentValue {
    let topics = assignment.partitions.iter().map(|(topic, partitions)| TopicPartitions {
        topic_id: topic.0,
        partitions: partitions.iter().copied().collect(),
    });
    AssignmentValue {
        member_epoch: assignment.epoch,
        previous_member_epoch: assignment.previous_epoch,
        // A member that never revokes partitions is always stable.
        state: 0,
        assigned_partitions: topics.collect(),
    }
}

fn assignment(value: AssignmentValue) -> Assignment {
    let topics = value.assigned_partitions.into_iter();
    let topics = topics.map(|topic| (TopicId(topic.topic_id), BTreeSet::from_iter(topic.partitions)));
    Assignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        partitions: topics.collect(),
    }
}

fn state_value(stored: &Stored) -> SharePartitionStateValue {
    let state = stored.state.as_ref();
    let ranges = state.into_iter().flat_map(|state| &state.ranges);
    let ranges = ranges.map(|range| share_partition_state_value::StateRange {
        start_offset: range.offsets.start.0,
        end_offset: range.offsets.end.0,
        state: range.state.code(),
        delivery_count: range.delivery_count,
    });
    SharePartitionStateValue {
        state_epoch: stored.state_epoch,
        leader_epoch: stored.leader_epoch.0,
        state_version: stored.version,
        start_offset: state.map_or(Offset::NONE, |state| state.start).0,
        written_in: state.map_or(LeaderEpoch::NONE, |state| state.written_in).0,
        ranges: ranges.collect(),
    }
}

fn stored(value: SharePartitionStateValue) -> Result<Stored, Unreadable> {
    let ranges = value.ranges.iter().map(|range| {
        Some(StateRange {
            offsets: Offset(range.start_offset)..Offset(range.end_offset),
            state: RecordState::from_code(range.state)?,
            delivery_count: range.delivery_count,
        })
    });
    let state = DeliveryState {
        start: Offset(value.start_offset),
        written_in: LeaderEpoch(value.written_in),
        ranges: ranges.collect::<Option<_>>().ok_or(Unreadable::DeliveryState)?,
    };
    let state = match state.start {
        Offset::NONE => None,
        _ if state.is_well_formed() => Some(state),
        _ => return Err(Unreadable::DeliveryState),
    };
    Ok(Stored {
        state_epoch: value.state_epoch,
        leader_epoch: LeaderEpoch(value.leader_epoch),
        version: value.state_version,
        state,
    })
}
