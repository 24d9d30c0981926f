//! The operations that find, break and mend nodes.

use std::time::Duration;

use anyhow::{anyhow, bail, ensure};
use klamm_client::admin::Voter;
use klamm_client::{Client, ErrorCode, NodeId};
use klamm_control::{Action, AddNode, ClearFaults, Code, Problem, SlowNode, SlowNodes, State, Target};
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
            return Err(needs_id(action.name()));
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
        allowed(action, &process).map_err(failed)?;
        self.begin(&told, &node, target, wait);
        self.apply(action, &node, &process, wait).await.map_err(failed)?;
        self.find(&Target::Node(node.id), wait).await
    }

    fn begin(&self, told: &str, node: &Node, target: &Target, wait: &Wait) {
        match target {
            Target::Node(_) => self.note(told),
            role => self.note(&format!("{told}, {role}")),
        }
        wait.note(format!("node {} has not reacted", node.id));
    }

    /// Also changes the delay of a node that is already slow.
    pub async fn slow(&self, target: &Target, delay_ms: u64, wait: &Wait) -> Result<klamm_control::Node, Problem> {
        if !(1..=SlowNode::DELAY_MS_MAX).contains(&delay_ms) {
            return Err(Code::Invalid.because(format!("the delay must be 1 to {} ms", SlowNode::DELAY_MS_MAX)));
        }
        let (node, process) = self.locate(target, wait).await?;
        let told = format!("delay the syncs of node {} by {delay_ms} ms", node.id);
        let fits = |now| matches!(now, Simulated::Nothing | Simulated::Slow { .. });
        may_simulate(&process, fits).map_err(|error| refused(error.context(format!("cannot {told}"))))?;
        self.begin(&told, &node, target, wait);
        process.simulate(Simulated::Slow { delay_ms }).await;
        Ok(self.view(&node, &process))
    }

    pub async fn speed_up(&self, target: &Target, wait: &Wait) -> Result<klamm_control::Node, Problem> {
        let &Target::Node(id) = target else {
            return Err(needs_id("speed-up"));
        };
        let (node, process) = self.node(id)?;
        let told = format!("speed up node {id}");
        let fits = |now| matches!(now, Simulated::Slow { .. });
        may_simulate(&process, fits).map_err(|error| refused(error.context(format!("cannot {told}"))))?;
        self.begin(&told, &node, target, wait);
        process.simulate(Simulated::Nothing).await;
        Ok(self.view(&node, &process))
    }

    pub(super) fn slow_nodes(&self) -> SlowNodes {
        let all = self.nodes.all().into_iter();
        let slow = all.filter_map(|(node, process)| Some(SlowNode::new(node.id, process.sync_delay_ms()?)));
        SlowNodes { nodes: slow.collect() }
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
            // A paused node may also be cut off, or have a full or slow disk.
            while let Some(remedy) = remedy(&self.node(node.id)?.1) {
                self.act(remedy, &target, wait).await?;
            }
            if self.node(node.id)?.1.sync_delay_ms().is_some() {
                self.speed_up(&target, wait).await?;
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

fn needs_id(operation: &str) -> Problem {
    Code::Invalid.because(format!(
        "{operation} needs a node's id, because a broken node loses its roles"
    ))
}

fn allowed(action: Action, process: &Process) -> anyhow::Result<()> {
    let has_ended = process.ended().is_some();
    match action {
        Action::Start => ensure!(has_ended, "it is already running"),
        Action::Kill | Action::Stop | Action::Pause | Action::Resume => ensure!(!has_ended, "it is not running"),
        Action::Cut | Action::Fill => may_simulate(process, |now| now == Simulated::Nothing)?,
        Action::Reconnect => may_simulate(process, |now| now == Simulated::Cut)?,
        Action::Free => may_simulate(process, |now| now == Simulated::Full)?,
    }
    Ok(())
}

/// Checks that the node can follow an order, and that its present fault fits the order.
fn may_simulate(process: &Process, fits: impl Fn(Simulated) -> bool) -> anyhow::Result<()> {
    match process.state() {
        State::Killed | State::Stopped => bail!("it is not running"),
        State::Paused => bail!("it is paused"),
        State::Running | State::Cut | State::Full => {}
    }
    let simulated = process.simulated();
    ensure!(fits(simulated), "it {}", simulated.predicate());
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
