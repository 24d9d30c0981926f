//! Recognises data directories that this node must not use: Apache Kafka's, and those of a larger cluster.

use std::fs;
use std::path::{Path, PathBuf};

use klamm_types::NodeId;

use crate::StartError;

/// Kafka writes these into a log directory, and Klamm never does.
const KAFKA_FILES: [&str; 3] = ["meta.properties", "bootstrap.checkpoint", "__cluster_metadata-0"];

/// A file that shows that Kafka has used the directory. Subdirectories count, because Kafka's images keep their log
/// directory inside the volume. Writes nothing.
pub(super) fn kafka_file(path: &Path) -> Option<PathBuf> {
    // A directory that cannot be listed is reported when it is opened.
    let entries = fs::read_dir(path).into_iter().flatten().flatten();
    let folders = std::iter::once(path.to_owned()).chain(entries.map(|entry| entry.path()));
    let mut files = folders.flat_map(|folder| KAFKA_FILES.map(|name| folder.join(name)));
    files.find(|file| file.exists())
}

/// Fails if the metadata in a data directory names any node but this one.
pub(crate) async fn check_standalone(data_dir: &Path, own: NodeId) -> Result<(), StartError> {
    let folder = data_dir.join("quorum");
    let nodes = tokio::task::spawn_blocking(move || klamm_controller::recover::stored_nodes(&folder)).await;
    let nodes = nodes.map_err(StartError::Thread)?.map_err(StartError::Metadata)?;
    let others: Vec<String> = nodes
        .iter()
        .filter(|node| **node != own)
        .map(NodeId::to_string)
        .collect();
    if others.is_empty() {
        return Ok(());
    }
    Err(StartError::LargerCluster {
        path: data_dir.to_owned(),
        others: others.join(", "),
    })
}
