//! ACLs: which permissions each API needs, and what clients without them learn.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_broker::access::{AccessMode, AccessSettings};
use klamm_broker::coordinator::OFFSETS_TOPIC;
use klamm_coordinator::reply::ListedGroup;
use klamm_coordinator::{Call, Reply};
use klamm_kafka::advertised::ADVERTISED;
use klamm_metadata::access::{Operation, Permission, ResourceType};
use klamm_metadata::feature::SAFEGUARDS_LEVEL;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_security::Principal;
use klamm_types::{ErrorCode, ProducerId};
use klamm_wire::{
    ApiKey, ConsumerGroupHeartbeatRequest, DescribeTopicPartitionsRequest, FetchRequest, InitProducerIdRequest,
    ListGroupsRequest, MetadataRequest,
};

use crate::access_needs::{Case, Need, cases, name};
use crate::client::Front;
use crate::fake::Fake;
use crate::fetch::fetch_of;
use crate::produce::{batch, produce_of};
use crate::world::{Part, World};

/// What everybody may ask. Lists leave out what the client may not see.
const OPEN: &[ApiKey] = &[
    ApiKey::ApiVersions,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
    ApiKey::DescribeCluster,
    ApiKey::ListGroups,
    ApiKey::ListTransactions,
    // These are refused for everybody.
    ApiKey::CreateDelegationToken,
    ApiKey::RenewDelegationToken,
    ApiKey::ExpireDelegationToken,
    ApiKey::DescribeDelegationToken,
    // Changes name their topic by id, and have a test of their own.
    ApiKey::ManageDeletedTopics,
];

const ON: AccessSettings = AccessSettings {
    mode: AccessMode::On,
    super_users: Vec::new(),
    everyone_if_no_rule: false,
};

/// A cluster with these topics.
fn world(topics: &[&str]) -> World {
    let mut world = World::three();
    world.level(SAFEGUARDS_LEVEL);
    for (topic, id) in topics.iter().zip(1..) {
        world.topic(topic, id, &[Part::of(&[1])]);
    }
    world
}

fn allow(world: &mut World, needs: &[Need]) {
    for &(operation, resource) in needs {
        world.rule(Permission::Allow, operation, (resource, name(resource)));
    }
}

async fn front(world: World, access: AccessSettings) -> Front {
    Front::start_with(Fake::new(world), |settings| settings.access = access).await
}

/// The refusals in the answer to a client with some permissions, and perhaps without one of them by a rule.
async fn refusals(case: &Case, allowed: &[Need], denied: Option<Need>, access: AccessSettings) -> BTreeSet<i64> {
    let mut world = world(&["t", OFFSETS_TOPIC]);
    allow(&mut world, allowed);
    if let Some((operation, resource)) = denied {
        world.rule(Permission::Deny, operation, (resource, name(resource)));
    }
    let answer = case.ask(&front(world, access).await).await;
    let kinds = ResourceType::ALL.iter().filter_map(|kind| refusal(*kind));
    let codes: BTreeSet<i64> = kinds.collect();
    answer.errors.intersection(&codes).copied().collect()
}

fn refusal(resource: ResourceType) -> Option<i64> {
    let code = match resource {
        ResourceType::Topic => ErrorCode::TopicAuthorizationFailed,
        ResourceType::Group => ErrorCode::GroupAuthorizationFailed,
        ResourceType::Cluster => ErrorCode::ClusterAuthorizationFailed,
        ResourceType::TransactionalId => ErrorCode::TransactionalIdAuthorizationFailed,
        ResourceType::DelegationToken | ResourceType::User => return None,
    };
    Some(code.code().into())
}

#[tokio::test]
async fn each_api_needs_its_permissions() {
    let nothing = BTreeSet::new();
    for case in cases() {
        let (api, all) = (case.api, &case.needs);
        assert_eq!(refusals(&case, all, None, ON).await, nothing, "{api} with {all:?}");
        for (at, need) in all.iter().enumerate() {
            let expected: BTreeSet<i64> = refusal(need.1).into_iter().collect();
            let others = [&all[..at], &all[at + 1..]].concat();
            assert_eq!(
                refusals(&case, &others, None, ON).await,
                expected,
                "{api} without {need:?}"
            );
            let denied = refusals(&case, all, Some(*need), ON).await;
            assert_eq!(denied, expected, "{api} with {need:?} denied");
        }
        let everyone_if_no_rule = AccessSettings {
            everyone_if_no_rule: true,
            ..ON
        };
        let super_user = AccessSettings {
            super_users: vec![Principal::anonymous()],
            ..ON
        };
        let report = AccessSettings {
            mode: AccessMode::Report,
            ..ON
        };
        for access in [everyone_if_no_rule, super_user, report, AccessSettings::default()] {
            let refused = refusals(&case, &[], None, access.clone()).await;
            assert_eq!(refused, nothing, "{api} without rules and {access:?}");
        }
    }
}

#[test]
fn no_api_is_forgotten() {
    let checked: BTreeSet<ApiKey> = cases().iter().map(|case| case.api).collect();
    for api in ADVERTISED {
        assert!(
            checked.contains(api) != OPEN.contains(api),
            "{api} needs a permission, or is open"
        );
    }
}

/// Nobody can find out which topics exist.
#[tokio::test]
async fn a_hidden_topic_gets_the_answer_of_a_missing_one() {
    for case in cases() {
        let needs = case.needs.iter().copied();
        let (about_topic, others): (Vec<Need>, Vec<Need>) = needs.partition(|need| need.1 == ResourceType::Topic);
        if about_topic.is_empty() {
            continue;
        }
        let mut answers = Vec::new();
        for topics in [&["other", "t"][..], &["other"]] {
            let mut world = world(topics);
            allow(&mut world, &others);
            answers.push(case.ask(&front(world, ON).await).await.bytes);
        }
        assert_eq!(answers[0], answers[1], "{}", case.api);
    }
}

#[tokio::test]
async fn lists_show_what_the_client_may_see() {
    let mut world = world(&["hidden", "t"]);
    allow(
        &mut world,
        &[
            (Operation::Read, ResourceType::Topic),
            (Operation::Describe, ResourceType::Group),
        ],
    );
    let front = front(world, ON).await;
    let all = MetadataRequest {
        topics: None,
        include_topic_authorized_operations: true,
        ..Default::default()
    };
    let reply = front.call(&all, 9).await;
    let topics = reply.read::<MetadataRequest<'_>>().topics;
    let seen: Vec<_> = topics
        .iter()
        .map(|topic| (topic.name, topic.topic_authorized_operations))
        .collect();
    let reads_and_describes = 1 << 3 | 1 << 8;
    assert_eq!(seen, [(Some("t"), reads_and_describes)]);
    let reply = front.call(&DescribeTopicPartitionsRequest::default(), 0).await;
    let topics = reply.read::<DescribeTopicPartitionsRequest<'_>>().topics;
    assert_eq!(topics.iter().map(|topic| topic.name).collect::<Vec<_>>(), [Some("t")]);
    let listed = |group: &str| ListedGroup {
        group: group.to_owned(),
        protocol_type: "consumer".to_owned(),
        state: "Stable".to_owned(),
        kind: "classic".to_owned(),
    };
    let groups = Reply::ListGroups(vec![listed("g"), listed("hidden")]);
    front.fake.with(|state| state.group_replies.push_back(Ok(groups)));
    let reply = front.call(&ListGroupsRequest::default(), 4).await;
    let groups = reply.read::<ListGroupsRequest<'_>>().groups;
    assert_eq!(groups.iter().map(|group| group.group_id).collect::<Vec<_>>(), ["g"]);
}

/// Java producers are idempotent by default, and often have no other permission.
#[tokio::test]
async fn whoever_may_write_to_some_topic_gets_a_producer_id() {
    let mut world = world(&[]);
    allow(&mut world, &[(Operation::Write, ResourceType::Topic)]);
    let front = front(world, ON).await;
    front.fake.with(|state| state.producer_ids.push_back(Ok(ProducerId(7))));
    let request = InitProducerIdRequest {
        transactional_id: None,
        ..Default::default()
    };
    let reply = front.call(&request, 4).await;
    let reply = reply.read::<InitProducerIdRequest<'_>>();
    assert_eq!((reply.error_code, reply.producer_id), (0, 7));
}

#[tokio::test]
async fn a_permission_that_is_withdrawn_counts_for_requests_that_wait() {
    let mut world = world(&["t"]);
    allow(&mut world, &[(Operation::Write, ResourceType::Topic)]);
    let rule = world.rule(Permission::Allow, Operation::Read, (ResourceType::Topic, "t"));
    let front = front(world, ON).await;
    let mut client = front.client().await;
    let waiting = FetchRequest {
        max_wait_ms: 60_000,
        ..fetch_of("t", 0, 0)
    };
    client.send(&waiting, 11).await;
    front.fake.until(|state| state.fetches.len() == 1).await;
    front
        .fake
        .with(|state| state.world.apply(Record::RemoveAccessRule(rule)));
    front.call(&produce_of("t", 0, batch(b"secret"), -1), 9).await;
    let reply = tokio::time::timeout(Duration::from_secs(30), client.receive(11)).await;
    let reply = reply.unwrap().unwrap();
    let partition = &reply.read::<FetchRequest<'_>>().responses[0].partitions[0];
    let records = partition.records.as_ref().map(|records| records.len());
    let refused = ErrorCode::TopicAuthorizationFailed.code();
    assert_eq!((partition.error_code, records), (refused, Some(0)));
}

#[tokio::test]
async fn a_heartbeat_is_authorised_before_it_is_validated() {
    let invalid = ConsumerGroupHeartbeatRequest {
        group_id: "g",
        ..Default::default()
    };
    for (access, expected) in [
        (ON, ErrorCode::GroupAuthorizationFailed),
        (AccessSettings::default(), ErrorCode::InvalidRequest),
    ] {
        let reply = front(world(&[]), access).await.call(&invalid, 1).await;
        assert_eq!(
            reply.read::<ConsumerGroupHeartbeatRequest<'_>>().error_code,
            expected.code()
        );
    }
}

/// The coordinator needs to know whose pattern it is, because it also looks at topics that are created later.
#[tokio::test]
async fn the_coordinator_learns_who_subscribes() {
    let heartbeat = ConsumerGroupHeartbeatRequest {
        group_id: "g",
        member_id: "m",
        member_epoch: 1,
        ..Default::default()
    };
    for (access, expected) in [(ON, Some("User:ANONYMOUS")), (AccessSettings::default(), None)] {
        let mut world = world(&[]);
        allow(&mut world, &[(Operation::Read, ResourceType::Group)]);
        let front = front(world, access).await;
        front.call(&heartbeat, 1).await;
        let reader = match crate::group_offsets::last_call(&front) {
            Call::ConsumerHeartbeatOf(reader, _) => Some(reader.principal),
            Call::ConsumerHeartbeat(_) => None,
            other => panic!("{other:?}"),
        };
        assert_eq!(reader.as_deref(), expected);
    }
}

#[tokio::test]
async fn a_deleted_topic_stays_under_the_acls_of_its_old_name() {
    use ErrorCode::{PolicyViolation, RequestTimedOut, TopicAuthorizationFailed};
    use Operation::{Create, Delete, Read, Write};
    use klamm_metadata_records::metadata::{FormerName, RenameTopic};
    use klamm_wire::ManageDeletedTopicsRequest;
    let (list, restore, purge) = (0, 1, 2);
    // A permitted change gets as far as the check of its zero timeout.
    let cases: [(i8, &[Operation], &[Operation], ErrorCode); 9] = [
        (list, &[], &[Read], ErrorCode::None),
        (list, &[Read], &[], ErrorCode::None),
        (purge, &[], &[Delete], TopicAuthorizationFailed),
        (purge, &[Delete], &[], RequestTimedOut),
        (restore, &[], &[Create], TopicAuthorizationFailed),
        (restore, &[Delete], &[], TopicAuthorizationFailed),
        (restore, &[Delete], &[Create, Read], TopicAuthorizationFailed),
        (restore, &[Delete], &[Create, Write], PolicyViolation),
        (restore, &[Delete, Read], &[Create, Read], RequestTimedOut),
    ];
    for (action, on_old, on_new, expected) in cases {
        let mut world = world(&[]);
        world.level(klamm_metadata::feature::SAFEGUARDS_LEVEL);
        let id = world.topic("old", 1, &[Part::of(&[1])]);
        world.apply(Record::RenameTopic(RenameTopic {
            topic_id: klamm_metadata_records::id_bytes(id.as_bytes()),
            name: klamm_metadata::image::deleted_name("old", id),
            former_names: vec![FormerName {
                name: "old".into(),
                deleted_at_ms: 1,
            }],
            possible_loss: false,
        }));
        for (name, operations) in [("old", on_old), ("new", on_new)] {
            for &operation in operations {
                world.rule(Permission::Allow, operation, (ResourceType::Topic, name));
            }
        }
        let request = ManageDeletedTopicsRequest {
            action,
            topic_id: id.0,
            name: "new",
            ..Default::default()
        };
        let reply = front(world, ON).await.call(&request, 0).await;
        let response = reply.read::<ManageDeletedTopicsRequest<'_>>();
        let found = (response.error_code, response.topics.is_empty());
        assert_eq!(
            found,
            (expected.code(), on_old.is_empty()),
            "{action} {on_old:?} {on_new:?}"
        );
    }
}
