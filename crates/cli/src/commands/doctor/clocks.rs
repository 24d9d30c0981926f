//! Checks the nodes' clock skew.

use std::collections::BTreeMap;

use futures_util::future::join_all;
use klamm_client::admin::{Admin, ClusterBroker, NodeClock};

use super::{Finding, Level};

/// Clocks that agree have no finding. The check of the brokers reports a broker that does not answer.
pub(super) async fn check(admin: &Admin, brokers: &[ClusterBroker]) -> Vec<Finding> {
    let live = brokers.iter().filter(|broker| !broker.fenced);
    let answers = join_all(live.map(async |broker| (broker.id, admin.describe_clocks(broker.id).await))).await;
    let mut clocks = BTreeMap::new();
    for (broker, answer) in answers {
        for clock in answer.unwrap_or_default() {
            // A broker knows its own state best. Controllers are known only through the brokers.
            if clock.node == broker || clock.skew_ms.is_some() && !clocks.contains_key(&clock.node) {
                clocks.insert(clock.node, clock);
            }
        }
    }
    clocks
        .values()
        .filter(|clock| clock.pauses_expiry)
        .map(finding)
        .collect()
}

fn finding(clock: &NodeClock) -> Finding {
    const EFFECT: &str =
        "meanwhile the node neither compacts nor deletes anything for its age, so its disk may fill up";
    let subject = format!("clock of node {}", clock.node);
    match clock.skew_ms {
        Some(ms) => {
            let direction = if ms > 0 { "ahead of" } else { "behind" };
            let text = format!(
                "clock skew of {:.0} s, {direction} the majority",
                ms.unsigned_abs() as f64 / 1000.0
            );
            Finding::wrong(
                Level::Bad,
                &subject,
                text,
                format!("synchronize the clock with NTP; {EFFECT}"),
            )
        }
        None => {
            let advice = format!("synchronize the clocks, and start or unregister the other nodes; {EFFECT}");
            Finding::wrong(
                Level::Warning,
                &subject,
                "the clock skew is unknown, because no majority agrees on the time",
                advice,
            )
        }
    }
}
