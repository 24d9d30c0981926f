//! Readers and the cache, against a modelled store.

mod store;

use std::time::Duration;

use bytes::Bytes;
use klamm_record::{AbortedTransaction, Batch};
use klamm_types::ProducerId;

use self::store::{World, batch};
use super::*;
use crate::{BLOCK_BYTES, ObjectEntry, PAGE_ENTRIES};

const MIB: usize = 1 << 20;
const SECOND: Duration = Duration::from_secs(1);

fn batches(offsets: Range<i64>, value_bytes: usize) -> Vec<Batch> {
    offsets.map(|offset| batch(offset, offset, value_bytes)).collect()
}

fn joined(batches: &[Batch]) -> Vec<u8> {
    batches
        .iter()
        .map(|batch| &batch.bytes()[..])
        .collect::<Vec<_>>()
        .concat()
}

/// Objects of two blocks, with two small batches in each.
fn upload_small(world: &mut World, batches: &[Batch]) -> Vec<ObjectEntry> {
    let block_bytes = 2 * batches[0].size() + 10;
    let objects = batches.chunks(4).map(|batches| world.upload(batches, block_bytes, &[]));
    objects.collect()
}

#[test]
fn a_reader_gets_every_batch_and_each_item_is_downloaded_once() {
    let count = PAGE_ENTRIES + 20;
    let all = batches(0..4 * count as i64, 10);
    for bytes_max in [1, 200, MIB] {
        let mut world = World::new(16 * MIB);
        let objects = upload_small(&mut world, &all);
        let (source, began) = (world.commit(0, &objects), world.now);
        assert!(world.read_all(&source, bytes_max) == joined(&all));
        assert_eq!((world.requests_for(".manifest"), world.requests_for(".page")), (1, 1));
        assert!(world.requests_for(".data") <= 3 * count);
        // Each object needs two requests in a row, so only reading ahead across objects can be this fast.
        assert!(world.now.since(began) < world.latency * count as u32 / 4);
    }
}

#[test]
fn requests_grow_and_overlap_for_a_sequential_reader() {
    let mut world = World::new(256 * MIB);
    let all = batches(0..512, MIB / 4 - 100);
    let objects: Vec<_> = all
        .chunks(128)
        .map(|part| world.upload(part, BLOCK_BYTES, &[]))
        .collect();
    let source = world.commit(0, &objects);

    world.read(&source, 300, MIB).unwrap();
    world.wait(SECOND);
    assert_eq!(
        world.requests.len(),
        3,
        "a single read needs the manifest, a footer and a block"
    );

    let began = world.now;
    assert!(world.read_all(&source, MIB) == joined(&all));
    let largest = world.requests.iter().map(|(_, bytes)| *bytes).max().unwrap();
    assert!((7 * MIB..=8 * MIB).contains(&largest), "{largest}");
    assert!(world.requests.len() <= 40, "{}", world.requests.len());
    assert!(world.downloaded_bytes() < 129 * MIB);
    assert!(
        world.now.since(began) < 12 * world.latency,
        "{:?}",
        world.now.since(began)
    );
}

/// Consumers hung in other systems because their blocks were evicted before they came back for them.
#[test]
fn five_hundred_partitions_pass_through_a_small_cache() {
    for pause in [Duration::from_millis(20), 4 * SECOND] {
        let mut world = World::new(16 * MIB);
        let object = world.upload(&batches(0..8, 60_000), MIB / 4, &[]);
        let sources = (0..500).map(|number| world.commit(number, std::slice::from_ref(&object)));
        let mut readers: Vec<_> = sources.map(|source| (source, Offset(0))).collect();
        for round in 0.. {
            readers.retain(|(source, offset)| *offset < source.offsets.end);
            if readers.is_empty() {
                break;
            }
            assert!(round < 1000, "{} readers have not finished", readers.len());
            for (source, offset) in &mut readers {
                // Each block takes two fetches.
                if let Some(excerpt) = world.poll(source, *offset, 130_000).unwrap() {
                    *offset = excerpt.receipt.offsets.end;
                }
            }
            world.wait(pause);
            assert!(world.cache.statistics().bytes <= 16 * MIB);
        }
        let size = 500 * object.size as usize;
        assert!(world.downloaded_bytes() < size + size / 10, "{pause:?}");
    }
}

#[test]
fn a_block_that_nobody_reads_gives_way_and_an_oversized_block_is_served() {
    let mut world = World::new(MIB);
    let object = world.upload(&batches(0..2, 2 * MIB), BLOCK_BYTES, &[]);
    let source = world.commit(0, &[object]);
    while world.requests.len() < 3 {
        assert!(world.poll(&source, Offset(0), MIB).unwrap().is_none());
        world.wait(world.latency);
    }
    let began = world.now;
    assert_eq!(
        world.read(&source, 1, MIB).unwrap().receipt.offsets,
        Offset(1)..Offset(2)
    );
    assert!((4 * SECOND..6 * SECOND).contains(&world.now.since(began)));
    assert!(world.cache.statistics().bytes < 3 * MIB);
}

#[test]
fn a_reader_advances_although_uploads_replace_the_manifest_faster_than_the_store_answers() {
    let mut world = World::new(16 * MIB);
    world.latency = 2 * SECOND;
    let objects = upload_small(&mut world, &batches(0..40, 10));
    let reads_at = (1..=objects.len()).position(|count| {
        let source = world.commit(0, &objects[..count]);
        let read = world.poll(&source, Offset(0), MIB).unwrap();
        world.wait(SECOND);
        read.is_some()
    });
    assert_eq!((reads_at, world.requests_for(".manifest")), (Some(6), 1));
}

#[test]
fn a_new_leader_epoch_never_meets_old_blocks() {
    let mut world = World::new(16 * MIB);
    for (epoch, value_bytes) in [(1, 10), (2, 20)] {
        let all = batches(0..4, value_bytes);
        let objects = upload_small(&mut world, &all);
        let source = Source {
            leader_epoch: LeaderEpoch(epoch),
            ..world.commit(0, &objects)
        };
        assert_eq!(world.read_all(&source, MIB), joined(&all));
    }
}

#[test]
fn one_footer_tells_of_a_transaction_that_is_aborted_much_later() {
    let mut world = World::new(16 * MIB);
    let aborted = |producer, first, last| AbortedTransaction {
        producer_id: ProducerId(producer),
        first_offset: Offset(first),
        last_offset: Offset(last),
        last_stable_offset: Offset(1),
    };
    let (short, long) = (aborted(1, 5, 6), aborted(2, 1, 100));
    let all = batches(0..12, 10);
    let lists = [&[long][..], &[short, long], &[long]];
    let parts = all.chunks(4).zip(lists);
    let objects: Vec<_> = parts.map(|(part, list)| world.upload(part, 200, list)).collect();
    let source = world.commit(0, &objects);

    assert_eq!(world.read(&source, 4, 1).unwrap().aborted, [long]);
    assert_eq!(world.requests_for(".data"), 2);
    assert_eq!(world.read(&source, 0, 1).unwrap().aborted, []);
    assert_eq!(world.read(&source, 6, 1).unwrap().aborted, [short, long]);
    assert_eq!(world.read(&source, 7, 1).unwrap().aborted, [long]);
    world.read_all(&source, 1);
    let whole = world.read(&source, 0, MIB).unwrap();
    assert_eq!(
        (whole.receipt.offsets.end, whole.aborted),
        (Offset(12), vec![short, long])
    );
}

#[test]
fn missing_short_and_corrupt_objects_fail_until_they_are_repaired() {
    type Damage = fn(&Bytes) -> Option<Bytes>;
    fn flipped(bytes: &Bytes, position: usize) -> Option<Bytes> {
        let mut bytes = bytes.to_vec();
        bytes[position] ^= 1;
        Some(bytes.into())
    }
    let damages: [(&str, Damage, &str); 7] = [
        (".data", |_| None, "is missing"),
        (".data", |bytes| Some(bytes.slice(..bytes.len() - 1)), "is shorter"),
        (".data", |bytes| flipped(bytes, 70), "the block is incomplete or fails"),
        (".data", |bytes| flipped(bytes, bytes.len() - 9), "the footer is"),
        (".manifest", |_| None, "is missing"),
        (".manifest", |bytes| flipped(bytes, 20), "the manifest is"),
        (".manifest", |_| Some(Bytes::new()), "the manifest is"),
    ];
    for (suffix, damage, message) in damages {
        let mut world = World::new(16 * MIB);
        let all = batches(0..4, 10);
        let objects = upload_small(&mut world, &all);
        let source = world.commit(0, &objects);
        let intact = world.objects.clone();
        let key = intact.keys().find(|key| key.ends_with(suffix)).unwrap();
        world.objects.remove(key);
        world
            .objects
            .extend(damage(&intact[key]).map(|bytes| (key.clone(), bytes)));

        let failure = world.read(&source, 0, MIB).unwrap_err();
        assert!(
            failure.is_damage() && failure.to_string().contains(message),
            "{failure}"
        );
        world.objects = intact;
        assert_eq!(world.read(&source, 0, MIB).unwrap_err(), failure, "no retry at once");
        world.wait(SECOND);
        assert_eq!(world.read_all(&source, MIB), joined(&all));
    }
}

#[test]
fn an_outage_spares_cached_blocks_and_is_not_damage() {
    let mut world = World::new(16 * MIB);
    let objects = upload_small(&mut world, &batches(0..8, 10));
    let source = world.commit(0, &objects);
    world.read(&source, 0, 1).unwrap();
    world.is_down = true;
    assert!(!world.read(&source, 6, 1).unwrap_err().is_damage());
    assert!(world.poll(&source, Offset(0), 1).unwrap().is_some());
}

#[test]
fn a_missing_object_is_looked_up_in_the_newest_manifest() {
    let mut world = World::new(16 * MIB);
    let all = batches(0..8, 10);
    let old = upload_small(&mut world, &all);
    let source = world.commit(0, &old);
    world.read(&source, 0, 1).unwrap();
    world.objects.clear();
    let new = upload_small(&mut world, &all);
    let source = world.commit(0, &new);
    assert_eq!(world.read_all(&source, MIB), joined(&all));
}

#[test]
fn a_search_downloads_only_the_first_block_that_can_match() {
    let mut world = World::new(16 * MIB);
    let count = 4 * (PAGE_ENTRIES as i64 + 20);
    // The timestamps rise, with jumps in both directions.
    let time = |offset: i64| offset + (offset * 7919) % 101;
    let all: Vec<_> = (0..count).map(|offset| batch(offset, time(offset), 10)).collect();
    let objects = upload_small(&mut world, &all);
    let source = world.commit(0, &objects);
    for target in (0..count + 120).step_by(37) {
        world.cache = Cache::new(16 * MIB);
        world.requests.clear();
        let mut offsets = source.offsets.clone();
        let found = loop {
            match world.cache.search(world.now, &source, &mut offsets, Timestamp(target)) {
                Ok(Candidate::Downloading) => world.wait(world.latency),
                Ok(Candidate::Block(block)) => break Some(block.offsets.start.0),
                Ok(Candidate::Exhausted) => break None,
                Err(failure) => panic!("{failure}"),
            }
        };
        let expected = (0..count).find(|&offset| time(offset) >= target);
        assert_eq!(found, expected.map(|offset| offset / 2 * 2), "{target}");
        assert!(world.requests.len() <= if found.is_some() { 4 } else { 0 });
    }
}
