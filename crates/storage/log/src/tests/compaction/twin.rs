//! Compares a compacted log with a simple model (its "twin"): a map from key to the newest record. A seed decides what
//! happens to both, and at which disk operation the power fails. After each power cut the log must have no gaps, hold
//! what was flushed, agree with the model on every key, and hold no record that was not appended. Some records are written
//! in transactions; a reader of committed records must see the newest committed one of each key.
//!
//! A failure prints its seed and the operations at which the power failed; `one` runs them again.

use std::collections::BTreeMap;

use klamm_record::{Batch, BatchOptions, Compression, Record, TxnResult};
use klamm_types::{HighWatermark, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::transactions::{committed, decided, in_transaction, read_committed};
use super::{compacted_config, finish, pairs, rules};
use crate::disk::sim::{Effect, Fault};
use crate::tests::*;
use crate::{CompactedTo, CompactionRules, Exchanged, Log, LogConfig};

const STEPS: usize = 40;
const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const DELETE_RETENTION_MS: i64 = 500;

struct World {
    machine: Machine,
    log: Option<Log>,
    /// Everything that was appended and may be in the log.
    history: Vec<Batch>,
    epoch: i32,
    now: i64,
    /// The result of a run, whose files have not been exchanged yet.
    done: Option<CompactedTo>,
    exchanges: usize,
    /// How many segments have become part of the one before.
    joined: usize,
}

fn twin_config() -> LogConfig {
    LogConfig {
        segment_bytes: 400,
        // Most segments are closed before they are full, so that neighbours can be joined.
        segment_ms: 1,
        index_interval_bytes: 60,
        ..compacted_config(CompactionRules {
            delete_retention_ms: DELETE_RETENTION_MS,
            keys_bytes_max: 250,
            ..rules()
        })
    }
}

impl World {
    fn new(seed: u64) -> World {
        World {
            machine: Machine::new(seed),
            log: None,
            history: Vec::new(),
            epoch: 1,
            now: 1000,
            done: None,
            exchanges: 0,
            joined: 0,
        }
    }

    fn end(&self) -> i64 {
        self.history.last().map_or(0, |batch| batch.next_offset().0)
    }

    fn live(&mut self) {
        if let Step::Dead = self.open() {
            return;
        }
        for _ in 0..STEPS {
            if let Step::Dead = self.step() {
                self.log = None;
                self.done = None;
                return;
            }
        }
    }

    fn lose_power(&mut self) {
        (self.log, self.done) = (None, None);
        self.machine.lose_power();
    }

    fn open(&mut self) -> Step {
        let Some((mut log, recovery)) = self.machine.open(twin_config()) else {
            return Step::Dead;
        };
        let faults = self.machine.disk.take_faults();
        assert_eq!(recovery.damage, None);
        let end = log.log_end_offset().0;
        let flushed = self.machine.flushed;
        assert!(end >= flushed, "{end} is left of {flushed} flushed");
        self.history.retain(|batch| batch.base_offset().0 < end);
        assert_eq!(end, self.end(), "the log ends where no batch did");
        self.machine.flushed = log.flushed_offset().0;
        let replayed: Vec<Batch> = recovery.replay.map(Result::unwrap).collect();
        assert_eq!(replayed, read_all(&log, 0, 700));
        if let Some(from) = recovery.aborted_from {
            let (mut aborted, _) = decided(&replayed);
            aborted.retain(|found| found.last_offset >= from);
            log.rebuild_aborted(&aborted).unwrap();
        }
        self.compare(&log);
        faults.into_iter().for_each(|fault| self.machine.disk.inject(fault));
        self.log = Some(log);
        Step::Done
    }

    /// Compares the log with the model.
    fn compare(&mut self, log: &Log) {
        let batches = read_all(log, 0, 700);
        let mut next = 0;
        for batch in &batches {
            assert_eq!(batch.base_offset().0, next, "a gap");
            next = batch.next_offset().0;
        }
        assert_eq!(next, self.end());
        let (aborted, stable) = decided(&self.history);
        let mut originals = committed(&self.history, aborted);
        originals.retain(|offset, _| *offset < stable);
        let left = read_committed(log, 0, stable);
        for (offset, record) in &left {
            assert_eq!(originals.get(offset), Some(record), "another record at {offset}");
        }
        let expected = newest(&originals);
        let found = newest(&left);
        for (key, record) in &expected {
            // Only a tombstone may be missing, and then no record of its key is left.
            match found.get(key) {
                Some(found) => assert_eq!(found, record, "another newest record of a key"),
                None => assert_eq!(record.value, None, "{key:?} is lost"),
            }
        }
        assert_eq!(log.epochs(), epochs_of(&self.history));
        let from = self.machine.below(next);
        let later: BTreeMap<i64, Record> = left.into_iter().filter(|(offset, _)| *offset >= from).collect();
        assert_eq!(read_committed(log, from, stable), later, "from {from}");
        let tail = read_all(log, from, 300);
        if let Some(first) = tail.first() {
            assert!(first.base_offset().0 <= from && first.next_offset().0 > from);
            let is_inside = first.base_offset().0 < from;
            assert!(!is_inside || !first.is_filler(), "a placeholder from before {from}");
        }
    }

    fn step(&mut self) -> Step {
        let mut log = self.log.take().expect("the process lives");
        self.now += self.machine.below(100);
        let step = match self.machine.below(100) {
            0..35 => self.append(&mut log),
            35..45 => self.end_transaction(&mut log),
            45..58 => self.flush(&mut log),
            58..63 => {
                self.machine.recovery_point = self.machine.flushed;
                Step::Done
            }
            63..70 => self.start_compaction(&log),
            70..88 => self.finish_compaction(&mut log),
            88..91 => self.truncate(&mut log),
            91..94 => {
                log.release_files();
                Step::Done
            }
            94..97 => return self.restart(log),
            // The power may have failed during a compaction run, which the log does not notice.
            _ if self.machine.disk.is_powered_off() => Step::Dead,
            _ => {
                let faults = self.machine.disk.take_faults();
                self.compare(&log);
                faults.into_iter().for_each(|fault| self.machine.disk.inject(fault));
                Step::Done
            }
        };
        self.log = Some(log);
        step
    }

    fn append(&mut self, log: &mut Log) -> Step {
        self.epoch += i32::from(self.machine.below(10) == 0);
        let values = [
            "1",
            "2",
            "a longer value than the others, which takes some room in a segment",
        ];
        let records: Vec<(&str, Option<&str>)> = (0..1 + self.machine.below(3))
            .map(|_| {
                let key = KEYS[self.machine.below(6) as usize];
                let value = (self.machine.below(4) > 0).then(|| values[self.machine.below(3) as usize]);
                (key, value)
            })
            .collect();
        let options = BatchOptions {
            compression: [Compression::None, Compression::Lz4][self.machine.below(2) as usize],
            ..match self.machine.below(4) {
                producer @ 0..2 => in_transaction(producer, self.end()),
                _ => BatchOptions::default(),
            }
        };
        let batch = pairs(self.end(), self.epoch, &records, options);
        self.add(log, batch)
    }

    fn end_transaction(&mut self, log: &mut Log) -> Step {
        let result = [TxnResult::Abort, TxnResult::Commit][self.machine.below(2) as usize];
        let marker = marker(self.end(), self.epoch, self.machine.below(2), result);
        self.add(log, marker)
    }

    fn add(&mut self, log: &mut Log, batch: Batch) -> Step {
        self.history.push(batch.clone());
        let (mut aborted, _) = decided(&self.history);
        aborted.retain(|found| found.last_offset == batch.base_offset());
        let added = log.append(&[batch], Timestamp(self.now)).is_ok() && log.add_aborted(&aborted).is_ok();
        if added {
            return Step::Done;
        }
        self.epoch += 1;
        Step::Dead
    }

    fn flush(&mut self, log: &mut Log) -> Step {
        match log.flush() {
            Ok(_) => {
                self.machine.flushed = log.flushed_offset().0;
                Step::Done
            }
            Err(_) => Step::Dead,
        }
    }

    fn start_compaction(&mut self, log: &Log) -> Step {
        if self.done.is_some() {
            return Step::Done;
        }
        // The high watermark is at or a little below the flushed offset.
        let high_watermark = self.machine.flushed - self.machine.below(4);
        let below = self
            .history
            .partition_point(|batch| batch.next_offset().0 <= high_watermark);
        let (_, stable) = decided(&self.history[..below]);
        let Some(job) = log.start_compaction(Timestamp(self.now), HighWatermark(stable)) else {
            return Step::Done;
        };
        match job.run(&|_| true) {
            Ok(done) => self.done = Some(done),
            // After a power cut the next step ends the process. Any other fault leaves the log unchanged.
            Err(error) => assert!(matches!(error, crate::ReadError::Disk(_)), "{error:?}"),
        }
        Step::Done
    }

    fn finish_compaction(&mut self, log: &mut Log) -> Step {
        let Some(done) = self.done.take() else {
            return Step::Done;
        };
        // One segment at a time, so that other steps happen in between.
        let before = log.segments.len();
        match log.exchange_compacted(done) {
            Ok(Exchanged::Partly(rest)) => {
                self.exchanges += 1;
                self.joined += before - log.segments.len();
                self.done = Some(rest);
                Step::Done
            }
            Ok(Exchanged::Wholly(_)) => Step::Done,
            Err(_) => Step::Dead,
        }
    }

    /// Followers truncate only uncommitted records, so compacted segments are not affected.
    fn truncate(&mut self, log: &mut Log) -> Step {
        let distance = self.machine.below(6);
        let cut = (self.end() - distance).max(self.machine.flushed);
        if self.machine.truncate(log, cut).is_none() {
            return Step::Dead;
        }
        self.history.retain(|batch| batch.next_offset().0 <= cut);
        self.epoch += 1;
        Step::Done
    }

    fn restart(&mut self, log: Log) -> Step {
        self.done = None;
        match self.machine.stop(log) {
            Step::Done => self.open(),
            Step::Dead => Step::Dead,
        }
    }
}

fn newest(records: &BTreeMap<i64, Record>) -> BTreeMap<bytes::Bytes, Record> {
    let keyed = records
        .values()
        .map(|record| (record.key.clone().unwrap(), record.clone()));
    keyed.collect()
}

/// How many segments were exchanged, and joined; `None` if the power failed fewer times than planned.
fn one(seed: u64, cuts: &[u64]) -> Option<(usize, usize)> {
    let _told = Told(seed, cuts.to_vec());
    let mut world = World::new(seed);
    for &cut in cuts {
        world.machine.disk.inject(Fault::power_cut_after(cut));
        world.live();
        if !world.machine.disk.is_powered_off() {
            return None;
        }
        world.lose_power();
    }
    world.machine.disk.take_faults();
    world.live();
    Some((world.exchanges, world.joined))
}

#[test]
fn the_power_may_fail_at_every_operation() {
    let (mut exchanges, mut joined) = (0, 0);
    for seed in 0..4 {
        let mut cut = 0;
        while let Some(counts) = one(seed, &[cut]) {
            exchanges += counts.0;
            joined += counts.1;
            cut += 1;
        }
        assert!(cut > 50, "seed {seed} did next to nothing");
    }
    assert!(exchanges > 500, "only {exchanges} segments were exchanged");
    assert!(joined > 100, "only {joined} segments were joined");
}

#[test]
fn the_power_may_fail_again_and_again() {
    let mut exchanges = 0;
    for seed in 1000..1250 {
        let mut rng = StdRng::seed_from_u64(seed);
        let cuts: Vec<u64> = (0..6).map(|_| rng.random_range(0..200)).collect();
        exchanges += one(seed, &cuts).map_or(0, |counts| counts.0);
    }
    assert!(exchanges > 200, "only {exchanges} segments were exchanged");
}

#[test]
fn disks_fail_and_the_power_fails_too() {
    for seed in 5000..5200 {
        let _told = Told(seed, Vec::new());
        let mut world = World::new(seed);
        let mut rng = StdRng::seed_from_u64(seed ^ 0xD15C);
        for _ in 0..5 {
            let effects = [Effect::Io, Effect::Torn { keep: 70 }, Effect::Full { keep: 0 }];
            world.machine.disk.inject(random_fault(&mut rng, 30, &effects));
            world.live();
            world.lose_power();
        }
        world.live();
    }
}

/// Without faults, and with memory for all keys, only the newest record of each key is left.
#[test]
fn nothing_old_is_left_where_a_run_has_been() {
    for seed in 9000..9060 {
        let _told = Told(seed, Vec::new());
        let mut world = World::new(seed);
        world.live();
        let Some(mut log) = world.log.take() else { continue };
        for producer in 0..2 {
            let marker = marker(world.end(), world.epoch, producer, TxnResult::Commit);
            assert!(matches!(world.add(&mut log, marker), Step::Done));
        }
        log.flush().unwrap();
        let everything = CompactionRules {
            keys_bytes_max: 1 << 20,
            ..rules()
        };
        log.close_clean().unwrap();
        let config = LogConfig {
            compaction: Some(everything),
            ..twin_config()
        };
        let (mut log, _) = open_with(&world.machine.disk, config, clean(world.end()));
        // A log whose transaction index is incomplete is not compacted.
        let (aborted, _) = decided(&read_all(&log, 0, 700));
        log.rebuild_aborted(&aborted).unwrap();
        let closed = log.segments.last().unwrap().base.0;
        if let Some(job) = log.start_compaction(Timestamp(world.now), HighWatermark(i64::MAX)) {
            finish(&mut log, job.run(&|_| true).unwrap());
        }
        // Also a reader of uncommitted records finds nothing else.
        let left = committed(&read_all(&log, 0, 700), Vec::new());
        let below: BTreeMap<i64, Record> = left.into_iter().filter(|(offset, _)| *offset < closed).collect();
        assert_eq!(below.len(), newest(&below).len());
    }
}
