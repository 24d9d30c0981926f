//! A demoted follower stays outside the ISR with a bounded lag, and rejoins when it is needed.

use klamm_types::NodeId;

use super::overload::{Flood, STALLED};
use crate::{BrokerState, ReplicaLatency};

const DEMOTED: NodeId = NodeId(3);

/// A producer that wants to send a batch every 10 ms.
fn demoted() -> Flood {
    let mut flood = Flood::new();
    flood.interval = Some(10);
    flood.stage.replica.limits.ahead_bytes_max *= 64;
    flood.stage.image(|view| {
        view.isr.remove(&DEMOTED);
        (view.demoted, view.left_out) = ([DEMOTED].into(), [DEMOTED].into());
    });
    flood
}

/// The demoted follower's figures over the next second.
fn latency(flood: &mut Flood, periods: [u64; 3]) -> ReplicaLatency {
    flood.latencies.take();
    flood.run(1000, periods);
    flood.latencies.take()[&DEMOTED]
}

fn lacking(flood: &Flood) -> i64 {
    flood.sent - flood.levels[2]
}

#[test]
fn a_follower_that_keeps_up_slows_nobody_down_and_stays_outside() {
    let mut flood = demoted();
    flood.run(20_000, [5; 3]);
    assert_eq!((flood.sent, &flood.proposed[..]), (1999, &[][..]));
    let latency = latency(&mut flood, [5; 3]);
    assert_eq!(latency.waits.typical().map(|wait| wait.as_millis()), Some(5));
    assert!(!latency.is_behind);
}

#[test]
fn producers_get_the_pace_of_a_follower_that_cannot_keep_up() {
    let mut flood = demoted();
    // It stores 25 batches per second, and so 125 within the bound.
    for _ in 0..60 {
        flood.run(1000, [5, 5, 40]);
        assert!(lacking(&flood) <= 127, "{}", lacking(&flood));
    }
    assert!(flood.sent >= 1500 && !latency(&mut flood, [5, 5, 40]).is_behind);

    // Another replica fails. No more batches arrive, because the ISR is below its minimum.
    flood.interval = Some(u64::MAX);
    flood.stage.image(|view| {
        view.isr.remove(&NodeId(2));
        view.brokers.get_mut(&NodeId(2)).unwrap().state = BrokerState::Fenced;
        view.left_out.clear();
    });
    flood.run(5100, [5, STALLED, 40]);
    assert_eq!(flood.proposed, [1, 3]);
}

#[test]
fn a_stalled_follower_holds_nobody_back_and_pays_off_its_debt_later() {
    let mut flood = demoted();
    flood.run(10_000, [5; 3]);
    flood.run(10_000, [5, 5, STALLED]);
    assert_eq!(flood.sent, 1999);
    assert!(latency(&mut flood, [5, 5, STALLED]).is_behind);
    // Half as fast as the producer wants to be.
    assert!(latency(&mut flood, [5, 5, 20]).is_behind);
    flood.run(100_000, [5, 5, 20]);
    assert!(lacking(&flood) <= 252, "{}", lacking(&flood));
    assert!(!latency(&mut flood, [5, 5, 20]).is_behind);
}

#[test]
fn without_a_bound_the_follower_falls_behind() {
    let mut flood = demoted();
    flood.stage.image(|view| view.settings.demotion_lag_max = None);
    flood.run(20_000, [5, 5, 40]);
    assert_eq!(flood.sent, 1999);
}

#[test]
fn a_member_that_shuts_down_is_replaced_under_load() {
    let mut flood = demoted();
    flood.run(20_000, [5, 5, 40]);
    flood.stage.image(|view| {
        view.brokers.get_mut(&NodeId(2)).unwrap().state = BrokerState::Fenced;
        view.left_out.clear();
    });
    flood.run(7000, [5, 5, 40]);
    assert_eq!(flood.proposed, [1, 2, 3]);
}
