//! Requests to either cluster, batched per broker and limited in time.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::admin::AdminError;
use klamm_client::{Broker, Client, Cluster, IsolationLevel, RawReply, RequestError, TopicPartition};
use klamm_metadata::mirror::Link;
use klamm_record::Batch;
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset};
use klamm_wire::fetch_request::{FetchPartition, FetchTopic};
use klamm_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_wire::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use klamm_wire::{FetchRequest, ListOffsetsRequest, OffsetForLeaderEpochRequest, Request};

use super::error::{Error, Side, code_of};
use crate::source;

pub(crate) const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);
/// How many requests about single groups or partitions are in flight.
pub(crate) const CONCURRENCY: usize = 16;
const CONSUMER: i32 = -1;
const LATEST: i64 = -1;
const EARLIEST: i64 = -2;
/// Later versions of Fetch need topic ids. The other requests have fewer versions.
const VERSION_MAX: i16 = 12;
/// A broker with an earlier ListOffsets has no transactions.
const ISOLATION_FROM: i16 = 2;

/// A client for one of the two clusters.
#[derive(Clone)]
pub(crate) struct Peer {
    pub side: Side,
    pub client: Client,
}

/// The results of a lookup. Partitions without a leader are absent.
pub(crate) struct Offsets {
    side: Side,
    found: BTreeMap<TopicPartition, Result<(LeaderEpoch, Offset), ErrorCode>>,
}

/// A broker's partitions by topic, with their leader epochs.
type Led<'a> = BTreeMap<&'a str, Vec<(i32, i32)>>;

impl Offsets {
    pub fn get(&self, key: &TopicPartition) -> Result<Offset, Error> {
        Ok(self.with_epoch(key)?.1)
    }

    pub fn with_epoch(&self, key: &TopicPartition) -> Result<(LeaderEpoch, Offset), Error> {
        let found = self.found.get(key).unwrap_or(&Err(ErrorCode::LeaderNotAvailable));
        found.map_err(|code| Error::Refused {
            side: self.side,
            subject: key.to_string(),
            code,
        })
    }

    /// Gives the partitions of a failed request its cause.
    fn fail(&mut self, led: &Led<'_>, error: &Error) {
        let code = match error {
            _ if error.is_unsupported() => ErrorCode::UnsupportedVersion,
            Error::TimedOut { .. } => ErrorCode::RequestTimedOut,
            _ => ErrorCode::NetworkException,
        };
        for (&topic, partitions) in led {
            let keys = partitions.iter().map(|&(index, _)| TopicPartition::new(topic, index));
            self.found.extend(keys.map(|key| (key, Err(code))));
        }
    }

    fn insert(&mut self, key: TopicPartition, code: i16, epoch: i32, offset: i64) {
        let result = match code_of(code) {
            ErrorCode::None if offset < 0 => Err(ErrorCode::OffsetNotAvailable),
            ErrorCode::None => Ok((LeaderEpoch(epoch), Offset(offset))),
            code => Err(code),
        };
        self.found.insert(key, result);
    }
}

impl Peer {
    pub async fn source(link: &Link) -> Result<Peer, Error> {
        let client = source::open(&link.name, &link.bootstrap_servers, &link.config_path).await?;
        client.refresh();
        Ok(Peer {
            side: Side::Source,
            client,
        })
    }

    pub async fn metadata(&self, topics: &[String]) -> Result<Cluster, Error> {
        let cluster = self.in_time(self.client.uncached_metadata(topics)).await?;
        cluster.map_err(|error| self.failed(error))
    }

    /// Like [`Peer::metadata`], but fails if the link's address now leads to another cluster.
    pub async fn checked_metadata(&self, link: &Link, topics: &[String]) -> Result<Cluster, Error> {
        let cluster = self.metadata(topics).await?;
        let (expected, found) = (
            link.source_cluster_id.clone(),
            cluster.cluster_id.clone().unwrap_or_default(),
        );
        if expected == found {
            Ok(cluster)
        } else {
            Err(Error::OtherCluster { expected, found })
        }
    }

    pub async fn ask<T>(&self, request: impl Future<Output = Result<T, AdminError>>) -> Result<T, Error> {
        let request = async {
            // Admin calls look brokers up in the cached metadata, which a new client does not have yet.
            let mut cluster = self.client.watch_cluster();
            if cluster.borrow().brokers.is_empty() {
                self.client.refresh();
                // A closed client fails the request below.
                let _ = cluster.wait_for(|cluster| !cluster.brokers.is_empty()).await;
            }
            request.await
        };
        let outcome = self.in_time(request).await?;
        if let Err(AdminError::Request { .. }) = outcome {
            // The client's list of brokers may be outdated.
            self.client.refresh();
        }
        outcome.map_err(|source| Error::Admin {
            side: self.side,
            source,
        })
    }

    pub async fn call<R: Request>(&self, broker: &Broker, request: &R) -> Result<RawReply, Error> {
        let reply = self.in_time(async {
            let connection = self.client.shared_raw(broker).await?;
            connection.call(request, connection.version::<R>(VERSION_MAX)?).await
        });
        reply.await?.map_err(|error| self.failed(error))
    }

    /// Builds the request for the highest common version up to `max`.
    pub async fn call_in_version<R: Request>(
        &self,
        broker: &Broker,
        max: i16,
        request: impl FnOnce(i16) -> R,
    ) -> Result<RawReply, Error> {
        let reply = self.in_time(async {
            let connection = self.client.shared_raw(broker).await?;
            let version = connection.version::<R>(max)?;
            connection.call(&request(version), version).await
        });
        reply.await?.map_err(|error| self.failed(error))
    }

    /// The batches from `offset` on. A broker returns the first batch even if it exceeds `bytes_max`.
    pub async fn batches(
        &self,
        cluster: &Cluster,
        key: &TopicPartition,
        offset: Offset,
        bytes_max: i32,
    ) -> Result<Vec<Batch>, Error> {
        let request = FetchRequest {
            max_bytes: bytes_max,
            topics: vec![FetchTopic {
                topic: &key.topic,
                partitions: vec![FetchPartition {
                    partition: key.partition.0,
                    fetch_offset: offset.0,
                    partition_max_bytes: bytes_max,
                    ..Default::default()
                }],
                ..Default::default()
            }],
            ..Default::default()
        };
        let refused = |code| self.refused("a fetch", code);
        let leader = cluster
            .leader(&key.topic, key.partition)
            .ok_or_else(|| refused(ErrorCode::LeaderNotAvailable))?;
        let reply = self.call(leader, &request).await?;
        let response = reply.read::<FetchRequest<'_>>().map_err(|error| self.failed(error))?;
        match response.responses.into_iter().flat_map(|topic| topic.partitions).next() {
            Some(data) if data.error_code != 0 => Err(refused(code_of(data.error_code))),
            Some(data) => Ok(klamm_record::split_fetched(data.records.unwrap_or_default())?),
            None => Ok(Vec::new()),
        }
    }

    /// Tries the brokers in turn.
    pub async fn call_any<R: Request>(&self, cluster: &Cluster, request: &R) -> Result<RawReply, Error> {
        let mut reply = Err(self.refused("the list of brokers", ErrorCode::BrokerNotAvailable));
        for broker in cluster.brokers.values() {
            reply = self.call(broker, request).await;
            if reply.is_ok() {
                break;
            }
        }
        reply
    }

    /// The high watermarks or last stable offsets of all partitions in `cluster`.
    pub async fn ends(&self, cluster: &Cluster, isolation: IsolationLevel) -> Offsets {
        self.list_offsets(cluster, LATEST, isolation).await
    }

    pub async fn starts(&self, cluster: &Cluster) -> Offsets {
        self.list_offsets(cluster, EARLIEST, IsolationLevel::ReadUncommitted)
            .await
    }

    async fn list_offsets(&self, cluster: &Cluster, timestamp: i64, isolation: IsolationLevel) -> Offsets {
        let leaders = by_leader(cluster);
        let mut requests = Vec::new();
        for (broker, led) in &leaders {
            let partition = |&(partition_index, current_leader_epoch): &(i32, i32)| ListOffsetsPartition {
                partition_index,
                current_leader_epoch,
                timestamp,
            };
            let topics = led.iter().map(|(name, partitions)| ListOffsetsTopic {
                name,
                partitions: partitions.iter().map(partition).collect(),
            });
            let topics = topics.collect();
            requests.push(
                self.call_in_version(broker, VERSION_MAX, move |version| ListOffsetsRequest {
                    replica_id: CONSUMER,
                    isolation_level: i8::from(isolation == IsolationLevel::ReadCommitted && version >= ISOLATION_FROM),
                    topics,
                    ..Default::default()
                }),
            );
        }
        let replies = join_all(requests).await;
        let mut ends = self.failures(&leaders, &replies);
        let responses = replies
            .iter()
            .flatten()
            .flat_map(RawReply::read::<ListOffsetsRequest<'_>>);
        for topic in responses.flat_map(|response| response.topics) {
            for found in topic.partitions {
                ends.insert(
                    TopicPartition::new(topic.name, found.partition_index),
                    found.error_code,
                    found.leader_epoch,
                    found.offset,
                );
            }
        }
        ends
    }

    /// Where the given leader epochs end.
    pub async fn epoch_ends(&self, cluster: &Cluster, epochs: &BTreeMap<TopicPartition, LeaderEpoch>) -> Offsets {
        let mut leaders = by_leader(cluster);
        leaders.retain_mut(|(_, led)| {
            led.retain(|&topic, partitions| {
                partitions.retain(|&(index, _)| epochs.contains_key(&TopicPartition::new(topic, index)));
                !partitions.is_empty()
            });
            !led.is_empty()
        });
        let mut requests = Vec::new();
        for (broker, led) in &leaders {
            let topics = led.iter().map(|(&topic, partitions)| {
                let asked = partitions
                    .iter()
                    .map(|&(partition, current_leader_epoch)| OffsetForLeaderPartition {
                        partition,
                        current_leader_epoch,
                        leader_epoch: epochs[&TopicPartition::new(topic, partition)].0,
                    });
                OffsetForLeaderTopic {
                    topic,
                    partitions: asked.collect(),
                }
            });
            let request = OffsetForLeaderEpochRequest {
                replica_id: CONSUMER,
                topics: topics.collect(),
            };
            requests.push(async move { self.call(broker, &request).await });
        }
        let replies = join_all(requests).await;
        let mut ends = self.failures(&leaders, &replies);
        let responses = replies
            .iter()
            .flatten()
            .flat_map(RawReply::read::<OffsetForLeaderEpochRequest<'_>>);
        for topic in responses.flat_map(|response| response.topics) {
            for found in topic.partitions {
                ends.insert(
                    TopicPartition::new(topic.topic, found.partition),
                    found.error_code,
                    found.leader_epoch,
                    found.end_offset,
                );
            }
        }
        ends
    }

    pub fn failed(&self, source: RequestError) -> Error {
        Error::Request {
            side: self.side,
            source,
        }
    }

    pub fn refused(&self, subject: impl Into<String>, code: ErrorCode) -> Error {
        Error::Refused {
            side: self.side,
            subject: subject.into(),
            code,
        }
    }

    fn failures(&self, leaders: &[(&Broker, Led<'_>)], replies: &[Result<RawReply, Error>]) -> Offsets {
        let mut offsets = Offsets {
            side: self.side,
            found: BTreeMap::new(),
        };
        for ((_, led), reply) in leaders.iter().zip(replies) {
            if let Err(error) = reply {
                offsets.fail(led, error);
            }
        }
        offsets
    }

    pub async fn in_time<T>(&self, request: impl Future<Output = T>) -> Result<T, Error> {
        let (side, waited) = (self.side, REQUEST_TIMEOUT);
        tokio::time::timeout(waited, request)
            .await
            .map_err(|_| Error::TimedOut { side, waited })
    }
}

fn by_leader(cluster: &Cluster) -> Vec<(&Broker, Led<'_>)> {
    let mut leaders = BTreeMap::<NodeId, (&Broker, Led<'_>)>::new();
    for (name, topic) in &cluster.topics {
        for partition in &topic.partitions {
            if let Some(broker) = cluster.leader(name, partition.id) {
                let (_, led) = leaders.entry(broker.id).or_insert((broker, Led::new()));
                led.entry(name)
                    .or_default()
                    .push((partition.id.0, partition.leader_epoch.0));
            }
        }
    }
    leaders.into_values().collect()
}
