//! `klamm dev`: runs a cluster of several nodes on this machine, each in its own process, for trying out failures.
//!
//! It starts the nodes and prefixes each log line with its node. It never restarts a node by itself, so that the effect
//! of a failure stays visible. `klamm dev kill N` and the commands beside it break and mend nodes from another terminal,
//! by signals and by requests to the program that runs them. So does its page in the browser, see `panel`.

mod add;
mod fault;
mod layout;
mod node;
mod panel;
mod run;
mod storage;

use std::io::{BufRead, BufReader, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::{Signal, kill_process};
use serde_json::json;
use tokio::sync::{mpsc, oneshot};

use fault::Fault;
pub use fault::obey;
pub use layout::{Cluster, Folder};
use layout::{NODES_MAX, Roles};
pub use node::Echo;
pub use run::start;
use storage::{DISKS_MAX, Storage};

use crate::failure::Failure;
use crate::output::Table;
use crate::{Common, output};

/// The folder of a cluster unless another is given.
pub const DEFAULT_FOLDER: &str = "klamm-data";

#[derive(clap::Args)]
pub struct Args {
    #[command(subcommand)]
    command: Option<Command>,
    /// How many nodes to run [default: as many as the directory already has, otherwise 3].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(NODES_MAX)))]
    nodes: Option<u16>,
    /// The cluster's directory; node N keeps its files in DIR/node-N.
    #[arg(long = "in", value_name = "DIR", default_value = DEFAULT_FOLDER, global = true)]
    folder: PathBuf,
    /// The first node's Kafka port; the other nodes use the ports after it. 0 picks free ports.
    #[arg(long, default_value_t = 9092)]
    port: u16,
    /// The port of the web console, which can also kill and start nodes; 0 picks any free port [default: the first free
    /// port from 7070].
    #[arg(long, value_name = "PORT")]
    console_port: Option<u16>,
    /// How many data directories each node has [default: as many as before, otherwise 1].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=i64::from(DISKS_MAX)))]
    disks: Option<u16>,
    /// Use DIR/bucket as the bucket for tiered storage and backups, also in later runs.
    #[arg(long)]
    bucket: bool,
    /// Additional settings for every node, KEY=VALUE. A node also reads such lines from DIR/node-N/settings.
    #[arg(long = "set", value_name = "KEY=VALUE")]
    settings: Vec<String>,
}

#[derive(clap::Subcommand)]
enum Command {
    /// Show the state and addresses of each node.
    Status,
    /// Start one more node. `klamm cluster balance` then moves replicas to it.
    Add(add::Args),
    #[command(flatten)]
    Act(Action),
}

#[derive(clap::Subcommand)]
enum Action {
    /// Kill a node immediately (SIGKILL).
    Kill {
        /// The node's id.
        node: i32,
    },
    /// Stop a node cleanly (SIGTERM).
    Stop {
        /// The node's id.
        node: i32,
    },
    /// Pause a node (SIGSTOP).
    Pause {
        /// The node's id.
        node: i32,
    },
    /// Resume a paused node (SIGCONT).
    Resume {
        /// The node's id.
        node: i32,
    },
    /// Restart a killed or stopped node.
    Start {
        /// The node's id.
        node: i32,
    },
    /// Isolate a node from clients and other nodes. The process keeps running, but its connections stall.
    Cut {
        /// The node's id.
        node: i32,
    },
    /// Reconnect an isolated node.
    Reconnect {
        /// The node's id.
        node: i32,
    },
    /// Simulate a full disk on a node, without using any disk space.
    Fill {
        /// The node's id.
        node: i32,
    },
    /// Stop simulating a full disk on a node.
    Free {
        /// The node's id.
        node: i32,
    },
}

impl Action {
    /// The action of this name, as on the command line.
    fn named(name: &str, node: i32) -> Option<Action> {
        Some(match name {
            "kill" => Action::Kill { node },
            "stop" => Action::Stop { node },
            "pause" => Action::Pause { node },
            "resume" => Action::Resume { node },
            "start" => Action::Start { node },
            "cut" => Action::Cut { node },
            "reconnect" => Action::Reconnect { node },
            "fill" => Action::Fill { node },
            "free" => Action::Free { node },
            _ => return None,
        })
    }

    /// The node, what is done to it, and its state afterwards.
    fn words(&self) -> (i32, &'static str, &'static str) {
        match *self {
            Action::Kill { node } => (node, "kill", "killed"),
            Action::Stop { node } => (node, "stop", "stopped"),
            Action::Pause { node } => (node, "pause", "paused"),
            Action::Resume { node } => (node, "resume", "running"),
            Action::Start { node } => (node, "start", "running"),
            Action::Cut { node } => (node, "cut off", "cut"),
            Action::Reconnect { node } => (node, "reconnect", "running"),
            Action::Fill { node } => (node, "fill the disk of", "full"),
            Action::Free { node } => (node, "free the disk of", "running"),
        }
    }

    /// What it does, such as `kill node 2`.
    fn told(&self) -> String {
        let (node, verb, _) = self.words();
        format!("{verb} node {node}")
    }
}

pub fn run(common: &Common, args: Args) -> Result<ExitCode, Failure> {
    let folder = Folder::new(&args.folder);
    let Some(command) = args.command else {
        let existing = folder
            .read()?
            .and_then(|cluster| u16::try_from(cluster.nodes.len()).ok());
        let previous = Storage::read(&folder)?;
        let wanted = run::Wanted {
            storage: Storage {
                disks: args.disks.unwrap_or(previous.disks),
                has_bucket: args.bucket || previous.has_bucket,
            },
            nodes: args.nodes.or(existing).unwrap_or(3),
            port: args.port,
            settings: &args.settings,
            console_port: args.console_port,
        };
        return run::run(&folder, &wanted);
    };
    let action = match command {
        Command::Status => return status(common, &folder),
        Command::Add(args) => return add::run(common, &folder, &args),
        Command::Act(action) => action,
    };
    act(&folder, &action)?;
    let (node, _, state) = action.words();
    output::print(
        common.output,
        &json!({"node": node, "state": state}),
        |_| match action {
            Action::Resume { .. } | Action::Start { .. } => format!("node {node} is running again"),
            Action::Cut { .. } => format!("cut off node {node}"),
            Action::Reconnect { .. } => format!("reconnected node {node}"),
            Action::Fill { .. } => format!("simulating a full disk on node {node}"),
            Action::Free { .. } => format!("stopped simulating a full disk on node {node}"),
            _ => format!("{state} node {node}"),
        },
    )?;
    Ok(ExitCode::SUCCESS)
}

fn status(common: &Common, folder: &Folder) -> Result<ExitCode, Failure> {
    let cluster = must_be_running(folder)?;
    let mut nodes = Vec::new();
    for node in &cluster.nodes {
        let answer = ask(folder, Kind::Status, node.id)?;
        let state = serde_json::from_str::<String>(&answer).ok();
        let state =
            state.with_context(|| format!("`klamm dev` did not report the state of node {}: {answer}", node.id))?;
        nodes.push(json!({"node": node.id, "state": state, "kafka": node.kafka, "http": node.http}));
    }
    let table = Table::of(
        &nodes,
        &["NODE", "STATE", "KAFKA", "HTTP"],
        &["node", "state", "kafka", "http"],
    );
    let value = json!({"bootstrap": cluster.bootstrap, "nodes": nodes});
    output::print(common.output, &value, |_| {
        format!("bootstrap {}\n{table}", cluster.bootstrap)
    })?;
    Ok(ExitCode::SUCCESS)
}

fn must_be_running(folder: &Folder) -> Result<Cluster, Failure> {
    let cluster = running(folder).with_context(|| not_running(folder));
    cluster.map_err(|error| Failure::new(Failure::UNREACHABLE, error))
}

fn not_running(folder: &Folder) -> String {
    format!(
        "`klamm dev` is not running in {}: start it with `klamm dev --in {0}`",
        folder.path().display()
    )
}

/// A request to the program that runs the nodes. The answer goes back over the channel.
pub struct Wish {
    pub node: i32,
    pub kind: Kind,
    /// Only [`Kind::Status`] is answered with a state.
    pub answer: oneshot::Sender<Result<Option<node::Standing>, String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// Report the node's state.
    Status,
    /// Create the node; answered once it is ready.
    Add(Roles),
    /// Start the node; answered once it has started.
    Start,
    /// The node was signalled to stop; answered once it has ended.
    End,
    /// The node, which has the first fault, is to have the second; answered once it has.
    Simulate(Fault, Fault),
}

impl Kind {
    const CUT: Kind = Kind::Simulate(Fault::None, Fault::Cut);
    const RECONNECT: Kind = Kind::Simulate(Fault::Cut, Fault::None);
    const FILL: Kind = Kind::Simulate(Fault::None, Fault::Full);
    const FREE: Kind = Kind::Simulate(Fault::Full, Fault::None);
    const ALL: [Kind; 9] = [
        Kind::Add(Roles::Broker),
        Kind::Add(Roles::Both),
        Kind::Status,
        Kind::Start,
        Kind::End,
        Kind::CUT,
        Kind::RECONNECT,
        Kind::FILL,
        Kind::FREE,
    ];

    fn name(self) -> &'static str {
        match self {
            Kind::Status => "status",
            Kind::Add(Roles::Broker) => "join",
            Kind::Add(Roles::Both) => "join-as-controller",
            Kind::Start => "start",
            Kind::End => "end",
            Kind::Simulate(_, Fault::Cut) => "cut",
            Kind::Simulate(_, Fault::Full) => "fill",
            Kind::Simulate(Fault::Cut, _) => "reconnect",
            Kind::Simulate(..) => "free",
        }
    }
}

/// How long a node may take to start or to stop.
const ANSWER_MAX: Duration = Duration::from_secs(60);

/// Performs one action on the cluster of a folder.
fn act(folder: &Folder, action: &Action) -> anyhow::Result<()> {
    let simulate = |kind, node| match ask(folder, kind, node)?.trim() {
        "ok" => Ok(()),
        "" => bail!("cannot {}: `klamm dev` is no longer running", action.told()),
        reason => bail!("cannot {}: {reason}", action.told()),
    };
    match *action {
        Action::Cut { node } => simulate(Kind::CUT, node),
        Action::Reconnect { node } => simulate(Kind::RECONNECT, node),
        Action::Fill { node } => simulate(Kind::FILL, node),
        Action::Free { node } => simulate(Kind::FREE, node),
        Action::Pause { node } => signal(folder, node, Signal::STOP),
        Action::Resume { node } => signal(folder, node, Signal::CONT),
        Action::Start { node } => match ask(folder, Kind::Start, node)?.trim() {
            "ok" => Ok(()),
            "" => bail!("cannot start node {node}: `klamm dev` is no longer running"),
            reason => bail!("cannot start node {node}: {reason}"),
        },
        Action::Kill { node } => {
            signal(folder, node, Signal::KILL)?;
            wait_for_end(folder, node)
        }
        Action::Stop { node } => {
            // A paused node cannot handle SIGTERM until it continues.
            signal(folder, node, Signal::CONT)?;
            signal(folder, node, Signal::TERM)?;
            wait_for_end(folder, node)
        }
    }
}

fn signal(folder: &Folder, node: i32, signal: Signal) -> anyhow::Result<()> {
    ensure_ours(folder, node)?;
    kill_process(folder.pid(node)?, signal).with_context(|| format!("node {node} is not running"))
}

/// Fails unless the process is a node of this folder: the process id may have been reused by another program.
fn ensure_ours(folder: &Folder, node: i32) -> anyhow::Result<()> {
    let pid = folder.pid(node)?;
    let command = std::fs::read(format!("/proc/{}/cmdline", pid.as_raw_nonzero())).unwrap_or_default();
    let command = String::from_utf8_lossy(&command).into_owned();
    ensure!(!command.is_empty(), "node {node} is not running");
    let data = std::fs::canonicalize(folder.data(node)).unwrap_or_default();
    ensure!(
        command.contains(&*data.to_string_lossy()),
        "process {} is no longer node {node} of {}",
        pid.as_raw_nonzero(),
        folder.path().display()
    );
    Ok(())
}

/// Returns once the node's process is gone, so that the node can be started again.
fn wait_for_end(folder: &Folder, node: i32) -> anyhow::Result<()> {
    match ask(folder, Kind::End, node)?.trim() {
        // No answer: `klamm dev` has ended, and its nodes with it.
        "ok" | "" => Ok(()),
        reason => bail!("node {node} was signalled, but waiting for it to exit failed: {reason}"),
    }
}

fn ask(folder: &Folder, kind: Kind, node: i32) -> anyhow::Result<String> {
    let stream = UnixStream::connect(folder.control()).with_context(|| not_running(folder))?;
    stream.set_read_timeout(Some(ANSWER_MAX))?;
    (&stream)
        .write_all(format!("{} {node}\n", kind.name()).as_bytes())
        .context("contacting `klamm dev`")?;
    let mut answer = String::new();
    let read = BufReader::new(&stream).read_line(&mut answer);
    read.with_context(|| format!("node {node} took longer than {ANSWER_MAX:?} to {}", kind.name()))?;
    Ok(answer)
}

/// The cluster of this folder if `klamm dev` runs it.
pub fn running(folder: &Folder) -> Option<Cluster> {
    let cluster = folder.read().ok().flatten()?;
    UnixStream::connect(folder.control()).ok()?;
    Some(cluster)
}

/// Listens on the folder's socket and passes requests on. The threads end with the process.
pub fn listen(folder: &Folder, wishes: mpsc::Sender<Wish>) -> anyhow::Result<()> {
    let path = folder.control();
    if path.exists() {
        ensure!(
            UnixStream::connect(&path).is_err(),
            "another `klamm dev` is running in {}: stop it first, or choose another directory with --in",
            folder.path().display()
        );
        std::fs::remove_file(&path).context("removing the socket of an earlier run")?;
    }
    let listener = UnixListener::bind(&path).with_context(|| format!("listening on {}", path.display()))?;
    std::thread::spawn(move || {
        for stream in listener.incoming().flatten() {
            let wishes = wishes.clone();
            // One thread per request, so that waiting for a node's end does not block other requests.
            std::thread::spawn(move || {
                let answer = serve(&stream, &wishes).unwrap_or_else(|error| error.to_string());
                let _ = (&stream).write_all(format!("{answer}\n").as_bytes());
            });
        }
    });
    Ok(())
}

fn serve(stream: &UnixStream, wishes: &mpsc::Sender<Wish>) -> anyhow::Result<String> {
    stream.set_read_timeout(Some(Duration::from_secs(5)))?;
    let mut line = String::new();
    BufReader::new(stream).read_line(&mut line)?;
    let wish = line.trim().split_once(' ').and_then(|(kind, node)| {
        let kind = Kind::ALL.into_iter().find(|known| known.name() == kind)?;
        Some((kind, node.parse().ok()?))
    });
    let (kind, node) = wish.context("expected a request such as `start N`")?;
    let (answer, answered) = oneshot::channel();
    wishes
        .blocking_send(Wish { node, kind, answer })
        .context("the cluster is stopping")?;
    match answered.blocking_recv().context("the cluster is stopping")? {
        Ok(None) => Ok("ok".to_owned()),
        Ok(Some(state)) => Ok(json!(state).to_string()),
        Err(reason) => Ok(reason),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cluster_runs_while_somebody_listens_in_its_folder() {
        let dir = tempfile::tempdir().unwrap();
        let folder = Folder::new(dir.path());
        assert_eq!(running(&folder), None);
        let cluster = Cluster {
            bootstrap: "127.0.0.1:1".to_owned(),
            nodes: Vec::new(),
        };
        folder.write(&cluster).unwrap();
        let listener = UnixListener::bind(folder.control()).unwrap();
        assert_eq!(running(&folder), Some(cluster));
        drop(listener);
        assert_eq!(running(&folder), None, "the socket of an earlier run");
    }
}
