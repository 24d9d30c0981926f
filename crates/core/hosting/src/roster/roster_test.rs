//! The orders that follow from sequences of images.

use klamm_metadata::feature::{METADATA_LEVEL, SAFEGUARDS_LEVEL};
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as records, MetadataBatch, MetadataRecord};
use klamm_types::Durability;

use super::*;

const NOTHING: [&str; 0] = [];
const ONLY: DirectoryId = DirectoryId::ZERO;

/// Broker 1 and the metadata that it follows.
struct Stage {
    roster: Roster,
    image: Image,
    source: ImageSource,
}

impl Stage {
    fn new() -> Stage {
        Stage {
            roster: Roster::new(NodeId(1)),
            image: Image::new(),
            source: ImageSource::Records,
        }
    }

    fn registered() -> Stage {
        let mut stage = Stage::new();
        stage.roster.registered(BrokerEpoch(1));
        assert_eq!(stage.apply([register(1, 1), register(2, 2)]), NOTHING);
        stage
    }

    fn apply(&mut self, changes: impl IntoIterator<Item = Vec<Record>>) -> Vec<String> {
        let records = changes.into_iter().flatten().map(|record| MetadataRecord {
            version: 1,
            record: Some(record),
        });
        let batch = MetadataBatch {
            records: records.collect(),
            decided_at_ms: 0,
        };
        let index = self.image.applied_index() + 1;
        self.image.apply_batch(index, 1, &batch).unwrap();
        let changes = self.roster.apply(&Arc::new(self.image.clone()), self.source);
        changes.orders.iter().map(describe).collect()
    }
}

fn describe(order: &Order) -> String {
    let topic = (1..10).find(|&topic| id(topic) == order.partition()).unwrap();
    match order {
        Order::Host(partition, _) => format!("host {topic} in {}", partition.name),
        Order::Rename(partition) => format!("rename {topic} to {}", partition.name),
        Order::Adopt(partition, _) => format!("adopt {topic} in {}", partition.name),
        Order::Discard(directory, _, disposal) => {
            format!("discard {topic} on {}: {disposal:?}", directory.as_bytes()[15])
        }
        Order::Place(..) => format!("place {topic}"),
        Order::Update(..) => format!("update {topic}"),
        Order::Release(partition, disposal) => format!("release {topic} in {}: {disposal:?}", partition.name),
    }
}

fn id(topic: u128) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(topic),
        partition: PartitionId(0),
    }
}

fn register(broker: i32, broker_epoch: i64) -> Vec<Record> {
    vec![Record::RegisterBroker(records::RegisterBroker {
        broker,
        broker_epoch,
        incarnation: id_bytes(&[1; 16]),
        ..Default::default()
    })]
}

fn create(topic: u128, name: &str, broker: i32) -> Vec<Record> {
    let topic_id = id_bytes(id(topic).topic.as_bytes());
    let partition = records::Partition {
        topic_id: topic_id.clone(),
        replicas: vec![broker],
        directories: vec![id_bytes(&[1; 16])],
        leadership: Some(records::Leadership {
            leader: broker,
            isr: vec![broker],
            ..Default::default()
        }),
        ..Default::default()
    };
    let name = name.to_owned();
    vec![
        Record::Topic(records::Topic { topic_id, name }),
        Record::Partition(partition),
    ]
}

fn delete(topic: u128) -> Vec<Record> {
    let topic_id = id_bytes(id(topic).topic.as_bytes());
    vec![Record::RemoveTopic(records::RemoveTopic { topic_id })]
}

fn set(topic: &str, name: &str, value: &str) -> Vec<Record> {
    vec![Record::Config(records::Config {
        resource_type: records::ResourceType::Topic.into(),
        resource_name: topic.to_owned(),
        name: name.to_owned(),
        value: Some(value.to_owned()),
    })]
}

#[test]
fn images_count_from_the_brokers_own_registration_on() {
    let mut stage = Stage::new();
    for (topic, name) in [(1, "a-0"), (2, "unknown-0")] {
        let (id, name) = (id(topic), name.into());
        stage.roster.recovered(NamedPartition { id, name });
    }
    stage.roster.damaged(id(1));
    assert_eq!(stage.apply([register(1, 1), create(1, "a", 1)]), NOTHING);
    assert_eq!(stage.roster.registered(BrokerEpoch(2)), [id(1)]);
    assert_eq!(stage.apply([create(3, "b", 1)]), NOTHING);
    assert_eq!(
        stage.apply([register(1, 2)]),
        ["release 2 in unknown-0: Stray", "update 1", "host 3 in b-0"]
    );
    assert_eq!(stage.roster.registered(BrokerEpoch(3)), []);
}

#[test]
fn only_changes_to_own_replicas_cause_orders() {
    let mut stage = Stage::registered();
    let created = stage.apply([create(1, "a", 1), set("a", "retention.ms", "5"), create(2, "b", 2)]);
    assert_eq!(created, ["host 1 in a-0"]);
    assert_eq!(stage.apply([set("b", "retention.ms", "6"), register(2, 3)]), NOTHING);
    assert_eq!(stage.apply([set("a", "retention.ms", "6")]), ["update 1"]);
    stage.source = ImageSource::Snapshot;
    assert_eq!(stage.apply([delete(1), delete(2)]), ["release 1 in a-0: Stray"]);
}

#[test]
fn a_recreated_topic_waits_for_its_directory_name() {
    let mut stage = Stage::registered();
    stage.apply([create(1, "a", 1)]);
    assert_eq!(
        stage.apply([delete(1), create(2, "a", 1)]),
        ["release 1 in a-0: Delete"]
    );
    assert_eq!(stage.apply([delete(2), create(3, "a", 1)]), NOTHING);
    assert_eq!(stage.apply([set("a", "klamm.durability", "replicated")]), NOTHING);
    assert!(stage.roster.is_deferred(id(3)));

    let Some(Order::Host(partition, view)) = stage.roster.released(ONLY, "a-0").pop() else {
        panic!("the waiting replica is hosted");
    };
    assert_eq!(
        (partition.id, view.settings.durability),
        (id(3), Durability::Replicated)
    );
    assert_eq!(stage.apply([delete(3)]), ["release 3 in a-0: Delete"]);
    assert_eq!(stage.roster.released(ONLY, "a-0"), []);
    assert_eq!(stage.apply([create(4, "a", 1)]), ["host 4 in a-0"]);
}

#[test]
fn restored_metadata_never_delete_a_log_that_has_moved_here() {
    let mut stage = Stage::registered();
    let backup = stage.image.clone();
    stage.apply([create(1, "a", 1), create(2, "b", 1)]);
    (stage.image, stage.source) = (backup, ImageSource::Snapshot);
    let recovered = vec![Record::RegisterBroker(records::RegisterBroker {
        broker: 1,
        broker_epoch: 3,
        incarnation: id_bytes(&[0; 16]),
        ..Default::default()
    })];
    let orders = stage.apply([create(1, "a", 2), create(2, "b", 2), create(3, "c", 1), recovered]);
    assert_eq!(orders, ["update 1", "update 2"]);

    // The new registration makes the broker a replica of one partition again.
    stage.source = ImageSource::Records;
    stage.roster.registered(BrokerEpoch(4));
    let orders = stage.apply([register(1, 4), delete(1), create(1, "a", 1)]);
    assert_eq!(orders, ["update 1", "release 2 in b-0: Stray", "host 3 in c-0"]);
}

fn rename(topic: u128, name: &str) -> Vec<Record> {
    let level = records::FeatureLevel {
        name: METADATA_LEVEL.to_owned(),
        level: SAFEGUARDS_LEVEL,
    };
    let rename = records::RenameTopic {
        topic_id: id_bytes(id(topic).topic.as_bytes()),
        name: name.to_owned(),
        former_names: vec![records::FormerName::default()],
        possible_loss: false,
    };
    vec![Record::FeatureLevel(level), Record::RenameTopic(rename)]
}

#[test]
fn directories_follow_their_topics_and_no_replica_waits_for_a_rename() {
    let described = |orders: Vec<Order>| orders.iter().map(describe).collect::<Vec<_>>();
    let mut stage = Stage::registered();
    stage.apply([create(1, "a", 1)]);
    let temporary = format!("host 2 in new~{}-0", id(2).topic);
    assert_eq!(
        stage.apply([rename(1, "b"), create(2, "a", 1)]),
        [temporary.as_str(), "update 1", "rename 1 to b-0"]
    );
    assert_eq!(stage.apply([rename(1, "c")]), ["update 1"]);
    assert_eq!(
        described(stage.roster.renamed(ONLY, id(1), RenameOutcome::Failed)),
        ["rename 1 to c-0"]
    );
    assert_eq!(
        described(stage.roster.renamed(ONLY, id(1), RenameOutcome::Renamed)),
        ["rename 2 to a-0"]
    );

    // A directory that is released during a rename keeps both names.
    stage.apply([rename(1, "d")]);
    assert_eq!(
        stage.apply([delete(1), create(3, "d", 1)]),
        ["release 1 in c-0: Delete"]
    );
    assert_eq!(stage.roster.renamed(ONLY, id(1), RenameOutcome::Renamed), []);
    assert_eq!(described(stage.roster.released(ONLY, "c-0")), ["host 3 in d-0"]);
}

#[test]
fn a_missed_purge_leaves_no_stray() {
    let mut stage = Stage::registered();
    let name = klamm_metadata::image::deleted_name("a", id(1).topic);
    stage.apply([create(1, &name, 1)]);
    stage.source = ImageSource::Snapshot;
    assert_eq!(stage.apply([delete(1)]), [format!("release 1 in {name}-0: Delete")]);
}

fn disk(number: u8) -> DirectoryId {
    DirectoryId::from_slice(&[number; 16]).unwrap()
}

impl Stage {
    /// Broker 1 with these working disks. Each log is given as its topic, its disk and its end offset.
    fn with_disks(working: &[u8], logs: &[(u128, u8, i64)]) -> Stage {
        let working: Vec<_> = working.iter().copied().map(disk).collect();
        let mut stage = Stage::new();
        stage.roster = Roster::with_directories(NodeId(1), &working);
        stage.roster.registered(BrokerEpoch(1));
        for &(topic, number, end) in logs {
            let (id, name) = (id(topic), format!("t{topic}-0").into());
            stage.roster.found(FoundLog {
                partition: NamedPartition { id, name },
                directory: disk(number),
                last_epoch: klamm_types::LeaderEpoch(0),
                end: klamm_types::Offset(end),
                is_damaged: false,
            });
        }
        stage
    }
}

/// Puts the only replica of a topic on a disk.
fn assign(topic: u128, number: u8, isr: &[i32], epoch: i32) -> Vec<Record> {
    vec![Record::PartitionChange(records::PartitionChange {
        topic_id: id_bytes(id(topic).topic.as_bytes()),
        directories: vec![id_bytes(&[number; 16])],
        leadership: Some(records::Leadership {
            leader: isr.first().copied().unwrap_or(-1),
            leader_epoch: epoch,
            partition_epoch: epoch,
            isr: isr.to_vec(),
            ..Default::default()
        }),
        ..Default::default()
    })]
}

#[test]
fn the_metadata_choose_between_two_copies() {
    let logs = [(1, 1, 9), (1, 2, 9), (2, 1, 5), (2, 2, 9), (3, 2, 9), (4, 2, 9)];
    let mut stage = Stage::with_disks(&[1, 2], &logs);
    let topics = (1..4).map(|topic| create(topic, &format!("t{topic}"), 1));
    assert_eq!(
        stage.apply(topics.chain([register(1, 1)])),
        [
            "discard 4 on 2: Stray",
            "discard 1 on 2: Delete",
            "adopt 1 in t1-0",
            "discard 2 on 2: Stray",
            "adopt 2 in t2-0",
            "adopt 3 in t3-0",
        ]
    );
    let directories = [1, 2, 3].map(|topic| stage.roster.directory_of(id(topic)));
    assert_eq!(directories, [1, 1, 2].map(|number| Some(disk(number))));
}

#[test]
fn a_replica_on_an_offline_disk_is_not_created_elsewhere() {
    let mut stage = Stage::with_disks(&[2], &[(1, 2, 9)]);
    assert_eq!(
        stage.apply([register(1, 1), create(1, "t1", 1), create(2, "t2", 1)]),
        NOTHING
    );
    assert_eq!(
        stage.apply([assign(1, 2, &[], 1), assign(2, 2, &[], 1)]),
        ["adopt 1 in t1-0", "host 2 in t2-0"]
    );
}

#[test]
fn a_replica_that_was_lost_with_its_disk_never_starts_empty_while_it_is_trusted() {
    let mut stage = Stage::with_disks(&[1, 2], &[]);
    assert_eq!(stage.apply([register(1, 1), create(1, "t1", 1)]), ["host 1 in t1-0"]);
    assert!(stage.roster.reserve(id(1), disk(2)).is_some());
    assert_eq!(stage.roster.directory_failed(disk(1)), [id(1)]);
    assert_eq!(stage.roster.wrongly_trusted(), []);
    assert_eq!(stage.apply([assign(1, 2, &[1], 1)]), NOTHING);
    assert_eq!(stage.roster.wrongly_trusted(), [id(1)]);
    assert_eq!(stage.apply([assign(1, 2, &[], 2)]), NOTHING);
    assert_eq!(stage.roster.wrongly_trusted(), []);
    assert!(
        stage.roster.reserve(id(1), disk(2)).is_some(),
        "the first reservation has ended"
    );
}

#[test]
fn a_replica_moves_back_only_after_its_old_folder_is_gone() {
    let mut stage = Stage::with_disks(&[1, 2], &[]);
    stage.apply([register(1, 1), create(1, "t1", 1)]);
    assert!(stage.roster.reserve(id(1), disk(2)).is_some());
    let switched = stage.roster.switch(id(1), (disk(1), disk(2)));
    let orders: Vec<_> = switched.orders.iter().map(describe).collect();
    assert_eq!(
        (&*switched.original.unwrap().name, orders),
        ("t1-0", vec!["rename 1 to t1-0".to_owned()])
    );
    assert_eq!(stage.roster.reserve(id(1), disk(1)), None);
    assert_eq!(stage.roster.released(disk(1), "t1-0"), []);
    assert!(stage.roster.reserve(id(1), disk(1)).is_some());
}

#[test]
fn a_replica_that_has_returned_to_another_disk_starts_again_there() {
    let on_disk = |number: u8| {
        let mut records = create(1, "t1", 2);
        if let Record::Partition(partition) = &mut records[1] {
            partition.replicas.push(1);
            partition.directories.push(id_bytes(&[number; 16]));
        }
        records
    };
    let mut restarted = Stage::with_disks(&[1, 2], &[(1, 1, 9)]);
    assert_eq!(
        restarted.apply([register(1, 1), register(2, 2), on_disk(2)]),
        ["discard 1 on 1: Stray", "host 1 in t1-0"]
    );
    let again = ["release 1 in t1-0: Stray", "host 1 in t1-0"];
    for has_copy in [false, true] {
        let mut stage = Stage::with_disks(&[1, 2], &[]);
        assert_eq!(
            stage.apply([register(1, 1), register(2, 2), on_disk(1)]),
            ["host 1 in t1-0"]
        );
        let copy = has_copy.then(|| stage.roster.reserve(id(1), disk(2)).unwrap());
        let mut orders = stage.apply([delete(1), on_disk(2)]);
        if let Some(copy) = copy {
            assert_eq!(orders, NOTHING);
            orders = stage
                .roster
                .released(disk(2), &copy.name)
                .iter()
                .map(describe)
                .collect();
        }
        assert_eq!(orders, again);
        assert_eq!(stage.roster.directory_of(id(1)), Some(disk(2)));
    }
}
