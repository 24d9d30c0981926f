//! Checks that a controller is active, and names the voters that it does not hear from.

use std::time::Duration;

use klamm_client::admin::{Admin, ClusterBroker, QuorumDescription};
use klamm_types::{NodeId, counted};

use super::{Finding, Level};

/// A voter counts as down when the active controller has not heard from it for this long.
const SILENCE_MS_MAX: i64 = 5000;
/// A restarted node may serve clients before the active controller has reconnected to it.
const RECONNECT_TIME: Duration = Duration::from_secs(2);

pub(super) async fn check(admin: &Admin, brokers: &[ClusterBroker]) -> Vec<Finding> {
    let quorum = match admin.describe_quorum().await {
        Ok(quorum) => quorum,
        Err(error) => {
            let text = format!("cannot be described: {error}");
            return vec![Finding::wrong(Level::Warning, "quorum", text, "try again")];
        }
    };
    let Some(leader) = quorum.leader else {
        let advice = "metadata changes need a majority of controllers; clients can still produce and consume";
        return vec![Finding::wrong(Level::Bad, "quorum", "no active controller", advice)];
    };
    let text = format!("{}, led by node {leader}", counted(quorum.voters.len(), "voter"));
    let mut findings = vec![Finding::good("quorum", text)];
    let is_fenced = |node: NodeId| Some(brokers.iter().find(|broker| broker.id == node)?.fenced);
    let mut silent = silent_voters(&quorum);
    // A fenced broker has its own finding.
    silent.retain(|&node| is_fenced(node) != Some(true));
    if silent.iter().any(|&node| is_fenced(node) == Some(false)) {
        tokio::time::sleep(RECONNECT_TIME).await;
        if let Ok(later) = admin.describe_quorum().await {
            silent.retain(|node| silent_voters(&later).contains(node));
        }
    }
    findings.extend(silent.into_iter().map(|node| {
        Finding::wrong(
            Level::Warning,
            &format!("node {node}"),
            "the active controller does not hear from this voter",
            "check its process, its disk and the route to its gRPC port, and stop no other controller meanwhile",
        )
    }));
    findings
}

fn silent_voters(quorum: &QuorumDescription) -> Vec<NodeId> {
    // The time is negative unless the description is the leader's own.
    let of_leader = quorum.voters.iter().find(|voter| Some(voter.node) == quorum.leader);
    let now = of_leader.map_or(-1, |voter| voter.last_fetch.0);
    let voters = quorum.voters.iter();
    let silent = voters.filter(|voter| now.saturating_sub(voter.last_fetch.0) > SILENCE_MS_MAX);
    silent.map(|voter| voter.node).collect()
}
