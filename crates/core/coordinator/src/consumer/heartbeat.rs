//! ConsumerGroupHeartbeat: checks the member, takes over what it reports, and answers with its next step.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, Uuid};

use crate::call::{CallId, ConsumerHeartbeat, MemberIdChoice, PartitionsByTopic, Reader};
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::history::{Happened, Removal};
use crate::record::{AssignedPartitions, RecordsOf};
use crate::reply::{ConsumerHeartbeatReply, Reply};
use crate::settings::Settings;

use super::apply::Transient;
use super::group::{Group, Timer};
use super::member::{LEFT, LEFT_FOR_A_WHILE, Member, MemberState};
use super::reconcile::without_epochs;
use super::step::{Hearing, Outcome, Step};
use super::{assignor, leave, migration, step};

/// Why a request is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    pub error: ErrorCode,
    pub message: String,
}

impl Refusal {
    pub fn new(error: ErrorCode, message: impl Into<String>) -> Refusal {
        Refusal {
            error,
            message: message.into(),
        }
    }
}

/// While a group rebalances, the heartbeat interval is the time since its last step divided by this number. In a stable
/// group it is the whole time; it starts short because members often join shortly after one another.
const REBALANCE_INTERVAL_DIVISOR: u32 = 4;

/// What each member adds to the longest heartbeat interval of its group.
const SHARE: Duration = Duration::from_millis(5);

/// See the module. `reader` is given if ACLs decide which topics the member may see.
pub fn heartbeat(draft: &mut Draft<'_>, id: CallId, call: &ConsumerHeartbeat, reader: Option<&Reader>) {
    let answer = validate(call).and_then(|()| match call.member_epoch {
        LEFT | LEFT_FOR_A_WHILE => leave::leave(draft, call),
        _ => beat(draft, call, reader),
    });
    let reply = answer.unwrap_or_else(|refusal| {
        draft.abandon();
        refused(refusal)
    });
    draft.reply(id, Reply::ConsumerHeartbeat(Box::new(reply)));
}

/// The answer to a request that is invalid for any group; `None` if the coordinator has to decide. A broker that is not
/// the coordinator can thus answer it without sending the client there.
pub fn refuse_heartbeat(call: &ConsumerHeartbeat) -> Option<ConsumerHeartbeatReply> {
    validate(call).err().map(refused)
}

pub(crate) fn refused(refusal: Refusal) -> ConsumerHeartbeatReply {
    ConsumerHeartbeatReply {
        error: refusal.error,
        message: Some(refusal.message),
        member: None,
        member_epoch: 0,
        heartbeat_interval_ms: 0,
        assignment: None,
    }
}

/// Checks that do not depend on the group.
fn validate(call: &ConsumerHeartbeat) -> Result<(), Refusal> {
    let invalid = |message: &str| Err(Refusal::new(ErrorCode::InvalidRequest, message));
    let is_blank = |text: &str| text.trim().is_empty();
    let names_itself = call.member_id == MemberIdChoice::Client || call.member_epoch > 0 || call.member_epoch == LEFT;
    if names_itself && is_blank(&call.member) {
        return invalid("the member id is empty");
    }
    if is_blank(&call.group) {
        return invalid("GroupId can't be empty.");
    }
    if call.instance.as_deref().is_some_and(is_blank) {
        return invalid("the instance id is empty");
    }
    if call.rack.as_deref().is_some_and(is_blank) {
        return invalid("the rack id is empty");
    }
    match call.member_epoch {
        0 if call.rebalance_timeout_ms == -1 => return invalid("a joining member must state its rebalance timeout"),
        0 if call.owned.as_ref().is_none_or(|owned| !owned.is_empty()) => {
            return invalid("a joining member must send an empty list of owned partitions");
        }
        0 if call.subscribed_names.is_none() && call.subscribed_regex.is_none() => {
            return invalid("a joining member must state its subscription");
        }
        LEFT_FOR_A_WHILE if call.instance.is_none() => return invalid("only static members can leave temporarily"),
        epoch if epoch < LEFT_FOR_A_WHILE => return invalid("the member epoch is out of range"),
        _ => {}
    }
    match &call.server_assignor {
        Some(name) if !assignor::NAMES.contains(&name.as_str()) => Err(Refusal::new(
            ErrorCode::UnsupportedAssignor,
            format!(
                "ServerAssignor {name} is not supported. Supported assignors: {}.",
                assignor::NAMES.join(", ")
            ),
        )),
        _ => Ok(()),
    }
}

fn beat(
    draft: &mut Draft<'_>,
    call: &ConsumerHeartbeat,
    reader: Option<&Reader>,
) -> Result<ConsumerHeartbeatReply, Refusal> {
    if let Some(reply) = nothing_new(draft, call, reader) {
        return Ok(reply);
    }
    find_group(draft, call)?;
    let limit = draft.settings.consumer_members_max;
    let fresh_id = Uuid::from_u128(draft.at.draw).to_string();
    if let Some(group) = consumer(draft)
        && group.members.len() >= limit
        && (call.member.is_empty() || !group.members.contains_key(&call.member))
    {
        return Err(Refusal::new(
            ErrorCode::GroupMaxSizeReached,
            format!("the group has reached its maximum size of {limit}"),
        ));
    }
    let id = if call.member.is_empty() {
        fresh_id
    } else {
        call.member.clone()
    };
    let before = match &call.instance {
        None => find_dynamic(draft, call, &id)?,
        Some(instance) => find_static(draft, call, &id, instance)?,
    };
    let mut after = before.clone().unwrap_or_default();
    update(&mut after, call);
    let was_classic = before.as_ref().is_some_and(Member::is_classic);
    let known = before.clone().unwrap_or_default();
    let hearing = if call.member_epoch == 0 || call.member_epoch == known.epoch {
        Hearing::UpToDate
    } else {
        Hearing::AnAnswerBehind
    };
    let outcome = step::advance(
        draft,
        Step {
            id: &id,
            before,
            after,
            owned: call.owned.as_ref(),
            hearing,
            reader,
        },
    )?;
    if was_classic {
        for timer in [Timer::Join, Timer::Sync] {
            disarm(draft, &id, timer);
        }
    }
    let session = draft.settings.consumer_session_timeout;
    arm(draft, &id, Timer::Session, session);
    Ok(reply(draft, call, &known, id, &outcome))
}

/// The answer if neither the member nor the group has anything new. Most heartbeats end here.
fn nothing_new(
    draft: &mut Draft<'_>,
    call: &ConsumerHeartbeat,
    reader: Option<&Reader>,
) -> Option<ConsumerHeartbeatReply> {
    let Some(AnyGroup::Consumer(group)) = draft.before() else {
        return None;
    };
    let member = group.members.get(&call.member)?;
    let known = call.member_epoch == member.epoch
        && member.is_settled(group.target_epoch)
        && group.epoch <= group.target_epoch
        && group.topics_checked
        && !member.is_classic()
        && !group.is_stranger(&call.member, reader, draft.topics)
        && says_nothing_new(member, call);
    if !known {
        return None;
    }
    let session = draft.settings.consumer_session_timeout;
    arm(draft, &call.member, Timer::Session, session);
    let tells = is_full(call) || owns_other(call.owned.as_ref(), &member.assigned);
    Some(ConsumerHeartbeatReply {
        error: ErrorCode::None,
        message: None,
        member: Some(call.member.clone()),
        member_epoch: member.epoch,
        heartbeat_interval_ms: interval_ms(draft, group.members.len(), group.is_stable(), group.moved),
        assignment: tells.then(|| without_epochs(&member.assigned)),
    })
}

fn says_nothing_new(member: &Member, call: &ConsumerHeartbeat) -> bool {
    // The request may name a topic twice.
    let names = call.subscribed_names.as_ref().is_none_or(|names| {
        let names: BTreeSet<&String> = names.iter().collect();
        names.into_iter().eq(&member.subscribed_names)
    });
    // A member that changes between dynamic and static needs the full checks.
    call.instance == member.instance
        && call.rack.as_ref().is_none_or(|rack| member.rack.as_ref() == Some(rack))
        && (call.rebalance_timeout_ms == -1 || call.rebalance_timeout_ms == member.rebalance_timeout_ms)
        && call
            .server_assignor
            .as_ref()
            .is_none_or(|assignor| member.server_assignor.as_ref() == Some(assignor))
        && call
            .subscribed_regex
            .as_ref()
            .is_none_or(|regex| *regex == member.subscribed_regex)
        && call.client == member.client
        && names
}

/// Makes sure that the group is a KIP-848 group or does not exist yet. A classic group is converted if a member joins.
fn find_group(draft: &mut Draft<'_>, call: &ConsumerHeartbeat) -> Result<(), Refusal> {
    match draft.before() {
        Some(AnyGroup::Consumer(_)) => Ok(()),
        Some(AnyGroup::Share(_)) => Err(Refusal::new(ErrorCode::GroupIdNotFound, "the group is a share group")),
        Some(AnyGroup::Streams(_)) => Err(Refusal::new(ErrorCode::GroupIdNotFound, "the group is a streams group")),
        Some(AnyGroup::Classic(_)) | None if call.member_epoch != 0 => Err(Refusal::new(
            ErrorCode::GroupIdNotFound,
            "there is no such consumer group",
        )),
        Some(AnyGroup::Classic(group)) => migration::to_consumer(draft, group),
        None => draft.admit_group(),
    }
}

fn find_dynamic(draft: &mut Draft<'_>, call: &ConsumerHeartbeat, id: &str) -> Result<Option<Member>, Refusal> {
    let member = consumer(draft).and_then(|group| group.members.get(id));
    match member {
        Some(member) => {
            check_epoch(member, call)?;
            Ok(Some(Member::clone(member)))
        }
        None if call.member_epoch == 0 => Ok(None),
        None => Err(unknown_member(id)),
    }
}

fn find_static(
    draft: &mut Draft<'_>,
    call: &ConsumerHeartbeat,
    id: &str,
    instance: &str,
) -> Result<Option<Member>, Refusal> {
    let group = consumer(draft);
    let Some((bearer, member)) = group.and_then(|group| group.static_member(instance)) else {
        let same_id = consumer(draft).and_then(|group| group.members.get(id));
        let same_id = same_id.map(|member| Member::clone(member));
        return if call.member_epoch == 0 {
            Ok(same_id)
        } else {
            Err(Refusal::new(
                ErrorCode::UnknownMemberId,
                format!("no member has the instance id {instance}"),
            ))
        };
    };
    // The same member repeats its join, because the answer was lost.
    if bearer == id {
        check_epoch(member, call)?;
        return Ok(Some(member.clone()));
    }
    if call.member_epoch != 0 {
        return Err(Refusal::new(
            ErrorCode::FencedInstanceId,
            format!("member {bearer} now has the instance id {instance}"),
        ));
    }
    if !member.is_classic() && member.epoch != LEFT_FOR_A_WHILE {
        return Err(Refusal::new(
            ErrorCode::UnreleasedInstanceId,
            format!("member {bearer} still has the instance id {instance}"),
        ));
    }
    let bearer = bearer.to_owned();
    Ok(replace(draft, &bearer, id))
}

/// Gives a returning static member its new id. It keeps its target and partitions.
pub(super) fn replace(draft: &mut Draft<'_>, former: &str, id: &str) -> Option<Member> {
    let records = RecordsOf(draft.name());
    let group = consumer(draft)?;
    let target = group.targets.get(former).map(|target| PartitionsByTopic::clone(target));
    let was_away = group.members.get(former)?.epoch == LEFT_FOR_A_WHILE;
    let member = Member {
        epoch: 0,
        previous_epoch: 0,
        ..Member::clone(group.members.get(former)?)
    };
    for record in records.without_member(former) {
        draft.record(record);
    }
    draft.record(records.member(id, Some(member.metadata())));
    draft.record(records.target(id, Some(target.unwrap_or_default())));
    draft.record(records.current(id, Some(member.current())));
    if !was_away {
        draft.history(Happened::MemberRemoved {
            member: former.to_owned(),
            cause: Removal::Replaced,
        });
    }
    draft.history(Happened::MemberJoined {
        member: id.to_owned(),
        client_id: member.client.id.clone(),
        client_host: member.client.host.clone(),
    });
    Some(member)
}

/// Checks the member epoch. A member may be one epoch behind, because an answer can get lost, unless it claims
/// partitions that it was not given. Kafka accepts this only with a list of owned partitions, and so fences a member
/// that repeats its request unchanged; Klamm answers it again.
fn check_epoch(member: &Member, call: &ConsumerHeartbeat) -> Result<(), Refusal> {
    let epoch = call.member_epoch;
    let owns_nothing = call.owned.as_ref().is_some_and(|owned| owned.is_empty());
    if matches!(member.state, MemberState::Unknown(_)) && !owns_nothing {
        return Err(Refusal::new(
            ErrorCode::FencedMemberEpoch,
            "the member is in a state that this version does not know: it must give up its partitions and join again",
        ));
    }
    if epoch == 0 || epoch == member.epoch {
        return Ok(());
    }
    let owns_only_its_own = call.owned.as_ref().is_none_or(|owned| {
        owned.iter().all(|(topic, partitions)| {
            let assigned = member.assigned.get(topic);
            partitions
                .iter()
                .all(|partition| assigned.is_some_and(|assigned| assigned.contains_key(partition)))
        })
    });
    if epoch < member.epoch && epoch == member.previous_epoch && owns_only_its_own {
        return Ok(());
    }
    Err(Refusal::new(
        ErrorCode::FencedMemberEpoch,
        format!(
            "the member is at epoch {}, not {epoch}: it must give up its partitions and join again",
            member.epoch
        ),
    ))
}

fn update(member: &mut Member, call: &ConsumerHeartbeat) {
    if call.instance.is_some() {
        member.instance.clone_from(&call.instance);
    }
    if call.rack.is_some() {
        member.rack.clone_from(&call.rack);
    }
    if call.rebalance_timeout_ms != -1 {
        member.rebalance_timeout_ms = call.rebalance_timeout_ms;
    }
    if call.server_assignor.is_some() {
        member.server_assignor.clone_from(&call.server_assignor);
    }
    if let Some(names) = &call.subscribed_names {
        member.subscribed_names = names.iter().cloned().collect();
    }
    if let Some(regex) = &call.subscribed_regex {
        member.subscribed_regex.clone_from(regex);
    }
    member.client.clone_from(&call.client);
    member.classic = None;
}

fn reply(
    draft: &Draft<'_>,
    call: &ConsumerHeartbeat,
    before: &Member,
    id: String,
    outcome: &Outcome,
) -> ConsumerHeartbeatReply {
    let member = &outcome.member;
    // A member that is an epoch behind, or owns other partitions than assigned, may have missed the last answer.
    let tells = is_full(call)
        || member.assigned != before.assigned
        || call.member_epoch != before.epoch
        || owns_other(call.owned.as_ref(), &member.assigned);
    ConsumerHeartbeatReply {
        error: ErrorCode::None,
        message: None,
        member: Some(id),
        member_epoch: member.epoch,
        heartbeat_interval_ms: interval_ms(draft, outcome.members, outcome.is_stable, outcome.moved),
        assignment: tells.then(|| without_epochs(&member.assigned)),
    }
}

/// Whether the member joins or sends all its fields. The answer then contains the whole assignment.
fn is_full(call: &ConsumerHeartbeat) -> bool {
    let subscribes = call.subscribed_names.is_some() || call.subscribed_regex.is_some();
    call.member_epoch == 0 || (call.rebalance_timeout_ms != -1 && subscribes && call.owned.is_some())
}

fn owns_other(owned: Option<&PartitionsByTopic>, assigned: &AssignedPartitions) -> bool {
    owned.is_some_and(|owned| {
        owned.len() != assigned.len()
            || owned
                .iter()
                .zip(assigned)
                .any(|((topic, owned), (other, assigned))| topic != other || !owned.iter().eq(assigned.keys()))
    })
}

fn interval_ms(draft: &Draft<'_>, members: usize, is_stable: bool, moved: Moment) -> i32 {
    let (settings, since) = (draft.settings, draft.at.moment.since(moved));
    let longest = settings.consumer_heartbeat_interval;
    let interval = paced_interval(settings, longest, members, is_stable, since);
    i32::try_from(interval.as_millis()).unwrap_or(i32::MAX)
}

/// The heartbeat interval for a member. It is short after a step of the group and then grows with time, faster if the
/// group is stable. Its upper limit grows with the number of members, so that a group sends at most 200 heartbeats per
/// second, unless `longest`, the configured interval, is shorter.
pub(crate) fn paced_interval(
    settings: &Settings,
    longest: Duration,
    members: usize,
    is_stable: bool,
    since_step: Duration,
) -> Duration {
    let long = resting_interval(settings, members).min(longest);
    let short = settings.consumer_reconcile_interval.min(long);
    let interval = if is_stable {
        since_step
    } else {
        since_step / REBALANCE_INTERVAL_DIVISOR
    };
    interval.clamp(short, long)
}

/// The interval at which a stable group of this size sends at most 200 heartbeats per second.
pub(crate) fn resting_interval(settings: &Settings, members: usize) -> Duration {
    let fair = SHARE.saturating_mul(u32::try_from(members).unwrap_or(u32::MAX));
    fair.max(settings.consumer_resting_interval)
}

pub(crate) fn unknown_member(id: &str) -> Refusal {
    Refusal::new(ErrorCode::UnknownMemberId, format!("the group has no member {id}"))
}

/// The group with the changes so far, if it is a KIP-848 group.
pub(super) fn consumer<'d>(draft: &'d mut Draft<'_>) -> Option<&'d Group> {
    match draft.group()? {
        AnyGroup::Consumer(group) => Some(group),
        AnyGroup::Classic(_) | AnyGroup::Share(_) | AnyGroup::Streams(_) => None,
    }
}

pub(super) fn arm(draft: &mut Draft<'_>, member: &str, timer: Timer, wait: Duration) {
    let until = draft.at.moment + wait;
    put(
        draft,
        Transient::Arm {
            member: member.to_owned(),
            timer,
            until,
        },
    );
}

pub(super) fn disarm(draft: &mut Draft<'_>, member: &str, timer: Timer) {
    put(
        draft,
        Transient::Disarm {
            member: member.to_owned(),
            timer,
        },
    );
}

pub(super) fn put(draft: &mut Draft<'_>, change: Transient) {
    draft.transient(crate::group::Transient::Consumer(change));
}
