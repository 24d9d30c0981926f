//! DescribeTopicPartitions (75): topics and partitions in pages, including the eligible leader replicas.

use std::collections::BTreeSet;
use std::ops::Bound;

use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::is_internal_topic;
use klamm_metadata::image::{PartitionState, Topic};
use klamm_types::{ErrorCode, PartitionId, validate_topic_name};
use klamm_wire::describe_topic_partitions_request::DescribeTopicPartitionsRequest;
use klamm_wire::describe_topic_partitions_response::{
    Cursor, DescribeTopicPartitionsResponse, DescribeTopicPartitionsResponsePartition,
    DescribeTopicPartitionsResponseTopic, WriteObstacle,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::OPERATIONS_NOT_ASKED;

use super::brokers::{self, ids};

pub(crate) fn answer(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeTopicPartitionsRequest<'_> = request.decode(&body)?;
    if let Some(code) = refusal(&asked) {
        let topics = asked.topics.iter().map(|topic| missing(topic.name, code));
        return request.answer(&DescribeTopicPartitionsResponse {
            topics: topics.collect(),
            ..Default::default()
        });
    }
    let (image, access) = (client.image(), client.access());
    let limit = usize::try_from(asked.response_partition_limit).unwrap_or(0);
    let mut pager = Pager {
        client,
        access: &access,
        image: &image,
        left: limit.min(client.shared.settings.describe_partitions_max).max(1),
        topics: Vec::new(),
        next: None,
        obstacles: asked.include_write_obstacles.then(Vec::new),
    };
    let (from, first) = match &asked.cursor {
        Some(cursor) => (cursor.topic_name, usize::try_from(cursor.partition_index).unwrap_or(0)),
        None => ("", 0),
    };
    if asked.topics.is_empty() {
        let names = image
            .topic_ids()
            .range::<str, _>((Bound::Included(from), Bound::Unbounded))
            .filter(|(_, id)| image.live_topic(**id).is_some())
            .map(|(name, _)| &**name)
            .filter(|name| crate::topics::is_listed(client, &access, name));
        pager.walk(names, from, first);
    } else {
        let names = asked.topics.iter().map(|topic| topic.name);
        let names: BTreeSet<&str> = names.filter(|&name| name >= from).collect();
        let is_open = |name: &&str| access.check(Operation::Describe, Resource::Topic(name)).is_ok();
        let (open, closed): (Vec<&str>, Vec<&str>) = names.into_iter().partition(is_open);
        pager.walk(open.into_iter(), from, first);
        // As in Kafka, they come last, and don't count.
        let refused = closed.into_iter().map(|name| DescribeTopicPartitionsResponseTopic {
            is_internal: false,
            ..missing(name, ErrorCode::TopicAuthorizationFailed)
        });
        pager.topics.extend(refused);
    }
    let next_cursor = pager.next.map(|(topic_name, partition_index)| Cursor {
        topic_name,
        partition_index,
    });
    let obstacles = pager
        .obstacles
        .iter()
        .flatten()
        .map(|(topic_name, partition, obstacle)| WriteObstacle {
            topic_name,
            partition_index: partition.0,
            cause: &obstacle.cause,
            advice: &obstacle.advice,
        });
    request.answer(&DescribeTopicPartitionsResponse {
        topics: pager.topics,
        write_obstacles: obstacles.collect(),
        next_cursor,
        ..Default::default()
    })
}

fn refusal(asked: &DescribeTopicPartitionsRequest<'_>) -> Option<ErrorCode> {
    if asked.topics.iter().any(|topic| topic.name.is_empty()) {
        return Some(ErrorCode::UnknownServerError);
    }
    let cursor = asked.cursor.as_ref()?;
    let named = asked.topics.is_empty() || asked.topics.iter().any(|topic| topic.name == cursor.topic_name);
    (cursor.partition_index < 0 || !named).then_some(ErrorCode::InvalidRequest)
}

fn missing(name: &str, code: ErrorCode) -> DescribeTopicPartitionsResponseTopic<'_> {
    DescribeTopicPartitionsResponseTopic {
        error_code: code.code(),
        name: Some(name),
        is_internal: is_internal_topic(name),
        topic_authorized_operations: OPERATIONS_NOT_ASKED,
        ..Default::default()
    }
}

/// Fills one page.
struct Pager<'a> {
    client: &'a Client,
    access: &'a Access<'a>,
    image: &'a Image,
    /// How many more partitions fit on the page.
    left: usize,
    topics: Vec<DescribeTopicPartitionsResponseTopic<'a>>,
    /// Where the next page starts.
    next: Option<(&'a str, i32)>,
    /// `None` unless the client has asked for them.
    obstacles: Option<Vec<(&'a str, PartitionId, klamm_metadata::image::WriteObstacle)>>,
}

impl<'a> Pager<'a> {
    /// Adds topics in the order of their names. The topic `from` starts with its partition `first`.
    fn walk(&mut self, names: impl Iterator<Item = &'a str>, from: &str, first: usize) {
        for name in names {
            if self.left == 0 {
                self.next = Some((name, 0));
                return;
            }
            let first = if name == from { first } else { 0 };
            match self.image.topic_by_name(name) {
                Some(topic) => self.topic(topic, first),
                None if validate_topic_name(name).is_err() => {
                    self.unknown(name, ErrorCode::InvalidTopicException);
                }
                None => self.unknown(name, ErrorCode::UnknownTopicOrPartition),
            }
            if self.next.is_some() {
                return;
            }
        }
    }

    fn unknown(&mut self, name: &'a str, code: ErrorCode) {
        self.topics.push(DescribeTopicPartitionsResponseTopic {
            topic_authorized_operations: self.access.operations(true, Resource::Topic(name)),
            ..missing(name, code)
        });
    }

    fn topic(&mut self, topic: &'a Topic, first: usize) {
        let states = topic.partitions.iter().enumerate().skip(first).take(self.left);
        let described: Vec<_> = states.map(|(index, state)| self.partition(index, state)).collect();
        if let Some(obstacles) = &mut self.obstacles {
            let numbers = described.iter().map(|one| PartitionId(one.partition_index));
            obstacles.extend(numbers.filter_map(|id| Some((&*topic.name, id, self.image.write_obstacle(topic, id)?))));
        }
        let end = first + described.len();
        self.left -= described.len();
        if end < topic.partitions.len() {
            self.next = Some((&topic.name, i32::try_from(end).unwrap_or(i32::MAX)));
        }
        self.topics.push(DescribeTopicPartitionsResponseTopic {
            error_code: 0,
            name: Some(&topic.name),
            topic_id: topic.id.0,
            is_internal: is_internal_topic(&topic.name),
            partitions: described,
            topic_authorized_operations: self.access.operations(true, Resource::Topic(&topic.name)),
        });
    }

    /// A missing leader is no error here: clients don't use this API to find a broker.
    fn partition(&self, index: usize, state: &PartitionState) -> DescribeTopicPartitionsResponsePartition {
        DescribeTopicPartitionsResponsePartition {
            error_code: 0,
            partition_index: i32::try_from(index).unwrap_or(i32::MAX),
            leader_id: brokers::leader(self.client, self.image, state).id(),
            leader_epoch: state.leader_epoch.0,
            replica_nodes: ids(&state.replicas),
            isr_nodes: ids(&state.isr),
            eligible_leader_replicas: Some(ids(&state.elr)),
            last_known_elr: Some(last_known(state)),
            offline_replicas: brokers::offline(self.client, self.image, state),
        }
    }
}

/// Kafka names the last leader of a leaderless partition here. That replica was the last to move from the ISR to the ELR.
fn last_known(state: &PartitionState) -> Vec<i32> {
    if state.leader.is_none() && state.last_known_elr.is_empty() {
        return state.elr.last().map(|broker| broker.0).into_iter().collect();
    }
    state.last_known_elr.iter().map(|known| known.broker.0).collect()
}
