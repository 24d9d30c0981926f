//! Makes the victims' clocks jump, and checks that the jumps cause no election and delete no records.

use anyhow::ensure;
use klamm_client::admin::OffsetSpec;
use klamm_types::PartitionId;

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

    /// Sets the victims' clocks, and waits until the victims report their skew.
    pub async fn jump(&self, scene: Scene<'_>, offset_seconds: i64) -> anyhow::Result<()> {
        for &node in scene.victims {
            node_clock::set(&scene.cluster.data(node)?, offset_seconds)?;
            eventually(|| async {
                let skew = scene.metric(node, "klamm_clock_skew_seconds").await? as i64;
                ensure!(
                    skew.abs_diff(offset_seconds) < TOLERANCE_SECONDS,
                    "node {node} reports a clock skew of {skew} s"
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
