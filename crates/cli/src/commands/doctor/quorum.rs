//! Checks that a controller is active, and names the voters that it does not hear from.

use std::time::Duration;

use klamm_client::admin::{Admin, ClusterBroker};
use klamm_console::silent_voters;
use klamm_types::counted;

use super::{Finding, Level};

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
    let is_fenced = |node: i32| Some(brokers.iter().find(|broker| broker.id.0 == node)?.fenced);
    let mut silent = silent_voters(&quorum).unwrap_or_default();
    // A fenced broker has its own finding.
    silent.retain(|&node| is_fenced(node) != Some(true));
    if silent.iter().any(|&node| is_fenced(node) == Some(false)) {
        tokio::time::sleep(RECONNECT_TIME).await;
        if let Ok(later) = admin.describe_quorum().await {
            silent.retain(|node| silent_voters(&later).is_some_and(|still| still.contains(node)));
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
