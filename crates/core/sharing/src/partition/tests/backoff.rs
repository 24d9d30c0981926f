//! Waits between the deliveries of a failed record.

use super::*;

const SECOND: Duration = Duration::from_secs(1);
const INSTANT: Duration = Duration::from_micros(1);
const BACKOFF: Settings = Settings {
    backoff: Some(Backoff {
        first: SECOND,
        max: Duration::from_secs(5),
    }),
    ..SETTINGS
};

/// Checks that offset 0 returns after exactly this wait.
fn returns_after(leader: &mut Leader, wait: Duration, count: i16) {
    assert_eq!(leader.core.deadline(), Some(leader.now + wait));
    leader.pass(wait - INSTANT);
    assert_eq!(leader.fetch("a", 1), []);
    leader.pass(INSTANT);
    assert_eq!(leader.fetch("a", 1), [(0..1, count)]);
}

#[test]
fn each_kind_of_failure_doubles_the_wait_up_to_the_maximum() {
    let mut leader = Leader::new(BACKOFF, &[1]);
    leader.fetch("a", 1);
    leader.acknowledge("a", 0..1, RELEASE).unwrap();
    returns_after(&mut leader, SECOND, 2);
    leader.pass(BACKOFF.lock_duration);
    returns_after(&mut leader, 2 * SECOND, 3);
    leader.step(Event::SessionClosed("a".into()));
    returns_after(&mut leader, 4 * SECOND, 4);
    leader.acknowledge("a", 0..1, RELEASE).unwrap();
    returns_after(&mut leader, 5 * SECOND, 5);
    leader.acknowledge("a", 0..1, RELEASE).unwrap();
    assert_eq!(leader.stored_start(), 1, "the last failure does not wait");
}

#[test]
fn a_new_leader_starts_the_wait_again() {
    let mut leader = Leader::new(BACKOFF, &[1]);
    leader.fetch("a", 1);
    leader.acknowledge("a", 0..1, RELEASE).unwrap();
    leader.pass(SECOND - INSTANT);
    assert!(!leader.core.is_idle());
    let mut leader = leader.successor();
    assert_eq!(leader.fetch("a", 1), []);
    returns_after(&mut leader, SECOND, 2);
}

#[test]
fn turning_backoff_off_ends_the_waits() {
    let mut leader = Leader::new(BACKOFF, &[1]);
    leader.fetch("a", 1);
    leader.acknowledge("a", 0..1, RELEASE).unwrap();
    leader.step(Event::Configured(SETTINGS));
    assert_eq!(leader.fetch("a", 1), [(0..1, 2)]);
}

#[test]
fn a_waiting_record_does_not_hold_up_the_others() {
    let mut leader = Leader::new(BACKOFF, &[1000; 50]);
    leader.mode = AcquireMode::RecordLimit;
    leader.fetch("a", 1);
    leader.acknowledge("a", 0..1, RELEASE).unwrap();
    for first in (1..48_000).step_by(2000) {
        assert_eq!(leader.fetch("a", 9000), [(first..first + 2000, 1)]);
        leader.acknowledge("a", first..first + 2000, ACCEPT).unwrap();
    }
    leader.pass(SECOND);
    assert_eq!(leader.fetch("a", 1), [(0..1, 2)]);
    leader.step(Event::Configured(SETTINGS));
    assert_eq!(leader.fetch("b", 1), [], "the window has its usual size again");
    leader.acknowledge("a", 0..1, ACCEPT).unwrap();
    assert_eq!(leader.fetch("b", 1), [(48_001..48_002, 1)]);
}

#[test]
fn waiting_records_have_a_limit_and_return_within_the_limit_on_locks() {
    let settings = Settings {
        lock_duration: SECOND / 4,
        record_locks_max: 10,
        waiting_max: 20,
        ..BACKOFF
    };
    let mut leader = Leader::new(settings, &[1; 30]);
    for first in [0, 10] {
        assert_eq!(leader.fetch("a", 30), [(first..first + 10, 1)]);
        leader.acknowledge("a", first..first + 10, RELEASE).unwrap();
    }
    assert_eq!(leader.fetch("a", 30), []);
    assert_eq!(leader.core.gauges(leader.log).unwrap().waiting, 20);
    leader.pass(SECOND / 2);
    assert_eq!(leader.core.stall(), Some(Stall::WaitingLimit(Offset(0))));
    leader.pass(SECOND / 2);
    assert_eq!(leader.fetch("a", 30), [(0..10, 2)]);
    assert_eq!((leader.fetch("b", 30), leader.core.stall()), (vec![], None));
}

#[test]
fn the_most_scattered_state_can_be_stored() {
    let settings = Settings {
        record_locks_max: 10_000,
        waiting_max: 10_000,
        ..BACKOFF
    };
    let mut leader = Leader::new(settings, &[50_000]);
    while let [(got, _)] = &leader.fetch("a", 10_000)[..] {
        let types = Vec::from_iter((0..got.end - got.start).map(|at| [RELEASE, ACCEPT][at as usize % 2]));
        leader.send("a", &[(got.start, got.end - 1, &types)]);
        leader.commit();
        assert_eq!(leader.answer(), Some(Ok(())));
    }
    assert_eq!(leader.core.gauges(leader.log).unwrap().waiting, 10_000);
}
