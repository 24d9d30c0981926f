//! `klamm topic delete-records`.

use futures_util::future::join_all;
use klamm_client::admin::{Admin, DeleteBefore, OffsetSpec};
use klamm_types::{Offset, PartitionId};
use serde_json::json;

use super::all_tried;
use super::topic_args::TopicArg;
use crate::Common;
use crate::confirm::{Confirmation, Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};

#[derive(clap::Args)]
pub struct Args {
    #[command(flatten)]
    name: TopicArg,
    /// Delete the records before this offset; "end" deletes all current records.
    #[arg(long, value_name = "OFFSET|end", value_parser = delete_before)]
    before: DeleteBefore,
    /// Delete only from this partition [default: all partitions].
    #[arg(long)]
    partition: Option<i32>,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

fn delete_before(text: &str) -> Result<DeleteBefore, String> {
    match text.parse() {
        Ok(offset @ 0..) => Ok(DeleteBefore::Offset(Offset(offset))),
        _ if text == "end" => Ok(DeleteBefore::End),
        _ => Err("expected an offset or \"end\"".to_owned()),
    }
}

/// Prints where each partition begins, and then reports the partitions that failed.
pub async fn run(common: &Common, admin: &Admin, args: &Args) -> Result<(), Failure> {
    let name = args.name.as_str();
    let described = admin.describe_topic(name).await?.partitions;
    let mut partitions: Vec<_> = described.iter().map(|one| PartitionId(one.partition)).collect();
    if let Some(wanted) = args.partition.map(PartitionId) {
        // The client would retry an unknown partition until its timeout.
        if !partitions.contains(&wanted) {
            return Err(Failure::refused(format!("topic {name} has no partition {wanted}")));
        }
        partitions = vec![wanted];
    }
    if args.preview.is_dry_run() {
        let outcomes = join_all(partitions.iter().map(|&partition| action(admin, args, partition))).await;
        // As in the real run, a refused partition does not protect the others.
        if outcomes.iter().any(Result::is_ok) {
            let actions = Vec::from_iter(outcomes.iter().flatten().flatten().cloned());
            print_dry_run(common, &actions)?;
        }
        return all_tried(outcomes.into_iter().map(|outcome| outcome.map(drop)));
    }
    args.confirmation
        .ask(format!("records of {name} will be deleted for good"))?;
    let outcomes = match args.partition.map(PartitionId) {
        Some(partition) => [(partition, admin.delete_records(name, partition, args.before).await)].into(),
        None => admin.delete_topic_records(name, args.before).await?,
    };
    let (mut values, mut table) = (Vec::new(), Table::new(&["PARTITION", "LOW WATERMARK"]));
    for (partition, outcome) in &outcomes {
        if let Ok(low_watermark) = outcome {
            values.push(json!({"partition": partition.0, "low_watermark": low_watermark.0}));
            table.row(vec![partition.to_string(), low_watermark.to_string()]);
        }
    }
    if !values.is_empty() {
        output::print(common.output, &values, |_| table.to_string())?;
    }
    all_tried(outcomes.into_values().map(|outcome| outcome.map(|_| ())))
}

/// What the command would delete from one partition, if anything.
async fn action(admin: &Admin, args: &Args, partition: PartitionId) -> Result<Option<String>, Failure> {
    let name = args.name.as_str();
    let find = async |spec| {
        let found = admin.list_offset(name, partition, spec).await;
        found.map(|found| found.map_or(0, |found| found.offset.0))
    };
    let (start, end) = (find(OffsetSpec::Earliest).await?, find(OffsetSpec::Latest).await?);
    let before = match args.before {
        DeleteBefore::Offset(offset) => offset.0,
        DeleteBefore::End => end,
    };
    if before > end {
        return Err(Failure::refused(format!(
            "{name}-{partition} ends at offset {end}, which is before {before}"
        )));
    }
    Ok((before > start).then(|| {
        format!(
            "delete offsets {start} to {} of {name}-{partition} for good",
            before - 1
        )
    }))
}
