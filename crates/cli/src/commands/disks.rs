//! `klamm cluster disks`: each broker's data directories, and the replicas that are moving between them.

use futures_util::future::join_all;
use klamm_client::NodeId;
use klamm_client::admin::{Admin, ClusterBroker, Disk, DiskReplica};
use serde_json::{Value, json};

use super::{connect, moves};
use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::units::size;

#[derive(clap::Args)]
pub struct Args {
    /// Show only this broker, and list the replicas in each of its directories.
    broker: Option<i32>,
}

pub async fn run(common: &Common, args: &Args) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    let brokers = match args.broker {
        Some(id) => vec![moves::registered(&admin, NodeId(id)).await?],
        None => admin.describe_cluster().await?.brokers,
    };
    let answers = join_all(brokers.iter().map(|broker| describe(&admin, broker))).await;
    let (mut found, mut failures) = (Vec::new(), Vec::new());
    for (broker, answer) in brokers.iter().zip(answers) {
        match answer {
            Ok(disks) => found.push((broker.id, disks)),
            Err(failure) => failures.push((broker.id, failure)),
        }
    }
    if !found.is_empty() {
        let values = found
            .iter()
            .flat_map(|(id, disks)| disks.iter().map(move |disk| to_json(*id, disk, disks)));
        output::print(common.output, &values.collect::<Vec<_>>(), |_| match args.broker {
            Some(_) => format!("{}\n{}", summary(&found), replicas(&found[0].1)),
            None => summary(&found),
        })?;
    }
    let causes: Vec<_> = failures
        .iter()
        .map(|(id, cause)| format!("broker {id}: {cause}"))
        .collect();
    match failures.first() {
        Some((_, first)) => Err(Failure::new(first.code, anyhow::anyhow!(causes.join("; ")))),
        None => Ok(()),
    }
}

async fn describe(admin: &Admin, broker: &ClusterBroker) -> Result<Vec<Disk>, Failure> {
    if broker.fenced {
        let cause = anyhow::anyhow!("the broker is down, so its disks are unknown");
        return Err(Failure::new(Failure::UNREACHABLE, cause));
    }
    Ok(admin.describe_disks(broker.id).await?)
}

fn state(disk: &Disk) -> &'static str {
    match (&disk.failure, disk.cordoned) {
        (Some(_), _) => "offline",
        (None, true) => "cordoned",
        (None, false) => "online",
    }
}

/// The directory and the replica from which a future replica is being copied.
fn source<'a>(future: &DiskReplica, disks: &'a [Disk]) -> Option<(&'a str, &'a DiskReplica)> {
    disks.iter().find_map(|disk| {
        let replica = disk.replicas.iter().find(|one| one.partition == future.partition)?;
        Some((disk.path.as_str(), replica))
    })
}

fn to_json(broker: NodeId, disk: &Disk, siblings: &[Disk]) -> Value {
    let replicas = disk
        .replicas
        .iter()
        .map(|one| json!({"topic": *one.partition.topic, "partition": one.partition.partition.0, "bytes": one.bytes}));
    let arriving = disk.future_replicas.iter().map(|one| {
        let source = source(one, siblings);
        json!({
            "topic": *one.partition.topic, "partition": one.partition.partition.0,
            "from": source.map(|(path, _)| path), "bytes": source.map(|(_, replica)| replica.bytes),
            "bytes_done": one.bytes,
        })
    });
    json!({
        "broker": broker.0, "path": disk.path, "state": state(disk), "cordoned": disk.cordoned,
        "failure": disk.failure.as_ref().map(|failure| &failure.reason),
        "total_bytes": disk.total_bytes, "free_bytes": disk.usable_bytes, "bytes": disk.bytes(),
        "saturation_percent": disk.saturation_percent,
        "replicas": replicas.collect::<Vec<_>>(), "arriving": arriving.collect::<Vec<_>>(),
    })
}

fn summary(found: &[(NodeId, Vec<Disk>)]) -> String {
    let mut table = Table::new(&["BROKER", "DIRECTORY", "STATE", "REPLICAS", "DATA", "FREE", "SIZE"]);
    let mut notes = String::new();
    for (broker, disks) in found {
        for disk in disks {
            let mut cells = vec![broker.to_string(), disk.path.clone(), state(disk).to_owned()];
            match &disk.failure {
                Some(failure) => notes += &format!("{} of broker {broker} is offline: {}\n", disk.path, failure.reason),
                None => cells.extend([disk.replicas.len().to_string(), size(disk.bytes())]),
            }
            cells.resize(5, String::new());
            cells.extend([disk.usable_bytes, disk.total_bytes].map(|bytes| bytes.map(size).unwrap_or_default()));
            table.row(cells);
            for future in &disk.future_replicas {
                let (from, total) = source(future, disks).map_or(("?", 0), |(path, replica)| (path, replica.bytes));
                notes += &format!(
                    "{} is moving from {from} to {} on broker {broker}: {} of {}\n",
                    future.partition,
                    disk.path,
                    size(future.bytes),
                    size(total)
                );
            }
        }
    }
    format!("{table}{notes}")
}

fn replicas(disks: &[Disk]) -> Table {
    let mut table = Table::new(&["DIRECTORY", "PARTITION", "DATA"]);
    for disk in disks {
        for replica in &disk.replicas {
            table.row(vec![
                disk.path.clone(),
                replica.partition.to_string(),
                size(replica.bytes),
            ]);
        }
    }
    table
}
