//! Transactions in a partition: what readers of committed records get, which markers count, and how first batches wait
//! for the coordinator.

use std::time::Duration;

use klamm_record::{AbortedTransaction, Batch, TxnResult};
use klamm_types::{
    ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, ProducerEpoch, ProducerId, Timestamp,
};

use super::{Stage, answered, completions, failed, plain, sequenced, subscribed};
use crate::effect::{RestartLog, VerifyTransaction};
use crate::event::{ParkFetch, TransactionVerified};
use crate::{
    Acks, Effect, Event, Isolation, Lane, OpenedLog, Origin, Produce, ProducerTable, ReplicaBatches, RequestId,
    SubscribeAnswer, SubscriptionNumber, TransactionVersion, VerificationAttempt, producers,
};

/// A batch with one record of producer 9 in a transaction.
pub fn in_transaction(epoch: i16, sequence: i32) -> Batch {
    producers::tests::in_transaction(9, epoch, sequence, 0)
}

/// A marker for producer 9.
pub fn marker(epoch: i16, result: TxnResult, coordinator_epoch: i32) -> Batch {
    producers::tests::marker(9, epoch, result, coordinator_epoch, 0)
}

impl Stage {
    pub fn produce_from(&mut self, origin: Origin, request: u64, batch: Batch) -> Vec<Effect> {
        self.step(Event::Produce(Box::new(Produce {
            request: RequestId(request),
            batch,
            acks: Acks::All,
            timeout: Duration::from_secs(60),
            origin,
            disk_full: false,
            refusal: None,
        })))
    }

    fn end_transaction(&mut self, request: u64, batch: Batch) -> Vec<Effect> {
        let origin = Origin::Marker {
            transaction_version: TransactionVersion::V1,
            leader_epoch: None,
        };
        self.produce_from(origin, request, batch)
    }

    fn verified(&mut self, attempt: u64, result: Result<(), ErrorCode>) -> Vec<Effect> {
        self.step(Event::TransactionVerified(TransactionVerified {
            attempt: VerificationAttempt(attempt),
            result,
        }))
    }

    fn hold_everywhere(&mut self, append: u64, flush: u64, end: i64) -> Vec<Effect> {
        self.written_and_pushed(append, end);
        self.flushed(flush, end);
        self.acknowledge(2, 1, end, end);
        self.acknowledge(3, 1, end, end)
    }

    fn park(&mut self, request: u64, beyond: i64, isolation: Isolation) -> Vec<Effect> {
        self.step(Event::ParkFetch(ParkFetch {
            request: RequestId(request),
            beyond: Offset(beyond),
            isolation,
        }))
    }
}

const FIRST: Origin = Origin::Transaction(TransactionVersion::V1);

fn question(attempt: u64, request: u64) -> Effect {
    Effect::VerifyTransaction(VerifyTransaction {
        attempt: VerificationAttempt(attempt),
        request: RequestId(request),
        producer_id: ProducerId(9),
        producer_epoch: ProducerEpoch(0),
        transaction_version: TransactionVersion::V1,
    })
}

/// The number of batches in each append.
fn appends(effects: &[Effect]) -> Vec<usize> {
    let appended = effects.iter().filter_map(|effect| match effect {
        Effect::Append { batches, .. } => Some(batches.len()),
        _ => None,
    });
    appended.collect()
}

fn wakes(effects: &[Effect]) -> Vec<u64> {
    let woken = effects.iter().filter_map(|effect| match effect {
        Effect::WakeFetch { request } => Some(request.0),
        _ => None,
    });
    woken.collect()
}

#[test]
fn committed_readers_wait_until_the_marker_is_committed() {
    let mut stage = Stage::with_followers();
    assert_eq!(stage.produce_from(FIRST, 1, in_transaction(0, 0)), [question(1, 1)]);
    assert_eq!(appends(&stage.verified(1, Ok(()))), [1]);
    assert_eq!(stage.park(50, 0, Isolation::ReadCommitted), []);
    assert_eq!(stage.park(51, 0, Isolation::ReadUncommitted), []);
    assert_eq!(wakes(&stage.hold_everywhere(1, 1, 1)), [51]);
    let bounds = |stage: &Stage| {
        let replica = &stage.replica;
        (replica.high_watermark().0, replica.last_stable_offset().0)
    };
    assert_eq!(bounds(&stage), (1, 0));
    stage.produce(2, plain(1), Acks::All);
    assert_eq!(wakes(&stage.hold_everywhere(2, 2, 2)), [], "nothing to read for it yet");

    let effects = stage.end_transaction(3, marker(0, TxnResult::Abort, 4));
    let aborted = AbortedTransaction {
        producer_id: ProducerId(9),
        first_offset: Offset(0),
        last_offset: Offset(2),
        last_stable_offset: Offset(3),
    };
    assert!(
        matches!(&effects[..], [Effect::Append { aborted: found, .. }] if *found == [aborted]),
        "{effects:?}"
    );
    stage.written_and_pushed(3, 3);
    assert_eq!(wakes(&stage.flushed(3, 3)), []);
    assert_eq!(bounds(&stage), (2, 0), "the marker can still be truncated");
    stage.acknowledge(2, 1, 3, 3);
    assert_eq!(wakes(&stage.acknowledge(3, 1, 3, 3)), [50]);
    assert_eq!(bounds(&stage), (3, 3));
}

#[test]
fn a_follower_knows_the_last_stable_offset_too() {
    let mut stage = Stage::with_log(0, 0);
    stage.follow(2, 5);
    let number = SubscriptionNumber(stage.replica.subscriptions);
    stage.step(Event::SubscribeAnswered(crate::event::SubscribeAnswered {
        leader: NodeId(2),
        subscription: number,
        leader_epoch: LeaderEpoch(5),
        answer: super::accepted(0),
    }));
    let push = |stage: &mut Stage, from: i64, batches: Vec<Batch>, high_watermark: i64| {
        stage.step(Event::ReplicaBatches(ReplicaBatches {
            leader: NodeId(2),
            lane: Lane::InSync,
            subscription: number,
            leader_epoch: LeaderEpoch(5),
            from: Offset(from),
            batches,
            high_watermark: HighWatermark(high_watermark),
            log_start: LogStartOffset(0),
        }))
    };
    let at = |batch: Batch, offset| batch.assigned(Offset(offset), LeaderEpoch(5));
    let batches = vec![at(plain(2), 0), at(in_transaction(0, 0), 2), at(plain(1), 3)];
    push(&mut stage, 0, batches, 4);
    stage.written(1);
    assert_eq!(stage.replica.fetch_bound(Isolation::ReadCommitted), Offset(2));
    assert_eq!(stage.replica.fetch_bound(Isolation::ReadUncommitted), Offset(4));
    push(&mut stage, 4, vec![at(marker(0, TxnResult::Commit, 0), 4)], 4);
    stage.written(2);
    assert_eq!(stage.replica.last_stable_offset(), Offset(2));
    push(&mut stage, 5, vec![], 5);
    assert_eq!(stage.replica.last_stable_offset(), Offset(5));
}

#[test]
fn the_batches_of_a_transaction_wait_in_their_order_and_others_go_on() {
    let mut stage = Stage::leading();
    assert_eq!(stage.produce_from(FIRST, 1, in_transaction(0, 0)), [question(1, 1)]);
    assert_eq!(stage.produce_from(FIRST, 2, in_transaction(0, 1)), []);
    assert_eq!(appends(&stage.produce(3, plain(1), Acks::All)), [1]);
    let effects = stage.verified(1, Ok(()));
    assert_eq!(appends(&effects), [1, 1]);
    let sequences = stage.replica.producers().get(ProducerId(9)).unwrap().batches.iter();
    let places: Vec<_> = sequences
        .map(|seen| (seen.base_sequence.0, seen.base_offset.0))
        .collect();
    assert_eq!(places, [(0, 1), (1, 2)]);
    let effects = stage.produce_from(FIRST, 4, in_transaction(0, 2));
    assert_eq!(appends(&effects), [1], "the transaction is open");
}

#[test]
fn a_marker_voids_the_permission() {
    let mut stage = Stage::leading();
    stage.produce_from(FIRST, 1, in_transaction(0, 0));
    let effects = stage.end_transaction(2, marker(0, TxnResult::Abort, 0));
    assert_eq!(appends(&effects), [1]);
    assert_eq!(effects.last(), Some(&question(2, 1)), "the coordinator is asked again");
    assert_eq!(stage.verified(1, Ok(())), [], "this answer is from before the marker");
    let refused = failed(1, ErrorCode::InvalidTxnState, -1, 0);
    assert_eq!(stage.verified(2, Err(ErrorCode::InvalidTxnState)), [refused]);
    assert_eq!(stage.replica.producers().first_unstable(), None);
}

#[test]
fn waiting_for_the_coordinator_ends() {
    let mut stage = Stage::leading();
    stage.produce_from(FIRST, 1, in_transaction(0, 0));
    let effects = stage.verified(1, Err(ErrorCode::NotCoordinator));
    assert_eq!(effects, [failed(1, ErrorCode::NotEnoughReplicas, -1, 0)]);

    stage.produce_from(FIRST, 2, in_transaction(0, 0));
    let late = completions(&stage.pass_ticking(10_000));
    assert_eq!(late, [failed(2, ErrorCode::NotEnoughReplicas, -1, 0)]);
    assert_eq!(stage.verified(2, Ok(())), []);

    for request in 3..8 {
        stage.produce_from(FIRST, request, in_transaction(0, request as i32 - 3));
    }
    let effects = stage.produce_from(FIRST, 8, in_transaction(0, 5));
    assert_eq!(
        effects,
        [failed(8, ErrorCode::NotEnoughReplicas, -1, 0)],
        "as many wait as a client may have in flight"
    );
    let effects = completions(&stage.follow(2, 6));
    let code = ErrorCode::NotLeaderOrFollower;
    assert_eq!(effects, [3, 4, 5, 6, 7].map(|request| failed(request, code, -1, 0)));
}

#[test]
fn late_markers_and_old_producers_are_refused() {
    let mut stage = Stage::leading();
    stage.produce_from(FIRST, 1, in_transaction(1, 0));
    stage.verified(1, Ok(()));
    stage.end_transaction(2, marker(1, TxnResult::Commit, 5));
    stage.produce_from(FIRST, 3, in_transaction(1, 1));
    stage.verified(2, Ok(()));
    let refused = |request, code| vec![failed(request, code, -1, 0)];
    let effects = stage.end_transaction(4, marker(1, TxnResult::Abort, 4));
    assert_eq!(effects, refused(4, ErrorCode::TransactionCoordinatorFenced));
    let effects = stage.end_transaction(5, marker(0, TxnResult::Abort, 5));
    assert_eq!(effects, refused(5, ErrorCode::InvalidProducerEpoch));
    let effects = stage.end_transaction(6, plain(1));
    assert_eq!(effects, refused(6, ErrorCode::InvalidRecord));
    let effects = stage.produce_from(FIRST, 7, in_transaction(0, 0));
    assert_eq!(effects, refused(7, ErrorCode::InvalidProducerEpoch));
    assert_eq!(stage.replica.producers().first_unstable(), Some(Offset(0)));
    let second = Origin::Transaction(TransactionVersion::V2);
    let stranger = in_transaction(0, 3);
    let mut fresh = Stage::leading();
    let effects = fresh.produce_from(second, 1, stranger);
    assert_eq!(effects, refused(1, ErrorCode::OutOfOrderSequenceNumber));
}

/// Found by simulation: an unclean election removed a marker, and the follower had already deleted the transaction's
/// records. Its last stable offset passed the transaction, which was open again.
#[test]
fn a_transaction_stays_undecided_after_its_records_are_deleted() {
    let mut producers = ProducerTable::default();
    producers.replay(&producers::tests::in_transaction(7, 0, 0, 3), Timestamp(0));
    let stage = Stage::open(OpenedLog {
        log_start: LogStartOffset(4),
        log_end: Offset(4),
        flushed: Offset(4),
        producers,
        ..OpenedLog::default()
    });
    assert_eq!(stage.replica.last_stable_offset(), Offset(4));
    assert_eq!(stage.replica.decided_end(), Offset(3));
}

#[test]
fn a_later_transaction_does_not_hide_the_earlier_batches_of_its_producer() {
    let mut table = ProducerTable::default();
    table.replay(&producers::tests::batch(7, 0, 0, 1, 0), Timestamp(0));
    let before = table.below(Offset(3), 10);
    table.replay(&producers::tests::in_transaction(7, 0, 1, 3), Timestamp(0));
    assert!(before.get(ProducerId(7)).is_some());
    assert_eq!(table.below(Offset(3), 10), before);
}

#[test]
fn an_empty_log_adopts_the_open_transactions_of_the_leader() {
    let table = |batches: &[Batch]| {
        let mut table = ProducerTable::default();
        for batch in batches {
            table.replay(batch, Timestamp(0));
        }
        table.below(Offset(5), 10)
    };
    let open_by = |producer| producers::tests::in_transaction(producer, 0, 0, 3);
    let subscribe = |own: ProducerTable, leaders: ProducerTable| {
        let mut stage = Stage::open(OpenedLog {
            log_start: LogStartOffset(5),
            log_end: Offset(5),
            flushed: Offset(5),
            producers: own,
            ..OpenedLog::default()
        });
        let (number, ..) = subscribed(&stage.follow(2, 5));
        let accepted = SubscribeAnswer::Accepted {
            high_watermark: HighWatermark(5),
            log_start: LogStartOffset(0),
            recopy_offset: Offset(0),
            open_transactions: Some(Box::new(leaders)),
            endorsements: Default::default(),
        };
        let mut effects = stage.step(answered(number, accepted)).into_iter();
        effects.find_map(|effect| match effect {
            Effect::RestartLog(RestartLog {
                at: Offset(5),
                producers,
                ..
            }) => Some(producers),
            _ => None,
        })
    };
    let leaders = table(&[open_by(77)]);
    let adopted = subscribe(table(&[sequenced(0, 3), open_by(78)]), leaders.clone()).expect("the log restarts");
    let open = adopted.iter().filter(|(_, entry)| entry.transaction_start.is_some());
    assert_eq!(open.map(|(producer, _)| producer).collect::<Vec<_>>(), [ProducerId(77)]);
    assert_eq!(adopted.len(), 3, "the other producers keep their sequences");
    assert_eq!(subscribe(adopted, leaders), None, "one restart is enough");
}

#[test]
fn the_next_transaction_may_reuse_or_skip_the_sequences_of_invalid_batches() {
    use TxnResult::{Abort, Commit};
    for (result, next, is_accepted) in [
        (Abort, 1, true),
        (Abort, 2, false),
        (Abort, 3, true),
        (Abort, 4, false),
        (Commit, 1, true),
        (Commit, 3, false),
    ] {
        let mut stage = Stage::with_followers();
        stage.produce_from(FIRST, 1, in_transaction(0, 0));
        stage.verified(1, Ok(()));
        stage.step(Event::Produce(Box::new(Produce {
            request: RequestId(2),
            batch: in_transaction(0, 1),
            acks: Acks::All,
            timeout: Duration::from_secs(60),
            origin: FIRST,
            disk_full: false,
            refusal: Some(ErrorCode::InvalidRecord),
        })));
        assert_eq!(
            stage.produce_from(FIRST, 3, in_transaction(0, 2)),
            [failed(3, ErrorCode::InvalidRecord, -1, 0)]
        );
        stage.end_transaction(4, marker(0, result, 4));
        let gap = |request| [failed(request, ErrorCode::OutOfOrderSequenceNumber, -1, 0)];
        let effects = stage.produce_from(FIRST, 5, in_transaction(0, next));
        assert_eq!(effects, if is_accepted { [question(2, 5)] } else { gap(5) });
        if next == 1 {
            assert_eq!(appends(&stage.verified(2, Ok(()))), [1]);
        }
        if next < 3 {
            assert_eq!(stage.produce_from(FIRST, 6, in_transaction(0, 3)), gap(6));
        }
    }
}
