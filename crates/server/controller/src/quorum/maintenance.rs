//! Periodic work of a member: finishes interrupted changes of members, replaces voters that lost their stores, writes
//! snapshots, asks to rejoin if this member was removed while it was away, and notices when Raft has stopped.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::NodeId;
use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep, timeout};

use super::bootstrap::{self, JoinError};
use super::handover::{hand_over, is_removed, is_unreachable, should_yield};
use super::voters::{self, Unfinished};
use crate::node::{Node, Running};
use crate::raft::{Metrics, RaftId};
use crate::system::now_millis;
use klamm_transport::is_due;

const INTERVAL: Duration = Duration::from_millis(250);
/// The interval on a follower that hears from its leader, unless Raft's state changes first.
const FOLLOWER_INTERVAL: Duration = Duration::from_secs(1);
/// A member that has not heard from a leader for this long asks whether it still belongs to the quorum.
const LEADERLESS_MAX: Duration = Duration::from_secs(3);
/// How long the replacement of a store may take. After that, it is finished like any interrupted change.
const REPLACE_TIMEOUT: Duration = Duration::from_secs(2);
/// A transfer of the leadership holds up the metadata, so a node that should yield does not keep trying.
const YIELD_INTERVAL: Duration = Duration::from_secs(10);

pub async fn run(node: Arc<Node>, running: Running) {
    let mut tick = node.every(INTERVAL);
    let mut snapshot = Snapshot {
        due: Instant::now() + node.config.timing.snapshot_interval,
    };
    let mut unfinished = Unfinished::default();
    let (mut led, mut told) = (Instant::now(), None);
    let mut yield_due = Instant::now();
    let mut state = running.raft.server_metrics();
    loop {
        let follows = running.leadership().is_none() && node.hears_leader(&running);
        tokio::select! {
            () = node.stopped() => return,
            _ = tick.tick(), if !follows => {}
            Ok(()) = state.changed(), if follows => {}
            () = sleep(FOLLOWER_INTERVAL), if follows => {}
        }
        let metrics = running.raft.metrics().borrow_watched().clone();
        if *node.stopping.borrow() {
            return;
        }
        if let Err(fatal) = &metrics.running_state {
            node.fail(format!("Raft stopped: {fatal}"));
            return;
        }
        snapshot.look_after(&node, &running, &metrics).await;
        if running.leadership().is_some() {
            record_caught_up(&node, &running, &metrics);
        }
        if unfinished.look_after(&running, &metrics).await {
            replace_lost_stores(&running, &metrics).await;
        }
        let image = node.feed.image();
        let may_yield = yield_due <= Instant::now();
        let is_cut_off = may_yield && is_unreachable(&running, &metrics);
        if is_cut_off {
            tracing::warn!(
                "most controllers cannot connect to this node's gRPC port; transferring the quorum's leadership"
            );
        }
        let yields = is_cut_off || (may_yield && should_yield(&running, &metrics, &image));
        if yields || is_removed(&running, &metrics) {
            yield_due = Instant::now() + YIELD_INTERVAL;
            hand_over(&running, &image).await;
        }
        if is_led(&running, &metrics).await {
            led = Instant::now();
        } else if led.elapsed() > LEADERLESS_MAX {
            led = Instant::now();
            come_back(&node, &running, &mut told).await;
        }
    }
}

/// Whether this member has heard from a leader recently. It is not enough that Raft names a leader: one that has
/// removed this member sends it nothing more, but Raft keeps naming it.
async fn is_led(running: &Running, metrics: &Metrics) -> bool {
    if running.leadership().is_some() {
        return true;
    }
    let lately = running
        .vote()
        .await
        .is_some_and(|(_, silence)| silence < LEADERLESS_MAX);
    metrics.current_leader.is_some() && lately
}

/// Writes a snapshot at intervals, to lose little if the quorum is lost.
struct Snapshot {
    due: Instant,
}

impl Snapshot {
    async fn look_after(&mut self, node: &Node, running: &Running, metrics: &Metrics) {
        if Instant::now() < self.due {
            return;
        }
        self.due = Instant::now() + node.config.timing.snapshot_interval;
        if metrics.last_applied > metrics.snapshot {
            // If it fails, Raft has stopped, which is handled elsewhere.
            drop(running.raft.trigger().snapshot().await);
        }
    }
}

/// Records when each member last had the whole log.
fn record_caught_up(node: &Node, running: &Running, metrics: &Metrics) {
    let mut caught_up = node.caught_up();
    caught_up.retain(|id, _| metrics.membership_config.get_node(id).is_some());
    let Some(replication) = &metrics.replication else {
        return;
    };
    for (id, matched) in replication {
        if matched.map(|id| id.index) >= metrics.last_log_index && voters::is_alive(running, metrics, *id) {
            caught_up.insert(*id, now_millis());
        }
    }
}

/// If a voter has lost its store, the learner with the same node's new store replaces it once it has caught up. Raft
/// commits this only while the remaining voters are a majority. Otherwise an operator has to act.
async fn replace_lost_stores(running: &Running, metrics: &Metrics) {
    let membership = &metrics.membership_config;
    let voting: BTreeSet<RaftId> = membership.voter_ids().collect();
    let voter_of = |node: NodeId| {
        voting
            .iter()
            .copied()
            .find(|id| membership.get_node(id).is_some_and(|member| member.node_id == node))
    };
    for (fresh, member) in membership.nodes().filter(|(id, _)| !voting.contains(id)) {
        let Some(lost) = voter_of(member.node_id) else { continue };
        if !voters::is_near(metrics, *fresh)
            || voters::is_alive(running, metrics, lost)
            || !voters::is_alive(running, metrics, *fresh)
        {
            continue;
        }
        match timeout(
            REPLACE_TIMEOUT + running.allowance() * 2,
            voters::replace(running, lost, *fresh),
        )
        .await
        {
            Ok(Ok(())) => tracing::info!(node = %member.node_id, lost, fresh, "replaced a voter that lost its store"),
            Ok(Err(error)) => tracing::info!(node = %member.node_id, %error, "cannot replace a lost voter yet"),
            Err(_) => tracing::info!(node = %member.node_id, "replacing a lost voter is taking a long time"),
        }
        return;
    }
}

/// A member that was removed while it was away hears from no leader. If it asks to join, it becomes a learner again.
async fn come_back(node: &Node, running: &Running, told: &mut Option<Instant>) {
    for (id, address) in &node.contacts {
        match bootstrap::ask_to_join(node, *id, address).await {
            Ok((raft_id, _)) if raft_id == running.raft_id => return,
            Ok((raft_id, _)) => tracing::warn!(raft_id, "the quorum knows this store by another Raft id"),
            // Another program has to be installed; waiting does not help.
            Err(JoinError::TooOld(reason)) => {
                if is_due(told) {
                    tracing::error!(reason, "the quorum refused to readmit this node");
                }
            }
            Err(error) => tracing::debug!(node = %id, %error, "could not rejoin the quorum yet"),
        }
    }
}
