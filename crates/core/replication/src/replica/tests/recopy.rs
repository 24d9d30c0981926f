//! A follower that has missed expired tombstones copies the log again, and the second copy finishes.

use super::*;
use crate::ReplicaBatches;

const RETENTION: Duration = Duration::from_millis(100);

/// Leads 100 committed records, with expired tombstones below offset 50. Broker 3 is out of sync.
fn leader() -> Stage {
    let mut stage = Stage::with_log(100, 100);
    stage.step(expired(50));
    stage.view.isr.remove(&NodeId(3));
    stage.lead(5);
    stage
}

fn expired(below: i64) -> Event {
    Event::TombstonesExpired { below: Offset(below) }
}

fn recopy() -> SubscribeAnswer {
    SubscribeAnswer::Recopy {
        log_start: LogStartOffset(0),
        producers: ProducerTable::new(Offset(0)),
    }
}

fn accepted_below(recopy_offset: i64) -> SubscribeAnswer {
    SubscribeAnswer::Accepted {
        high_watermark: HighWatermark(100),
        log_start: LogStartOffset(0),
        recopy_offset: Offset(recopy_offset),
        open_transactions: None,
        endorsements: Default::default(),
    }
}

fn must_recopy(stage: &mut Stage, number: u64, next: i64) -> bool {
    match &stage.subscribe(3, number, next, if next == 0 { -1 } else { 1 })[0] {
        Effect::AnswerSubscribe(answered) => matches!(answered.answer, SubscribeAnswer::Recopy { .. }),
        other => panic!("not an answer: {other:?}"),
    }
}

fn needed_from(stage: &Stage) -> Option<Offset> {
    stage.replica.tombstones_needed_from(stage.now, RETENTION)
}

#[test]
fn only_a_copy_from_this_leader_continues_below_the_recopy_offset() {
    let mut stage = leader();
    assert_eq!(stage.subscribe(3, 1, 50, 1)[0], answer(3, 1, 5, accepted_below(50)));
    assert!(must_recopy(&mut stage, 2, 49));
    assert!(!must_recopy(&mut stage, 3, 0));
    assert!(!must_recopy(&mut stage, 4, 20));
    stage.follow(2, 6);
    stage.lead(7);
    assert!(must_recopy(&mut stage, 5, 30));
}

#[test]
fn a_copy_starts_again_if_a_tombstone_expires_ahead_of_it() {
    let mut stage = leader();
    stage.subscribe(3, 1, 0, -1);
    stage.pushed(3, 1, 20);
    assert_eq!(stage.step(expired(20)), []);
    // Markers do not expire in the order of their offsets, so the log's recopy offset need not change.
    assert_eq!(
        stage.step(expired(21)),
        [answer(3, 1, 5, refused(ErrorCode::OffsetOutOfRange, 5))]
    );
    assert!(must_recopy(&mut stage, 2, 20));
}

#[test]
fn tombstones_wait_briefly_for_a_first_copy_and_until_the_end_for_a_second() {
    let mut stage = leader();
    assert_eq!(needed_from(&stage), None);
    stage.subscribe(3, 1, 0, -1);
    stage.pushed(3, 1, 20);
    stage.acknowledge(3, 1, 20, 20);
    assert_eq!(needed_from(&stage), Some(Offset(20)));
    stage.pass(100);
    assert_eq!(needed_from(&stage), None);

    stage.step(expired(60));
    assert!(must_recopy(&mut stage, 2, 20));
    stage.pass(100);
    assert_eq!(needed_from(&stage), None, "the follower has not returned");
    stage.subscribe(3, 3, 0, -1);
    stage.pass(1000);
    assert_eq!(needed_from(&stage), Some(Offset(0)));
    stage.image(|view| view.isr.extend([NodeId(3)]));
    assert_eq!(needed_from(&stage), None);
}

#[test]
fn a_follower_restarts_without_an_alarm_and_stores_the_recopy_offset_before_it_appends() {
    for stored in [0, 50] {
        let mut stage = Stage::with_log(10, 10);
        let (first, ..) = subscribed(&stage.follow(2, 5));
        assert_eq!(stage.step(answered(first, recopy())), [restart(0)]);
        let (subscription, ..) = subscribed(&stage.step(truncated(0, 0)));
        let effects = stage.step(answered(subscription, accepted_below(50)));
        assert_eq!(effects[0], Effect::StoreRecopyOffset { offset: Offset(50) });
        stage.step(Event::RecopyOffsetStored { offset: Offset(stored) });
        let effects = stage.step(Event::ReplicaBatches(ReplicaBatches {
            leader: NodeId(2),
            lane: Lane::CatchUp,
            subscription,
            leader_epoch: LeaderEpoch(5),
            from: Offset(0),
            batches: vec![plain(1).assigned(Offset(0), LeaderEpoch(1))],
            high_watermark: HighWatermark(100),
            log_start: LogStartOffset(0),
        }));
        assert_eq!(matches!(effects[0], Effect::Append { .. }), stored == 50);
    }
}

#[test]
fn an_unfinished_copy_that_leads_lowers_its_recopy_offset() {
    let mut stage = Stage::with_log(10, 10);
    stage.step(Event::RecopyOffsetStored { offset: Offset(50) });
    assert!(
        stage
            .lead(5)
            .contains(&Effect::StoreRecopyOffset { offset: Offset(10) })
    );
    assert!(!must_recopy(&mut stage, 1, 10));
}
