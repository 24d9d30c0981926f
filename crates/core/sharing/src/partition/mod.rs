//! A share-partition on its leader, for one leader epoch.
//!
//! | a record that is | becomes | when |
//! | --- | --- | --- |
//! | available | locked | a fetch acquires it |
//! | available | finished | it turns out to be a marker, aborted or compacted |
//! | locked | finished | its holder accepts it, or reports a gap |
//! | locked | available | its holder releases it or leaves, or the lock expires |
//! | locked | waiting | the same, in a group with backoff |
//! | waiting | available | its backoff ends |
//! | locked | archiving | its holder rejects it, or its last delivery ends |
//! | archiving | finished | its dead letter is written, or the group has no dead-letter topic |
//!
//! Changes apply in memory at once and are never rolled back. Confirmations, redeliveries and dead letters wait until
//! the coordinator has committed the change.

mod acknowledge;
mod acquire;
mod backoff;
mod dead_letters;
mod limits;
mod order;
mod stall;
mod store;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::time::Duration;

use klamm_types::{EpochStarts, ErrorCode, LeaderEpoch, Moment};

use self::acknowledge::Unconfirmed;
use self::acquire::{Turn, Waiter};
use self::dead_letters::Writer;
use self::limits::Tally;
use self::order::Order;
use self::stall::LastProgress;
use self::store::{Phase, Store};
use crate::window::{State, Window, length};
use crate::{Attempts, Counters, Effect, Event, Gauges, Holding, LogOffsets, Member, Refusal, RequestId, Settings};

/// How long after the start of a committed load or write a leader may assume that no successor has confirmed anything.
pub const LEASE: Duration = Duration::from_millis(50);

/// The maximum number of waiting fetches, and of acknowledgements that wait for the coordinator.
pub const WAITERS_MAX: usize = 4096;

/// The locks, waiting requests and delivery state of one group in one partition.
#[derive(Debug)]
pub struct SharePartition {
    leader_epoch: LeaderEpoch,
    epochs: EpochStarts,
    settings: Settings,
    /// The time and the log's offsets in the latest step.
    now: Moment,
    log: LogOffsets,
    phase: Phase,
    store: Store,
    window: Window,
    /// Only kept up to date with backoff or key order.
    tally: Tally,
    order: Option<Order>,
    /// In the order of arrival. The waiter that gets the turn moves to the front.
    waiters: VecDeque<Waiter>,
    turn: Option<Turn>,
    unconfirmed: VecDeque<Unconfirmed>,
    dead_letter_writer: Writer,
    last_progress: Option<LastProgress>,
    counters: Counters,
}

impl SharePartition {
    /// `epochs` are the leader epochs of the log. The first step starts loading the state.
    pub fn new(leader_epoch: LeaderEpoch, epochs: EpochStarts, settings: Settings) -> SharePartition {
        SharePartition {
            leader_epoch,
            epochs,
            settings,
            now: Moment::default(),
            log: LogOffsets::default(),
            phase: Phase::Loading,
            store: Store::default(),
            window: Window::default(),
            tally: Tally::default(),
            order: None,
            waiters: VecDeque::new(),
            turn: None,
            unconfirmed: VecDeque::new(),
            dead_letter_writer: Writer::Idle,
            last_progress: None,
            counters: Counters::default(),
        }
    }

    pub fn step(&mut self, now: Moment, log: LogOffsets, event: Event, effects: &mut Vec<Effect>) {
        if let Phase::Closed(refusal) = self.phase {
            match event {
                Event::Fetch { id, .. } => effects.push(Effect::FetchFailed { id, refusal }),
                Event::Acknowledge { id, .. } => effects.push(Effect::Acknowledged {
                    id,
                    result: Err(refusal),
                }),
                _ => {}
            }
            return;
        }
        self.begin_step(now, log, effects);
        match event {
            Event::Fetch { id, member, attempts } => self.enqueue(id, member, attempts, effects),
            Event::Cancel(id) => self.dequeue(id),
            Event::Acknowledge { id, member, batches } => self.acknowledge(id, &member, &batches, effects),
            Event::Unsent { member, acquired } => self.take_back(&member, &acquired),
            Event::SessionOpened => self.store.revalidation = self.store.change(),
            Event::SessionClosed(member) => {
                self.fail_fetches_of(&member, effects);
                self.counters.released += self.release_where(|span| span.is_held_by(&member));
            }
            Event::Paused(member, pause) => self.extend_locks(&member, pause),
            Event::Stored(result) => self.on_stored(result, effects),
            Event::StartFound(start) => self.on_start_found(start),
            Event::DeadLettersWritten(written) => self.on_dead_letters_written(&written),
            Event::Configured(settings) => {
                let before = std::mem::replace(&mut self.settings, settings);
                if (settings.read_committed, settings.key_order) != (before.read_committed, before.key_order) {
                    self.outdate_turn();
                    self.restart_order();
                }
            }
            Event::Tick => {}
            Event::Close(code) => self.close(code, effects),
        }
        self.finish_step(effects);
    }

    /// When the next [`Event::Tick`] is due.
    pub fn deadline(&self) -> Option<Moment> {
        let locks = self.window.spans.iter().filter_map(|span| match span.state {
            State::Locked { until, .. } => Some(until),
            _ => backoff::wait_end(span, &self.settings),
        });
        locks
            .chain(self.predecessor_deadline())
            .chain(self.confirmation_deadline())
            .chain(self.dead_letter_writer.deadline())
            .min()
    }

    pub fn settings(&self) -> &Settings {
        &self.settings
    }

    pub fn has_waiters(&self) -> bool {
        !self.waiters.is_empty()
    }

    /// Whether the start offset is committed. No fetch may succeed earlier, not even without records.
    pub fn is_started(&self) -> bool {
        matches!(self.phase, Phase::Active { started } if started <= self.store.committed)
    }

    /// Whether this fetch waits for the coordinator or for a read, and not for records. The shell holds such a fetch
    /// beyond its maximum wait; otherwise a consumer with short waits would never get a record.
    pub fn is_preparing(&self, id: RequestId) -> bool {
        let waiter = self.waiters.iter().find(|waiter| waiter.id == id);
        self.awaits_coordinator(id) || waiter.is_some_and(|waiter| self.deliverable(waiter.attempts).is_some())
    }

    /// Whether this fetch may not be answered yet, not even without records.
    pub fn awaits_coordinator(&self, id: RequestId) -> bool {
        let waiter = self.waiters.iter().find(|waiter| waiter.id == id);
        waiter.is_some_and(|waiter| !self.is_started() || waiter.revalidation > self.store.committed)
    }

    /// Whether the share-partition can be dropped without losing anything.
    pub fn is_idle(&self) -> bool {
        let mut states = self.window.spans.iter().map(|span| &span.state);
        self.waiters.is_empty()
            && self.unconfirmed.is_empty()
            && (self.phase == Phase::Loading || self.store.committed == self.store.latest)
            && states.all(|state| matches!(state, State::Available { .. } | State::Finished))
    }

    /// The current holding, unless it equals `known`. The shell reports it before it answers any request.
    pub fn holding_since(&self, known: &Holding) -> Option<Holding> {
        let holders = self.window.spans.iter().filter_map(|span| match &span.state {
            State::Locked { member, .. } if self.settings.is_last_attempt(span.delivery_count) => {
                Some((member, Attempts::Last))
            }
            State::Locked { member, .. } => Some((member, Attempts::Ordinary)),
            _ => None,
        });
        let mut previous = None;
        let holders = holders.filter(move |holder| previous.replace(*holder) != Some(*holder));
        let due = self.deliverable(Attempts::Last).map(|offsets| offsets.start);
        let known_holders = known.holders.iter().map(|(member, held)| (member, *held));
        (due != known.due || holders.clone().ne(known_holders)).then(|| Holding {
            holders: holders.map(|(member, held)| (member.clone(), held)).collect(),
            due,
            lock_duration: self.settings.lock_duration,
        })
    }

    /// The counts since the previous call.
    pub fn take_counters(&mut self) -> Counters {
        std::mem::take(&mut self.counters)
    }

    /// `None` until the start offset is committed.
    pub fn gauges(&self, log: LogOffsets) -> Option<Gauges> {
        let start = self.window.start.max(log.start);
        let mut gauges = Gauges {
            start,
            lag: length(&(start..log.high_watermark)),
            hot_key: self.order.as_ref().and_then(|order| order.keys.hottest()),
            ..Gauges::default()
        };
        for span in &self.window.spans {
            let records = length(&(span.offsets.start.max(start)..span.offsets.end.min(log.high_watermark)));
            match span.state {
                State::Available { .. } => {
                    gauges.retrying += if span.delivery_count > 0 { records } else { 0 };
                    gauges.blocked += if span.is_blocked { records } else { 0 };
                }
                State::Waiting { .. } => {
                    gauges.retrying += records;
                    gauges.waiting += records;
                }
                State::Locked { .. } => {
                    gauges.locked += records;
                    gauges.retrying += if span.delivery_count > 1 { records } else { 0 };
                }
                State::Archiving { .. } => gauges.archiving += records,
                State::Finished => gauges.lag -= records,
            }
        }
        self.is_started().then_some(gauges)
    }

    /// Checks the internal state after a step.
    ///
    /// # Errors
    /// Names the first rule that is broken.
    pub fn validate(&self) -> Result<(), &'static str> {
        if self.store.committed > self.store.latest {
            return Err("a change is committed that was never made");
        }
        if self.turn.is_some() && self.waiters.is_empty() {
            return Err("a turn has no fetch");
        }
        if self.deadline().is_some_and(|deadline| deadline < self.now) {
            return Err("a deadline was missed");
        }
        if self.next_turn().is_some() && !self.store.is_busy() {
            return Err("a fetch waits although records are available");
        }
        self.window.validate()
    }

    fn begin_step(&mut self, now: Moment, log: LogOffsets, effects: &mut Vec<Effect>) {
        (self.now, self.log) = (now, log);
        // The log may not list the current epoch until it has a batch.
        self.epochs.assign(self.leader_epoch, log.end);
        self.follow_log_start(effects);
        self.counters.expired +=
            self.release_where(|span| matches!(span.state, State::Locked { until, .. } if until <= now));
    }

    fn finish_step(&mut self, effects: &mut Vec<Effect>) {
        self.follow_log_start(effects);
        self.archive(effects);
        self.end_waits();
        self.settle_keys();
        self.window.normalize();
        self.count_records();
        self.track_due();
        self.track_progress();
        self.confirm(effects);
        // The write goes first, so that it is under way while the shell reads.
        self.send_to_store(effects);
        self.give_turn(effects);
    }

    /// Forgets deleted records, including locked ones. Their acknowledgements still succeed.
    fn follow_log_start(&mut self, effects: &mut Vec<Effect>) {
        if matches!(self.phase, Phase::Active { .. }) && self.window.start < self.log.start {
            self.store.finish_offsets(self.window.start..self.log.start);
            for span in self.window.advance_to(self.log.start) {
                dead_letters::report_discarded(&span, &mut self.counters, effects);
            }
        }
    }

    fn extend_locks(&mut self, holder: &Member, pause: Duration) {
        for span in &mut self.window.spans {
            if let State::Locked { member, until } = &mut span.state
                && member == holder
            {
                *until = *until + pause;
            }
        }
    }

    fn close(&mut self, code: ErrorCode, effects: &mut Vec<Effect>) {
        let refusal = Refusal {
            code,
            message: code.sentence(),
        };
        self.fail_unconfirmed(refusal, effects);
        effects.extend(
            self.waiters
                .drain(..)
                .map(|waiter| Effect::FetchFailed { id: waiter.id, refusal }),
        );
        self.phase = Phase::Closed(refusal);
        self.turn = None;
        self.window = Window::default();
        self.order = None;
        self.dead_letter_writer = Writer::Idle;
        effects.push(Effect::Closed(code));
    }
}
