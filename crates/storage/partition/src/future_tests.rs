//! Moves a replica between two simulated disks, and checks its state after the move and after power cuts.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;

use klamm_hosting::{Disposal, NamedPartition};
use klamm_log::disk::sim::{Effect, Fault, Operation};
use klamm_log::{CompactionRules, Disk, Exchanged, GroupCommit, Journal, Log, LogConfig, SimDisk, UnflushedMark};
use klamm_record::{Batch, BatchBuilder, BatchOptions};
use klamm_replication::{Limits, OpenedLog, ProducerTable, Replica};
use klamm_types::{BrokerEpoch, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, TopicId, TopicPartition};

use crate::producer_tests::{NOW, abort, in_transaction};
use crate::tests::PARTITION;
use crate::{DataDir, FutureError, FutureReplica, HeldLog, JournalLayout, LastStop, Recovery, append};

fn named(name: &str) -> NamedPartition {
    let topic = TopicId::from_u128(1);
    NamedPartition {
        id: TopicPartition { topic, ..PARTITION },
        name: name.into(),
    }
}

/// Segments of a few batches each.
fn config() -> LogConfig {
    LogConfig {
        segment_bytes: 300,
        retention_ms: None,
        ..LogConfig::default()
    }
}

fn data_dir(disk: &SimDisk) -> Arc<DataDir> {
    Arc::new(DataDir::open(Arc::new(disk.clone()), Path::new("/")).unwrap())
}

fn keyed(offset: i64, epoch: i32) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions::default());
    builder.append(NOW, Some(b"key"), Some(b"value"), &[]).unwrap();
    builder.build().unwrap().assigned(Offset(offset), LeaderEpoch(epoch))
}

fn write(log: &mut Log, offsets: Range<i64>, epoch: i32) {
    let batches: Vec<_> = offsets.map(|offset| keyed(offset, epoch)).collect();
    append(log, (&batches, &[]), NOW, |_| ()).unwrap();
}

fn batches(log: &Log) -> Vec<Batch> {
    log.replay_all().map(Result::unwrap).collect()
}

fn future(disk: &Arc<DataDir>) -> FutureReplica {
    FutureReplica::new(Arc::clone(disk), named("new-0"), "t-0".into())
}

fn complete(future: &mut FutureReplica, log: &mut Log, state: OpenedLog) -> Result<Log, FutureError> {
    let state = OpenedLog {
        local_start: log.log_start_offset().into(),
        log_end: log.log_end_offset(),
        epochs: log.epochs_with_tier(),
        ..state
    };
    let replica = Replica::open(NodeId(1), BrokerEpoch::NONE, Limits::default(), state);
    future.complete(HeldLog::of(&replica, log).unwrap(), NOW)
}

/// Cuts the power, and starts again. Returns the partition's log, if the disk has one.
fn after_power_cut(disk: &SimDisk) -> Option<(Log, OpenedLog)> {
    disk.crash(&mut |_| 0);
    disk.take_faults();
    let layout = JournalLayout::default();
    let data = data_dir(disk);
    let recovery = Recovery::begin(Arc::clone(&data), LastStop::Unclean, layout).unwrap();
    let scan = recovery.scan().unwrap();
    for path in scan.leftovers {
        data.remove(&path, &mut || ());
    }
    let folders = disk.list(Path::new("/")).unwrap();
    assert!(folders.iter().all(|entry| !entry.name.ends_with("-future")));
    let open = |partition| recovery.open(partition, config(), NOW, &|| ()).unwrap();
    scan.partitions.first().map(open)
}

#[test]
fn a_power_cut_leaves_a_complete_copy_or_none() {
    for operations in 0.. {
        let (source, target) = (SimDisk::new(), SimDisk::new());
        let (mut log, _) = data_dir(&source).create(&named("t-0"), config(), NOW).unwrap();
        write(&mut log, 0..10, 1);
        log.flush().unwrap();
        let mut future = future(&data_dir(&target));
        target.inject(Fault::power_cut_after(operations));
        let copied = future.copy(&log.snapshot(), 400);
        write(&mut log, 10..12, 2);
        let completed = copied.and_then(|_| complete(&mut future, &mut log, OpenedLog::default()));
        let expected = batches(&log);

        // Until the commit, the original must do without the other disk.
        let (original, _) = after_power_cut(&source).unwrap();
        assert_eq!(batches(&original)[..10], expected[..10]);
        // A copy that recovery finds may have been committed, and must do without the original.
        let copy = after_power_cut(&target).map(|(log, state)| (batches(&log), state.damaged_from));
        assert!(copy.is_some() || completed.is_err(), "after {operations} operations");
        assert!(
            copy.is_none_or(|copy| copy == (expected, None)),
            "after {operations} operations"
        );
        if completed.is_ok() {
            return assert!(operations > 20, "the power cuts have hit only {operations} operations");
        }
    }
}

#[test]
fn a_copy_follows_truncation_compaction_and_deletion_and_keeps_all_state() {
    let (source, target) = (SimDisk::new(), SimDisk::new());
    let compaction = Some(CompactionRules {
        dirty_ratio_min_permille: 0,
        ..CompactionRules::default()
    });
    let (mut log, _) = data_dir(&source)
        .create(&named("t-0"), LogConfig { compaction, ..config() }, NOW)
        .unwrap();
    let mut future = future(&data_dir(&target));
    let mut catch_up = |log: &Log| {
        while future.copy(&log.snapshot(), 100).unwrap() > 0 {}
        assert_eq!(future.progress(&log.snapshot()).missing_bytes, 0);
    };
    write(&mut log, 0..20, 0);
    catch_up(&log);
    // The new batches have the sizes of the old ones, so only the bytes differ.
    log.truncate_to(Offset(17)).unwrap();
    write(&mut log, 17..20, 1);
    let transactions = [in_transaction(7, 20), in_transaction(8, 21), abort(7, 22)];
    let mut producers = ProducerTable::new(Offset(20));
    let aborted: Vec<_> = transactions
        .iter()
        .filter_map(|batch| producers.replay(batch, NOW))
        .collect();
    append(&mut log, (&transactions, &aborted), NOW, |_| ()).unwrap();
    log.flush().unwrap();
    catch_up(&log);
    let mut done = log
        .start_compaction(NOW, HighWatermark(20))
        .unwrap()
        .run(&|_| true)
        .unwrap();
    while let Exchanged::Partly(rest) = log.exchange_compacted(done).unwrap() {
        done = rest;
    }
    catch_up(&log);
    log.advance_log_start(Offset(18)).unwrap();
    log.delete_old_segments(NOW, HighWatermark(23)).unwrap();
    UnflushedMark::set(log.disk().as_ref(), log.dir()).unwrap();
    let state = OpenedLog {
        log_start: LogStartOffset(18),
        high_watermark: HighWatermark(22),
        producers: producers.clone(),
        ..OpenedLog::default()
    };
    drop(complete(&mut future, &mut log, state).unwrap());

    let (copy, state) = after_power_cut(&target).unwrap();
    assert_eq!((batches(&copy), copy.epochs()), (batches(&log), log.epochs()));
    assert_eq!(copy.aborted(Offset(20)).run(Offset(23)).unwrap(), aborted);
    assert_eq!(state.producers.encode(), producers.encode());
    assert_eq!(
        (
            state.log_start,
            state.high_watermark,
            state.flushed,
            state.unflushed_mark
        ),
        (LogStartOffset(18), HighWatermark(22), Offset(23), true)
    );
}

#[test]
fn the_journal_of_an_earlier_stay_does_not_replay_into_a_returned_log() {
    for replaced in [3..4, 3..5] {
        let (home, away) = (SimDisk::new(), SimDisk::new());
        let (data, large) = (data_dir(&home), LogConfig::default());
        let (mut log, _) = data.create(&named("t-0"), large, NOW).unwrap();
        write(&mut log, 0..3, 1);
        log.flush().unwrap();
        write(&mut log, 3..8, 1);
        let mut journal = Journal::create(&home, Path::new("/journal.0"), (64 << 10, 5), &mut || ()).unwrap();
        let mut group_commit = GroupCommit::default();
        assert!(group_commit.add(named("t-0").id, &log).is_some());
        journal.place(group_commit).unwrap().run().unwrap();

        let mut moved = complete(&mut future(&data_dir(&away)), &mut log, OpenedLog::default()).unwrap();
        data.retire(&named("t-0"), Some(log), Disposal::Delete).unwrap();
        moved.truncate_to(Offset(3)).unwrap();
        write(&mut moved, replaced, 2);
        drop(complete(&mut future(&data), &mut moved, OpenedLog::default()).unwrap());

        let (returned, _) = after_power_cut(&home).unwrap();
        assert_eq!(batches(&returned), batches(&moved));
    }
}

#[test]
fn a_discarded_copy_leaves_nothing_behind() {
    for is_complete in [false, true] {
        let (source, target) = (SimDisk::new(), SimDisk::new());
        let (mut log, _) = data_dir(&source).create(&named("t-0"), config(), NOW).unwrap();
        write(&mut log, 0..10, 1);
        let data = data_dir(&target);
        let mut future = future(&data);
        future.copy(&log.snapshot(), 100).unwrap();
        if is_complete {
            complete(&mut future, &mut log, OpenedLog::default()).unwrap();
        }
        data.remove(&future.discard().unwrap(), &mut || ());
        let entries = target.list(Path::new("/")).unwrap();
        assert!(
            entries.iter().all(|entry| entry.name.ends_with("-checkpoint")),
            "{entries:?}"
        );
        assert_eq!(data.checkpoints.get(named("t-0").id), None);
        write(&mut log, 10..11, 1);
        log.flush().unwrap();
        let expected = batches(&log);
        assert_eq!(batches(&after_power_cut(&source).unwrap().0), expected);
    }
}

#[test]
fn a_late_copy_leaves_a_rebuilt_replica_alone() {
    let (source, target) = (SimDisk::new(), SimDisk::new());
    let (mut log, _) = data_dir(&source).create(&named("t-0"), config(), NOW).unwrap();
    write(&mut log, 0..10, 1);
    let data = data_dir(&target);
    let mut future = future(&data);
    let (mut rebuilt, _) = data.create(&named("t-0"), config(), NOW).unwrap();
    write(&mut rebuilt, 0..2, 2);
    rebuilt.flush().unwrap();
    assert!(complete(&mut future, &mut log, OpenedLog::default()).is_err());
    data.remove(&future.discard().unwrap(), &mut || ());
    let expected = batches(&rebuilt);
    assert_eq!(batches(&after_power_cut(&target).unwrap().0), expected);
}

#[test]
fn a_replica_returns_to_a_disk_that_failed_to_retire_it() {
    let (home, away) = (SimDisk::new(), SimDisk::new());
    let data = data_dir(&home);
    let (mut log, _) = data.create(&named("t-0"), config(), NOW).unwrap();
    write(&mut log, 0..3, 1);
    let mut moved = complete(&mut future(&data_dir(&away)), &mut log, OpenedLog::default()).unwrap();
    home.inject(Fault::next(Operation::Rename, "t-0", Effect::Io));
    assert_eq!(data.retire(&named("t-0"), Some(log), Disposal::Delete), None);
    write(&mut moved, 3..5, 2);
    drop(complete(&mut future(&data), &mut moved, OpenedLog::default()).unwrap());
    assert_eq!(batches(&after_power_cut(&home).unwrap().0), batches(&moved));
}
