//! Turns descriptions of topics, share groups and mirrors into problems. This module makes no requests.

use std::collections::BTreeMap;
use std::fmt::Display;

use klamm_types::{counted, short_of_replicas};

use super::{Problem, ProblemArea, Severity};
use crate::admin::{Mirror, MirrorState, Reassignment, ShareGroupStatus, TopicDescription};
use crate::consumer::TopicPartition;

const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// A problem only counts further partitions.
const NAMED_MAX: usize = 5;

type Moves = BTreeMap<TopicPartition, Reassignment>;

/// The broker setting that gives an internal topic's replication factor.
pub(super) fn factor_setting(topic: &str) -> Option<&'static str> {
    match topic {
        OFFSETS_TOPIC | "__klamm_group_history" => Some("offsets.topic.replication.factor"),
        "__transaction_state" | "_schemas" => Some("transaction.state.log.replication.factor"),
        _ => None,
    }
}

/// `required` is the replication factor that the topic should have, or 0 if any factor will do.
pub(super) fn of_topic(topic: &TopicDescription, moves: Option<&Moves>, required: usize) -> Option<Problem> {
    let name = topic.name.as_str();
    let fewest_assigned = topic
        .partitions
        .iter()
        .map(|partition| partition.replicas.len())
        .min()?;
    let factors = topic.partitions.iter().map(|partition| match moves {
        Some(moves) => {
            let moving = moves.get(&TopicPartition::new(name, partition.partition));
            moving.map_or(partition.replicas.len(), |moving| moving.original().len())
        }
        // A surplus replica that is not in sync may be the target of a move.
        None => partition.isr.len().max(fewest_assigned),
    });
    let factors: Vec<usize> = factors.collect();
    let (fewest, most) = (*factors.iter().min()?, *factors.iter().max()?);
    let short: Vec<_> = short_of_replicas(&factors)
        .map(|index| format!("{name}-{index} has {}", factors[index]))
        .collect();
    let text = if most < required {
        format!(
            "this internal topic has {} instead of {required}",
            counted(fewest, "replica")
        )
    } else if short.is_empty() {
        return None;
    } else {
        format!(
            "{} with fewer replicas than the {most} of the others: {}",
            counted(short.len(), "partition"),
            some_of(&short)
        )
    };
    Some(Problem {
        area: ProblemArea::Topic,
        name: Some(name.to_owned()),
        severity: Severity::Warning,
        text,
        advice: format!(
            "add replicas with `klamm topic alter {name} --replication-factor {} --execute`",
            most.max(required)
        ),
    })
}

/// No broker lists the groups of an offline partition.
pub(super) fn of_coordinators(topics: &[TopicDescription]) -> Option<Problem> {
    let offsets = topics.iter().find(|topic| topic.name == OFFSETS_TOPIC)?;
    let is_offline = offsets.partitions.iter().any(|partition| partition.leader.is_none());
    is_offline.then(|| {
        unchecked(
            ProblemArea::Queue,
            None,
            "a partition of __consumer_offsets has no leader",
        )
    })
}

pub(super) fn of_queue(group: &str, status: &ShareGroupStatus) -> Vec<Problem> {
    let problem = |severity, text, advice: &str| Problem {
        area: ProblemArea::Queue,
        name: Some(group.to_owned()),
        severity,
        text,
        advice: advice.to_owned(),
    };
    let mut by_cause: BTreeMap<&String, Vec<&TopicPartition>> = BTreeMap::new();
    for (partition, cause) in &status.stalls {
        by_cause.entry(cause).or_default().push(partition);
    }
    let mut problems = Vec::new();
    for (cause, partitions) in &by_cause {
        let text = format!("stalled in {}: {cause}", some_of(partitions));
        problems.push(problem(
            Severity::Critical,
            text,
            "the queue continues once the cause is fixed",
        ));
    }
    if let Some(fault) = status
        .dead_letter_fault
        .as_ref()
        .filter(|fault| !by_cause.contains_key(fault))
    {
        let advice = "fix the topic or errors.deadletterqueue.topic.name before a rejected record stops the queue";
        problems.push(problem(Severity::Warning, fault.clone(), advice));
    }
    let running = status
        .offsets
        .iter()
        .filter(|(key, _)| !status.stalls.contains_key(key));
    let slowed: Vec<_> = running
        .filter_map(|(key, offset)| Some((key, offset.slowdown()?)))
        .collect();
    if let Some((first, cause)) = slowed.first() {
        let others = match slowed.len() - 1 {
            0 => String::new(),
            more => format!("; also slowed in {}", counted(more, "other partition")),
        };
        let advice = "fix the failing records, spread the work over more keys, or raise the limit";
        problems.push(problem(
            Severity::Warning,
            format!("slowed in {first}: {cause}{others}"),
            advice,
        ));
    }
    let silent = status
        .offsets
        .iter()
        .filter(|(key, offset)| offset.error.is_some() && !status.stalls.contains_key(key));
    let silent: Vec<_> = silent.map(|(key, _)| key).collect();
    if !silent.is_empty() {
        let reason = format!("no leader answered for {}", some_of(&silent));
        problems.push(unchecked(ProblemArea::Queue, Some(group), &reason));
    }
    problems
}

pub(super) fn of_mirror(mirror: &Mirror) -> Vec<Problem> {
    let (name, mut problems) = (&mirror.name, Vec::new());
    let mut report = |severity, text, advice| {
        problems.push(Problem {
            area: ProblemArea::Mirror,
            name: Some(name.clone()),
            severity,
            text,
            advice,
        });
    };
    let mut obstacles: BTreeMap<&String, Vec<&String>> = BTreeMap::new();
    for topic in &mirror.topics {
        if topic.state == MirrorState::Failed {
            let cause = topic.message.as_deref().unwrap_or("the cause is unknown");
            let advice = format!(
                "`klamm mirror recopy {name} {}` deletes the copy and starts again",
                topic.name
            );
            report(
                Severity::Critical,
                format!("topic {} has failed: {cause}", topic.name),
                advice,
            );
        } else if topic.state == MirrorState::SourceDeleted {
            let topic = &topic.name;
            report(
                Severity::Warning,
                format!("topic {topic} was deleted at the source"),
                format!("delete the copy, or keep it with `klamm mirror failover {name} --topics {topic}`"),
            );
        } else if let Some(obstacle) = topic
            .partitions
            .iter()
            .find_map(|partition| partition.obstacle.as_ref())
        {
            obstacles.entry(obstacle).or_default().push(&topic.name);
        }
    }
    let retries = || format!("the mirror keeps retrying; see `klamm mirror status {name}`");
    if let Some(error) = &mirror.error {
        report(
            Severity::Critical,
            format!("cannot follow its source: {error}"),
            retries(),
        );
    }
    for (obstacle, topics) in obstacles {
        report(
            Severity::Warning,
            format!("cannot copy {}: {obstacle}", some_of(&topics)),
            retries(),
        );
    }
    if mirror.paused && !mirror.closed {
        report(
            Severity::Warning,
            "paused".to_owned(),
            format!("`klamm mirror resume {name}` continues the copy"),
        );
    }
    problems
}

pub(super) fn unchecked(area: ProblemArea, name: Option<&str>, reason: &str) -> Problem {
    Problem {
        area,
        name: name.map(str::to_owned),
        severity: Severity::Unchecked,
        text: format!("cannot be checked: {reason}"),
        advice: "this check needs running brokers and the Describe permission".to_owned(),
    }
}

fn some_of(items: &[impl Display]) -> String {
    let named: Vec<String> = items.iter().take(NAMED_MAX).map(ToString::to_string).collect();
    match items.len() - named.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    }
}

/// Apache Kafka reports no `statuses`.
pub(super) fn of_unready_streams_group(group: &str, statuses: &[String]) -> Problem {
    let cause = match statuses {
        [] => "its topics are missing or do not fit its topology".to_owned(),
        _ => statuses.join("; "),
    };
    Problem {
        area: ProblemArea::StreamsGroup,
        name: Some(group.to_owned()),
        severity: Severity::Critical,
        text: format!("not ready: {cause}"),
        advice: "the application processes nothing until its topics are right; `klamm group describe` lists them"
            .to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{NodeId, TopicId};

    use super::*;
    use crate::admin::PartitionDescription;

    /// Each partition is given as its numbers of replicas and in-sync replicas.
    fn text(partitions: &[(i32, i32)], moves: Option<&Moves>, required: usize) -> Option<String> {
        let partitions = partitions
            .iter()
            .zip(0..)
            .map(|(&(replicas, isr), partition)| PartitionDescription {
                partition,
                leader: Some(NodeId(0)),
                leader_epoch: 0,
                replicas: (0..replicas).map(NodeId).collect(),
                isr: (0..isr).map(NodeId).collect(),
                offline: Vec::new(),
            });
        let topic = TopicDescription {
            name: "pay".to_owned(),
            id: TopicId::ZERO,
            internal: false,
            partitions: partitions.collect(),
        };
        of_topic(&topic, moves, required).map(|problem| problem.text)
    }

    #[test]
    fn lost_replicas_are_reported_but_moves_and_lagging_replicas_are_not() {
        let moving = Reassignment {
            replicas: (0..4).map(NodeId).collect(),
            adding: vec![NodeId(3)],
            removing: vec![NodeId(0)],
        };
        let moves = Moves::from([(TopicPartition::new("pay", 0), moving)]);
        for moves in [Some(&moves), None] {
            assert_eq!(text(&[(4, 3), (3, 1)], moves, 3), None);
            assert_eq!(
                text(&[(4, 3), (1, 1)], moves, 0).unwrap(),
                "1 partition with fewer replicas than the 3 of the others: pay-1 has 1"
            );
        }
        assert_eq!(text(&[(1, 1), (1, 1)], None, 0), None);
        assert_eq!(
            text(&[(1, 1), (1, 1)], None, 3).unwrap(),
            "this internal topic has 1 replica instead of 3"
        );
    }
}
