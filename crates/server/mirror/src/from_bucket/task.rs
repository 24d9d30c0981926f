//! The loop of a link to a bucket. It moves the link on to later restore points, creates the topics, and seals them
//! for a promotion or a restore.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_client::IsolationLevel;
use klamm_metadata::mirror::{Link, MirroredTopic};
use klamm_metadata_records::requests::mirror_topic_step::Step;
use klamm_metadata_records::requests::{SealMirrorTopic, UpdateMirrorRequest};
use klamm_mirroring::omission::{Kind, Omission};
use klamm_mirroring::presence::Absences;
use klamm_mirroring::promotion::{self, Candidates};
use klamm_restore_points::Bounds;
use klamm_restore_points::restore::groups::Groups;
use klamm_restore_points::restore::phases::Restore;
use klamm_restore_points::survey::catalog::Catalog;
use klamm_restore_points::survey::{clusters, logs};
use klamm_types::TopicId;
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::source::Source;
use crate::fetcher::wall_clock;
use crate::link::error::Error;
use crate::link::task::{TOPICS_PER_REQUEST, changed, promoted_topics, step, update};
use crate::link::{Findings, Links, markers};
use crate::source::describe;

const RETRY_PAUSE: Duration = Duration::from_secs(1);
const SYNC_PAUSE_MAX: Duration = Duration::from_secs(30);
/// A promotion keeps its restore point for so long. A source that is still running could otherwise outrun it.
const PROMOTION_SYNC_PAUSE: Duration = Duration::from_secs(600);
/// A look for damage costs one listing per partition.
const WATCH_PAUSE: Duration = Duration::from_secs(60);
const OBSERVE_PAUSE: Duration = Duration::from_millis(100);
/// A pause is this multiple of the last step's duration, which limits the load on a large cluster or bucket.
const PAUSE_FACTOR: u32 = 4;

pub(super) struct Task {
    pub links: Arc<Links>,
    /// The link as of the last sync.
    pub link: Arc<Link>,
    pub source: Source,
    pub findings: Arc<Mutex<Findings>>,
    pub started: Instant,
    sync_at: Instant,
    /// The topics whose promotion the last sync has preceded.
    promoting: BTreeSet<TopicId>,
    pub catalog: Option<Arc<Catalog>>,
    /// The findings of the last sync.
    omitted: Vec<Omission>,
    /// When the tiered partitions were last checked; `None` if that check found damage.
    intact_at: Option<Instant>,
    /// The bounds that the local topics must reach in the catalog's view.
    targets: BTreeMap<TopicId, Vec<Bounds>>,
    pub absences: Absences,
    /// The ids for the next attempts to create topics, by source id. A failed attempt may have written manifests.
    pub new_ids: BTreeMap<TopicId, TopicId>,
    /// The records that new topics could not inherit, by topic.
    pub lost: BTreeMap<String, Vec<Omission>>,
    /// The groups in the restore point with this key.
    pub groups: Option<(String, Arc<Groups>)>,
    pub restore: Restore,
    /// The omissions that follow from the source of a restore of one topic, once they are known.
    pub caveats: Option<Vec<Omission>>,
    /// The promoted topics whose group offsets are past the seal.
    pub settled: BTreeSet<TopicId>,
}

/// Runs until the link is deleted.
pub(crate) async fn run(links: Arc<Links>, link: Arc<Link>, findings: Arc<Mutex<Findings>>) {
    let source = match Source::of(&links.port, &links.buckets, &link) {
        Ok(source) => source,
        Err(error) => {
            findings.lock().error = Some(error.to_string());
            return std::future::pending().await;
        }
    };
    let (port, name) = (links.port.clone(), link.name.clone());
    let mut task = Task {
        links,
        link,
        source,
        findings,
        started: Instant::now(),
        sync_at: Instant::now(),
        promoting: BTreeSet::new(),
        catalog: None,
        omitted: Vec::new(),
        intact_at: None,
        targets: BTreeMap::new(),
        absences: Absences::default(),
        new_ids: BTreeMap::new(),
        lost: BTreeMap::new(),
        groups: None,
        restore: Restore::default(),
        caveats: None,
        settled: BTreeSet::new(),
    };
    loop {
        let (image, began) = (port.image(), Instant::now());
        let Some(link) = image.mirror_link(&name).cloned() else {
            return;
        };
        let (requests, promoted) = (promotion::candidates(&image, &link), promoted_topics(&image, &link));
        drop(image);
        let outcome = task.round(&link, &requests, &promoted).await;
        let wake_at = match &outcome {
            Err(_) => Some(Instant::now() + RETRY_PAUSE),
            Ok(()) if link.paused || link.closed => None,
            Ok(()) if requests.is_empty() && !link.restores() => Some(task.sync_at),
            Ok(()) => Some(Instant::now() + (began.elapsed() * PAUSE_FACTOR).clamp(OBSERVE_PAUSE, RETRY_PAUSE)),
        };
        task.report(&outcome, promoted.clone());
        tokio::select! {
            biased;
            () = changed(&port, &link, &requests, &promoted) => {}
            () = sleep_until(wake_at.unwrap_or(began)), if wake_at.is_some() => {}
        }
    }
}

impl Task {
    async fn round(
        &mut self,
        link: &Arc<Link>,
        requests: &[Candidates],
        promoted: &BTreeSet<TopicId>,
    ) -> Result<(), Error> {
        let pending: BTreeSet<TopicId> = promoted.difference(&self.settled).copied().collect();
        if !pending.is_empty() {
            markers::skip(&self.links.local()?, &self.links.port.image(), &pending).await?;
            self.settled.clone_from(promoted);
        }
        if link.paused || link.closed {
            self.link = Arc::clone(link);
            return Ok(());
        }
        let promoting: BTreeSet<TopicId> = requests.iter().flatten().map(|&(id, _)| id).collect();
        if *link != self.link || promoting != self.promoting || Instant::now() >= self.sync_at {
            (self.link, self.promoting, self.sync_at) = (Arc::clone(link), promoting, Instant::now());
            self.sync().await?;
        }
        let began = Instant::now();
        let outcome = if link.restores() {
            self.advance_restore().await
        } else {
            self.promote().await
        };
        if link.restores() && began.elapsed() > RETRY_PAUSE {
            self.sync_at = self
                .sync_at
                .max(Instant::now() + (began.elapsed() * PAUSE_FACTOR).min(SYNC_PAUSE_MAX));
        }
        outcome.inspect_err(|_| self.sync_at = Instant::now())
    }

    /// Brings the link to the newest state of the bucket, and copies everything but records and groups.
    async fn sync(&mut self) -> Result<(), Error> {
        let began = Instant::now();
        self.move_on().await?;
        let catalog = Arc::new(self.source.catalog(&self.link, self.catalog.as_deref()).await?);
        self.catalog = Some(Arc::clone(&catalog));
        self.targets.clear();
        if self.link.restores() {
            self.restore.restart();
        } else {
            let mut omitted = vec![limit_of(&catalog)];
            self.follow_topics(&catalog, &mut omitted).await?;
            omitted.extend(self.watch_partitions(&catalog).await?);
            self.findings.lock().omitted.clone_from(&omitted);
            self.omitted = omitted;
        }
        let age = catalog
            .point()
            .map(|point| wall_clock().0.saturating_sub(point.name.time.0));
        let age = Duration::from_millis(age.map_or(0, |ms| ms.try_into().unwrap_or(0)));
        let pause = if !self.promoting.is_empty() {
            PROMOTION_SYNC_PAUSE
        } else if self.link.restores() {
            RETRY_PAUSE * 2
        } else if age.is_zero() {
            // Without restore points, the link looks often only while it is new.
            (self.started.elapsed() / PAUSE_FACTOR).clamp(RETRY_PAUSE, SYNC_PAUSE_MAX)
        } else {
            (age / PAUSE_FACTOR).clamp(RETRY_PAUSE, SYNC_PAUSE_MAX)
        };
        self.sync_at = Instant::now() + pause.max(began.elapsed() * PAUSE_FACTOR);
        Ok(())
    }

    async fn move_on(&mut self) -> Result<(), Error> {
        let bucket = self.link.bucket.as_ref();
        let Some(bucket) = bucket.filter(|bucket| !bucket.pinned) else {
            return Ok(());
        };
        let lineage = self.source.generations(&self.link).await?;
        let Some(step) = clusters::next_step(&self.source.open().await?, &lineage, bucket).await? else {
            return Ok(());
        };
        let request = UpdateMirrorRequest {
            bucket_step: Some(step),
            ..UpdateMirrorRequest::default()
        };
        update(&self.links.port, &self.link, request).await?;
        let image = self.links.port.image();
        self.link = Arc::clone(image.mirror_link(&self.link.name).ok_or(Error::NotReady)?);
        Ok(())
    }

    async fn promote(&mut self) -> Result<(), Error> {
        let image = self.links.port.image();
        // The revisions in this image fence a seal against every later change of the restore point.
        if image.mirror_link(&self.link.name) != Some(&self.link) {
            return Ok(());
        }
        for candidates in promotion::candidates(&image, &self.link) {
            let topics = Vec::from_iter(
                candidates
                    .iter()
                    .filter_map(|&(id, _)| image.mirrored_topic(id).cloned()),
            );
            if topics.iter().any(|topic| !self.promoting.contains(&topic.id)) || !self.has_copied(&topics).await? {
                continue;
            }
            let omitted = [self.omitted.clone(), self.commit_groups(&topics).await?].concat();
            let names = Vec::from_iter(topics.iter().map(|topic| topic.name.to_string()));
            let refusal = promotion::refusal(&self.link, &names, &omitted);
            self.findings.lock().omitted = omitted;
            let next = match refusal.filter(|_| !topics.iter().all(|topic| topic.accepts_omissions)) {
                Some(reason) => Step::RefusePromotion(reason),
                None => Step::Seal(SealMirrorTopic {}),
            };
            self.take_step(&topics, next).await?;
        }
        Ok(())
    }

    /// The next round repeats a step that is refused as outdated.
    pub async fn take_step(&self, topics: &[Arc<MirroredTopic>], next: Step) -> Result<(), Error> {
        for chunk in topics.chunks(TOPICS_PER_REQUEST) {
            let request = UpdateMirrorRequest {
                steps: chunk
                    .iter()
                    .map(|topic| step((topic.id, topic.revision), next.clone()))
                    .collect(),
                ..UpdateMirrorRequest::default()
            };
            update(&self.links.port, &self.link, request).await?;
        }
        Ok(())
    }

    /// Whether the leaders have committed all records of the view, and have deleted those that the source had deleted.
    pub async fn has_copied(&mut self, topics: &[Arc<MirroredTopic>]) -> Result<bool, Error> {
        for topic in topics {
            if !self.targets.contains_key(&topic.id) {
                let bounds = self.bounds_of(topic).await?;
                self.targets.insert(topic.id, bounds);
            }
        }
        let (local, names) = (
            self.links.local()?,
            Vec::from_iter(topics.iter().map(|topic| topic.name.to_string())),
        );
        let cluster = local.metadata(&names).await?;
        let (starts, ends) = tokio::join!(
            local.starts(&cluster),
            local.ends(&cluster, IsolationLevel::ReadUncommitted)
        );
        Ok(topics.iter().all(|topic| {
            (0..).zip(&self.targets[&topic.id]).all(|(number, bounds)| {
                let key = klamm_client::TopicPartition::new(topic.name.clone(), number);
                let has_start = starts.get(&key).is_ok_and(|start| start >= bounds.log_start);
                let has_end = ends.get(&key).is_ok_and(|end| end >= bounds.end);
                topic.partition(key.partition).failure.is_some() || (has_start && has_end)
            })
        }))
    }

    async fn bounds_of(&self, topic: &MirroredTopic) -> Result<Vec<Bounds>, Error> {
        if let Some(tier) = self.link.tier_snapshot() {
            return Ok(tier.partitions.iter().map(|&span| span.into()).collect());
        }
        let catalog = self.catalog.as_ref().ok_or(Error::NotReady)?;
        let theirs = topic.source_topic_id.and_then(|id| catalog.topic(id));
        let theirs = theirs.filter(|theirs| theirs.has_records || self.link.restores());
        let theirs = theirs.ok_or_else(|| Error::OtherTopic(topic.name.to_string()))?;
        let mut bounds = Vec::new();
        for key in theirs.partitions() {
            bounds.push(match catalog.point() {
                Some(point) => point.entry(key).map(|entry| entry.bounds).unwrap_or_default(),
                None => logs::tier_bounds(&self.source.open().await?, &catalog.view, key)
                    .await?
                    .unwrap_or_default(),
            });
        }
        Ok(bounds)
    }

    /// Looks for an attached bucket's partitions without a manifest. During a promotion, only the promoted topics count.
    async fn watch_partitions(&mut self, catalog: &Catalog) -> Result<Vec<Omission>, Error> {
        let is_recent = self.intact_at.is_some_and(|at| at.elapsed() < WATCH_PAUSE);
        if catalog.point().is_some() || (is_recent && self.promoting.is_empty()) {
            return Ok(Vec::new());
        }
        let image = self.links.port.image();
        let local = image.topics_of_mirror(&self.link.name).filter(|topic| {
            topic.follows_source()
                && !topic.excluded
                && (self.promoting.is_empty() || self.promoting.contains(&topic.id))
        });
        let topics = Vec::from_iter(local.filter_map(|topic| catalog.topic(topic.source_topic_id?)));
        let omitted = catalog.tier_damage(&self.source.open().await?, &topics).await?;
        self.intact_at = (omitted.is_empty() && !topics.is_empty()).then(Instant::now);
        Ok(omitted)
    }

    fn report(&self, outcome: &Result<(), Error>, promoted: BTreeSet<TopicId>) {
        let (mut findings, error) = (
            self.findings.lock(),
            outcome.as_ref().err().map(|error| describe(error)),
        );
        if let (None, Some(error)) = (&findings.error, &error) {
            tracing::warn!(mirror = self.link.name, error, "reading from a bucket failed; retrying");
        }
        self.links.progress.synced(self.link.id, error.as_deref());
        (findings.error, findings.link, findings.settled) = (error, Some(Arc::clone(&self.link)), promoted);
    }
}

/// What an attached bucket cannot have.
pub(super) fn limit_of(catalog: &Catalog) -> Omission {
    match catalog.point() {
        Some(point) => {
            let reason = format!(
                "the restore point lacks the source's writes after {}",
                point.name.time.utc()
            );
            Kind::Cluster.omit("later records", reason)
        }
        None => Kind::Cluster.warn(
            "backups",
            "the copy uses no restore point, so it lacks untiered topics, the latest records, group offsets and default \
             settings, and a promotion may split transactions",
        ),
    }
}
