//! Which truncations save their records, also on a disk that is full, damaged or loses power.

use std::sync::Arc;

use klamm_log::disk::sim::Fault;
use klamm_log::{LogConfig, RealDisk, RecoveryHint, SimDisk};
use klamm_replication::ProducerTable;
use klamm_replication::effect::RestartLog;
use klamm_types::{Timestamp, TopicId, TopicPartition, Uuid};

use super::*;
use crate::tests::{PARTITION, plain};

const ALL: Protection = Protection {
    committed_end: Offset(i64::MAX),
    clean_since: LeaderEpoch(0),
    free_bytes_min: 0,
};

/// A replica with three batches per segment.
struct Stage {
    data: DataDir,
    log: Log,
}

impl Stage {
    fn open(disk: Arc<dyn Disk>, path: &Path, recovery_point: Option<Offset>) -> Stage {
        let config = LogConfig {
            segment_bytes: 3 * plain(0).size() as u64,
            ..LogConfig::default()
        };
        let hint = RecoveryHint {
            recovery_point,
            clean_stop: false,
            ..RecoveryHint::default()
        };
        let (log, _) = Log::open(Arc::clone(&disk), &path.join("a.b-0"), config, hint).unwrap();
        Stage {
            data: DataDir::open(disk, path).unwrap(),
            log,
        }
    }

    fn simulated(disk: &SimDisk) -> Stage {
        Stage::open(Arc::new(disk.clone()), Path::new("/"), None)
    }

    /// Appends the offsets 0 to 5 in epoch 1.
    fn filled(mut self) -> Stage {
        for offset in 0..6 {
            self.log.append(&[plain(offset)], Timestamp(1)).unwrap();
        }
        self.log.flush().unwrap();
        self
    }

    fn truncate(&mut self, truncation: Truncation, protection: Protection) -> Result<(), TruncationError> {
        let partition = NamedPartition {
            id: PARTITION,
            name: "a.b-0".into(),
        };
        self.data
            .truncate(&partition, &mut self.log, truncation, protection, Timestamp(1))
            .map(drop)
    }

    fn saved(&self) -> Vec<i64> {
        let (disk, mut offsets) = (self.data.disk.as_ref(), Vec::new());
        for segment in list(disk, &self.data.path)
            .unwrap()
            .iter()
            .flat_map(|entry| &entry.segments)
        {
            let read = segment.salvage::<DiskError>(disk, |batch| {
                offsets.push(batch.base_offset().0);
                Ok(())
            });
            read.unwrap();
        }
        offsets
    }
}

#[test]
fn only_records_that_may_have_been_committed_are_saved() {
    let restart = |at| {
        Truncation::RestartAt(RestartLog {
            at: Offset(at),
            log_start: Offset(at).into(),
            producers: ProducerTable::new(Offset(at)),
        })
    };
    for (truncation, high_watermark, clean_since, expected) in [
        (Truncation::To(Offset(2)), 3, 1, 2..6),
        (Truncation::To(Offset(2)), 2, 1, 0..0),
        (Truncation::To(Offset(3)), 0, 2, 3..6),
        (restart(0), 6, 1, 1..6),
        (restart(4), 6, 1, 4..6),
        (restart(6), 6, 2, 0..0),
        (restart(9), 6, 2, 0..0),
    ] {
        let mut stage = Stage::simulated(&SimDisk::new()).filled();
        stage.log.advance_log_start(Offset(1)).unwrap();
        let protection = Protection {
            committed_end: Offset(high_watermark),
            clean_since: LeaderEpoch(clean_since),
            ..ALL
        };
        let case = format!("{truncation:?} {protection:?}");
        stage.truncate(truncation, protection).unwrap();
        assert_eq!(stage.saved(), Vec::from_iter(expected), "{case}");
    }
}

#[test]
fn a_power_cut_at_any_step_leaves_the_records_in_the_log_or_set_aside() {
    for step in 0..1000 {
        let disk = SimDisk::new();
        let mut stage = Stage::simulated(&disk).filled();
        disk.inject(Fault::power_cut_after(step / 2));
        let is_done = stage.truncate(Truncation::To(Offset(2)), ALL).is_ok();
        disk.take_faults();
        disk.crash(&mut |choices| choices.saturating_sub(1) * (step % 2));
        let mut stage = Stage::simulated(&disk);
        if stage.log.log_end_offset() == Offset(6) {
            stage.truncate(Truncation::To(Offset(2)), ALL).unwrap();
        }
        assert_eq!(stage.saved(), [2, 3, 4, 5], "step {step}");
        if is_done {
            return;
        }
    }
    panic!("the truncation never completed");
}

#[test]
fn a_full_disk_postpones_the_truncation() {
    let disk = SimDisk::new();
    let mut stage = Stage::simulated(&disk).filled();
    let before = disk.list(Path::new("/")).unwrap();
    let free_bytes_min = disk.space(Path::new("/")).unwrap().available - 100;
    let refused = stage.truncate(Truncation::To(Offset(2)), Protection { free_bytes_min, ..ALL });
    assert!(refused.unwrap_err().is_postponed());
    assert_eq!(disk.list(Path::new("/")).unwrap(), before);
    stage.truncate(Truncation::To(Offset(2)), ALL).unwrap();
    assert_eq!(stage.saved(), [2, 3, 4, 5]);
}

#[test]
fn the_batches_behind_damage_are_kept_until_they_are_discarded() {
    let temporary = tempfile::tempdir().unwrap();
    let path = temporary.path();
    drop(Stage::open(Arc::new(RealDisk), path, None).filled());
    let segment = path.join("a.b-0/00000000000000000000.log");
    let mut bytes = std::fs::read(&segment).unwrap();
    bytes[plain(0).size() + 9] ^= 1;
    std::fs::write(&segment, bytes).unwrap();
    let mut stage = Stage::open(Arc::new(RealDisk), path, Some(Offset(3)));
    assert_eq!(stage.log.hole_at(Offset(1)), Some(Offset(1)..Offset(2)));
    stage.truncate(Truncation::To(Offset(1)), ALL).unwrap();
    assert_eq!(stage.saved(), [2, 3, 4, 5]);
    let entry = list(&RealDisk, path).unwrap().remove(0);
    assert_eq!((entry.kind, &*entry.topic), (Kind::Truncated, "a.b"));
    entry.discard(&RealDisk, path).unwrap();
    assert_eq!(list(&RealDisk, path).unwrap(), []);
}

#[test]
fn a_stray_keeps_its_unsynced_records_after_a_power_cut() {
    let disk = SimDisk::new();
    let topic = TopicId(Uuid::from_u128(7));
    crate::directory::create(&disk, Path::new("/"), "a.b-0", topic).unwrap();
    let Stage { data, mut log } = Stage::simulated(&disk).filled();
    log.append(&[plain(6)], Timestamp(1)).unwrap();
    let partition = NamedPartition {
        id: TopicPartition { topic, ..PARTITION },
        name: "a.b-0".into(),
    };
    data.retire(&partition, Some(log), klamm_hosting::Disposal::Stray);
    disk.crash(&mut |_| 0);
    assert_eq!(
        list(&disk, Path::new("/")).unwrap()[0].size_bytes(),
        7 * plain(0).size() as u64
    );
}
