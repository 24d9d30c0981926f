//! The measured round trip to each other node, and the deadlines and windows that follow from it.
//!
//! The measurement is a gRPC call, because a proxy hides the distance from TCP. A higher value counts only if several calls
//! in a row confirm it, so one lost packet or a short pause does not delay the next failover.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_types::NodeId;
use parking_lot::Mutex;

/// A longer round trip counts as this one, which bounds every deadline and window.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(500);
/// TCP, TLS and a call take a round trip each. Resending a lost packet takes up to three more.
const ROUND_TRIPS_PER_CALL: u32 = 6;
/// The calls in a row that must be slow before the round trip rises.
const CONFIRMATIONS: u32 = 3;
/// The first few measurements may all have waited behind one large transfer.
const SETTLED_COUNT: u32 = 20;
/// Windows grow by the bytes in flight on a link of 20 Mbit/s, so such a link queues no more than a short one.
const WINDOW_BYTES_PER_MILLISECOND: u32 = 2_500;

/// The round trips from this node to others. Clones share the values.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips {
    measured: Arc<Mutex<BTreeMap<NodeId, Measured>>>,
}

#[derive(Clone, Copy, Debug, Default)]
struct Measured {
    last: Duration,
    shortest: Duration,
    count: u32,
}

impl RoundTrips {
    /// The round trip that deadlines allow for; zero until the node has answered.
    pub fn to(&self, node: NodeId) -> Duration {
        self.of(node).last.min(ROUND_TRIP_MAX)
    }

    /// The last measurement of each node.
    pub fn all(&self) -> BTreeMap<NodeId, Duration> {
        let measured = self.measured.lock();
        measured.iter().map(|(&node, times)| (node, times.last)).collect()
    }

    /// The shortest round trip so far, which shows the distance without any queueing delay.
    pub fn shortest(&self, node: NodeId) -> Option<Duration> {
        let measured = self.of(node);
        (measured.count > 0).then_some(measured.shortest)
    }

    /// How much longer than on a local network a call to this node may take, including a new connection.
    pub fn allowance(&self, node: NodeId) -> Duration {
        self.to(node) * ROUND_TRIPS_PER_CALL
    }

    /// How much larger than on a local network a window for metadata should be. Only the shortest round trip counts:
    /// a window that grew with the queueing delay would lengthen the queue.
    pub fn bytes_in_flight(&self, node: NodeId) -> u32 {
        self.of(node).shortest.min(ROUND_TRIP_MAX).as_millis() as u32 * WINDOW_BYTES_PER_MILLISECOND
    }

    pub(crate) fn is_known(&self, node: NodeId) -> bool {
        self.of(node).count > 0
    }

    /// Whether the shortest round trip is unlikely to include a queueing delay.
    pub(crate) fn is_settled(&self, node: NodeId) -> bool {
        self.of(node).count >= SETTLED_COUNT
    }

    /// Takes one measurement. `call` returns its duration, or `None` if it failed.
    pub(crate) async fn measure<F: Future<Output = Option<Duration>>>(
        &self,
        node: NodeId,
        mut call: impl FnMut() -> F,
    ) {
        let usual_max = self.of(node).last * 5 / 4 + Duration::from_millis(1);
        let mut shortest = Duration::MAX;
        for _ in 0..CONFIRMATIONS {
            let Some(took) = call().await else { return };
            shortest = shortest.min(took);
            if shortest <= usual_max {
                break;
            }
        }
        let mut measured = self.measured.lock();
        let times = measured.entry(node).or_default();
        if times.count == 0 || shortest < times.shortest {
            times.shortest = shortest;
        }
        times.last = shortest;
        times.count = times.count.saturating_add(1);
    }

    pub(crate) fn forget(&self, node: NodeId) {
        self.measured.lock().remove(&node);
    }

    fn of(&self, node: NodeId) -> Measured {
        self.measured.lock().get(&node).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use std::future::ready;

    use super::*;

    #[tokio::test]
    async fn a_round_trip_rises_only_when_confirmed_and_falls_at_once() {
        let (round_trips, node) = (RoundTrips::default(), NodeId(2));
        for (what, calls, expected) in [
            ("a new connection", &[600, 200, 210][..], 200),
            ("jitter", &[220], 220),
            ("a lost packet", &[700, 200], 200),
            ("a slow call, then failures", &[900], 200),
            ("a shorter route", &[2], 2),
            ("congestion", &[900, 800, 950], 500),
        ] {
            let mut calls = calls.iter().copied().map(Duration::from_millis);
            round_trips.measure(node, || ready(calls.next())).await;
            assert_eq!(round_trips.to(node), Duration::from_millis(expected), "{what}");
        }
        assert_eq!(round_trips.bytes_in_flight(node), 2 * WINDOW_BYTES_PER_MILLISECOND);
    }
}
