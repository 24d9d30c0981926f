//! Tests of the group core: events in, effects out as lines of text. `simulation` runs several members against each
//! other.

mod classic;
mod commits;
mod consumer;
mod losing;
mod simulation;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, LeaderEpoch, Moment, NodeId, Offset, PartitionId, TopicId, Uuid};

use super::*;
use crate::consumer::config::GroupConfig;
use crate::consumer::group::assignor::Assignor;
use crate::consumer::group::listener::CommittedOffset;
use crate::consumer::group::protocol::{read_assignment, read_subscription};
use crate::error::RequestError;
use crate::metadata::{Broker, Partition, Topic};

fn config(group_protocol: GroupProtocol) -> CoreConfig {
    CoreConfig {
        group: GroupConfig {
            group_protocol,
            auto_commit_interval: None,
            ..GroupConfig::new("g")
        },
        member_id: "me".to_owned(),
        retry_backoff: Duration::from_millis(20),
        api_timeout: Duration::from_secs(60),
        metadata_max_age: Duration::from_secs(300),
    }
}

fn cooperative() -> CoreConfig {
    let mut config = config(GroupProtocol::Classic);
    config.group.assignors = vec![Assignor::CooperativeSticky];
    config
}

/// The settings of the static member `i`.
fn named(protocol: GroupProtocol) -> CoreConfig {
    let mut config = config(protocol);
    config.group.group_instance_id = Some("i".to_owned());
    config
}

/// Cluster metadata with brokers 1 to 3 and these topics.
fn picture(topics: &[(&str, i32)]) -> Arc<Cluster> {
    let broker = |id: i32| Broker {
        id: NodeId(id),
        host: "h".to_owned(),
        port: 1,
        rack: None,
    };
    let partition = |number: i32| Partition {
        id: PartitionId(number),
        leader: Some(NodeId(1)),
        leader_epoch: LeaderEpoch(0),
        replicas: vec![],
        isr: vec![],
        offline_replicas: vec![],
        error: None,
    };
    let topic = |&(name, count): &(&str, i32)| {
        let topic = Topic {
            name: Arc::from(name),
            id: topic_id(name),
            internal: false,
            error: None,
            partitions: (0..count).map(partition).collect(),
        };
        (Arc::from(name), Arc::new(topic))
    };
    Arc::new(Cluster {
        brokers: (1..=3).map(|id| (NodeId(id), broker(id))).collect(),
        topics: topics.iter().map(topic).collect(),
        ..Cluster::default()
    })
}

fn topic_id(name: &str) -> TopicId {
    TopicId(Uuid::from_u128(u128::from(name.as_bytes()[0])))
}

fn facts(topics: &[(&str, i32)]) -> Response {
    let fact = |&(name, count): &(&str, i32)| TopicSummary {
        name: Arc::from(name),
        id: topic_id(name),
        internal: name.starts_with("__"),
        partitions: Some(count),
    };
    Response::Topics(topics.iter().map(fact).collect())
}

fn keys(list: &[(&str, i32)]) -> BTreeSet<TopicPartition> {
    list.iter()
        .map(|&(topic, number)| TopicPartition::new(topic, number))
        .collect()
}

fn offsets(list: &[(&str, i32, i64)]) -> BTreeMap<TopicPartition, CommittedOffset> {
    let one = |&(topic, number, offset): &(&str, i32, i64)| {
        (TopicPartition::new(topic, number), CommittedOffset::new(Offset(offset)))
    };
    list.iter().map(one).collect()
}

fn lost() -> Result<Response, Arc<RequestError>> {
    Err(Arc::new(RequestError::UnknownBroker { node: 1 }))
}

/// A core with a simulated clock.
struct Bench {
    core: Core,
    now: Moment,
    /// The unanswered requests.
    open: Vec<Request>,
    /// All other effects.
    happened: Vec<Effect>,
    wake: Option<Moment>,
}

impl Bench {
    fn new(config: CoreConfig) -> Bench {
        Bench {
            core: Core::new(config, picture(&[("t", 2)])),
            now: Moment(1_000_000),
            open: Vec::new(),
            happened: Vec::new(),
            wake: None,
        }
    }

    /// A core that is subscribed to `t`, while the program polls.
    fn subscribed(config: CoreConfig) -> Bench {
        let mut bench = Bench::new(config);
        bench.core.poll_started(bench.now);
        bench.step(Event::Subscribe(topics(&["t"])));
        bench
    }

    /// Handles an event and returns the effects, one line each, without metadata and similar routine effects.
    fn step(&mut self, event: Event) -> Vec<String> {
        let mut effects = Vec::new();
        self.wake = self.core.step(self.now, event, &mut effects);
        self.core.validate();
        let mut lines = Vec::new();
        for effect in effects {
            lines.extend(show(&effect));
            match effect {
                Effect::Send(request) => self.open.push(request),
                other => self.happened.push(other),
            }
        }
        lines
    }

    fn later(&mut self, by: Duration) -> Vec<String> {
        self.now = self.now + by;
        self.step(Event::Tick)
    }

    /// Answers the oldest open request of this kind.
    fn answer(&mut self, call: &str, answer: Response) -> Vec<String> {
        self.outcome(call, Ok(answer))
    }

    fn outcome(&mut self, call: &str, outcome: Result<Response, Arc<RequestError>>) -> Vec<String> {
        let index = self.open.iter().position(|request| name(&request.call) == call);
        let request = self
            .open
            .remove(index.unwrap_or_else(|| panic!("no {call} in {:?}", self.open)));
        self.step(Event::Answered {
            id: request.id,
            outcome,
        })
    }

    fn coordinator(&mut self, node: i32) -> Vec<String> {
        let answer = Response::Coordinator {
            code: ErrorCode::None,
            node: NodeId(node),
            message: String::new(),
        };
        self.answer("find", answer)
    }

    /// The program carries out the next turn.
    fn turn(&mut self) -> (String, Vec<String>) {
        let turn = self.core.turn().expect("a turn").clone();
        let kind = match turn.kind {
            TurnKind::Revoke => "revoke",
            TurnKind::Lose => "lose",
            TurnKind::Assign => "assign",
        };
        let shown = format!("{kind} {}", list(&turn.partitions));
        let begun = BTreeSet::new();
        (
            shown.trim().to_owned(),
            self.step(Event::TurnDone { turn: turn.id, begun }),
        )
    }

    /// The program takes its turn, as expected, and then these requests are sent.
    #[track_caller]
    fn takes_turn(&mut self, expected: &str, then: &[&str]) {
        let (turn, sent) = self.turn();
        assert_eq!(
            (turn.as_str(), sent),
            (expected, then.iter().map(ToString::to_string).collect())
        );
    }
}

fn topics(names: &[&str]) -> Subscription {
    Subscription::Topics(names.iter().map(|&name| Arc::from(name)).collect())
}

fn name(call: &Call) -> &'static str {
    match call {
        Call::FindCoordinator => "find",
        Call::Topics(_) => "topics",
        Call::Join(_) => "join",
        Call::Sync(_) => "sync",
        Call::Heartbeat(_) => "heartbeat",
        Call::Leave { .. } => "leave",
        Call::ConsumerHeartbeat(_) => "beat",
        Call::Commit { .. } => "commit",
        Call::Committed { .. } => "committed",
    }
}

fn list<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    items.join(" ")
}

fn who(identity: &Identity) -> String {
    let instance = identity
        .instance_id
        .as_ref()
        .map(|id| format!("/{id}"))
        .unwrap_or_default();
    format!("{}@{}{instance}", identity.member_id, identity.generation)
}

fn show(effect: &Effect) -> Option<String> {
    Some(match effect {
        Effect::Send(request) => show_call(&request.call),
        Effect::Begin(parts) => {
            let parts = parts.iter().map(|(key, begin)| match begin {
                Begin::At { offset, .. } => format!("{key}:{offset}"),
                Begin::Nothing => format!("{key}:none"),
                Begin::Refused(code) => format!("{key}:{}", code.name()),
            });
            format!("begin {}", list(parts))
        }
        Effect::CommitProcessed => "commit processed".to_owned(),
        Effect::Settle { waiter, outcome } => match outcome {
            Settled::Committed(Ok(())) => format!("{waiter} stored"),
            Settled::Committed(Err(failure)) => format!("{waiter} {failure}"),
            Settled::Offsets(Ok(found)) => {
                let found = found
                    .iter()
                    .map(|(key, committed)| format!("{key}:{}", committed.offset));
                format!("{waiter} is told {}", list(found))
            }
            Settled::Offsets(Err(failure)) => format!("{waiter} {failure}"),
            Settled::Left => format!("{waiter} left"),
        },
        Effect::Want(_) | Effect::Refresh => return None,
    })
}

fn show_call(call: &Call) -> String {
    match call {
        Call::FindCoordinator => "find".to_owned(),
        Call::Topics(TopicQuery::All) => "topics all".to_owned(),
        Call::Topics(TopicQuery::Names(names)) => format!("topics {}", list(names)),
        Call::Topics(TopicQuery::Ids(ids)) => format!("topics by id, {}", ids.len()),
        Call::Join(call) => {
            let facts = read_subscription("", None, &call.protocols[0].1).unwrap();
            let names = call.protocols.iter().map(|(name, _)| *name);
            let owned = if facts.owned.is_empty() {
                String::new()
            } else {
                format!(" owns {}", list(&facts.owned))
            };
            format!(
                "join {} [{}] {}{owned}",
                who(&call.identity),
                list(names),
                list(&facts.topics)
            )
        }
        Call::Sync(call) => {
            let given = call
                .assignments
                .iter()
                .map(|(member, bytes)| format!(" {member}=[{}]", list(read_assignment(bytes).unwrap())));
            format!(
                "sync {} {}{}",
                who(&call.identity),
                call.protocol,
                given.collect::<String>()
            )
        }
        Call::Heartbeat(identity) => format!("heartbeat {}", who(identity)),
        Call::Leave { identity, .. } => format!("leave {}", who(identity)),
        Call::ConsumerHeartbeat(call) => {
            let mut line = format!("beat {}", who(&call.identity));
            if let Some(told) = &call.subscription {
                line += &format!(" wants {}{}", list(&told.topics), told.regex);
            }
            if let Some(owned) = &call.owned {
                line += &format!(" owns {}", list(owned.iter().map(|(_, number)| number)));
            }
            line.trim_end().to_owned()
        }
        Call::Commit { identity, offsets } => {
            let offsets = offsets
                .iter()
                .map(|(key, committed)| format!("{key}:{}", committed.offset));
            format!("commit {} {}", who(identity), list(offsets))
        }
        Call::Committed { identity, partitions } => format!("committed {} {}", who(identity), list(partitions)),
    }
}
