//! Builds a decision: its inputs, the group with the changes made so far, and the answers.
//!
//! A handler reads `draft.group()`, pushes changes, and reads again. Changes are applied to a copy of the group, which
//! is made only when the handler reads after a change. A heartbeat that changes nothing copies nothing.

use std::borrow::Cow;

use klamm_types::ErrorCode;

use crate::batch::Producer;
use crate::call::CallId;
use crate::consumer::Refusal;
use crate::group::{self, Change, Group, Transient};
use crate::history;
use crate::memory::{self, Growth, Memory};
use crate::record::Record;
use crate::reply::Reply;
use crate::settings::Settings;
use crate::shard::At;
use crate::topics::Topics;

/// The result of an event. It takes effect only when the caller appends the records and applies the changes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decision {
    /// In order.
    pub changes: Vec<Change>,
    /// To be sent when the records of this decision and everything appended before them are committed. Some may answer
    /// calls of earlier events.
    pub replies: Vec<(CallId, Reply)>,
    /// For the group's history; written after the commit, and may be lost.
    pub history: Vec<history::Entry>,
    /// The call, or a part of it, was refused because the memory budget is full.
    pub lacks_memory: bool,
}

impl Decision {
    /// Adds the other decision after this one.
    pub fn append(&mut self, mut other: Decision) {
        self.changes.append(&mut other.changes);
        self.replies.append(&mut other.replies);
        self.history.append(&mut other.history);
        self.lacks_memory |= other.lacks_memory;
    }
}

/// See the module.
pub struct Draft<'a> {
    pub at: At,
    pub settings: &'a Settings,
    pub topics: &'a Topics,
    pub memory: Memory,
    /// How many other groups the shard has, if this one does not exist yet, not even through its offsets.
    pub new_beside: Option<usize>,
    /// The group's offsets have yet to follow a deleted or restored topic, so clients must retry.
    pub awaits_rename: bool,
    name: &'a str,
    origin: &'a Option<Group>,
    group: Cow<'a, Option<Group>>,
    /// How many of `decision.changes` are already applied to `group`.
    applied: usize,
    decision: Decision,
}

/// The inputs that all drafts of one event share.
#[derive(Clone, Copy)]
pub struct Ground<'a> {
    pub at: At,
    pub settings: &'a Settings,
    pub topics: &'a Topics,
}

impl<'a> Draft<'a> {
    pub fn new(ground: Ground<'a>, name: &'a str, group: &'a Option<Group>) -> Draft<'a> {
        Draft {
            at: ground.at,
            settings: ground.settings,
            topics: ground.topics,
            memory: Memory::default(),
            new_beside: None,
            awaits_rename: false,
            name,
            origin: group,
            group: Cow::Borrowed(group),
            applied: 0,
            decision: Decision::default(),
        }
    }

    /// The name of the group.
    pub fn name(&self) -> &'a str {
        self.name
    }

    /// The group as it was before the event. Never copies, and the draft can be changed while this is borrowed.
    pub fn before(&self) -> Option<&'a Group> {
        self.origin.as_ref()
    }

    /// Checks that the group exists, or that there is room for it.
    pub(crate) fn admit_group(&mut self) -> Result<(), Refusal> {
        let Some(others) = self.new_beside else { return Ok(()) };
        if others >= self.settings.groups_max {
            let message = "the cluster setting klamm.max.groups allows no more groups";
            return Err(Refusal::new(ErrorCode::PolicyViolation, message));
        }
        self.reserve(Growth::New)
            .map_err(|error| Refusal::new(error, memory::FULL))
    }

    /// Checks that the memory budget allows this growth. The caller must refuse it otherwise.
    pub(crate) fn reserve(&mut self, growth: Growth) -> Result<(), ErrorCode> {
        if self.memory.allows(growth) {
            return Ok(());
        }
        self.decision.lacks_memory = true;
        Err(growth.error())
    }

    pub(crate) fn changes(&self) -> &[Change] {
        &self.decision.changes
    }

    /// Discards all changes, replies and history so far.
    pub fn abandon(&mut self) {
        self.group = Cow::Borrowed(self.origin);
        self.applied = 0;
        self.decision = Decision {
            lacks_memory: self.decision.lacks_memory,
            ..Decision::default()
        };
    }

    /// The group with all changes so far.
    pub fn group(&mut self) -> Option<&Group> {
        if self.applied < self.decision.changes.len() {
            let working = self.group.to_mut();
            for change in &self.decision.changes[self.applied..] {
                group::apply(working, self.at, change);
            }
            self.applied = self.decision.changes.len();
        }
        self.group.as_ref().as_ref()
    }

    pub fn record(&mut self, record: Record) {
        self.decision.changes.push(Change::Record(record));
    }

    /// A record that counts if the producer's transaction is committed.
    pub fn record_in_transaction(&mut self, producer: Producer, record: Record) {
        self.decision.changes.push(Change::InTransaction { producer, record });
    }

    pub fn transient(&mut self, change: Transient) {
        let group = self.name.to_owned();
        self.decision.changes.push(Change::Transient { group, change });
    }

    pub fn reply(&mut self, call: CallId, reply: Reply) {
        self.decision.replies.push((call, reply));
    }

    pub fn history(&mut self, happened: history::Happened) {
        self.decision.history.push(history::Entry {
            group: self.name.to_owned(),
            at: self.at.wall,
            happened,
        });
    }

    pub fn finish(self) -> Decision {
        self.decision
    }
}
