//! The epoch of a group, which rises when subscriptions or their topics change, and the targets: the assignments for
//! the newest epoch.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::TopicId;

use super::apply::Transient;
use super::assignor::{self, Assignee, Input, Subject};
use super::group::{FIRST_GROUP_EPOCH, Group};
use super::heartbeat::{consumer, put};
use super::member::Member;
use super::pattern::resolve_patterns;
use crate::call::PartitionsByTopic;
use crate::draft::Draft;
use crate::fnv::Fnv;
use crate::history::Happened;
use crate::record::{ConsumerGroup, ConsumerTargetEpoch, Record, RecordsOf};
use crate::topics::Topics;

/// The topics of the cluster have changed.
pub fn topics_changed(draft: &mut Draft<'_>) {
    let Some(group) = consumer(draft) else {
        return;
    };
    if group.is_empty() {
        return;
    }
    let was_stable = group.is_stable();
    resolve_patterns(draft);
    refresh(draft, None, was_stable);
}

/// Raises the group's epoch if a subscription or the assignor changed, in which case `cause` is given, or if the
/// subscribed topics did.
pub(super) fn refresh(draft: &mut Draft<'_>, cause: Option<String>, was_stable: bool) {
    let topics = draft.topics;
    let Some(group) = consumer(draft) else {
        return;
    };
    let hash = metadata_hash(group, topics);
    let (known_hash, checked) = (group.metadata_hash, group.topics_checked);
    if cause.is_some() || hash != known_hash {
        if was_stable {
            draft.history(Happened::RebalanceStarted {
                cause: cause.unwrap_or_else(|| "the subscribed topics changed".to_owned()),
            });
        }
        raise(draft, hash);
    }
    if !checked {
        put(draft, Transient::TopicsChecked);
    }
}

/// Starts the next epoch of the group.
pub(super) fn raise(draft: &mut Draft<'_>, metadata_hash: i64) {
    let epoch = consumer(draft).map_or(FIRST_GROUP_EPOCH, |group| group.epoch);
    let next = ConsumerGroup {
        epoch: epoch.saturating_add(1),
        metadata_hash,
    };
    draft.record(RecordsOf(draft.name()).group(Some(next)));
}

/// Computes targets for the group's epoch if it has none yet, unless the last ones were computed less than
/// `group.consumer.assignment.interval.ms` ago.
pub(super) fn update(draft: &mut Draft<'_>) {
    let interval = draft.settings.consumer_assignment_interval;
    let (topics, now) = (draft.topics, draft.at.wall.0);
    let of_group = RecordsOf(draft.name());
    let Some(group) = consumer(draft) else {
        return;
    };
    let interval_ms = i64::try_from(interval.as_millis()).unwrap_or(i64::MAX);
    let is_too_soon = group.target_timestamp != 0 && now < group.target_timestamp.saturating_add(interval_ms);
    if group.epoch <= group.target_epoch || (interval_ms > 0 && is_too_soon) {
        return;
    }
    let mut records: Vec<Record> = compute(group, topics)
        .into_iter()
        .filter(|(member, target)| group.targets.get(member).is_none_or(|former| **former != *target))
        .map(|(member, target)| of_group.target(&member, Some(target)))
        .collect();
    let epoch = ConsumerTargetEpoch {
        epoch: group.epoch,
        timestamp: now,
    };
    records.push(of_group.target_epoch(Some(epoch)));
    for record in records {
        draft.record(record);
    }
}

/// The targets of all members, from the assignor with the most votes.
pub(super) fn compute(group: &Group, topics: &Topics) -> Vec<(String, PartitionsByTopic)> {
    let ids: BTreeSet<(TopicId, &str)> = group
        .subscribed_topics()
        .filter_map(|name| Some((topics.by_name(name)?.id, name)))
        .collect();
    let subjects: Vec<Subject<'_>> = ids
        .iter()
        .filter_map(|(id, name)| {
            let racks = &topics.by_name(name)?.partitions;
            Some(Subject { id: *id, racks })
        })
        .collect();
    let index: BTreeMap<&str, usize> = ids.iter().enumerate().map(|(at, (_, name))| (*name, at)).collect();
    let mut numbers: BTreeMap<(&BTreeSet<String>, &str), usize> = BTreeMap::new();
    let mut subscriptions: BTreeMap<Vec<usize>, usize> = BTreeMap::new();
    let none = PartitionsByTopic::new();
    let mut members = Vec::with_capacity(group.members.len());
    for (id, member) in &group.members {
        let key = (&member.subscribed_names, member.subscribed_regex.as_str());
        let subscription = *numbers.entry(key).or_insert_with(|| {
            let wanted = names(group, member).filter_map(|name| index.get(name).copied());
            let wanted: BTreeSet<usize> = wanted.collect();
            let next = subscriptions.len();
            *subscriptions.entry(wanted.into_iter().collect()).or_insert(next)
        });
        members.push(Assignee {
            id,
            instance: member.instance.as_deref(),
            rack: member.rack.as_deref(),
            subscription,
            target: group.targets.get(id).map_or(&none, |target| target),
        });
    }
    let mut ordered = vec![Vec::new(); subscriptions.len()];
    for (subscription, number) in subscriptions {
        ordered[number] = subscription;
    }
    let input = Input {
        members,
        topics: subjects,
        subscriptions: ordered,
    };
    let targets = assignor::assign(group.assignor(), &input);
    group.members.keys().cloned().zip(targets).collect()
}

/// The topics that a member subscribes to. Some may occur twice.
pub(super) fn names<'a>(group: &'a Group, member: &'a Member) -> impl Iterator<Item = &'a str> {
    let pattern = member.pattern().and_then(|pattern| group.patterns.get(pattern));
    let matched = pattern.into_iter().flat_map(|resolved| resolved.topics.iter());
    member.subscribed_names.iter().chain(matched).map(String::as_str)
}

/// The ids of the topics that a member subscribes to, without those that do not exist.
pub(super) fn subscribed_ids(group: &Group, member: &Member, topics: &Topics) -> BTreeSet<TopicId> {
    names(group, member)
        .filter_map(|name| Some(topics.by_name(name)?.id))
        .collect()
}

/// A hash of everything in the subscribed topics that targets depend on: ids, partitions, racks. 0 if no subscribed
/// topic exists. Kafka computes its hash differently, so a group that comes from there gets one additional epoch.
pub(super) fn metadata_hash(group: &Group, topics: &Topics) -> i64 {
    let mut hash = Fnv::default();
    let mut found = false;
    for (name, topic) in group
        .subscribed_topics()
        .filter_map(|name| Some((name, topics.by_name(name)?)))
    {
        found = true;
        hash.field(name.as_bytes());
        hash.field(&topic.id.0.0);
        for racks in &topic.partitions {
            for rack in racks {
                hash.field(rack.as_bytes());
            }
            hash.field(b"");
        }
    }
    if found { hash.finish() } else { 0 }
}
