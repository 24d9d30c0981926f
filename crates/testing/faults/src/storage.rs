//! Checks where the replicas and records of the load's topic are: on which disk, or only in the bucket.

use std::path::{Path, PathBuf};

use anyhow::{Context, ensure};
use klamm_client::admin::{OffsetSpec, PartitionDescription};
use klamm_types::{NodeId, PartitionId};

use crate::scene::{Scene, eventually};

/// Waits until the replicas on each victim's second disk are offline, and checks those on its first disk.
pub async fn second_disk_offline(scene: Scene<'_>) -> anyhow::Result<()> {
    for &victim in scene.victims {
        let (first_disk, node) = (scene.cluster.data(victim)?, NodeId(victim));
        let is_spared = |one: &PartitionDescription| folder(&first_disk, scene.topic, one.partition).exists();
        let is_offline = |one: &PartitionDescription| one.offline.contains(&node) && !one.isr.contains(&node);
        scene
            .wait_for_partitions(|one| is_spared(one) || is_offline(one))
            .await?;
        let (spared, hit): (Vec<_>, Vec<_>) = scene.partitions().await?.into_iter().partition(is_spared);
        ensure!(
            !spared.is_empty() && !hit.is_empty(),
            "node {victim} has all its replicas on one disk"
        );
        for one in spared {
            let is_untouched = one.leader_epoch == 0 && one.isr.contains(&node) && one.offline.is_empty();
            ensure!(is_untouched, "a partition on the healthy disk was affected: {one:?}");
        }
    }
    Ok(())
}

/// Waits until no replica has any of the present records on its disk.
pub async fn tiered(scene: Scene<'_>) -> anyhow::Result<()> {
    let (admin, mut ends) = (scene.client.admin(), Vec::new());
    for one in scene.partitions().await? {
        let end = admin.list_offset(scene.topic, PartitionId(one.partition), OffsetSpec::Latest);
        let end = end.await?.context("a partition has no end offset")?.offset.0;
        for replica in &one.replicas {
            ends.push((folder(&scene.cluster.data(replica.0)?, scene.topic, one.partition), end));
        }
    }
    eventually(|| async {
        for (folder, end) in &ends {
            let start = first_offset(folder)?;
            ensure!(
                start >= *end,
                "{} still begins at {start}, below {end}",
                folder.display()
            );
        }
        Ok(())
    })
    .await
}

fn folder(disk: &Path, topic: &str, partition: i32) -> PathBuf {
    disk.join(format!("{topic}-{partition}"))
}

fn first_offset(folder: &Path) -> anyhow::Result<i64> {
    let base = |entry: std::fs::DirEntry| entry.file_name().to_str()?.strip_suffix(".log")?.parse::<i64>().ok();
    let bases = std::fs::read_dir(folder)?.flatten().filter_map(base);
    bases
        .min()
        .with_context(|| format!("{} has no segment", folder.display()))
}
