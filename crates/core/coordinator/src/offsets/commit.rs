//! OffsetCommit and TxnOffsetCommit.
//!
//! If a partition is unknown or its metadata too long, only that partition gets an error. Whether the member may commit
//! is decided for the whole request, even if a KIP-848 member has lost only one of the partitions. Kafka 4.3 does the
//! same.

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, TopicId};

use super::{Offsets, staged};
use crate::batch::Marker;
use crate::call::{CallId, CommitInTransaction, CommitOffsets, CommitPartition, CommitTopic};
use crate::classic;
use crate::draft::{Decision, Draft};
use crate::group::{Change, Group};
use crate::memory::Growth;
use crate::record::{Committed, EXPIRE_BY_RULE, Record};
use crate::reply::{CommittedTopic, Reply};
use crate::settings::Settings;
use crate::topics::Topics;
use crate::transactions::TransactionVersion;

/// The leader epoch with which a mirror commits the offsets of another cluster, whose epochs mean nothing here. Clients
/// read it as -1. The stored value distinguishes mirrored offsets from local commits.
pub const MIRRORED_EPOCH: i32 = i32::MIN;

/// The `retention_time_ms` of a client that leaves expiry to the coordinator.
const RETENTION_BY_RULE: i64 = -1;
/// Limit for the names in all records of one commit.
const NAMES_BYTES_MAX: usize = 8 << 20;
/// Metadata that grows by no more than this merely varies in length, as numbers in it do.
const METADATA_VARIATION_MAX: usize = 64;

/// When the offsets of a commit take effect.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Effect {
    Immediate,
    Staged,
}

pub fn commit(draft: &mut Draft<'_>, offsets: &Offsets, id: CallId, call: &CommitOffsets) {
    let records = decide(draft, offsets, (id, call), Effect::Immediate, validate);
    if is_planted(Bug::AnswerUnwrittenCommit) {
        return;
    }
    for record in records {
        draft.record(record);
    }
}

/// TxnOffsetCommit: the offsets become visible when the producer's transaction is committed.
pub fn commit_in_transaction(draft: &mut Draft<'_>, offsets: &Offsets, id: CallId, call: &CommitInTransaction) {
    let (producer, last_marker) = (call.producer, call.last_marker);
    let validate = |draft: &mut Draft<'_>, offsets: &Offsets, call: &CommitOffsets, answer: &[CommittedTopic]| {
        offsets.staged().check(producer)?;
        if last_marker.is_some_and(|last| last != offsets.staged().last_marker(producer.id)) {
            return Err(ErrorCode::InvalidTxnState);
        }
        validate_in_transaction(draft, offsets, call, answer)
    };
    for record in decide(draft, offsets, (id, &call.offsets), Effect::Staged, validate) {
        if is_planted(Bug::ShowOffsetsEarly) {
            draft.record(record);
        } else {
            draft.record_in_transaction(producer, record);
        }
    }
}

/// WriteTxnMarkers, for this partition: ends the producer's transaction in all its groups.
pub fn end_transaction(offsets: &Offsets, id: CallId, (marker, version): (Marker, TransactionVersion)) -> Decision {
    let checked = offsets.staged().check_marker(&marker, version);
    Decision {
        changes: checked.map(|()| Change::EndTransaction(marker)).into_iter().collect(),
        replies: vec![(id, Reply::EndTransaction(checked.err().unwrap_or(ErrorCode::None)))],
        ..Decision::default()
    }
}

/// Answers the call, and returns the records of the offsets that are accepted.
fn decide(
    draft: &mut Draft<'_>,
    offsets: &Offsets,
    (id, call): (CallId, &CommitOffsets),
    effect: Effect,
    validate: impl FnOnce(&mut Draft<'_>, &Offsets, &CommitOffsets, &[CommittedTopic]) -> Result<(), ErrorCode>,
) -> Vec<Record> {
    let mut records = Vec::new();
    let topics = draft.topics;
    let settings = draft.settings;
    let mut answer: Vec<CommittedTopic> = call
        .topics
        .iter()
        .map(|topic| CommittedTopic {
            name: topic.name.clone(),
            id: topic.id,
            partitions: topic
                .partitions
                .iter()
                .map(|partition| (partition.partition, own_error(topics, settings, &topic.name, partition)))
                .collect(),
        })
        .collect();
    // Kafka's front end first drops unknown partitions. If no others are left, the request never reaches the group.
    let reaches = |error: ErrorCode| error != ErrorCode::UnknownTopicOrPartition;
    if answer
        .iter()
        .flat_map(|topic| &topic.partitions)
        .any(|(_, error)| reaches(*error))
    {
        let validated = check_size(call)
            .and_then(|()| check_renames(draft))
            .and_then(|()| check_kind(draft, call))
            .and_then(|()| validate(draft, offsets, call, &answer));
        // A commit from a client that is not a member creates its group.
        match validated.and_then(|()| draft.admit_group().map_err(|refusal| refusal.error)) {
            Ok(()) => {
                protect_local_progress(draft, offsets, call, &mut answer);
                check_growth(draft, offsets, call, effect, &mut answer);
                records = accepted(draft, call, &answer);
            }
            Err(refused) => {
                let partitions = answer.iter_mut().flat_map(|topic| &mut topic.partitions);
                for (_, error) in partitions.filter(|(_, error)| reaches(*error)) {
                    *error = refused;
                }
            }
        }
    }
    draft.reply(id, Reply::CommitOffsets(answer));
    records
}

/// A mirror must not rewind consumers that have moved here. Its commits get UNKNOWN_MEMBER_ID if the group has had
/// members, and ILLEGAL_GENERATION for each partition with a local commit.
fn protect_local_progress(
    draft: &mut Draft<'_>,
    offsets: &Offsets,
    call: &CommitOffsets,
    answer: &mut [CommittedTopic],
) {
    for (topic, answered) in call.topics.iter().zip(answer) {
        for (partition, (index, error)) in topic.partitions.iter().zip(&mut answered.partitions) {
            if partition.leader_epoch != MIRRORED_EPOCH {
                continue;
            }
            let stored = offsets.get(&call.group, &topic.name, *index);
            if draft.group().is_some() {
                *error = ErrorCode::UnknownMemberId;
            } else if stored.is_some_and(|stored| stored.leader_epoch != MIRRORED_EPOCH)
                || offsets.staged().contains(&call.group, &topic.name, *index)
            {
                *error = ErrorCode::IllegalGeneration;
            }
        }
    }
}

/// A share group has no committed offsets. A mirror gets the error with which it leaves a local group alone.
fn check_kind(draft: &Draft<'_>, call: &CommitOffsets) -> Result<(), ErrorCode> {
    let mut partitions = call.topics.iter().flat_map(|topic| &topic.partitions);
    match draft.before().and_then(Group::as_share) {
        None => Ok(()),
        Some(_) if partitions.any(|partition| partition.leader_epoch == MIRRORED_EPOCH) => {
            Err(ErrorCode::UnknownMemberId)
        }
        Some(_) => Err(ErrorCode::GroupIdNotFound),
    }
}

fn check_renames(draft: &Draft<'_>) -> Result<(), ErrorCode> {
    if draft.awaits_rename {
        Err(ErrorCode::CoordinatorLoadInProgress)
    } else {
        Ok(())
    }
}

/// Refuses the partitions whose offsets need memory that the budget does not have. The others are committed.
fn check_growth(
    draft: &mut Draft<'_>,
    offsets: &Offsets,
    call: &CommitOffsets,
    effect: Effect,
    answer: &mut [CommittedTopic],
) {
    if draft.memory.allows_existing() {
        return;
    }
    let mut bytes = 0;
    for topic in &call.topics {
        let metadata = topic.partitions.iter().map(|partition| partition.metadata.as_deref());
        bytes += metadata
            .map(|metadata| staged::offset_bytes(&topic.name, metadata.unwrap_or_default()))
            .sum::<usize>();
    }
    for (topic, answered) in call.topics.iter().zip(answer) {
        let partitions = topic.partitions.iter().zip(&mut answered.partitions);
        for (partition, (index, error)) in partitions.filter(|(_, (_, error))| *error == ErrorCode::None) {
            let length = partition.metadata.as_ref().map_or(0, String::len);
            let stored = offsets.get(&call.group, &topic.name, *index);
            let growth = match stored.map(|stored| length.saturating_sub(stored.metadata.len())) {
                Some(0) if effect == Effect::Immediate => continue,
                Some(..=METADATA_VARIATION_MAX) => Growth::Running { bytes },
                Some(_) | None => Growth::Lasting,
            };
            *error = draft.reserve(growth).err().unwrap_or(ErrorCode::None);
        }
    }
}

/// Every record repeats the names of group and topic, so a small request could produce very large records.
fn check_size(call: &CommitOffsets) -> Result<(), ErrorCode> {
    let of_topic = |topic: &CommitTopic| topic.partitions.len() * (call.group.len() + topic.name.len());
    if call.topics.iter().map(of_topic).sum::<usize>() > NAMES_BYTES_MAX {
        Err(ErrorCode::InvalidCommitOffsetSize)
    } else {
        Ok(())
    }
}

/// Errors of one partition that do not depend on the member.
fn own_error(topics: &Topics, settings: &Settings, topic: &str, partition: &CommitPartition) -> ErrorCode {
    if !topics
        .by_name(topic)
        .is_some_and(|topic| topic.has(partition.partition))
    {
        return ErrorCode::UnknownTopicOrPartition;
    }
    // Kafka counts Java's characters, which are UTF-16 units.
    let metadata = partition.metadata.as_deref().unwrap_or_default();
    if metadata.encode_utf16().count() > settings.offset_metadata_bytes_max {
        return ErrorCode::OffsetMetadataTooLarge;
    }
    ErrorCode::None
}

/// Whether the member may commit the partitions that have no error yet.
fn validate(
    draft: &mut Draft<'_>,
    offsets: &Offsets,
    call: &CommitOffsets,
    answer: &[CommittedTopic],
) -> Result<(), ErrorCode> {
    let name = draft.name();
    let topics = draft.topics;
    match draft.group() {
        // A client that is not a member: this creates a group that only has offsets.
        None if call.generation < 0 => Ok(()),
        None if offsets.has_group(name) => Err(ErrorCode::UnknownMemberId),
        None if call.version >= 9 => Err(ErrorCode::GroupIdNotFound),
        None => Err(ErrorCode::IllegalGeneration),
        Some(Group::Share(_)) => Err(ErrorCode::GroupIdNotFound),
        Some(Group::Classic(group)) => {
            group.validate_commit(&call.member, call.instance.as_deref(), call.generation)?;
            classic::seen_in_commit(draft, &call.member);
            Ok(())
        }
        Some(Group::Streams(group)) => {
            let partitions = answer.iter().flat_map(|topic| {
                let accepted = topic.partitions.iter().filter(|(_, error)| *error == ErrorCode::None);
                accepted.map(|(partition, _)| (topic.name.as_str(), *partition))
            });
            group.validate_commit(call, partitions)
        }
        Some(Group::Consumer(group)) => {
            let scope = group.validate_commit(&call.member, call.generation, call.version)?;
            for topic in answer {
                let id = topic_id(topics, &topic.name);
                for (partition, error) in &topic.partitions {
                    if *error == ErrorCode::None {
                        match scope.check(id, *partition) {
                            ErrorCode::None => {}
                            refused => return Err(refused),
                        }
                    }
                }
            }
            Ok(())
        }
    }
}

/// Like [`validate`], with two differences that Kafka's clients rely on: a producer that names no member is not
/// checked, and before KIP-1319 ILLEGAL_GENERATION stands for every outdated membership, because older producers give up
/// at other errors.
fn validate_in_transaction(
    draft: &mut Draft<'_>,
    offsets: &Offsets,
    call: &CommitOffsets,
    answer: &[CommittedTopic],
) -> Result<(), ErrorCode> {
    if call.generation < 0 && call.member.is_empty() && call.instance.is_none() {
        return Ok(());
    }
    match validate(draft, offsets, call, answer) {
        Err(ErrorCode::StaleMemberEpoch | ErrorCode::GroupIdNotFound) if call.version < 10 => {
            Err(ErrorCode::IllegalGeneration)
        }
        // The member has the generation, and its offsets are those from before the rebalance.
        Err(ErrorCode::RebalanceInProgress) => Ok(()),
        other => other,
    }
}

fn accepted(draft: &Draft<'_>, call: &CommitOffsets, answer: &[CommittedTopic]) -> Vec<Record> {
    let mut records = Vec::new();
    let now = draft.at.wall.0;
    let expire_timestamp = match call.retention_ms {
        RETENTION_BY_RULE => EXPIRE_BY_RULE,
        retention => now.saturating_add(retention).max(0),
    };
    for (topic, answered) in call.topics.iter().zip(answer) {
        let id = topic_id(draft.topics, &topic.name);
        for (partition, (_, error)) in topic.partitions.iter().zip(&answered.partitions) {
            if *error != ErrorCode::None {
                continue;
            }
            // The record version with an expiry has no fields for epoch and topic id, so they are not kept in memory
            // either.
            let explicit = expire_timestamp != EXPIRE_BY_RULE;
            let value = Committed {
                offset: partition.offset,
                leader_epoch: if explicit { -1 } else { partition.leader_epoch },
                metadata: partition.metadata.clone().unwrap_or_default(),
                commit_timestamp: now,
                expire_timestamp,
                topic_id: if explicit { TopicId::ZERO } else { id },
            };
            records.push(Record::Offset {
                group: call.group.clone(),
                topic: topic.name.clone(),
                partition: partition.partition,
                value: Some(value),
            });
        }
    }
    records
}

fn topic_id(topics: &Topics, name: &str) -> TopicId {
    topics.by_name(name).map_or(TopicId::ZERO, |topic| topic.id)
}
