//! Which bytes a log keeps in memory, and which disk work it saves.

use klamm_types::Offset;

use super::*;
use crate::files::Part;
use crate::{CacheDemand, CompactionRules, Log, LogConfig, RecoveryHint, SimDisk};

const FOLLOWER: CacheDemand = CacheDemand {
    unreplicated_from: None,
    has_consumers: false,
    bytes_max: 1 << 20,
};

fn leader(high_watermark: i64) -> CacheDemand {
    CacheDemand {
        unreplicated_from: Some(Offset(high_watermark)),
        ..FOLLOWER
    }
}

fn consumed(demand: CacheDemand) -> CacheDemand {
    CacheDemand {
        has_consumers: true,
        ..demand
    }
}

/// A log with 30 batches of 100 kB. Its setting allows two in the tail, and its share ten.
fn filled(disk: &SimDisk, demand: CacheDemand, compaction: Option<CompactionRules>) -> Log {
    let config = LogConfig {
        tail_bytes_max: 250_000,
        segment_bytes: 1 << 30,
        compaction,
        ..config()
    };
    let (mut log, _) = open_with(disk, config, RecoveryHint::default());
    log.set_cache_demand(demand);
    append_some(&mut log, 1, 30, 100_000);
    log
}

#[test]
fn the_tail_keeps_only_batches_that_somebody_needs() {
    let mut log = filled(&SimDisk::new(), leader(0), None);
    let cached = |log: &mut Log, demand| {
        log.set_cache_demand(demand);
        log.tail.pinned() / 100_000
    };
    assert_eq!(cached(&mut log, leader(0)), 10);
    assert_eq!(cached(&mut log, leader(25)), 5);
    assert_eq!(cached(&mut log, FOLLOWER), 2, "the journal may need them");
    log.flush().unwrap();
    assert_eq!(cached(&mut log, consumed(leader(30))), 2);
    assert_eq!(cached(&mut log, leader(29)), 1);
    assert_eq!(cached(&mut log, leader(30)), 0);
    assert_eq!(read_all(&log, 0, 1 << 20).len(), 30);
}

#[test]
fn only_a_follower_without_readers_evicts_its_pages() {
    let evicted = |demand, compaction| {
        let disk = SimDisk::new();
        let mut log = filled(&disk, demand, compaction);
        log.flush().unwrap();
        disk.dropped_from_cache(&log.active().files.path(Part::Log))
            .unwrap_or_default()
    };
    assert_eq!(evicted(FOLLOWER, None), 0..2560 << 10);
    assert!(evicted(FOLLOWER, Some(CompactionRules::default())).is_empty());
    assert!(evicted(consumed(FOLLOWER), None).is_empty());
    assert!(evicted(leader(30), None).is_empty());
}

#[test]
fn an_overtaken_flush_syncs_nothing() {
    let (mut log, _) = open(&SimDisk::new());
    let [earlier, later] = [(); 2].map(|()| {
        append_some(&mut log, 1, 5, 100);
        log.start_flush().unwrap()
    });
    assert!(later.run().unwrap().syncs > 0);
    assert_eq!(earlier.run().unwrap().syncs, 0);

    log.truncate_to(Offset(2)).unwrap();
    append_some(&mut log, 1, 1, 100);
    assert!(log.flush().unwrap() > 0, "a truncation voids the earlier syncs");
}
