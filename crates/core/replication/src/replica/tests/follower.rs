//! A follower: comparing and truncating logs, appending, acknowledging, and ignoring messages that are not for it.

use klamm_record::Batch;
use klamm_types::{EpochStart, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, Timestamp};

use super::{
    Stage, accepted, answered, answered_in, failed, flush, plain, refused, restart, sequenced, subscribed, truncated,
};
use crate::effect::RestartLog;
use crate::{
    Acks, Alarm, AppendId, Durability, Effect, Event, FlushId, Lane, OpenedLog, ProducerTable, ReplicaBatches, Role,
    SubscribeAnswer, SubscriptionNumber, effect, event,
};

/// A replica that has the records of one epoch, which began at this offset, from its log start to its end.
fn of_one_epoch((epoch, first): (i32, i64), log_start: i64, log_end: i64) -> Stage {
    Stage::open(OpenedLog {
        log_start: LogStartOffset(log_start),
        log_end: Offset(log_end),
        flushed: Offset(log_end),
        epochs: [(LeaderEpoch(epoch), Offset(first))].into_iter().collect(),
        high_watermark: HighWatermark(log_start),
        ..OpenedLog::default()
    })
}

fn diverged(epoch: i32, end: i64) -> SubscribeAnswer {
    SubscribeAnswer::Diverged {
        epoch: LeaderEpoch(epoch),
        end_offset: Offset(end),
    }
}

fn message(subscription: SubscriptionNumber, from: i64, batches: Vec<Batch>, high_watermark: i64) -> ReplicaBatches {
    ReplicaBatches {
        leader: NodeId(2),
        lane: Lane::InSync,
        subscription,
        leader_epoch: LeaderEpoch(5),
        from: Offset(from),
        batches,
        high_watermark: HighWatermark(high_watermark),
        log_start: LogStartOffset(0),
    }
}

fn batch(base: i64, count: usize, epoch: i32) -> Batch {
    plain(count).assigned(Offset(base), LeaderEpoch(epoch))
}

/// Follows broker 2 in epoch 5 with a log of ten records of epoch 1.
fn streaming() -> (Stage, SubscriptionNumber) {
    let mut stage = Stage::with_log(10, 4);
    let (number, ..) = subscribed(&stage.follow(2, 5));
    stage.step(answered(number, accepted(6)));
    (stage, number)
}

fn acknowledgement(number: SubscriptionNumber, written: i64, flushed: i64, credit_bytes: u64) -> Effect {
    Effect::AcknowledgeToLeader(effect::AcknowledgeToLeader {
        leader: NodeId(2),
        subscription: number,
        leader_epoch: LeaderEpoch(5),
        written: Offset(written),
        flushed: Offset(flushed),
        log_start: LogStartOffset(0),
        is_storing_endorsements: false,
        credit_bytes,
    })
}

#[test]
fn written_records_are_acknowledged_apart_only_if_they_count() {
    let mut stage = Stage::with_log(10, 4);
    stage.replica.limits.credit_bytes = 128 * 100;
    let effects = stage.follow(2, 5);
    let (number, next, last_epoch) = subscribed(&effects);
    assert_eq!((next, last_epoch), (Offset(10), LeaderEpoch(1)));
    assert_eq!(
        stage.step(answered(number, accepted(6))),
        [acknowledgement(number, 10, 10, 0)]
    );
    assert_eq!(stage.replica.high_watermark(), HighWatermark(6));

    let pushed = batch(10, 2, 5);
    let size = pushed.size() as u64;
    let effects = stage.step(Event::ReplicaBatches(message(number, 10, vec![pushed.clone()], 12)));
    let append = Effect::Append {
        append: AppendId(1),
        batches: vec![pushed],
        aborted: vec![],
    };
    assert_eq!(effects, [append]);
    assert_eq!(
        stage.replica.high_watermark(),
        HighWatermark(10),
        "no further than what is written"
    );
    // Only flushed records count, so one acknowledgement is enough.
    assert_eq!(stage.written(1), [flush(1, 12)]);
    assert_eq!(stage.replica.high_watermark(), HighWatermark(12));
    // A larger part of the credit does not wait for the flush. The leader may count written records before this replica knows
    // of the new durability, so without the unflushed mark only flushed ones are acknowledged.
    stage.step(Event::ReplicaBatches(message(number, 12, vec![batch(12, 1, 5)], 12)));
    let credit = size + batch(12, 1, 5).size() as u64;
    assert_eq!(stage.written(2), [acknowledgement(number, 10, 10, credit)]);
    assert_eq!(stage.flushed(1, 12), [acknowledgement(number, 12, 12, 0), flush(2, 13)]);
    assert_eq!(stage.flushed(2, 13), [acknowledgement(number, 13, 13, 0)]);

    stage.image(|view| view.settings.durability = Durability::Replicated);
    stage.step(Event::ReplicaBatches(message(number, 13, vec![batch(13, 1, 5)], 13)));
    assert_eq!(stage.step(Event::UnflushedMarkSet), []);
    let size = batch(13, 1, 5).size() as u64;
    assert_eq!(stage.written(3), [acknowledgement(number, 14, 13, size)]);
}

#[test]
fn diverging_logs_are_truncated_in_rounds_before_anything_is_appended() {
    let epochs = [(1, 0), (3, 10), (6, 20)].map(|(epoch, start)| (LeaderEpoch(epoch), Offset(start)));
    let mut stage = Stage::open(OpenedLog {
        log_end: Offset(30),
        flushed: Offset(30),
        epochs: epochs.into_iter().collect(),
        high_watermark: HighWatermark(5),
        ..OpenedLog::default()
    });
    stage.view.leader_epoch = LeaderEpoch(7);
    let (first, ..) = subscribed(&stage.follow(2, 7));
    let effects = stage.step(answered_in(7, first, diverged(5, 25)));
    assert_eq!(
        effects,
        [Effect::Truncate { to: Offset(20) }],
        "what this log has of epochs up to 5 ends at 20"
    );
    let nothing = stage.step(Event::ReplicaBatches(ReplicaBatches {
        leader_epoch: LeaderEpoch(7),
        ..message(first, 30, vec![batch(30, 1, 7)], 5)
    }));
    assert_eq!(nothing, [], "nothing is appended meanwhile");
    let (second, next, last_epoch) = subscribed(&stage.step(truncated(0, 20)));
    assert!(second > first);
    assert_eq!((next, last_epoch), (Offset(20), LeaderEpoch(3)));
    let effects = stage.step(answered_in(7, second, diverged(3, 13)));
    assert_eq!(effects, [Effect::Truncate { to: Offset(13) }]);
    let (_, next, last_epoch) = subscribed(&stage.step(truncated(0, 13)));
    assert_eq!((next, last_epoch), (Offset(13), LeaderEpoch(3)));
}

#[test]
fn a_truncation_waits_for_the_flush_under_way() {
    let (mut stage, number) = streaming();
    stage.step(Event::ReplicaBatches(message(number, 10, vec![batch(10, 2, 5)], 6)));
    stage.written(1);
    let effects = stage.follow(3, 6);
    let (number, ..) = subscribed(&effects);
    let diverged = Event::SubscribeAnswered(event::SubscribeAnswered {
        leader: NodeId(3),
        subscription: number,
        leader_epoch: LeaderEpoch(6),
        answer: diverged(1, 8),
    });
    assert_eq!(stage.step(diverged), []);
    assert_eq!(stage.flushed(1, 12), [Effect::Truncate { to: Offset(8) }]);
}

#[test]
fn cutting_what_was_committed_raises_an_alarm() {
    let (mut stage, _) = streaming();
    let (number, ..) = subscribed(&stage.follow(2, 6));
    let effects = stage.step(answered_in(6, number, diverged(1, 3)));
    let alarm = Alarm::TruncatedBelowHighWatermark {
        to: Offset(3),
        high_watermark: HighWatermark(6),
    };
    assert_eq!(effects, [Effect::Raise(alarm), Effect::Truncate { to: Offset(3) }]);
}

/// Regression: the follower truncated at its own log start, which changed nothing, and subscribed again with the same
/// log forever.
#[test]
fn a_log_that_begins_behind_the_divergence_begins_anew() {
    let mut stage = of_one_epoch((3, 17), 17, 20);
    let (number, ..) = subscribed(&stage.follow(2, 6));
    let effects = stage.step(answered_in(6, number, diverged(3, 14)));
    let alarm = Alarm::TruncatedBelowHighWatermark {
        to: Offset(14),
        high_watermark: HighWatermark(17),
    };
    assert_eq!(
        effects,
        [Effect::Raise(alarm), restart(14)],
        "the leader was elected with loss and ends before this log begins"
    );
    let effects = stage.step(truncated(14, 14));
    let (_, next, last_epoch) = subscribed(&effects);
    assert_eq!((next, last_epoch), (Offset(14), LeaderEpoch::NONE));
}

/// Found by simulation: the log was truncated at its start, where its files still held deleted records of an epoch that
/// the leader does not know. The follower reported that epoch again and had to truncate again, forever.
#[test]
fn a_log_that_parts_at_its_own_start_begins_anew() {
    let mut stage = of_one_epoch((4, 10), 12, 42);
    let (number, ..) = subscribed(&stage.follow(2, 5));
    let effects = stage.step(answered(number, diverged(3, 51)));
    assert_eq!(effects, [restart(12)]);
}

/// Found by simulation: the follower forgot an open transaction, and its last stable offset passed it.
#[test]
fn a_log_that_begins_anew_at_its_own_start_keeps_its_producers() {
    let mut producers = ProducerTable::default();
    producers.replay(&sequenced(0, 3), Timestamp(0));
    let mut stage = Stage::open(OpenedLog {
        log_start: LogStartOffset(3),
        log_end: Offset(5),
        epochs: [(LeaderEpoch(4), Offset(0))].into_iter().collect(),
        producers,
        ..OpenedLog::default()
    });
    let (number, ..) = subscribed(&stage.follow(2, 5));
    stage.flushed(1, 5);
    let effects = stage.step(answered(number, diverged(4, 3)));
    assert!(
        matches!(&effects[..], [Effect::RestartLog(RestartLog { at: Offset(3), producers, .. })] if !producers.is_empty()),
        "{effects:?}"
    );
}

/// Streams from broker 2 in epoch 5. All records of the log, up to offset 12 and of epoch 4, are deleted.
fn emptied() -> (Stage, SubscriptionNumber) {
    let mut stage = of_one_epoch((4, 10), 12, 12);
    let (number, next, last_epoch) = subscribed(&stage.follow(2, 5));
    assert_eq!((next, last_epoch), (Offset(12), LeaderEpoch::NONE));
    stage.step(answered(number, accepted(20)));
    (stage, number)
}

/// Found by simulation: after an unclean election the leader had a batch that began below the start of the follower's
/// empty log and ended above it. The follower refused it and subscribed at the same offset again, forever.
#[test]
fn an_empty_log_begins_with_the_batch_that_it_lies_in() {
    let (mut stage, number) = emptied();
    let pushed = message(number, 12, vec![batch(10, 3, 4), batch(13, 1, 5)], 20);
    assert_eq!(stage.step(Event::ReplicaBatches(pushed)), [restart(10)]);
    let effects = stage.step(truncated(10, 10));
    let (_, next, last_epoch) = subscribed(&effects);
    assert_eq!((next, last_epoch), (Offset(10), LeaderEpoch::NONE));
}

#[test]
fn an_empty_log_takes_no_older_epoch_than_its_deleted_records() {
    let (mut stage, number) = emptied();
    let older = message(number, 12, vec![batch(12, 1, 3)], 20);
    assert_eq!(
        stage.step(Event::ReplicaBatches(older)),
        [restart(12)],
        "its files may still hold records of epoch 4, and nothing older may come behind them"
    );

    let (mut stage, number) = emptied();
    let same = message(number, 12, vec![batch(12, 1, 4)], 20);
    let effects = stage.step(Event::ReplicaBatches(same));
    assert!(
        matches!(effects[..], [Effect::Append { .. }, Effect::AcknowledgeToLeader(_)]),
        "{effects:?}"
    );
}

#[test]
fn a_log_that_the_leader_cannot_continue_begins_anew() {
    let (mut stage, number) = streaming();
    let (number, ..) = {
        stage.step(Event::StreamLost {
            leader: NodeId(2),
            subscription: number,
        });
        subscribed(&stage.pass_ticking(20))
    };
    let out_of_range = SubscribeAnswer::OutOfRange {
        log_start: LogStartOffset(50),
        producers: ProducerTable::new(Offset(50)),
    };
    assert_eq!(stage.step(answered(number, out_of_range)), [restart(50)]);
    let effects = stage.step(truncated(50, 50));
    let (_, next, last_epoch) = subscribed(&effects);
    assert_eq!((next, last_epoch), (Offset(50), LeaderEpoch::NONE));
    assert_eq!(stage.replica.high_watermark(), HighWatermark(50));
}

#[test]
fn what_is_not_of_the_newest_subscription_is_dropped() {
    let (mut stage, number) = streaming();
    let older = SubscriptionNumber(number.0 - 1);
    assert_eq!(
        stage.step(Event::ReplicaBatches(message(older, 10, vec![batch(10, 1, 5)], 10))),
        []
    );
    let stale = ReplicaBatches {
        leader: NodeId(3),
        leader_epoch: LeaderEpoch(4),
        ..message(older, 10, vec![batch(10, 1, 4)], 10)
    };
    let away = Effect::UnsubscribeFrom(effect::UnsubscribeFrom {
        leader: NodeId(3),
        subscription: older,
        leader_epoch: LeaderEpoch(5),
    });
    assert_eq!(
        stage.step(Event::ReplicaBatches(stale)),
        [away],
        "a deposed leader is told so"
    );
}

#[test]
fn repetitions_are_passed_over_and_gaps_end_the_subscription() {
    let (mut stage, number) = streaming();
    stage.step(Event::ReplicaBatches(message(number, 10, vec![batch(10, 2, 5)], 6)));
    assert_eq!(
        stage.step(Event::ReplicaBatches(message(number, 10, vec![batch(10, 2, 5)], 6))),
        []
    );
    let effects = stage.step(Event::ReplicaBatches(message(number, 13, vec![batch(13, 1, 5)], 6)));
    assert!(matches!(effects[..], [Effect::UnsubscribeFrom(_)]), "{effects:?}");
    let (_, next, _) = subscribed(&stage.pass_ticking(20));
    assert_eq!(next, Offset(12));
}

#[test]
fn falling_epochs_are_refused() {
    let (mut stage, number) = streaming();
    let effects = stage.step(Event::ReplicaBatches(message(number, 10, vec![batch(10, 1, 0)], 6)));
    assert!(matches!(effects[..], [Effect::UnsubscribeFrom(_)]), "{effects:?}");
}

#[test]
fn a_refusal_is_followed_by_another_try() {
    let mut stage = Stage::with_log(10, 4);
    let (first, ..) = subscribed(&stage.follow(2, 5));
    let refusal = refused(ErrorCode::ReplicaNotAvailable, 5);
    assert_eq!(stage.step(answered(first, refusal)), []);
    let (second, ..) = subscribed(&stage.pass_ticking(20));
    assert!(second > first);
}

#[test]
fn a_new_epoch_of_the_same_leader_compares_again() {
    let (mut stage, number) = streaming();
    let effects = stage.follow(2, 6);
    let away = Effect::UnsubscribeFrom(effect::UnsubscribeFrom {
        leader: NodeId(2),
        subscription: number,
        leader_epoch: LeaderEpoch(6),
    });
    assert_eq!(effects[0], away);
    subscribed(&effects);
}

/// Found by simulation: an epoch in which the leader wrote nothing stayed in the table of epochs, and records of an
/// older epoch, appended later, were attributed to it.
#[test]
fn an_epoch_led_without_a_record_leaves_no_trace() {
    let mut stage = Stage::with_log(10, 10);
    stage.lead(6);
    stage.follow(2, 7);
    assert_eq!(
        stage.replica.role(),
        Role::Follower {
            leader: NodeId(2),
            leader_epoch: LeaderEpoch(7)
        }
    );
    let only = EpochStart {
        epoch: LeaderEpoch(1),
        start: Offset(0),
    };
    assert_eq!(stage.replica.log.epochs.entries(), [only]);
}

#[test]
fn the_leaders_log_start_is_followed() {
    let (mut stage, number) = streaming();
    let moved = ReplicaBatches {
        log_start: LogStartOffset(3),
        ..message(number, 0, Vec::new(), 6)
    };
    let advance = Effect::AdvanceLogStart { to: LogStartOffset(3) };
    assert_eq!(stage.step(Event::ReplicaBatches(moved.clone())), [advance]);
    assert_eq!(stage.step(Event::ReplicaBatches(moved)), []);
    stage.step(Event::LogStartAdvanced {
        log_start: LogStartOffset(3),
    });
    assert_eq!(stage.replica.log_start(), LogStartOffset(3));
}

/// Found by simulation: this replica refused a batch of a producer. Another leader wrote the producer's batches and
/// deleted them, and this log began after them. For 30 seconds the producer's next batch was refused as out of order.
#[test]
fn a_log_that_begins_anew_knows_the_producers_of_what_was_deleted() {
    let mut stage = Stage::with_log(0, 0);
    stage.produce(1, sequenced(0, 2), Acks::All);
    let (number, ..) = subscribed(&stage.follow(2, 5));
    let mut producers = ProducerTable::new(Offset(0));
    producers.replay(&sequenced(0, 2).assigned(Offset(10), LeaderEpoch(4)), Timestamp(1));
    producers.replay(&sequenced(2, 3).assigned(Offset(12), LeaderEpoch(4)), Timestamp(1));
    let told = producers.below(Offset(12), 10);
    let answer = SubscribeAnswer::OutOfRange {
        log_start: LogStartOffset(12),
        producers: told.clone(),
    };
    let wanted = Effect::RestartLog(RestartLog {
        at: Offset(12),
        log_start: LogStartOffset(12),
        producers: told.clone(),
    });
    assert_eq!(stage.step(answered(number, answer)), [wanted]);
    stage.step(Event::Truncated(event::Truncated {
        local_start: klamm_types::LocalStartOffset(12),
        log_end: Offset(12),
        producers: Box::new(told),
    }));
    stage.lead(6);
    let early = failed(2, ErrorCode::OutOfOrderSequenceNumber, -1, 12);
    assert_eq!(
        stage.produce(2, sequenced(5, 1), Acks::All),
        [early],
        "2 to 4 are missing"
    );
    let effects = stage.produce(3, sequenced(2, 3), Acks::All);
    assert!(matches!(effects[..], [Effect::Append { .. }]), "{effects:?}");
}

/// A follower far behind: its credit is delayed, and its flushes can wait.
#[test]
fn what_is_caught_up_is_paced_and_flushed_apart() {
    let bytes = batch(12, 1, 5).size() as u64;
    let mut stage = Stage::with_log(10, 4);
    stage.replica.limits.unflushed_bytes_max = bytes;
    stage.image(|view| view.settings.durability = Durability::Replicated);
    let (number, ..) = subscribed(&stage.follow(2, 5));
    stage.step(answered(number, accepted(900)));
    let behind = |from| ReplicaBatches {
        lane: Lane::CatchUp,
        ..message(number, from, vec![batch(from, 1, 5)], 900)
    };
    // The window grows with the follower's progress.
    let credit = bytes + bytes / 4;
    let wait = Effect::PaceCredit {
        subscription: number,
        bytes: credit,
    };
    let paced = |subscription| Event::CreditPaced {
        subscription,
        bytes: credit,
    };
    stage.step(Event::ReplicaBatches(behind(10)));
    stage.step(Event::UnflushedMarkSet);
    let written = stage.written(1);
    assert_eq!(written, [wait.clone(), acknowledgement(number, 11, 10, 0)]);
    let former = SubscriptionNumber(number.0 - 1);
    assert_eq!(stage.step(paced(former)), [], "credit of a former subscription");
    let granted = acknowledgement(number, 11, 10, credit);
    assert_eq!(stage.step(paced(number)), [granted]);

    // The topic's durability needs no flush, but the next credit does.
    stage.step(Event::ReplicaBatches(behind(11)));
    let due = Effect::Flush(effect::Flush {
        flush: FlushId(1),
        up_to: Offset(12),
        lane: Lane::CatchUp,
    });
    assert_eq!(stage.written(2), [acknowledgement(number, 12, 10, 0), due]);
    assert_eq!(stage.flushed(1, 12), [wait, acknowledgement(number, 12, 12, 0)]);

    // At the end of the log, producers wait for the flush.
    stage.image(|view| view.settings.durability = Durability::Fsync);
    stage.step(Event::ReplicaBatches(message(number, 12, vec![batch(12, 1, 5)], 12)));
    assert_eq!(stage.written(3), [flush(2, 13)]);
    assert_eq!(stage.flushed(2, 13), [acknowledgement(number, 13, 13, bytes)]);
}
