//! Messages about the cluster, its nodes and its events.

use std::fmt;
use std::path::PathBuf;

use serde::{Deserialize, Serialize};

use crate::Access;

/// The addresses and nodes of a cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Info {
    #[serde(flatten)]
    pub access: Access,
    pub folder: PathBuf,
    /// `HOST:PORT,…`, for Kafka clients.
    pub bootstrap: String,
    /// The URL of the schema registry. It works as long as any node does.
    pub registry: String,
    pub console: String,
    pub security: Security,
    pub nodes: Vec<Node>,
}

/// How Kafka clients connect.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Security {
    /// Kafka's `security.protocol`.
    pub protocol: String,
    pub ca_file: Option<PathBuf>,
    pub mechanism: Option<String>,
    pub username: Option<String>,
    pub password: Option<String>,
    /// The same settings as Kafka's client properties. `None` without TLS and SASL.
    pub properties_file: Option<PathBuf>,
}

impl fmt::Debug for Security {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut fields = f.debug_struct("Security");
        fields.field("protocol", &self.protocol).finish_non_exhaustive()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Node {
    /// The node's id.
    pub node: i32,
    pub state: State,
    pub kafka: String,
    pub http: String,
    pub log: PathBuf,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum State {
    Running,
    /// The node runs, but is cut off from the network.
    Cut,
    /// The node runs, but finds its disk full.
    Full,
    Paused,
    Killed,
    Stopped,
}

impl State {
    /// Whether the node answers requests.
    pub fn is_reachable(self) -> bool {
        matches!(self, State::Running | State::Full)
    }
}

/// An operation that breaks or mends one node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    Kill,
    Stop,
    Pause,
    Resume,
    Start,
    Cut,
    Reconnect,
    Fill,
    Free,
}

impl Action {
    const ALL: [Action; 9] = [
        Action::Kill,
        Action::Stop,
        Action::Pause,
        Action::Resume,
        Action::Start,
        Action::Cut,
        Action::Reconnect,
        Action::Fill,
        Action::Free,
    ];

    pub fn name(self) -> &'static str {
        match self {
            Action::Kill => "kill",
            Action::Stop => "stop",
            Action::Pause => "pause",
            Action::Resume => "resume",
            Action::Start => "start",
            Action::Cut => "cut",
            Action::Reconnect => "reconnect",
            Action::Fill => "fill",
            Action::Free => "free",
        }
    }

    pub fn named(name: &str) -> Option<Action> {
        Action::ALL.into_iter().find(|action| action.name() == name)
    }
}

/// Names a node by its id or by one of its roles. An `i32` converts to the node with that id.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(try_from = "TargetFields", into = "TargetFields")]
pub enum Target {
    Node(i32),
    Leader { topic: String, partition: i32 },
    Coordinator { group: String },
    TransactionCoordinator { transactional_id: String },
    Controller,
}

impl Target {
    pub fn leader(topic: impl Into<String>, partition: i32) -> Target {
        let topic = topic.into();
        Target::Leader { topic, partition }
    }

    pub fn coordinator(group: impl Into<String>) -> Target {
        Target::Coordinator { group: group.into() }
    }

    pub fn transaction_coordinator(transactional_id: impl Into<String>) -> Target {
        let transactional_id = transactional_id.into();
        Target::TransactionCoordinator { transactional_id }
    }
}

impl From<i32> for Target {
    fn from(node: i32) -> Target {
        Target::Node(node)
    }
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Target::Node(node) => write!(f, "node {node}"),
            Target::Leader { topic, partition } => write!(f, "the leader of {topic}-{partition}"),
            Target::Coordinator { group } => write!(f, "the coordinator of group {group}"),
            Target::TransactionCoordinator { transactional_id } => {
                write!(f, "the coordinator of transactional id {transactional_id}")
            }
            Target::Controller => f.write_str("the active controller"),
        }
    }
}

#[derive(Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct TargetFields {
    node: Option<i32>,
    topic: Option<String>,
    partition: Option<i32>,
    group: Option<String>,
    transactional_id: Option<String>,
    controller: Option<bool>,
}

impl TryFrom<TargetFields> for Target {
    type Error = &'static str;

    fn try_from(fields: TargetFields) -> Result<Target, Self::Error> {
        if fields.partition.is_some() && fields.topic.is_none() {
            return Err("a partition needs a topic");
        }
        let partition = fields.partition.unwrap_or(0);
        let named = [
            fields.node.map(Target::Node),
            fields.topic.map(|topic| Target::leader(topic, partition)),
            fields.group.map(Target::coordinator),
            fields.transactional_id.map(Target::transaction_coordinator),
            (fields.controller == Some(true)).then_some(Target::Controller),
        ];
        let mut named = named.into_iter().flatten();
        match (named.next(), named.next()) {
            (Some(target), None) => Ok(target),
            _ => Err("give exactly one of node, topic, group, transactional_id and controller"),
        }
    }
}

impl From<Target> for TargetFields {
    fn from(target: Target) -> TargetFields {
        let mut fields = TargetFields::default();
        match target {
            Target::Node(node) => fields.node = Some(node),
            Target::Leader { topic, partition } => (fields.topic, fields.partition) = (Some(topic), Some(partition)),
            Target::Coordinator { group } => fields.group = Some(group),
            Target::TransactionCoordinator { transactional_id } => fields.transactional_id = Some(transactional_id),
            Target::Controller => fields.controller = Some(true),
        }
        fields
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct AddNode {
    /// Whether the node also becomes a voter.
    pub controller: bool,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct EventsAfter {
    pub after: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    pub events: Vec<Event>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Event {
    /// Counts from 1.
    pub id: u64,
    /// Milliseconds since 1970.
    pub at_ms: u64,
    pub kind: EventKind,
    pub text: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum EventKind {
    /// An operation has changed something.
    Action,
    /// A request fault has fired.
    Fault,
    /// A node has exited.
    Node,
    /// A node has logged a line.
    Log,
}

/// The time of day in UTC, and the text.
impl fmt::Display for Event {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (seconds, ms) = (self.at_ms / 1000, self.at_ms % 1000);
        let (hour, minute, second) = (seconds / 3600 % 24, seconds / 60 % 60, seconds % 60);
        write!(f, "{hour:02}:{minute:02}:{second:02}.{ms:03}  {}", self.text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_names_a_node_in_exactly_one_way() {
        let parse = |text: &str| serde_json::from_str::<Target>(text).ok();
        for (text, target) in [
            (r#"{"node": 2}"#, Target::Node(2)),
            (r#"{"topic": "orders"}"#, Target::leader("orders", 0)),
            (r#"{"topic": "orders", "partition": 3}"#, Target::leader("orders", 3)),
            (r#"{"group": "g", "controller": false}"#, Target::coordinator("g")),
            (r#"{"transactional_id": "t"}"#, Target::transaction_coordinator("t")),
            (r#"{"controller": true}"#, Target::Controller),
        ] {
            assert_eq!(parse(&serde_json::to_string(&target).unwrap()).as_ref(), Some(&target));
            assert_eq!(parse(text), Some(target));
        }
        for wrong in [
            "{}",
            r#"{"node": 1, "group": "g"}"#,
            r#"{"node": 1, "partition": 0}"#,
            r#"{"nod": 1}"#,
        ] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
