//! The parts of a run that steps in other modules work with, and helpers that wait for the cluster.

use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::Client;
use klamm_client::admin::{AlterConfig, ConfigResource, PartitionDescription};
use klamm_verify::Run;
use tokio::time::{Instant, sleep};

use crate::cluster::Cluster;
use crate::testbed::Testbed;

/// The time limit for the cluster to reach an expected state.
pub const TIMEOUT: Duration = Duration::from_secs(60);
pub const POLL_INTERVAL: Duration = Duration::from_millis(100);

#[derive(Clone, Copy)]
pub struct Scene<'a> {
    pub cluster: &'a Cluster,
    pub client: &'a Client,
    /// The load's topic.
    pub topic: &'a str,
    pub victims: &'a [i32],
    pub records_per_second: u32,
}

impl<'a> Scene<'a> {
    pub fn new(testbed: &'a Testbed, run: &'a Run, victims: &'a [i32]) -> Scene<'a> {
        Scene {
            cluster: &testbed.cluster,
            client: run.client(),
            topic: &run.load().topic,
            victims,
            records_per_second: run.load().records_per_second,
        }
    }

    pub async fn partitions(self) -> anyhow::Result<Vec<PartitionDescription>> {
        Ok(self.client.admin().describe_topic(self.topic).await?.partitions)
    }

    /// Waits until every partition of the load's topic meets a condition.
    pub async fn wait_for_partitions(self, holds: impl Fn(&PartitionDescription) -> bool) -> anyhow::Result<()> {
        eventually(|| async {
            for partition in self.partitions().await? {
                ensure!(holds(&partition), "unexpected state: {partition:?}");
            }
            Ok(())
        })
        .await
    }

    /// Changes a setting, or deletes it if `value` is `None`.
    pub async fn configure(self, resource: &ConfigResource, name: &str, value: Option<&str>) -> anyhow::Result<()> {
        let change = match value {
            Some(value) => AlterConfig::Set {
                name: name.to_owned(),
                value: value.to_owned(),
            },
            None => AlterConfig::Delete { name: name.to_owned() },
        };
        let changed = self.client.admin().alter_configs(resource, &[change]).await;
        changed.with_context(|| format!("changing {name}"))
    }

    /// Reads a node's metric that has no labels.
    pub async fn metric(self, node: i32, name: &str) -> anyhow::Result<f64> {
        let page = klamm_http_client::get(&self.cluster.http(node)?, "/metrics").await?;
        let page = String::from_utf8_lossy(&page);
        let value = page.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        Ok(value
            .with_context(|| format!("node {node} has no metric {name}"))?
            .parse()?)
    }

    /// Waits until a counter has grown on every victim.
    pub async fn wait_for_growth(self, name: &str) -> anyhow::Result<()> {
        for &node in self.victims {
            let before = self.metric(node, name).await?;
            eventually(|| async {
                ensure!(
                    self.metric(node, name).await? > before,
                    "{name} of node {node} is still {before}"
                );
                Ok(())
            })
            .await?;
        }
        Ok(())
    }
}

/// Repeats a check until it passes. Returns the last error after [`TIMEOUT`].
pub async fn eventually<F: Future<Output = anyhow::Result<()>>>(check: impl Fn() -> F) -> anyhow::Result<()> {
    let deadline = Instant::now() + TIMEOUT;
    loop {
        match check().await {
            Err(_) if Instant::now() < deadline => sleep(POLL_INTERVAL).await,
            outcome => return outcome.with_context(|| format!("after {TIMEOUT:?}")),
        }
    }
}
