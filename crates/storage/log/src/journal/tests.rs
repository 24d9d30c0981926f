//! The journal with logs on a simulated disk that loses power.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_record::Batch;
use klamm_types::{HighWatermark, Offset, PartitionId, Timestamp, TopicId, TopicPartition};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::disk::sim::{Effect, Fault, Operation};
use crate::tests::{NOW, batch, read_all};
use crate::{LogConfig, RecoveryHint, SimDisk};

const LOGS: usize = 3;
const JOURNAL_BYTES: u64 = 64 << 10;

fn path() -> PathBuf {
    PathBuf::from("/journal")
}

fn partition(number: usize) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(1),
        partition: PartitionId(number as i32),
    }
}

fn create(disk: &SimDisk) -> Journal {
    Journal::create(disk, &path(), (JOURNAL_BYTES, 5), &mut || ()).unwrap()
}

/// A log of which the segments are durable up to `point`.
fn open(disk: &SimDisk, number: usize, point: Offset) -> Log {
    let config = LogConfig {
        segment_bytes: 4000,
        ..LogConfig::default()
    };
    let hint = RecoveryHint {
        recovery_point: Some(point),
        clean_stop: false,
        ..RecoveryHint::default()
    };
    let dir = format!("/topic-{number}");
    let (log, recovery) = Log::open(Arc::new(disk.clone()), Path::new(&dir), config, hint).unwrap();
    assert_eq!(recovery.damage, None);
    log
}

/// Writes everything that is not durable yet. Returns whether the journal had room.
fn journal_all(journal: &mut Journal, logs: &mut [Log]) -> bool {
    let mut group_commit = GroupCommit::default();
    let mut done = Vec::new();
    for (number, log) in logs.iter_mut().enumerate() {
        let small = log.bytes_for_journal().filter(|&bytes| bytes <= 10_000);
        match small.and_then(|_| group_commit.add(partition(number), log)) {
            Some(noted) => done.push((number, noted)),
            None => {
                log.flush().unwrap();
                journal.segments_synced(partition(number), log);
            }
        }
    }
    let Some(write) = journal.place(group_commit) else {
        return false;
    };
    match write.run() {
        Ok(spare) => {
            journal.written(spare);
            done.into_iter()
                .for_each(|(number, noted)| logs[number].journal_done(noted));
            true
        }
        Err(_) => false,
    }
}

fn append(log: &mut Log, epoch: i32, size: usize) -> Batch {
    let one = batch(log.log_end_offset().0, epoch, 2, size);
    log.append(std::slice::from_ref(&one), NOW).unwrap();
    one
}

/// Lets retention delete every segment below `end`. Returns the new log start.
fn delete_all_below(log: &mut Log, end: Offset) -> Offset {
    log.delete_old_segments(Timestamp(i64::MAX), HighWatermark::from(end))
        .unwrap();
    log.log_start_offset()
}

#[test]
fn what_the_segments_lose_comes_back_from_the_journal() {
    let disk = SimDisk::new();
    let mut journal = create(&disk);
    let mut logs: Vec<Log> = (0..LOGS).map(|number| open(&disk, number, Offset(0))).collect();
    logs.iter_mut().for_each(|log| drop(append(log, 1, 10)));
    assert!(journal_all(&mut journal, &mut logs), "an empty round takes room, too");
    assert_eq!(
        logs[0].flushed_offset(),
        Offset(2),
        "a new segment is flushed with its directory"
    );
    let mut written: Vec<Vec<Batch>> = logs.iter().map(|log| read_all(log, 0, 1 << 20)).collect();
    for _ in 0..5 {
        for (log, batches) in logs.iter_mut().zip(&mut written) {
            batches.push(append(log, 1, 50));
        }
        assert!(journal_all(&mut journal, &mut logs));
    }
    assert_eq!(
        (logs[1].flushed_offset(), logs[1].durable_offset()),
        (Offset(2), Offset(12))
    );
    assert_eq!(logs[1].unflushed_bytes(), 0);
    append(&mut logs[2], 1, 50);
    disk.crash(&mut |_| 0);

    let content = JournalContent::read(&disk, &path()).unwrap().unwrap();
    assert!(!content.is_damaged());
    for (number, expected) in written.iter().enumerate() {
        let mut log = open(&disk, number, Offset(0));
        assert_eq!(log.log_end_offset(), Offset(2));
        let restored = content.restore(partition(number), &mut log, NOW, &|| ()).unwrap();
        assert_eq!(restored, 5);
        assert_eq!(read_all(&log, 0, 1 << 20), *expected);
        let again = content.restore(partition(number), &mut log, NOW, &|| ()).unwrap();
        assert_eq!(again, 0);
    }
    assert!(!content.has(partition(LOGS)));
}

#[test]
fn batches_that_were_cut_off_do_not_come_back_to_a_log_that_retention_has_emptied() {
    let disk = SimDisk::new();
    let mut journal = create(&disk);
    let mut logs = vec![open(&disk, 0, Offset(0))];
    for _ in 0..3 {
        append(&mut logs[0], 1, 10);
        assert!(journal_all(&mut journal, &mut logs));
    }
    logs[0].truncate_to(Offset(2)).unwrap();
    append(&mut logs[0], 2, 10);
    logs[0].flush().unwrap();
    assert_eq!(delete_all_below(&mut logs[0], Offset(4)), Offset(4));
    disk.crash(&mut |_| 0);

    let content = JournalContent::read(&disk, &path()).unwrap().unwrap();
    let mut log = open(&disk, 0, Offset(4));
    assert_eq!(content.restore(partition(0), &mut log, NOW, &|| ()).unwrap(), 0);
    Journal::void(&disk, &path()).unwrap();
    disk.crash(&mut |_| 0);
    let void = JournalContent::read(&disk, &path()).unwrap().unwrap();
    assert_eq!((content.partitions().count(), void.partitions().count()), (1, 0));
}

#[test]
fn space_is_used_again_only_when_the_segments_are_synced() {
    let disk = SimDisk::new();
    let mut journal = create(&disk);
    let mut logs = vec![open(&disk, 0, Offset(0))];
    append(&mut logs[0], 1, 10);
    logs[0].flush().unwrap();
    let mut group_commits = 0;
    logs[0].set_config(LogConfig::default());
    loop {
        append(&mut logs[0], 1, 500);
        if !journal_all(&mut journal, &mut logs) {
            break;
        }
        group_commits += 1;
    }
    assert_eq!(group_commits, JOURNAL_BYTES / BLOCK as u64);
    assert_eq!(journal.awaiting_sync().collect::<Vec<_>>(), [partition(0)]);
    logs[0].flush().unwrap();
    journal.segments_synced(partition(0), &logs[0]);
    assert_eq!(journal.awaiting_sync().count(), 0);
    append(&mut logs[0], 1, 500);
    assert!(journal_all(&mut journal, &mut logs));
}

#[test]
fn a_damaged_group_commit_is_noticed_and_a_torn_one_is_not_damage() {
    for (damaged, expected) in [(1, true), (3, false)] {
        let disk = SimDisk::new();
        let mut journal = create(&disk);
        let mut logs = vec![open(&disk, 0, Offset(0))];
        append(&mut logs[0], 1, 10);
        logs[0].flush().unwrap();
        for _ in 0..4 {
            append(&mut logs[0], 1, 50);
            assert!(journal_all(&mut journal, &mut logs));
        }
        assert!(disk.flip_bit(&path(), BLOCK as u64 * (damaged + 1) + 60, 3));
        let content = JournalContent::read(&disk, &path()).unwrap().unwrap();
        assert_eq!(content.is_damaged(), expected);
        assert!(content.has(partition(0)));
        assert!(disk.flip_bit(&path(), 20, 3));
        let content = JournalContent::read(&disk, &path()).unwrap().unwrap();
        assert!(content.is_damaged(), "its first block is damaged");
    }
}

#[test]
fn a_group_commit_torn_where_a_half_is_used_again_is_not_damage() {
    for seed in 0..400 {
        let (disk, mut rng) = (SimDisk::new(), StdRng::seed_from_u64(seed));
        let mut journal = create(&disk);
        let mut logs = vec![open(&disk, 0, Offset(0))];
        append(&mut logs[0], 1, 10);
        logs[0].flush().unwrap();
        logs[0].set_config(LogConfig::default());
        for _ in 0..JOURNAL_BYTES / BLOCK as u64 {
            append(&mut logs[0], 1, 500);
            assert!(journal_all(&mut journal, &mut logs));
        }
        logs[0].flush().unwrap();
        journal.segments_synced(partition(0), &logs[0]);
        // A group commit of one block or of several, torn in its first or in its second write.
        append(&mut logs[0], 1, if seed % 4 < 2 { 3000 } else { 700 });
        disk.inject(Fault {
            skip: seed % 2,
            ..Fault::next(Operation::Write, "journal", Effect::PowerCut)
        });
        assert!(
            !journal_all(&mut journal, &mut logs),
            "the first block is written on its own before"
        );
        disk.crash(&mut |count| rng.random_range(0..count));
        let content = JournalContent::read(&disk, &path()).unwrap().unwrap();
        assert!(!content.is_damaged(), "seed {seed}");
    }
}

/// Logs that are appended to, flushed, journalled, cut and shortened by retention at random, and lose power again and again.
struct World {
    rng: StdRng,
    disk: SimDisk,
    journal: Journal,
    logs: Vec<Log>,
    /// What each log should hold, and its recovery point.
    expected: Vec<(Vec<Batch>, Offset)>,
    epoch: i32,
}

impl World {
    fn new(seed: u64) -> World {
        let disk = SimDisk::new();
        World {
            rng: StdRng::seed_from_u64(seed),
            journal: create(&disk),
            logs: (0..LOGS).map(|number| open(&disk, number, Offset(0))).collect(),
            expected: vec![(Vec::new(), Offset(0)); LOGS],
            disk,
            epoch: 1,
        }
    }

    fn act(&mut self) {
        let number = self.rng.random_range(0..LOGS);
        match self.rng.random_range(0..100) {
            0..50 => {
                let size = self.rng.random_range(1..700);
                let one = append(&mut self.logs[number], self.epoch, size);
                self.expected[number].0.push(one);
            }
            50..80 => drop(journal_all(&mut self.journal, &mut self.logs)),
            80..84 => self.retain(number),
            84..88 => {
                self.logs[number].flush().unwrap();
                self.journal.segments_synced(partition(number), &self.logs[number]);
            }
            88..92 => self.expected[number].1 = self.logs[number].flushed_offset(),
            92..96 => self.cut(number),
            _ => self.lose_power(),
        }
    }

    fn retain(&mut self, number: usize) {
        let log = &mut self.logs[number];
        let start = delete_all_below(log, log.durable_offset());
        self.expected[number].0.retain(|batch| batch.base_offset() >= start);
    }

    fn cut(&mut self, number: usize) {
        let (batches, point) = &mut self.expected[number];
        let keep = self.rng.random_range(0..=batches.len());
        let end = batches
            .get(keep)
            .map_or(self.logs[number].log_end_offset(), Batch::base_offset);
        *point = end.min(*point);
        batches.truncate(keep);
        self.logs[number].truncate_to(end).unwrap();
        self.epoch += 1;
    }

    fn lose_power(&mut self) {
        let World { disk, rng, .. } = self;
        disk.crash(&mut |count| rng.random_range(0..count));
        let content = JournalContent::read(&self.disk, &path()).unwrap().unwrap();
        assert!(!content.is_damaged());
        for number in 0..LOGS {
            let durable = self.logs[number].durable_offset();
            let (batches, point) = &mut self.expected[number];
            let mut log = open(&self.disk, number, *point);
            content.restore(partition(number), &mut log, NOW, &|| ()).unwrap();
            let held = read_all(&log, log.log_start_offset().0, 1 << 20);
            let safe = batches
                .iter()
                .take_while(|batch| batch.next_offset() <= durable)
                .count();
            assert_eq!(held.get(..safe), batches.get(..safe), "log {number}");
            *batches = held;
            self.logs[number] = log;
        }
        self.journal = content.resume(&self.disk, &path()).unwrap();
        self.epoch += 1;
    }
}

#[test]
fn nothing_durable_is_lost_whatever_happens() {
    for seed in 0..40 {
        let run = std::panic::catch_unwind(|| {
            let mut world = World::new(seed);
            (0..250).for_each(|_| world.act());
        });
        assert!(run.is_ok(), "seed {seed}");
    }
}
