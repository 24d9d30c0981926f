//! Converts a group with members from one kind to the other (KIP-848, online migration).
//!
//! ```text
//!             first heartbeat of a consumer member
//!   classic ───────────────────────────────────────► consumer, with classic members in it
//!           ◄───────────────────────────────────────
//!             last consumer member is gone, classic ones stay
//! ```
//!
//! All members keep their partitions during the conversion; if some must move, a rebalance follows. An empty group of
//! the other kind is simply removed. Offsets stay in either case.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::ErrorCode;

use crate::call::PartitionsByTopic;
use crate::classic;
use crate::draft::Draft;
use crate::record::{
    AssignedPartitions, ClassicGroup, ClassicMember, ClassicMemberMetadata, ConsumerGroup, ConsumerTargetEpoch, Record,
    RecordsOf,
};
use crate::topics::Topics;

use super::consumer_protocol;
use super::group::{Group, Timer};
use super::heartbeat::{Refusal, arm, consumer};
use super::member::{Member, MemberState};
use super::reconcile::without_epochs;

/// These assignors read no user data from an assignment, so any that a client puts there can be dropped.
const STANDARD_ASSIGNORS: [&str; 4] = ["range", "roundrobin", "sticky", "cooperative-sticky"];

/// Converts a classic group, because a KIP-848 member joins it.
pub(super) fn to_consumer(draft: &mut Draft<'_>, group: &classic::Group) -> Result<(), Refusal> {
    let name = draft.name().to_owned();
    let tombstone = Record::ClassicGroup {
        group: name.clone(),
        value: None,
    };
    if group.is_empty() {
        draft.record(tombstone);
        return Ok(());
    }
    let refuse = |why: &str| Err(Refusal::new(ErrorCode::GroupIdNotFound, why));
    if !draft.settings.consumer_migration_policy.allows_upgrade() {
        return refuse(&format!(
            "Cannot upgrade classic group {name:.249} to consumer group because online upgrade is disabled. \
             Stop all of its members first, or change group.consumer.migration.policy."
        ));
    }
    if !group.uses_consumer_protocol() {
        return refuse("the classic group of this name does not use the consumer protocol");
    }
    if group.member_count() > draft.settings.consumer_members_max {
        return refuse("the classic group of this name has too many members");
    }
    if needs_user_data(group) {
        return refuse(&format!(
            "Cannot upgrade classic group {name:.249} to consumer group because an unsupported custom assignor is in use. \
             Please refer to the documentation or switch to a default assignor before re-attempting the upgrade."
        ));
    }
    let Some(members) = converted(group, draft.topics) else {
        return refuse("the subscriptions or assignments of the classic group of this name cannot be decoded");
    };
    classic::answer_all(draft, ErrorCode::RebalanceInProgress);
    draft.record(tombstone);
    let generation = group.generation();
    for record in records(&name, generation, &members) {
        draft.record(record);
    }
    for (id, member) in &members {
        let session = member.session_timeout(draft.settings);
        arm(draft, id, Timer::Session, session);
    }
    Ok(())
}

/// The coordinator cannot compute the user data of a custom assignor, such as that of Kafka Streams.
fn needs_user_data(group: &classic::Group) -> bool {
    let is_standard = group.protocol().is_some_and(|name| STANDARD_ASSIGNORS.contains(&name));
    !is_standard
        && group
            .members()
            .any(|member| consumer_protocol::has_user_data(&member.assignment))
}

/// The members for the new group; `None` if the metadata of one cannot be decoded.
fn converted(group: &classic::Group, topics: &Topics) -> Option<BTreeMap<String, Member>> {
    let mut taken = BTreeSet::new();
    let mut members = BTreeMap::new();
    for classic in group.members() {
        let chosen = group.protocol().and_then(|protocol| classic.metadata(protocol));
        let metadata = chosen.or_else(|| classic.protocols.first().map(|(_, metadata)| metadata))?;
        let subscription = consumer_protocol::subscription(metadata, topics)?;
        let mut assigned = AssignedPartitions::new();
        for (topic, partitions) in consumer_protocol::assigned(&classic.assignment, topics)? {
            for partition in partitions {
                // A leader may have assigned a partition to two members. Only the first one keeps it.
                if taken.insert((topic, partition)) {
                    let since = group.generation();
                    assigned.entry(topic).or_default().insert(partition, since);
                }
            }
        }
        let member = Member {
            instance: classic.instance.clone(),
            rack: subscription.rack,
            client: classic.client.clone(),
            subscribed_names: subscription.topics,
            subscribed_regex: String::new(),
            rebalance_timeout_ms: classic.rebalance_timeout_ms,
            server_assignor: None,
            classic: Some(ClassicMemberMetadata {
                session_timeout_ms: classic.session_timeout_ms,
                protocols: classic.protocols.clone(),
            }),
            epoch: group.generation(),
            previous_epoch: group.generation(),
            state: MemberState::Stable,
            assigned,
            pending: AssignedPartitions::new(),
        };
        members.insert(classic.member.clone(), member);
    }
    Some(members)
}

fn records(name: &str, generation: i32, members: &BTreeMap<String, Member>) -> Vec<Record> {
    let of_group = RecordsOf(name);
    let epoch = ConsumerGroup {
        epoch: generation,
        metadata_hash: 0,
    };
    let target_epoch = ConsumerTargetEpoch {
        epoch: generation,
        timestamp: 0,
    };
    let mut records = Vec::new();
    for (id, member) in members {
        records.push(of_group.member(id, Some(member.metadata())));
    }
    records.push(of_group.group(Some(epoch)));
    for (id, member) in members {
        records.push(of_group.target(id, Some(without_epochs(&member.assigned))));
    }
    records.push(of_group.target_epoch(Some(target_epoch)));
    for (id, member) in members {
        records.push(of_group.current(id, Some(member.current())));
    }
    records
}

/// Whether only classic members remain without `leaving`, and they can and may form a classic group.
pub(super) fn should_downgrade(draft: &mut Draft<'_>, leaving: &BTreeSet<&str>) -> bool {
    if !draft.settings.consumer_migration_policy.allows_downgrade() {
        return false;
    }
    let limit = draft.settings.members_max;
    let Some(group) = consumer(draft) else {
        return false;
    };
    let mut count = 0;
    for (_, member) in staying(group, leaving) {
        if !member.is_classic() {
            return false;
        }
        count += 1;
    }
    count > 0 && count <= limit && common_protocol(group, leaving).is_some()
}

/// Converts the group to a classic one with the remaining members. If a cause is given, they rebalance.
pub(super) fn to_classic(draft: &mut Draft<'_>, leaving: &BTreeSet<&str>, cause: Option<&str>) {
    let (name, now, topics) = (draft.name().to_owned(), draft.at.wall.0, draft.topics);
    let Some(group) = consumer(draft) else {
        return;
    };
    let Some(protocol) = common_protocol(group, leaving) else {
        return;
    };
    let members: Vec<ClassicMember> = staying(group, leaving)
        .filter_map(|(id, member)| classic_member(id, member, &protocol, topics))
        .collect();
    let value = ClassicGroup {
        protocol_type: classic::CONSUMER_PROTOCOL_TYPE.to_owned(),
        generation: group.epoch,
        protocol: Some(protocol),
        leader: members.first().map(|member| member.member.clone()),
        state_timestamp: now,
        members,
    };
    for tombstone in group.tombstones(&name) {
        draft.record(tombstone);
    }
    draft.record(Record::ClassicGroup {
        group: name,
        value: Some(value),
    });
    if let Some(cause) = cause {
        classic::rebalance(draft, cause);
    }
}

fn classic_member(id: &str, member: &Member, protocol: &str, topics: &Topics) -> Option<ClassicMember> {
    let classic = member.classic.as_ref()?;
    let (_, metadata) = classic.protocols.iter().find(|(name, _)| name == protocol)?;
    let assigned: PartitionsByTopic = without_epochs(&member.assigned);
    Some(ClassicMember {
        member: id.to_owned(),
        instance: member.instance.clone(),
        client: member.client.clone(),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        session_timeout_ms: classic.session_timeout_ms,
        subscription: metadata.clone(),
        assignment: consumer_protocol::assignment(&assigned, metadata, topics),
    })
}

fn staying<'a>(group: &'a Group, leaving: &'a BTreeSet<&str>) -> impl Iterator<Item = (&'a str, &'a Member)> {
    group.members().filter(|(id, _)| !leaving.contains(id))
}

/// The protocol that all remaining members support and most prefer; the first by name if there is a tie.
fn common_protocol(group: &Group, leaving: &BTreeSet<&str>) -> Option<String> {
    let mut supporters: BTreeMap<&str, usize> = BTreeMap::new();
    let mut members = 0;
    for (_, member) in staying(group, leaving) {
        members += 1;
        for (name, _) in &member.classic.as_ref()?.protocols {
            *supporters.entry(name).or_default() += 1;
        }
    }
    supporters.retain(|_, count| *count == members);
    let mut votes: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, member) in staying(group, leaving) {
        let choices = member.classic.as_ref()?.protocols.iter();
        let first = choices
            .map(|(name, _)| name.as_str())
            .find(|name| supporters.contains_key(name))?;
        *votes.entry(first).or_default() += 1;
    }
    let most = votes.values().max()?;
    let chosen = votes.iter().find(|(_, count)| *count == most);
    chosen.map(|(name, _)| (*name).to_owned())
}
