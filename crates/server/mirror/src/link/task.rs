//! The loop of one link. Syncs and promotions take turns, so an older copy of the group offsets can't follow the final one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::mirror_port::MirrorPort;
use klamm_metadata::Image;
use klamm_metadata::mirror::{Link, Phase};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::mirror_topic_step::Step as TopicStep;
use klamm_metadata_records::requests::{
    MirrorResult, MirrorTopicStep, SealMirrorTopic, UpdateMirrorRequest, controller_request,
};
use klamm_mirroring::omission::Omission;
use klamm_mirroring::presence::Absences;
use klamm_mirroring::promotion::{self, Candidates, Promotion, Step, Waits};
use klamm_mirroring::topics::is_followed;
use klamm_types::{Moment, TopicId};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep_until};

use super::cluster::{Peer, REQUEST_TIMEOUT};
use super::error::{Error, accepted};
use super::groups::{self, Groups, Pass};
use super::{Findings, Links, access, acls, markers, promote, topics};
use crate::source::describe;

pub(crate) const TOPICS_PER_REQUEST: usize = 100;
const SYNC_PAUSE_MIN: Duration = Duration::from_secs(2);
const SYNC_PAUSE_MAX: Duration = Duration::from_secs(20);
/// The pause is this multiple of the last sync's duration, which limits the load on a large source.
const SYNC_PAUSE_FACTOR: u32 = 4;
/// How often unchanged offsets are committed again. `offsets.retention.minutes` is at least one minute.
const REFRESH_INTERVAL: Duration = Duration::from_secs(30);
const OBSERVE_PAUSE: Duration = Duration::from_millis(100);
const WAITS: Waits = Waits {
    quiet: Duration::from_secs(1),
    blocked_max: Duration::from_secs(30),
};

pub(super) struct Task {
    links: Arc<Links>,
    link: Arc<Link>,
    findings: Arc<Mutex<Findings>>,
    started: Instant,
    /// Opened again after a failed sync, to pick up changed credentials.
    source: Option<Peer>,
    groups: Groups,
    absences: Absences,
    /// The promoted topics whose group offsets are past the seal.
    settled: BTreeSet<TopicId>,
    promotions: BTreeMap<Candidates, Promotion>,
    sync_at: Instant,
    refresh_at: Instant,
}

/// Everything that one sync or observation needs.
pub(super) struct SyncContext {
    pub port: MirrorPort,
    pub link: Arc<Link>,
    pub source: Peer,
    pub local: Peer,
}

impl Task {
    pub fn new(links: Arc<Links>, link: Arc<Link>, findings: Arc<Mutex<Findings>>) -> Task {
        Task {
            links,
            link,
            findings,
            started: Instant::now(),
            source: None,
            groups: Groups::default(),
            absences: Absences::default(),
            settled: BTreeSet::new(),
            promotions: BTreeMap::new(),
            sync_at: Instant::now(),
            refresh_at: Instant::now() + REFRESH_INTERVAL,
        }
    }

    pub async fn run(mut self) {
        let port = self.links.port.clone();
        loop {
            let image = port.image();
            let Some(link) = image.mirror_link(&self.link.name).cloned() else {
                return;
            };
            if link != self.link {
                self.link = Arc::clone(&link);
                self.sync_at = Instant::now();
            }
            let promoted = promoted_topics(&image, &link);
            self.settle(&image, &promoted).await;
            let requests = promotion::candidates(&image, &link);
            self.promotions.retain(|candidates, _| requests.contains(candidates));
            for candidates in &requests {
                self.promote(&image, candidates).await;
            }
            let observe_at = (!requests.is_empty()).then(|| Instant::now() + OBSERVE_PAUSE);
            tokio::select! {
                biased;
                () = changed(&port, &link, &requests, &promoted) => {}
                () = self.wait_or_sync(observe_at) => {}
            }
        }
    }

    async fn wait_or_sync(&mut self, observe_at: Option<Instant>) {
        if let Some(at) = observe_at.filter(|&at| at < self.sync_at) {
            return sleep_until(at).await;
        }
        sleep_until(self.sync_at).await;
        let started = Instant::now();
        let is_idle = self.link.paused || self.link.closed;
        let outcome = if is_idle {
            Ok(())
        } else {
            self.sync(None).await.map(drop)
        };
        if is_idle || outcome.is_err() {
            self.source = None;
        }
        self.report(outcome.err().map(|error| describe(&error)));
        self.findings.lock().link = Some(Arc::clone(&self.link));
        self.sync_at = Instant::now() + (started.elapsed() * SYNC_PAUSE_FACTOR).clamp(SYNC_PAUSE_MIN, SYNC_PAUSE_MAX);
        if started >= self.refresh_at {
            self.refresh_at = started + REFRESH_INTERVAL;
            if let Err(error) = self.refresh_offsets().await {
                tracing::info!(
                    mirror = self.link.name,
                    error = describe(&error),
                    "refreshing group offsets failed"
                );
            }
        }
    }

    /// Copies everything but records. `promoted` names the topics for which this sync is the last one.
    async fn sync(&mut self, promoted: Option<&[String]>) -> Result<Vec<Omission>, Error> {
        let context = self.context().await?;
        let brokers = context.source.checked_metadata(&context.link, &[]).await?;
        let mut omitted = Vec::new();
        let now = self.now();
        let mut followed = topics::follow(&context, &brokers, (&mut self.absences, now), &mut omitted).await;
        if let (Err(Error::TopicsRefused { names, .. }), Some(promoted)) = (&followed, promoted)
            && !names.iter().any(|name| promoted.contains(name))
        {
            // The refused topics are not part of this promotion, and count as omissions.
            followed = Ok(());
        }
        access::find_hidden_topics(&context.source, &context.link, &mut omitted).await?;
        let image = context.port.image();
        let (names, pass) = match promoted {
            Some(names) => (names.to_vec(), Pass::Final),
            None => {
                let topics = image
                    .topics_of_mirror(&context.link.name)
                    .filter(|topic| is_followed(topic));
                (topics.map(|topic| topic.name.to_string()).collect(), Pass::Periodic)
            }
        };
        let cluster = context.source.checked_metadata(&context.link, &names).await?;
        let offsets = self.groups.copy(&context, &cluster, pass, &mut omitted).await;
        let acls = acls::copy(&context, &brokers, &self.groups.copied(), &mut omitted).await;
        self.findings.lock().omitted.clone_from(&omitted);
        followed.and(acls).and(offsets).map(|()| omitted)
    }

    /// Moves idle groups past the seals of newly promoted topics. A failed attempt is repeated after the next sync.
    async fn settle(&mut self, image: &Image, promoted: &BTreeSet<TopicId>) {
        let pending: BTreeSet<TopicId> = promoted.difference(&self.settled).copied().collect();
        let is_retry = self.findings.lock().settled.is_superset(&pending);
        if pending.is_empty() || (is_retry && !self.promotions.is_empty()) {
            return;
        }
        let links = &self.links;
        match async { markers::skip(&links.local()?, image, &pending).await }.await {
            Ok(()) => self.settled.clone_from(promoted),
            Err(error) => tracing::debug!(
                mirror = self.link.name,
                error = describe(&error),
                "moving group offsets past the seal failed; retrying"
            ),
        }
        self.findings.lock().settled.clone_from(promoted);
    }

    /// Keeps mirrored offsets from expiring. While syncs succeed, only the offsets that the source still has are kept.
    async fn refresh_offsets(&mut self) -> Result<(), Error> {
        self.groups.refresh();
        let image = self.links.port.image();
        let stalled: BTreeSet<String> = image
            .topics_of_mirror(&self.link.name)
            .filter(|topic| topic.follows_source() && (self.source.is_none() || !is_followed(topic)))
            .map(|topic| topic.name.to_string())
            .collect();
        if stalled.is_empty() {
            return Ok(());
        }
        groups::keep(&self.links.local()?, &stalled).await
    }

    async fn promote(&mut self, image: &Image, candidates: &Candidates) {
        let topics = candidates.iter().filter_map(|&(id, _)| image.topic(id));
        let names: Vec<String> = topics.map(|topic| topic.name.to_string()).collect();
        let mut promotion = self
            .promotions
            .remove(candidates)
            .unwrap_or_else(|| Promotion::new(WAITS));
        let next = self.check(&mut promotion, &names).await;
        let next = next.unwrap_or_else(|error| promotion.blocked(self.now(), &describe(&error)));
        self.promotions.insert(candidates.clone(), promotion);
        let (port, link) = (&self.links.port, &self.link);
        let next = match next {
            // The last sync may have added topics or partitions, which need the checks too.
            Step::Seal if promotion::candidates(&port.image(), link).contains(candidates) => {
                tracing::info!(
                    mirror = link.name,
                    topics = names.len(),
                    "the checks have passed; sealing the topics"
                );
                TopicStep::Seal(SealMirrorTopic {})
            }
            Step::Refuse(reason) => {
                tracing::info!(mirror = link.name, reason, "refusing the promotion");
                TopicStep::RefusePromotion(reason)
            }
            Step::Seal | Step::Wait | Step::Sync => return,
        };
        for chunk in candidates.chunks(TOPICS_PER_REQUEST) {
            let steps = chunk.iter().map(|&topic| step(topic, next.clone())).collect();
            // A topic whose step is refused as outdated gets new checks.
            if let Err(error) = update(
                port,
                link,
                UpdateMirrorRequest {
                    steps,
                    ..Default::default()
                },
            )
            .await
            {
                return self.report(Some(describe(&error)));
            }
        }
    }

    async fn check(&mut self, promotion: &mut Promotion, names: &[String]) -> Result<Step, Error> {
        let context = self.context().await?;
        loop {
            let observed = promote::observe(&context, names).await?;
            let omitted = match promotion.observe(self.now(), &observed) {
                Step::Sync => self.sync(Some(names)).await?,
                next => return Ok(next),
            };
            if let Some(reason) = promotion::refusal(&context.link, names, &omitted) {
                let image = context.port.image();
                let mut topics = names.iter().filter_map(|name| image.mirrored_topic_by_name(name));
                if !topics.all(|topic| topic.accepts_omissions) {
                    return Ok(Step::Refuse(reason));
                }
                tracing::info!(
                    mirror = context.link.name,
                    reason,
                    "the operator has accepted the omissions"
                );
            }
            promotion.synced();
        }
    }

    async fn context(&mut self) -> Result<SyncContext, Error> {
        let source = match &self.source {
            Some(source) => source.clone(),
            None => self.source.insert(Peer::source(&self.link).await?).clone(),
        };
        Ok(SyncContext {
            port: self.links.port.clone(),
            link: Arc::clone(&self.link),
            source,
            local: self.links.local()?,
        })
    }

    fn now(&self) -> Moment {
        Moment(0) + self.started.elapsed()
    }

    fn report(&self, error: Option<String>) {
        let mut findings = self.findings.lock();
        if let (None, Some(error)) = (&findings.error, &error) {
            tracing::warn!(
                mirror = self.link.name,
                error,
                "syncing topics, group offsets and ACLs failed; retrying"
            );
        }
        self.links.progress.synced(self.link.id, error.as_deref());
        findings.error = error;
    }
}

pub(crate) fn promoted_topics(image: &Image, link: &Link) -> BTreeSet<TopicId> {
    let topics = image.topics_of_mirror(&link.name);
    let promoted = topics.filter(|topic| topic.phase == Phase::Promoted);
    promoted.map(|topic| topic.id).collect()
}

/// Waits until the link, its promotions or its promoted topics differ from the given ones.
pub(crate) async fn changed(
    port: &MirrorPort,
    link: &Arc<Link>,
    requests: &[Candidates],
    promoted: &BTreeSet<TopicId>,
) {
    loop {
        let image = port.image();
        if image.mirror_link(&link.name) != Some(link)
            || promotion::candidates(&image, link) != requests
            || promoted_topics(&image, link) != *promoted
        {
            return;
        }
        port.newer_image(image.applied_index()).await;
    }
}

pub(crate) fn step((topic, revision): (TopicId, u64), step: TopicStep) -> MirrorTopicStep {
    MirrorTopicStep {
        topic_id: id_bytes(topic.as_bytes()),
        revision,
        step: Some(step),
    }
}

/// Returns the results of the restored records, the new topics and the steps, in this order.
pub(crate) async fn update(
    port: &MirrorPort,
    link: &Link,
    changes: UpdateMirrorRequest,
) -> Result<Vec<MirrorResult>, Error> {
    let request = controller_request::Request::UpdateMirror(UpdateMirrorRequest {
        broker: port.node().0,
        broker_epoch: port.image().broker(port.node()).ok_or(Error::NotReady)?.epoch.0,
        link: link.name.clone(),
        link_id: link.id,
        ..changes
    });
    let Reply::UpdateMirror(reply) = port.submit(request, REQUEST_TIMEOUT).await? else {
        return Err(Error::NotReady);
    };
    accepted(reply.error_code, reply.error_message)?;
    Ok([reply.restored, reply.new_topics, reply.steps].concat())
}
