//! The offsets of share groups: DescribeShareGroupOffsets (90), AlterShareGroupOffsets (91) and
//! DeleteShareGroupOffsets (92).

use std::collections::BTreeMap;

use klamm_broker::api::topic_partition;
use klamm_broker::backend::ShareActivity;
use klamm_coordinator::Call;
use klamm_coordinator::share::{self, Progress, Response};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_types::{ErrorCode, Offset, TopicId, TopicPartition};
use klamm_wire::alter_share_group_offsets_response::{
    AlterShareGroupOffsetsResponsePartition as AlteredPartition, AlterShareGroupOffsetsResponseTopic as AlteredTopic,
};
use klamm_wire::delete_share_group_offsets_response::DeleteShareGroupOffsetsResponseTopic as DeletedTopic;
use klamm_wire::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as AskedGroup;
use klamm_wire::describe_share_group_offsets_response::{
    DescribeShareGroupOffsetsResponseGroup as DescribedGroup,
    DescribeShareGroupOffsetsResponsePartition as DescribedPartition,
    DescribeShareGroupOffsetsResponseTopic as DescribedTopic,
};
use klamm_wire::{
    AlterShareGroupOffsetsRequest, AlterShareGroupOffsetsResponse, DeleteShareGroupOffsetsRequest,
    DeleteShareGroupOffsetsResponse, DescribeShareGroupOffsetsRequest, DescribeShareGroupOffsetsResponse,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::coordinator::for_each;
use super::limits::{check_partitions, merge_repeated, merge_topics, unite};
use super::resets::undoable;
use super::share_groups::{Failure, admit, coordinate, send};

// Kafka's own words, because its tools print them.
const NOTHING_TO_DELETE: &str = "There is no offset information to delete.";

/// A group's part of a response, and the texts that the response borrows.
struct Described<'a> {
    topics: Vec<DescribedTopic<'a>>,
    stalls: BTreeMap<TopicPartition, String>,
    dead_letter_fault: Option<String>,
    absent_members: Vec<String>,
}

impl Described<'_> {
    fn to_wire<'a>(&'a self, group_id: &'a str) -> DescribedGroup<'a> {
        let mut topics: Vec<DescribedTopic<'a>> = self.topics.clone();
        for topic in &mut topics {
            for partition in &mut topic.partitions {
                let key = topic_partition(TopicId(topic.topic_id), partition.partition_index);
                partition.stall = self.stalls.get(&key).map(String::as_str);
            }
        }
        DescribedGroup {
            group_id,
            topics,
            dead_letter_fault: self.dead_letter_fault.as_deref(),
            absent_members: self.absent_members.iter().map(String::as_str).collect(),
            ..Default::default()
        }
    }
}

/// The start offsets and the lag of share groups.
pub(crate) async fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let mut asked: DescribeShareGroupOffsetsRequest<'_> = request.decode(&body)?;
    let topics = asked.groups.iter().flat_map(|group| group.topics.iter().flatten());
    check_partitions(topics.map(|topic| (topic.topic_name, topic.partitions.len())))?;
    merge_repeated(
        &mut asked.groups,
        |group| group.group_id,
        |first, repeated| unite(&mut first.topics, repeated.topics),
    );
    for topics in asked.groups.iter_mut().filter_map(|group| group.topics.as_mut()) {
        merge_topics(topics, |topic| topic.topic_name, |topic| &mut topic.partitions);
    }
    let image = client.image();
    let results = for_each(&asked.groups, |group| describe_group(client, &image, group)).await;
    let groups = asked.groups.iter().zip(&results).map(|(group, result)| match result {
        Ok(described) => described.to_wire(group.group_id),
        Err(failure) => DescribedGroup {
            group_id: group.group_id,
            error_code: failure.error.code(),
            error_message: Some(failure.text()),
            ..Default::default()
        },
    });
    request.answer(&DescribeShareGroupOffsetsResponse {
        groups: groups.collect(),
        ..Default::default()
    })
}

async fn describe_group<'a>(
    client: &Client,
    image: &'a Image,
    asked: &AskedGroup<'a>,
) -> Result<Described<'a>, Failure> {
    let access = admit(client, Operation::Describe, asked.group_id)?;
    let mut stored = match coordinate(client, asked.group_id, share::Request::DescribeOffsets).await {
        Ok(Response::Offsets(stored)) => stored,
        other => return Err(Failure::of(other)),
    };
    let mut topics = select(&access, image, asked, &stored);
    let mut started = Vec::new();
    for topic in &mut topics {
        for partition in &mut topic.partitions {
            let key = topic_partition(TopicId(topic.topic_id), partition.partition_index);
            if let Some(Some(progress)) = stored.remove(&key) {
                started.push((key, progress, partition));
            }
        }
    }
    let keys = started.iter().map(|(key, ..)| *key).collect();
    let mut activities = client.groups().share_activity(asked.group_id, keys).await;
    let (mut stalls, dead_letter_fault) = (BTreeMap::new(), image.dead_letter_fault(asked.group_id));
    let config = image.share_config(asked.group_id);
    for (key, mut progress, partition) in started {
        let activity = activities.remove(&key).unwrap_or(Err(ErrorCode::UnknownServerError));
        if let Ok(activity) = &activity {
            progress.state.follow_log_start(activity.log_start);
            if config.backoff.is_some() || config.key_order {
                fill_waiting(partition, activity, config.waiting_max);
            }
        }
        fill(partition, &progress, &activity);
        let stall = progress.stall(dead_letter_fault.as_deref(), activity.map(|activity| activity.stall));
        stalls.extend(stall.map(|stall| (key, stall.to_string())));
    }
    let absent_members = match coordinate(client, asked.group_id, share::Request::ListAbsent).await {
        Ok(Response::Absent(members)) => members,
        // The coordinator has just moved, and its successor counts every member as present.
        _ => Vec::new(),
    };
    Ok(Described {
        topics,
        stalls,
        dead_letter_fault,
        absent_members,
    })
}

/// The partitions to describe, still without offsets. Unknown and hidden topics have no id.
fn select<'a>(
    access: &Access<'_>,
    image: &'a Image,
    asked: &AskedGroup<'a>,
    stored: &BTreeMap<TopicPartition, Option<Progress>>,
) -> Vec<DescribedTopic<'a>> {
    let blank = |topic_name: &'a str, numbers: &[i32]| {
        let found = find(access, image, Operation::Describe, topic_name);
        let error = found.err().filter(|&code| code != ErrorCode::UnknownTopicOrPartition);
        let partitions = numbers.iter().map(|&partition_index| DescribedPartition {
            partition_index,
            start_offset: Offset::NONE.0,
            error_code: error.map_or(0, ErrorCode::code),
            error_message: error.map(ErrorCode::sentence),
            ..Default::default()
        });
        DescribedTopic {
            topic_name,
            topic_id: found.unwrap_or(TopicId::ZERO).0,
            partitions: partitions.collect(),
        }
    };
    if let Some(topics) = &asked.topics {
        return topics
            .iter()
            .map(|topic| blank(topic.topic_name, &topic.partitions))
            .collect();
    }
    let mut all = BTreeMap::<&str, Vec<i32>>::new();
    for key in stored.keys() {
        if let Some(topic) = image.live_topic(key.topic) {
            all.entry(&topic.name).or_default().push(key.partition.0);
        }
    }
    all.retain(|name, _| access.is_visible(Resource::Topic(name)));
    all.into_iter().map(|(name, numbers)| blank(name, &numbers)).collect()
}

fn fill(partition: &mut DescribedPartition<'_>, progress: &Progress, activity: &Result<ShareActivity, ErrorCode>) {
    partition.start_offset = progress.state.start.0;
    // Kafka reports epoch 0 until a leader has loaded the state.
    partition.leader_epoch = progress.leader_epoch.0.max(0);
    match activity {
        Ok(activity) => {
            partition.lag = progress.lag(activity.end);
            partition.in_flight_count = count(activity.in_flight);
            partition.redelivery_count = count(activity.redeliveries);
        }
        Err(code) => (partition.error_code, partition.error_message) = (code.code(), Some(code.sentence())),
    }
}

fn fill_waiting(partition: &mut DescribedPartition<'_>, activity: &ShareActivity, limit: u32) {
    partition.waiting_count = count(activity.waiting);
    partition.blocked_count = count(activity.blocked);
    partition.waiting_limit = limit.into();
    if let Some(key) = activity.hot_key {
        (partition.hot_key_offset, partition.hot_key_count) = (key.offset.0, count(key.records));
    }
}

fn count(records: u64) -> i64 {
    i64::try_from(records).unwrap_or(i64::MAX)
}

/// Sets the start offsets of a group without members, and creates the group if necessary.
pub(crate) async fn alter(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AlterShareGroupOffsetsRequest<'_> = request.decode(&body)?;
    check_partitions(
        asked
            .topics
            .iter()
            .map(|topic| (topic.topic_name, topic.partitions.len())),
    )?;
    match alter_group(client, request, &asked).await {
        Ok(responses) => request.answer(&AlterShareGroupOffsetsResponse {
            responses,
            ..Default::default()
        }),
        Err(failure) => request.answer(&AlterShareGroupOffsetsResponse {
            error_code: failure.error.code(),
            error_message: Some(failure.text()),
            ..Default::default()
        }),
    }
}

/// The results are in the order of the request. If a partition is named twice, its last offset counts.
async fn alter_group<'a>(
    client: &Client,
    request: &Request,
    asked: &AlterShareGroupOffsetsRequest<'a>,
) -> Result<Vec<AlteredTopic<'a>>, Failure> {
    let (access, image) = (admit(client, Operation::Read, asked.group_id)?, client.image());
    let (mut starts, mut topics) = (BTreeMap::new(), Vec::new());
    for topic in &asked.topics {
        let found = find(&access, &image, Operation::Read, topic.topic_name);
        let mut partitions = Vec::new();
        for partition in &topic.partitions {
            let key = found.and_then(|id| {
                let key = topic_partition(id, partition.partition_index);
                match image.partition(id, key.partition) {
                    None => Err(ErrorCode::UnknownTopicOrPartition),
                    Some(_) if partition.start_offset < Offset::NONE.0 => Err(ErrorCode::OffsetOutOfRange),
                    Some(_) => Ok(key),
                }
            });
            starts.extend(key.map(|key| (key, Offset(partition.start_offset))));
            partitions.push(AlteredPartition {
                partition_index: partition.partition_index,
                error_code: key.err().map_or(0, ErrorCode::code),
                error_message: key.err().map(ErrorCode::sentence),
            });
        }
        topics.push(AlteredTopic {
            topic_name: topic.topic_name,
            topic_id: found.unwrap_or(TopicId::ZERO).0,
            partitions,
        });
    }
    let call = Call::share(asked.group_id, share::Request::AlterOffsets(starts));
    send(client, undoable(client, request, call)).await?;
    Ok(topics)
}

/// Deletes the delivery state of topics from a group without members.
pub(crate) async fn delete(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DeleteShareGroupOffsetsRequest<'_> = request.decode(&body)?;
    match delete_topics(client, &asked).await {
        Ok(responses) => request.answer(&DeleteShareGroupOffsetsResponse {
            responses,
            ..Default::default()
        }),
        Err(failure) => request.answer(&DeleteShareGroupOffsetsResponse {
            error_code: failure.error.code(),
            error_message: Some(failure.text()),
            ..Default::default()
        }),
    }
}

async fn delete_topics<'a>(
    client: &Client,
    asked: &DeleteShareGroupOffsetsRequest<'a>,
) -> Result<Vec<DeletedTopic<'a>>, Failure> {
    let (access, image) = (admit(client, Operation::Delete, asked.group_id)?, client.image());
    let mut topics = BTreeMap::new();
    for topic in &asked.topics {
        topics.insert(
            topic.topic_name,
            find(&access, &image, Operation::Read, topic.topic_name),
        );
    }
    let ids = topics.values().flatten().copied().collect();
    let deleted = match coordinate(client, asked.group_id, share::Request::DeleteOffsets(ids)).await {
        Ok(Response::Deleted(deleted)) => deleted,
        other => return Err(Failure::of(other)),
    };
    let results = topics.into_iter().map(|(topic_name, found)| {
        let (id, error, error_message) = match found {
            Ok(id) if deleted.contains(&id) => (id, ErrorCode::None, None),
            Ok(_) => (
                TopicId::ZERO,
                ErrorCode::UnknownTopicOrPartition,
                Some(NOTHING_TO_DELETE),
            ),
            Err(code) => (TopicId::ZERO, code, Some(code.sentence())),
        };
        DeletedTopic {
            topic_name,
            topic_id: id.0,
            error_code: error.code(),
            error_message,
        }
    });
    Ok(results.collect())
}

fn find(access: &Access<'_>, image: &Image, operation: Operation, name: &str) -> Result<TopicId, ErrorCode> {
    access.check(operation, Resource::Topic(name))?;
    let topic = image.topic_by_name(name).ok_or(ErrorCode::UnknownTopicOrPartition)?;
    Ok(topic.id)
}
