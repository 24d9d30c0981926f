//! Streams groups: their metadata level, the encoding of heartbeats, internal topics, and topology descriptions.

use std::time::Duration;

use klamm_broker::access::AccessMode;
use klamm_coordinator::streams::{
    Assignment, Described, HeartbeatReply, InternalTopic, Status, StatusCode, Subtopology, Topology,
};
use klamm_coordinator::{Call, Reply};
use klamm_metadata::access::{Operation, Permission, ResourceType};
use klamm_metadata::feature::{STREAMS_LEVEL, WARMUP_LEVEL};
use klamm_metadata_records::requests::{CreatableTopicResult, CreateTopicsReply, controller_reply, controller_request};
use klamm_types::ErrorCode;
use klamm_wire::streams_group_heartbeat_request as wire;
use klamm_wire::streams_group_topology_description_update_request as update;
use klamm_wire::{
    StreamsGroupDescribeRequest, StreamsGroupHeartbeatRequest, StreamsGroupTopologyDescriptionUpdateRequest,
};

use crate::client::Front;
use crate::fake::Fake;
use crate::world::World;

const TIMEOUT: Duration = Duration::from_secs(30);

/// A join of the group `g`, whose topology reads the topic `t`.
pub fn join() -> StreamsGroupHeartbeatRequest<'static> {
    let subtopologies = vec![wire::Subtopology {
        subtopology_id: "0",
        source_topics: vec!["t"],
        ..Default::default()
    }];
    StreamsGroupHeartbeatRequest {
        group_id: "g",
        member_id: "m",
        rebalance_timeout_ms: 1000,
        topology: Some(wire::Topology {
            epoch: 0,
            subtopologies,
        }),
        active_tasks: Some(Vec::new()),
        standby_tasks: Some(Vec::new()),
        warmup_tasks: Some(Vec::new()),
        process_id: Some("p"),
        ..Default::default()
    }
}

/// A group that reads `t`, and has these changelogs.
pub fn described(changelogs: Vec<InternalTopic>) -> Reply {
    let subtopologies = vec![Subtopology {
        source_topics: vec!["t".to_owned()],
        changelogs,
        ..Default::default()
    }];
    Reply::DescribeStreamsGroup(Box::new(Ok(Described {
        state: "NotReady",
        epoch: 1,
        assignment_epoch: 1,
        topology: Topology {
            epoch: 0,
            subtopologies,
        },
        description: None,
        members: Vec::new(),
        statuses: missing_status(),
    })))
}

fn missing_status() -> Vec<Status> {
    vec![Status {
        code: StatusCode::MissingInternalTopics,
        detail: "missing".to_owned(),
    }]
}

fn changelog(name: &str) -> InternalTopic {
    InternalTopic {
        name: name.to_owned(),
        partitions: 100,
        replication_factor: 0,
        configs: vec![("cleanup.policy".to_owned(), "compact".to_owned())],
    }
}

async fn front(mode: AccessMode) -> Front {
    let mut world = World::three();
    world.level(STREAMS_LEVEL);
    world.rule(Permission::Allow, Operation::Read, (ResourceType::Group, "g"));
    world.rule(Permission::Allow, Operation::Describe, (ResourceType::Topic, "*"));
    Front::start_with(Fake::new(world), |settings| settings.access.mode = mode).await
}

/// Sends a heartbeat for which the coordinator misses these topics. Returns the status's detail.
pub async fn ask_for(front: &Front, names: &[&str]) -> String {
    let reply = Reply::StreamsHeartbeat(Box::new(Ok(HeartbeatReply {
        statuses: missing_status(),
        missing_topics: names.iter().copied().map(changelog).collect(),
        ..Default::default()
    })));
    front.fake.with(|state| state.group_replies.push_back(Ok(reply)));
    let reply = front.call(&join(), 0).await;
    let statuses = reply.read::<StreamsGroupHeartbeatRequest<'_>>().status.unwrap();
    statuses[0].status_detail.to_owned()
}

/// Repeats [`ask_for`] until the detail names a cause, because a creation ends in the background.
pub async fn cause_for(front: &Front, names: &[&str]) -> String {
    let asking = async {
        loop {
            match ask_for(front, names).await {
                detail if detail == "missing" => {}
                detail => return detail,
            }
        }
    };
    tokio::time::timeout(TIMEOUT, asking).await.unwrap()
}

fn submissions(front: &Front) -> usize {
    front.fake.with(|state| state.submitted.len())
}

#[tokio::test]
async fn no_streams_group_is_created_before_the_upgrade() {
    let mut world = World::three();
    world.level(STREAMS_LEVEL - 1);
    let front = Front::start(Fake::new(world)).await;
    let reply = front.call(&join(), 0).await;
    let refused = reply.read::<StreamsGroupHeartbeatRequest<'_>>();
    assert_eq!(refused.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(refused.error_message.unwrap().contains("klamm cluster upgrade"));
    assert!(front.fake.with(|state| state.calls.is_empty()));
}

#[tokio::test]
async fn a_member_gets_statuses_and_all_task_lists_or_none() {
    let front = front(AccessMode::Off).await;
    for assignment in [None, Some(Assignment::default())] {
        let expected = assignment.as_ref().map(|_| Vec::new());
        let reply = Reply::StreamsHeartbeat(Box::new(Ok(HeartbeatReply {
            assignment,
            ..Default::default()
        })));
        front.fake.with(|state| state.group_replies.push_back(Ok(reply)));
        let reply = front.call(&join(), 0).await;
        let response = reply.read::<StreamsGroupHeartbeatRequest<'_>>();
        assert_eq!((response.member_id, response.status), ("m", Some(Vec::new())));
        for tasks in [response.active_tasks, response.standby_tasks, response.warmup_tasks] {
            assert_eq!(tasks, expected);
        }
    }
}

#[tokio::test]
async fn a_timeout_reaches_a_member_as_an_error_that_it_retries() {
    let front = front(AccessMode::Off).await;
    for (error, expected) in [
        (ErrorCode::RequestTimedOut, ErrorCode::CoordinatorNotAvailable),
        (ErrorCode::NotCoordinator, ErrorCode::NotCoordinator),
    ] {
        front.fake.with(|state| state.group_replies.push_back(Err(error)));
        let reply = front.call(&join(), 0).await;
        let response = reply.read::<StreamsGroupHeartbeatRequest<'_>>();
        assert_eq!(response.error_code, expected.code());
    }
}

#[tokio::test]
async fn internal_topics_need_the_members_permission_for_all_of_them() {
    let front = front(AccessMode::On).await;
    let allow = |topic| {
        let resource = (ResourceType::Topic, topic);
        front
            .fake
            .with(|state| state.world.rule(Permission::Allow, Operation::Create, resource))
    };
    allow("a");
    let refusal = "missing; cannot create b: User:ANONYMOUS lacks the Create permission";
    assert_eq!(ask_for(&front, &["a", "b"]).await, refusal);
    assert_eq!(submissions(&front), 0);
    allow("b");
    ask_for(&front, &["a", "b"]).await;
    let (request, _) = front.fake.with(|state| state.submitted.remove(0));
    let controller_request::Request::CreateTopics(request) = request else {
        panic!("{request:?}");
    };
    let topics = request.topics.iter();
    let topics = topics.map(|one| {
        (
            &*one.name,
            one.num_partitions,
            one.replication_factor,
            one.configs.len(),
        )
    });
    assert_eq!(Vec::from_iter(topics), [("a", 100, -1, 1), ("b", 100, -1, 1)]);
}

#[tokio::test]
async fn many_members_cause_one_attempt() {
    let front = front(AccessMode::Off).await;
    front.fake.with(|state| state.submits_hang = true);
    let members = (0..100).map(|_| ask_for(&front, &["a"]));
    let details = futures_util::future::join_all(members).await;
    assert_eq!(details, ["missing"; 100]);
    assert_eq!(submissions(&front), 1);
}

#[tokio::test]
async fn members_and_operators_learn_why_a_creation_failed() {
    let front = front(AccessMode::Off).await;
    let topics = vec![CreatableTopicResult {
        name: "a".to_owned(),
        error_code: ErrorCode::InvalidReplicationFactor.code().into(),
        error_message: "too few brokers".to_owned(),
        ..Default::default()
    }];
    // A slow test may see further attempts.
    let replies = vec![Ok(controller_reply::Reply::CreateTopics(CreateTopicsReply { topics })); 10];
    front.fake.with(|state| state.replies.extend(replies));
    let expected = "missing; cannot create a: too few brokers";
    assert_eq!(cause_for(&front, &["a"]).await, expected);
    for (include_statuses, expected) in [(true, vec![expected]), (false, Vec::new())] {
        let reply = described(vec![changelog("a")]);
        front.fake.with(|state| state.group_replies.push_back(Ok(reply)));
        let request = StreamsGroupDescribeRequest {
            group_ids: vec!["g"],
            include_statuses,
            ..Default::default()
        };
        let reply = front.call(&request, 0).await;
        let groups = reply.read::<StreamsGroupDescribeRequest<'_>>().groups;
        let details = groups[0].statuses.iter().map(|status| status.status_detail);
        assert_eq!(Vec::from_iter(details), expected);
    }
}

/// Sends a description with one node, which writes to the topic `out`.
async fn push(front: &Front, node_type: i8) -> i16 {
    let nodes = vec![update::TopologyDescriptionNode {
        node_type,
        sink_topic: Some("out"),
        ..Default::default()
    }];
    let mut request = StreamsGroupTopologyDescriptionUpdateRequest {
        group_id: "g",
        member_id: "m",
        ..Default::default()
    };
    request.topology_description.subtopologies = vec![update::TopologyDescriptionSubtopology {
        subtopology_id: "0",
        nodes,
    }];
    front
        .fake
        .with(|state| state.group_replies = [Ok(Reply::StoreStreamsDescription(Ok(())))].into());
    let reply = front.call(&request, 0).await;
    reply
        .read::<StreamsGroupTopologyDescriptionUpdateRequest<'_>>()
        .error_code
}

#[tokio::test]
async fn a_description_needs_its_level_and_reveals_no_hidden_topic() {
    assert_eq!(
        push(&front(AccessMode::Off).await, 3).await,
        ErrorCode::UnsupportedVersion.code()
    );
    for (visible, include_topology_description, expected) in [
        ("*", true, (ErrorCode::None, 3)),
        ("t", true, (ErrorCode::TopicAuthorizationFailed, 0)),
        ("t", false, (ErrorCode::None, 0)),
    ] {
        let mut world = World::three();
        world.level(WARMUP_LEVEL);
        world.rule(Permission::Allow, Operation::Read, (ResourceType::Group, "g"));
        world.rule(Permission::Allow, Operation::Describe, (ResourceType::Topic, visible));
        let front = Front::start_with(Fake::new(world), |settings| settings.access.mode = AccessMode::On).await;
        assert_eq!(push(&front, 4).await, ErrorCode::InvalidRequest.code());
        assert_eq!(push(&front, 3).await, 0);
        let (Some(Call::StoreStreamsDescription { description, .. }), Reply::DescribeStreamsGroup(mut group)) =
            (front.fake.with(|state| state.calls.pop()), described(Vec::new()))
        else {
            panic!("the coordinator has got no description");
        };
        (*group).as_mut().unwrap().description = Some(description.encoded);
        front
            .fake
            .with(|state| state.group_replies.push_back(Ok(Reply::DescribeStreamsGroup(group))));
        let request = StreamsGroupDescribeRequest {
            group_ids: vec!["g"],
            include_topology_description,
            ..Default::default()
        };
        let reply = front.call(&request, 1).await;
        let group = reply.read::<StreamsGroupDescribeRequest<'_>>().groups.remove(0);
        assert_eq!(
            (group.error_code, group.topology_description_status),
            (expected.0.code(), expected.1)
        );
        let sink = group
            .topology_description
            .and_then(|it| it.subtopologies[0].nodes[0].sink_topic);
        assert_eq!(sink, (visible == "*").then_some("out"));
    }
}
