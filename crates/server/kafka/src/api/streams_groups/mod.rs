//! The members of streams groups: StreamsGroupHeartbeat (88) and StreamsGroupDescribe (89).

mod attempts;
mod descriptions;
mod from_wire;
mod internal_topics;
mod to_wire;

use klamm_coordinator::streams::{Described, Heartbeat, HeartbeatReply, Refusal};
use klamm_coordinator::{Call, Reply};
use klamm_metadata::access::Operation;
use klamm_types::ErrorCode;
use klamm_wire::streams_group_describe_response::DescribedGroup;
use klamm_wire::{
    StreamsGroupDescribeRequest, StreamsGroupDescribeResponse, StreamsGroupHeartbeatRequest,
    StreamsGroupHeartbeatResponse,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};

pub(crate) use self::attempts::Attempts;
pub(crate) use self::descriptions::store;
use super::coordinator::{error_of, for_each};
use super::group_members::caller;
use super::groups::HAS_HIDDEN_TOPICS;
use super::limits::{check_partitions, distinct};
use super::share_groups::Failure;

/// Joins a streams group, keeps the membership alive, or leaves the group.
pub(crate) async fn heartbeat(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: StreamsGroupHeartbeatRequest<'_> = request.decode(&body)?;
    let lists = [&asked.active_tasks, &asked.standby_tasks, &asked.warmup_tasks];
    let tasks = lists.into_iter().flatten().flatten();
    check_partitions(tasks.map(|tasks| ("", tasks.partitions.len())))?;
    let offsets = asked.task_offsets.iter().chain(&asked.task_end_offsets);
    check_partitions(offsets.map(|offsets| ("", offsets.len())))?;
    let heartbeat = from_wire::heartbeat(&asked, request.version, caller(client, request));
    match send_heartbeat(client, asked.group_id, heartbeat).await {
        Ok(reply) => request.answer(&to_wire::heartbeat(asked.member_id, &reply)),
        Err(failure) => request.answer(&StreamsGroupHeartbeatResponse {
            error_code: failure.error.code(),
            error_message: failure.message.as_deref(),
            ..Default::default()
        }),
    }
}

async fn send_heartbeat(client: &Client, group: &str, heartbeat: Heartbeat) -> Result<HeartbeatReply, Failure> {
    let access = admit(client, Operation::Read, group)?;
    for topic in heartbeat.topology.iter().flat_map(|topology| topology.topics()) {
        access.check(Operation::Describe, Resource::Topic(topic))?;
    }
    heartbeat.validate(group)?;
    let call = Call::StreamsHeartbeat {
        group: group.to_owned(),
        heartbeat: Box::new(heartbeat),
    };
    let mut reply = match client.groups().coordinate(call).await {
        Ok(Reply::StreamsHeartbeat(result)) => (*result)?,
        other => return Err(for_member(error_of(other)).into()),
    };
    if !reply.missing_topics.is_empty() {
        internal_topics::create(client, group, &reply.missing_topics);
        let names = reply.missing_topics.iter().map(|topic| topic.name.as_str());
        internal_topics::add_causes(client, names, &mut reply.statuses);
    }
    Ok(reply)
}

/// Kafka Streams retries only the errors about coordinators, and stops after any other.
fn for_member(error: ErrorCode) -> ErrorCode {
    match error {
        ErrorCode::NotCoordinator | ErrorCode::CoordinatorLoadInProgress => error,
        _ if error.is_retriable() => ErrorCode::CoordinatorNotAvailable,
        _ => error,
    }
}

/// The state, topology and members of streams groups.
pub(crate) async fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: StreamsGroupDescribeRequest<'_> = request.decode(&body)?;
    let names = distinct(&asked.group_ids);
    let results = for_each(&names, |group| describe_one(client, &asked, group)).await;
    let access = client.access();
    let groups = names.iter().zip(&results).map(|(&group_id, result)| match result {
        Ok(group) => {
            let mut shown = DescribedGroup {
                group_id,
                authorized_operations: access
                    .operations(asked.include_authorized_operations, Resource::Group(group_id)),
                ..to_wire::described(group)
            };
            if asked.include_statuses {
                shown.statuses = to_wire::described_statuses(&group.statuses);
            }
            if asked.include_topology_description {
                descriptions::add_to(&mut shown, group.description.as_ref());
            }
            shown
        }
        Err(failure) => DescribedGroup {
            group_id,
            error_code: failure.error.code(),
            error_message: failure.message.as_deref(),
            ..Default::default()
        },
    });
    request.answer(&StreamsGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    })
}

async fn describe_one(
    client: &Client,
    asked: &StreamsGroupDescribeRequest<'_>,
    group: &str,
) -> Result<Described, Failure> {
    let access = admit(client, Operation::Describe, group)?;
    if group.is_empty() {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    let group = group.to_owned();
    let mut described = match client.groups().coordinate(Call::DescribeStreamsGroup { group }).await {
        Ok(Reply::DescribeStreamsGroup(result)) => (*result)?,
        other => return Err(error_of(other).into()),
    };
    let topics = described.topology.topics();
    let description = described
        .description
        .iter()
        .filter(|_| asked.include_topology_description);
    for topic in topics.iter().copied().chain(description.flat_map(descriptions::topics)) {
        let checked = access.check(Operation::Describe, Resource::Topic(topic));
        checked.map_err(|code| Refusal::new(code, HAS_HIDDEN_TOPICS))?;
    }
    internal_topics::add_causes(client, topics.into_iter(), &mut described.statuses);
    Ok(described)
}

/// Checks the client's permission for the group, and that every broker can read the records of streams groups.
fn admit<'a>(client: &'a Client, operation: Operation, group: &str) -> Result<Access<'a>, Failure> {
    let access = client.access();
    access.check(operation, Resource::Group(group))?;
    if let Some(message) = client.image().lacks_streams_groups() {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message).into());
    }
    Ok(access)
}
