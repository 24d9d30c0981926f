//! The uniform assignor for groups with different subscriptions: as balanced as the subscriptions allow, and sticky.
//!
//! Members keep the partitions that they still subscribe to. Each unassigned partition goes to the subscriber with the
//! fewest. Then partitions move along chains of members, from those with many to those with few, until no chain
//! improves the balance. The result is optimal (Harvey et al., Semi-matchings for bipartite graphs, 2003), unless the
//! search reaches its limit.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use crate::call::PartitionsByTopic;

use super::{Input, number};

/// Limit for the steps of the search. All but contrived groups are balanced long before.
const STEPS_MAX: usize = 20_000_000;

pub fn assign(input: &Input<'_>) -> Vec<PartitionsByTopic> {
    assign_within(input, STEPS_MAX)
}

pub(super) fn assign_within(input: &Input<'_>, steps_max: usize) -> Vec<PartitionsByTopic> {
    let mut board = Board::new(input);
    board.keep();
    board.place();
    board.even_out(steps_max);
    board.targets()
}

struct Board<'a> {
    input: &'a Input<'a>,
    subscribers: Vec<Vec<usize>>,
    /// By topic: the partitions that each member gets.
    held: Vec<BTreeMap<usize, Vec<usize>>>,
    /// By topic and partition: the member that had it as its target.
    former: Vec<Vec<Option<usize>>>,
    load: Vec<usize>,
}

impl<'a> Board<'a> {
    fn new(input: &'a Input<'a>) -> Board<'a> {
        let topics = input.topics.len();
        let mut subscribers = vec![Vec::new(); topics];
        for member in 0..input.members.len() {
            for topic in input.subscription(member) {
                subscribers[*topic].push(member);
            }
        }
        Board {
            input,
            subscribers,
            held: vec![BTreeMap::new(); topics],
            former: input.topics.iter().map(|topic| vec![None; topic.racks.len()]).collect(),
            load: vec![0; input.members.len()],
        }
    }

    fn keep(&mut self) {
        for member in 0..self.input.members.len() {
            for (topic, partition) in self.input.former(member) {
                if self.former[topic][partition].is_none() {
                    self.former[topic][partition] = Some(member);
                    self.give(topic, partition, member);
                }
            }
        }
    }

    /// Starts with the topics that have the most partitions per subscriber, because they leave the least choice.
    fn place(&mut self) {
        let mut order: Vec<usize> = (0..self.input.topics.len())
            .filter(|topic| !self.subscribers[*topic].is_empty())
            .collect();
        let density = |topic: &usize| self.input.topics[*topic].racks.len() * 1024 / self.subscribers[*topic].len();
        order.sort_by_key(|topic| (usize::MAX - density(topic), *topic));
        for topic in order {
            let mut by_load: BTreeSet<(usize, usize)> = self.subscribers[topic]
                .iter()
                .map(|member| (self.load[*member], *member))
                .collect();
            for partition in 0..self.former[topic].len() {
                if self.former[topic][partition].is_some() {
                    continue;
                }
                let Some(least) = by_load.first().copied() else {
                    break;
                };
                let subject = &self.input.topics[topic];
                let near = by_load
                    .iter()
                    .take_while(|(load, _)| *load == least.0)
                    .find(|(_, member)| subject.in_rack(partition, self.input.members[*member].rack));
                let chosen = near.copied().unwrap_or(least);
                by_load.remove(&chosen);
                self.give(topic, partition, chosen.1);
                by_load.insert((self.load[chosen.1], chosen.1));
            }
        }
    }

    fn even_out(&mut self, steps_max: usize) {
        let mut steps_left = steps_max;
        let mut again = true;
        while again {
            again = false;
            let mut order: Vec<usize> = (0..self.load.len()).collect();
            order.sort_by_key(|member| (usize::MAX - self.load[*member], *member));
            for from in order {
                while let Some(chain) = self.chain(from, &mut steps_left) {
                    self.perform(&chain);
                    again = true;
                }
                if steps_left == 0 {
                    return;
                }
            }
        }
    }

    /// The moves from this member to the one with the fewest partitions that it can reach, if that one has at least two
    /// fewer. Each move is (giver, topic, taker). `None` also if the search takes more steps than are left; none is
    /// left then.
    fn chain(&self, from: usize, steps_left: &mut usize) -> Option<Vec<(usize, usize, usize)>> {
        let lightest = self.load.iter().min()?;
        if *steps_left == 0 || self.load[from] < lightest + 2 {
            return None;
        }
        let mut came_by: Vec<Option<(usize, usize)>> = vec![None; self.load.len()];
        let mut topic_seen = vec![false; self.held.len()];
        let mut queue = VecDeque::from([from]);
        let mut best: Option<usize> = None;
        while let Some(member) = queue.pop_front() {
            let topics = self.input.subscription(member);
            if topics.len() > *steps_left {
                *steps_left = 0;
                return None;
            }
            *steps_left -= topics.len();
            for topic in topics {
                if topic_seen[*topic] || !self.held[*topic].contains_key(&member) {
                    continue;
                }
                topic_seen[*topic] = true;
                let steps = self.subscribers[*topic].len();
                if steps > *steps_left {
                    *steps_left = 0;
                    return None;
                }
                *steps_left -= steps;
                for next in &self.subscribers[*topic] {
                    if *next == from || came_by[*next].is_some() {
                        continue;
                    }
                    came_by[*next] = Some((member, *topic));
                    queue.push_back(*next);
                    let lighter = best.is_none_or(|best| self.load[*next] < self.load[best]);
                    if lighter && self.load[*next] + 2 <= self.load[from] {
                        best = Some(*next);
                    }
                }
            }
        }
        let mut chain = Vec::new();
        let mut to = best?;
        while let Some((giver, topic)) = came_by[to] {
            chain.push((giver, topic, to));
            to = giver;
        }
        Some(chain)
    }

    fn perform(&mut self, chain: &[(usize, usize, usize)]) {
        for (giver, topic, taker) in chain {
            let Some(held) = self.held[*topic].get_mut(giver) else {
                continue;
            };
            let cost = |partition: &usize| match self.former[*topic][*partition] {
                Some(former) if former == *taker => 0,
                Some(former) if former == *giver => 2,
                _ => 1,
            };
            let cheapest = (0..held.len()).min_by_key(|index| cost(&held[*index]));
            let Some(partition) = cheapest.map(|index| held.swap_remove(index)) else {
                continue;
            };
            if held.is_empty() {
                self.held[*topic].remove(giver);
            }
            self.load[*giver] -= 1;
            self.give(*topic, partition, *taker);
        }
    }

    fn give(&mut self, topic: usize, partition: usize, member: usize) {
        self.held[topic].entry(member).or_default().push(partition);
        self.load[member] += 1;
    }

    fn targets(&self) -> Vec<PartitionsByTopic> {
        let mut targets = vec![PartitionsByTopic::new(); self.load.len()];
        for (topic, held) in self.held.iter().enumerate() {
            for (member, partitions) in held {
                let partitions = partitions.iter().map(|partition| number(*partition)).collect();
                targets[*member].insert(self.input.topics[topic].id, partitions);
            }
        }
        targets
    }
}
