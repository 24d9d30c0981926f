//! Moves the replicas of the load's topic, by reassignment or by self-healing, and checks where they end up.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::ensure;
use klamm_client::TopicPartition;
use klamm_client::admin::ConfigResource;
use klamm_types::NodeId;
use tokio::time::Instant;

use crate::fault::{FOURTH_BROKER, Move};
use crate::scene::{Scene, eventually};
use crate::why;

const THROTTLE: &str = "follower.replication.throttled.rate";
/// An eighth of the load, so that throttled moves cannot all finish.
const THROTTLED_BYTES_PER_RECORD: u32 = 128;
const HEALING: &str = "cluster.self.healing";
const HEALING_DELAY_MS: &str = "3000";

/// The replicas of each partition before the moves, and the expected replicas afterwards.
#[derive(Default)]
pub struct Moves {
    original: BTreeMap<i32, Vec<NodeId>>,
    expected: BTreeMap<i32, Vec<NodeId>>,
    pub healed_after: Option<Duration>,
}

impl Moves {
    pub async fn perform(&mut self, step: Move, scene: Scene<'_>) -> anyhow::Result<()> {
        match step {
            Move::Begin => self.begin(scene).await,
            Move::Pending => pending(scene).await.map(drop),
            Move::SourcesInSync => {
                scene
                    .wait_for_partitions(|one| {
                        let mut sources = one.replicas.iter().filter(|node| node.0 != FOURTH_BROKER);
                        sources.all(|node| one.isr.contains(node))
                    })
                    .await
            }
            Move::CancelSome => self.cancel_some(scene).await,
            Move::Unthrottle => scene.configure(&ConfigResource::ClusterDefaults, THROTTLE, None).await,
            Move::WaitingForSpace => {
                eventually(|| async {
                    let waiting = scene
                        .metric(FOURTH_BROKER, "klamm_broker_reassignments_waiting_for_space")
                        .await?;
                    ensure!(waiting > 0.0, "no move is waiting for disk space");
                    Ok(())
                })
                .await
            }
            Move::Finished => self.finished(scene).await,
            Move::Heal => self.heal(scene).await,
        }
    }

    async fn begin(&mut self, scene: Scene<'_>) -> anyhow::Result<()> {
        let (admin, topic) = (scene.client.admin(), ConfigResource::Topic(scene.topic.to_owned()));
        let partitions = scene.partitions().await?;
        let rate = scene.records_per_second * THROTTLED_BYTES_PER_RECORD;
        let throttled: Vec<_> = partitions
            .iter()
            .map(|one| format!("{}:{FOURTH_BROKER}", one.partition))
            .collect();
        scene
            .configure(
                &topic,
                "follower.replication.throttled.replicas",
                Some(&throttled.join(",")),
            )
            .await?;
        scene
            .configure(&ConfigResource::ClusterDefaults, THROTTLE, Some(&rate.to_string()))
            .await?;
        for (index, one) in partitions.into_iter().enumerate() {
            // Half of the moves replace the leader, and the other half replace a follower.
            let mut target = one.replicas.clone();
            target[index % 2] = NodeId(FOURTH_BROKER);
            admin
                .reassign_partition(&TopicPartition::new(scene.topic, one.partition), &target)
                .await?;
            self.original.insert(one.partition, one.replicas);
            self.expected.insert(one.partition, target);
        }
        let target = Scene {
            victims: &[FOURTH_BROKER],
            ..scene
        };
        target.wait_for_growth("klamm_broker_reassignment_bytes_in_total").await
    }

    async fn cancel_some(&mut self, scene: Scene<'_>) -> anyhow::Result<()> {
        for key in pending(scene).await?.iter().step_by(3) {
            scene.client.admin().cancel_reassignment(key).await?;
            let number = key.partition.0;
            self.expected.insert(number, self.original[&number].clone());
        }
        Ok(())
    }

    async fn finished(&self, scene: Scene<'_>) -> anyhow::Result<()> {
        scene
            .wait_for_partitions(|one| self.expected.get(&one.partition) == Some(&one.replicas))
            .await?;
        eventually(|| async { self.check_directories(scene) }).await?;
        let smallest = why::smallest_isr(&scene.cluster.http(1)?, scene.topic).await?;
        ensure!(smallest >= 2, "an ISR shrank to {smallest} replicas");
        Ok(())
    }

    /// Checks that exactly the expected brokers have a directory for each partition.
    fn check_directories(&self, scene: Scene<'_>) -> anyhow::Result<()> {
        for (number, replicas) in &self.expected {
            for node in 1..=FOURTH_BROKER {
                let path = scene.cluster.data(node)?.join(format!("{}-{number}", scene.topic));
                if replicas.contains(&NodeId(node)) {
                    ensure!(path.exists(), "{} is missing", path.display());
                } else {
                    ensure!(!path.exists(), "{} was not deleted", path.display());
                }
            }
        }
        Ok(())
    }

    /// Self-healing is on only during this step, because it would otherwise rebalance the next run's topic.
    async fn heal(&mut self, scene: Scene<'_>) -> anyhow::Result<()> {
        let has_victim = |replicas: &[NodeId]| replicas.iter().any(|node| scene.victims.contains(&node.0));
        let before = scene.partitions().await?;
        ensure!(
            before.iter().any(|one| has_victim(&one.replicas)),
            "the lost broker had no replicas"
        );
        let (cluster, begin) = (ConfigResource::ClusterDefaults, Instant::now());
        scene
            .configure(&cluster, "cluster.self.healing.delay.ms", Some(HEALING_DELAY_MS))
            .await?;
        scene.configure(&cluster, HEALING, Some("true")).await?;
        scene
            .wait_for_partitions(|one| !has_victim(&one.replicas) && one.isr.len() == 3)
            .await?;
        self.healed_after = Some(begin.elapsed());
        scene.configure(&cluster, HEALING, None).await
    }
}

/// The load's partitions that are still moving. Fails if there are none.
async fn pending(scene: Scene<'_>) -> anyhow::Result<Vec<TopicPartition>> {
    let all = scene.client.admin().list_partition_reassignments().await?;
    let moving: Vec<_> = all.into_keys().filter(|key| &*key.topic == scene.topic).collect();
    ensure!(!moving.is_empty(), "the moves finished too early");
    Ok(moving)
}
