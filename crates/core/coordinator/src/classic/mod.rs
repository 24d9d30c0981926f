//! The classic protocol: members join, the leader among them assigns partitions, and the coordinator distributes them.
//!
//! * [`group`]: the state of a group and its members; [`change`]: how it changes; `validate`: what always holds;
//! * `join`, `sync`, `presence`: the calls and deadlines; `rebalance`: what these share;
//! * `departed`: tells the next coordinator who has left during a rebalance.
//!
//! This file decides which handler gets a call. It first checks what does not depend on the group, in Kafka's order.

pub mod change;
mod departed;
pub mod group;
mod join;
mod presence;
mod rebalance;
mod size;
mod sync;
#[cfg(test)]
mod tests;
mod validate;

use klamm_types::ErrorCode;

use crate::call::{CallId, Heartbeat, Join, Leave, Sync, SyncProtocol};
use crate::consumer;
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::reply::{Left, Reply};

pub use change::{Transient, apply_record, apply_transient};
pub use group::{CONSUMER_PROTOCOL_TYPE, Group, Member, State};
pub(crate) use join::offered;
pub use presence::{seen_in_commit, tick};
pub use rebalance::{answer_all, rebalance};
pub(crate) use rebalance::{join_error, sync_error};
pub(crate) use size::touched;

/// JoinGroup.
pub fn join(draft: &mut Draft<'_>, id: CallId, call: &Join) {
    let settings = draft.settings;
    let timeouts = settings.session_timeout_min..=settings.session_timeout_max;
    if call.group.is_empty() {
        draft.reply(id, join_error(ErrorCode::InvalidGroupId, &call.member));
    } else if call.session_timeout_ms < 0 || !timeouts.contains(&call.session_timeout()) {
        draft.reply(id, join_error(ErrorCode::InvalidSessionTimeout, &call.member));
    } else {
        match draft.group() {
            Some(AnyGroup::Consumer(group)) if !group.is_empty() => consumer::classic_join(draft, id, call),
            // The group has no members: it becomes a classic group and keeps its offsets.
            Some(AnyGroup::Consumer(_)) if call.member.is_empty() => {
                consumer::remove_empty(draft);
                join::join(draft, id, call);
            }
            Some(AnyGroup::Streams(group)) if group.is_empty() => {
                if call.member.is_empty() {
                    for tombstone in group.tombstones(&call.group) {
                        draft.record(tombstone);
                    }
                }
                join::join(draft, id, call);
            }
            Some(AnyGroup::Classic(_) | AnyGroup::Consumer(_)) | None => join::join(draft, id, call),
            Some(AnyGroup::Share(_) | AnyGroup::Streams(_)) => {
                draft.reply(id, join_error(ErrorCode::InconsistentGroupProtocol, ""))
            }
        }
    }
}

/// SyncGroup.
pub fn sync(draft: &mut Draft<'_>, id: CallId, call: &Sync) {
    if let Some(SyncProtocol { protocol_type, name }) = &call.protocol
        && (protocol_type.is_none() || name.is_none())
    {
        draft.reply(id, sync_error(ErrorCode::InconsistentGroupProtocol));
    } else if call.group.is_empty() {
        draft.reply(id, sync_error(ErrorCode::InvalidGroupId));
    } else {
        match draft.group() {
            Some(AnyGroup::Consumer(group)) if !group.is_empty() => consumer::classic_sync(draft, id, call),
            Some(AnyGroup::Classic(_) | AnyGroup::Consumer(_) | AnyGroup::Share(_) | AnyGroup::Streams(_)) | None => {
                sync::sync(draft, id, call)
            }
        }
    }
}

/// Heartbeat.
pub fn heartbeat(draft: &mut Draft<'_>, id: CallId, call: &Heartbeat) {
    if call.group.is_empty() {
        draft.reply(id, Reply::Heartbeat(ErrorCode::InvalidGroupId));
    } else {
        match draft.group() {
            Some(AnyGroup::Consumer(_)) => consumer::classic_heartbeat(draft, id, call),
            Some(AnyGroup::Classic(_) | AnyGroup::Share(_) | AnyGroup::Streams(_)) | None => {
                presence::heartbeat(draft, id, call)
            }
        }
    }
}

/// LeaveGroup.
pub fn leave(draft: &mut Draft<'_>, id: CallId, call: &Leave) {
    if call.group.is_empty() {
        let left = Left {
            error: ErrorCode::InvalidGroupId,
            members: Vec::new(),
        };
        draft.reply(id, Reply::Leave(left));
    } else {
        match draft.group() {
            Some(AnyGroup::Consumer(_)) => consumer::classic_leave(draft, id, call),
            Some(AnyGroup::Classic(_) | AnyGroup::Share(_) | AnyGroup::Streams(_)) | None => {
                presence::leave(draft, id, call)
            }
        }
    }
}

/// The group with the changes so far, if it is a classic one.
fn classic<'d>(draft: &'d mut Draft<'_>) -> Option<&'d Group> {
    match draft.group()? {
        AnyGroup::Classic(group) => Some(group),
        AnyGroup::Consumer(_) | AnyGroup::Share(_) | AnyGroup::Streams(_) => None,
    }
}

fn put(draft: &mut Draft<'_>, change: Transient) {
    draft.transient(crate::group::Transient::Classic(change));
}
