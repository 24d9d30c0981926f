//! The status of a node: the observations that decide about its health, and its numbers.

use futures_util::future::join_all;
use klamm_broker::api::{PartitionRole, PartitionStatus};
use klamm_broker::metrics::{Family, Sample, Value};
use std::time::Duration;

use klamm_controller::Controller;
use klamm_metadata::Image;
use klamm_types::{NodeId, TopicPartition};
use serde::Serialize;

use super::Node;
use super::health::{self, Life, Membership, Seen, SeenBroker, SeenPartitions};

const ANSWER_MAX: Duration = Duration::from_secs(2);

/// A node's numbers, as served by its HTTP port.
#[derive(Clone, Debug, Serialize)]
pub struct Status {
    pub node_id: i32,
    pub cluster_id: Option<String>,
    /// The data directory's id and the process that uses it. A program that has started a node recognizes it by them.
    pub directory_id: String,
    pub process_id: u32,
    pub broker_epoch: Option<i64>,
    pub in_session: bool,
    pub fenced: bool,
    /// The last entry of the metadata log that this node has applied.
    pub applied_index: u64,
    pub committed_index: u64,
    pub directories: Vec<DirectoryView>,
    /// Why the broker cannot use its bucket.
    pub bucket_problem: Option<String>,
    pub partitions: Vec<PartitionView>,
    pub counters: Vec<CounterView>,
}

/// One of a broker's data directories.
#[derive(Clone, Debug, Serialize)]
pub struct DirectoryView {
    pub path: String,
    /// Why the directory is offline.
    pub failure: Option<String>,
    pub free_bytes: Option<u64>,
}

/// One partition on this node.
#[derive(Clone, Debug, Serialize)]
pub struct PartitionView {
    pub topic: String,
    pub partition: i32,
    pub role: String,
    pub leader_epoch: i32,
    pub log_start_offset: i64,
    pub log_end_offset: i64,
    pub high_watermark: i64,
}

/// One counter of the data path.
#[derive(Clone, Debug, Serialize)]
pub struct CounterView {
    pub name: &'static str,
    pub value: u64,
}

impl CounterView {
    /// Converts a metric that is a single count.
    fn of(family: &Family) -> Option<CounterView> {
        let [
            Sample {
                value: Value::Count(value),
                ..
            },
        ] = family.samples[..]
        else {
            return None;
        };
        Some(CounterView {
            name: family.definition.name,
            value,
        })
    }
}

impl Node {
    /// Why the node does not work, if a restart may help.
    pub async fn unhealthy(&self) -> Option<String> {
        health::not_alive(&self.life().await)
    }

    /// Why the node does not serve clients, if it does not.
    pub async fn unready(&self) -> Option<String> {
        health::not_ready(&self.look().await)
    }

    /// Why a rollout or an eviction should wait for this node, if it should: it does not serve clients, replicas on
    /// it are known to be behind, or its peers do not reach it yet. Needs no active controller.
    pub async fn unavailable(&self) -> Option<String> {
        self.or_unreached(health::not_available(&self.look().await)).await
    }

    /// Why no other node should be stopped now, as far as this one knows: it does not serve clients, or not all
    /// replicas on it are in sync.
    pub async fn out_of_sync(&self) -> Option<String> {
        self.or_unreached(health::not_in_sync(&self.look().await)).await
    }

    /// The peers are asked last, because only a node that has caught up knows all of them.
    async fn or_unreached(&self, reason: Option<String>) -> Option<String> {
        match reason {
            Some(reason) => Some(reason),
            None => self.reachability.check(&self.published.image()).await,
        }
    }

    async fn life(&self) -> Life {
        let turns = self.data_threads.all().enumerate().map(|(worker, thread)| async move {
            let turned = tokio::time::timeout(ANSWER_MAX, thread.spawn(async {})).await.is_ok();
            // A restart would not mend a disk that holds up a write.
            let broker = self.broker.as_ref();
            turned || broker.is_some_and(|broker| broker.partitions.is_held_up(worker, ANSWER_MAX / 2))
        });
        let data_threads_turn = join_all(turns).await.into_iter().all(|turns| turns);
        Life {
            failure: self.failure.borrow().clone(),
            data_threads_turn,
        }
    }

    async fn look(&self) -> Seen {
        let (life, broker) = tokio::join!(self.life(), self.look_at_broker());
        Seen {
            life,
            clients: *self.clients.borrow(),
            applied_index: self.published.image().applied_index(),
            committed_index: *self.committed.borrow(),
            is_joining_quorum: self.controller.as_ref().is_some_and(Controller::is_joining),
            broker,
        }
    }

    async fn look_at_broker(&self) -> Option<SeenBroker> {
        let broker = self.broker.as_ref()?;
        let statuses = tokio::time::timeout(ANSWER_MAX, broker.partitions.statuses()).await;
        let (image, standing) = (self.published.image(), *broker.standing.borrow());
        let membership = match image.broker(self.id) {
            _ if standing.removed => Membership::Removed,
            _ if standing.epoch.is_none() => Membership::Unregistered,
            Some(me) if Some(me.epoch) == standing.epoch && me.fenced => Membership::Fenced,
            Some(me) if Some(me.epoch) == standing.epoch => Membership::Live,
            // Metadata from before this start describes the previous process.
            Some(_) | None => Membership::Unknown,
        };
        let partitions = match statuses {
            Err(_) => SeenPartitions::Silent,
            Ok(statuses) => idle(&image, self.id, &statuses).map_or(SeenPartitions::Good, SeenPartitions::Idle),
        };
        Some(SeenBroker {
            membership,
            setup: self.setup.borrow().clone(),
            in_session: standing.in_session,
            partitions,
            replicas: health::replicas(&image, self.id),
        })
    }

    /// The node's numbers.
    pub async fn status(&self) -> Status {
        let image = self.published.image();
        let (mut partitions, mut counters) = (Vec::new(), Vec::new());
        let mut standing = super::Standing::default();
        if let Some(broker) = &self.broker {
            standing = *broker.standing.borrow();
            // While a disk stalls, the status comes without partitions.
            let statuses = tokio::time::timeout(ANSWER_MAX, broker.partitions.statuses()).await;
            for status in statuses.unwrap_or_default() {
                let topic = image.topic(status.partition.topic);
                partitions.push(PartitionView {
                    topic: topic.map_or_else(|| status.partition.topic.to_string(), |topic| topic.name.to_string()),
                    partition: status.partition.partition.0,
                    role: format!("{:?}", status.role).to_lowercase(),
                    leader_epoch: status.leader.leader_epoch.0,
                    log_start_offset: status.log_start_offset.0,
                    log_end_offset: status.log_end_offset.0,
                    high_watermark: status.high_watermark.0,
                });
            }
            let data = broker.partitions.metrics().families();
            let groups = broker.backend.coordinators.metrics().families();
            counters = data.iter().chain(&groups).filter_map(CounterView::of).collect();
        }
        let broker = self.broker.as_ref().map(|broker| &broker.partitions);
        let directories = broker.into_iter().flat_map(|partitions| partitions.directories());
        let directories = directories.map(|directory| DirectoryView {
            path: directory.path.display().to_string(),
            failure: directory.failure,
            free_bytes: directory.room.map(|room| room.available),
        });
        Status {
            node_id: self.id.0,
            cluster_id: image.cluster_id_text(),
            directory_id: self.directory.to_string(),
            process_id: std::process::id(),
            broker_epoch: standing.epoch.map(|epoch| epoch.0),
            in_session: standing.in_session,
            fenced: !image.is_alive(self.id),
            applied_index: image.applied_index(),
            committed_index: *self.committed.borrow(),
            directories: directories.collect(),
            bucket_problem: broker.and_then(|partitions| partitions.tier()?.problem()),
            partitions,
            counters,
        }
    }
}

/// Finds a partition that has a leader, but neither leads nor follows here. An offline disk must not keep clients from
/// the other disks.
fn idle(image: &Image, node: NodeId, statuses: &[PartitionStatus]) -> Option<String> {
    statuses.iter().find_map(|status| {
        let TopicPartition { topic, partition } = status.partition;
        let state = image.partition(topic, partition)?;
        if state.leader.is_none() || status.role != PartitionRole::None || image.is_replica_offline(state, node) {
            return None;
        }
        let topic = image.live_topic(topic)?;
        Some(format!("{}-{partition}", topic.name))
    })
}
