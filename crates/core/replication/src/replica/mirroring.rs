//! A mirror's requests to a replica. Only the leader serves them.

use klamm_types::ErrorCode;

use super::{Context, Replica, RoleState, context};
use crate::effect::Effect;
use crate::event::Now;
use crate::leader::refusal;
use crate::mirror::{MirrorPosition, MirrorWrite};

impl Replica {
    /// The position from which a mirror continues.
    ///
    /// # Errors
    /// NOT_LEADER_OR_FOLLOWER.
    pub fn mirror_position(&self) -> Result<MirrorPosition, ErrorCode> {
        match &self.role {
            RoleState::Leader(leader) => Ok(leader.mirror_position(&self.log)),
            _ => Err(ErrorCode::NotLeaderOrFollower),
        }
    }

    pub(super) fn mirror(&mut self, now: Now, write: MirrorWrite, effects: &mut Vec<Effect>) {
        let request = write.request;
        let accepted = match &mut self.role {
            RoleState::Leader(leader) => leader.on_mirror(&mut context!(self, now, effects), write),
            _ => Err(ErrorCode::NotLeaderOrFollower),
        };
        if let Err(code) = accepted {
            let result = Err(refusal(code, self.log.log_start));
            effects.push(Effect::CompleteProduce { request, result });
        }
    }
}
