//! Truncations that fail, and damage that shows only when the producer state is rebuilt.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use klamm_hosting::NamedPartition;
use klamm_log::disk::sim::{Effect, Fault, Operation};
use klamm_log::{GroupCommit, Journal, JournalContent, Log, LogConfig, SimDisk};
use klamm_record::{Batch, BatchBuilder, BatchOptions};
use klamm_replication::{Limits, OpenedLog, Replica};
use klamm_types::{
    BrokerEpoch, HighWatermark, LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, TopicId, TopicPartition,
};

use crate::open::{Opening, open};
use crate::truncation::truncate;
use crate::{CheckpointOffsets, Truncation, TruncationError, append};

const NOW: Timestamp = Timestamp(1);
pub const PARTITION: TopicPartition = TopicPartition {
    topic: TopicId::ZERO,
    partition: PartitionId(0),
};

fn opened(
    disk: &SimDisk,
    checkpoint: Option<CheckpointOffsets>,
    journals: Vec<Arc<JournalContent>>,
) -> (Log, OpenedLog) {
    let opening = Opening {
        disk: Arc::new(disk.clone()),
        config: LogConfig::default(),
        checkpoint,
        clean_stop: false,
        now: NOW,
        journals,
        make_room: &|| (),
    };
    let partition = NamedPartition {
        id: PARTITION,
        name: "t-0".into(),
    };
    open(Path::new("/"), &partition, opening).unwrap()
}

/// A batch of one record.
pub fn plain(offset: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW, None, Some(b"value"), &[]).unwrap();
    builder.build().unwrap().assigned(Offset(offset), LeaderEpoch(1))
}

fn append_at(log: &mut Log, offsets: Range<i64>) {
    append(log, (&offsets.map(plain).collect::<Vec<_>>(), &[]), NOW, |_| ()).unwrap();
}

/// A log with three batches of one record each.
fn three_batches(disk: &SimDisk) -> (Log, Replica) {
    let (mut log, opened) = opened(disk, None, Vec::new());
    append_at(&mut log, 0..3);
    let replica = Replica::open(NodeId(1), BrokerEpoch::NONE, Limits::default(), opened);
    (log, replica)
}

#[test]
fn after_a_truncation_that_failed_the_older_checkpoints_stay() {
    let disk = SimDisk::new();
    let (mut log, replica) = three_batches(&disk);
    assert!(CheckpointOffsets::of(&replica, &log).is_some());
    disk.inject(Fault::next(Operation::SyncData, ".log", Effect::Io));
    assert!(truncate(&mut log, "t-0", Truncation::To(Offset(2)), NOW, |_| Ok(())).is_err());
    assert_eq!(CheckpointOffsets::of(&replica, &log), None);
}

#[test]
fn damage_that_a_truncation_meets_blocks_the_log() {
    let disk = SimDisk::new();
    let (mut log, _) = three_batches(&disk);
    let file = Path::new("/t-0/00000000000000000000.log");
    assert!(disk.flip_bit(file, 65, 3), "a record of the first batch");
    let mut lowered = None;
    let events = truncate(&mut log, "t-0", Truncation::To(Offset(2)), NOW, |to| {
        lowered = Some(to);
        Ok(())
    });
    assert!(matches!(events, Err(TruncationError::Blocked)), "{events:?}");
    assert_eq!((log.log_end_offset(), log.is_blocked()), (Offset(2), true));
    assert_eq!(lowered, Some(Offset(2)));
}

/// The batch was cut off, and others took its place that were not flushed: the power cut leaves only it.
#[test]
fn what_comes_back_from_a_journal_is_not_committed() {
    let (disk, path) = (SimDisk::new(), Path::new("/journal"));
    let (mut log, _) = three_batches(&disk);
    log.flush().unwrap();
    append_at(&mut log, 3..4);
    let mut journal = Journal::create(&disk, path, (64 << 10, 5), &mut || ()).unwrap();
    let mut group_commit = GroupCommit::default();
    assert!(group_commit.add(PARTITION, &log).is_some());
    journal.place(group_commit).unwrap().run().unwrap();
    log.truncate_to(Offset(3)).unwrap();
    append_at(&mut log, 3..6);
    disk.crash(&mut |_| 0);

    let checkpoint = CheckpointOffsets {
        recovery_point: Offset(3),
        high_watermark: Offset(6),
        ..CheckpointOffsets::default()
    };
    let content = JournalContent::read(&disk, path).unwrap().unwrap();
    let (_, opened) = opened(&disk, Some(checkpoint), vec![Arc::new(content)]);
    assert_eq!((opened.log_end, opened.high_watermark), (Offset(4), HighWatermark(3)));
}

#[test]
fn a_start_after_a_clean_stop_replays_nothing_even_without_producers() {
    let disk = SimDisk::new();
    three_batches(&disk).0.flush().unwrap();
    let (log, state) = opened(&disk, None, Vec::new());
    crate::write::close(log, "t-0", &state.producers).unwrap();
    let (_, replay) = opened(&disk, None, Vec::new()).0.producer_state().unwrap();
    assert_eq!(replay.begins_at(), Offset(3));
}
