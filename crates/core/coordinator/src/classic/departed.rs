//! Members that leave while a group rebalances, and the next coordinator.
//!
//! The log gets a record of a group only when a generation has its assignments. A coordinator that takes over before that
//! would find those who have left meanwhile, and everybody would wait for them until their sessions end. Therefore the last
//! record is written again, with no session time for them: whoever loads it, Kafka too, removes them at once.

use std::sync::Arc;

use super::classic;
use super::group::{Group, Member};
use crate::draft::Draft;
use crate::record::{ClassicGroup, ClassicMember, Record};

/// The session timeout of a member that has left. No group accepts it in a JoinGroup.
const NO_SESSION_MS: i32 = 0;
/// The record contains all members and is written for each that leaves. Beyond this size, that would be too much to write
/// when all leave at once.
const MEMBERS_MAX: usize = 100;
/// The same in bytes: a tick writes the records of many groups in one decision, whose size is limited.
const BYTES_MAX: usize = 128 << 10;

/// To be called after members were removed.
pub(super) fn record_departed(draft: &mut Draft<'_>) {
    if let Some(value) = classic(draft).and_then(departed) {
        let group = draft.name().to_owned();
        let value = Some(value);
        draft.record(Record::ClassicGroup { group, value });
    }
}

/// The last record, if it has to say that members have left.
fn departed(group: &Group) -> Option<ClassicGroup> {
    let is_new = |member: &ClassicMember| !has_left(member) && !group.members.contains_key(&member.member);
    let recorded = group.recorded.as_ref()?;
    if !recorded.members.iter().any(is_new) {
        return None;
    }
    let mut value = ClassicGroup::clone(recorded);
    for member in value.members.iter_mut().filter(|member| is_new(member)) {
        member.session_timeout_ms = NO_SESSION_MS;
    }
    Some(value)
}

fn has_left(member: &ClassicMember) -> bool {
    member.session_timeout_ms == NO_SESSION_MS
}

/// Whether the record may be written again for each member that leaves.
fn is_small(group: &ClassicGroup) -> bool {
    let bytes = |member: &ClassicMember| {
        let instance = member.instance.as_ref().map_or(0, String::len);
        member.member.len() + instance + member.client.id.len() + member.subscription.len() + member.assignment.len()
    };
    group.members.len() <= MEMBERS_MAX && group.members.iter().map(bytes).sum::<usize>() <= BYTES_MAX
}

impl Member {
    /// Whether the log says that this member has left. Only a coordinator that has just loaded the group has such members.
    pub(super) fn has_left(&self) -> bool {
        self.session_timeout_ms == NO_SESSION_MS
    }
}

impl Group {
    /// Whether this record only says that members have left which this group no longer has. While a coordinator loads a
    /// group, it still has them.
    pub(super) fn is_ahead_of(&self, value: &ClassicGroup) -> bool {
        let recorded = self.recorded.as_ref().map(|recorded| recorded.generation);
        let mut departed = value.members.iter().filter(|member| has_left(member));
        recorded == Some(value.generation) && departed.any(|member| !self.members.contains_key(&member.member))
    }

    pub(super) fn remember(&mut self, value: &ClassicGroup) {
        self.recorded = is_small(value).then(|| Arc::new(value.clone()));
    }
}
