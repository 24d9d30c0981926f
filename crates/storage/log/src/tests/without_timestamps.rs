//! A segment without timestamps is as old as the last change of its file, as in Kafka. The simulated disk has no clock,
//! so these tests use a real one.

use klamm_types::HighWatermark;

use super::*;
use crate::{CompactionRules, Disk, Exchanged, RealDisk, names};

const ALL: HighWatermark = HighWatermark(i64::MAX);

/// Three segments with the same key. The first has no timestamp and was last changed at `NOW`; the others are older.
fn log_in(dir: &Path, config: LogConfig) -> Log {
    let (mut log, _) = Log::open(Arc::new(RealDisk), dir, config, RecoveryHint::default()).unwrap();
    for (offset, timestamp) in [(0, Timestamp::NONE), (2, Timestamp(1)), (4, Timestamp(2))] {
        let mut builder = BatchBuilder::new(BatchOptions::default());
        builder.append(timestamp, Some(b"key"), Some(&[0; 600]), &[]).unwrap();
        // This record survives compaction. A segment without records would expire with its successor.
        builder
            .append(timestamp, Some(&[offset as u8]), Some(b""), &[])
            .unwrap();
        log.append(
            &[builder.build().unwrap().assigned(Offset(offset), LeaderEpoch(1))],
            NOW,
        )
        .unwrap();
    }
    log.flush().unwrap();
    RealDisk
        .set_modified(&names::path(dir, Offset(0), names::LOG), NOW)
        .unwrap();
    log
}

fn deleted_after(log: &mut Log, age_ms: i64) -> usize {
    let retired = log.delete_old_segments(Timestamp(NOW.0 + age_ms), ALL).unwrap();
    retired.map_or(0, |retired| retired.segments.len())
}

#[test]
fn retention_goes_by_the_time_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let mut log = log_in(
        dir.path(),
        LogConfig {
            retention_ms: Some(1000),
            ..config()
        },
    );
    assert_eq!(deleted_after(&mut log, 1000), 0);
    assert_eq!(deleted_after(&mut log, 1001), 3);
}

#[test]
fn compaction_waits_for_its_minimum_lag_and_keeps_the_time_of_the_file() {
    let dir = tempfile::tempdir().unwrap();
    let compaction = Some(CompactionRules {
        lag_min_ms: 500,
        ..CompactionRules::default()
    });
    let mut log = log_in(
        dir.path(),
        LogConfig {
            retention_ms: Some(1000),
            compaction,
            ..config()
        },
    );
    assert!(log.start_compaction(Timestamp(NOW.0 + 499), ALL).is_none());

    let before = log.size_bytes();
    let job = log.start_compaction(Timestamp(NOW.0 + 500), ALL).unwrap();
    let mut done = job.run(&|_| true).unwrap();
    while let Exchanged::Partly(rest) = log.exchange_compacted(done).unwrap() {
        done = rest;
    }
    assert!(log.size_bytes() < before);
    assert_eq!(deleted_after(&mut log, 1000), 0);
    assert_eq!(deleted_after(&mut log, 1001), 3);
}
