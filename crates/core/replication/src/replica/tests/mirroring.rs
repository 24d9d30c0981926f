//! A leader that copies another cluster's log, and seals it.

use klamm_record::{AbortedTransaction, Compression, CompressionLevel, HEADER_SIZE, TxnResult, recompress};

use super::*;
use crate::producers::tests::{in_transaction, marker};
use crate::{Access, MirrorAction, MirrorWrite, SourceBatches, TransactionVersion};

const FIVE_BILLION: i64 = 5_000_000_000;
const TIMEOUT: Duration = Duration::from_secs(1);

fn mirroring() -> Stage {
    let mut stage = Stage::with_followers();
    stage.image(|view| view.access = Access::Mirrored);
    stage
}

/// A batch of a source that is in leader epoch 40.
fn at(offset: i64, batch: Batch) -> Batch {
    batch.assigned(Offset(offset), LeaderEpoch(40))
}

/// A batch as Kafka's compaction empties it: all attributes stay.
fn emptied(batch: &Batch) -> Batch {
    let mut bytes = batch.bytes()[..HEADER_SIZE].to_vec();
    bytes[8..12].copy_from_slice(&49_i32.to_be_bytes());
    bytes[57..].fill(0);
    Batch::parse(bytes.into()).unwrap()
}

fn source(log_end: i64, batches: &[Batch]) -> SourceBatches {
    SourceBatches {
        log_end: Offset(log_end),
        batches: batches.to_vec(),
        log_start: LogStartOffset(0),
        skip_to: None,
    }
}

fn write(epoch: i32, action: MirrorAction) -> MirrorWrite {
    MirrorWrite {
        request: RequestId(1),
        leader_epoch: LeaderEpoch(epoch),
        disk_full: false,
        action,
    }
}

impl Stage {
    fn copy(&mut self, epoch: i32, source: SourceBatches) -> Vec<Effect> {
        self.step(Event::Mirror(Box::new(write(epoch, MirrorAction::Append(source)))))
    }

    fn seal(&mut self, epoch: i32) -> Vec<Effect> {
        self.step(Event::Mirror(Box::new(write(
            epoch,
            MirrorAction::Seal {
                timeout: TIMEOUT,
                committed: std::collections::BTreeSet::new(),
            },
        ))))
    }

    fn begin_sealing(&mut self) {
        self.view.access = Access::Sealing { since: LeaderEpoch(6) };
        self.lead(6);
        self.followers_join();
    }

    /// Commits the pending append, and returns the effects of the last acknowledgement.
    fn replicate(&mut self) -> Vec<Effect> {
        let pending = *self.replica.log.oldest_pending().unwrap();
        let end = pending.next_offset.0;
        self.written_and_pushed(pending.append.0, end);
        self.flushed(self.replica.log.flushes_given, end);
        self.acknowledge(2, 1, end, end);
        self.acknowledge(3, 1, end, end)
    }

    fn produce_as(&mut self, origin: Origin, batch: Batch) -> Vec<Effect> {
        self.step(Event::Produce(Box::new(Produce {
            request: RequestId(1),
            batch,
            acks: Acks::All,
            timeout: TIMEOUT,
            origin,
            disk_full: false,
            refusal: None,
        })))
    }
}

const MARKER: Origin = Origin::Marker {
    transaction_version: TransactionVersion::V1,
    leader_epoch: None,
};

fn appended(effects: &[Effect]) -> (&[Batch], &[AbortedTransaction]) {
    match effects {
        [Effect::Append { batches, aborted, .. }] => (batches, aborted),
        _ => panic!("{effects:?}"),
    }
}

/// The base offset, next offset and record count of each appended batch.
fn layout(effects: &[Effect]) -> Vec<(i64, i64, i32)> {
    let batches = appended(effects).0.iter();
    batches
        .map(|batch| (batch.base_offset().0, batch.next_offset().0, batch.records_count()))
        .collect()
}

fn refusal(code: ErrorCode) -> [Effect; 1] {
    [failed(1, code, -1, 0)]
}

#[test]
fn only_the_leader_epoch_of_a_batch_changes() {
    for codec in Compression::ALL {
        let packed = recompress(sequenced(17, 3), codec, CompressionLevel::Default, 1 << 20).unwrap();
        let batches = [
            at(0, packed.clone()),
            at(3, packed.with_log_append_time(Timestamp(9))),
            marker(7, 2, TxnResult::Commit, 30, 6),
        ];
        let mut stage = mirroring();
        let effects = stage.copy(5, source(0, &batches));
        let stored: Vec<_> = appended(&effects)
            .0
            .iter()
            .map(|batch| batch.bytes().to_vec())
            .collect();
        let expected = batches.map(|batch| [&batch.bytes()[..12], &[0, 0, 0, 5], &batch.bytes()[16..]].concat());
        assert_eq!(stored, expected, "{codec:?}");
        assert_eq!(completions(&stage.written(1)), [completed(1, 0, 7, 5)]);
        stage.lead(6);
        assert_eq!(stage.replica.mirror_position().unwrap().log_end, Offset(7));
    }
}

#[test]
fn a_log_may_start_at_five_billion_inside_a_batch() {
    let mut stage = mirroring();
    let log_start = LogStartOffset(FIVE_BILLION + 1);
    let effects = stage.copy(
        5,
        SourceBatches {
            log_start,
            ..source(0, &[at(FIVE_BILLION, plain(3))])
        },
    );
    let expected = [
        (0, 1 << 31, 0),
        (1 << 31, 1 << 32, 0),
        (1 << 32, FIVE_BILLION, 0),
        (FIVE_BILLION, FIVE_BILLION + 3, 3),
    ];
    assert_eq!(layout(&effects), expected);
    assert!(stage.replicate().contains(&Effect::AdvanceLogStart { to: log_start }));

    let log_start = LogStartOffset(FIVE_BILLION + 9);
    let effects = stage.copy(
        5,
        SourceBatches {
            log_start,
            ..source(FIVE_BILLION + 3, &[])
        },
    );
    let to = LogStartOffset(FIVE_BILLION + 3);
    assert_eq!(effects, [completed(1, to.0, to.0, 5), Effect::AdvanceLogStart { to }]);
}

#[test]
fn gaps_and_emptied_batches_become_placeholders() {
    let mut stage = mirroring();
    let batches = [at(0, plain(2)), emptied(&in_transaction(7, 0, 0, 4)), at(8, plain(1))];
    let effects = stage.copy(
        5,
        SourceBatches {
            skip_to: Some(Offset(12)),
            ..source(0, &batches)
        },
    );
    assert_eq!(layout(&effects), [(0, 2, 2), (2, 8, 0), (8, 9, 1), (9, 12, 0)]);
    stage.replicate();
    assert_eq!(stage.replica.last_stable_offset(), Offset(12));
    let overlapping = [at(8, plain(1)), emptied(&at(9, plain(6)))];
    assert_eq!(layout(&stage.copy(5, source(12, &overlapping))), [(12, 15, 0)]);
}

#[test]
fn batches_that_cannot_continue_the_log_are_refused() {
    let mut stage = mirroring();
    stage.copy(5, source(0, &[in_transaction(7, 0, 0, 0)]));
    let lost_marker = emptied(&marker(7, 0, TxnResult::Abort, 0, 2));
    for (batches, code) in [
        (vec![at(0, plain(2))], ErrorCode::InvalidRecord),
        (vec![at(5, plain(1)), at(2, plain(1))], ErrorCode::InvalidRecord),
        (vec![at(i64::MAX - 1, plain(1))], ErrorCode::OffsetOutOfRange),
        (vec![lost_marker.clone()], ErrorCode::InvalidTxnState),
    ] {
        assert_eq!(stage.copy(5, source(1, &batches)), refusal(code));
        assert!(crate::is_source_fault(code));
    }
    let ended_before = [marker(7, 0, TxnResult::Commit, 0, 1), lost_marker];
    assert_eq!(layout(&stage.copy(5, source(1, &ended_before))), [(1, 2, 1), (2, 3, 0)]);
}

#[test]
fn a_skip_drops_open_transactions_once_the_isr_has_deleted_their_records() {
    let mut stage = mirroring();
    stage.copy(5, source(0, &[in_transaction(7, 0, 0, 0), in_transaction(8, 0, 0, 1)]));
    stage.replicate();
    let skip = SourceBatches {
        log_start: LogStartOffset(3),
        ..source(2, &[at(3, plain(1))])
    };
    let log_start = LogStartOffset(2);
    let waits = [failed(1, ErrorCode::ReplicaNotAvailable, -1, 2)];
    assert!(
        stage
            .copy(5, skip.clone())
            .contains(&Effect::AdvanceLogStart { to: log_start })
    );
    stage.step(Event::LogStartAdvanced { log_start });
    stage.step(Event::LogStartStored { log_start });
    stage.acknowledge_from(2, 2, 2);
    assert_eq!(stage.copy(5, skip.clone()), waits);
    stage.acknowledge_from(3, 2, 2);
    let effects = stage.copy(5, skip);
    assert_eq!(layout(&effects), [(2, 3, 1), (3, 4, 1)]);
    assert!(appended(&effects).0[0].header().is_producer_reset());
    let wait = write(5, MirrorAction::AwaitCommit { timeout: TIMEOUT });
    let request = RequestId(2);
    assert_eq!(stage.step(Event::Mirror(Box::new(MirrorWrite { request, ..wait }))), []);
    assert_eq!(
        completions(&stage.replicate()).len(),
        1,
        "the last acknowledgement ends the wait"
    );
    assert_eq!(stage.replica.last_stable_offset(), Offset(4));
}

#[test]
fn the_pieces_of_a_write_continue_each_other() {
    let batches = [at(0, plain(1)), at(4, plain(1)), at(5, plain(1))];
    let (skip_to, size) = (Some(Offset(9)), batches[0].size());
    let ending = |source| SourceBatches { skip_to, ..source };
    let whole = ending(source(0, &batches));
    assert_eq!(
        whole.clone().split(2 * size),
        [source(0, &batches[..2]), ending(source(5, &batches[2..]))]
    );
    assert_eq!(whole.split(1).len(), 3);
}

#[test]
fn copying_waits_for_disk_space_and_in_sync_replicas() {
    let mut stage = mirroring();
    let first = source(0, &[at(0, plain(1))]);
    let no_room = MirrorWrite {
        disk_full: true,
        ..write(5, MirrorAction::Append(first.clone()))
    };
    assert_eq!(
        stage.step(Event::Mirror(Box::new(no_room))),
        refusal(ErrorCode::KafkaStorageError)
    );
    stage.image(|view| view.isr = [ME].into());
    assert_eq!(stage.copy(5, first), refusal(ErrorCode::NotEnoughReplicas));
}

#[test]
fn late_writes_of_the_mirror_are_refused() {
    let mut stage = mirroring();
    let fenced = refusal(ErrorCode::FencedLeaderEpoch);
    let late = source(0, &[at(9, plain(1))]);
    assert_eq!(stage.copy(4, late.clone()), fenced);
    assert_eq!(stage.copy(5, source(3, &[])), refusal(ErrorCode::OffsetNotAvailable));
    assert_eq!(stage.seal(5), fenced);
    stage.begin_sealing();
    assert_eq!(stage.copy(5, late.clone()), fenced);
    assert_eq!(stage.copy(6, late.clone()), fenced);
    stage.image(|view| view.access = Access::Writable);
    assert_eq!(stage.copy(6, late), fenced);
    assert_eq!(stage.seal(6), fenced);
}

#[test]
fn clients_cannot_write_before_the_promotion() {
    let mut stage = mirroring();
    for code in [ErrorCode::PolicyViolation, ErrorCode::LeaderNotAvailable] {
        for (origin, batch) in [
            (Origin::Client, plain(1)),
            (Origin::Transaction(TransactionVersion::V2), in_transaction(7, 0, 0, 0)),
            (MARKER, marker(7, 0, TxnResult::Abort, 0, 0)),
        ] {
            assert_eq!(stage.produce_as(origin, batch), refusal(code));
        }
        let request = RequestId(1);
        let delete = Event::DeleteRecords(event::DeleteRecords {
            request,
            before: None,
            timeout: TIMEOUT,
        });
        assert_eq!(
            stage.step(delete),
            [Effect::CompleteDeleteRecords {
                request,
                result: Err(code)
            }]
        );
        stage.begin_sealing();
    }
}

#[test]
fn sealing_aborts_open_transactions_and_frees_the_producer_ids() {
    let mut stage = mirroring();
    let batches = [
        at(0, sequenced(0, 1)),
        marker(7, 3, TxnResult::Commit, 30, 1),
        in_transaction(7, 3, 0, 2),
    ];
    stage.copy(5, source(0, &batches));
    stage.replicate();
    stage.begin_sealing();
    let effects = stage.seal(6);
    let aborted = AbortedTransaction {
        producer_id: ProducerId(7),
        first_offset: Offset(2),
        last_offset: Offset(3),
        last_stable_offset: Offset(4),
    };
    assert_eq!(appended(&effects).1, [aborted]);
    assert_eq!(
        stage.replica.last_stable_offset(),
        Offset(2),
        "the abort is not committed"
    );
    assert_eq!(completions(&stage.replicate()), [completed(1, 3, 5, 6)]);
    assert_eq!(stage.replica.last_stable_offset(), Offset(5));
    assert_eq!(stage.seal(6), [completed(1, 3, 5, 6)]);

    stage.lead(7);
    stage.followers_join();
    let reset = Batch::producer_reset(Offset(5), LeaderEpoch(7), Timestamp(0));
    assert_eq!(appended(&stage.seal(7)).0, [reset]);
    assert_eq!(completions(&stage.replicate()), [completed(1, 3, 6, 7)]);

    stage.image(|view| view.access = Access::Writable);
    assert_eq!(layout(&stage.produce(2, sequenced(0, 1), Acks::All)), [(6, 7, 1)]);
    let lower_epochs = marker(7, 0, TxnResult::Commit, 0, 0);
    assert_eq!(layout(&stage.produce_as(MARKER, lower_epochs)), [(7, 8, 1)]);
    stage.produce_as(MARKER, marker(i64::MAX, 0, TxnResult::Commit, 0, 0));
    assert_eq!(stage.replica.producers().len(), 3, "an ordinary marker resets nothing");
}

#[test]
fn the_reset_of_a_promoted_source_does_not_seal_its_mirror() {
    let mut stage = mirroring();
    let reset = Batch::producer_reset(Offset(1), LeaderEpoch(40), Timestamp(1));
    stage.copy(
        5,
        source(0, &[at(0, sequenced(0, 1)), reset, in_transaction(9, 0, 0, 2)]),
    );
    stage.replicate();
    stage.begin_sealing();
    assert_eq!(layout(&stage.seal(6)), [(3, 4, 1), (4, 5, 1)]);
    assert_eq!(completions(&stage.replicate()), [completed(1, 3, 5, 6)]);
    assert_eq!(*stage.replica.producers(), ProducerTable::new(Offset(5)));
}

#[test]
fn an_unclean_leader_restores_a_lost_seal() {
    let mut stage = mirroring();
    stage.copy(5, source(0, &[in_transaction(9, 0, 0, 0)]));
    stage.replicate();
    (stage.view.access, stage.view.sealing_epoch) = (Access::Writable, Some(LeaderEpoch(6)));
    let mut effects = stage.lead(7);
    effects.retain(|effect| matches!(effect, Effect::Append { .. }));
    assert_eq!(layout(&effects), [(1, 2, 1), (2, 3, 1)]);
    assert!(stage.replica.producers().is_empty());
    stage.written(2);
    stage.lead(8);
    assert_eq!(stage.replica.mirror_position().unwrap().log_end, Offset(3));
}
