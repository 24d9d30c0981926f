//! What time does to transactions and their ids, and what producers may not get.

use std::time::Duration;

use klamm_types::ErrorCode;

use super::testing::{Bench, add, producer};
use super::{Call, MarkerAnswer, Record, Reply, State};
use crate::batch::Outcome::{Abort, Commit};
use crate::batch::Producer;
use crate::serving::Coordinator;

const SECOND: Duration = Duration::from_secs(1);
const NEW: Producer = Producer::NONE;

#[test]
fn a_transaction_that_takes_too_long_is_aborted() {
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    bench.add(own);
    bench.pass(59 * SECOND);
    bench.reload();
    assert_eq!(bench.state(), State::Ongoing);
    bench.pass(SECOND);
    assert_eq!(bench.write_markers(MarkerAnswer::Written), ["orders-0 Abort 101/1"]);
    assert_eq!(bench.end(own, Commit, 4).0, ErrorCode::ProducerFenced);
    assert_eq!(
        bench.end(own, Commit, 5).0,
        ErrorCode::InvalidTxnState,
        "nothing was committed"
    );
    assert_eq!(bench.end(own, Abort, 5), (ErrorCode::None, producer(101, 1)));
}

#[test]
fn a_clock_that_is_set_neither_aborts_nor_prolongs_a_transaction() {
    for hours in [-1, 1] {
        let mut bench = Bench::new();
        let (_, own) = bench.init(NEW);
        bench.add(own);
        bench.at.wall.0 += hours * 3_600_000;
        bench.pass(59 * SECOND);
        assert_eq!(bench.state(), State::Ongoing, "{hours}");
        bench.pass(SECOND);
        assert_eq!(bench.state(), State::PrepareAbort, "{hours}");
    }
}

#[test]
fn a_topic_without_partitions_is_no_part_of_a_transaction() {
    let mut bench = Bench::new();
    let (_, own) = bench.init(NEW);
    let with = |partitions: &[i32]| {
        let Call::AddPartitions(mut call) = add(own, partitions) else {
            unreachable!()
        };
        call.partitions.insert("empty".into(), [].into());
        Call::AddPartitions(call)
    };
    assert_eq!(bench.answer(with(&[])), Reply::AddPartitions(ErrorCode::None));
    assert_eq!(bench.state(), State::Empty);
    assert_eq!(bench.answer(with(&[0])), Reply::AddPartitions(ErrorCode::None));
    bench.end(own, Commit, 4);
    bench.write_markers(MarkerAnswer::Written);
    assert_eq!(bench.state(), State::CompleteCommit);
}

/// Its epoch is the one after that of the producer before it, which speaks transaction version 2.
#[test]
fn the_epoch_of_a_producer_of_version_1_is_not_given_to_the_one_before_it() {
    let mut bench = Bench::new();
    let (_, old) = bench.init(NEW);
    let (_, own) = bench.init(NEW);
    bench.add(own);
    bench.end(own, Abort, 4);
    bench.write_markers(MarkerAnswer::Written);
    assert_eq!(bench.end(old, Abort, 5).0, ErrorCode::ProducerFenced);
}

#[test]
fn an_idle_id_is_forgotten_after_a_week() {
    let mut bench = Bench::new();
    bench.init(NEW);
    bench.pass(7 * 86_400 * SECOND - Duration::from_millis(1));
    assert_eq!(bench.state(), State::Empty);
    bench.pass(Duration::from_millis(1));
    assert_eq!(
        bench.log.last(),
        Some(&Record {
            id: "t".into(),
            value: None
        })
    );
    assert_eq!(bench.shard.transactions().count(), 0);
    assert_eq!(bench.shard.next_deadline(), None);
}
