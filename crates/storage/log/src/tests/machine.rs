//! A simulated machine with one log, for the tests that compare a log with a model.

use std::sync::Arc;

use klamm_types::Offset;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::{Step, dir};
use crate::{Log, LogConfig, Recovery, RecoveryHint, SimDisk};

/// The disk, and what a broker knows of the log on it.
pub struct Machine {
    pub disk: SimDisk,
    pub rng: StdRng,
    /// What must be in the log after a power cut.
    pub flushed: i64,
    /// The recovery point stored by the broker.
    pub recovery_point: i64,
    clean_stop: bool,
}

impl Machine {
    pub fn new(seed: u64) -> Machine {
        Machine {
            disk: SimDisk::new(),
            rng: StdRng::seed_from_u64(seed),
            flushed: 0,
            recovery_point: 0,
            clean_stop: false,
        }
    }

    pub fn below(&mut self, bound: i64) -> i64 {
        if bound <= 0 { 0 } else { self.rng.random_range(0..bound) }
    }

    /// Restarts the machine with whatever the disk has kept.
    pub fn lose_power(&mut self) {
        let Machine { disk, rng, .. } = self;
        disk.crash(&mut |count| rng.random_range(0..count));
    }

    /// `None` if the disk fails.
    pub fn open(&mut self, config: LogConfig) -> Option<(Log, Recovery)> {
        let hint = RecoveryHint {
            recovery_point: Some(Offset(self.recovery_point)),
            clean_stop: self.clean_stop,
            ..RecoveryHint::default()
        };
        // The mark of a clean stop is removed before anything is written.
        self.clean_stop = false;
        Log::open(Arc::new(self.disk.clone()), &dir(), config, hint).ok()
    }

    /// Cuts the log. Returns its new end, or `None` if the disk fails.
    pub fn truncate(&mut self, log: &mut Log, cut: i64) -> Option<i64> {
        let Offset(whole) = log.truncation_end(Offset(cut)).ok()?;
        self.recovery_point = self.recovery_point.min(whole);
        self.flushed = self.flushed.min(whole);
        Some(log.truncate_to(Offset(cut)).ok()?.0)
    }

    /// Ends the process, cleanly or not.
    pub fn stop(&mut self, log: Log) -> Step {
        if self.below(2) == 0 {
            let Ok(point) = log.close_clean() else {
                return Step::Dead;
            };
            (self.recovery_point, self.flushed, self.clean_stop) = (point.0, point.0, true);
        } else {
            drop(log);
        }
        self.disk.kill();
        Step::Done
    }
}
