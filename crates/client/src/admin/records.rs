//! Deletes records from the start of a partition, or of all partitions of a topic.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use klamm_types::{ErrorCode, LogStartOffset, NodeId, Offset, PartitionId};
use klamm_wire::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use klamm_wire::{ApiKey, DeleteRecordsRequest};

use super::{Admin, AdminError, accept, decode, required};

/// Which records to delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DeleteBefore {
    /// Those below this offset.
    Offset(Offset),
    /// All that are readable when the request arrives.
    End,
}

impl Admin {
    /// Deletes the records of a partition below an offset. Returns the low watermark: no replica that is alive holds
    /// readable records below it. If they were deleted before, nothing changes.
    ///
    /// Deleting twice does no harm, so the request is repeated until it succeeds or `api_timeout` has passed. With
    /// [`DeleteBefore::End`] that may delete records that arrived in the meantime.
    ///
    /// ```
    /// use klamm_client::admin::{DeleteBefore, NewTopic};
    /// use klamm_client::{Client, PartitionId};
    ///
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// let cluster = klamm_testkit::Cluster::start().await?;
    /// let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    /// admin.create_topic(NewTopic::new("orders").partitions(1)).await?;
    /// let low_watermark = admin.delete_records("orders", PartitionId(0), DeleteBefore::End).await?;
    /// println!("orders-0 begins at {low_watermark}");
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The partition is unknown, has no leader for `api_timeout`, or does not reach the offset, or its topic is internal
    /// or read-only or only compacted.
    pub async fn delete_records(
        &self,
        topic: &str,
        partition: PartitionId,
        before: DeleteBefore,
    ) -> Result<LogStartOffset, AdminError> {
        let request = self.deletion(topic, &[partition], before);
        let name = format!("{topic}-{partition}");
        self.ask_leader(topic, partition, &request, |reply| {
            let response = decode::<DeleteRecordsRequest<'_>>(reply)?;
            let deleted = response.topics.first().and_then(|topic| topic.partitions.first());
            let deleted = required(deleted, ApiKey::DeleteRecords, &name)?;
            // The response has no text of its own.
            let reason = match ErrorCode::from_code(deleted.error_code) {
                Some(ErrorCode::PolicyViolation) if topic == "_schemas" => Some(
                    "the topic holds the schema registry's data; deleting its records needs the cluster setting \
                     klamm.schemas.protection.enable=false and a cleanup.policy that includes delete",
                ),
                Some(ErrorCode::PolicyViolation) => Some(
                    "the topic is a read-only mirror, or is compacted and its cleanup.policy does not include delete",
                ),
                Some(ErrorCode::UnsupportedVersion) => {
                    Some("the cluster's metadata level does not support DeleteRecords")
                }
                _ => None,
            };
            accept(&format!("deleting records of {name}"), deleted.error_code, reason)?;
            Ok(LogStartOffset(deleted.low_watermark))
        })
        .await
    }

    /// Like [`Admin::delete_records`], for all partitions of a topic. Each leader gets one request, which is much
    /// faster for a large topic. Returns the outcome for each partition.
    ///
    /// # Errors
    /// The topic is unknown, or the cluster can't be reached.
    pub async fn delete_topic_records(
        &self,
        topic: &str,
        before: DeleteBefore,
    ) -> Result<BTreeMap<PartitionId, Result<LogStartOffset, AdminError>>, AdminError> {
        let mut by_leader: BTreeMap<Option<NodeId>, Vec<PartitionId>> = BTreeMap::new();
        for described in self.describe_topic(topic).await?.partitions {
            let led = by_leader.entry(described.leader).or_default();
            led.push(PartitionId(described.partition));
        }
        let deletions = by_leader.iter().map(|(&leader, led)| async move {
            let deleted = match leader {
                Some(leader) => self.try_deletion(leader, &self.deletion(topic, led, before)).await,
                None => None,
            };
            let deleted = &deleted.unwrap_or_default();
            let outcomes = led.iter().map(|&partition| async move {
                match deleted.get(&partition) {
                    Some(&low_watermark) => (partition, Ok(low_watermark)),
                    // This call retries, follows a new leader, and explains a lasting error.
                    None => (partition, self.delete_records(topic, partition, before).await),
                }
            });
            join_all(outcomes).await
        });
        Ok(join_all(deletions).await.into_iter().flatten().collect())
    }

    /// The low watermarks of the partitions that succeed at the first attempt.
    async fn try_deletion(
        &self,
        leader: NodeId,
        request: &DeleteRecordsRequest<'_>,
    ) -> Option<BTreeMap<PartitionId, LogStartOffset>> {
        let reply = self.call_node(leader, request).await.ok()?;
        let response = decode::<DeleteRecordsRequest<'_>>(&reply).ok()?;
        let deleted = response
            .topics
            .first()?
            .partitions
            .iter()
            .filter(|one| one.error_code == 0);
        let low_watermarks = deleted.map(|one| (PartitionId(one.partition_index), LogStartOffset(one.low_watermark)));
        Some(low_watermarks.collect())
    }

    fn deletion<'a>(
        &self,
        topic: &'a str,
        partitions: &[PartitionId],
        before: DeleteBefore,
    ) -> DeleteRecordsRequest<'a> {
        let offset = match before {
            DeleteBefore::Offset(offset) => offset.0,
            DeleteBefore::End => -1,
        };
        let partitions = partitions.iter().map(|partition| DeleteRecordsPartition {
            partition_index: partition.0,
            offset,
        });
        DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic,
                partitions: partitions.collect(),
            }],
            timeout_ms: self.timeout_ms(),
        }
    }
}
