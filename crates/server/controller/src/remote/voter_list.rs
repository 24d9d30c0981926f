//! Learns the voters from the metadata stream and stores them, so that a node still finds the quorum after all of its
//! configured controllers have been replaced.
//!
//! The file has one `ID@HOST:PORT` line per voter. It only tells a node where to connect, and never decides who votes.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::time::Duration;

use klamm_proto::controller::v1::metadata_update::Voter;
use klamm_types::NodeId;
use tokio::sync::watch;

use super::{ControllerClient, LEARNED_MAX};
use crate::system::{blocking, private_folder, replace_file};

const FILE: &str = "voters";
const FILE_BYTES_MAX: u64 = 64 * 1024;
const RETRY_PAUSE: Duration = Duration::from_secs(30);

/// The gRPC addresses of controllers.
pub type Addresses = BTreeMap<NodeId, String>;

impl ControllerClient {
    /// Loads the voters that an earlier run stored in `folder`, and keeps that list current for as long as this client
    /// follows the metadata. Must be called inside a runtime.
    pub fn store_voters_in(&self, folder: PathBuf) {
        let stored = read(&folder);
        for (node, address) in &stored {
            self.learn(*node, address);
        }
        tokio::spawn(keep_current(folder, stored, self.inner.voters.subscribe()));
    }

    /// The voters that the metadata stream has last named; none before the stream has begun.
    pub fn voters(&self) -> Addresses {
        self.inner.voters.borrow().clone()
    }

    /// Replaces the learned controllers. An empty list means that the sender does not know the voters.
    pub(super) fn heard_voters(&self, voters: Vec<Voter>) {
        let voters = voters.into_iter().take(LEARNED_MAX);
        let voters: Addresses = voters.map(|voter| (NodeId(voter.node_id), voter.address)).collect();
        if voters.is_empty() || *self.inner.voters.borrow() == voters {
            return;
        }
        self.inner.learned.lock().retain(|node, _| voters.contains_key(node));
        for (node, address) in &voters {
            self.learn(*node, address);
        }
        self.inner.voters.send_replace(voters);
    }
}

/// The stored voters. A damaged file is ignored, because the configured controllers usually suffice.
pub fn read(folder: &Path) -> Addresses {
    let path = folder.join(FILE);
    let text = File::open(&path).and_then(|file| io::read_to_string(file.take(FILE_BYTES_MAX)));
    let voters = text.and_then(|text| parse(&text).ok_or_else(|| io::Error::other("expected ID@HOST:PORT lines")));
    voters.unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            tracing::warn!(%error, path = %path.display(), "ignoring the stored voter list");
        }
        Addresses::new()
    })
}

fn parse(text: &str) -> Option<Addresses> {
    let voter = |line: &str| {
        let (node, address) = line.split_once('@')?;
        Some((NodeId(node.parse().ok()?), address.to_owned()))
    };
    text.lines().take(LEARNED_MAX).map(voter).collect()
}

fn write(folder: &Path, voters: &Addresses) -> io::Result<()> {
    let lines: Vec<_> = voters
        .iter()
        .map(|(node, address)| format!("{node}@{address}\n"))
        .collect();
    private_folder(folder)?;
    replace_file(&folder.join(FILE), lines.concat().as_bytes())
}

/// Ends when the client is dropped.
async fn keep_current(folder: PathBuf, mut stored: Addresses, mut reported: watch::Receiver<Addresses>) {
    while reported.changed().await.is_ok() {
        let (folder, voters) = (folder.clone(), reported.borrow_and_update().clone());
        if voters == stored {
            continue;
        }
        match blocking(move || write(&folder, &voters).map(|()| voters)).await {
            Ok(written) => stored = written,
            Err(error) => {
                tracing::warn!(%error, "could not store the voter list");
                tokio::time::sleep(RETRY_PAUSE).await;
                if reported.has_changed().is_ok() {
                    reported.mark_changed();
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_list_is_read_back_unless_it_is_damaged() {
        let folder = tempfile::tempdir().unwrap();
        let voters = Addresses::from([(NodeId(5), "e.example:9190".into()), (NodeId(6), "[::1]:9190".into())]);
        write(folder.path(), &voters).unwrap();
        assert_eq!(read(folder.path()), voters);
        for damaged in [&b"5@e.example:9190\nsix@f"[..], b"\xff\0"] {
            std::fs::write(folder.path().join(FILE), damaged).unwrap();
            assert_eq!(read(folder.path()), Addresses::new());
        }
    }
}
