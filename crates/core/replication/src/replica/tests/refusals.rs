//! A producer's later batches must not overtake a refused one.

use std::time::Duration;

use klamm_types::ErrorCode;

use super::{Stage, failed, sequenced};
use crate::{Acks, Effect, Event, Origin, Produce, RequestId};

#[test]
fn a_full_disk_refuses_and_later_batches_do_not_come_before_the_refused() {
    let mut stage = Stage::leading();
    let produce = |request, batch, disk_full| {
        Event::Produce(Box::new(Produce {
            request: RequestId(request),
            batch,
            acks: Acks::All,
            timeout: Duration::from_millis(100),
            origin: Origin::Client,
            disk_full,
            refusal: None,
        }))
    };
    let refused = failed(1, ErrorCode::KafkaStorageError, -1, 0);
    assert_eq!(stage.step(produce(1, sequenced(0, 2), true)), [refused]);
    let out_of_order = failed(2, ErrorCode::OutOfOrderSequenceNumber, -1, 0);
    assert_eq!(stage.step(produce(2, sequenced(2, 2), false)), [out_of_order]);
    let effects = stage.step(produce(3, sequenced(0, 2), false));
    assert!(matches!(effects[..], [Effect::Append { .. }, ..]), "{effects:?}");
}

#[test]
fn a_refusal_by_validation_holds_later_batches_and_spares_duplicates() {
    for code in [ErrorCode::NotEnoughReplicas, ErrorCode::InvalidRecord] {
        let mut stage = Stage::leading();
        let refused = |request| {
            Event::Produce(Box::new(Produce {
                request: RequestId(request),
                batch: sequenced(0, 2),
                acks: Acks::All,
                timeout: Duration::from_millis(100),
                origin: Origin::Client,
                disk_full: false,
                refusal: Some(code),
            }))
        };
        assert_eq!(stage.step(refused(1)), [failed(1, code, -1, 0)]);
        let out_of_order = failed(2, ErrorCode::OutOfOrderSequenceNumber, -1, 0);
        assert_eq!(stage.produce(2, sequenced(2, 2), Acks::All), [out_of_order]);
        stage.produce(3, sequenced(0, 2), Acks::All);
        // The duplicate waits for the commit of its original.
        assert_eq!(stage.step(refused(4)), []);
    }
}

#[test]
fn a_producer_turned_away_at_its_beginning_does_not_begin_in_the_middle() {
    let mut stage = Stage::with_log(0, 0);
    let not_leader = failed(1, ErrorCode::NotLeaderOrFollower, -1, -1);
    assert_eq!(stage.produce(1, sequenced(0, 2), Acks::All), [not_leader]);
    stage.lead(5);
    let out_of_order = failed(2, ErrorCode::OutOfOrderSequenceNumber, -1, 0);
    assert_eq!(stage.produce(2, sequenced(2, 1), Acks::All), [out_of_order]);
    assert!(matches!(
        stage.produce(3, sequenced(0, 2), Acks::All)[..],
        [Effect::Append { .. }]
    ));
    assert!(matches!(
        stage.produce(4, sequenced(2, 1), Acks::All)[..],
        [Effect::Append { .. }]
    ));
}
