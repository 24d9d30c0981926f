//! The members of a share group: heartbeats, session timeouts and descriptions.
//!
//! Only heartbeats run the assignor, so a change of the metadata costs an idle group nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_types::ErrorCode;

use super::assignor::Assigned;
use super::group::Member;
use super::{
    Assignment, Described, DescribedMember, Group, Heartbeat, Record, Refusal, Response, Subscription, Transient,
    assignor, create_if_missing, current, existing, find, partitions, presence, put, write,
};
use crate::consumer::{named, unknown_member};
use crate::draft::Draft;
use crate::history::{Happened, Removal};
use crate::shard::Shard;

const JOINS: i32 = 0;
const LEAVES: i32 = -1;
/// Limits the tombstone keys of one group in one tick, so that the tick fits into a decision. More ticks follow at once.
const EXPIRY_BYTES_MAX: usize = 128 << 10;
/// The most that a member's key adds to the group id.
const MEMBER_KEY_BYTES_MAX: usize = 150;

pub(super) fn heartbeat(draft: &mut Draft<'_>, shard: &Shard, call: &Heartbeat) -> Result<Response, Refusal> {
    call.validate(draft.name())?;
    let known = admit(draft, shard, call)?;
    if call.member_epoch == LEAVES {
        return Ok(leave(draft, &call.member));
    }
    subscribe(draft, known, call);
    presence::update(draft, &call.member);
    if !current(draft).has_current_targets {
        assign(draft, shard)?;
    }
    let (settings, group) = (draft.settings, current(draft));
    let assignment = Assignment {
        epoch: group.epoch,
        previous_epoch: call.member_epoch,
        partitions: group.targets.get(&call.member).cloned().unwrap_or_default(),
    };
    let interval = presence::interval(group, settings);
    presence::renew(draft, &call.member, call.connection, interval);
    // A member that is an epoch behind has missed a response.
    let is_informed = call.subscribed_names.is_none()
        && known.is_some_and(|known| {
            known.assignment.epoch == call.member_epoch && known.assignment.partitions == assignment.partitions
        });
    if known.is_none_or(|known| known.assignment.epoch != assignment.epoch) {
        write(draft, Record::Assignment(call.member.clone(), Some(assignment.clone())));
    }
    Ok(Response::Heartbeat {
        member_epoch: assignment.epoch,
        interval_ms: i32::try_from(interval.as_millis()).unwrap_or(i32::MAX),
        assignment: (!is_informed).then_some(assignment.partitions),
    })
}

/// Checks the member's epoch, or the room for a new member. Returns the member unless it is new.
fn admit<'a>(draft: &mut Draft<'a>, shard: &Shard, call: &Heartbeat) -> Result<Option<&'a Member>, Refusal> {
    if let Some(member) = find(draft, shard)?.and_then(|group| group.members.get(&call.member)) {
        let Assignment {
            epoch, previous_epoch, ..
        } = member.assignment;
        if [JOINS, LEAVES, epoch, previous_epoch].contains(&call.member_epoch) {
            return Ok(Some(member));
        }
        let message = format!(
            "the member is at epoch {epoch}, not {}: it must join again",
            call.member_epoch
        );
        return Err(Refusal::new(ErrorCode::FencedMemberEpoch, message));
    }
    if call.member_epoch != JOINS {
        existing(draft, shard)?;
        return Err(unknown_member(&call.member));
    }
    create_if_missing(draft, shard)?;
    let limit = draft.settings.share_members_max;
    if current(draft).members.len() >= limit {
        let message = format!("the group has reached its maximum size of {limit} (group.share.max.size)");
        return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
    }
    draft.history(Happened::MemberJoined {
        member: call.member.clone(),
        client_id: call.client.id.clone(),
        client_host: call.client.host.clone(),
    });
    Ok(None)
}

fn subscribe(draft: &mut Draft<'_>, known: Option<&Member>, call: &Heartbeat) {
    let none = Subscription::default();
    let before = known.map_or(&none, |member| &member.subscription);
    let names = call.subscribed_names.as_ref().unwrap_or(&before.names);
    let rack = call.rack.as_ref().or(before.rack.as_ref());
    if (names, rack, &call.client) == (&before.names, before.rack.as_ref(), &before.client) {
        return;
    }
    let subscription = Subscription {
        rack: rack.cloned(),
        client: call.client.clone(),
        names: names.clone(),
    };
    write(draft, Record::Subscription(call.member.clone(), Some(subscription)));
    if *names != before.names {
        raise_epoch(draft);
    }
}

/// Computes the targets. Their partitions get delivery state in the same decision, so no fetch arrives before it.
fn assign(draft: &mut Draft<'_>, shard: &Shard) -> Result<(), Refusal> {
    let topics = draft.topics;
    let group = current(draft);
    let Assigned { slots, targets } = assignor::assign(group, topics);
    let differing = group.members.values().zip(targets.values());
    let differing = differing.filter(|(member, target)| member.assignment.partitions != **target);
    let newest_affected = differing.map(|(member, _)| member.assignment.epoch).max();
    let has_changed = newest_affected.is_some() && targets != *group.targets;
    let absent: Vec<&str> = group.absent().collect();
    let cause = match absent[..] {
        _ if slots == targets => None,
        [] => None,
        [only] => Some(format!("absent: {only}")),
        [first, ref rest @ ..] => Some(format!("absent: {first} and {} more", rest.len())),
    };
    // A member's assignment never changes within an epoch.
    if newest_affected == Some(group.epoch) {
        raise_epoch(draft);
    }
    if has_changed {
        if let Some(cause) = cause {
            draft.history(Happened::RebalanceStarted { cause });
        }
        let generation = current(draft).epoch;
        draft.history(Happened::RebalanceEnded {
            generation,
            members: targets.len(),
            took_ms: 0,
        });
    }
    let assigned: BTreeSet<_> = targets.values().flat_map(|target| target.keys().copied()).collect();
    let (slots, targets) = (Arc::new(slots), Arc::new(targets));
    put(draft, Transient::Targets { slots, targets });
    partitions::initialise(draft, shard, &assigned, &BTreeMap::new())
}

fn leave(draft: &mut Draft<'_>, member: &str) -> Response {
    remove(draft, member);
    raise_epoch(draft);
    draft.history(Happened::MemberLeft {
        member: member.to_owned(),
        reason: None,
    });
    Response::Heartbeat {
        member_epoch: LEAVES,
        interval_ms: 0,
        assignment: None,
    }
}

/// Removes the members whose sessions have expired.
pub(crate) fn tick(draft: &mut Draft<'_>, group: &Group) {
    let now = draft.at.moment;
    if group.next_deadline().is_some_and(|end| end <= now) {
        raise_epoch(draft);
    }
    let limit = EXPIRY_BYTES_MAX / (2 * (draft.name().len() + MEMBER_KEY_BYTES_MAX));
    let expired = group.sessions.iter().filter(|(_, session)| session.ends <= now);
    for (member, _) in expired.take(limit) {
        remove(draft, member);
        draft.history(Happened::MemberRemoved {
            member: member.clone(),
            cause: Removal::SessionExpired,
        });
    }
}

pub(crate) fn topics_changed(draft: &mut Draft<'_>, group: &Group) {
    if group.has_current_targets {
        put(draft, Transient::TopicsChanged);
    }
}

pub(super) fn describe(draft: &Draft<'_>, shard: &Shard) -> Result<Response, Refusal> {
    let group = existing(draft, shard)?;
    let members = group.members.iter().map(|(id, member)| DescribedMember {
        member: id.clone(),
        epoch: member.assignment.epoch,
        subscription: member.subscription.clone(),
        assignment: named(&member.assignment.partitions, draft.topics),
    });
    Ok(Response::Described(Described {
        state: group.state(),
        epoch: group.epoch,
        members: members.collect(),
    }))
}

fn remove(draft: &mut Draft<'_>, member: &str) {
    write(draft, Record::Assignment(member.to_owned(), None));
    write(draft, Record::Subscription(member.to_owned(), None));
}

fn raise_epoch(draft: &mut Draft<'_>) {
    let epoch = current(draft).epoch.saturating_add(1);
    write(draft, Record::Epoch(Some(epoch)));
}
