//! Requests that change nothing: OffsetFetch, ListGroups, and DescribeGroups of classic groups.

use std::collections::BTreeSet;

use klamm_metadata::image::is_deleted_name;
use klamm_types::{ErrorCode, TopicId};

use super::Offsets;
use crate::call::{CallId, FetchOffsets, ListGroups, Stability};
use crate::classic;
use crate::draft::{Decision, Draft};
use crate::group::Group;
use crate::record::Committed;
use crate::reply::{
    DescribedGroup, DescribedMember, FetchedOffsets, FetchedPartition, FetchedTopic, ListedGroup, Reply,
};
use crate::shard::Shard;
use crate::{share, streams};

const CLASSIC: &str = "classic";
const CONSUMER: &str = "consumer";
const EMPTY: &str = "Empty";
const DEAD: &str = "Dead";

/// OffsetFetch, for one group. If a group, topic or partition has no offset, the answer is -1 without an error. Who
/// requires stable offsets gets an error where an open transaction may still change one.
pub fn fetch(draft: &mut Draft<'_>, offsets: &Offsets, id: CallId, call: &FetchOffsets) {
    let awaits_rename = draft.awaits_rename;
    let allowed = match draft.group() {
        _ if awaits_rename => Err(ErrorCode::CoordinatorLoadInProgress),
        Some(Group::Consumer(group)) => group.validate_fetch(call.member.as_deref(), call.member_epoch),
        Some(Group::Streams(group)) => group.validate_fetch(call.member.as_deref(), call.member_epoch),
        // The other kinds of group have no member epochs to check.
        Some(Group::Classic(_) | Group::Share(_)) | None => Ok(()),
    };
    let reply = match allowed {
        Err(error) => FetchedOffsets {
            error,
            topics: Vec::new(),
        },
        Ok(()) => FetchedOffsets {
            error: ErrorCode::None,
            topics: match &call.topics {
                Some(_) => named(offsets, call),
                None => all(draft, offsets, call),
            },
        },
    };
    draft.reply(id, Reply::FetchOffsets(reply));
}

fn named(offsets: &Offsets, call: &FetchOffsets) -> Vec<FetchedTopic> {
    let topics = call.topics.iter().flatten().map(|topic| {
        let committed = offsets.by_topic(&call.group).and_then(|topics| topics.get(&topic.name));
        let committed = committed.filter(|_| !is_deleted_name(&topic.name));
        let found = |partition: &i32| committed.and_then(|offsets| offsets.get(partition));
        let partitions = topic.partitions.iter();
        FetchedTopic {
            name: topic.name.clone(),
            id: topic.id,
            partitions: partitions
                .map(|partition| {
                    if is_stable(offsets, call, &topic.name, *partition) {
                        answer(*partition, found(partition))
                    } else {
                        unstable(*partition)
                    }
                })
                .collect(),
        }
    });
    topics.collect()
}

/// All offsets of the group.
fn all(draft: &Draft<'_>, offsets: &Offsets, call: &FetchOffsets) -> Vec<FetchedTopic> {
    let topics = offsets.by_topic(&call.group).into_iter().flatten();
    let topics = topics.filter(|(name, _)| !is_deleted_name(name));
    let topics = topics.map(|(name, committed)| FetchedTopic {
        name: name.clone(),
        id: draft.topics.by_name(name).map_or(TopicId::ZERO, |topic| topic.id),
        partitions: committed
            .iter()
            .map(|(&partition, found)| {
                if is_stable(offsets, call, name, partition) {
                    answer(partition, Some(found))
                } else {
                    unstable(partition)
                }
            })
            .collect(),
    });
    topics.collect()
}

fn is_stable(offsets: &Offsets, call: &FetchOffsets, topic: &str, partition: i32) -> bool {
    call.stability == Stability::Any || !offsets.staged().contains(&call.group, topic, partition)
}

fn unstable(partition: i32) -> FetchedPartition {
    FetchedPartition {
        error: ErrorCode::UnstableOffsetCommit,
        ..answer(partition, None)
    }
}

fn answer(partition: i32, found: Option<&Committed>) -> FetchedPartition {
    let epoch = found.map(|committed| committed.leader_epoch);
    FetchedPartition {
        partition,
        offset: found.map_or(-1, |committed| committed.offset),
        leader_epoch: epoch.filter(|&epoch| epoch != super::MIRRORED_EPOCH).unwrap_or(-1),
        metadata: found.map_or_else(String::new, |committed| committed.metadata.clone()),
        error: ErrorCode::None,
    }
}

/// The groups of the shard that match both filters, sorted by name.
pub fn list_groups(shard: &Shard, id: CallId, filter: &ListGroups) -> Decision {
    let states: BTreeSet<String> = filter.states.iter().map(|state| state.to_lowercase()).collect();
    let types: BTreeSet<String> = filter.types.iter().map(|kind| kind.to_lowercase()).collect();
    let passes = |group: &ListedGroup| {
        (states.is_empty() || states.contains(&group.state.to_lowercase()))
            && (types.is_empty() || types.contains(&group.kind))
    };
    let groups = shard.groups().map(|(name, _)| name);
    let offsets = shard.offsets();
    let names: BTreeSet<&str> = groups
        .chain(offsets.groups())
        .chain(offsets.staged().groups())
        .collect();
    let groups = names
        .into_iter()
        .map(|name| listed(name, shard.group(name)))
        .filter(passes);
    Decision {
        replies: vec![(id, Reply::ListGroups(groups.collect()))],
        ..Decision::default()
    }
}

fn listed(name: &str, group: Option<&Group>) -> ListedGroup {
    let (protocol_type, state, kind) = match group {
        Some(Group::Classic(group)) => (group.protocol_type().unwrap_or_default(), group.state_name(), CLASSIC),
        Some(Group::Consumer(group)) => (CONSUMER, group.state(), CONSUMER),
        Some(Group::Share(group)) => (share::KIND, group.state(), share::KIND),
        Some(Group::Streams(group)) => (streams::KIND, group.state(), streams::KIND),
        None => ("", EMPTY, CLASSIC),
    };
    ListedGroup {
        group: name.to_owned(),
        protocol_type: protocol_type.to_owned(),
        state: state.to_owned(),
        kind: kind.to_owned(),
    }
}

/// DescribeGroups, for one group. A group of another kind is reported as not found.
pub fn describe_group(draft: &mut Draft<'_>, offsets: &Offsets, id: CallId) {
    let name = draft.name();
    let described = match draft.group() {
        Some(Group::Classic(group)) => described(name, group),
        Some(Group::Consumer(_) | Group::Share(_) | Group::Streams(_)) => {
            dead(name, format!("Group {name} is not a classic group."))
        }
        None if offsets.has_group(name) => DescribedGroup {
            error: ErrorCode::None,
            message: None,
            state: EMPTY.to_owned(),
            ..dead(name, String::new())
        },
        None => dead(name, format!("Group {name} not found.")),
    };
    draft.reply(id, Reply::DescribeGroup(Box::new(described)));
}

fn described(name: &str, group: &classic::Group) -> DescribedGroup {
    // Until the members have their assignments, the protocol is not final.
    let protocol = if group.is_stable() { group.protocol() } else { None };
    let members = group.members().map(|member| DescribedMember {
        member: member.member.clone(),
        instance: member.instance.clone(),
        client: member.client.clone(),
        metadata: protocol
            .and_then(|protocol| member.metadata(protocol))
            .cloned()
            .unwrap_or_default(),
        assignment: member.assignment.clone(),
    });
    DescribedGroup {
        error: ErrorCode::None,
        message: None,
        group: name.to_owned(),
        state: group.state_name().to_owned(),
        protocol_type: group.protocol_type().unwrap_or_default().to_owned(),
        protocol: protocol.unwrap_or_default().to_owned(),
        members: members.collect(),
    }
}

fn dead(name: &str, message: String) -> DescribedGroup {
    DescribedGroup {
        error: ErrorCode::GroupIdNotFound,
        message: Some(message),
        group: name.to_owned(),
        state: DEAD.to_owned(),
        protocol_type: String::new(),
        protocol: String::new(),
        members: Vec::new(),
    }
}
