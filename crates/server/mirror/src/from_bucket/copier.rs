//! Appends one partition's batches from a bucket. After any error the copier begins again at the local log end.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::api::PartitionError;
use klamm_broker::mirror_port::{MirrorPosition, SourceBatches, is_source_fault};
use klamm_broker::tier::BucketObjects;
use klamm_metadata::mirror::MirroredPartition;
use klamm_metadata_records::requests::MirrorPartitionReport;
use klamm_mirroring::copier::Report;
use klamm_record::Batch;
use klamm_restore_points::restore::copy::{Copying, OnLoss, Step};
use klamm_restore_points::restore::log::{Break, SourceLog, with_skip};
use klamm_restore_points::survey::catalog::View;
use klamm_restore_points::survey::logs::{self, Located};
use klamm_tiering::survey::{StoreError, found};
use klamm_types::{ErrorCode, LogStartOffset, Offset, Timestamp, TopicPartition};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::fetcher::{Goal, Shared};
use super::source::BucketError;
use crate::fetcher::partition::{CopierId, hindrance};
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
    Store(#[from] StoreError),
    #[error(transparent)]
    Break(#[from] Break),
    #[error("writing to the local leader: {}", .0.message.clone().unwrap_or_else(|| .0.code.to_string()))]
    Local(PartitionError),
    #[error("{0}")]
    Hindered(String),
    #[error("{0}; put the object back, or give up the lost records with --accept-omissions (of the kind `records`)")]
    Lost(String),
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
        let store = &shared.source.open().await?;
        let located = logs::locate(store, &view, source_key).await?;
        if self.done.as_ref() != Some(&located) {
            self.end = self.position().await?.log_end;
            let on_loss = OnLoss::of(&link, &topic);
            let loaded = found(logs::log(store, &located, self.end).await)?;
            drop(permit);
            let spans = link.tier_snapshot().map(|tier| &tier.partitions);
            let span = spans.and_then(|spans| spans.get(usize::try_from(source_key.partition.0).ok()?));
            let mut log = match (loaded, &located) {
                (Err(_), Located::Entry(_, entry)) if on_loss == OnLoss::GiveUp => SourceLog {
                    bounds: entry.bounds,
                    ..SourceLog::default()
                },
                (Err(_), _) if on_loss == OnLoss::GiveUp && span.is_some() => SourceLog::default(),
                (loaded, _) => loaded.map_err(Stop::Lost)?,
            };
            if let Some(&span) = span {
                log.pin(span);
            }
            let is_ahead = log.bounds.end < self.end && logs::may_trail(store, &located, self.end).await?;
            if !bucket.pinned && !is_ahead && located != Located::Nowhere {
                self.check_history(&log, stored).await?;
            }
            self.copy(store, log, on_loss).await?;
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
        if report == self.empty_report() {
            Ok(())
        } else {
            self.report(report).await
        }
    }

    async fn copy(&mut self, store: &BucketObjects, log: SourceLog, on_loss: OnLoss) -> Result<(), Stop> {
        let end = log.bounds.end;
        self.progress.source_end = Some(end);
        self.progress.source_start = log.bounds.log_start;
        self.volume = (Instant::now(), 0, 0);
        self.publish();
        self.take_steps(store, Copying::new(log, self.end, on_loss)).await?;
        self.append(Vec::new(), end).await?;
        let port = &self.shared.writer.port;
        port.await_commit(self.id.key, self.id.leader_epoch, COMMIT_WAIT).await;
        self.progress.committed = self.position().await?.high_watermark.into();
        if self.progress.committed >= end {
            Ok(())
        } else {
            Err(Stop::Uncommitted)
        }
    }

    async fn take_steps(&mut self, store: &BucketObjects, mut copying: Copying) -> Result<(), Stop> {
        let shared = Arc::clone(&self.shared);
        let (mut address, mut footer) = (None, None);
        // Held from a download until its batches are appended.
        let mut permit = None;
        while let Some(step) = copying.step() {
            match step {
                Step::Read(object, offsets) => {
                    drop(permit.take());
                    self.check_writable().await?;
                    permit = Some(shared.downloads.acquire().await);
                    if address.replace(object.address.clone()).as_ref() != Some(&object.address) {
                        footer = None;
                    }
                    match found(logs::read(store, &object, &mut footer, offsets).await)? {
                        Ok((batches, up_to)) => copying.read(batches, up_to),
                        Err(problem) => copying.found_damage(problem),
                    }
                }
                Step::Salvage(object) => copying.salvaged(logs::salvage(store, &object).await?),
                Step::GiveUp(hole) => {
                    let open = shared.writer.port.open_producers(self.id.key).await?;
                    let end = copying.abort(&open, wall_clock());
                    self.give_up(hole.start, end, &copying.problem).await?;
                }
                Step::Append(batches, up_to) => {
                    let bytes: usize = batches.iter().map(Batch::size).sum();
                    shared.pacer.lock().charge(shared.moment(), bytes);
                    while let Some(delay) = self.pacing_delay() {
                        sleep(delay.min(POLL_PAUSE_MIN)).await;
                    }
                    let offsets = up_to.0.abs_diff(self.end.max(self.progress.source_start).0);
                    self.append(batches, up_to).await?;
                    self.measure(bytes as u64, offsets);
                }
                Step::Stop(problem) => return Err(Stop::Lost(problem)),
            }
        }
        Ok(())
    }

    async fn check_writable(&mut self) -> Result<(), Stop> {
        let position = self.position().await?;
        self.progress.committed = position.high_watermark.into();
        hindrance(&self.shared.writer.port, self.id.key, position).map_or(Ok(()), |cause| Err(Stop::Hindered(cause)))
    }

    fn pacing_delay(&self) -> Option<Duration> {
        Some(self.shared.pacer.lock().delay(self.shared.moment())).filter(|delay| !delay.is_zero())
    }

    async fn append(&mut self, batches: Vec<Batch>, up_to: Offset) -> Result<(), Stop> {
        let source = SourceBatches {
            log_end: self.end,
            batches,
            log_start: LogStartOffset(self.progress.source_start.0),
            skip_to: Some(up_to),
        };
        self.shared.writer.append(self.id, source).await?;
        self.end = self.end.max(up_to);
        Ok(())
    }

    async fn give_up(&self, start: Offset, end: Offset, cause: &str) -> Result<(), Stop> {
        let image = self.shared.writer.port.image();
        let known = image.mirrored_partition(self.id.key).and_then(|stored| stored.skipped);
        let report = MirrorPartitionReport {
            skipped: Some(with_skip(known, start, end)),
            ..self.empty_report()
        };
        self.report(report).await?;
        tracing::warn!(partition = %self.id.key, %start, %end, cause, "giving up the records that the bucket has lost");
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
        if position.leader_epoch == self.id.leader_epoch {
            Ok(position)
        } else {
            Err(Stop::Local(ErrorCode::FencedLeaderEpoch.into()))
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
