//! Sends the leader's heartbeats.

use std::sync::Arc;

use openraft::async_runtime::watch::WatchReceiver;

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
    // openraft uses its heartbeat interval as the timeout of a heartbeat, which is too short on a busy link. It
    // therefore gets a longer interval (`Timing::heartbeat_timeout`), and this task triggers the heartbeats.
    let mut heartbeats = node.every(node.config.timing.heartbeat_interval);
    loop {
        let leads = running.leadership().is_some();
        tokio::select! {
            changed = metrics.changed() => if changed.is_err() { return },
            _ = heartbeats.tick(), if leads => if running.raft.trigger().heartbeat().await.is_err() { return },
        }
    }
}
