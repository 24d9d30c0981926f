//! StreamsGroupHeartbeat: checks the member, takes over what it reports, and answers with its next step.

use std::sync::Arc;
use std::time::Duration;

use klamm_types::ErrorCode;

use super::call::{Assignment, Heartbeat, HeartbeatReply, Profile, StatusCode, TaskIds};
use super::group::{Group, Timer, Transient};
use super::layout::Layout;
use super::member::{Member, Progress, Task};
use super::record::Record;
use super::{Refusal, current, endpoints, existing, join, leave, put, queries, reconcile, report, targets, write};
use crate::call::{CallId, milliseconds};
use crate::consumer::member::MemberState;
use crate::consumer::{paced_interval, unknown_member};
use crate::draft::Draft;
use crate::history::Happened;
use crate::reply::Reply;

/// A refused heartbeat changes nothing.
pub(crate) fn heartbeat(draft: &mut Draft<'_>, id: CallId, call: &Heartbeat) {
    let result = call.validate(draft.name()).and_then(|()| match call.member_epoch {
        ..0 => leave::leave(draft, call),
        _ => beat(draft, call),
    });
    if result.is_err() {
        draft.abandon();
    }
    draft.reply(id, Reply::StreamsHeartbeat(Box::new(result)));
}

/// A heartbeat that changes nothing does not copy the group, because its only change comes last.
fn beat(draft: &mut Draft<'_>, call: &Heartbeat) -> Result<HeartbeatReply, Refusal> {
    let cause = match &call.topology {
        Some(topology) => join::join(draft, call, topology)?,
        None => stay(draft, call)?,
    };
    let needs_description = report::update(draft, call);
    let cause = cause.or_else(|| report::ended_warmup(current(draft), &call.member));
    let layout = targets::refresh(draft, cause);
    targets::store_shutdown(draft, call.requests_shutdown.then_some(&call.member));
    targets::update(draft, &layout);
    let before = member(draft, &call.member)?;
    step(draft, call, &before);
    let after = member(draft, &call.member)?;
    let reply = reply(draft, call, &layout, [&before.progress, &after.progress]);
    end_rebalance(draft);
    let until = draft.at.moment + draft.settings.streams_session_timeout;
    put(draft, Transient::Arm(call.member.clone(), Timer::Session, until));
    Ok(HeartbeatReply {
        needs_description,
        ..reply
    })
}

fn member(draft: &mut Draft<'_>, id: &str) -> Result<Arc<Member>, Refusal> {
    current(draft)
        .members
        .get(id)
        .cloned()
        .ok_or_else(|| unknown_member(id))
}

/// The member that has sent a heartbeat other than a join.
pub(super) fn sender<'a>(group: &'a Group, call: &Heartbeat) -> Result<&'a Member, Refusal> {
    let Some(instance) = &call.instance else {
        let member = group.members.get(call.member.as_str());
        return member.map(Arc::as_ref).ok_or_else(|| unknown_member(&call.member));
    };
    match group.static_member(instance) {
        Some((bearer, member)) if bearer == call.member => Ok(member),
        Some((bearer, _)) => Err(Refusal::new(
            ErrorCode::FencedInstanceId,
            format!("member {bearer} now has the instance id {instance}"),
        )),
        None => Err(Refusal::new(
            ErrorCode::UnknownMemberId,
            format!("no member has the instance id {instance}"),
        )),
    }
}

/// Checks the heartbeat of a member that has already joined, and stores its changed fields. Returns the cause of a
/// rebalance, if the changes need one.
fn stay(draft: &mut Draft<'_>, call: &Heartbeat) -> Result<Option<String>, Refusal> {
    let group = existing(draft)?;
    let Member { profile, progress } = sender(group, call)?;
    check_epoch(progress, call)?;
    let invalid = |cause: String| Err(Refusal::new(ErrorCode::InvalidRequest, cause));
    if call.process.as_ref().is_some_and(|process| *process != profile.process) {
        return invalid("a member must join again to change its process id".to_owned());
    }
    let is_known = |id: &String| group.topology.subtopologies.iter().any(|part| part.id == *id);
    if let Some((id, _)) = running(call).find(|(id, _)| !is_known(id)) {
        return invalid(format!("the topology has no subtopology {id:.64}"));
    }
    let updated = Profile {
        rack: call.rack.clone().or_else(|| profile.rack.clone()),
        client: call.client.clone(),
        rebalance_timeout_ms: match call.rebalance_timeout_ms {
            ..0 => profile.rebalance_timeout_ms,
            given => given,
        },
        endpoint: call.endpoint.clone().or_else(|| profile.endpoint.clone()),
        tags: call.tags.as_ref().unwrap_or(&profile.tags).clone(),
        reports_offsets: profile.reports_offsets || call.offsets.is_some(),
        ..profile.clone()
    };
    let has_moved = !targets::is_same_place(draft.settings, profile, &updated);
    if updated != *profile {
        write(draft, Record::Profile(call.member.clone(), Some(updated)));
    }
    Ok(has_moved.then(|| format!("the tags of member {} changed", call.member)))
}

/// A member may be one epoch behind, because a response can get lost, unless it runs tasks that are not assigned to it.
fn check_epoch(progress: &Progress, call: &Heartbeat) -> Result<(), Refusal> {
    let runs_only_its_own = || {
        running(call).all(|(subtopology, partitions)| {
            let subtopology: Arc<str> = Arc::from(subtopology.as_str());
            partitions.iter().all(|&partition| {
                let subtopology = subtopology.clone();
                progress.assigned.contains_key(&Task { subtopology, partition })
            })
        })
    };
    let epoch = call.member_epoch;
    let cause = if matches!(progress.state, MemberState::Unknown(_)) {
        "the member is in a state that this version does not know".to_owned()
    } else if epoch == progress.epoch
        || (epoch < progress.epoch && epoch == progress.previous_epoch && runs_only_its_own())
    {
        return Ok(());
    } else {
        format!("the member is at epoch {}, not {epoch}", progress.epoch)
    };
    let message = format!("{cause}: it must give up its tasks and join again");
    Err(Refusal::new(ErrorCode::FencedMemberEpoch, message))
}

/// The tasks that the heartbeat reports, in all roles.
fn running(call: &Heartbeat) -> impl Iterator<Item = <&TaskIds as IntoIterator>::Item> {
    call.active.iter().chain(&call.standby).chain(&call.warmup).flatten()
}

fn step(draft: &mut Draft<'_>, call: &Heartbeat, member: &Member) {
    let (group, before) = (current(draft), &member.progress);
    let after = match call.member_epoch {
        // A joining member runs nothing, whatever it held before.
        0 => reconcile::next(group, call, &Progress::default()).filter(|after| after != before),
        epoch if epoch == before.epoch => reconcile::next(group, call, before),
        // The member first gets the lost response again, so it is never two epochs behind.
        _ => None,
    };
    let Some(after) = after else { return };
    let (id, must_revoke) = (call.member.clone(), after.state == MemberState::Unrevoked);
    write(draft, Record::Progress(id.clone(), Some(after)));
    if must_revoke {
        let until = draft.at.moment + milliseconds(member.profile.rebalance_timeout_ms);
        put(draft, Transient::Arm(id, Timer::Revocation, until));
    } else if before.state == MemberState::Unrevoked {
        put(draft, Transient::Disarm(id, Timer::Revocation));
    }
}

fn reply(draft: &mut Draft<'_>, call: &Heartbeat, layout: &Layout, [before, after]: [&Progress; 2]) -> HeartbeatReply {
    let (settings, now) = (draft.settings, draft.at.moment);
    let group = current(draft);
    let mut statuses = queries::statuses(group, layout, Some(&call.member));
    if call.version >= 1 {
        statuses.extend(queries::missing_tags(group, &call.member, &settings.streams.rack_tags));
    }
    let longest = settings.streams_heartbeat_interval;
    let paced = |rests| paced_interval(settings, longest, group.members.len(), rests, now.since(group.moved));
    // Java fails if source topics are missing for two intervals.
    let interval = if statuses.iter().any(|it| it.code == StatusCode::MissingSourceTopics) {
        longest
    } else if let Some(until) = group.timers.deadline("", Timer::InitialDelay) {
        // Java logs a warning for each response with a status, and nothing happens before the delay ends.
        until.since(now).max(paced(false)).min(longest)
    } else {
        paced(group.is_stable())
    };
    let is_stale = call.member_epoch != before.epoch || before.assigned != after.assigned;
    let tells = call.member_epoch == 0 || is_stale;
    let assignment = (tells || call.active.is_some()).then(|| Assignment::of_grants(&after.assigned));
    let endpoints_epoch = endpoints::epoch(group, layout);
    let in_ms = |interval: Duration| i32::try_from(interval.as_millis()).unwrap_or(i32::MAX);
    HeartbeatReply {
        member_epoch: after.epoch,
        interval_ms: in_ms(interval),
        task_offset_interval_ms: in_ms(report::interval(settings, &after.assigned)),
        acceptable_recovery_lag: settings.streams.acceptable_recovery_lag,
        needs_description: false,
        statuses,
        // After a failed request, Java reports its tasks again. Other tasks show that it has missed a response.
        assignment: assignment.filter(|assignment| tells || !is_reported(call, assignment)),
        endpoints_epoch,
        endpoints: (endpoints_epoch != call.endpoints_epoch).then(|| endpoints::list(group, layout)),
        missing_topics: layout.missing.clone(),
    }
}

fn is_reported(call: &Heartbeat, assignment: &Assignment) -> bool {
    let equals = |reported: &Option<TaskIds>, assigned: &TaskIds| {
        let reported = reported.iter().flatten();
        reported.filter(|(_, partitions)| !partitions.is_empty()).eq(assigned)
    };
    equals(&call.active, &assignment.active)
        && equals(&call.standby, &assignment.standby)
        && equals(&call.warmup, &assignment.warmup)
}

fn end_rebalance(draft: &mut Draft<'_>) {
    let now = draft.at.wall;
    let group = current(draft);
    if let Some(since) = group.unstable_since.filter(|_| group.is_stable()) {
        let ended = Happened::RebalanceEnded {
            generation: group.stored.epoch,
            members: group.members.len(),
            took_ms: (now.0 - since.0).max(0),
        };
        draft.history(ended);
        put(draft, Transient::Settled);
    }
}
