//! Checks that a controller is active, and names the dedicated controllers that it does not hear from.

use klamm_client::admin::{Admin, ClusterBroker};
use klamm_types::counted;

use super::{Finding, Level};

/// A voter counts as down when the active controller has not heard from it for this long.
const SILENCE_MS_MAX: i64 = 5000;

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
    // The time is negative unless the description is the leader's own.
    let of_leader = quorum.voters.iter().find(|voter| voter.node == leader);
    let now = of_leader.map_or(-1, |voter| voter.last_fetch.0);
    for voter in &quorum.voters {
        // A silent broker is fenced, and has its own finding.
        let is_broker = brokers.iter().any(|broker| broker.id == voter.node);
        if !is_broker && now.saturating_sub(voter.last_fetch.0) > SILENCE_MS_MAX {
            findings.push(Finding::wrong(
                Level::Warning,
                &format!("node {}", voter.node),
                "the active controller does not hear from this voter",
                "check its process, its disk and its network, and stop no other controller meanwhile",
            ));
        }
    }
    findings
}
