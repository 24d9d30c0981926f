//! The end of a move raises the leader epoch even if the leader stays. Producers must not notice that: a producer without
//! idempotence would send its unacknowledged batches again, and the log would hold them twice.

use klamm_types::{ErrorCode, LeaderEpoch};

use super::{Replica, RoleState};
use crate::effect::Effect;
use crate::event::Now;
use crate::view::PartitionView;

impl Replica {
    /// Followers may learn of the next epoch first. During a move, the leader waits for its own metadata to show who
    /// leads that epoch. This is as safe as a delayed message, since those followers acknowledge nothing meanwhile.
    pub(super) fn heard_from_follower(&mut self, leader_epoch: LeaderEpoch) {
        let is_next = matches!(&self.role, RoleState::Leader(leader) if leader.epoch.next() == leader_epoch);
        let is_moving =
            |view: &PartitionView| view.replicas.len() > view.replication_factor || view.is_changing_directory;
        if !(is_next && self.view.as_deref().is_some_and(is_moving)) {
            self.heard_of(leader_epoch);
        }
    }

    /// Whether `view` ends a move and gives this broker the very next epoch, so that no other broker has led in between.
    pub(super) fn is_renewed_by(&self, view: &PartitionView) -> bool {
        self.view.as_ref().is_some_and(|known| {
            let ends_move = view.replicas != known.replicas
                || view.replication_factor != known.replication_factor
                || (known.is_changing_directory && !view.is_changing_directory);
            ends_move && view.leader == Some(self.me) && view.leader_epoch == known.leader_epoch.next()
        })
    }

    /// Starts the next epoch with the requests that wait in this one. Both happen in one step, so the log cannot be
    /// truncated in between.
    pub(super) fn renew_leadership(&mut self, now: Now, effects: &mut Vec<Effect>) {
        let RoleState::Leader(leader) = &mut self.role else {
            return;
        };
        let mut waiting = std::mem::take(&mut leader.waiting);
        self.end_stale_role(now, effects);
        self.begin_role(now, effects);
        match &mut self.role {
            RoleState::Leader(leader) => leader.waiting = waiting,
            _ => waiting.fail_all(ErrorCode::NotLeaderOrFollower, effects),
        }
    }
}
