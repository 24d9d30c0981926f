//! A segment that is read and written in several pieces.

use std::cell::RefCell;

use super::*;
use crate::names::{LOG, replacement};

/// The first segment has 3 MB, and only its record with the offset 5 is replaced.
fn large_log(disk: &SimDisk) -> Log {
    let config = LogConfig {
        segment_bytes: 4 << 20,
        batch_bytes_max: 4 << 20,
        ..compacted_config(rules())
    };
    let (mut log, _) = open_with(disk, config, RecoveryHint::default());
    let value = "v".repeat(500_000);
    for key in ["a", "b", "c", "d", "e", "f"] {
        append(&mut log, &[(key, Some(&value))]);
    }
    append(&mut log, &[("f", Some("newer"))]);
    append(&mut log, &[("last", Some(&value.repeat(4)))]);
    log.flush().unwrap();
    log
}

/// Only what follows the first change is written anew; the rest comes from the old file.
#[test]
fn a_change_far_into_a_segment_keeps_what_is_before_it_and_leaves_the_page_cache_as_it_was() {
    for page_cache in [PageCache::Warm, PageCache::Cold] {
        let disk = SimDisk::new();
        let mut log = large_log(&disk);
        let before = records(&log);
        disk.set_page_cache(page_cache);
        let (old, new) = (segment_path(0, LOG), replacement(&dir(), Offset(0), LOG));
        let dropped = RefCell::new(Vec::new());
        let done = log.start_compaction(NOW, ALL).unwrap().run(&|_| {
            dropped.borrow_mut().extend(disk.dropped_from_cache(&old));
            true
        });

        let is_cold = page_cache == PageCache::Cold;
        for path in [&old, &new] {
            let end = if is_cold { disk.file_size(path).unwrap() } else { 0 };
            assert_eq!(disk.dropped_from_cache(path), Some(0..end), "{path:?}, {page_cache:?}");
        }
        let on_the_way = 1..disk.file_size(&old).unwrap();
        assert_eq!(
            dropped.take().iter().any(|part| on_the_way.contains(&part.end)),
            is_cold
        );

        disk.set_page_cache(PageCache::Warm);
        assert_eq!(finish(&mut log, done.unwrap()).segments, 1);
        let expected: Vec<_> = before.into_iter().filter(|(offset, ..)| *offset != 5).collect();
        assert!(
            records(&log) == expected,
            "another record than the replaced one is missing or differs"
        );
    }
}

#[test]
fn the_pace_also_counts_the_search_for_producers_in_compacted_segments() {
    let mut log = large_log(&SimDisk::new());
    compact_at(&mut log, 1000);
    append(&mut log, &[("last", Some(&"v".repeat(3 << 20)))]);
    log.flush().unwrap();
    let counted = RefCell::new(0);
    let done = log.start_compaction(NOW, ALL).unwrap().run(&|bytes| {
        *counted.borrow_mut() += bytes;
        true
    });
    let in_whole_batches = finish(&mut log, done.unwrap()).bytes_read;
    assert!(counted.take() >= in_whole_batches + 5 * (128 << 10));
}
