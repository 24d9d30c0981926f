//! The members of share groups: ShareGroupHeartbeat (76) and ShareGroupDescribe (77).

use std::collections::BTreeSet;

use klamm_coordinator::share::{self, Described, DescribedMember, Heartbeat, Refusal, Response};
use klamm_coordinator::{Call, Reply};
use klamm_metadata::access::Operation;
use klamm_types::ErrorCode;
use klamm_wire::share_group_describe_response::{self as described, DescribedGroup};
use klamm_wire::share_group_heartbeat_response::{Assignment, TopicPartitions};
use klamm_wire::{
    ShareGroupDescribeRequest, ShareGroupDescribeResponse, ShareGroupHeartbeatRequest, ShareGroupHeartbeatResponse,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::coordinator::{error_of, for_each, owned};
use super::group_members::caller;
use super::groups::HAS_HIDDEN_TOPICS;
use super::limits::distinct;

/// Kafka's name for its only assignor of share groups.
const ASSIGNOR: &str = "simple";

/// Why a request about a share group failed as a whole.
pub(super) struct Failure {
    pub error: ErrorCode,
    pub message: Option<String>,
}

impl From<ErrorCode> for Failure {
    fn from(error: ErrorCode) -> Failure {
        Failure { error, message: None }
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Failure {
        Failure {
            error: refusal.error,
            message: Some(refusal.message),
        }
    }
}

impl Failure {
    /// The failure of a call that did not get its response. A response to another request is a bug.
    pub fn of(result: Result<Response, Failure>) -> Failure {
        result.err().unwrap_or_else(|| ErrorCode::UnknownServerError.into())
    }

    pub fn text(&self) -> &str {
        self.message.as_deref().unwrap_or(self.error.sentence())
    }
}

/// Joins a share group, keeps the membership alive, or leaves the group.
pub(crate) async fn heartbeat(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ShareGroupHeartbeatRequest<'_> = request.decode(&body)?;
    let names = asked.subscribed_topic_names.as_ref();
    let heartbeat = Heartbeat {
        member: asked.member_id.to_owned(),
        member_epoch: asked.member_epoch,
        rack: owned(asked.rack_id),
        client: caller(client, request),
        connection: Some(client.connection.0),
        subscribed_names: names.map(|names| names.iter().map(|&name| name.to_owned()).collect()),
    };
    let result = send_heartbeat(client, asked.group_id, heartbeat).await;
    let Ok(Response::Heartbeat {
        member_epoch,
        interval_ms,
        assignment,
    }) = result
    else {
        let failure = Failure::of(result);
        return request.answer(&ShareGroupHeartbeatResponse {
            error_code: failure.error.code(),
            error_message: failure.message.as_deref(),
            ..Default::default()
        });
    };
    client.note_share_heartbeat(asked.group_id, asked.member_id, member_epoch);
    let assignment = assignment.map(|topics| {
        let topics = topics.into_iter().map(|(topic, partitions)| TopicPartitions {
            topic_id: topic.0,
            partitions: partitions.into_iter().collect(),
        });
        Assignment {
            topic_partitions: topics.collect(),
        }
    });
    request.answer(&ShareGroupHeartbeatResponse {
        member_id: Some(asked.member_id),
        member_epoch,
        heartbeat_interval_ms: interval_ms,
        assignment,
        ..Default::default()
    })
}

async fn send_heartbeat(client: &Client, group: &str, heartbeat: Heartbeat) -> Result<Response, Failure> {
    let access = admit(client, Operation::Read, group)?;
    for topic in heartbeat.subscribed_names.iter().flatten() {
        access.check(Operation::Describe, Resource::Topic(topic))?;
    }
    heartbeat.validate(group)?;
    coordinate(client, group, share::Request::Heartbeat(heartbeat)).await
}

/// The state and the members of share groups.
pub(crate) async fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ShareGroupDescribeRequest<'_> = request.decode(&body)?;
    let names = distinct(&asked.group_ids);
    let results = for_each(&names, |group| describe_one(client, group)).await;
    let access = client.access();
    let groups = names.iter().zip(&results).map(|(&group_id, result)| match result {
        Ok(group) => DescribedGroup {
            group_id,
            group_state: group.state,
            group_epoch: group.epoch,
            assignment_epoch: group.epoch,
            assignor_name: ASSIGNOR,
            members: group.members.iter().map(member).collect(),
            authorized_operations: access.operations(asked.include_authorized_operations, Resource::Group(group_id)),
            ..Default::default()
        },
        Err(failure) => DescribedGroup {
            group_id,
            error_code: failure.error.code(),
            error_message: match failure.error {
                ErrorCode::InvalidGroupId | ErrorCode::GroupAuthorizationFailed => None,
                _ => Some(failure.text()),
            },
            ..Default::default()
        },
    });
    request.answer(&ShareGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    })
}

async fn describe_one(client: &Client, group: &str) -> Result<Described, Failure> {
    let access = admit(client, Operation::Describe, group)?;
    let described = match coordinate(client, group, share::Request::Describe).await {
        Ok(Response::Described(described)) => described,
        other => return Err(Failure::of(other)),
    };
    let assigned = described.members.iter().flat_map(|member| &member.assignment);
    for topic in BTreeSet::from_iter(assigned.map(|(_, name, _)| name)) {
        let checked = access.check(Operation::Describe, Resource::Topic(topic));
        checked.map_err(|code| Refusal::new(code, HAS_HIDDEN_TOPICS))?;
    }
    Ok(described)
}

fn member(member: &DescribedMember) -> described::Member<'_> {
    let topics = member
        .assignment
        .iter()
        .map(|(id, name, partitions)| described::TopicPartitions {
            topic_id: id.0,
            topic_name: name,
            partitions: partitions.clone(),
        });
    described::Member {
        member_id: &member.member,
        rack_id: member.subscription.rack.as_deref(),
        member_epoch: member.epoch,
        client_id: &member.subscription.client.id,
        client_host: &member.subscription.client.host,
        subscribed_topic_names: member.subscription.names.iter().map(String::as_str).collect(),
        assignment: described::Assignment {
            topic_partitions: topics.collect(),
        },
    }
}

/// Checks the client's permission for the group, and that every broker can read the records of share groups.
pub(super) fn admit<'a>(client: &'a Client, operation: Operation, group: &str) -> Result<Access<'a>, Failure> {
    let access = client.access();
    access.check(operation, Resource::Group(group))?;
    if let Some(message) = client.image().lacks_share_groups() {
        return Err(Refusal::new(ErrorCode::UnsupportedVersion, message).into());
    }
    Ok(access)
}

/// Sends a request that has passed [`admit`] to the group's coordinator.
pub(super) async fn coordinate(client: &Client, group: &str, request: share::Request) -> Result<Response, Failure> {
    send(client, Call::share(group, request)).await
}

pub(super) async fn send(client: &Client, call: Call) -> Result<Response, Failure> {
    if call.group() == Some("") {
        return Err(ErrorCode::InvalidGroupId.into());
    }
    match client.groups().coordinate(call).await {
        Ok(Reply::Share(result)) => Ok((*result)?),
        other => Err(error_of(other).into()),
    }
}
