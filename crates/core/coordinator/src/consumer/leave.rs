//! Members leave for good or for a while, or are removed when a timer has run out.

use std::collections::BTreeSet;

use klamm_types::{ErrorCode, Moment};

use super::apply::Transient;
use super::group::{Group, Timer};
use super::heartbeat::{Refusal, arm, consumer, disarm, put, unknown_member};
use super::member::{LEFT_FOR_A_WHILE, Member, MemberState};
use super::pattern::{REFRESH_INTERVAL, orphaned_patterns, resolve_patterns};
use super::{migration, targets};
use crate::call::ConsumerHeartbeat;
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::history::render::sentence;
use crate::history::{Happened, Removal};
use crate::record::RecordsOf;
use crate::reply::ConsumerHeartbeatReply;

/// Handles a heartbeat with the epoch -1 or -2.
pub(super) fn leave(draft: &mut Draft<'_>, call: &ConsumerHeartbeat) -> Result<ConsumerHeartbeatReply, Refusal> {
    let Some(AnyGroup::Consumer(group)) = draft.before() else {
        return Err(Refusal::new(
            ErrorCode::GroupIdNotFound,
            "there is no such consumer group",
        ));
    };
    let id = match &call.instance {
        None if group.members.contains_key(&call.member) => call.member.as_str(),
        None => return Err(unknown_member(&call.member)),
        Some(instance) => match group.static_member(instance) {
            None => {
                return Err(Refusal::new(
                    ErrorCode::UnknownMemberId,
                    format!("no member has the instance id {instance}"),
                ));
            }
            Some((bearer, _)) if bearer != call.member => {
                return Err(Refusal::new(
                    ErrorCode::FencedInstanceId,
                    format!("member {bearer} now has the instance id {instance}"),
                ));
            }
            Some((bearer, _)) => bearer,
        },
    };
    draft.history(Happened::MemberLeft {
        member: id.to_owned(),
        reason: (call.member_epoch == LEFT_FOR_A_WHILE).then(|| "temporarily, as a static member".to_owned()),
    });
    if call.member_epoch == LEFT_FOR_A_WHILE && call.instance.is_some() {
        for_a_while(draft, id);
    } else {
        remove(draft, &[id.to_owned()], &format!("member {id} left"));
    }
    Ok(ConsumerHeartbeatReply {
        error: ErrorCode::None,
        message: None,
        member: Some(id.to_owned()),
        member_epoch: call.member_epoch,
        heartbeat_interval_ms: 0,
        assignment: None,
    })
}

/// A static member that leaves for a while keeps its partitions until it returns or its session ends. Partitions that
/// it still had to give up are released.
fn for_a_while(draft: &mut Draft<'_>, id: &str) {
    let Some(member) = consumer(draft).and_then(|group| group.members.get(id)) else {
        return;
    };
    let mut away = Member {
        epoch: LEFT_FOR_A_WHILE,
        ..Member::clone(member)
    };
    away.pending.clear();
    for since in away
        .assigned
        .values_mut()
        .flat_map(|partitions| partitions.values_mut())
    {
        *since = 0;
    }
    if away.state == MemberState::Unrevoked {
        away.state = MemberState::Stable;
    }
    draft.record(RecordsOf(draft.name()).current(id, Some(away.current())));
    disarm(draft, id, Timer::Revocation);
}

/// One or more timers have run out.
pub fn tick(draft: &mut Draft<'_>) {
    let now = draft.at.moment;
    let Some(group) = consumer(draft) else {
        return;
    };
    let due = due(group, now);
    let mut leaving = Vec::new();
    for (member, timer) in &due {
        match timer {
            Timer::Patterns => {
                resolve_patterns(draft);
                let patterned = consumer(draft).is_some_and(|group| !group.index.patterns.is_empty());
                if patterned {
                    arm(draft, "", Timer::Patterns, REFRESH_INTERVAL);
                } else {
                    disarm(draft, "", Timer::Patterns);
                }
                let was_stable = consumer(draft).is_some_and(Group::is_stable);
                targets::refresh(draft, None, was_stable);
            }
            Timer::Session => leaving.push((member.clone(), Removal::SessionExpired)),
            Timer::Revocation => leaving.push((member.clone(), Removal::RevocationTimedOut)),
            Timer::Join => leaving.push((member.clone(), Removal::RebalanceTimedOut)),
            Timer::Sync => leaving.push((member.clone(), Removal::SyncTimedOut)),
        }
    }
    let mut seen = BTreeSet::new();
    leaving.retain(|(member, _)| seen.insert(member.clone()));
    if leaving.is_empty() {
        return;
    }
    let members: Vec<String> = leaving.iter().map(|(member, _)| member.clone()).collect();
    let removals = leaving
        .into_iter()
        .map(|(member, cause)| Happened::MemberRemoved { member, cause });
    let removals: Vec<Happened> = removals.collect();
    let cause = sentence(&removals[0]);
    for removal in removals {
        draft.history(removal);
    }
    remove(draft, &members, &cause);
}

fn due(group: &Group, now: Moment) -> Vec<(String, Timer)> {
    let due = group.timers.in_order().take_while(|(moment, _, _)| *moment <= now);
    due.map(|(_, member, timer)| (member.to_owned(), timer)).collect()
}

/// Removes members. If only classic members are left, the group becomes a classic one.
pub(super) fn remove(draft: &mut Draft<'_>, members: &[String], cause: &str) {
    let leaving: BTreeSet<&str> = members.iter().map(String::as_str).collect();
    if migration::should_downgrade(draft, &leaving) {
        migration::to_classic(draft, &leaving, Some(cause));
        return;
    }
    let was_stable = consumer(draft).is_some_and(|group| group.is_stable());
    let records = RecordsOf(draft.name());
    let orphans = orphaned_patterns(draft, &leaving);
    for member in members {
        for record in records.without_member(member) {
            draft.record(record);
        }
    }
    for regex in orphans {
        draft.record(records.regex(&regex, None));
    }
    if draft.topics.has_access_rules() {
        // Those who stay may see more than those who left.
        resolve_patterns(draft);
    }
    let topics = draft.topics;
    let hash = consumer(draft).map_or(0, |group| targets::metadata_hash(group, topics));
    targets::raise(draft, hash);
    let is_empty = consumer(draft).is_some_and(|group| group.is_empty());
    if was_stable && !is_empty {
        draft.history(Happened::RebalanceStarted {
            cause: cause.to_owned(),
        });
    }
    if is_empty {
        put(draft, Transient::Settled);
    }
}
