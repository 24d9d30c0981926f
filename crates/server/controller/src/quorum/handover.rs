//! Transfers the quorum's leadership before a shutdown, and after the leader's removal from the voters.

use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;

use super::voters::{is_alive, matched};
use crate::node::Running;
use crate::raft::Metrics;

/// How long a leader waits for another node to take over.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// A removed voter stays a learner, and openraft lets a learner go on leading.
pub fn is_demoted(running: &Running, metrics: &Metrics) -> bool {
    let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
    running.leadership().is_some()
        && memberships
            .iter()
            .all(|members| members.voter_ids().all(|id| id != running.raft_id))
}

/// Transfers the leadership to the live voter with the longest log.
pub async fn hand_over(running: &Running) {
    let metrics = running.raft.metrics().borrow_watched().clone();
    let voters = metrics
        .membership_config
        .voter_ids()
        .filter(|id| *id != running.raft_id);
    let alive = voters.filter(|id| is_alive(running, &metrics, *id));
    let Some(successor) = alive.max_by_key(|id| (matched(&metrics, *id), std::cmp::Reverse(*id))) else {
        return;
    };
    if running.raft.trigger().transfer_leader(successor).await.is_err() {
        return;
    }
    let mut now = running.raft.server_metrics();
    let moved = async {
        while now
            .borrow_watched()
            .current_leader
            .is_none_or(|leader| leader == running.raft_id)
        {
            if now.changed().await.is_err() {
                return;
            }
        }
    };
    if tokio::time::timeout(HANDOVER_TIMEOUT + running.allowance() * 2, moved)
        .await
        .is_err()
    {
        tracing::info!("no other controller took over in time");
    }
}
