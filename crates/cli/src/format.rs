//! `klamm format`: sets the cluster id of a node's data directories before the first start, instead of letting the nodes
//! agree on one. It also prepares a disk that replaces a failed one.

use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use klamm_node::ClusterName;
use klamm_node::config::{NodeConfig, Sources};
use klamm_node::lifecycle::directories::unmounted;
use klamm_node::lifecycle::directory::{DataDirectory, stored_cluster};
use klamm_types::{ClusterId, DirectoryId, NodeId};
use serde_json::json;

use crate::Common;
use crate::failure::Failure;
use crate::output;

#[derive(clap::Args)]
pub struct Args {
    /// The data directory of the new node, or a new disk of an existing node.
    #[arg(long, required_unless_present = "config")]
    data_dir: Option<PathBuf>,
    /// The node's id.
    #[arg(long, required_unless_present = "config")]
    node: Option<i32>,
    /// Take the directories and the ids from the environment and this file: Kafka's properties, or FILE.toml.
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
    let mut paths = args
        .data_dir
        .clone()
        .map_or_else(|| config.data_dirs(), |path| vec![path]);
    // Scripts format with this flag before every start, when a disk may be missing by mistake.
    for path in unmounted(&paths).into_iter().filter(|_| args.ignore_formatted) {
        paths.retain(|other| *other != path);
        let path = path.display();
        output::note(format_args!(
            "warning: skipping {path}, whose disk may be unmounted; for a new disk, omit --ignore-formatted"
        ));
    }
    let node = NodeId(args.node.unwrap_or(config.node_id));
    let (mut directories, mut stored) = (Vec::new(), None);
    for path in &paths {
        let fresh = DirectoryId::from_u128(rand::random());
        let directory = DataDirectory::open(path, node, fresh, &klamm_os::machine::boot_id());
        directories.push(directory.context("opening the data directory")?);
        stored = stored.or(stored_cluster(path).context("reading the data directory's cluster id")?);
    }
    // A new disk joins the cluster of the node's other disks.
    let has_new_disk = directories.iter().any(|directory| directory.cluster.is_none());
    let kept = stored.filter(|_| args.ignore_formatted || (has_new_disk && args.cluster_id.is_none()));
    let cluster = kept.unwrap_or_else(|| cluster_to_join(args, &config));
    // A directory that already belongs to another cluster is refused, before any new one joins.
    let directory_id = directories[0].id;
    directories.sort_by_key(|directory| directory.cluster.is_none());
    for directory in &mut directories {
        let joined = directory.join(cluster.clone());
        joined.map_err(|error| Failure::new(Failure::REFUSED, error.into()))?;
    }
    let value = json!({"cluster_id": cluster.to_string(), "directory_id": directory_id.to_string()});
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
