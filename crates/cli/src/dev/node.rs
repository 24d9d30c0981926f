//! Runs one node of a development cluster as a child process: its settings, log and process id.

use std::io::{PipeWriter, Write};
use std::path::Path;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use rustix::process::{Pid, Signal, kill_process};
use serde::Serialize;
use tokio::io::{AsyncBufReadExt, AsyncRead, BufReader};
use tokio::process::Command;
use tokio::sync::watch;
use tokio::time::timeout;

use super::fault::Fault;
use super::layout::{self, Cluster, Folder, Node, Roles};
use super::storage::Storage;

/// How long a node may take to confirm a fault.
const CONFIRMATION_MAX: Duration = Duration::from_secs(5);

/// Whether the node's log is also shown on standard error, besides being written to its file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Echo {
    Shown,
    Silent,
}

/// What a node's process does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
pub enum Standing {
    Running,
    /// It runs, but is cut off from the network.
    Cut,
    /// It runs, but finds its disk full.
    Full,
    Paused,
    Killed,
    Stopped,
}

/// A node's process. It ends when this process ends, whatever the reason.
#[derive(Clone)]
pub struct Process {
    pub id: u32,
    /// The exit status and the final error message, once the process has ended.
    ended: watch::Receiver<Option<String>>,
    /// Its standard input.
    orders: Arc<PipeWriter>,
    /// The fault that it has confirmed last.
    fault: watch::Receiver<Fault>,
}

impl Process {
    pub fn ended(&self) -> Option<String> {
        self.ended.borrow().clone()
    }

    /// Also says what others have done to it by signals.
    pub fn standing(&self) -> Standing {
        match self.ended() {
            Some(how) if how.starts_with("signal: 9") => Standing::Killed,
            Some(_) => Standing::Stopped,
            None => match std::fs::read_to_string(format!("/proc/{}/stat", self.id)) {
                Ok(stat) if is_paused(&stat) => Standing::Paused,
                _ => match *self.fault.borrow() {
                    Fault::None => Standing::Running,
                    Fault::Cut => Standing::Cut,
                    Fault::Full => Standing::Full,
                },
            },
        }
    }

    /// Has the node simulate another fault, if it has the expected one now. Returns when it has confirmed that.
    pub async fn simulate(&self, expected: Fault, wanted: Fault) -> anyhow::Result<()> {
        match self.standing() {
            Standing::Killed | Standing::Stopped => bail!("it is not running"),
            Standing::Paused => bail!("it is paused"),
            Standing::Running | Standing::Cut | Standing::Full => {}
        }
        let mut confirmed = self.fault.clone();
        let present = *confirmed.borrow();
        ensure!(present == expected, "it {}", present.told());
        self.order(wanted);
        let confirmed = timeout(CONFIRMATION_MAX, confirmed.wait_for(|fault| *fault == wanted)).await;
        let confirmed = confirmed.with_context(|| format!("it did not respond within {CONFIRMATION_MAX:?}"))?;
        confirmed.map(drop).context("it has exited")
    }

    /// Ends what keeps the node from stopping in order: a pause, a cut, or a full disk.
    pub fn mend(&self) {
        self.signal(Signal::CONT);
        if *self.fault.borrow() != Fault::None {
            self.order(Fault::None);
        }
    }

    fn order(&self, fault: Fault) {
        // An error means that the node has ended.
        let _ = (&*self.orders).write_all(format!("{}\n", fault.name()).as_bytes());
    }

    /// Resolves when the process is gone, so that its ports and its data directory are free.
    pub fn end(&self) -> impl Future<Output = ()> + use<> {
        let mut ended = self.ended.clone();
        async move {
            // An error means that this program is ending, and the node with it.
            let _ = ended.wait_for(Option::is_some).await;
        }
    }

    /// Does nothing if the process has ended: its id may have been reused by another program.
    pub fn signal(&self, signal: Signal) {
        let running = self.ended.borrow().is_none();
        if let Some(pid) = Pid::from_raw(self.id.cast_signed()).filter(|_| running) {
            let _ = kill_process(pid, signal);
        }
    }
}

/// Whether a process is stopped by a signal, from its line in `/proc`: the state follows the name, which is in parentheses.
fn is_paused(stat: &str) -> bool {
    let after_name = stat.rsplit_once(')').map_or("", |(_, rest)| rest);
    after_name.split_whitespace().next() == Some("T")
}

/// Starts a node.
pub fn spawn(
    folder: &Folder,
    cluster: &Cluster,
    node: &Node,
    settings: &[String],
    echo: Echo,
) -> anyhow::Result<Process> {
    let data = folder.data(node.id);
    std::fs::create_dir_all(&data).with_context(|| format!("creating {}", data.display()))?;
    let data = std::fs::canonicalize(&data)?;
    let program = std::env::current_exe().context("finding the path of this program")?;
    let mut command = Command::new(program);
    command.args(["server", "--end-with-parent", "--dev-faults"]);
    let mut all = own_settings(&data, cluster, node)?;
    all.extend(Storage::read(folder)?.settings(folder, node.id)?);
    all.extend_from_slice(settings);
    all.extend(folder.settings(node.id)?);
    for setting in all {
        command.arg("--set").arg(setting);
    }
    let (input, orders) = std::io::pipe().context("creating a pipe to the node")?;
    command
        .stdin(input)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .kill_on_drop(true);
    // A process group of its own, so that Ctrl-C reaches only `klamm dev`, which then stops the nodes in order.
    command.process_group(0);
    let mut child = command.spawn().with_context(|| format!("starting node {}", node.id))?;
    let id = child.id().context("the node exited immediately")?;
    std::fs::write(folder.pid_file(node.id), format!("{id}\n")).context("writing the process id")?;
    let log = std::fs::OpenOptions::new()
        .create(true)
        .append(true)
        .open(folder.log(node.id));
    let log = log.with_context(|| format!("opening {}", folder.log(node.id).display()))?;
    let stderr = child.stderr.take().context("the node has no standard error")?;
    let last_words = tokio::spawn(copy_log(stderr, log, node.id, echo));
    let stdout = child.stdout.take().context("the node has no standard output")?;
    let (confirm, fault) = watch::channel(Fault::None);
    tokio::spawn(read_confirmations(stdout, confirm));
    let (end, ended) = watch::channel(None);
    tokio::spawn(async move {
        let status = child.wait().await;
        let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
        let words = last_words.await.ok().flatten();
        end.send_replace(Some(match words {
            Some(words) => format!("{status}: {words}"),
            None => status,
        }));
    });
    Ok(Process {
        id,
        ended,
        orders: Arc::new(orders),
        fault,
    })
}

async fn read_confirmations(stream: impl AsyncRead + Unpin, confirm: watch::Sender<Fault>) {
    let mut lines = BufReader::new(stream).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        if let Some(fault) = Fault::named(&line) {
            confirm.send_replace(fault);
        }
    }
}

fn own_settings(data: &Path, cluster: &Cluster, node: &Node) -> anyhow::Result<Vec<String>> {
    let voters = cluster.nodes.iter().filter(|node| node.roles == Roles::Both);
    let voters = voters.map(|node| format!("{}@{}", node.id, node.grpc));
    // Clients get the addresses of the listener they connected to, so IPv4 and IPv6 have a listener each.
    let names = ["HOST", "HOST6"];
    let listeners = node.kafka_addresses(layout::has_ipv6())?;
    let listeners = names.iter().zip(&listeners);
    let listeners = listeners.map(|(name, address)| format!("{name}://{address}"));
    let mut settings = vec![
        format!("node_id={}", node.id),
        format!("data_dir={}", data.display()),
        format!("controllers={}", voters.collect::<Vec<_>>().join(",")),
        format!("listeners={}", listeners.collect::<Vec<_>>().join(",")),
        format!("grpc_bind={}", node.grpc),
        format!("http_bind={}", node.http),
    ];
    if node.roles == Roles::Broker {
        settings.push("roles=broker".to_owned());
    }
    Ok(settings)
}

/// Copies each line to the node's log file and, if shown, to standard error with the node's name before it. Returns the
/// line in which the program reports why it failed, if there is one.
async fn copy_log(stream: impl AsyncRead + Unpin, mut file: std::fs::File, id: i32, echo: Echo) -> Option<String> {
    let mut lines = BufReader::new(stream).lines();
    let mut last_words = None;
    while let Ok(Some(line)) = lines.next_line().await {
        // A write error must not stop the copying: the node would block on a full pipe.
        let _ = writeln!(file, "{line}");
        if echo == Echo::Shown {
            eprintln!("node-{id} | {line}");
        }
        if let Some(words) = line.strip_prefix("klamm: ") {
            last_words = Some(words.to_owned());
        }
    }
    last_words
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_paused_process_is_told_from_a_running_one() {
        for (stat, expected) in [
            ("12 (klamm) T 1 12 12 0", true),
            ("12 (klamm) S 1 12 12 0", false),
            ("12 (a) T (b) R 1 12", false),
            ("", false),
        ] {
            assert_eq!(is_paused(stat), expected, "{stat}");
        }
    }
}
