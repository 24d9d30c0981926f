//! Looks up offsets at a partition's leader: by timestamp, at the ends of the log, and at the ends of leader epochs.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::future::BoxFuture;
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset, PartitionId, Timestamp};
use klamm_wire::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use klamm_wire::list_offsets_response::ListOffsetsPartitionResponse;
use klamm_wire::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use klamm_wire::{ApiKey, ListOffsetsRequest, OffsetForLeaderEpochRequest};

use super::{Admin, AdminError, AnyRequest, Kind, accept, decode, refused, required};
use crate::consumer::TopicPartition;
use crate::error::code_from_wire;
use crate::net::Reply;

/// Which offset to look up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OffsetSpec {
    /// The high watermark: the offset of the next record that becomes readable.
    Latest,
    /// The first offset that is still in the log.
    Earliest,
    /// The offset of the record with the largest timestamp.
    MaxTimestamp,
    /// The offset of the first record with this timestamp or a later one.
    AtOrAfter(Timestamp),
}

/// The offset that was found.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ListedOffset {
    pub offset: Offset,
    /// -1 for the ends of the log.
    pub timestamp: Timestamp,
    pub leader_epoch: LeaderEpoch,
}

/// Where the log of a leader epoch ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EpochEnd {
    pub leader_epoch: LeaderEpoch,
    /// Exclusive.
    pub end_offset: Offset,
}

impl OffsetSpec {
    /// The timestamp to send. Kafka uses negative values for the other kinds of lookup.
    fn timestamp(self) -> i64 {
        match self {
            OffsetSpec::Latest => -1,
            OffsetSpec::Earliest => -2,
            OffsetSpec::MaxTimestamp => -3,
            OffsetSpec::AtOrAfter(timestamp) => timestamp.0,
        }
    }
}

impl Admin {
    /// Looks up an offset. `None` if there is no such record.
    ///
    /// # Errors
    /// The partition is unknown, has no leader for `api_timeout`, or the leader refuses the request.
    pub async fn list_offset(
        &self,
        topic: &str,
        partition: PartitionId,
        spec: OffsetSpec,
    ) -> Result<Option<ListedOffset>, AdminError> {
        self.list_offset_boxed(topic, partition, spec).await
    }

    #[inline(never)]
    fn list_offset_boxed<'a>(
        &'a self,
        topic: &'a str,
        partition: PartitionId,
        spec: OffsetSpec,
    ) -> BoxFuture<'a, Result<Option<ListedOffset>, AdminError>> {
        Box::pin(async move {
            let asked = ListOffsetsPartition {
                partition_index: partition.0,
                timestamp: spec.timestamp(),
                ..Default::default()
            };
            let request = ListOffsetsRequest {
                replica_id: -1,
                topics: vec![ListOffsetsTopic {
                    name: topic,
                    partitions: vec![asked],
                }],
                ..Default::default()
            };
            let name = format!("{topic}-{partition}");
            self.ask_leader(topic, partition, &request, |reply| {
                let response = decode::<ListOffsetsRequest<'_>>(reply)?;
                let found = response.topics.first().and_then(|topic| topic.partitions.first());
                let found = required(found, ApiKey::ListOffsets, &name)?;
                accept(&format!("looking up an offset in {name}"), found.error_code, None)?;
                Ok(listed_offset(found))
            })
            .await
        })
    }

    /// Looks up an offset in several partitions with the same leader. Sends a single request without retries.
    /// Partitions without such a record are left out. Partitions that the broker refuses, because it no longer leads
    /// them, come with the error code.
    ///
    /// # Errors
    /// The broker can't be reached.
    pub async fn list_offsets_at(
        &self,
        leader: NodeId,
        partitions: &BTreeSet<TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Result<Offset, ErrorCode>>, AdminError> {
        let listed = self.list_records_at(leader, partitions, spec).await?;
        let offset = |(partition, found): (_, Result<ListedOffset, _>)| (partition, found.map(|found| found.offset));
        Ok(listed.into_iter().map(offset).collect())
    }

    /// Like [`Admin::list_offsets_at`], with the timestamps of the records that were found.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// use klamm_client::admin::OffsetSpec;
    /// use klamm_client::{NodeId, TopicPartition};
    ///
    /// let partitions = [TopicPartition::new("orders", 0), TopicPartition::new("orders", 3)].into();
    /// let newest = client.admin().list_records_at(NodeId(1), &partitions, OffsetSpec::MaxTimestamp).await?;
    /// for (partition, found) in newest {
    ///     println!("{partition}: {:?}", found.map(|found| found.timestamp));
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The broker can't be reached.
    pub async fn list_records_at(
        &self,
        leader: NodeId,
        partitions: &BTreeSet<TopicPartition>,
        spec: OffsetSpec,
    ) -> Result<BTreeMap<TopicPartition, Result<ListedOffset, ErrorCode>>, AdminError> {
        let mut topics: Vec<ListOffsetsTopic<'_>> = Vec::new();
        for key in partitions {
            let asked = ListOffsetsPartition {
                partition_index: key.partition.0,
                timestamp: spec.timestamp(),
                ..Default::default()
            };
            match topics.last_mut().filter(|last| *last.name == *key.topic) {
                Some(topic) => topic.partitions.push(asked),
                None => topics.push(ListOffsetsTopic {
                    name: &key.topic,
                    partitions: vec![asked],
                }),
            }
        }
        let request = ListOffsetsRequest {
            replica_id: -1,
            topics,
            ..Default::default()
        };
        let reply = self.call_node(leader, &request).await?;
        let response = decode::<ListOffsetsRequest<'_>>(&reply)?;
        let mut listed = BTreeMap::new();
        for topic in &response.topics {
            for found in &topic.partitions {
                let code = code_from_wire(found.error_code);
                let offset = if code.is_error() {
                    Some(Err(code))
                } else {
                    listed_offset(found).map(Ok)
                };
                let partition = TopicPartition::new(topic.name, found.partition_index);
                listed.extend(offset.map(|offset| (partition, offset)));
            }
        }
        Ok(listed)
    }

    /// The end of `leader_epoch`, or of the largest epoch below it. `None` if the leader knows no such epoch.
    ///
    /// # Errors
    /// As for [`Admin::list_offset`].
    pub async fn offset_for_leader_epoch(
        &self,
        topic: &str,
        partition: PartitionId,
        leader_epoch: LeaderEpoch,
    ) -> Result<Option<EpochEnd>, AdminError> {
        let asked = OffsetForLeaderPartition {
            partition: partition.0,
            current_leader_epoch: -1,
            leader_epoch: leader_epoch.0,
        };
        let request = OffsetForLeaderEpochRequest {
            replica_id: -1,
            topics: vec![OffsetForLeaderTopic {
                topic,
                partitions: vec![asked],
            }],
        };
        let name = format!("{topic}-{partition}");
        self.ask_leader(topic, partition, &request, |reply| {
            let response = decode::<OffsetForLeaderEpochRequest<'_>>(reply)?;
            let found = response.topics.first().and_then(|topic| topic.partitions.first());
            let found = required(found, ApiKey::OffsetForLeaderEpoch, &name)?;
            accept(&format!("looking up an epoch of {name}"), found.error_code, None)?;
            Ok((found.end_offset >= 0).then_some(EpochEnd {
                leader_epoch: LeaderEpoch(found.leader_epoch),
                end_offset: Offset(found.end_offset),
            }))
        })
        .await
    }

    /// Sends a request to a partition's current leader until it succeeds or `api_timeout` has passed. Only for requests
    /// that may be repeated even if their outcome is unknown.
    pub(super) async fn ask_leader<T>(
        &self,
        topic: &str,
        partition: PartitionId,
        request: &dyn AnyRequest,
        read: impl Fn(&Reply) -> Result<T, AdminError>,
    ) -> Result<T, AdminError> {
        let read = &read;
        let attempt = || async move {
            let leader = self.leader(topic, partition).await?;
            read(&self.call_node(leader, request).await?)
        };
        self.retry(Kind::Read, attempt).await
    }

    pub(super) async fn leader(&self, topic: &str, partition: PartitionId) -> Result<NodeId, AdminError> {
        let found = self.client.topic(topic).await?;
        let what = format!("looking up {topic}-{partition}");
        let Some(state) = found.partition(partition) else {
            return Err(refused(&what, ErrorCode::UnknownTopicOrPartition, None));
        };
        state
            .leader
            .ok_or_else(|| refused(&what, ErrorCode::LeaderNotAvailable, None))
    }
}

/// `None` if there is no such record.
fn listed_offset(found: &ListOffsetsPartitionResponse) -> Option<ListedOffset> {
    (found.offset >= 0).then_some(ListedOffset {
        offset: Offset(found.offset),
        timestamp: Timestamp(found.timestamp),
        leader_epoch: LeaderEpoch(found.leader_epoch),
    })
}
