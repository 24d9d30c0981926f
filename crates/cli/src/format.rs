//! `klamm format`: sets the cluster id of a data directory before the first start, instead of letting the nodes agree
//! on one.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use klamm_node::ClusterName;
use klamm_node::config::{NodeConfig, Sources};
use klamm_node::lifecycle::directory::{DataDirectory, kernel_boot_id, stored_cluster};
use klamm_types::{ClusterId, DirectoryId, NodeId};
use serde_json::json;

use crate::Common;
use crate::failure::Failure;
use crate::output;

#[derive(clap::Args)]
pub struct Args {
    /// The data directory of the new node.
    #[arg(long, required_unless_present = "config")]
    data_dir: Option<PathBuf>,
    /// The node's id.
    #[arg(long, required_unless_present = "config")]
    node: Option<i32>,
    /// Take the directory and the ids from the environment and this file: Kafka's properties, or FILE.toml.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// The cluster's id, any text [default: a new one; use it for the other nodes too].
    #[arg(long, allow_hyphen_values = true)]
    cluster_id: Option<ClusterName>,
    /// Do nothing and succeed if the directory already belongs to a cluster.
    #[arg(long)]
    ignore_formatted: bool,
}

pub fn run(common: &Common, args: &Args) -> Result<ExitCode, Failure> {
    let config = node_config(args)?;
    let path = args.data_dir.as_ref().unwrap_or(&config.data_dir);
    let node = NodeId(args.node.unwrap_or(config.node_id));
    let fresh = DirectoryId::from_u128(rand::random());
    let directory = DataDirectory::open(path, node, fresh, &kernel_boot_id());
    let mut directory = directory.context("opening the data directory")?;
    let stored = stored_cluster(path).context("reading the data directory's cluster id")?;
    let kept = stored.filter(|_| args.ignore_formatted);
    let cluster = kept.unwrap_or_else(|| cluster_to_join(args, &config));
    // Refuses a directory that already belongs to another cluster.
    directory
        .join(cluster.clone())
        .map_err(|error| Failure::new(Failure::REFUSED, error.into()))?;
    let value = json!({"cluster_id": cluster.to_string(), "directory_id": directory.id.to_string()});
    output::print(common.output, &value, |_| cluster.to_string())?;
    Ok(ExitCode::SUCCESS)
}

fn node_config(args: &Args) -> anyhow::Result<NodeConfig> {
    let mut sources = Sources::from_environment();
    match &args.config {
        None => return Ok(NodeConfig::default()),
        Some(path) if path.extension().is_some_and(|ending| ending == "toml") => sources.file = Some(path.clone()),
        Some(path) => sources.kafka_file = Some(path.clone()),
    }
    Ok(sources.load()?.config)
}

/// A configured id wins, because the node would refuse any other. Testcontainers for Go sets `CLUSTER_ID` and still formats
/// with a random id.
fn cluster_to_join(args: &Args, config: &NodeConfig) -> ClusterName {
    let Ok(configured) = config.cluster_id.parse::<ClusterName>() else {
        return args
            .cluster_id
            .clone()
            .unwrap_or_else(|| ClusterId::from_u128(rand::random()).into());
    };
    if args.cluster_id.as_ref().is_some_and(|given| *given != configured) {
        eprintln!("warning: using the cluster id {configured} from the node's settings instead of --cluster-id");
    }
    configured
}
