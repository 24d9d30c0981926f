//! Acquisitions and acknowledgements under one leader.

use super::*;

#[test]
fn the_mode_decides_whether_limits_round_up_to_a_batch() {
    let mut leader = Leader::new(SETTINGS, &[300; 10]);
    assert_eq!(leader.fetch("a", 700), [(0..600, 1), (600..900, 1)]);
    leader.mode = AcquireMode::RecordLimit;
    assert_eq!(leader.fetch("b", 7), [(900..907, 1)]);
    assert_eq!(leader.fetch("b", 5000), [(907..2000, 1)]);
    leader.mode = AcquireMode::BatchOptimized;
    assert_eq!(leader.fetch("c", 500), []);
    leader.wait(ID, "c");
    leader.acknowledge("a", 0..1, ACCEPT).unwrap();
    assert_eq!(leader.read(500), Some((ID, vec![(2000..2100, 1)])));
}

#[test]
fn a_huge_batch_does_not_make_the_state_unbounded() {
    let mut leader = Leader::new(SETTINGS, &[100_000]);
    assert_eq!(leader.fetch("a", 500), [(0..20_000, 1)]);
    leader.send("a", &[(0, 19_999, &[RELEASE, ACCEPT].repeat(10_000))]);
    leader.commit();
    assert_eq!(leader.answer(), Some(Ok(())));
    assert_eq!(leader.stored.state.unwrap().finished(), 10_000);
}

#[test]
fn records_that_are_not_sent_keep_their_delivery_count() {
    let mut leader = Leader::new(SETTINGS, &[10]);
    assert_eq!(leader.fetch("full", 0), []);
    assert_eq!(leader.fetch("a", 10), [(0..10, 1)]);
    let acquired = vec![Acquired {
        offsets: offsets(0..10),
        delivery_count: 1,
    }];
    let unsent = Event::Unsent {
        member: "a".into(),
        acquired,
    };
    leader.step(unsent.clone());
    assert_eq!(leader.fetch("b", 10), [(0..10, 1)]);
    leader.step(unsent);
    assert_eq!(leader.fetch("c", 10), []);
}

#[test]
fn gaps_and_compacted_records_do_not_block_the_window() {
    let mut leader = Leader::new(SETTINGS, &[5]);
    leader.append(1_000_000).records_count = 0;
    leader.append(5);
    assert_eq!(leader.fetch("a", 500), [(0..5, 1)]);
    leader.acknowledge("a", 0..5, RELEASE).unwrap();
    leader.batches.drain(..2);
    assert_eq!(leader.fetch("a", 500), [(1_000_005..1_000_010, 1)]);
    assert_eq!(leader.stored_start(), 1_000_005);
}

#[test]
fn locked_records_can_be_deleted() {
    let mut leader = Leader::new(SETTINGS, &[10, 10]);
    leader.fetch("a", 10);
    leader.log.start = Offset(4);
    assert_eq!(leader.acknowledge("a", 0..10, RELEASE), Ok(()));
    assert_eq!(leader.fetch("b", 1), [(4..10, 2)]);
    leader.log.start = Offset(15);
    assert_eq!(leader.fetch("a", 10), [(15..20, 1)]);
    assert_eq!(leader.acknowledge("b", 4..10, ACCEPT), Ok(()));
}

#[test]
fn read_committed_skips_aborted_batches_and_stops_at_an_open_transaction() {
    let (data, marker) = (Attributes(0x10), Attributes(0x30));
    for (read_committed, expected) in [
        (true, vec![(2..3, 1), (5..6, 1)]),
        (false, vec![(1..4, 1), (5..6, 1), (8..9, 1)]),
    ] {
        let mut leader = Leader::unloaded(
            Settings {
                read_committed,
                ..SETTINGS
            },
            Stored::new(1, Some(Offset(1))),
        );
        for (producer, attributes) in [
            (1, data),
            (1, data),
            (2, data),
            (1, data),
            (1, marker),
            (1, data),
            (2, marker),
            (1, marker),
            (2, data),
        ] {
            let batch = leader.append(1);
            (batch.producer_id, batch.attributes) = (ProducerId(producer), attributes);
        }
        leader.log.last_stable = Offset(8);
        leader.aborted.push(AbortedTransaction {
            producer_id: ProducerId(1),
            first_offset: Offset(0),
            last_offset: Offset(4),
            last_stable_offset: Offset(2),
        });
        assert_eq!(leader.fetch("a", 500), expected);
    }
}

#[test]
fn each_release_wakes_only_the_longest_waiter() {
    let mut leader = Leader::new(SETTINGS, &[]);
    for id in 0..200 {
        leader.wait(RequestId(id), &id.to_string());
    }
    assert_eq!(leader.effects, [], "an idle queue writes nothing");
    leader.append(1);
    leader.step(Event::Tick);
    assert_eq!(
        leader.effects,
        [Effect::Read {
            id: ID,
            offsets: offsets(0..1)
        }]
    );
    assert_eq!(leader.read(1), Some((RequestId(0), vec![(0..1, 1)])));
    leader.acknowledge("0", 0..1, RELEASE).unwrap();
    assert_eq!(leader.read(1), Some((RequestId(1), vec![(0..1, 2)])));
    leader.step(Event::SessionClosed("1".into()));
    leader.commit();
    assert_eq!(leader.read(1), Some((RequestId(2), vec![(0..1, 3)])));
    leader.pass(SETTINGS.lock_duration);
    leader.commit();
    leader.step(Event::Cancel(RequestId(3)));
    assert_eq!(leader.read(1), Some((RequestId(3), vec![])));
    assert_eq!(leader.read(1), Some((RequestId(4), vec![(0..1, 4)])));
    assert_eq!(leader.effects, []);
}

#[test]
fn the_number_of_waiters_is_limited() {
    let mut leader = Leader::new(SETTINGS, &[]);
    (0..=WAITERS_MAX).for_each(|id| leader.wait(RequestId(id as u64), "a"));
    assert!(matches!(leader.effects[..], [Effect::FetchFailed { id, .. }] if id.0 == WAITERS_MAX as u64));
}

#[test]
fn a_record_that_crashes_its_consumer_is_archived_alone() {
    for (delivery_limit, bad) in [(3, 0), (5, 0), (5, 317), (10, 499)] {
        let mut leader = Leader::new(
            Settings {
                delivery_limit,
                ..SETTINGS
            },
            &[500],
        );
        while let [(got, _)] = &leader.fetch("a", 500)[..] {
            if got.contains(&bad) {
                leader.step(Event::SessionClosed("a".into()));
            } else {
                leader.acknowledge("a", got.clone(), ACCEPT).unwrap();
            }
        }
        let counters = leader.core.take_counters();
        assert_eq!(
            (counters.accepted, counters.exhausted, leader.stored_start()),
            (499, 1, 500)
        );
        let letter = DeadLetter {
            offsets: offsets(bad..bad + 1),
            delivery_count: delivery_limit,
            cause: Cause::DeliveryLimit,
        };
        assert_eq!(leader.effects, [Effect::Discarded(letter)]);
    }
}

#[test]
fn a_renewal_extends_the_lock_without_a_write_or_a_delivery() {
    let mut leader = Leader::new(SETTINGS, &[2]);
    leader.fetch("a", 2);
    leader.pass(SETTINGS.lock_duration / 2);
    leader.send("a", &[(0, 0, &[RENEW])]);
    assert_eq!((leader.answer(), leader.commit()), (Some(Ok(())), 0));
    leader.pass(SETTINGS.lock_duration / 2);
    assert_eq!(
        leader.acknowledge("a", 1..2, ACCEPT),
        Err(ErrorCode::InvalidRecordState)
    );
    assert_eq!(leader.fetch("b", 2), [(1..2, 2)]);
    leader.step(Event::Configured(Settings {
        renew_enabled: false,
        ..SETTINGS
    }));
    assert_eq!(leader.acknowledge("a", 0..1, RENEW), Err(ErrorCode::InvalidRecordState));
    assert_eq!(leader.core.deadline(), Some(leader.now + SETTINGS.lock_duration / 2));
    leader.pass(SETTINGS.lock_duration / 2);
    assert_eq!(leader.fetch("b", 2), [(0..1, 2)]);
}

#[test]
fn one_bad_acknowledgement_fails_all_of_them() {
    let mut leader = Leader::new(SETTINGS, &[10, 10]);
    leader.fetch("a", 10);
    leader.fetch("b", 10);
    for (bad, code) in [
        ((9, 10, &[ACCEPT][..]), ErrorCode::InvalidRecordState),
        ((3, 4, &[ACCEPT]), ErrorCode::InvalidRecordState),
        ((0, 1, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((6, 5, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((5, 7, &[ACCEPT, ACCEPT]), ErrorCode::InvalidRequest),
        ((5, 5, &[]), ErrorCode::InvalidRequest),
        ((5, 5, &[5]), ErrorCode::InvalidRequest),
        ((5, i64::MAX, &[ACCEPT]), ErrorCode::InvalidRequest),
        ((i64::MIN, i64::MAX, &[ACCEPT]), ErrorCode::InvalidRequest),
    ] {
        leader.send("a", &[(2, 3, &[ACCEPT]), bad]);
        assert_eq!((leader.answer(), leader.commit()), (Some(Err(code)), 0), "{bad:?}");
    }
    leader.send("a", &[(0, 3, &[AcknowledgementBatch::GAP, REJECT, RELEASE, ACCEPT])]);
    leader.commit();
    assert_eq!(leader.answer(), Some(Ok(())));
    assert_eq!(
        leader.core.gauges(leader.log),
        Some(Gauges {
            start: Offset(2),
            lag: 17,
            locked: 16,
            retrying: 1,
            archiving: 0,
            ..Gauges::default()
        })
    );
}
