//! CreateTopics (19), DeleteTopics (20) and CreatePartitions (37). The controller decides.

use std::collections::BTreeMap;

use klamm_broker::backend::RequestError;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::image::Topic;
use klamm_metadata_records::requests::{
    self, CreatableTopic, CreatePartitionsTopic, DeletableTopic, ReplicaAssignment, TopicSetting,
};
use klamm_metadata_records::{id_bytes, uuid};
use klamm_types::{ErrorCode, TopicId, Uuid};
use klamm_wire::create_partitions_request::CreatePartitionsAssignment;
use klamm_wire::create_partitions_response::CreatePartitionsTopicResult;
use klamm_wire::create_topics_response::{CreatableTopicConfigs, CreatableTopicResult};
use klamm_wire::delete_topics_response::DeletableTopicResult;
use klamm_wire::{
    CreatePartitionsRequest, CreatePartitionsResponse, CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest,
    DeleteTopicsResponse,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::quotas::Mutations;
use crate::topics::{code_number, message};

use super::controller;
use super::metadata::check_creation;

/// Topics that the client may not change as it asked, by name.
type Refused<'a> = BTreeMap<&'a str, RequestError>;

/// Creates topics. The response is sent once this broker knows them and their leaders serve.
pub(crate) async fn create(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let mut asked: CreateTopicsRequest<'_> = request.decode(&body)?;
    let (access, mut refused) = (client.access(), Refused::new());
    let mut mutations = Mutations::new(client, request);
    let default_partitions = client.image().cluster_config().num_partitions;
    asked.topics.retain(|topic| {
        let partitions = match (topic.assignments.len(), topic.num_partitions) {
            _ if asked.validate_only => 0,
            (0, -1) => usize::try_from(default_partitions).unwrap_or(0),
            (0, count) => usize::try_from(count).unwrap_or(0),
            (assigned, _) => assigned,
        };
        let permitted = check_creation(&access, topic.name).and_then(|()| mutations.admit(topic.name, partitions));
        refused.extend(permitted.err().map(|code| (topic.name, code.into())));
        permitted.is_ok()
    });
    let reply = if asked.topics.is_empty() && !refused.is_empty() {
        Ok(requests::CreateTopicsReply::default())
    } else {
        controller::submit_within(client, creation(&asked), asked.timeout_ms).await
    };
    let mut topics: Vec<_> = match &reply {
        Ok(reply) => reply.topics.iter().map(|topic| created(topic, &access)).collect(),
        Err(error) => {
            let topics = asked.topics.iter();
            topics.map(|topic| not_created(topic.name, error)).collect()
        }
    };
    topics.extend(refused.iter().map(|(name, error)| not_created(name, error)));
    mutations.charge(topics.iter().map(|topic| (topic.name, topic.error_code)));
    request.answer(&CreateTopicsResponse {
        topics,
        ..Default::default()
    })
}

fn creation(asked: &CreateTopicsRequest<'_>) -> requests::CreateTopicsRequest {
    let topics = asked.topics.iter().map(|topic| CreatableTopic {
        name: topic.name.to_owned(),
        num_partitions: topic.num_partitions,
        replication_factor: i32::from(topic.replication_factor),
        assignments: topic
            .assignments
            .iter()
            .map(|assignment| ReplicaAssignment {
                partition: assignment.partition_index,
                replicas: assignment.broker_ids.clone(),
            })
            .collect(),
        configs: topic
            .configs
            .iter()
            .map(|config| TopicSetting {
                name: config.name.to_owned(),
                value: config.value.map(str::to_owned),
            })
            .collect(),
        ..CreatableTopic::default()
    });
    requests::CreateTopicsRequest {
        topics: topics.collect(),
        validate_only: asked.validate_only,
    }
}

fn created<'a>(topic: &'a requests::CreatableTopicResult, access: &Access<'_>) -> CreatableTopicResult<'a> {
    let shows_settings = access.permits(Operation::DescribeConfigs, Resource::Topic(&topic.name));
    let (config_error, num_partitions, replication_factor) = match (topic.error_code, shows_settings) {
        (0, true) => (
            ErrorCode::None,
            topic.num_partitions,
            i16::try_from(topic.replication_factor).unwrap_or(-1),
        ),
        (0, false) => (ErrorCode::TopicAuthorizationFailed, -1, -1),
        _ => (ErrorCode::None, -1, -1),
    };
    let configs = topic.configs.iter().filter(|_| shows_settings);
    let configs = configs.map(|config| CreatableTopicConfigs {
        name: &config.name,
        value: Some(&config.value),
        read_only: false,
        config_source: i8::try_from(config.source).unwrap_or(0),
        is_sensitive: false,
    });
    CreatableTopicResult {
        name: &topic.name,
        topic_id: uuid("topic_id", &topic.topic_id).unwrap_or(Uuid::ZERO),
        error_code: code_number(topic.error_code),
        error_message: match topic.error_code {
            0 => None,
            _ => message(&topic.error_message),
        },
        topic_config_error_code: config_error.code(),
        num_partitions,
        replication_factor,
        configs: Some(configs.collect()),
    }
}

fn not_created<'a>(name: &'a str, error: &'a RequestError) -> CreatableTopicResult<'a> {
    CreatableTopicResult {
        name,
        error_code: error.code.code(),
        error_message: message(&error.message),
        num_partitions: -1,
        replication_factor: -1,
        configs: Some(Vec::new()),
        ..Default::default()
    }
}

const STRUCTS_FROM: i16 = 6;
/// From this version on there is an error code for "deletion is disabled".
const DELETION_DISABLED_FROM: i16 = 3;
// Kafka's own words, because scripts search for them.
const NEITHER: &str = "Neither topic name nor id were specified.";
const BOTH: &str = "You may not specify both topic name and topic id.";
const NAME_TWICE: &str = "Duplicate topic name.";
const ID_TWICE: &str = "Duplicate topic id.";

/// A topic as named in the request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Named<'a> {
    name: Option<&'a str>,
    id: Uuid,
}

impl Named<'_> {
    fn find<'i>(&self, image: &'i Image) -> Option<&'i Topic> {
        let found = match self.name {
            Some(name) => image.topic_by_name(name),
            None => image.live_topic(TopicId(self.id)),
        };
        found.map(AsRef::as_ref)
    }

    /// Whether there is either a name or an id, but not both.
    fn is_clear(&self) -> bool {
        self.name.is_some() == self.id.is_zero()
    }
}

/// Deletes topics, by name or, from version 6 on, also by id.
pub(crate) async fn delete(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DeleteTopicsRequest<'_> = request.decode(&body)?;
    let named: Vec<Named<'_>> = if request.version >= STRUCTS_FROM {
        asked
            .topics
            .iter()
            .map(|topic| Named {
                name: topic.name,
                id: topic.topic_id,
            })
            .collect()
    } else {
        asked
            .topic_names
            .iter()
            .map(|&name| Named {
                name: Some(name),
                id: Uuid::ZERO,
            })
            .collect()
    };
    let (clear, unclear): (Vec<_>, Vec<_>) = named.iter().copied().partition(Named::is_clear);
    let (once, twice) = repeated(&clear);
    let (image, access) = (client.image(), client.access());
    let (mut open, mut closed) = (Vec::new(), Vec::new());
    let mut mutations = Mutations::new(client, request);
    for topic in once {
        let admit = |found| mutations.admit_deletion(found).map_err(|code| (topic, code));
        match check_deletion(&image, &access, topic).and_then(|()| topic.find(&image).map_or(Ok(()), admit)) {
            Ok(()) => open.push(topic),
            Err(refused) => closed.push(refused),
        }
    }
    let unclear = unclear
        .iter()
        .map(|topic| (topic, topic.name.map_or(NEITHER, |_| BOTH)));
    let twice = twice
        .iter()
        .map(|topic| (topic, topic.name.map_or(ID_TWICE, |_| NAME_TWICE)));
    let refused = unclear.chain(twice);
    let mut responses: Vec<_> = refused
        .map(|(topic, text)| not_deleted(topic, ErrorCode::InvalidRequest, text, request.version))
        .collect();
    let closed = closed.iter();
    responses.extend(closed.map(|(topic, code)| not_deleted(topic, *code, code.sentence(), request.version)));
    let reply = if open.is_empty() {
        Ok(requests::DeleteTopicsReply::default())
    } else {
        controller::submit_within(client, deletion(&open), asked.timeout_ms).await
    };
    match &reply {
        Ok(reply) => responses.extend(reply.topics.iter().map(|topic| deleted(topic, request.version))),
        Err(error) => {
            let failed = |topic| not_deleted(topic, error.code, &error.message, request.version);
            responses.extend(open.iter().map(failed));
        }
    }
    mutations.charge(
        responses
            .iter()
            .filter_map(|topic| Some((topic.name?, topic.error_code))),
    );
    request.answer(&DeleteTopicsResponse {
        responses,
        ..Default::default()
    })
}

/// Checks that the client may delete a topic. If not, returns the topic as the client may see it, and the error.
fn check_deletion<'a>(image: &'a Image, access: &Access<'_>, topic: Named<'a>) -> Result<(), (Named<'a>, ErrorCode)> {
    let found = topic.find(image);
    let Some(name) = topic.name.or(found.map(|found| &*found.name)) else {
        // The controller may know the id already, so it is asked only for those who may delete any topic.
        return if access.permits(Operation::Delete, Resource::Cluster) {
            Ok(())
        } else {
            Err((topic, ErrorCode::UnknownTopicId))
        };
    };
    let permitted = access.check_either(
        (Operation::Delete, Resource::Cluster),
        (Operation::Delete, Resource::Topic(name)),
    );
    permitted.map_err(|code| match (access.is_visible(Resource::Topic(name)), found) {
        (true, Some(_)) => {
            let name = Some(name);
            (Named { name, ..topic }, code)
        }
        (true, None) => (topic, ErrorCode::UnknownTopicOrPartition),
        (false, _) => (topic, code),
    })
}

fn deletion(topics: &[Named<'_>]) -> requests::DeleteTopicsRequest {
    let topics = topics.iter().map(|topic| DeletableTopic {
        name: topic.name.map(str::to_owned),
        topic_id: topic.name.is_none().then(|| id_bytes(&topic.id.0)),
    });
    requests::DeleteTopicsRequest {
        topics: topics.collect(),
        again: false,
    }
}

/// Splits topics into those named once and those named several times, without duplicates. It does not matter whether
/// they exist.
fn repeated<'a>(named: &[Named<'a>]) -> (Vec<Named<'a>>, Vec<Named<'a>>) {
    let mut count = BTreeMap::new();
    for topic in named {
        count.entry((topic.name, topic.id.0)).or_insert((0_usize, *topic)).0 += 1;
    }
    let (once, several): (Vec<_>, Vec<_>) = count.into_values().partition(|(count, _)| *count == 1);
    let topics = |list: Vec<(usize, Named<'a>)>| list.into_iter().map(|(_, topic)| topic).collect();
    (topics(once), topics(several))
}

fn not_deleted<'a>(topic: &Named<'a>, code: ErrorCode, text: &'a str, version: i16) -> DeletableTopicResult<'a> {
    DeletableTopicResult {
        name: name_for(topic.name, version),
        topic_id: topic.id,
        error_code: code.code(),
        error_message: message(text),
    }
}

fn deleted(topic: &requests::DeletableTopicResult, version: i16) -> DeletableTopicResult<'_> {
    let disabled = i32::from(ErrorCode::TopicDeletionDisabled.code());
    let error_code = if topic.error_code == disabled && version < DELETION_DISABLED_FROM {
        ErrorCode::InvalidRequest.code()
    } else {
        code_number(topic.error_code)
    };
    DeletableTopicResult {
        name: name_for(topic.name.as_deref(), version),
        topic_id: uuid("topic_id", &topic.topic_id).unwrap_or(Uuid::ZERO),
        error_code,
        error_message: message(&topic.error_message),
    }
}

/// Only versions with topic ids allow a null name.
fn name_for(name: Option<&str>, version: i16) -> Option<&str> {
    if version >= STRUCTS_FROM {
        name
    } else {
        Some(name.unwrap_or(""))
    }
}

/// Adds partitions to topics.
pub(crate) async fn add_partitions(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let mut asked: CreatePartitionsRequest<'_> = request.decode(&body)?;
    let (access, mut refused) = (client.access(), Refused::new());
    let (image, mut mutations) = (client.image(), Mutations::new(client, request));
    asked.topics.retain(|topic| {
        let permitted = access.check(Operation::Alter, Resource::Topic(topic.name));
        let grown = image.topic_by_name(topic.name).filter(|_| !asked.validate_only);
        let count = usize::try_from(topic.count).unwrap_or(0);
        let added = grown.map_or(0, |found| count.saturating_sub(found.partitions.len()));
        let permitted = permitted.and_then(|()| mutations.admit(topic.name, added));
        refused.extend(permitted.err().map(|code| (topic.name, code.into())));
        permitted.is_ok()
    });
    let result = |name, error_code, text| CreatePartitionsTopicResult {
        name,
        error_code,
        error_message: message(text),
    };
    let reply = if asked.topics.is_empty() && !refused.is_empty() {
        Ok(requests::CreatePartitionsReply::default())
    } else {
        controller::submit_within(client, new_partitions(client, &asked), asked.timeout_ms).await
    };
    let mut results: Vec<_> = match &reply {
        Ok(reply) => {
            let results = reply.results.iter();
            results
                .map(|one| result(&one.name, code_number(one.error_code), &one.error_message))
                .collect()
        }
        Err(error) => {
            let topics = asked.topics.iter();
            topics
                .map(|topic| result(topic.name, error.code.code(), &error.message))
                .collect()
        }
    };
    let refused = refused.iter();
    results.extend(refused.map(|(name, error)| result(name, error.code.code(), &error.message)));
    mutations.charge(results.iter().map(|topic| (topic.name, topic.error_code)));
    request.answer(&CreatePartitionsResponse {
        results,
        ..Default::default()
    })
}

/// Kafka's assignments list only the new partitions, in order, but the controller's name each partition. The numbers
/// are derived from this broker's metadata, and the controller checks them.
fn new_partitions(client: &Client, asked: &CreatePartitionsRequest<'_>) -> requests::CreatePartitionsRequest {
    let image = client.image();
    let topics = asked.topics.iter().map(|topic| {
        let exist = image
            .topic_by_name(topic.name)
            .map_or(0, |found| found.partitions.len());
        let first = i32::try_from(exist).unwrap_or(i32::MAX);
        // Null lets the controller choose. An empty list is too short and must be refused: it is passed on as one empty
        // replica list, which the controller accepts for no partition.
        let nowhere = [CreatePartitionsAssignment::default()];
        let assignments = match topic.assignments.as_deref() {
            None => &[],
            Some([]) => &nowhere[..],
            Some(lists) => lists,
        };
        let assignments = assignments.iter().zip(first..);
        CreatePartitionsTopic {
            name: topic.name.to_owned(),
            count: topic.count,
            assignments: assignments
                .map(|(assignment, partition)| ReplicaAssignment {
                    partition,
                    replicas: assignment.broker_ids.clone(),
                })
                .collect(),
        }
    });
    requests::CreatePartitionsRequest {
        topics: topics.collect(),
        validate_only: asked.validate_only,
        again: false,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_named_several_times_is_answered_once() {
        let named = |name, id| Named {
            name,
            id: Uuid::from_u128(id),
        };
        let asked = [
            named(Some("b"), 0),
            named(Some("a"), 0),
            named(None, 7),
            named(Some("b"), 0),
            named(None, 7),
            named(None, 8),
            named(Some("b"), 0),
        ];
        let (once, twice) = repeated(&asked);
        assert_eq!(once, [named(None, 8), named(Some("a"), 0)]);
        assert_eq!(twice, [named(None, 7), named(Some("b"), 0)]);
    }
}
