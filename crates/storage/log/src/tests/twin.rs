//! Compares the log with a simple model (its "twin"): a list of batches. A seed decides what happens to both, and at
//! which disk operation the power fails. After each power cut the log must hold what was flushed, nothing that was not
//! appended, and everything derived from it (epochs, indexes, snapshots, times, aborted transactions) must agree.
//!
//! A failure prints its seed and the operation at which the power failed; `one` runs them again.

use klamm_record::{AbortedTransaction, Batch, Batches, TxnResult};
use klamm_types::{HighWatermark, Offset, ProducerId, Timestamp};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::*;
use crate::disk::sim::{Effect, Fault};
use crate::{ChangeError, Log, LogConfig, Read, Recovery, ResumeJob, ResumeKind};

/// How many steps each process takes.
const STEPS: usize = 25;

/// The simulated process and disk on which the log runs, and the model to which it is compared.
struct World {
    machine: Machine,
    log: Option<Log>,
    /// Small segments roll often, and large ones get several resume points.
    segment_bytes: u64,
    /// Everything that may be in the log; the first batch is at `start`.
    history: Vec<Batch>,
    start: i64,
    epoch: i32,
    /// The log may also be empty, because it was being restarted.
    starting_anew: bool,
    /// Runs some steps after it was taken, so that truncations and restarts overtake it.
    resume_job: Option<ResumeJob>,
}

/// An abort marker. The model takes it for a transaction of its own, so that its entry in the index follows from it.
fn abort(base: i64, epoch: i32) -> Batch {
    marker(base, epoch, 7, TxnResult::Abort)
}

/// What the transaction index holds for these batches.
fn aborted(batches: &[Batch]) -> Vec<AbortedTransaction> {
    let markers = batches.iter().filter(|batch| batch.header().attributes.is_control());
    let entry = |batch: &Batch| AbortedTransaction {
        producer_id: ProducerId(7),
        first_offset: batch.base_offset(),
        last_offset: batch.base_offset(),
        last_stable_offset: batch.next_offset(),
    };
    markers.map(entry).collect()
}

fn twin_config(segment_bytes: u64) -> LogConfig {
    LogConfig {
        segment_bytes,
        tail_bytes_max: 3000,
        retention_ms: None,
        retention_bytes: Some(4000),
        ..config()
    }
}

impl World {
    fn new(seed: u64) -> World {
        World {
            machine: Machine::new(seed),
            log: None,
            segment_bytes: [1000, 1000, 8000][seed as usize % 3],
            history: Vec::new(),
            start: 0,
            epoch: 1,
            starting_anew: false,
            resume_job: None,
        }
    }

    fn end(&self) -> i64 {
        self.history.last().map_or(self.start, |batch| batch.next_offset().0)
    }

    /// Runs one process: opens the log and takes `steps` steps, or fewer if the disk fails.
    fn live(&mut self, steps: usize) {
        if let Step::Dead = self.open() {
            return;
        }
        for _ in 0..steps {
            if let Step::Dead = self.step() {
                self.log = None;
                return;
            }
        }
    }

    fn lose_power(&mut self) {
        self.log = None;
        self.machine.lose_power();
    }

    fn open(&mut self) -> Step {
        let Some((mut log, recovery)) = self.machine.open(twin_config(self.segment_bytes)) else {
            return Step::Dead;
        };
        // Faults must not affect these checks.
        let faults = self.machine.disk.take_faults();
        if let Some(from) = recovery.aborted_from {
            let (_, replay) = log.producer_state_at(from).unwrap();
            let batches: Vec<Batch> = replay.map(Result::unwrap).collect();
            log.rebuild_aborted(&aborted(&batches)).unwrap();
        }
        self.compare_recovered(&log, recovery);
        faults.into_iter().for_each(|fault| self.machine.disk.inject(fault));
        self.log = Some(log);
        Step::Done
    }

    fn compare_recovered(&mut self, log: &Log, recovery: Recovery) {
        assert_eq!(recovery.damage, None);
        let (start, end) = (log.log_start_offset().0, log.log_end_offset().0);
        if self.starting_anew && start == end {
            self.history.clear();
            (self.start, self.machine.flushed) = (start, start);
        }
        self.starting_anew = false;
        let flushed = self.machine.flushed;
        assert!(end >= flushed, "{end} is left of {flushed} flushed");
        assert!(end <= self.end(), "{end} was never reached");
        assert!(start == self.start || self.history.iter().any(|batch| batch.base_offset().0 == start));
        self.history
            .retain(|batch| (start..end).contains(&batch.base_offset().0));
        self.start = start;
        self.machine.flushed = log.flushed_offset().0;
        assert_eq!(end, self.end(), "the log ends inside a batch");
        self.compare(log);

        let from = recovery
            .producer_snapshot
            .as_ref()
            .map_or(start, |snapshot| snapshot.offset.0);
        // A snapshot at the log start covers only deleted batches, which the model no longer has.
        if let Some(snapshot) = recovery.producer_snapshot.filter(|snapshot| snapshot.offset.0 > start) {
            assert_eq!(snapshot.bytes, self.digest(from), "a snapshot of other batches");
        }
        let replayed: Vec<Batch> = recovery.replay.map(Result::unwrap).collect();
        assert_eq!(replayed, self.from(from));
    }

    /// The batches from the one that contains `offset` on.
    fn from(&self, offset: i64) -> &[Batch] {
        let index = self.history.partition_point(|batch| batch.next_offset().0 <= offset);
        &self.history[index..]
    }

    /// Stands for the state that a caller derives from all batches below an offset, without those that retention
    /// deleted.
    fn digest(&self, offset: i64) -> Vec<u8> {
        let below = self.history.iter().filter(|batch| batch.base_offset().0 < offset);
        let last = below
            .last()
            .map(|batch| (batch.base_offset(), batch.leader_epoch(), batch.header().crc));
        format!("{last:?}").into_bytes()
    }

    /// Compares everything that the log returns with the model.
    fn compare(&mut self, log: &Log) {
        assert_eq!(log.log_end_offset().0, self.end());
        assert_eq!(read_all(log, self.start, 600), self.history);
        self.compare_epochs(log);
        self.compare_aborted(log);
        let target = self.start + self.machine.below(self.end() - self.start + 2);
        let found = log.offset_for_timestamp(Timestamp(target)).run().unwrap();
        let expected = (target < self.end()).then_some(target);
        assert_eq!(found.map(|found| found.offset.0), expected);
    }

    fn compare_epochs(&self, log: &Log) {
        let expected = epochs_of(&self.history);
        // After retention has emptied a log, an epoch without batches may be left at the front.
        let told = log.epochs().iter();
        let told = told.filter(|one| expected.first().is_some_and(|first| one.epoch >= first.epoch));
        assert_eq!(told.copied().collect::<Vec<_>>(), expected);
    }

    fn compare_aborted(&mut self, log: &Log) {
        let from = self.start + self.machine.below(self.end() - self.start);
        let up_to = from + self.machine.below(50);
        let overlaps = |entry: &AbortedTransaction| (from..up_to).contains(&entry.last_offset.0);
        let mut expected = aborted(&self.history);
        expected.retain(overlaps);
        assert_eq!(log.aborted(Offset(from)).run(Offset(up_to)).unwrap(), expected);
    }

    fn step(&mut self) -> Step {
        let mut log = self.log.take().expect("the process lives");
        if self.machine.below(2) == 0 {
            if self.resume_job.take().is_some_and(|job| job.run().is_err()) {
                return Step::Dead;
            }
            let kind = ResumeKind::ALL[self.machine.below(2) as usize];
            log.prepare_resume_point(kind, self.digest(self.end()).into());
            self.resume_job = log.take_resume_job(kind);
        }
        let kind = self.machine.below(100);
        let step = match kind {
            0..45 => self.append(&mut log),
            45..60 => self.flush(&mut log),
            60..66 => {
                self.machine.recovery_point = self.machine.flushed;
                Step::Done
            }
            66..74 => self.truncate(&mut log),
            74..80 => self.retain(&mut log),
            80..86 => {
                let (end, digest) = (log.log_end_offset(), self.digest(self.end()));
                match log.write_producer_snapshot(end, &digest) {
                    Ok(()) => Step::Done,
                    Err(_) => Step::Dead,
                }
            }
            86..90 => {
                log.release_files();
                Step::Done
            }
            90..92 => self.start_anew(&mut log),
            92..95 => return self.restart(log),
            _ => self.read(&log),
        };
        self.log = Some(log);
        step
    }

    fn append(&mut self, log: &mut Log) -> Step {
        let mut batches = Vec::new();
        let mut base = self.end();
        for _ in 0..1 + self.machine.below(3) {
            self.epoch += i32::from(self.machine.below(12) == 0);
            if self.machine.below(6) == 0 {
                batches.push(abort(base, self.epoch));
                base += 1;
                continue;
            }
            let size = if self.machine.below(10) == 0 {
                1500
            } else {
                self.machine.below(200)
            };
            let records = 1 + self.machine.below(4);
            batches.push(batch(base, self.epoch, records, (size / records) as usize));
            base += records;
        }
        let mut aborted = aborted(&batches);
        log.set_deferring(self.machine.below(4) > 0);
        let appended = log.append(&batches, NOW);
        // The batches may be found later even if the append failed.
        let reached = log.log_end_offset().0;
        self.history.extend(batches);
        match appended {
            Ok(appended) => {
                assert_eq!(appended.log_end_offset.0, base);
                if log.add_aborted(&aborted).is_err() {
                    self.epoch += 1;
                    return Step::Dead;
                }
                Step::Done
            }
            Err(error) if error.is_full() => {
                self.machine.recovery_point = self.machine.recovery_point.min(reached);
                if log.truncate_to(Offset(reached)).is_err() {
                    return Step::Dead;
                }
                self.history.retain(|batch| batch.base_offset().0 < reached);
                // An offset is assigned only once in an epoch.
                self.epoch += 1;
                aborted.retain(|entry| entry.last_offset.0 < reached);
                match log.add_aborted(&aborted) {
                    Ok(()) => Step::Done,
                    Err(_) => Step::Dead,
                }
            }
            Err(_) => {
                self.epoch += 1;
                Step::Dead
            }
        }
    }

    fn flush(&mut self, log: &mut Log) -> Step {
        let Some(job) = log.start_flush() else {
            return Step::Done;
        };
        if self.machine.below(2) == 0
            && let Step::Dead = self.append(log)
        {
            return Step::Dead;
        }
        let Ok(flushed) = job.run() else { return Step::Dead };
        log.flush_done(flushed);
        self.machine.flushed = self.machine.flushed.max(flushed.offset.0.min(log.flushed_offset().0));
        Step::Done
    }

    fn truncate(&mut self, log: &mut Log) -> Step {
        let far = [12, 12, 12, 60][self.machine.below(4) as usize];
        let distance = self.machine.below(far);
        let cut = (self.end() - distance).max(self.start);
        let Some(end) = self.machine.truncate(log, cut) else {
            return Step::Dead;
        };
        self.history.retain(|batch| batch.next_offset().0 <= cut);
        assert_eq!(end, self.end());
        self.epoch += 1;
        Step::Done
    }

    fn retain(&mut self, log: &mut Log) -> Step {
        // As in a real broker, only committed records are deleted; here that means flushed ones.
        let watermark = HighWatermark(self.machine.flushed);
        match log.delete_old_segments(NOW, watermark) {
            Ok(None) => Step::Done,
            Ok(Some(retired)) => {
                self.start = retired.log_start_offset.0;
                self.history.retain(|batch| batch.base_offset().0 >= self.start);
                if self.machine.below(2) == 0 || retired.remove.run(&mut || ()).is_ok() {
                    Step::Done
                } else {
                    Step::Dead
                }
            }
            Err(ChangeError::Disk(error)) if error.is_full() && log.failure().is_none() => Step::Done,
            Err(_) => Step::Dead,
        }
    }

    fn start_anew(&mut self, log: &mut Log) -> Step {
        let offset = self.end() + self.machine.below(100);
        self.machine.recovery_point = 0;
        self.machine.flushed = 0;
        self.starting_anew = true;
        if log.truncate_fully_and_start_at(Offset(offset)).is_err() {
            return Step::Dead;
        }
        self.starting_anew = false;
        self.history.clear();
        (self.start, self.machine.flushed, self.machine.recovery_point) = (offset, offset, offset);
        self.epoch += 1;
        Step::Done
    }

    /// Ends the process, cleanly or not, and starts another one on the same machine.
    fn restart(&mut self, log: Log) -> Step {
        match self.machine.stop(log) {
            Step::Done => self.open(),
            Step::Dead => Step::Dead,
        }
    }

    fn read(&mut self, log: &Log) -> Step {
        let offset = self.start + self.machine.below(self.end() - self.start);
        let max_bytes = self.machine.below(1500) as usize;
        let up_to = offset + self.machine.below(30);
        let read = match log.read(Offset(offset), max_bytes, Offset(up_to)) {
            Ok(Read::Ready(read)) => Ok(read),
            Ok(Read::Cold(job)) => job.run(),
            Err(error) => Err(error),
        };
        let Ok(read) = read else { return Step::Dead };
        let mut expected: Vec<Batch> = Vec::new();
        let mut size = 0;
        for batch in self.from(offset) {
            size += batch.size();
            if batch.next_offset().0 > up_to || (size > max_bytes && !expected.is_empty()) {
                break;
            }
            expected.push(batch.clone());
        }
        let told = Batches::new(read.into_bytes()).map(Result::unwrap).collect::<Vec<_>>();
        // A read may stop early, at the end of a segment or of the cached tail, but never before the first batch.
        assert_eq!(told, expected[..told.len()]);
        assert_eq!(told.is_empty(), expected.is_empty());
        self.compare_epochs(log);
        Step::Done
    }
}

/// A run in which the power fails during the operations `cuts`, counted from the last start.
fn run(seed: u64, cuts: &[u64]) -> bool {
    let mut world = World::new(seed);
    for &cut in cuts {
        world.machine.disk.inject(Fault::power_cut_after(cut));
        world.live(STEPS);
        if !world.machine.disk.is_powered_off() {
            return false;
        }
        world.lose_power();
    }
    world.machine.disk.take_faults();
    world.live(STEPS);
    true
}

fn one(seed: u64, cuts: &[u64]) -> bool {
    let _told = Told(seed, cuts.to_vec());
    run(seed, cuts)
}

#[test]
fn the_power_may_fail_at_every_operation() {
    for seed in 0..8 {
        let mut cut = 0;
        while one(seed, &[cut]) {
            cut += 1;
        }
        assert!(cut > 50, "seed {seed} did next to nothing");
    }
}

#[test]
fn the_power_may_fail_again_and_again() {
    for seed in 1000..1300 {
        let mut rng = StdRng::seed_from_u64(seed);
        let cuts: Vec<u64> = (0..6).map(|_| rng.random_range(0..150)).collect();
        one(seed, &cuts);
    }
}

#[test]
fn disks_fail_and_fill_up_and_the_power_fails_too() {
    for seed in 5000..5200 {
        let _told = Told(seed, Vec::new());
        let mut world = World::new(seed);
        let mut rng = StdRng::seed_from_u64(seed ^ 0xD15C);
        for _ in 0..5 {
            let effects = [
                Effect::Io,
                Effect::Torn { keep: 70 },
                Effect::Full { keep: 90 },
                Effect::Full { keep: 0 },
            ];
            world.machine.disk.inject(random_fault(&mut rng, 20, &effects));
            world.live(STEPS);
            world.lose_power();
        }
        world.live(STEPS);
    }
}
