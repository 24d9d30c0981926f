//! Transfers the quorum's leadership before a shutdown, after the leader's removal from the voters, and away from a node
//! that is unreachable or whose broker is demoted.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_metadata::Image;
use openraft::async_runtime::watch::WatchReceiver;

use super::voters::{is_alive, matched};
use crate::node::Running;
use crate::raft::{Metrics, RaftId};

/// How long a leader waits for another node to take over.
const HANDOVER_TIMEOUT: Duration = Duration::from_millis(500);

/// A removed voter stays a learner, and openraft lets a learner go on leading.
pub fn is_removed(running: &Running, metrics: &Metrics) -> bool {
    let memberships = [&metrics.membership_config, &metrics.committed_membership_config];
    running.leadership().is_some()
        && memberships
            .iter()
            .all(|members| members.voter_ids().all(|id| id != running.raft_id))
}

/// Whether this node leads the quorum although its broker is demoted, and a sound voter could take over.
pub fn should_yield(running: &Running, metrics: &Metrics, image: &Image) -> bool {
    let is_demoted = |id| is_demoted(running, image, id);
    running.leadership().is_some()
        && is_demoted(running.raft_id)
        && successor(running, metrics, image).is_some_and(|id| !is_demoted(id))
}

/// Whether a majority of the voters hears this leader, but cannot connect to it. Raft needs only the leader's outbound
/// connections. Brokers need inbound ones, so such a leader would fence them all.
pub fn is_unreachable(running: &Running, metrics: &Metrics) -> bool {
    let mut witnesses = running.peers.cut_off.lock().clone();
    witnesses.retain(|&id| is_alive(running, metrics, id));
    running.leadership().is_some() && is_majority(&witnesses, &metrics.membership_config.voter_ids().collect())
}

/// Learners do not count. Neither does a minority of voters, whose own network is the likelier fault.
fn is_majority(witnesses: &BTreeSet<RaftId>, voters: &BTreeSet<RaftId>) -> bool {
    witnesses.intersection(voters).count() * 2 > voters.len()
}

fn is_demoted(running: &Running, image: &Image, id: RaftId) -> bool {
    running.node_of(id).is_some_and(|node| image.is_demoted(node))
}

/// The live voter with the longest log. A demoted broker's node comes last.
fn successor(running: &Running, metrics: &Metrics, image: &Image) -> Option<RaftId> {
    let voters = metrics.membership_config.voter_ids();
    let alive = voters.filter(|&id| id != running.raft_id && is_alive(running, metrics, id));
    alive.max_by_key(|&id| {
        (
            !is_demoted(running, image, id),
            matched(metrics, id),
            std::cmp::Reverse(id),
        )
    })
}

pub async fn hand_over(running: &Running, image: &Image) {
    let metrics = running.raft.metrics().borrow_watched().clone();
    let Some(successor) = successor(running, &metrics, image) else {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_majority_of_voters_deposes_the_leader() {
        for (case, witnesses, voters, expected) in [
            ("nobody", vec![], 1..=3, false),
            ("one of three", vec![2], 1..=3, false),
            ("two of three", vec![2, 3], 1..=3, true),
            ("a voter and two learners", vec![2, 4, 5], 1..=3, false),
            ("half", vec![2, 3], 1..=4, false),
            ("three of five", vec![2, 3, 5], 1..=5, true),
        ] {
            let witnesses = witnesses.into_iter().collect();
            assert_eq!(is_majority(&witnesses, &voters.collect()), expected, "{case}");
        }
    }
}
