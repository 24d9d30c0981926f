//! The grants that follow from requests, rates and disk space.

use klamm_types::{PartitionId, TopicId};

use super::*;

const MIB: u64 = 1 << 20;
const MOVE: Throttle = Throttle {
    rate: Rate::Follower,
    is_incoming_move: true,
};
const REQUEST: ThrottleUse = ThrottleUse::Request {
    follower: NodeId(1),
    subscription: SubscriptionNumber(1),
};

fn partition(number: i32) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(1),
        partition: PartitionId(number),
    }
}

fn rates(follower: Option<u64>) -> Rates {
    Rates {
        follower,
        ..Rates::default()
    }
}

fn waiting(count: i32, rate: Option<u64>) -> Throttles {
    let mut throttles = Throttles::default();
    throttles.set_rates(Moment(0), rates(rate));
    throttles.set_space(0, u64::MAX);
    for number in 0..count {
        throttles.handle(Moment(0), partition(number), MOVE, REQUEST);
    }
    throttles
}

fn granted(throttles: &mut Throttles, now: Moment) -> Vec<(i32, u64)> {
    let grants = throttles.grant(now, 4 * MIB).into_iter();
    grants.map(|(id, grant)| (id.partition.0, grant.bytes)).collect()
}

#[test]
fn many_partitions_share_the_rate_evenly_whatever_their_batch_size() {
    for batch in [100, 16 << 10, MIB] {
        let (mut throttles, mut copied) = (waiting(200, Some(MIB)), [0; 200]);
        while let Some(now) = throttles.next_deadline().filter(|&at| at < Moment(400_000_000)) {
            for (number, allowed) in granted(&mut throttles, now) {
                let bytes = allowed.next_multiple_of(batch);
                let excess = bytes - allowed;
                copied[number as usize] += bytes;
                throttles.handle(now, partition(number), MOVE, ThrottleUse::Transferred { bytes, excess });
                throttles.handle(now, partition(number), MOVE, REQUEST);
            }
        }
        assert!(
            copied.iter().all(|bytes| bytes.abs_diff(2 * MIB) < MIB / 50),
            "{batch}: {copied:?}"
        );
    }
}

#[test]
fn a_new_rate_applies_to_the_debt_and_a_pause_needs_no_timer() {
    let (mut throttles, now) = (waiting(4, Some(1)), Moment(0));
    assert_eq!(granted(&mut throttles, now), [(0, 1)]);
    assert_eq!(throttles.next_deadline(), Some(Moment(1_000_000)));
    throttles.handle(now, partition(0), MOVE, ThrottleUse::Refund { bytes: 1 });
    assert_eq!(granted(&mut throttles, now), [(1, 1)]);
    let (bytes, excess) = (1024, 1023);
    throttles.handle(now, partition(1), MOVE, ThrottleUse::Transferred { bytes, excess });
    assert_eq!(throttles.next_deadline(), Some(Moment(1_024_000_000)));
    throttles.set_rates(now, rates(Some(1_024_000)));
    assert_eq!(throttles.next_deadline(), Some(Moment(1000)));
    throttles.set_rates(now, rates(Some(0)));
    assert_eq!(throttles.next_deadline(), None);

    throttles.handle(now, partition(2), MOVE, REQUEST);
    throttles.forget(partition(3));
    throttles.set_rates(now, rates(None));
    assert_eq!(granted(&mut throttles, now), [(2, 4 * MIB)]);
    assert_eq!(throttles.waiting(), 0);
}

#[test]
fn only_incoming_moves_wait_for_disk_space() {
    let (mut throttles, now) = (waiting(3, None), Moment(0));
    let returning = Throttle {
        is_incoming_move: false,
        ..MOVE
    };
    throttles.handle(now, partition(3), returning, REQUEST);
    throttles.set_space(0, 5 * MIB);
    assert_eq!(granted(&mut throttles, now), [(0, 4 * MIB), (1, MIB), (3, 4 * MIB)]);
    assert_eq!((throttles.waiting_for_space(), throttles.next_deadline()), (1, None));
    throttles.set_space(0, MIB);
    assert_eq!(granted(&mut throttles, now), [(2, MIB)]);
}
