//! Copies one partition during one local leader epoch. A copier never truncates or resets the copy: if the copy may
//! differ from the source, the copier fails. If the source deletes records before they are copied, the copier skips them.
//!
//! The shell polls for work and returns each result. It runs at most one query, one report and one local operation at
//! a time, and paces all retries.
//!
//! ```text
//!   work                  sent to             result
//!   wants_position        local leader        on_position, or hold, or suspend
//!   wants_last_record     local leader        on_last_record
//!   take_append           local leader        on_appended, or suspend, or fail
//!   leader() is None      any source broker   on_leader, or lose_leader
//!   query                 source leader       on_answer, or lose_leader
//!   report                controller          on_reported
//! ```

mod epochs;
mod history;
mod log_start;
mod messages;

use std::collections::VecDeque;

use klamm_metadata::Image;
use klamm_metadata::feature::SAFEGUARDS_LEVEL;
use klamm_metadata::mirror::{MirroredPartition, MirroredTopic, Skip};
use klamm_record::{Batch, BatchError};
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, Offset, Timestamp, TopicId};

use epochs::Epochs;
pub use history::Fingerprint;
pub use messages::{Answer, Append, Failure, Fetched, Query, QueryKind, Report, SourceLeader};

/// One response is written while the next one is fetched.
const PENDING_MAX: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    pub source_topic_id: Option<TopicId>,
    /// When the mirrored topic was created.
    pub created_at: Timestamp,
    /// `None` unless the topic is compacted.
    pub delete_retention_ms: Option<i64>,
    /// How long a source must return nothing below its high watermark before its log counts as ending in a gap.
    pub gap_wait_ms: i64,
    /// Interval between reports of mere progress.
    pub report_interval_ms: i64,
    /// Interval between requests for the source's log start, while no fetch returns it.
    pub log_start_interval_ms: u64,
    /// Interval between checks of an idle source that announces no leader epochs.
    pub recheck_interval_ms: u64,
    /// The metadata can record skipped offsets.
    pub may_skip: bool,
}

#[derive(Debug)]
pub struct Copier {
    settings: Settings,
    epochs: Epochs,
    /// The local log end after all pending appends. `None` until the local position is known.
    end: Option<Offset>,
    committed: Offset,
    /// The local leader accepts no records, so the copier only follows the source's log start.
    is_held: bool,
    queue: VecDeque<Append>,
    is_appending: bool,
    leader: Option<SourceLeader>,
    stage: Stage,
    /// A local log end, and the record before that offset.
    last_record: Option<(Offset, Option<Fingerprint>)>,
    /// The latest epoch that only a batch has revealed.
    revealed_epoch: Option<LeaderEpoch>,
    rechecked_at: Timestamp,
    source_start: Offset,
    is_start_due: bool,
    start_asked_at: Timestamp,
    skipped: Option<Skip>,
    source_end: Option<Offset>,
    /// The log start offset in the latest append.
    appended_start: Offset,
    /// When the first batch was fetched, or an earlier time.
    began_at: Timestamp,
    caught_up_at: Option<Timestamp>,
    /// The source's end at some time. That time becomes `caught_up_at` once the offset is committed here.
    milestone: Option<(Offset, Timestamp)>,
    /// The source's high watermark, and since when fetches below it have been empty.
    gap: Option<(Offset, Timestamp)>,
    reported: Report,
    reported_at: Option<Timestamp>,
    obstacle: Option<String>,
    failure: Option<Failure>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The source's log may have changed since the last fetch.
    Validating,
    /// Epochs cannot show whether the source's log has changed, so the last record is compared.
    Comparing,
    Fetching,
    /// A fetch at this offset was out of range.
    FindingStart(Offset),
}

impl Settings {
    pub fn of(image: &Image, topic: &MirroredTopic) -> Settings {
        let config = image.effective_config(&topic.name);
        Settings {
            source_topic_id: topic.source_topic_id,
            created_at: topic.created_at,
            delete_retention_ms: config.cleanup_compact.then_some(config.delete_retention_ms),
            gap_wait_ms: 3000,
            report_interval_ms: 60_000,
            log_start_interval_ms: 1000,
            recheck_interval_ms: 60_000,
            may_skip: image.metadata_level() >= SAFEGUARDS_LEVEL,
        }
    }
}

impl Copier {
    pub fn new(settings: Settings, stored: &MirroredPartition) -> Copier {
        Copier {
            settings,
            epochs: Epochs::new(&stored.source_epochs),
            end: None,
            committed: Offset(0),
            is_held: false,
            queue: VecDeque::new(),
            is_appending: false,
            leader: None,
            stage: Stage::Validating,
            last_record: None,
            revealed_epoch: None,
            rechecked_at: Timestamp::NONE,
            source_start: Offset(0),
            is_start_due: false,
            start_asked_at: Timestamp::NONE,
            skipped: stored.skipped,
            source_end: None,
            appended_start: Offset(0),
            began_at: settings.created_at,
            caught_up_at: stored.caught_up_at,
            milestone: None,
            gap: None,
            reported: Report {
                caught_up_at: stored.caught_up_at,
                skipped: stored.skipped,
                ..Report::default()
            },
            reported_at: None,
            obstacle: None,
            failure: None,
        }
    }

    pub fn configure(&mut self, settings: Settings) {
        self.settings = settings;
    }

    pub fn leader(&self) -> Option<SourceLeader> {
        self.leader
    }

    /// The local high watermark, as last seen.
    pub fn committed(&self) -> Offset {
        self.committed
    }

    pub fn source_start(&self) -> Offset {
        self.source_start
    }

    pub fn source_end(&self) -> Option<Offset> {
        self.source_end
    }

    /// All records that the source had at this time are committed here.
    pub fn caught_up_at(&self) -> Option<Timestamp> {
        self.caught_up_at
    }

    /// Why copying is interrupted for now.
    pub fn obstacle(&self) -> Option<&str> {
        self.obstacle.as_deref()
    }

    /// How many appends are queued or in progress.
    pub fn pending(&self) -> usize {
        self.queue.len() + usize::from(self.is_appending)
    }

    /// Whether the next query waits for an append.
    pub fn is_full(&self) -> bool {
        self.pending() >= PENDING_MAX
    }

    /// Whether a query is ready and the source is known to have more records.
    pub fn can_fetch_records(&self) -> bool {
        self.source_end > self.end && self.query().is_some()
    }

    pub fn wants_position(&self) -> bool {
        self.is_held || self.end.is_none_or(|end| self.committed < end)
    }

    /// The local leader accepts appends, and has these offsets.
    pub fn on_position(&mut self, log_end: Offset, high_watermark: HighWatermark) {
        if std::mem::take(&mut self.is_held) {
            self.revalidate();
        }
        self.end.get_or_insert(log_end);
        self.committed = Offset(high_watermark.0);
        self.pass_milestone();
    }

    /// Like [`Copier::on_position`], but the local leader accepts no records. Fetched batches are dropped. The log start
    /// still follows the source's, because nothing else frees disk space.
    pub fn hold(&mut self, now: Timestamp, (log_end, high_watermark): (Offset, HighWatermark), obstacle: String) {
        if self.is_held {
            self.obstacle = Some(obstacle);
        } else {
            self.suspend(obstacle);
        }
        (self.is_held, self.end, self.committed) = (true, Some(log_end), Offset(high_watermark.0));
        self.ask_for_start_regularly(now);
    }

    /// The next write, once the controller has stored the epochs of its batches, and the offsets that it skips.
    pub fn take_append(&mut self) -> Option<Append> {
        if self.is_appending || !self.epochs.unreported().is_empty() || self.skipped != self.reported.skipped {
            return None;
        }
        let append = self.queue.pop_front()?;
        self.is_appending = true;
        Some(append)
    }

    pub fn on_appended(&mut self) {
        self.is_appending = false;
    }

    /// A local operation has failed. Fetched batches are dropped, and fetching stops until the next position.
    pub fn suspend(&mut self, obstacle: String) {
        self.queue.clear();
        self.is_appending = false;
        (self.end, self.is_held) = (None, false);
        self.appended_start = Offset(0);
        self.obstacle = Some(obstacle);
        self.revalidate();
    }

    pub fn fail(&mut self, failure: Failure) {
        self.failure.get_or_insert(failure);
    }

    /// Applies the source's metadata. A source without topic ids sends a zero id, and one without epochs sends -1.
    pub fn on_leader(&mut self, topic_id: TopicId, leader: SourceLeader) {
        if topic_id != TopicId::ZERO && self.settings.source_topic_id.is_some_and(|id| id != topic_id) {
            return self.fail(Failure::Recreated);
        }
        let has_epoch = leader.epoch > LeaderEpoch::NONE;
        if self
            .leader
            .is_some_and(|known| known == leader || (has_epoch && known.epoch >= leader.epoch))
        {
            return;
        }
        // A deposed leader lacks the latest records, which must not count as a divergence.
        if let Some((copied, _)) = self.epochs.latest(Offset(0))
            && has_epoch
            && leader.epoch < copied
        {
            let epoch = leader.epoch;
            return self.lose_leader(format!(
                "the source is at leader epoch {epoch}, but had reached {copied}"
            ));
        }
        self.leader = Some(leader);
        self.revalidate();
    }

    /// The source's leader is unknown or unreachable.
    pub fn lose_leader(&mut self, obstacle: String) {
        self.leader = None;
        self.obstacle = Some(obstacle);
    }

    /// The next request to the source. It stays the same until it is answered.
    pub fn query(&self) -> Option<Query> {
        let (leader, end) = (self.leader?, self.end?);
        let kind = match self.due_stage(end) {
            Stage::Validating => QueryKind::EpochEnd(self.epochs.latest(end)?.0),
            Stage::Comparing => QueryKind::Fetch(self.known_last_record(end)??.offset),
            Stage::FindingStart(_) => QueryKind::LogStart,
            Stage::Fetching if self.is_start_due => QueryKind::LogStart,
            Stage::Fetching if self.is_held => return None,
            Stage::Fetching if self.may_skip(end) => QueryKind::Fetch(end.max(self.source_start)),
            Stage::Fetching => QueryKind::Fetch(end),
        };
        (self.failure.is_none() && !self.is_full()).then_some(Query { leader, kind })
    }

    /// Ignores the answer to an outdated query.
    pub fn on_answer(&mut self, now: Timestamp, query: Query, answer: Answer) {
        let Some(end) = self.end.filter(|_| self.query() == Some(query)) else {
            return;
        };
        self.stage = self.due_stage(end);
        match answer {
            Answer::EpochEnd { epoch, end: epoch_end } => self.on_epoch_end(end, epoch, epoch_end),
            Answer::LogStart(log_start) => self.on_log_start(end, log_start),
            Answer::Fetched(fetched) => match self.known_last_record(end).flatten() {
                Some(last) if self.stage == Stage::Comparing => self.on_compared(last, &fetched),
                _ => self.on_fetched(now, end, fetched),
            },
            Answer::Unreadable(batch) => match (batch.offset, &batch.cause) {
                (offset, &BatchError::UnsupportedMagic { magic }) => {
                    self.fail(Failure::UnsupportedFormat { offset, magic });
                }
                // Another fetch, or another replica, may return an intact batch.
                (_, cause) => self.lose_leader(format!("{batch}: {cause}")),
            },
            Answer::Refused(code) => match (code, query.kind) {
                (ErrorCode::OffsetOutOfRange, QueryKind::Fetch(offset)) => self.stage = Stage::FindingStart(offset),
                _ => self.lose_leader(format!("the source refused a request: {code}")),
            },
        }
    }

    /// The report that is due. A failure waits for the batches that were fetched before it.
    pub fn report(&self, now: Timestamp) -> Option<Report> {
        let report = Report {
            source_epochs: self.epochs.unreported().to_vec(),
            caught_up_at: self.caught_up_at,
            source_end: self.source_end,
            skipped: self.skipped,
            failure: self.failure.clone().filter(|_| self.pending() == 0),
        };
        let is_urgent = !report.source_epochs.is_empty()
            || report.skipped != self.reported.skipped
            || report.failure != self.reported.failure
            || report.caught_up_at.is_some() != self.reported.caught_up_at.is_some();
        // All partitions become due together, and so share a request.
        let period = |at: Timestamp| at.0 / self.settings.report_interval_ms.max(1);
        let is_due = self.reported_at.map(period) != Some(period(now));
        (is_urgent || (is_due && report != self.reported)).then_some(report)
    }

    /// The controller has committed the report.
    pub fn on_reported(&mut self, now: Timestamp, mut report: Report) {
        self.epochs.on_reported(&std::mem::take(&mut report.source_epochs));
        (self.reported, self.reported_at) = (report, Some(now));
    }

    fn on_fetched(&mut self, now: Timestamp, end: Offset, mut fetched: Fetched) {
        fetched.batches.retain(|batch| batch.next_offset() > end);
        if self.reveals_election(end, &fetched) {
            return self.revalidate();
        }
        (self.obstacle, self.source_start) = (None, self.source_start.max(fetched.log_start));
        let skip_to = self.trailing_gap(end, &fetched);
        let resumes_at = fetched.batches.first().map(Batch::base_offset).or(skip_to);
        let skipped = end..if resumes_at > Some(end) { self.source_start } else { end };
        // After a skip, the earlier copied records are deleted, and so need no tombstones or markers.
        if !self.epochs.any_below(end) || !skipped.is_empty() {
            self.began_at = fetched.asked_at;
        } else if let Some(retention_ms) = self.exceeded_retention(now)
            && (skip_to.is_some() || lacks_records(end, &fetched.batches))
        {
            return self.fail(Failure::MissedTombstones { end, retention_ms });
        }
        self.note_skip(skipped);
        let next = self.assign_epochs(end, &fetched.batches, skip_to);
        self.end = Some(next);
        self.source_end = Some(fetched.high_watermark.max(next));
        // A new leader's high watermark may be outdated.
        if fetched.high_watermark >= next {
            self.milestone.get_or_insert((fetched.high_watermark, fetched.asked_at));
            self.pass_milestone();
        }
        if fetched.log_start < Offset(0) {
            self.ask_for_start_regularly(now);
        }
        if next == end {
            self.recheck_idle_source(fetched.asked_at);
            return self.follow_start(end);
        }
        self.appended_start = self.source_start;
        self.queue.push_back(Append {
            log_end: end,
            batches: fetched.batches,
            log_start: self.source_start,
            skip_to,
        });
    }

    /// Returns the log end after the batches and the gap.
    fn assign_epochs(&mut self, end: Offset, batches: &[Batch], skip_to: Option<Offset>) -> Offset {
        let has_records = self.epochs.any_below(end);
        // A gap belongs to the epoch after it, because the earlier epoch may end anywhere within the gap.
        let mut next = match batches.first() {
            Some(first) if !has_records => first.base_offset().max(end),
            _ => end,
        };
        for batch in batches {
            self.epochs.assign(batch.leader_epoch(), next..batch.next_offset());
            next = batch.next_offset();
        }
        // An epoch that was stored for batches which were never appended must not extend over the gap.
        if let Some(gap_end) = skip_to.filter(|&gap_end| self.epochs.any_below(gap_end)) {
            self.epochs.assign(LeaderEpoch::NONE, end..gap_end);
        }
        skip_to.unwrap_or(next)
    }

    /// The source's high watermark, if the source has no records between `end` and that offset.
    fn trailing_gap(&mut self, end: Offset, fetched: &Fetched) -> Option<Offset> {
        if !fetched.batches.is_empty() || fetched.high_watermark <= end {
            self.gap = None;
            return None;
        }
        if fetched.high_watermark == self.source_start && self.may_skip(end) {
            return Some(fetched.high_watermark);
        }
        if !self.may_end_in_gap(fetched) {
            return None;
        }
        self.gap.take_if(|(gap_end, _)| *gap_end != fetched.high_watermark);
        let (gap_end, since) = *self.gap.get_or_insert((fetched.high_watermark, fetched.asked_at));
        (fetched.asked_at.0 - since.0 >= self.settings.gap_wait_ms).then_some(gap_end)
    }

    /// Only compaction leaves gaps. Tiered storage, which excludes compaction, has empty answers for other reasons.
    fn may_end_in_gap(&self, empty: &Fetched) -> bool {
        empty.had_room && self.settings.delete_retention_ms.is_some()
    }

    /// `delete.retention.ms`, if the source may have removed tombstones or markers that apply to copied records.
    fn exceeded_retention(&self, now: Timestamp) -> Option<i64> {
        let since = self.began_at.max(self.caught_up_at.unwrap_or(Timestamp::NONE));
        let behind_ms = now.0.saturating_sub(since.0);
        self.settings
            .delete_retention_ms
            .filter(|&retention_ms| behind_ms > retention_ms)
    }

    fn pass_milestone(&mut self) {
        if let Some((_, at)) = self.milestone.take_if(|(end, _)| *end <= self.committed) {
            self.caught_up_at = Some(at);
        }
    }
}

/// Whether compaction has removed any record from `start` up to the end of the batches.
fn lacks_records(start: Offset, batches: &[Batch]) -> bool {
    let records: i64 = batches.iter().map(|batch| i64::from(batch.records_count())).sum();
    batches
        .last()
        .is_some_and(|last| records < last.next_offset().0 - start.0)
}

#[cfg(test)]
mod tests;
