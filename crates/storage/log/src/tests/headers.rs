//! Damage to the fields of a batch that its checksum does not cover.

use super::*;
use crate::ReadError;

/// Five batches of eight records in one segment. A bit of the third batch's header is flipped.
fn with_flipped_bit(byte: usize, bit: u8, hint: RecoveryHint) -> (Log, Recovery, Vec<Batch>) {
    let config = LogConfig {
        segment_bytes: 1 << 20,
        index_interval_bytes: 1,
        ..config()
    };
    let disk = SimDisk::new();
    let (mut log, _) = open_with(&disk, config.clone(), RecoveryHint::default());
    let batches: Vec<Batch> = (0..5).map(|number| batch(8 * number, 5, 8, 10)).collect();
    log.append(&batches, NOW).unwrap();
    log.close_clean().unwrap();
    let position = batches[0].size() + batches[1].size() + byte;
    assert!(disk.flip_bit(&segment_path(0, ".log"), position as u64, bit));
    let (log, recovery) = open_with(&disk, config, hint);
    (log, recovery, batches)
}

#[test]
fn a_damaged_epoch_reaches_neither_a_reader_nor_the_epochs_of_the_log() {
    for bit in [0, 1, 6] {
        let (log, _, batches) = with_flipped_bit(15, bit, clean(40));
        assert_eq!(read_all(&log, 0, 5000), batches);
        let (log, recovery, _) = with_flipped_bit(15, bit, unclean(40));
        assert!(recovery.damage.is_none() && log.needs_repair());
        assert_eq!(read_all(&log, 0, 5000), batches);
        assert_eq!(log.last_epoch(), Some(LeaderEpoch(5)));
    }
}

#[test]
fn a_read_that_meets_a_damaged_epoch_in_a_changed_log_is_repeated() {
    let (mut log, ..) = with_flipped_bit(15, 6, clean(40));
    let read = log.cold_read(Offset(16), 5000, Offset(40));
    log.truncate_to(Offset(32)).unwrap();
    assert!(matches!(read.run(), Err(ReadError::Changed)));
}

#[test]
fn a_damaged_offset_is_found_where_the_index_points_at_its_batch() {
    let (log, ..) = with_flipped_bit(7, 0, clean(40));
    let read = log.read(Offset(23), 5000, Offset(40)).and_then(|read| match read {
        Read::Ready(batches) => Ok(batches),
        Read::Cold(read) => read.run(),
    });
    assert!(matches!(read, Err(ReadError::Corrupt(damage)) if damage.offset == Offset(16)));
}
