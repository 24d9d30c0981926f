//! The backup broker's loop: takes a restore point whenever one is due, and reports why it cannot.
//!
//! The metadata and the bucket hold everything that matters, so another broker can take over at any moment.

mod draft;
mod steps;

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backup_port::BackupPort;
use klamm_metadata::Image;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::RestorePoint;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_metadata_records::requests::{BackupProgress, UpdateBackupRequest};
use klamm_proto::peer::v1::BackupUploads;
use klamm_restore_points::cut::{Cut, Cutter, Layout, Obstacle};
use klamm_restore_points::{Point, PointName, keys, metadata, schedule};
use klamm_types::{Uuid, counted};
use tokio::time::{Instant, sleep};

use crate::failure::Failure;
use crate::millis;
use crate::sweep::{Damage, Missing, load_point};
use draft::{Draft, Orders};
use steps::Steps;

const CONTROLLER_TIMEOUT: Duration = Duration::from_secs(5);
/// A few quick failures are normal, for example during an election.
const FAILURES_UNREPORTED: u32 = 2;
const PROGRESS_INTERVAL: Duration = Duration::from_secs(2);
/// A point from further in the future shows that a clock has jumped, so its age is unknown.
const CLOCK_SKEW_MS: i64 = 1000;
/// The schedule is computed again after this time, in case the clock has jumped.
const WAIT_MAX: Duration = Duration::from_secs(60);

pub(crate) struct Rounds {
    port: BackupPort,
    damage: Damage,
    /// The key of the metadata that this broker has stored last, and their image.
    metadata: Option<(Arc<str>, Arc<Image>)>,
    /// Failed attempts in a row.
    failures: u32,
    has_warned: bool,
    /// The limit of the next hold.
    hold: Duration,
    /// How long the last attempt has held commits, if its cut has failed.
    held: Duration,
}

/// A cut whose round the quorum has granted.
struct Granted {
    cut: Cut,
    image: Arc<Image>,
    name: PointName,
    generation: Uuid,
}

impl Rounds {
    pub fn new(port: BackupPort, damage: Damage) -> Rounds {
        Rounds {
            port,
            damage,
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
                Ok(Some(problem)) => self.report_partial(problem).await,
                Ok(None) if std::mem::take(&mut self.has_warned) => tracing::info!("restore points are taken again"),
                Ok(None) => {}
            }
            self.failures = 0;
        }
    }

    async fn until_due(&self) {
        loop {
            let image = self.port.image();
            let (state, index) = (image.backup(), image.applied_index());
            let last = image.last_restore_point();
            let Some(newest) = last.filter(|last| last.requests >= state.requests) else {
                return;
            };
            // A complete point is due as soon as it is possible.
            if newest.is_partial && Layout::of(&image).is_ok_and(|layout| layout.leaderless().next().is_none()) {
                return;
            }
            let age_ms = self.port.now().time.0.saturating_sub(newest.time_ms);
            let took = Duration::from_millis(newest.duration_ms);
            let wait = schedule::wait(max_loss(&image), millis(age_ms), took);
            if wait.is_zero() || age_ms < -CLOCK_SKEW_MS {
                return;
            }
            drop(image);
            let _ = tokio::time::timeout(wait.min(WAIT_MAX), self.port.newer_image(index)).await;
        }
    }

    async fn failed(&mut self, failure: &Failure, took: Duration) {
        self.failures = self.failures.saturating_add(1);
        let (problem, image) = (failure.to_string(), self.port.image());
        tracing::debug!(problem, "an attempt at a restore point has failed");
        let is_late = millis(image.backup_loss_ms(self.port.now().time).unwrap_or(0)) > max_loss(&image);
        let is_lasting = is_late || self.failures > FAILURES_UNREPORTED || took >= PROGRESS_INTERVAL;
        if is_lasting && !matches!(failure, Failure::Restoring) && !std::mem::replace(&mut self.has_warned, true) {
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

    /// Returns why the new point is partial, if it is.
    async fn attempt(&mut self) -> Result<Option<String>, Failure> {
        let port = self.port.clone();
        let generation = port.tier().ready().await?;
        // This comes first, so that no commit is held while the store is down.
        let newest = port.image().last_restore_point().cloned();
        let parent = match &newest {
            Some(newest) => load_point(port.tier().bucket(), &newest.key).await?,
            None => None,
        };
        let (began, time, before) = (Instant::now(), self.port.now().time, port.image());
        let layout = Layout::of(&before)?;
        if before.is_restoring() {
            return Err(Failure::Restoring);
        }
        let mut steps = Steps::new(&port, &layout);
        let round = before.backup().round + 1;
        let confirmed = self.cut(&mut steps, layout, round).await.and_then(|(cut, image)| {
            let is_current = image.generation().is_some_and(|current| current.id == generation);
            match is_current && image.last_restore_point() == newest.as_ref() && !image.is_restoring() {
                true => Ok((cut, image)),
                false => Err(Obstacle::Changed.into()),
            }
        });
        if confirmed.is_err() {
            steps.abandon().await;
        }
        let (cut, image) = confirmed?;
        let problem = why_partial(&cut.layout);
        let name = PointName {
            round,
            parent: newest.map_or(0, |newest| newest.round),
            time,
            until: self.port.now().time.max(time),
            is_partial: problem.is_some(),
        };
        let granted = Granted {
            cut,
            image,
            name,
            generation,
        };
        let damage = self.damage.current();
        let point = self.store(&steps, granted, parent.as_ref(), &damage).await?;
        self.update(Update::Commit(RestorePoint {
            round,
            key: name.key(generation),
            time_ms: time.0,
            duration_ms: began.elapsed().as_millis() as u64,
            partitions: u32::try_from(point.entries().count()).unwrap_or(u32::MAX),
            bytes: point.bytes(),
            requests: before.backup().requests,
            is_partial: name.is_partial,
        }))
        .await?;
        self.damage.repaired(&damage);
        Ok(problem)
    }

    /// Takes the cut, and has the quorum grant the round. That entry makes the image current enough to confirm the cut.
    async fn cut(&mut self, steps: &mut Steps<'_>, layout: Layout, round: u64) -> Result<(Cut, Arc<Image>), Failure> {
        let mut cutter = Cutter::new(layout);
        let outcome = steps.cut(&mut cutter, self.hold).await;
        // A longer hold does not help against a broker that is down or not ready.
        if let Ok(()) | Err(Failure::Cut(Obstacle::Committed | Obstacle::Unfinished(_))) = outcome {
            self.hold = schedule::next_hold(self.hold, steps.held());
        }
        outcome.inspect_err(|_| self.held = steps.held())?;
        self.update(Update::BeginRound(round)).await?;
        let image = self.port.image();
        Ok((cutter.confirm(&Layout::of(&image)?)?, image))
    }

    /// Stores the changed partitions, then the metadata, and last the point.
    async fn store(
        &mut self,
        steps: &Steps<'_>,
        granted: Granted,
        parent: Option<&Point>,
        damage: &Missing,
    ) -> Result<Point, Failure> {
        let (mut draft, orders) = Draft::new(&granted.cut, &granted.image, parent, &damage.partitions);
        self.upload(steps, &granted, orders, &mut draft).await?;
        let inherited = parent.map(|parent| &*parent.metadata).filter(|_| !damage.metadata);
        let point = Point {
            name: granted.name,
            generation: granted.generation,
            cluster_id: granted.image.cluster_id_text().unwrap_or_default(),
            metadata: self.store_metadata(&granted, inherited).await?,
            topics: draft.into_topics(),
        };
        let encoded = point.encode();
        // Decoding checks that every partition has its index.
        Point::decode(&encoded)?;
        let bucket = self.port.tier().bucket();
        bucket.put(&point.name.key(point.generation), vec![encoded]).await?;
        Ok(point)
    }

    /// Waits for all brokers even after a failure: the next attempt would stop the uploads that are still running.
    async fn upload(
        &self,
        steps: &Steps<'_>,
        granted: &Granted,
        orders: Orders,
        draft: &mut Draft,
    ) -> Result<(), Failure> {
        let of_leader = |partitions| BackupUploads {
            generation: id_bytes(&granted.generation.0),
            round: granted.name.round,
            parent: granted.name.parent,
            spare_ms: (max_loss(&granted.image) / 4).as_millis() as u64,
            partitions,
        };
        let orders = orders
            .into_iter()
            .map(|(node, partitions)| (node, of_leader(partitions)));
        let mut uploads = steps.start_uploads(orders.collect()).await;
        let mut reported = Instant::now();
        while steps.poll(&mut uploads).await {
            if reported.elapsed() >= PROGRESS_INTERVAL {
                let running = uploads.values().flatten();
                let progress = BackupProgress {
                    problem: self.port.image().backup().problem.clone(),
                    bytes_uploaded: running.clone().map(|state| state.bytes_uploaded).sum(),
                    bytes_left: running.map(|state| state.bytes_left).sum(),
                };
                self.report(progress).await;
                reported = Instant::now();
            }
        }
        for (node, state) in uploads {
            let state = state?;
            if !state.problem.is_empty() {
                return Err(Failure::Upload(node, state.problem));
            }
            state.indexes.into_iter().for_each(|index| draft.add(index));
        }
        Ok(())
    }

    /// `inherited` is the key of the parent's metadata. Any other earlier object may have been swept.
    async fn store_metadata(&mut self, granted: &Granted, inherited: Option<&str>) -> Result<Arc<str>, Failure> {
        if let Some((key, image)) = &self.metadata
            && Some(&**key) == inherited
            && metadata::is_unchanged(image, &granted.image)
        {
            return Ok(Arc::clone(key));
        }
        let key = keys::metadata(granted.generation, granted.name.round, rand::random());
        let bucket = self.port.tier().bucket();
        bucket.put(&key, vec![metadata::encode(&granted.image)]).await?;
        let key: Arc<str> = key.into();
        self.metadata = Some((Arc::clone(&key), Arc::clone(&granted.image)));
        Ok(key)
    }

    async fn report(&self, progress: BackupProgress) {
        // The possible loss grows and raises the alarm even without a report.
        if let Err(error) = self.update(Update::Report(progress)).await {
            tracing::debug!(%error, "reporting the state of backups failed");
        }
    }

    async fn update(&self, update: Update) -> Result<(), Failure> {
        let request = Request::UpdateBackup(UpdateBackupRequest {
            broker: self.port.node().0,
            update: Some(update),
        });
        match self.port.submit(request, CONTROLLER_TIMEOUT).await {
            Ok(Reply::UpdateBackup(reply)) if reply.error_code == 0 => Ok(()),
            Ok(Reply::UpdateBackup(reply)) => Err(Failure::Controller(reply.error_message)),
            Ok(_) => Err(Failure::Controller("its reply does not match the request".to_owned())),
            Err(error) => Err(Failure::Controller(error.message)),
        }
    }
}

fn why_partial(layout: &Layout) -> Option<String> {
    let mut leaderless = layout.leaderless();
    let first = layout.name(leaderless.next()?);
    let subject = match leaderless.count() {
        0 => format!("partition {first} has"),
        others => format!("partition {first} and {} have", counted(others, "other")),
    };
    Some(format!("{subject} no leader, so new restore points are partial"))
}

fn max_loss(image: &Image) -> Duration {
    image
        .backup_config()
        .map_or(WAIT_MAX, |config| millis(config.max_loss_ms))
}
