//! The metadata as a file, on request from a running node: `klamm quorum backup` stores it. Also the way in for
//! the backups of the whole cluster.

use klamm_broker::backup_port::BackupPort;
use klamm_controller::backup;
use klamm_metadata_records::Bytes;

use super::Node;

impl Node {
    /// The interface for backups to the bucket; `None` without the broker role or without a bucket.
    pub fn backup_port(&self) -> Option<BackupPort> {
        let backend = &self.broker.as_ref()?.backend;
        let (partitions, coordinators) = (backend.partitions.clone(), backend.coordinators.clone());
        BackupPort::new(
            partitions,
            coordinators,
            self.controllers.clone(),
            self.published.clone(),
        )
    }

    /// All metadata that this node knows; `None` before it knows any. May take a while: not for an async thread.
    pub fn backup(&self) -> Option<Bytes> {
        let image = self.published.image();
        // A backup without a cluster id could not be restored.
        image.cluster_id()?;
        Some(backup::of_image(&image))
    }
}
