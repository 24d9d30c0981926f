//! Fetches undecoded batches, for tools that inspect what a consumer hides: codecs, producers and transaction markers.

use bytes::Bytes;
use futures_util::future::BoxFuture;
use klamm_types::{ErrorCode, Offset, ProducerId};
use klamm_wire::fetch_request::{FetchPartition, FetchTopic};
use klamm_wire::{ApiKey, FetchRequest};

use super::{Admin, AdminError, Kind, accept, decode, failed, refused};
use crate::consumer::{IsolationLevel, TopicPartition};
use crate::net::Reply;

/// The last Fetch version that identifies topics by name.
const VERSION_MAX: i16 = 12;
/// A broker returns the first batch even if it is larger.
const BYTES_MAX: i32 = 4 << 20;

#[doc(hidden)]
#[derive(Clone, Debug)]
pub struct FetchedBatches {
    /// The last batch may be incomplete.
    pub bytes: Bytes,
    pub last_stable: Offset,
    /// The first offset and the producer of each aborted transaction. Only `read_committed` fetches list them.
    pub aborted: Vec<(Offset, ProducerId)>,
}

impl Admin {
    /// Fetches from the partition's leader, without waiting for new records.
    #[doc(hidden)]
    #[inline(never)]
    pub fn fetch_batches<'a>(
        &'a self,
        partition: &'a TopicPartition,
        offset: Offset,
        isolation: IsolationLevel,
    ) -> BoxFuture<'a, Result<FetchedBatches, AdminError>> {
        Box::pin(self.retry(Kind::Read, move || async move {
            let request = FetchRequest {
                max_bytes: BYTES_MAX,
                isolation_level: i8::from(isolation == IsolationLevel::ReadCommitted),
                topics: vec![FetchTopic {
                    topic: &partition.topic,
                    partitions: vec![FetchPartition {
                        partition: partition.partition.0,
                        fetch_offset: offset.0,
                        partition_max_bytes: BYTES_MAX,
                        ..Default::default()
                    }],
                    ..Default::default()
                }],
                ..Default::default()
            };
            let leader = self.leader(&partition.topic, partition.partition).await?;
            let reply = async {
                let connection = self.client.connection(leader).await?;
                let version = connection.version::<FetchRequest<'_>>(VERSION_MAX)?;
                connection
                    .call_in(&request, version, self.client.config().request_timeout)
                    .await
            };
            let reply = reply.await.map_err(failed(ApiKey::Fetch))?;
            read(&reply, &format!("fetching {partition} at offset {offset}"))
        }))
    }
}

fn read(reply: &Reply, what: &str) -> Result<FetchedBatches, AdminError> {
    let response = decode::<FetchRequest<'_>>(reply)?;
    accept(what, response.error_code, None)?;
    // Kafka answers a throttled fetch without any partition.
    let data = response.responses.into_iter().flat_map(|topic| topic.partitions).next();
    let data = data.ok_or_else(|| refused(what, ErrorCode::ThrottlingQuotaExceeded, None))?;
    accept(what, data.error_code, None)?;
    let aborted = data.aborted_transactions.into_iter().flatten();
    Ok(FetchedBatches {
        bytes: data.records.unwrap_or_default(),
        last_stable: Offset(data.last_stable_offset),
        aborted: aborted
            .map(|one| (Offset(one.first_offset), ProducerId(one.producer_id)))
            .collect(),
    })
}
