//! The rules of transactions, as tables of values.

use std::time::Duration;

use klamm_types::{ErrorCode, ProducerEpoch, ProducerId};

use super::testing::{Bench, WALL, add, end, init, producer, topic};
use super::{
    AddPartitions, Call, Change, End, Event, Init, Listed, MarkerAnswer, Record, Reply, Settings, State, Transaction,
    TransactionFilter, TransactionVersion, Verify,
};
use crate::batch::Outcome::{Abort, Commit};
use crate::batch::{Outcome, Producer};
use crate::serving::Coordinator;

const SECOND: Duration = Duration::from_secs(1);
const NEW: Producer = Producer::NONE;

/// A bench whose transactional id `t` has this state.
fn in_state(state: State, of: Producer, change: impl FnOnce(&mut Transaction)) -> Bench {
    let mut bench = Bench::new();
    let mut transaction = Transaction {
        producer: of,
        previous_id: ProducerId::NONE,
        next_id: ProducerId::NONE,
        last_epoch: ProducerEpoch::NONE,
        timeout_ms: 60_000,
        state,
        partitions: if state.is_over() {
            super::Partitions::new()
        } else {
            topic(&[0])
        },
        updated_ms: WALL,
        started_ms: WALL,
        transaction_version: TransactionVersion::V1,
    };
    change(&mut transaction);
    bench.log.push(Record {
        id: "t".into(),
        value: Some(transaction),
    });
    bench.reload();
    bench
}

#[test]
fn a_transaction_of_version_1_keeps_its_epoch() {
    let mut bench = Bench::new();
    let (error, own) = bench.init(NEW);
    assert_eq!((error, own), (ErrorCode::None, producer(101, 0)));
    for outcome in [Commit, Abort] {
        assert_eq!(bench.add(own), ErrorCode::None);
        assert_eq!(bench.end(own, outcome, 4), (ErrorCode::None, own));
        assert!(bench.state().is_prepared());
        let markers = bench.write_markers(MarkerAnswer::Written);
        assert_eq!(markers, [format!("orders-0 {outcome:?} 101/0")]);
        assert!(bench.state().is_over());
    }
}

#[test]
fn an_end_from_an_abandoned_connection_does_not_end_the_next_transaction() {
    let over = |number, mut call| {
        if let Call::End(End { connection, .. }) | Call::AddPartitions(AddPartitions { connection, .. }) = &mut call {
            *connection = Some(number);
        }
        call
    };
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    for ending in [2, 3] {
        bench.answer(over(2, add(own, &[0])));
        bench.answer(over(1, add(own, &[1])));
        let delayed = bench.answer(over(1, end(own, Commit, 4)));
        assert_eq!(delayed, Reply::End(End::STALE_CONNECTION, NEW));
        bench.answer(over(ending, end(own, Abort, 4)));
        assert_eq!(bench.state(), State::PrepareAbort);
        bench.write_markers(MarkerAnswer::Written);
    }
}

#[test]
fn a_transaction_of_version_2_raises_the_epoch() {
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    bench.add(own);
    let next = producer(101, 1);
    assert_eq!(bench.end(own, Commit, 5), (ErrorCode::None, next));
    assert_eq!(bench.write_markers(MarkerAnswer::Written), ["orders-0 Commit 101/1"]);
    assert_eq!(
        bench.add(own),
        ErrorCode::ProducerFenced,
        "the epoch of the last transaction"
    );
    assert_eq!(bench.add(next), ErrorCode::None);
}

/// The state, what is called, and the answer. Where the call waits, there is none.
#[test]
fn the_end_of_a_transaction_by_state() {
    use ErrorCode::{InvalidProducerIdMapping, InvalidTxnState, None as Fine, ProducerFenced};
    let table = [
        // Transaction version 1: request version 4.
        (State::Empty, 5, 4, Commit, Some(InvalidTxnState)),
        (State::Empty, 5, 4, Abort, Some(InvalidTxnState)),
        (State::Ongoing, 5, 4, Commit, Some(Fine)),
        (State::Ongoing, 5, 4, Abort, Some(Fine)),
        (State::Ongoing, 4, 4, Commit, Some(ProducerFenced)),
        (State::Ongoing, 6, 4, Commit, Some(ProducerFenced)),
        (State::PrepareCommit, 5, 4, Commit, None),
        (State::PrepareCommit, 5, 4, Abort, Some(InvalidTxnState)),
        (State::PrepareAbort, 5, 4, Abort, None),
        (State::PrepareAbort, 5, 4, Commit, Some(InvalidTxnState)),
        (State::CompleteCommit, 5, 4, Commit, Some(Fine)),
        (State::CompleteCommit, 5, 4, Abort, Some(InvalidTxnState)),
        (State::CompleteAbort, 5, 4, Abort, Some(Fine)),
        (State::CompleteAbort, 5, 4, Commit, Some(InvalidTxnState)),
        // Transaction version 2: a repetition names the epoch before.
        (State::Empty, 5, 5, Commit, Some(InvalidTxnState)),
        (State::Empty, 5, 5, Abort, Some(Fine)),
        (State::Ongoing, 5, 5, Commit, Some(Fine)),
        (State::Ongoing, 4, 5, Commit, Some(ProducerFenced)),
        (State::PrepareCommit, 4, 5, Commit, None),
        (State::PrepareCommit, 4, 5, Abort, Some(InvalidTxnState)),
        (State::PrepareCommit, 5, 5, Abort, None),
        (State::PrepareAbort, 4, 5, Abort, None),
        (State::CompleteCommit, 4, 5, Commit, Some(Fine)),
        (State::CompleteCommit, 4, 5, Abort, Some(InvalidTxnState)),
        (State::CompleteCommit, 5, 5, Commit, Some(InvalidTxnState)),
        (State::CompleteCommit, 5, 5, Abort, Some(Fine)),
        (State::CompleteCommit, 3, 5, Commit, Some(ProducerFenced)),
        (State::CompleteAbort, 4, 5, Abort, Some(Fine)),
        (State::CompleteAbort, 4, 5, Commit, Some(InvalidTxnState)),
    ];
    for (state, epoch, version, outcome, expected) in table {
        let case = format!("{state:?}, epoch {epoch}, version {version}, {outcome:?}");
        let mut bench = in_state(state, producer(7, 5), |transaction| {
            transaction.transaction_version = if version == 5 {
                TransactionVersion::V2
            } else {
                TransactionVersion::V1
            };
        });
        let id = bench.call(end(producer(7, epoch), outcome, version));
        let answer = bench.answer_to(id).map(|reply| match reply {
            Reply::End(error, _) => error,
            other => panic!("{other:?}"),
        });
        assert_eq!(answer, expected, "{case}");
        let (error, _) = bench.end(producer(8, epoch), outcome, version);
        assert_eq!(error, InvalidProducerIdMapping, "{case}");
    }
}

#[test]
fn a_repeated_end_gets_the_same_answer() {
    let mut bench = in_state(State::Ongoing, producer(7, 5), |_| {});
    let first = bench.end(producer(7, 5), Commit, 5);
    bench.write_markers(MarkerAnswer::Written);
    assert_eq!(bench.end(producer(7, 5), Commit, 5), first);
    bench.reload();
    assert_eq!(
        bench.end(producer(7, 5), Commit, 5),
        first,
        "also by the next coordinator"
    );
}

/// The last epoch of an id is the one below the highest number: one more is left to fence it.
#[test]
fn when_the_epochs_are_used_up_there_is_a_new_id() {
    let last = producer(7, i16::MAX - 1);
    let mut bench = in_state(State::CompleteCommit, last, |_| {});
    let (error, next) = bench.init(NEW);
    assert_eq!((error, next.epoch), (ErrorCode::None, ProducerEpoch(0)));
    assert_ne!(next.id, last.id);

    let mut bench = in_state(State::Ongoing, last, |_| {});
    let (error, next) = bench.end(last, Commit, 5);
    assert_eq!((error, next.epoch), (ErrorCode::None, ProducerEpoch(0)));
    let early = bench.call(add(next, &[0]));
    assert_eq!(bench.answer_to(early), None, "it waits for the markers");
    assert_eq!(bench.write_markers(MarkerAnswer::Written), ["orders-0 Commit 7/32767"]);
    assert_eq!(bench.answer_to(early), Some(Reply::AddPartitions(ErrorCode::None)));

    let mut bench = in_state(State::Ongoing, last, |_| {});
    let (_, next) = bench.end(last, Commit, 5);
    bench.write_markers(MarkerAnswer::Written);
    assert_eq!(bench.end(last, Commit, 5), (ErrorCode::None, next), "a repeated call");
}

#[test]
fn without_spare_ids_a_new_producer_is_asked_to_come_again() {
    let mut bench = Bench::new();
    let taken = bench.shard.clone();
    let spare = Change::IdsTaken(2);
    bench.shard.apply(bench.at, &[spare]);
    let id = crate::CallId(9);
    let decided = bench.shard.decide(bench.at, Event::Call(id, init(NEW)));
    let again = Reply::Init(ErrorCode::CoordinatorLoadInProgress, NEW);
    assert_eq!((decided.replies, decided.changes), (vec![(id, again)], Vec::new()));
    bench.shard = taken;
    assert_eq!(bench.init(NEW).0, ErrorCode::None);
}

#[test]
fn who_may_go_on_after_an_error() {
    let mut bench = Bench::new();
    let (_, first) = bench.init(NEW);
    let (error, second) = bench.init(first);
    assert_eq!((error, second), (ErrorCode::None, producer(101, 1)));
    assert_eq!(bench.init(first), (ErrorCode::None, second), "it has missed the answer");
    assert_eq!(bench.init(producer(101, 7)).0, ErrorCode::ProducerFenced);
    assert_eq!(bench.init(producer(9, 1)).0, ErrorCode::ProducerFenced);
    let (_, newer) = bench.init(NEW);
    assert_eq!(newer, producer(101, 2));
    assert_eq!(
        bench.init(second).0,
        ErrorCode::ProducerFenced,
        "another producer has come"
    );
    let old = Call::Init(Init {
        id: "t".into(),
        timeout_ms: 1,
        current: second,
        version: 3,
    });
    let reply = bench.answer(old);
    assert_eq!(
        reply,
        Reply::Init(ErrorCode::InvalidProducerEpoch, NEW),
        "version 3 knows no other error"
    );
}

#[test]
fn bad_requests_for_a_producer_id() {
    let ask = |id: &str, timeout_ms, current| {
        let mut bench = Bench::new();
        let call = Init {
            id: id.into(),
            timeout_ms,
            current,
            version: 5,
        };
        match bench.answer(Call::Init(call)) {
            Reply::Init(error, _) => error,
            other => panic!("{other:?}"),
        }
    };
    assert_eq!(ask("", 1, NEW), ErrorCode::InvalidRequest);
    assert_eq!(ask("t", 1, producer(7, -1)), ErrorCode::InvalidRequest);
    assert_eq!(ask("t", 1, producer(-1, 7)), ErrorCode::InvalidRequest);
    for timeout in [i32::MIN, -1, 0, 900_001, i32::MAX] {
        assert_eq!(
            ask("t", timeout, NEW),
            ErrorCode::InvalidTransactionTimeout,
            "{timeout}"
        );
    }
    assert_eq!(ask("t", 900_000, NEW), ErrorCode::None);
}

#[test]
fn a_new_producer_aborts_the_transaction_of_the_old_one() {
    let mut bench = Bench::new();
    let (_, old) = bench.init(NEW);
    bench.add(old);
    let id = bench.call(init(NEW));
    assert_eq!(bench.answer_to(id), None, "it waits for the abort");
    assert_eq!(bench.write_markers(MarkerAnswer::Written), ["orders-0 Abort 101/1"]);
    let new = producer(101, 2);
    assert_eq!(bench.answer_to(id), Some(Reply::Init(ErrorCode::None, new)));
    assert_eq!(bench.add(old), ErrorCode::ProducerFenced);
    assert_eq!(bench.end(old, Commit, 4).0, ErrorCode::ProducerFenced);
}

/// Trap 11: transactions back to back never see the end of the one before.
#[test]
fn the_next_transaction_waits_for_the_markers_of_the_last() {
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    bench.add(own);
    for _ in 0..100 {
        assert_eq!(bench.end(own, Commit, 4).0, ErrorCode::None);
        // Brokers may call for each partition.
        let next: Vec<_> = (0..20).map(|partition| bench.call(add(own, &[partition]))).collect();
        assert_eq!(bench.inbox, []);
        let records = bench.log.len();
        bench.write_markers(MarkerAnswer::Written);
        assert_eq!(bench.log.len(), records + 1, "the end of one and the begin of the next");
        let added = Reply::AddPartitions(ErrorCode::None);
        let answers: Vec<_> = next.into_iter().map(|id| (id, added.clone())).collect();
        assert_eq!(std::mem::take(&mut bench.inbox), answers);
    }
}

#[test]
fn who_waits_too_long_or_with_too_many_is_told() {
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    bench.add(own);
    bench.end(own, Commit, 4);
    let waiting: Vec<_> = (0..Settings::default().parked_max)
        .map(|_| bench.call(add(own, &[0])))
        .collect();
    assert_eq!(bench.add(own), ErrorCode::ConcurrentTransactions, "one too many");
    bench.pass(Duration::from_millis(4999));
    assert_eq!(bench.inbox, []);
    bench.pass(Duration::from_millis(1));
    let told = Reply::AddPartitions(ErrorCode::ConcurrentTransactions);
    assert_eq!(
        bench.inbox,
        waiting.into_iter().map(|id| (id, told.clone())).collect::<Vec<_>>()
    );
}

#[test]
fn markers_are_asked_for_until_they_are_written() {
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    bench.answer(add(own, &[0, 1]));
    bench.end(own, Commit, 4);
    let both = ["orders-0 Commit 101/0", "orders-1 Commit 101/0"];
    for _ in 0..50 {
        let failed = MarkerAnswer::Failed(ErrorCode::NotLeaderOrFollower);
        assert_eq!(bench.write_markers(failed), both);
        assert!(bench.effects.is_empty(), "there is a pause");
        bench.pass(Duration::from_millis(100));
    }
    bench.reload();
    assert!(bench.effects.is_empty());
    bench.pass(Duration::ZERO);
    assert_eq!(
        bench.write_markers(MarkerAnswer::Written),
        both,
        "by the next coordinator"
    );
    assert_eq!(bench.state(), State::CompleteCommit);
}

#[test]
fn a_deleted_topic_holds_no_transaction_open() {
    let mut bench = in_state(State::PrepareAbort, producer(7, 5), |_| {});
    bench.pass(Duration::ZERO);
    bench.write_markers(MarkerAnswer::Deleted);
    assert_eq!(bench.state(), State::CompleteAbort);
}

#[test]
fn a_leader_asks_whether_a_partition_belongs_to_the_transaction() {
    let ask = |bench: &mut Bench, producer| {
        let call = Verify {
            id: "t".into(),
            producer,
            partitions: topic(&[0, 1]),
        };
        match bench.answer(Call::Verify(call)) {
            Reply::Verify(answers) => answers.into_iter().map(|(_, _, error)| error).collect::<Vec<_>>(),
            other => panic!("{other:?}"),
        }
    };
    let mut bench = in_state(State::Ongoing, producer(7, 5), |_| {});
    assert_eq!(
        ask(&mut bench, producer(7, 5)),
        [ErrorCode::None, ErrorCode::TransactionAbortable]
    );
    assert_eq!(ask(&mut bench, producer(7, 4)), [ErrorCode::ProducerFenced; 2]);
    assert_eq!(
        ask(&mut bench, producer(8, 5)),
        [ErrorCode::InvalidProducerIdMapping; 2]
    );
    bench.end(producer(7, 5), Commit, 4);
    assert_eq!(ask(&mut bench, producer(7, 5)), [ErrorCode::ConcurrentTransactions; 2]);
    assert_eq!(
        ask(&mut Bench::new(), producer(7, 5)),
        [ErrorCode::InvalidProducerIdMapping; 2]
    );
}

#[test]
fn transactions_are_listed_by_every_filter() {
    let mut bench = in_state(State::Ongoing, producer(7, 5), |_| {});
    bench.pass(SECOND);
    let mut list = |filter: TransactionFilter| match bench.answer(Call::List(filter)) {
        Reply::List(Listed {
            error,
            unknown_states,
            transactions,
        }) => (error, unknown_states, transactions.len()),
        other => panic!("{other:?}"),
    };
    let fine = |count| (ErrorCode::None, Vec::new(), count);
    let all = TransactionFilter::default;
    let states = |states: &[&str]| TransactionFilter {
        states: states.iter().map(|state| (*state).to_owned()).collect(),
        ..all()
    };
    assert_eq!(list(all()), fine(1));
    assert_eq!(list(states(&["Ongoing"])), fine(1));
    assert_eq!(list(states(&["Empty"])), fine(0));
    assert_eq!(list(states(&["Odd"])), (ErrorCode::None, vec!["Odd".to_owned()], 0));
    for (id, count) in [(7, 1), (8, 0)] {
        assert_eq!(
            list(TransactionFilter {
                producer_ids: std::sync::Arc::new([id].into()),
                ..all()
            }),
            fine(count)
        );
    }
    for (open, count) in [(999, 1), (1000, 0)] {
        assert_eq!(
            list(TransactionFilter {
                open_longer_than_ms: Some(open),
                ..all()
            }),
            fine(count)
        );
    }
}

#[test]
fn a_transaction_is_described() {
    let mut bench = in_state(State::Ongoing, producer(7, 5), |_| {});
    let mut describe = |id: &str| match bench.answer(Call::Describe { id: id.into() }) {
        Reply::Describe(described) => (described.error, described.state, described.partitions),
        other => panic!("{other:?}"),
    };
    assert_eq!(describe("t"), (ErrorCode::None, Some(State::Ongoing), topic(&[0])));
    assert_eq!(describe("u").0, ErrorCode::TransactionalIdNotFound);
    assert_eq!(describe("").0, ErrorCode::InvalidRequest);
}

/// Every field but the one that is not stored, in both versions of the record.
#[test]
fn records_come_back_from_bytes() {
    for (transaction_version, version) in [(TransactionVersion::V1, 0), (TransactionVersion::V2, 1)] {
        for state in State::ALL {
            let bench = in_state(state, producer(7, 5), |transaction| {
                transaction.transaction_version = transaction_version
            });
            let record = bench.log[0].clone();
            let (key, value) = record.to_bytes().unwrap();
            assert_eq!(value.as_ref().unwrap()[..2], [0, version]);
            assert_eq!(Record::from_bytes(Some(&key), value.as_ref()), Ok(record));
        }
    }
}

/// The call may come in any order; what was decided stays decided.
#[test]
fn an_old_coordinators_answer_ends_no_later_transaction() {
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    bench.add(own);
    let (_, next) = bench.end(own, Outcome::Commit, 5);
    let late = bench.effects.clone();
    bench.write_markers(MarkerAnswer::Written);
    bench.add(next);
    bench.end(next, Abort, 5);
    let current = std::mem::replace(&mut bench.effects, late);
    bench.write_markers(MarkerAnswer::Written);
    assert_eq!(bench.state(), State::PrepareAbort);
    bench.effects = current;
    bench.write_markers(MarkerAnswer::Written);
    assert_eq!(bench.state(), State::CompleteAbort);
}

#[test]
fn an_end_without_transactional_id_is_a_bad_request() {
    let call = End {
        id: String::new(),
        producer: producer(7, 5),
        outcome: Commit,
        version: 5,
        connection: None,
    };
    let reply = Bench::new().answer(Call::End(call));
    assert_eq!(reply, Reply::End(ErrorCode::InvalidRequest, NEW));
}
