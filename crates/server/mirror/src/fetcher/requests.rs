//! Sends the copiers' queries to one source broker, and decodes the responses. Batches are neither copied nor
//! decompressed here: they are slices of the response.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::SystemTime;

use klamm_client::{RawConnection, RequestError};
use klamm_mirroring::copier::{Answer, Fetched, Query, QueryKind};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, PartitionId, Timestamp, TopicId, TopicPartition};
use klamm_wire::fetch_request::{FetchPartition, FetchTopic};
use klamm_wire::fetch_response::PartitionData;
use klamm_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_wire::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use klamm_wire::{FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest};

/// The last Fetch version that identifies topics by name.
const FETCH_BY_NAME: i16 = 12;
/// The replica id of consumers, who need only READ and DESCRIBE.
const CONSUMER: i32 = -1;
const EARLIEST: i64 = -2;
const PARTITION_BYTES_MAX: i32 = 4 << 20;
const LIST_TIMEOUT_MS: i32 = 10_000;
/// Stands in for the answer of a source without a usable OffsetForLeaderEpoch.
const NO_EPOCH_END: Answer = Answer::EpochEnd {
    epoch: LeaderEpoch::NONE,
    end: Offset(-1),
};

/// One partition's query.
pub(super) struct Part {
    /// The local partition.
    pub key: TopicPartition,
    pub topic: Arc<str>,
    pub source_topic_id: Option<TopicId>,
    pub query: Query,
}

/// The queries for one broker. The broker fills a fetch response in this order.
pub(super) struct BrokerQueries {
    pub parts: Vec<Part>,
    pub wait_ms: i32,
    pub bytes_max: i32,
}

#[derive(Default)]
pub(super) struct Answers {
    pub partitions: BTreeMap<TopicPartition, Answer>,
    /// The size of all records, including incomplete batches.
    pub bytes: usize,
    /// Topics whose records or log starts were requested by name, and so may come from a recreated topic.
    pub unverified: Vec<String>,
}

pub(crate) fn wall_clock() -> Timestamp {
    let since = SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default();
    Timestamp(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

impl BrokerQueries {
    pub async fn send(&self, connection: &RawConnection) -> Result<Answers, RequestError> {
        let (mut epochs, mut starts, mut fetches) = (Vec::new(), Vec::new(), Vec::new());
        for part in &self.parts {
            match part.query.kind {
                QueryKind::EpochEnd(epoch) => epochs.push((part, epoch)),
                QueryKind::LogStart => starts.push(part),
                QueryKind::Fetch(offset) => fetches.push((part, offset)),
            }
        }
        let mut answers = Answers::default();
        if !epochs.is_empty() {
            epoch_ends(connection, epochs, &mut answers).await?;
        }
        if !starts.is_empty() {
            log_starts(connection, starts, &mut answers).await?;
        }
        if !fetches.is_empty() {
            self.fetch(connection, &fetches, &mut answers).await?;
        }
        Ok(answers)
    }

    async fn fetch(
        &self,
        connection: &RawConnection,
        parts: &[(&Part, Offset)],
        answers: &mut Answers,
    ) -> Result<(), RequestError> {
        let has_ids = parts.iter().all(|(part, _)| part.source_topic_id.is_some());
        let version = connection.version::<FetchRequest<'_>>(if has_ids { i16::MAX } else { FETCH_BY_NAME })?;
        let mut request = FetchRequest {
            // The other answers of this exchange must not wait for new records.
            max_wait_ms: if parts.len() == self.parts.len() {
                self.wait_ms
            } else {
                0
            },
            min_bytes: 1,
            max_bytes: self.bytes_max,
            ..Default::default()
        };
        let mut asked = BTreeMap::new();
        for run in parts.chunk_by(|one, next| one.0.key.topic == next.0.key.topic) {
            let first = run[0].0;
            let (topic, topic_id) = match first.source_topic_id {
                Some(id) if version > FETCH_BY_NAME => ("", id.0),
                _ => (&*first.topic, TopicId::ZERO.0),
            };
            asked.insert((topic, topic_id), first);
            let partitions = run.iter().map(|(part, offset)| FetchPartition {
                partition: part.key.partition.0,
                current_leader_epoch: part.query.leader.epoch.0,
                fetch_offset: offset.0,
                partition_max_bytes: PARTITION_BYTES_MAX,
                ..Default::default()
            });
            let partitions = partitions.collect();
            request.topics.push(FetchTopic {
                topic,
                topic_id,
                partitions,
            });
        }
        let asked_at = wall_clock();
        let reply = connection.call(&request, version).await?;
        let response = reply.read::<FetchRequest<'_>>()?;
        for topic in response.responses {
            let Some(part) = asked.get(&(topic.topic, topic.topic_id)) else {
                continue;
            };
            let bytes_before = answers.bytes;
            for data in topic.partitions {
                answers.add_fetched(part.key.topic, asked_at, data);
            }
            if version <= FETCH_BY_NAME && part.source_topic_id.is_some() && answers.bytes > bytes_before {
                answers.unverified.push(part.topic.to_string());
            }
        }
        let refused = parts
            .iter()
            .filter_map(|(part, _)| Some((part.key, refusal(response.error_code)?)));
        answers.partitions.extend(refused);
        Ok(())
    }
}

impl Answers {
    fn add(&mut self, topic: TopicId, partition: i32, error_code: i16, answer: Answer) {
        let partition = PartitionId(partition);
        self.partitions.insert(
            TopicPartition { topic, partition },
            refusal(error_code).unwrap_or(answer),
        );
    }

    fn add_fetched(&mut self, topic: TopicId, asked_at: Timestamp, data: PartitionData) {
        let records = data.records.unwrap_or_default();
        self.bytes += records.len();
        let answer = match klamm_record::split_fetched(records) {
            Err(unreadable) => Answer::Unreadable(unreadable),
            // A custom replica selector withholds the records, even from a client without a rack.
            Ok(batches) if batches.is_empty() && data.preferred_read_replica >= 0 => {
                Answer::Refused(ErrorCode::NotLeaderOrFollower)
            }
            Ok(batches) => Answer::Fetched(Fetched {
                asked_at,
                log_start: Offset(data.log_start_offset),
                high_watermark: Offset(data.high_watermark),
                batches,
                had_room: self.bytes == 0,
            }),
        };
        self.add(topic, data.partition_index, data.error_code, answer);
    }
}

fn refusal(error_code: i16) -> Option<Answer> {
    let code = ErrorCode::from_code(error_code).unwrap_or(ErrorCode::UnknownServerError);
    code.is_error().then_some(Answer::Refused(code))
}

async fn epoch_ends(
    connection: &RawConnection,
    mut parts: Vec<(&Part, LeaderEpoch)>,
    answers: &mut Answers,
) -> Result<(), RequestError> {
    let Ok(version) = connection.version::<OffsetForLeaderEpochRequest<'_>>(i16::MAX) else {
        answers
            .partitions
            .extend(parts.iter().map(|(part, _)| (part.key, NO_EPOCH_END)));
        return Ok(());
    };
    parts.sort_by_key(|(part, _)| part.key);
    let (mut topics, mut asked) = (Vec::new(), BTreeMap::new());
    for run in parts.chunk_by(|one, next| one.0.key.topic == next.0.key.topic) {
        let partitions = run.iter().map(|(part, epoch)| OffsetForLeaderPartition {
            partition: part.key.partition.0,
            current_leader_epoch: part.query.leader.epoch.0,
            leader_epoch: epoch.0,
        });
        let (topic, partitions) = (&*run[0].0.topic, partitions.collect());
        asked.insert(topic, run[0].0.key.topic);
        topics.push(OffsetForLeaderTopic { topic, partitions });
    }
    let request = OffsetForLeaderEpochRequest {
        replica_id: CONSUMER,
        topics,
    };
    let reply = connection.call(&request, version).await?;
    for topic in reply.read::<OffsetForLeaderEpochRequest<'_>>()?.topics {
        let Some(&id) = asked.get(topic.topic) else { continue };
        for found in topic.partitions {
            let (epoch, end) = (LeaderEpoch(found.leader_epoch), Offset(found.end_offset));
            match ErrorCode::from_code(found.error_code) {
                // Before Kafka 2.3, only brokers had the right to ask.
                Some(
                    ErrorCode::ClusterAuthorizationFailed
                    | ErrorCode::UnsupportedVersion
                    | ErrorCode::UnsupportedForMessageFormat,
                ) => answers.add(id, found.partition, 0, NO_EPOCH_END),
                _ => answers.add(id, found.partition, found.error_code, Answer::EpochEnd { epoch, end }),
            }
        }
    }
    Ok(())
}

async fn log_starts(
    connection: &RawConnection,
    mut parts: Vec<&Part>,
    answers: &mut Answers,
) -> Result<(), RequestError> {
    parts.sort_by_key(|part| part.key);
    let (mut topics, mut asked) = (Vec::new(), BTreeMap::new());
    for run in parts.chunk_by(|one, next| one.key.topic == next.key.topic) {
        let partitions = run.iter().map(|part| ListOffsetsPartition {
            partition_index: part.key.partition.0,
            current_leader_epoch: part.query.leader.epoch.0,
            timestamp: EARLIEST,
        });
        let (name, partitions) = (&*run[0].topic, partitions.collect());
        asked.insert(name, run[0].key.topic);
        answers
            .unverified
            .extend(run[0].source_topic_id.map(|_| name.to_owned()));
        topics.push(ListOffsetsTopic { name, partitions });
    }
    let request = ListOffsetsRequest {
        replica_id: CONSUMER,
        topics,
        timeout_ms: LIST_TIMEOUT_MS,
        ..Default::default()
    };
    let version = connection.version::<ListOffsetsRequest<'_>>(i16::MAX)?;
    let reply = connection.call(&request, version).await?;
    for topic in reply.read::<ListOffsetsRequest<'_>>()?.topics {
        let Some(&id) = asked.get(topic.name) else { continue };
        for found in topic.partitions {
            answers.add(
                id,
                found.partition_index,
                found.error_code,
                Answer::LogStart(Offset(found.offset)),
            );
        }
    }
    Ok(())
}
