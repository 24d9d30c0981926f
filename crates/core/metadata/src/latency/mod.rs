//! Finds the one broker that is much slower than the others, from the brokers' reports.
//!
//! Each leader times how long every replica, itself included, takes to store a batch. One second of these reports is a
//! *round*: a matrix with a row for each leader and a column for each replica.
//!
//! ```text
//!                 replica 1   2    3         1    2    3         1    2    3
//!      leader 1           3   4  900         3    4    4       300  350  320
//!             2           4   3  900         4    3    4       340  310  330
//!             3           4   4  900       900  900    3       330  340  300
//!                  broker 3's disk     its outbound link     overload: nobody
//! ```
//!
//! * `round` sums the reports up;
//! * `suspect` finds the broker that all slow cells have in common;
//! * `capacity` tells a slow broker from a busy one;
//! * `flapping` finds a broker whose session keeps timing out.

mod capacity;
mod flapping;
mod round;
mod suspect;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use klamm_metadata_records::requests::{BrokerLatency, LatencyReport, SlowBroker};
use klamm_types::{Moment, NodeId, Waits};

use capacity::Capacity;
pub(crate) use flapping::find_flapping;
use round::{Cell, OpenRound, Round};
pub use round::{microseconds, to_message};
use suspect::{INTERMITTENT, LASTING, LOSSY};

const ROUND: Duration = Duration::from_secs(1);
/// Brokers with a longer round trip are in different regions.
const REGION_ROUND_TRIP_MAX: Duration = Duration::from_millis(10);
/// A demoted broker has caught up once no leader has denied that for this many rounds.
const CAUGHT_UP_ROUNDS: usize = 3;

/// The recent rounds.
#[derive(Debug, Default)]
pub struct Latencies {
    open: OpenRound,
    opened: Option<Moment>,
    /// Newest first.
    rounds: VecDeque<Round>,
    capacity: Capacity,
    /// Each broker's peers in other regions.
    distant: BTreeMap<NodeId, BTreeSet<NodeId>>,
}

impl Latencies {
    pub fn report(&mut self, broker: NodeId, report: &LatencyReport) {
        self.open.add(broker, report);
        let round_trips = report.round_trips_us.iter();
        let distant = round_trips.filter(|&(_, &us)| Duration::from_micros(us) > REGION_ROUND_TRIP_MAX);
        self.distant
            .insert(broker, distant.map(|(&peer, _)| NodeId(peer)).collect());
    }

    /// Ends the current round if it is due, and returns whether it was. Only live brokers count.
    pub fn end_round(&mut self, now: Moment, is_alive: impl Fn(NodeId) -> bool) -> bool {
        let length = now.since(*self.opened.get_or_insert(now));
        if length < ROUND {
            return false;
        }
        self.opened = Some(now);
        self.rounds.truncate(INTERMITTENT.rounds - 1);
        self.rounds
            .push_front(std::mem::take(&mut self.open).close(length, is_alive));
        self.capacity.note(self.rounds.make_contiguous());
        true
    }

    /// Forgets the recent rounds, which say nothing about a cluster whose members have changed.
    pub fn restart(&mut self) {
        self.rounds.clear();
        self.open = OpenRound::default();
    }

    pub fn find_slow(&self) -> Option<SlowBroker> {
        [LASTING, LOSSY, INTERMITTENT].iter().find_map(|rule| {
            let rounds = self.last(rule.rounds);
            let suspect = suspect::find(rounds, rule)?;
            (!self.capacity.is_busy(rounds, &suspect)).then(|| suspect.to_message())
        })
    }

    /// Whether the broker still stands out. The bar is lower than for [`Latencies::find_slow`], so that a verdict does
    /// not come and go.
    pub fn is_still_slow(&self, broker: NodeId) -> bool {
        suspect::stands_out(self.last(LASTING.rounds), broker)
    }

    /// Whether a demoted broker lags beyond the bound; `None` while too few rounds deny it.
    pub fn is_behind(&self, broker: NodeId) -> Option<bool> {
        let rounds = self.last(CAUGHT_UP_ROUNDS);
        let is_behind = rounds.iter().any(|round| round.behind.contains(&broker));
        (is_behind || rounds.len() == CAUGHT_UP_ROUNDS).then_some(is_behind)
    }

    /// The brokers in other regions than this one.
    pub fn distant_from(&self, broker: NodeId) -> Vec<i32> {
        let by_peers = self.distant.iter().filter(|(_, distant)| distant.contains(&broker));
        let mut distant = self.distant.get(&broker).cloned().unwrap_or_default();
        distant.extend(by_peers.map(|(&peer, _)| peer));
        distant.into_iter().map(|peer| peer.0).collect()
    }

    /// The broker's figures over the last rounds.
    pub fn figures(&self, broker: NodeId) -> BrokerLatency {
        let rounds = self.last(LASTING.rounds);
        let typical = |figure: &dyn Fn(&Round) -> Option<Duration>| {
            let waits: Waits = rounds.iter().filter_map(figure).collect();
            waits.typical().map(microseconds)
        };
        let links = rounds.iter().flat_map(|round| round.cells.keys().copied());
        let links: BTreeSet<Cell> = links
            .filter(|cell| cell.involves(broker) && cell.leader != cell.replica)
            .collect();
        // A slow counterpart must not make this broker look slow.
        let fastest = |is_leader: bool| {
            let chosen = links.iter().filter(|cell| (cell.leader == broker) == is_leader);
            chosen
                .filter_map(|cell| typical(&|round| round.cells.get(cell).copied()))
                .min()
        };
        BrokerLatency {
            broker: broker.0,
            sync_us: typical(&|round| round.brokers.get(&broker)?.sync),
            pause_us: typical(&|round| Some(round.brokers.get(&broker)?.pause)).unwrap_or(0),
            follower_us: fastest(false),
            leader_us: fastest(true),
        }
    }

    fn last(&self, count: usize) -> &[Round] {
        // `end_round` keeps the rounds contiguous.
        let all = self.rounds.as_slices().0;
        &all[..count.min(all.len())]
    }
}
