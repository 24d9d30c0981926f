//! The operations that find, break and mend nodes.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use klamm_client::admin::Voter;
use klamm_client::{Client, ErrorCode, NodeId};
use klamm_control::{Action, AddNode, ClearFaults, Code, Problem, State, Target};
use klamm_types::DirectoryId;
use rustix::process::Signal;
use tokio::time::{Instant, timeout};

use super::kafka::{KeyType, problem, retry};
use super::{Dev, Wait, refused};
use crate::dev::layout::{Node, Roles, port_of};
use crate::dev::node::Process;
use crate::dev::nodes::STOP_TIMEOUT;
use crate::dev::orders::Simulated;

/// How long `start` waits for a node. A node with a long recovery continues to start after that.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// The longest time that a process takes to disappear after another program has killed it.
const END_TIMEOUT: Duration = Duration::from_millis(500);

impl Dev {
    pub(super) fn view(&self, node: &Node, process: &Process) -> klamm_control::Node {
        let log = self.nodes.folder.log(node.id);
        klamm_control::Node {
            node: node.id,
            state: process.state(),
            kafka: node.kafka.clone(),
            http: node.http.clone(),
            log: std::path::absolute(&log).unwrap_or(log),
        }
    }

    pub(super) async fn find(&self, target: &Target, wait: &Wait) -> Result<klamm_control::Node, Problem> {
        let (node, process) = self.locate(target, wait).await?;
        Ok(self.view(&node, &process))
    }

    fn node(&self, id: i32) -> Result<(Node, Process), Problem> {
        let missing = || Code::NotFound.because(format!("there is no node {id}"));
        self.nodes.get(id).ok_or_else(missing)
    }

    async fn locate(&self, target: &Target, wait: &Wait) -> Result<(Node, Process), Problem> {
        if let Target::Node(id) = target {
            return self.node(*id);
        }
        let client = self.client(wait).await?;
        loop {
            match self.holder(&client, target, wait).await? {
                Some(id) if self.is_reachable(id) => return self.node(id.0),
                Some(id) => {
                    wait.pause(format!("{target} is still node {id}, which is not reachable"))
                        .await
                }
                None => wait.pause(format!("no node is {target}")).await,
            }
        }
    }

    /// The node that has a role, as far as one broker knows.
    async fn holder(&self, client: &Client, target: &Target, wait: &Wait) -> Result<Option<NodeId>, Problem> {
        let (key_type, key) = match target {
            Target::Node(id) => return Ok(Some(NodeId(*id))),
            Target::Controller => return Ok(client.admin().describe_quorum().await.map_err(problem)?.leader),
            Target::Leader { topic, partition } => {
                let partitions = client.admin().describe_topic(topic).await.map_err(problem)?.partitions;
                let found = partitions.iter().find(|found| found.partition == *partition);
                let missing = || Code::NotFound.because(format!("topic {topic} has no partition {partition}"));
                return Ok(found.ok_or_else(missing)?.leader);
            }
            Target::Coordinator { group } => (KeyType::Group, group),
            Target::TransactionCoordinator { transactional_id } => (KeyType::Transaction, transactional_id),
        };
        match self.coordinator(client, key_type, key).await {
            Ok(node) => Ok(Some(node)),
            Err(error) => retry(error, wait).await.map(|()| None),
        }
    }

    pub async fn act(&self, action: Action, target: &Target, wait: &Wait) -> Result<klamm_control::Node, Problem> {
        let mends = matches!(
            action,
            Action::Start | Action::Resume | Action::Reconnect | Action::Free
        );
        if mends && !matches!(target, Target::Node(_)) {
            let name = action.name();
            return Err(Code::Invalid.because(format!(
                "{name} needs a node's id, because a broken node loses its roles"
            )));
        }
        let (node, process) = self.locate(target, wait).await?;
        let verb = match action {
            Action::Cut => "cut off",
            Action::Fill => "fill the disk of",
            Action::Free => "free the disk of",
            _ => action.name(),
        };
        let told = format!("{verb} node {}", node.id);
        let failed = |error: anyhow::Error| refused(error.context(format!("cannot {told}")));
        if action == Action::Start {
            let wait_max = if process.is_ending() { STOP_TIMEOUT } else { END_TIMEOUT };
            wait.note(format!("node {} is still running", node.id));
            // If the time runs out, the next check refuses the start.
            let _ = timeout(wait_max, process.end()).await;
        }
        allowed(action, process.state()).map_err(failed)?;
        match target {
            Target::Node(_) => self.note(&told),
            role => self.note(&format!("{told}, {role}")),
        }
        wait.note(format!("node {} has not reacted", node.id));
        self.apply(action, &node, &process, wait).await.map_err(failed)?;
        self.find(&Target::Node(node.id), wait).await
    }

    async fn apply(&self, action: Action, node: &Node, process: &Process, wait: &Wait) -> anyhow::Result<()> {
        match action {
            Action::Kill => {
                process.kill();
                process.end().await;
            }
            Action::Stop => {
                process.terminate();
                process.end().await;
            }
            Action::Pause => {
                process.signal(Signal::STOP);
                while matches!(process.state(), State::Running | State::Cut | State::Full) {
                    wait.pause(format!("node {} is still running", node.id)).await;
                }
            }
            Action::Resume => process.signal(Signal::CONT),
            Action::Cut => process.simulate(Simulated::Cut).await,
            Action::Fill => process.simulate(Simulated::Full).await,
            Action::Reconnect | Action::Free => process.simulate(Simulated::Nothing).await,
            Action::Start => {
                let (process, since) = (self.nodes.start(node.clone()).await?, Instant::now());
                while let Some(reason) = self.nodes.failing(node, &process, "/healthz").await?
                    && since.elapsed() < START_TIMEOUT
                {
                    wait.pause(reason).await;
                }
            }
        }
        Ok(())
    }

    pub(super) async fn heal(&self, wait: &Wait) -> Result<(), Problem> {
        self.clear_faults(ClearFaults { id: None })?;
        for (node, _) in self.nodes.all() {
            let target = Target::Node(node.id);
            // A paused node may also be cut off, or have a full disk.
            while let Some(remedy) = remedy(&self.node(node.id)?.1) {
                self.act(remedy, &target, wait).await?;
            }
        }
        for (node, process) in self.nodes.all() {
            while let Some(reason) = self.lagging(&node, &process).await.map_err(refused)? {
                wait.pause(format!("node {} is not in sync: {reason}", node.id)).await;
            }
        }
        Ok(())
    }

    async fn lagging(&self, node: &Node, process: &Process) -> anyhow::Result<Option<String>> {
        match self.nodes.unready(node, process).await? {
            // The node was stopped because it has been removed from the cluster.
            None if process.is_ending() => Ok(None),
            None => self.nodes.failing(node, process, "/in-sync").await,
            reason => Ok(reason),
        }
    }

    pub(super) async fn add_node(&self, wanted: AddNode, wait: &Wait) -> Result<klamm_control::Node, Problem> {
        let roles = if wanted.controller { Roles::Both } else { Roles::Broker };
        let added = self.nodes.add(roles).await;
        let (node, process) = added.map_err(|error| refused(error.context("cannot add a node")))?;
        self.note(&format!("add node {}", node.id));
        while let Some(reason) = self.nodes.unready(&node, &process).await.map_err(refused)? {
            wait.pause(format!("node {} is not ready: {reason}", node.id)).await;
        }
        if wanted.controller {
            let (id, address) = (node.id, &node.grpc);
            let hint = format!("node {id} is running, but is not a voter yet (run `klamm quorum add {id} {address}`)");
            let voter = Voter {
                node: NodeId(id),
                directory: DirectoryId::default(),
                host: "127.0.0.1".to_owned(),
                port: port_of(address).map_err(refused)?,
            };
            let admin = self.client(wait).await?.admin();
            wait.note(&hint);
            match admin.add_voter(&voter).await {
                // A broker that repeats the request after a controller failover may find the voter already added.
                Err(error) if error.code() != Some(ErrorCode::DuplicateVoter) => {
                    return Err(refused(anyhow!(error).context(hint)));
                }
                _ => {}
            }
        }
        Ok(self.view(&node, &process))
    }
}

fn allowed(action: Action, state: State) -> anyhow::Result<()> {
    let simulated = match (action, state) {
        (Action::Start, State::Killed | State::Stopped) => return Ok(()),
        (Action::Start, _) => bail!("it is already running"),
        (_, State::Killed | State::Stopped) => bail!("it is not running"),
        (Action::Kill | Action::Stop | Action::Pause | Action::Resume, _) => return Ok(()),
        (_, State::Paused) => bail!("it is paused"),
        (_, State::Running) => Simulated::Nothing,
        (_, State::Cut) => Simulated::Cut,
        (_, State::Full) => Simulated::Full,
    };
    let expected = match action {
        Action::Reconnect => Simulated::Cut,
        Action::Free => Simulated::Full,
        _ => Simulated::Nothing,
    };
    ensure!(simulated == expected, "it {}", simulated.predicate());
    Ok(())
}

/// The next action that brings a node back.
fn remedy(process: &Process) -> Option<Action> {
    match process.state() {
        _ if process.is_ending() => Some(Action::Start),
        State::Killed | State::Stopped => Some(Action::Start),
        State::Paused => Some(Action::Resume),
        State::Cut => Some(Action::Reconnect),
        State::Full => Some(Action::Free),
        State::Running => None,
    }
}
