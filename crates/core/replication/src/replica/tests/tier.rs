//! Tiered partitions: the two log starts, followers that begin at the tiered end, and leaders that contradict the bucket.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_record::{EndTxnMarker, TxnResult};
use klamm_types::{
    EpochStarts, ErrorCode, HighWatermark, LeaderEpoch, LocalStartOffset, LogStartOffset, NodeId, Offset, ProducerId,
    Timestamp,
};

use super::{Stage, accepted, answered, plain, restart, subscribed, truncated};
use crate::event::{DeleteRecords, Truncated};
use crate::producers::Verdict;
use crate::producers::tests::{batch, in_transaction};
use crate::{
    Access, Effect, EpochEnd, Event, Lane, OpenedLog, ProducerTable, ReadFrom, ReplicaBatches, RequestId, Role,
    SubscribeAnswer, Tier, TierStart, TierState,
};

fn epochs(entries: &[(i32, i64)]) -> EpochStarts {
    let entry = |&(epoch, start)| (LeaderEpoch(epoch), Offset(start));
    entries.iter().map(entry).collect()
}

fn tier(log_start: i64, end: i64, last_epoch: i32) -> Tier {
    Tier {
        log_start: LogStartOffset(log_start),
        end: Offset(end),
        last_epoch: LeaderEpoch(last_epoch),
        ..Tier::default()
    }
}

/// A committed log without checkpoints, whose disk holds `local_start..end`.
fn tail(local_start: i64, end: i64, entries: &[(i32, i64)]) -> OpenedLog {
    OpenedLog {
        local_start: LocalStartOffset(local_start),
        log_end: Offset(end),
        flushed: Offset(end),
        high_watermark: HighWatermark(end),
        epochs: epochs(entries),
        producers: ProducerTable::new(Offset(end)),
        ..OpenedLog::default()
    }
}

/// The bucket holds offsets 0 to 99. Epoch 1 wrote those below 40, and epoch 3 the others.
fn tiered(opened: OpenedLog) -> Stage {
    let mut stage = Stage::open(opened);
    stage.view.tier = Some(tier(0, 100, 3));
    stage
}

const EPOCHS: [(i32, i64); 2] = [(1, 0), (3, 40)];

fn leading_over_tail() -> Stage {
    let mut stage = tiered(tail(80, 120, &EPOCHS));
    assert_eq!(stage.lead(5), [leads(5)], "a clean election needs no store");
    stage
}

fn leads(epoch: i32) -> Effect {
    let leader_epoch = LeaderEpoch(epoch);
    Effect::RoleChanged {
        role: Role::Leader { leader_epoch },
    }
}

fn start(producers: ProducerTable) -> Box<TierStart> {
    let epochs = epochs(&EPOCHS);
    Box::new(TierStart { epochs, producers })
}

/// At the tiered end, producers 7 and 8 have open transactions. The first was committed later, the second aborted.
fn producers_at_end() -> ProducerTable {
    let mut producers = ProducerTable::default();
    producers.replay(&in_transaction(7, 0, 0, 98), Timestamp(0));
    producers.replay(&in_transaction(8, 0, 0, 99), Timestamp(0));
    producers
}

fn loaded() -> Event {
    Event::TierStateLoaded(Box::new(TierState {
        end: Offset(100),
        epochs: epochs(&EPOCHS),
        producers: producers_at_end(),
        outcomes: BTreeMap::from([(ProducerId(7), TxnResult::Commit), (ProducerId(8), TxnResult::Abort)]),
    }))
}

fn restarted(producers: ProducerTable) -> Event {
    Event::Truncated(Truncated {
        local_start: producers.end().into(),
        log_end: producers.end(),
        producers: Box::new(producers),
    })
}

/// The offset, producer and result of each appended marker.
fn markers(effects: &[Effect]) -> Vec<(i64, i64, TxnResult)> {
    let batches = effects.iter().flat_map(|effect| match effect {
        Effect::Append { batches, .. } => &batches[..],
        _ => &[],
    });
    let marker = |batch: &klamm_record::Batch| {
        let result = EndTxnMarker::from_batch(batch).unwrap().result;
        (batch.base_offset().0, batch.header().producer_id.0, result)
    };
    batches.map(marker).collect()
}

fn answer_in(effects: Vec<Effect>) -> SubscribeAnswer {
    let found = effects.into_iter().find_map(|effect| match effect {
        Effect::AnswerSubscribe(answered) => Some(answered.answer),
        _ => None,
    });
    found.unwrap()
}

fn starts(stage: &Stage) -> (i64, i64) {
    (stage.replica.log_start().0, stage.replica.local_start().0)
}

fn local_start_advanced(to: i64) -> Event {
    let local_start = LocalStartOffset(to);
    Event::LocalStartAdvanced { local_start }
}

#[test]
fn only_a_log_without_a_tier_begins_at_its_first_segment() {
    let mut stage = leading_over_tail();
    assert_eq!(starts(&stage), (0, 80));
    assert_eq!(stage.replica.check_fetch_offset(Offset(0)), Ok(()));
    stage.followers_join();
    assert_eq!(stage.step(local_start_advanced(100)), [], "followers hear nothing");
    assert_eq!(starts(&stage), (0, 100));
    let end = stage.replica.end_of_epoch(LeaderEpoch(2));
    let (epoch, end_offset) = (LeaderEpoch(1), Offset(40));
    assert_eq!(end, Some(EpochEnd { epoch, end_offset }));

    let mut untiered = Stage::open(tail(80, 120, &EPOCHS));
    assert_eq!(untiered.lead(5), [leads(5)]);
    assert_eq!(starts(&untiered), (80, 80));
    untiered.step(local_start_advanced(100));
    assert_eq!(starts(&untiered), (100, 100));
}

#[test]
fn the_log_start_follows_the_pointer() {
    let mut stage = leading_over_tail();
    for (log_start, local_start) in [(50, 80), (110, 110)] {
        let effects = stage.image(|view| view.tier = Some(tier(log_start, log_start.max(100), 3)));
        let to = LogStartOffset(log_start);
        assert!(effects.contains(&Effect::AdvanceLogStart { to }), "{effects:?}");
        assert_eq!(starts(&stage), (log_start, local_start));
    }
}

#[test]
fn offsets_that_are_in_neither_tier_are_deleted_only_if_the_bucket_is_known_to_be_empty() {
    for (is_stale, end, log_start) in [(true, 0, 0), (false, 100, 0), (false, 0, 110)] {
        let mut stage = tiered(tail(110, 120, &EPOCHS));
        stage.view.tier = Some(Tier {
            is_stale,
            ..tier(0, end, 3)
        });
        stage.lead(5);
        assert_eq!(starts(&stage), (log_start, 110));
        assert_eq!(stage.replica.uploaded_end().is_none(), is_stale);
    }
}

#[test]
fn a_gap_that_a_disabled_tier_has_left_moves_the_log_start() {
    for (disabled_end, log_start) in [(109, 0), (110, 110)] {
        let mut stage = tiered(tail(110, 120, &EPOCHS));
        stage.view.tier = Some(Tier {
            disabled_end: Offset(disabled_end),
            ..tier(0, 100, 3)
        });
        stage.lead(5);
        assert_eq!(starts(&stage), (log_start, 110));
    }
}

#[test]
fn a_log_that_lacks_tombstones_after_the_tiered_end_is_kept_and_copied_whole() {
    let leading = || {
        let mut stage = tiered(OpenedLog {
            recopy_offset: Offset(110),
            ..tail(0, 120, &EPOCHS)
        });
        stage.lead(5);
        stage
    };
    let answer = |next, last_epoch| answer_in(leading().subscribe(2, 1, next, last_epoch));
    assert!(matches!(answer(0, -1), SubscribeAnswer::Accepted { .. }));
    assert!(matches!(answer(100, -1), SubscribeAnswer::OutOfRange { .. }));
    assert!(matches!(answer(100, 3), SubscribeAnswer::Recopy { .. }));
    assert!(matches!(answer(110, 3), SubscribeAnswer::Accepted { .. }));

    let mut stage = leading();
    assert_eq!(stage.replica.uploaded_end(), None);
    stage.image(|view| view.tier = Some(tier(0, 110, 3)));
    assert_eq!(stage.replica.uploaded_end(), Some(Offset(110)));
    assert!(matches!(
        answer_in(stage.subscribe(2, 1, 0, -1)),
        SubscribeAnswer::Tiered(_)
    ));
}

#[test]
fn empty_and_overtaken_followers_begin_at_the_tiered_end() {
    let restart = SubscribeAnswer::Tiered(start(ProducerTable::new(Offset(100))));
    let diverged = SubscribeAnswer::Diverged {
        epoch: LeaderEpoch(1),
        end_offset: Offset(40),
    };
    let older = SubscribeAnswer::OutOfRange {
        log_start: LogStartOffset(0),
        producers: ProducerTable::new(Offset(0)),
    };
    for (next, last_epoch, expected) in [
        (20, 0, &older),
        (0, -1, &restart),
        (100, -1, &restart),
        (79, 3, &restart),
        (50, 2, &diverged),
        (80, 3, &accepted(120)),
        (100, 3, &accepted(120)),
    ] {
        let answer = answer_in(leading_over_tail().subscribe(2, 1, next, last_epoch));
        assert_eq!(&answer, expected, "a log that ends at {next} in epoch {last_epoch}");
    }
}

#[test]
fn a_new_replica_knows_every_producer_and_epoch_of_the_bucket() {
    let mut producers = ProducerTable::default();
    for producer in 0..5_000 {
        producers.replay(&batch(producer, 2, 0, 1, producer), Timestamp(0));
    }
    let mut leader = Stage::open(OpenedLog {
        producers,
        ..tail(5_000, 5_000, &EPOCHS)
    });
    leader.view.tier = Some(tier(0, 5_000, 3));
    leader.lead(5);
    let answer = answer_in(leader.subscribe(2, 1, 0, -1));

    let mut follower = Stage::with_log(0, 0);
    let (number, ..) = subscribed(&follower.follow(2, 5));
    assert_eq!(follower.step(answered(number, answer.clone())), [], "no tier yet");
    follower.image(|view| view.tier = Some(tier(0, 5_000, 3)));
    let (number, ..) = subscribed(&follower.pass_ticking(20));
    let [Effect::RestartAtTier(start)] = &follower.step(answered(number, answer))[..] else {
        panic!("the log must restart");
    };
    let (number, next, last_epoch) = subscribed(&follower.step(restarted(start.producers.clone())));
    assert_eq!((next, last_epoch), (Offset(5_000), LeaderEpoch(3)));
    assert_eq!(starts(&follower), (0, 5_000));
    assert_eq!(follower.replica.epochs(), epochs(&EPOCHS).entries());
    let check = |epoch| follower.replica.producers().check(batch(0, epoch, 0, 1, 0).header());
    assert!(matches!(check(2), Verdict::Duplicate(_)));
    assert_eq!(check(1), Verdict::Refuse(ErrorCode::InvalidProducerEpoch));

    assert_eq!(follower.replica.uploaded_end(), None, "the logs are not compared yet");
    follower.step(answered(number, accepted(5_000)));
    assert_eq!(follower.replica.uploaded_end(), Some(Offset(5_000)));
    assert!(
        !follower
            .replica
            .defers_to_leader(Offset(4_500), ReadFrom::InSyncReplica)
    );
    follower.image(|view| view.tier = Some(tier(0, 4_000, 3)));
    assert!(
        follower
            .replica
            .defers_to_leader(Offset(4_500), ReadFrom::InSyncReplica)
    );
}

#[test]
fn a_follower_that_restarts_above_the_tiered_end_adopts_the_log_start_at_once() {
    let (log_start, producers) = (LogStartOffset(120), ProducerTable::new(Offset(120)));
    let recopy = SubscribeAnswer::Recopy {
        log_start,
        producers: producers.clone(),
    };
    for answer in [recopy, SubscribeAnswer::OutOfRange { log_start, producers }] {
        let mut stage = tiered(tail(80, 120, &EPOCHS));
        let (number, ..) = subscribed(&stage.follow(2, 5));
        assert_eq!(stage.step(answered(number, answer)), [restart(120)]);
        stage.step(truncated(120, 120));
        assert_eq!(starts(&stage), (120, 120));
        assert!(!stage.lead(6).contains(&Effect::LoadTierState));
    }
}

#[test]
fn a_follower_whose_log_start_is_the_tiered_end_restarts_only_once() {
    let mut stage = tiered(OpenedLog {
        log_start: LogStartOffset(100),
        ..tail(100, 100, &[])
    });
    let (number, _, last_epoch) = subscribed(&stage.follow(2, 5));
    assert_eq!(last_epoch, LeaderEpoch::NONE);
    stage.step(answered(number, SubscribeAnswer::Tiered(start(producers_at_end()))));
    let (_, next, last_epoch) = subscribed(&stage.step(restarted(producers_at_end())));
    assert_eq!(
        (next, last_epoch, starts(&stage)),
        (Offset(100), LeaderEpoch(3), (100, 100))
    );
}

#[test]
fn a_follower_adopts_a_log_start_inside_its_first_batch_after_each_restart() {
    let mut stage = tiered(OpenedLog::default());
    stage.view.tier = Some(Tier::default());
    let (log_start, producers) = (LogStartOffset(1), ProducerTable::new(Offset(1)));
    let accepted = SubscribeAnswer::Accepted {
        high_watermark: HighWatermark(2),
        log_start,
        recopy_offset: Offset(0),
        open_transactions: None,
        endorsements: Default::default(),
    };
    let push = |subscription| {
        Event::ReplicaBatches(ReplicaBatches {
            leader: NodeId(2),
            lane: Lane::CatchUp,
            subscription,
            leader_epoch: LeaderEpoch(5),
            from: Offset(1),
            batches: vec![plain(2).assigned(Offset(0), LeaderEpoch(5))],
            high_watermark: HighWatermark(2),
            log_start,
        })
    };
    let advance = Effect::AdvanceLogStart { to: log_start };
    let (number, ..) = subscribed(&stage.follow(2, 5));
    stage.step(answered(number, SubscribeAnswer::OutOfRange { log_start, producers }));
    let (number, ..) = subscribed(&stage.step(truncated(1, 1)));
    assert_eq!(starts(&stage), (1, 1));
    stage.step(answered(number, accepted.clone()));
    assert!(stage.step(push(number)).contains(&restart(0)));
    let (number, ..) = subscribed(&stage.step(truncated(0, 0)));
    stage.step(answered(number, accepted));
    stage.step(push(number));
    assert!(stage.written(1).contains(&advance));
}

#[test]
fn a_divergent_leader_restarts_at_the_tiered_end_and_ends_the_transactions_there() {
    let mut stage = tiered(tail(0, 110, &[(1, 0), (2, 40)]));
    assert_eq!(stage.lead(5), [Effect::LoadTierState]);
    assert_eq!(stage.tick(), []);
    assert!(stage.step(loaded()).contains(&Effect::Truncate { to: Offset(40) }));
    assert!(stage.replica.has_diverged(), "the records are set aside");
    let restart = Effect::RestartAtTier(start(producers_at_end()));
    assert_eq!(stage.step(truncated(0, 40)), [restart]);
    let effects = stage.step(restarted(producers_at_end()));
    assert!(effects.contains(&leads(5)));
    let expected = [(100, 7, TxnResult::Commit), (101, 8, TxnResult::Abort)];
    assert_eq!(markers(&effects), expected);
    assert_eq!(starts(&stage), (0, 100));
}

#[test]
fn a_leader_that_has_lost_only_the_markers_keeps_its_log() {
    let open = || OpenedLog {
        producers: producers_at_end(),
        ..tail(0, 105, &EPOCHS)
    };
    let mut stage = tiered(open());
    assert_eq!(stage.lead(5), [Effect::LoadTierState]);
    let expected = [(105, 7, TxnResult::Commit), (106, 8, TxnResult::Abort)];
    assert_eq!(markers(&stage.step(loaded())), expected);

    let mut mirror = tiered(open());
    mirror.view.access = Access::Mirrored;
    assert_eq!(mirror.lead(5), [leads(5)], "the source has the markers");
}

#[test]
fn a_leader_skips_ahead_to_a_tier_that_it_inherits() {
    let mut stage = Stage::with_log(0, 0);
    (stage.view.tier, stage.view.access) = (Some(Tier::default()), Access::Mirrored);
    stage.lead(5);
    let effects = stage.image(|view| view.tier = Some(tier(0, 100, 3)));
    assert_eq!(effects[0], Effect::LoadTierState);
    assert_eq!(stage.replica.mirror_position(), Err(ErrorCode::NotLeaderOrFollower));
    stage.step(loaded());
    assert_eq!(stage.step(restarted(producers_at_end())), [leads(5)]);
    let effects = stage.subscribe(2, 1, 0, -1);
    assert!(!effects.iter().any(|effect| matches!(effect, Effect::Raise(_))));
}

#[test]
fn a_leader_gets_lost_epochs_from_the_bucket() {
    let mut stage = tiered(tail(80, 120, &[(3, 80)]));
    assert_eq!(stage.lead(5), [Effect::LoadTierState, leads(5)]);
    stage.step(loaded());
    assert_eq!(stage.replica.epochs(), epochs(&[(1, 0), (3, 40), (5, 120)]).entries());
}

#[test]
fn a_deletion_waits_for_the_pointer() {
    let mut stage = leading_over_tail();
    stage.followers_join();
    let (request, log_start) = (RequestId(7), LogStartOffset(30));
    stage.step(Event::DeleteRecords(DeleteRecords {
        request,
        before: Some(log_start.into()),
        timeout: Duration::from_secs(1),
    }));
    stage.step(Event::LogStartAdvanced { log_start });
    stage.step(Event::LogStartStored { log_start });
    stage.acknowledge_from(2, 120, 30);
    assert_eq!(stage.acknowledge_from(3, 120, 30), []);
    let result = Ok(log_start);
    let effects = stage.image(|view| view.tier = Some(tier(30, 100, 3)));
    assert_eq!(effects, [Effect::CompleteDeleteRecords { request, result }]);
    assert_eq!(starts(&stage), (30, 80));
}

#[test]
fn a_leader_accepts_writes_only_after_it_has_adopted_its_tier() {
    for (is_stale, is_presumed, accepts) in [(true, false, false), (true, true, true), (false, false, true)] {
        let mut stage = tiered(tail(80, 120, &EPOCHS));
        stage.view.tier = Some(Tier {
            is_stale,
            is_presumed,
            ..tier(0, 100, 3)
        });
        stage.lead(5);
        let effects = stage.produce(1, plain(1), crate::Acks::All);
        let refusal = effects.iter().find_map(|effect| match effect {
            Effect::CompleteProduce { result: Err(error), .. } => Some(error.code),
            _ => None,
        });
        assert_eq!(refusal, (!accepts).then_some(ErrorCode::KafkaStorageError));
    }
}

#[test]
fn a_presumed_tier_keeps_the_log_start_but_holds_up_no_deletion() {
    let mut stage = tiered(tail(80, 120, &EPOCHS));
    stage.view.tier = Some(Tier {
        is_stale: true,
        is_presumed: true,
        ..Tier::default()
    });
    stage.lead(5);
    stage.followers_join();
    stage.acknowledge_from(3, 120, 0);
    assert_eq!(starts(&stage), (0, 80));
    let (request, log_start) = (RequestId(7), LogStartOffset(30));
    stage.step(Event::DeleteRecords(DeleteRecords {
        request,
        before: Some(log_start.into()),
        timeout: Duration::from_secs(1),
    }));
    stage.step(Event::LogStartAdvanced { log_start });
    stage.step(Event::LogStartStored { log_start });
    stage.acknowledge_from(2, 120, 30);
    let result = Ok(log_start);
    let answer = [Effect::CompleteDeleteRecords { request, result }];
    assert_eq!(stage.acknowledge_from(3, 120, 30), answer);
}

#[test]
fn without_its_tier_a_log_begins_at_the_highest_local_start_of_the_isr() {
    let mut stage = leading_over_tail();
    stage.view.tier = None;
    stage.lead(6);
    assert_eq!(starts(&stage), (80, 80));
    stage.followers_join();
    stage.acknowledge_from(2, 120, 100);
    assert_eq!(starts(&stage), (100, 100));
}
