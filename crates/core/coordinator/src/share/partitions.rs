//! The delivery state of a group's partitions. [`Stored::decide`] fences the leaders.

use std::collections::{BTreeMap, BTreeSet};

use klamm_sharing::{StoreError, StoreReply, StoreRequest, Stored};
use klamm_types::{ErrorCode, Offset, PartitionId, TopicId, TopicPartition};

use super::{Group, Progress, Record, Refusal, Response, Store, create_if_missing, current, existing, write};
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::shard::Shard;

/// The share-partitions of all groups in one shard. A small heartbeat can create many of them.
const PARTITIONS_MAX: usize = 100_000;
/// Every record repeats the group id, and one decision must be able to reset or delete all partitions of a group.
const GROUP_ID_BYTES_MAX: usize = 8 << 20;

/// Decides a leader's load or write.
pub(crate) fn store(draft: &mut Draft<'_>, call: &Store) -> Result<StoreReply, StoreError> {
    let missing = |code| match call.request {
        StoreRequest::Load { .. } => StoreError::Refused(code),
        StoreRequest::Write { .. } => StoreError::Stale,
    };
    let group = draft.before().and_then(AnyGroup::as_share);
    let group = group.ok_or(missing(ErrorCode::GroupIdNotFound))?;
    let stored = group
        .stored(call.partition)
        .ok_or(missing(ErrorCode::UnknownTopicOrPartition))?;
    let (next, reply) = stored.decide(&call.request)?;
    write(draft, Record::State(call.partition, Some(next)));
    Ok(reply)
}

/// Creates the missing state for all partitions of `topics`, and resets the partitions in `starts`.
///
/// A topic's partitions get their state together, so a partition without state in a known topic was added later. All
/// its records are new to the group, whatever `share.auto.offset.reset` says.
pub(super) fn initialise(
    draft: &mut Draft<'_>,
    shard: &Shard,
    topics: &BTreeSet<TopicId>,
    starts: &BTreeMap<TopicPartition, Offset>,
) -> Result<(), Refusal> {
    let (name, cluster, group) = (draft.name(), draft.topics, current(draft));
    let mut fresh = BTreeMap::new();
    for &topic in topics {
        let count = cluster.by_id(topic).map_or(0, |(_, topic)| topic.partitions.len());
        let start = group.topics.contains_key(&topic).then_some(Offset(0));
        let all = (0..)
            .take(count)
            .map(PartitionId)
            .map(|partition| TopicPartition { topic, partition });
        fresh.extend(all.filter(|&key| group.stored(key).is_none()).map(|key| (key, start)));
    }
    if !fresh.is_empty() {
        check_room(shard, name, group, fresh.len())?;
    }
    fresh.extend(
        starts
            .iter()
            .map(|(&key, &start)| (key, (start.0 >= 0).then_some(start))),
    );
    if fresh.is_empty() {
        return Ok(());
    }
    let epoch = shard.highest_share_state_epoch().wrapping_add(1);
    draft.record(Record::HighestStateEpoch(epoch).of(""));
    for (partition, start) in fresh {
        write(draft, Record::State(partition, Some(Stored::new(epoch, start))));
    }
    Ok(())
}

fn check_room(shard: &Shard, name: &str, group: &Group, added: usize) -> Result<(), Refusal> {
    let groups = shard.groups().filter_map(|(_, group)| group.as_share());
    let message = if groups.map(Group::partition_count).sum::<usize>() + added > PARTITIONS_MAX {
        format!("the share groups in one partition of __consumer_offsets may read at most {PARTITIONS_MAX} partitions")
    } else if (group.partition_count() + added) * name.len() > GROUP_ID_BYTES_MAX {
        format!(
            "a share group with an id this long may read at most {} partitions",
            GROUP_ID_BYTES_MAX / name.len()
        )
    } else {
        return Ok(());
    };
    Err(Refusal::new(ErrorCode::InvalidRequest, message))
}

/// An unknown group and a group of another kind have no partitions, as in Kafka.
pub(super) fn describe(draft: &Draft<'_>) -> Response {
    let group = draft.before().and_then(AnyGroup::as_share).into_iter();
    let partitions = group.flat_map(|group| group.topics.keys().flat_map(|&topic| group.partitions_of(topic)));
    let progress = |stored: &Stored| {
        stored.state.as_ref().map(|state| Progress {
            state: state.clone(),
            leader_epoch: stored.leader_epoch,
        })
    };
    Response::Offsets(partitions.map(|(key, stored)| (key, progress(stored))).collect())
}

pub(super) fn alter(
    draft: &mut Draft<'_>,
    shard: &Shard,
    starts: &BTreeMap<TopicPartition, Offset>,
) -> Result<Response, Refusal> {
    create_if_missing(draft, shard)?;
    check_empty(current(draft))?;
    let exists = |key: &TopicPartition| {
        draft
            .topics
            .by_id(key.topic)
            .is_some_and(|(_, topic)| topic.has(key.partition.0))
    };
    // The front end has found these partitions in another metadata image, so the client should retry.
    if !starts.keys().all(exists) {
        return Err(Refusal::new(
            ErrorCode::CoordinatorLoadInProgress,
            "a topic has just been changed",
        ));
    }
    let topics = starts.keys().map(|key| key.topic).collect();
    initialise(draft, shard, &topics, starts)?;
    if starts.is_empty() {
        // No group is created for a request whose partitions were all refused.
        draft.abandon();
    }
    Ok(Response::Altered)
}

/// Puts earlier delivery state back. A new state epoch fences the leaders, as it does in a reset.
pub(crate) fn restore(draft: &mut Draft<'_>, shard: &Shard, states: Vec<(TopicPartition, Option<Stored>)>) {
    let state_epoch = shard.highest_share_state_epoch().wrapping_add(1);
    draft.record(Record::HighestStateEpoch(state_epoch).of(""));
    for (partition, stored) in states {
        write(
            draft,
            Record::State(partition, stored.map(|stored| Stored { state_epoch, ..stored })),
        );
    }
}

pub(super) fn delete(draft: &mut Draft<'_>, shard: &Shard, topics: &BTreeSet<TopicId>) -> Result<Response, Refusal> {
    let group = existing(draft, shard)?;
    check_empty(group)?;
    for tombstone in topics.iter().flat_map(|&topic| group.tombstones_of(topic)) {
        write(draft, tombstone);
    }
    let deleted = topics.iter().filter(|topic| group.topics.contains_key(topic));
    Ok(Response::Deleted(deleted.copied().collect()))
}

/// Tombstones for the state of topics that the shard's metadata do not list.
pub(crate) fn of_deleted_topics(shard: &Shard) -> impl Iterator<Item = crate::Record> {
    let groups = shard
        .groups()
        .filter_map(|(name, group)| Some((name, group.as_share()?)));
    groups.flat_map(move |(name, group)| {
        let deleted = group
            .topics
            .keys()
            .filter(move |&&topic| shard.topics().by_id(topic).is_none() && shard.topics().renamed(topic).is_none());
        deleted
            .flat_map(|&topic| group.tombstones_of(topic))
            .map(|tombstone| tombstone.of(name))
    })
}

fn check_empty(group: &Group) -> Result<(), Refusal> {
    if group.is_empty() {
        Ok(())
    } else {
        Err(Refusal::new(
            ErrorCode::NonEmptyGroup,
            "the group has members: stop its consumers first",
        ))
    }
}
