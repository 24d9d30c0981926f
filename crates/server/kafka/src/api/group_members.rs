//! Members of groups: JoinGroup (11), SyncGroup (14), Heartbeat (12) and LeaveGroup (13) of classic groups, and
//! ConsumerGroupHeartbeat (68), which does all of it for KIP-848 groups.

use bytes::Bytes;
use klamm_coordinator::call::{
    ConsumerHeartbeat, Heartbeat, Join, Leave, LeavingMember, MemberIdChoice, MemberIdRule, PartitionsByTopic,
    SkipAssignment, Sync, SyncProtocol,
};
use klamm_coordinator::consumer::refuse_heartbeat;
use klamm_coordinator::reply::{ConsumerHeartbeatReply, Joined, Left, Synced};
use klamm_coordinator::{Call, Client as GroupClient, Reply};
use klamm_metadata::access::Operation;
use klamm_types::{ErrorCode, TopicId};
use klamm_wire::consumer_group_heartbeat_response::{Assignment, TopicPartitions};
use klamm_wire::join_group_response::JoinGroupResponseMember;
use klamm_wire::leave_group_request::MemberIdentity;
use klamm_wire::leave_group_response::MemberResponse;
use klamm_wire::{
    ConsumerGroupHeartbeatRequest, ConsumerGroupHeartbeatResponse, HeartbeatRequest, HeartbeatResponse,
    JoinGroupRequest, JoinGroupResponse, LeaveGroupRequest, LeaveGroupResponse, SyncGroupRequest, SyncGroupResponse,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::coordinator::{coordinate, error_of, owned};
use super::limits::check_partitions;

const REBALANCE_TIMEOUT_FROM: i16 = 1;
const MEMBER_ID_REQUIRED_FROM: i16 = 4;
const NULL_PROTOCOL_FROM: i16 = 7;
const SKIP_ASSIGNMENT_FROM: i16 = 9;

/// Joins a classic group and waits for its next generation.
pub(crate) async fn join(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: JoinGroupRequest<'_> = request.decode(&body)?;
    let call = Call::Join(Box::new(join_call(client, request, &asked)));
    let joined = match coordinate(client, Operation::Read, call).await {
        Ok(Reply::Join(joined)) => *joined,
        other => Joined {
            error: error_of(other),
            generation: -1,
            protocol_type: None,
            protocol: None,
            leader: String::new(),
            skip_assignment: false,
            member: String::new(),
            members: Vec::new(),
        },
    };
    let protocol = joined.protocol.as_deref();
    let members = joined.members.iter().map(|member| JoinGroupResponseMember {
        member_id: &member.member,
        group_instance_id: member.instance.as_deref(),
        metadata: member.metadata.clone(),
    });
    request.answer(&JoinGroupResponse {
        error_code: joined.error.code(),
        generation_id: joined.generation,
        protocol_type: joined.protocol_type.as_deref(),
        protocol_name: if request.version >= NULL_PROTOCOL_FROM {
            protocol
        } else {
            Some(protocol.unwrap_or(""))
        },
        leader: &joined.leader,
        skip_assignment: joined.skip_assignment,
        member_id: &joined.member,
        members: members.collect(),
        ..Default::default()
    })
}

fn join_call(client: &Client, request: &Request, asked: &JoinGroupRequest<'_>) -> Join {
    let protocols = asked.protocols.iter();
    Join {
        group: asked.group_id.to_owned(),
        member: asked.member_id.to_owned(),
        instance: owned(asked.group_instance_id),
        client: caller(client, request),
        session_timeout_ms: asked.session_timeout_ms,
        rebalance_timeout_ms: if request.version >= REBALANCE_TIMEOUT_FROM {
            asked.rebalance_timeout_ms
        } else {
            asked.session_timeout_ms
        },
        protocol_type: asked.protocol_type.to_owned(),
        // The group keeps these bytes, and a slice would keep the whole request alive.
        protocols: protocols
            .map(|protocol| (protocol.name.to_owned(), Bytes::copy_from_slice(&protocol.metadata)))
            .collect(),
        reason: owned(asked.reason),
        member_id_rule: if request.version >= MEMBER_ID_REQUIRED_FROM {
            MemberIdRule::Required
        } else {
            MemberIdRule::Given
        },
        skip_assignment: if request.version >= SKIP_ASSIGNMENT_FROM {
            SkipAssignment::Supported
        } else {
            SkipAssignment::Unsupported
        },
    }
}

const PROTOCOL_FROM: i16 = 5;

/// Takes the assignments from the group's leader and returns each member's own.
pub(crate) async fn sync(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: SyncGroupRequest<'_> = request.decode(&body)?;
    let protocol = (request.version >= PROTOCOL_FROM).then(|| SyncProtocol {
        protocol_type: owned(asked.protocol_type),
        name: owned(asked.protocol_name),
    });
    let assignments = asked.assignments.iter();
    let call = Call::Sync(Box::new(Sync {
        group: asked.group_id.to_owned(),
        generation: asked.generation_id,
        member: asked.member_id.to_owned(),
        instance: owned(asked.group_instance_id),
        protocol,
        assignments: assignments
            .map(|one| (one.member_id.to_owned(), Bytes::copy_from_slice(&one.assignment)))
            .collect(),
    }));
    let synced = match coordinate(client, Operation::Read, call).await {
        Ok(Reply::Sync(synced)) => synced,
        other => Synced {
            error: error_of(other),
            protocol_type: None,
            protocol: None,
            assignment: Bytes::new(),
        },
    };
    request.answer(&SyncGroupResponse {
        error_code: synced.error.code(),
        protocol_type: synced.protocol_type.as_deref(),
        protocol_name: synced.protocol.as_deref(),
        assignment: synced.assignment,
        ..Default::default()
    })
}

/// Keeps a member of a classic group alive and informs it of rebalances.
pub(crate) async fn heartbeat(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: HeartbeatRequest<'_> = request.decode(&body)?;
    let call = Call::Heartbeat(Heartbeat {
        group: asked.group_id.to_owned(),
        generation: asked.generation_id,
        member: asked.member_id.to_owned(),
        instance: owned(asked.group_instance_id),
    });
    let error = match coordinate(client, Operation::Read, call).await {
        Ok(Reply::Heartbeat(error)) => error,
        // While the coordinator loads, members keep their membership: their session timeouts start once it has loaded.
        Err(ErrorCode::CoordinatorLoadInProgress) => ErrorCode::None,
        other => error_of(other),
    };
    request.answer(&HeartbeatResponse {
        error_code: error.code(),
        ..Default::default()
    })
}

const MEMBERS_FROM: i16 = 3;

/// Removes members from a classic group: one before version 3, one or more from then on.
pub(crate) async fn leave(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: LeaveGroupRequest<'_> = request.decode(&body)?;
    let members = if request.version >= MEMBERS_FROM {
        let member = |member: &MemberIdentity<'_>| LeavingMember {
            member: member.member_id.to_owned(),
            instance: owned(member.group_instance_id),
            reason: owned(member.reason),
        };
        asked.members.iter().map(member).collect()
    } else {
        vec![LeavingMember {
            member: asked.member_id.to_owned(),
            instance: None,
            reason: None,
        }]
    };
    let call = Call::Leave(Leave {
        group: asked.group_id.to_owned(),
        members,
    });
    let left = match coordinate(client, Operation::Read, call).await {
        Ok(Reply::Leave(left)) => left,
        other => Left {
            error: error_of(other),
            members: Vec::new(),
        },
    };
    if request.version < MEMBERS_FROM {
        let one = left.members.first().map_or(ErrorCode::None, |member| member.error);
        let error = if left.error.is_error() { left.error } else { one };
        return request.answer(&LeaveGroupResponse {
            error_code: error.code(),
            ..Default::default()
        });
    }
    let members = left.members.iter().map(|member| MemberResponse {
        member_id: &member.member,
        group_instance_id: member.instance.as_deref(),
        error_code: member.error.code(),
    });
    request.answer(&LeaveGroupResponse {
        error_code: left.error.code(),
        members: members.collect(),
        ..Default::default()
    })
}

const CLIENT_CHOOSES_FROM: i16 = 1;

/// Joins a KIP-848 group, keeps the membership alive, and leaves the group.
pub(crate) async fn consumer_heartbeat(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ConsumerGroupHeartbeatRequest<'_> = request.decode(&body)?;
    let named = asked.topic_partitions.iter().flatten();
    check_partitions(named.map(|topic| ("", topic.partitions.len())))?;
    let call = consumer_call(client, request, &asked);
    let reply = coordinated(client, call).await;
    let assignment = reply.assignment.as_ref().map(|assignment| Assignment {
        topic_partitions: assignment
            .iter()
            .map(|(topic, partitions)| TopicPartitions {
                topic_id: topic.0,
                partitions: partitions.iter().copied().collect(),
            })
            .collect(),
    });
    request.answer(&ConsumerGroupHeartbeatResponse {
        error_code: reply.error.code(),
        error_message: reply.message.as_deref(),
        member_id: reply.member.as_deref(),
        member_epoch: reply.member_epoch,
        heartbeat_interval_ms: reply.heartbeat_interval_ms,
        assignment,
        ..Default::default()
    })
}

async fn coordinated(client: &Client, call: ConsumerHeartbeat) -> ConsumerHeartbeatReply {
    let access = client.access();
    let result = match check(&access, &call) {
        Ok(()) => {
            if let Some(refused) = refuse_heartbeat(&call) {
                return refused;
            }
            let call = Box::new(call);
            let call = match access.reader() {
                Some(reader) => Call::ConsumerHeartbeatOf(reader, call),
                None => Call::ConsumerHeartbeat(call),
            };
            client.groups().coordinate(call).await
        }
        Err(code) => Err(code),
    };
    match result {
        Ok(Reply::ConsumerHeartbeat(reply)) => *reply,
        other => ConsumerHeartbeatReply {
            error: error_of(other),
            message: None,
            member: None,
            member_epoch: 0,
            heartbeat_interval_ms: 0,
            assignment: None,
        },
    }
}

/// Checks that the member may read with the group, and see the topics that it names. The coordinator looks at those
/// that a pattern finds.
fn check(access: &Access<'_>, call: &ConsumerHeartbeat) -> Result<(), ErrorCode> {
    access.check(Operation::Read, Resource::Group(&call.group))?;
    for topic in call.subscribed_names.iter().flatten() {
        access.check(Operation::Describe, Resource::Topic(topic))?;
    }
    Ok(())
}

fn consumer_call(client: &Client, request: &Request, asked: &ConsumerGroupHeartbeatRequest<'_>) -> ConsumerHeartbeat {
    let names = asked.subscribed_topic_names.as_ref();
    ConsumerHeartbeat {
        group: asked.group_id.to_owned(),
        member: asked.member_id.to_owned(),
        member_id: if request.version >= CLIENT_CHOOSES_FROM {
            MemberIdChoice::Client
        } else {
            MemberIdChoice::Coordinator
        },
        member_epoch: asked.member_epoch,
        instance: owned(asked.instance_id),
        rack: owned(asked.rack_id),
        client: caller(client, request),
        rebalance_timeout_ms: asked.rebalance_timeout_ms,
        subscribed_names: names.map(|names| names.iter().map(|&name| name.to_owned()).collect()),
        subscribed_regex: owned(asked.subscribed_topic_regex),
        server_assignor: owned(asked.server_assignor),
        owned: asked.topic_partitions.as_ref().map(|owned| {
            let mut partitions = PartitionsByTopic::new();
            for topic in owned {
                partitions
                    .entry(TopicId(topic.topic_id))
                    .or_default()
                    .extend(&topic.partitions);
            }
            partitions
        }),
    }
}

/// The client's id and host, as shown for group members.
pub(super) fn caller(client: &Client, request: &Request) -> GroupClient {
    GroupClient {
        id: request.client_id().unwrap_or_default().to_owned(),
        host: format!("/{}", client.peer.ip().to_canonical()),
    }
}
