//! Evens out the preferred leaders by reordering replica lists, which copies no data.
//!
//! Two brokers may have no partition in common, so leaderships are passed along a chain of brokers where necessary.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::TopicId;

use super::draft::{Draft, Route};
use super::{BrokerIndex, PartitionIndex, Scope};

/// How many partitions are compared for one handover.
const CANDIDATES_MAX: usize = 64;

struct Leaders<'a, 'b> {
    draft: &'a mut Draft<'b>,
    counts: Vec<i64>,
    topic_counts: BTreeMap<(TopicId, BrokerIndex), i64>,
    /// The partitions that each broker can hand to each other broker.
    offers: Vec<BTreeMap<BrokerIndex, BTreeSet<PartitionIndex>>>,
}

pub(super) fn even_out(draft: &mut Draft<'_>, scope: Scope) {
    let partitions = &draft.cluster.partitions;
    let moves = |index: &PartitionIndex| draft.reasons[*index].is_some();
    let moved_topics: BTreeSet<_> = (0..partitions.len())
        .filter(moves)
        .map(|index| partitions[index].key.topic)
        .collect();
    let in_scope = |index: &PartitionIndex| match scope {
        Scope::Leaders | Scope::Balance => partitions[*index].movable,
        Scope::Required | Scope::Relief => moves(index),
    };
    let eligible: Vec<_> = (0..partitions.len()).filter(in_scope).collect();
    let mut leaders = Leaders {
        counts: vec![0; draft.loads.len()],
        topic_counts: BTreeMap::new(),
        offers: Vec::new(),
        draft,
    };
    for partition in 0..partitions.len() {
        leaders.count(partition, 1);
    }
    for &partition in &eligible {
        if moved_topics.contains(&partitions[partition].key.topic) {
            leaders.spread_topic(partition);
        }
    }
    // All partitions in a chain have the same weight, so that the brokers in the middle keep their counts.
    while leaders.level(&eligible, 1) + leaders.level(&eligible, 2) > 0 {}
}

impl Leaders<'_, '_> {
    fn count(&mut self, index: PartitionIndex, sign: i64) {
        let partition = &self.draft.cluster.partitions[index];
        if let Some(&leader) = self.draft.replicas[index].first() {
            self.counts[leader] += sign * partition.weight;
            *self.topic_counts.entry((partition.key.topic, leader)).or_default() += sign;
        }
    }

    /// The possible handovers of a partition.
    fn routes(&self, partition: PartitionIndex) -> Vec<Route> {
        let available = |broker: BrokerIndex| self.draft.cluster.brokers[broker].is_available();
        match self.draft.replicas[partition].split_first() {
            Some((&from, followers)) if available(from) => followers
                .iter()
                .filter(|&&to| available(to))
                .map(|&to| Route { from, to })
                .collect(),
            _ => Vec::new(),
        }
    }

    fn topic_gap(&self, partition: PartitionIndex, route: Route) -> i64 {
        let topic = self.draft.cluster.partitions[partition].key.topic;
        let count = |broker| self.topic_counts.get(&(topic, broker)).copied().unwrap_or(0);
        count(route.from) - count(route.to)
    }

    fn promote(&mut self, partition: PartitionIndex, leader: BrokerIndex) {
        self.count(partition, -1);
        self.draft.replicas[partition].sort_by_key(|&broker| broker != leader);
        self.count(partition, 1);
    }

    /// Even totals are not enough: one broker could lead a busy topic, and another broker an idle one.
    fn spread_topic(&mut self, partition: PartitionIndex) {
        let best = self
            .routes(partition)
            .into_iter()
            .max_by_key(|&route| self.topic_gap(partition, route));
        if let Some(route) = best.filter(|&route| self.topic_gap(partition, route) > 1) {
            self.promote(partition, route.to);
        }
    }

    /// Relieves the busiest brokers, using partitions of one weight. Returns the number of chains.
    fn level(&mut self, eligible: &[PartitionIndex], weight: i64) -> usize {
        self.offers = vec![BTreeMap::new(); self.counts.len()];
        for &partition in eligible {
            if self.draft.cluster.partitions[partition].weight == weight {
                self.offer(partition);
            }
        }
        let mut sources = self.draft.available_brokers();
        let mut chains = 0;
        while let Some(&source) = sources.iter().max_by_key(|&&broker| self.counts[broker]) {
            let Some(chain) = self.shortest_chain(source, weight) else {
                sources.retain(|&broker| broker != source);
                continue;
            };
            chain.into_iter().for_each(|route| self.hand_over(route));
            chains += 1;
        }
        chains
    }

    fn offer(&mut self, partition: PartitionIndex) {
        for route in self.routes(partition) {
            self.offers[route.from].entry(route.to).or_default().insert(partition);
        }
    }

    /// Searches breadth-first for a broker that would still lead less than the source does now.
    fn shortest_chain(&self, source: BrokerIndex, weight: i64) -> Option<Vec<Route>> {
        let mut reached_by: Vec<Option<Route>> = vec![None; self.counts.len()];
        let mut frontier = vec![source];
        loop {
            for from in std::mem::take(&mut frontier) {
                for (&to, partitions) in &self.offers[from] {
                    if to != source && reached_by[to].is_none() && !partitions.is_empty() {
                        reached_by[to] = Some(Route { from, to });
                        frontier.push(to);
                    }
                }
            }
            let end = *frontier.iter().min_by_key(|&&broker| self.counts[broker])?;
            if self.counts[end] + weight < self.counts[source] {
                return Some(std::iter::successors(reached_by[end], |route| reached_by[route.from]).collect());
            }
        }
    }

    fn hand_over(&mut self, route: Route) {
        let offered = self.offers[route.from][&route.to].iter().copied().take(CANDIDATES_MAX);
        let best = offered.max_by_key(|&partition| {
            (
                self.topic_gap(partition, route),
                self.draft.reasons[partition].is_some(),
            )
        });
        let partition = best.expect("a chain only uses routes with an offer, and visits each broker once");
        for old in self.routes(partition) {
            self.offers[old.from].entry(old.to).or_default().remove(&partition);
        }
        self.promote(partition, route.to);
        self.offer(partition);
    }
}
