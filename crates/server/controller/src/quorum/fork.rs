//! Detects a quorum that has lost a committed entry, as it can after an undetected old copy has formed a majority.
//!
//! A node that still has the entry may also have the only copy of acknowledged records. That node must stop before its
//! broker truncates those records, so it asks the other controllers about its last committed entry when it starts.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use openraft::RaftLogReader;
use tokio::time::timeout;

use crate::node::Node;
use crate::raft::LogId;
use crate::store::LogStore;

/// How long the log must be idle before its committed index gets a sync of its own. A failover does not wait for that sync.
const IDLE_TIME: Duration = Duration::from_millis(100);

/// Whether this node's committed log rules out an entry that another node knows to be committed.
pub async fn has_forked(node: &Node, theirs: LogId) -> io::Result<bool> {
    let Some(mut log) = node.log() else { return Ok(false) };
    let Some(committed) = log.committed() else {
        return Ok(false);
    };
    let own = id_at(&mut log, theirs.index).await?;
    // Between the arrival of a snapshot and the purge, a log can have stale entries below its committed index.
    let is_current = id_at(&mut log, committed.index).await? == Some(committed);
    Ok(contradicts(committed, own.filter(|_| is_current), theirs))
}

async fn id_at(log: &mut LogStore, index: u64) -> io::Result<Option<LogId>> {
    let entries = log.try_get_log_entries(index..=index).await?;
    Ok(entries.first().map(|entry| entry.log_id))
}

/// `own` is this log's entry at the index of `theirs`, unless that entry is purged or missing. Leader ids never fall along a log.
fn contradicts(committed: LogId, own: Option<LogId>, theirs: LogId) -> bool {
    if theirs.index > committed.index {
        theirs.leader_id < committed.leader_id
    } else {
        own.is_some_and(|own| own != theirs)
    }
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

    fn entry(term: u64, index: u64) -> LogId {
        LogId {
            leader_id: LeaderId::new(term, 1),
            index,
        }
    }

    #[test]
    fn only_committed_entries_prove_a_fork() {
        let committed = entry(3, 9);
        for (case, own, theirs, expected) in [
            ("the caller is behind", Some(entry(2, 5)), entry(2, 5), false),
            ("the caller is ahead", None, entry(3, 12), false),
            ("an uncommitted entry differs", Some(entry(3, 10)), entry(4, 10), false),
            ("the entry is purged", None, entry(1, 2), false),
            ("a committed entry differs", Some(entry(3, 8)), entry(2, 8), true),
            ("a later leader has committed less", None, entry(2, 10), true),
        ] {
            assert_eq!(contradicts(committed, own, theirs), expected, "{case}");
        }
    }
}
