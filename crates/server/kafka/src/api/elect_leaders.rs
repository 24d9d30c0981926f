//! ElectLeaders (43): elects leaders on request. The controller decides.
//!
//! A preferred election makes the first replica the leader. An unclean election is for partitions without a leader: it
//! elects the live replica whose log is known to reach furthest.

use std::time::Duration;

use klamm_broker::backend::RequestError;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::{self, OperatorElection};
use klamm_types::{ErrorCode, TopicId};
use klamm_wire::elect_leaders_request::ElectLeadersRequest;
use klamm_wire::elect_leaders_response::{ElectLeadersResponse, PartitionResult, ReplicaElectionResult};

use crate::access::Resource;
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, message, named_partition};

use super::controller;
use super::limits::check_partitions;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Election {
    Preferred,
    Unclean,
}

/// A requested partition and its result. Without a result yet, it is sent to the controller.
struct Asked {
    topic: usize,
    partition: i32,
    result: Option<(i16, String)>,
}

/// The requested elections.
struct Elections {
    /// All partitions were requested. Those that need no election are then left out of the response.
    all: bool,
    topics: Vec<(String, Option<TopicId>)>,
    partitions: Vec<Asked>,
}

pub(crate) async fn answer(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ElectLeadersRequest<'_> = request.decode(&body)?;
    let named = asked.topic_partitions.iter().flatten();
    check_partitions(named.map(|topic| (topic.topic, topic.partitions.len())))?;
    let permitted = client.access().check(Operation::Alter, Resource::Cluster);
    // Whoever may not do this learns nothing about topics.
    let image = permitted.map(|()| client.image()).unwrap_or_default();
    let mut elections = read(&image, &asked);
    let elected = match permitted {
        Ok(()) => elect(client, &asked, &mut elections).await,
        Err(code) => Err(code.into()),
    };
    match elected {
        Ok(()) => write(request, ErrorCode::None.code(), &elections),
        Err(error) => {
            for one in &mut elections.partitions {
                one.result = Some((error.code.code(), error.message.clone()));
            }
            write(request, error.code.code(), &elections)
        }
    }
}

async fn elect(
    client: &Client,
    asked: &ElectLeadersRequest<'_>,
    elections: &mut Elections,
) -> Result<(), RequestError> {
    let kind = kind(asked.election_type)?;
    let timeout = controller::timeout(asked.timeout_ms)?;
    let open: Vec<(TopicId, i32)> = elections
        .partitions
        .iter()
        .filter(|one| one.result.is_none())
        .filter_map(|one| Some((elections.topics[one.topic].1?, one.partition)))
        .collect();
    if open.is_empty() {
        return Ok(());
    }
    let mut results = submit(client, kind, &open, timeout).await?.into_iter();
    for one in elections.partitions.iter_mut().filter(|one| one.result.is_none()) {
        let Some(result) = results.next() else {
            return Err(controller::wrong_reply());
        };
        one.result = Some((code_number(result.error_code), result.error_message));
    }
    Ok(())
}

fn kind(number: i8) -> Result<Election, RequestError> {
    match number {
        0 => Ok(Election::Preferred),
        1 => Ok(Election::Unclean),
        _ => Err(RequestError {
            code: ErrorCode::InvalidRequest,
            message: format!("unknown election type {number}"),
        }),
    }
}

/// Sends the elections to the controller; the results are in the order of the partitions.
async fn submit(
    client: &Client,
    kind: Election,
    partitions: &[(TopicId, i32)],
    timeout: Duration,
) -> Result<Vec<requests::PartitionResult>, RequestError> {
    let topic_id = |topic: &TopicId| id_bytes(topic.as_bytes());
    match kind {
        Election::Preferred => {
            let partitions = partitions.iter().map(|(topic, partition)| requests::TopicPartition {
                topic_id: topic_id(topic),
                partition: *partition,
            });
            let request = requests::ElectLeadersRequest {
                all: false,
                partitions: partitions.collect(),
            };
            Ok(controller::submit(client, request, timeout).await?.partitions)
        }
        Election::Unclean => {
            let elections = partitions.iter().map(|(topic, partition)| OperatorElection {
                topic_id: topic_id(topic),
                partition: *partition,
                leader: -1,
            });
            let request = requests::OperatorElectRequest {
                elections: elections.collect(),
            };
            Ok(controller::submit(client, request, timeout).await?.partitions)
        }
    }
}

/// Without topics, all partitions of all topics are requested.
fn read(image: &Image, asked: &ElectLeadersRequest<'_>) -> Elections {
    let Some(named) = &asked.topic_partitions else {
        let topics = image.live_topics();
        let partitions = topics.clone().enumerate().flat_map(|(at, topic)| {
            (0..).zip(&topic.partitions).map(move |(partition, _)| Asked {
                topic: at,
                partition,
                result: None,
            })
        });
        return Elections {
            all: true,
            partitions: partitions.collect(),
            topics: topics.map(|topic| (topic.name.to_string(), Some(topic.id))).collect(),
        };
    };
    let partitions = named.iter().enumerate().flat_map(|(at, topic)| {
        topic.partitions.iter().map(move |&partition| {
            let refused = named_partition(image, topic.topic, partition).err();
            Asked {
                topic: at,
                partition,
                result: refused.map(|code| (code.code(), no_such(image, topic.topic, partition))),
            }
        })
    });
    let id = |name| image.topic_by_name(name).map(|topic| topic.id);
    Elections {
        all: false,
        partitions: partitions.collect(),
        topics: named
            .iter()
            .map(|topic| (topic.topic.to_owned(), id(topic.topic)))
            .collect(),
    }
}

/// Kafka's text for an unknown topic or partition.
fn no_such(image: &Image, topic: &str, partition: i32) -> String {
    match image.topic_by_name(topic) {
        Some(_) => format!("No such partition as {topic}-{partition}"),
        None => format!("No such topic as {topic}"),
    }
}

fn write(request: &Request, code: i16, elections: &Elections) -> Answer {
    let mut results: Vec<ReplicaElectionResult<'_>> = elections
        .topics
        .iter()
        .map(|(name, _)| ReplicaElectionResult {
            topic: name,
            partition_result: Vec::new(),
        })
        .collect();
    for one in &elections.partitions {
        let (code, text) = one
            .result
            .as_ref()
            .map_or((0, ""), |(code, text)| (*code, text.as_str()));
        if elections.all && code == ErrorCode::ElectionNotNeeded.code() {
            continue;
        }
        results[one.topic].partition_result.push(PartitionResult {
            partition_id: one.partition,
            error_code: code,
            error_message: if code == 0 { None } else { message(text) },
        });
    }
    request.answer(&ElectLeadersResponse {
        // Version 0 has no field for the error code; the results of the partitions contain it as well.
        error_code: if request.version == 0 { 0 } else { code },
        replica_election_results: results,
        ..Default::default()
    })
}
