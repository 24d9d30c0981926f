//! The shards of one internal topic that run on this broker: finds the one that a name belongs to, and passes it calls.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures_util::future::join_all;
use klamm_coordinator::Coordinator;
use klamm_coordinator::record::partition_for;
use klamm_metadata::Image;
use klamm_metadata::image::Topic;
use klamm_types::{ErrorCode, LeaderEpoch, NodeId, PartitionId};
use parking_lot::RwLock;
use tokio::sync::{mpsc, oneshot, watch};

use super::kind::{Kind, ReplyOf};
use super::load::Source;
use super::shard::Task;
use super::{Inner, led_partitions};

/// Calls that may be queued for one shard; more of them wait in their connections.
const ASKS_MAX: usize = 1024;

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
        let image = inner.published.image();
        let topic = image.topic_by_name(K::TOPIC).ok_or(ErrorCode::NotCoordinator)?;
        let number = shard_number(name, topic).ok_or(ErrorCode::NotCoordinator)?;
        let asks = self.find(inner.node, topic, number)?;
        ask(&asks, call).await
    }

    /// Sends a call to the shard of a partition.
    pub async fn call_partition(
        &self,
        inner: &Inner,
        number: PartitionId,
        call: <K::Shard as Coordinator>::Call,
    ) -> Result<ReplyOf<K>, ErrorCode> {
        let image = inner.published.image();
        let topic = image.topic_by_name(K::TOPIC).ok_or(ErrorCode::NotCoordinator)?;
        let asks = self.find(inner.node, topic, number)?;
        ask(&asks, call).await
    }

    /// Sends a call to every shard. COORDINATOR_LOAD_IN_PROGRESS while one of them loads.
    pub async fn call_each(
        &self,
        call: impl Fn() -> <K::Shard as Coordinator>::Call,
    ) -> Result<Vec<ReplyOf<K>>, ErrorCode> {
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
