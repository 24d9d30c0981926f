//! Tells a slow broker from a busy one.
//!
//! Under overload, the whole queue builds up at the bottleneck, even if that broker is only a little slower than the
//! others, or leads the one hot partition. Its latency alone therefore proves nothing. A suspect is slow only if the
//! cluster was much faster while the suspect carried the same load, or if that load is light.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use klamm_metadata_records::metadata::Symptom;
use klamm_types::NodeId;

use super::round::{Load, Round};
use super::suspect::{SLOWDOWN, Suspect};

/// A stretch must be long enough for a queue to build up.
const STRETCH_ROUNDS: usize = 3;
/// About an hour.
const STRETCHES_MAX: usize = 1200;
/// No working broker is saturated by storing this many bytes per second.
const LIGHT_BYTES: u64 = 4 << 20;
/// Loads that differ by less than this many bytes per second are equal.
const NOISE_BYTES: u64 = 32 << 10;

/// The loads that the brokers have carried, and at which latency.
#[derive(Debug, Default)]
pub(super) struct Capacity {
    stretches: VecDeque<Stretch>,
    new_rounds: usize,
}

#[derive(Debug)]
struct Stretch {
    /// The highest latency in the whole cluster, because an overload's queue wanders between equal brokers.
    latency: Duration,
    loads: BTreeMap<NodeId, Load>,
}

impl Capacity {
    /// Takes the rounds, newest first, after each new one.
    pub fn note(&mut self, rounds: &[Round]) {
        self.new_rounds += 1;
        let Some(rounds) = rounds
            .get(..STRETCH_ROUNDS)
            .filter(|_| self.new_rounds >= STRETCH_ROUNDS)
        else {
            return;
        };
        self.new_rounds = 0;
        let latencies = rounds.iter().flat_map(|round| round.cells.values());
        let brokers = rounds[0].brokers.keys();
        self.stretches.truncate(STRETCHES_MAX - 1);
        self.stretches.push_front(Stretch {
            latency: latencies.copied().max().unwrap_or_default(),
            loads: brokers.map(|&broker| (broker, mean_load(rounds, broker))).collect(),
        });
    }

    /// Whether the suspect's load explains its latency.
    pub fn is_busy(&self, rounds: &[Round], suspect: &Suspect) -> bool {
        let load = mean_load(rounds, suspect.broker);
        let was_faster = self.stretches.iter().any(|stretch| {
            let earlier = stretch.loads.get(&suspect.broker).copied().unwrap_or_default();
            stretch.latency.saturating_mul(SLOWDOWN) <= suspect.latency
                && is_within(load.stored, 125, earlier.stored)
                && is_within(load.sent, 125, earlier.sent)
        });
        suspect.symptom != Symptom::Pauses && !was_faster && !is_light(rounds, suspect, load)
    }
}

/// Whether the load is small, and the other brokers carry as much without trouble.
fn is_light(rounds: &[Round], suspect: &Suspect, load: Load) -> bool {
    let others = rounds[0].brokers.keys().filter(|&&other| other != suspect.broker);
    let others: Vec<Load> = others.map(|&other| mean_load(rounds, other)).collect();
    let most = |figure: fn(&Load) -> u64| others.iter().map(figure).max().unwrap_or(0);
    // If all links are equally narrow, the leader that sends the most is the first to fill its link.
    let sent_percent = if suspect.is_slow_follower { 150 } else { 90 };
    load.stored <= LIGHT_BYTES
        && is_within(load.stored, 150, most(|load| load.stored))
        && (!suspect.is_slow_leader || is_within(load.sent, sent_percent, most(|load| load.sent)))
}

fn is_within(bytes: u64, percent: u64, reference: u64) -> bool {
    bytes.saturating_sub(NOISE_BYTES) <= (reference / 100).saturating_mul(percent)
}

fn mean_load(rounds: &[Round], broker: NodeId) -> Load {
    let mean = |figure: fn(&Load) -> u64| {
        let loads = rounds.iter().filter_map(|round| round.brokers.get(&broker));
        loads.map(|own| figure(&own.load) / rounds.len() as u64).sum()
    };
    Load {
        stored: mean(|load| load.stored),
        sent: mean(|load| load.sent),
    }
}
