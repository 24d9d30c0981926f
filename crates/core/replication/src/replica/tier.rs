//! How a replica follows the partition's tier. The bucket wins: before it leads, a replica whose log is shorter than
//! the tier or contradicts it restarts at the tiered end.
//!
//! Only such a replica reads from the bucket, so restarts and clean elections work while the store is down.

use std::collections::BTreeMap;

use klamm_record::TxnResult;
use klamm_types::{EpochStart, LeaderEpoch, LocalStartOffset, LogStartOffset, Offset, ProducerId};

use super::{Replica, RoleState};
use crate::effect::{Alarm, Effect};
use crate::log_state::Truncation;
use crate::mirror::Access;
use crate::producers::ProducerTable;
use crate::tier::{Tier, TierState};
use crate::view::PartitionView;

/// A replica's dealings with the tier.
#[derive(Debug, Default)]
pub(super) struct TierWork {
    /// The leader epoch and the tiered end for which the state was last requested.
    asked: Option<(LeaderEpoch, Offset)>,
    /// Kept until the replica has a role.
    loaded: Option<Box<TierState>>,
    /// The first leader epoch after tiering was disabled.
    disabled_in: Option<LeaderEpoch>,
}

impl TierWork {
    pub fn forget_state(&mut self) {
        self.asked = None;
        self.loaded = None;
    }
}

impl Replica {
    /// The committed pointer, if the partition is tiered.
    pub fn tier(&self) -> Option<&Tier> {
        self.view.as_ref()?.tier.as_ref()
    }

    /// The first offset that this replica serves from its disk.
    pub fn local_start(&self) -> LocalStartOffset {
        self.log.local_start
    }

    /// All leader epochs from the log start on. A leader's own epoch is listed even before it has records.
    pub fn epochs(&self) -> &[EpochStart] {
        self.log.epochs.entries()
    }

    /// The offset below which the bucket holds the records of this log, so that the disk need not. `None` until the log
    /// is known to agree with the tier, and while the log could not [continue](Replica::continues_tier) it.
    pub fn uploaded_end(&self) -> Option<Offset> {
        self.agreed_tier_end().filter(|_| self.continues_tier())
    }

    /// Whether the log has every tombstone and marker after the tiered end. If not, the bucket may hold another replica's
    /// copy of a record that this log has deleted. The replica then keeps its whole log, and replaces the objects if it leads.
    pub fn continues_tier(&self) -> bool {
        let tier = self.tier().filter(|tier| !tier.is_stale);
        tier.is_some_and(|tier| self.log.recopy_offset <= tier.end)
    }

    fn agreed_tier_end(&self) -> Option<Offset> {
        let agrees = match &self.role {
            RoleState::Leader(_) => true,
            RoleState::Follower(follower) => follower.has_matched,
            RoleState::None | RoleState::Stopped => false,
        };
        self.tier().filter(|tier| agrees && !tier.is_stale).map(|tier| tier.end)
    }

    /// Called before `view` replaces the current view.
    pub(super) fn tier_changed(&mut self, view: &PartitionView) {
        if self.log.is_tiered() && view.tier.is_none() {
            self.tier_work.disabled_in = Some(view.leader_epoch);
        }
        if view.leader != Some(self.me) {
            self.tier_work.loaded = None;
        }
        self.log.set_tier(view.tier.as_ref());
    }

    pub(super) fn tier_state_loaded(&mut self, state: Box<TierState>) {
        match self.role {
            RoleState::Leader(_) => self.log.epochs.prepend(&state.epochs, self.log.log_start),
            RoleState::None if self.leader() == Some(self.me) => self.tier_work.loaded = Some(state),
            RoleState::None | RoleState::Follower(_) | RoleState::Stopped => {}
        }
    }

    /// Whether a pointer that a leader has inherited or adopted contradicts the leader's log.
    pub(super) fn is_overtaken_by_tier(&self) -> bool {
        self.tier().is_some_and(|tier| self.log.contradicts(tier))
    }

    /// Takes the next step towards a log that agrees with the tier. Once the replica may lead, returns the outcomes of
    /// the transactions whose markers the log has lost.
    pub(super) fn agree_with_tier(&mut self, effects: &mut Vec<Effect>) -> Option<BTreeMap<ProducerId, TxnResult>> {
        let Some(tier) = self.tier().filter(|tier| !tier.is_stale).cloned() else {
            return Some(BTreeMap::new());
        };
        // A mirror gets the markers from its source.
        let writes_markers = |view: &PartitionView| matches!(view.access, Access::Writable | Access::Sealing { .. });
        let lacks_markers = !tier.is_empty()
            && self.view.as_deref().is_some_and(writes_markers)
            && self.log.producers.open_below(tier.end).next().is_some();
        let contradicts = self.log.contradicts(&tier);
        if !contradicts && !lacks_markers {
            self.tier_work.loaded = None;
            return Some(BTreeMap::new());
        }
        if tier.is_empty() {
            self.log
                .want_restart(tier.end, tier.log_start, ProducerTable::new(tier.end));
            return None;
        }
        let Some(state) = self.tier_work.loaded.take().filter(|state| state.end == tier.end) else {
            self.load_tier_state(tier.end, effects);
            return None;
        };
        if contradicts {
            self.truncate_for_tier(&tier, &state, effects);
            self.tier_work.loaded = Some(state);
            return None;
        }
        let outcome = |producer| Some((producer, *state.outcomes.get(&producer)?));
        Some(self.log.producers.open_below(tier.end).filter_map(outcome).collect())
    }

    /// Records that contradict the tier are truncated first, so that they are set aside.
    fn truncate_for_tier(&mut self, tier: &Tier, state: &TierState, effects: &mut Vec<Effect>) {
        let start = state.start(tier);
        let own = self.log.local_start.into()..self.log.accepted.min(tier.end);
        let Some(to) = self.log.epochs.first_difference(&start.epochs, own) else {
            self.log.has_diverged = self.log.accepted > tier.end;
            return self.log.want_restart_at_tier(start);
        };
        let high_watermark = self.log.high_watermark;
        if to < high_watermark.into() {
            effects.push(Effect::Raise(Alarm::TruncatedBelowHighWatermark { to, high_watermark }));
        }
        self.log.has_diverged = true;
        self.log.want_truncation(Truncation::To(to));
    }

    fn load_tier_state(&mut self, end: Offset, effects: &mut Vec<Effect>) {
        let asked = Some((self.leader_epoch(), end));
        if std::mem::replace(&mut self.tier_work.asked, asked) != asked {
            effects.push(Effect::LoadTierState);
        }
    }

    /// Moves a leader's log start as the tier demands. Followers get the log start from their leader.
    pub(super) fn follow_tier(&mut self, effects: &mut Vec<Effect>) {
        let RoleState::Leader(leader) = &self.role else {
            return;
        };
        let to = match self.tier() {
            Some(tier) if tier.gives_way_to(self.log.local_start.into()) => LogStartOffset(self.log.local_start.0),
            Some(tier) => tier.log_start.min(self.log.written.into()),
            // Otherwise a later election would delete the records that only some replicas still have.
            None if self.tier_work.disabled_in == Some(leader.epoch) => {
                let committed = LogStartOffset(self.log.high_watermark.0);
                leader.highest_log_start_in_isr().min(committed)
            }
            None => return,
        };
        if to > self.log.log_start {
            self.log.log_start_advanced(to);
            effects.push(Effect::AdvanceLogStart { to });
        }
        if let Some(end) = self.agreed_tier_end().filter(|_| self.log.lacks_tiered_epochs()) {
            self.load_tier_state(end, effects);
        }
    }
}
