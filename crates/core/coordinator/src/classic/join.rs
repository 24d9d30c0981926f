//! JoinGroup: checks who may join, chooses the member id, and starts a rebalance if one is needed.
//!
//! A new dynamic member first gets an id (MEMBER_ID_REQUIRED) and joins again with it. If an answer is lost, no member
//! without a client is left behind. Static members are recognized by their instance id.

use std::time::Duration;

use bytes::Bytes;
use klamm_types::ErrorCode;

use super::change::Transient;
use super::group::{Age, Group, Member, Preparing, State, Waits};
use super::rebalance::{
    cause, complete_if_all_joined, join_error, joined, rebalance, rebalance_or_complete, record, remove, sync_error,
};
use super::{classic, put};
use crate::call::{CallId, Join, MemberIdRule, SkipAssignment};
use crate::draft::Draft;
use crate::history::{Happened, Removal};
use crate::record::{ClassicGroup, Record};
use crate::reply::Reply;

/// How long the first JoinGroup of a member may wait. If its client is gone, nothing else would show it.
const NEW_MEMBER_WAIT_MAX: Duration = Duration::from_secs(5 * 60);
/// How many protocols a member may offer. Clients offer one or two, and each is compared with those of all members.
const PROTOCOLS_MAX: usize = 100;

/// Joins a classic group, or one that does not exist yet. Group id and session timeout were checked before.
pub(super) fn join(draft: &mut Draft<'_>, id: CallId, call: &Join) {
    if classic(draft).is_none() {
        if !call.member.is_empty() {
            draft.reply(id, join_error(ErrorCode::UnknownMemberId, &call.member));
            return;
        }
        if let Err(refusal) = draft.admit_group() {
            draft.reply(id, join_error(refusal.error, ""));
            return;
        }
        create(draft);
    }
    if !has_room(draft, &call.member) {
        turn_away(draft, id, &call.member);
        return;
    }
    let accepted = call.protocols.len() <= PROTOCOLS_MAX
        && classic(draft).is_some_and(|group| {
            let names = call.protocols.iter().map(|(name, _)| name.as_str());
            group.accepts_protocols(&call.protocol_type, names)
        });
    if !accepted {
        draft.reply(id, join_error(ErrorCode::InconsistentGroupProtocol, &call.member));
    } else if call.member.is_empty() {
        new_member(draft, id, call);
    } else {
        known_member(draft, id, call);
    }
}

/// Writes a record of the empty group before it has a member, as Kafka does.
fn create(draft: &mut Draft<'_>) {
    let value = ClassicGroup {
        protocol_type: String::new(),
        generation: 0,
        protocol: None,
        leader: None,
        state_timestamp: draft.at.wall.0,
        members: Vec::new(),
    };
    draft.record(Record::ClassicGroup {
        group: draft.name().to_owned(),
        value: Some(value),
    });
}

/// While a rebalance waits for members to join, only those that have joined count. If the limit was lowered, the last
/// members to rejoin are therefore refused.
fn has_room(draft: &mut Draft<'_>, member: &str) -> bool {
    let limit = draft.settings.members_max;
    let Some(group) = classic(draft) else {
        return true;
    };
    let present = group.member(member);
    match group.state {
        State::Empty => true,
        State::PreparingRebalance(_) => present.is_some_and(Member::awaits_join) || group.joined_count() < limit,
        State::CompletingRebalance | State::Stable => present.is_some() || group.members.len() < limit,
    }
}

fn turn_away(draft: &mut Draft<'_>, id: CallId, member: &str) {
    let group = classic(draft);
    if group.is_some_and(|group| group.members.contains_key(member)) {
        remove(draft, member, Removal::GroupFull);
    } else if !member.is_empty() {
        let member = member.to_owned();
        put(draft, Transient::PendingRemoved { member });
    }
    draft.reply(id, join_error(ErrorCode::GroupMaxSizeReached, ""));
}

fn new_member(draft: &mut Draft<'_>, id: CallId, call: &Join) {
    if let Some(instance) = &call.instance {
        let member = member_id(instance, draft.at.draw);
        let holder = classic(draft).and_then(|group| group.static_member(instance));
        match holder.map(str::to_owned) {
            Some(holder) => replace(draft, id, call, Ids { holder, member }),
            None => add(draft, id, call, member),
        }
        return;
    }
    let member = member_id(&call.client.id, draft.at.draw);
    match call.member_id_rule {
        MemberIdRule::Given => add(draft, id, call, member),
        MemberIdRule::Required => {
            draft.reply(id, join_error(ErrorCode::MemberIdRequired, &member));
            let deadline = draft.at.moment + call.session_timeout();
            put(draft, Transient::PendingAdded { member, deadline });
        }
    }
}

fn known_member(draft: &mut Draft<'_>, id: CallId, call: &Join) {
    let Some(group) = classic(draft) else {
        return;
    };
    if group.pending.contains_key(&call.member) {
        match call.instance {
            None => add(draft, id, call, call.member.clone()),
            // Only dynamic members get pending ids. Kafka answers with this error too.
            Some(_) => draft.reply(id, join_error(ErrorCode::UnknownServerError, "")),
        }
        return;
    }
    if let Err(error) = group.check_member(&call.member, call.instance.as_deref()) {
        draft.reply(id, join_error(error, &call.member));
        return;
    }
    let same = group
        .member(&call.member)
        .is_some_and(|member| member.protocols == offered(call));
    let leads = group.is_leader(&call.member);
    let answered = match group.state {
        State::Empty => {
            draft.reply(id, join_error(ErrorCode::UnknownMemberId, &call.member));
            return;
        }
        State::PreparingRebalance(_) => false,
        // The member may not have received the first answer.
        State::CompletingRebalance => same,
        // A leader may rejoin because of changes that its metadata does not show, for example in topics.
        State::Stable => same && !leads,
    };
    if answered {
        let joined = joined(group, &call.member);
        draft.reply(id, Reply::Join(Box::new(joined)));
        return;
    }
    let what = match group.state {
        State::Stable if leads && same => "the leader rejoined:",
        _ => "changed:",
    };
    let cause = cause(what, &call.member, call.reason.as_deref());
    update(draft, id, call, &call.member);
    rebalance_or_complete(draft, &cause);
}

fn add(draft: &mut Draft<'_>, id: CallId, call: &Join, member: String) {
    let Some(group) = classic(draft) else {
        return;
    };
    let is_first = group.members.is_empty();
    extend_initial_delay(draft);
    if is_first {
        let protocol_type = call.protocol_type.clone();
        put(draft, Transient::ProtocolTypeSet { protocol_type });
    }
    draft.history(Happened::MemberJoined {
        member: member.clone(),
        client_id: call.client.id.clone(),
        client_host: call.client.host.clone(),
    });
    let cause = cause("joined:", &member, call.reason.as_deref());
    let added = Member {
        member,
        instance: call.instance.clone(),
        client: call.client.clone(),
        rebalance_timeout_ms: call.rebalance_timeout_ms,
        session_timeout_ms: call.session_timeout_ms,
        protocols: offered(call),
        assignment: Bytes::new(),
        waits: Waits::Join(id),
        age: Age::New,
        session: Some(draft.at.moment + NEW_MEMBER_WAIT_MAX),
    };
    put(draft, Transient::MemberSet(Box::new(added)));
    rebalance_or_complete(draft, &cause);
}

fn extend_initial_delay(draft: &mut Draft<'_>) {
    if let Some(State::PreparingRebalance(Preparing {
        deadline,
        initial: Some(initial),
    })) = classic(draft).map(Group::state)
        && !initial.member_added
    {
        let (deadline, mut initial) = (*deadline, initial.clone());
        initial.member_added = true;
        let initial = Some(initial);
        put(draft, Transient::Preparing(Preparing { deadline, initial }));
    }
}

/// Updates a member from its JoinGroup, which now waits for an answer.
fn update(draft: &mut Draft<'_>, id: CallId, call: &Join, member: &str) {
    let Some(present) = classic(draft).and_then(|group| group.member(member)) else {
        return;
    };
    let mut updated = present.clone();
    updated.protocols = offered(call);
    updated.rebalance_timeout_ms = call.rebalance_timeout_ms;
    updated.session_timeout_ms = call.session_timeout_ms;
    match std::mem::replace(&mut updated.waits, Waits::Join(id)) {
        Waits::Nothing => {}
        // The client has given up the earlier call, otherwise it would not have sent another.
        Waits::Join(former) => draft.reply(former, join_error(ErrorCode::RebalanceInProgress, member)),
        Waits::Sync(former) => draft.reply(former, sync_error(ErrorCode::RebalanceInProgress)),
    }
    if updated.age == Age::Known {
        updated.session = None;
    }
    put(draft, Transient::MemberSet(Box::new(updated)));
}

/// The old and the new member id of a static member.
struct Ids {
    /// The member that had the instance id so far.
    holder: String,
    /// The member that has it from now on.
    member: String,
}

/// A static member rejoins without its member id, after a restart: it gets a new id, and the old one is fenced. If the
/// group is stable and its protocol stays the same, the member gets its partitions back without a rebalance.
fn replace(draft: &mut Draft<'_>, id: CallId, call: &Join, ids: Ids) {
    fence(draft, call, &ids);
    let Some(group) = classic(draft) else {
        return;
    };
    let (state, former_leader) = (group.state.clone(), group.leader.clone());
    put(
        draft,
        Transient::MemberRenamed {
            from: ids.holder.clone(),
            to: ids.member.clone(),
        },
    );
    update(draft, id, call, &ids.member);
    let chosen = classic(draft).and_then(Group::choose_protocol);
    let changes = classic(draft).is_some_and(|group| group.protocol != chosen);
    let cause = cause("returned:", &ids.member, call.reason.as_deref());
    match state {
        State::Stable if !changes => {
            let former_leader = former_leader.unwrap_or_default();
            go_on(draft, id, call, Return { ids, former_leader });
        }
        // The leader may already be computing an assignment for the old id.
        State::Stable | State::CompletingRebalance => rebalance(draft, &cause),
        State::PreparingRebalance(_) => complete_if_all_joined(draft),
        // An empty group has no static members.
        State::Empty => {}
    }
}

/// Answers a waiting call of the old member with FENCED_INSTANCE_ID.
fn fence(draft: &mut Draft<'_>, call: &Join, ids: &Ids) {
    let holder = classic(draft).and_then(|group| group.member(&ids.holder));
    match holder.map(|holder| holder.waits) {
        Some(Waits::Join(waiting)) => draft.reply(waiting, join_error(ErrorCode::FencedInstanceId, &ids.holder)),
        Some(Waits::Sync(waiting)) => draft.reply(waiting, sync_error(ErrorCode::FencedInstanceId)),
        Some(Waits::Nothing) | None => {}
    }
    draft.history(Happened::MemberRemoved {
        member: ids.holder.clone(),
        cause: Removal::Replaced,
    });
    draft.history(Happened::MemberJoined {
        member: ids.member.clone(),
        client_id: call.client.id.clone(),
        client_host: call.client.host.clone(),
    });
}

struct Return {
    ids: Ids,
    former_leader: String,
}

/// Continues the generation without a rebalance: the new id takes the place of the old one.
fn go_on(draft: &mut Draft<'_>, id: CallId, call: &Join, Return { ids, former_leader }: Return) {
    let name = draft.name().to_owned();
    let member = ids.member;
    let Some(group) = classic(draft) else {
        return;
    };
    let record = record(&name, group, |member| member.assignment.clone());
    let mut joined = joined(group, &member);
    match call.skip_assignment {
        // The member still leads, but the others already have their assignments (KIP-814).
        SkipAssignment::Supported => joined.skip_assignment = group.is_leader(&member),
        // Older versions cannot say that. A member that is named as leader would compute an assignment that nobody
        // fetches.
        SkipAssignment::Unsupported => {
            joined.leader = former_leader;
            joined.members.clear();
        }
    }
    draft.record(record);
    put(draft, Transient::JoinAnswered { member });
    draft.reply(id, Reply::Join(Box::new(joined)));
}

/// The member's protocols; of several with the same name, the first.
pub(crate) fn offered(call: &Join) -> Vec<(String, Bytes)> {
    let mut names = std::collections::BTreeSet::new();
    let first = |(name, _): &&(String, Bytes)| names.insert(name.clone());
    call.protocols.iter().filter(first).cloned().collect()
}

/// `<prefix>-<random uuid>`. Long prefixes are cut, because the id has to fit into records and responses.
fn member_id(prefix: &str, draw: u128) -> String {
    const PREFIX_BYTES_MAX: usize = 1024;
    let prefix = &prefix[..prefix.floor_char_boundary(PREFIX_BYTES_MAX)];
    const VERSION_4: u128 = 0x4 << 76;
    const VERSION_BITS: u128 = 0xf << 76;
    const VARIANT: u128 = 0x2 << 62;
    const VARIANT_BITS: u128 = 0x3 << 62;
    let bits = draw & !VERSION_BITS & !VARIANT_BITS | VERSION_4 | VARIANT;
    let hex = format!("{bits:032x}");
    format!(
        "{prefix}-{}-{}-{}-{}-{}",
        &hex[..8],
        &hex[8..12],
        &hex[12..16],
        &hex[16..20],
        &hex[20..]
    )
}
