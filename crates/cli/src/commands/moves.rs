//! Moves single partitions, lists moves and cordons brokers and directories. Unlike plans, these commands use only Kafka's APIs.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::future::join_all;
use klamm_client::admin::{
    Admin, AdminError, AlterConfig, ClusterBroker, ConfigResource, PartitionDescription, Reassignment, SegmentDamage,
};
use klamm_client::{ErrorCode, NodeId, RequestError, TopicPartition};
use klamm_metadata::config::CORDONED_LOG_DIRS;
use klamm_metadata::image::is_same_path;
use serde_json::json;

use super::plan::with_upgrade_hint;
use super::{connect, node_ids, nodes};
use crate::confirm::{Confirmation, Preview, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::units::size;
use crate::{Common, partition_name};

/// An unresponsive broker delays `klamm cluster describe` by at most this long.
const SETTINGS_TIMEOUT: Duration = Duration::from_secs(1);

#[derive(clap::Args)]
pub struct Args {
    /// The partition, such as orders-0.
    #[arg(value_name = "TOPIC-PARTITION", value_parser = partition_name::parse)]
    partition: TopicPartition,
    /// The brokers that should hold the replicas, beginning with the preferred leader.
    #[arg(long, value_name = "ID,…", value_delimiter = ',', required_unless_present = "cancel")]
    to: Vec<i32>,
    /// Cancel the partition's move, and return to the original replicas.
    #[arg(long, conflicts_with = "to")]
    cancel: bool,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

#[derive(clap::Args)]
pub struct Cordon {
    /// The broker's id.
    broker: i32,
    /// Only this data directory, as `klamm cluster disks` shows it.
    #[arg(long, value_name = "PATH")]
    directory: Option<String>,
}

/// The reassignments in progress, for commands that describe partitions.
#[derive(Default)]
pub struct Moves(BTreeMap<TopicPartition, Reassignment>);

impl Moves {
    /// A user may be allowed to describe topics but not the cluster. As in Kafka's tools, that user sees no moves.
    pub async fn fetch(admin: &Admin) -> Result<Moves, AdminError> {
        match admin.list_partition_reassignments().await {
            Err(
                AdminError::Refused {
                    code: ErrorCode::ClusterAuthorizationFailed,
                    ..
                }
                | AdminError::Request {
                    cause: RequestError::Unsupported { .. },
                    ..
                },
            ) => Ok(Moves::default()),
            other => other.map(Moves),
        }
    }

    pub fn count(&self) -> usize {
        self.0.len()
    }

    pub fn includes(&self, topic: &str) -> bool {
        let first = self.0.range(TopicPartition::new(topic, 0)..).next();
        first.is_some_and(|(key, _)| *key.topic == *topic)
    }

    pub fn of(&self, topic: &str, partition: &PartitionDescription) -> Option<&Reassignment> {
        self.0.get(&TopicPartition::new(topic, partition.partition))
    }

    /// The number of replicas, without the replicas that are still being added.
    pub fn replication_factor(&self, topic: &str, partition: &PartitionDescription) -> usize {
        let adding = self.of(topic, partition).map_or(&[][..], |moving| &moving.adding);
        partition.replicas.iter().filter(|node| !adding.contains(node)).count()
    }

    pub fn is_under_replicated(&self, topic: &str, partition: &PartitionDescription) -> bool {
        partition.isr.len() < self.replication_factor(topic, partition)
    }
}

pub async fn move_partition(common: &Common, admin: &Admin, args: &Args) -> Result<(), Failure> {
    let partition = &args.partition;
    let target: Vec<_> = args.to.iter().copied().map(NodeId).collect();
    if args.preview.is_dry_run() {
        return print_dry_run(common, &[action(admin, args, &target).await?]);
    }
    if args.cancel {
        admin.cancel_reassignment(partition).await.map_err(with_upgrade_hint)?;
        output::note(format_args!("cancelled the move of {partition}"));
        return Ok(());
    }
    if let Some(before) = current_factor(admin, partition)
        .await?
        .filter(|&before| target.len() < before)
    {
        check_intact(admin, partition, &target).await?;
        args.confirmation.ask(format!( "the replication factor of {partition} will drop from {before} to {}, because --to names all of its replicas",
            target.len()
        ))?;
    }
    admin
        .reassign_partition(partition, &target)
        .await
        .map_err(with_upgrade_hint)?;
    output::note(format_args!(
        "moving {partition} to {}; `klamm cluster moves` shows the progress",
        nodes(&target)
    ));
    Ok(())
}

/// A dropped replica may have the only copy of damaged batches. An older broker cannot tell, and counts as intact.
async fn check_intact(admin: &Admin, partition: &TopicPartition, kept: &[NodeId]) -> Result<(), Failure> {
    let brokers = admin
        .describe_cluster()
        .await
        .map(|cluster| cluster.brokers)
        .unwrap_or_default();
    for &broker in kept {
        let is_up = brokers.iter().any(|one| one.id == broker && !one.fenced);
        let is_here =
            |damage: &SegmentDamage| damage.topic == *partition.topic && damage.partition == partition.partition;
        if !is_up
            || !admin
                .describe_scrub(broker)
                .await
                .is_ok_and(|status| status.damage.iter().any(is_here))
        {
            return Ok(());
        }
    }
    Err(Failure::refused(format!(
        "{partition} is damaged on every remaining broker; see `klamm scrub status` before you drop a replica"
    )))
}

/// What `topic move` would do.
async fn action(admin: &Admin, args: &Args, target: &[NodeId]) -> Result<String, Failure> {
    let key = &args.partition;
    let topic = admin.describe_topic(&key.topic).await?;
    let partition = topic.partitions.iter().find(|one| one.partition == key.partition.0);
    let partition = partition.ok_or_else(|| Failure::refused(format!("there is no partition {key}")))?;
    let original = Moves::fetch(admin)
        .await?
        .of(&topic.name, partition)
        .map(Reassignment::original);
    if args.cancel {
        let original = original.ok_or_else(|| Failure::refused(format!("{key} is not moving")))?;
        return Ok(format!(
            "cancel the move of {key}, and return it to {}",
            nodes(&original)
        ));
    }
    for (index, &broker) in target.iter().enumerate() {
        if target[..index].contains(&broker) {
            return Err(Failure::refused(format!("--to names broker {broker} twice")));
        }
        registered(admin, broker).await?;
    }
    let original = original.unwrap_or_else(|| partition.replicas.clone());
    let mut action = format!("move {key} from {} to {}", nodes(&original), nodes(target));
    if original.len() != target.len() {
        action += &format!(
            ", and change its replication factor from {} to {}",
            original.len(),
            target.len()
        );
    }
    Ok(action)
}

/// Fails unless the broker is registered.
pub async fn registered(admin: &Admin, id: NodeId) -> Result<ClusterBroker, Failure> {
    let mut brokers = admin.describe_cluster().await?.brokers.into_iter();
    let broker = brokers.find(|broker| broker.id == id);
    broker.ok_or_else(|| Failure::refused(format!("broker {id} is not registered; see `klamm cluster describe`")))
}

/// `None` if the partition does not exist or the user may not describe it. A move needs no permission on the topic.
async fn current_factor(admin: &Admin, key: &TopicPartition) -> Result<Option<usize>, AdminError> {
    let topic = match admin.describe_topic(&key.topic).await {
        Err(AdminError::Refused { .. }) => return Ok(None),
        described => described?,
    };
    let moves = Moves::fetch(admin).await?;
    let partition = topic.partitions.iter().find(|one| one.partition == key.partition.0);
    Ok(partition.map(|partition| moves.replication_factor(&topic.name, partition)))
}

pub async fn list(common: &Common) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    let moves = admin.list_partition_reassignments().await?;
    let sizes = replica_sizes(&admin, &moves).await;
    let mut table = Table::new(&["PARTITION", "REPLICAS", "ADDING", "REMOVING", "COPIED"]);
    let mut values = Vec::new();
    for (key, moving) in &moves {
        let size_on = |broker: &NodeId| sizes.get(&(*broker, key.clone())).copied();
        let largest = moving.replicas.iter().filter_map(size_on).max();
        let bytes = largest.map(|bytes| bytes.saturating_mul(moving.adding.len() as u64));
        let done = moving.adding.iter().filter_map(size_on).fold(0, u64::saturating_add);
        values.push(json!({
            "topic": *key.topic, "partition": key.partition.0, "replicas": node_ids(&moving.replicas),
            "adding": node_ids(&moving.adding), "removing": node_ids(&moving.removing),
            "bytes": bytes, "bytes_done": done,
        }));
        let copied = bytes.map_or_else(
            || "unknown".to_owned(),
            |bytes| format!("{} of {}", size(done), size(bytes)),
        );
        table.row(vec![
            key.to_string(),
            nodes(&moving.replicas),
            nodes(&moving.adding),
            nodes(&moving.removing),
            copied,
        ]);
    }
    output::print(common.output, &values, |values| {
        if values.is_empty() {
            "no partition is moving".to_owned()
        } else {
            table.to_string()
        }
    })
}

/// The sizes of the moving partitions' replicas, except on brokers that do not respond.
async fn replica_sizes(
    admin: &Admin,
    moves: &BTreeMap<TopicPartition, Reassignment>,
) -> BTreeMap<(NodeId, TopicPartition), u64> {
    let mut hosted: BTreeMap<NodeId, BTreeSet<TopicPartition>> = BTreeMap::new();
    for (key, moving) in moves {
        for &broker in &moving.replicas {
            hosted.entry(broker).or_default().insert(key.clone());
        }
    }
    let answers = join_all(
        hosted
            .iter()
            .map(|(&broker, keys)| admin.describe_disks_of(broker, keys)),
    )
    .await;
    let mut sizes = BTreeMap::new();
    for (&broker, directories) in hosted.keys().zip(answers) {
        for replica in directories
            .into_iter()
            .flatten()
            .flat_map(|directory| directory.replicas)
        {
            sizes.insert((broker, replica.partition), replica.bytes);
        }
    }
    sizes
}

pub async fn cordon(common: &Common, args: &Cordon) -> Result<(), Failure> {
    let (admin, broker) = (connect(common).await?.admin(), NodeId(args.broker));
    registered(&admin, broker).await?;
    let (subject, entries) = match &args.directory {
        None => (format!("broker {broker}"), vec!["*".to_owned()]),
        Some(path) => (
            format!("{path} of broker {broker}"),
            cordons_with(&admin, broker, path, |_| true).await?,
        ),
    };
    set_cordons(&admin, broker, &entries).await?;
    output::note(format_args!(
        "cordoned {subject}, which keeps its replicas but gets no new ones"
    ));
    Ok(())
}

pub async fn uncordon(common: &Common, args: &Cordon) -> Result<(), Failure> {
    let (admin, broker) = (connect(common).await?.admin(), NodeId(args.broker));
    registered(&admin, broker).await?;
    let (subject, entries) = match &args.directory {
        None => (format!("broker {broker}"), Vec::new()),
        Some(path) => (
            format!("{path} of broker {broker}"),
            cordons_with(&admin, broker, path, |disk| !is_same_path(disk, path)).await?,
        ),
    };
    set_cordons(&admin, broker, &entries).await?;
    output::note(format_args!("uncordoned {subject}"));
    Ok(())
}

/// The paths of the cordoned directories and of `path`, as far as `keep` accepts them. Fails if `path` is unknown.
async fn cordons_with(
    admin: &Admin,
    broker: NodeId,
    path: &str,
    keep: impl Fn(&str) -> bool,
) -> Result<Vec<String>, Failure> {
    let disks = admin.describe_disks_of(broker, &BTreeSet::new()).await?;
    if !disks.iter().any(|disk| is_same_path(&disk.path, path)) {
        let paths: Vec<&str> = disks.iter().map(|disk| disk.path.as_str()).collect();
        return Err(Failure::refused(format!(
            "broker {broker} has no data directory {path}, only {}",
            paths.join(", ")
        )));
    }
    let named = disks
        .into_iter()
        .filter(|disk| disk.cordoned || is_same_path(&disk.path, path));
    Ok(named.map(|disk| disk.path).filter(|path| keep(path)).collect())
}

async fn set_cordons(admin: &Admin, broker: NodeId, entries: &[String]) -> Result<(), AdminError> {
    let (name, value) = (CORDONED_LOG_DIRS.to_owned(), entries.join(","));
    let change = if entries.is_empty() {
        AlterConfig::Delete { name }
    } else {
        AlterConfig::Set { name, value }
    };
    admin.alter_configs(&ConfigResource::Broker(broker), &[change]).await
}

/// Whether all of the broker's directories are cordoned. Returns `None` if the broker does not respond in time or hides
/// its settings from this user.
pub async fn is_cordoned(admin: &Admin, broker: NodeId) -> Option<bool> {
    let lookup = async {
        let entries = admin.describe_configs(&ConfigResource::Broker(broker)).await.ok()?;
        let entry = entries.into_iter().find(|entry| entry.name == CORDONED_LOG_DIRS);
        match entry.and_then(|entry| entry.value).as_deref() {
            None | Some("") => Some(false),
            Some("*") => Some(true),
            Some(_) => {
                let disks = admin.describe_disks_of(broker, &BTreeSet::new()).await.ok()?;
                Some(disks.iter().all(|disk| disk.cordoned || disk.failure.is_some()))
            }
        }
    };
    tokio::time::timeout(SETTINGS_TIMEOUT, lookup).await.ok()?
}
