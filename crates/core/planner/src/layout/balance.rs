//! Evens out replica counts, and then disk usage.
//!
//! Each step narrows the gap between two brokers, which lowers the sum of the squared loads, so both phases terminate.

use std::cmp::Reverse;

use super::draft::{Draft, Replica, Route};
use super::{BrokerIndex, PartitionIndex, Reason};

/// How many replicas are compared on each side of the ideal size.
const CANDIDATES_MAX: usize = 16;
/// How many replicas are examined on each side. A wider search follows only if none of them can move.
const SEARCH_WIDTHS: [usize; 3] = [32, 256, usize::MAX];
/// Disk usage counts as even if brokers differ by at most this percentage of the average, or by the minimum below.
const TOLERANCE_PERCENT: u64 = 10;
const TOLERANCE_BYTES_MIN: u64 = 1 << 20;
/// A move can open a route that was closed before, so the phases are repeated.
const ROUNDS_MAX: usize = 8;

#[derive(Clone, Copy)]
enum Measure {
    Replicas,
    Bytes,
}

struct Balancer<'a, 'b> {
    draft: &'a mut Draft<'b>,
    brokers: Vec<BrokerIndex>,
    /// Each broker's fair share of the bytes, in proportion to its capacity.
    shares: Vec<i64>,
    tolerance_bytes: i64,
}

pub(super) fn even_out(draft: &mut Draft<'_>) {
    let brokers = draft.available_brokers();
    if brokers.is_empty() {
        return;
    }
    let capacity = |broker: BrokerIndex| u128::from(draft.cluster.brokers[broker].capacity_bytes);
    let all_known = brokers.iter().all(|&broker| capacity(broker) > 0);
    let weight = |broker| if all_known { capacity(broker) } else { 1 };
    let total_weight: u128 = brokers.iter().map(|&broker| weight(broker)).sum();
    let bytes: u64 = brokers.iter().map(|&broker| draft.loads[broker].bytes).sum();
    let share = |broker| i64::try_from(u128::from(bytes) * weight(broker) / total_weight).unwrap_or(i64::MAX);
    let tolerance_bytes = bytes / brokers.len() as u64 / 100 * TOLERANCE_PERCENT;
    let mut balancer = Balancer {
        shares: (0..draft.loads.len()).map(share).collect(),
        tolerance_bytes: tolerance_bytes.max(TOLERANCE_BYTES_MIN).cast_signed(),
        brokers,
        draft,
    };
    for _ in 0..ROUNDS_MAX {
        if balancer.level(Measure::Replicas) + balancer.level(Measure::Bytes) == 0 {
            break;
        }
    }
}

impl Balancer<'_, '_> {
    /// Repeatedly fills the emptiest broker from the fullest one that has something to give. Returns the number of steps.
    fn level(&mut self, measure: Measure) -> usize {
        let tolerance = match measure {
            Measure::Replicas => 1,
            Measure::Bytes => self.tolerance_bytes,
        };
        let mut targets = self.brokers.clone();
        let mut sources = vec![self.brokers.clone(); self.shares.len()];
        let mut steps = 0;
        while let Some(&to) = targets.iter().min_by_key(|&&broker| self.load(measure, broker)) {
            // Ties go to the target's own rack, where the rack rule excludes no replica.
            let racks = &self.draft.racks;
            let fullest = sources[to]
                .iter()
                .max_by_key(|&&broker| (self.load(measure, broker), racks[broker] == racks[to]));
            let route = fullest.map(|&from| Route { from, to });
            let Some(route) = route.filter(|&route| self.gap(measure, route) > tolerance) else {
                targets.retain(|&broker| broker != to);
                continue;
            };
            let moved = match measure {
                Measure::Replicas => self.move_replica(route),
                Measure::Bytes => self.move_bytes(route),
            };
            match moved {
                Some(()) => steps += 1,
                None => sources[to].retain(|&broker| broker != route.from),
            }
        }
        steps
    }

    fn load(&self, measure: Measure, broker: BrokerIndex) -> i64 {
        let load = &self.draft.loads[broker];
        match measure {
            Measure::Replicas => load.replicas,
            Measure::Bytes => load.bytes.cast_signed() - self.shares[broker],
        }
    }

    fn gap(&self, measure: Measure, route: Route) -> i64 {
        self.load(measure, route.from) - self.load(measure, route.to)
    }

    fn weight(&self, partition: PartitionIndex) -> i64 {
        self.draft.cluster.partitions[partition].weight
    }

    /// Chooses the replica's size so that the gap in bytes closes together with the gap in replicas.
    fn move_replica(&mut self, route: Route) -> Option<()> {
        let gap = self.gap(Measure::Replicas, route);
        let ideal = (self.gap(Measure::Bytes, route) / gap).max(0).cast_unsigned();
        let replica = self.choose(route, ideal, |replica| self.weight(replica.partition) < gap)?;
        self.draft.shift(replica.partition, route, Reason::Replicas);
        Some(())
    }

    /// Moves a large replica, and a small one in return if the replica counts require it.
    fn move_bytes(&mut self, route: Route) -> Option<()> {
        let gap = self.gap(Measure::Bytes, route).cast_unsigned();
        // The copy must be worth its cost: it neither leaves the gap almost unchanged nor merely reverses it.
        let worthwhile = gap / 1000..gap / 10 * 9;
        let spare = self.gap(Measure::Replicas, route);
        let suits = |large: Replica| worthwhile.contains(&large.bytes) && self.weight(large.partition) <= spare;
        if spare > 0
            && let Some(large) = self.choose(route, gap / 2, suits)
        {
            self.draft.shift(large.partition, route, Reason::DiskUsage);
            return Some(());
        }
        let back = Route {
            from: route.to,
            to: route.from,
        };
        let mut returnable = self.draft.loads[back.from].movable.iter().copied();
        let small = returnable
            .find(|small| self.weight(small.partition) == 1 && self.draft.can_shift(small.partition, back))?;
        let large = self.choose(route, small.bytes + gap / 2, |large| {
            let net = large.bytes.saturating_sub(small.bytes);
            worthwhile.contains(&net) && net >= large.bytes / 4 && self.weight(large.partition) == 1
        })?;
        self.draft.shift(large.partition, route, Reason::DiskUsage);
        self.draft.shift(small.partition, back, Reason::DiskUsage);
        Some(())
    }

    /// A replica near the ideal size. Prefers a replica that moves anyway, and then one that spreads its topic.
    fn choose(&self, route: Route, ideal_bytes: u64, suits: impl Fn(Replica) -> bool) -> Option<Replica> {
        let draft = &*self.draft;
        let ideal = Replica {
            bytes: ideal_bytes,
            ..Replica::default()
        };
        let eligible = |replica: &&Replica| suits(**replica) && draft.can_shift(replica.partition, route);
        let movable = &draft.loads[route.from].movable;
        let merit = |&Replica { partition, bytes, .. }: &Replica| {
            let topic_gap = draft.topic_replicas(partition, route.from) - draft.topic_replicas(partition, route.to);
            (
                draft.needs_copy(partition, route.from),
                topic_gap.clamp(0, 2),
                Reverse(bytes.abs_diff(ideal_bytes)),
                topic_gap,
            )
        };
        SEARCH_WIDTHS.into_iter().find_map(|width| {
            let smaller = movable.range(..ideal).rev().take(width).filter(eligible);
            let larger = movable.range(ideal..).take(width).filter(eligible);
            smaller
                .take(CANDIDATES_MAX)
                .chain(larger.take(CANDIDATES_MAX))
                .copied()
                .max_by_key(merit)
        })
    }
}
