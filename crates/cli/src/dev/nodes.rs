//! The processes of a development cluster: starts them, asks whether they are ready, and stops them.

use std::collections::BTreeMap;
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use klamm_http_client as http;
use klamm_node::REMOVED_REASON;
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep, timeout, timeout_at};

use super::layout::{self, Cluster, Folder, Node, Roles};
use super::node::{Process, Shared};
use super::setup::Setup;
use super::temporary::hold_ports;

/// How long all nodes together may take to become ready.
pub const READY_TIMEOUT: Duration = Duration::from_secs(30);
/// How long a node may take to stop cleanly before it is killed.
pub const STOP_TIMEOUT: Duration = Duration::from_secs(15);
/// For the two requests of a health check. On a busy machine, a healthy node can miss 500 ms every time.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(3);
/// The answer of nodes that ask for a login (http_login).
const UNAUTHORIZED: u16 = 401;

pub struct Nodes {
    pub folder: Folder,
    pub setup: Setup,
    pub shared: Arc<Shared>,
    http: http::Client,
    /// A node ends with the thread that has started it. This runtime has a single thread, which outlives the cluster.
    home: Handle,
    running: Mutex<Running>,
}

struct Running {
    cluster: Cluster,
    /// The latest process of each node.
    processes: BTreeMap<i32, Process>,
    /// How often each node has been started.
    starts: BTreeMap<i32, u32>,
    held_ports: Vec<OwnedFd>,
    is_stopping: bool,
}

/// The node's answer to `/status`, which shows that it is really this node that answers.
#[derive(Debug, PartialEq, Eq, Deserialize)]
struct Identity {
    directory_id: String,
    process_id: u32,
}

/// Pauses between looks at something that is awaited. The pauses start short and grow with the wait.
pub async fn look_again(since: Instant) {
    sleep((since.elapsed() / 32).clamp(Duration::from_millis(2), Duration::from_millis(50))).await;
}

impl Nodes {
    /// Chooses the addresses of a cluster that logs only to files. Must be called on a runtime with a single thread.
    pub fn new(folder: &Folder, count: u16, port: u16, setup: Setup) -> anyhow::Result<Nodes> {
        let cluster = if setup.is_temporary {
            layout::temporary_addresses(count, port)?
        } else {
            layout::addresses(folder, count, port)?
        };
        // If one node cannot start, none is started.
        cluster.nodes.iter().try_for_each(Node::ensure_free)?;
        folder.write(&cluster)?;
        let held = cluster.nodes.iter().filter(|_| setup.is_temporary);
        let running = Running {
            held_ports: held.flat_map(hold_ports).collect(),
            cluster,
            processes: BTreeMap::new(),
            starts: BTreeMap::new(),
            is_stopping: false,
        };
        Ok(Nodes {
            folder: folder.clone(),
            setup,
            shared: Arc::default(),
            http: http::Client::without_checks()?,
            home: Handle::current(),
            running: Mutex::new(running),
        })
    }

    /// Also shows the nodes' logs on standard error.
    pub fn echoing(mut self) -> Nodes {
        self.shared = Arc::new(Shared {
            echoes: true,
            ..Shared::default()
        });
        self
    }

    pub fn cluster(&self) -> Cluster {
        self.running.lock().cluster.clone()
    }

    /// The nodes that have been started, with their latest processes.
    pub fn all(&self) -> Vec<(Node, Process)> {
        let running = self.running.lock();
        let with_process = |node: &Node| Some((node.clone(), running.processes.get(&node.id)?.clone()));
        running.cluster.nodes.iter().filter_map(with_process).collect()
    }

    pub fn get(&self, id: i32) -> Option<(Node, Process)> {
        self.all().into_iter().find(|(node, _)| node.id == id)
    }

    /// Starts all nodes, and waits until each reports that it leads or follows all its partitions.
    pub async fn start_all(self: &Arc<Nodes>) -> anyhow::Result<()> {
        for node in self.cluster().nodes {
            self.start(node).await?;
        }
        let since = Instant::now();
        for (node, process) in self.all() {
            while let Some(reason) = self.unready(&node, &process).await? {
                let is_late = since.elapsed() >= READY_TIMEOUT;
                ensure!(
                    !is_late,
                    "node {} was not ready after {READY_TIMEOUT:?}: {reason}",
                    node.id
                );
                look_again(since).await;
            }
        }
        Ok(())
    }

    /// Starts a node that has no running process.
    pub async fn start(self: &Arc<Nodes>, node: Node) -> anyhow::Result<Process> {
        let nodes = self.clone();
        self.home
            .spawn(async move { nodes.spawn(&mut nodes.running.lock(), &node) })
            .await?
    }

    /// Adds a node to the cluster, and starts it.
    pub async fn add(self: &Arc<Nodes>, roles: Roles) -> anyhow::Result<(Node, Process)> {
        let nodes = self.clone();
        let added = self.home.spawn(async move {
            let mut running = nodes.running.lock();
            let before = running.cluster.clone();
            running.cluster = before.with_node(roles)?;
            let node = running
                .cluster
                .nodes
                .last()
                .context("the cluster has no nodes")?
                .clone();
            if nodes.setup.is_temporary {
                running.held_ports.extend(hold_ports(&node));
            }
            let started = nodes
                .folder
                .write(&running.cluster)
                .and_then(|()| nodes.spawn(&mut running, &node));
            if started.is_err() {
                running.cluster = before;
                nodes.folder.write(&running.cluster)?;
            }
            Ok((node, started?))
        });
        added.await?
    }

    fn spawn(&self, running: &mut Running, node: &Node) -> anyhow::Result<Process> {
        ensure!(!running.is_stopping, "the cluster is stopping");
        if let Some(earlier) = running.processes.get(&node.id) {
            ensure!(earlier.ended().is_some(), "it is already running");
            node.ensure_free()?;
        }
        let starts = running.starts.entry(node.id).or_default();
        *starts += 1;
        let command = self.setup.command(&self.folder, &running.cluster, node, *starts)?;
        let process = Process::spawn(command, node.id, &self.folder, &self.shared)?;
        running.processes.insert(node.id, process.clone());
        Ok(process)
    }

    /// Why a node is not ready yet. A node that was removed from the cluster is stopped instead, since it would never
    /// become ready, and clients should not wait for it.
    pub async fn unready(&self, node: &Node, process: &Process) -> anyhow::Result<Option<String>> {
        let reason = self.failing(node, process, "/readyz").await?;
        if reason.as_ref().is_some_and(|reason| reason.contains(REMOVED_REASON)) {
            process.terminate();
            timeout(STOP_TIMEOUT, process.end())
                .await
                .context("stopping a removed node")?;
            return Ok(None);
        }
        Ok(reason)
    }

    /// Why one of a node's health checks fails. It is an error if the node has exited.
    pub async fn failing(&self, node: &Node, process: &Process, path: &str) -> anyhow::Result<Option<String>> {
        let asked = async {
            self.http.get(&node.http, path).await?;
            self.identify(node, process).await
        };
        let reason = match timeout(ANSWER_TIMEOUT, asked).await {
            Ok(Ok(())) => return Ok(None),
            Ok(Err(reason)) => format!("{reason:#}"),
            Err(_) => format!("{} did not respond within {ANSWER_TIMEOUT:?}", node.http),
        };
        match (process.ended(), node.id) {
            // The log is about to be removed if this ends the start.
            (Some(how), id) if self.setup.is_temporary => bail!("node {id} exited with {how}"),
            (Some(how), id) => bail!("node {id} exited with {how}; see {}", self.folder.log(id).display()),
            (None, _) => Ok(Some(reason)),
        }
    }

    /// Checks that a node of this cluster has started, and answers at its port. One that asks for a login can't be told from
    /// another program there.
    async fn identify(&self, node: &Node, process: &Process) -> anyhow::Result<()> {
        let asks_for_login = |error: &anyhow::Error| {
            let refused = error.downcast_ref::<http::Refused>();
            refused.is_some_and(|refused| refused.status == UNAUTHORIZED)
        };
        let told = match self.http.get(&node.http, "/status").await {
            Err(error) if asks_for_login(&error) => return Ok(()),
            told => told?,
        };
        let told: Option<Identity> = serde_json::from_slice(&told).ok();
        let own = self.folder.directory_id(node.id).map(|directory_id| Identity {
            directory_id,
            process_id: process.id,
        });
        ensure!(
            own.is_some() && told == own,
            "another program is listening on {}",
            node.http
        );
        Ok(())
    }

    /// Stops all nodes cleanly, unless their data is about to be removed. A node that does not end in time is killed.
    pub async fn stop(&self) {
        self.running.lock().is_stopping = true;
        let nodes = self.all();
        for (_, process) in &nodes {
            if self.setup.is_temporary {
                process.kill();
            } else {
                process.terminate();
            }
        }
        let deadline = Instant::now() + STOP_TIMEOUT;
        for (_, process) in &nodes {
            if timeout_at(deadline, process.end()).await.is_err() {
                process.kill();
                process.end().await;
            }
        }
    }
}
