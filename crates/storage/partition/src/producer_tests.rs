//! What a log and its core must know of producers and transactions after a restart.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_hosting::NamedPartition;
use klamm_log::{CompactionRules, Disk, Exchanged, Log, LogConfig, OpenMode, SimDisk};
use klamm_record::{
    AbortedTransaction, Batch, BatchBuilder, BatchOptions, EndTxnMarker, MarkerBatch, ProducerStamp, TxnResult,
};
use klamm_replication::producers::Verdict;
use klamm_replication::{OpenedLog, ProducerTable, TierStart};
use klamm_types::{EpochStarts, HighWatermark, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};

use crate::open::{Opening, open};
use crate::tests::PARTITION;
use crate::truncation::truncate;
use crate::{CheckpointOffsets, Truncation, append};

pub const NAME: &str = "topic-0";
pub const NOW: Timestamp = Timestamp(1000);

fn restart(disk: &SimDisk, recovery_point: i64) -> (Log, OpenedLog) {
    let checkpoint = CheckpointOffsets {
        recovery_point: Offset(recovery_point),
        ..CheckpointOffsets::default()
    };
    restart_with(disk, checkpoint)
}

fn restart_with(disk: &SimDisk, checkpoint: CheckpointOffsets) -> (Log, OpenedLog) {
    let opening = Opening {
        disk: Arc::new(disk.clone()),
        config: LogConfig::default(),
        checkpoint: Some(checkpoint),
        clean_stop: false,
        now: NOW,
        journals: Vec::new(),
        make_room: &|| (),
    };
    let partition = NamedPartition {
        id: PARTITION,
        name: NAME.into(),
    };
    open(Path::new("/"), &partition, opening).unwrap()
}

pub fn in_transaction(producer: i64, base: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer: ProducerStamp {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(0),
        },
        transactional: true,
        ..BatchOptions::default()
    });
    builder.append(NOW, None, Some(b"value"), &[]).unwrap();
    builder.build().unwrap().assigned(Offset(base), LeaderEpoch(1))
}

pub fn abort(producer: i64, base: i64) -> Batch {
    let marker = EndTxnMarker {
        result: TxnResult::Abort,
        coordinator_epoch: 0,
    };
    let batch = MarkerBatch {
        marker,
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        timestamp: NOW,
        base_offset: Offset(base),
        leader_epoch: LeaderEpoch(1),
    };
    batch.build().unwrap()
}

fn snapshot_path(offset: i64) -> PathBuf {
    PathBuf::from(format!("/{NAME}/{offset:020}.snapshot"))
}

/// Producers 7 and 8 begin transactions, and that of producer 7 is aborted. Returns the log and the producer state.
fn fill(disk: &SimDisk) -> (Log, ProducerTable, Vec<AbortedTransaction>) {
    let (mut log, _) = restart(disk, 0);
    let batches = [in_transaction(7, 0), in_transaction(8, 1), abort(7, 2)];
    let mut table = ProducerTable::default();
    let aborted: Vec<_> = batches.iter().filter_map(|batch| table.replay(batch, NOW)).collect();
    append(&mut log, (&batches, &aborted), NOW, |_| ()).unwrap();
    log.flush().unwrap();
    (log, table, aborted)
}

#[test]
fn a_power_cut_may_keep_the_snapshot_and_lose_the_transaction_index() {
    let disk = SimDisk::new();
    let (mut log, table, aborted) = fill(&disk);
    assert_eq!(aborted.len(), 1);
    assert_eq!(log.aborted(Offset(0)).run(Offset(1)).unwrap(), aborted);
    log.write_producer_snapshot(Offset(3), &table.encode()).unwrap();
    let snapshot = disk.open(&snapshot_path(3), OpenMode::Read).unwrap();
    snapshot.sync_data().unwrap();
    disk.sync_dir(Path::new("/topic-0")).unwrap();
    drop((snapshot, log));
    disk.crash(&mut |_| 0);

    let (log, opened) = restart(&disk, 3);
    assert_eq!(opened.producers, table, "the snapshot was read");
    assert_eq!(log.aborted(Offset(0)).run(Offset(1)).unwrap(), aborted);
    assert_eq!(opened.producers.first_unstable(), Some(Offset(0)));
}

/// DeleteRecords leaves the rest of a batch, and its transaction is still open.
#[test]
fn a_log_start_inside_a_batch_hides_no_transaction() {
    let disk = SimDisk::new();
    let (mut log, _) = restart(&disk, 0);
    let mut builder = BatchBuilder::new(BatchOptions {
        producer: ProducerStamp {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(0),
        },
        transactional: true,
        ..BatchOptions::default()
    });
    for _ in 0..10 {
        builder.append(NOW, None, Some(b"value"), &[]).unwrap();
    }
    let batch = builder.build().unwrap().assigned(Offset(0), LeaderEpoch(1));
    append(&mut log, (std::slice::from_ref(&batch), &[]), NOW, |_| ()).unwrap();
    log.flush().unwrap();
    drop(log);
    let checkpoint = CheckpointOffsets {
        recovery_point: Offset(10),
        log_start: Offset(5),
        ..CheckpointOffsets::default()
    };
    let (log, opened) = restart_with(&disk, checkpoint);
    assert_eq!(log.log_start_offset(), Offset(5));
    assert_eq!(opened.producers.first_unstable(), Some(Offset(0)));
    assert!(matches!(opened.producers.check(batch.header()), Verdict::Duplicate(_)));
}

#[test]
fn transactions_below_damage_stay_aborted() {
    let disk = SimDisk::new();
    let (mut log, _, aborted) = fill(&disk);
    let place = log.size_bytes();
    append(&mut log, (&[in_transaction(9, 3)], &[]), NOW, |_| ()).unwrap();
    log.flush().unwrap();
    drop(log);
    let file = PathBuf::from(format!("/{NAME}/{:020}.log", 0));
    assert!(disk.flip_bit(&file, place + 65, 3), "a record of the last batch");

    let (mut log, opened) = restart(&disk, 4);
    assert_eq!(opened.damaged_from, Some(Offset(3)));
    truncate(&mut log, NAME, Truncation::To(Offset(3)), NOW, |_| Ok(())).unwrap();
    assert_eq!(log.aborted(Offset(0)).run(Offset(1)).unwrap(), aborted);
}

#[test]
fn a_snapshot_of_a_newer_program_forgets_no_producer() {
    let disk = SimDisk::new();
    let (mut log, table, _) = fill(&disk);
    log.write_producer_snapshot(Offset(3), b"of another version").unwrap();
    drop(log);
    let (_, opened) = restart(&disk, 3);
    assert_eq!(opened.producers, table);
}

/// Their records and perhaps their markers are gone, but a repeated batch must be recognised, and no transaction may seem
/// open that nobody would end.
#[test]
fn compacted_transactions_have_ended_after_a_restart() {
    let disk = SimDisk::new();
    let (mut log, mut table, _) = fill(&disk);
    log.set_config(LogConfig {
        segment_bytes: 1,
        compaction: Some(CompactionRules {
            dirty_ratio_min_permille: 0,
            ..CompactionRules::default()
        }),
        ..LogConfig::default()
    });
    for batch in [abort(8, 3), in_transaction(9, 4)] {
        let aborted: Vec<_> = table.replay(&batch, NOW).into_iter().collect();
        append(&mut log, (&[batch], &aborted), NOW, |_| ()).unwrap();
    }
    log.flush().unwrap();
    table.committed(HighWatermark(5));
    let stable = HighWatermark::from(table.first_unstable().unwrap());
    let before = log.size_bytes();
    let mut done = log.start_compaction(NOW, stable).unwrap().run(&|_| true).unwrap();
    while let Exchanged::Partly(rest) = log.exchange_compacted(done).unwrap() {
        done = rest;
    }
    assert!(log.size_bytes() < before);
    drop(log);

    let (_, mut opened) = restart(&disk, 0);
    opened.producers.committed(HighWatermark(5));
    assert_eq!(
        opened.producers.first_unstable(),
        Some(Offset(4)),
        "only that of producer 9"
    );
    for producer in [7, 8] {
        let repeated = opened.producers.check(in_transaction(producer, 0).header());
        assert!(matches!(repeated, Verdict::Duplicate(_)), "{repeated:?}");
    }
}

#[test]
fn a_producer_reset_holds_after_a_restart_until_it_is_truncated() {
    let disk = SimDisk::new();
    let (mut log, before, _) = fill(&disk);
    log.write_producer_snapshot(Offset(3), &before.encode()).unwrap();
    let seal = [abort(8, 3), Batch::producer_reset(Offset(4), LeaderEpoch(1), NOW)];
    let mut after = before.clone();
    let aborted: Vec<_> = seal.iter().filter_map(|batch| after.replay(batch, NOW)).collect();
    assert!(after.is_empty());
    append(&mut log, (&seal, &aborted), NOW, |_| ()).unwrap();
    log.flush().unwrap();
    drop(log);

    let (mut log, opened) = restart(&disk, 5);
    assert_eq!(opened.producers, after, "from an older snapshot");
    log.write_producer_snapshot(Offset(5), &after.encode()).unwrap();
    drop(log);
    let (mut log, opened) = restart(&disk, 5);
    assert_eq!(opened.producers, after, "from a newer snapshot");

    let events = truncate(&mut log, NAME, Truncation::To(Offset(3)), NOW, |_| Ok(())).unwrap();
    assert!(
        matches!(&events[..], [klamm_replication::Event::Truncated(truncation)] if *truncation.producers == before),
        "{events:?}"
    );
}

#[test]
fn a_log_that_begins_at_the_tiered_end_knows_the_earlier_epochs_and_producers_after_a_power_cut() {
    let (_, producers, _) = fill(&SimDisk::new());
    let epochs: EpochStarts = [(LeaderEpoch(0), Offset(0)), (LeaderEpoch(1), Offset(2))]
        .into_iter()
        .collect();
    let start = TierStart {
        epochs: epochs.clone(),
        producers: producers.below(Offset(3), usize::MAX),
    };
    let disk = SimDisk::new();
    let (mut log, _) = restart(&disk, 0);
    truncate(&mut log, NAME, Truncation::RestartAtTier(Box::new(start)), NOW, |_| {
        Ok(())
    })
    .unwrap();
    drop(log);
    disk.crash(&mut |_| 0);

    let (_, opened) = restart(&disk, 0);
    assert_eq!((opened.log_start.0, opened.local_start.0, opened.log_end.0), (0, 3, 3));
    assert_eq!(opened.epochs, epochs);
    let open: Vec<_> = opened
        .producers
        .iter()
        .map(|(id, entry)| (id, entry.transaction_start))
        .collect();
    assert!(open.contains(&(ProducerId(8), Some(Offset(1)))), "{open:?}");
}
