//! The metadata as a file, on request from a running node: `klamm quorum backup` stores it.

use klamm_controller::backup;
use klamm_metadata_records::Bytes;

use super::Node;

impl Node {
    /// All metadata that this node knows; `None` before it knows any. May take a while: not for an async thread.
    pub fn backup(&self) -> Option<Bytes> {
        let image = self.published.image();
        // A backup without a cluster id could not be restored.
        image.cluster_id()?;
        Some(backup::of_image(&image))
    }
}
