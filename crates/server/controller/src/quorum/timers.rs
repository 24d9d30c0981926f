//! Sends the leader's heartbeats, and runs openraft's tick only while an election timeout can expire.
//!
//! openraft ticks 25 times per second to check its heartbeat and election timers. A leader needs neither timer, and a
//! follower cannot time out within `election_timeout_min` of its leader's last call. Resumed ticks keep their original
//! schedule, so pausing them does not delay an election.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;
use tokio::time::{Instant, sleep_until};

use crate::node::{Node, Running};

/// Runs until the node or Raft stops.
pub async fn run(node: Arc<Node>, running: Running) {
    tokio::select! {
        () = node.stopped() => {}
        () = drive(&node, &running) => {}
    }
}

async fn drive(node: &Node, running: &Running) {
    let mut metrics = running.raft.server_metrics();
    let mut contacts = node.leader_contact.subscribe();
    // openraft uses its heartbeat interval as the timeout of a heartbeat, which is too short on a busy link. It
    // therefore gets a longer interval (`Timing::heartbeat_timeout`), and this task triggers the heartbeats.
    let mut heartbeats = node.every(node.config.timing.heartbeat_interval);
    let mut is_ticking = true;
    loop {
        let leads = running.leadership().is_some();
        // A follower that has become the only voter elects itself at the next tick, without a timeout.
        let is_only_voter = metrics
            .borrow_watched()
            .membership_config
            .voter_ids()
            .eq([running.raft_id]);
        let paused_until = node.earliest_election().filter(|_| !is_only_voter);
        let needs_ticks = !leads && paused_until.is_none();
        if is_ticking != needs_ticks {
            is_ticking = needs_ticks;
            running.raft.runtime_config().tick(needs_ticks);
        }
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            _ = contacts.changed() => {}
            () = sleep_until(paused_until.unwrap_or_else(Instant::now)), if paused_until.is_some() => {}
            _ = heartbeats.tick(), if leads => if running.raft.trigger().heartbeat().await.is_err() { return },
        }
    }
}
