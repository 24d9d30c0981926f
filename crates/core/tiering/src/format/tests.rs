//! Round trips, and damaged or hostile bytes.

use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{AbortedTransaction, Batch, BatchBuilder, BatchOptions, TxnResult};
use klamm_types::{ClusterId, LeaderEpoch, Offset, PartitionId, ProducerId, Timestamp, TopicId, TopicPartition, Uuid};

use super::envelope::Kind;
use super::*;

const PREFIX: PartitionPrefix = PartitionPrefix {
    generation: Uuid([0xfb; 16]),
    partition: TopicPartition {
        topic: TopicId(Uuid([2; 16])),
        partition: PartitionId(11),
    },
};

fn batch(offset: i64, timestamp: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(Timestamp(timestamp), None, Some(b"value"), &[]).unwrap();
    builder.build().unwrap().assigned(Offset(offset), LeaderEpoch(4))
}

fn entry(base: i64, end: i64) -> ObjectEntry {
    let (epoch, base, end) = (LeaderEpoch(4), Offset(base), Offset(end));
    ObjectEntry {
        address: Address::own(PREFIX.key(KeyName::Data { epoch, base, end }, 1)),
        base,
        end,
        bytes: 100,
        footer_position: 110,
        size: 130,
        max_timestamp: Timestamp(1000 - base.0),
        written_at: Timestamp(5),
        records: 1,
    }
}

fn inherit(objects: Vec<ObjectEntry>, log_start: i64) -> Result<(Pointer, Vec<Encoded>), FormatError> {
    let topic = TopicDescription {
        name: "orders".to_owned(),
        partition_count: 12,
        settings: [("retention.ms".to_owned(), "-1".to_owned())].into(),
    };
    let epochs = [(LeaderEpoch(4), Offset(0))].into_iter().collect();
    Manifest::empty(PREFIX.partition, topic, Offset(log_start)).inherit((objects, epochs), (PREFIX, LeaderEpoch(5)), 9)
}

fn assert_every_damage_is_noticed<T>(bytes: &[u8], decode: impl Fn(&[u8]) -> Result<T, FormatError>) {
    assert!(decode(bytes).is_ok());
    for at in 0..bytes.len() {
        let mut flipped = bytes.to_vec();
        flipped[at] ^= 0x10;
        assert!(decode(&flipped).is_err() && decode(&bytes[..at]).is_err(), "byte {at}");
    }
}

#[test]
fn keys_name_their_writer_and_sort_by_epoch_and_sequence() {
    let manifest = |epoch, sequence| {
        let name = KeyName::Manifest {
            epoch: LeaderEpoch(epoch),
            sequence,
        };
        let key = PREFIX.key(name, 0xabc);
        assert_eq!(
            (KeyName::parse(&key), PartitionPrefix::of(&key)),
            (Some(name), Some(PREFIX))
        );
        key
    };
    let keys = [
        manifest(9, 100),
        manifest(10, 2),
        manifest(10, 11),
        entry(0, 5).address.key,
    ];
    assert!(keys[..3].is_sorted());
    assert_eq!(keys::newest_manifest(keys.iter().map(|key| &**key)), Some(&*keys[2]));
    assert_eq!(
        &*keys[3],
        "-_v7-_v7-_v7-_v7-_v7-w/AgICAgICAgICAgICAgICAg/11/\
         0000000004-00000000000000000000-00000000000000000005-0000000000000001.data"
    );
    for foreign in [
        "",
        "a/root",
        "1-2-3.data",
        "1-2-3-4-5.data",
        "1-2-xyz.manifest",
        "1-2-3.manifest.tmp",
    ] {
        assert_eq!(KeyName::parse(foreign), None, "{foreign}");
    }
}

#[test]
fn an_object_has_unchanged_batches_in_checked_blocks() {
    let batches = [batch(7, 30), batch(8, 50), batch(9, 40), batch(10, 10), batch(11, 20)];
    let size = batches[0].size();
    let mut builder = ObjectBuilder::new(5 * size, 2 * size);
    batches.iter().for_each(|batch| builder.push(batch));
    assert!(!builder.has_room(&batch(12, 0)) && ObjectBuilder::new(1, 1).has_room(&batch(12, 0)));
    let (producer_id, first_offset) = (ProducerId(3), Offset(2));
    let aborted = vec![AbortedTransaction {
        producer_id,
        first_offset,
        last_offset: Offset(90),
        last_stable_offset: Offset(91),
    }];
    let producers = ProducerState {
        snapshot: "table".into(),
        open: vec![OpenTransaction {
            producer_id,
            first_offset,
            result: TxnResult::Abort,
        }],
    };
    let built = builder.finish(aborted.clone(), producers.clone()).unwrap();
    let listed = built.entry(Address::own("key"), Timestamp(99));
    let part = |range: std::ops::Range<u64>| built.bytes.slice(range.start as usize..range.end as usize);
    assert_eq!(
        (listed.base, listed.end, listed.max_timestamp),
        (Offset(7), Offset(12), Timestamp(50))
    );
    assert_eq!(ProducerState::decode(&part(listed.producers_range())), Ok(producers));

    let footer = Footer::decode(&part(listed.footer_range()), &listed).unwrap();
    let blocks = footer
        .blocks
        .iter()
        .map(|block| (block.base.0, block.end.0, block.max_timestamp.0));
    assert_eq!(blocks.collect::<Vec<_>>(), [(7, 9, 50), (9, 11, 40), (11, 12, 20)]);
    assert_eq!(
        [0, 10, 12].map(|offset| footer.block_at(Offset(offset))),
        [Some(0), Some(1), None]
    );
    assert_eq!(
        (&footer.aborted, part(footer.blocks[2].range())),
        (&aborted, batches[4].bytes().clone())
    );
    assert_every_damage_is_noticed(&part(footer.blocks[1].range()), |bytes| footer.blocks[1].verify(bytes));
    assert_every_damage_is_noticed(&part(listed.footer_range()), |bytes| Footer::decode(bytes, &listed));
    assert_every_damage_is_noticed(&part(listed.producers_range()), ProducerState::decode);
    assert!(Footer::decode(&part(listed.footer_range()), &entry(7, 12)).is_err());
}

#[test]
fn a_long_list_moves_to_pages_and_every_offset_is_found() {
    let url: Arc<str> = "s3://old/prefix".into();
    let mut objects: Vec<ObjectEntry> = (0..600).map(|number| entry(number * 2, number * 2 + 2)).collect();
    objects
        .iter_mut()
        .for_each(|object| object.address.bucket = Some(Arc::clone(&url)));
    let (pointer, written) = inherit(objects.clone(), 5).unwrap();
    assert_eq!((pointer.end, pointer.last_epoch), (Offset(1200), LeaderEpoch(4)));
    assert_eq!((pointer.bytes, pointer.max_timestamp), (598 * 100, Timestamp(996)));

    let manifest = Manifest::decode(&written[2].1).unwrap();
    assert_eq!((manifest.encode(), manifest.origins.len()), (written[2].1.clone(), 1));
    let page = |entry: &PageEntry| {
        let (_, bytes) = written.iter().find(|(key, _)| *key == entry.key).unwrap();
        Page::decode(bytes, entry).unwrap()
    };
    for offset in [5, 515, 516, 1027, 1028, 1199].map(Offset) {
        let found = match manifest.listing.locate(offset).unwrap() {
            Located::Object(object) => object.clone(),
            Located::Page(entry) => page(entry).objects_from(offset)[0].clone(),
        };
        assert_eq!(found, objects[offset.0 as usize / 2]);
    }
    let front = page(&manifest.listing.pages[0]);
    assert_eq!(manifest.totals(Offset(100), Some(&front)), (550 * 100, Timestamp(900)));
    assert!(Page::decode(&written[1].1, &manifest.listing.pages[0]).is_err());
    assert_eq!(Listing::decode(&manifest.listing.encode()), Ok(manifest.listing));
}

#[test]
fn a_manifest_with_a_gap_or_a_hostile_entry_is_refused() {
    assert!(inherit(vec![entry(0, 5), entry(6, 9)], 0).is_err());
    assert!(inherit(vec![entry(0, 5), entry(4, 9)], 0).is_err());
    assert!(inherit(vec![entry(3, 5)], 0).is_err());
    let (_, written) = inherit(vec![entry(0, 5), entry(7, 9)], 7).unwrap();
    assert_every_damage_is_noticed(&written[0].1, Manifest::decode);
    let changes: [fn(&mut Manifest); 5] = [
        |manifest| manifest.end = Offset(10),
        |manifest| manifest.listing.objects[0].address = Address::own("../secret"),
        |manifest| manifest.listing.objects[0].size = u64::MAX,
        |manifest| manifest.listing.objects[0].footer_position = 1,
        |manifest| manifest.origins = [(Address::own(format!("{}/", PREFIX.generation)), Offset(0)..Offset(1))].into(),
    ];
    for (number, change) in changes.into_iter().enumerate() {
        let mut manifest = Manifest::decode(&written[0].1).unwrap();
        change(&mut manifest);
        let refusal = Manifest::decode(&manifest.encode());
        assert!(matches!(refusal, Err(FormatError::Invalid { .. })), "{number}");
    }
}

#[test]
fn many_empty_fields_are_refused_before_they_are_decoded() {
    let kind = Kind {
        name: "list",
        magic: *b"TEST",
        bytes_max: 1000,
        fields_max: 10,
    };
    let listing = |count| messages::Listing {
        pages: Vec::new(),
        objects: vec![messages::ObjectEntry::default(); count],
    };
    assert_eq!(kind.open(&kind.seal(&listing(10))), Ok(listing(10)));
    let refusal = kind.open::<messages::Listing>(&kind.seal(&listing(11)));
    assert_eq!(refusal, Err(FormatError::TooLarge { kind: "list" }));
}

fn root(generation: u8, parent: Option<u8>, created_at: i64) -> Root {
    Root {
        generation: Uuid([generation; 16]),
        cluster_id: ClusterId(Uuid([9; 16])),
        parent: parent.map(|parent| Uuid([parent; 16])),
        created_at: Timestamp(created_at),
    }
}

#[test]
fn a_later_version_is_told_from_damage() {
    let bytes = root(2, Some(1), 77).encode();
    assert_eq!(Root::decode(&bytes), Ok(root(2, Some(1), 77)));
    let mut later = bytes[..bytes.len() - 4].to_vec();
    later[5] = 3;
    later.extend(klamm_record::crc32c(&later).to_be_bytes());
    let refusal = Root::decode(&Bytes::from(later));
    assert!(matches!(refusal, Err(FormatError::Version { version: 3, .. })));
    assert!(matches!(Manifest::decode(&bytes), Err(FormatError::Foreign { .. })));
}

#[test]
fn a_second_recovery_from_the_same_backup_adopts_from_the_first() {
    let order = |generation: u8, ancestors: &[u8], roots: &[Root]| {
        let ancestors: Vec<Uuid> = ancestors.iter().map(|&id| Uuid([id; 16])).collect();
        let order = Root::adoption_order(Uuid([generation; 16]), &ancestors, roots);
        order.iter().map(|id| id.0[0]).collect::<Vec<_>>()
    };
    let other_cluster = Root {
        cluster_id: ClusterId(Uuid([88; 16])),
        ..root(8, None, 25)
    };
    let roots = [
        root(1, None, 10),
        root(2, Some(1), 20),
        root(3, Some(1), 30),
        other_cluster,
    ];
    assert_eq!(order(3, &[1], &roots), [2, 1]);
    assert_eq!(order(4, &[3, 1], &roots), [3, 2, 1]);
    assert_eq!(order(4, &[2, 1], &roots), [3, 2, 1]);
    assert_eq!(order(4, &[5], &roots), [5]);
    // Generation 6 has ended without a root.
    let child = root(7, Some(6), 40);
    let substitutes = child.substitutes(&[Uuid([6; 16]), Uuid([1; 16])]).collect::<Vec<_>>();
    assert_eq!(
        order(4, &[1], &[&roots[..1], &[child], &substitutes].concat()),
        [7, 6, 1]
    );
    // The recovered metadata are older than the bucket.
    assert_eq!(order(3, &[], &roots), [2, 1]);
}
