//! Sums up the reports of one second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata_records::requests::{self, LatencyReport};
use klamm_types::{NodeId, Waits};

/// A large batch takes several round trips on an idle connection, so a latency of up to this many counts as one.
const ROUND_TRIPS_MAX: u32 = 5;

/// One replica's broker, as one leader's broker sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Cell {
    pub leader: NodeId,
    pub replica: NodeId,
}

/// Bytes per second.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Load {
    pub stored: u64,
    pub sent: u64,
}

/// What a broker has measured about itself.
#[derive(Clone, Copy, Debug)]
pub(super) struct Own {
    pub sync: Option<Duration>,
    pub pause: Duration,
    pub load: Load,
}

#[derive(Debug, Default)]
pub(super) struct Round {
    /// The time from an append until the replica has stored it, without the distance between the two brokers.
    pub cells: BTreeMap<Cell, Duration>,
    pub brokers: BTreeMap<NodeId, Own>,
    /// The demoted brokers that lag beyond the bound.
    pub behind: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
pub(super) struct OpenRound {
    /// With the round trip between the two brokers.
    cells: BTreeMap<Cell, (Waits, Duration)>,
    brokers: BTreeMap<NodeId, OpenOwn>,
    behind: BTreeSet<NodeId>,
}

#[derive(Debug, Default)]
struct OpenOwn {
    syncs: Waits,
    pause: Duration,
    stored_bytes: u64,
    sent_bytes: u64,
}

impl Cell {
    pub fn involves(self, broker: NodeId) -> bool {
        self.leader == broker || self.replica == broker
    }
}

impl Round {
    /// The highest latency that the broker takes part in.
    pub fn worst_with(&self, broker: NodeId) -> Duration {
        let cells = self.cells.iter().filter(|(cell, _)| cell.involves(broker));
        let pause = self.brokers.get(&broker).map(|own| own.pause);
        cells
            .map(|(_, &latency)| latency)
            .chain(pause)
            .max()
            .unwrap_or_default()
    }

    /// The highest latency among the other brokers.
    pub fn worst_without(&self, broker: NodeId) -> Duration {
        let cells = self.cells.iter().filter(|(cell, _)| !cell.involves(broker));
        let others = self.brokers.iter().filter(|&(&other, _)| other != broker);
        let own = others.map(|(_, own)| own.pause.max(own.sync.unwrap_or_default()));
        cells.map(|(_, &latency)| latency).chain(own).max().unwrap_or_default()
    }
}

impl OpenRound {
    pub fn add(&mut self, leader: NodeId, report: &LatencyReport) {
        for reported in &report.replicas {
            let replica = NodeId(reported.broker);
            if reported.is_behind {
                self.behind.insert(replica);
            }
            // Without the round trip, a distant broker would look slow.
            let round_trip_us = report.round_trips_us.get(&replica.0).copied();
            if let Some(round_trip_us) = round_trip_us.or((replica == leader).then_some(0)) {
                let (waits, round_trip) = self.cells.entry(Cell { leader, replica }).or_default();
                waits.merge(from_message(reported.waits));
                *round_trip = Duration::from_micros(round_trip_us);
            }
        }
        let own = self.brokers.entry(leader).or_default();
        own.syncs.merge(from_message(report.syncs));
        own.pause = own.pause.max(Duration::from_micros(report.pause_us));
        own.stored_bytes = own.stored_bytes.saturating_add(report.stored_bytes);
        own.sent_bytes = own.sent_bytes.saturating_add(report.sent_bytes);
    }

    pub fn close(self, length: Duration, is_alive: impl Fn(NodeId) -> bool) -> Round {
        let live = self.cells.into_iter();
        let live = live.filter(|(cell, _)| is_alive(cell.leader) && is_alive(cell.replica));
        let cells = live.filter_map(|(cell, (waits, round_trip))| {
            let latency = waits.typical()?;
            let explained = if latency <= round_trip.saturating_mul(ROUND_TRIPS_MAX) {
                // On a local network, the figure stays as it was measured.
                latency.saturating_sub(super::REGION_ROUND_TRIP_MAX)
            } else {
                round_trip
            };
            Some((cell, latency.saturating_sub(explained)))
        });
        let per_second = |bytes: u64| (bytes as f64 / length.as_secs_f64()) as u64;
        let live = self.brokers.into_iter().filter(|&(broker, _)| is_alive(broker));
        let brokers = live.map(|(broker, own)| {
            let load = Load {
                stored: per_second(own.stored_bytes),
                sent: per_second(own.sent_bytes),
            };
            let (sync, pause) = (own.syncs.typical(), own.pause);
            (broker, Own { sync, pause, load })
        });
        Round {
            cells: cells.collect(),
            brokers: brokers.collect(),
            behind: self.behind,
        }
    }
}

/// `None` if there was no wait.
pub fn to_message(waits: Waits) -> Option<requests::Waits> {
    Some(requests::Waits {
        total_us: microseconds(waits.total()),
        typical_us: microseconds(waits.typical()?),
    })
}

fn from_message(message: Option<requests::Waits>) -> Waits {
    let requests::Waits { total_us, typical_us } = message.unwrap_or_default();
    Waits::from_parts(Duration::from_micros(total_us), Duration::from_micros(typical_us))
}

pub fn microseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_micros()).unwrap_or(u64::MAX)
}
