//! The task of one tiered partition's leader: feeds the writer, and carries out its effects.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use klamm_bucket::Bucket;
use klamm_hosting::tier::{Term, policy, setup};
use klamm_log::Bookmark;
use klamm_tiering::writer::{Effect, Event, Policy, StoreError, StoreReply, StoreRequest, Time, Writer};
use klamm_tiering::{Address, KeyName};
use tokio::task::JoinSet;
use tokio::time::{Instant, MissedTickBehavior};

use super::{LeaderShared, Tier, TierError};

const TICK: Duration = Duration::from_secs(1);

pub(super) async fn run(tier: Tier, term: Term, shared: Arc<LeaderShared>) {
    let task = Task { tier, term, shared };
    let mut doubts_from = Instant::now();
    loop {
        match task.new_writer().await {
            Ok(mut writer) => {
                if task.drive(&mut writer, &mut doubts_from).await == Some(LostManifest) {
                    doubts_from = task.rebuild(writer).await;
                }
            }
            Err(error) => task.shared.status.lock().problem = Some(error.to_string()),
        }
        // The next writer needs a newer image.
        tokio::time::sleep(TICK).await;
    }
}

#[derive(PartialEq, Eq)]
struct LostManifest;

struct Task {
    tier: Tier,
    term: Term,
    shared: Arc<LeaderShared>,
}

/// What earlier ticks have found, so that the tick of an idle partition costs almost nothing.
#[derive(Default)]
struct Known {
    bookmark: Bookmark,
    policy: Arc<Policy>,
    /// The image from which the policy comes.
    applied_index: Option<u64>,
}

impl Task {
    async fn new_writer(&self) -> Result<Writer, TierError> {
        let image = self.tier.image().ok_or(TierError::NoReplica)?;
        let mut setup = setup(&image, self.term, self.tier.0.config.limits, rand::random());
        drop(image);
        if !setup.adopt_from.is_empty() {
            setup.adopt_from = self.tier.adoption_order(self.term.prefix.partition).await?;
        }
        Ok(Writer::new(setup))
    }

    /// Returns when the manifest may be doubted again. A rebuild that keeps failing leaves most of the time to the writer.
    async fn rebuild(&self, writer: Writer) -> Instant {
        // The writer's last commit may still arrive.
        tokio::time::sleep(TICK).await;
        let began = Instant::now();
        if let Err(error) = self.tier.rebuild_manifest(self.term, &writer).await {
            let partition = self.tier.name_of(self.term.prefix.partition);
            tracing::warn!(partition, %error, "a missing or damaged manifest cannot be rebuilt");
            self.shared.has_doubt.store(true, Ordering::Relaxed);
        }
        Instant::now() + self.doubt_pause().max(began.elapsed() * 10)
    }

    fn doubt_pause(&self) -> Duration {
        (self.tier.0.config.limits.delete_delay / 60).max(TICK * 3)
    }

    /// Returns when the writer has ended, or its manifest is lost. Its requests are cancelled then.
    async fn drive(&self, writer: &mut Writer, doubts_from: &mut Instant) -> Option<LostManifest> {
        let (clock, mut known) = (&self.tier.0.clock, Known::default());
        let (mut effects, mut running) = (Vec::new(), JoinSet::new());
        let mut ticks = tokio::time::interval(TICK.min(self.tier.0.config.limits.upload_interval));
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        while !writer.has_ended() {
            let answer = tokio::select! {
                _ = ticks.tick() => None,
                () = self.shared.wake.notified() => None,
                Some(answer) = running.join_next() => Some(answer),
            };
            let event = match answer {
                Some(answer) => answer.ok(),
                None => self.tick(writer, &mut known).await,
            }?;
            let (is_tick, now) = (matches!(event, Event::Tick { .. }), clock.now());
            let (moment, wall) = (now.moment, now.wall);
            writer.step(Time { moment, wall }, event, &mut effects);
            for effect in effects.drain(..) {
                running.spawn(perform(self.tier.clone(), self.term, effect));
            }
            if is_tick {
                self.report(writer);
            }
            if Instant::now() >= *doubts_from && self.shared.has_doubt.swap(false, Ordering::Relaxed) {
                if let Ok(Some(_)) = self.tier.lost_manifest(self.term.prefix.partition, writer).await {
                    return Some(LostManifest);
                }
                *doubts_from = Instant::now() + self.doubt_pause();
            }
        }
        None
    }

    async fn tick(&self, writer: &Writer, known: &mut Known) -> Option<Event> {
        let (partition, port) = (self.term.prefix.partition, &self.tier.links().ok()?.partitions);
        let log = port.log_view(self.term, writer.tiered_end(), known.bookmark).await;
        let log = log.map(|(log, moved)| {
            known.bookmark = moved;
            log
        });
        let image = self.tier.image()?;
        if known.applied_index.replace(image.applied_index()) != Some(image.applied_index()) {
            known.policy = Arc::new(policy(&image, partition)?);
        }
        let mut policy = Arc::clone(&known.policy);
        if self.tier.0.clock.wall().pauses_expiry {
            let paused = Arc::make_mut(&mut policy);
            (paused.retention.ms, paused.holds_deletions) = (None, true);
        }
        Some(Event::Tick { policy, log })
    }

    fn report(&self, writer: &mut Writer) {
        let status = writer.status();
        if writer.take_doubt() {
            self.shared.has_doubt.store(true, Ordering::Relaxed);
        }
        let mut known = self.shared.status.lock();
        // One line for the whole broker reports an outage or a second writer.
        if let Some(problem) = status.problem.as_ref().filter(|_| known.problem.is_none())
            && self.tier.problem().is_none()
            && self.tier.image().is_some_and(|image| image.bucket_conflict().is_none())
        {
            let name = self.tier.name_of(self.term.prefix.partition);
            tracing::warn!(partition = name, problem, "tiering is delayed");
        }
        *known = status;
    }
}

async fn perform(tier: Tier, term: Term, effect: Effect) -> Event {
    match effect {
        Effect::Build { id, order } => {
            let built = tier.build(term.prefix.partition, term.epoch, order).await;
            let result = built.map(Box::new).map_err(|error| error.to_string());
            Event::Built { id, result }
        }
        Effect::Store { id, request } => {
            let result = ask_store(&tier, request).await.map_err(StoreError::from);
            Event::Stored { id, result }
        }
        Effect::Commit(commit) => Event::Answered(tier.commit(term, commit).await),
    }
}

/// In the wrong bucket, even a read misleads: the writer would take the cluster's objects for lost.
async fn ask_store(tier: &Tier, request: StoreRequest) -> Result<StoreReply, TierError> {
    tier.ready()
        .await
        .map_err(|error| TierError::NotReady(error.to_string()))?;
    Ok(match request {
        StoreRequest::Put { key, bytes } => {
            tier.writable().await?;
            match KeyName::parse(&key) {
                Some(KeyName::Data { .. }) => tier.store_object(&key, vec![bytes]).await?,
                _ => tier.bucket().put(&key, vec![bytes]).await?,
            }
            StoreReply::Done
        }
        StoreRequest::Get { key, bytes_max } => StoreReply::Bytes(tier.bucket().get(&key, bytes_max).await?),
        StoreRequest::GetRange { address, range } => StoreReply::Bytes(tier.objects().range(&address, range).await?),
        StoreRequest::Copy { object, key } => {
            tier.copy_object(&object, &key).await?;
            StoreReply::Done
        }
        StoreRequest::List { folder } => {
            let objects = tier.bucket_of(&folder)?.list(&folder.key).await?;
            let keys = Vec::from_iter(objects.into_iter().map(|object| object.key));
            tier.check_listing(&keys).await?;
            StoreReply::Keys(keys)
        }
        StoreRequest::Delete { bucket, keys } => {
            let key = keys.first().cloned().unwrap_or_default();
            let keys = keys.iter().map(|key| key.to_string()).collect();
            tier.delete(&tier.bucket_of(&Address { bucket, key })?, keys).await?;
            StoreReply::Done
        }
    })
}

impl Tier {
    pub(super) async fn delete(&self, bucket: &Bucket, keys: Vec<String>) -> Result<(), TierError> {
        self.deletable().await?;
        let metrics = &self.0.metrics;
        metrics.delete_requests.add(keys.len() as u64);
        let deleted = bucket.delete(keys).await;
        Ok(deleted.inspect_err(|_| metrics.delete_errors.add(1))?)
    }
}
