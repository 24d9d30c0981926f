//! Checks the nodes' clock skew and clock jumps.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::admin::{Admin, ClusterBroker, NodeClock};

use super::{Finding, Level};
use crate::units;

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
    let has_jump = clocks.values().any(|clock| clock.jump_ms > 0);
    // A jump of the majority leaves the other clocks behind, through no fault of theirs.
    let is_left_behind = |clock: &NodeClock| has_jump && clock.jump_ms == 0 && clock.skew_ms.is_some_and(|ms| ms <= 0);
    let paused = || clocks.values().filter(|clock| clock.pauses_expiry);
    // If all clocks have jumped alike, their machine has probably been suspended.
    let level = if paused().any(is_left_behind) {
        Level::Bad
    } else {
        Level::Warning
    };
    let finding = |clock: &NodeClock| {
        if clock.jump_ms > 0 {
            jump(clock, level)
        } else {
            skew(clock)
        }
    };
    paused().filter(|clock| !is_left_behind(clock)).map(finding).collect()
}

fn jump(clock: &NodeClock, level: Level) -> Finding {
    let duration = |ms: i64| units::duration(Duration::from_millis(ms.unsigned_abs()));
    let text = format!(
        "jumped forward by {}, so expiry is delayed for another {}",
        duration(clock.jump_ms),
        duration(clock.delay_ms)
    );
    let advice = "if the date is wrong, correct it before the delay ends, or fresh data will be deleted for its age; \
                  after a suspension of the machine, just wait";
    Finding::wrong(level, &format!("clock of node {}", clock.node), text, advice.to_owned())
}

fn skew(clock: &NodeClock) -> Finding {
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
