//! A replica's part in the expiry of tombstones and transaction markers. `leader/recopy.rs` describes the rules.

use std::time::Duration;

use klamm_types::{Moment, Offset};

use super::{Replica, RoleState};
use crate::effect::Effect;
use crate::event::Now;

impl Replica {
    /// Below this offset, the log may lack expired tombstones and transaction markers.
    pub fn recopy_offset(&self) -> Offset {
        self.log.recopy_offset
    }

    /// The offset from which compaction should keep expired tombstones and markers, because a follower is copying the
    /// log. `retention` is the topic's `delete.retention.ms`.
    pub fn tombstones_needed_from(&self, now: Moment, retention: Duration) -> Option<Offset> {
        match &self.role {
            RoleState::Leader(leader) => leader.tombstones_needed_from(now, retention),
            RoleState::Follower(_) | RoleState::None | RoleState::Stopped => None,
        }
    }

    pub(super) fn recopy_offset_stored(&mut self, offset: Offset) {
        // A leader only lowers the offset, and must use the lower one even if the disk has refused it.
        if !matches!(self.role, RoleState::Leader(_)) {
            self.log.recopy_offset = offset;
        }
    }

    pub(super) fn tombstones_expired(&mut self, now: Now, below: Offset, effects: &mut Vec<Effect>) {
        self.log.recopy_offset = self.log.recopy_offset.max(below);
        self.leading(now, effects, |leader, ctx| leader.tombstones_expired(ctx, below));
    }
}
