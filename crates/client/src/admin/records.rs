//! Deletes records from the start of a partition.

use klamm_types::{ErrorCode, LogStartOffset, Offset, PartitionId};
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
    /// or only compacted.
    pub async fn delete_records(
        &self,
        topic: &str,
        partition: PartitionId,
        before: DeleteBefore,
    ) -> Result<LogStartOffset, AdminError> {
        let asked = DeleteRecordsPartition {
            partition_index: partition.0,
            offset: match before {
                DeleteBefore::Offset(offset) => offset.0,
                DeleteBefore::End => -1,
            },
        };
        let request = DeleteRecordsRequest {
            topics: vec![DeleteRecordsTopic {
                name: topic,
                partitions: vec![asked],
            }],
            timeout_ms: self.timeout_ms(),
        };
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
                Some(ErrorCode::PolicyViolation) => {
                    Some("the topic is compacted, and its cleanup.policy does not include delete")
                }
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
}
