//! CreateTopics, CreatePartitions and DeleteTopics. Names, counts, assignments and settings are checked in Kafka's
//! order, and error messages begin with Kafka's own words, because scripts search for them. The core delays the replies
//! until the brokers know the change.

mod counts;
mod limits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, Cause};
use klamm_metadata_records::requests::{
    CreatableTopic, CreatableTopicResult, CreatePartitionsReply, CreatePartitionsRequest, CreatePartitionsTopic,
    CreatePartitionsTopicResult, CreateTopicsReply, CreateTopicsRequest, DeletableTopic, DeletableTopicResult,
    DeleteTopicsReply, DeleteTopicsRequest, ReplicaAssignment, TopicSettingInEffect,
};
use klamm_metadata_records::{id_bytes, node_ids, uuid};
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, TopicId, TopicNameError, Uuid, names_collide, validate_topic_name};

use super::moves::join_offsets;
use super::overlay::{Overlay, Refusal, Why, error_fields, repeated};
use super::placement::{Wanted, check_assignment, new_partition, place};
use super::{mirrors, targets};
use crate::config::{
    HISTORY_TOPIC, OFFSETS_TOPIC, SCHEMAS_TOPIC, SettingError, check_topic_setting, check_topic_settings,
};
use crate::image::{Image, PartitionState, Resource, config_message, partition_message};
pub(super) use limits::ClusterLimits;

/// The error message for a request that names a topic twice.
const TWICE: &str = "Duplicate topic name.";
/// How many partitions one request may create.
pub(super) const PARTITIONS_PER_REQUEST_MAX: i32 = 10_000;
/// Kafka reserves this name for its own metadata log.
const RESERVED: &str = "__cluster_metadata";

pub(super) fn create_topics(overlay: &mut Overlay, request: &CreateTopicsRequest) -> CreateTopicsReply {
    // With `validate_only`, the decision is made on a copy, which is then dropped.
    let mut trial = request.validate_only.then(|| overlay.clone());
    let overlay = trial.as_mut().unwrap_or(overlay);
    let too_many = too_many_partitions(overlay.image(), request);
    let mut limits = ClusterLimits::of(overlay.image());
    let mut topics = Vec::new();
    for (topic, is_repeated) in named_once(&request.topics, |topic| &topic.name) {
        let outcome = if is_repeated {
            Err(Refusal::new(ErrorCode::InvalidRequest, TWICE))
        } else if too_many {
            let text = format!(
                "Excessively large number of partitions per request. At most {PARTITIONS_PER_REQUEST_MAX} are allowed."
            );
            Err(Refusal::new(ErrorCode::PolicyViolation, text))
        } else {
            create(overlay, topic, &mut limits)
        };
        topics.push(match outcome {
            Ok(id) => describe(overlay.image(), id, &topic.name),
            Err(refusal) => refused(&topic.name, &refusal),
        });
    }
    CreateTopicsReply { topics }
}

/// Each topic once, and whether the request names it again.
fn named_once<T>(topics: &[T], name: fn(&T) -> &str) -> Vec<(&T, bool)> {
    let twice = repeated(topics.iter().map(name));
    let mut seen = BTreeSet::new();
    let firsts = topics.iter().filter(|topic| seen.insert(name(topic)));
    firsts.map(|topic| (topic, twice.contains(name(topic)))).collect()
}

fn too_many_partitions(image: &Image, request: &CreateTopicsRequest) -> bool {
    let default = image.cluster_config().num_partitions;
    let counts = request.topics.iter().map(|topic| match topic.num_partitions {
        -1 if topic.assignments.is_empty() => i64::from(default),
        -1 => topic.assignments.len() as i64,
        // A negative count must not offset the counts of other topics.
        given => i64::from(given.max(1)),
    });
    counts.sum::<i64>() > i64::from(PARTITIONS_PER_REQUEST_MAX)
}

pub(super) fn create(
    overlay: &mut Overlay,
    asked: &CreatableTopic,
    limits: &mut ClusterLimits,
) -> Result<TopicId, Refusal> {
    create_at_epochs(overlay, asked, limits, &BTreeMap::new())
}

/// The partitions in `first_epochs` begin at these leader epochs instead of 0.
pub(super) fn create_at_epochs(
    overlay: &mut Overlay,
    asked: &CreatableTopic,
    limits: &mut ClusterLimits,
    first_epochs: &BTreeMap<i32, LeaderEpoch>,
) -> Result<TopicId, Refusal> {
    let wanted = TopicId::from_slice(&asked.topic_id).filter(|id| *id != TopicId::ZERO);
    let holder = wanted.and_then(|id| overlay.image().topic(id));
    if let (Some(id), Some(topic)) = (wanted, holder)
        && *topic.name == asked.name
    {
        // The same request was carried out before, but its reply was lost.
        return Ok(id);
    }
    // The purge of an earlier topic with this id would delete the new topic's objects.
    let free = wanted.filter(|&id| holder.is_none() && overlay.image().tier_purge(id).is_none());
    check_name(overlay.image(), &asked.name)?;
    let settings = read_settings(overlay, asked)?;
    let assignments = if asked.assignments.is_empty() {
        counts::place_replicas(overlay, asked, &settings)?
    } else {
        read_assignments(overlay.image(), asked)?
    };
    limits.reserve_topic(&asked.name, assignments.len())?;
    let id = free.unwrap_or_else(|| draw_topic_id(overlay));
    overlay.write(Record::Topic(schema::Topic {
        topic_id: id_bytes(id.as_bytes()),
        name: asked.name.clone(),
    }));
    let resource = Resource::Topic(Arc::from(asked.name.as_str()));
    for (name, value) in settings {
        overlay.write(Record::Config(config_message(&resource, &name, Some(value))));
    }
    for (replicas, number) in assignments.into_iter().zip(0..) {
        let mut state = new_partition(overlay, &asked.name, replicas);
        state.leader_epoch = first_epochs.get(&number).copied().unwrap_or(state.leader_epoch);
        write_partition(overlay, id, number, &state);
    }
    if asked.replication_factor == -1 && asked.assignments.is_empty() {
        targets::remember_default(overlay, &asked.name);
    }
    if asked.name == HISTORY_TOPIC {
        join_offsets(overlay, id);
    }
    Ok(id)
}

fn write_partition(overlay: &mut Overlay, topic: TopicId, number: i32, state: &PartitionState) {
    let decision = overlay.decision(Why::new(Cause::Created, ""));
    let message = partition_message(topic, number, state, Some(decision));
    overlay.write(Record::Partition(message));
}

pub(super) fn check_name(image: &Image, name: &str) -> Result<(), Refusal> {
    if image.topic_by_name(name).is_some() {
        let text = format!("Topic '{name}' already exists.");
        return Err(Refusal::new(ErrorCode::TopicAlreadyExists, text));
    }
    validate_topic_name(name).map_err(|error| {
        let text = format!("Topic name is invalid: {}", name_fault(name, error));
        Refusal::new(ErrorCode::InvalidTopicException, text)
    })?;
    if name == RESERVED {
        let text = format!("Creation of internal topic {RESERVED} is prohibited.");
        return Err(Refusal::new(ErrorCode::InvalidRequest, text));
    }
    if name.contains(['.', '_'])
        && let Some(other) = image.topic_ids().keys().find(|other| names_collide(other, name))
    {
        let text = format!(
            "Topic '{name}' collides with existing topic: {other} (metric names do not distinguish '.' from '_')"
        );
        return Err(Refusal::new(ErrorCode::InvalidTopicException, text));
    }
    Ok(())
}

fn name_fault(name: &str, error: TopicNameError) -> String {
    match error {
        TopicNameError::Empty => "the empty string is not allowed".into(),
        TopicNameError::Dots => format!("'{name}' is not allowed"),
        TopicNameError::TooLong => format!("the length of '{name}' is longer than the max allowed length 249"),
        TopicNameError::BadCharacter => {
            format!("'{name}' contains one or more characters other than ASCII alphanumerics, '.', '_' and '-'")
        }
    }
}

/// The settings in the form in which they are stored. If a name occurs twice, the last one wins.
fn read_settings(overlay: &Overlay, asked: &CreatableTopic) -> Result<BTreeMap<String, String>, Refusal> {
    let invalid = |error: SettingError| Refusal::new(ErrorCode::InvalidConfig, error.to_string());
    let mut settings = BTreeMap::new();
    if asked.name == SCHEMAS_TOPIC {
        // A mirroring tool may create this topic, and the usual default would expire its schemas after a week.
        settings.insert("cleanup.policy".to_owned(), "compact".to_owned());
    }
    for setting in &asked.configs {
        let name = &setting.name;
        let value = setting.value.as_ref();
        let value = value.ok_or_else(|| invalid(SettingError::Null { name: name.clone() }))?;
        super::configs::check_level(overlay.image(), name)?;
        let stored = check_topic_setting(name, value).map_err(invalid)?;
        settings.insert(name.clone(), stored);
    }
    check_topic_settings(&settings).map_err(invalid)?;
    super::configs::check_fits_topic(overlay.image(), &asked.name, &settings)?;
    Ok(settings)
}

fn read_assignments(image: &Image, asked: &CreatableTopic) -> Result<Vec<Vec<NodeId>>, Refusal> {
    for (given, name) in [
        (asked.replication_factor, "replication factor"),
        (asked.num_partitions, "numPartitions"),
    ] {
        if given != -1 {
            let text = format!("A manual partition assignment was specified, but {name} was not set to -1.");
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
    }
    let mut by_number: BTreeMap<i32, &ReplicaAssignment> = BTreeMap::new();
    for assignment in &asked.assignments {
        let partition = assignment.partition;
        if by_number.insert(partition, assignment).is_some() {
            let text = format!("Found multiple manual partition assignments for partition {partition}");
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text));
        }
    }
    let numbered = by_number
        .keys()
        .copied()
        .zip(0..)
        .all(|(number, expected)| number == expected);
    if !numbered {
        let text = "partitions should be a consecutive 0-based integer sequence";
        return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text));
    }
    let mut assignments: Vec<Vec<NodeId>> = Vec::with_capacity(by_number.len());
    for assignment in by_number.values() {
        let replicas = node_ids(&assignment.replicas);
        let offsets = image
            .topic_by_name(OFFSETS_TOPIC)
            .filter(|_| asked.name == HISTORY_TOPIC);
        let companion = offsets.and_then(|topic| topic.partitions.get(assignments.len()));
        let exempt = companion.map_or(&[][..], |state| &state.replicas);
        let expected = assignments.first().map(Vec::len).filter(|_| companion.is_none());
        check_assignment(image, assignment.partition, &replicas, expected, exempt)?;
        assignments.push(replicas);
    }
    Ok(assignments)
}

fn draw_topic_id(overlay: &mut Overlay) -> TopicId {
    loop {
        let id = TopicId::from_u128(overlay.random_u128());
        if id != TopicId::ZERO && overlay.image().topic(id).is_none() {
            return id;
        }
    }
}

fn describe(image: &Image, id: TopicId, name: &str) -> CreatableTopicResult {
    let partitions = image.topic(id).map_or(&[][..], |topic| &topic.partitions);
    let count = |number: usize| i32::try_from(number).unwrap_or(i32::MAX);
    let entries = image.describe_topic(name).into_iter();
    CreatableTopicResult {
        name: name.to_string(),
        error_code: 0,
        error_message: String::new(),
        topic_id: id_bytes(id.as_bytes()),
        num_partitions: count(partitions.len()),
        replication_factor: partitions.first().map_or(-1, |state| count(state.replication_factor())),
        configs: entries
            .map(|entry| TopicSettingInEffect {
                name: entry.name.to_string(),
                value: entry.value,
                source: i32::from(entry.source.number()),
            })
            .collect(),
    }
}

fn refused(name: &str, refusal: &Refusal) -> CreatableTopicResult {
    CreatableTopicResult {
        name: name.to_string(),
        error_code: refusal.number(),
        error_message: refusal.text.clone(),
        topic_id: id_bytes(&Uuid::ZERO.0),
        num_partitions: -1,
        replication_factor: -1,
        configs: Vec::new(),
    }
}

pub(super) fn create_partitions(overlay: &mut Overlay, request: &CreatePartitionsRequest) -> CreatePartitionsReply {
    let mut trial = request.validate_only.then(|| overlay.clone());
    let overlay = trial.as_mut().unwrap_or(overlay);
    let mut left = PARTITIONS_PER_REQUEST_MAX;
    let mut limits = ClusterLimits::of(overlay.image());
    let mut results = Vec::new();
    for (topic, is_repeated) in named_once(&request.topics, |topic| &topic.name) {
        let known = overlay.image().topic_by_name(&topic.name);
        let former_count = known.map_or(0, |known| known.partitions.len());
        let outcome = if is_repeated {
            Err(Refusal::new(ErrorCode::InvalidRequest, TWICE))
        } else {
            mirrors::check_writable(overlay.image(), &topic.name)
                .and_then(|()| add_partitions(overlay, topic, &mut left, &mut limits, request.again))
                .map(|()| super::tiers::follow_growth(overlay, &topic.name, former_count))
        };
        let (error_code, error_message) = error_fields(&outcome);
        results.push(CreatePartitionsTopicResult {
            name: topic.name.clone(),
            error_code,
            error_message,
        });
    }
    CreatePartitionsReply { results }
}

/// Existing partitions do not change.
pub(super) fn add_partitions(
    overlay: &mut Overlay,
    asked: &CreatePartitionsTopic,
    left: &mut i32,
    limits: &mut ClusterLimits,
    again: bool,
) -> Result<(), Refusal> {
    let topic = overlay.image().topic_by_name(&asked.name);
    let topic = topic.ok_or_else(|| no_topic(&asked.name))?;
    let existing: Vec<Vec<NodeId>> = topic.partitions.iter().map(|state| state.target().to_vec()).collect();
    let id = topic.id;
    let first = i32::try_from(existing.len()).unwrap_or(i32::MAX);
    if again && asked.count == first {
        return Ok(());
    }
    let (name, count) = (&asked.name, asked.count);
    let refuse = |text: String| Err(Refusal::new(ErrorCode::InvalidPartitions, text));
    if count == first {
        return refuse(format!("Topic already has {first} partition(s)."));
    }
    if count < first {
        return refuse(format!(
            "The topic {name} currently has {first} partition(s); {count} would not be an increase."
        ));
    }
    check_unprotected(overlay.image(), name, "The registry needs exactly one partition")?;
    // An unreported broker may hold an earlier log of an added partition, with the same leader epochs.
    super::recover::check_all_reported(overlay.image())?;
    let added = count - first;
    if added > *left {
        return refuse(format!(
            "Excessively large number of partitions per request. The topic {name} has {first}, and at most {left} can \
             be added in this request."
        ));
    }
    let replication_factor = existing.first().map_or(1, Vec::len);
    let assignments = if asked.assignments.is_empty() {
        let wanted = Wanted {
            partitions: usize::try_from(added).unwrap_or(0),
            replication_factor,
        };
        place(overlay, &existing, wanted)?
    } else {
        if i32::try_from(asked.assignments.len()) != Ok(added) {
            let text = format!(
                "Attempted to add {added} additional partition(s), but only {} assignment(s) were specified.",
                asked.assignments.len()
            );
            return Err(Refusal::new(ErrorCode::InvalidReplicaAssignment, text));
        }
        let lists = asked
            .assignments
            .iter()
            .map(|assignment| node_ids(&assignment.replicas));
        let lists: Vec<Vec<NodeId>> = lists.collect();
        for (replicas, number) in lists.iter().zip(first..) {
            check_assignment(overlay.image(), number, replicas, Some(replication_factor), &[])?;
        }
        lists
    };
    limits.reserve_added_partitions(name, existing.len(), assignments.len())?;
    for (replicas, number) in assignments.into_iter().zip(first..) {
        let state = new_partition(overlay, &asked.name, replicas);
        write_partition(overlay, id, number, &state);
    }
    *left -= added;
    Ok(())
}

const NEITHER: &str = "Neither topic name nor id were specified.";
const BOTH: &str = "You may not specify both topic name and topic id.";
const NAMED_AND_BY_ID: &str = "The provided topic name maps to an ID that was already supplied.";

pub(super) fn delete_topics(overlay: &mut Overlay, request: &DeleteTopicsRequest) -> DeleteTopicsReply {
    let found: Vec<Result<TopicId, Refusal>> = request
        .topics
        .iter()
        .map(|asked| find(overlay.image(), asked))
        .collect();
    let twice = repeated(found.iter().flatten().copied());
    let mut topics = Vec::with_capacity(found.len());
    let mut answered = BTreeSet::new();
    for (asked, found) in request.topics.iter().zip(found) {
        // A topic that is given both by name and by id gets one answer.
        if found.as_ref().is_ok_and(|id| !answered.insert(*id)) {
            continue;
        }
        // The reply contains the name even if the topic was given by id.
        let topic = found.as_ref().ok().and_then(|id| overlay.image().topic(*id)).cloned();
        let outcome = found.and_then(|id| {
            if twice.contains(&id) {
                return Err(Refusal::new(ErrorCode::InvalidRequest, NAMED_AND_BY_ID));
            }
            check_deletable(overlay.image(), topic.as_ref().map_or("", |topic| &topic.name))?;
            mirrors::exclude(overlay, id)?;
            super::deleted::delete(overlay, id);
            Ok(())
        });
        let gone = |refusal: &Refusal| {
            let unknown = [ErrorCode::UnknownTopicOrPartition, ErrorCode::UnknownTopicId];
            request.again && unknown.contains(&refusal.code)
        };
        let outcome = outcome.or_else(|refusal| if gone(&refusal) { Ok(()) } else { Err(refusal) });
        let (error_code, error_message) = error_fields(&outcome);
        topics.push(DeletableTopicResult {
            name: topic
                .as_ref()
                .map(|topic| topic.name.to_string())
                .or_else(|| asked.name.clone()),
            topic_id: match &topic {
                Some(topic) => id_bytes(topic.id.as_bytes()),
                None => asked
                    .topic_id
                    .clone()
                    .unwrap_or_else(|| id_bytes(TopicId::ZERO.as_bytes())),
            },
            error_code,
            error_message,
        });
    }
    mirrors::close_finished(overlay);
    DeleteTopicsReply { topics }
}

pub(super) fn check_deletable(image: &Image, topic: &str) -> Result<(), Refusal> {
    if !image.cluster_config().delete_topic_enable {
        let text = "Topic deletion is disabled. Set the cluster setting delete.topic.enable=true to allow it.";
        return Err(Refusal::new(ErrorCode::TopicDeletionDisabled, text));
    }
    check_unprotected(image, topic, "Records can't be decoded without their schemas")
}

/// Refuses a destructive change to the schema registry's topic. `harm` is a sentence that gives the reason.
pub(super) fn check_unprotected(image: &Image, topic: &str, harm: &str) -> Result<(), Refusal> {
    if !image.is_protected(topic) {
        return Ok(());
    }
    let text = format!(
        "The topic {topic} holds the schema registry's data and is protected. {harm}. To proceed anyway, first set \
         the cluster setting klamm.schemas.protection.enable=false."
    );
    Err(Refusal::new(ErrorCode::PolicyViolation, text))
}

fn find(image: &Image, asked: &DeletableTopic) -> Result<TopicId, Refusal> {
    match (&asked.name, &asked.topic_id) {
        (Some(name), None) => image
            .topic_by_name(name)
            .map(|topic| topic.id)
            .ok_or_else(|| no_topic(name)),
        (None, Some(id)) => {
            let id = TopicId(uuid("topic_id", id)?);
            image
                .live_topic(id)
                .map(|topic| topic.id)
                .ok_or_else(|| Refusal::new(ErrorCode::UnknownTopicId, "This server does not host this topic ID."))
        }
        (None, None) => Err(Refusal::new(ErrorCode::InvalidRequest, NEITHER)),
        (Some(_), Some(_)) => Err(Refusal::new(ErrorCode::InvalidRequest, BOTH)),
    }
}

/// Kafka's message does not name the topic, so the name is added.
fn no_topic(name: &str) -> Refusal {
    let text = format!("This server does not host this topic-partition. There is no topic '{name}'.");
    Refusal::new(ErrorCode::UnknownTopicOrPartition, text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_negative_partition_count_does_not_offset_a_huge_one() {
        let topics = [i32::MAX, i32::MIN].map(|num_partitions| CreatableTopic {
            num_partitions,
            ..CreatableTopic::default()
        });
        let request = CreateTopicsRequest {
            topics: topics.into(),
            validate_only: false,
        };
        assert!(too_many_partitions(&Image::default(), &request));
    }
}
