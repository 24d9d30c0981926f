//! The journal of a data directory, as its workers share it.
//!
//! Each worker submits one part at a time, and one write takes all parts that wait. No method uses the disk or a log:
//! the caller runs the writes, and brings each message to the worker that it concerns.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_hosting::syncs::{Drain, Limits, Occupancy, Outcome};
use klamm_log::{GROUP_COMMIT_BYTES_MAX, GroupCommit, Journal, JournalStamp, JournalWrite, Log, Spare};
use klamm_types::{Moment, TopicPartition};
use parking_lot::Mutex;

/// A task for the journal's owner.
#[derive(Debug)]
pub enum JournalTask {
    /// Run the write, pass its result to [`SharedJournal::written`], and call [`SharedJournal::start`] again.
    Write(JournalWrite),
    /// Call [`crate::Flusher::settle`] on this worker.
    Settle(usize, Outcome),
    /// Call [`crate::Flusher::sync`] on each partition's own worker. Any other worker would take the log for gone.
    Sync(Vec<TopicPartition>),
    /// Call [`SharedJournal::tick`] after this time.
    Tick(Duration),
}

#[derive(Debug)]
pub struct SharedJournal {
    state: Mutex<State>,
    /// These two change under the lock, and spare the workers and the producers that lock.
    is_open: AtomicBool,
    is_draining: AtomicBool,
    pub(crate) limits: Limits,
}

#[derive(Debug, Default)]
struct State {
    /// A failed journal stays here while it may have the only durable copy of some batches.
    journal: Option<Journal>,
    waiting: VecDeque<(usize, GroupCommit)>,
    /// The workers with a part in the running write.
    writing: Vec<usize>,
    drain: Option<Drain>,
    full_since: Option<Moment>,
    is_closed: bool,
    awaits_tick: bool,
    last_sync: Moment,
    last_syncer: usize,
}

impl SharedJournal {
    pub fn new(limits: Limits) -> SharedJournal {
        let is_readable = limits.group_commit_bytes_max <= GROUP_COMMIT_BYTES_MAX
            && limits.partition_bytes_max < GROUP_COMMIT_BYTES_MAX;
        assert!(is_readable, "recovery takes a larger group commit for damage");
        SharedJournal {
            state: Mutex::default(),
            is_open: false.into(),
            is_draining: false.into(),
            limits,
        }
    }

    /// Every recovered log MUST reach its worker before any later message does.
    pub fn open(&self, journal: Journal) {
        let mut state = self.state.lock();
        if !state.is_closed {
            state.journal = Some(journal);
            self.is_open.store(true, Ordering::Relaxed);
        }
    }

    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    /// Only then does [`SharedJournal::admit`] refuse anything.
    pub fn is_draining(&self) -> bool {
        self.is_draining.load(Ordering::Relaxed)
    }

    pub fn has_waiting_parts(&self) -> bool {
        !self.state.lock().waiting.is_empty()
    }

    pub fn stamp(&self) -> Option<JournalStamp> {
        self.state.lock().journal.as_ref().map(Journal::stamp)
    }

    /// Whether batches of this size may go to a worker now. If not, the caller asks again after the next
    /// [`crate::FlushTask::Drained`], or after a while.
    pub fn admit(&self, now: Moment, bytes: usize) -> bool {
        let mut state = self.state.lock();
        self.is_stuck(&state, now) || state.drain.as_mut().is_none_or(|drain| drain.admit(bytes))
    }

    /// Notes that a background sync has sent a file to the device. A stuck drain stays so until it really advances.
    pub fn keep_alive(&self, now: Moment) {
        let mut state = self.state.lock();
        if !self.is_stuck(&state, now)
            && let Some(drain) = &mut state.drain
        {
            drain.keep_alive(now);
        }
    }

    /// Begins the next write, unless one is running.
    pub fn start(&self, now: Moment) -> Vec<JournalTask> {
        let (state, mut tasks) = (&mut *self.state.lock(), Vec::new());
        self.follow_drain(state, now, &mut tasks);
        while state.writing.is_empty() && !state.waiting.is_empty() {
            let write = self.place(state);
            self.follow_drain(state, now, &mut tasks);
            if let Some(write) = write {
                state.full_since = None;
                tasks.push(JournalTask::Write(write));
            } else if self.may_wait_for_room(state, now) {
                break;
            } else if let Some((worker, _)) = state.waiting.pop_front() {
                tasks.push(JournalTask::Settle(worker, Outcome::Refused));
            }
        }
        tasks
    }

    /// Ends the running write, and returns the outcome for each of its workers.
    pub fn written(&self, now: Moment, result: std::io::Result<Spare>) -> Vec<(usize, Outcome)> {
        let state = &mut *self.state.lock();
        match result {
            Ok(spare) => {
                if let Some(journal) = &mut state.journal {
                    journal.written(spare);
                }
            }
            Err(error) => {
                tracing::error!(%error, "writing the journal failed; falling back to syncing segments");
                self.is_open.store(false, Ordering::Relaxed);
                self.set_drain(state, None);
                return state
                    .writing
                    .drain(..)
                    .map(|worker| (worker, Outcome::Refused))
                    .collect();
            }
        }
        let is_due = state.drain.is_none() && now.since(state.last_sync) >= self.limits.sync_interval;
        // The workers take turns.
        let workers = state.writing.iter().copied().filter(|_| is_due);
        let syncer = workers.min_by_key(|&worker| (worker <= state.last_syncer, worker));
        if let Some(worker) = syncer {
            (state.last_sync, state.last_syncer) = (now, worker);
        }
        let outcome = |worker| {
            (
                worker,
                Outcome::Written {
                    may_sync: syncer == Some(worker),
                },
            )
        };
        state.writing.drain(..).map(outcome).collect()
    }

    /// Returns the partitions for a [`JournalTask::Sync`] if the drain stands still, because their logs may have been
    /// away. [`SharedJournal::start`] MUST follow.
    pub fn tick(&self, now: Moment) -> Vec<TopicPartition> {
        let mut state = self.state.lock();
        state.awaits_tick = false;
        match &state.drain {
            Some(drain) if drain.standstill(now) >= self.limits.retry_interval => self.syncs_needed(&state),
            _ => Vec::new(),
        }
    }

    /// The partitions whose syncs a stuck or failed journal still needs. The owner asks at each checkpoint.
    pub fn overdue(&self) -> Vec<TopicPartition> {
        self.syncs_needed(&self.state.lock())
    }

    /// Takes no more parts in this run, and leaves the file as it is. MUST precede the clean closing of any log, because
    /// such a log counts as gone before it is synced.
    pub fn close(&self) {
        let mut state = self.state.lock();
        self.is_open.store(false, Ordering::Relaxed);
        self.set_drain(&mut state, None);
        state.is_closed = true;
        let journal = state.journal.take();
        // Closing a file may wait for its disk.
        drop(state);
        drop(journal);
    }

    /// Closes a failed journal once the segments have all its batches. Returns true if the owner may now create it anew.
    pub fn release_if_failed(&self) -> bool {
        let is_unneeded = |journal: &mut Journal| !self.is_open() && journal.holding().next().is_none();
        let released = self.state.lock().journal.take_if(is_unneeded);
        released.is_some()
    }

    pub(crate) fn submit(&self, worker: usize, part: GroupCommit) {
        self.state.lock().waiting.push_back((worker, part));
    }

    /// Frees the space of a log's synced batches, or without a log, of all the partition's batches. Returns whether a
    /// drain has advanced.
    pub(crate) fn free(&self, now: Moment, partition: TopicPartition, log: Option<&Log>) -> bool {
        let state = &mut *self.state.lock();
        let Some(journal) = &mut state.journal else {
            return false;
        };
        let before = occupancy(journal);
        match log {
            Some(log) => journal.segments_synced(partition, log),
            None => journal.forget(partition),
        }
        let after = occupancy(journal);
        let drain = state.drain.take().and_then(|drain| drain.updated(now, after));
        self.set_drain(state, drain);
        after != before
    }

    /// Whether the older half has batches of this partition.
    pub(crate) fn awaits(&self, partition: TopicPartition) -> bool {
        self.is_draining()
            && self
                .state
                .lock()
                .journal
                .as_ref()
                .is_some_and(|one| one.awaits(partition))
    }

    /// Joins as many waiting parts as fit into one write.
    fn place(&self, state: &mut State) -> Option<JournalWrite> {
        let journal = state.journal.as_mut().filter(|_| self.is_open())?;
        let room = journal.write_bytes_max();
        let (worker, mut joined) = state.waiting.pop_front_if(|(_, part)| part.encoded_size() <= room)?;
        state.writing.push(worker);
        let bytes_max = room.min(GROUP_COMMIT_BYTES_MAX);
        while let Some((worker, part)) = state
            .waiting
            .pop_front_if(|(_, part)| joined.encoded_size() + part.encoded_size() <= bytes_max)
        {
            joined.append(part);
            state.writing.push(worker);
        }
        Some(journal.place(joined).expect("the journal has room for these parts"))
    }

    /// Late flushes depose leaders, so the wait is bounded even while the drain advances.
    fn may_wait_for_room(&self, state: &mut State, now: Moment) -> bool {
        state.drain.is_some()
            && !self.is_stuck(state, now)
            && now.since(*state.full_since.get_or_insert(now)) < self.limits.stuck_after
    }

    fn is_stuck(&self, state: &State, now: Moment) -> bool {
        state
            .drain
            .as_ref()
            .is_some_and(|drain| drain.standstill(now) >= self.limits.stuck_after)
    }

    /// Begins or updates the drain, and keeps the ticks going until it ends or is stuck.
    fn follow_drain(&self, state: &mut State, now: Moment, tasks: &mut Vec<JournalTask>) {
        let Some(journal) = state.journal.as_ref().filter(|_| self.is_open()) else {
            return;
        };
        let drain = match state.drain.take() {
            Some(drain) => drain.updated(now, occupancy(journal)),
            None => Drain::begin(now, occupancy(journal))
                .inspect(|_| tasks.push(JournalTask::Sync(self.syncs_needed(state)))),
        };
        self.set_drain(state, drain);
        if state.drain.is_some() && !self.is_stuck(state, now) && !std::mem::replace(&mut state.awaits_tick, true) {
            tasks.push(JournalTask::Tick(self.limits.retry_interval));
        }
    }

    fn set_drain(&self, state: &mut State, drain: Option<Drain>) {
        self.is_draining.store(drain.is_some(), Ordering::Relaxed);
        state.drain = drain;
    }

    fn syncs_needed(&self, state: &State) -> Vec<TopicPartition> {
        let mut partitions: Vec<_> = match &state.journal {
            Some(journal) if self.is_open() => journal.awaiting_sync().collect(),
            Some(journal) => journal.holding().collect(),
            None => Vec::new(),
        };
        // The journal lists partitions in hash order, and a simulation must be repeatable.
        partitions.sort_unstable();
        partitions
    }
}

fn occupancy(journal: &Journal) -> Occupancy {
    Occupancy {
        logs: journal.awaiting_sync().len(),
        room: journal.room_in_half(),
    }
}
