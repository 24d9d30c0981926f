//! What local retention deletes from a tiered log, and the leader epochs that outlive the segments.

use std::time::{SystemTime, UNIX_EPOCH};

use klamm_types::{EpochStarts, HighWatermark};

use super::*;
use crate::{Pressure, RealDisk, Uploaded};

/// Batches 0 to 19 with their offset as timestamp, three to a segment. Epoch 2 begins at 7, and epoch 4 at 16.
fn log_with(disk: &SimDisk, config: LogConfig) -> Log {
    let (mut log, _) = open_with(disk, config, unclean(0));
    for (epoch, count) in [(1, 7), (2, 9), (4, 4)] {
        append_some(&mut log, epoch, count, 230);
    }
    log.flush().unwrap();
    log
}

fn kept_for(ms: i64) -> LogConfig {
    LogConfig {
        local_retention_ms: Some(ms),
        ..config()
    }
}

/// Returns the local start afterwards.
fn delete(log: &mut Log, now: i64, end: i64, pressure: Pressure) -> i64 {
    let (epochs, committed) = (log.epochs_with_tier(), HighWatermark::from(log.log_end_offset()));
    let uploaded = Uploaded {
        end: Offset(end),
        epochs: epochs.entries(),
        pressure,
    };
    log.delete_uploaded_segments(Timestamp(now), committed, uploaded, usize::MAX, &|_| None)
        .unwrap();
    log.log_start_offset().0
}

#[test]
fn only_segments_in_the_bucket_or_below_the_log_start_are_deleted() {
    let mut log = log_with(&SimDisk::new(), kept_for(100));
    assert_eq!(delete(&mut log, 1000, 0, Pressure::LowDisk), 0);
    assert_eq!(delete(&mut log, 103, 20, Pressure::None), 3);
    assert_eq!(delete(&mut log, 1000, 8, Pressure::None), 6);
    assert_eq!(delete(&mut log, 0, 11, Pressure::LowDisk), 9);
    log.advance_log_start(Offset(15)).unwrap();
    delete(&mut log, 0, 11, Pressure::None);
    assert_eq!(log.first_segment_base(), Offset(15));
    assert_eq!(delete(&mut log, 1000, 20, Pressure::None), 20, "the open segment too");
    assert_eq!(log.size_bytes(), 0);
}

#[test]
fn a_size_limit_keeps_at_least_that_many_bytes() {
    let config = LogConfig {
        local_retention_bytes: Some(2_000),
        retention_ms: Some(1),
        ..config()
    };
    let mut log = log_with(&SimDisk::new(), config);
    assert_eq!(delete(&mut log, 1000, 20, Pressure::None), 12);
    assert!(log.size_bytes() >= 2_000);
}

#[test]
fn a_power_cut_during_the_deletion_loses_no_epoch() {
    let all: EpochStarts = [(1, 0), (2, 7), (4, 16)]
        .into_iter()
        .map(|(epoch, start)| (LeaderEpoch(epoch), Offset(start)))
        .collect();
    for skip in 0.. {
        let disk = SimDisk::new();
        let mut log = log_with(&disk, kept_for(100));
        disk.inject(Fault::power_cut_after(skip));
        let uploaded = Uploaded {
            end: Offset(20),
            epochs: all.entries(),
            pressure: Pressure::None,
        };
        let producers = |end: Offset| (end.0 > 0).then(|| bytes::Bytes::from(format!("below {end}")));
        let deleted = log.delete_uploaded_segments(NOW, HighWatermark(20), uploaded, usize::MAX, &producers);
        let is_finished = deleted.is_ok() && !disk.is_powered_off();
        drop((deleted, log));
        disk.take_faults();
        disk.crash(&mut |bound| skip % bound.max(1));
        let (mut log, recovery) = open_with(&disk, config(), unclean(0));
        let snapshot = recovery.producer_snapshot.map(|snapshot| snapshot.bytes);
        assert_eq!(snapshot, producers(log.first_segment_base()), "after {skip} operations");
        assert_eq!(log.epochs_with_tier(), all, "after {skip} operations");
        if is_finished {
            assert_eq!(log.first_segment_base(), Offset(20));
            log.truncate_fully_and_start_at(Offset(5)).unwrap();
            drop(log);
            assert_eq!(open(&disk).0.epochs_with_tier(), EpochStarts::default());
            return;
        }
    }
}

#[test]
fn a_damaged_file_of_epochs_is_ignored() {
    let disk = SimDisk::new();
    let mut log = log_with(&disk, kept_for(100));
    assert_eq!(delete(&mut log, 1000, 9, Pressure::None), 9);
    drop(log);
    assert!(disk.flip_bit(&dir().join("tiered-epochs"), 6, 1));
    let (log, _) = open(&disk);
    assert_eq!(log.epochs_with_tier().entries(), log.epochs());
}

#[test]
fn a_timestamp_in_the_future_does_not_keep_a_segment() {
    let folder = tempfile::tempdir().unwrap();
    let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64;
    let (path, hour) = (folder.path().join("topic-0"), 3_600_000);
    let (mut log, _) = Log::open(Arc::new(RealDisk), &path, kept_for(hour), unclean(0)).unwrap();
    log.append(&[batch_at(0, 1, &[now + 365 * 24 * hour], 10)], Timestamp(now))
        .unwrap();
    assert_eq!(delete(&mut log, now, 1, Pressure::None), 0);
    assert_eq!(delete(&mut log, now + 2 * hour, 1, Pressure::None), 1);
}
