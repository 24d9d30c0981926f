//! Runs a development cluster: starts its nodes, waits until all are ready, handles requests, and stops the nodes.

use std::collections::BTreeMap;
use std::process::ExitCode;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use klamm_client::admin::{AlterConfig, ConfigResource};
use klamm_client::{Client, ClientConfig};
use klamm_node::REMOVED_REASON;
use rustix::process::Signal;
use serde::Deserialize;
use tokio::runtime::{Builder, Handle};
use tokio::sync::{mpsc, watch};
use tokio::time::{Instant, timeout, timeout_at};

use super::layout::{self, Cluster, Folder, Node, Roles};
use super::node::{self, Echo, Process, Standing};
use super::storage::Storage;
use super::{Kind, Wish, listen, panel};
use crate::failure::Failure;
use crate::runtime::{block_on_this_thread, stop_signals};
use klamm_http_client as http;

/// How long all nodes together may take to become ready.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node may take to stop cleanly before it is killed.
const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a request to start a node waits for it. A node with a long recovery continues to start after that.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time that a killed process takes to disappear.
const END_TIMEOUT: Duration = Duration::from_millis(500);
/// How often a node is asked whether it is ready.
const READY_INTERVAL: Duration = Duration::from_millis(20);
const ANSWER_TIMEOUT: Duration = Duration::from_millis(500);
/// The answer of nodes that ask for a login (http_login).
const UNAUTHORIZED: u16 = 401;

const REBALANCE_DELAY: &str = "group.initial.rebalance.delay.ms";

/// The running nodes of one cluster.
pub struct DevCluster {
    pub folder: Folder,
    pub cluster: Cluster,
    settings: Vec<String>,
    http: http::Client,
    echo: Echo,
    slots: Vec<Slot>,
    /// The processes in the slots, for those who only look.
    processes: watch::Sender<BTreeMap<i32, (Node, Process)>>,
}

/// One node's process.
#[derive(Default)]
struct Slot {
    process: Option<Process>,
    /// The process was signalled to end.
    ending: bool,
}

/// The node's answer to `/status`, which shows that it is really this node that answers.
#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Identity {
    directory_id: String,
    process_id: u32,
}

/// Starts all nodes of a cluster, without waiting for them.
pub fn start(folder: &Folder, nodes: u16, port: u16, settings: &[String], echo: Echo) -> anyhow::Result<DevCluster> {
    let cluster = layout::addresses(folder, nodes, port)?;
    // If one node cannot start, none is started.
    cluster.nodes.iter().try_for_each(Node::ensure_free)?;
    folder.write(&cluster)?;
    let mut settings = settings.to_vec();
    if !settings.iter().any(|setting| setting.starts_with("log_level")) {
        settings.push("log_level=info".to_owned());
    }
    let slots = cluster.nodes.iter().map(|_| Slot::default()).collect();
    let processes = watch::Sender::default();
    let mut dev = DevCluster {
        folder: folder.clone(),
        cluster,
        settings,
        http: http::Client::without_checks()?,
        echo,
        slots,
        processes,
    };
    for index in 0..dev.slots.len() {
        dev.start_node(index)?;
    }
    Ok(dev)
}

impl DevCluster {
    fn start_node(&mut self, index: usize) -> anyhow::Result<()> {
        let node = &self.cluster.nodes[index];
        let process = node::spawn(&self.folder, &self.cluster, node, &self.settings, self.echo)?;
        self.processes.send_modify(|processes| {
            processes.insert(node.id, (node.clone(), process.clone()));
        });
        self.slots[index] = Slot {
            process: Some(process),
            ending: false,
        };
        Ok(())
    }

    /// Handles a request from another terminal.
    async fn perform(&mut self, wish: Wish) {
        let index = self.cluster.nodes.iter().position(|node| node.id == wish.node);
        let Some(index) = index else {
            let done = match wish.kind {
                Kind::Add(roles) => self.add(roles).await.map_err(|error| format!("{error:#}")),
                _ => Err(format!("there is no node {}", wish.node)),
            };
            let _ = wish.answer.send(done.map(|()| None));
            return;
        };
        match wish.kind {
            Kind::Status => {
                let state = self.slots[index]
                    .process
                    .as_ref()
                    .map_or(Standing::Stopped, Process::standing);
                let _ = wish.answer.send(Ok(Some(state)));
            }
            Kind::Add(_) => {
                let _ = wish
                    .answer
                    .send(Err("another command has just added that node".to_owned()));
            }
            Kind::Start => {
                let started = self.restart(index).await;
                let _ = wish
                    .answer
                    .send(started.map(|()| None).map_err(|error| format!("{error:#}")));
            }
            Kind::Simulate(before, after) => {
                let done = match &self.slots[index].process {
                    Some(process) => process.simulate(before, after).await,
                    None => Err(anyhow::anyhow!("it is not running")),
                };
                let _ = wish.answer.send(done.map(|()| None).map_err(|error| error.to_string()));
            }
            Kind::End => {
                let slot = &mut self.slots[index];
                slot.ending = true;
                slot.process.iter().for_each(Process::mend);
                let end = slot.process.as_ref().map(Process::end);
                // In a task of its own, so that other requests are handled meanwhile.
                tokio::spawn(async move {
                    if let Some(end) = end {
                        end.await;
                    }
                    let _ = wish.answer.send(Ok(None));
                });
            }
        }
    }

    /// Starts one more node, and returns when it is ready.
    async fn add(&mut self, roles: Roles) -> anyhow::Result<()> {
        let (cluster, index) = (self.cluster.with_node(roles)?, self.slots.len());
        self.folder.write(&cluster)?;
        self.cluster = cluster;
        self.slots.push(Slot::default());
        self.start_node(index)?;
        self.node_ready(index, Instant::now() + READY_TIMEOUT).await
    }

    /// Starts a node that has ended or is about to end. Returns when it has started.
    async fn restart(&mut self, index: usize) -> anyhow::Result<()> {
        let slot = &self.slots[index];
        if let Some(process) = &slot.process {
            let patience = if slot.ending { STOP_TIMEOUT } else { END_TIMEOUT };
            ensure!(timeout(patience, process.end()).await.is_ok(), "it is already running");
        }
        self.cluster.nodes[index].ensure_free()?;
        self.start_node(index)?;
        let deadline = Instant::now() + START_TIMEOUT;
        while self.ask(index, "/healthz").await.is_err() && Instant::now() < deadline {
            self.ensure_runs(index)?;
            tokio::time::sleep(READY_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until every node reports that it leads or follows all its partitions.
    pub async fn ready(&mut self) -> anyhow::Result<()> {
        let deadline = Instant::now() + READY_TIMEOUT;
        for index in 0..self.slots.len() {
            self.node_ready(index, deadline).await?;
        }
        Ok(())
    }

    async fn node_ready(&self, index: usize, deadline: Instant) -> anyhow::Result<()> {
        while let Err(reason) = self.ask(index, "/readyz").await {
            let refused = reason.downcast_ref::<http::Refused>();
            if refused.is_some_and(|refused| refused.reason.contains(REMOVED_REASON))
                && let Some(process) = &self.slots[index].process
            {
                // The node would never become ready, and clients should not wait for it.
                process.signal(Signal::TERM);
                return timeout(STOP_TIMEOUT, process.end())
                    .await
                    .context("stopping a removed node");
            }
            self.ensure_runs(index)?;
            let late = Instant::now() >= deadline;
            let node = self.cluster.nodes[index].id;
            ensure!(!late, "node {node} was not ready after {READY_TIMEOUT:?}: {reason:#}");
            tokio::time::sleep(READY_INTERVAL).await;
        }
        Ok(())
    }

    fn ensure_runs(&self, index: usize) -> anyhow::Result<()> {
        let node = self.cluster.nodes[index].id;
        match self.slots[index].process.as_ref().and_then(Process::ended) {
            Some(how) => bail!("node {node} exited with {how}; see {}", self.folder.log(node).display()),
            None => Ok(()),
        }
    }

    /// Checks that a node of this cluster has started, and answers at its port. One that asks for a login can't be told from
    /// another program there.
    async fn identify(&self, index: usize, address: &str) -> anyhow::Result<()> {
        let asks_for_login = |error: &anyhow::Error| {
            let refused = error.downcast_ref::<http::Refused>();
            refused.is_some_and(|refused| refused.status == UNAUTHORIZED)
        };
        let told = match self.http.get(address, "/status").await {
            Err(error) if asks_for_login(&error) => return Ok(()),
            told => told?,
        };
        let node = self.cluster.nodes[index].id;
        let told: Option<Identity> = serde_json::from_slice(&told).ok();
        let process = self.slots[index].process.as_ref().map(|process| process.id);
        let own = process.zip(self.folder.directory_id(node));
        let own = own.map(|(process_id, directory_id)| Identity {
            directory_id,
            process_id,
        });
        ensure!(
            own.is_some() && told == own,
            "another program is listening on {address}"
        );
        Ok(())
    }

    /// Sends an HTTP request to a node of this cluster.
    async fn ask(&self, index: usize, path: &str) -> anyhow::Result<()> {
        let address = &self.cluster.nodes[index].http;
        let asked = async {
            self.identify(index, address).await?;
            self.http.get(address, path).await.map(drop)
        };
        let answer = timeout(ANSWER_TIMEOUT, asked).await;
        answer.with_context(|| format!("{address} did not respond within {ANSWER_TIMEOUT:?}"))?
    }

    /// Sets the defaults for development, unless they are set already: groups don't wait for further members, because
    /// scripts often run a single consumer.
    pub async fn set_defaults(&self) -> anyhow::Result<()> {
        let config = ClientConfig {
            api_timeout: READY_TIMEOUT,
            ..ClientConfig::new(&self.cluster.bootstrap)
        };
        let admin = Client::connect(config).await?.admin();
        let cluster = ConfigResource::ClusterDefaults;
        let entries = admin.describe_configs(&cluster).await?;
        if entries.iter().any(|entry| entry.name == REBALANCE_DELAY) {
            return Ok(());
        }
        let change = AlterConfig::Set {
            name: REBALANCE_DELAY.to_owned(),
            value: "0".to_owned(),
        };
        admin.alter_configs(&cluster, &[change]).await?;
        Ok(())
    }

    /// Stops all nodes cleanly. A node that does not end in time is killed.
    pub async fn stop(&mut self) {
        let processes = || self.slots.iter().filter_map(|slot| slot.process.as_ref());
        for process in processes() {
            process.mend();
            process.signal(Signal::TERM);
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        for process in processes() {
            if timeout_at(deadline, process.end()).await.is_err() {
                process.signal(Signal::KILL);
                process.end().await;
            }
        }
        let _ = std::fs::remove_file(self.folder.control());
    }
}

/// What to run.
pub struct Wanted<'a> {
    pub nodes: u16,
    pub storage: Storage,
    /// The first node's port for Kafka's clients; 0 picks free ones.
    pub port: u16,
    pub settings: &'a [String],
    /// `None`: the first free one from 7070.
    pub console_port: Option<u16>,
}

/// Runs `klamm dev` until Ctrl-C or SIGTERM.
pub fn run(folder: &Folder, wanted: &Wanted<'_>) -> Result<ExitCode, Failure> {
    // Nodes end with the thread that started them, so that one only looks after them.
    let mut threads = Builder::new_multi_thread();
    let threads = threads.worker_threads(2).thread_name("klamm-console").enable_all();
    let threads = threads.build().context("starting the console's threads")?;
    let outcome = block_on_this_thread(supervise(folder, wanted, threads.handle()));
    threads.shutdown_background();
    outcome?
}

async fn supervise(folder: &Folder, wanted: &Wanted<'_>, threads: &Handle) -> Result<ExitCode, Failure> {
    let (wish, mut wishes) = mpsc::channel(8);
    std::fs::create_dir_all(folder.path()).with_context(|| format!("creating {}", folder.path().display()))?;
    listen(folder, wish)?;
    wanted.storage.write(folder)?;
    let mut dev = start(folder, wanted.nodes, wanted.port, wanted.settings, Echo::Shown)?;
    let mut interrupt = stop_signals()?;
    let ready = async {
        let seen = (folder, &dev.cluster, dev.processes.subscribe());
        let console = panel::serve(wanted.console_port, seen, threads)?;
        dev.ready().await?;
        dev.set_defaults().await?;
        anyhow::Ok(console)
    };
    let ready = tokio::select! {
        ready = ready => ready,
        () = interrupt.recv() => Err(anyhow::anyhow!("stopped before all nodes were ready")),
    };
    match ready {
        Ok(console) => println!("ready {}\nconsole http://{console}", dev.cluster.bootstrap),
        Err(error) => {
            dev.stop().await;
            return Err(Failure::from(error));
        }
    }
    loop {
        tokio::select! {
            Some(wish) = wishes.recv() => tokio::select! {
                () = dev.perform(wish) => {}
                () = interrupt.recv() => break,
            },
            () = interrupt.recv() => break,
        }
    }
    dev.stop().await;
    Ok(ExitCode::SUCCESS)
}
