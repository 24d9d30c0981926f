//! Decodes records, in all versions that Kafka reads.
//!
//! A record that cannot be decoded is an error that the caller counts and skips: one such record must not keep a
//! coordinator from loading.

use bytes::Bytes;
use klamm_types::TopicId;
use klamm_wire::consumer_group_current_member_assignment_value::TopicPartitions;
use klamm_wire::{
    ConsumerGroupCurrentMemberAssignmentKey, ConsumerGroupCurrentMemberAssignmentValue, ConsumerGroupMemberMetadataKey,
    ConsumerGroupMemberMetadataValue, ConsumerGroupMetadataKey, ConsumerGroupMetadataValue,
    ConsumerGroupPartitionMetadataKey, ConsumerGroupRegularExpressionKey, ConsumerGroupRegularExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey, ConsumerGroupTargetAssignmentMemberValue,
    ConsumerGroupTargetAssignmentMetadataKey, ConsumerGroupTargetAssignmentMetadataValue, Decode, DecodeError,
    GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, LegacyOffsetCommitValue, OffsetCommitKey,
    OffsetCommitValue, OffsetResetKey, RecordKey, RecordValue, decode_record_key, decode_record_value, record_type,
};

use super::{
    AssignedPartitions, ClassicGroup, ClassicMember, ClassicMemberMetadata, Committed, ConsumerCurrent, ConsumerGroup,
    ConsumerMember, ConsumerRegex, ConsumerTargetEpoch, EXPIRE_BY_RULE, Record, RecordsOf,
};
use crate::call::{Client, PartitionsByTopic};

/// A record that cannot be decoded. The caller counts it and goes on.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unreadable {
    #[error("a record has no key")]
    NoKey,
    /// A record of a later version of Kafka.
    #[error("record type {0} is not known")]
    UnknownType(i16),
    #[error("{0} is not a state of a transaction")]
    UnknownState(i8),
    #[error("the delivery state of a share-partition is malformed")]
    DeliveryState,
    #[error("the record's key or value is malformed, or of an unknown version")]
    Malformed(#[from] DecodeError),
}

/// Decodes one record of a batch; `None` for an obsolete type that is ignored.
pub fn from_batch_record(key: Option<&Bytes>, value: Option<&Bytes>) -> Result<Option<Record>, Unreadable> {
    let key = key.ok_or(Unreadable::NoKey)?;
    let record = match record_type(key)? {
        LegacyOffsetCommitKey::TYPE => {
            let key: LegacyOffsetCommitKey<'_> = decode_record_key(key)?;
            offset_of(key.group, key.topic, key.partition, decoded(value, legacy_offset)?)
        }
        OffsetCommitKey::TYPE => {
            let key: OffsetCommitKey<'_> = decode_record_key(key)?;
            offset_of(key.group, key.topic, key.partition, decoded(value, offset)?)
        }
        GroupMetadataKey::TYPE => {
            let key: GroupMetadataKey<'_> = decode_record_key(key)?;
            let (group, value) = (key.group.to_owned(), decoded(value, classic_group)?);
            Record::ClassicGroup { group, value }
        }
        ConsumerGroupMetadataKey::TYPE => {
            let key: ConsumerGroupMetadataKey<'_> = decode_record_key(key)?;
            RecordsOf(key.group_id).group(decoded(value, consumer_group)?)
        }
        // Kafka 4.0 stored the partition counts of subscribed topics here; later versions store a hash in the group's
        // record.
        ConsumerGroupPartitionMetadataKey::TYPE => return Ok(None),
        ConsumerGroupMemberMetadataKey::TYPE => {
            let key: ConsumerGroupMemberMetadataKey<'_> = decode_record_key(key)?;
            RecordsOf(key.group_id).member(key.member_id, decoded(value, consumer_member)?)
        }
        ConsumerGroupTargetAssignmentMetadataKey::TYPE => {
            let key: ConsumerGroupTargetAssignmentMetadataKey<'_> = decode_record_key(key)?;
            RecordsOf(key.group_id).target_epoch(decoded(value, target_epoch)?)
        }
        ConsumerGroupTargetAssignmentMemberKey::TYPE => {
            let key: ConsumerGroupTargetAssignmentMemberKey<'_> = decode_record_key(key)?;
            RecordsOf(key.group_id).target(key.member_id, decoded(value, target)?)
        }
        ConsumerGroupCurrentMemberAssignmentKey::TYPE => {
            let key: ConsumerGroupCurrentMemberAssignmentKey<'_> = decode_record_key(key)?;
            RecordsOf(key.group_id).current(key.member_id, decoded(value, current)?)
        }
        ConsumerGroupRegularExpressionKey::TYPE => {
            let key: ConsumerGroupRegularExpressionKey<'_> = decode_record_key(key)?;
            RecordsOf(key.group_id).regex(key.regular_expression, decoded(value, regex)?)
        }
        OffsetResetKey::TYPE => crate::resets::decode(key, value)?,
        kind if crate::streams::has_type(kind) => crate::streams::decode(key, value)?,
        _ => crate::share::decode(key, value)?,
    };
    Ok(Some(record))
}

pub(crate) fn decoded<'a, V, T>(
    value: Option<&'a Bytes>,
    convert: impl FnOnce(V) -> T,
) -> Result<Option<T>, DecodeError>
where
    V: RecordValue + Decode<'a>,
{
    let value: Option<V> = value.map(decode_record_value).transpose()?;
    Ok(value.map(convert))
}

fn offset_of(group: &str, topic: &str, partition: i32, value: Option<Committed>) -> Record {
    Record::Offset {
        group: group.to_owned(),
        topic: topic.to_owned(),
        partition,
        value,
    }
}

fn client(id: &str, host: &str) -> Client {
    Client {
        id: id.to_owned(),
        host: host.to_owned(),
    }
}

fn legacy_offset(value: LegacyOffsetCommitValue<'_>) -> Committed {
    Committed {
        offset: value.offset,
        leader_epoch: -1,
        metadata: value.metadata.to_owned(),
        commit_timestamp: value.commit_timestamp,
        expire_timestamp: EXPIRE_BY_RULE,
        topic_id: TopicId::ZERO,
    }
}

fn offset(value: OffsetCommitValue<'_>) -> Committed {
    Committed {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: value.metadata.to_owned(),
        commit_timestamp: value.commit_timestamp,
        expire_timestamp: value.expire_timestamp,
        topic_id: TopicId(value.topic_id),
    }
}

fn classic_group(value: GroupMetadataValue<'_>) -> ClassicGroup {
    let members = value.members.into_iter().map(|member| ClassicMember {
        member: member.member_id.to_owned(),
        instance: member.group_instance_id.map(str::to_owned),
        client: client(member.client_id, member.client_host),
        // Version 0 had only one timeout.
        rebalance_timeout_ms: match member.rebalance_timeout {
            -1 => member.session_timeout,
            given => given,
        },
        session_timeout_ms: member.session_timeout,
        // A slice would keep the whole read buffer alive.
        subscription: Bytes::copy_from_slice(&member.subscription),
        assignment: Bytes::copy_from_slice(&member.assignment),
    });
    ClassicGroup {
        protocol_type: value.protocol_type.to_owned(),
        generation: value.generation,
        protocol: value.protocol.map(str::to_owned),
        leader: value.leader.map(str::to_owned),
        state_timestamp: value.current_state_timestamp,
        members: members.collect(),
    }
}

fn consumer_group(value: ConsumerGroupMetadataValue) -> ConsumerGroup {
    ConsumerGroup {
        epoch: value.epoch,
        metadata_hash: value.metadata_hash,
    }
}

fn consumer_member(value: ConsumerGroupMemberMetadataValue<'_>) -> ConsumerMember {
    let classic = value.classic_member_metadata.map(|classic| ClassicMemberMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic
            .supported_protocols
            .into_iter()
            .map(|protocol| (protocol.name.to_owned(), Bytes::copy_from_slice(&protocol.metadata)))
            .collect(),
    });
    ConsumerMember {
        instance: value.instance_id.map(str::to_owned),
        rack: value.rack_id.map(str::to_owned),
        client: client(value.client_id, value.client_host),
        subscribed_names: value.subscribed_topic_names.into_iter().map(str::to_owned).collect(),
        subscribed_regex: value.subscribed_topic_regex.map(str::to_owned),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        server_assignor: value.server_assignor.map(str::to_owned),
        classic,
    }
}

fn target_epoch(value: ConsumerGroupTargetAssignmentMetadataValue) -> ConsumerTargetEpoch {
    ConsumerTargetEpoch {
        epoch: value.assignment_epoch,
        timestamp: value.assignment_timestamp,
    }
}

fn target(value: ConsumerGroupTargetAssignmentMemberValue) -> PartitionsByTopic {
    let mut partitions = PartitionsByTopic::new();
    for topic in value.topic_partitions {
        let of_topic = partitions.entry(TopicId(topic.topic_id)).or_default();
        of_topic.extend(topic.partitions);
    }
    partitions
}

fn current(value: ConsumerGroupCurrentMemberAssignmentValue) -> ConsumerCurrent {
    ConsumerCurrent {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: value.state,
        assigned: with_epochs(value.assigned_partitions, value.member_epoch),
        pending_revocation: with_epochs(value.partitions_pending_revocation, value.member_epoch),
    }
}

/// Before Kafka 4.3 partitions had no epoch of their own. They then get the member's epoch.
fn with_epochs(topics: Vec<TopicPartitions>, member_epoch: i32) -> AssignedPartitions {
    let mut assigned = AssignedPartitions::new();
    for topic in topics {
        let epochs = topic.assignment_epochs.unwrap_or_default();
        let complete = epochs.len() == topic.partitions.len();
        let of_topic = assigned.entry(TopicId(topic.topic_id)).or_default();
        for (index, partition) in topic.partitions.into_iter().enumerate() {
            let epoch = match epochs.get(index) {
                Some(&epoch) if complete => epoch,
                _ => member_epoch.max(0),
            };
            of_topic.insert(partition, epoch);
        }
    }
    assigned
}

fn regex(value: ConsumerGroupRegularExpressionValue<'_>) -> ConsumerRegex {
    ConsumerRegex {
        topics: value.topics.into_iter().map(str::to_owned).collect(),
        version: value.version,
        timestamp: value.timestamp,
    }
}
