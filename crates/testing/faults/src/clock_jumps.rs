//! Makes the victims' clocks jump, and checks that the jumps cause no election and delete no records.

use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::ensure;
use klamm_client::admin::{NewTopic, OffsetSpec};
use klamm_client::{ProducerConfig, ProducerRecord};
use klamm_types::PartitionId;

use crate::ask::create_beside;
use crate::node_clock;
use crate::scene::{Scene, eventually};

const TOLERANCE_SECONDS: u64 = 60;

/// The state that a clock jump must not change.
#[derive(Debug, PartialEq, Eq)]
pub struct Baseline {
    controller_epoch: i32,
    leader_epochs: Vec<i32>,
    log_starts: Vec<Option<i64>>,
}

impl Baseline {
    pub async fn read(scene: Scene<'_>) -> anyhow::Result<Baseline> {
        let (admin, partitions) = (scene.client.admin(), scene.partitions().await?);
        let mut log_starts = Vec::new();
        for one in &partitions {
            let start = admin
                .list_offset(scene.topic, PartitionId(one.partition), OffsetSpec::Earliest)
                .await?;
            log_starts.push(start.map(|start| start.offset.0));
        }
        Ok(Baseline {
            controller_epoch: admin.describe_quorum().await?.leader_epoch,
            leader_epochs: partitions.iter().map(|one| one.leader_epoch).collect(),
            log_starts,
        })
    }

    /// Sets the victims' clocks, and waits until the victims stamp records with the new time.
    pub async fn jump(&self, scene: Scene<'_>, offset_seconds: i64) -> anyhow::Result<()> {
        let producer = scene.client.producer(ProducerConfig::default())?;
        for &node in scene.victims {
            let name = format!("clock-{node}");
            let topic = NewTopic::new(&name).assignments(vec![vec![node]]);
            create_beside(
                &scene.client.admin(),
                topic.config("message.timestamp.type", "LogAppendTime"),
            )
            .await?;
            node_clock::set(&scene.cluster.data(node)?, offset_seconds)?;
            eventually(|| async {
                let written = producer
                    .send(ProducerRecord::to(name.as_str()).value("tick"))
                    .await?
                    .await?;
                let real = SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs().cast_signed();
                let offset = written.timestamp.0 / 1000 - real;
                ensure!(
                    offset.abs_diff(offset_seconds) < TOLERANCE_SECONDS,
                    "the clock of node {node} is off by {offset} s"
                );
                Ok(())
            })
            .await?;
        }
        let now = Baseline::read(scene).await?;
        ensure!(now == *self, "the cluster changed from {self:?} to {now:?}");
        Ok(())
    }
}
