//! Compaction keeps its progress across restarts, and when the disk is short of space.

use super::*;
use crate::disk::{read_small, write_cache};

/// Appends about one segment, in which a third of the records are replaced.
fn append_segment(log: &mut Log, number: usize) {
    let value = "v".repeat(230);
    for key in ["a", "a", "b"] {
        append(log, &[(&format!("{key}{number}"), Some(&value))]);
    }
}

fn dirty_log(disk: &SimDisk) -> Log {
    let mut log = open_compacted(disk);
    (0..6).for_each(|number| append_segment(&mut log, number));
    append(&mut log, &[("filling", Some(&"f".repeat(500)))]);
    log.flush().unwrap();
    log
}

fn reopen(disk: &SimDisk, log: Log) -> Log {
    let end = log.close_clean().unwrap();
    open_with(disk, compacted_config(rules()), clean(end.0)).0
}

#[test]
fn a_restart_does_not_compact_the_same_records_again() {
    let disk = SimDisk::new();
    let mut log = dirty_log(&disk);
    compact_at(&mut log, 1000);
    let log = reopen(&disk, log);
    assert!(log.start_compaction(NOW, ALL).is_none());

    assert!(disk.flip_bit(&dir().join("compacted-offset"), 1, 0));
    assert!(reopen(&disk, log).start_compaction(NOW, ALL).is_some());
}

#[test]
fn records_that_replace_a_truncated_range_are_compacted_after_a_restart() {
    for start_again in [false, true] {
        let disk = SimDisk::new();
        let mut log = dirty_log(&disk);
        compact_at(&mut log, 1000);
        let path = dir().join("compacted-offset");
        let stored = read_small(&disk, &path).unwrap().unwrap();
        if start_again {
            log.truncate_fully_and_start_at(Offset(0)).unwrap();
        } else {
            assert_eq!(log.truncate_to(Offset(0)).unwrap(), Offset(0));
        }
        (0..6).for_each(|number| append_segment(&mut log, number));
        fill(&mut log);
        assert_eq!(disk.file_size(&path), None);
        // An older version would have left the file in place.
        write_cache(&disk, &path, &stored).unwrap();
        let mut log = reopen(&disk, log);
        compact_at(&mut log, 1000);
        assert_eq!(kept(&log).len(), 12);
    }
}

#[test]
fn runs_with_little_space_keep_their_finished_segments() {
    let disk = SimDisk::new();
    let mut log = dirty_log(&disk);
    let mut run = |room: u64| {
        let job = log.start_compaction(NOW, ALL).unwrap().within(room);
        let outcome = finish(&mut log, job.run(&|_| true).unwrap());
        (outcome.segments, outcome.is_out_of_space)
    };
    // Each compacted segment has about 670 bytes.
    assert_eq!(run(500), (0, true));
    assert_eq!([run(1500), run(1500), run(1500)], [(2, true), (2, true), (2, false)]);
    assert_eq!(kept(&log).len(), 12);
    assert!(log.start_compaction(NOW, ALL).is_none());
}

#[test]
fn the_recopy_offset_follows_expired_tombstones_and_survives_a_restart() {
    let disk = SimDisk::new();
    let mut log = open_compacted(&disk);
    for pair in [("a", Some("1")), ("a", None), ("b", None)] {
        append(&mut log, &[pair]);
    }
    fill(&mut log);
    compact_at(&mut log, 1000);
    assert_eq!(log.take_expired_tombstones(), None);
    let mut log = reopen(&disk, log);
    assert_eq!(log.recopy_offset(), Offset(0));

    fill(&mut log);
    let job = log
        .start_compaction(Timestamp(1000 + rules().delete_retention_ms), ALL)
        .unwrap();
    finish(
        &mut log,
        job.keeping_tombstones_from(Some(Offset(2))).run(&|_| true).unwrap(),
    );
    assert_eq!(kept(&log), [(2, "b".to_owned(), None)]);
    assert_eq!(log.take_expired_tombstones(), Some(Offset(2)));
    let log = reopen(&disk, log);
    assert_eq!(log.recopy_offset(), Offset(2));

    assert!(disk.flip_bit(&dir().join("recopy-offset"), 0, 0));
    let log = reopen(&disk, log);
    assert_eq!(log.recopy_offset(), log.compacted_to);
}
