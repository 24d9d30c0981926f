//! One member of a streams group, and the tasks that it holds.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::call::{Assignment, Profile};
use crate::consumer::member::{LEFT_FOR_A_WHILE, MemberState};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Task {
    pub subtopology: Arc<str>,
    pub partition: i32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    Active,
    Standby,
    /// A copy that becomes active once it has caught up.
    Warmup,
}

/// The tasks that a member should run.
pub type Target = BTreeMap<Task, Role>;

/// A member's permission to run a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Grant {
    /// With the member epoch in which the task became active here. Commits from that epoch on are valid.
    Active(i32),
    Standby,
    Warmup,
}

pub type Grants = BTreeMap<Task, Grant>;

/// A member's current assignment, and how far it is from its target.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Progress {
    pub epoch: i32,
    /// The member repeats this epoch if a response is lost.
    pub previous_epoch: i32,
    pub state: MemberState,
    pub assigned: Grants,
    /// The tasks that the member must revoke.
    pub pending: Grants,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) profile: Profile,
    pub(super) progress: Progress,
}

impl Grant {
    pub(super) fn role(self) -> Role {
        match self {
            Grant::Active(_) => Role::Active,
            Grant::Standby => Role::Standby,
            Grant::Warmup => Role::Warmup,
        }
    }
}

impl Progress {
    /// The tasks that the member may still be running.
    pub(super) fn held(&self) -> impl Iterator<Item = (&Task, &Grant)> {
        self.assigned.iter().chain(&self.pending)
    }

    pub(super) fn grant(&self, task: &Task) -> Option<Grant> {
        self.assigned.get(task).or_else(|| self.pending.get(task)).copied()
    }

    pub(super) fn is_settled(&self, target_epoch: i32) -> bool {
        self.state == MemberState::Stable && self.epoch == target_epoch
    }

    /// Whether a static member has left for a while.
    pub(super) fn is_away(&self) -> bool {
        self.epoch == LEFT_FOR_A_WHILE
    }
}

impl Assignment {
    pub(super) fn of_grants<'a>(grants: impl IntoIterator<Item = (&'a Task, &'a Grant)>) -> Assignment {
        Assignment::of(grants.into_iter().map(|(task, grant)| (task, grant.role())))
    }

    pub(super) fn of_target(target: &Target) -> Assignment {
        Assignment::of(target.iter().map(|(task, role)| (task, *role)))
    }

    fn of<'a>(tasks: impl Iterator<Item = (&'a Task, Role)>) -> Assignment {
        let mut assignment = Assignment::default();
        for (task, role) in tasks {
            let list = match role {
                Role::Active => &mut assignment.active,
                Role::Standby => &mut assignment.standby,
                Role::Warmup => &mut assignment.warmup,
            };
            let partitions = list.entry(task.subtopology.to_string()).or_default();
            partitions.insert(task.partition);
        }
        assignment
    }
}
