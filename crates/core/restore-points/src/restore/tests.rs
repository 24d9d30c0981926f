//! The choice of a cluster, of the objects to inherit, and of the offsets, settings and ACLs to restore.

use std::collections::BTreeMap;

use bytes::Bytes;
use klamm_coordinator::record::Committed;
use klamm_coordinator::serving::LogRecord;
use klamm_coordinator::{BatchKind, Marker, Outcome, Producer, batches};
use klamm_metadata::Image;
use klamm_metadata::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX, RECORD_VERSION};
use klamm_metadata::mirror::{MirroredPartition, Skip, TierSpan};
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{self as schema, MetadataRecord, ResourceType};
use klamm_mirroring::omission::{Kind, Weight};
use klamm_record::{Batch, BatchBuilder, BatchOptions};
use klamm_tiering::{Address, Footer, Manifest, ObjectBuilder, ObjectEntry, ProducerState, Root, TopicDescription};
use klamm_types::{
    ClusterId, LeaderEpoch, Offset, PartitionId, ProducerEpoch, ProducerId, Timestamp, TopicId, TopicPartition, Uuid,
};

use super::copy::{Copying, OnLoss, Step};
use super::groups::{Groups, Replay};
use super::items::Items;
use super::lineage::{NoChoice, choose};
use super::log::{Break, SourceLog, batches_of, with_skip};
use super::topics::{of_manifest, of_point};
use crate::{Bounds, Chain, Entry, Index, Point, PointName, PointTopic};

const ORDERS: TopicId = TopicId(Uuid([1; 16]));

#[test]
fn a_shared_prefix_is_ambiguous_but_a_quorum_recovery_is_not() {
    let id = Uuid::from_u128;
    let root = |generation, parent: Option<u128>| Root {
        generation: id(generation),
        // Copied Compose files share their cluster id.
        cluster_id: ClusterId(id(9)),
        parent: parent.map(id),
        created_at: Timestamp(0),
    };
    let roots = [root(1, None), root(2, Some(1)), root(3, None)];
    let chosen =
        |roots, own: &[Uuid], wanted: Option<u128>| choose(roots, own, wanted.map(id)).map(|one| one.generations());
    assert_eq!(chosen(&roots[..2], &[], None), Ok(vec![id(2), id(1)]));
    assert!(matches!(chosen(&roots, &[], None), Err(NoChoice::Ambiguous(found)) if found.len() == 2));
    assert_eq!(chosen(&roots, &[id(3)], None), Ok(vec![id(2), id(1)]));
    assert_eq!(chosen(&roots[2..], &[id(3)], None), Ok(vec![id(3)]));
    assert_eq!(chosen(&roots, &[], Some(1)), Ok(vec![id(2), id(1)]));
    assert_eq!(chosen(&roots, &[], Some(4)), Err(NoChoice::Absent));
}

fn objects(cuts: &[i64]) -> Vec<ObjectEntry> {
    let object = |pair: &[i64]| ObjectEntry {
        address: Address::own(pair[0].to_string()),
        base: Offset(pair[0]),
        end: Offset(pair[1]),
        bytes: 1,
        footer_position: 2,
        size: 3,
        max_timestamp: Timestamp(0),
        written_at: Timestamp(0),
        records: 1,
    };
    cuts.windows(2).map(object).collect()
}

fn bounds([log_start, stable_end, end]: [i64; 3]) -> Bounds {
    Bounds {
        log_start: Offset(log_start),
        stable_end: Offset(stable_end),
        end: Offset(end),
        ..Bounds::default()
    }
}

/// The epoch 1 begins at offset 0, and the epoch 4 at offset 30.
fn log(offsets: [i64; 3], tier: &[i64], chain: &[i64]) -> Option<SourceLog> {
    let index = Index {
        epochs: [(LeaderEpoch(1), Offset(0)), (LeaderEpoch(4), Offset(30))]
            .into_iter()
            .collect(),
        chain: Chain {
            objects: objects(chain),
            recopy_offset: Offset(0),
        },
        ..Index::default()
    };
    SourceLog::of_index(bounds(offsets), index, objects(tier), Offset(0)).ok()
}

fn ends(objects: &[ObjectEntry]) -> Vec<i64> {
    objects.iter().map(|object| object.end.0).collect()
}

#[test]
fn only_tiered_objects_between_the_log_start_and_the_stable_end_are_inherited() {
    let reaching = log([15, 35, 45], &[0, 10, 20, 30, 40, 50, 60], &[]).unwrap();
    assert_eq!(
        (ends(reaching.inheritable()), ends(&reaching.objects)),
        (vec![20, 30], vec![20, 30, 40, 50])
    );
    let mut chained = log([0, 45, 45], &[0, 10, 20], &[5, 15, 25, 45]).unwrap();
    assert_eq!(
        (ends(chained.inheritable()), ends(&chained.objects)),
        (vec![10, 20], vec![10, 20, 25, 45])
    );
    let compacted = SourceLog {
        recopy_offset: Offset(35),
        ..reaching
    };
    assert!(compacted.inheritable().is_empty());
    chained.skip(1);
    assert_eq!(
        (chained.bounds.log_start, ends(chained.inheritable())),
        (Offset(10), vec![20])
    );
    assert_eq!(log([0, 45, 45], &[0, 20], &[21, 45]), None);
    assert_eq!(log([0, 45, 45], &[0, 20], &[20, 44]), None);
}

#[test]
fn a_copy_stops_at_another_history_and_at_missed_tombstones() {
    let mut log = log([0, 45, 45], &[], &[0, 45]).unwrap();
    let mut stored = MirroredPartition::default();
    stored.source_epochs.extend(log.unreported_epochs(&stored));
    assert_eq!(
        (stored.source_epochs.len(), log.unreported_epochs(&stored)),
        (2, Vec::new())
    );
    assert_eq!(log.check_continues(&stored, Offset(45)), Ok(()));
    assert_eq!(
        log.check_continues(&stored, Offset(46)),
        Err(Break::Diverged(Offset(46)))
    );
    log.epochs.assign(LeaderEpoch(5), Offset(40));
    assert_eq!(log.check_continues(&stored, Offset(40)), Ok(()));
    assert_eq!(
        log.check_continues(&stored, Offset(41)),
        Err(Break::Diverged(Offset(41)))
    );
    log.recopy_offset = Offset(30);
    assert_eq!(log.check_continues(&stored, Offset(0)), Ok(()));
    assert_eq!(
        log.check_continues(&stored, Offset(20)),
        Err(Break::MissedTombstones(Offset(20)))
    );
    stored.source_recopy_offset = Some(Offset(30));
    assert_eq!(log.check_continues(&stored, Offset(20)), Ok(()));
}

/// The steps of a copy of two objects with two records per batch, whose batch at offset 2 is damaged.
fn copy_steps(on_loss: OnLoss, open_transactions: i64) -> Vec<String> {
    let batch = |base| {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for _ in 0..2 {
            batch.append(Timestamp(1), None, Some(b"v"), &[]).unwrap();
        }
        batch.build().unwrap().assigned(Offset(base), LeaderEpoch(0))
    };
    let open =
        Vec::from_iter((0..open_transactions).map(|id| (klamm_types::ProducerId(id), klamm_types::ProducerEpoch(0))));
    let mut copying = Copying::new(log([0, 10, 10], &[], &[0, 6, 10]).unwrap(), Offset(0), on_loss);
    let mut steps = Vec::new();
    while let Some(step) = copying.step() {
        match step {
            Step::Read(object, _) if object.base == Offset(0) => copying.found_damage("damage".to_owned()),
            Step::Read(..) => copying.read(vec![batch(6), batch(8)], Offset(10)),
            Step::Salvage(_) => copying.salvaged(vec![batch(0), batch(4)]),
            Step::GiveUp(hole) => {
                let open = if hole.start == Offset(2) { &open[..] } else { &[] };
                steps.push(format!("lose {}..{}", hole.start, copying.abort(open, Timestamp(1))));
            }
            Step::Append(batches, _) => steps.extend(batches.iter().map(|batch| {
                let kind = if batch.header().attributes.is_control() {
                    "abort"
                } else {
                    "batch"
                };
                format!("{kind} {}", batch.base_offset())
            })),
            Step::Stop(problem) => return [steps, vec![problem]].concat(),
        }
    }
    steps
}

#[test]
fn a_hole_needs_consent_and_ends_every_open_transaction() {
    let steps = |on_loss, open| copy_steps(on_loss, open).join(", ");
    assert_eq!(steps(OnLoss::Stop, 1), "batch 0, offsets 2 to 3 are lost: damage");
    assert_eq!(
        steps(OnLoss::GiveUp, 1),
        "batch 0, lose 2..4, abort 2, batch 4, batch 6, batch 8"
    );
    assert_eq!(
        steps(OnLoss::GiveUp, 5),
        "batch 0, lose 2..7, abort 2, abort 3, abort 4, abort 5, abort 6, lose 7..8, batch 8"
    );
}

#[test]
fn a_restore_from_a_moving_tier_keeps_its_span_and_reports_the_expired_offsets() {
    let first_step = |mut log: SourceLog, copied| {
        log.pin(TierSpan {
            start_offset: 2,
            end_offset: 10,
            absent: false,
        });
        match Copying::new(log, Offset(copied), OnLoss::Stop).step() {
            Some(Step::Read(_, offsets)) => format!("read {}..{}", offsets.start, offsets.end),
            Some(Step::Stop(problem)) => problem.split(':').next().unwrap().to_owned(),
            step => format!("{step:?}"),
        }
    };
    let later = log([8, 20, 20], &[8, 20], &[]).unwrap();
    assert_eq!(first_step(later.clone(), 6), "offsets 6 to 7 are lost");
    assert_eq!(first_step(later.clone(), 8), "read 8..10");
    assert_eq!(first_step(later, 10), "None");
    assert_eq!(first_step(SourceLog::default(), 6), "offsets 6 to 9 are lost");
    let beyond = log([12, 20, 20], &[12, 20], &[]).unwrap();
    assert_eq!(first_step(beyond, 0), "offsets 2 to 9 are lost");
}

#[test]
fn a_repeated_skip_counts_once() {
    let skip = |known, start, end| with_skip(known, Offset(start), Offset(end));
    let parts = |skip: Skip| (skip.start_offset, skip.end_offset, skip.offsets);
    let first = skip(None, 10, 20);
    assert_eq!((parts(first), skip(Some(first), 10, 20)), ((10, 20, 10), first));
    assert_eq!(parts(skip(Some(first), 10, 25)), (10, 25, 15));
    assert_eq!(parts(skip(Some(first), 30, 35)), (30, 35, 15));
}

#[test]
fn a_block_is_cut_at_the_point_and_refused_if_damaged() {
    let mut builder = ObjectBuilder::new(1 << 20, 1 << 20);
    for base in [0, 2, 4] {
        let mut batch = BatchBuilder::new(BatchOptions::default());
        for _ in 0..2 {
            batch.append(Timestamp(1), None, Some(b"v"), &[]).unwrap();
        }
        builder.push(&batch.build().unwrap().assigned(Offset(base), LeaderEpoch(0)));
    }
    builder.push(&Batch::filler(Offset(6), Offset(9), LeaderEpoch(0)).unwrap());
    let object = builder.finish(Vec::new(), ProducerState::default()).unwrap();
    let entry = object.entry(Address::own("a"), Timestamp(0));
    let block = Footer::decode(&object.bytes[entry.footer_position as usize..], &entry)
        .unwrap()
        .blocks[0];
    let bytes = object.bytes.slice(..entry.bytes as usize);
    let bases = |bytes, from, end| {
        let batches = batches_of(&block, bytes, Offset(from), Offset(end)).ok()?;
        Some(Vec::from_iter(batches.iter().map(|batch| batch.base_offset().0)))
    };
    assert_eq!(bases(bytes.clone(), 3, 8), Some(vec![2, 4]));
    assert_eq!(bases(bytes.clone(), 0, 4), Some(vec![0, 2]));
    assert_eq!(bases(bytes.clone(), 0, 5), None);
    assert_eq!(bases(Bytes::from(vec![0; bytes.len()]), 0, 4), None);
}

/// The topic "orders" has one partition, which ends at offset 50.
fn point() -> Point {
    let entry = Entry {
        bounds: bounds([0, 50, 50]),
        ..Entry::default()
    };
    let orders = PointTopic {
        name: "orders".to_owned(),
        partitions: vec![entry],
    };
    Point {
        name: PointName::parse("1-0-5-6.point").unwrap(),
        generation: Uuid::ZERO,
        cluster_id: String::new(),
        metadata: "".into(),
        topics: [(ORDERS, orders)].into(),
    }
}

#[test]
fn groups_get_only_committed_offsets_and_are_never_ahead() {
    let producer = |id| Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(0),
    };
    let commit = |kind, group: &str, topic_id, offset| {
        let value = Committed {
            offset,
            leader_epoch: 3,
            metadata: String::new(),
            commit_timestamp: 0,
            expire_timestamp: -1,
            topic_id,
        };
        let record = klamm_coordinator::Record::Offset {
            group: group.to_owned(),
            topic: "orders".to_owned(),
            partition: 0,
            value: Some(value),
        };
        let ((key, value), timestamp) = (record.to_bytes().unwrap(), Timestamp(0));
        batches::build(kind, &[LogRecord { timestamp, key, value }], timestamp).unwrap()
    };
    let end = |id, outcome| {
        let marker = Marker {
            producer: producer(id),
            coordinator_epoch: 0,
            outcome,
        };
        batches::build(BatchKind::Marker(marker), &[], Timestamp(0)).unwrap()
    };
    let (mut replay, mut groups) = (Replay::default(), Groups::default());
    for batch in [
        commit(BatchKind::Plain, "ahead", ORDERS, 60),
        commit(BatchKind::Plain, "of-a-namesake", TopicId::from_u128(2), 5),
        commit(BatchKind::Transactional(producer(1)), "exact", ORDERS, 10),
        end(1, Outcome::Commit),
        commit(BatchKind::Transactional(producer(1)), "exact", ORDERS, 20),
        end(1, Outcome::Abort),
        commit(BatchKind::Transactional(producer(2)), "exact", ORDERS, 30),
    ] {
        replay.apply(&batch).unwrap();
    }
    groups.add(replay, &point());
    let found = groups
        .consumer
        .iter()
        .map(|(group, positions)| (group.as_str(), positions[0].offset.0));
    assert_eq!(Vec::from_iter(found), [("ahead", 50), ("exact", 10)]);
}

fn image(records: Vec<Record>) -> Image {
    let level = Record::FeatureLevel(schema::FeatureLevel {
        name: METADATA_LEVEL.into(),
        level: METADATA_LEVEL_MAX,
    });
    let mut image = Image::new();
    for record in [level].into_iter().chain(records) {
        let (version, record) = (RECORD_VERSION, Some(record));
        image.apply(&MetadataRecord { version, record }).unwrap();
    }
    image
}

/// Without a topic, the setting is the cluster's.
fn setting(topic: &str, name: &str, value: &str) -> Record {
    let resource_type = if topic.is_empty() {
        ResourceType::Broker
    } else {
        ResourceType::Topic
    };
    Record::Config(schema::Config {
        resource_type: resource_type.into(),
        resource_name: topic.into(),
        name: name.into(),
        value: Some(value.into()),
    })
}

#[test]
fn existing_items_stay_and_acls_on_the_cluster_come_last() {
    let rule = |resource_type, name: &str, permission| {
        Record::AccessRule(schema::AccessRule {
            resource_type,
            pattern_type: 3,
            resource_name: name.into(),
            principal: "User:ann".into(),
            host: "*".into(),
            operation: 2,
            permission,
        })
    };
    let source = image(vec![
        setting("", "num.partitions", "4"),
        setting("", "log.retention.ms", "5"),
        rule(2, "allowed", 3),
        rule(2, "denied", 2),
        rule(4, "kafka-cluster", 2),
    ]);
    let items = Items::of(&source, &image(vec![setting("", "num.partitions", "8")]));
    let first = Vec::from_iter(items.first.iter().map(|item| item.name.as_str()));
    assert_eq!(
        first,
        [
            "producer ids",
            "log.retention.ms",
            "User:ann on denied",
            "klamm.schemas.highest.id",
            "User:ann on allowed"
        ]
    );
    assert_eq!((items.last.len(), Items::count(&source, Kind::Acl)), (1, 3));
    assert_eq!(
        items.omitted,
        [Kind::Setting.warn("num.partitions", "this cluster keeps its own")]
    );
}

#[test]
fn a_restored_topic_keeps_its_retention_under_other_defaults() {
    let topic = Record::Topic(schema::Topic {
        topic_id: Bytes::copy_from_slice(ORDERS.as_bytes()),
        name: "orders".into(),
    });
    let source = image(vec![
        topic,
        setting("", "log.retention.ms", "-1"),
        setting("orders", "flush.ms", "7"),
        setting("orders", "leader.replication.throttled.replicas", "0:1"),
        setting("orders", "remote.storage.enable", "true"),
    ]);
    let shape = of_point(&point(), &source)[0].restored(&image(Vec::new()));
    let expected = [("flush.ms", "7"), ("retention.ms", "-1")].map(|(name, value)| (name.to_owned(), value.to_owned()));
    assert_eq!(shape.settings, BTreeMap::from(expected));
    // This cluster has no bucket for the tier.
    assert_eq!(
        Vec::from_iter(shape.omitted.iter().map(|item| (item.weight, item.kind))),
        [(Weight::Missing, Kind::Tier)]
    );
}

#[test]
fn a_topic_from_the_tier_drops_the_controllers_own_entries() {
    let settings = [("klamm.replication.pending", "3"), ("segment.ms", "60000")];
    let topic = TopicDescription {
        name: "orders".to_owned(),
        partition_count: 1,
        settings: settings.map(|(name, value)| (name.to_owned(), value.to_owned())).into(),
    };
    let partition = TopicPartition {
        topic: TopicId::from_u128(1),
        partition: PartitionId(0),
    };
    let shape = of_manifest(&Manifest::empty(partition, topic, Offset(0))).restored(&Image::new());
    assert_eq!(shape.omitted, []);
    assert_eq!(shape.settings["segment.ms"], "60000");
}
