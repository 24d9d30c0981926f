//! History entries as text: what changed and why, without the time.

use std::collections::BTreeSet;

use klamm_metadata_records::metadata::{BrokerStep, Cause};
use klamm_types::NodeId;

use super::{BrokerEntry, ControllerEntry, PartitionEntry, Reason};

/// `leader 2 → 3, epoch 7, ISR 1,2,3 → 1,3: broker 2's process ended (…); 84 ms without a leader`
pub fn partition(entry: &PartitionEntry) -> String {
    let (before, after) = (&entry.before, &entry.after);
    let mut what = Vec::new();
    if let Some(lists) = &entry.reassignment {
        what.push(format!("move {} → {}", join(&lists.original), join(&lists.target)));
    }
    if before.leader != after.leader {
        let name = |leader: Option<NodeId>| leader.map_or_else(|| "none".to_owned(), |id| id.to_string());
        what.push(format!("leader {} → {}", name(before.leader), name(after.leader)));
    } else if let (Some(leader), true) = (after.leader, before.leader_epoch != after.leader_epoch) {
        what.push(format!("leader {leader} re-elected"));
    }
    if before.leader_epoch != after.leader_epoch {
        what.push(format!("epoch {}", after.leader_epoch));
    }
    let lists = [
        ("ISR", &before.isr, &after.isr),
        ("ELR", &before.elr, &after.elr),
        ("last known ELR", &before.last_known_elr, &after.last_known_elr),
    ];
    for (name, before, after) in lists {
        let (before, after) = (set(before), set(after));
        if before != after {
            what.push(format!("{name} {} → {}", list(&before), list(&after)));
        }
    }
    let mut text = format!("{}: {}", what.join(", "), because(entry));
    if let Some(gap) = entry.without_leader_ms {
        text.push_str(&format!("; {gap} ms without a leader"));
    }
    if entry.possible_loss {
        text.push_str("; acknowledged records may be lost");
    }
    text
}

fn because(entry: &PartitionEntry) -> String {
    let (before, after) = (set(&entry.before.isr), set(&entry.after.isr));
    let cause = match (entry.reason.cause, entry.reason.broker) {
        (Cause::IsrChange, Some(leader)) => {
            let joined: BTreeSet<NodeId> = after.difference(&before).copied().collect();
            let left: BTreeSet<NodeId> = before.difference(&after).copied().collect();
            match (joined.is_empty(), left.is_empty()) {
                (false, true) => format!("{} caught up with leader {leader}", brokers(&joined)),
                (true, false) => format!("{} fell behind leader {leader}", brokers(&left)),
                (false, false) => {
                    let (joined, left) = (brokers(&joined), brokers(&left));
                    format!("{joined} caught up with leader {leader}, {left} fell behind")
                }
                (true, true) => format!("leader {leader} requested the change"),
            }
        }
        (cause, Some(broker)) => sentence(cause, &format!("broker {broker}"), &format!("broker {broker}'s")),
        (cause, None) => sentence(cause, "a broker", "a broker's"),
    };
    with_evidence(cause, &entry.reason)
}

/// `broker 2 fenced: its process ended (127.0.0.1:9191 refuses connections); detected after 84 ms`
pub fn broker(id: NodeId, entry: &BrokerEntry) -> String {
    let reason = &entry.reason;
    let cause = || with_evidence(sentence(reason.cause, "it", "its"), reason);
    match entry.step {
        BrokerStep::Registered => {
            let what = format!("broker {id} registered, broker epoch {}", entry.broker_epoch);
            with_evidence(what, reason)
        }
        BrokerStep::Fenced => {
            let noticed = reason.last_contact.map(|last| reason.at.0.saturating_sub(last.0));
            let noticed = noticed.filter(|&after| after > 0 && reason.cause != Cause::SessionTimeout);
            let noticed = noticed.map_or_else(String::new, |after| format!("; detected after {after} ms"));
            format!("broker {id} fenced: {}{noticed}", cause())
        }
        BrokerStep::Unfenced => format!("broker {id} unfenced: {}", cause()),
        BrokerStep::DiskFreed => format!("broker {id} can lead again: {}", cause()),
        BrokerStep::Stopping | BrokerStep::DiskFull => format!("broker {id} is giving up its leaderships: {}", cause()),
        BrokerStep::DirectoryFailed => format!("broker {id} gets no new replicas in a failed directory: {}", cause()),
        BrokerStep::Demoted if reason.cause == Cause::Recovered => {
            format!("broker {id} may rejoin its ISRs: {}", cause())
        }
        BrokerStep::Demoted => format!("broker {id} demoted from its leaderships: {}", cause()),
        BrokerStep::DemotedFromIsrs => format!("broker {id} demoted from its leaderships and ISRs: {}", cause()),
        BrokerStep::Undemoted => format!("broker {id} is no longer demoted: {}", cause()),
        BrokerStep::Unregistered => format!("broker {id} unregistered: {}", cause()),
        BrokerStep::Unknown => format!("broker {id} changed: {}", cause()),
    }
}

/// `controller 3 became the active controller, term 5: controller 1 stopped 41 ms earlier (…)`
pub fn controller(entry: &ControllerEntry) -> String {
    let what = format!(
        "controller {} became the active controller, term {}",
        entry.controller, entry.term
    );
    let Some(predecessor) = entry.reason.broker else {
        return with_evidence(what, &entry.reason);
    };
    let before = entry
        .reason
        .last_contact
        .map(|last| entry.reason.at.0.saturating_sub(last.0));
    let before = before.map_or_else(String::new, |before| format!(" {before} ms earlier"));
    with_evidence(
        format!("{what}: controller {predecessor} stopped{before}"),
        &entry.reason,
    )
}

fn with_evidence(text: String, reason: &Reason) -> String {
    match reason.evidence.as_str() {
        "" => text,
        evidence => format!("{text} ({evidence})"),
    }
}

fn sentence(cause: Cause, it: &str, its: &str) -> String {
    match cause {
        Cause::Unknown => "the cause is unknown to this version".to_owned(),
        Cause::Created => "it was created".to_owned(),
        Cause::Registration => format!("{it} registered again"),
        Cause::SessionTimeout => format!("{its} session timed out"),
        Cause::ProcessEnded => format!("{its} process ended"),
        Cause::ProcessReplaced => format!("{its} process was replaced by another"),
        Cause::NoAnswer => format!("{its} session ended and it did not respond"),
        Cause::Goodbye => format!("{it} shut down"),
        Cause::ControlledShutdown => format!("{it} is shutting down"),
        Cause::CaughtUp => format!("{it} finished starting"),
        Cause::AliveAgain => format!("{it} responded again"),
        Cause::IsrChange => "the leader requested the change".to_owned(),
        Cause::LeaderSteppedAside => format!("{it} asked to be replaced as leader"),
        Cause::PreferredElection => "leadership returned to the preferred replica".to_owned(),
        Cause::UncleanElection => "the topic allows unclean elections".to_owned(),
        Cause::LastKnownElection => "all last known members were back, and this replica has the longest log".to_owned(),
        Cause::OperatorElection => "an operator chose the leader".to_owned(),
        Cause::Damage => format!("{its} replica is damaged"),
        Cause::ReplicaStopped => format!("{its} replica stopped"),
        Cause::LogReported => format!("{it} reported an intact log"),
        Cause::LeaderUnreachable => format!("no follower could reach {it}"),
        Cause::LogsCompared => "the replicas' logs were compared, and this replica has the longest".to_owned(),
        Cause::UnverifiedElection => {
            "the election is unverified, because no other replica has confirmed the restarted leader's log".to_owned()
        }
        Cause::OldCopy => format!("{it} started from an old copy of its data directory"),
        Cause::Objection => format!("{it} holds committed records that the leader lacks"),
        Cause::LateObjection => format!("{it} sets aside committed records, because the leader has replaced them"),
        Cause::Directory => format!("{its} data directory is unreliable"),
        Cause::UncleanStop => format!("{it} may have lost records that were not flushed"),
        Cause::MinIsrLowered => "min.insync.replicas was lowered".to_owned(),
        Cause::EpochFloor => "a log holds a higher leader epoch than the metadata".to_owned(),
        Cause::Unregistered => format!("{it} was removed from the cluster"),
        Cause::QuorumRecovered => "the quorum was rebuilt".to_owned(),
        Cause::MoveStarted => "the move started".to_owned(),
        Cause::MoveFinished => "the move finished".to_owned(),
        Cause::MoveCancelled => "the move was cancelled".to_owned(),
        Cause::DiskFull => format!("{its} disk is full"),
        Cause::DiskFreed => format!("{its} disk has free space again"),
        Cause::CoordinatorMoved => "the group history follows its coordinator".to_owned(),
        Cause::TopicDeleted => "the topic was deleted".to_owned(),
        Cause::MirrorSealing => "the mirror stopped copying to make the topic writable".to_owned(),
        Cause::DirectoryChanged => format!("{its} replica moved to another directory"),
        Cause::TierDisabled => "tiered storage was disabled for the topic".to_owned(),
        Cause::Blocked => format!("{it} could not answer clients"),
        Cause::Slow => format!("{it} is holding up the other brokers"),
        Cause::OperatorDemotion => format!("an operator demoted {it}"),
        Cause::Recovered => format!("{it} has recovered"),
        Cause::OperatorUndemotion => format!("an operator ended {its} demotion"),
        Cause::ControllerElected => "the quorum has a new leader".to_owned(),
    }
}

/// Sorted, so that equal sets look equal.
fn set(nodes: &[NodeId]) -> BTreeSet<NodeId> {
    nodes.iter().copied().collect()
}

fn brokers(nodes: &BTreeSet<NodeId>) -> String {
    let word = if nodes.len() == 1 { "broker" } else { "brokers" };
    format!("{word} {}", list(nodes))
}

fn list(nodes: &BTreeSet<NodeId>) -> String {
    if nodes.is_empty() {
        return "none".to_owned();
    }
    join(nodes)
}

fn join<'a>(nodes: impl IntoIterator<Item = &'a NodeId>) -> String {
    nodes.into_iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
