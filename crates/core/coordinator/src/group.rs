//! What all kinds of group have in common: their changes, starting timers, the next deadline.

use klamm_types::Moment;

use crate::batch::{Marker, Producer};
use crate::record::Record;
use crate::settings::Settings;
use crate::shard::At;
use crate::{classic, consumer, share, streams};

/// A group that has or had members. Groups that only have offsets are not kept here.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Group {
    Classic(classic::Group),
    Consumer(consumer::Group),
    Share(share::Group),
    Streams(streams::Group),
}

/// One step of a decision, to be applied by `Shard::apply`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Change {
    /// Goes to the log; the next coordinator replays it.
    Record(Record),
    /// An offset that counts if the producer's transaction is committed.
    InTransaction { producer: Producer, record: Record },
    /// Ends a transaction in this partition.
    EndTransaction(Marker),
    /// Not logged: lost when the coordinator changes.
    Transient { group: String, change: Transient },
}

/// Which calls wait for an answer, and the deadlines.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Transient {
    Classic(classic::Transient),
    Consumer(consumer::Transient),
    Share(share::Transient),
    Streams(streams::Transient),
}

impl Change {
    /// The group that changes; empty for the end of a transaction, which may concern several.
    pub fn group(&self) -> &str {
        match self {
            Change::Record(record) | Change::InTransaction { record, .. } => record.group(),
            Change::EndTransaction(_) => "",
            Change::Transient { group, .. } => group,
        }
    }
}

/// Applies a change to a group; `None` means that the group does not exist. Offset records are ignored.
pub fn apply(group: &mut Option<Group>, at: At, change: &Change) {
    match change {
        Change::Record(Record::Offset { .. } | Record::OffsetReset { .. })
        | Change::InTransaction { .. }
        | Change::EndTransaction(_) => {}
        Change::Record(record @ Record::ClassicGroup { .. }) => classic::apply_record(group, at, record),
        Change::Record(Record::Share { record, .. }) => share::apply_record(group, record),
        Change::Record(Record::Streams { record, .. }) => streams::apply_record(group, at, record),
        Change::Record(record) => consumer::apply_record(group, at, record),
        Change::Transient { change, .. } => match change {
            Transient::Classic(change) => classic::apply_transient(group, at, change),
            Transient::Consumer(change) => consumer::apply_transient(group, at, change),
            Transient::Streams(change) => streams::apply_transient(group, change),
            Transient::Share(change) => share::apply_transient(group, change),
        },
    }
}

impl Group {
    pub fn as_share(&self) -> Option<&share::Group> {
        match self {
            Group::Share(group) => Some(group),
            Group::Classic(_) | Group::Consumer(_) | Group::Streams(_) => None,
        }
    }

    pub fn as_streams(&self) -> Option<&streams::Group> {
        match self {
            Group::Streams(group) => Some(group),
            Group::Classic(_) | Group::Consumer(_) | Group::Share(_) => None,
        }
    }

    /// Called when the coordinator has loaded the group: the sessions of all members start now.
    pub fn start(&mut self, at: At, settings: &Settings) {
        match self {
            Group::Classic(group) => group.start(at, settings),
            Group::Consumer(group) => group.start(at, settings),
            Group::Streams(group) => group.start(at, settings),
            Group::Share(group) => group.restart_sessions(at, settings),
        }
    }

    /// Called when the coordinator noticed a deadline late because it was suspended: all waits start again in full.
    pub fn restart_waits(&mut self, at: At, settings: &Settings) {
        match self {
            Group::Classic(group) => group.restart_waits(at, settings),
            Group::Consumer(group) => group.restart_waits(at, settings),
            Group::Streams(group) => group.restart_waits(at, settings),
            Group::Share(group) => group.restart_sessions(at, settings),
        }
    }

    /// When the group needs a tick, even if no call arrives.
    pub fn next_deadline(&self) -> Option<Moment> {
        match self {
            Group::Classic(group) => group.next_deadline(),
            Group::Consumer(group) => group.next_deadline(),
            Group::Streams(group) => group.next_deadline(),
            Group::Share(group) => group.next_deadline(),
        }
    }

    /// Checks what must hold after every change.
    pub fn validate(&self) -> Result<(), String> {
        match self {
            Group::Classic(group) => group.validate(),
            Group::Consumer(group) => group.validate(),
            Group::Streams(group) => group.validate(),
            Group::Share(group) => group.validate(),
        }
    }
}
