//! The goals of plans: when they are acceptable, and when they are reached.

use std::fmt;

use klamm_metadata::Image;
use klamm_metadata::config::HISTORY_TOPIC;
use klamm_metadata_records::metadata::{GoalKind, Plan};
use klamm_types::{DirectoryId, ErrorCode, NodeId, counted};

use super::brokers::has_replicas;
use super::{Refusal, View, refuse, voters};
use crate::layout::Scope;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Goal<'a> {
    Balance,
    Remove(NodeId),
    /// Remove the broker, but keep its node as a voter.
    RemoveRole(NodeId),
    ReplicationFactor(&'a str, usize),
    /// Empty the broker's directory with this path.
    Drain(NodeId, &'a str),
    Rebuild,
    RelieveDisks,
    Unknown,
}

impl Goal<'_> {
    pub fn of(plan: &Plan) -> Goal<'_> {
        let Some(goal) = &plan.goal else { return Goal::Unknown };
        match goal.kind() {
            GoalKind::Balance => Goal::Balance,
            GoalKind::RemoveBroker => Goal::Remove(NodeId(goal.broker)),
            GoalKind::RemoveBrokerRole => Goal::RemoveRole(NodeId(goal.broker)),
            GoalKind::ReplicationFactor => {
                Goal::ReplicationFactor(&goal.topic, usize::try_from(goal.replication_factor).unwrap_or(0))
            }
            GoalKind::Rebuild => Goal::Rebuild,
            GoalKind::RelieveDisks => Goal::RelieveDisks,
            GoalKind::DrainDirectory => Goal::Drain(NodeId(goal.broker), &goal.directory),
            GoalKind::Unknown => Goal::Unknown,
        }
    }

    pub fn removes(self, broker: NodeId) -> bool {
        matches!(self, Goal::Remove(id) | Goal::RemoveRole(id) if id == broker)
    }

    pub fn drains(self, image: &Image) -> Option<(NodeId, DirectoryId)> {
        let Goal::Drain(broker, path) = self else { return None };
        Some((broker, image.broker(broker)?.directory_at(path)?.id))
    }

    pub fn scope(self) -> Scope {
        match self {
            Goal::Balance => Scope::Balance,
            Goal::Remove(_) | Goal::RemoveRole(_) | Goal::Rebuild => Scope::Leaders,
            Goal::RelieveDisks => Scope::Relief,
            Goal::ReplicationFactor(..) | Goal::Drain(..) | Goal::Unknown => Scope::Required,
        }
    }

    pub fn replication_factor(self, topic: &str) -> Option<usize> {
        match self {
            Goal::ReplicationFactor(name, factor) if name == topic => Some(factor),
            _ => None,
        }
    }

    /// Whether the plan must go on although it has no moves left. The other goals settle for the possible moves.
    pub fn is_unmet(self, image: &Image) -> bool {
        match self {
            Goal::Remove(id) | Goal::RemoveRole(id) => has_replicas(image, id),
            Goal::ReplicationFactor(name, factor) => image.topic_by_name(name).is_some_and(|topic| {
                topic
                    .partitions
                    .iter()
                    .any(|state| state.is_moving() || state.replicas.len() != factor)
            }),
            Goal::Drain(..) => self.drains(image).is_some_and(|(broker, directory)| {
                let mut states = image.partitions().map(|(_, _, state)| state);
                states.any(|state| state.directory_of(broker) == Some(directory))
            }),
            _ => false,
        }
    }

    /// Checks an operator's goal, and returns warnings about its consequences.
    pub fn check(self, view: &View<'_>) -> Result<Vec<String>, Refusal> {
        match self {
            Goal::Balance => Ok(Vec::new()),
            Goal::Remove(id) => {
                check_removal(view.image, id)?;
                voters::check_removal(view, id).map(Vec::from_iter)
            }
            Goal::RemoveRole(id) => {
                check_removal(view.image, id)?;
                voters::check_kept_vote(view, id).map(|warning| vec![warning])
            }
            Goal::ReplicationFactor(topic, factor) => check_factor(view.image, topic, factor),
            Goal::Drain(id, path) => check_drain(view.image, id, path),
            Goal::Rebuild | Goal::RelieveDisks | Goal::Unknown => refuse(
                ErrorCode::InvalidRequest,
                "the goal must be to balance the cluster, to remove a broker, to drain a directory or to set a replication factor",
            ),
        }
    }
}

fn uncordoned(image: &Image) -> Vec<NodeId> {
    image
        .brokers()
        .keys()
        .copied()
        .filter(|&id| !image.is_cordoned(id))
        .collect()
}

fn check_removal(image: &Image, id: NodeId) -> Result<(), Refusal> {
    if image.broker(id).is_none() && !has_replicas(image, id) {
        return refuse(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {id} is not registered"),
        );
    }
    if !image
        .brokers()
        .keys()
        .any(|&other| other != id && image.is_alive(other))
    {
        return refuse(
            ErrorCode::InvalidRequest,
            format!("broker {id} is the only live broker"),
        );
    }
    let targets = uncordoned(image);
    for (topic, _, state) in image.partitions().filter(|(topic, ..)| &*topic.name != HISTORY_TOPIC) {
        let replicas = state.target();
        if replicas.contains(&id) && targets.iter().all(|target| replicas.contains(target)) {
            let message = format!(
                "topic {} has replication factor {}, and no broker is left to take over from broker {id}; add or \
                 uncordon a broker, or lower the replication factor",
                topic.name,
                replicas.len()
            );
            return refuse(ErrorCode::InvalidReplicationFactor, message);
        }
    }
    Ok(())
}

fn check_drain(image: &Image, id: NodeId, path: &str) -> Result<Vec<String>, Refusal> {
    if let Some(reason) = image.lacks_storage("plans for directories") {
        return refuse(ErrorCode::UnsupportedVersion, reason);
    }
    let Some(broker) = image.broker(id) else {
        return refuse(
            ErrorCode::BrokerIdNotRegistered,
            format!("broker {id} is not registered"),
        );
    };
    if broker.directory_states.is_empty() {
        let message =
            format!("broker {id} has only one data directory; `klamm cluster remove {id}` empties the broker");
        return refuse(ErrorCode::InvalidRequest, message);
    }
    let Some(directory) = broker.directory_at(path) else {
        let paths: Vec<&str> = broker.directory_states.iter().map(|one| one.path.as_str()).collect();
        let message = format!("broker {id} has no data directory {path}, only {}", paths.join(", "));
        return refuse(ErrorCode::LogDirNotFound, message);
    };
    let warning = format!("{path} is offline, so its replicas are given up and copied again from their leaders");
    let warning = directory.offline.then_some(warning);
    Ok(warning
        .or_else(|| metadata_warning(image, id, path))
        .into_iter()
        .collect())
}

/// A broker lists first the directory that holds the metadata log, which no plan moves.
pub(super) fn metadata_warning(image: &Image, id: NodeId, path: &str) -> Option<String> {
    let broker = image.broker(id)?;
    let is_first = broker.directory_at(path)?.id == broker.directory_states.first()?.id;
    is_first.then(|| format!("{path} also holds the node's metadata, so it must stay in the node's settings"))
}

fn check_factor(image: &Image, name: &str, factor: usize) -> Result<Vec<String>, Refusal> {
    let Some(topic) = image.topic_by_name(name) else {
        return refuse(
            ErrorCode::UnknownTopicOrPartition,
            format!("topic {name:.249} does not exist"),
        );
    };
    if name == HISTORY_TOPIC {
        let message = format!("{name} has the same replicas as __consumer_offsets; change that topic instead");
        return refuse(ErrorCode::InvalidRequest, message);
    }
    let targets = uncordoned(image);
    let kept = |replicas: &[NodeId]| replicas.iter().filter(|id| !targets.contains(id)).count();
    let max = targets.len()
        + topic
            .partitions
            .iter()
            .map(|state| kept(state.target()))
            .min()
            .unwrap_or(0);
    if !(1..=max).contains(&factor) {
        let message =
            format!("the replication factor must be between 1 and {max}, the number of brokers that can host {name}");
        return refuse(ErrorCode::InvalidReplicationFactor, message);
    }
    let mut warnings = Vec::new();
    if topic.partitions.iter().any(|state| state.target().len() > factor) {
        warnings.push(format!(
            "each partition of {name} will keep only {}",
            counted(factor, "replica")
        ));
    }
    let min_isr = image.min_insync_replicas(name);
    if usize::try_from(min_isr).is_ok_and(|min_isr| factor <= min_isr) {
        warnings.push(format!(
            "with replication factor {factor} and min.insync.replicas={min_isr}, writes stop whenever a replica is down"
        ));
    }
    Ok(warnings)
}

impl fmt::Display for Goal<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Goal::Balance => f.write_str("balance the cluster"),
            Goal::Remove(id) => write!(f, "remove broker {id}"),
            Goal::RemoveRole(id) => write!(f, "remove broker {id} but keep its vote"),
            Goal::ReplicationFactor(topic, factor) => write!(f, "set the replication factor of {topic} to {factor}"),
            Goal::Drain(id, path) => write!(f, "drain {path} of broker {id}"),
            Goal::Rebuild => f.write_str("rebuild lost replicas"),
            Goal::RelieveDisks => f.write_str("relieve nearly full disks"),
            Goal::Unknown => f.write_str("reach an unknown goal"),
        }
    }
}
