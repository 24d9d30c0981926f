//! Failed disks, damage, and flushes that the shell requests.

use klamm_types::{BrokerEpoch, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset};

use super::{Stage, completions, failed, flush, plain, restart, subscribed, truncated};
use crate::{
    Acks, Alarm, AppendId, Durability, Effect, Event, FlushId, IoFault, OpenedLog, ProducerTable, PushFailure,
    ReplaceReason, Role, SubscriptionNumber, event,
};

#[test]
fn a_failed_write_or_flush_stops_the_replica() {
    let fault = IoFault::Os(5);
    for failure in [
        Event::AppendFailed {
            append: AppendId(2),
            fault,
        },
        Event::FlushFailed {
            flush: FlushId(1),
            fault,
        },
    ] {
        let mut stage = Stage::leading();
        stage.produce(1, plain(1), Acks::All);
        stage.written(1);
        stage.produce(2, plain(1), Acks::All);
        let effects = stage.step(failure);
        let expected = [
            Effect::Raise(Alarm::DiskFailed),
            failed(1, ErrorCode::KafkaStorageError, -1, -1),
            failed(2, ErrorCode::KafkaStorageError, -1, -1),
            Effect::ReportDiskFailure(fault),
            Effect::RoleChanged { role: Role::Stopped },
        ];
        assert_eq!(effects, expected);
        let refusal = failed(3, ErrorCode::KafkaStorageError, -1, -1);
        assert_eq!(stage.produce(3, plain(1), Acks::All), [refusal]);
        stage.lead(6);
        assert_eq!(
            stage.replica.role(),
            Role::Stopped,
            "an election does not bring it back"
        );
        assert_eq!(
            stage.pass_ticking(500),
            [Effect::ReportDiskFailure(fault)],
            "repeated until an image shows it"
        );
        stage.image(|view| {
            view.leader = Some(NodeId(2));
            view.leader_epoch = LeaderEpoch(7);
            view.isr.remove(&NodeId(1));
        });
        for delay in [1000, 2000, 4000, 8000, 16_000, 16_000] {
            assert_eq!(stage.pass_ticking(delay - 1), []);
            assert_eq!(stage.pass_ticking(60_000), [Effect::Reopen]);
            stage.step(Event::Reopened(None));
        }
        assert_eq!(stage.pass_ticking(16_000), [Effect::Reopen]);
        let effects = stage.step(Event::Reopened(Some(Box::default())));
        assert_eq!(subscribed(&effects).1, Offset(0));
    }
}

#[test]
fn a_stopped_replica_claims_its_flushed_and_recovered_records() {
    for (is_flushed, end) in [(false, 10), (true, 11)] {
        let mut stage = Stage::with_log(10, 8);
        stage.lead(5);
        for request in [1, 2] {
            stage.produce(request, plain(1), Acks::All);
            stage.written(request);
        }
        if is_flushed {
            stage.flushed(1, 11);
        }
        assert_eq!(stage.replica.claimed_log().end, Offset(12));
        stage.step(Event::DiskFailed(IoFault::Unknown));
        let claimed = stage.replica.claimed_log();
        assert_eq!(claimed.end, Offset(end));
        assert_eq!(claimed.last_epoch == LeaderEpoch(5), is_flushed);
    }

    // The previous process may have acknowledged the records above the recovery point.
    let mut stage = Stage::open(OpenedLog {
        log_end: Offset(10),
        flushed: Offset(4),
        epochs: [(LeaderEpoch(1), Offset(0))].into_iter().collect(),
        ..OpenedLog::default()
    });
    stage.lead(5);
    stage.step(Event::DiskFailed(IoFault::Unknown));
    assert_eq!(stage.replica.claimed_log().end, Offset(10));
}

#[test]
fn a_flush_that_cannot_open_a_file_is_repeated() {
    let mut stage = Stage::leading();
    stage.produce(1, plain(1), Acks::None);
    stage.written(1);
    let failure = Event::FlushFailed {
        flush: FlushId(1),
        fault: IoFault::Shortage,
    };
    assert_eq!(stage.step(failure), []);
    assert_eq!(stage.pass_ticking(1000), [flush(1, 1)]);
}

#[test]
fn a_recovery_does_not_hide_known_damage() {
    let mut stage = Stage::with_log(10, 8);
    stage.view.isr.remove(&NodeId(1));
    stage.follow(2, 5);
    stage.step(Event::DiskFailed(IoFault::Unknown));
    stage.step(Event::DamageFound { from: Offset(4) });
    stage.step(Event::DamageReported);
    assert_eq!(stage.pass_ticking(1000), [Effect::Reopen]);
    let opened = OpenedLog {
        log_end: Offset(10),
        flushed: Offset(10),
        ..OpenedLog::default()
    };
    let effects = stage.step(Event::Reopened(Some(Box::new(opened))));
    assert_eq!(
        effects,
        [
            Effect::ReportDamage { from: Offset(4) },
            Effect::RoleChanged { role: Role::None }
        ]
    );
}

#[test]
fn a_leader_has_damage_repaired_and_hands_over_once_if_a_reader_keeps_waiting() {
    let mut stage = Stage::with_log(10, 8);
    stage.lead(5);
    let handover = Effect::AskToBeReplaced {
        leader_epoch: LeaderEpoch(5),
        reason: ReplaceReason::Damage,
    };
    for attempt in 0..5 {
        let effects = stage.step(Event::PushFailed(event::PushFailed {
            follower: NodeId(2),
            subscription: SubscriptionNumber(1),
            failure: PushFailure::Damaged { from: Offset(6) },
        }));
        assert_eq!(
            (&effects[0], effects.contains(&handover)),
            (&Effect::Repair, attempt == 2)
        );
        stage.pass(600);
    }
    assert_eq!(
        stage.replica.role(),
        Role::Leader {
            leader_epoch: LeaderEpoch(5)
        }
    );
}

#[test]
fn damage_is_reported_and_refetched_once_the_replica_counts_for_nothing() {
    let mut stage = Stage::with_log(10, 8);
    stage.lead(5);
    stage.produce(1, plain(1), Acks::All);
    stage.written(1);
    let effects = stage.step(Event::DamageFound { from: Offset(6) });
    assert_eq!(effects[0], Effect::Raise(Alarm::Damaged { from: Offset(6) }));
    assert_eq!(
        completions(&effects),
        [failed(1, ErrorCode::NotLeaderOrFollower, -1, -1)]
    );
    assert!(effects.contains(&Effect::ReportDamage { from: Offset(6) }));
    assert_eq!(stage.replica.role(), Role::None);
    stage.flushed(1, 11);

    let effects = stage.follow(2, 6);
    assert_eq!(
        effects,
        [],
        "an image alone is not enough: it may be older than the report"
    );
    stage.view.isr.remove(&NodeId(1));
    stage.step(Event::DamageReported);
    let effects = stage.image(|_| {});
    assert_eq!(effects, [Effect::Truncate { to: Offset(6) }]);
    assert_eq!(subscribed(&stage.step(truncated(0, 6))).1, Offset(6));
}

#[test]
fn damage_found_at_the_start_keeps_the_replica_out_of_every_role() {
    let mut stage = Stage::open(OpenedLog {
        log_end: Offset(10),
        flushed: Offset(10),
        damaged_from: Some(Offset(10)),
        ..OpenedLog::default()
    });
    stage.lead(5);
    assert_eq!(stage.replica.role(), Role::None);
    stage.step(Event::DamageReported);
    stage.image(|view| {
        view.leader = Some(NodeId(2));
        view.leader_epoch = LeaderEpoch(6);
        view.isr.remove(&NodeId(1));
    });
    let effects = stage.step(truncated(0, 10));
    assert!(matches!(effects[0], Effect::SubscribeTo(_)), "{effects:?}");
}

#[test]
fn the_replicated_level_counts_what_is_written_and_flushes_when_told() {
    let mut stage = Stage::marked().leading_replicated();
    stage.produce(1, plain(1), Acks::All);
    let effects = stage.written(1);
    assert!(
        !effects.iter().any(|effect| matches!(effect, Effect::Flush(_))),
        "{effects:?}"
    );
    stage.pushed(2, 1, 1);
    stage.pushed(3, 1, 1);
    stage.acknowledge(2, 1, 1, 0);
    assert_eq!(completions(&stage.acknowledge(3, 1, 1, 0)).len(), 1);
    assert_eq!(stage.replica.high_watermark(), HighWatermark(1));
    assert_eq!(stage.step(Event::FlushDue), [flush(1, 1)]);
    assert_eq!(stage.step(Event::FlushDue), [], "one at a time");
}

#[test]
fn a_replicated_topic_flushes_at_its_limits() {
    let mut stage = written_by_two();
    assert_eq!(stage.image(|view| view.settings.flush_limits.records = Some(3)), []);
    stage.produce(2, plain(1), Acks::All);
    assert!(stage.written(2).contains(&flush(1, 3)));

    let mut stage = written_by_two();
    stage.image(|view| view.settings.flush_limits.age = Some(std::time::Duration::from_millis(20)));
    assert!(!stage.pass_ticking(19).contains(&flush(1, 2)));
    assert!(stage.pass_ticking(2).contains(&flush(1, 2)));
}

#[test]
fn a_replicated_topic_is_flushed_before_a_sync_becomes_large() {
    let mut stage = written_by_two();
    stage.replica.limits.unflushed_bytes_max = plain(2).size() as u64 + 1;
    stage.produce(2, plain(1), Acks::All);
    assert!(stage.written(2).contains(&flush(1, 3)));
    stage.flushed(1, 3);
    stage.produce(3, plain(1), Acks::All);
    assert!(!stage.written(3).contains(&flush(2, 4)));
}

/// The leader and broker 2 have written two records, which nobody has to flush.
fn written_by_two() -> Stage {
    let mut stage = Stage::marked().leading_replicated();
    stage.produce(1, plain(2), Acks::All);
    stage.written_and_pushed(1, 2);
    stage.acknowledge(2, 1, 2, 0);
    stage
}

#[test]
fn a_stricter_level_counts_only_once_everything_is_flushed() {
    let mut stage = written_by_two();
    let effects = stage.image(|view| view.settings.durability = Durability::Fsync);
    assert_eq!(effects, [flush(1, 2)]);
    assert_eq!(completions(&stage.acknowledge(3, 1, 2, 0)), []);
    assert_eq!(stage.flushed(1, 2), [Effect::RemoveUnflushedMark]);
    stage.acknowledge(2, 1, 2, 2);
    assert_eq!(completions(&stage.acknowledge(3, 1, 2, 2)).len(), 1);
}

#[test]
fn a_stricter_level_takes_nothing_back_and_gives_time_to_flush() {
    let mut stage = written_by_two();
    assert_eq!(completions(&stage.acknowledge(3, 1, 2, 0)).len(), 1);
    // Even much later nothing is flushed, because nothing requires it.
    stage.pass_ticking(10_000);
    let effects = stage.image(|view| view.settings.durability = Durability::Fsync);
    assert_eq!(effects, [flush(1, 2)]);
    assert_eq!(stage.replica.high_watermark(), HighWatermark(2));
    assert_eq!(stage.pass_ticking(1_900), []);
    // The next record is acknowledged only after a flush of everything up to it.
    stage.produce(2, plain(1), Acks::All);
    stage.written_and_pushed(2, 3);
    stage.acknowledge(2, 1, 3, 0);
    assert_eq!(completions(&stage.acknowledge(3, 1, 3, 0)), []);
    stage.acknowledge(2, 1, 3, 3);
    stage.acknowledge(3, 1, 3, 3);
    let effects = stage.flushed(1, 2);
    assert!(
        !effects.contains(&Effect::RemoveUnflushedMark),
        "only after a flush of everything: {effects:?}"
    );
    let effects = stage.flushed(2, 3);
    assert_eq!(completions(&effects).len(), 1);
    assert!(effects.contains(&Effect::RemoveUnflushedMark), "{effects:?}");
}

#[test]
fn without_its_mark_a_replica_counts_what_is_flushed_at_any_level() {
    let mut stage = Stage::with_log(0, 0).leading_replicated();
    stage.produce(1, plain(1), Acks::All);
    let effects = stage.written(1);
    assert!(effects.contains(&Effect::SetUnflushedMark), "{effects:?}");
    assert!(effects.contains(&flush(1, 1)), "{effects:?}");
    stage.pushed(2, 1, 1);
    stage.pushed(3, 1, 1);
    stage.acknowledge(2, 1, 1, 0);
    assert_eq!(completions(&stage.acknowledge(3, 1, 1, 0)), []);
    assert_eq!(completions(&stage.step(Event::UnflushedMarkSet)).len(), 1);
    stage.flushed(1, 1);
    // Back at `fsync` the mark is removed, and it no longer counts while that is pending.
    assert_eq!(
        stage.image(|view| view.settings.durability = Durability::Fsync),
        [Effect::RemoveUnflushedMark]
    );
    assert_eq!(
        stage.image(|view| view.settings.durability = Durability::Replicated),
        []
    );
    let effects = stage.produce(2, plain(1), Acks::All);
    assert!(!effects.contains(&Effect::SetUnflushedMark), "{effects:?}");
    stage.written(2);
    assert_eq!(stage.step(Event::UnflushedMarkRemoved), [Effect::SetUnflushedMark]);
}

#[test]
fn a_mark_found_at_the_start_stays_until_a_registration_has_told_of_it() {
    let marked = OpenedLog {
        log_end: Offset(3),
        flushed: Offset(1),
        epochs: [(LeaderEpoch(1), Offset(0))].into_iter().collect(),
        unflushed_mark: true,
        ..OpenedLog::default()
    };
    let mut stage = Stage::unregistered(marked);
    // The image shows the registration of the former process and the durability `fsync`.
    assert_eq!(stage.image(|view| view.leader = Some(NodeId(2))), [flush(1, 3)]);
    assert_eq!(
        stage.flushed(1, 3),
        [],
        "what is left is flushed, what the machine lost is untold"
    );
    assert_eq!(stage.image(|view| view.isr.clear()), []);
    let broker_epoch = BrokerEpoch(14);
    assert_eq!(
        stage.step(Event::Registered { broker_epoch }),
        [Effect::RemoveUnflushedMark]
    );
    assert_eq!(stage.step(Event::UnflushedMarkRemoved), []);
}

#[test]
fn a_mark_that_cannot_be_set_stops_the_replica() {
    let mut stage = Stage::with_log(0, 0).leading_replicated();
    stage.produce(1, plain(1), Acks::All);
    stage.written(1);
    stage.step(Event::UnflushedMarkFailed(IoFault::Shortage));
    assert!(stage.pass_ticking(100).contains(&Effect::SetUnflushedMark));
    stage.produce(1, plain(1), Acks::All);
    let effects = stage.step(Event::UnflushedMarkFailed(IoFault::Unknown));
    assert_eq!(completions(&effects), [failed(1, ErrorCode::KafkaStorageError, -1, -1)]);
    assert_eq!(stage.step(Event::UnflushedMarkSet), []);
    assert_eq!(stage.replica.role(), Role::Stopped);
}

#[test]
fn damage_below_the_log_start_is_left_behind_with_the_whole_log() {
    let mut stage = Stage::open(OpenedLog {
        log_start: LogStartOffset(20),
        log_end: Offset(30),
        flushed: Offset(30),
        producers: ProducerTable::new(Offset(30)),
        damaged_from: Some(Offset(5)),
        ..OpenedLog::default()
    });
    stage.step(Event::DamageReported);
    let effects = stage.image(|view| {
        view.leader = Some(NodeId(2));
        view.isr.remove(&NodeId(1));
    });
    assert_eq!(effects, [restart(20)]);
    assert_eq!(subscribed(&stage.step(truncated(20, 20))).1, Offset(20));
}
