//! Committing the records of earlier epochs. Every log here ends at offset 10 with a record of epoch 1.

use klamm_types::{BrokerEpoch, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset};

use super::{Stage, answer, answered, plain, subscribed, truncated};
use crate::{
    Acknowledge, Acks, Effect, Endorsement, Endorsements, Event, OpenedLog, ReplaceReason, SubscribeAnswer,
    SubscriptionNumber,
};

fn endorsement(epoch: i32, end: i64) -> Endorsement {
    Endorsement {
        epoch: LeaderEpoch(epoch),
        last_epoch: LeaderEpoch(1),
        end: Offset(end),
    }
}

fn endorsed_in(epoch: i32) -> Endorsements {
    Endorsements::from_iter([endorsement(epoch, 10)])
}

fn emptied() -> Endorsement {
    Endorsement {
        last_epoch: LeaderEpoch::NONE,
        ..endorsement(1, 10)
    }
}

fn accepted_with(high_watermark: i64, endorsements: Endorsements) -> SubscribeAnswer {
    SubscribeAnswer::Accepted {
        high_watermark: HighWatermark(high_watermark),
        log_start: LogStartOffset(0),
        recopy_offset: Offset(0),
        open_transactions: None,
        endorsements,
    }
}

fn endorsing(high_watermark: i64) -> Stage {
    let mut stage = Stage::with_log(10, high_watermark);
    stage.view.endorses = true;
    stage
}

fn acknowledge_while_storing(stage: &mut Stage, node: i32, end: i64) -> Vec<Effect> {
    stage.step(Event::Acknowledged(Acknowledge {
        follower: NodeId(node),
        broker_epoch: BrokerEpoch(10 + i64::from(node)),
        subscription: SubscriptionNumber(1),
        leader_epoch: stage.view.leader_epoch,
        written: Offset(end),
        flushed: Offset(end),
        log_start: None,
        is_storing_endorsements: true,
        credit_bytes: 0,
    }))
}

/// Leads in epoch 5, and all three replicas are storing the endorsement.
fn all_storing() -> Stage {
    let mut stage = endorsing(4);
    assert!(stage.lead(5).contains(&Effect::StoreEndorsements(endorsed_in(5))));
    for node in [2, 3] {
        let accepted = answer(node, 1, 5, accepted_with(4, endorsed_in(5)));
        assert_eq!(stage.subscribe(node, 1, 10, 1), [accepted]);
        acknowledge_while_storing(&mut stage, node, 10);
    }
    stage
}

fn finish_storing(stage: &mut Stage, node: i32) -> Vec<Effect> {
    match node {
        1 => stage.step(Event::EndorsementsStored(endorsed_in(5))),
        _ => stage.acknowledge(node, 1, 10, 10),
    }
}

fn proposed(effects: &[Effect]) -> Option<Vec<i32>> {
    effects.iter().find_map(|effect| match effect {
        Effect::AlterPartition(alter) => Some(alter.isr.iter().map(|(node, _)| node.0).collect()),
        _ => None,
    })
}

#[test]
fn an_ordinary_failover_and_an_older_cluster_store_nothing() {
    for (mut stage, epoch) in [(endorsing(4), 2), (endorsing(10), 5), (Stage::with_log(10, 4), 5)] {
        stage.lead(epoch);
        stage.followers_join();
        assert_eq!(stage.replica.high_watermark(), HighWatermark(10));
        assert!(stage.replica.endorsements().is_empty());
    }
}

#[test]
fn old_records_are_committed_once_every_member_has_stored_the_endorsement() {
    for order in [[1, 2, 3], [3, 2, 1]] {
        let mut stage = all_storing();
        for node in order {
            assert_eq!(stage.replica.high_watermark(), HighWatermark(4));
            finish_storing(&mut stage, node);
        }
        assert_eq!(stage.replica.high_watermark(), HighWatermark(10));
        assert_eq!(stage.replica.endorsed_epoch(), Some(LeaderEpoch(5)));
    }
}

#[test]
fn a_part_of_the_endorsed_log_is_not_committed() {
    let mut stage = all_storing();
    finish_storing(&mut stage, 1);
    finish_storing(&mut stage, 2);
    stage.subscribe(3, 2, 8, 1);
    stage.acknowledge(3, 2, 8, 8);
    assert_eq!(stage.replica.high_watermark(), HighWatermark(4));
}

#[test]
fn a_new_record_does_not_wait_for_the_endorsement() {
    let mut stage = all_storing();
    stage.produce(1, plain(1), Acks::All);
    stage.written_and_pushed(1, 11);
    stage.flushed(1, 11);
    for node in [2, 3] {
        acknowledge_while_storing(&mut stage, node, 11);
    }
    assert_eq!(stage.replica.high_watermark(), HighWatermark(11));
    assert_eq!(stage.replica.endorsed_epoch(), None);
}

#[test]
fn a_member_that_alone_cannot_store_the_endorsement_lags() {
    let overdue = |others: [i32; 2]| {
        let mut stage = all_storing();
        assert_eq!(stage.pass_ticking(5000), []);
        for node in others {
            finish_storing(&mut stage, node);
        }
        assert_eq!(stage.pass_ticking(1999), []);
        stage.pass_ticking(1)
    };
    assert_eq!(proposed(&overdue([1, 2])), Some(vec![1, 2]));
    let replace = Effect::AskToBeReplaced {
        leader_epoch: LeaderEpoch(5),
        reason: ReplaceReason::SlowDisk,
    };
    assert_eq!(overdue([2, 3]), [replace]);
}

#[test]
fn a_leader_endorses_nothing_until_its_isr_can_commit() {
    let mut stage = endorsing(4);
    stage.view.isr = [NodeId(1)].into();
    stage.lead(5);
    stage.subscribe(2, 1, 10, 1);
    assert_eq!(
        proposed(&acknowledge_while_storing(&mut stage, 2, 10)),
        Some(vec![1, 2])
    );
    assert_eq!(stage.replica.endorsed_epoch(), None);
    let effects = stage.image(|view| view.isr.extend([NodeId(2)]));
    assert_eq!(effects, [Effect::StoreEndorsements(endorsed_in(5))]);
}

#[test]
fn a_replica_that_joins_in_a_later_epoch_needs_the_endorsement() {
    let mut stage = all_storing();
    for node in [1, 2, 3] {
        finish_storing(&mut stage, node);
    }
    stage.view.isr.remove(&NodeId(3));
    stage.lead(9);
    let accepted = answer(3, 1, 9, accepted_with(10, endorsed_in(5)));
    assert_eq!(stage.subscribe(3, 1, 10, 1), [accepted]);
    assert_eq!(proposed(&acknowledge_while_storing(&mut stage, 3, 10)), None);
    assert_eq!(proposed(&finish_storing(&mut stage, 3)), Some(vec![1, 2, 3]));
}

#[test]
fn a_follower_reports_when_it_has_stored_the_endorsements() {
    let is_storing = |effect: &Effect| match effect {
        Effect::AcknowledgeToLeader(told) => told.is_storing_endorsements,
        other => panic!("{other:?}"),
    };
    let mut stage = endorsing(4);
    let (number, ..) = subscribed(&stage.follow(2, 5));
    let effects = stage.step(answered(number, accepted_with(10, endorsed_in(5))));
    assert_eq!(effects[0], Effect::StoreEndorsements(endorsed_in(5)));
    assert!(is_storing(&effects[1]));
    assert_eq!(stage.step(Event::EndorsementsStored(endorsed_in(3))), []);
    assert_eq!(stage.replica.high_watermark(), HighWatermark(4));
    assert!(!is_storing(&finish_storing(&mut stage, 1)[0]));
    assert_eq!(stage.replica.high_watermark(), HighWatermark(10));
}

#[test]
fn a_truncation_uncovers_an_earlier_endorsement() {
    for (end, epoch) in [(9, None), (8, Some(LeaderEpoch(3)))] {
        let mut stage = endorsing(4);
        stage.replica.log.endorsements = Endorsements::from_iter([endorsement(3, 8), endorsement(4, 10)]);
        let (number, ..) = subscribed(&stage.follow(2, 5));
        let diverged = SubscribeAnswer::Diverged {
            epoch: LeaderEpoch(1),
            end_offset: Offset(end),
        };
        stage.step(answered(number, diverged));
        stage.step(truncated(0, end));
        assert_eq!(stage.replica.endorsed_epoch(), epoch);
    }
}

#[test]
fn an_emptied_log_keeps_the_epoch_of_its_last_record() {
    let mut stage = endorsing(10);
    let ahead = endorsement(4, 12);
    stage.follow(2, 5);
    stage.replica.log.endorsements = Endorsements::from_iter([endorsement(3, 9), ahead]);
    let mut delete_below = |offset| {
        let log_start = LogStartOffset(offset);
        let mut effects = stage.step(Event::LogStartAdvanced { log_start });
        effects.retain(|effect| matches!(effect, Effect::StoreEndorsements(_)));
        effects
    };
    let stored = Endorsements::from_iter([emptied(), ahead]);
    assert_eq!(delete_below(9), []);
    assert_eq!(delete_below(10), [Effect::StoreEndorsements(stored)]);
    assert_eq!(delete_below(10), []);
    assert_eq!(stage.replica.claimed_log().endorsed_epoch, Some(LeaderEpoch(1)));
}

#[test]
fn an_emptied_log_with_a_full_list_stores_its_epoch() {
    let mut stage = endorsing(10);
    stage.follow(2, 5);
    stage.replica.log.endorsements = (11..99).map(|end| endorsement(4, end)).collect();
    let log_start = LogStartOffset(10);
    stage.step(Event::LogStartAdvanced { log_start });
    assert_eq!(stage.replica.endorsed_epoch(), Some(LeaderEpoch(1)));
}

#[test]
fn emptying_a_log_does_not_lower_its_rank() {
    let mut stage = endorsing(10);
    stage.follow(2, 5);
    stage.replica.log.endorsements = endorsed_in(3);
    let before = stage.replica.claimed_log();
    let log_start = LogStartOffset(10);
    stage.step(Event::LogStartAdvanced { log_start });
    assert_eq!(stage.replica.last_epoch(), LeaderEpoch::NONE);
    assert_eq!(stage.replica.claimed_log(), before);
}

#[test]
fn a_replica_that_joins_an_emptied_log_gets_its_rank() {
    for endorsements in [Endorsements::default(), endorsed_in(3)] {
        let mut leader = endorsing(10);
        leader.replica.log.endorsements = endorsements;
        leader.lead(5);
        let log_start = LogStartOffset(10);
        leader.step(Event::LogStartAdvanced { log_start });
        let answer = leader
            .subscribe(2, 1, 10, -1)
            .into_iter()
            .find_map(|effect| match effect {
                Effect::AnswerSubscribe(answered) => Some(answered.answer),
                _ => None,
            });

        let mut follower = Stage::open(OpenedLog {
            log_start,
            log_end: Offset(10),
            flushed: Offset(10),
            ..OpenedLog::default()
        });
        let (number, ..) = subscribed(&follower.follow(2, 5));
        follower.step(answered(number, answer.unwrap()));
        assert!(follower.replica.claimed_log().endorsed_epoch.is_some());
        assert_eq!(follower.replica.claimed_log(), leader.replica.claimed_log());
    }
}
