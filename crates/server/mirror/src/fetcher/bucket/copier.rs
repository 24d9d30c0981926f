//! Appends one partition's batches from a bucket. After any error the copier begins again at the local log end.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::api::PartitionError;
use klamm_broker::mirror_port::{MirrorPosition, SourceBatches, is_source_fault};
use klamm_metadata::mirror::{MirroredPartition, Phase};
use klamm_metadata_records::requests::MirrorPartitionReport;
use klamm_mirroring::copier::Report;
use klamm_mirroring::omission::Kind;
use klamm_record::Batch;
use klamm_restore_points::restore::log::{Break, SourceLog, with_skip};
use klamm_tiering::ObjectEntry;
use klamm_types::{ErrorCode, LogStartOffset, Offset, Timestamp, TopicPartition};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::{CopierId, Goal, Shared};
use crate::bucket::{BucketError, Located, View};
use crate::fetcher::partition::hindrance;
use crate::fetcher::wall_clock;
use crate::progress::PartitionProgress;
use crate::source::describe;

const RETRY_PAUSE_MIN: Duration = Duration::from_millis(50);
const RETRY_PAUSE_MAX: Duration = Duration::from_secs(2);
/// Without restore points, each look at a partition costs a listing, so an idle partition is looked at rarely.
const POLL_PAUSE_MIN: Duration = Duration::from_secs(1);
const POLL_PAUSE_MAX: Duration = Duration::from_secs(60);
const COMMIT_WAIT: Duration = Duration::from_secs(5);
/// The metadata learn how current a copy is at most this often.
const REPORT_INTERVAL_MS: u64 = 60_000;

struct Copier {
    shared: Arc<Shared>,
    id: CopierId,
    /// The state of the source that is completely copied.
    done: Option<Located>,
    /// The local log end.
    end: Offset,
    progress: PartitionProgress,
    /// When the current copy began, and the bytes and offsets since then.
    volume: (Instant, u64, u64),
}

#[derive(Debug, thiserror::Error)]
enum Stop {
    #[error(transparent)]
    Bucket(#[from] BucketError),
    #[error(transparent)]
    Break(#[from] Break),
    #[error("writing to the local leader: {}", .0.message.clone().unwrap_or_else(|| .0.code.to_string()))]
    Local(PartitionError),
    #[error("{0}")]
    Hindered(String),
    #[error("the controller has not stored the partition's state")]
    Unreported,
    #[error("the replicas have not committed the copied records yet")]
    Uncommitted,
}

pub(super) async fn run(shared: Arc<Shared>, id: CopierId, mut goal: watch::Receiver<Goal>) {
    let mut copier = Copier {
        shared,
        id,
        done: None,
        end: Offset(0),
        progress: PartitionProgress::default(),
        volume: (Instant::now(), 0, 0),
    };
    let (mut retry_pause, mut poll_pause) = (RETRY_PAUSE_MIN, POLL_PAUSE_MIN);
    loop {
        let is_promoting = goal.borrow_and_update().1.contains(&id.key.topic);
        let before = copier.done.clone();
        let outcome = copier.catch_up().await;
        (copier.progress.bytes_per_second, copier.progress.offsets_per_second) = (0, 0);
        copier.progress.obstacle = outcome.as_ref().err().map(|stop| describe(stop));
        copier.publish();
        let woken = match outcome {
            Ok(View::Point(_)) => goal.changed().await,
            Ok(View::Manifests(_)) => {
                let is_idle = copier.done == before && !is_promoting;
                poll_pause = if is_idle {
                    POLL_PAUSE_MAX.min(poll_pause * 2)
                } else {
                    POLL_PAUSE_MIN
                };
                timeout(poll_pause, goal.changed()).await.unwrap_or(Ok(()))
            }
            Err(stop) => {
                copier.report_failure(&stop).await;
                sleep(retry_pause).await;
                retry_pause = RETRY_PAUSE_MAX.min(retry_pause * 2);
                continue;
            }
        };
        if woken.is_err() {
            return;
        }
        retry_pause = RETRY_PAUSE_MIN;
    }
}

impl From<PartitionError> for Stop {
    fn from(error: PartitionError) -> Stop {
        Stop::Local(error)
    }
}

impl Copier {
    /// Copies everything in the link's present view.
    async fn catch_up(&mut self) -> Result<View, Stop> {
        let shared = Arc::clone(&self.shared);
        let (image, gone) = (shared.writer.port.image(), || {
            Stop::Local(ErrorCode::UnknownTopicOrPartition.into())
        });
        let topic = Arc::clone(image.mirrored_topic(self.id.key.topic).ok_or_else(gone)?);
        let link = Arc::clone(image.mirror_link(&topic.link).ok_or_else(gone)?);
        drop(image);
        let (stored, bucket) = (
            topic.partition(self.id.key.partition),
            link.bucket.as_ref().ok_or_else(gone)?,
        );
        let source_key = TopicPartition {
            topic: topic.source_topic_id.ok_or_else(gone)?,
            partition: self.id.key.partition,
        };
        let (view, mut time) = (shared.source.view(&link).await?, wall_clock());
        if let View::Point(point) = &view {
            time = point.name.time;
        }
        let permit = shared.downloads.acquire().await;
        let located = shared.source.locate(&view, source_key).await?;
        if self.done.as_ref() != Some(&located) {
            self.end = self.position().await?.log_end;
            let skipped_end = Offset(stored.skipped.map_or(0, |skip| skip.end_offset));
            let accepts_loss =
                link.accepts(Kind::Records.as_str()) || (topic.phase == Phase::Promoting && topic.accepts_omissions);
            let loaded = shared.source.log(&located, self.end.max(skipped_end)).await;
            drop(permit);
            let mut log = match (loaded, &located) {
                (Err(error), Located::Entry(entry)) if error.is_loss() && accepts_loss => {
                    let mut log = SourceLog {
                        bounds: entry.bounds,
                        ..SourceLog::default()
                    };
                    self.give_up(&mut log, entry.bounds.end, &error).await?;
                    log
                }
                (loaded, _) => loaded?,
            };
            log.bounds.log_start = log.bounds.log_start.max(skipped_end);
            // A deposed leader's manifest may have reached further than its successor's.
            let is_behind = matches!(view, View::Manifests(_)) && log.bounds.end < self.end;
            if !bucket.pinned && !is_behind && located != Located::Nowhere {
                self.check_history(&log, stored).await?;
            }
            self.copy(log, accepts_loss).await?;
            self.done = Some(located);
        } else {
            drop(permit);
        }
        self.note_caught_up(time, stored).await?;
        Ok(view)
    }

    /// Stores what the next check needs, before any batch of this log is appended.
    async fn check_history(&self, log: &SourceLog, stored: &MirroredPartition) -> Result<(), Stop> {
        log.check_continues(stored, self.end)?;
        let has_begun = self.end.0 > 0 || stored.caught_up_at.is_some();
        let skip = || with_skip(stored.skipped, self.end, log.bounds.log_start);
        let recopy_offset = Some(log.recopy_offset).filter(|&offset| offset > self.end);
        let report = MirrorPartitionReport {
            source_epochs: log.unreported_epochs(stored),
            source_recopy_offset: recopy_offset.map(|offset| offset.0),
            skipped: (has_begun && self.end < log.bounds.log_start).then(skip),
            ..self.empty_report()
        };
        match report == self.empty_report() {
            true => Ok(()),
            false => self.report(report).await,
        }
    }

    async fn copy(&mut self, mut log: SourceLog, accepts_loss: bool) -> Result<(), Stop> {
        self.progress.source_end = Some(log.bounds.end);
        self.volume = (Instant::now(), 0, 0);
        self.publish();
        for object in std::mem::take(&mut log.objects) {
            match self.copy_object(&log, &object).await {
                Err(Stop::Bucket(error)) if error.is_loss() && accepts_loss => {
                    self.give_up(&mut log, object.end, &error).await?;
                }
                copied => copied?,
            }
        }
        self.append(&log, Vec::new(), log.bounds.end).await?;
        let port = &self.shared.writer.port;
        port.await_commit(self.id.key, self.id.leader_epoch, COMMIT_WAIT).await;
        self.progress.committed = self.position().await?.high_watermark.into();
        match self.progress.committed >= log.bounds.end {
            true => Ok(()),
            false => Err(Stop::Uncommitted),
        }
    }

    async fn copy_object(&mut self, log: &SourceLog, object: &ObjectEntry) -> Result<(), Stop> {
        let (shared, mut footer) = (Arc::clone(&self.shared), None);
        while self.end.max(log.bounds.log_start) < object.end.min(log.bounds.end) {
            let position = self.position().await?;
            self.progress.committed = position.high_watermark.into();
            if let Some(cause) = hindrance(&shared.writer.port, self.id.key, position) {
                return Err(Stop::Hindered(cause));
            }
            let _permit = shared.downloads.acquire().await;
            let from = self.end.max(log.bounds.log_start);
            let (batches, reached) = shared.source.read((object, &mut footer), from, log.bounds.end).await?;
            let bytes: usize = batches.iter().map(Batch::size).sum();
            shared.pacer.lock().charge(shared.moment(), bytes);
            while let Some(delay) = self.pacing_delay() {
                sleep(delay.min(POLL_PAUSE_MIN)).await;
            }
            self.append(log, batches, reached).await?;
            self.measure(bytes as u64, (reached.0 - from.0).unsigned_abs());
        }
        Ok(())
    }

    fn pacing_delay(&self) -> Option<Duration> {
        Some(self.shared.pacer.lock().delay(self.shared.moment())).filter(|delay| !delay.is_zero())
    }

    async fn append(&mut self, log: &SourceLog, batches: Vec<Batch>, up_to: Offset) -> Result<(), Stop> {
        let source = SourceBatches {
            log_end: self.end,
            batches,
            log_start: LogStartOffset(log.bounds.log_start.0),
            skip_to: Some(up_to),
        };
        self.shared.writer.append(self.id, source).await?;
        (self.end, self.progress.source_start) = (self.end.max(up_to), log.bounds.log_start);
        Ok(())
    }

    /// Moves the log start past a lost object, because a hole could join the halves of two transactions.
    async fn give_up(&self, log: &mut SourceLog, end: Offset, cause: &BucketError) -> Result<(), Stop> {
        let (image, end) = (self.shared.writer.port.image(), end.min(log.bounds.end));
        let known = image.mirrored_partition(self.id.key).and_then(|stored| stored.skipped);
        let report = MirrorPartitionReport {
            skipped: Some(with_skip(known, log.bounds.log_start, end)),
            ..self.empty_report()
        };
        self.report(report).await?;
        tracing::warn!(partition = %self.id.key, %end, cause = describe(cause), "giving up the records below a lost object");
        log.bounds.log_start = end;
        Ok(())
    }

    async fn note_caught_up(&mut self, time: Timestamp, stored: &MirroredPartition) -> Result<(), Stop> {
        self.progress.caught_up_at = Some(time);
        if stored
            .caught_up_at
            .is_some_and(|at| at.0.abs_diff(time.0) < REPORT_INTERVAL_MS)
        {
            return Ok(());
        }
        let report = MirrorPartitionReport {
            caught_up_at_ms: Some(time.0),
            source_end_offset: self.progress.source_end.map(|end| end.0),
            ..self.empty_report()
        };
        self.report(report).await
    }

    /// A committed failure ends this task. Otherwise the next attempt finds the failure again.
    async fn report_failure(&self, stop: &Stop) {
        if matches!(stop, Stop::Break(_)) || matches!(stop, Stop::Local(error) if is_source_fault(error.code)) {
            tracing::warn!(partition = %self.id.key, cause = %stop, "a mirrored partition has failed");
            let report = MirrorPartitionReport {
                failure: Some(stop.to_string()),
                ..self.empty_report()
            };
            let _ = self.report(report).await;
        }
    }

    fn empty_report(&self) -> MirrorPartitionReport {
        Report::default().to_message(self.id.key, self.id.leader_epoch)
    }

    async fn report(&self, report: MirrorPartitionReport) -> Result<(), Stop> {
        let (reply, committed) = oneshot::channel();
        let _ = self.shared.reports.send((report, reply)).await;
        match committed.await {
            Ok(true) => Ok(()),
            _ => Err(Stop::Unreported),
        }
    }

    async fn position(&self) -> Result<MirrorPosition, Stop> {
        let position = self.shared.writer.port.position(self.id.key).await?;
        match position.leader_epoch == self.id.leader_epoch {
            true => Ok(position),
            false => Err(Stop::Local(ErrorCode::FencedLeaderEpoch.into())),
        }
    }

    fn measure(&mut self, bytes: u64, offsets: u64) {
        let (since, all_bytes, all_offsets) = &mut self.volume;
        (*all_bytes, *all_offsets) = (*all_bytes + bytes, *all_offsets + offsets);
        let seconds = since.elapsed().as_secs_f64().max(0.001);
        self.progress.bytes_per_second = (*all_bytes as f64 / seconds) as u64;
        self.progress.offsets_per_second = (*all_offsets as f64 / seconds) as u64;
        self.progress.obstacle = None;
        self.shared.progress.add_bytes(self.id.key.topic, bytes);
        self.publish();
    }

    fn publish(&self) {
        self.shared.progress.set(self.id.key, self.progress.clone());
    }
}
