//! A heartbeat with epoch 0: creates or migrates the group, settles its topology, and admits the member.

use klamm_types::ErrorCode;

use super::call::{Heartbeat, Profile};
use super::group::{Timer, Transient};
use super::member::Target;
use super::record::Record;
use super::topology::Topology;
use super::{Refusal, current, existing, leave, put, targets, write};
use crate::draft::Draft;
use crate::group::Group as AnyGroup;
use crate::history::{Happened, Removal};

/// Returns the cause of a rebalance, if the join needs one.
pub(super) fn join(draft: &mut Draft<'_>, call: &Heartbeat, topology: &Topology) -> Result<Option<String>, Refusal> {
    claim_name(draft)?;
    adopt(draft, topology)?;
    let (id, settings) = (&call.member, draft.settings);
    let group = current(draft);
    let was_empty = group.is_empty();
    let known = group.members.get(id.as_str()).map(|member| member.profile.clone());
    let bearer = call
        .instance
        .as_ref()
        .and_then(|it| Some((it, group.static_member(it)?)));
    let predecessor = match bearer.filter(|(_, (bearer, _))| bearer != id) {
        Some((instance, (bearer, member))) if !member.progress.is_away() => {
            let message = format!("member {bearer} still has the instance id {instance}");
            return Err(Refusal::new(ErrorCode::UnreleasedInstanceId, message));
        }
        Some((_, (bearer, member))) => {
            let target = group.targets.get(bearer).map(|target| Target::clone(target));
            Some((bearer.to_owned(), member.profile.clone(), target))
        }
        None => None,
    };
    let limit = settings.streams_members_max;
    if known.is_none() && predecessor.is_none() && group.members.len() >= limit {
        let message = format!("the group has reached its maximum size of {limit} (group.streams.max.size)");
        return Err(Refusal::new(ErrorCode::GroupMaxSizeReached, message));
    }
    let profile = profile_of(call, topology);
    let former = match (&known, &predecessor) {
        (Some(former), None) | (None, Some((_, former, _))) => Some(former),
        _ => None,
    };
    let keeps_target = former.is_some_and(|former| {
        // An older client could not finish the warm-ups in the target.
        targets::is_same_place(settings, former, &profile) && (profile.reports_offsets || !former.reports_offsets)
    });
    let cause = (!keeps_target).then(|| format!("member {id} joined"));
    if known.as_ref() != Some(&profile) {
        write(draft, Record::Profile(id.clone(), Some(profile)));
    }
    // A returning static member has a new id, and takes over its former target.
    if let Some((former, _, target)) = predecessor {
        leave::erase(draft, &former);
        write(draft, Record::Target(id.clone(), target));
    }
    if known.is_none() {
        draft.history(Happened::MemberJoined {
            member: id.clone(),
            client_id: call.client.id.clone(),
            client_host: call.client.host.clone(),
        });
    }
    if was_empty && !settings.streams_initial_rebalance_delay.is_zero() {
        let until = draft.at.moment + settings.streams_initial_rebalance_delay;
        put(draft, Transient::Arm(String::new(), Timer::InitialDelay, until));
    }
    Ok(cause)
}

/// Makes sure that no other kind of group has the name. An empty classic group is replaced; offsets stay.
fn claim_name(draft: &mut Draft<'_>) -> Result<(), Refusal> {
    match draft.before() {
        Some(AnyGroup::Classic(group)) if group.is_empty() => {
            let group = draft.name().to_owned();
            draft.record(crate::Record::ClassicGroup { group, value: None });
            Ok(())
        }
        Some(AnyGroup::Classic(_)) => {
            let message = format!(
                "Group {:.249} is not a streams group. It still has members with group.protocol=classic: stop them, \
                 and wait until their sessions have expired.",
                draft.name()
            );
            Err(Refusal::new(ErrorCode::GroupIdNotFound, message))
        }
        Some(_) => existing(draft).map(drop),
        None => draft.admit_group(),
    }
}

/// Java always sends topology epoch 0, so a new release can only be recognized by its topology. The group takes that
/// topology if the application has stopped.
fn adopt(draft: &mut Draft<'_>, topology: &Topology) -> Result<(), Refusal> {
    if let Ok(group) = existing(draft) {
        // The next release may have other processors, and may send no description.
        if !group.is_running() && group.description.is_some() {
            write(draft, Record::Description(None));
        }
        if group.topology.is_same_as(topology) {
            return Ok(());
        }
        if group.is_running() {
            let message = "the group's members run another topology: stop all instances, and wait until the group is \
                           empty before you start the new release";
            return Err(Refusal::new(ErrorCode::InvalidRequest, message));
        }
        for id in group.members.keys() {
            leave::erase(draft, id);
            let (member, cause) = (id.to_string(), Removal::TopologyChanged);
            draft.history(Happened::MemberRemoved { member, cause });
        }
    }
    write(draft, Record::Topology(Some(topology.clone())));
    Ok(())
}

fn profile_of(call: &Heartbeat, topology: &Topology) -> Profile {
    Profile {
        instance: call.instance.clone(),
        rack: call.rack.clone(),
        client: call.client.clone(),
        rebalance_timeout_ms: call.rebalance_timeout_ms,
        topology_epoch: topology.epoch,
        process: call.process.clone().unwrap_or_default(),
        endpoint: call.endpoint.clone(),
        tags: call.tags.clone().unwrap_or_default(),
        reports_offsets: call.offsets.is_some(),
    }
}
