//! Builds the response in which a whole request fails with one error code.

use bytes::Bytes;
use klamm_types::ErrorCode;
use klamm_wire::add_partitions_to_txn_response::{AddPartitionsToTxnPartitionResult, AddPartitionsToTxnTopicResult};
use klamm_wire::create_topics_response::CreatableTopicResult;
use klamm_wire::fetch_response::{FetchableTopicResponse, PartitionData};
use klamm_wire::find_coordinator_response::Coordinator;
use klamm_wire::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use klamm_wire::offset_commit_response::{OffsetCommitResponsePartition, OffsetCommitResponseTopic};
use klamm_wire::offset_fetch_response::{
    OffsetFetchResponseGroup, OffsetFetchResponsePartition, OffsetFetchResponseTopic,
};
use klamm_wire::produce_response::{PartitionProduceResponse, TopicProduceResponse};
use klamm_wire::txn_offset_commit_response::{TxnOffsetCommitResponsePartition, TxnOffsetCommitResponseTopic};
use klamm_wire::{self as wire, ApiKey, Decode, Reader, Response};

use super::summary::{GROUPS_FROM, KEYS_FROM, Summary, Topic};
use crate::metrics::Errors;
use crate::net::request::{Answer, Reply, RequestError};

/// The length that precedes a response.
pub(super) const LENGTH_BYTES: usize = 4;

/// Fills the fields that are not listed with their defaults.
macro_rules! message {
    ($($path:ident)::+ { $($fields:tt)* }) => {
        $($path)::+ { $($fields)*, ..Default::default() }
    };
}

/// The refusal of a request that has been performed.
pub(super) fn replacing(asked: &Summary, reply: Reply, error_code: i16) -> Answer {
    let (ApiKey::Metadata, Reply::Frame(chunks, _)) = (asked.key, reply) else {
        return instead(asked, error_code);
    };
    let (key, version) = (asked.key, asked.version);
    let frame = Bytes::from(chunks.concat()).slice(LENGTH_BYTES..);
    let mut reader = Reader::new(&frame);
    let response = wire::read_response_header(&mut reader, key, version)
        .and_then(|_| wire::MetadataResponse::decode(&mut reader, version));
    let mut response = response.map_err(|source| RequestError::Body { key, version, source })?;
    for topic in &mut response.topics {
        (topic.error_code, topic.partitions) = (error_code, Vec::new());
    }
    encode(asked, &response)
}

/// Makes a consumer list all its partitions in its next fetch, so that a fault can select and refuse that fetch.
pub(super) fn end_of_fetch_session(asked: &Summary) -> Answer {
    let error_code = ErrorCode::FetchSessionIdNotFound.code();
    encode(asked, &message!(wire::FetchResponse { error_code }))
}

/// The refusal of a request that is not performed.
pub(super) fn instead(asked: &Summary, error_code: i16) -> Answer {
    macro_rules! plain {
        ($response:ident) => {
            encode(asked, &message!(wire::$response { error_code }))
        };
    }
    match asked.key {
        ApiKey::Produce => produce(asked, error_code),
        ApiKey::Fetch => fetch(asked, error_code),
        ApiKey::ListOffsets => list_offsets(asked, error_code),
        ApiKey::CreateTopics => create_topics(asked, error_code),
        ApiKey::OffsetCommit => offset_commit(asked, error_code),
        ApiKey::TxnOffsetCommit => transactional_offset_commit(asked, error_code),
        ApiKey::OffsetFetch => offset_fetch(asked, error_code),
        ApiKey::FindCoordinator => find_coordinator(asked, error_code),
        ApiKey::AddPartitionsToTxn => add_partitions(asked, error_code),
        ApiKey::JoinGroup => {
            let member_id = asked.joiner.as_str();
            encode(asked, &message!(wire::JoinGroupResponse { error_code, member_id }))
        }
        ApiKey::InitProducerId => {
            let producer_epoch = -1;
            encode(
                asked,
                &message!(wire::InitProducerIdResponse {
                    error_code,
                    producer_epoch
                }),
            )
        }
        ApiKey::SyncGroup => plain!(SyncGroupResponse),
        ApiKey::Heartbeat => plain!(HeartbeatResponse),
        ApiKey::LeaveGroup => plain!(LeaveGroupResponse),
        ApiKey::ConsumerGroupHeartbeat => plain!(ConsumerGroupHeartbeatResponse),
        ApiKey::ShareGroupHeartbeat => plain!(ShareGroupHeartbeatResponse),
        ApiKey::StreamsGroupHeartbeat => plain!(StreamsGroupHeartbeatResponse),
        ApiKey::ShareFetch => plain!(ShareFetchResponse),
        ApiKey::ShareAcknowledge => plain!(ShareAcknowledgeResponse),
        ApiKey::AddOffsetsToTxn => plain!(AddOffsetsToTxnResponse),
        ApiKey::EndTxn => plain!(EndTxnResponse),
        key => Err(RequestError::NotServed(key)),
    }
}

fn encode<R: Response>(asked: &Summary, response: &R) -> Answer {
    match wire::encode_response(response, asked.version, asked.correlation_id) {
        Ok(frame) => Ok(Reply::Frame(frame.into_segments(), Errors::of(response))),
        Err(source) => Err(RequestError::Answer { key: asked.key, source }),
    }
}

/// An entry for each topic of the request, made from an entry for each of its partitions.
fn entries<'a, P, T>(
    asked: &'a Summary,
    partition: impl Fn(i32) -> P,
    topic: impl Fn(&'a Topic, Vec<P>) -> T,
) -> Vec<T> {
    let entry = |named: &'a Topic| topic(named, named.partitions.iter().map(|&index| partition(index)).collect());
    asked.topics.iter().map(entry).collect()
}

fn produce(asked: &Summary, error_code: i16) -> Answer {
    // Clients expect a valid offset for a swallowed write.
    let base_offset = if error_code == ErrorCode::None.code() { 0 } else { -1 };
    let responses = entries(
        asked,
        |index| {
            message!(PartitionProduceResponse {
                index,
                error_code,
                base_offset
            })
        },
        |topic, partition_responses| TopicProduceResponse {
            name: &topic.name,
            topic_id: topic.id,
            partition_responses,
        },
    );
    encode(asked, &message!(wire::ProduceResponse { responses }))
}

fn fetch(asked: &Summary, error_code: i16) -> Answer {
    let responses = entries(
        asked,
        |partition_index| PartitionData {
            partition_index,
            error_code,
            high_watermark: -1,
            records: Some(Bytes::new()),
            ..Default::default()
        },
        |topic, partitions| FetchableTopicResponse {
            topic: &topic.name,
            topic_id: topic.id,
            partitions,
        },
    );
    encode(asked, &message!(wire::FetchResponse { responses }))
}

fn list_offsets(asked: &Summary, error_code: i16) -> Answer {
    let topics = entries(
        asked,
        |partition_index| {
            message!(ListOffsetsPartitionResponse {
                partition_index,
                error_code
            })
        },
        |topic, partitions| ListOffsetsTopicResponse {
            name: &topic.name,
            partitions,
        },
    );
    encode(asked, &message!(wire::ListOffsetsResponse { topics }))
}

fn create_topics(asked: &Summary, error_code: i16) -> Answer {
    let names = asked.topics.iter().map(|topic| topic.name.as_str());
    let topics = names
        .map(|name| message!(CreatableTopicResult { name, error_code }))
        .collect();
    encode(asked, &message!(wire::CreateTopicsResponse { topics }))
}

fn offset_commit(asked: &Summary, error_code: i16) -> Answer {
    let topics = entries(
        asked,
        |partition_index| OffsetCommitResponsePartition {
            partition_index,
            error_code,
        },
        |topic, partitions| OffsetCommitResponseTopic {
            name: &topic.name,
            topic_id: topic.id,
            partitions,
        },
    );
    encode(asked, &message!(wire::OffsetCommitResponse { topics }))
}

fn transactional_offset_commit(asked: &Summary, error_code: i16) -> Answer {
    let topics = entries(
        asked,
        |partition_index| TxnOffsetCommitResponsePartition {
            partition_index,
            error_code,
        },
        |topic, partitions| TxnOffsetCommitResponseTopic {
            name: &topic.name,
            topic_id: topic.id,
            partitions,
        },
    );
    encode(asked, &message!(wire::TxnOffsetCommitResponse { topics }))
}

fn offset_fetch(asked: &Summary, error_code: i16) -> Answer {
    if asked.version >= GROUPS_FROM {
        let ids = asked.subject.groups.iter().map(String::as_str);
        let groups = ids.map(|group_id| message!(OffsetFetchResponseGroup { group_id, error_code }));
        return encode(
            asked,
            &message!(wire::OffsetFetchResponse {
                groups: groups.collect()
            }),
        );
    }
    // The first version has error codes only for partitions.
    let committed_offset = -1;
    let topics = entries(
        asked,
        |partition_index| {
            message!(OffsetFetchResponsePartition {
                partition_index,
                committed_offset,
                error_code
            })
        },
        |topic, partitions| OffsetFetchResponseTopic {
            name: &topic.name,
            partitions,
        },
    );
    encode(asked, &message!(wire::OffsetFetchResponse { topics, error_code }))
}

fn find_coordinator(asked: &Summary, error_code: i16) -> Answer {
    let (node_id, port) = (-1, -1);
    if asked.version < KEYS_FROM {
        return encode(
            asked,
            &message!(wire::FindCoordinatorResponse {
                error_code,
                node_id,
                port
            }),
        );
    }
    let keys = asked.subject.groups.iter().chain(&asked.subject.transactional_ids);
    let coordinators = keys
        .map(|key| {
            message!(Coordinator {
                key,
                node_id,
                port,
                error_code
            })
        })
        .collect();
    encode(asked, &message!(wire::FindCoordinatorResponse { coordinators }))
}

fn add_partitions(asked: &Summary, partition_error_code: i16) -> Answer {
    let results_by_topic_v3_and_below = entries(
        asked,
        |partition_index| AddPartitionsToTxnPartitionResult {
            partition_index,
            partition_error_code,
        },
        |topic, results_by_partition| AddPartitionsToTxnTopicResult {
            name: &topic.name,
            results_by_partition,
        },
    );
    encode(
        asked,
        &message!(wire::AddPartitionsToTxnResponse {
            results_by_topic_v3_and_below
        }),
    )
}

#[cfg(test)]
mod tests {
    use klamm_types::Uuid;

    use super::*;
    use crate::FaultSubject;

    /// The codes of an AddPartitionsToTxn response, which [`Errors`] does not count.
    fn partition_errors(chunks: &[Bytes], version: i16) -> Vec<i16> {
        let frame = Bytes::from(chunks.concat()).slice(LENGTH_BYTES..);
        let mut reader = Reader::new(&frame);
        wire::read_response_header(&mut reader, ApiKey::AddPartitionsToTxn, version).unwrap();
        let response = wire::AddPartitionsToTxnResponse::decode(&mut reader, version).unwrap();
        let partitions = &response.results_by_topic_v3_and_below[0].results_by_partition;
        partitions.iter().map(|one| one.partition_error_code).collect()
    }

    #[test]
    fn a_refusal_carries_its_error_in_every_version() {
        let (code, mut refusable) = (ErrorCode::RequestTimedOut, 0);
        for api in crate::advertised::table() {
            for version in api.served.min..=api.served.max {
                // Only brokers send the later versions.
                if api.key == ApiKey::AddPartitionsToTxn && version >= super::super::summary::BROKERS_FROM {
                    continue;
                }
                let asked = Summary {
                    key: api.key,
                    version,
                    correlation_id: 7,
                    subject: FaultSubject {
                        groups: vec!["billing".to_owned()],
                        ..FaultSubject::default()
                    },
                    topics: vec![Topic::new("orders", Uuid([1; 16]), [0, 1])],
                    joiner: String::new(),
                    committer: None,
                    is_incremental_fetch: false,
                };
                match instead(&asked, code.code()) {
                    Ok(Reply::Frame(chunks, _)) if api.key == ApiKey::AddPartitionsToTxn => {
                        assert_eq!(
                            partition_errors(&chunks, version),
                            [code.code(); 2],
                            "version {version}"
                        );
                    }
                    Ok(Reply::Frame(_, errors)) => {
                        let names = errors.names();
                        assert_eq!(names.as_deref(), Some(code.name()), "{} version {version}", api.key);
                    }
                    Err(RequestError::NotServed(_)) => continue,
                    other => panic!("{} version {version}: {other:?}", api.key),
                }
                refusable += usize::from(version == api.served.min);
            }
        }
        assert_eq!(refusable, 21);
    }
}
