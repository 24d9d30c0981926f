//! DeleteTopics, CreatePartitions, producer ids and features.

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::FeatureRange;
use klamm_metadata_records::requests as r;
use klamm_metadata_records::requests::UpgradeType;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_types::TopicId;

use super::script::{Arguments, World, error_name};
use crate::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX as MAX};

/// An error as clients get it, with its text.
fn told(code: i32, text: &str) -> String {
    format!("{} {text}", error_name(code)).trim_end().to_owned()
}

fn by_name(name: &str) -> r::DeletableTopic {
    r::DeletableTopic {
        name: Some(name.into()),
        topic_id: None,
    }
}

fn by_id(id: TopicId) -> r::DeletableTopic {
    r::DeletableTopic {
        name: None,
        topic_id: Some(id_bytes(id.as_bytes())),
    }
}

/// The names and errors in the reply to a client.
fn delete(world: &mut World, topics: Vec<r::DeletableTopic>, again: bool) -> Vec<(Option<String>, String)> {
    let request = r::DeleteTopicsRequest { topics, again };
    let Reply::DeleteTopics(reply) = world.request(Request::DeleteTopics(request)) else {
        panic!("another reply");
    };
    let results = reply.topics.into_iter();
    let results = results.map(|topic| (topic.name, told(topic.error_code, &topic.error_message)));
    results.collect()
}

#[test]
fn topics_are_deleted_by_name_or_id() {
    let mut world = World::with_brokers(1);
    for topic in ["a", "b", "c", "d"] {
        world.run(&format!("create {topic} partitions=2 rf=1 retention.ms=5"));
    }
    let [b, c, d] = ["b", "c", "d"].map(|topic| world.topic_id(topic));
    let both = r::DeletableTopic {
        name: Some("d".into()),
        topic_id: Some(id_bytes(d.as_bytes())),
    };
    let expected = [
        (by_name("a"), Some("a"), "NONE"),
        (by_id(b), Some("b"), "NONE"),
        // One answer, although the topic is given by name and by id.
        (
            by_name("c"),
            Some("c"),
            "INVALID_REQUEST The provided topic name maps to an ID that was already supplied.",
        ),
        (
            both,
            Some("d"),
            "INVALID_REQUEST You may not specify both topic name and topic id.",
        ),
        (
            r::DeletableTopic::default(),
            None,
            "INVALID_REQUEST Neither topic name nor id were specified.",
        ),
        (
            by_name("none"),
            Some("none"),
            "UNKNOWN_TOPIC_OR_PARTITION This server does not host this topic-partition. There is no topic 'none'.",
        ),
        (
            by_id(TopicId::from_u128(1)),
            None,
            "UNKNOWN_TOPIC_ID This server does not host this topic ID.",
        ),
    ];
    let mut topics: Vec<_> = expected.iter().map(|(topic, ..)| topic.clone()).collect();
    topics.insert(3, by_id(c));
    let results = delete(&mut world, topics, false);
    let results: Vec<_> = results
        .iter()
        .map(|(name, error)| (name.as_deref(), error.as_str()))
        .collect();
    let expected: Vec<_> = expected.iter().map(|(_, name, error)| (*name, *error)).collect();
    assert_eq!(results, expected);
    let left: Vec<&str> = world.image.topic_ids().keys().map(AsRef::as_ref).collect();
    assert_eq!(left, ["c", "d"]);
    assert_eq!(world.image.configs().len(), 2, "settings go with their topics");
}

#[test]
fn a_deletion_that_is_asked_again_has_succeeded() {
    let mut world = World::with_brokers(1);
    world.run("create a partitions=1 rf=1");
    world.run("create b partitions=1 rf=1");
    let b = world.topic_id("b");
    delete(&mut world, vec![by_name("a"), by_id(b)], false);
    let gone = vec![by_name("a"), by_id(b), r::DeletableTopic::default()];
    let results = delete(&mut world, gone, true);
    let errors: Vec<&str> = results.iter().map(|(_, error)| error.as_str()).collect();
    let nameless = "INVALID_REQUEST Neither topic name nor id were specified.";
    assert_eq!(
        errors,
        ["NONE", "NONE", nameless],
        "the answer to the first attempt was lost"
    );

    world.run("create b partitions=1 rf=1");
    assert_ne!(world.topic_id("b"), b, "a topic created again has another id");
    world.run("set cluster delete.topic.enable=false");
    let results = delete(&mut world, vec![by_name("b")], false);
    assert_eq!(
        results[0].1,
        "TOPIC_DELETION_DISABLED Topic deletion is disabled. Set the cluster setting delete.topic.enable=true to \
         allow it."
    );
}

#[test]
fn partitions_are_added() {
    let mut world = World::with_brokers(3);
    world.run("create t partitions=2 rf=2");
    let before: Vec<_> = world.image.topic_by_name("t").unwrap().partitions.clone();
    let add = |world: &mut World, topic: &str, count: i32, lists: &[&[i32]], validate_only: bool| {
        let assignments = lists.iter().zip(0..).map(|(list, partition)| r::ReplicaAssignment {
            partition,
            replicas: list.to_vec(),
        });
        let request = r::CreatePartitionsRequest {
            topics: vec![r::CreatePartitionsTopic {
                name: topic.into(),
                count,
                assignments: assignments.collect(),
            }],
            validate_only,
            ..Default::default()
        };
        match world.request(Request::CreatePartitions(request)) {
            Reply::CreatePartitions(reply) => told(reply.results[0].error_code, &reply.results[0].error_message),
            other => panic!("{other:?}"),
        }
    };
    let errors = [
        add(&mut world, "none", 3, &[], false),
        add(&mut world, "t", 2, &[], false),
        add(&mut world, "t", 0, &[], false),
        add(&mut world, "t", 200_000, &[], false),
        add(&mut world, "t", i32::MIN, &[], false),
        add(&mut world, "t", 4, &[&[1, 2]], false),
        add(&mut world, "t", 3, &[&[1, 2, 3]], false),
        add(&mut world, "t", 3, &[&[1, 9]], false),
        add(&mut world, "t", 3, &[], true),
    ];
    assert_eq!(
        errors,
        [
            "UNKNOWN_TOPIC_OR_PARTITION This server does not host this topic-partition. There is no topic 'none'.",
            "INVALID_PARTITIONS Topic already has 2 partition(s).",
            "INVALID_PARTITIONS The topic t currently has 2 partition(s); 0 would not be an increase.",
            "INVALID_PARTITIONS Excessively large number of partitions per request. The topic t has 2, and at most 10000 \
             can be added in this request.",
            "INVALID_PARTITIONS The topic t currently has 2 partition(s); -2147483648 would not be an increase.",
            "INVALID_REPLICA_ASSIGNMENT Attempted to add 2 additional partition(s), but only 1 assignment(s) were \
             specified.",
            "INVALID_REPLICA_ASSIGNMENT The manual partition assignment includes a partition with 3 replica(s), but this \
             is not consistent with previous partitions, which have 2 replica(s).",
            "INVALID_REPLICA_ASSIGNMENT The manual partition assignment includes broker 9, but no such broker is \
             registered.",
            "NONE",
        ]
    );
    assert_eq!(world.image.topic_by_name("t").unwrap().partitions, before);
    assert_eq!(add(&mut world, "t", 3, &[&[3, 1]], false), "NONE");
    assert_eq!(add(&mut world, "t", 6, &[], false), "NONE");
    let after = &world.image.topic_by_name("t").unwrap().partitions;
    assert_eq!(after[..2], before[..], "existing partitions stay as they are");
    assert_eq!(after[2].replicas, [klamm_types::NodeId(3), klamm_types::NodeId(1)]);
    assert!(
        after[2..]
            .iter()
            .all(|state| state.leader_epoch.0 == 0 && state.replicas.len() == 2)
    );
    assert_eq!(after.len(), 6);
}

#[test]
fn partitions_that_an_earlier_attempt_has_added_are_no_error() {
    let mut world = World::with_brokers(3);
    world.run("create t partitions=6 rf=2");
    // The answer to the first attempt was lost.
    assert_eq!(world.run("grow t to=6 again"), [""; 0]);
    assert_eq!(world.run("grow t to=5 again"), ["INVALID_PARTITIONS"]);
    world.run("grow t to=7 again");
    assert_eq!(world.image.topic_by_name("t").unwrap().partitions.len(), 7);
}

#[test]
fn producer_ids_come_in_blocks_and_only_once() {
    let mut world = World::with_brokers(2);
    let allocate = |world: &mut World, broker: i32, broker_epoch: i64| {
        let request = r::AllocateProducerIdsRequest { broker, broker_epoch };
        match world.request(Request::AllocateProducerIds(request)) {
            Reply::AllocateProducerIds(reply) => (error_name(reply.error_code), reply.first_producer_id, reply.count),
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(allocate(&mut world, 1, 1), ("NONE", 0, 1000));
    assert_eq!(allocate(&mut world, 1, 1), ("NONE", 1000, 1000));
    assert_eq!(allocate(&mut world, 2, 2), ("NONE", 2000, 1000));
    assert_eq!(allocate(&mut world, 2, 1), ("STALE_BROKER_EPOCH", -1, 0));
    assert_eq!(allocate(&mut world, 9, 1), ("BROKER_ID_NOT_REGISTERED", -1, 0));
}

fn level_request(name: &str, max_level: u32, kind: r::UpgradeType) -> r::UpdateFeaturesRequest {
    let update = r::FeatureUpdate {
        name: name.into(),
        max_level,
        upgrade_type: kind.into(),
    };
    r::UpdateFeaturesRequest {
        updates: vec![update],
        ..Default::default()
    }
}

/// The name of the error, and its text.
fn update(world: &mut World, request: r::UpdateFeaturesRequest) -> (&'static str, String) {
    match world.request(Request::UpdateFeatures(request)) {
        Reply::UpdateFeatures(reply) => (error_name(reply.error_code), reply.error_message),
        other => panic!("{other:?}"),
    }
}

/// A controller whose program knows the metadata levels up to this one.
fn controller(node: i32, max_level: u32) -> r::ControllerFeatures {
    let range = FeatureRange {
        name: METADATA_LEVEL.into(),
        min_level: 1,
        max_level,
    };
    r::ControllerFeatures {
        node,
        features: vec![range],
        silent: false,
    }
}

#[test]
fn a_level_must_exist_and_never_goes_back() {
    let mut world = World::with_brokers(1);
    assert_eq!(world.image.metadata_level(), MAX, "written by the first controller");
    let mut ask = |name, level, kind| update(&mut world, level_request(name, level, kind));
    let refused = |text: &str| ("INVALID_UPDATE_VERSION", text.to_owned());
    assert_eq!(ask(METADATA_LEVEL, MAX, UpgradeType::Upgrade), ("NONE", String::new()));
    for level in [0, MAX + 1] {
        let text = format!("klamm.metadata.level has levels 1 to {MAX} on the active controller, not {level}");
        assert_eq!(ask(METADATA_LEVEL, level, UpgradeType::Upgrade), refused(&text));
    }
    assert_eq!(
        ask("x", 1, UpgradeType::Upgrade),
        refused("There is no feature x. The controller does not support this feature.")
    );
    for kind in [
        UpgradeType::Upgrade,
        UpgradeType::SafeDowngrade,
        UpgradeType::UnsafeDowngrade,
    ] {
        let (code, text) = ask(METADATA_LEVEL, 1, kind);
        assert_eq!(code, "INVALID_UPDATE_VERSION");
        assert!(text.contains("and can't go back to 1"), "{text}");
    }
    assert_eq!(world.image.metadata_level(), MAX);
}

#[test]
fn a_level_is_raised_once_every_controller_and_broker_knows_it() {
    let mut world = World::at_level(1);
    let raise = level_request(METADATA_LEVEL, 2, UpgradeType::Upgrade);
    let told_by = |controllers: &[r::ControllerFeatures]| r::UpdateFeaturesRequest {
        controllers: controllers.to_vec(),
        ..raise.clone()
    };
    let silent = r::ControllerFeatures {
        node: 7,
        silent: true,
        ..Default::default()
    };
    for (other, text) in [
        (silent, "controller 7 is not responding"),
        (controller(9, 1), "controller 9 does not support level 2"),
    ] {
        let (code, told) = update(&mut world, told_by(&[controller(1, 2), other]));
        assert_eq!(code, "FEATURE_UPDATE_FAILED");
        assert!(told.contains(text), "{told}");
    }
    // Programs that don't tell their levels know the second one.
    let untold = r::ControllerFeatures {
        node: 8,
        ..Default::default()
    };
    let raise = told_by(&[controller(1, 2), untold]);
    let mut old = world.registration(3, &Arguments::parse("register"));
    old.features = controller(3, 1).features;
    world.request(Request::RegisterBroker(old));
    let (code, told) = update(&mut world, raise.clone());
    assert_eq!(code, "FEATURE_UPDATE_FAILED");
    assert!(told.contains("broker 3 does not support level 2"), "{told}");

    let new = world.registration(3, &Arguments::parse("register"));
    world.request(Request::RegisterBroker(new));
    let mut wrong_way = raise.clone();
    wrong_way.updates[0].upgrade_type = UpgradeType::SafeDowngrade.into();
    assert_eq!(update(&mut world, wrong_way).0, "INVALID_UPDATE_VERSION");
    let only_checked = r::UpdateFeaturesRequest {
        validate_only: true,
        ..raise.clone()
    };
    assert_eq!(update(&mut world, only_checked).0, "NONE");
    assert_eq!(world.image.metadata_level(), 1);
    assert_eq!(update(&mut world, raise).0, "NONE");
    assert_eq!(world.image.metadata_level(), 2);
}
