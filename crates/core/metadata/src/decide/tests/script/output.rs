//! Replies and partitions as lines of a script.

use std::fmt::Write as _;

use klamm_metadata_records::requests::PartitionResult;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_types::{ErrorCode, NodeId};

use crate::image::PartitionState;

/// What a reply says: errors, the epoch of a registration, or nothing.
pub(crate) fn outcome(reply: &Reply) -> Vec<String> {
    let codes: Vec<i32> = match reply {
        Reply::RegisterBroker(reply) if reply.error_code == 0 => return vec![format!("epoch {}", reply.broker_epoch)],
        Reply::RegisterBroker(reply) => vec![reply.error_code],
        Reply::UnregisterBroker(reply) => vec![reply.error_code],
        Reply::CreateTopics(reply) => reply.topics.iter().map(|topic| topic.error_code).collect(),
        Reply::RestoreTopic(reply) => vec![reply.error_code],
        Reply::PurgeTopics(reply) => vec![reply.error_code],
        Reply::DeleteTopics(reply) => reply.topics.iter().map(|topic| topic.error_code).collect(),
        Reply::CreatePartitions(reply) => reply.results.iter().map(|topic| topic.error_code).collect(),
        Reply::IncrementalAlterConfigs(reply) => reply.resources.iter().map(|one| one.error_code).collect(),
        Reply::AllocateProducerIds(reply) => vec![reply.error_code],
        Reply::AlterPartition(reply) => {
            let partitions = reply.partitions.iter().map(|partition| partition.error_code);
            std::iter::once(reply.error_code).chain(partitions).collect()
        }
        Reply::ControlledShutdown(reply) => {
            let mut lines: Vec<String> = codes_to_lines([reply.error_code]);
            if !reply.still_led.is_empty() {
                lines.push(format!("still leads {}", reply.still_led.len()));
            }
            if reply.still_needed > 0 {
                lines.push(format!("still needed by {}", reply.still_needed));
            }
            return lines;
        }
        Reply::ElectLeaders(reply) => reply.partitions.iter().map(|one| one.error_code).collect(),
        Reply::AlterClientQuotas(reply) => reply.results.iter().map(|entry| entry.error_code).collect(),
        Reply::AlterReassignments(reply) => with_partitions(reply.error_code, &reply.partitions),
        Reply::ReportDiskFull(reply) => vec![reply.error_code],
        Reply::AlterMirror(_) | Reply::UpdateMirror(_) | Reply::ReportMirror(_) => panic!("scripts have no mirrors"),
        Reply::ManagePlan(_) | Reply::ReportUsage(_) | Reply::UpdatePlan(_) => panic!("scripts have no plans"),
        Reply::AlterDirectories(reply) => with_partitions(reply.error_code, &reply.partitions),
        Reply::CommitDirectories(reply) => with_partitions(reply.error_code, &reply.partitions),
        Reply::CommitTierPointers(reply) => {
            let partitions = reply.partitions.iter().map(|partition| partition.error_code);
            std::iter::once(reply.error_code).chain(partitions).collect()
        }
        Reply::ReportStorage(reply) => vec![reply.error_code],
        Reply::ClaimBucket(reply) => vec![reply.error_code],
        Reply::FinishTierPurge(reply) => vec![reply.error_code],
        Reply::UpdateBackup(reply) => vec![reply.error_code],
        Reply::SetUp(reply) => vec![reply.error_code],
        Reply::ReportDamage(reply) => vec![reply.error_code],
        Reply::UpdateFeatures(reply) => vec![reply.error_code],
        Reply::OperatorElect(reply) => reply.partitions.iter().map(|one| one.error_code).collect(),
        Reply::AlterUserScramCredentials(reply) => reply.results.iter().map(|user| user.error_code).collect(),
        Reply::CreateAccessRules(reply) => reply.results.iter().map(|rule| rule.error_code).collect(),
        Reply::DeleteAccessRules(reply) => reply.results.iter().map(|deleted| deleted.error_code).collect(),
    };
    codes_to_lines(codes)
}

fn with_partitions(code: i32, partitions: &[PartitionResult]) -> Vec<i32> {
    let codes = partitions.iter().map(|partition| partition.error_code);
    std::iter::once(code).chain(codes).collect()
}

fn codes_to_lines(codes: impl IntoIterator<Item = i32>) -> Vec<String> {
    let failed = codes.into_iter().filter(|&code| code != 0);
    failed.map(|code| error_name(code).to_owned()).collect()
}

pub(crate) fn error_name(code: i32) -> &'static str {
    let error = ErrorCode::from_code(i16::try_from(code).unwrap());
    error.expect("a known code").name()
}

/// Formats a partition as one line, without empty lists.
pub(crate) fn show(state: &PartitionState) -> String {
    let list = |nodes: &[NodeId]| nodes.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
    let leader = state.leader.map_or("none".to_string(), |leader| leader.to_string());
    let mut line = format!("leader {leader} epoch {}.{}", state.leader_epoch, state.partition_epoch);
    let mut add = |name: &str, text: String| {
        if !text.is_empty() {
            write!(line, " {name} {text}").unwrap();
        }
    };
    add("isr", list(&state.isr));
    add("elr", list(&state.elr));
    let last_known = state.last_known_elr.iter().map(|known| match known.log_end {
        Some(_) if state.is_stopped(known.broker) => format!("{}@stopped", known.broker),
        Some(end) if end.is_missing() => format!("{}@missing", known.broker),
        Some(end) => format!("{}@{}:{}", known.broker, end.last_epoch, end.end_offset),
        None => known.broker.to_string(),
    });
    add("last", last_known.collect::<Vec<_>>().join(","));
    if state.is_moving() {
        add(
            "moving",
            format!("{} to {}", list(state.original()), list(state.target())),
        );
    }
    add("former", list(&state.former));
    add(
        "doubt",
        state
            .doubt
            .map(|doubt| format!("{:?}", doubt.cause))
            .unwrap_or_default(),
    );
    line
}
