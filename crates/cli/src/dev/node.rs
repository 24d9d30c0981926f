//! One node of a development cluster as a child process: its log, its orders and its end.

use std::fs::File;
use std::io::Write;
use std::process::Stdio;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use anyhow::Context;
use klamm_control::{EventKind, State};
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::{mpsc, watch};

use super::events::Events;
use super::faults::Faults;
use super::layout::Folder;
use super::orders::{Order, Report, Simulated, Watch, line};

/// What the processes of a cluster share.
#[derive(Default)]
pub struct Shared {
    pub events: Events,
    pub faults: Faults,
    /// Whether the nodes' logs are also shown on standard error.
    pub echoes: bool,
}

/// A node's process. It ends when this process ends, whatever the reason.
#[derive(Clone)]
pub struct Process {
    pub id: u32,
    /// The exit status and the final error message, once the process has ended.
    ended: watch::Receiver<Option<String>>,
    is_ending: Arc<AtomicBool>,
    /// Each order belongs to a waiting request or operation, which limits their number.
    orders: mpsc::UnboundedSender<Order>,
    confirmed: watch::Receiver<Confirmed>,
}

/// The last orders that a node has confirmed.
#[derive(Clone, Copy)]
struct Confirmed {
    simulated: Simulated,
    watch_version: u64,
}

impl Process {
    /// Runs `command` as a node. The node ends with the calling thread.
    pub fn spawn(mut command: Command, node: i32, folder: &Folder, shared: &Arc<Shared>) -> anyhow::Result<Process> {
        let log = File::options().create(true).append(true).open(folder.log(node));
        let log = log.with_context(|| format!("opening {}", folder.log(node).display()))?;
        command
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped());
        // A process group of its own, so that Ctrl-C reaches only `klamm dev`, which then stops the nodes in order.
        command.process_group(0).kill_on_drop(true);
        let mut child = command.spawn().with_context(|| format!("starting node {node}"))?;
        let id = child.id().context("the node exited immediately")?;
        std::fs::write(folder.pid_file(node), format!("{id}\n")).context("writing the process id")?;
        let streams = child.stdin.take().zip(child.stdout.take()).zip(child.stderr.take());
        let ((stdin, stdout), stderr) = streams.context("the node has no standard streams")?;
        let (orders, queued) = mpsc::unbounded_channel();
        let (confirm, confirmed) = watch::channel(Confirmed {
            simulated: Simulated::Nothing,
            watch_version: 0,
        });
        tokio::spawn(write_orders(stdin, queued, shared.faults.watch()));
        tokio::spawn(read_reports(stdout, confirm, orders.clone(), shared.clone()));
        let last_words = tokio::spawn(copy_log(stderr, log, node, shared.clone()));
        let ((end, ended), shared) = (watch::channel(None), shared.clone());
        tokio::spawn(async move {
            let status = child.wait().await;
            let status = status.map_or_else(|error| error.to_string(), |status| status.to_string());
            let how = match last_words.await.ok().flatten() {
                Some(words) => format!("{status}: {words}"),
                None => status,
            };
            shared
                .events
                .note(EventKind::Node, &format!("node {node} exited with {how}"));
            end.send_replace(Some(how));
        });
        Ok(Process {
            id,
            ended,
            is_ending: Arc::default(),
            orders,
            confirmed,
        })
    }

    pub fn ended(&self) -> Option<String> {
        self.ended.borrow().clone()
    }

    /// Whether the node was told to end.
    pub fn is_ending(&self) -> bool {
        self.is_ending.load(Ordering::Relaxed)
    }

    /// Includes the effects of other programs' signals.
    pub fn state(&self) -> State {
        match (self.ended(), self.simulated()) {
            (Some(how), _) if how.starts_with("signal: 9") => State::Killed,
            (Some(_), _) => State::Stopped,
            _ if klamm_os::process::status(self.id).is_some_and(|status| status.is_paused) => State::Paused,
            (_, Simulated::Nothing | Simulated::Slow { .. }) => State::Running,
            (_, Simulated::Cut) => State::Cut,
            (_, Simulated::Full) => State::Full,
        }
    }

    pub fn simulated(&self) -> Simulated {
        self.confirmed.borrow().simulated
    }

    /// The delay of a slow node's syncs.
    pub fn sync_delay_ms(&self) -> Option<u64> {
        self.simulated().sync_delay_ms().filter(|_| self.ended().is_none())
    }

    /// Returns when the node has confirmed the fault, or has ended.
    pub async fn simulate(&self, wanted: Simulated) {
        self.order(Order::Simulate(wanted));
        let _ = self.confirmed.clone().wait_for(|now| now.simulated == wanted).await;
    }

    /// Whether the node knows this version of the watched requests, or serves no request for now.
    pub fn watches(&self, version: u64) -> bool {
        let known = self.confirmed.borrow().watch_version;
        known >= version || matches!(self.state(), State::Paused | State::Killed | State::Stopped)
    }

    pub fn kill(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
        self.signal(Signal::KILL);
    }

    /// Also ends a pause or a simulated fault, which would keep the node from stopping in order.
    pub fn terminate(&self) {
        self.is_ending.store(true, Ordering::Relaxed);
        self.signal(Signal::CONT);
        if self.simulated() != Simulated::Nothing {
            self.order(Order::Simulate(Simulated::Nothing));
        }
        self.signal(Signal::TERM);
    }

    fn order(&self, order: Order) {
        // An error means that the node has ended.
        let _ = self.orders.send(order);
    }

    /// Resolves when the process is gone, so that its ports and its data directory are free.
    pub async fn end(&self) {
        // An error means that this program is ending, and the node with it.
        let _ = self.ended.clone().wait_for(Option::is_some).await;
    }

    /// Does nothing if the process has ended: its id may have been reused by another program.
    pub fn signal(&self, signal: Signal) {
        let running = self.ended.borrow().is_none();
        if let Some(pid) = Pid::from_raw(self.id.cast_signed()).filter(|_| running) {
            let _ = kill_process(pid, signal);
        }
    }
}

async fn write_orders(
    mut stdin: ChildStdin,
    mut queued: mpsc::UnboundedReceiver<Order>,
    mut watch: watch::Receiver<Watch>,
) {
    watch.mark_changed();
    loop {
        let order = tokio::select! {
            Ok(()) = watch.changed() => Some(Order::Watch(watch.borrow_and_update().clone())),
            order = queued.recv() => order,
        };
        let Some(order) = order else { return };
        if stdin.write_all(line(&order).as_bytes()).await.is_err() {
            return;
        }
    }
}

async fn read_reports(
    stdout: ChildStdout,
    confirm: watch::Sender<Confirmed>,
    orders: mpsc::UnboundedSender<Order>,
    shared: Arc<Shared>,
) {
    let mut lines = BufReader::new(stdout).lines();
    while let Ok(Some(line)) = lines.next_line().await {
        match serde_json::from_str(&line) {
            Ok(Report::Simulating(simulated)) => confirm.send_modify(|now| now.simulated = simulated),
            Ok(Report::Watching { version }) => confirm.send_modify(|now| now.watch_version = version),
            Ok(Report::Question {
                question,
                stage,
                subject,
            }) => {
                shared.faults.trace(stage, &subject);
                // The event is noted under the lock, so a caller that sees the fault as fired also finds the event.
                let hit = shared.faults.with(|rules| {
                    let hit = rules.hit(stage, &subject)?;
                    shared.events.note(EventKind::Fault, &hit.text);
                    Some(hit)
                });
                let (effect, delay) = hit.map(|hit| (hit.effect, hit.delay)).unwrap_or_default();
                let (orders, shared) = (orders.clone(), shared.clone());
                tokio::spawn(async move {
                    if let Some((time, fault)) = delay {
                        let _ = tokio::time::timeout(time, shared.faults.removal(fault)).await;
                    }
                    let _ = orders.send(Order::Answer { question, effect });
                });
            }
            // A node that has Kafka's settings also announces its start here.
            Err(_) => {}
        }
    }
}

/// Copies each line to the node's log file and to the events. Returns the line in which the program reports why it
/// failed, if there is one.
async fn copy_log(stderr: ChildStderr, mut file: File, node: i32, shared: Arc<Shared>) -> Option<String> {
    let mut lines = BufReader::new(stderr).lines();
    let mut last_words = None;
    while let Ok(Some(line)) = lines.next_line().await {
        // A write error must not stop the copying: the events would miss the later lines.
        let _ = writeln!(file, "{line}");
        if shared.echoes {
            crate::output::note(format_args!("node-{node} | {line}"));
        }
        shared.events.log(node, &line);
        if let Some(words) = line.strip_prefix("klamm: ") {
            last_words = Some(words.to_owned());
        }
    }
    last_words
}
