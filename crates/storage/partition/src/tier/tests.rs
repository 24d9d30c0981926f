//! Objects built from real logs: their footers, their producer state, and their edges.

use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_log::{Bookmark, Log, LogConfig, ReadError, RecoveryHint, SimDisk};
use klamm_record::{Batch, BatchBuilder, BatchOptions, Batches, EndTxnMarker, MarkerBatch, ProducerStamp, TxnResult};
use klamm_replication::ProducerTable;
use klamm_replication::producers::Verdict;
use klamm_tiering::writer::{BuildOrder, ProducerSource};
use klamm_tiering::{Address, BuiltObject, Footer};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, ProducerEpoch, ProducerId, Sequence};

use super::BuildJob;
use crate::producer_tests::{NOW, abort, in_transaction};
use crate::{ReadFailure, append};

fn log_of(batches: &[Batch]) -> Log {
    let config = LogConfig {
        segment_bytes: 4 * in_transaction(0, 0).size() as u64,
        ..LogConfig::default()
    };
    let (mut log, _) = Log::open(
        Arc::new(SimDisk::new()),
        Path::new("/t-0"),
        config,
        RecoveryHint::default(),
    )
    .unwrap();
    let mut table = ProducerTable::default();
    let aborted: Vec<_> = batches.iter().filter_map(|batch| table.replay(batch, NOW)).collect();
    append(&mut log, (batches, &aborted), NOW, |_| ()).unwrap();
    log
}

fn job(log: &Log, offsets: Range<i64>, producers: ProducerSource) -> Result<BuildJob, ReadFailure> {
    let order = BuildOrder {
        offsets: Offset(offsets.start)..Offset(offsets.end),
        bytes_max: 1 << 20,
        block_bytes: 200,
        producers,
        producer_expiration: Duration::from_secs(3600),
    };
    BuildJob::new(log, order)
}

fn build(log: &Log, offsets: Range<i64>, previous: Option<&BuiltObject>) -> BuiltObject {
    let source = previous.map_or(ProducerSource::Log, |built| {
        ProducerSource::Previous(built.producers.clone())
    });
    job(log, offsets, source).unwrap().run(NOW).unwrap()
}

fn aborted(built: &BuiltObject) -> Vec<i64> {
    let entry = built.entry(Address::own("key"), NOW);
    let footer = Footer::decode(&built.bytes[entry.footer_position as usize..], &entry).unwrap();
    footer.aborted.iter().map(|aborted| aborted.producer_id.0).collect()
}

fn outcomes(built: &BuiltObject) -> Vec<(i64, TxnResult)> {
    built
        .producers
        .open
        .iter()
        .map(|open| (open.producer_id.0, open.result))
        .collect()
}

fn offsets(built: &BuiltObject) -> Vec<Range<i64>> {
    let bytes = built.entry(Address::own("key"), NOW).bytes;
    let batches = Batches::new(built.bytes.slice(..bytes as usize)).map(Result::unwrap);
    batches
        .map(|batch| batch.base_offset().0..batch.next_offset().0)
        .collect()
}

fn commit(producer: i64, base: i64) -> Batch {
    let batch = MarkerBatch {
        marker: EndTxnMarker {
            result: TxnResult::Commit,
            coordinator_epoch: 0,
        },
        producer_id: ProducerId(producer),
        producer_epoch: ProducerEpoch(0),
        timestamp: NOW,
        base_offset: Offset(base),
        leader_epoch: LeaderEpoch(1),
    };
    batch.build().unwrap()
}

fn idempotent(producer: i64, epoch: i16, offsets: Range<i64>) -> Batch {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer: ProducerStamp {
            producer_id: ProducerId(producer),
            producer_epoch: ProducerEpoch(epoch),
            base_sequence: Sequence(0),
        },
        ..BatchOptions::default()
    });
    for _ in offsets.clone() {
        builder.append(NOW, None, Some(b"value"), &[]).unwrap();
    }
    builder.build().unwrap().assigned(Offset(offsets.start), LeaderEpoch(1))
}

#[test]
fn each_footer_lists_a_transaction_that_is_aborted_far_ahead() {
    let mut batches: Vec<Batch> = (0..12).map(|offset| in_transaction(7 + offset % 2, offset)).collect();
    batches.extend([commit(8, 12), in_transaction(8, 13), abort(7, 14), abort(8, 15)]);
    let log = log_of(&batches);
    let mut previous = None;
    for range in [0..3, 3..6, 6..12] {
        let built = build(&log, range, previous.as_ref());
        assert_eq!(aborted(&built), [7]);
        assert_eq!(outcomes(&built), [(7, TxnResult::Abort), (8, TxnResult::Commit)]);
        previous = Some(built);
    }
    let built = build(&log, 12..14, previous.as_ref());
    assert_eq!(aborted(&built), [7, 8]);
    assert_eq!(outcomes(&built), [(7, TxnResult::Abort), (8, TxnResult::Abort)]);
    let last = build(&log, 14..16, Some(&built));
    let table = ProducerTable::decode(&last.producers.snapshot).unwrap();
    assert_eq!((outcomes(&last), table.first_unstable()), (vec![], None));
}

#[test]
fn an_object_remembers_every_idle_producer() {
    let batches: Vec<Batch> = (0..5001)
        .map(|number| idempotent(number, 1, number..number + 1))
        .collect();
    let mut log = log_of(&[]);
    log.set_config(LogConfig::default());
    log.append(&batches, NOW).unwrap();
    let built = build(&log, 5000..5001, Some(&build(&log, 0..5000, None)));
    assert_eq!(
        built.producers,
        build(&log, 5000..5001, None).producers,
        "the log's own state is the same"
    );

    let table = ProducerTable::decode(&built.producers.snapshot).unwrap();
    assert_eq!((table.len(), table.end()), (5001, Offset(5001)));
    assert!(matches!(table.check(batches[0].header()), Verdict::Duplicate(_)));
    let fenced = table.check(idempotent(0, 0, 0..1).header());
    assert_eq!(fenced, Verdict::Refuse(ErrorCode::InvalidProducerEpoch));
}

#[test]
fn a_placeholder_is_cut_at_both_ends_but_a_batch_stays_whole() {
    let filler = Batch::filler(Offset(3), Offset(19), LeaderEpoch(1)).unwrap();
    let log = log_of(&[idempotent(1, 0, 0..3), filler, idempotent(2, 0, 20..22)]);
    let first = build(&log, 1..8, None);
    assert_eq!(offsets(&first), [0..3, 3..8]);
    let without_records = build(&log, 8..12, Some(&first));
    let entry = without_records.entry(Address::own("key"), NOW);
    assert_eq!((entry.base, entry.end, entry.records), (Offset(8), Offset(12), 0));
    assert_eq!(entry.newest_time(), NOW);
    assert_eq!(offsets(&build(&log, 12..22, Some(&without_records))), [12..20, 20..22]);
    assert_eq!(build(&log, 12..21, Some(&without_records)).end, Offset(20));
}

#[test]
fn a_backups_object_has_only_batches_and_fails_if_the_log_changes() {
    let mut log = log_of(&[in_transaction(7, 0), abort(7, 1), in_transaction(7, 2)]);
    let built = job(&log, 0..3, ProducerSource::Omitted).unwrap().run(NOW).unwrap();
    assert_eq!(
        (offsets(&built).len(), aborted(&built), outcomes(&built)),
        (3, vec![], vec![])
    );

    let started = job(&log, 0..1, ProducerSource::Omitted).unwrap();
    log.truncate_to(Offset(2)).unwrap();
    assert!(matches!(started.run(NOW), Err(ReadFailure::Log(ReadError::Changed))));
    let beyond = job(&log, 2..3, ProducerSource::Omitted);
    assert!(matches!(beyond, Err(ReadFailure::Log(ReadError::OutOfRange { .. }))));
}

#[test]
fn only_the_bytes_above_the_tiered_end_count() {
    let batches: Vec<Batch> = (0..10).map(|offset| in_transaction(7, offset)).collect();
    let (log, size, mut bookmark) = (log_of(&batches), batches[0].size() as u64, Bookmark::default());
    let mut parts = |from| {
        let parts = log.segment_parts(Offset(from), &mut bookmark).into_iter();
        parts
            .map(|part| (part.offsets.start.0, part.bytes / size))
            .collect::<Vec<_>>()
    };
    assert_eq!(parts(0), [(0, 4), (4, 4), (8, 2)]);
    assert_eq!([parts(5), parts(5)], [[(5, 3), (8, 2)]; 2]);
    assert_eq!(parts(9), [(9, 1)]);
    assert_eq!(parts(10), []);
}
