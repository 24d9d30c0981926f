//! Runs a loaded shard: decisions are made in bundles, and answers wait for the log.
//!
//! ```text
//!  call* | tick | topics ──► decide, apply ──► end_bundle ──► one batch to append ··· committed ──► answers
//! ```
//!
//! Decisions are applied at once. All records of a bundle are appended as one batch. An answer waits until everything
//! appended before it is committed, even if its own decision wrote nothing: the state that it rests on could still be
//! lost. A caller that waits too long gets COORDINATOR_NOT_AVAILABLE, because the outcome is unknown; later answers
//! keep waiting. A refused append ends the shard, since its state is ahead of the log.
//!
//! Groups and transactions are two kinds of shard, behind the same trait [`Coordinator`]. The records of a transaction
//! and its end need batches of their own; a bundle with such records is appended as several batches, in order.

mod coordinator;
mod read_only;

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, Moment, Timestamp};

use crate::batch::BatchKind;
use crate::call::CallId;
use crate::group::Change;
use crate::history;
use crate::memory::Memory;
use crate::reply::Reply;
use crate::settings::Settings;
use crate::shard::{At, Event, Shard, TopicsAge};
use crate::topics::Topics;

pub use coordinator::{Coordinator, Decided, Written};

/// Limits and timeouts of a shard that is serving.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// A bundle of this size takes no further call.
    pub bundle_bytes_max: usize,
    /// A decision with more bytes of records is rejected.
    pub decision_bytes_max: usize,
    /// How many bundles may wait for their commit. Further calls are not accepted until there is room.
    pub waiting_max: usize,
    /// `offsets.commit.timeout.ms`: how long a caller waits for a commit.
    pub commit_timeout: Duration,
    /// If a tick is later than this, the process was suspended: no member is removed for its silence in that time.
    pub late_max: Duration,
}

impl Default for Limits {
    fn default() -> Limits {
        Limits {
            bundle_bytes_max: 256 << 10,
            decision_bytes_max: 16 << 20,
            waiting_max: 64,
            commit_timeout: Duration::from_secs(5),
            late_max: Duration::from_millis(500),
        }
    }
}

/// The answer to a call.
pub type Answer<R = Reply> = (CallId, Result<R, ErrorCode>);

/// A record in the form that the log takes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogRecord {
    pub timestamp: Timestamp,
    pub key: Bytes,
    pub value: Option<Bytes>,
}

/// Identifies an append; increasing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct CommitId(pub u64);

/// Records to append as one batch. [`Serving::committed`] reports the outcome.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Append {
    pub commit: CommitId,
    pub kind: BatchKind,
    /// Empty for a marker.
    pub records: Vec<LogRecord>,
}

/// Answers to send now, and effects to carry out. The effects of groups are entries of their history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Told<R = Reply, E = history::Entry> {
    pub answers: Vec<Answer<R>>,
    pub effects: Vec<E>,
}

impl<R, E> Default for Told<R, E> {
    fn default() -> Self {
        Told {
            answers: Vec::new(),
            effects: Vec::new(),
        }
    }
}

/// What a shard of this kind tells.
pub type ToldBy<S> = Told<<S as Coordinator>::Reply, <S as Coordinator>::Effect>;

/// An append was refused: this shard must not answer any more calls.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refused<R = Reply> {
    pub code: ErrorCode,
    /// For the callers that waited for this append; all others are to get NOT_COORDINATOR.
    pub answers: Vec<Answer<R>>,
}

/// A decision needs a record that cannot be written. Nothing has changed.
#[derive(Debug, thiserror::Error)]
pub enum Unwritable {
    #[error("encoding a record of a coordinator")]
    Encode(#[from] klamm_wire::EncodeError),
    #[error("the records of a decision take more than {max} bytes")]
    TooLarge { max: usize },
}

/// The result of a tick.
#[derive(Debug)]
pub struct Ticked<C = Change> {
    pub changes: Vec<C>,
    /// The tick was so late that all waits were restarted.
    pub was_late: bool,
}

/// See the module.
#[derive(Debug)]
pub struct Serving<S: Coordinator = Shard> {
    shard: S,
    limits: Limits,
    bundle: Bundle<S::Reply, S::Effect>,
    last_commit: CommitId,
    /// In the order of the appends.
    waiting: VecDeque<Waiting<S::Reply, S::Effect>>,
    memory_refusals: u64,
}

/// Decisions whose records are not appended yet.
#[derive(Debug)]
struct Bundle<R, E> {
    /// One for each batch.
    batches: Vec<(BatchKind, Vec<LogRecord>)>,
    bytes: usize,
    told: Told<R, E>,
}

impl<R, E> Default for Bundle<R, E> {
    fn default() -> Self {
        Bundle {
            batches: Vec::new(),
            bytes: 0,
            told: Told::default(),
        }
    }
}

/// Answers that wait for a commit.
#[derive(Debug)]
struct Waiting<R, E> {
    /// The first append of the bundle, if the bundle wrote anything.
    first: Option<CommitId>,
    commit: CommitId,
    until: Moment,
    /// The answers are empty once these callers were answered because of the timeout.
    told: Told<R, E>,
}

impl Serving {
    /// Replaces settings and topics.
    ///
    /// # Errors
    /// A record cannot be written: the shard must be dropped.
    pub fn surroundings_changed(
        &mut self,
        at: At,
        settings: Arc<Settings>,
        topics: Arc<Topics>,
        age: TopicsAge,
    ) -> Result<Vec<Change>, Unwritable> {
        self.shard.set_settings(settings);
        self.shard.set_topics(topics, age);
        self.handle(at, Event::TopicsChanged)
    }
}

impl Serving<crate::transactions::Shard> {
    /// Replaces the shard's limit on transactional ids.
    pub fn set_ids_max(&mut self, ids_max: usize) {
        self.shard.set_ids_max(ids_max);
    }
}

impl<S: Coordinator> Serving<S> {
    /// For a shard that is loaded and started.
    pub fn new(shard: S, limits: Limits) -> Serving<S> {
        Serving {
            shard,
            limits,
            bundle: Bundle::default(),
            last_commit: CommitId::default(),
            waiting: VecDeque::new(),
            memory_refusals: 0,
        }
    }

    pub fn shard(&self) -> &S {
        &self.shard
    }

    /// See [`Coordinator::set_memory`].
    pub fn set_memory(&mut self, memory: Memory) {
        self.shard.set_memory(memory);
    }

    /// How many calls the memory budget has refused since this was last asked.
    pub fn take_memory_refusals(&mut self) -> u64 {
        std::mem::take(&mut self.memory_refusals)
    }

    /// Whether a call may begin a bundle.
    pub fn has_room(&self) -> bool {
        self.waiting.len() < self.limits.waiting_max
    }

    /// Whether the bundle takes no further call.
    pub fn bundle_is_full(&self) -> bool {
        self.bundle.bytes >= self.limits.bundle_bytes_max
    }

    /// Decides a call as part of the open bundle. The changes are returned for observers.
    ///
    /// # Errors
    /// The call needs a record that cannot be written, for example because a name is longer than the schema allows. The
    /// caller gets an error.
    pub fn call(&mut self, at: At, id: CallId, call: S::Call) -> Result<Vec<S::Change>, Unwritable> {
        let decided = self.handle(at, S::called(id, call));
        if decided.is_err() {
            let answer = (id, Err(ErrorCode::UnknownServerError));
            self.bundle.told.answers.push(answer);
        }
        decided
    }

    /// The deadline of [`Coordinator::next_deadline`] has passed.
    ///
    /// # Errors
    /// A record cannot be written: the shard must be dropped.
    pub fn tick(&mut self, at: At) -> Result<Ticked<S::Change>, Unwritable> {
        let was_late = self.shard.late_by(at.moment) > self.limits.late_max;
        if was_late {
            self.shard.restart_waits(at);
        }
        let changes = self.handle(at, S::TICK)?;
        self.shard.ticked(at);
        Ok(Ticked { changes, was_late })
    }

    /// Decides any event as part of the open bundle.
    ///
    /// # Errors
    /// A record cannot be written. Nothing has changed.
    pub fn handle(&mut self, at: At, event: S::Event) -> Result<Vec<S::Change>, Unwritable> {
        self.accept(at, self.shard.decide(at, event))
    }

    fn accept(&mut self, at: At, decided: Decided<S>) -> Result<Vec<S::Change>, Unwritable> {
        let (written, bytes) = self.encoded(&decided.changes)?;
        self.shard.apply(at, &decided.changes);
        self.bundle.add(at.wall, written);
        self.bundle.bytes += bytes;
        self.memory_refusals += u64::from(decided.lacks_memory);
        let answers = decided.replies.into_iter().map(|(call, reply)| (call, Ok(reply)));
        self.bundle.told.answers.extend(answers);
        self.bundle.told.effects.extend(decided.effects);
        Ok(decided.changes)
    }

    /// The encoded records among the changes, and their size.
    fn encoded(&self, changes: &[S::Change]) -> Result<(Vec<Written>, usize), Unwritable> {
        let max = self.limits.decision_bytes_max;
        let (mut all, mut bytes) = (Vec::new(), 0);
        for change in changes {
            let Some(written) = S::written(change)? else { continue };
            if let Some((key, value)) = &written.record {
                bytes += key.len() + value.as_ref().map_or(0, Bytes::len);
            }
            if bytes > max {
                return Err(Unwritable::TooLarge { max });
            }
            all.push(written);
        }
        Ok((all, bytes))
    }

    /// Ends the bundle: returns its records to append, in this order. Its answers wait for everything appended so far.
    pub fn end_bundle(&mut self, now: Moment) -> (ToldBy<S>, Vec<Append>) {
        let bundle = std::mem::take(&mut self.bundle);
        let mut told = bundle.told;
        let mut appends = Vec::with_capacity(bundle.batches.len());
        for (kind, records) in bundle.batches {
            self.last_commit = CommitId(self.last_commit.0 + 1);
            let commit = self.last_commit;
            appends.push(Append { commit, kind, records });
        }
        let must_wait = !appends.is_empty() || !self.waiting.is_empty();
        let says_nothing = appends.is_empty() && told.answers.is_empty() && told.effects.is_empty();
        if must_wait && !says_nothing {
            let mut waits = std::mem::take(&mut told);
            if is_planted(Bug::AnswerBeforeCommit) {
                told.answers = std::mem::take(&mut waits.answers);
            }
            self.waiting.push_back(Waiting {
                first: appends.first().map(|append| append.commit),
                commit: self.last_commit,
                until: now + self.limits.commit_timeout,
                told: waits,
            });
        }
        (told, appends)
    }

    /// Handles the outcome of an append: it was committed, with all before it, or refused.
    ///
    /// # Errors
    /// The append was refused. Its records may be in the log or not; the next shard loads whatever is there.
    pub fn committed(
        &mut self,
        commit: CommitId,
        outcome: Result<(), ErrorCode>,
    ) -> Result<ToldBy<S>, Refused<S::Reply>> {
        match outcome {
            Ok(()) => {
                let mut told = Told::default();
                while let Some(waiting) = self.waiting.pop_front_if(|first| first.commit <= commit) {
                    told.answers.extend(waiting.told.answers);
                    told.effects.extend(waiting.told.effects);
                }
                Ok(told)
            }
            Err(code) => {
                let for_callers = code_for_callers(code);
                // Earlier appends may still be committed.
                let rests_on = |waiting: &Waiting<_, _>| {
                    let first = waiting.first.unwrap_or(waiting.commit);
                    first <= commit && commit <= waiting.commit
                };
                let refused = self.waiting.drain(..).filter(rests_on);
                let callers = refused.flat_map(|waiting| waiting.told.answers);
                let answers = callers.map(|(call, _)| (call, Err(for_callers))).collect();
                Err(Refused { code, answers })
            }
        }
    }

    /// When the next waiting caller times out.
    pub fn next_expiry(&self) -> Option<Moment> {
        let mut waiting = self.waiting.iter();
        waiting
            .find(|waiting| !waiting.told.answers.is_empty())
            .map(|first| first.until)
    }

    /// Answers the callers whose time is up with COORDINATOR_NOT_AVAILABLE. Their requests may still be committed, so
    /// the state stays as it is, and later callers keep waiting.
    pub fn expire_calls(&mut self, now: Moment) -> Vec<Answer<S::Reply>> {
        let mut told = Vec::new();
        for waiting in self.waiting.iter_mut().take_while(|waiting| waiting.until <= now) {
            let callers = std::mem::take(&mut waiting.told.answers).into_iter();
            told.extend(callers.map(|(call, _)| (call, Err(ErrorCode::CoordinatorNotAvailable))));
        }
        told
    }
}

impl<R, E> Bundle<R, E> {
    /// Adds records to the last batch as long as they may share it.
    fn add(&mut self, timestamp: Timestamp, written: Vec<Written>) {
        for Written { kind, record } in written {
            let is_marker = matches!(kind, BatchKind::Marker(_));
            if is_marker || self.batches.last().is_none_or(|(last, _)| *last != kind) {
                self.batches.push((kind, Vec::new()));
            }
            if let (Some((_, records)), Some((key, value))) = (self.batches.last_mut(), record) {
                records.push(LogRecord { timestamp, key, value });
            }
        }
    }
}

/// Translates the error of a refused append for clients: retry, find the coordinator again, or give up.
fn code_for_callers(code: ErrorCode) -> ErrorCode {
    match code {
        ErrorCode::UnknownTopicOrPartition
        | ErrorCode::NotEnoughReplicas
        | ErrorCode::NotEnoughReplicasAfterAppend
        | ErrorCode::RequestTimedOut
        | ErrorCode::ThrottlingQuotaExceeded => ErrorCode::CoordinatorNotAvailable,
        ErrorCode::NotLeaderOrFollower | ErrorCode::KafkaStorageError => ErrorCode::NotCoordinator,
        _ => ErrorCode::UnknownServerError,
    }
}

#[cfg(test)]
#[path = "serving_test.rs"]
mod tests;
