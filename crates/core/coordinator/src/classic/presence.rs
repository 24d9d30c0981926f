//! Which members are present: heartbeats keep a member, LeaveGroup and deadlines remove it.

use klamm_types::{ErrorCode, Moment};

use super::change::Transient;
use super::departed::record_departed;
use super::group::State;
use super::rebalance::{
    complete_if_nobody_missing, drop_member, join_deadline, rebalance, rebalance_or_complete, remove,
};
use super::{classic, put};
use crate::call::{CallId, Heartbeat, Leave, LeavingMember};
use crate::draft::Draft;
use crate::history::{Happened, Removal};
use crate::reply::{Left, LeftMember, Reply};

/// Heartbeat: renews the member's session and tells it whether to rejoin.
pub(super) fn heartbeat(draft: &mut Draft<'_>, id: CallId, call: &Heartbeat) {
    let answer = answer(draft, call);
    if matches!(answer, ErrorCode::None | ErrorCode::RebalanceInProgress) {
        let member = call.member.clone();
        put(draft, Transient::Seen { member });
    }
    draft.reply(id, Reply::Heartbeat(answer));
}

fn answer(draft: &mut Draft<'_>, call: &Heartbeat) -> ErrorCode {
    let Some(group) = classic(draft) else {
        return ErrorCode::UnknownMemberId;
    };
    if let Err(error) = group.check_member(&call.member, call.instance.as_deref()) {
        return error;
    }
    if call.generation != group.generation {
        return ErrorCode::IllegalGeneration;
    }
    match group.state {
        State::Empty => ErrorCode::UnknownMemberId,
        State::PreparingRebalance(_) => ErrorCode::RebalanceInProgress,
        State::CompletingRebalance | State::Stable => ErrorCode::None,
    }
}

/// An OffsetCommit renews the member's session too, except while the member should be sending SyncGroup.
pub fn seen_in_commit(draft: &mut Draft<'_>, member: &str) {
    if let Some(group) = classic(draft)
        && matches!(group.state, State::Stable | State::PreparingRebalance(_))
        && group.members.contains_key(member)
    {
        let member = member.to_owned();
        put(draft, Transient::Seen { member });
    }
}

/// LeaveGroup: one or more members leave or are removed by an operator, with one rebalance for all.
pub(super) fn leave(draft: &mut Draft<'_>, id: CallId, call: &Leave) {
    let mut gone = Vec::new();
    let mut members = Vec::new();
    for leaving in &call.members {
        let error = leave_one(draft, leaving).err().unwrap_or(ErrorCode::None);
        if error == ErrorCode::None {
            gone.push(leaving.instance.as_deref().unwrap_or(&leaving.member));
        }
        members.push(LeftMember {
            member: leaving.member.clone(),
            instance: leaving.instance.clone(),
            error,
        });
    }
    if !gone.is_empty() && classic(draft).is_some_and(|group| !group.is_empty()) {
        rebalance_or_complete(draft, &format!("left: {}", gone.join(", ")));
        record_departed(draft);
    }
    let error = ErrorCode::None;
    draft.reply(id, Reply::Leave(Left { error, members }));
}

fn leave_one(draft: &mut Draft<'_>, leaving: &LeavingMember) -> Result<(), ErrorCode> {
    let group = classic(draft).ok_or(ErrorCode::UnknownMemberId)?;
    if leaving.member.is_empty() {
        let instance = leaving.instance.as_deref().ok_or(ErrorCode::UnknownMemberId)?;
        let member = group
            .static_member(instance)
            .ok_or(ErrorCode::UnknownMemberId)?
            .to_owned();
        remove(draft, &member, Removal::Administered);
        return Ok(());
    }
    let member = leaving.member.clone();
    if group.pending.contains_key(&member) {
        put(draft, Transient::PendingRemoved { member });
        return Ok(());
    }
    group.check_member(&member, leaving.instance.as_deref())?;
    drop_member(draft, &member);
    draft.history(Happened::MemberLeft {
        member,
        reason: leaving.reason.clone(),
    });
    Ok(())
}

/// The deadline of [`super::Group::next_deadline`] has passed.
pub fn tick(draft: &mut Draft<'_>) {
    let now = draft.at.moment;
    if classic(draft).is_some_and(|group| group.alarm.is_some_and(|alarm| alarm <= now)) {
        end_sessions(draft, now);
        put(draft, Transient::AlarmReset);
    }
    let join_is_due = classic(draft).is_some_and(|group| match &group.state {
        State::PreparingRebalance(preparing) => preparing.deadline <= now,
        _ => false,
    });
    if join_is_due {
        join_deadline(draft);
    }
    if classic(draft).is_some_and(|group| group.sync_deadline.is_some_and(|deadline| deadline <= now)) {
        end_waiting_for_syncs(draft);
    }
    record_departed(draft);
}

fn end_sessions(draft: &mut Draft<'_>, now: Moment) {
    let Some(group) = classic(draft) else {
        return;
    };
    let pending = group.pending.iter().filter(|(_, deadline)| **deadline <= now);
    let pending: Vec<String> = pending.map(|(member, _)| member.clone()).collect();
    let members = group.members.values();
    let mut members: Vec<(Moment, String, bool)> = members
        .filter_map(|member| Some((member.session?, member.member.clone(), member.has_left())))
        .filter(|(session, ..)| *session <= now)
        .collect();
    members.sort();
    for (_, member, has_left) in &members {
        if *has_left {
            // The former coordinator has told the history.
            drop_member(draft, member);
        } else {
            remove(draft, member, Removal::SessionExpired);
        }
    }
    let lapsed = !pending.is_empty();
    for member in pending {
        put(draft, Transient::PendingRemoved { member });
    }
    // One rebalance for all removed members.
    if let Some((_, first, has_left)) = members.first() {
        let what = if *has_left { "left" } else { "session expired" };
        let cause = match members.len() {
            1 => format!("{what}: {first}"),
            count => format!("{what}: {first} and {} more", count - 1),
        };
        expired(draft, &cause);
    } else if lapsed {
        complete_if_nobody_missing(draft);
    }
}

fn expired(draft: &mut Draft<'_>, cause: &str) {
    match classic(draft).map(|group| group.state.clone()) {
        Some(State::PreparingRebalance(_)) => complete_if_nobody_missing(draft),
        _ => rebalance_or_complete(draft, cause),
    }
}

fn end_waiting_for_syncs(draft: &mut Draft<'_>) {
    let Some(group) = classic(draft) else {
        return;
    };
    let late: Vec<String> = group.unsynced.iter().cloned().collect();
    for member in &late {
        remove(draft, member, Removal::SyncTimedOut);
    }
    rebalance(draft, &format!("no SyncGroup in time: {}", late.join(", ")));
}
