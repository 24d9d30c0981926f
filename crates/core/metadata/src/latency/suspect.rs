//! Finds the broker that all slow cells have in common.
//!
//! A slow cell implicates both its leader and its replica. The other cells of its row and column decide between them,
//! and one bad link between two brokers convicts neither.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_metadata_records::metadata::Symptom;
use klamm_metadata_records::requests::SlowBroker;
use klamm_types::NodeId;

use super::round::{Cell, Own, Round};

pub(super) const SLOWDOWN: u32 = 4;
/// The slowdown of a single cell, and of a broker that was slow before.
const CELL_SLOWDOWN: u32 = 2;

/// A broker is a suspect if `slow_rounds` of the last `rounds` reach `latency_min`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Rule {
    pub rounds: usize,
    slow_rounds: usize,
    latency_min: Duration,
    /// The suspect is this many times as slow as the other brokers are among themselves.
    slowdown: u32,
    /// The suspect is this much slower still. On a busy machine, brokers get unequal shares of the CPU.
    margin: Duration,
    /// The only symptom that counts.
    symptom: Option<Symptom>,
}

pub(super) const LASTING: Rule = Rule {
    rounds: 6,
    slow_rounds: 5,
    latency_min: Duration::from_millis(100),
    slowdown: SLOWDOWN,
    margin: Duration::from_millis(100),
    symptom: None,
};

/// A lossy link delays a batch by a retransmission in some seconds, and not at all in others.
pub(super) const LOSSY: Rule = Rule {
    rounds: 10,
    slowdown: 2 * SLOWDOWN,
    margin: Duration::ZERO,
    symptom: Some(Symptom::Network),
    ..LASTING
};

/// Long stalls that come and go, but end before the session times out.
pub(super) const INTERMITTENT: Rule = Rule {
    rounds: 30,
    slow_rounds: 10,
    latency_min: Duration::from_millis(500),
    ..LASTING
};

#[derive(Clone, Copy, Debug)]
pub(super) struct Suspect {
    pub broker: NodeId,
    pub symptom: Symptom,
    pub latency: Duration,
    /// The figure that shows the symptom, and the same figure of the other brokers.
    figure: Duration,
    others_figure: Duration,
    /// All its followers are slow.
    pub is_slow_leader: bool,
    /// Most of its leaders find it slow.
    pub is_slow_follower: bool,
}

/// `None` unless exactly one broker is a suspect.
pub(super) fn find(rounds: &[Round], rule: &Rule) -> Option<Suspect> {
    let window = Window {
        rounds,
        rule,
        cells: rounds.iter().flat_map(|round| round.cells.keys()).copied().collect(),
        brokers: rounds.iter().flat_map(|round| round.brokers.keys()).copied().collect(),
    };
    let mut suspects = window.brokers.iter().filter_map(|&broker| window.judge(broker));
    let first = suspects.next();
    first.filter(|_| window.brokers.len() > 1 && suspects.next().is_none())
}

/// Whether the broker was clearly the slowest more than once.
pub(super) fn stands_out(rounds: &[Round], broker: NodeId) -> bool {
    let slow = rounds.iter().filter(|round| {
        let latency = round.worst_with(broker);
        latency >= LASTING.latency_min && latency >= round.worst_without(broker).saturating_mul(CELL_SLOWDOWN)
    });
    slow.count() > 1
}

struct Window<'a> {
    rounds: &'a [Round],
    rule: &'a Rule,
    cells: BTreeSet<Cell>,
    brokers: BTreeSet<NodeId>,
}

impl Window<'_> {
    fn judge(&self, broker: NodeId) -> Option<Suspect> {
        let latency = self.reached(self.rule.slow_rounds, |round| Some(round.worst_with(broker)));
        if latency < self.rule.latency_min {
            return None;
        }
        let others = || self.brokers.iter().copied().filter(move |&other| other != broker);
        let among_others = self.cells.iter().filter(|cell| !cell.involves(broker));
        let between_others = among_others.map(|&cell| self.usual(cell)).max();
        let others_sync = others().map(|other| self.own(other, |own| own.sync)).max()?;
        let others_pause = others().map(|other| self.own(other, |own| Some(own.pause))).max()?;
        let usual = between_others.unwrap_or_default().max(others_sync).max(others_pause);
        if latency.saturating_sub(self.rule.margin) < usual.saturating_mul(self.rule.slowdown) {
            return None;
        }
        let (sync, pause) = (
            self.own(broker, |own| own.sync),
            self.own(broker, |own| Some(own.pause)),
        );
        // A batch waits for the sync in progress, and then for its own.
        let (symptom, figure, others_figure) = if pause >= latency / 2 {
            (Symptom::Pauses, pause, others_pause)
        } else if sync >= latency / 3 {
            (Symptom::Disk, sync, others_sync)
        } else {
            (Symptom::Network, latency, usual)
        };
        let bar = self.rule.latency_min.max(usual.saturating_mul(CELL_SLOWDOWN));
        let suspect = Suspect {
            broker,
            symptom,
            latency,
            figure,
            others_figure,
            is_slow_leader: self.is_slow_leader(broker, bar),
            is_slow_follower: self.is_slow_follower(broker, bar),
        };
        let is_proven = match symptom {
            Symptom::Pauses => true,
            // All disks may be equally slow, and only this one in use.
            Symptom::Disk => !others_sync.is_zero() || suspect.is_slow_follower,
            _ => suspect.is_slow_leader || suspect.is_slow_follower,
        };
        (is_proven && self.rule.symptom.is_none_or(|wanted| wanted == symptom)).then_some(suspect)
    }

    /// One follower alone cannot show which of the two brokers is slow.
    fn is_slow_leader(&self, broker: NodeId, bar: Duration) -> bool {
        let mut row = self.between(move |cell| cell.leader == broker);
        row.clone().count() > 1 && row.all(|cell| self.is_slow(cell, bar))
    }

    /// A leader is a witness only if it has a fast follower too.
    fn is_slow_follower(&self, broker: NodeId, bar: Duration) -> bool {
        let column = self.between(move |cell| cell.replica == broker);
        let slow: Vec<Cell> = column.clone().filter(|&cell| self.is_slow(cell, bar)).collect();
        let has_fast_follower = |witness: &Cell| {
            let mut row = self.between(|cell| cell.leader == witness.leader);
            row.any(|cell| !self.is_slow(cell, bar))
        };
        slow.len() * 2 > column.count() && (slow.len() > 1 || slow.iter().all(has_fast_follower))
    }

    /// The chosen cells of two different brokers.
    fn between(&self, is_chosen: impl Fn(Cell) -> bool + Clone) -> impl Iterator<Item = Cell> + Clone {
        let cells = self.cells.iter().copied();
        cells.filter(move |&cell| cell.leader != cell.replica && is_chosen(cell))
    }

    /// A lossy link does not hit every cell in every round.
    fn is_slow(&self, cell: Cell, bar: Duration) -> bool {
        self.reached(self.rule.slow_rounds / 2, |round| round.cells.get(&cell).copied()) >= bar
    }

    fn usual(&self, cell: Cell) -> Duration {
        self.reached(self.rule.slow_rounds.div_ceil(2), |round| {
            round.cells.get(&cell).copied()
        })
    }

    fn own(&self, broker: NodeId, figure: impl Fn(&Own) -> Option<Duration>) -> Duration {
        self.reached(self.rule.slow_rounds.div_ceil(2), |round| {
            figure(round.brokers.get(&broker)?)
        })
    }

    /// The highest value that `count` rounds have reached.
    fn reached(&self, count: usize, figure: impl Fn(&Round) -> Option<Duration>) -> Duration {
        let mut values: Vec<Duration> = self.rounds.iter().filter_map(figure).collect();
        values.sort_unstable();
        values.into_iter().nth_back(count - 1).unwrap_or_default()
    }
}

impl Suspect {
    pub fn to_message(self) -> SlowBroker {
        let (own, others) = (self.figure.as_millis(), self.others_figure.as_millis().max(1));
        let direction = match (self.is_slow_follower, self.is_slow_leader) {
            (true, true) => "to and from",
            (true, false) => "to",
            (false, _) => "from",
        };
        let evidence = match self.symptom {
            Symptom::Pauses => format!("its process pauses for {own} ms at a time, the others' for {others} ms"),
            Symptom::Disk => format!("its syncs take {own} ms, the others' {others} ms"),
            _ => format!("replication {direction} it takes {own} ms, among the others {others} ms"),
        };
        SlowBroker {
            broker: self.broker.0,
            symptom: self.symptom.into(),
            evidence,
        }
    }
}
