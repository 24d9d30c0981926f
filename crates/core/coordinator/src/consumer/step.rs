//! What follows from a heartbeat or JoinGroup: the member's record, the group's epoch, the targets, the member's next
//! step.

use klamm_types::Moment;

use crate::call::{PartitionsByTopic, Reader};
use crate::draft::Draft;
use crate::history::Happened;
use crate::record::RecordsOf;

use super::apply::{Transient, restless_ms};
use super::group::Timer;
use super::heartbeat::{Refusal, arm, consumer, disarm, put};
use super::member::{Member, MemberState};
use super::pattern::{add_pattern, hear, resolve_patterns, tombstone_of_pattern};
use super::reconcile::{self, Situation, Subscription};
use super::targets;

/// A member's request.
pub struct Step<'a> {
    pub id: &'a str,
    /// The member before the request; `None` if it is new.
    pub before: Option<Member>,
    /// The member with the fields of the request.
    pub after: Member,
    pub owned: Option<&'a PartitionsByTopic>,
    pub hearing: Hearing,
    /// Given if ACLs decide which topics the member may see.
    pub reader: Option<&'a Reader>,
}

/// Whether the member has received its last answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Hearing {
    UpToDate,
    /// The member is still at its previous epoch. It gets the last answer again and makes no step, so it is never two
    /// answers behind.
    AnAnswerBehind,
}

/// The state after the request.
pub struct Outcome {
    pub member: Member,
    /// Whether the group is stable.
    pub is_stable: bool,
    /// How many members the group has.
    pub members: usize,
    pub moved: Moment,
}

/// See the module.
pub fn advance(draft: &mut Draft<'_>, step: Step<'_>) -> Result<Outcome, Refusal> {
    let before = step.before.clone().unwrap_or_default();
    let names_changed = step.after.subscribed_names != before.subscribed_names;
    let pattern_changed = step.after.subscribed_regex != before.subscribed_regex;
    let was_stable = consumer(draft).is_none_or(|group| group.is_empty() || group.is_stable());
    let former_assignor = (step.after.server_assignor != before.server_assignor)
        .then(|| consumer(draft).map(|group| group.assignor().to_owned()))
        .flatten();
    let tombstone = pattern_changed.then(|| tombstone_of_pattern(draft, &before)).flatten();
    if step.before.as_ref() != Some(&step.after) {
        draft.record(RecordsOf(draft.name()).member(step.id, Some(step.after.metadata())));
    }
    if step.before.is_none() {
        draft.history(Happened::MemberJoined {
            member: step.id.to_owned(),
            client_id: step.after.client.id.clone(),
            client_host: step.after.client.host.clone(),
        });
    }
    if let Some(tombstone) = tombstone {
        draft.record(tombstone);
    }
    // With ACLs, what a pattern finds depends on everybody who uses it.
    let has_new_reader = hear(draft, step.id, step.reader) || (pattern_changed && draft.topics.has_access_rules());
    if pattern_changed && let Some(text) = step.after.pattern() {
        add_pattern(draft, text)?;
    }
    let subscription = if names_changed || pattern_changed {
        Subscription::Changed
    } else {
        Subscription::Same
    };
    let assignor_changed =
        former_assignor.is_some_and(|former| consumer(draft).is_some_and(|group| group.assignor() != former));
    let rebalances = assignor_changed || subscription == Subscription::Changed;
    let cause = || match step.before {
        None => format!("member {} joined", step.id),
        Some(_) if assignor_changed => format!("member {} changed the group's assignor", step.id),
        Some(_) => format!("member {} changed its subscription", step.id),
    };
    let unchecked = has_new_reader || consumer(draft).is_some_and(|group| !group.topics_checked);
    if unchecked {
        resolve_patterns(draft);
    }
    if unchecked || rebalances {
        targets::refresh(draft, rebalances.then(cause), was_stable);
    }
    targets::update(draft);
    Ok(reconcile(draft, &step, subscription))
}

fn reconcile(draft: &mut Draft<'_>, step: &Step<'_>, subscription: Subscription) -> Outcome {
    let (topics, now, moment) = (draft.topics, draft.at.wall, draft.at.moment);
    let none = PartitionsByTopic::new();
    // If the group has no records yet, this member is its only one.
    let Some(group) = consumer(draft) else {
        return Outcome {
            member: step.after.clone(),
            is_stable: true,
            members: 1,
            moved: moment,
        };
    };
    let target_epoch = group.target_epoch;
    let settled_before = step.after.is_settled(target_epoch);
    let nothing_to_do = settled_before && subscription == Subscription::Same;
    let after = if nothing_to_do || step.hearing == Hearing::AnAnswerBehind {
        None
    } else {
        reconcile::next(
            &step.after,
            &Situation {
                target_epoch,
                target: group.targets.get(step.id).map_or(&none, |target| target),
                subscribed: &targets::subscribed_ids(group, &step.after, topics),
                owned: step.owned,
                held_by_other: &|topic, partition| group.owner(topic, partition).is_some_and(|owner| owner != step.id),
                subscription,
            },
        )
    };
    let moved = if after.is_some() { moment } else { group.moved };
    let member = after.clone().unwrap_or_else(|| step.after.clone());
    let was = usize::from(
        group
            .members
            .get(step.id)
            .is_some_and(|member| member.is_settled(target_epoch)),
    );
    let settled = group.index.settled - was + usize::from(member.is_settled(target_epoch));
    let members = group.members.len();
    let is_stable = group.epoch <= target_epoch && settled == members;
    let ended = (is_stable && group.unstable_since.is_some()).then(|| Happened::RebalanceEnded {
        generation: group.epoch,
        members,
        took_ms: restless_ms(group, now),
    });
    let revocation_armed = group.timers.armed(step.id, Timer::Revocation);
    if after.is_some() {
        draft.record(RecordsOf(draft.name()).current(step.id, Some(member.current())));
    }
    if after.is_some() && member.state == MemberState::Unrevoked && !member.is_classic() {
        arm(draft, step.id, Timer::Revocation, member.rebalance_timeout());
    } else if revocation_armed && (after.is_some() || member.is_classic()) {
        disarm(draft, step.id, Timer::Revocation);
    }
    if let Some(ended) = ended {
        draft.history(ended);
        put(draft, Transient::Settled);
    }
    Outcome {
        member,
        is_stable,
        members,
        moved,
    }
}
