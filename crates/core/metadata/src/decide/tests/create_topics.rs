//! CreateTopics: all errors of Kafka, all records of one creation, and replicas that are spread over brokers and racks.

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, Cause};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    CreatableTopic, CreatableTopicResult, CreateTopicsReply, CreateTopicsRequest, ReplicaAssignment, TopicSetting,
};
use klamm_types::{NodeId, TopicId};

use super::script::{World, directory_id, error_name};
use crate::decide::{Claim, decide};

fn topic(name: &str) -> CreatableTopic {
    CreatableTopic {
        name: name.into(),
        num_partitions: -1,
        replication_factor: -1,
        assignments: vec![],
        configs: vec![],
        ..CreatableTopic::default()
    }
}

fn create(world: &mut World, topics: Vec<CreatableTopic>, validate_only: bool) -> Vec<CreatableTopicResult> {
    let request = CreateTopicsRequest { topics, validate_only };
    match world.request(Request::CreateTopics(request)) {
        Reply::CreateTopics(CreateTopicsReply { topics }) => topics,
        other => panic!("{other:?}"),
    }
}

fn codes(results: &[CreatableTopicResult]) -> Vec<(&str, &str)> {
    let named = results.iter();
    named
        .map(|result| (result.name.as_str(), error_name(result.error_code)))
        .collect()
}

fn with(change: impl FnOnce(&mut CreatableTopic)) -> CreatableTopic {
    let mut asked = topic("new");
    change(&mut asked);
    asked
}

fn counts(partitions: i32, replicas: i32) -> CreatableTopic {
    with(|t| (t.num_partitions, t.replication_factor) = (partitions, replicas))
}

fn lists(lists: &[(i32, &[i32])]) -> Vec<ReplicaAssignment> {
    let assignments = lists.iter().map(|&(partition, replicas)| ReplicaAssignment {
        partition,
        replicas: replicas.to_vec(),
    });
    assignments.collect()
}

fn setting(name: &str, value: Option<&str>) -> TopicSetting {
    TopicSetting {
        name: name.into(),
        value: value.map(str::to_string),
    }
}

type Case = (&'static str, CreatableTopic, &'static str);

const BAD_PARTITIONS: &str =
    "INVALID_PARTITIONS Number of partitions was set to an invalid non-positive value. -1 means the default value.";
const BAD_FACTOR: &str =
    "INVALID_REPLICATION_FACTOR Replication factor must be larger than 0, or -1 to use the default value.";

/// The messages begin with Kafka's complete text. Where that says too little, Klamm adds more.
fn names_and_counts() -> Vec<Case> {
    vec![
        (
            "exists",
            topic("taken.name"),
            "TOPIC_ALREADY_EXISTS Topic 'taken.name' already exists.",
        ),
        (
            "collides",
            topic("taken_name"),
            "INVALID_TOPIC_EXCEPTION Topic 'taken_name' collides with existing topic: taken.name (metric names do not \
             distinguish '.' from '_')",
        ),
        (
            "empty name",
            topic(""),
            "INVALID_TOPIC_EXCEPTION Topic name is invalid: the empty string is not allowed",
        ),
        (
            "bad name",
            topic("a b"),
            "INVALID_TOPIC_EXCEPTION Topic name is invalid: 'a b' contains one or more characters other than ASCII \
             alphanumerics, '.', '_' and '-'",
        ),
        (
            "dots",
            topic(".."),
            "INVALID_TOPIC_EXCEPTION Topic name is invalid: '..' is not allowed",
        ),
        (
            "reserved",
            topic("__cluster_metadata"),
            "INVALID_REQUEST Creation of internal topic __cluster_metadata is prohibited.",
        ),
        ("no partitions", counts(0, -1), BAD_PARTITIONS),
        ("negative partitions", counts(-2, -1), BAD_PARTITIONS),
        ("no replicas", counts(-1, 0), BAD_FACTOR),
        ("negative replicas", counts(-1, -2), BAD_FACTOR),
        (
            "too many replicas",
            counts(-1, 4),
            "INVALID_REPLICATION_FACTOR Unable to replicate the partition 4 time(s): The target replication factor of 4 \
             cannot be reached because only 3 broker(s) are registered.",
        ),
        ("the factor is looked at first", counts(0, 0), BAD_FACTOR),
        ("fenced brokers count", counts(-1, 3), "NONE "),
    ]
}

fn replica_lists() -> Vec<Case> {
    vec![
        (
            "too many partitions",
            counts(10_001, -1),
            "POLICY_VIOLATION Excessively large number of partitions per request. At most 10000 are allowed.",
        ),
        (
            "lists and partitions",
            with(|t| (t.num_partitions, t.assignments) = (1, lists(&[(0, &[1])]))),
            "INVALID_REQUEST A manual partition assignment was specified, but numPartitions was not set to -1.",
        ),
        (
            "lists and replicas",
            with(|t| (t.replication_factor, t.assignments) = (1, lists(&[(0, &[1])]))),
            "INVALID_REQUEST A manual partition assignment was specified, but replication factor was not set to -1.",
        ),
        (
            "unknown broker",
            with(|t| t.assignments = lists(&[(0, &[1, 9])])),
            "INVALID_REPLICA_ASSIGNMENT The manual partition assignment includes broker 9, but no such broker is \
             registered.",
        ),
        (
            "broker twice",
            with(|t| t.assignments = lists(&[(0, &[1, 1])])),
            "INVALID_REPLICA_ASSIGNMENT The manual partition assignment includes the broker 1 more than once.",
        ),
        (
            "empty list",
            with(|t| t.assignments = lists(&[(0, &[])])),
            "INVALID_REPLICA_ASSIGNMENT The manual partition assignment includes an empty replica list.",
        ),
        (
            "only fenced",
            with(|t| t.assignments = lists(&[(0, &[1]), (1, &[3])])),
            "INVALID_REPLICA_ASSIGNMENT All brokers specified in the manual partition assignment for partition 1 are \
             fenced or in controlled shutdown.",
        ),
        (
            "uneven",
            with(|t| t.assignments = lists(&[(0, &[1, 2]), (1, &[1])])),
            "INVALID_REPLICA_ASSIGNMENT The manual partition assignment includes a partition with 1 replica(s), but this \
             is not consistent with previous partitions, which have 2 replica(s).",
        ),
        (
            "gap",
            with(|t| t.assignments = lists(&[(0, &[1]), (2, &[1])])),
            "INVALID_REPLICA_ASSIGNMENT partitions should be a consecutive 0-based integer sequence",
        ),
        (
            "partition twice",
            with(|t| t.assignments = lists(&[(0, &[1]), (0, &[2])])),
            "INVALID_REPLICA_ASSIGNMENT Found multiple manual partition assignments for partition 0",
        ),
    ]
}

fn settings() -> Vec<Case> {
    type Given<'a> = &'a [(&'a str, Option<&'a str>)];
    let cases: [(&str, Given<'_>, &str); 7] = [
        ("null value", &[("retention.ms", None)], "INVALID_CONFIG"),
        ("unknown key", &[("x", Some("1"))], "INVALID_CONFIG"),
        ("bad value", &[("retention.ms", Some("x"))], "INVALID_CONFIG"),
        (
            "removed in 4.0",
            &[("message.format.version", Some("3.0"))],
            "INVALID_CONFIG",
        ),
        ("compaction", &[("cleanup.policy", Some("compact"))], "NONE"),
        ("keep all", &[("cleanup.policy", Some(""))], "NONE"),
        (
            "the last of two wins",
            &[("segment.ms", Some("0")), ("segment.ms", Some("5"))],
            "INVALID_CONFIG",
        ),
    ];
    let configs = |given: Given<'_>| given.iter().map(|(name, value)| setting(name, *value)).collect();
    let case = |(what, given, expected)| (what, with(|t| t.configs = configs(given)), expected);
    cases.map(case).into()
}

#[test]
fn every_error_of_the_table() {
    let mut world = World::with_brokers(3);
    world.run("create taken.name partitions=1 rf=1");
    world.run("fence 3");
    for (case, asked, expected) in [names_and_counts(), replica_lists()].concat() {
        let results = create(&mut world, vec![asked], true);
        let text = format!("{} {}", codes(&results)[0].1, results[0].error_message);
        assert_eq!(text, expected, "{case}");
    }
    let long = "a".repeat(250);
    assert_eq!(
        create(&mut world, vec![topic(&long)], true)[0].error_message,
        format!("Topic name is invalid: the length of '{long}' is longer than the max allowed length 249")
    );
    for (case, asked, expected) in settings() {
        let name = asked.name.clone();
        let results = create(&mut world, vec![asked], true);
        assert_eq!(codes(&results), [(name.as_str(), expected)], "{case}");
        assert_eq!(results[0].error_message.is_empty(), expected == "NONE", "{case}");
    }
    assert_eq!(world.image.topics().len(), 1, "trials create nothing");
    let twice = create(&mut world, vec![topic("a"), topic("b"), topic("a")], false);
    assert_eq!(codes(&twice), [("a", "INVALID_REQUEST"), ("b", "NONE")]);
    assert_eq!(twice[0].error_message, "Duplicate topic name.");
    world.run("fence 1");
    world.run("fence 2");
    let nobody = create(&mut world, vec![topic("c")], false);
    assert_eq!(codes(&nobody), [("c", "INVALID_REPLICATION_FACTOR")]);
    assert_eq!(
        nobody[0].error_message,
        "Unable to replicate the partition 3 time(s): All brokers are currently fenced or in controlled shutdown."
    );
}

fn new_partition(topic: TopicId, partition: i32, replicas: [i32; 2]) -> Record {
    Record::Partition(schema::Partition {
        topic_id: id_bytes(topic.as_bytes()),
        partition,
        replicas: replicas.to_vec(),
        directories: replicas
            .iter()
            .map(|&id| id_bytes(directory_id(id, 0).as_bytes()))
            .collect(),
        leadership: Some(schema::Leadership {
            leader: replicas[0],
            isr: replicas.to_vec(),
            elr: vec![],
            last_known_elr: vec![],
            reported_logs: vec![],
            contenders: vec![],
            loss_epoch: None,
            doubt: None,
            leader_epoch: 0,
            partition_epoch: 0,
        }),
        assignment: None,
        decision: Some(schema::Decision {
            cause: Cause::Created.into(),
            evidence: String::new(),
            decided_at_ms: 1_000,
            ..schema::Decision::default()
        }),
    })
}

#[test]
fn one_creation_as_a_whole() {
    let world = World::with_brokers(2);
    let mut overlay = world.overlay();
    let mut asked = topic("t");
    asked.assignments = lists(&[(1, &[1, 2]), (0, &[2, 1])]);
    asked.configs = vec![
        setting("retention.ms", Some(" 1000 ")),
        setting("retention.ms", Some("2000")),
    ];
    let request = CreateTopicsRequest {
        topics: vec![asked],
        validate_only: false,
    };
    let reply = decide(&mut overlay, &Request::CreateTopics(request), Claim::Free);
    let id = overlay.image().topic_by_name("t").unwrap().id;
    let Reply::CreateTopics(reply) = reply else {
        panic!("{reply:?}");
    };
    let result = &reply.topics[0];
    assert_eq!(TopicId::from_slice(&result.topic_id), Some(id));
    assert_eq!((result.num_partitions, result.replication_factor), (2, 2));
    let retention = result
        .configs
        .iter()
        .find(|config| config.name == "retention.ms")
        .unwrap();
    assert_eq!((retention.value.as_str(), retention.source), ("2000", 1));
    let described = crate::config::TOPIC_SETTINGS
        .iter()
        .filter(|setting| !setting.name.starts_with("redpanda."));
    assert_eq!(result.configs.len(), described.count());

    let expected = [
        Record::Topic(schema::Topic {
            topic_id: id_bytes(id.as_bytes()),
            name: "t".into(),
        }),
        Record::Config(schema::Config {
            resource_type: schema::ResourceType::Topic.into(),
            resource_name: "t".into(),
            name: "retention.ms".into(),
            value: Some("2000".into()),
        }),
        new_partition(id, 0, [2, 1]),
        new_partition(id, 1, [1, 2]),
    ];
    let written: Vec<Record> = overlay
        .records()
        .iter()
        .filter_map(|record| record.record.clone())
        .collect();
    assert_eq!(written, expected);
    assert!(overlay.records().iter().all(|record| record.version == 1));
}

#[test]
fn defaults_of_the_cluster() {
    let mut world = World::with_brokers(2);
    let result = create(&mut world, vec![topic("few-brokers")], false);
    assert_eq!(
        (result[0].num_partitions, result[0].replication_factor),
        (1, 2),
        "never more than brokers"
    );
    world.run("register 3");
    world.run("register 4");
    world.run("set cluster num.partitions=5");
    let result = create(&mut world, vec![topic("more-brokers")], false);
    assert_eq!((result[0].num_partitions, result[0].replication_factor), (5, 3));
    let state = world.partition("more-brokers-0");
    let live: Vec<NodeId> = state.replicas.iter().copied().filter(|id| id.0 < 3).collect();
    assert_eq!(state.isr, live, "fenced brokers hold replicas but are not in sync");
}

/// A client that repeats a request after a lost reply must not be told that the topic exists already.
#[test]
fn a_creation_that_is_repeated_finds_its_own_topic() {
    let mut world = World::with_brokers(3);
    let asked = |name: &str, id: u128| CreatableTopic {
        topic_id: id_bytes(TopicId::from_u128(id).as_bytes()),
        num_partitions: 2,
        ..topic(name)
    };
    let first = create(&mut world, vec![asked("mine", 7)], false);
    assert_eq!(codes(&first), [("mine", "NONE")]);
    assert_eq!(TopicId::from_slice(&first[0].topic_id), Some(TopicId::from_u128(7)));
    let before = world.image.to_records();
    assert_eq!(create(&mut world, vec![asked("mine", 7)], false), first);
    let others = vec![asked("mine", 8), topic("mine")];
    for other in others {
        assert_eq!(
            codes(&create(&mut world, vec![other], false)),
            [("mine", "TOPIC_ALREADY_EXISTS")]
        );
    }
    assert_eq!(world.image.to_records(), before);
    // If another topic has the requested id, a new one is drawn.
    let second = create(&mut world, vec![asked("yours", 7)], false);
    assert_eq!(codes(&second), [("yours", "NONE")]);
    assert_ne!(second[0].topic_id, first[0].topic_id);
}

#[test]
fn leaders_and_replicas_are_spread_evenly() {
    let mut world = World::with_brokers(3);
    world.run("create t partitions=12 rf=2");
    world.run("create u partitions=6 rf=3");
    let mut leaders: BTreeMap<NodeId, usize> = BTreeMap::new();
    let mut replicas: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, _, state) in world.image.partitions() {
        *leaders.entry(state.leader.unwrap()).or_default() += 1;
        for &replica in &state.replicas {
            *replicas.entry(replica).or_default() += 1;
        }
    }
    assert_eq!(leaders.into_values().collect::<Vec<_>>(), [6, 6, 6]);
    assert_eq!(replicas.into_values().collect::<Vec<_>>(), [14, 14, 14]);
}

#[test]
fn many_small_topics_do_not_all_begin_on_one_broker() {
    let mut world = World::with_brokers(3);
    for number in 0..30 {
        world.run(&format!("create t{number} partitions=1 rf=1"));
    }
    let mut leaders: BTreeMap<NodeId, usize> = BTreeMap::new();
    for (_, _, state) in world.image.partitions() {
        *leaders.entry(state.leader.unwrap()).or_default() += 1;
    }
    assert_eq!(leaders.into_values().collect::<Vec<_>>(), [10, 10, 10]);
}

#[test]
fn each_partition_spans_the_racks() {
    let mut world = World::new();
    let racks = ["a", "a", "a", "b", "b", "c"];
    for (rack, broker) in racks.iter().zip(1..) {
        world.run(&format!("register {broker} rack={rack}"));
        world.run(&format!("unfence {broker}"));
    }
    world.run("create t partitions=12 rf=3");
    for (_, partition, state) in world.image.partitions() {
        let spanned: BTreeSet<&str> = state.replicas.iter().map(|id| racks[id.0 as usize - 1]).collect();
        assert_eq!(spanned.len(), 3, "partition {partition}: {:?}", state.replicas);
    }
}

#[test]
fn the_brokers_of_equal_racks_get_equal_shares() {
    let mut world = World::new();
    for (rack, broker) in ["a", "b", "b", "a", "c", "c"].iter().zip(1..) {
        world.run(&format!("register {broker} rack={rack}"));
        world.run(&format!("unfence {broker}"));
    }
    for topic in 0..20 {
        world.run(&format!("create t{topic} partitions=18 rf=3"));
        let mut replicas: BTreeMap<NodeId, usize> = BTreeMap::new();
        let created = world.image.topic_by_name(&format!("t{topic}")).unwrap();
        for &broker in created.partitions.iter().flat_map(|state| &state.replicas) {
            *replicas.entry(broker).or_default() += 1;
        }
        assert_eq!(replicas.into_values().collect::<Vec<_>>(), [9; 6], "topic {topic}");
    }
}

#[test]
fn the_first_replica_is_alive() {
    let mut world = World::with_brokers(3);
    world.run("fence 2");
    world.run("create t partitions=9 rf=3");
    for (_, _, state) in world.image.partitions() {
        assert_eq!(state.leader, state.replicas.first().copied());
        assert_eq!(state.replicas.last(), Some(&NodeId(2)), "a fenced broker comes last");
        assert_eq!(state.isr.len(), 2);
    }
}
