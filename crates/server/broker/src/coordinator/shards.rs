//! The shards of one internal topic that run on this broker: finds the one that a name belongs to, and passes it calls.
//!
//! The first calls in a cluster arrive while the internal topic is being created. They are held until their shard
//! serves, which takes milliseconds, because a client that is refused backs off for up to a second.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use klamm_coordinator::Coordinator;
use klamm_coordinator::record::partition_for;
use klamm_coordinator::transactions as txn;
use klamm_metadata::Image;
use klamm_metadata::image::Topic;
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, PartitionId};
use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::time::{Instant, sleep};

use super::kind::{Kind, ReplyOf};
use super::load::Source;
use super::shard::Task;
use super::transactions::Transactions;
use super::{Inner, led_partitions};

/// Calls that may be queued for one shard; more of them wait in their connections.
const ASKS_MAX: usize = 1024;
/// How long a call is held for a new shard, or for the shard's first producer ids.
const HOLD_MAX: Duration = Duration::from_secs(3);
/// A held call is tried again after this pause, plus a tenth of the time for which it has been held.
const HOLD_PAUSE_MIN: Duration = Duration::from_millis(1);
/// The leader epoch of a new partition.
const FIRST_EPOCH: LeaderEpoch = LeaderEpoch(0);

/// The time for which one call has been held.
#[derive(Default)]
struct Hold(Option<Instant>);

impl Hold {
    /// Pauses before the next attempt, and returns whether there is time for one.
    async fn pause(&mut self) -> bool {
        let held = self.0.get_or_insert_with(Instant::now).elapsed();
        if held < HOLD_MAX {
            sleep(HOLD_PAUSE_MIN + held / 10).await;
        }
        held < HOLD_MAX
    }
}

/// A call sent to a shard.
pub(super) struct Ask<S: Coordinator> {
    pub call: S::Call,
    pub answer: oneshot::Sender<Result<S::Reply, ErrorCode>>,
}

/// The handle of a shard's task.
struct Handle<S: Coordinator> {
    leader_epoch: LeaderEpoch,
    asks: mpsc::Sender<Ask<S>>,
    stage: watch::Receiver<Stage>,
    /// Dropping it ends the task.
    _lease: watch::Sender<()>,
}

/// The state of a shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    Loading,
    Serving,
    /// Its task has ended, because leadership was lost or an append was refused.
    Ended,
}

/// See the module.
pub(super) struct Shards<K: Kind> {
    running: RwLock<BTreeMap<PartitionId, Handle<K::Shard>>>,
}

impl<K: Kind> Default for Shards<K> {
    fn default() -> Shards<K> {
        Shards {
            running: RwLock::default(),
        }
    }
}

impl<K: Kind> Shards<K> {
    /// Sends a call to the shard of `name`, and returns the reply. For the errors, see [`super::Coordinators::call`].
    pub async fn call(
        &self,
        inner: &Inner,
        name: &str,
        call: <K::Shard as Coordinator>::Call,
    ) -> Result<ReplyOf<K>, ErrorCode> {
        let asks = self.find_or_hold(inner, |topic| shard_number(name, topic)).await?;
        ask(&asks, call).await
    }

    /// Sends a call to the shard of a partition.
    pub async fn call_partition(
        &self,
        inner: &Inner,
        number: PartitionId,
        call: <K::Shard as Coordinator>::Call,
    ) -> Result<ReplyOf<K>, ErrorCode> {
        let asks = self.find_or_hold(inner, |_| Some(number)).await?;
        ask(&asks, call).await
    }

    /// Sends a call to every shard. COORDINATOR_LOAD_IN_PROGRESS while one of them loads.
    pub async fn call_each(
        &self,
        call: impl Fn() -> <K::Shard as Coordinator>::Call,
    ) -> Result<Vec<ReplyOf<K>>, ErrorCode> {
        let is_new =
            |handle: &Handle<K::Shard>| handle.leader_epoch == FIRST_EPOCH && *handle.stage.borrow() == Stage::Loading;
        let has_new_shard = || self.running.read().values().any(is_new);
        let mut hold = Hold::default();
        while has_new_shard() && hold.pause().await {}
        let mut shards = Vec::new();
        for handle in self.running.read().values() {
            match *handle.stage.borrow() {
                Stage::Serving => shards.push(handle.asks.clone()),
                Stage::Loading => return Err(ErrorCode::CoordinatorLoadInProgress),
                Stage::Ended => {}
            }
        }
        let mut replies = Vec::new();
        for answer in join_all(shards.iter().map(|asks| ask(asks, call()))).await {
            match answer {
                Ok(reply) => replies.push(reply),
                // The shard has moved, and the new coordinator answers for it.
                Err(ErrorCode::NotCoordinator) => {}
                Err(code) => return Err(code),
            }
        }
        Ok(replies)
    }

    /// Finds the shard that `choose` names. The topic may be missing only because another broker has told the client
    /// of it sooner than this broker has learnt of it.
    async fn find_or_hold(
        &self,
        inner: &Inner,
        choose: impl Fn(&Topic) -> Option<PartitionId>,
    ) -> Result<mpsc::Sender<Ask<K::Shard>>, ErrorCode> {
        let mut hold = Hold::default();
        loop {
            let image = inner.published.image();
            let refusal = match image.topic_by_name(K::TOPIC) {
                None => ErrorCode::NotCoordinator,
                Some(topic) => {
                    let number = choose(topic).ok_or(ErrorCode::NotCoordinator)?;
                    let is_new = |number| {
                        topic
                            .partition(number)
                            .is_some_and(|one| one.leader_epoch == FIRST_EPOCH)
                    };
                    match self.find(inner.node, topic, number) {
                        Err(code @ ErrorCode::CoordinatorLoadInProgress) if is_new(number) => code,
                        found => return found,
                    }
                }
            };
            let is_stopping = *inner.stopping.borrow();
            if is_stopping || !hold.pause().await {
                return Err(refusal);
            }
        }
    }

    fn find(&self, node: NodeId, topic: &Topic, number: PartitionId) -> Result<mpsc::Sender<Ask<K::Shard>>, ErrorCode> {
        let running = self.running.read();
        match running.get(&number).map(|handle| (handle, *handle.stage.borrow())) {
            Some((handle, Stage::Serving)) => Ok(handle.asks.clone()),
            Some((_, Stage::Loading)) => Err(ErrorCode::CoordinatorLoadInProgress),
            // This broker leads according to the metadata, and the shard is about to load.
            _ if topic.partition(number).is_some_and(|state| state.leader == Some(node)) => {
                Err(ErrorCode::CoordinatorLoadInProgress)
            }
            _ => Err(ErrorCode::NotCoordinator),
        }
    }

    /// Starts and ends shards, so that they match the partitions that this broker leads.
    pub fn start_and_stop(&self, inner: &Arc<Inner>, ended: &mpsc::UnboundedSender<()>, kind: impl Fn() -> K) {
        let led = led_partitions(inner, K::TOPIC);
        let mut running = self.running.write();
        if *inner.stopping.borrow() {
            return;
        }
        running.retain(|partition, handle| {
            let leads = led
                .get(partition)
                .is_some_and(|(_, epoch)| *epoch == handle.leader_epoch);
            leads && *handle.stage.borrow() != Stage::Ended
        });
        for (number, (partition, leader_epoch)) in led {
            running.entry(number).or_insert_with(|| {
                let (asks, asked) = mpsc::channel(ASKS_MAX);
                let (stage, staged) = watch::channel(Stage::Loading);
                let (lease, leased) = watch::channel(());
                let source = Source {
                    partitions: inner.partitions.clone(),
                    partition,
                    leader_epoch,
                };
                let task = Task {
                    source,
                    inner: inner.clone(),
                    kind: kind(),
                    asks: asked,
                    stage,
                    lease: leased,
                    ended: ended.clone(),
                };
                inner.partitions.thread_of(partition).spawn(task.run());
                Handle {
                    leader_epoch,
                    asks,
                    stage: staged,
                    _lease: lease,
                }
            });
        }
    }

    /// Ends every shard.
    pub fn clear(&self) {
        self.running.write().clear();
    }
}

impl Shards<Transactions> {
    /// Like [`Shards::call`], but holds InitProducerId while the shard has no producer id to give out.
    pub async fn call_awaiting_ids(&self, inner: &Inner, id: &str, call: txn::Call) -> Result<txn::Reply, ErrorCode> {
        if !matches!(call, txn::Call::Init(_)) {
            return self.call(inner, id, call).await;
        }
        let mut hold = Hold::default();
        loop {
            let reply = self.call(inner, id, call.clone()).await?;
            let lacks_ids = matches!(reply, txn::Reply::Init(ErrorCode::CoordinatorLoadInProgress, _));
            if !lacks_ids || !hold.pause().await {
                return Ok(reply);
            }
        }
    }
}

/// The partition of an internal topic that a name belongs to; `None` if the topic has none.
pub(super) fn shard_number(name: &str, topic: &Topic) -> Option<PartitionId> {
    let count = i32::try_from(topic.partitions.len()).ok()?;
    partition_for(name, count).map(PartitionId)
}

/// The broker that leads the partition of `name`; COORDINATOR_NOT_AVAILABLE if there is none.
pub(super) fn leader_of(image: &Image, topic: &str, name: &str) -> Result<NodeId, ErrorCode> {
    let topic = image.topic_by_name(topic);
    let leader = topic.and_then(|topic| topic.partition(shard_number(name, topic)?)?.leader);
    leader.ok_or(ErrorCode::CoordinatorNotAvailable)
}

async fn ask<S: Coordinator>(asks: &mpsc::Sender<Ask<S>>, call: S::Call) -> Result<S::Reply, ErrorCode> {
    let (answer, answered) = oneshot::channel();
    asks.send(Ask { call, answer })
        .await
        .map_err(|_| ErrorCode::NotCoordinator)?;
    answered.await.unwrap_or(Err(ErrorCode::NotCoordinator))
}
