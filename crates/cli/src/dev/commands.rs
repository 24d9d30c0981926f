//! The commands that act on a running `klamm dev`. Each sends one operation to its control interface.

use std::path::Path;
use std::process::ExitCode;
use std::time::Duration;

use clap::builder::{PossibleValuesParser, TypedValueParser};
use klamm_client::TopicPartition;
use klamm_control::{Action, AddNode, AnyFault, AnyFaultKind, Code, Control, Error, InjectedFault, Target};
use klamm_types::counted;
use serde_json::{Value, json};

use crate::failure::Failure;
use crate::output::{self, Table};
use crate::{Common, partition_name, units};

/// Long enough for a node to start or to stop.
const TIMEOUT: Duration = Duration::from_secs(60);

#[derive(clap::Subcommand)]
pub enum Command {
    /// Show the state and addresses of each node.
    Status,
    /// Start one more node. `klamm cluster balance` then moves replicas to it.
    Add {
        /// Also make the node a controller, with a vote in the quorum.
        #[arg(long)]
        controller: bool,
    },
    /// Kill a node immediately (SIGKILL).
    Kill(Victim),
    /// Stop a node cleanly (SIGTERM).
    Stop(Victim),
    /// Pause a node (SIGSTOP).
    Pause(Victim),
    /// Resume a paused node (SIGCONT).
    Resume(Id),
    /// Restart a killed or stopped node.
    Start(Id),
    /// Isolate a node from clients and other nodes. The process keeps running, but its connections stall.
    Cut(Victim),
    /// Reconnect an isolated node.
    Reconnect(Id),
    /// Simulate a full disk on a node, without using any disk space.
    Fill(Victim),
    /// Stop simulating a full disk on a node.
    Free(Id),
    /// Simulate a slow disk on a node, by delaying each of its syncs.
    Slow {
        #[command(flatten)]
        victim: Victim,
        /// How much longer each sync takes.
        #[arg(long, value_name = "DURATION", default_value = "600ms", value_parser = units::parse_duration)]
        delay: Duration,
    },
    /// Stop simulating a slow disk on a node.
    SpeedUp(Id),
    /// Make the next matching requests fail or wait, or lose their responses.
    Inject(Injection),
    /// List the injected request faults, and how often each has fired.
    Faults {
        /// Also remove them.
        #[arg(long)]
        clear: bool,
    },
    /// Make every member of a group rejoin.
    Rebalance {
        /// The group's id.
        group: String,
    },
    /// Remove all faults, and wait until every node runs and is in sync.
    Heal,
    /// Show the actions, the faults that have fired, and the nodes' log lines.
    Events,
}

#[derive(clap::Args)]
pub struct Id {
    /// The node's id.
    node: i32,
}

#[derive(clap::Args)]
#[group(required = true, multiple = false)]
pub struct Victim {
    /// The node's id.
    node: Option<i32>,
    /// The node that leads this partition.
    #[arg(long, value_name = "TOPIC-PARTITION", value_parser = partition_name::parse)]
    leader: Option<TopicPartition>,
    /// The node that coordinates this group.
    #[arg(long, value_name = "GROUP")]
    coordinator: Option<String>,
    /// The active controller.
    #[arg(long)]
    controller: bool,
}

impl Victim {
    fn target(self) -> Target {
        match (self.node, self.leader, self.coordinator) {
            (Some(node), ..) => Target::Node(node),
            (_, Some(leader), _) => Target::leader(&*leader.topic, leader.partition.0),
            (.., Some(group)) => Target::coordinator(group),
            _ => Target::Controller,
        }
    }
}

#[derive(clap::Args)]
pub struct Injection {
    /// The kind of fault.
    #[arg(value_parser = fault_kinds())]
    kind: AnyFaultKind,
    /// The request to hit, such as Produce or OffsetCommit.
    #[arg(long)]
    api: Option<String>,
    /// The error that the client gets, such as NOT_ENOUGH_REPLICAS.
    #[arg(long)]
    error: Option<String>,
    /// How long the kind `delay` holds each request.
    #[arg(long, value_name = "DURATION", value_parser = units::parse_duration)]
    delay: Option<Duration>,
    /// How many requests to hit.
    #[arg(long, value_name = "COUNT", default_value_t = 1)]
    times: u32,
    /// Hit only requests that name this topic.
    #[arg(long)]
    topic: Option<String>,
    /// Hit only requests that name this partition of the topic.
    #[arg(long, requires = "topic")]
    partition: Option<i32>,
    /// Hit only requests that name this group.
    #[arg(long)]
    group: Option<String>,
    /// Hit only requests that name this transactional id.
    #[arg(long, value_name = "ID")]
    transactional_id: Option<String>,
    /// Hit only requests of this client.
    #[arg(long, value_name = "ID")]
    client_id: Option<String>,
}

fn fault_kinds() -> impl TypedValueParser<Value = AnyFaultKind> {
    PossibleValuesParser::new(AnyFaultKind::all().map(AnyFaultKind::name)).try_map(AnyFaultKind::try_from)
}

pub async fn run(common: &Common, folder: &Path, command: Command) -> Result<ExitCode, Failure> {
    let timeout = if common.timeout_is_explicit {
        common.timeout
    } else {
        TIMEOUT
    };
    let control = Control::in_folder(folder).map_err(failure)?.with_timeout(timeout);
    let (value, text) = perform(&control, command).await.map_err(failure)?;
    output::print(common.output, &value, |_| text)?;
    Ok(ExitCode::SUCCESS)
}

fn failure(error: Error) -> Failure {
    let code = match (&error, error.code()) {
        (Error::NotRunning(_) | Error::Gone(_) | Error::Silent, _) | (_, Some(Code::Timeout)) => Failure::UNREACHABLE,
        (_, Some(Code::Invalid)) => Failure::USAGE,
        _ => Failure::FAILED,
    };
    Failure::new(code, error.into())
}

/// A result as JSON and as text.
type Shown = Result<(Value, String), Error>;

async fn perform(control: &Control, command: Command) -> Shown {
    let (action, target) = match command {
        Command::Kill(victim) => (Action::Kill, victim.target()),
        Command::Stop(victim) => (Action::Stop, victim.target()),
        Command::Pause(victim) => (Action::Pause, victim.target()),
        Command::Cut(victim) => (Action::Cut, victim.target()),
        Command::Fill(victim) => (Action::Fill, victim.target()),
        Command::Resume(id) => (Action::Resume, id.node.into()),
        Command::Start(id) => (Action::Start, id.node.into()),
        Command::Reconnect(id) => (Action::Reconnect, id.node.into()),
        Command::Free(id) => (Action::Free, id.node.into()),
        Command::Slow { victim, delay } => {
            let klamm_control::Node { node, state, .. } = control.slow(victim.target(), delay).await?;
            let text = format!("delaying each sync of node {node} by {} ms", delay.as_millis());
            return Ok((json!({"node": node, "state": state}), text));
        }
        Command::SpeedUp(id) => {
            let klamm_control::Node { node, state, .. } = control.speed_up(id.node).await?;
            let text = format!("stopped simulating a slow disk on node {node}");
            return Ok((json!({"node": node, "state": state}), text));
        }
        Command::Status => return status(control).await,
        Command::Add { controller } => return add(control, AddNode { controller }).await,
        Command::Inject(injection) => return inject(control, injection).await,
        Command::Faults { clear: true } => return Ok(faults(&control.clear_any_faults(None).await?)),
        Command::Faults { clear: false } => return Ok(faults(&control.any_faults().await?)),
        Command::Rebalance { group } => {
            let members = control.rebalance(&group).await?;
            let text = format!("told {} of group {group} to rejoin", counted(members, "member"));
            return Ok((json!({"group": group, "members": members}), text));
        }
        Command::Heal => {
            control.heal().await?;
            return Ok((json!({}), "all nodes are running and in sync".to_owned()));
        }
        Command::Events => {
            let events = control.events(0).await?;
            let lines: Vec<String> = events.iter().map(ToString::to_string).collect();
            return Ok((json!(events), lines.join("\n")));
        }
    };
    let klamm_control::Node { node, state, .. } = control.act(action, target).await?;
    let text = match action {
        Action::Kill => format!("killed node {node}"),
        Action::Stop => format!("stopped node {node}"),
        Action::Pause => format!("paused node {node}"),
        Action::Resume | Action::Start => format!("node {node} is running again"),
        Action::Cut => format!("cut off node {node}"),
        Action::Reconnect => format!("reconnected node {node}"),
        Action::Fill => format!("simulating a full disk on node {node}"),
        Action::Free => format!("stopped simulating a full disk on node {node}"),
    };
    Ok((json!({"node": node, "state": state}), text))
}

async fn status(control: &Control) -> Shown {
    let info = control.status().await?;
    let nodes = info.nodes.iter();
    let nodes =
        nodes.map(|node| json!({"node": node.node, "state": node.state, "kafka": node.kafka, "http": node.http}));
    let nodes: Vec<Value> = nodes.collect();
    let table = Table::of(
        &nodes,
        &["NODE", "STATE", "KAFKA", "HTTP"],
        &["node", "state", "kafka", "http"],
    );
    let slow = match control.slow_nodes().await {
        // The cluster runs an older version.
        Err(error) if error.code() == Some(Code::NotFound) => Vec::new(),
        answer => answer?,
    };
    let mut lines = vec![
        format!("bootstrap {}", info.bootstrap),
        table.to_string().trim_end().to_owned(),
    ];
    lines.extend(slow.iter().map(|slow| {
        format!(
            "node {} is slow: each sync takes {} ms longer",
            slow.node, slow.delay_ms
        )
    }));
    Ok((
        json!({"bootstrap": info.bootstrap, "nodes": nodes, "slow_nodes": slow}),
        lines.join("\n"),
    ))
}

async fn add(control: &Control, wanted: AddNode) -> Shown {
    let node = control.add_node(wanted).await?;
    let roles = if wanted.controller {
        "a broker and a controller"
    } else {
        "a broker"
    };
    let text = format!("added node {} as {roles} at {}", node.node, node.kafka);
    let value = json!({"node": node.node, "controller": wanted.controller, "kafka": node.kafka, "http": node.http});
    Ok((value, text))
}

async fn inject(control: &Control, injection: Injection) -> Shown {
    let mut fault = AnyFault::new(injection.kind).times(injection.times);
    fault.delay_ms = injection.delay.and_then(|time| u64::try_from(time.as_millis()).ok());
    fault.api = injection.api;
    fault.error = injection.error;
    fault.topic = injection.topic;
    fault.partition = injection.partition;
    fault.group = injection.group;
    fault.transactional_id = injection.transactional_id;
    fault.client_id = injection.client_id;
    let injected = control.inject_any(fault).await?;
    let requests = counted(injected.fault.times, "request");
    let text = format!("fault {} waits for {requests}: {}", injected.id, injected.fault);
    Ok((json!(injected), text))
}

fn faults(faults: &[InjectedFault<AnyFault>]) -> (Value, String) {
    let mut table = Table::new(&["ID", "FIRED", "TIMES", "FAULT"]);
    for InjectedFault { id, fired, fault } in faults {
        table.row(vec![
            id.to_string(),
            fired.to_string(),
            fault.times.to_string(),
            fault.to_string(),
        ]);
    }
    (json!(faults), table.to_string())
}
