//! Finding records by timestamp.

use klamm_record::{Batch, BatchBuilder, BatchOptions, Compression};
use klamm_types::{HighWatermark, LeaderEpoch, Offset, Timestamp};

use super::*;
use crate::disk::OpenMode;
use crate::{Disk, Log, LogConfig, SimDisk};

fn find(log: &Log, target: i64) -> Option<(i64, i64)> {
    let found = log.offset_for_timestamp(Timestamp(target)).run().unwrap();
    found.map(|found| (found.offset.0, found.timestamp.0))
}

fn largest(log: &Log) -> Option<(i64, i64)> {
    let found = log.max_timestamp_offset().run().unwrap();
    found.map(|found| (found.offset.0, found.timestamp.0))
}

#[test]
fn the_answer_is_the_first_record_as_late() {
    let disk = SimDisk::new();
    let (mut log, _) = open(&disk);
    assert_eq!((find(&log, 0), largest(&log)), (None, None));
    // Timestamps out of order within batches and across segments.
    let mut timestamps: Vec<i64> = Vec::new();
    let mut state = 1_u64;
    while timestamps.len() < 600 {
        let base = timestamps.len() as i64;
        let mut batch = Vec::new();
        for _ in 0..3 {
            state = state
                .wrapping_mul(6364136223846793005)
                .wrapping_add(1442695040888963407);
            batch.push(1000 + base * 2 + (state >> 33) as i64 % 50);
        }
        log.append(&[batch_at(base, 4, &batch, 30)], NOW).unwrap();
        timestamps.extend(batch);
    }
    assert!(log.segments.len() > 10);
    let expected = |target: i64, start: usize| {
        let late = |index: &usize| timestamps[*index] >= target;
        let found = (start..timestamps.len()).find(late);
        found.map(|index| (index as i64, timestamps[index]))
    };
    let max = *timestamps.iter().max().unwrap();
    let check = |log: &Log, start: usize| {
        for target in 990..max + 5 {
            assert_eq!(find(log, target), expected(target, start), "target {target}");
        }
        assert_eq!(largest(log), expected(max, start));
    };
    check(&log, 0);
    log.advance_log_start(Offset(301)).unwrap();
    check(&log, 301);
    let found = log.offset_for_timestamp(Timestamp(max)).run().unwrap().unwrap();
    assert_eq!(found.leader_epoch, LeaderEpoch(4));

    // The same from the files alone, after the index entries in memory have been written.
    let point = log.close_clean().unwrap();
    let (mut log, _) = open_with(&disk, config(), clean(point.0));
    check(&log, 0);
    drop(log);
    (log, _) = open_with(&disk, config(), unclean(250));
    check(&log, 0);
    // After a truncation, the removed records are not found.
    log.truncate_to(Offset(300)).unwrap();
    let max = *timestamps[..300].iter().max().unwrap();
    assert_eq!(largest(&log), expected(max, 0));
    assert_eq!(find(&log, max + 1), None);
}

#[test]
fn compressed_batches_are_opened_and_records_without_time_are_not_found() {
    let disk = SimDisk::new();
    let (mut log, _) = open_with(&disk, LogConfig::default(), unclean(0));
    let mut builder = BatchBuilder::new(BatchOptions {
        compression: Compression::Zstd,
        ..BatchOptions::default()
    });
    for timestamp in [100, 300, 200] {
        builder.append(Timestamp(timestamp), None, Some(b"value"), &[]).unwrap();
    }
    let compressed = builder.build().unwrap().assigned(Offset(2), LeaderEpoch(0));
    log.append(&[batch_at(0, 0, &[-1, -1], 5), compressed], NOW).unwrap();
    assert_eq!(
        (find(&log, 0), find(&log, 150), find(&log, 301)),
        (Some((2, 100)), Some((3, 300)), None)
    );
    assert_eq!(largest(&log), Some((3, 300)));
    log.truncate_to(Offset(2)).unwrap();
    assert_eq!((find(&log, 0), largest(&log)), (None, None));
}

/// A compressed batch whose header lacks the largest timestamp.
fn without_max(base: i64, timestamps: &[i64]) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        compression: Compression::Lz4,
        ..BatchOptions::default()
    });
    for timestamp in timestamps {
        builder
            .append(Timestamp(*timestamp), None, Some(&[7; 200]), &[])
            .unwrap();
    }
    let batch = builder.build().unwrap().with_create_time(Timestamp::NONE);
    batch.assigned(Offset(base), LeaderEpoch(0))
}

#[test]
fn batches_that_lack_their_largest_timestamp_are_found_and_grow_old() {
    let disk = SimDisk::new();
    let config = LogConfig {
        retention_ms: Some(1000),
        ..config()
    };
    let (mut log, _) = open_with(&disk, config.clone(), unclean(0));
    for number in 0..40 {
        let time = 100 * number;
        log.append(&[without_max(2 * number, &[time + 100, time + 150])], NOW)
            .unwrap();
    }
    let check = |log: &Log| {
        assert!(log.segments.len() > 2);
        for number in 0..40 {
            assert_eq!(find(log, 100 * number + 60), Some((2 * number, 100 * number + 100)));
        }
        // The last batch of a segment is not searched: its header does not show that a later record has this timestamp.
        let seconds =
            (0..40).filter(|number| find(log, 100 * number + 140) == Some((2 * number + 1, 100 * number + 150)));
        assert_eq!(seconds.count(), 40 - log.segments.len());
    };
    check(&log);

    // Time indexes without entries, as a program writes them that trusts the headers.
    let point = log.close_clean().unwrap();
    for name in names(&disk).iter().filter(|name| name.ends_with(".timeindex")) {
        disk.open(&dir().join(name), OpenMode::Write)
            .unwrap()
            .set_size(0)
            .unwrap();
    }
    let (mut log, recovery) = open_with(&disk, config, clean(point.0));
    assert_eq!(recovery.rebuilt.indexes.len(), log.segments.len());
    check(&log);
    let retired = log.delete_old_segments(Timestamp(3000), HighWatermark(80)).unwrap();
    let kept = log.log_start_offset().0;
    assert!(retired.is_some() && (20..=38).contains(&kept), "{kept}");
}

#[test]
fn records_that_nobody_can_read_are_no_damage() {
    let disk = SimDisk::new();
    let (mut log, _) = open_with(&disk, LogConfig::default(), unclean(0));
    let mut garbage = batch_at(0, 0, &[100], 20).into_bytes().to_vec();
    garbage[22] = 1; // The header claims gzip.
    let crc = klamm_record::crc32c(&garbage[21..]);
    garbage[17..21].copy_from_slice(&crc.to_be_bytes());
    let garbage = Batch::parse(garbage.into()).unwrap();
    log.append(&[garbage, batch_at(1, 0, &[200], 20)], NOW).unwrap();
    assert_eq!(find(&log, 50), Some((1, 200)));
    assert_eq!(log.failure(), None);
}
