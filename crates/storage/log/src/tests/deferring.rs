//! When deferred batches reach the file, and what a full or failing disk does to them.

use super::*;
use crate::{CacheDemand, Disk as _, Failure};

/// A log whose first batch is written, and whose next ten batches are deferred.
fn busy(disk: &SimDisk) -> (Log, Vec<Batch>) {
    let config = LogConfig {
        segment_bytes: 1 << 30,
        ..config()
    };
    let (mut log, _) = open_with(disk, config, RecoveryHint::default());
    log.set_deferring(true);
    let batches = append_some(&mut log, 1, 11, 100);
    assert_eq!(deferred_bytes(disk, &log), 10 * batches[0].size() as u64);
    (log, batches)
}

fn deferred_bytes(disk: &SimDisk, log: &Log) -> u64 {
    log.size_bytes() - disk.file_size(&log.active().files.path(Part::Log)).unwrap()
}

#[test]
fn whatever_needs_the_file_writes_the_deferred_batches() {
    let uses: [fn(&mut Log); 6] = [
        |log| assert!(log.flush().is_ok()),
        |log| assert_eq!(read_all(log, 0, 1 << 20).len(), 11),
        |log| assert!(log.suffix(Offset(0)).is_ok()),
        |log| assert!(log.final_snapshot().is_ok()),
        |log| assert!(log.append(&[batch(11, 1, 1, 100_000)], NOW).is_ok()),
        // The log is no longer busy.
        |log| assert!(log.append(&[batch(11, 1, 1, 100)], Timestamp(NOW.0 + 1_000)).is_ok()),
    ];
    for (number, using) in uses.into_iter().enumerate() {
        let disk = SimDisk::new();
        let (mut log, _) = busy(&disk);
        using(&mut log);
        assert_eq!(deferred_bytes(&disk, &log), 0, "{number}");
    }
    let disk = SimDisk::new();
    let (log, batches) = busy(&disk);
    log.abandon();
    assert_eq!(read_all(&open(&disk).0, 0, 1 << 20), batches);
}

#[test]
fn one_read_returns_the_written_and_the_deferred_batches() {
    let disk = SimDisk::new();
    let (mut log, _) = busy(&disk);
    log.tail.clear();
    let read = match log.read(Offset(0), 1 << 20, Offset(11)).unwrap() {
        crate::Read::Ready(batches) => batches,
        crate::Read::Cold(read) => read.run().unwrap(),
    };
    assert_eq!(read.next_offset, Offset(11));
}

#[test]
fn deferred_batches_are_limited_in_size_and_age() {
    let disk = SimDisk::new();
    let (mut log, _) = busy(&disk);
    for (offset, later) in [(11, 600), (12, 1_200)] {
        log.append(&[batch(offset, 1, 1, 100)], Timestamp(NOW.0 + later))
            .unwrap();
    }
    assert_eq!(deferred_bytes(&disk, &log), batch(12, 1, 1, 100).size() as u64);

    let most = |log: &mut Log, size| {
        let sizes = (0..100).map(|_| (append_some(log, 1, 1, size), deferred_bytes(&disk, log)).1);
        sizes.max().unwrap()
    };
    assert!((60 << 10..=64 << 10).contains(&most(&mut log, 1_000)));
    log.set_cache_demand(CacheDemand {
        unreplicated_from: None,
        has_consumers: false,
        bytes_max: 1 << 20,
    });
    assert!((900 << 10..=1 << 20).contains(&most(&mut log, 100_000)));
}

#[test]
fn a_full_disk_fails_the_append_and_not_the_flush() {
    let disk = SimDisk::new();
    let (mut log, mut batches) = busy(&disk);
    let space = disk.space(&dir()).unwrap();
    disk.set_capacity(Some(space.capacity - space.available));
    batches.extend(append_some(&mut log, 1, 2, 100));
    log.flush().unwrap();
    batches.push(batch(13, 1, 1, 10_000));
    assert!(log.append(&batches[13..], NOW).unwrap_err().is_full());
    assert_eq!(log.tail.bytes_of(&batches[13]), None);
    disk.set_capacity(None);
    log.append_again(&batches[13..], NOW).unwrap();
    log.flush().unwrap();
    disk.crash(&mut |_| 0);
    assert_eq!(read_all(&open(&disk).0, 0, 1 << 20), batches);
}

#[test]
fn a_failed_write_loses_no_deferred_batch() {
    let disk = SimDisk::new();
    let (mut log, mut batches) = busy(&disk);
    let torn = || Fault::next(Operation::Write, ".log", Effect::Torn { keep: 200 });
    disk.inject(torn());
    log.write_deferred().unwrap_err();
    batches.extend(append_some(&mut log, 1, 2, 100));
    disk.inject(torn());
    log.flush().unwrap_err();
    assert_eq!((log.failure(), log.flushed_offset()), (Some(Failure::Flush), Offset(0)));
    assert_eq!(read_all(&log, 0, 1 << 20), batches);
}

#[test]
fn an_idle_log_frees_its_reserved_space() {
    let disk = SimDisk::new();
    let (mut log, _) = busy(&disk);
    append_some(&mut log, 1, 200, 5_000);
    log.flush().unwrap();
    let available = || disk.space(&dir()).unwrap().available;
    let before = available();
    log.release_files();
    assert!((1..=log.size_bytes() / 7).contains(&(available() - before)));
    assert_eq!(read_all(&log, 0, 1 << 20).len(), 211);
}

#[test]
fn batches_that_a_read_fails_to_write_survive_the_reopening() {
    let disk = SimDisk::new();
    let (log, batches) = busy(&disk);
    disk.inject(Fault {
        times: 2,
        ..Fault::next(Operation::Write, ".log", Effect::Torn { keep: 50 })
    });
    let Ok(Read::Cold(read)) = log.read(Offset(5), 1 << 20, Offset(11)) else {
        panic!("the batch is not in the file")
    };
    assert!(matches!(read.run(), Err(crate::ReadError::Disk(_))));
    assert!(log.prepare_reopening().is_err());
    assert_eq!(log.prepare_reopening().unwrap(), Offset(11));
    assert_eq!(read_all(&open(&disk).0, 0, 1 << 20), batches);
}
