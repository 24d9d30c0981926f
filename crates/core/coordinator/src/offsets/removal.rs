//! Removes offsets and groups: OffsetDelete, DeleteGroups, and expiry.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::image::is_deleted_name;
use klamm_types::ErrorCode;

use super::Offsets;
use crate::call::{CallId, DeleteOffsets};
use crate::draft::{Decision, Draft, Ground};
use crate::group::{Change, Group};
use crate::record::{Committed, EXPIRE_BY_RULE, Record};
use crate::reply::{DeletedOffsets, Reply};
use crate::shard::Shard;

/// How many records the decision of a tick may hold; the shard repeats it until nothing is left. The records that
/// delete the last group may exceed it.
pub const RECORDS_PER_DECISION_MAX: usize = 1000;

/// OffsetDelete.
pub fn delete(draft: &mut Draft<'_>, offsets: &Offsets, id: CallId, call: &DeleteOffsets) {
    // Partitions that already have a tombstone, as a request may name one more than once.
    let mut told = BTreeMap::<&str, BTreeSet<i32>>::new();
    let reply = match check_delete(draft, offsets, call) {
        Err(error) => DeletedOffsets {
            error,
            topics: Vec::new(),
        },
        Ok(()) => DeletedOffsets {
            error: ErrorCode::None,
            topics: call
                .topics
                .iter()
                .map(|(topic, partitions)| {
                    let told = told.entry(topic).or_default();
                    (topic.clone(), delete_topic(draft, offsets, told, (topic, partitions)))
                })
                .collect(),
        },
    };
    draft.reply(id, Reply::DeleteOffsets(reply));
}

fn check_delete(draft: &mut Draft<'_>, offsets: &Offsets, call: &DeleteOffsets) -> Result<(), ErrorCode> {
    if call.group.is_empty() {
        return Err(ErrorCode::InvalidGroupId);
    }
    match draft.group() {
        None if offsets.has_group(&call.group) => Ok(()),
        Some(Group::Share(_)) | None => Err(ErrorCode::GroupIdNotFound),
        // It is unknown which topics its members read.
        Some(Group::Classic(group)) if !group.is_empty() && !group.uses_consumer_protocol() => {
            Err(ErrorCode::NonEmptyGroup)
        }
        Some(_) => Ok(()),
    }
}

fn delete_topic(
    draft: &mut Draft<'_>,
    offsets: &Offsets,
    told: &mut BTreeSet<i32>,
    (topic, partitions): (&str, &[i32]),
) -> Vec<(i32, ErrorCode)> {
    let group = draft.name();
    let known = draft.topics.by_name(topic);
    let subscribed = draft.group().is_some_and(|group| is_subscribed(group, topic));
    let mut answer = Vec::with_capacity(partitions.len());
    for &partition in partitions {
        let error = if !known.is_some_and(|topic| topic.has(partition)) {
            ErrorCode::UnknownTopicOrPartition
        } else if subscribed {
            ErrorCode::GroupSubscribedToTopic
        } else {
            ErrorCode::None
        };
        answer.push((partition, error));
        let exists =
            offsets.get(group, topic, partition).is_some() || offsets.staged().contains(group, topic, partition);
        if error == ErrorCode::None && exists && told.insert(partition) {
            draft.record(tombstone(group, topic, partition));
        }
    }
    answer
}

/// DeleteGroups, for one group: deletes the group and all its offsets.
pub fn delete_group(draft: &mut Draft<'_>, offsets: &Offsets, id: CallId) {
    let name = draft.name();
    let group = match draft.group() {
        None if offsets.has_group(name) => Ok(Vec::new()),
        None => Err(ErrorCode::GroupIdNotFound),
        Some(group) if is_empty(group) => Ok(tombstones(group, name)),
        Some(_) => Err(ErrorCode::NonEmptyGroup),
    };
    let error = match group {
        Err(error) => error,
        Ok(records) => {
            let visible = offsets.of_group(name).map(|(topic, partition, _)| (topic, partition));
            let all: BTreeSet<(&str, i32)> = visible.chain(offsets.staged().of_group(name)).collect();
            for (topic, partition) in all {
                draft.record(tombstone(name, topic, partition));
            }
            for record in records {
                draft.record(record);
            }
            ErrorCode::None
        }
    };
    draft.reply(id, Reply::DeleteGroup(error));
}

/// Since when offsets of a group have been unused.
#[derive(Clone, Copy)]
enum Unused {
    /// The group is active and may use any of its offsets.
    Never,
    SinceCommit,
    /// Since the group became empty.
    Since(i64),
}

/// Removes offsets that were unused for `offsets.retention.minutes`. A group that has neither members nor offsets left
/// is removed too.
pub fn expire(shard: &Shard, ground: Ground<'_>) -> Decision {
    let mut records = Vec::new();
    for name in shard.offsets().groups() {
        if records.len() >= RECORDS_PER_DECISION_MAX {
            return decision(records);
        }
        let group = shard.group(name);
        if expire_offsets(shard, ground, name, &mut records) {
            records.extend(
                group
                    .filter(|group| is_over(group))
                    .map(|group| tombstones(group, name))
                    .into_iter()
                    .flatten(),
            );
        }
    }
    for (name, group) in shard.groups() {
        if records.len() >= RECORDS_PER_DECISION_MAX {
            break;
        }
        if !shard.offsets().has_group(name) && is_over(group) {
            records.extend(tombstones(group, name));
        }
    }
    decision(records)
}

/// Adds tombstones for the expired offsets of a group. Returns whether the group has none left.
fn expire_offsets(shard: &Shard, ground: Ground<'_>, name: &str, records: &mut Vec<Record>) -> bool {
    let offsets = shard.offsets();
    let group = shard.group(name);
    let unused = match group {
        Some(group) => unused(group),
        None => Unused::SinceCommit,
    };
    let mut none_left = !offsets.staged().has_group(name);
    for (topic, committed) in offsets.by_topic(name).into_iter().flatten() {
        // Nobody can use the offsets of a deleted topic, so they last until the topic is purged.
        if is_deleted_name(topic) || group.is_some_and(|group| is_subscribed(group, topic)) {
            none_left = false;
            continue;
        }
        for (&partition, committed) in committed {
            if records.len() >= RECORDS_PER_DECISION_MAX {
                return false;
            }
            if is_expired(ground, unused, committed) && !offsets.staged().contains(name, topic, partition) {
                records.push(tombstone(name, topic, partition));
            } else {
                none_left = false;
            }
        }
    }
    none_left
}

fn unused(group: &Group) -> Unused {
    match group {
        Group::Consumer(_) | Group::Share(_) | Group::Streams(_) => Unused::SinceCommit,
        Group::Classic(group) if group.protocol_type().is_none() => Unused::SinceCommit,
        Group::Classic(group) if group.is_empty() && !group.state_since().is_none() => {
            Unused::Since(group.state_since().0)
        }
        Group::Classic(group) if group.is_empty() => Unused::SinceCommit,
        Group::Classic(group) if group.is_stable() && group.subscribed_topics().is_some() => Unused::SinceCommit,
        Group::Classic(_) => Unused::Never,
    }
}

fn is_expired(ground: Ground<'_>, unused: Unused, committed: &Committed) -> bool {
    if ground.at.pauses_expiry {
        return false;
    }
    let now = ground.at.wall.0;
    let since = match unused {
        Unused::Never => return false,
        Unused::SinceCommit => committed.commit_timestamp,
        Unused::Since(since) => since,
    };
    if committed.expire_timestamp != EXPIRE_BY_RULE {
        return now >= committed.expire_timestamp;
    }
    let retention = i64::try_from(ground.settings.offsets_retention.as_millis()).unwrap_or(i64::MAX);
    now.saturating_sub(since) >= retention
}

/// Whether a group without offsets can be removed. A pending member id or delivery state prevents the removal.
fn is_over(group: &Group) -> bool {
    let is_needed = match group {
        Group::Classic(group) => group.pending_count() > 0,
        Group::Consumer(_) | Group::Streams(_) => false,
        Group::Share(group) => group.partition_count() > 0,
    };
    is_empty(group) && !is_needed
}

pub(super) fn decision(records: Vec<Record>) -> Decision {
    Decision {
        changes: records.into_iter().map(Change::Record).collect(),
        ..Decision::default()
    }
}

/// The record that removes one offset.
pub(super) fn tombstone(group: &str, topic: &str, partition: i32) -> Record {
    Record::Offset {
        group: group.to_owned(),
        topic: topic.to_owned(),
        partition,
        value: None,
    }
}

/// The records that remove a group without members.
fn tombstones(group: &Group, name: &str) -> Vec<Record> {
    match group {
        Group::Classic(_) => vec![Record::ClassicGroup {
            group: name.to_owned(),
            value: None,
        }],
        Group::Consumer(group) => group.tombstones(name),
        Group::Streams(group) => group.tombstones(name),
        Group::Share(group) => group.tombstones(name),
    }
}

/// Whether the group has no members.
pub(crate) fn is_empty(group: &Group) -> bool {
    match group {
        Group::Classic(group) => group.is_empty(),
        Group::Consumer(group) => group.is_empty(),
        Group::Streams(group) => group.is_empty(),
        Group::Share(group) => group.is_empty(),
    }
}

/// Whether a member reads the topic.
fn is_subscribed(group: &Group, topic: &str) -> bool {
    match group {
        Group::Classic(group) => !group.is_empty() && group.is_subscribed_to(topic),
        Group::Consumer(group) => group.is_subscribed(topic),
        Group::Streams(group) => group.is_subscribed(topic),
        Group::Share(_) => false,
    }
}
