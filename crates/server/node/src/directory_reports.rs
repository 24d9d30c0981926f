//! Tells the active controller about a broker's several data directories: their failures, and the moves between them.

use std::time::Duration;

use klamm_broker::partitions::DirectoryStatus;
use klamm_metadata::Image;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{CommitDirectoriesRequest, DirectoryMove, ReportDamageRequest};
use klamm_types::DirectoryId;
use tokio::time::{Instant, timeout};

use crate::disk_reports::{DiskReports, RETRY_INTERVAL};

impl DiskReports {
    /// Reports failed directories until the metadata show them. Returns the reason when the node must exit.
    pub async fn report_failures(mut self, report_timeout: Duration) -> Option<String> {
        let (mut level, mut images) = (self.partitions.disk_level(), self.published.watch());
        let mut failed_at = None;
        loop {
            level.borrow_and_update();
            let (directories, image) = (self.partitions.directories(), self.partitions.image());
            if let Some(DirectoryStatus {
                path,
                failure: Some(reason),
                ..
            }) = directories.first()
            {
                let path = path.display();
                return Some(format!(
                    "the data directory {path}, which holds the metadata, has failed: {reason}"
                ));
            }
            let epoch = *self.epoch.borrow();
            let registration = image.broker(self.node).filter(|broker| broker.epoch == epoch);
            let is_trusted = |id: &DirectoryId| registration.is_some_and(|broker| broker.directories.contains(id));
            let failed = directories.iter().filter(|directory| directory.failure.is_some());
            let unreported: Vec<_> = failed.filter_map(|directory| directory.id).filter(is_trusted).collect();
            if unreported.is_empty() {
                failed_at = None;
                self.next_change(&mut level, &mut images).await?;
                continue;
            }
            // The exit moves the leaders, since the controller notices it without any report.
            if failed_at.get_or_insert_with(Instant::now).elapsed() > report_timeout
                && self.leads_in(&image, &unreported)
            {
                let ms = report_timeout.as_millis();
                return Some(format!(
                    "a data directory has failed, and no controller has recorded that within {ms} ms"
                ));
            }
            let request = ReportDamageRequest {
                broker: self.node.0,
                broker_epoch: epoch.0,
                replicas: Vec::new(),
                logs: Vec::new(),
                failed_directories: unreported.iter().map(|id| id_bytes(id.as_bytes())).collect(),
            };
            self.submit(Request::ReportDamage(request)).await;
            let _ = timeout(RETRY_INTERVAL, level.changed()).await;
        }
    }

    fn leads_in(&self, image: &Image, directories: &[DirectoryId]) -> bool {
        let mut led = image
            .partitions()
            .filter(|(_, _, state)| state.leader == Some(self.node));
        led.any(|(_, _, state)| {
            state
                .directory_of(self.node)
                .is_some_and(|id| directories.contains(&id))
        })
    }

    /// The moves learn the outcome from the metadata, so the replies do not matter.
    pub async fn commit_moves(self) {
        loop {
            let commits = self.partitions.directory_commits().await;
            let moves = commits.into_iter().map(|(partition, target)| DirectoryMove {
                topic_id: id_bytes(partition.topic.as_bytes()),
                partition: partition.partition.0,
                directory: id_bytes(target.directory.as_bytes()),
                id: target.id,
            });
            let request = CommitDirectoriesRequest {
                broker: self.node.0,
                broker_epoch: self.epoch.borrow().0,
                moves: moves.collect(),
            };
            self.submit(Request::CommitDirectories(request)).await;
        }
    }
}
