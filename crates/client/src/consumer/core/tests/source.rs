//! Fetching from a follower, and falling back to the leader.

use super::*;

fn redirect(node: i32) -> Vec<FetchedPart> {
    vec![FetchedPart {
        preferred_replica: Some(NodeId(node)),
        ..part(0, 9, Bytes::new())
    }]
}

/// The next fetch, ignoring other effects.
fn next_fetch(bench: &mut Bench) -> FetchOrder {
    let order = bench.poll().into_iter().find_map(|effect| match effect {
        Effect::Fetch(order) => Some(order),
        _ => None,
    });
    order.unwrap()
}

fn route(order: &FetchOrder) -> (i32, i64, bool) {
    (order.node.0, order.parts[0].offset.0, order.sends_rack)
}

/// The consumer has read five records from follower 2. Returns the id of the fetch in flight.
fn at_follower() -> (Bench, u64) {
    let (mut bench, first) = Bench::reading(
        CoreConfig {
            offset_reset: OffsetReset::Latest,
            ..config()
        },
        0,
    );
    let second = bench.answer(first.id, redirect(2)).fetch();
    bench.answer(second.id, vec![part(0, 9, batch(0, 5, 5))]);
    assert_eq!(bench.take_all(), offsets(0, 0..5));
    let third = bench.fetch();
    assert_eq!(
        [&first, &second, &third].map(route),
        [(1, 0, true), (2, 0, true), (2, 5, true)]
    );
    (bench, third.id)
}

#[test]
fn any_failure_of_the_follower_leads_back_to_the_leader_without_a_reset() {
    let failures: [fn(&mut Bench, u64) -> &mut Bench; 5] = [
        |bench, id| bench.answer(id, vec![refusal(0, ErrorCode::OffsetOutOfRange)]),
        |bench, id| bench.answer(id, vec![refusal(0, ErrorCode::NotLeaderOrFollower)]),
        |bench, id| bench.answer(id, redirect(3)).after(20),
        Bench::lose,
        // The follower is frozen, and is missing from the ISR in the new metadata.
        |bench, _| bench.handle(Event::Cluster(picture(&[Some((1, 5))]))),
    ];
    for fail in failures {
        let (mut bench, id) = at_follower();
        let order = next_fetch(fail(&mut bench, id));
        assert_eq!(route(&order), (1, 5, false));
        bench.after(30_000).answer(order.id, vec![part(0, 9, batch(5, 4, 5))]);
        assert_eq!(bench.take_all(), offsets(0, 5..9));
        assert_eq!(route(&next_fetch(&mut bench)), (1, 9, true));
    }
}

#[test]
fn the_leader_chooses_again_when_the_lease_ends() {
    let (mut bench, id) = at_follower();
    let order = bench.after(300_000).answer(id, vec![part(0, 5, Bytes::new())]).fetch();
    assert_eq!(route(&order), (1, 5, true));
    // Broker 9 is unknown.
    bench.answer(order.id, redirect(9)).after(20);
    assert_eq!(route(&next_fetch(&mut bench)), (1, 5, false));
}

#[test]
fn offsets_are_looked_up_at_the_leader() {
    let (mut bench, _) = at_follower();
    bench.core.seek(&tp(0), Start::Earliest);
    assert!(matches!(&bench.poll()[0], Effect::List(order) if order.node == NodeId(1)));
}
