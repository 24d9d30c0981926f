//! Deleting records: the log start of a leader and of its followers.

use std::time::Duration;

use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset};

use super::{Stage, answered_in, plain, restart, subscribed, truncated};
use crate::event::DeleteRecords;
use crate::{BrokerState, Effect, Event, Lane, ReplicaBatches, RequestId, SubscribeAnswer};

fn delete(stage: &mut Stage, request: u64, before: Option<i64>) -> Vec<Effect> {
    stage.step(Event::DeleteRecords(DeleteRecords {
        request: RequestId(request),
        before: before.map(Offset),
        timeout: Duration::from_millis(100),
    }))
}

fn answered(request: u64, result: Result<i64, ErrorCode>) -> Effect {
    Effect::CompleteDeleteRecords {
        request: RequestId(request),
        result: result.map(LogStartOffset),
    }
}

fn advance(to: i64) -> Effect {
    Effect::AdvanceLogStart { to: LogStartOffset(to) }
}

fn store(log_start: i64) -> Effect {
    let log_start = LogStartOffset(log_start);
    Effect::StoreLogStart { log_start }
}

fn advanced(log_start: i64) -> Event {
    let log_start = LogStartOffset(log_start);
    Event::LogStartAdvanced { log_start }
}

fn stored(log_start: i64) -> Event {
    let log_start = LogStartOffset(log_start);
    Event::LogStartStored { log_start }
}

/// Leads over one batch of ten committed records, which both followers hold.
fn leading_over_ten() -> Stage {
    let mut stage = Stage::with_followers();
    stage.commit(1, 1, 1, 10);
    for node in [2, 3] {
        stage.acknowledge_from(node, 10, 0);
    }
    stage
}

fn answers(effects: Vec<Effect>) -> Vec<Effect> {
    let is_answer = |effect: &Effect| matches!(effect, Effect::CompleteDeleteRecords { .. });
    effects.into_iter().filter(is_answer).collect()
}

#[test]
fn the_answer_waits_until_every_live_replica_has_stored_the_log_start() {
    let mut stage = leading_over_ten();
    assert_eq!(delete(&mut stage, 7, Some(4)), [advance(4)]);
    let effects = stage.step(advanced(4));
    assert!(effects.contains(&store(4)), "{effects:?}");
    let told = |effect: &Effect| matches!(effect, Effect::PushHighWatermark(news) if news.log_start.0 == 4);
    assert_eq!(effects.iter().filter(|effect| told(effect)).count(), 2);
    assert_eq!(answers(stage.acknowledge_from(2, 10, 4)), []);
    assert_eq!(answers(stage.acknowledge_from(3, 10, 6)), [], "its own disk is missing");
    assert_eq!(answers(stage.step(stored(4))), [answered(7, Ok(4))]);
    assert_eq!(delete(&mut stage, 8, Some(2)), [answered(8, Ok(4))], "nothing to do");
}

#[test]
fn neither_dead_nor_old_brokers_hold_up_the_answer() {
    let mut stage = leading_over_ten();
    stage.acknowledge(2, 1, 10, 10);
    delete(&mut stage, 7, None);
    stage.step(advanced(10));
    assert_eq!(answers(stage.step(stored(10))), [], "broker 3 lives");
    let effects = stage.image(|view| {
        if let Some(broker) = view.brokers.get_mut(&NodeId(3)) {
            broker.state = BrokerState::Fenced;
        }
    });
    assert_eq!(answers(effects), [answered(7, Ok(10))]);
}

#[test]
fn bad_offsets_timeouts_and_lost_leadership_have_their_errors() {
    let mut stage = leading_over_ten();
    for before in [-1, 11] {
        let refused = answered(1, Err(ErrorCode::OffsetOutOfRange));
        assert_eq!(delete(&mut stage, 1, Some(before)), [refused]);
    }
    delete(&mut stage, 2, Some(5));
    stage.step(advanced(5));
    assert_eq!(
        answers(stage.pass_ticking(101)),
        [answered(2, Err(ErrorCode::RequestTimedOut))]
    );
    delete(&mut stage, 3, Some(6));
    let lost = answered(3, Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(answers(stage.follow(2, 6)), [lost]);
    let refused = answered(4, Err(ErrorCode::NotLeaderOrFollower));
    assert_eq!(delete(&mut stage, 4, Some(6)), [refused]);
}

#[test]
fn only_a_replica_that_has_stored_the_log_start_joins_the_isr() {
    let mut stage = leading_over_ten();
    stage.step(advanced(4));
    let proposes = |effects: Vec<Effect>| effects.iter().any(|effect| matches!(effect, Effect::AlterPartition(_)));
    let effects = stage.image(|view| {
        view.isr.remove(&NodeId(3));
    });
    assert!(!proposes(effects));
    assert!(proposes(stage.acknowledge_from(3, 10, 4)));
}

/// The leader's log start, 14, lies inside its batch of the offsets 10 to 19.
#[test]
fn a_log_that_begins_anew_begins_with_the_whole_batch() {
    let mut stage = Stage::with_log(5, 5);
    let number = subscribed(&stage.follow(2, 5)).0;
    let accepted = SubscribeAnswer::Accepted {
        recopy_offset: Offset(0),
        high_watermark: HighWatermark(20),
        log_start: LogStartOffset(14),
        open_transactions: None,
        endorsements: Default::default(),
    };
    let batches = |number| {
        Event::ReplicaBatches(ReplicaBatches {
            leader: NodeId(2),
            lane: Lane::InSync,
            subscription: number,
            leader_epoch: LeaderEpoch(5),
            from: Offset(14),
            batches: vec![plain(10).assigned(Offset(10), LeaderEpoch(4))],
            high_watermark: HighWatermark(20),
            log_start: LogStartOffset(14),
        })
    };
    let out_of_range = SubscribeAnswer::OutOfRange {
        log_start: LogStartOffset(14),
        producers: crate::ProducerTable::new(Offset(14)),
    };
    assert_eq!(stage.step(answered_in(5, number, out_of_range)), [restart(14)]);
    let (number, next, _) = subscribed(&stage.step(truncated(14, 14)));
    assert_eq!(next, Offset(14));
    stage.step(answered_in(5, number, accepted.clone()));
    assert_eq!(stage.step(batches(number)), [restart(10)], "no alarm: nothing is lost");
    let (number, next, _) = subscribed(&stage.step(truncated(10, 10)));
    assert_eq!(next, Offset(14), "the leader serves nothing below its log start");
    stage.step(answered_in(5, number, accepted));
    let effects = stage.step(batches(number));
    assert!(
        matches!(effects[..], [Effect::Append { .. }, Effect::AcknowledgeToLeader(_)]),
        "{effects:?}"
    );
    assert!(stage.written(1).contains(&advance(14)));
}
