//! A leader that no follower can reach hands its partition to an eligible replica.
//!
//! Both sides must agree. The replica reports that it works but gets no records, so a hung replica never takes over.
//! The leader confirms that no follower is catching up.

use klamm_metadata_records::metadata::{BrokerStep, Cause};
use klamm_types::{NodeId, Timestamp, TopicPartition};

use super::overlay::Overlay;
use crate::history::PartitionEntry;
use crate::image::{PartitionState, furthest_reported_log};

/// If the next leader is unreachable too, the partition returns to an earlier one only after this time.
const HAND_BACK_DELAY_MS: i64 = 5 * 60_000;

/// Rebalancing leaves an unreachable broker out for this time. Following a leader proves nothing about that broker,
/// because followers open the connections.
const REBALANCE_DELAY_MS: i64 = 60 * 60_000;

/// Chooses among the replicas that the leader has proposed.
pub(super) fn successor(
    overlay: &Overlay,
    key: TopicPartition,
    state: &PartitionState,
    proposed: &[NodeId],
) -> Option<NodeId> {
    let image = overlay.image();
    let history = image.partition_history(key.topic, key.partition);
    let outage = history.rsplit(|entry| entry.after.isr.len() > 1).next()?;
    let is_cut_off = |broker| {
        proposed.contains(&broker)
            && state.elr.contains(&broker)
            && image.may_replica_lead(state, broker)
            && !image.is_replica_full(state, broker)
    };
    let must_wait = |broker| handed_over_at(outage, broker).is_some_and(|at| overlay.is_within(at, HAND_BACK_DELAY_MS));
    let chosen = furthest_reported_log(state, |broker| is_cut_off(broker) && !must_wait(broker))?;
    // A restarted replica may be an old copy, and the leader vouches only for the longest log.
    let longest = furthest_reported_log(state, is_cut_off)?;
    let is_complete = !state.contenders.contains(&chosen) || state.reported_end(chosen) == state.reported_end(longest);
    is_complete.then_some(chosen)
}

/// Whether the broker's current process has recently handed this partition over.
pub(super) fn was_unreachable(overlay: &Overlay, key: TopicPartition, broker: NodeId) -> bool {
    let image = overlay.image();
    handed_over_at(&image.partition_history(key.topic, key.partition), broker).is_some_and(|at| {
        let has_restarted = image
            .broker_history()
            .any(|(id, entry)| id == broker && entry.step == BrokerStep::Registered && entry.reason.at > at);
        overlay.is_within(at, REBALANCE_DELAY_MS) && !has_restarted
    })
}

fn handed_over_at(history: &[PartitionEntry], broker: NodeId) -> Option<Timestamp> {
    let mut reasons = history.iter().map(|entry| &entry.reason);
    Some(
        reasons
            .rfind(|reason| reason.cause == Cause::LeaderUnreachable && reason.broker == Some(broker))?
            .at,
    )
}
