//! Changes of the leader, failures of the coordinator, and resets.

use super::*;

#[test]
fn the_start_offset_is_committed_before_the_first_answer() {
    let mut leader = Leader::unloaded(SETTINGS, Stored::new(1, None));
    leader.append(5);
    leader.wait(ID, "a");
    leader.commit();
    assert_eq!(leader.effects, [Effect::FindStart]);
    leader.append(5);
    leader.step(Event::StartFound(Offset(5)));
    assert!(!leader.core.is_started() && leader.core.is_preparing(ID));
    assert_eq!(leader.read(10), None);
    leader.commit();
    assert!(leader.core.is_started());
    assert_eq!(leader.successor().fetch("a", 10), [(5..10, 1)]);
}

#[test]
fn acknowledgements_share_a_write_and_only_new_records_overtake_it() {
    let mut leader = Leader::new(SETTINGS, &[10, 10]);
    leader.fetch("a", 10);
    for offset in 0..10 {
        leader.send("a", &[(offset, offset, &[if offset < 9 { ACCEPT } else { RELEASE }])]);
    }
    leader.send("late", &[(0, 0, &[ACCEPT])]);
    leader.wait(ID, "a");
    assert_eq!(leader.read(20), Some((ID, vec![(10..20, 1)])));
    assert_eq!(leader.answer(), None);
    assert_eq!(leader.commit(), 2);
    assert_eq!(
        leader.effects,
        vec![Effect::Acknowledged { id: ID, result: Ok(()) }; 11]
    );
    assert_eq!(leader.successor().fetch("b", 20), [(9..10, 2), (10..20, 1)]);
}

#[test]
fn an_unknown_outcome_keeps_the_locks_and_fences_the_lost_write() {
    let mut leader = Leader::new(SETTINGS, &[10]);
    leader.fetch("a", 10);
    leader.send("a", &[(0, 4, &[ACCEPT])]);
    let delayed = leader.take_request().unwrap();
    leader.step(Event::Stored(Err(StoreError::Unavailable)));
    assert_eq!(leader.fetch("b", 10), []);
    assert_eq!((leader.answer(), leader.stored_start()), (Some(Ok(())), 5));
    assert_eq!(leader.stored.decide(&delayed), Err(StoreError::Stale));
    leader.send("a", &[(5, 9, &[ACCEPT])]);
    leader.pass(Duration::from_secs(10));
    assert_eq!(leader.answer(), Some(Err(ErrorCode::RequestTimedOut)));
    assert!(!leader.core.is_idle());
    leader.commit();
    assert!(leader.core.is_idle());
}

#[test]
fn a_successor_confirms_only_after_the_deposed_leader_has_stopped_delivering() {
    let mut deposed = Leader::new(SETTINGS, &[10, 10]);
    deposed.fetch("a", 10);
    let mut leader = deposed.successor();
    assert_eq!(leader.fetch("b", 20), [(0..20, 1)]);
    leader.send("b", &[(0, 19, &[ACCEPT])]);
    leader.commit();
    leader.pass(LEASE);
    assert_eq!(leader.answer(), None);
    leader.pass(leader.core.deadline().unwrap().since(leader.now));
    assert_eq!(leader.answer(), Some(Ok(())));

    (deposed.now, deposed.stored) = (leader.now, leader.stored.clone());
    deposed.wait(ID, "c");
    assert_eq!(deposed.read(10), None);
    assert_eq!(
        deposed.acknowledge("a", 0..10, ACCEPT),
        Err(ErrorCode::NotLeaderOrFollower)
    );
    assert!(matches!(
        deposed.effects[..],
        [Effect::FetchFailed { .. }, Effect::Closed(_)]
    ));
    assert_eq!(deposed.stored, leader.stored);
}

#[test]
fn a_new_session_notices_a_reset_on_a_quiet_topic() {
    let mut leader = Leader::new(SETTINGS, &[10]);
    leader.fetch("a", 10);
    leader.acknowledge("a", 0..10, ACCEPT).unwrap();
    leader.stored = Stored::new(2, Some(Offset(3)));
    leader.step(Event::SessionOpened);
    assert_eq!(leader.fetch("b", 10), [(3..10, 1)]);
    leader.stored = Stored::new(3, Some(Offset(99)));
    assert_eq!(
        leader.acknowledge("b", 3..5, ACCEPT),
        Err(ErrorCode::InvalidRecordState)
    );
    assert_eq!(leader.stored_start(), 10);
}

#[test]
fn records_that_replace_lost_ones_after_an_unclean_election_are_delivered() {
    let mut leader = Leader::new(SETTINGS, &[4, 6]);
    leader.fetch("a", 10);
    leader.acknowledge("a", 1..10, ACCEPT).unwrap();
    let epochs = [(LeaderEpoch(0), Offset(0)), (LeaderEpoch(1), Offset(4))];
    leader.core = SharePartition::new(LeaderEpoch(2), epochs.into_iter().collect(), SETTINGS);
    assert_eq!(leader.fetch("a", 10), [(0..1, 1), (4..10, 1)]);
}

#[test]
fn a_rejected_record_stays_until_its_dead_letter_is_written() {
    let write = |range| {
        Effect::WriteDeadLetters(vec![DeadLetter {
            offsets: offsets(range),
            delivery_count: 1,
            cause: Cause::Rejected,
        }])
    };
    let mut leader = Leader::new(
        Settings {
            dead_letters: true,
            ..SETTINGS
        },
        &[600],
    );
    leader.fetch("a", 600);
    leader.acknowledge("a", 0..600, REJECT).unwrap();
    assert_eq!(leader.effects, [write(0..500)]);

    let mut leader = leader.successor();
    assert_eq!(leader.fetch("a", 600), []);
    assert_eq!(leader.effects.pop(), Some(write(0..500)));
    leader.step(Event::DeadLettersWritten(Vec::new()));
    assert_eq!(leader.effects, []);
    leader.pass(Duration::from_secs(1));
    assert_eq!((leader.effects.pop(), leader.stored_start()), (Some(write(0..500)), 0));
    leader.step(Event::DeadLettersWritten(vec![offsets(0..200)]));
    leader.commit();
    assert_eq!(
        (leader.effects.pop(), leader.stored_start()),
        (Some(write(200..600)), 200)
    );
}
