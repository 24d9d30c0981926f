//! Tests of the log as a whole, and what they share: batches, logs on simulated disks, readers. Tests of a single file
//! are in that file.

mod basics;
mod caching;
mod compaction;
mod deferring;
mod disk_suite;
mod faults;
mod headers;
mod machine;
mod recovery;
mod resuming;
mod retention;
mod tiered;
mod timestamps;
mod twin;
mod without_timestamps;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use klamm_record::{Batch, BatchBuilder, BatchOptions, Batches, EndTxnMarker, MarkerBatch, TxnResult};
use klamm_types::{EpochStart, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Timestamp};
use rand::RngExt;
use rand::rngs::StdRng;

pub use self::machine::Machine;
use crate::disk::sim::{Effect, Fault, Operation};
use crate::files::Part;
use crate::{DiskFile, Log, LogConfig, Read, Recovery, RecoveryHint, SimDisk};

pub const NOW: Timestamp = Timestamp(1_000_000);

pub fn dir() -> PathBuf {
    PathBuf::from("/topic-0")
}

pub fn segment_path(base: i64, suffix: &str) -> PathBuf {
    crate::names::path(&dir(), Offset(base), suffix)
}

/// Small segments and a dense index, so that little data is enough to test both.
pub fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 1000,
        index_interval_bytes: 100,
        tail_bytes_max: 0,
        ..LogConfig::default()
    }
}

/// A batch of records with these timestamps and values of `size` bytes.
pub fn batch_at(base: i64, epoch: i32, timestamps: &[i64], size: usize) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    for (index, timestamp) in timestamps.iter().enumerate() {
        let value = vec![(base as u8).wrapping_add(index as u8); size];
        builder.append(Timestamp(*timestamp), None, Some(&value), &[]).unwrap();
    }
    builder.build().unwrap().assigned(Offset(base), LeaderEpoch(epoch))
}

/// A batch of `records` records, each with its offset as its timestamp.
pub fn batch(base: i64, epoch: i32, records: i64, size: usize) -> Batch {
    let timestamps: Vec<i64> = (base..base + records).collect();
    batch_at(base, epoch, &timestamps, size)
}

/// The end of a producer's transaction.
pub fn marker(base: i64, epoch: i32, producer: i64, result: TxnResult) -> Batch {
    let marker = MarkerBatch {
        marker: EndTxnMarker {
            result,
            coordinator_epoch: 0,
        },
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        timestamp: Timestamp(base),
        base_offset: Offset(base),
        leader_epoch: LeaderEpoch(epoch),
    };
    marker.build().unwrap()
}

/// Batches of one record each, from the log end on.
pub fn append_some(log: &mut Log, epoch: i32, count: i64, size: usize) -> Vec<Batch> {
    let end = log.log_end_offset().0;
    let batches: Vec<Batch> = (end..end + count).map(|base| batch(base, epoch, 1, size)).collect();
    for batch in &batches {
        log.append(std::slice::from_ref(batch), NOW).unwrap();
    }
    batches
}

pub fn open_with(disk: &SimDisk, config: LogConfig, hint: RecoveryHint) -> (Log, Recovery) {
    Log::open(Arc::new(disk.clone()), &dir(), config, hint).unwrap()
}

pub fn open(disk: &SimDisk) -> (Log, Recovery) {
    open_with(disk, config(), RecoveryHint::default())
}

pub fn unclean(recovery_point: i64) -> RecoveryHint {
    RecoveryHint {
        recovery_point: Some(Offset(recovery_point)),
        clean_stop: false,
        ..RecoveryHint::default()
    }
}

pub fn clean(recovery_point: i64) -> RecoveryHint {
    RecoveryHint {
        recovery_point: Some(Offset(recovery_point)),
        clean_stop: true,
        ..RecoveryHint::default()
    }
}

/// One read, which may wait for the disk.
pub fn read_once(log: &Log, offset: i64, max_bytes: usize) -> Bytes {
    match log.read(Offset(offset), max_bytes, Offset(i64::MAX)).unwrap() {
        Read::Ready(batches) => batches.into_bytes(),
        Read::Cold(job) => job.run().unwrap().into_bytes(),
    }
}

/// All batches from `offset` on, read in pieces of `max_bytes`.
pub fn read_all(log: &Log, offset: i64, max_bytes: usize) -> Vec<Batch> {
    let mut batches: Vec<Batch> = Vec::new();
    let mut next = offset;
    while next < log.log_end_offset().0 {
        let bytes = read_once(log, next, max_bytes);
        assert!(!bytes.is_empty(), "nothing at {next}");
        batches.extend(Batches::new(bytes).map(Result::unwrap));
        next = batches.last().unwrap().next_offset().0;
    }
    batches
}

/// The files of the log, except for its segment list.
pub fn names(disk: &SimDisk) -> Vec<String> {
    let entries = crate::Disk::list(disk, Path::new("/topic-0")).unwrap();
    let names = entries.into_iter().map(|entry| entry.name);
    names.filter(|name| name != crate::SEGMENT_LIST_FILE).collect()
}

/// The batch file of the first segment, opened as a reader opens it.
pub fn first_file(log: &Log) -> Arc<dyn DiskFile> {
    log.segments[0].files.open(Part::Log).unwrap()
}

pub fn content(file: &dyn DiskFile) -> Vec<u8> {
    let mut bytes = vec![0; file.size().unwrap() as usize];
    let count = file.read_at(&mut bytes, 0).unwrap();
    bytes.truncate(count);
    bytes
}

/// The start of each leader epoch in these batches.
pub fn epochs_of(batches: &[Batch]) -> Vec<EpochStart> {
    let mut epochs: Vec<EpochStart> = Vec::new();
    for batch in batches {
        let (epoch, start) = (batch.leader_epoch(), batch.base_offset());
        if epochs.last().is_none_or(|last| last.epoch != epoch) {
            epochs.push(EpochStart { epoch, start });
        }
    }
    epochs
}

/// The outcome of one step of a simulated process.
pub enum Step {
    Done,
    /// The disk failed: the process ends.
    Dead,
}

/// A fault of any operation, after at most `skip_max` others.
pub fn random_fault(rng: &mut StdRng, skip_max: u64, effects: &[Effect]) -> Fault {
    let operations = [
        Operation::Write,
        Operation::SyncData,
        Operation::Open,
        Operation::SyncDir,
        Operation::Rename,
    ];
    Fault {
        skip: rng.random_range(0..skip_max),
        ..Fault::next(
            operations[rng.random_range(0..operations.len())],
            "",
            effects[rng.random_range(0..effects.len())],
        )
    }
}

/// Tells the seed of a test that fails, and the operations at which the power failed.
pub struct Told(pub u64, pub Vec<u64>);

impl Drop for Told {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!(
                "this was seed {} with power cuts after {:?}: one({0}, &{1:?})",
                self.0, self.1
            );
        }
    }
}
