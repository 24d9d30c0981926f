//! Extracts a request's topics, groups and transactional ids, and the fields that an error response must echo.

use std::ops::Range;

use bytes::Bytes;
use klamm_coordinator::Producer;
use klamm_metadata::Image;
use klamm_record::BatchHeader;
use klamm_types::{ProducerEpoch, ProducerId, TopicId, Uuid};
use klamm_wire::{self as wire, ApiKey, Decode};

use super::FaultSubject;
use super::offsets::accepted;
use crate::net::request::Request;
use crate::topics::TopicKey;

/// From this version on, FindCoordinator names several keys.
pub(super) const KEYS_FROM: i16 = 4;
/// From this version on, OffsetFetch names several groups.
pub(super) const GROUPS_FROM: i16 = 8;
/// From this version on, only brokers send AddPartitionsToTxn.
pub(super) const BROKERS_FROM: i16 = 4;
const TRANSACTION_KEY: i8 = 1;

pub(super) struct Summary {
    pub key: ApiKey,
    pub version: i16,
    pub correlation_id: i32,
    pub subject: FaultSubject,
    pub topics: Vec<Topic>,
    /// JoinGroup: the member's id, which the response repeats.
    pub joiner: String,
    /// EndTxn: the producer, if it commits.
    pub committer: Option<Producer>,
    /// Such a request lists only the partitions that have changed.
    pub is_incremental_fetch: bool,
}

/// A topic as the request names it: by name or by id.
pub(super) struct Topic {
    pub name: String,
    pub id: Uuid,
    pub partitions: Vec<i32>,
    /// Produce: each partition's batch.
    pub batches: Vec<(i32, BatchHeader)>,
    /// The partitions and offsets that the request commits, accepts or has written.
    pub records: Vec<(i32, Range<i64>)>,
}

impl Topic {
    pub fn new(name: &str, id: Uuid, partitions: impl IntoIterator<Item = i32>) -> Topic {
        Topic {
            name: name.to_owned(),
            id,
            partitions: partitions.into_iter().collect(),
            batches: Vec::new(),
            records: Vec::new(),
        }
    }

    fn named(name: &str, partitions: impl IntoIterator<Item = i32>) -> Topic {
        Topic::new(name, Uuid::default(), partitions)
    }

    pub fn key(&self) -> TopicKey<'_> {
        if self.name.is_empty() {
            TopicKey::Id(self.id)
        } else {
            TopicKey::Name(&self.name)
        }
    }
}

impl Summary {
    /// `None` if no fault can hit the request: it is malformed, or its response could not carry an error.
    pub fn of(request: &Request, image: &Image) -> Option<Summary> {
        let mut summary = Summary {
            key: request.key,
            version: request.version,
            correlation_id: request.correlation_id,
            subject: FaultSubject {
                api_key: request.key.code(),
                client_id: request.client_id().unwrap_or_default().to_owned(),
                ..FaultSubject::default()
            },
            topics: Vec::new(),
            joiner: String::new(),
            committer: None,
            is_incremental_fetch: false,
        };
        summary.read_of_topics(&request.body())?;
        summary.name_topics(image);
        Some(summary)
    }

    /// Copies the topics into the subject, which knows them only by name.
    pub fn name_topics(&mut self, image: &Image) {
        let name = |topic: &Topic| match topic.key() {
            TopicKey::Name(name) => Some(name.to_owned()),
            TopicKey::Id(id) => Some(image.live_topic(TopicId(id))?.name.to_string()),
        };
        let named = self.topics.iter().filter_map(|topic| Some((name(topic)?, topic)));
        let records = named.clone().flat_map(|(name, topic)| {
            let records = topic.records.iter().cloned();
            records.map(move |(partition, offsets)| (name.clone(), partition, offsets))
        });
        self.subject.records = records.collect();
        (self.subject.topics, self.subject.partitions) =
            named.map(|(name, topic)| (name, topic.partitions.clone())).unzip();
    }

    fn decode<'a, M: Decode<'a>>(&self, body: &'a Bytes) -> Option<M> {
        M::from_bytes(body, self.version).ok()
    }

    fn read_of_topics(&mut self, body: &Bytes) -> Option<()> {
        match self.key {
            ApiKey::Produce => {
                let asked: wire::ProduceRequest<'_> = self.decode(body)?;
                self.subject.acks = Some(asked.acks);
                self.transaction(asked.transactional_id);
                for topic in &asked.topic_data {
                    let data = topic.partition_data.iter();
                    let batches = data.clone().filter_map(|data| {
                        let header = BatchHeader::parse(data.records.as_ref()?).ok()?;
                        Some((data.index, header))
                    });
                    self.topics.push(Topic {
                        batches: batches.collect(),
                        ..Topic::new(topic.name, topic.topic_id, data.map(|data| data.index))
                    });
                }
                let mut batches = self.topics.iter().flat_map(|topic| &topic.batches);
                let idempotent = batches.find(|(_, header)| header.has_producer_id());
                self.subject.producer = idempotent.map(|(_, header)| (header.producer_id.0, header.producer_epoch.0));
            }
            ApiKey::Fetch => {
                let asked: wire::FetchRequest<'_> = self.decode(body)?;
                if asked.session_epoch > 0 {
                    self.is_incremental_fetch = true;
                    return Some(());
                }
                for topic in &asked.topics {
                    let partitions = topic.partitions.iter().map(|one| one.partition);
                    self.topics.push(Topic::new(topic.topic, topic.topic_id, partitions));
                }
            }
            ApiKey::ListOffsets => {
                for topic in self.decode::<wire::ListOffsetsRequest<'_>>(body)?.topics {
                    let partitions = topic.partitions.iter().map(|one| one.partition_index);
                    self.topics.push(Topic::named(topic.name, partitions));
                }
            }
            ApiKey::Metadata => {
                for topic in self.decode::<wire::MetadataRequest<'_>>(body)?.topics? {
                    let name = topic.name.unwrap_or_default();
                    self.topics.push(Topic::new(name, topic.topic_id, []));
                }
            }
            ApiKey::CreateTopics => {
                for topic in self.decode::<wire::CreateTopicsRequest<'_>>(body)?.topics {
                    self.topics.push(Topic::named(topic.name, []));
                }
            }
            _ => return self.read_of_offsets(body),
        }
        (!self.topics.is_empty()).then_some(())
    }

    fn read_of_offsets(&mut self, body: &Bytes) -> Option<()> {
        match self.key {
            ApiKey::OffsetCommit => {
                let asked: wire::OffsetCommitRequest<'_> = self.decode(body)?;
                self.group(asked.group_id);
                for topic in &asked.topics {
                    let partitions = topic.partitions.iter().map(|one| one.partition_index);
                    let ends = topic.partitions.iter();
                    self.topics.push(Topic {
                        records: ends.map(|one| (one.partition_index, 0..one.committed_offset)).collect(),
                        ..Topic::new(topic.name, topic.topic_id, partitions)
                    });
                }
                self.topics.first()?;
            }
            ApiKey::TxnOffsetCommit => {
                let asked: wire::TxnOffsetCommitRequest<'_> = self.decode(body)?;
                self.group(asked.group_id);
                self.transaction(Some(asked.transactional_id));
                for topic in &asked.topics {
                    let partitions = topic.partitions.iter().map(|one| one.partition_index);
                    let ends = topic.partitions.iter();
                    self.topics.push(Topic {
                        records: ends.map(|one| (one.partition_index, 0..one.committed_offset)).collect(),
                        ..Topic::new(topic.name, topic.topic_id, partitions)
                    });
                }
                self.topics.first()?;
                self.subject.producer = Some((asked.producer_id, asked.producer_epoch));
            }
            ApiKey::OffsetFetch => {
                let asked: wire::OffsetFetchRequest<'_> = self.decode(body)?;
                if self.version < GROUPS_FROM {
                    self.group(asked.group_id);
                }
                for topic in asked.topics.unwrap_or_default() {
                    self.topics.push(Topic::named(topic.name, topic.partition_indexes));
                }
                for group in asked.groups {
                    self.group(group.group_id);
                    for topic in group.topics.unwrap_or_default() {
                        self.topics.push(Topic::new(topic.name, topic.topic_id, []));
                    }
                }
            }
            _ => return self.read_of_acknowledgements(body),
        }
        Some(())
    }

    fn read_of_acknowledgements(&mut self, body: &Bytes) -> Option<()> {
        macro_rules! read {
            ($request:ident) => {{
                let asked: wire::$request<'_> = self.decode(body)?;
                self.group(asked.group_id?);
                for listed in &asked.topics {
                    let mut topic = Topic::new("", listed.topic_id, []);
                    for partition in &listed.partitions {
                        for batch in &partition.acknowledgement_batches {
                            let offsets = batch.first_offset..batch.last_offset.saturating_add(1);
                            for range in accepted(offsets, &batch.acknowledge_types) {
                                topic.records.push((partition.partition_index, range));
                            }
                        }
                    }
                    self.topics.push(topic);
                }
            }};
        }
        match self.key {
            ApiKey::ShareFetch => read!(ShareFetchRequest),
            ApiKey::ShareAcknowledge => read!(ShareAcknowledgeRequest),
            _ => return self.read_of_members(body),
        }
        Some(())
    }

    fn read_of_members(&mut self, body: &Bytes) -> Option<()> {
        match self.key {
            ApiKey::JoinGroup => {
                let asked: wire::JoinGroupRequest<'_> = self.decode(body)?;
                self.group(asked.group_id);
                self.joiner = asked.member_id.to_owned();
            }
            ApiKey::SyncGroup => self.group(self.decode::<wire::SyncGroupRequest<'_>>(body)?.group_id),
            ApiKey::LeaveGroup => self.group(self.decode::<wire::LeaveGroupRequest<'_>>(body)?.group_id),
            ApiKey::Heartbeat => {
                let asked: wire::HeartbeatRequest<'_> = self.decode(body)?;
                self.heartbeat(asked.group_id, asked.member_id, asked.generation_id);
            }
            ApiKey::ConsumerGroupHeartbeat => {
                let asked: wire::ConsumerGroupHeartbeatRequest<'_> = self.decode(body)?;
                self.heartbeat(asked.group_id, asked.member_id, asked.member_epoch);
            }
            ApiKey::ShareGroupHeartbeat => {
                let asked: wire::ShareGroupHeartbeatRequest<'_> = self.decode(body)?;
                self.heartbeat(asked.group_id, asked.member_id, asked.member_epoch);
            }
            ApiKey::StreamsGroupHeartbeat => {
                let asked: wire::StreamsGroupHeartbeatRequest<'_> = self.decode(body)?;
                self.heartbeat(asked.group_id, asked.member_id, asked.member_epoch);
            }
            _ => return self.read_of_transactions(body),
        }
        Some(())
    }

    fn read_of_transactions(&mut self, body: &Bytes) -> Option<()> {
        match self.key {
            ApiKey::FindCoordinator => {
                let asked: wire::FindCoordinatorRequest<'_> = self.decode(body)?;
                let single = (self.version < KEYS_FROM).then_some(asked.key);
                for key in asked.coordinator_keys.into_iter().chain(single) {
                    match asked.key_type {
                        TRANSACTION_KEY => self.transaction(Some(key)),
                        _ => self.group(key),
                    }
                }
            }
            ApiKey::InitProducerId => {
                self.transaction(self.decode::<wire::InitProducerIdRequest<'_>>(body)?.transactional_id);
            }
            ApiKey::AddPartitionsToTxn if self.version < BROKERS_FROM => {
                let asked: wire::AddPartitionsToTxnRequest<'_> = self.decode(body)?;
                self.transaction(Some(asked.v3_and_below_transactional_id));
                for topic in asked.v3_and_below_topics {
                    self.topics.push(Topic::named(topic.name, topic.partitions));
                }
            }
            ApiKey::AddOffsetsToTxn => {
                let asked: wire::AddOffsetsToTxnRequest<'_> = self.decode(body)?;
                self.transaction(Some(asked.transactional_id));
                self.group(asked.group_id);
            }
            ApiKey::EndTxn => {
                let asked: wire::EndTxnRequest<'_> = self.decode(body)?;
                self.transaction(Some(asked.transactional_id));
                self.subject.producer = Some((asked.producer_id, asked.producer_epoch));
                self.committer = asked.committed.then_some(Producer {
                    id: ProducerId(asked.producer_id),
                    epoch: ProducerEpoch(asked.producer_epoch),
                });
            }
            _ => return None,
        }
        Some(())
    }

    fn group(&mut self, group: &str) {
        self.subject.groups.push(group.to_owned());
    }

    fn transaction(&mut self, id: Option<&str>) {
        self.subject.transactional_ids.extend(id.map(str::to_owned));
    }

    fn heartbeat(&mut self, group: &str, member: &str, epoch: i32) {
        self.group(group);
        self.subject.member = (epoch > 0).then(|| member.to_owned());
    }
}
