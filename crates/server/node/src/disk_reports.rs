//! Reports the state of the broker's disks to the active controller: a full disk at once, and the usage at intervals.
//! A low disk also has deleted topics purged.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::controllers::Controllers;
use klamm_broker::partitions::Partitions;
use klamm_broker::published_image::PublishedImage;
use klamm_broker::space::{Level, Room};
use klamm_metadata::Image;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    DirectoryUsage, PurgeTopicsRequest, ReplicaUsage, ReportDiskFullRequest, ReportStorageRequest, ReportUsageRequest,
};
use klamm_types::{BrokerEpoch, DirectoryId, NodeId, TopicId, TopicPartition};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::config::NodeConfig;
use crate::recovered::directory_path;

const TIMEOUT: Duration = Duration::from_millis(1500);
/// A report of a full disk is repeated at this interval until the metadata show it.
pub(crate) const RETRY_INTERVAL: Duration = Duration::from_millis(100);
const USAGE_INTERVAL: Duration = Duration::from_secs(2);
const USAGE_INTERVAL_WITH_PLAN: Duration = Duration::from_millis(500);
/// The controller discards a report after 30 seconds.
const USAGE_INTERVAL_MAX: Duration = Duration::from_secs(10);
/// A broker with more replicas reports less often.
const REPLICAS_PER_INTERVAL: usize = 2000;
/// The wait after a controller failover or a registration, which lets the leader elections finish first. It grows with
/// the number of replicas, like the interval.
const SETTLE_TIME: Duration = Duration::from_millis(100);
/// The time that purged topics get to leave the disk before more topics are purged.
const PURGE_PAUSE: Duration = Duration::from_secs(2);
const PURGE_CHECK_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Clone)]
pub(crate) struct DiskReports {
    pub node: NodeId,
    pub epoch: watch::Receiver<BrokerEpoch>,
    pub partitions: Partitions,
    pub published: PublishedImage,
    pub controllers: Arc<dyn Controllers>,
}

impl DiskReports {
    /// Starts a task for each report, because the usage report waits for workers that a disk may block. `failure` gets
    /// the reason if the node must exit.
    pub fn start(self, config: &NodeConfig, failure: watch::Sender<Option<String>>) {
        tokio::spawn(self.clone().report_full());
        tokio::spawn(self.clone().purge_while_low());
        if self.partitions.directories().len() > 1 {
            let report_timeout = Duration::from_millis(config.data_dir_failure_timeout_ms);
            let failures = self.clone().report_failures(report_timeout);
            tokio::spawn(async move { failures.await.map(|reason| failure.send_replace(Some(reason))) });
            tokio::spawn(self.clone().commit_moves());
        }
        tokio::spawn(self.report_usage(config.bucket_url.as_ref().map(ToString::to_string)));
    }

    async fn report_full(mut self) {
        let (mut level, mut images) = (self.partitions.disk_level(), self.published.watch());
        loop {
            let full = *level.borrow_and_update() >= Level::Full;
            let image = self.partitions.image();
            let filled: Vec<_> = self.at_least(Level::Full).into_iter().map(|(id, _)| id).collect();
            let mut known = image
                .broker(self.node)
                .into_iter()
                .flat_map(|own| &own.directory_states);
            let is_outdated = image.is_disk_full(self.node) != full
                || known.any(|one| !one.offline && one.full != (full || filled.contains(&one.id)));
            if let Some(epoch) = self.registration(&image).filter(|_| is_outdated) {
                let request = ReportDiskFullRequest {
                    broker: self.node.0,
                    broker_epoch: epoch.0,
                    full,
                    full_directories: filled.iter().map(|id| id_bytes(id.as_bytes())).collect(),
                };
                self.submit(Request::ReportDiskFull(request)).await;
                let _ = timeout(RETRY_INTERVAL, level.changed()).await;
            } else if self.next_change(&mut level, &mut images).await.is_none() {
                return;
            }
        }
    }

    /// Waits until a directory, the metadata or the registration changes; `None` if the node has stopped.
    pub async fn next_change(
        &mut self,
        level: &mut watch::Receiver<Level>,
        images: &mut watch::Receiver<u64>,
    ) -> Option<()> {
        let changed = tokio::select! {
            changed = level.changed() => changed,
            changed = images.changed() => changed,
            changed = self.epoch.changed() => changed,
        };
        changed.ok()
    }

    /// The working directories that have reached this level.
    fn at_least(&self, level: Level) -> Vec<(DirectoryId, Room)> {
        let directories = self.partitions.directories().into_iter();
        let working = directories.filter_map(|directory| directory.id.zip(directory.room));
        working.filter(|(_, room)| room.level >= level).collect()
    }

    async fn purge_while_low(self) {
        let mut level = self.partitions.disk_level();
        while level.wait_for(|_| !self.at_least(Level::Low).is_empty()).await.is_ok() {
            let topic_ids: Vec<_> = self
                .topics_to_purge()
                .await
                .iter()
                .map(|id| id_bytes(id.as_bytes()))
                .collect();
            if topic_ids.is_empty() {
                sleep(PURGE_CHECK_INTERVAL).await;
                continue;
            }
            tracing::warn!(
                topics = topic_ids.len(),
                "disk space is low; purging the oldest deleted topics"
            );
            self.submit(Request::PurgeTopics(PurgeTopicsRequest {
                topic_ids,
                for_disk_space: true,
            }))
            .await;
            sleep(PURGE_PAUSE).await;
        }
    }

    async fn topics_to_purge(&self) -> BTreeSet<TopicId> {
        let (image, mut topics) = (self.partitions.image(), BTreeSet::new());
        if image.has_recovery_hold() || image.deleted_topics().next().is_none() {
            return topics;
        }
        for (directory, room) in self.at_least(Level::Low) {
            let mut sizes = BTreeMap::new();
            for status in self.partitions.statuses_in(directory).await.unwrap_or_default() {
                *sizes.entry(status.partition.topic).or_default() += status.size_bytes;
            }
            topics.extend(image.topics_to_purge(&sizes, room.thresholds.shortfall(room.available)));
        }
        topics
    }

    async fn report_usage(self, bucket_url: Option<String>) {
        let mut images = self.published.watch();
        loop {
            let occasion = self.occasion();
            let mut interval = if occasion.has_plan {
                USAGE_INTERVAL_WITH_PLAN
            } else {
                USAGE_INTERVAL
            };
            let mut factor = 1;
            if let Some(epoch) = occasion.registration {
                self.complete_registration(epoch, bucket_url.as_ref()).await;
                let usage = self.usage(epoch).await;
                factor = u32::try_from(1 + usage.replicas.len() / REPLICAS_PER_INTERVAL).unwrap_or(u32::MAX);
                interval = interval.saturating_mul(factor).min(USAGE_INTERVAL_MAX);
                self.submit(Request::ReportUsage(usage)).await;
            }
            let changed = async { images.wait_for(|_| self.occasion() != occasion).await.map(drop) };
            match timeout(interval, changed).await {
                Ok(Ok(())) => sleep(SETTLE_TIME.saturating_mul(factor)).await,
                Ok(Err(_)) => return,
                Err(_) => {}
            }
        }
    }

    /// Sends the paths and the bucket that the metadata level did not allow when the broker registered.
    async fn complete_registration(&self, epoch: BrokerEpoch, bucket_url: Option<&String>) {
        let image = self.published.image();
        let is_incomplete = image.broker(self.node).is_some_and(|own| {
            let lacks_paths = own.directories.len() > 1 && own.directory_states.is_empty();
            lacks_paths || (bucket_url.is_some() && own.bucket_url.is_none())
        });
        if is_incomplete && image.has_storage() {
            let request = ReportStorageRequest {
                broker: self.node.0,
                broker_epoch: epoch.0,
                directories: self.partitions.directories().iter().map(directory_path).collect(),
                bucket_url: bucket_url.cloned(),
            };
            self.submit(Request::ReportStorage(request)).await;
        }
    }

    fn occasion(&self) -> Occasion {
        let image = self.published.image();
        Occasion {
            registration: self.registration(&image),
            controller_term: image.applied_term(),
            has_plan: image.active_plan().is_some(),
        }
    }

    /// This broker's epoch, if the broker is registered and the metadata level allows reports.
    fn registration(&self, image: &Image) -> Option<BrokerEpoch> {
        let epoch = image.broker(self.node)?.epoch;
        (image.has_operations() && epoch == *self.epoch.borrow()).then_some(epoch)
    }

    async fn usage(&self, epoch: BrokerEpoch) -> ReportUsageRequest {
        let statuses = self.partitions.complete_statuses().await;
        let usage = |partition: TopicPartition, bytes| ReplicaUsage {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.partition.0,
            bytes,
        };
        let replicas = statuses.iter().map(|status| usage(status.partition, status.size_bytes));
        let (moves, directories) = (self.partitions.directory_moves(), self.partitions.directories());
        let several = directories.iter().filter(|_| directories.len() > 1);
        let several = several.filter_map(|directory| {
            let (id, room) = directory.id.zip(directory.room)?;
            Some(DirectoryUsage {
                directory_id: id_bytes(id.as_bytes()),
                capacity_bytes: room.capacity,
                free_bytes: room.available,
                low_bytes: room.thresholds.low,
                file_system: directory.file_system,
            })
        });
        let room = self.partitions.room();
        ReportUsageRequest {
            broker: self.node.0,
            broker_epoch: epoch.0,
            capacity_bytes: room.capacity,
            free_bytes: room.available,
            low_bytes: room.thresholds.low,
            replicas: replicas.collect(),
            directories: several.collect(),
            future_replicas: moves.iter().map(|one| usage(one.partition, one.copied_bytes)).collect(),
        }
    }

    pub async fn submit(&self, request: Request) {
        if let Err(error) = self.controllers.submit(request, TIMEOUT).await {
            tracing::debug!(%error, "a disk report did not reach the controller; retrying");
        }
    }
}

/// A change in any of these values triggers a usage report.
#[derive(Clone, Copy, PartialEq, Eq)]
struct Occasion {
    registration: Option<BrokerEpoch>,
    controller_term: u64,
    has_plan: bool,
}
