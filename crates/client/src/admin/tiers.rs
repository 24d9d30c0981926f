//! Which records of a topic are in the bucket and on the leaders' disks, and whether a broker can use its bucket.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::{BoxFuture, join, join_all};
use klamm_types::{ErrorCode, NodeId, Offset, PartitionId, Timestamp};
use klamm_wire::ManageBackupsRequest;

use super::{Admin, AdminError, OffsetSpec, accept, decode};
use crate::consumer::TopicPartition;
use crate::runtime::timeout;

/// An unresponsive leader delays the other partitions by at most this long.
const TIMEOUT: Duration = Duration::from_secs(5);
/// Kafka's timestamps for the log start, the local start, the last tiered offset and the high watermark.
const LOOKUPS: [i64; 4] = [-2, -4, -5, -1];
/// The action of ManageBackups that tests a bucket.
const PROBE: i8 = 3;

/// The tiers of one partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct PartitionTiers {
    pub partition: PartitionId,
    pub leader: Option<NodeId>,
    /// `None` if the partition has no leader, or the leader has not answered.
    pub offsets: Option<TierOffsets>,
    /// The size on the leader's disk. Both sizes need the permission Describe on the cluster.
    pub local_bytes: Option<u64>,
    /// The size in the bucket, which only Klamm reports.
    pub tiered_bytes: Option<u64>,
}

/// The borders of a partition's tiers. Records from the local start up to the tiered end are in both.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct TierOffsets {
    pub log_start: Offset,
    /// The first offset on the leader's disk.
    pub local_start: Offset,
    /// The offset after the last record in the bucket. `None` if the bucket has none.
    pub tiered_end: Option<Offset>,
    pub high_watermark: Offset,
}

impl TierOffsets {
    /// The number of committed offsets that are not in the bucket.
    pub fn waiting(&self) -> u64 {
        let from = self.log_start.max(self.tiered_end.unwrap_or(self.log_start));
        u64::try_from(self.high_watermark.0.saturating_sub(from.0)).unwrap_or(0)
    }
}

impl Admin {
    /// The tiers of each partition of a topic, as its leader reports them. Kafka needs version 3.9.
    ///
    /// ```no_run
    /// # async fn example(client: klamm_client::Client) -> Result<(), klamm_client::admin::AdminError> {
    /// for tiers in client.admin().describe_tiers("orders").await? {
    ///     println!("{}: {:?} bytes in the bucket", tiers.partition, tiers.tiered_bytes);
    /// }
    /// # Ok(())
    /// # }
    /// ```
    ///
    /// # Errors
    /// The topic does not exist, or the cluster can't be reached.
    pub fn describe_tiers<'a>(&'a self, topic: &'a str) -> BoxFuture<'a, Result<Vec<PartitionTiers>, AdminError>> {
        Box::pin(async move {
            let mut led: BTreeMap<Option<NodeId>, BTreeSet<TopicPartition>> = BTreeMap::new();
            for partition in self.describe_topic(topic).await?.partitions {
                let key = TopicPartition::new(topic, partition.partition);
                led.entry(partition.leader).or_default().insert(key);
            }
            let mut requests = Vec::new();
            for (&leader, keys) in &led {
                requests.push(self.tiers_at(leader, keys));
            }
            let mut all = join_all(requests).await.concat();
            all.sort_by_key(|tiers| tiers.partition);
            Ok(all)
        })
    }

    /// Has a broker write, read, list and delete an object in its bucket. Returns `false` if the broker has no bucket.
    ///
    /// # Errors
    /// The broker cannot use its bucket (`KAFKA_STORAGE_ERROR`), can't be reached, or does not have this feature.
    pub async fn probe_bucket(&self, broker: NodeId) -> Result<bool, AdminError> {
        let request = ManageBackupsRequest {
            action: PROBE,
            timeout_ms: self.timeout_ms(),
        };
        let reply = self.call_node(broker, &request).await?;
        let response = decode::<ManageBackupsRequest>(&reply)?;
        match accept("testing the bucket", response.error_code, response.error_message) {
            Err(error) if error.code() == Some(ErrorCode::ResourceNotFound) => Ok(false),
            outcome => outcome.map(|()| true),
        }
    }

    async fn tiers_at(&self, leader: Option<NodeId>, keys: &BTreeSet<TopicPartition>) -> Vec<PartitionTiers> {
        let (mut lookups, mut sizes) = (Vec::new(), BTreeMap::new());
        if let Some(leader) = leader {
            let specs = LOOKUPS.map(|timestamp| OffsetSpec::AtOrAfter(Timestamp(timestamp)));
            let offsets = join_all(specs.map(|spec| self.list_offsets_at(leader, keys, spec)));
            let disks = self.describe_disks_of(leader, keys);
            let (offsets, disks) = join(timeout(TIMEOUT, offsets), timeout(TIMEOUT, disks)).await;
            lookups.extend(offsets.into_iter().flatten().map(Result::ok));
            for disk in disks.into_iter().flatten().flatten() {
                sizes.extend(
                    disk.replicas
                        .into_iter()
                        .map(|one| (one.partition, (one.bytes, one.tiered_bytes))),
                );
            }
        }
        let offsets = |key: &TopicPartition| {
            // The inner `None` means that there is no such offset.
            let found = |index: usize| lookups.get(index)?.as_ref()?.get(key).copied().transpose().ok();
            Some(TierOffsets {
                log_start: found(0)??,
                local_start: found(1)??,
                tiered_end: found(2)?.map(|last| Offset(last.0.saturating_add(1))),
                high_watermark: found(3)??,
            })
        };
        let tiers = keys.iter().map(|key| PartitionTiers {
            partition: key.partition,
            leader,
            offsets: offsets(key),
            local_bytes: sizes.get(key).map(|sizes| sizes.0),
            tiered_bytes: sizes.get(key).and_then(|sizes| sizes.1),
        });
        tiers.collect()
    }
}
