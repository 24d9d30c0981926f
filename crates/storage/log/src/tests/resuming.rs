//! What a recovery reads when the log has a resume point. The twin covers power cuts at every operation.

use super::*;
use crate::ResumeKind::{Synced, Unsynced};
use crate::disk::{OpenMode, read_small, write_atomically};
use crate::{Disk, Failure};

/// Enough batches for the indexes to have entries both in their files and in memory.
const BELOW: i64 = 700;

fn one_segment() -> LogConfig {
    LogConfig {
        segment_bytes: 1 << 20,
        ..config()
    }
}

/// Recovery reports the flipped bit if it reads the first batch.
fn restart_with_flipped_bit(disk: &SimDisk, recovery_point: i64) -> (Log, Recovery) {
    disk.sync_dir(&dir()).unwrap();
    disk.crash(&mut |_| 0);
    assert!(disk.flip_bit(&segment_path(0, ".log"), 80, 1));
    open_with(disk, one_segment(), unclean(recovery_point))
}

fn prepared(disk: &SimDisk) -> (Log, Vec<Batch>) {
    let (mut log, _) = open_with(disk, one_segment(), RecoveryHint::default());
    let mut batches = append_some(&mut log, 1, BELOW / 2, 50);
    batches.extend(append_some(&mut log, 2, BELOW / 2, 50));
    log.prepare_resume_point(Synced, "producers".into());
    assert!(log.take_resume_job(Synced).is_none(), "the batches are not flushed");
    batches.extend(append_some(&mut log, 3, 5, 50));
    log.flush().unwrap();
    (log, batches)
}

fn stored(disk: &SimDisk) -> (Log, Vec<Batch>) {
    let (mut log, batches) = prepared(disk);
    log.take_resume_job(Synced).unwrap().run().unwrap();
    (log, batches)
}

#[test]
fn neither_recovery_nor_a_later_truncation_reads_below_the_point() {
    for recovery_point in [0, BELOW, BELOW + 5] {
        let disk = SimDisk::new();
        let (_, batches) = stored(&disk);
        let (mut log, recovery) = restart_with_flipped_bit(&disk, recovery_point);
        assert_eq!((log.needs_repair(), recovery.torn_tail), (false, None));
        assert_eq!(recovery.producer_snapshot.unwrap().bytes, "producers");
        assert_eq!(recovery.replay.begins_at(), Offset(BELOW));
        assert_eq!(log.epochs(), epochs_of(&batches));
        assert_eq!(read_all(&log, 1, 5000), batches[1..]);
        for time in [300, BELOW - 1, BELOW + 2] {
            let found = log.offset_for_timestamp(Timestamp(time)).run().unwrap();
            assert_eq!(found.unwrap().offset, Offset(time));
        }
        log.truncate_to(Offset(BELOW + 1)).unwrap();
        assert_eq!(log.producer_state().unwrap().1.begins_at(), Offset(BELOW));
    }
}

#[test]
fn a_point_that_does_not_fit_is_removed_and_the_segment_is_read() {
    let changes: [fn(&SimDisk, &mut Log); 4] = [
        |disk, _| assert!(disk.flip_bit(&dir().join(Synced.file()), 20, 0)),
        |disk, _| disk.remove_file(&segment_path(0, ".index")).unwrap(),
        |disk, _| assert!(disk.zero(&segment_path(0, ".timeindex"), 0, 512 * 12)),
        // An older version truncates the log, and leaves the file alone.
        |disk, log| {
            let path = dir().join(Synced.file());
            let point = read_small(disk, &path).unwrap().unwrap();
            log.truncate_to(Offset(BELOW - 1)).unwrap();
            append_some(log, 4, 5, 50);
            log.flush().unwrap();
            write_atomically(disk, &path, &point).unwrap();
        },
    ];
    for change in changes {
        let disk = SimDisk::new();
        change(&disk, &mut stored(&disk).0);
        let (log, _) = restart_with_flipped_bit(&disk, BELOW);
        assert!(log.hole_at(Offset(0)).is_some());
        assert_eq!(disk.file_size(&dir().join(Synced.file())), None);
    }
}

#[test]
fn an_unsynced_point_needs_no_sync_and_the_synced_point_replaces_a_lost_one() {
    for (is_lost, resumed_at) in [(false, 2 * BELOW + 5), (true, BELOW)] {
        let disk = SimDisk::new();
        let (mut log, mut batches) = stored(&disk);
        batches.extend(append_some(&mut log, 3, BELOW, 50));
        log.prepare_resume_point(Unsynced, "newer".into());
        log.flush().unwrap();
        log.take_resume_job(Unsynced).unwrap().run().unwrap();
        if !is_lost {
            // The kernel writes the point before the power cut, but not the indexes.
            let file = disk.open(&dir().join(Unsynced.file()), OpenMode::Write).unwrap();
            file.sync_data().unwrap();
        }
        let (mut log, recovery) = restart_with_flipped_bit(&disk, 0);
        assert_eq!(
            (recovery.damage, recovery.replay.begins_at()),
            (None, Offset(resumed_at))
        );
        assert_eq!(read_all(&log, 900, 5000), batches[900..]);
        let found = log.offset_for_timestamp(Timestamp(900)).run().unwrap();
        assert_eq!(found.unwrap().offset, Offset(900));
        log.truncate_to(Offset(BELOW + 1)).unwrap();
        assert_eq!(disk.file_size(&dir().join(Unsynced.file())), None);
        assert_eq!(log.producer_state().unwrap().1.begins_at(), Offset(BELOW));
    }
}

#[test]
fn only_a_failed_sync_of_an_index_fails_the_log() {
    for (file, failure) in [(".index", Some(Failure::Flush)), (".tmp", None)] {
        let disk = SimDisk::new();
        let (mut log, _) = prepared(&disk);
        disk.inject(Fault::next(Operation::SyncData, file, Effect::Io));
        log.take_resume_job(Synced).unwrap().run().unwrap_err();
        assert_eq!(log.failure(), failure);
        assert_eq!(disk.file_size(&dir().join(Synced.file())), None);
    }
}

/// Found by simulation: a journal's replay flushed the log before its transaction index was rebuilt.
#[test]
fn a_rebuilt_transaction_index_keeps_its_entries_below_the_point() {
    let aborted = [0, 1].map(|at| klamm_record::AbortedTransaction {
        producer_id: klamm_types::ProducerId(at),
        first_offset: Offset(at),
        last_offset: Offset(at),
        last_stable_offset: Offset(at + 1),
    });
    let disk = SimDisk::new();
    let (mut log, _) = open(&disk);
    log.append(&[marker(0, 1, 0, TxnResult::Abort)], NOW).unwrap();
    log.add_aborted(&aborted[..1]).unwrap();
    log.prepare_resume_point(Synced, Bytes::new());
    log.flush().unwrap();
    log.take_resume_job(Synced).unwrap().run().unwrap();
    log.append(&[marker(1, 1, 1, TxnResult::Abort)], NOW).unwrap();
    log.roll().unwrap();
    log.abandon();

    let (mut log, recovery) = open_with(&disk, config(), unclean(1));
    assert_eq!(recovery.aborted_from, Some(Offset(1)));
    log.flush().unwrap();
    log.rebuild_aborted(&aborted[1..]).unwrap();
    assert_eq!(log.aborted(Offset(0)).run(Offset(2)).unwrap(), aborted);
}
