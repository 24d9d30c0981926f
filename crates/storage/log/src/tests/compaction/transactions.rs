//! Compaction of records that were written in transactions, as a reader of committed records sees it.

use std::collections::{BTreeMap, BTreeSet};

use klamm_record::{AbortedTransaction, EndTxnMarker, Record, TxnResult};

use super::*;

/// The options of a batch in a transaction.
pub(super) fn in_transaction(producer: i64, sequence: i64) -> BatchOptions {
    BatchOptions {
        transactional: true,
        producer: ProducerStamp {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(sequence as i32),
        },
        ..BatchOptions::default()
    }
}

/// The aborted transactions in a log, and the end of what is decided.
pub(super) fn decided(batches: &[Batch]) -> (Vec<AbortedTransaction>, i64) {
    let (mut open, mut aborted) = (BTreeMap::new(), Vec::new());
    let mut end = Offset(0);
    for batch in batches {
        end = batch.next_offset();
        let header = batch.header();
        match EndTxnMarker::from_batch(batch) {
            None if header.attributes.is_transactional() => {
                open.entry(header.producer_id).or_insert(header.base_offset);
            }
            None => {}
            Some(marker) => {
                let Some(first_offset) = open.remove(&header.producer_id) else {
                    continue;
                };
                if marker.result == TxnResult::Abort {
                    aborted.push(AbortedTransaction {
                        producer_id: header.producer_id,
                        first_offset,
                        last_offset: header.base_offset,
                        last_stable_offset: open.values().copied().min().unwrap_or(end),
                    });
                }
            }
        }
    }
    (aborted, open.into_values().min().unwrap_or(end).0)
}

/// The records that a Kafka consumer passes on if it reads committed records.
pub(super) fn committed(batches: &[Batch], mut aborted: Vec<AbortedTransaction>) -> BTreeMap<i64, Record> {
    aborted.sort_by_key(|transaction| transaction.first_offset);
    let mut aborted = aborted.into_iter().peekable();
    let (mut skipped, mut seen) = (BTreeSet::new(), BTreeMap::new());
    for batch in batches {
        let header = batch.header();
        while let Some(begun) = aborted.next_if(|transaction| transaction.first_offset <= batch.last_offset()) {
            skipped.insert(begun.producer_id);
        }
        match EndTxnMarker::from_batch(batch) {
            Some(marker) if marker.result == TxnResult::Abort => {
                skipped.remove(&header.producer_id);
            }
            Some(_) => {}
            None if header.attributes.is_transactional() && skipped.contains(&header.producer_id) => {}
            None => {
                let records = batch.records(DECOMPRESSED_SIZE_MAX).unwrap().map(Result::unwrap);
                seen.extend(records.map(|record| (record.offset.0, record)));
            }
        }
    }
    seen
}

/// What a consumer that reads committed records from `from` on gets, up to the last stable offset.
pub(super) fn read_committed(log: &Log, from: i64, stable: i64) -> BTreeMap<i64, Record> {
    let mut batches = read_all(log, from, 300);
    batches.retain(|batch| batch.base_offset().0 < stable);
    let mut seen = committed(&batches, log.aborted(Offset(from)).run(Offset(stable)).unwrap());
    seen.retain(|offset, _| *offset >= from);
    seen
}

fn write(log: &mut Log, producer: i64, records: &[Pair<'_>]) {
    let sequence = log.log_end_offset().0;
    append_with(log, 1, records, in_transaction(producer, sequence));
}

fn end(log: &mut Log, producer: i64, result: TxnResult) {
    let marker = marker(log.log_end_offset().0, 1, producer, result);
    log.append(&[marker], NOW).unwrap();
    let (aborted, _) = decided(&read_all(log, 0, 700));
    log.add_aborted(&aborted).unwrap();
}

/// The committed records without what `fill` appends.
fn seen(log: &Log) -> Vec<(i64, String, Option<String>)> {
    let text = |bytes: bytes::Bytes| String::from_utf8(bytes.to_vec()).unwrap();
    let records = read_committed(log, 0, log.log_end_offset().0).into_values();
    let records = records.map(|record| (record.offset.0, text(record.key.unwrap()), record.value.map(text)));
    records.filter(|(_, key, _)| key != "filling").collect()
}

fn markers(log: &Log) -> Vec<i64> {
    let batches = read_all(log, 0, 700);
    let markers = batches.iter().filter(|batch| batch.header().attributes.is_control());
    markers.map(|batch| batch.base_offset().0).collect()
}

#[test]
fn aborted_records_stay_hidden_when_segments_are_joined() {
    let disk = SimDisk::new();
    let mut log = open_compacted(&disk);
    for round in 0..4 {
        let key = format!("b{round}");
        write(&mut log, 7, &[(&key, Some("aborted"))]);
        end(&mut log, 7, TxnResult::Abort);
        write(&mut log, 7, &[(&key, Some("committed"))]);
        end(&mut log, 7, TxnResult::Commit);
        fill(&mut log);
        let expected = seen(&log);
        assert_eq!(expected.len(), round + 1);
        compact_at(&mut log, 1000);
        assert_eq!(seen(&log), expected);
    }
    // Two segments were closed in each round.
    assert!(log.segments.len() < 8, "{} segments", log.segments.len());
    let expected = seen(&log);
    let end = log.log_end_offset();
    // The markers are still there, so the index must be, too.
    let aborted = log.aborted(Offset(0)).run(end).unwrap();
    assert_eq!(aborted.len(), 4);
    log.close_clean().unwrap();
    let (log, recovery) = open_with(&disk, compacted_config(rules()), clean(end.0));
    assert_eq!((recovery.damage, recovery.aborted_from), (None, None));
    assert_eq!(log.aborted(Offset(0)).run(end).unwrap(), aborted);
    assert_eq!(seen(&log), expected);
}

#[test]
fn committed_records_are_compacted_and_aborted_ones_removed() {
    let disk = SimDisk::new();
    let mut log = open_compacted(&disk);
    append(&mut log, &[("a", Some("0")), ("b", Some("0")), ("c", Some("0"))]);
    write(&mut log, 7, &[("a", Some("committed"))]);
    write(&mut log, 8, &[("b", Some("aborted"))]);
    end(&mut log, 7, TxnResult::Commit);
    end(&mut log, 8, TxnResult::Abort);
    write(&mut log, 8, &[("c", Some("committed"))]);
    end(&mut log, 8, TxnResult::Commit);
    fill(&mut log);
    compact_at(&mut log, 1000);
    let expected = [
        (1, "b", Some("0")),
        (3, "a", Some("committed")),
        (7, "c", Some("committed")),
    ];
    assert_eq!(seen(&log), owned(&expected));
    let batches = read_all(&log, 0, 700);
    let mut kept = committed(&batches, Vec::new());
    kept.retain(|offset, _| *offset < 8);
    assert_eq!(kept.into_keys().collect::<Vec<_>>(), [1, 3, 7]);
}

#[test]
fn a_marker_goes_after_the_records_of_its_transaction_and_its_time() {
    const DAY: i64 = 24 * 3600 * 1000;
    let disk = SimDisk::new();
    let mut log = open_compacted(&disk);
    write(&mut log, 7, &[("a", Some("1"))]);
    end(&mut log, 7, TxnResult::Commit);
    write(&mut log, 7, &[("b", Some("aborted"))]);
    end(&mut log, 7, TxnResult::Abort);
    write(&mut log, 7, &[("b", Some("1"))]);
    end(&mut log, 7, TxnResult::Commit);
    fill(&mut log);
    compact_at(&mut log, 1000);
    assert_eq!(markers(&log), [1, 3, 5]);
    assert_eq!(log.aborted(Offset(0)).run(Offset(5)).unwrap().len(), 1);
    // The aborted transaction has no records since the last run, the first one since this run.
    append(&mut log, &[("a", Some("2"))]);
    fill(&mut log);
    let under_way = log.aborted(Offset(0));
    compact_at(&mut log, 1000 + DAY);
    assert!(matches!(under_way.run(Offset(5)), Err(ReadError::Changed)));
    assert_eq!(markers(&log), [1, 5]);
    assert_eq!(log.aborted(Offset(0)).run(Offset(5)).unwrap(), []);
    fill(&mut log);
    compact_at(&mut log, 1000 + 2 * DAY);
    assert_eq!(markers(&log), [5]);
    // The marker of a transaction with records stays for ever.
    fill(&mut log);
    compact_at(&mut log, 1000 + 9 * DAY);
    assert_eq!(markers(&log), [5]);
    let expected = seen(&log);
    assert_eq!(expected[0], (4, "b".to_owned(), Some("1".to_owned())));
    let end = log.log_end_offset().0;
    log.close_clean().unwrap();
    let (log, recovery) = open_with(&disk, compacted_config(rules()), clean(end));
    assert_eq!((recovery.damage, recovery.aborted_from), (None, None));
    assert_eq!(seen(&log), expected);
}

/// A restart finds the sequence, and no transaction that nobody would end.
#[test]
fn the_last_batch_of_a_transaction_stays_without_records() {
    let disk = SimDisk::new();
    let mut log = open_compacted(&disk);
    write(&mut log, 7, &[("a", Some("aborted"))]);
    end(&mut log, 7, TxnResult::Abort);
    fill(&mut log);
    compact_at(&mut log, 1000);
    let batches = read_all(&log, 0, 700);
    let header = batches[0].header();
    assert_eq!((header.producer_id, header.records_count), (ProducerId(7), 0));
    assert!(!header.attributes.is_transactional());
    assert_eq!(markers(&log), [1]);
}

#[test]
fn a_producer_reset_is_never_removed() {
    let mut log = open_compacted(&SimDisk::new());
    let resets = [0, 1].map(|offset| Batch::producer_reset(Offset(offset), LeaderEpoch(1), NOW));
    log.append(&resets, NOW).unwrap();
    for week in 0..3 {
        fill(&mut log);
        compact_at(&mut log, 1000 + week * 7 * 24 * 3600 * 1000);
    }
    assert_eq!(read_all(&log, 0, 700)[..2], resets);
}
