//! Turns the core's effects into requests and decodes the responses. The core handles retries.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Moment, NodeId, PartitionId, TopicId, Uuid};
use klamm_wire::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic};
use klamm_wire::share_fetch_request::{self, FetchPartition, FetchTopic, ForgottenTopic};
use klamm_wire::share_fetch_response::{NodeEndpoint, PartitionData};
use klamm_wire::{ApiKey, ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest};
use parking_lot::Mutex;

use super::config::{AcquireMode, QueueConfig};
use super::core::{FINAL_EPOCH, Failure, Fetch, Key, Kind, Membership, Range, Request, Response};
use super::records::Unpacker;
use crate::client::Client;
use crate::consumer::TopicPartition;
use crate::consumer::group::find_coordinator;
use crate::error::{RequestError, code_from_wire};
use crate::metadata::{Broker, Interest, LeaderHint, node};
use crate::net::{Connection, Reply};

/// The version of ShareFetch and ShareAcknowledge that has record limits and renewals.
const VERSION: i16 = 2;
/// Short enough to replace a frozen coordinator well within the default session timeout of 45 s.
const HEARTBEAT_TIMEOUT: Duration = Duration::from_secs(10);
/// Brokers never keep an earlier delivery apart, even if it is a record's last.
const LAST_ATTEMPT_MIN: u16 = 3;
/// Kafka's default for `share.delivery.count.limit`.
const DELIVERY_LIMIT_DEFAULT: u16 = 5;
/// Acquired records wait during the lookup of the delivery limit.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(1);
const LOOKUP_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Exchange {
    client: Client,
    pub config: QueueConfig,
    topics: Mutex<BTreeSet<Arc<str>>>,
    /// Keeps `topics` in the client's metadata.
    interest: Mutex<Interest>,
    member_id: String,
    /// The group's delivery limit for brokers that do not send it, and the time of the next lookup.
    delivery_limit: Mutex<(u16, Moment)>,
}

impl From<RequestError> for Failure {
    fn from(cause: RequestError) -> Failure {
        Failure::Request(Arc::new(cause))
    }
}

impl Exchange {
    pub fn new(client: Client, config: QueueConfig) -> Exchange {
        Exchange {
            interest: Mutex::new(client.interest()),
            client,
            config,
            topics: Mutex::default(),
            member_id: Uuid::from_u128(rand::random()).to_string(),
            delivery_limit: Mutex::new((DELIVERY_LIMIT_DEFAULT, Moment::default())),
        }
    }

    pub fn topics(&self) -> BTreeSet<Arc<str>> {
        self.topics.lock().clone()
    }

    pub fn subscribe(&self, topics: &BTreeSet<Arc<str>>) {
        let previous = std::mem::replace(&mut *self.topics.lock(), topics.clone());
        let mut interest = self.interest.lock();
        // Fetches return records of the previous topics until the new assignment arrives.
        interest.retain(|topic| topics.contains(topic) || previous.contains(topic));
        for topic in topics {
            interest.add_or_create(topic);
        }
    }

    pub async fn find_coordinator(&self) -> Result<NodeId, Failure> {
        let ask = |connection: Connection| async move {
            find_coordinator(&connection, &self.config.group_id, self.timeout()).await
        };
        let found = self.client.ask_any(None, ask).await?;
        check(found.code.code(), Some(&found.message))?;
        Ok(found.node)
    }

    pub async fn heartbeat(&self, node: NodeId, epoch: i32) -> Result<Membership, Failure> {
        let topics = self.topics();
        let request = ShareGroupHeartbeatRequest {
            group_id: &self.config.group_id,
            member_id: &self.member_id,
            member_epoch: epoch,
            rack_id: None,
            // The subscription makes the coordinator repeat the assignment, so a lost response does no harm.
            subscribed_topic_names: (epoch != FINAL_EPOCH).then(|| topics.iter().map(|topic| &**topic).collect()),
        };
        let connection = self.client.connection(node).await?;
        let reply = connection.call(&request, self.timeout().min(HEARTBEAT_TIMEOUT)).await?;
        let response = reply.read::<ShareGroupHeartbeatRequest<'_>>()?;
        check(response.error_code, response.error_message)?;
        let assignment = response.assignment.map(|assignment| {
            let topics = assignment.topic_partitions.iter();
            topics
                .flat_map(|topic| topic.partitions.iter().map(|&index| key(topic.topic_id, index)))
                .collect()
        });
        Ok(Membership {
            epoch: response.member_epoch,
            interval: duration(response.heartbeat_interval_ms),
            assignment,
        })
    }

    pub async fn dial(&self, node: NodeId) -> Result<Connection, RequestError> {
        let address = self.client.cluster().brokers.get(&node).map(Broker::address);
        let address = address.ok_or(RequestError::UnknownBroker { node: node.0 })?;
        let connection = self
            .client
            .dialer()
            .dial(&address)
            .await
            .map_err(RequestError::Connect)?;
        if connection.version::<ShareFetchRequest<'_>>(VERSION)? < VERSION {
            return Err(connection.unsupported(ApiKey::ShareFetch));
        }
        Ok(connection)
    }

    pub async fn send(&self, connection: &Connection, request: &Request) -> Result<Response, Failure> {
        let Some(fetch) = &request.fetch else {
            let is_klamm = connection.versions().choose(ApiKey::ManagePlan).is_some();
            let message = self.acknowledge_request(request, is_klamm);
            return read_acknowledge(&connection.call_in(&message, VERSION, self.timeout()).await?);
        };
        let (message, timeout) = (
            self.fetch_request(request, fetch),
            self.timeout().saturating_add(fetch.wait_max),
        );
        let mut response = self.read_fetch(&connection.call_in(&message, VERSION, timeout).await?)?;
        if response.last_attempt_from.is_none() && may_have_last_attempt(&response) {
            response.last_attempt_from = Some(self.look_up_delivery_limit().await.max(LAST_ATTEMPT_MIN));
        }
        Ok(response)
    }

    /// Keeps the previous value if the lookup fails, for example without the permission to describe the group's settings.
    async fn look_up_delivery_limit(&self) -> u16 {
        let (known, due) = *self.delivery_limit.lock();
        if self.client.now() < due {
            return known;
        }
        let admin = self.client.admin();
        let settings = tokio::time::timeout(LOOKUP_TIMEOUT, admin.describe_group_configs(&self.config.group_id)).await;
        let mut settings = settings.into_iter().flatten().flatten();
        let setting = settings.find(|setting| setting.name == "share.delivery.count.limit");
        let limit = setting
            .and_then(|setting| setting.value?.parse().ok())
            .unwrap_or_else(|| {
                tracing::info!(
                    group = self.config.group_id,
                    assumed = known,
                    "the share group's delivery limit is unknown"
                );
                known
            });
        *self.delivery_limit.lock() = (limit, self.client.now() + LOOKUP_INTERVAL);
        limit
    }

    fn timeout(&self) -> Duration {
        self.client.config().request_timeout
    }

    fn fetch_request(&self, request: &Request, fetch: &Fetch) -> ShareFetchRequest<'_> {
        let batch = |range: &Range| share_fetch_request::AcknowledgementBatch {
            first_offset: range.first.0,
            last_offset: range.last.0,
            acknowledge_types: vec![range.kind as i8],
        };
        let named = by_topic(fetch.added.iter().chain(request.acknowledgements.keys()), |key| {
            FetchPartition {
                partition_index: key.1.0,
                acknowledgement_batches: request
                    .acknowledgements
                    .get(key)
                    .into_iter()
                    .flatten()
                    .map(batch)
                    .collect(),
            }
        });
        let forgotten = by_topic(fetch.forgotten.iter(), |key| key.1.0);
        let records_max = i32::try_from(fetch.records_max).unwrap_or(i32::MAX);
        let memory = self.config.buffer_memory / self.client.cluster().brokers.len().max(1);
        ShareFetchRequest {
            group_id: Some(&self.config.group_id),
            member_id: Some(&self.member_id),
            share_session_epoch: request.epoch,
            max_wait_ms: i32::try_from(fetch.wait_max.as_millis()).unwrap_or(i32::MAX),
            min_bytes: 1,
            max_bytes: i32::try_from(self.config.fetch_bytes_max.min(memory).max(1)).unwrap_or(i32::MAX),
            max_records: records_max,
            batch_size: records_max,
            share_acquire_mode: i8::from(self.config.acquire_mode == AcquireMode::RecordLimit),
            is_renew_ack: false,
            readiness: fetch.readiness as i8,
            topics: named
                .map(|(topic_id, partitions)| FetchTopic { topic_id, partitions })
                .collect(),
            forgotten_topics_data: forgotten
                .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions })
                .collect(),
        }
    }

    fn acknowledge_request(&self, request: &Request, is_klamm: bool) -> ShareAcknowledgeRequest<'_> {
        let batch = |range: &Range| share_acknowledge_request::AcknowledgementBatch {
            first_offset: range.first.0,
            last_offset: range.last.0,
            acknowledge_types: vec![match range.kind {
                Kind::Return if !is_klamm => Kind::Release,
                kind => kind,
            } as i8],
        };
        let named = by_topic(request.acknowledgements.keys(), |key| AcknowledgePartition {
            partition_index: key.1.0,
            acknowledgement_batches: request.acknowledgements[key].iter().map(batch).collect(),
        });
        ShareAcknowledgeRequest {
            group_id: Some(&self.config.group_id),
            member_id: Some(&self.member_id),
            share_session_epoch: request.epoch,
            is_renew_ack: request
                .acknowledgements
                .values()
                .flatten()
                .any(|range| range.kind == Kind::Renew),
            topics: named
                .map(|(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions })
                .collect(),
        }
    }

    fn read_fetch(&self, reply: &Reply) -> Result<Response, Failure> {
        let message = reply.read::<ShareFetchRequest<'_>>()?;
        check(message.error_code, message.error_message)?;
        let limit = u16::try_from(message.delivery_limit).ok().filter(|limit| *limit > 0);
        let mut response = Response {
            last_attempt_from: limit.map(|limit| limit.max(LAST_ATTEMPT_MIN)),
            last_attempt_waits: message.last_attempt_waits,
            lock_duration: duration(message.acquisition_lock_timeout_ms),
            ..Response::default()
        };
        let (cluster, mut hints) = (self.client.cluster(), Vec::new());
        for topic in message.responses {
            let known = cluster.topics.values().find(|known| known.id.0 == topic.topic_id);
            for data in topic.partitions {
                let key = key(topic.topic_id, data.partition_index);
                response
                    .acknowledged
                    .insert(key, code_from_wire(data.acknowledge_error_code));
                // The topic may have been deleted during the fetch.
                let Some(known) = known else { continue };
                if let Err(failure) = check(data.error_code, data.error_message) {
                    hints.extend(hint(&known.name, &data, &message.node_endpoints));
                    response.fetched.push((key, Err(failure)));
                    continue;
                }
                let partition = TopicPartition::new(Arc::clone(&known.name), data.partition_index);
                let unpacker = Unpacker::new(partition, data.acquired_records, self.config.decompressed_bytes_max);
                response.fetched.push((key, Ok(unpacker.unpack(data.records))));
            }
        }
        self.client.take_hints(hints);
        Ok(response)
    }
}

fn may_have_last_attempt(response: &Response) -> bool {
    let acquired = response.fetched.iter().flat_map(|(_, acquired)| acquired);
    acquired
        .flat_map(|acquired| &acquired.records)
        .any(|(_, count)| *count >= LAST_ATTEMPT_MIN)
}

fn read_acknowledge(reply: &Reply) -> Result<Response, Failure> {
    let message = reply.read::<ShareAcknowledgeRequest<'_>>()?;
    check(message.error_code, message.error_message)?;
    let mut response = Response {
        lock_duration: duration(message.acquisition_lock_timeout_ms),
        ..Response::default()
    };
    for topic in message.responses {
        for data in topic.partitions {
            response.acknowledged.insert(
                key(topic.topic_id, data.partition_index),
                code_from_wire(data.error_code),
            );
        }
    }
    Ok(response)
}

fn hint(topic: &Arc<str>, data: &PartitionData<'_>, nodes: &[NodeEndpoint<'_>]) -> Option<LeaderHint> {
    let leader = &data.current_leader;
    let endpoint = nodes.iter().find(|node| node.node_id == leader.leader_id)?;
    Some(LeaderHint {
        topic: Arc::clone(topic),
        partition: PartitionId(data.partition_index),
        leader: node(leader.leader_id)?,
        leader_epoch: LeaderEpoch(leader.leader_epoch),
        broker: Broker::read(endpoint.node_id, endpoint.host, endpoint.port, endpoint.rack),
    })
}

/// Makes one entry for each distinct partition, and groups the entries by topic.
fn by_topic<'a, T>(
    keys: impl Iterator<Item = &'a Key>,
    entry: impl Fn(&Key) -> T,
) -> impl Iterator<Item = (Uuid, Vec<T>)> {
    let mut topics: BTreeMap<Uuid, Vec<T>> = BTreeMap::new();
    for key in keys.collect::<BTreeSet<_>>() {
        topics.entry(key.0.0).or_default().push(entry(key));
    }
    topics.into_iter()
}

fn key(topic: Uuid, partition: i32) -> Key {
    (TopicId(topic), PartitionId(partition))
}

fn duration(millis: i32) -> Duration {
    Duration::from_millis(u64::try_from(millis).unwrap_or(0))
}

fn check(code: i16, message: Option<&str>) -> Result<(), Failure> {
    let message = message.filter(|message| !message.is_empty());
    crate::client::check(code).map_err(|code| Failure::Code(code, message.map(str::to_owned)))
}
