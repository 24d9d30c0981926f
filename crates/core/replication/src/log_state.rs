//! The state of a replica's log: how far it is accepted, written and flushed, and which operations are pending.
//!
//! Both roles use it, and it outlives them. It issues all appends, flushes and truncations and handles their results,
//! so their order is enforced in one place.

mod start;
mod truncation;

use std::collections::VecDeque;

use klamm_record::Batch;
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{
    EpochStarts, HighWatermark, LeaderEpoch, LocalStartOffset, LogStartOffset, Moment, Offset, Timestamp,
};

use crate::effect::{self, Effect, Lane};
use crate::endorsements::Endorsements;
use crate::epochs::EpochTable;
use crate::event::{AppendId, FlushId};
use crate::flush_limits::FlushLimits;
use crate::producers::ProducerTable;
use crate::tier::TierStart;
use crate::view::{Durability, OpenedLog};
use start::Tiering;

/// An append that has been issued and has not completed.
#[derive(Clone, Copy, Debug)]
pub(crate) struct PendingAppend {
    pub append: AppendId,
    pub next_offset: Offset,
    pub bytes: u64,
    pub since: Moment,
}

/// How to truncate the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Truncation {
    To(Offset),
    RestartAt(Offset),
}

#[derive(Debug)]
enum TruncationState {
    No,
    /// Waits until no append and no flush is pending.
    Wanted(Truncation),
    Given(Truncation),
}

/// Whether written records must be flushed now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FlushNeed {
    /// Only flushed records count, or the follower must flush to grant more credit.
    Always,
    /// Only after [`crate::Event::FlushDue`].
    WhenDue,
}

/// The unflushed mark: a durable note beside the log that its records count before they are flushed. Only one change to
/// it is pending at a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum UnflushedMark {
    Absent,
    /// Found when the log was opened, and not reported by a registration yet. Unflushed records may have been lost in a
    /// crash of the machine, and flushing the rest does not bring them back. The mark therefore stays until it has been
    /// reported, even if the process restarts first.
    Untold,
    Setting,
    Set,
    Removing,
}

#[derive(Debug)]
pub(crate) struct LogState {
    /// The first offset that may be read. It may lie inside a batch.
    pub log_start: LogStartOffset,
    /// The first offset that the disk serves.
    pub local_start: LocalStartOffset,
    tiering: Tiering,
    /// The log start that is on the disk, and the one that is being stored.
    pub log_start_stored: LogStartOffset,
    log_start_storing: Option<LogStartOffset>,
    /// The offset that the next batch gets.
    pub accepted: Offset,
    pub written: Offset,
    pub flushed: Offset,
    /// The end of the records that recovery has found. They may be durable although `flushed` is still lower.
    pub recovered: Offset,
    pub high_watermark: HighWatermark,
    /// Below this offset, the log may lack expired tombstones and transaction markers.
    pub recopy_offset: Offset,
    pub epochs: EpochTable,
    pub endorsements: Endorsements,
    pub is_storing_endorsements: bool,
    pub producers: ProducerTable,
    pending: VecDeque<PendingAppend>,
    appends_given: u64,
    pub flushing: Option<FlushId>,
    pub flushes_given: u64,
    flush_due: bool,
    /// Written since the latest flush was started.
    uncovered_bytes: u64,
    /// The end of the latest flush that was started.
    flushing_to: Offset,
    /// When the [`FlushLimits`] require the next flush.
    pub flush_at: Option<Moment>,
    mark: UnflushedMark,
    truncation: TruncationState,
    /// The leader may lack the records that the pending truncation removes.
    pub has_diverged: bool,
    /// The producer state with which a restarted log begins.
    inherited: ProducerTable,
    /// The leader epochs with which a log begins that restarts at the tiered end.
    inherited_epochs: Option<EpochStarts>,
    /// The log start that the leader or the tier has named for the pending restart.
    inherited_log_start: LogStartOffset,
    /// The replica has stopped: accepted batches may never be written.
    stopped: bool,
}

impl LogState {
    pub fn new(opened: OpenedLog, producer_ids_max: usize) -> LogState {
        let mut producers = opened.producers;
        producers.limit(producer_ids_max);
        let local_start = opened.local_start.max(LocalStartOffset(opened.log_start.0));
        // The checkpoint may be above the log end if recovery truncated the log.
        let high_watermark = HighWatermark(opened.high_watermark.0.clamp(local_start.0, opened.log_end.0));
        producers.committed(high_watermark);
        LogState {
            log_start: opened.log_start,
            local_start,
            tiering: Tiering::Unknown,
            log_start_stored: opened.log_start,
            log_start_storing: None,
            accepted: opened.log_end,
            written: opened.log_end,
            flushed: opened.flushed.min(opened.log_end),
            recovered: opened.log_end,
            high_watermark,
            recopy_offset: opened.recopy_offset,
            epochs: EpochTable::new(opened.epochs, opened.log_start),
            endorsements: opened.endorsements,
            is_storing_endorsements: false,
            producers,
            pending: VecDeque::new(),
            appends_given: 0,
            flushing: None,
            flushes_given: 0,
            flush_due: false,
            uncovered_bytes: 0,
            flushing_to: Offset(0),
            flush_at: None,
            mark: if opened.unflushed_mark {
                UnflushedMark::Untold
            } else {
                UnflushedMark::Absent
            },
            truncation: TruncationState::No,
            has_diverged: false,
            inherited: ProducerTable::default(),
            inherited_log_start: LogStartOffset(0),
            inherited_epochs: None,
            stopped: false,
        }
    }

    /// The disk holds no records, and none are being written.
    pub fn is_empty(&self) -> bool {
        self.accepted == self.local_start.into()
    }

    /// The epoch of the last accepted record.
    pub fn last_epoch(&self) -> LeaderEpoch {
        self.epochs.last_record_epoch(self.accepted)
    }

    /// Appends batches to the log. Their offsets and epochs are set and continue the log.
    pub fn append(&mut self, batches: Vec<Batch>, now: (Moment, Timestamp), effects: &mut Vec<Effect>) {
        let (mut bytes, mut aborted) = (0, Vec::new());
        for batch in &batches {
            debug_assert!(batch.base_offset() >= self.accepted, "batches continue the log");
            self.epochs.assign(batch.leader_epoch(), batch.base_offset());
            aborted.extend(self.producers.replay(batch, now.1));
            self.accepted = batch.next_offset();
            bytes += batch.size() as u64;
        }
        self.appends_given += 1;
        let append = AppendId(self.appends_given);
        self.pending.push_back(PendingAppend {
            append,
            next_offset: self.accepted,
            bytes,
            since: now.0,
        });
        effects.push(Effect::Append {
            append,
            batches,
            aborted,
        });
    }

    /// Completes the oldest pending append; `None` if `append` is a different one.
    pub fn append_written(&mut self, append: AppendId) -> Option<PendingAppend> {
        if self.pending.front()?.append != append {
            return None;
        }
        let done = self.pending.pop_front()?;
        self.written = done.next_offset;
        self.uncovered_bytes += done.bytes;
        Some(done)
    }

    /// Only for a planted bug: a leader must never assign the same offsets again.
    pub fn give_offsets_again(&mut self) {
        self.pending.clear();
        self.accepted = self.written;
        self.producers = ProducerTable::new(self.written);
    }

    pub fn oldest_pending(&self) -> Option<&PendingAppend> {
        self.pending.front()
    }

    /// No append or truncation is pending, so the log end is certain.
    pub fn is_settled(&self) -> bool {
        self.pending.is_empty() && matches!(self.truncation, TruncationState::No)
    }

    pub fn flushed_to(&mut self, flush: FlushId, offset: Offset) {
        if self.flushing == Some(flush) {
            self.flushing = None;
            self.flushed = self.flushed.max(offset.min(self.written));
        }
    }

    pub fn is_flushing(&self, flush: FlushId) -> bool {
        self.flushing == Some(flush)
    }

    /// The durability by which this replica's own records count. Without the unflushed mark on disk, only flushed
    /// records count: if the topic then changed to `fsync`, nothing would show after a power failure that unflushed
    /// records had been counted.
    pub fn effective(&self, configured: Durability) -> Durability {
        match (configured, self.mark) {
            (Durability::Replicated, UnflushedMark::Set | UnflushedMark::Untold) => Durability::Replicated,
            _ => Durability::Fsync,
        }
    }

    pub fn has_no_mark(&self) -> bool {
        self.mark == UnflushedMark::Absent
    }

    /// The offset up to which this replica's own records count under the topic's durability.
    pub fn counted(&self, configured: Durability) -> Offset {
        match self.effective(configured) {
            Durability::Fsync if is_planted(Bug::CountWrittenAsFlushed) => self.written,
            Durability::Fsync => self.flushed,
            Durability::Replicated => self.written,
        }
    }

    /// This process is registered, and the registration has reported the mark found when the log was opened.
    pub fn mark_told(&mut self) {
        if self.mark == UnflushedMark::Untold {
            self.mark = UnflushedMark::Set;
        }
    }

    pub fn mark_set(&mut self) {
        if self.mark == UnflushedMark::Setting {
            self.mark = UnflushedMark::Set;
        }
    }

    pub fn mark_removed(&mut self) {
        if self.mark == UnflushedMark::Removing {
            self.mark = UnflushedMark::Absent;
        }
    }

    /// Sets or removes the mark to match the topic's durability. It is set when the log has unflushed records, and
    /// removed only after the whole log has been flushed and the controller knows of the mark.
    pub fn give_mark_work(&mut self, configured: Durability, effects: &mut Vec<Effect>) {
        let whole_flushed = self.is_settled() && self.flushed == self.accepted;
        match (configured, self.mark) {
            (Durability::Replicated, UnflushedMark::Absent) if !whole_flushed => {
                self.mark = UnflushedMark::Setting;
                effects.push(Effect::SetUnflushedMark);
            }
            (Durability::Fsync, UnflushedMark::Set) if whole_flushed => {
                self.mark = UnflushedMark::Removing;
                effects.push(Effect::RemoveUnflushedMark);
            }
            _ => {}
        }
    }

    pub fn pending_mark_work(&self) -> Option<Effect> {
        match self.mark {
            UnflushedMark::Setting => Some(Effect::SetUnflushedMark),
            UnflushedMark::Removing => Some(Effect::RemoveUnflushedMark),
            UnflushedMark::Absent | UnflushedMark::Untold | UnflushedMark::Set => None,
        }
    }

    pub fn want_flush(&mut self) {
        self.flush_due = true;
    }

    /// Requests a flush once the records that no flush covers yet have reached a limit.
    pub fn check_flush_limits(&mut self, now: Moment, limits: FlushLimits, bytes_max: u64) {
        self.flush_due |= self.uncovered_bytes > bytes_max;
        let covered = self.flushing.map_or(self.flushed, |_| self.flushing_to);
        self.flush_at = limits.deadline(now, self.written.0 - covered.0, self.flush_at);
        self.flush_due |= self.flush_at.take_if(|at| *at <= now).is_some();
    }

    pub fn raise_high_watermark(&mut self, to: HighWatermark) -> bool {
        let grows = to > self.high_watermark;
        if grows {
            self.high_watermark = to;
            self.producers.committed(to);
        }
        grows
    }

    /// The end of the records that readers of committed records may get (exclusive): the high watermark, or the first
    /// record of the oldest transaction whose end is not committed.
    pub fn last_stable_offset(&self) -> Offset {
        self.decided_end().max(self.log_start.into())
    }

    pub fn decided_end(&self) -> Offset {
        let committed = Offset::from(self.high_watermark);
        committed.min(self.producers.first_unstable().unwrap_or(committed))
    }

    /// Issues the next truncation or flush. Called once at the end of each step.
    pub fn give_work(&mut self, need: FlushNeed, lane: Lane, effects: &mut Vec<Effect>) {
        if self.flushing.is_some() {
            return;
        }
        match self.truncation {
            TruncationState::Given(_) => {}
            TruncationState::Wanted(truncation) => {
                if self.pending.is_empty() {
                    self.truncation = TruncationState::Given(truncation);
                    let producers = std::mem::take(&mut self.inherited);
                    effects.push(match (truncation, self.inherited_epochs.clone()) {
                        (Truncation::To(to), _) => Effect::Truncate { to },
                        (Truncation::RestartAt(at), None) => Effect::RestartLog(effect::RestartLog {
                            at,
                            log_start: self.log_start_after_truncation(at),
                            producers,
                        }),
                        (Truncation::RestartAt(_), Some(epochs)) => {
                            Effect::RestartAtTier(Box::new(TierStart { epochs, producers }))
                        }
                    });
                }
            }
            TruncationState::No => {
                if self.flushed < self.written && (need == FlushNeed::Always || self.flush_due) {
                    self.flushes_given += 1;
                    let flush = FlushId(self.flushes_given);
                    self.flushing = Some(flush);
                    (self.flushing_to, self.flush_at, self.uncovered_bytes) = (self.written, None, 0);
                    effects.push(Effect::Flush(effect::Flush {
                        flush,
                        up_to: self.written,
                        lane,
                    }));
                }
                self.flush_due = false;
            }
        }
    }

    /// Drops all pending operations: the replica has stopped, and their results are ignored.
    pub fn stop(&mut self) {
        self.stopped = true;
        self.pending.clear();
        self.flushing = None;
        self.truncation = TruncationState::No;
    }

    pub fn validate(&self) -> Result<(), String> {
        let orders = [
            ("stored log start <= log start", self.log_start_stored <= self.log_start),
            ("log start <= local start", self.log_start.0 <= self.local_start.0),
            (
                "log start = local start without a tier",
                self.tiering != Tiering::Off || self.log_start.0 == self.local_start.0,
            ),
            (
                "local start <= high watermark",
                self.local_start.0 <= self.high_watermark.0,
            ),
            ("high watermark <= accepted", self.high_watermark.0 <= self.accepted.0),
            ("flushed <= written", self.flushed <= self.written),
            ("written <= accepted", self.written <= self.accepted),
            ("producers <= accepted", self.producers.end() <= self.accepted),
            (
                "written = accepted without pending appends",
                self.stopped || !self.pending.is_empty() || self.written == self.accepted,
            ),
            (
                "last epoch starts <= accepted",
                self.epochs
                    .entries()
                    .last()
                    .is_none_or(|last| last.start <= self.accepted),
            ),
            (
                "epochs rise",
                self.epochs
                    .entries()
                    .windows(2)
                    .all(|pair| pair[0].epoch < pair[1].epoch && pair[0].start < pair[1].start),
            ),
        ];
        match orders.iter().find(|(_, holds)| !holds) {
            Some((order, _)) => Err(format!("log: {order}: {self:?}")),
            None => Ok(()),
        }
    }
}
