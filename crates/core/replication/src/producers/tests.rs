//! Tests the rules for sequences case by case, and that only undamaged snapshots can be decoded.

use std::time::Duration;

use klamm_record::{
    AbortedTransaction, Batch, BatchBuilder, BatchOptions, EndTxnMarker, MarkerBatch, ProducerStamp, TxnResult,
};
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use proptest::prelude::*;

use crate::TransactionVersion;

use super::{BATCHES_REMEMBERED, ProducerTable, SnapshotError, Verdict};

pub fn batch(producer: i64, epoch: i16, sequence: i32, count: usize, base: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer: ProducerStamp {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(sequence),
        },
        ..BatchOptions::default()
    });
    for _ in 0..count {
        builder.append(Timestamp(5), None, Some(b"v"), &[]).unwrap();
    }
    builder.build().unwrap().assigned(Offset(base), LeaderEpoch(1))
}

/// A batch of producer `producer` in a transaction.
pub fn in_transaction(producer: i64, epoch: i16, sequence: i32, base: i64) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer: ProducerStamp {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(sequence),
        },
        transactional: true,
        ..BatchOptions::default()
    });
    builder.append(Timestamp(5), None, Some(b"v"), &[]).unwrap();
    builder.build().unwrap().assigned(Offset(base), LeaderEpoch(1))
}

pub fn marker(producer: i64, epoch: i16, result: TxnResult, coordinator_epoch: i32, base: i64) -> Batch {
    let marker = EndTxnMarker {
        result,
        coordinator_epoch,
    };
    let batch = MarkerBatch {
        marker,
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(epoch),
        timestamp: Timestamp(5),
        base_offset: Offset(base),
        leader_epoch: LeaderEpoch(1),
    };
    batch.build().unwrap()
}

fn verdict(table: &ProducerTable, producer: i64, epoch: i16, sequence: i32, count: usize) -> Verdict {
    table.check(batch(producer, epoch, sequence, count, 0).header())
}

/// Producer 7 in epoch 3 has written sequences 0..=9 in five batches of two.
fn table() -> ProducerTable {
    let mut table = ProducerTable::default();
    for index in 0..5 {
        let (sequence, base) = (index * 2, i64::from(index) * 2);
        table.replay(&batch(7, 3, sequence, 2, base), Timestamp(100));
    }
    table
}

#[test]
fn each_case_of_the_table() {
    let table = table();
    let refused = Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(verdict(&table, 7, 3, 10, 1), Verdict::Append, "the next sequence");
    assert_eq!(verdict(&table, 7, 3, 11, 1), refused, "a gap");
    assert_eq!(verdict(&table, 7, 3, 8, 1), refused, "overlaps, but ends elsewhere");
    assert_eq!(
        verdict(&table, 7, 4, 0, 1),
        Verdict::Append,
        "a higher epoch begins at 0"
    );
    assert_eq!(verdict(&table, 7, 4, 10, 1), refused, "a higher epoch begins elsewhere");
    let fenced = Verdict::Refuse(ErrorCode::InvalidProducerEpoch);
    assert_eq!(verdict(&table, 7, 2, 10, 1), fenced, "a lower epoch");
    assert_eq!(verdict(&table, 8, 0, 33, 1), Verdict::Append, "an unknown producer");
    match verdict(&table, 7, 3, 2, 2) {
        Verdict::Duplicate(seen) => assert_eq!((seen.base_offset, seen.last_offset), (Offset(2), Offset(3))),
        other => panic!("{other:?}"),
    }
}

#[test]
fn only_the_last_batches_are_recognised() {
    let mut table = table();
    table.replay(&batch(7, 3, 10, 1, 10), Timestamp(100));
    let refused = Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(verdict(&table, 7, 3, 0, 2), refused);
    assert!(matches!(verdict(&table, 7, 3, 2, 2), Verdict::Duplicate(_)));
    assert_eq!(table.get(ProducerId(7)).unwrap().batches.len(), BATCHES_REMEMBERED);
}

#[test]
fn sequences_wrap() {
    let mut table = ProducerTable::default();
    table.replay(&batch(7, 0, i32::MAX - 1, 2, 0), Timestamp(0));
    assert_eq!(verdict(&table, 7, 0, 0, 1), Verdict::Append);
    table.replay(&batch(7, 0, 0, 1, 2), Timestamp(0));
    assert_eq!(verdict(&table, 7, 0, 1, 1), Verdict::Append);
}

#[test]
fn the_silent_and_the_surplus_are_forgotten() {
    let mut table = ProducerTable::default();
    for producer in 0..4 {
        table.replay(&batch(producer, 0, 0, 1, producer), Timestamp(producer * 10));
    }
    table.replay(&batch(0, 0, 1, 1, 4), Timestamp(40));
    table.expire(Timestamp(120), Duration::from_millis(100));
    let known = |table: &ProducerTable| table.iter().map(|(id, _)| id.0).collect::<Vec<_>>();
    assert_eq!(known(&table), [0, 3], "1 and 2 were silent for 100 ms");
    table.limit(1);
    assert_eq!(known(&table), [0], "3 has been silent for longer than 0");
}

#[test]
fn batches_below_the_end_are_passed_over() {
    let mut table = table();
    let before = table.clone();
    table.replay(&batch(7, 3, 0, 2, 0), Timestamp(900));
    assert_eq!(table, before);
    assert_eq!(table.end(), Offset(10));
}

#[test]
fn a_damaged_snapshot_is_refused() {
    let bytes = table().encode();
    assert_eq!(ProducerTable::decode(&bytes), Ok(table()));
    assert_eq!(ProducerTable::decode(&bytes[..10]), Err(SnapshotError::Truncated));
    for position in 0..bytes.len() {
        let mut damaged = bytes.to_vec();
        damaged[position] ^= 0x10;
        assert_eq!(
            ProducerTable::decode(&damaged),
            Err(SnapshotError::Checksum),
            "byte {position}"
        );
    }
}

fn replay(table: &mut ProducerTable, log: &[Batch]) {
    for batch in log {
        table.replay(batch, Timestamp(1));
    }
}

proptest! {
    /// A snapshot and the batches after it give the same table as the whole log.
    #[test]
    fn snapshot_and_replay_equal_the_whole_log(
        steps in prop::collection::vec((0i64..4, 0i16..2, 1usize..4, 0u8..6), 0..40),
        cut in 0usize..40,
    ) {
        let mut base = 0;
        let mut sequences = std::collections::BTreeMap::new();
        let mut log = Vec::new();
        for (producer, epoch, count, kind) in steps {
            let sequence = sequences.entry((producer, epoch)).or_insert(0);
            let batch = match kind {
                0 => marker(producer, epoch, TxnResult::Abort, count as i32, base),
                1 => marker(producer, epoch, TxnResult::Commit, count as i32, base),
                2 | 3 => in_transaction(producer, epoch, *sequence, base),
                _ => batch(producer, epoch, *sequence, count, base),
            };
            *sequence += batch.records_count();
            base = batch.next_offset().0;
            log.push(batch);
        }
        let cut = cut.min(log.len());
        let mut whole = ProducerTable::default();
        let mut first = ProducerTable::default();
        replay(&mut whole, &log);
        replay(&mut first, &log[..cut]);
        let mut rebuilt = ProducerTable::decode(&first.encode()).unwrap();
        replay(&mut rebuilt, &log);
        prop_assert_eq!(rebuilt, whole);
    }

    #[test]
    fn no_bytes_panic(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
        let _ = ProducerTable::decode(&bytes);
    }
}

#[test]
fn a_log_that_begins_anew_is_told_of_what_lies_below() {
    let mut table = ProducerTable::default();
    for (number, (producer, sequence)) in [(7, 0), (8, 0), (7, 1), (9, 0), (7, 2)].into_iter().enumerate() {
        let batch = batch(producer, 0, sequence, 1, number as i64);
        table.replay(&batch, Timestamp(number as i64));
    }
    let below = table.below(Offset(3), 10);
    assert_eq!(below.end(), Offset(3));
    let of = |producer| below.get(ProducerId(producer)).map(|entry| entry.last_sequence());
    assert_eq!([of(7), of(8), of(9)], [Some(Sequence(1)), Some(Sequence(0)), None]);
    let one = table.below(Offset(3), 1);
    assert_eq!(
        one.iter().map(|(id, _)| id).collect::<Vec<_>>(),
        [ProducerId(7)],
        "heard of last"
    );
    assert_eq!(ProducerTable::decode(&below.encode()), Ok(below));
}

#[test]
fn a_log_that_begins_anew_knows_a_transaction_until_its_marker_is_committed() {
    let mut table = ProducerTable::default();
    let commit = marker(7, 1, TxnResult::Commit, 0, 5);
    table.replay(&in_transaction(7, 0, 0, 0), Timestamp(0));
    table.replay(&commit, Timestamp(0));
    let mut decoded = ProducerTable::decode(&table.encode()).unwrap();
    decoded.recall_markers(|offset| (offset == Offset(5)).then_some(*commit.header()));
    for table in [&table, &decoded] {
        let below = table.below(Offset(3), 10);
        assert_eq!(below.first_unstable(), Some(Offset(0)));
        assert!(below.has_open_transaction(ProducerId(7), ProducerEpoch(0)));
    }
    table.committed(HighWatermark(6));
    assert_eq!(table.below(Offset(3), 10).first_unstable(), None);
}

#[test]
fn an_open_transaction_is_never_forgotten() {
    let mut table = ProducerTable::default();
    table.limit(10);
    table.replay(&in_transaction(7, 0, 0, 0), Timestamp(0));
    for other in 0..100 {
        table.replay(&batch(1000 + other, 0, 0, 1, 1 + other), Timestamp(10));
    }
    assert_eq!(table.len(), 11, "ten others are remembered");
    table.expire(Timestamp(1_000_000), Duration::from_millis(1));
    assert_eq!(table.first_unstable(), Some(Offset(0)));
    let below = table.below(Offset(50), 0);
    assert_eq!(
        below.first_unstable(),
        Some(Offset(0)),
        "a log that begins anew knows it"
    );
    let told = ProducerTable::decode(&below.encode()).unwrap();
    assert_eq!(
        told.first_unstable(),
        Some(Offset(0)),
        "also when it comes from another broker"
    );
    let aborted = AbortedTransaction {
        producer_id: ProducerId(7),
        first_offset: Offset(0),
        last_offset: Offset(101),
        last_stable_offset: Offset(102),
    };
    let abort = marker(7, 0, TxnResult::Abort, 0, 101);
    assert_eq!(table.replay(&abort, Timestamp(2_000_000)), Some(aborted));
    table.committed(HighWatermark(102));
    assert_eq!(table.first_unstable(), None);
    table.expire(Timestamp(4_000_000), Duration::from_millis(1));
    assert!(table.is_empty(), "without a transaction it is forgotten like any other");
}

#[test]
fn a_snapshot_is_of_version_two_only_for_transactions() {
    let version = |table: &ProducerTable| table.encode()[1];
    let mut table = table();
    assert_eq!(version(&table), 1);
    table.replay(&in_transaction(8, 0, 0, 10), Timestamp(100));
    assert_eq!(version(&table), 2);
    assert_eq!(ProducerTable::decode(&table.encode()), Ok(table.clone()));
    table.replay(&marker(8, 0, TxnResult::Commit, 3, 11), Timestamp(100));
    assert_eq!(version(&table), 2, "the coordinator's epoch is kept");
    let decoded = ProducerTable::decode(&table.encode()).unwrap();
    assert_eq!(
        decoded.first_unstable(),
        Some(Offset(10)),
        "the marker is not committed"
    );
    assert_eq!(decoded, table);
    table.committed(HighWatermark(12));
    table.limit(1);
    table.replay(&batch(9, 0, 0, 1, 12), Timestamp(101));
    assert_eq!(version(&table), 1, "the last trace of transactions is forgotten");
}

#[test]
fn a_marker_ends_only_its_own_transaction() {
    let check = |table: &ProducerTable, epoch, coordinator, transaction_version| {
        let batch = marker(7, epoch, TxnResult::Abort, coordinator, 50);
        let marker = EndTxnMarker::from_batch(&batch).unwrap();
        table.check_marker(batch.header(), marker, transaction_version)
    };
    let mut table = ProducerTable::default();
    assert_eq!(check(&table, 0, 4, TransactionVersion::V1), Ok(()), "nothing is known");
    table.replay(&in_transaction(7, 3, 0, 0), Timestamp(0));
    table.replay(&marker(7, 4, TxnResult::Commit, 5, 1), Timestamp(0));
    assert_eq!(
        check(&table, 4, 5, TransactionVersion::V2),
        Ok(()),
        "repeated, and harmless"
    );
    table.replay(&in_transaction(7, 4, 0, 2), Timestamp(0));
    let fenced = Err(ErrorCode::InvalidProducerEpoch);
    assert_eq!(check(&table, 3, 5, TransactionVersion::V1), fenced);
    assert_eq!(
        check(&table, 4, 5, TransactionVersion::V2),
        fenced,
        "of the transaction before"
    );
    let old_coordinator = Err(ErrorCode::TransactionCoordinatorFenced);
    assert_eq!(check(&table, 4, 4, TransactionVersion::V1), old_coordinator);
    assert_eq!(check(&table, 4, 5, TransactionVersion::V1), Ok(()));
    assert_eq!(check(&table, 5, 5, TransactionVersion::V2), Ok(()));
    table.replay(&marker(7, 3, TxnResult::Abort, 1, 3), Timestamp(0));
    let entry = table.get(ProducerId(7)).unwrap();
    let epochs = (entry.epoch, entry.coordinator_epoch);
    assert_eq!(epochs, (ProducerEpoch(4), 5), "no marker lowers an epoch");
}

#[test]
fn a_transaction_takes_only_its_own_batches() {
    let mut table = ProducerTable::default();
    table.replay(&in_transaction(7, 0, 0, 0), Timestamp(0));
    assert_eq!(verdict(&table, 7, 0, 1, 1), Verdict::Refuse(ErrorCode::InvalidTxnState));
    assert_eq!(table.check(in_transaction(7, 0, 1, 0).header()), Verdict::Append);
    table.replay(&marker(7, 1, TxnResult::Commit, 0, 1), Timestamp(0));
    assert_eq!(table.check(in_transaction(7, 1, 0, 0).header()), Verdict::Append);
    let out_of_order = Verdict::Refuse(ErrorCode::OutOfOrderSequenceNumber);
    assert_eq!(
        table.check(in_transaction(7, 1, 1, 0).header()),
        out_of_order,
        "each epoch begins with sequence 0"
    );
}
