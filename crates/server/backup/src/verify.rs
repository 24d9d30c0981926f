//! Reads the newest restore point back at a bounded rate, and has its damaged objects uploaded again.
//!
//! The partition's leader first tries to write an object again in place, which also repairs the older points. Otherwise
//! the next round replaces the object, unless it belongs to the tier.

use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backup_port::BackupPort;
use klamm_broker::tier::{BucketObjects, RateLimit};
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_proto::peer::v1::BackupRepair;
use klamm_proto::peer::v1::backup_request::Step;
use klamm_restore_points::damage::Damage;
use klamm_restore_points::restore::log::SourceLog;
use klamm_restore_points::survey::catalog::View;
use klamm_restore_points::survey::{self, Copies, Depth, logs};
use klamm_restore_points::verify::{self, Pass};
use klamm_restore_points::{Point, keys};
use klamm_tiering::survey::{check_manifest, found};
use klamm_tiering::{Listing, ObjectEntry};
use klamm_types::{Offset, TopicPartition};
use tokio::time::{Instant, sleep, timeout};

use crate::failure::Failure;
use crate::messages::partition_message;
use crate::{FIRST_WAIT_MAX, Repairs, ask, millis, update};

const RETRY_PAUSE: Duration = Duration::from_secs(5);
const REBUILD_PAUSE_MIN: Duration = Duration::from_millis(250);
const REBUILD_PAUSE_MAX: Duration = Duration::from_secs(32);
/// The metadata learn the position of a pass this often.
const REPORT_INTERVAL: Duration = Duration::from_secs(60);

struct Verifier<'a> {
    port: &'a BackupPort,
    repairs: &'a Repairs,
    store: BucketObjects,
    rate: RateLimit,
    pass: Pass,
    reported_at: Instant,
    point: Option<Arc<Point>>,
    /// The data objects that this pass has found lost, which older points may need too.
    lost: Damage,
}

/// Never returns.
pub(crate) async fn run(port: &BackupPort, repairs: &Repairs) {
    let began = Instant::now();
    loop {
        until_due(port, began).await;
        let mut verifier = Verifier {
            port,
            repairs,
            store: port.tier().objects(),
            rate: RateLimit::default(),
            pass: Pass::begin(&port.image(), port.now().time),
            reported_at: Instant::now(),
            point: None,
            lost: Damage::default(),
        };
        // The pass keeps its position, so a failure repeats only one object.
        while let Err(error) = verifier.verify().await {
            tracing::debug!(%error, "verifying the backup is delayed");
            sleep(RETRY_PAUSE).await;
        }
    }
}

/// The first pass waits a little, because a new backup broker has a point to take.
async fn until_due(port: &BackupPort, began: Instant) {
    loop {
        let image = port.image();
        let settling = FIRST_WAIT_MAX
            .min(millis(image.backup_retention_ms()))
            .saturating_sub(began.elapsed());
        let wait = verify::wait(&image, port.now().time).unwrap_or(FIRST_WAIT_MAX);
        let wait = if verify::is_requested(&image) {
            wait
        } else {
            wait.max(settling)
        };
        if wait.is_zero() {
            return;
        }
        let index = image.applied_index();
        drop(image);
        let _ = timeout(wait.min(FIRST_WAIT_MAX), port.newer_image(index)).await;
    }
}

impl Verifier<'_> {
    async fn verify(&mut self) -> Result<(), Failure> {
        self.port.tier().writable().await?;
        loop {
            if self.pass.is_outdated(&self.port.image()) {
                return Ok(());
            }
            let point = self.newest().await?;
            let Some((key, from)) = self.pass.position(&point) else {
                break;
            };
            self.partition(&point, key, from).await?;
        }
        let point = self.newest().await?;
        if let Err(problem) = found(survey::check_point(&self.store, &point.name.key(point.generation)).await)? {
            self.replace_point(&problem);
        }
        let _ = self.repairs.subscribe().wait_for(|damage| !damage.is_urgent()).await;
        crate::audit::run(self.port, &self.lost).await?;
        update(self.port, Update::Verification(self.pass.clone().finish())).await
    }

    async fn newest(&mut self) -> Result<Arc<Point>, Failure> {
        let key = self
            .port
            .image()
            .last_restore_point()
            .ok_or(Failure::Moved)?
            .key
            .clone();
        if let Some(point) = self
            .point
            .as_ref()
            .filter(|point| point.name.key(point.generation) == key)
        {
            return Ok(Arc::clone(point));
        }
        let loaded = found(survey::point(&self.store, &key, Copies::Either).await)?;
        let point = loaded
            .inspect_err(|problem| self.replace_point(problem))
            .map_err(|_| Failure::Moved)?;
        Ok(Arc::clone(self.point.insert(Arc::new(point))))
    }

    async fn partition(&mut self, point: &Arc<Point>, key: TopicPartition, from: Offset) -> Result<(), Failure> {
        let log = self.lists(point, key, from).await?;
        for (number, object) in log.objects.iter().enumerate() {
            self.pay(object.size).await;
            if let Err(problem) = found(survey::check_object(&self.store, object, Depth::Checksums).await)? {
                self.lost
                    .lost
                    .entry(key)
                    .or_default()
                    .extend(keys::id_of(&object.address.key));
                // The object may have expired, or may have been merged, since this point was the newest.
                let newest = self.newest().await?;
                if newest.entry(key) == point.entry(key)
                    || self.lists(&newest, key, object.base).await?.objects.contains(object)
                {
                    self.repair(key, &log, number, problem).await?;
                }
            }
            self.pass.reach(key, object.end);
            if self.pass.is_outdated(&self.port.image()) {
                return Ok(());
            }
            if self.reported_at.elapsed() >= REPORT_INTERVAL {
                self.report().await?;
            }
        }
        self.pass.leave(key);
        Ok(())
    }

    /// Verifies the partition's manifest, pages and index. Returns the objects that they list.
    async fn lists(&mut self, point: &Arc<Point>, key: TopicPartition, from: Offset) -> Result<SourceLog, Failure> {
        let Some(index) = point.entry(key).and_then(|entry| entry.index.as_deref()) else {
            return Ok(SourceLog::default());
        };
        self.pay(0).await;
        self.manifest(key).await?;
        let damaged = found(survey::check_index(&self.store, index).await)?.err();
        if let Some(problem) = &damaged {
            self.replace(key, index, problem);
        }
        let located = logs::locate(&self.store, &View::Point(Arc::clone(point)), key).await?;
        let log = found(logs::log(&self.store, &located, from).await)?;
        if let (Err(problem), None) = (&log, damaged) {
            self.give_up(key, problem).await?;
        }
        Ok(log.unwrap_or_default())
    }

    /// Has the leader rebuild a lost manifest or page.
    async fn manifest(&mut self, key: TopicPartition) -> Result<(), Failure> {
        let mut pause = REBUILD_PAUSE_MIN;
        loop {
            let Some(pointer) = self
                .port
                .image()
                .tier_pointer(key)
                .filter(|pointer| pointer.has_records())
                .cloned()
            else {
                return Ok(());
            };
            match found(check_manifest(&self.store, &pointer.manifest, pointer.log_start.into()).await)? {
                Ok(_) => return Ok(()),
                Err(problem) if pause > REBUILD_PAUSE_MAX => {
                    return self
                        .give_up(key, &format!("{problem}; the leader has not rebuilt the manifest"))
                        .await;
                }
                // The next check shows the outcome.
                Err(_) => drop(self.ask_leader(key, &[]).await),
            }
            sleep(pause).await;
            pause *= 2;
        }
    }

    async fn repair(
        &mut self,
        key: TopicPartition,
        log: &SourceLog,
        number: usize,
        problem: String,
    ) -> Result<(), Failure> {
        let object = &log.objects[number];
        let is_tiered = number < log.tiered;
        let first = if is_tiered { number.saturating_sub(1) } else { number };
        let outcome = match keys::member(&object.address.key) {
            Some(_) => Err(Failure::Moved),
            None => self.ask_leader(key, &log.objects[first..=number]).await,
        };
        match outcome {
            Ok(()) => tracing::warn!(problem, "uploaded a missing or damaged object again"),
            Err(_) if !is_tiered => self.replace(key, &object.address.key, &problem),
            Err(failure) => {
                let offsets = format!("offsets {} to {}", object.base, object.end.0 - 1);
                let cause = match failure {
                    Failure::Refused(_, cause) => cause,
                    failure => failure.to_string(),
                };
                self.give_up(key, &format!("{offsets}: {problem}; the repair has failed: {cause}"))
                    .await?;
            }
        }
        Ok(())
    }

    async fn ask_leader(&self, key: TopicPartition, objects: &[ObjectEntry]) -> Result<(), Failure> {
        let leader = self
            .port
            .image()
            .partition(key.topic, key.partition)
            .and_then(|state| state.leader);
        let listing = Listing {
            pages: Vec::new(),
            objects: objects.to_vec(),
        };
        let repair = BackupRepair {
            partition: Some(partition_message(key)),
            objects: listing.encode(),
        };
        ask(self.port, leader.ok_or(Failure::Moved)?, 0, Step::Repair(repair))
            .await
            .map(drop)
    }

    fn replace(&self, key: TopicPartition, object: &str, problem: &str) {
        tracing::warn!(problem, "the next restore point replaces a missing or damaged object");
        self.repairs
            .send_modify(|damage| damage.lost.entry(key).or_default().extend(keys::id_of(object)));
    }

    fn replace_point(&self, problem: &str) {
        tracing::warn!(
            problem,
            "the newest restore point is missing or damaged; taking another one"
        );
        self.repairs.send_modify(|damage| damage.metadata = true);
    }

    async fn give_up(&mut self, key: TopicPartition, problem: &str) -> Result<(), Failure> {
        let topic = self.point.as_ref().and_then(|point| point.topics.get(&key.topic));
        let line = format!("{}-{}: {problem}", topic.map_or("", |topic| &topic.name), key.partition);
        if self.pass.note(&line) {
            tracing::error!(problem = line, "the backup is damaged");
            self.report().await?;
        }
        Ok(())
    }

    async fn report(&mut self) -> Result<(), Failure> {
        self.reported_at = Instant::now();
        update(self.port, Update::Verification(self.pass.progress())).await
    }

    async fn pay(&self, bytes: u64) {
        self.rate
            .pay(verify::cost(bytes), || self.port.image().backup_verify_rate())
            .await;
    }
}
