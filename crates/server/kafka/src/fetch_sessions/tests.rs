//! Fetch sessions as values: what they remember, what they leave out, and who has to make room.

use std::sync::Arc;

use klamm_types::{LeaderEpoch, Offset, Uuid};

use super::*;

const LIMITS: Limits = Limits {
    sessions_max: 3,
    memory_bytes_max: 1 << 20,
};
/// Ids are drawn as half of this number.
const DRAW: u32 = 20;

fn at(seconds: u64) -> Moment {
    Moment::default() + Duration::from_secs(seconds)
}

fn asked(partition: i32, offset: i64) -> Asked {
    Asked {
        topic: TopicRef::Id(Uuid::from_u128(1)),
        partition,
        fetch_offset: Offset(offset),
        current_leader_epoch: LeaderEpoch::NONE,
        last_fetched_epoch: LeaderEpoch::NONE,
        max_bytes: 100,
    }
}

fn all(count: i32) -> Vec<Asked> {
    (0..count).map(|partition| asked(partition, 0)).collect()
}

fn quiet(high_watermark: i64) -> Found {
    Found {
        offsets: Told {
            high_watermark,
            log_start_offset: 0,
            last_stable_offset: None,
        },
        any_records: false,
        urgent: false,
    }
}

fn records(high_watermark: i64) -> Found {
    Found {
        any_records: true,
        ..quiet(high_watermark)
    }
}

fn opening(session_id: i32, epoch: i32, listed: Vec<Asked>) -> Opening {
    Opening {
        session_id,
        epoch,
        by_id: true,
        listed,
        forgotten: Vec::new(),
    }
}

/// Begins a session about partitions without records.
fn begin(sessions: &mut Sessions, now: Moment, partitions: i32) -> i32 {
    let asked = all(partitions);
    let found = vec![quiet(0); asked.len()];
    sessions.create(now, DRAW, true, &asked, &found)
}

fn places(asked: &[Asked]) -> Vec<(i32, i64)> {
    asked
        .iter()
        .map(|asked| (asked.partition, asked.fetch_offset.0))
        .collect()
}

/// What the figures say must be what is there.
fn check(sessions: &Sessions) {
    let held = || sessions.sessions.values().map(|session| &session.partitions);
    assert_eq!(sessions.partitions, held().map(Partitions::len).sum::<usize>());
    assert_eq!(
        sessions.memory_bytes,
        held().map(Partitions::memory_bytes).sum::<usize>()
    );
    assert_eq!(sessions.by_use.len(), sessions.sessions.len());
    assert!(sessions.by_size.len() <= sessions.sessions.len());
    assert!(sessions.sessions.len() <= sessions.limits.sessions_max);
    assert!(sessions.memory_bytes <= sessions.limits.memory_bytes_max);
}

#[test]
fn a_request_lists_changes_and_a_response_news() {
    let mut sessions = Sessions::new(LIMITS);
    let (context, listed) = sessions.open(at(0), opening(0, 0, all(3))).unwrap();
    assert_eq!((context, listed.len()), (Context::Full { by_id: true }, 3));
    let id = sessions.create(at(0), DRAW, true, &listed, &[quiet(5), quiet(5), quiet(5)]);
    assert_eq!(id, 10);

    let (context, read) = sessions.open(at(1), opening(id, 1, Vec::new())).unwrap();
    let incremental = |next_epoch| Context::Incremental {
        session_id: id,
        next_epoch,
    };
    assert_eq!((context, read), (incremental(2), listed));
    let found = [quiet(5), records(7), quiet(6)];
    assert_eq!(sessions.select(id, 2, &found), Ok(vec![false, true, true]));

    // Partition 1 had records and is read last. The client goes on behind them, adds a partition and forgets one.
    let mut change = opening(id, 2, vec![asked(1, 7), asked(9, 4)]);
    change.forgotten = vec![(TopicRef::Id(Uuid::from_u128(1)), 0)];
    let (context, read) = sessions.open(at(2), change).unwrap();
    assert_eq!((context, places(&read)), (incremental(3), vec![(2, 0), (1, 7), (9, 4)]));
    let found = [quiet(6), quiet(7), quiet(0)];
    assert_eq!(sessions.select(id, 3, &found), Ok(vec![false, false, true]));
    check(&sessions);
    let expected = Usage {
        entries: 1,
        bytes: sessions.memory_bytes,
        partitions: 3,
        evicted: 0,
    };
    assert_eq!(sessions.usage(), expected);
}

#[test]
fn what_has_changed_is_told_once_and_errors_each_time() {
    let mut sessions = Sessions::new(LIMITS);
    let id = begin(&mut sessions, at(0), 1);
    let failed = Found {
        urgent: true,
        ..quiet(-1)
    };
    let mut found = quiet(0);
    type Step<'a> = (&'a str, &'a dyn Fn(&mut Found), bool);
    let steps: [Step<'_>; 13] = [
        ("nothing", &|_| {}, false),
        ("high watermark", &|found| found.offsets.high_watermark = 1, true),
        ("nothing again", &|_| {}, false),
        ("log start", &|found| found.offsets.log_start_offset = 1, true),
        ("stable", &|found| found.offsets.last_stable_offset = Some(0), true),
        ("nothing but offsets", &|_| {}, false),
        ("records", &|found| found.any_records = true, true),
        ("the same records", &|_| {}, true),
        ("records read", &|found| found.any_records = false, false),
        ("an error", &|found| *found = failed, true),
        ("the same error", &|_| {}, true),
        ("its end", &|found| *found = quiet(1), true),
        ("nothing at last", &|_| {}, false),
    ];
    for ((what, change, told), epoch) in steps.into_iter().zip(1..) {
        change(&mut found);
        sessions.open(at(0), opening(id, epoch, Vec::new())).unwrap();
        assert_eq!(sessions.select(id, epoch + 1, &[found]), Ok(vec![told]), "{what}");
    }
}

#[test]
fn requests_that_do_not_continue_a_session_are_refused() {
    let mut sessions = Sessions::new(LIMITS);
    let id = begin(&mut sessions, at(0), 2);
    let mut refused = |session_id, epoch, by_id| {
        let mut request = opening(session_id, epoch, all(1));
        request.by_id = by_id;
        sessions.open(at(0), request).unwrap_err()
    };
    assert_eq!(refused(0, 1, true), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(refused(id + 1, 1, true), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(refused(id, 2, true), ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(refused(id, -2, true), ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(refused(id, 1, false), ErrorCode::FetchSessionTopicIdError);
    // None of them has changed the session.
    let (_, read) = sessions.open(at(0), opening(id, 1, Vec::new())).unwrap();
    assert_eq!(read.len(), 2);
}

#[test]
fn of_two_requests_at_the_same_time_the_later_one_counts() {
    let mut sessions = Sessions::new(LIMITS);
    let id = begin(&mut sessions, at(0), 1);
    sessions.open(at(0), opening(id, 1, Vec::new())).unwrap();
    sessions.open(at(0), opening(id, 2, Vec::new())).unwrap();
    let found = [records(4)];
    assert_eq!(sessions.select(id, 2, &found), Err(ErrorCode::InvalidFetchSessionEpoch));
    assert_eq!(sessions.select(id, 3, &found), Ok(vec![true]));
    sessions.open(at(0), opening(id, 3, Vec::new())).unwrap();
    sessions.open(at(0), opening(id, 0, Vec::new())).unwrap();
    assert_eq!(sessions.select(id, 4, &found), Err(ErrorCode::FetchSessionIdNotFound));
}

#[test]
fn a_session_ends_with_its_last_partition_or_on_request() {
    for epoch in [-1, 0, 1] {
        let mut sessions = Sessions::new(LIMITS);
        let id = begin(&mut sessions, at(0), 1);
        let mut request = opening(id, epoch, Vec::new());
        request.forgotten = vec![(TopicRef::Id(Uuid::from_u128(1)), 0)];
        let (context, read) = sessions.open(at(0), request).unwrap();
        let expected = if epoch == 0 {
            Context::Full { by_id: true }
        } else {
            Context::Sessionless
        };
        assert_eq!((context, read.len()), (expected, 0));
        assert_eq!(sessions.usage(), Usage::default());
        check(&sessions);
    }
}

#[test]
fn epochs_begin_anew_after_the_largest() {
    let mut sessions = Sessions::new(LIMITS);
    let id = begin(&mut sessions, at(0), 1);
    sessions.sessions.get_mut(&id).unwrap().epoch = i32::MAX;
    let (context, _) = sessions.open(at(0), opening(id, i32::MAX, Vec::new())).unwrap();
    let expected = Context::Incremental {
        session_id: id,
        next_epoch: 1,
    };
    assert_eq!(context, expected);
}

#[test]
fn a_full_cache_gives_way_to_the_unused_and_to_the_larger() {
    let mut sessions = Sessions::new(LIMITS);
    let ids: Vec<i32> = (0..3).map(|more| begin(&mut sessions, at(0), 2 + more)).collect();
    assert_eq!(ids, [10, 11, 12]);
    assert_eq!(begin(&mut sessions, at(120), 50), 0, "all are young and in use");
    for id in [10, 11, 12] {
        sessions.open(at(121), opening(id, 1, Vec::new())).unwrap();
    }
    assert_eq!(begin(&mut sessions, at(122), 2), 0, "none is smaller");
    assert_eq!(begin(&mut sessions, at(122), 3), 10);
    assert_eq!(sessions.sessions[&10].partitions.len(), 3, "the smallest was replaced");
    sessions.open(at(200), opening(11, 2, Vec::new())).unwrap();
    sessions.open(at(200), opening(10, 1, Vec::new())).unwrap();
    assert_eq!(begin(&mut sessions, at(242), 1), 12, "unused for more than two minutes");
    assert_eq!(sessions.usage().evicted, 2);
    check(&sessions);
}

#[test]
fn memory_is_bounded_whatever_clients_ask_for() {
    let one = Partitions::new(&all(1), &[quiet(0)]).memory_bytes();
    let limits = Limits {
        sessions_max: 100,
        memory_bytes_max: 10 * one,
    };
    let mut sessions = Sessions::new(limits);
    assert_eq!(begin(&mut sessions, at(0), 11), 0);
    let id = begin(&mut sessions, at(0), 6);
    assert_ne!(id, 0);
    assert_eq!(begin(&mut sessions, at(0), 5), 0);
    assert_ne!(begin(&mut sessions, at(0), 4), 0);
    check(&sessions);
    let grown = sessions.open(at(0), opening(id, 1, all(7)));
    assert_eq!(grown, Err(ErrorCode::FetchSessionIdNotFound));
    let expected = Usage {
        entries: 1,
        bytes: sessions.memory_bytes,
        partitions: 4,
        evicted: 1,
    };
    assert_eq!(sessions.usage(), expected);

    let mut long = asked(0, 0);
    long.topic = TopicRef::Name(Arc::from("n".repeat(10 * one)));
    assert_eq!(sessions.create(at(0), DRAW, false, &[long], &[quiet(0)]), 0);
    let none = Limits {
        sessions_max: 0,
        ..LIMITS
    };
    assert_eq!(begin(&mut Sessions::new(none), at(0), 1), 0);
}

#[test]
fn no_partition_starves_behind_busy_ones() {
    let mut sessions = Sessions::new(LIMITS);
    let id = begin(&mut sessions, at(0), 4);
    let mut served = Vec::new();
    for epoch in 1..=8 {
        let (_, read) = sessions.open(at(0), opening(id, epoch, Vec::new())).unwrap();
        // All have records, but a response has room for those of one.
        served.push(read[0].partition);
        let found = [records(9), quiet(9), quiet(9), quiet(9)];
        sessions.select(id, epoch + 1, &found).unwrap();
    }
    assert_eq!(served, [0, 1, 2, 3, 0, 1, 2, 3]);
}
