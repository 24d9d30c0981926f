//! A follower refuses to truncate committed records, which the leader therefore lacks. The follower repeats its
//! objection until the metadata show another leader or overrule it.
//!
//! ```text
//!   an election with loss explains the truncation   the follower is overruled
//!   the follower is eligible                        it leads, because it has all that the leader has committed
//!   another replica is eligible                     the leader's log no longer counts
//!   the leader may have committed records           it is deposed; the follower wins if its log contains the leader's
//!   the follower has lost that comparison           it is overruled and sets its records aside
//! ```

use klamm_metadata_records::metadata::Cause;
use klamm_types::{LeaderEpoch, NodeId, TopicPartition};

use super::leadership::Draft;
use super::overlay::{Overlay, Why};
use crate::history::PartitionEntry;
use crate::image::{LogEnd, PartitionState};

/// The caller has checked that the objection belongs to the current leader epoch.
pub(super) fn hear(overlay: &mut Overlay, key: TopicPartition, follower: NodeId, end: LogEnd) {
    let image = overlay.image();
    let Some(state) = image.partition(key.topic, key.partition) else {
        return;
    };
    let is_follower = state.replicas.contains(&follower) && state.leader.is_some_and(|leader| leader != follower);
    let is_heard = image.has_objections() && image.may_replica_lead(state, follower);
    if is_follower && is_heard && state.follows_last_loss(end) {
        let (draft, cause) = judge(state, &image.partition_history(key.topic, key.partition), follower, end);
        overlay.write_draft(key, &draft, Why::new(cause, "").about(follower));
    }
}

fn judge(state: &PartitionState, history: &[PartitionEntry], follower: NodeId, end: LogEnd) -> (Draft, Cause) {
    let mut draft = Draft::new(state);
    if let Some(epoch) = unrecorded_loss(history).filter(|&epoch| end.ranking_epoch < epoch) {
        draft.loss_epoch = Some(epoch);
        return (draft, Cause::LogReported);
    }
    let mut out_of_sync = history
        .iter()
        .rev()
        .take_while(|entry| !entry.after.isr.contains(&follower));
    if state.isr.contains(&follower) {
        draft.disqualified.extend(state.leader.map(|leader| (leader, None)));
        draft.prefer = Some(follower);
    } else if state.elr.contains(&follower) {
        draft
            .disqualified
            .extend(state.isr.iter().map(|&member| (member, None)));
        draft.isr = vec![follower];
    } else if out_of_sync.any(|entry| entry.reason.cause == Cause::Objection && entry.reason.broker == Some(follower)) {
        draft.new_epoch = true;
        draft.loss_epoch = Some(state.leader_epoch.next());
        return (draft, Cause::LateObjection);
    } else if state
        .elr
        .iter()
        .any(|&member| !has_followed(history, member, end.ranking_epoch))
    {
        draft
            .disqualified
            .extend(state.isr.iter().map(|&member| (member, None)));
    } else {
        draft.contenders = [&state.isr[..], &state.elr].concat();
        draft.isr.clear();
        draft.reported = Some((follower, Some(end)));
    }
    (draft, Cause::Objection)
}

/// Whether a replica has joined the ISR after this leader epoch, so that its log may lack what the leader's log lacks.
fn has_followed(history: &[PartitionEntry], replica: NodeId, epoch: LeaderEpoch) -> bool {
    let mut later = history.iter().filter(|entry| entry.after.leader_epoch > epoch);
    later.any(|entry| entry.after.isr.contains(&replica) && !entry.before.isr.contains(&replica))
}

/// The epoch of the last election with loss. Below metadata level 11, only the history has recorded such elections.
fn unrecorded_loss(history: &[PartitionEntry]) -> Option<LeaderEpoch> {
    Some(history.iter().rfind(|entry| entry.possible_loss)?.after.leader_epoch)
}
