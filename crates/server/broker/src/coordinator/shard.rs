//! The task of one shard, of groups or of transactions: loads it, passes it calls and the time, appends its decisions,
//! and replies when they are committed.
//!
//! The core (`Serving`) decides which decisions form a batch, and which reply waits for which append. A bundle is
//! appended only after the one before it has got its offsets, so nothing follows a refused append. A refused append
//! ends the task and drops the shard's state. Open calls then get NOT_COORDINATOR, and the supervisor starts another
//! shard if this broker still leads. Below the minimum ISR, calls that would write are refused before they change any state.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::BoxFuture;
use futures_util::stream::FuturesOrdered;
use klamm_coordinator::serving::{Answer, Append, CommitId, Limits, Refused, Told, Unwritable};
use klamm_coordinator::{CallId, Coordinator, Serving, batches};
use klamm_record::BuildError;
use klamm_types::{ErrorCode, Moment, Timestamp};
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::Instant;

use super::Inner;
use super::kind::{EffectOf, Kind, ReplyOf};
use super::load::{LoadError, Source};
use super::shards::{Ask, Stage};
use crate::api::{Acks, ProduceRequest};
use crate::memory::Charge;

/// How long an append may wait for its commit. Callers wait less long.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(3600);
/// The pause between a refused append and the next load, because the cause may last.
const RELOAD_PAUSE: Duration = Duration::from_millis(100);
/// How long a new shard postpones ticks and news while its partition is below the minimum ISR. Their appends would be
/// refused, so this is the shortest time between two reloads during such an outage.
const UNDER_MIN_ISR_HOLD: Duration = Duration::from_secs(10);
const LOAD_RETRY: Duration = Duration::from_millis(100);
/// The pause after a record that can't be read: it stays so, unless compaction removes it.
const UNREADABLE_RETRY: Duration = Duration::from_secs(60);
/// How long a shard without a deadline sleeps.
const IDLE: Duration = Duration::from_secs(3600);

/// See the module.
pub(super) struct Task<K: Kind> {
    pub source: Source,
    pub inner: Arc<Inner>,
    pub kind: K,
    pub asks: mpsc::Receiver<Ask<K::Shard>>,
    pub stage: watch::Sender<Stage>,
    /// Closed when this broker no longer leads in the epoch.
    pub lease: watch::Receiver<()>,
    pub ended: mpsc::UnboundedSender<()>,
}

/// Why a shard ended while it still had its lease.
#[derive(Debug, thiserror::Error)]
enum End {
    #[error("an append was refused: {}", .0.name())]
    Refused(ErrorCode),
    #[error(transparent)]
    Unwritable(#[from] Unwritable),
    #[error("building a batch of records")]
    Build(#[from] BuildError),
    #[error("the state of the shard is broken: {0}")]
    Invalid(String),
    #[error("the node is stopping")]
    Stopping,
}

impl<K: Kind> Task<K> {
    pub async fn run(mut self) {
        let mut lease = self.lease.clone();
        let leader_epoch = self.source.leader_epoch;
        let (topic, partition) = (K::TOPIC, self.source.partition.partition);
        // Dropped at the end, even if this task panics.
        let ending = Ending {
            stage: self.stage.clone(),
            ended: self.ended.clone(),
        };
        let end = tokio::select! {
            biased;
            _ = lease.changed() => None,
            end = self.work() => Some(end),
        };
        self.inner.metrics.drops.add(1);
        match end {
            None => {
                tracing::debug!(
                    topic, %partition, %leader_epoch, "unloading a coordinator: this broker no longer leads its partition"
                )
            }
            Some(End::Stopping) => {}
            Some(end @ (End::Invalid(_) | End::Unwritable(_) | End::Build(_))) => {
                tracing::error!(topic, %partition, %leader_epoch, %end, "reloading a coordinator");
            }
            Some(end) => {
                tracing::info!(topic, %partition, %leader_epoch, %end, "reloading a coordinator")
            }
        }
        // The open calls have been dropped. Refuse those in the queue and all later ones.
        self.asks.close();
        while self.asks.try_recv().is_ok() {}
        tokio::select! {
            _ = lease.changed() => {}
            () = tokio::time::sleep(RELOAD_PAUSE) => {}
        }
        drop(ending);
    }

    async fn work(&mut self) -> End {
        let shard = self.load().await;
        let limits = Limits {
            commit_timeout: self.inner.config.commit_timeout,
            ..Limits::default()
        };
        let mut served = Served {
            source: &self.source,
            inner: &self.inner,
            kind: &mut self.kind,
            asks: &mut self.asks,
            charge: self.inner.partitions.state_memory().charge(shard.bytes()),
            core: Serving::new(shard, limits),
            open: BTreeMap::new(),
            next_call: 0,
            commits: FuturesOrdered::new(),
            has_ticked: false,
            hold_ends: Instant::now() + UNDER_MIN_ISR_HOLD,
            published: self.inner.published.watch(),
        };
        self.stage.send_replace(Stage::Serving);
        loop {
            if let Err(end) = served.step().await {
                return end;
            }
        }
    }

    async fn load(&mut self) -> K::Shard {
        loop {
            let mut shard = self.kind.begin(&self.source);
            let at = self.source.at();
            match self.source.load(&mut shard, at, &self.inner.metrics).await {
                Ok(()) => {
                    shard.start(self.source.at());
                    return shard;
                }
                Err(error @ LoadError::Record(_)) => {
                    let partition = self.source.partition.partition;
                    tracing::error!(topic = K::TOPIC, %partition, %error, "a coordinator cannot serve its partition");
                    tokio::time::sleep(UNREADABLE_RETRY).await;
                }
                // The leadership may be moving to another broker. Then the lease ends.
                Err(error) => {
                    let partition = self.source.partition.partition;
                    tracing::info!(topic = K::TOPIC, %partition, %error, "a coordinator cannot be loaded yet");
                }
            }
            tokio::time::sleep(LOAD_RETRY).await;
        }
    }
}

/// A loaded shard that serves calls.
struct Served<'a, K: Kind> {
    source: &'a Source,
    inner: &'a Inner,
    kind: &'a mut K,
    asks: &'a mut mpsc::Receiver<Ask<K::Shard>>,
    core: Serving<K::Shard>,
    charge: Charge,
    open: BTreeMap<CallId, oneshot::Sender<Result<ReplyOf<K>, ErrorCode>>>,
    next_call: u64,
    commits: FuturesOrdered<BoxFuture<'static, (CommitId, Result<(), ErrorCode>)>>,
    /// The last step was a tick, so a waiting call goes next.
    has_ticked: bool,
    hold_ends: Instant,
    published: watch::Receiver<u64>,
}

/// Tells the supervisor that the shard has ended.
struct Ending {
    stage: watch::Sender<Stage>,
    ended: mpsc::UnboundedSender<()>,
}

impl Drop for Ending {
    fn drop(&mut self) {
        self.stage.send_replace(Stage::Ended);
        // The supervisor ends only with the node.
        let _ = self.ended.send(());
    }
}

impl<K: Kind> Served<'_, K> {
    /// Waits for one event, and handles it.
    async fn step(&mut self) -> Result<(), End> {
        // Calls are served even if ticks are always due.
        if std::mem::take(&mut self.has_ticked)
            && self.core.has_room()
            && let Ok(ask) = self.asks.try_recv()
        {
            return self.asked(ask).await;
        }
        self.kind.look(self.source, self.core.shard());
        let due = self.instant(self.core.shard().next_deadline());
        let expiry = self.core.next_expiry();
        let expires_at = self.instant(expiry);
        let is_held = self.is_under_min_isr() && Instant::now() < self.hold_ends;
        tokio::select! {
            biased;
            Some((commit, outcome)) = self.commits.next(), if !self.commits.is_empty() => self.committed(commit, outcome),
            () = tokio::time::sleep_until(expires_at), if expiry.is_some() => {
                let expired = self.core.expire_calls(self.now());
                self.inner.metrics.unknown_outcomes.add(expired.len() as u64);
                self.answer(expired);
                Ok(())
            }
            changed = self.published.changed(), if is_held => changed.map_err(|_| End::Stopping),
            () = tokio::time::sleep_until(self.hold_ends), if is_held => Ok(()),
            news = self.kind.news(), if !is_held => {
                self.kind.take(self.source, &mut self.core, news.ok_or(End::Stopping)?)?;
                self.end_bundle().await
            }
            () = tokio::time::sleep_until(due), if !is_held => self.tick().await,
            ask = self.asks.recv(), if self.core.has_room() => self.asked(ask.ok_or(End::Stopping)?).await,
        }
    }

    fn is_under_min_isr(&self) -> bool {
        let (image, key) = (self.inner.published.image(), self.source.partition);
        image.partition(key.topic, key.partition).is_some_and(|state| {
            state.leader_epoch == self.source.leader_epoch
                && state.is_under_replicated()
                && state.isr.len() < state.min_isr(image.min_insync_replicas(K::TOPIC))
        })
    }

    fn now(&self) -> Moment {
        self.source.partitions.clock().now().moment
    }

    fn wall(&self) -> Timestamp {
        self.source.partitions.clock().now().wall
    }

    fn instant(&self, due: Option<Moment>) -> Instant {
        match due {
            Some(moment) => Instant::from_std(self.source.partitions.clock().instant(moment)),
            None => Instant::now() + IDLE,
        }
    }

    /// Handles a call and those queued behind it, up to the size of one bundle.
    async fn asked(&mut self, first: Ask<K::Shard>) -> Result<(), End> {
        let is_read_only = self.is_under_min_isr();
        let memory = self.inner.partitions.state_memory();
        let mut next = Some(first);
        while let Some(Ask { call, answer }) = next {
            let id = CallId(self.next_call);
            self.next_call += 1;
            self.open.insert(id, answer);
            self.inner.metrics.calls.add(1);
            self.charge.set(self.core.shard().bytes());
            self.core.set_memory(memory.coordinators());
            let decided = if is_read_only {
                self.core.call_read_only(self.source.at(), id, call)
            } else {
                self.core.call(self.source.at(), id, call)
            };
            match decided {
                Ok(changes) => self.kind.observe(&changes),
                Err(error) => tracing::info!(%error, "a request produced a record that cannot be written"),
            }
            next = if self.core.bundle_is_full() {
                None
            } else {
                self.asks.try_recv().ok()
            };
        }
        let refusals = self.core.take_memory_refusals();
        if refusals > 0 {
            memory.coordinator_refused(K::TOPIC, refusals);
        }
        self.end_bundle().await
    }

    async fn tick(&mut self) -> Result<(), End> {
        self.has_ticked = true;
        let ticked = self.core.tick(self.source.at())?;
        self.kind.observe(&ticked.changes);
        self.inner.metrics.late_ticks.add(u64::from(ticked.was_late));
        self.end_bundle().await
    }

    async fn end_bundle(&mut self) -> Result<(), End> {
        if cfg!(debug_assertions) {
            self.core.shard().validate().map_err(End::Invalid)?;
        }
        self.charge.set(self.core.shard().bytes());
        let (told, appends) = self.core.end_bundle(self.now());
        self.tell(told);
        for append in appends {
            self.append(append).await?;
        }
        Ok(())
    }

    async fn append(&mut self, append: Append) -> Result<(), End> {
        let Append { commit, kind, records } = append;
        self.inner.metrics.batches.add(1);
        self.inner.metrics.records.add(records.len() as u64);
        let request = ProduceRequest {
            partition: self.source.partition,
            records: batches::build(kind, &records, self.wall())?.into_bytes(),
            acks: Acks::All,
            timeout: COMMIT_TIMEOUT,
            transaction: None,
            sender: None,
        };
        let partitions = &self.source.partitions;
        let mut ticket = partitions
            .append_as_coordinator(request, self.source.leader_epoch)
            .await;
        let has_place = ticket.accepted().await.is_some();
        let outcome = ticket.into_ticket().wait();
        let outcome = async move { outcome.await.map(drop).map_err(|refused| refused.error.code) };
        if !has_place {
            let outcome = outcome.await;
            return self.committed(commit, outcome);
        }
        self.commits.push_back(Box::pin(async move { (commit, outcome.await) }));
        Ok(())
    }

    fn committed(&mut self, commit: CommitId, outcome: Result<(), ErrorCode>) -> Result<(), End> {
        match self.core.committed(commit, outcome) {
            Ok(told) => {
                self.tell(told);
                Ok(())
            }
            Err(Refused { code, answers }) => {
                self.answer(answers);
                Err(End::Refused(code))
            }
        }
    }

    fn tell(&mut self, told: Told<ReplyOf<K>, EffectOf<K>>) {
        if !told.effects.is_empty() {
            self.kind.carry_out(self.source, told.effects);
        }
        self.answer(told.answers);
    }

    fn answer(&mut self, answers: Vec<Answer<ReplyOf<K>>>) {
        for (call, reply) in answers {
            if let Some(answer) = self.open.remove(&call) {
                // The caller may be gone.
                let _ = answer.send(reply);
            }
        }
    }
}
