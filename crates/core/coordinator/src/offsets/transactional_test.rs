//! Offsets that are committed in transactions, from the call to the bytes in the log and back.

use std::sync::Arc;
use std::time::Duration;

use klamm_types::{ErrorCode, Moment, ProducerEpoch, ProducerId, Timestamp};

use super::testing::*;
use crate::batch::{BatchKind, Marker, Outcome, Producer};
use crate::call::{Call, CommitInTransaction, CommitOffsets, DeleteOffsets, ListGroups, Stability};
use crate::consumer::test_world;
use crate::logged::Logged;
use crate::reply::Reply;
use crate::settings::Settings;
use crate::shard::{At, Shard};
use crate::transactions::TransactionVersion;

/// A shard and its log.
struct Served {
    logged: Logged<Shard>,
    at: At,
}

fn shard() -> Shard {
    let topics = topics(&[("orders", 1, 3)]);
    Shard::new(Arc::new(Settings::default()), Arc::new(topics))
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    }
}

fn marker(producer: Producer, outcome: Outcome) -> Marker {
    Marker {
        producer,
        coordinator_epoch: 3,
        outcome,
    }
}

fn in_transaction(producer: Producer, offsets: CommitOffsets) -> Call {
    Call::CommitInTransaction(Box::new(CommitInTransaction {
        producer,
        last_marker: None,
        offsets,
    }))
}

impl Served {
    fn new() -> Served {
        let at = At {
            wall: Timestamp(WALL),
            pauses_expiry: false,
            ..At::default()
        };
        Served {
            logged: Logged::load(at, shard(), Vec::new()),
            at,
        }
    }

    fn reload(&mut self) {
        let log = std::mem::take(&mut self.logged.log);
        self.logged = Logged::load(self.at, shard(), log);
    }

    fn ask(&mut self, call: Call) -> Reply {
        self.logged.answer(self.at, call).unwrap()
    }

    fn commit(&mut self, call: Call) -> ErrorCode {
        match self.ask(call) {
            Reply::CommitOffsets(topics) => topics[0].partitions[0].1,
            other => panic!("{other:?}"),
        }
    }

    /// Commits an offset of partition 0 of `orders` in the producer's transaction.
    fn stage(&mut self, producer: Producer, offset: i64) -> ErrorCode {
        self.commit(in_transaction(producer, simple(vec![partition(0, offset)])))
    }

    fn plain(&mut self, offset: i64) -> ErrorCode {
        self.commit(Call::CommitOffsets(Box::new(simple(vec![partition(0, offset)]))))
    }

    fn end(&mut self, marker: Marker) -> ErrorCode {
        self.end_in(TransactionVersion::V1, marker)
    }

    fn end_in(&mut self, version: TransactionVersion, marker: Marker) -> ErrorCode {
        match self.ask(Call::EndTransaction(marker, version)) {
            Reply::EndTransaction(error) => error,
            other => panic!("{other:?}"),
        }
    }

    fn fetched(&mut self, stability: Stability) -> (i64, ErrorCode) {
        match self.ask(fetch(Some(&[("orders", &[0])]), stability)) {
            Reply::FetchOffsets(fetched) => {
                let found = &fetched.topics[0].partitions[0];
                (found.offset, found.error)
            }
            other => panic!("{other:?}"),
        }
    }
}

const FINE: ErrorCode = ErrorCode::None;

#[test]
fn an_offset_is_visible_from_the_commit_of_its_transaction_on() {
    for (outcome, then) in [(Outcome::Commit, 10), (Outcome::Abort, 5)] {
        let mut served = Served::new();
        served.plain(5);
        assert_eq!(served.stage(producer(1, 0), 10), FINE);
        for _ in 0..2 {
            assert_eq!(served.fetched(Stability::Any), (5, FINE));
            assert_eq!(
                served.fetched(Stability::Required),
                (-1, ErrorCode::UnstableOffsetCommit)
            );
            served.reload();
        }
        assert_eq!(served.end(marker(producer(1, 0), outcome)), FINE);
        for _ in 0..2 {
            assert_eq!(served.fetched(Stability::Required), (then, FINE), "{outcome:?}");
            served.reload();
        }
    }
}

#[test]
fn a_transaction_has_batches_of_its_own() {
    let mut served = Served::new();
    let own = producer(1, 0);
    served.plain(5);
    served.stage(own, 10);
    served.end(marker(own, Outcome::Commit));
    let kinds: Vec<(BatchKind, usize)> = served
        .logged
        .log
        .iter()
        .map(|(kind, batch)| (*kind, batch.len()))
        .collect();
    let expected = [
        (BatchKind::Plain, 1),
        (BatchKind::Transactional(own), 1),
        (BatchKind::Marker(marker(own, Outcome::Commit)), 0),
    ];
    assert_eq!(kinds, expected);
}

/// Trap: the marker comes last, but the offset that it makes visible is older.
#[test]
fn the_offset_that_is_last_in_the_log_wins() {
    let mut served = Served::new();
    served.stage(producer(1, 0), 10);
    served.plain(20);
    assert_eq!(
        served.fetched(Stability::Required),
        (20, FINE),
        "nothing can change it any more"
    );
    served.end(marker(producer(1, 0), Outcome::Commit));
    assert_eq!(served.fetched(Stability::Any), (20, FINE));
    served.reload();
    assert_eq!(
        served.fetched(Stability::Any),
        (20, FINE),
        "for the next coordinator too"
    );
    // Compaction removes the older record of the same key.
    served.logged.log.remove(0);
    served.reload();
    assert_eq!(served.fetched(Stability::Any), (20, FINE));

    served.stage(producer(1, 0), 30);
    served.stage(producer(2, 0), 40);
    served.end(marker(producer(2, 0), Outcome::Commit));
    served.end(marker(producer(1, 0), Outcome::Commit));
    assert_eq!(
        served.fetched(Stability::Any),
        (40, FINE),
        "the order of the markers does not matter"
    );
}

#[test]
fn an_outdated_producer_and_an_outdated_coordinator_are_refused() {
    let mut served = Served::new();
    served.stage(producer(1, 0), 10);
    assert_eq!(served.end(marker(producer(1, 1), Outcome::Abort)), FINE);
    served.reload();
    assert_eq!(served.stage(producer(1, 0), 11), ErrorCode::InvalidProducerEpoch);
    assert_eq!(served.stage(producer(1, 1), 12), FINE);
    let late = marker(producer(1, 0), Outcome::Commit);
    assert_eq!(served.end(late), ErrorCode::InvalidProducerEpoch);
    let old = Marker {
        coordinator_epoch: 2,
        ..marker(producer(1, 1), Outcome::Commit)
    };
    assert_eq!(served.end(old), ErrorCode::TransactionCoordinatorFenced);
    assert_eq!(served.fetched(Stability::Any), (-1, FINE));
}

/// In transaction version 1 the epoch stays, so only the order of events tells that the transaction is over.
#[test]
fn a_commit_that_is_overtaken_by_the_marker_is_refused() {
    let own = producer(1, 0);
    let mut served = Served::new();
    for outcome in [Outcome::Abort, Outcome::Commit] {
        let Reply::LastMarker(last) = served.ask(Call::LastMarker(own.id)) else {
            panic!("another reply");
        };
        let late = Call::CommitInTransaction(Box::new(CommitInTransaction {
            producer: own,
            last_marker: Some(last),
            offsets: simple(vec![partition(0, 10)]),
        }));
        assert_eq!(served.commit(late.clone()), FINE);
        served.end(marker(own, outcome));
        assert_eq!(served.commit(late), ErrorCode::InvalidTxnState);
        assert_eq!(
            served.fetched(Stability::Required).1,
            FINE,
            "nothing waits for a marker"
        );
    }
}

/// Java's producer gives up at STALE_MEMBER_EPOCH, but only aborts at ILLEGAL_GENERATION.
#[test]
fn members_are_told_of_a_rebalance_so_that_they_go_on() {
    let mut served = Served::new();
    let of = |member: &str, generation| {
        let call = CommitOffsets {
            group: test_world::GROUP.into(),
            ..of_member(member, generation)
        };
        in_transaction(producer(1, 0), call)
    };
    assert_eq!(
        served.commit(of("m", 3)),
        ErrorCode::IllegalGeneration,
        "there is no group"
    );
    let joined = served.ask(Call::ConsumerHeartbeat(Box::new(test_world::join("m", &["orders"]))));
    let Reply::ConsumerHeartbeat(joined) = joined else {
        panic!("{joined:?}");
    };
    assert_eq!(served.commit(of("m", joined.member_epoch)), FINE);
    assert_eq!(
        served.commit(of("m", joined.member_epoch + 1)),
        ErrorCode::IllegalGeneration
    );
    assert_eq!(served.commit(of("n", joined.member_epoch)), ErrorCode::UnknownMemberId);
    assert_eq!(served.commit(of("", -1)), FINE, "old clients name no member");
    for (group, error) in [
        (test_world::GROUP, ErrorCode::StaleMemberEpoch),
        ("absent", ErrorCode::GroupIdNotFound),
    ] {
        let with_topic_ids = CommitOffsets {
            group: group.into(),
            version: 10,
            ..of_member("m", joined.member_epoch + 1)
        };
        assert_eq!(served.commit(in_transaction(producer(1, 0), with_topic_ids)), error);
    }
}

#[test]
fn a_deleted_offset_does_not_come_back_with_the_transaction() {
    let deletions = [
        Call::DeleteGroup { group: "g".into() },
        Call::DeleteOffsets(DeleteOffsets {
            group: "g".into(),
            topics: vec![("orders".into(), vec![0])],
        }),
    ];
    for deletion in deletions {
        let mut served = Served::new();
        served.stage(producer(1, 0), 10);
        let listed = served.ask(Call::ListGroups(ListGroups::default()));
        assert!(
            matches!(&listed, Reply::ListGroups(groups) if groups.len() == 1),
            "{listed:?}"
        );
        match served.ask(deletion.clone()) {
            Reply::DeleteGroup(error) => assert_eq!(error, FINE),
            Reply::DeleteOffsets(deleted) => assert_eq!(deleted.topics[0].1, [(0, FINE)]),
            other => panic!("{other:?}"),
        }
        served.reload();
        served.end(marker(producer(1, 0), Outcome::Commit));
        assert_eq!(served.fetched(Stability::Required), (-1, FINE), "{deletion:?}");
    }
}

#[test]
fn an_offset_does_not_expire_while_a_transaction_replaces_it() {
    let mut served = Served::new();
    served.plain(5);
    served.stage(producer(1, 0), 10);
    served.at.moment = Moment(0) + Duration::from_secs(8 * 86_400);
    served.at.wall.0 += 8 * DAY_MS;
    served.logged.tick(served.at);
    served.logged.commit();
    assert_eq!(served.fetched(Stability::Any), (5, FINE));
    served.end(marker(producer(1, 0), Outcome::Abort));
    served.at.moment = served.at.moment + Duration::from_secs(600);
    served.logged.tick(served.at);
    served.logged.commit();
    assert_eq!(served.fetched(Stability::Any), (-1, FINE));
}

/// In transaction version 2 the next transaction has the epoch of the marker before.
#[test]
fn a_repeated_marker_does_not_end_the_next_transaction() {
    let mut served = Served::new();
    served.stage(producer(1, 0), 5);
    let first = marker(producer(1, 1), Outcome::Commit);
    assert_eq!(served.end_in(TransactionVersion::V2, first), FINE);
    assert_eq!(served.end_in(TransactionVersion::V2, first), FINE, "nothing is open");
    served.stage(producer(1, 1), 10);
    assert_eq!(
        served.end_in(TransactionVersion::V2, first),
        ErrorCode::InvalidProducerEpoch
    );
    assert_eq!(served.fetched(Stability::Any), (5, FINE));
    assert_eq!(
        served.end_in(TransactionVersion::V2, marker(producer(1, 2), Outcome::Commit)),
        FINE
    );
    assert_eq!(served.fetched(Stability::Any), (10, FINE));
}
