//! Sends the leader's heartbeats, and starts an election when the leader is silent.
//!
//! openraft's own election timeout is fixed at its start. The timeout here follows the round trip and the sync time, because
//! a candidate that gives up before the votes arrive is never elected.
//!
//! openraft's leader lease cannot change at run time. If the round trip exceeds a quarter of
//! `controller_quorum_fetch_timeout_ms`, metadata changes therefore need retries.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::sleep;

use crate::config::Timing;
use crate::node::{Node, Running};
use crate::system::random_number;

/// How often the connections to the members are marked as needed.
const TRACK_INTERVAL: Duration = Duration::from_secs(10);
/// Each election without a winner lengthens the next timeout, up to this many times.
const BACKOFFS_MAX: u64 = 4;

/// Runs until the node or Raft stops.
pub async fn run(node: Arc<Node>, running: Running) {
    tokio::select! {
        () = node.stopped() => {}
        () = send_heartbeats(&node, &running) => {}
        () = follow_members(&node, &running) => {}
        _ = start_elections(&node, &running) => {}
    }
}

async fn send_heartbeats(node: &Node, running: &Running) {
    let mut metrics = running.raft.server_metrics();
    let mut heartbeats = node.every(node.config.timing.heartbeat_interval);
    loop {
        let leads = running.leadership().is_some();
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            _ = heartbeats.tick(), if leads => if running.raft.trigger().heartbeat().await.is_err() { return },
        }
    }
}

/// Keeps a connection to every other member, and lets the only voter elect itself without a timeout.
async fn follow_members(node: &Node, running: &Running) {
    let mut metrics = running.raft.server_metrics();
    let mut ticks = node.every(TRACK_INTERVAL);
    loop {
        let members = metrics.borrow_watched().membership_config.clone();
        running
            .raft
            .runtime_config()
            .elect(members.voter_ids().eq([running.raft_id]));
        for (_, member) in members.nodes().filter(|(id, _)| **id != running.raft_id) {
            running
                .peers
                .dialer
                .track(member.node_id, running.peers.address(member));
        }
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            _ = ticks.tick() => {}
        }
    }
}

/// Returns when Raft stops.
async fn start_elections(node: &Node, running: &Running) -> Option<()> {
    let timing = node.config.timing;
    let mut metrics = running.raft.server_metrics();
    let mut led_term = running.vote().await?.0.leader_id.term;
    let mut chance = draw();
    loop {
        let (vote, silence) = running.vote().await?;
        if vote.committed {
            led_term = vote.leader_id.term;
        }
        if running.leadership().is_some() {
            metrics.changed().await.ok()?;
            continue;
        }
        let timeout = if vote.committed && node.leader_contact.borrow().is_some() {
            // The other followers refuse to vote until the leader's lease has expired.
            let allowance = running.round_trip() * 3 + running.peers.sync_time.get();
            timing.election_timeout_max + election_timeout(timing, allowance, chance)
        } else {
            // The backoff covers what this node cannot measure, such as a slower disk on another voter.
            let failed = vote.leader_id.term.saturating_sub(led_term).saturating_sub(1);
            let backoff = timing.election_timeout_min * failed.min(BACKOFFS_MAX) as u32;
            election_timeout(timing, running.allowance() + backoff, chance)
        };
        if silence < timeout {
            tokio::select! {
                changed = metrics.changed() => changed.ok()?,
                () = sleep(timeout - silence) => {}
            }
            continue;
        }
        // Raft ignores this on a member that cannot vote.
        running.raft.trigger().elect(true).await.ok()?;
        chance = draw();
        // A refused pre-vote leaves the vote unchanged.
        sleep(election_timeout(timing, running.round_trip(), chance)).await;
    }
}

/// `chance` is between 0 and 1. The spread grows with the allowance, so that distant voters rarely campaign at once.
fn election_timeout(timing: Timing, allowance: Duration, chance: f64) -> Duration {
    let spread = timing.election_timeout_max - timing.election_timeout_min + allowance / 2;
    timing.election_timeout_min + allowance + spread.mul_f64(chance)
}

fn draw() -> f64 {
    f64::from(random_number::<u16>()) / f64::from(u16::MAX)
}
