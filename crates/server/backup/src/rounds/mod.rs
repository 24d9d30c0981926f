//! The backup broker's loop: takes a restore point whenever one is due, and reports why it cannot.
//!
//! The metadata and the bucket hold everything that matters, so another broker can take over at any moment.

mod steps;

use std::time::Duration;

use klamm_broker::backup_port::BackupPort;
use klamm_metadata::Image;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::BackupProgress;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_proto::peer::v1::BackupUploads;
use klamm_restore_points::cut::{Layout, Obstacle};
use klamm_restore_points::round::{Abort, Cutting, StoredMetadata, Uploading};
use klamm_restore_points::survey::{self, Copies};
use klamm_restore_points::{Point, schedule};
use klamm_tiering::survey::found;
use tokio::time::{Instant, sleep};

use crate::failure::Failure;
use crate::messages::{entry_of, order_message};
use crate::{Repairs, millis, update};
use steps::{Steps, Uploads};

/// A few quick failures are normal, for example during an election.
const FAILURES_UNREPORTED: u32 = 2;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A point from further in the future shows that a clock has jumped, so its age is unknown.
const CLOCK_SKEW_MS: i64 = 1000;
/// The schedule is computed again after this time, in case the clock has jumped.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) struct RoundScheduler {
    port: BackupPort,
    repairs: Repairs,
    metadata: Option<StoredMetadata>,
    /// The attempts in a row that have failed, or have left out a partition that has a leader.
    failures: u32,
    has_warned: bool,
    /// The limit of the next hold.
    hold: Duration,
    /// How long the last attempt has held commits, if its cut has failed.
    held: Duration,
}

impl RoundScheduler {
    pub fn new(port: BackupPort, repairs: Repairs) -> RoundScheduler {
        RoundScheduler {
            port,
            repairs,
            metadata: None,
            failures: 0,
            has_warned: false,
            hold: schedule::HOLD_MIN,
            held: Duration::ZERO,
        }
    }

    pub async fn run(mut self) {
        loop {
            self.until_due().await;
            self.held = Duration::ZERO;
            let began = Instant::now();
            match self.attempt().await {
                Err(failure) => {
                    self.failed(&failure, began.elapsed()).await;
                    continue;
                }
                Ok(Some(problem)) => {
                    self.report_partial(problem).await;
                    if self.failures > 0 && has_all_leaders(&self.port.image()) {
                        continue;
                    }
                }
                Ok(None) if std::mem::take(&mut self.has_warned) => tracing::info!("restore points are taken again"),
                Ok(None) => {}
            }
            self.failures = 0;
        }
    }

    async fn until_due(&self) {
        let mut repairs = self.repairs.subscribe();
        loop {
            let image = self.port.image();
            let (state, index) = (image.backup(), image.applied_index());
            let last = image.last_restore_point();
            let Some(newest) = last.filter(|last| last.requests >= state.requests) else {
                return;
            };
            // A complete point is due as soon as it is possible.
            if (newest.is_partial || repairs.borrow_and_update().is_urgent()) && has_all_leaders(&image) {
                return;
            }
            let age_ms = self.port.now().time.0.saturating_sub(newest.time_ms);
            let took = Duration::from_millis(newest.duration_ms);
            let wait = schedule::wait(max_loss(&image), millis(age_ms), took);
            if wait.is_zero() || age_ms < -CLOCK_SKEW_MS {
                return;
            }
            drop(image);
            tokio::select! {
                _ = tokio::time::timeout(wait.min(WAIT_MAX), self.port.newer_image(index)) => {}
                _ = repairs.changed() => {}
            }
        }
    }

    async fn failed(&mut self, failure: &Failure, took: Duration) {
        self.failures = self.failures.saturating_add(1);
        let (problem, image) = (failure.to_string(), self.port.image());
        tracing::debug!(problem, "an attempt at a restore point has failed");
        let is_late = millis(image.backup_loss_ms(self.port.now().time).unwrap_or(0)) > max_loss(&image);
        let is_lasting = is_late || self.failures > FAILURES_UNREPORTED || took >= PROGRESS_INTERVAL;
        if is_lasting
            && !matches!(failure, Failure::Round(Abort::Restoring))
            && !std::mem::replace(&mut self.has_warned, true)
        {
            tracing::warn!(problem, "no restore point can be taken; retrying");
        }
        let state = image.backup();
        if is_lasting && (state.problem != problem || state.bytes_uploaded > 0 || state.bytes_left > 0) {
            let progress = BackupProgress {
                problem,
                ..BackupProgress::default()
            };
            self.report(progress).await;
        }
        sleep(schedule::retry_wait(max_loss(&image), self.failures, self.held)).await;
    }

    async fn report_partial(&mut self, problem: String) {
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(problem, "no complete restore point can be taken");
        }
        if self.port.image().backup().problem != problem {
            let progress = BackupProgress {
                problem,
                ..BackupProgress::default()
            };
            self.report(progress).await;
        }
    }

    /// Returns why the new point is partial, unless its uploads only need more time.
    async fn attempt(&mut self) -> Result<Option<String>, Failure> {
        let port = self.port.clone();
        port.tier().still_writable().await?;
        // This comes first, so that no commit is held while the store is down.
        let parent = self.parent().await?;
        let began = Instant::now();
        let cutting = Cutting::begin(port.image(), port.now().time, self.failures)?;
        let mut steps = Steps::new(&port, cutting.cutter.layout());
        let granted = self.cut(&mut steps, cutting, parent.as_ref()).await;
        if granted.is_err() {
            steps.abandon().await;
        }
        let mut uploading = granted?;
        let uploads = self.upload(&steps, &uploading).await;
        let progress = progress_of(&uploads, String::new());
        let failure = add_indexes(uploads, &mut uploading).map(|failure| failure.to_string());
        let mut storing = uploading.finish(failure, self.metadata.as_ref(), rand::random())?;
        port.tier().writable().await?;
        for (key, bytes) in storing.objects {
            port.tier().bucket().put(&key, vec![bytes]).await?;
        }
        let is_paused = storing.commit.is_partial && storing.problem.is_none();
        storing.commit.duration_ms = began.elapsed().as_millis() as u64;
        update(&port, Update::Commit(storing.commit)).await?;
        self.metadata = Some(storing.metadata);
        self.repairs.send_modify(|damage| damage.remove(&storing.repaired));
        if is_paused {
            self.report(progress).await;
        }
        Ok(storing.problem)
    }

    /// `None` also if the last point is lost, so that the next one begins from nothing.
    async fn parent(&self) -> Result<Option<Point>, Failure> {
        let Some(key) = self.port.image().last_restore_point().map(|last| last.key.clone()) else {
            return Ok(None);
        };
        let loaded = found(survey::point(&self.port.tier().objects(), &key, Copies::Either).await)?;
        Ok(loaded
            .inspect_err(|problem| tracing::warn!(problem, "a restore point cannot be read"))
            .ok())
    }

    /// Takes the cut, and has the quorum grant the round. That entry makes the image current enough to confirm the cut.
    async fn cut(
        &mut self,
        steps: &mut Steps<'_>,
        mut cutting: Cutting,
        parent: Option<&Point>,
    ) -> Result<Uploading, Failure> {
        let outcome = steps.cut(&mut cutting.cutter, self.hold).await;
        // A longer hold does not help against a broker that is down or not ready.
        if let Ok(()) | Err(Failure::Cut(Obstacle::Committed | Obstacle::Unfinished(_))) = outcome {
            self.hold = schedule::next_hold(self.hold, steps.held());
        }
        outcome.inspect_err(|_| self.held = steps.held())?;
        update(&self.port, Update::BeginRound(cutting.round)).await?;
        let damage = self.repairs.borrow().clone();
        Ok(cutting.granted(self.port.image(), self.port.now().time, parent, damage)?)
    }

    /// Waits for all brokers even after a failure: the next attempt would stop the uploads that are still running.
    async fn upload(&self, steps: &Steps<'_>, uploading: &Uploading) -> Uploads {
        let max_loss_ms = max_loss(&self.port.image()).as_millis() as u64;
        let orders = uploading.orders.iter().map(|(&node, orders)| {
            let uploads = BackupUploads {
                generation: id_bytes(&uploading.generation().0),
                round: uploading.round(),
                parent: uploading.complete_round,
                spare_ms: max_loss_ms / 4,
                partitions: orders.iter().map(order_message).collect(),
                packs: uploading.uses_packs,
                pause_ms: max_loss_ms,
            };
            (node, uploads)
        });
        let mut uploads = steps.start_uploads(orders.collect()).await;
        let mut reported = Instant::now();
        while steps.poll(&mut uploads).await {
            if reported.elapsed() >= PROGRESS_INTERVAL {
                self.report(progress_of(&uploads, self.port.image().backup().problem.clone()))
                    .await;
                reported = Instant::now();
            }
        }
        uploads
    }

    async fn report(&self, progress: BackupProgress) {
        // The possible loss grows and raises the alarm even without a report.
        if let Err(error) = update(&self.port, Update::Report(progress)).await {
            tracing::debug!(%error, "reporting the state of backups failed");
        }
    }
}

fn progress_of(uploads: &Uploads, problem: String) -> BackupProgress {
    let states = uploads.values().flatten();
    BackupProgress {
        problem,
        bytes_uploaded: states.clone().map(|state| state.bytes_uploaded).sum(),
        bytes_left: states.map(|state| state.bytes_left).sum(),
    }
}

/// Returns the first failure.
fn add_indexes(uploads: Uploads, uploading: &mut Uploading) -> Option<Failure> {
    let mut failures = Vec::new();
    for (node, state) in uploads {
        match state {
            Ok(state) => {
                state
                    .indexes
                    .into_iter()
                    .filter_map(entry_of)
                    .for_each(|(key, entry)| uploading.add(key, entry));
                failures.extend((!state.problem.is_empty()).then_some(Failure::Upload(node, state.problem)));
            }
            Err(failure) => failures.push(failure),
        }
    }
    failures.into_iter().next()
}

fn has_all_leaders(image: &Image) -> bool {
    Layout::of(image).is_ok_and(|layout| layout.leaderless().next().is_none())
}

fn max_loss(image: &Image) -> Duration {
    image
        .backup_config()
        .map_or(WAIT_MAX, |config| millis(config.max_loss_ms))
}
