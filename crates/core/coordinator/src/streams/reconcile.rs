//! A member's way to its target: which tasks it keeps, revokes and gets.
//!
//! A task becomes active on a member only after its former owner has released it. The threads of a process share a
//! state directory, so a member gets a task in any role only after the other threads have released their copies. A
//! standby or warm-up task changes its role in place, so that an in-memory store keeps its contents.

use klamm_types::planted::{Bug, is_planted};

use super::call::{Heartbeat, TaskIds};
use super::group::Group;
use super::member::{Grant, Grants, Progress, Role, Task};
use crate::consumer::member::MemberState;

/// The progress of the heartbeat's sender after its next step from `from`; `None` if the member must wait.
pub(super) fn next(group: &Group, call: &Heartbeat, from: &Progress) -> Option<Progress> {
    let runs_any = |grants: &Grants| grants.keys().any(|task| may_run(call, task));
    if from.is_settled(group.target_epoch) || runs_any(&from.pending) {
        return None;
    }
    let target = group.targets.get(call.member.as_str());
    let stays = |(task, grant): &(Task, Grant)| match target.and_then(|target| target.get(task)) {
        Some(Role::Active) => true,
        Some(Role::Standby | Role::Warmup) => grant.role() != Role::Active,
        None => false,
    };
    let (mut assigned, pending): (Grants, Grants) = from.assigned.clone().into_iter().partition(stays);
    if runs_any(&pending) {
        return Some(Progress {
            state: MemberState::Unrevoked,
            assigned,
            pending,
            ..*from
        });
    }
    let (epoch, mut state) = (group.target_epoch, MemberState::Stable);
    for (task, &role) in target.into_iter().flat_map(|target| target.iter()) {
        if assigned.get(task).is_some_and(|grant| grant.role() == role) {
            continue;
        }
        if is_blocked(group, &call.member, task, role) {
            state = MemberState::Unreleased;
            continue;
        }
        let grant = match role {
            Role::Active => Grant::Active(epoch),
            Role::Standby => Grant::Standby,
            Role::Warmup => Grant::Warmup,
        };
        assigned.insert(task.clone(), grant);
    }
    let after = Progress {
        epoch,
        previous_epoch: if from.epoch == epoch {
            from.previous_epoch
        } else {
            from.epoch
        },
        state,
        assigned,
        pending: Grants::new(),
    };
    (after != *from).then_some(after)
}

fn is_blocked(group: &Group, id: &str, task: &Task, role: Role) -> bool {
    let process = group.members.get(id).map(|member| &member.profile.process);
    let mut others = group.holders(task).filter(|(holder, _)| *holder != id);
    others.any(|(_, other)| {
        let is_sibling = Some(&other.profile.process) == process && !is_planted(Bug::IgnoreSiblingThreads);
        let is_owner = matches!(other.progress.grant(task), Some(Grant::Active(_))) && !is_planted(Bug::GrantHeldTask);
        is_sibling || (is_owner && role == Role::Active)
    })
}

/// Whether the member may be running the task, in any role. A heartbeat without lists of tasks rules out nothing.
fn may_run(call: &Heartbeat, task: &Task) -> bool {
    let contains = |list: &TaskIds| {
        let partitions = list.get(&*task.subtopology);
        partitions.is_some_and(|partitions| partitions.contains(&task.partition))
    };
    let lists = [&call.active, &call.standby, &call.warmup];
    lists.iter().any(|list| list.as_ref().is_none_or(contains))
}
