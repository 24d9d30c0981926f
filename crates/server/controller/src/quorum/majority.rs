//! The check before every change of voters: both the old and the new voters must have a live majority.
//!
//! Raft uses a new configuration as soon as it is appended, so a change without both majorities stops the quorum and
//! cannot be undone. Earlier heartbeats are no evidence, because a voter may have died a moment ago. The check cannot
//! protect against a voter that dies after it has responded.

use std::collections::BTreeSet;
use std::time::Duration;

use openraft::Instant as _;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::type_config::alias::InstantOf;
use tokio::time::{Instant, timeout_at};

use super::voters::{VotersError, matched};
use crate::node::Running;
use crate::raft::{Metrics, RaftId, Types};

/// How long the members have to respond and to catch up.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// Waits until enough members have acknowledged a new heartbeat and the leader's current log.
pub async fn confirm(running: &Running, old: &BTreeSet<RaftId>, new: &BTreeSet<RaftId>) -> Result<(), VotersError> {
    #[cfg(test)]
    if crate::test_simulation::is_planted(crate::test_simulation::Planted::ChangeWithoutMajority) {
        return Ok(());
    }
    let leadership = running.leadership().ok_or(VotersError::NotLeader)?;
    let (asked_at, deadline) = (
        InstantOf::<Types>::now(),
        Instant::now() + RESPONSE_TIMEOUT + running.allowance(),
    );
    let mut changes = running.raft.metrics();
    let last_index = changes.borrow_watched().last_log_index;
    running
        .raft
        .trigger()
        .heartbeat()
        .await
        .map_err(|_| VotersError::NotLeader)?;
    loop {
        if running.leadership() != Some(leadership) {
            return Err(VotersError::NotLeader);
        }
        let metrics = changes.borrow_watched().clone();
        let has_log = |id| matched(&metrics, id).map(|entry| entry.index) >= last_index;
        let is_live = |id| id == running.raft_id || (has_responded(&metrics, id, asked_at) && has_log(id));
        let silent: BTreeSet<RaftId> = old.union(new).copied().filter(|&id| !is_live(id)).collect();
        let Some(reason) = obstacle(old, new, &silent) else {
            return Ok(());
        };
        let Ok(changed) = timeout_at(deadline, changes.changed()).await else {
            let nodes = silent.iter().filter_map(|&id| running.node_of(id));
            let silent = nodes.map(|node| format!("node {node}")).collect();
            return Err(VotersError::Unsafe { reason, silent });
        };
        changed.map_err(|_| VotersError::NotLeader)?;
    }
}

/// openraft records when an acknowledged message was sent, so a late response to an older message does not count.
fn has_responded(metrics: &Metrics, id: RaftId, since: InstantOf<Types>) -> bool {
    let sent_at = metrics.heartbeat.as_ref().and_then(|times| times.get(&id)?.as_deref());
    sent_at.is_some_and(|sent_at| *sent_at >= since)
}

fn obstacle(old: &BTreeSet<RaftId>, new: &BTreeSet<RaftId>, silent: &BTreeSet<RaftId>) -> Option<&'static str> {
    let has_majority = |voters: &BTreeSet<RaftId>| voters.difference(silent).count() * 2 > voters.len();
    if !has_majority(old) {
        Some("the quorum has no live majority")
    } else if new.difference(old).any(|id| silent.contains(id)) {
        Some("the new voter is not following the quorum")
    } else if !has_majority(new) {
        Some("the remaining voters would have no live majority")
    } else {
        None
    }
}
