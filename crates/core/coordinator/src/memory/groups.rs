//! The bytes of a group of any kind, and the refusal of calls that would add to them.
//!
//! A change measures only the [`Part`] that it touches, before and after. So a heartbeat or an acknowledgement costs the
//! same in a large group as in a small one.

use klamm_types::{Moment, TopicPartition};

use super::sizes::{entry, text};
use super::{FULL, Growth};
use crate::call::{Call, CallId};
use crate::consumer::Refusal;
use crate::draft::Draft;
use crate::group::{Change, Group, Transient};
use crate::record::Record;
use crate::reply::Reply;
use crate::{classic, consumer, share, streams};

/// A part of a group. The size of one part never depends on another.
#[derive(Clone, Copy, Debug)]
pub enum Part<'a> {
    Nothing,
    Member(&'a str),
    /// The delivery state of a share-partition.
    Delivery(TopicPartition),
    /// All that belongs to no member and no partition.
    Common,
    Whole,
}

/// The part of `group` whose size the change can alter.
pub fn touched<'a>(group: Option<&Group>, change: &'a Change) -> Part<'a> {
    match (group, change) {
        (Some(Group::Consumer(_)), Change::Record(record)) => consumer::touched(record),
        (Some(Group::Share(_)), Change::Record(Record::Share { record, .. })) => share::touched(record),
        (Some(Group::Streams(_)), Change::Record(Record::Streams { record, .. })) => streams::touched(record),
        (_, Change::Transient { change, .. }) => match change {
            Transient::Classic(change) => classic::touched(change),
            Transient::Share(share::Transient::Targets { .. }) | Transient::Streams(streams::Transient::LaidOut(_)) => {
                Part::Common
            }
            Transient::Streams(streams::Transient::Reported(member, _)) => Part::Member(member),
            // A member's size includes its timers from the start.
            Transient::Consumer(_) | Transient::Share(_) | Transient::Streams(_) => Part::Nothing,
        },
        _ => Part::Whole,
    }
}

/// The whole includes the group's entries in the shard's maps.
pub fn bytes(name: &str, group: Option<&Group>, part: Part<'_>) -> usize {
    let Some(group) = group else { return 0 };
    let in_shard = match part {
        Part::Nothing => return 0,
        Part::Whole => entry::<(String, Option<Group>)>() + 2 * entry::<(String, Moment)>() + 3 * text(name),
        Part::Member(_) | Part::Delivery(_) | Part::Common => 0,
    };
    in_shard
        + match group {
            Group::Classic(group) => group.bytes(part),
            Group::Consumer(group) => group.bytes(part),
            Group::Share(group) => group.bytes(part),
            Group::Streams(group) => group.bytes(part),
        }
}

/// Replaces the draft's decision with a refusal if the call enlarges an existing group, and there is no memory for that.
pub fn check_growth(draft: &mut Draft<'_>, id: CallId, call: &Call) {
    if draft.memory.allows_existing() || !draft.changes().iter().any(stores_request) {
        return;
    }
    let name = draft.name();
    let before = bytes(name, draft.before(), Part::Whole);
    let after = bytes(name, draft.group(), Part::Whole);
    let growth = match call {
        Call::Share { request, .. } if matches!(**request, share::Request::AlterOffsets(_)) => Growth::Lasting,
        _ => Growth::Running { bytes: after },
    };
    if after > before
        && let Some(reply) = refusal(call, Refusal::new(growth.error(), FULL))
        && draft.reserve(growth).is_err()
    {
        draft.abandon();
        draft.reply(id, reply);
    }
}

/// Whether the change stores what a client has asked for. A member's steps towards its target are never refused.
fn stores_request(change: &Change) -> bool {
    use classic::Transient::{MemberSet, PendingAdded};
    match change {
        Change::Transient { change, .. } => matches!(change, Transient::Classic(MemberSet(_) | PendingAdded { .. })),
        Change::Record(Record::Share { record, .. }) => matches!(
            record,
            share::Record::Subscription(_, Some(_)) | share::Record::HighestStateEpoch(_)
        ),
        Change::Record(Record::Streams { record, .. }) => matches!(
            record,
            streams::Record::Profile(_, Some(_)) | streams::Record::Topology(Some(_))
        ),
        Change::Record(record) => matches!(
            record,
            Record::ClassicGroup { value: Some(_), .. } | Record::ConsumerMember { value: Some(_), .. }
        ),
        Change::InTransaction { .. } | Change::EndTransaction(_) => false,
    }
}

/// `None` for a call that is never refused here, such as a member's leaving.
fn refusal(call: &Call, refusal: Refusal) -> Option<Reply> {
    Some(match call {
        Call::Join(join) => classic::join_error(refusal.error, &join.member),
        Call::Sync(_) => classic::sync_error(refusal.error),
        Call::ConsumerHeartbeat(call) | Call::ConsumerHeartbeatOf(_, call) if call.member_epoch >= 0 => {
            Reply::ConsumerHeartbeat(Box::new(consumer::refused(refusal)))
        }
        Call::StreamsHeartbeat { heartbeat, .. } if heartbeat.member_epoch >= 0 => {
            Reply::StreamsHeartbeat(Box::new(Err(refusal)))
        }
        Call::Share { .. } => Reply::Share(Box::new(Err(refusal))),
        _ => return None,
    })
}
