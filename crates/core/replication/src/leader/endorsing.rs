//! When a leader may commit the records of earlier epochs; see [`crate::endorsements`].
//!
//! A log that ends with committed records must outrank every log that lacks them. That holds for records of this epoch
//! and of the previous one, so an ordinary failover stores nothing. Older records are committed together with a newer
//! record, or once the whole ISR has stored an endorsement. New records never wait for an endorsement.

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{Moment, Offset};

use super::Leader;
use super::peer::Peer;
use crate::endorsements::{Endorsement, Endorsements};
use crate::log_state::LogState;
use crate::replica::Context;
use crate::view::PartitionView;

#[derive(Debug)]
pub(super) struct Endorsing {
    /// The endorsements that every follower stores.
    pub endorsements: Endorsements,
    /// Some inherited records are not known to be committed, and the rule above applies to them.
    is_open: bool,
    /// When the replicas that have not stored the endorsements count as lagging.
    pub due_at: Option<Moment>,
}

impl Endorsing {
    pub fn new(log: &LogState, view: &PartitionView) -> Endorsing {
        let (epoch, end) = (view.leader_epoch, log.accepted);
        let is_open = view.endorses && log.high_watermark < end.into() && !is_planted(Bug::CommitUnendorsed);
        let last_epoch = log.last_epoch();
        let is_needed = is_open && log.ranking_epoch(end).next() < epoch;
        let own = is_needed.then_some(Endorsement { epoch, last_epoch, end });
        Endorsing {
            endorsements: log.live_endorsements().chain(own).collect(),
            is_open,
            due_at: None,
        }
    }

    pub fn late_at(&self, peer: &Peer) -> Option<Moment> {
        self.due_at.filter(|_| peer.is_storing_endorsements())
    }

    pub fn own_late_at(&self, log: &LogState) -> Option<Moment> {
        self.due_at.filter(|_| log.is_storing_endorsements)
    }
}

impl Leader {
    /// Stores the leader's endorsements once the ISR can commit. Before that, this log may be an old copy, which must
    /// not outrank the logs of the ELR.
    pub(super) fn endorse(&mut self, ctx: &mut Context<'_>) {
        self.endorsing.is_open &= ctx.log.high_watermark < self.epoch_start.into();
        if !self.endorsing.is_open || self.view.isr.len() < self.view.min_insync_effective() {
            self.endorsing.due_at = None;
            return;
        }
        ctx.log.endorse(&self.endorsing.endorsements, ctx.effects);
        let mut acked = self.view.isr.iter().filter_map(|node| self.peers.get(node)?.acked);
        // While all disks are stalled, removing one replica would not help.
        if !ctx.log.is_storing_endorsements || acked.any(|acked| !acked.is_storing_endorsements) {
            let due_at = ctx.now.moment + self.view.settings.lag_time_max;
            self.endorsing.due_at.get_or_insert(due_at);
        }
    }

    /// Whether the high watermark may rise to `end`, which every counted replica has reached.
    pub(super) fn may_commit(&self, log: &LogState, end: Offset) -> bool {
        if !self.endorsing.is_open || log.epochs.last_record_epoch(end).next() >= self.epoch {
            return true;
        }
        let mut followers = self.counted().filter_map(|node| self.peers.get(&node));
        log.ranking_epoch(end).next() >= self.epoch
            && !log.is_storing_endorsements
            && !followers.any(Peer::is_storing_endorsements)
    }
}
