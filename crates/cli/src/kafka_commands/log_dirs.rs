//! `kafka-log-dirs`.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::anyhow;
use klamm_client::NodeId;
use klamm_client::admin::{Disk, DiskReplica};
use serde::Serialize;

use super::Outcome;
use super::connection::Connection;
use super::text::{join, outln};

const STORAGE_EXCEPTION: &str = "org.apache.kafka.common.errors.KafkaStorageException";

/// Show the brokers' log directories and the sizes of their replicas.
#[derive(clap::Parser)]
// In this tool, --broker-list is not an old name of --bootstrap-server.
#[command(mut_arg("bootstrap_server", |flag| flag.alias(None)))]
pub struct Args {
    #[command(flatten)]
    connection: Connection,
    /// Describe the log directories.
    #[arg(long = "describe", required = true)]
    _describe: bool,
    /// Only these topics [default: all].
    #[arg(long, value_delimiter = ',', value_name = "TOPIC,…")]
    topic_list: Vec<String>,
    /// Only these brokers [default: all].
    #[arg(long, value_delimiter = ',', value_name = "ID,…")]
    broker_list: Vec<i32>,
}

/// The fields of these types have the order in which Kafka prints them.
#[derive(Serialize)]
struct Report {
    brokers: Vec<Broker>,
    version: u32,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Broker {
    broker: i32,
    log_dirs: Vec<LogDir>,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct LogDir {
    partitions: Vec<Replica>,
    error: Option<&'static str>,
    log_dir: String,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct Replica {
    partition: String,
    size: u64,
    offset_lag: u64,
    is_future: bool,
}

pub async fn run(args: Args) -> Outcome {
    let admin = args.connection.admin().await?;
    let known = admin.describe_cluster().await?.brokers.into_iter();
    let live: BTreeSet<i32> = known
        .filter(|broker| !broker.fenced)
        .map(|broker| broker.id.0)
        .collect();
    let mut asked: BTreeSet<i32> = args.broker_list.iter().copied().collect();
    if !asked.is_subset(&live) {
        let (unknown, live) = (join(asked.difference(&live), ","), join(&live, ","));
        let error =
            anyhow!("The given brokers do not exist from --broker-list: {unknown}. Current existent brokers: {live}");
        return Err(error.into());
    }
    if asked.is_empty() {
        asked = live;
    }
    outln!("Querying brokers for log directories information")?;
    let mut brokers = Vec::new();
    for &broker in &asked {
        let disks = admin.describe_disks(NodeId(broker)).await?.into_iter();
        let log_dirs = disks.map(|disk| log_dir(disk, &args.topic_list)).collect();
        brokers.push(Broker { broker, log_dirs });
    }
    outln!("Received log directory information from brokers {}", join(&asked, ","))?;
    let report = serde_json::to_string(&Report { brokers, version: 1 });
    outln!("{}", report.map_err(anyhow::Error::from)?)?;
    Ok(ExitCode::SUCCESS)
}

fn log_dir(disk: Disk, topics: &[String]) -> LogDir {
    let is_wanted = |replica: &DiskReplica| {
        topics.iter().all(String::is_empty) || topics.iter().any(|topic| *topic == *replica.partition.topic)
    };
    let current = disk.replicas.iter().map(|replica| (replica, false));
    let replicas = current.chain(disk.future_replicas.iter().map(|replica| (replica, true)));
    let partitions = replicas.filter(|(replica, _)| is_wanted(replica));
    let partitions = partitions.map(|(replica, is_future)| Replica {
        partition: replica.partition.to_string(),
        size: replica.bytes,
        offset_lag: replica.offset_lag,
        is_future,
    });
    LogDir {
        partitions: partitions.collect(),
        error: disk.failure.map(|_| STORAGE_EXCEPTION),
        log_dir: disk.path,
    }
}
