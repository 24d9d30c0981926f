//! Two partitions on one broker keep a last attempt apart from all other records.

use std::sync::Arc;

use klamm_types::{PartitionId, TopicId, TopicPartition};

use super::*;

const DUE: Admission = Admission::LastAttempt(id(0), Offset(0));

struct Broker {
    leaders: [Leader; 2],
    holdings: Holdings,
    now: Moment,
}

const fn id(partition: i32) -> TopicPartition {
    TopicPartition {
        topic: TopicId::ZERO,
        partition: PartitionId(partition),
    }
}

/// Offset 0 of three records waits for its last attempt.
fn failing(settings: Settings) -> Leader {
    let mut leader = Leader::new(settings, &[]);
    leader.mode = AcquireMode::RecordLimit;
    leader.append_keys([1, 2, 3].map(Some));
    for attempt in 1..settings.delivery_limit {
        assert_eq!(leader.fetch("x", 1), [(0..1, attempt)]);
        leader.acknowledge("x", 0..1, RELEASE).unwrap();
    }
    leader
}

impl Broker {
    /// Partition 0 has a last attempt. Members a and b hold one record of partition 1 each.
    fn busy() -> Broker {
        let mut other = Leader::new(SETTINGS, &[1, 1]);
        other.fetch("a", 1);
        other.fetch("b", 1);
        Broker {
            leaders: [failing(SETTINGS), other],
            holdings: Holdings::default(),
            now: Moment(0),
        }
    }

    fn admit(&mut self, member: &str, readiness: Readiness) -> Admission {
        for (partition, leader) in (0..).zip(&self.leaders) {
            let holding = leader.core.holding_since(&Holding::default()).unwrap_or_default();
            self.holdings.report(self.now, id(partition), Arc::new(holding));
        }
        self.holdings.admit(self.now, &member.into(), readiness, [id(0), id(1)])
    }

    fn admit_both(&mut self) -> [Admission; 2] {
        ["a", "b"].map(|member| self.admit(member, Readiness::Unknown))
    }
}

#[test]
fn ordinary_fetches_pass_over_a_last_attempt_and_do_not_block_it() {
    for settings in [SETTINGS, ORDERED] {
        let mut leader = failing(settings).successor();
        leader.mode = AcquireMode::RecordLimit;
        leader.load();
        leader.wait_for(RequestId(1), "isolated", Attempts::None);
        assert_eq!(leader.fetch_only("a", 1, Attempts::Ordinary), [(1..2, 1)]);
        assert_eq!(leader.fetch_only("a", 9, Attempts::Ordinary), [(2..3, 1)]);
        leader.wait(RequestId(2), "a");
        assert!(!leader.core.is_preparing(RequestId(2)));
        assert_eq!(leader.fetch_only("b", 9, Attempts::Last), [(0..1, 5)]);
    }
}

#[test]
fn one_busy_member_drains_and_then_holds_only_the_last_attempt() {
    let mut broker = Broker::busy();
    assert_eq!(broker.admit_both(), [Admission::Draining, Admission::Ordinary]);
    let reassigned = broker
        .holdings
        .admit(broker.now, &"a".into(), Readiness::Unknown, [id(1)]);
    assert_eq!(reassigned, Admission::Ordinary);
    broker.leaders[1].acknowledge("a", 0..1, ACCEPT).unwrap();
    assert_eq!(broker.admit_both(), [DUE, Admission::Ordinary]);
    assert_eq!(broker.leaders[0].fetch_only("a", 9, Attempts::Last), [(0..1, 5)]);
    assert_eq!(broker.admit_both(), [Admission::Isolated, Admission::Ordinary]);
    broker.leaders[0].pass(SETTINGS.lock_duration);
    assert_eq!(broker.admit_both(), [Admission::Ordinary; 2]);
}

#[test]
fn a_slow_or_departed_drainer_is_replaced() {
    let mut broker = Broker::busy();
    broker.admit_both();
    for _ in 0..2 {
        broker.now = broker.now + SETTINGS.lock_duration;
        broker.admit_both();
        assert_eq!(broker.admit_both(), [Admission::Ordinary, Admission::Draining]);
    }
    broker.holdings.left(&"b".into());
    assert_eq!(broker.admit_both(), [Admission::Draining, Admission::Ordinary]);
}

#[test]
fn a_member_that_states_its_readiness_gets_a_last_attempt_only_when_ready() {
    let mut broker = Broker::busy();
    assert_eq!(broker.admit("a", Readiness::Ready), Admission::Draining);
    let admissions = [Readiness::Busy, Readiness::Idle, Readiness::Ready].map(|said| broker.admit("c", said));
    assert_eq!(admissions, [Admission::Ordinary, Admission::Draining, DUE]);
}

#[test]
fn an_unreadable_last_attempt_does_not_stall_other_partitions() {
    let mut broker = Broker::busy();
    assert_eq!(broker.admit("c", Readiness::Unknown), DUE);
    broker.holdings.fetched(broker.now, DUE);
    assert_eq!(broker.admit("c", Readiness::Unknown), Admission::Ordinary);
    broker.now = broker.now + Duration::from_secs(1);
    assert_eq!(broker.admit("c", Readiness::Unknown), DUE);
}
