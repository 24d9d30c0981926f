//! Detects the loss of a committed entry. A quorum can lose one if an undetected old copy of a store forms a majority.
//!
//! A node that still has the entry may also have the only copy of acknowledged records, and must stop before its broker
//! truncates them. Each starting controller therefore compares its last committed entry with the other controllers' logs.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use klamm_proto::quorum::v1 as wire;
use openraft::RaftLogReader;
use tokio::time::timeout;

use crate::node::Node;
use crate::raft::convert::log_id_from_wire;
use crate::raft::{Command, LogId, Payload};
use crate::store::codec;

/// How long the log must be idle before its committed index gets a sync of its own. Without this delay, the next entry of
/// a failover would queue behind that sync.
const IDLE_TIME: Duration = Duration::from_millis(100);

/// Identifies an entry. The log id is not enough, because a forgetful node can win the same term twice.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Fingerprint {
    pub id: LogId,
    /// Only an entry with metadata records has a checksum.
    pub checksum: Option<u32>,
}

impl Fingerprint {
    pub fn from_wire(id: Option<&wire::LogId>, checksum: Option<u32>) -> Option<Fingerprint> {
        let id = log_id_from_wire(id?);
        Some(Fingerprint { id, checksum })
    }
}

/// The last entry that this node knows to be committed, without its checksum.
pub fn last_committed_id(node: &Node) -> Option<Fingerprint> {
    let id = node.log()?.committed()?;
    Some(Fingerprint { id, checksum: None })
}

/// The last entry that this node knows to be committed.
pub async fn last_committed(node: &Node) -> io::Result<Option<Fingerprint>> {
    let Some(last) = last_committed_id(node) else {
        return Ok(None);
    };
    let stored = entry_at(node, last.id.index).await?;
    Ok(stored.filter(|entry| entry.id == last.id).or(Some(last)))
}

/// Whether this node's committed log rules out an entry that another node knows to be committed.
pub async fn has_forked(node: &Node, theirs: Option<Fingerprint>) -> io::Result<bool> {
    let Some((theirs, committed)) = theirs.zip(node.log().and_then(|log| log.committed())) else {
        return Ok(false);
    };
    let own = entry_at(node, theirs.id.index).await?;
    // Between the arrival of a snapshot and the purge, a log can have stale entries below its committed index.
    let last = entry_at(node, committed.index).await?;
    let is_current = last.is_some_and(|last| last.id == committed);
    Ok(contradicts(committed, own.filter(|_| is_current), theirs))
}

async fn entry_at(node: &Node, index: u64) -> io::Result<Option<Fingerprint>> {
    let Some(mut log) = node.log() else { return Ok(None) };
    let entries = log.try_get_log_entries(index..=index).await?;
    Ok(entries.first().map(|entry| Fingerprint {
        id: entry.log_id,
        checksum: match &entry.payload {
            Payload::Normal(Command::Records(records)) => Some(codec::checksum(records)),
            _ => None,
        },
    }))
}

/// `own` is this log's entry at the index of `theirs`, unless it is purged or missing. Leader ids never fall along a log.
fn contradicts(committed: LogId, own: Option<Fingerprint>, theirs: Fingerprint) -> bool {
    if theirs.id.index > committed.index {
        return theirs.id.leader_id < committed.leader_id;
    }
    own.is_some_and(|own| own.id != theirs.id || (theirs.checksum.is_some() && own.checksum != theirs.checksum))
}

/// Makes the committed index durable after the last of a series of entries. Each append does that for the earlier ones.
pub async fn sync_commits(node: Arc<Node>) {
    let mut applied = node.feed.watch();
    let syncing = async {
        while applied.changed().await.is_ok() {
            while let Ok(Ok(())) = timeout(IDLE_TIME, applied.changed()).await {}
            if let Some(log) = node.log() {
                // The store logs a failed write, and Raft stops at its next one.
                let _ = log.sync().await;
            }
        }
    };
    tokio::select! {
        () = node.stopped() => {}
        () = syncing => {}
    }
}

#[cfg(test)]
mod tests {
    use openraft::vote::RaftLeaderId;

    use super::*;
    use crate::raft::LeaderId;

    fn entry(term: u64, index: u64, checksum: Option<u32>) -> Fingerprint {
        let leader_id = LeaderId::new(term, 1);
        let id = LogId { leader_id, index };
        Fingerprint { id, checksum }
    }

    #[test]
    fn only_committed_entries_prove_a_fork() {
        let (committed, own) = (entry(3, 9, None).id, Some(entry(2, 5, Some(7))));
        for (case, own, theirs, expected) in [
            ("behind", own, entry(2, 5, Some(7)), false),
            ("no checksum", own, entry(2, 5, None), false),
            ("ahead", None, entry(3, 12, None), false),
            ("uncommitted", Some(entry(3, 10, None)), entry(4, 10, None), false),
            ("purged", None, entry(1, 2, None), false),
            ("another leader", own, entry(1, 5, Some(7)), true),
            ("the same term twice", own, entry(2, 5, Some(8)), true),
            ("a falling term", None, entry(2, 10, None), true),
        ] {
            assert_eq!(contradicts(committed, own, theirs), expected, "{case}");
        }
    }
}
