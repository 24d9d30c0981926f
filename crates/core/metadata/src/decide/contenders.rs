//! Keeps track of the replicas that must win a comparison of the logs, and of the doubts that an election leaves.
//! The comparison itself is in `image/comparison.rs`.

use klamm_metadata_records::metadata::Cause;
use klamm_types::TopicPartition;
use klamm_types::planted::{Bug, is_planted};

use super::leadership::{Draft, Outcome};
use super::overlay::{Overlay, Why};
use crate::image::{Doubt, Image, PartitionState};

/// The first bug is the missing comparison. A comparison would hide the other bugs.
const TRUSTING_BUGS: [Bug; 4] = [
    Bug::TrustOldSnapshot,
    Bug::TrustEmptyDirectory,
    Bug::TrustLostPageCache,
    Bug::TrustRecoveredIsr,
];

/// Whether the eligible replicas of a restarted broker become contenders.
pub(super) fn doubts_restarts(image: &Image) -> bool {
    image.has_log_reports() && image.election_wait_ms() > 0 && !TRUSTING_BUGS.into_iter().any(is_planted)
}

/// Elects the best contender without the logs that are still missing.
pub(crate) fn end_wait(overlay: &mut Overlay, key: TopicPartition) {
    let why = Why::new(Cause::UnverifiedElection, "klamm.election.wait.ms has passed");
    overlay.change(key, why, |draft| draft.reports_overdue = true);
}

/// An eligible contender stays one until it is in sync. A witness's confirmation lasts only as long as its report.
pub(super) fn settle_contenders(draft: &Draft, new: &mut PartitionState) {
    let mut contenders = std::mem::take(&mut new.contenders);
    contenders.retain(|&broker| new.is_complete(broker) || draft.reported.is_none_or(|report| report.0 != broker));
    contenders.extend(&draft.contenders);
    contenders.retain(|&broker| {
        let is_witness = new.leader.is_none() && new.reported_end(broker).is_some();
        !new.isr.contains(&broker) && (new.is_complete(broker) || is_witness)
    });
    contenders.sort();
    contenders.dedup();
    new.contenders = contenders;
}

/// Adds the doubt that a change raises, and drops a resolved one.
pub(super) fn settle_doubt(overlay: &Overlay, old: &PartitionState, outcome: &mut Outcome, why: Why<'_>) {
    let (state, since) = (&mut outcome.state, overlay.now());
    let cause = outcome.cause.unwrap_or(why.cause);
    let elected = state.leader.filter(|_| old.leader.is_none());
    let is_outvoted = |doubt: &Doubt| doubt.cause == Cause::OldCopy && elected.is_some_and(|id| id != doubt.broker);
    let open = state.open_doubt(since).filter(|doubt| !is_outvoted(doubt));
    let broker = match cause {
        Cause::LateObjection => why.broker,
        Cause::OldCopy => why.broker.filter(|&broker| state.is_complete(broker)),
        Cause::UnverifiedElection if open.is_none() => state.leader,
        _ => None,
    };
    let raised = broker.map(|broker| Doubt { cause, broker, since });
    state.doubt = raised.filter(|_| overlay.image().has_log_reports()).or(open);
    outcome.possible_loss |= cause == Cause::LateObjection;
}
