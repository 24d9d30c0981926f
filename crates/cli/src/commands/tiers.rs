//! `klamm topic tiers`: which offsets of each partition are in the bucket, and which are on the leader's disk.

use klamm_client::Offset;
use klamm_client::admin::{Admin, ConfigResource, PartitionTiers};
use klamm_metadata::config::REMOTE_STORAGE_ENABLE;
use klamm_types::counted;
use serde_json::{Value, json};

use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::units::size;

pub async fn run(common: &Common, admin: &Admin, topic: &str) -> Result<(), Failure> {
    let partitions = admin.describe_tiers(topic).await?;
    // A user may be allowed to describe the topic but not its settings.
    let entries = admin
        .describe_configs(&ConfigResource::Topic(topic.to_owned()))
        .await
        .ok();
    let is_on = |name: &str| {
        let entry = entries.as_ref()?.iter().find(|entry| entry.name == name)?;
        Some(entry.value.as_deref() == Some("true"))
    };
    let (tiered, stopped) = (is_on(REMOTE_STORAGE_ENABLE), is_on("remote.log.copy.disable"));
    let value = json!({
        "topic": topic, "tiered": tiered, "uploading": tiered.map(|tiered| tiered && stopped != Some(true)),
        "partitions": partitions.iter().map(to_json).collect::<Vec<_>>(),
    });
    let remark = match (tiered, stopped) {
        (Some(false), _) => {
            format!("{topic} is not tiered; `klamm topic alter {topic} {REMOTE_STORAGE_ENABLE}=true` turns tiering on")
        }
        (_, Some(true)) => "uploads are off, because remote.log.copy.disable is true".to_owned(),
        _ => String::new(),
    };
    output::print(common.output, &value, |_| format!("{}{remark}", table(&partitions)))?;
    match partitions.iter().filter(|tiers| tiers.offsets.is_none()).count() {
        0 => Ok(()),
        unknown => Err(Failure::new(
            Failure::UNREACHABLE,
            anyhow::anyhow!("no leader has answered for {}", counted(unknown, "partition")),
        )),
    }
}

fn to_json(tiers: &PartitionTiers) -> Value {
    let offsets = tiers.offsets;
    json!({
        "partition": tiers.partition.0,
        "leader": tiers.leader.map(|node| node.0),
        "log_start": offsets.map(|offsets| offsets.log_start.0),
        "local_start": offsets.map(|offsets| offsets.local_start.0),
        "tiered_end": offsets.and_then(|offsets| offsets.tiered_end).map(|end| end.0),
        "high_watermark": offsets.map(|offsets| offsets.high_watermark.0),
        "waiting": offsets.map(|offsets| offsets.waiting()),
        "tiered_bytes": tiers.tiered_bytes,
        "local_bytes": tiers.local_bytes,
    })
}

fn table(partitions: &[PartitionTiers]) -> Table {
    let headings = [
        "PARTITION",
        "LEADER",
        "IN BUCKET",
        "BUCKET SIZE",
        "ON DISK",
        "DISK SIZE",
        "NOT UPLOADED",
    ];
    let mut table = Table::new(&headings);
    for tiers in partitions {
        let leader = tiers.leader.map_or_else(|| "none".to_owned(), |node| node.to_string());
        let mut cells = vec![tiers.partition.to_string(), leader];
        match tiers.offsets {
            Some(offsets) => cells.extend([
                range(offsets.log_start, offsets.tiered_end.unwrap_or(offsets.log_start)),
                tiers.tiered_bytes.map(size).unwrap_or_default(),
                range(offsets.local_start, offsets.high_watermark),
                tiers.local_bytes.map(size).unwrap_or_default(),
                offsets.waiting().to_string(),
            ]),
            None => cells.resize(headings.len(), "unknown".to_owned()),
        }
        table.row(cells);
    }
    table
}

/// The first and the last offset. `end` is exclusive.
fn range(start: Offset, end: Offset) -> String {
    if start < end {
        format!("{start}-{}", end.0 - 1)
    } else {
        "none".to_owned()
    }
}
