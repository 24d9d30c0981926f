//! Faults of links between nodes.

use crate::plan::{Fault, Time, What};
use crate::rng::Rng;
use crate::world::{CONTROLLER, SimEvent, World};

impl World {
    /// Cuts one link of a broker, or all of them.
    pub(super) fn cut_off(&mut self, victim: usize, fault: &Fault, rng: &mut Rng) {
        self.counts.network_faults += 1;
        let peers: Vec<usize> = (0..self.brokers.len()).filter(|&other| other != victim).collect();
        let chosen = match fault.what {
            What::LoseController => vec![CONTROLLER],
            What::LosePeer => vec![peers[rng.below(peers.len() as u64) as usize]],
            _ => peers.into_iter().chain([CONTROLLER]).collect(),
        };
        for other in chosen {
            self.hold_link(victim, other, fault.lasts);
        }
    }

    /// Cuts a link in both directions for a while.
    pub fn hold_link(&mut self, one: usize, other: usize, duration: Time) {
        for (one, other) in [(one, other), (other, one)] {
            self.cut_links.insert((one, other));
            self.after(duration, SimEvent::LinkBack { one, other });
        }
        if other != CONTROLLER {
            self.break_connections(one, Some(other));
        }
    }

    pub fn link_back(&mut self, one: usize, other: usize) {
        if self.cut_links.remove(&(one, other)) && self.trace.is_on() {
            let name = |end: usize| match end {
                CONTROLLER => "the controller".to_owned(),
                broker => format!("broker {}", broker + 1),
            };
            let line = format!("{} receives from {} again", name(other), name(one));
            self.say(format_args!("network"), format_args!("{line}"));
        }
    }

    /// Cuts a link in one direction.
    pub(super) fn cut_one_way(&mut self, victim: usize, lasts: Time, rng: &mut Rng) {
        self.counts.network_faults += 1;
        let others: Vec<usize> = (0..self.brokers.len())
            .filter(|&other| other != victim)
            .chain([CONTROLLER])
            .collect();
        let other = others[rng.below(others.len() as u64) as usize];
        let (one, other) = if rng.per_mille(500) {
            (victim, other)
        } else {
            (other, victim)
        };
        self.cut_links.insert((one, other));
        self.after(lasts, SimEvent::LinkBack { one, other });
    }

    /// Cuts all links except those between neighbours in a ring.
    pub(super) fn stand_in_a_ring(&mut self, lasts: Time, rng: &mut Rng) {
        self.counts.network_faults += 1;
        let mut ring: Vec<usize> = (0..self.brokers.len()).chain([CONTROLLER]).collect();
        for replica_id in (1..ring.len()).rev() {
            ring.swap(replica_id, rng.below(replica_id as u64 + 1) as usize);
        }
        for (replica_id, &one) in ring.iter().enumerate() {
            for (behind, &other) in ring.iter().enumerate().skip(replica_id + 2) {
                if (replica_id, behind) != (0, ring.len() - 1) {
                    let (one, other) = (one.min(other), one.max(other));
                    self.hold_link(one, other, lasts);
                }
            }
        }
    }

    pub(super) fn storm(&mut self, lasts: Time) {
        self.counts.network_faults += 1;
        self.storm_until = self.storm_until.max(self.now + lasts);
    }

    /// Whether a request or response that is sent now gets lost.
    pub fn is_lost_now(&mut self) -> bool {
        let per_mille = if self.healed_at.is_some() {
            0
        } else if self.now < self.storm_until {
            250
        } else {
            25
        };
        self.rng.per_mille(per_mille)
    }

    /// Whether the connection on which something is sent now breaks.
    pub fn breaks_in_the_storm(&mut self) -> bool {
        self.healed_at.is_none() && self.now < self.storm_until && self.rng.per_mille(20)
    }

    /// Breaks one connection.
    pub(super) fn reset(&mut self, rng: &mut Rng) {
        let open = self.network.unbroken();
        if !open.is_empty() {
            self.counts.network_faults += 1;
            let chosen = open[rng.below(open.len() as u64) as usize];
            self.break_connection(chosen);
        }
    }
}
