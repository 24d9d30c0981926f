//! Keeps a record's last attempt apart from all other records of its group on one broker, so that a record which
//! crashes its consumer cannot use up the last attempt of another record.
//!
//! Each share-partition reports its [`Holding`], and each fetch asks for an [`Admission`]. Any member without records may
//! take a last attempt. A busy queue may have no such member, so one member *drains*: it acquires nothing until it has
//! finished its records. The other members pass over the last attempt meanwhile.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::planted::{Bug, is_planted};
use klamm_types::{Moment, Offset, TopicPartition};

use crate::{Attempts, Member};

/// How long fetches ignore a last attempt that could not be read, so that other partitions keep moving.
const UNREADABLE_PAUSE: Duration = Duration::from_secs(1);

/// The locks of one share-partition, and its next last attempt.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Holding {
    /// A member may appear several times.
    pub(crate) holders: Vec<(Member, Attempts)>,
    pub(crate) due: Option<Offset>,
    pub(crate) lock_duration: Duration,
}

/// What a member says about its work for other brokers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Readiness {
    /// Kafka's clients say nothing, so only their locks on this broker count.
    Unknown,
    Busy,
    /// The member holds no records, but other brokers may send some at any time.
    Idle,
    /// The member starts no other record until this fetch ends.
    Ready,
}

/// What a fetch may acquire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Admission {
    Ordinary,
    /// One last attempt in this partition. The fetch should not wait for records.
    LastAttempt(TopicPartition, Offset),
    /// Nothing, because a last attempt waits for the member to finish its records.
    Draining,
    /// Nothing, because the member holds a last attempt.
    Isolated,
}

/// The holdings of one group on one broker.
#[derive(Debug, Default)]
pub struct Holdings {
    partitions: BTreeMap<TopicPartition, Arc<Holding>>,
    /// The holders of last attempts. This map and the next are usually empty, which makes an admission cheap.
    isolated: BTreeMap<TopicPartition, Vec<Member>>,
    due: BTreeMap<TopicPartition, Due>,
}

/// A last attempt that waits for a member.
#[derive(Debug)]
struct Due {
    offset: Offset,
    /// When the record became available, or when its pause ends.
    from: Moment,
    /// The draining member, and when another member may replace it.
    drainer: Option<(Member, Moment)>,
    /// The drainer's time. It doubles with each replacement, so it eventually outlasts the longest job.
    patience: Duration,
}

impl Admission {
    pub fn attempts_in(self, partition: TopicPartition) -> Attempts {
        match self {
            Admission::Ordinary => Attempts::Ordinary,
            Admission::LastAttempt(chosen, _) if chosen == partition => Attempts::Last,
            _ => Attempts::None,
        }
    }
}

impl Holdings {
    /// Replaces a partition's holding. Returns whether waiting fetches may now get another admission.
    pub fn report(&mut self, now: Moment, partition: TopicPartition, holding: Arc<Holding>) -> bool {
        let known = self.due.remove(&partition);
        let was_due = known.is_some();
        if let Some(offset) = holding.due {
            let due = known.filter(|due| due.offset == offset).unwrap_or(Due {
                offset,
                from: now,
                drainer: None,
                patience: holding.lock_duration,
            });
            self.due.insert(partition, due);
        }
        let isolated = holding.holders.iter().filter(|(_, held)| *held == Attempts::Last);
        let isolated = Vec::from_iter(isolated.map(|(member, _)| member.clone()));
        let has_changed = self.isolated.remove(&partition).unwrap_or_default() != isolated;
        if !isolated.is_empty() {
            self.isolated.insert(partition, isolated);
        }
        self.partitions.insert(partition, holding);
        has_changed || was_due || !self.due.is_empty()
    }

    /// Removes the holding of an unloaded share-partition, unless its successor has already reported.
    pub fn withdraw(&mut self, partition: TopicPartition, holding: &Arc<Holding>) {
        if self
            .partitions
            .get(&partition)
            .is_some_and(|known| Arc::ptr_eq(known, holding))
        {
            self.partitions.remove(&partition);
            self.isolated.remove(&partition);
            self.due.remove(&partition);
        }
    }

    /// Decides what a member's fetch of these partitions may acquire.
    pub fn admit(
        &mut self,
        now: Moment,
        member: &Member,
        readiness: Readiness,
        partitions: impl IntoIterator<Item = TopicPartition>,
    ) -> Admission {
        if !self.allows(member, Attempts::Ordinary) {
            return Admission::Isolated;
        }
        if self.due.is_empty() {
            return Admission::Ordinary;
        }
        let due = partitions
            .into_iter()
            .filter_map(|partition| Some((partition, self.due.get(&partition)?)));
        let mut due = Vec::from_iter(due.filter(|(_, due)| due.from <= now));
        due.sort_by_key(|(_, due)| due.from);
        let Some(&(partition, oldest)) = due.first() else {
            return Admission::Ordinary;
        };
        if matches!(readiness, Readiness::Unknown | Readiness::Ready) && self.allows(member, Attempts::Last) {
            return Admission::LastAttempt(partition, oldest.offset);
        }
        let drains = |due: &Due| due.drainer.as_ref().is_some_and(|(drainer, _)| drainer == member);
        if readiness == Readiness::Idle || due.iter().any(|(_, due)| drains(due)) {
            return Admission::Draining;
        }
        let is_vacant = |due: &Due| due.drainer.as_ref().is_none_or(|(_, until)| *until <= now);
        let vacant = due
            .iter()
            .find(|(_, due)| is_vacant(due))
            .map(|(partition, _)| *partition);
        let Some(due) = vacant.and_then(|partition| self.due.get_mut(&partition)) else {
            return Admission::Ordinary;
        };
        if due.drainer.is_some() {
            due.patience *= 2;
        }
        due.drainer = Some((member.clone(), now + due.patience));
        Admission::Draining
    }

    /// Whether the member may acquire such records now. A member's other fetch can outdate an admission.
    pub fn allows(&self, member: &Member, attempts: Attempts) -> bool {
        match attempts {
            Attempts::Ordinary => {
                self.isolated.values().flatten().all(|holder| holder != member)
                    || is_planted(Bug::FetchBesideLastAttempt)
            }
            Attempts::Last => {
                let mut holders = self.partitions.values().flat_map(|holding| &holding.holders);
                holders.all(|(holder, _)| holder != member)
            }
            Attempts::None => false,
        }
    }

    /// A fetch with this admission has ended. If its last attempt is still due, the record could not be read.
    pub fn fetched(&mut self, now: Moment, admission: Admission) {
        if let Admission::LastAttempt(partition, offset) = admission
            && let Some(due) = self.due.get_mut(&partition).filter(|due| due.offset == offset)
        {
            due.from = now + UNREADABLE_PAUSE;
        }
    }

    /// The member's session has ended, so another member has to drain.
    pub fn left(&mut self, member: &Member) {
        for due in self.due.values_mut() {
            due.drainer.take_if(|(drainer, _)| drainer == member);
        }
    }
}
