//! Groups as a whole: DescribeGroups (15), ConsumerGroupDescribe (69), ListGroups (16) and DeleteGroups (42).

use std::collections::BTreeSet;

use klamm_coordinator::call::ListGroups;
use klamm_coordinator::reply::{
    DescribedConsumerGroup, DescribedConsumerMember, DescribedGroup, MemberKind, NamedPartitions,
};
use klamm_coordinator::{Call, Reply, reply};
use klamm_metadata::access::Operation;
use klamm_types::ErrorCode;
use klamm_wire::consumer_group_describe_response::{Assignment, Member, TopicPartitions};
use klamm_wire::delete_groups_response::DeletableGroupResult;
use klamm_wire::describe_groups_response::DescribedGroupMember;
use klamm_wire::list_groups_response::ListedGroup;
use klamm_wire::{
    ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse, DeleteGroupsRequest, DeleteGroupsResponse,
    DescribeGroupsRequest, DescribeGroupsResponse, ListGroupsRequest, ListGroupsResponse,
    consumer_group_describe_response, describe_groups_response,
};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::OPERATIONS_NOT_ASKED;

use super::coordinator::{coordinate, error_of, for_each};
use super::limits::{distinct, filter_names};

/// From this version on, a group that does not exist is an error.
const NOT_FOUND_FROM: i16 = 6;

/// State and members of classic groups.
pub(crate) async fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DescribeGroupsRequest<'_> = request.decode(&body)?;
    let names = distinct(&asked.groups);
    let described = for_each(&names, |group| describe_one(client, group)).await;
    let access = client.access();
    let groups = described.iter().map(|group| {
        let operations = access.operations(asked.include_authorized_operations, Resource::Group(&group.group));
        to_wire(group, request.version, operations)
    });
    request.answer(&DescribeGroupsResponse {
        groups: groups.collect(),
        ..Default::default()
    })
}

async fn describe_one(client: &Client, group: &str) -> DescribedGroup {
    let call = Call::DescribeGroup {
        group: group.to_owned(),
    };
    match coordinate(client, Operation::Describe, call).await {
        Ok(Reply::DescribeGroup(described)) => *described,
        other => DescribedGroup {
            error: error_of(other),
            message: None,
            group: group.to_owned(),
            state: String::new(),
            protocol_type: String::new(),
            protocol: String::new(),
            members: Vec::new(),
        },
    }
}

fn to_wire(group: &DescribedGroup, version: i16, operations: i32) -> describe_groups_response::DescribedGroup<'_> {
    let hidden = group.error == ErrorCode::GroupIdNotFound && version < NOT_FOUND_FROM;
    let members = group.members.iter().map(|member| DescribedGroupMember {
        member_id: &member.member,
        group_instance_id: member.instance.as_deref(),
        client_id: &member.client.id,
        client_host: &member.client.host,
        member_metadata: member.metadata.clone(),
        member_assignment: member.assignment.clone(),
    });
    describe_groups_response::DescribedGroup {
        error_code: if hidden { 0 } else { group.error.code() },
        error_message: if version < NOT_FOUND_FROM {
            None
        } else {
            group.message.as_deref()
        },
        group_id: &group.group,
        group_state: &group.state,
        protocol_type: &group.protocol_type,
        protocol_data: &group.protocol,
        members: members.collect(),
        authorized_operations: if group.error.is_error() && !hidden {
            OPERATIONS_NOT_ASKED
        } else {
            operations
        },
    }
}

// Kafka's own words, because scripts search for them.
pub(super) const HAS_HIDDEN_TOPICS: &str =
    "The group has described topic(s) that the client is not authorized to describe.";

/// State and members of KIP-848 groups.
pub(crate) async fn describe_consumer_groups(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ConsumerGroupDescribeRequest<'_> = request.decode(&body)?;
    let names = distinct(&asked.group_ids);
    let access = client.access();
    let described = for_each(&names, |group| describe_consumer_group(client, &access, group)).await;
    let groups = described
        .iter()
        .map(|group| consumer_group_describe_response::DescribedGroup {
            error_code: group.error.code(),
            error_message: group.message.as_deref(),
            group_id: &group.group,
            group_state: &group.state,
            group_epoch: group.group_epoch,
            assignment_epoch: group.assignment_epoch,
            assignor_name: &group.assignor,
            members: group.members.iter().map(member).collect(),
            authorized_operations: access.operations(
                asked.include_authorized_operations && !group.error.is_error(),
                Resource::Group(&group.group),
            ),
        });
    request.answer(&ConsumerGroupDescribeResponse {
        groups: groups.collect(),
        ..Default::default()
    })
}

async fn describe_consumer_group(client: &Client, access: &Access<'_>, group: &str) -> DescribedConsumerGroup {
    let failed = |error| DescribedConsumerGroup {
        error,
        message: None,
        group: group.to_owned(),
        state: String::new(),
        group_epoch: 0,
        assignment_epoch: 0,
        assignor: String::new(),
        members: Vec::new(),
    };
    if group.is_empty() {
        return failed(ErrorCode::InvalidGroupId);
    }
    let call = Call::DescribeConsumerGroup {
        group: group.to_owned(),
    };
    match coordinate(client, Operation::Describe, call).await {
        Ok(Reply::DescribeConsumerGroup(described)) => match check_topics(access, &described) {
            Ok(()) => *described,
            Err(code) => DescribedConsumerGroup {
                message: Some(HAS_HIDDEN_TOPICS.to_owned()),
                ..failed(code)
            },
        },
        other => failed(error_of(other)),
    }
}

/// Checks that the client may see all topics that the group reads, as Kafka does.
fn check_topics(access: &Access<'_>, group: &DescribedConsumerGroup) -> Result<(), ErrorCode> {
    let assignments = group
        .members
        .iter()
        .flat_map(|member| [&member.assignment, &member.target]);
    let topics: BTreeSet<&str> = assignments.flatten().map(|(_, name, _)| name.as_str()).collect();
    for topic in topics {
        access.check(Operation::Describe, Resource::Topic(topic))?;
    }
    Ok(())
}

fn member(member: &DescribedConsumerMember) -> Member<'_> {
    Member {
        member_id: &member.member,
        instance_id: member.instance.as_deref(),
        rack_id: member.rack.as_deref(),
        member_epoch: member.member_epoch,
        client_id: &member.client.id,
        client_host: &member.client.host,
        subscribed_topic_names: member.subscribed_names.iter().map(String::as_str).collect(),
        subscribed_topic_regex: member.subscribed_regex.as_deref(),
        assignment: assignment(&member.assignment),
        target_assignment: assignment(&member.target),
        member_type: match member.kind {
            MemberKind::Classic => 0,
            MemberKind::Consumer => 1,
        },
    }
}

fn assignment(partitions: &NamedPartitions) -> Assignment<'_> {
    let topics = partitions.iter().map(|(id, name, partitions)| TopicPartitions {
        topic_id: id.0,
        topic_name: name,
        partitions: partitions.clone(),
    });
    Assignment {
        topic_partitions: topics.collect(),
    }
}

/// The groups that this broker coordinates.
pub(crate) async fn list(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ListGroupsRequest<'_> = request.decode(&body)?;
    client.usage.note_group_listing();
    let listed = match (filter_names(&asked.states_filter), filter_names(&asked.types_filter)) {
        (Ok(states), Ok(types)) => client.groups().list_groups(ListGroups { states, types }).await,
        (Err(code), _) | (_, Err(code)) => Err(code),
    };
    let (error, groups) = match listed {
        Ok(groups) => (ErrorCode::None, groups),
        Err(code) => (code, Vec::new()),
    };
    let access = client.access();
    let sees_all = access.is_visible(Resource::Cluster);
    let is_visible = |group: &&reply::ListedGroup| sees_all || access.is_visible(Resource::Group(&group.group));
    let groups = groups.iter().filter(is_visible).map(|group| ListedGroup {
        group_id: &group.group,
        protocol_type: &group.protocol_type,
        group_state: &group.state,
        group_type: &group.kind,
    });
    request.answer(&ListGroupsResponse {
        error_code: error.code(),
        groups: groups.collect(),
        ..Default::default()
    })
}

/// Deletes groups without members, and their offsets.
pub(crate) async fn delete(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: DeleteGroupsRequest<'_> = request.decode(&body)?;
    // A group that is named twice gets one result.
    let groups: BTreeSet<&str> = asked.groups_names.iter().copied().collect();
    let groups = Vec::from_iter(groups);
    let codes = for_each(&groups, |group| delete_one(client, group)).await;
    let results = groups.iter().zip(codes);
    let results = results.map(|(&group_id, code)| DeletableGroupResult {
        group_id,
        error_code: code.code(),
        error_message: None,
    });
    request.answer(&DeleteGroupsResponse {
        results: results.collect(),
        ..Default::default()
    })
}

async fn delete_one(client: &Client, group: &str) -> ErrorCode {
    let call = Call::DeleteGroup {
        group: group.to_owned(),
    };
    match coordinate(client, Operation::Delete, call).await {
        Ok(Reply::DeleteGroup(code)) => code,
        other => error_of(other),
    }
}
