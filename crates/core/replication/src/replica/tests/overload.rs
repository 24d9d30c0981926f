//! Overload slows producers down; only a replica that is much slower than the others leaves the ISR.

use std::collections::VecDeque;

use klamm_types::NodeId;

use super::{Stage, plain};
use crate::{Acks, Effect, Latencies, Throughputs};

/// The window, in batches of one record.
const WINDOW: i64 = 100;

/// A leader whose producer sends whenever there is room, or at a steady rate.
pub(super) struct Flood {
    pub stage: Stage,
    ms: u64,
    pub sent: i64,
    /// The offsets that brokers 1, 2 and 3 have flushed.
    pub levels: [i64; 3],
    flush: Option<u64>,
    /// The milliseconds between two batches; `None` for a flood.
    pub interval: Option<u64>,
    pub latencies: Latencies,
    /// The brokers that were to leave the ISR.
    pub evicted: Vec<i32>,
    /// The ISR that the leader has last proposed.
    pub proposed: Vec<i32>,
}

impl Flood {
    pub fn new() -> Flood {
        let mut stage = Stage::with_followers();
        stage.replica.limits.ahead_bytes_max = plain(1).size() as u64 * WINDOW as u64;
        Flood {
            stage,
            ms: 0,
            sent: 0,
            levels: [0; 3],
            flush: None,
            interval: None,
            latencies: Latencies::default(),
            evicted: Vec::new(),
            proposed: Vec::new(),
        }
    }

    /// Runs for `ms` or until an eviction, and returns the time taken. Each broker flushes one batch per `periods` ms.
    pub fn run(&mut self, ms: u64, periods: [u64; 3]) -> u64 {
        let start = self.ms;
        while self.ms < start + ms && self.evicted.is_empty() {
            let due = self.interval.map_or(i64::MAX, |interval| (self.ms / interval) as i64);
            while self.stage.replica.has_room() && self.sent < due {
                self.sent += 1;
                let effects = self.stage.produce(self.sent as u64, plain(1), Acks::None);
                self.perform(effects);
            }
            self.ms += 5;
            if self.ms.is_multiple_of(250) {
                self.stage.replica.share_latencies(self.stage.now, &mut self.latencies);
            }
            let effects = self.stage.pass_ticking(5);
            self.perform(effects);
            for (index, period) in periods.into_iter().enumerate() {
                if self.ms.is_multiple_of(period) && self.levels[index] < self.sent {
                    self.flush_one(index);
                }
            }
        }
        self.ms - start
    }

    fn flush_one(&mut self, index: usize) {
        self.levels[index] += 1;
        let level = self.levels[index];
        let effects = match index {
            0 => self.stage.flushed(self.flush.take().unwrap(), level),
            _ => self.stage.acknowledge(index as i32 + 1, 1, level, level),
        };
        self.perform(effects);
    }

    fn perform(&mut self, effects: Vec<Effect>) {
        let mut effects = VecDeque::from(effects);
        while let Some(effect) = effects.pop_front() {
            match effect {
                Effect::Append { append, .. } => effects.extend(self.stage.written(append.0)),
                Effect::Push(push) => effects.extend(self.stage.pushed(push.follower.0, 1, push.up_to.0)),
                Effect::Flush(flush) => self.flush = Some(flush.flush.0),
                Effect::CompleteProduce { result, .. } => assert!(result.is_ok(), "{result:?}"),
                Effect::AskToBeReplaced { .. } => self.evicted.push(1),
                Effect::AlterPartition(alter) => {
                    let leaves = |&node: &i32| alter.isr.iter().all(|member| member.0 != NodeId(node));
                    let members = self.stage.view.isr.iter().map(|node| node.0);
                    self.evicted.extend(members.filter(leaves));
                    self.proposed = alter.isr.iter().map(|member| member.0.0).collect();
                }
                _ => {}
            }
        }
    }
}

pub(super) const STALLED: u64 = u64::MAX;

#[test]
fn replicas_of_similar_speed_stay_and_slow_the_producer_down() {
    // A full window takes five seconds or more, and the lag limit is two.
    for periods in [[50, 50, 50], [50, 50, 100], [100, 50, 50], [5, 100, 100]] {
        let mut flood = Flood::new();
        flood.run(40_000, periods);
        assert_eq!(flood.evicted, [0; 0], "{periods:?}");
        let slowest = flood.levels.into_iter().min().unwrap();
        assert!(slowest >= 400, "{periods:?}: {slowest}");
        assert!(flood.sent - slowest <= WINDOW + 2, "{periods:?}: {}", flood.sent);
    }
}

#[test]
fn a_much_slower_or_stalled_replica_leaves_within_the_lag_limit() {
    let cases = [
        ([10, 10, 200], 3),
        ([10, 10, STALLED], 3),
        ([200, 10, 10], 1),
        ([STALLED, 10, 10], 1),
    ];
    for (periods, victim) in cases {
        // In the second case, broker 3 is already the bottleneck.
        for before in [[10, 10, 10], [10, 10, 25]] {
            let mut flood = Flood::new();
            flood.run(5000, before);
            let took = flood.run(10_000, periods);
            assert_eq!(flood.evicted, [victim], "{before:?}, then {periods:?}");
            assert!(took <= 2500, "{before:?}, then {periods:?}: {took} ms");
        }
    }
}

#[test]
fn a_leader_whose_followers_all_lag_expels_neither() {
    let mut flood = Flood::new();
    flood.run(1000, [10; 3]);
    // The followers take turns on a narrow link.
    for periods in [[10, 100, 1500], [10, 1500, 100]].repeat(4) {
        flood.run(3000, periods);
    }
    assert_eq!(flood.evicted, [0; 0]);
    assert!(flood.sent - flood.levels[2] <= WINDOW + 2, "{}", flood.sent);
    flood.run(10_000, [10, 100, STALLED]);
    assert_eq!(
        flood.evicted,
        [3],
        "a follower that stores nothing is no victim of the link"
    );
}

#[test]
fn a_stall_of_all_disks_evicts_nobody_unless_it_lasts() {
    let mut flood = Flood::new();
    flood.run(1000, [10; 3]);
    flood.run(8000, [STALLED; 3]);
    flood.run(3000, [10; 3]);
    assert_eq!(flood.evicted, [0; 0]);
    assert_eq!(flood.run(60_000, [STALLED; 3]), 30_000);
    assert!(flood.evicted.contains(&1), "the leader asks to be replaced");
}

/// Floods 60 partitions, which take turns on each disk. Returns the brokers evicted within 20 s, and the time taken.
fn flood_many(periods: [u64; 3]) -> (Vec<i32>, u64) {
    let mut floods: Vec<Flood> = (0..60).map(|_| Flood::new()).collect();
    let mut totals = Throughputs::default();
    for ms in (10..=20_000_u64).step_by(10) {
        for (turn, flood) in (0..).zip(&mut floods) {
            flood.run(10, [STALLED; 3]);
            for (index, period) in periods.into_iter().enumerate() {
                if ms.is_multiple_of(period) && ms / period % 60 == turn && flood.levels[index] < flood.sent {
                    flood.flush_one(index);
                }
            }
            flood.stage.replica.share_progress(flood.stage.now, &mut totals);
            if !flood.evicted.is_empty() {
                return (flood.evicted.clone(), ms);
            }
        }
    }
    (Vec::new(), 20_000)
}

#[test]
fn a_replica_that_waits_for_its_turn_stays_unless_its_broker_is_much_slower() {
    assert_eq!(flood_many([40, 50, 100]).0, [0; 0]);
    for slow in [400, STALLED] {
        let (evicted, took) = flood_many([20, 20, slow]);
        assert!(evicted == [3] && took <= 2500, "{slow}: {evicted:?} after {took} ms");
    }
}
