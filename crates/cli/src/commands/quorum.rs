//! `klamm quorum`: shows and changes the controller quorum, saves all its metadata in one file, and builds a new quorum
//! from that file or from what is left of the old one.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use anyhow::{Context, anyhow, ensure};
use futures_util::future::join_all;
use klamm_client::admin::{QuorumReplica, Voter};
use klamm_controller::backup::{self, Backup};
use klamm_node::lifecycle::directory::{DataDirectory, stored_cluster, stored_ids};
use klamm_types::{DirectoryId, NodeId, counted};
use serde_json::json;

use super::connect;
use crate::Common;
use crate::confirm::{Confirmation, Preview, note_dry_run, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};
use crate::why::{ASKING, Places, unanswered};

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show the voters and observers, and how far behind each one's metadata log is.
    Describe,
    /// Add a running controller to the quorum as a voter.
    Add {
        /// The controller's node id.
        node: i32,
        /// The controller's gRPC address, HOST:PORT.
        address: String,
        /// Add the controller only if its metadata store has this id.
        #[arg(long)]
        directory: Option<DirectoryId>,
    },
    /// Remove a voter from the quorum.
    Remove {
        /// The voter's node id.
        node: i32,
        /// The id of the voter's metadata store, as shown by `klamm quorum describe` [default: the registered id].
        #[arg(long)]
        directory: Option<DirectoryId>,
        #[command(flatten)]
        preview: Preview,
        #[command(flatten)]
        confirmation: Confirmation,
    },
    /// Save all metadata in one file, from a running cluster or from a stopped node.
    Backup(BackupArgs),
    /// Rebuild the quorum from a data directory or a backup after a majority of voters is permanently lost. The node
    /// must be stopped.
    Recover(RecoverArgs),
}

pub async fn run(common: &Common, command: Command) -> Result<ExitCode, Failure> {
    match command {
        Command::Describe => describe(common).await?,
        Command::Add {
            node,
            address,
            directory,
        } => {
            let (host, port) = host_port(&address).ok_or_else(|| Failure::usage("the address must be HOST:PORT"))?;
            let directory = directory.unwrap_or_default();
            let voter = Voter {
                node: NodeId(node),
                directory,
                host: host.to_owned(),
                port,
            };
            connect(common).await?.admin().add_voter(&voter).await?;
            output::note(format_args!("added node {node} to the quorum"));
        }
        Command::Remove {
            node,
            directory,
            preview,
            confirmation,
        } => remove(common, NodeId(node), directory, preview, confirmation).await?,
        Command::Backup(args) => back_up(common, &args).await?,
        Command::Recover(args) => recover(&args)?,
    }
    Ok(ExitCode::SUCCESS)
}

async fn remove(
    common: &Common,
    node: NodeId,
    directory: Option<DirectoryId>,
    preview: Preview,
    confirmation: Confirmation,
) -> Result<(), Failure> {
    let admin = connect(common).await?.admin();
    let voters = admin.describe_quorum().await?.voters;
    let voter = voters.iter().find(|voter| voter.node == node);
    let voter = voter.with_context(|| format!("node {node} is not a voter; see `klamm quorum describe`"));
    let voter = voter.map_err(|error| Failure::new(Failure::REFUSED, error))?;
    let remaining = voters.len() - 1;
    let rest = format!(
        "{}, of which {} must be running",
        counted(remaining, "voter"),
        remaining / 2 + 1
    );
    if preview.is_dry_run() {
        return match remaining {
            0 => Err(Failure::refused(format!("node {node} is the last voter"))),
            _ => print_dry_run(common, &[format!("remove node {node} from the quorum, leaving {rest}")]),
        };
    }
    // The cluster refuses to remove the last voter.
    if remaining > 0 {
        confirmation.ask(format!("without node {node}, the quorum will have {rest}"))?;
    }
    admin.remove_voter(node, directory.unwrap_or(voter.directory)).await?;
    output::note(format_args!("removed node {node} from the quorum"));
    Ok(())
}

async fn describe(common: &Common) -> Result<(), Failure> {
    let quorum = connect(common).await?.admin().describe_quorum().await?;
    let replica = |replica: &QuorumReplica| {
        json!({
            "node": replica.node.0,
            "directory": replica.directory.to_string(),
            "log_end_offset": replica.log_end_offset.0,
            "last_fetch": replica.last_fetch.0,
            "last_caught_up": replica.last_caught_up.0,
        })
    };
    let value = json!({
        "leader": quorum.leader.map(|node| node.0),
        "leader_epoch": quorum.leader_epoch,
        "high_watermark": quorum.high_watermark.0,
        "voters": quorum.voters.iter().map(replica).collect::<Vec<_>>(),
        "observers": quorum.observers.iter().map(replica).collect::<Vec<_>>(),
    });
    output::print(common.output, &value, |_| {
        let mut table = Table::new(&["NODE", "ROLE", "LOG END", "BEHIND", "DIRECTORY", "ADDRESS"]);
        let all = quorum.voters.iter().map(|replica| (replica, "voter"));
        for (replica, role) in all.chain(quorum.observers.iter().map(|replica| (replica, "observer"))) {
            let leads = quorum.leader == Some(replica.node);
            let address = quorum.nodes.iter().find(|node| node.node == replica.node);
            let known = replica.log_end_offset.0 >= 0;
            let behind = quorum.high_watermark.0.saturating_sub(replica.log_end_offset.0).max(0);
            table.row(vec![
                replica.node.to_string(),
                if leads { "leader" } else { role }.to_owned(),
                if known {
                    replica.log_end_offset.to_string()
                } else {
                    "unknown".to_owned()
                },
                if known { behind.to_string() } else { String::new() },
                replica.directory.to_string(),
                address.map(|node| node.listeners.join(" ")).unwrap_or_default(),
            ]);
        }
        format!(
            "epoch {}, committed up to {}\n{table}",
            quorum.leader_epoch, quorum.high_watermark
        )
    })
}

fn host_port(address: &str) -> Option<(&str, u16)> {
    let (host, port) = address.rsplit_once(':')?;
    Some((host, port.parse().ok()?)).filter(|(host, _)| !host.is_empty())
}

#[derive(clap::Args)]
pub struct BackupArgs {
    /// The file to write; an existing file is never replaced.
    #[arg(long, value_name = "FILE", required_unless_present = "check")]
    to: Option<PathBuf>,
    /// Only check a backup and show what it contains.
    #[arg(long, value_name = "FILE", conflicts_with_all = ["to", "data_dir", "http", "folder"])]
    check: Option<PathBuf>,
    /// Take the metadata from the data directory of a stopped node.
    #[arg(long, value_name = "DIR", conflicts_with_all = ["http", "folder"])]
    data_dir: Option<PathBuf>,
    #[command(flatten)]
    places: Places,
}

impl BackupArgs {
    /// Whether the command reads only local files.
    pub fn is_local(&self) -> bool {
        self.check.is_some() || self.data_dir.is_some()
    }
}

/// Saves the metadata, then reads the written file again and checks it.
async fn back_up(common: &Common, args: &BackupArgs) -> Result<(), Failure> {
    if let Some(path) = &args.check {
        let (backup, bytes) = read(path)?;
        return show(common, path, &backup, bytes.len());
    }
    let path = args
        .to
        .as_ref()
        .ok_or_else(|| Failure::usage("no file given: use --to FILE"))?;
    if path.exists() {
        return Err(Failure::usage(format!("{} already exists", path.display())));
    }
    let taken = match &args.data_dir {
        Some(directory) => {
            let folder = directory.join("quorum");
            let taken = backup::of_store(&folder);
            let taken = taken.with_context(|| format!("reading the metadata in {}", folder.display()))?;
            taken.to_vec()
        }
        None => newest(answers(common, &args.places).await?)?,
    };
    backup::write(path, &taken).with_context(|| format!("writing {}", path.display()))?;
    let (backup, bytes) = read(path)?;
    if bytes != taken {
        return Err(Failure::from(anyhow!(
            "{} differs from what was written",
            path.display()
        )));
    }
    show(common, path, &backup, bytes.len())
}

/// Collects the answers of all nodes that respond: a partitioned node has old metadata.
async fn answers(common: &Common, places: &Places) -> Result<Vec<(String, Vec<u8>)>, Failure> {
    let client = &places.client(common)?;
    let asked = places.addresses(common).await?.into_iter().map(|address| async move {
        let answer = client.get(&address, "/metadata/backup").await;
        answer.map(|body| (address, body))
    });
    let (mut answers, mut failure) = (Vec::new(), None);
    for answer in join_all(asked).await {
        match answer {
            Ok(answer) => answers.push(answer),
            Err(error) => failure = Some(error),
        }
    }
    match failure {
        Some(error) if answers.is_empty() => Err(unanswered(error, ASKING)),
        _ => Ok(answers),
    }
}

/// Returns the answer with the latest entry. Fails if one is damaged or from another cluster.
fn newest(answers: Vec<(String, Vec<u8>)>) -> anyhow::Result<Vec<u8>> {
    let mut best: Option<(Backup, String, Vec<u8>)> = None;
    for (address, bytes) in answers {
        let backup = Backup::decode(&bytes).with_context(|| format!("reading the response from {address}"))?;
        if let Some((known, first, _)) = &best {
            let same = known.cluster_id == backup.cluster_id;
            let (one, other) = (known.cluster_id_text(), backup.cluster_id_text());
            ensure!(
                same,
                "{first} belongs to cluster {one}, but {address} belongs to cluster {other}"
            );
            if known.last_entry() >= backup.last_entry() {
                continue;
            }
        }
        best = Some((backup, address, bytes));
    }
    let (_, _, bytes) = best.context("there is no node to query")?;
    Ok(bytes)
}

fn read(path: &Path) -> anyhow::Result<(Backup, Vec<u8>)> {
    let bytes = std::fs::read(path).with_context(|| format!("reading {}", path.display()))?;
    let backup = Backup::decode(&bytes).with_context(|| format!("{} is not a metadata backup", path.display()))?;
    Ok((backup, bytes))
}

fn show(common: &Common, path: &Path, backup: &Backup, bytes: usize) -> Result<(), Failure> {
    let (image, (term, index)) = (backup.image(), backup.last_entry());
    let (brokers, topics) = (image.brokers().len(), image.live_topics().count());
    let partitions: usize = image.live_topics().map(|topic| topic.partitions.len()).sum();
    let value = json!({
        "file": path,
        "bytes": bytes,
        "cluster_id": backup.cluster_id_text(),
        "taken_at_ms": backup.taken_at.0,
        "last_entry": index,
        "term": term,
        "brokers": brokers,
        "topics": topics,
        "partitions": partitions,
    });
    output::print(common.output, &value, |_| {
        format!(
            "{}: {bytes} bytes, intact\ncluster {}, taken at {}, up to entry {index}\n{}, {} with {}",
            path.display(),
            backup.cluster_id_text(),
            backup.taken_at.utc(),
            counted(brokers, "broker"),
            counted(topics, "topic"),
            counted(partitions, "partition")
        )
    })
}

#[derive(clap::Args)]
pub struct RecoverArgs {
    /// The data directory of the node that becomes the only voter.
    #[arg(long)]
    data_dir: PathBuf,
    /// This node's id.
    #[arg(long)]
    node: i32,
    /// This node's gRPC address, HOST:PORT.
    #[arg(long)]
    address: String,
    /// Take the metadata only from this file, written by `klamm quorum backup`.
    #[arg(long, value_name = "FILE")]
    from: Option<PathBuf>,
    #[command(flatten)]
    preview: Preview,
    #[command(flatten)]
    confirmation: Confirmation,
}

/// Builds a new quorum. It only works on files.
fn recover(args: &RecoverArgs) -> Result<(), Failure> {
    host_port(&args.address).ok_or_else(|| Failure::usage("the address must be HOST:PORT"))?;
    let (folder, node) = (args.data_dir.join("quorum"), NodeId(args.node));
    let plan = match &args.from {
        Some(backup) => klamm_controller::recover::plan_from(backup, &folder, node, &args.address),
        None => klamm_controller::recover::plan(&folder, node, &args.address),
    };
    let plan = plan.context("reading the metadata")?;
    let owner = stored_cluster(&args.data_dir).context("reading the cluster id of the data directory")?;
    if let Some(owner) = owner.filter(|owner| owner.id() != plan.cluster_id) {
        let error = anyhow!(
            "the metadata belongs to cluster {}, but the data directory belongs to cluster {owner}",
            plan.cluster_id_text()
        );
        return Err(Failure::new(Failure::REFUSED, error));
    }
    let ids = stored_ids(&args.data_dir).context("reading the node id of the data directory")?;
    if let Some((_, owner)) = ids.filter(|&(_, owner)| owner != node) {
        return Err(anyhow!("the data directory belongs to node {owner}, not to node {node}").into());
    }
    output::print_out(&plan.to_string())?;
    if args.preview.is_dry_run() {
        note_dry_run();
    } else {
        args.confirmation
            .ask("the new quorum replaces the old one, whose controllers must all be stopped")?;
        // Opening the directory locks it until the recovery ends, so that no node can start on it. An empty directory
        // gets the cluster's id.
        let fresh = DirectoryId::from_u128(rand::random());
        let directory = DataDirectory::open(&args.data_dir, node, fresh, &klamm_os::machine::boot_id());
        let mut directory = directory.context("opening the data directory")?;
        directory
            .join(plan.cluster_id)
            .context("setting the cluster id of the data directory")?;
        plan.perform().context("building the new quorum")?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_is_not_whole_is_named() {
        let error = newest(vec![("a.example:7080".into(), b"torn".to_vec())]).unwrap_err();
        assert_eq!(error.to_string(), "reading the response from a.example:7080");
        assert_eq!(newest(Vec::new()).unwrap_err().to_string(), "there is no node to query");
    }
}
