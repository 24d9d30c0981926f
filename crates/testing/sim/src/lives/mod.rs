//! Simulates whole lives of clusters that share a bucket: they are backed up, destroyed, restored, attached, promoted,
//! failed back, taken over and recovered, by an operator who picks any command at any moment.
//!
//! Two clusters run at a time. The store refuses requests and damages objects, and the clusters' clocks jump. The
//! controller's decisions, the tier's writer and all of `klamm-restore-points` are real. Each cluster has one broker,
//! whose logs are lists without transactions or compaction; a quarter of the seeds run the life in `forks` instead.

mod backup;
mod checks;
mod cluster;
mod forks;
mod guard;
mod link;
mod operator;
mod store;
mod tier;
mod workload;

use std::collections::BTreeMap;
use std::fmt::Display;

use klamm_invariants::{Broken, Invariant};

use crate::rng::Rng;
use checks::Ledger;
use cluster::Cluster;
use store::Store;

/// A step takes one second.
const STORMY_STEPS: u64 = 240;
const CALM_STEPS: u64 = 40;

/// How often each kind of event has happened.
pub type Counts = BTreeMap<&'static str, u64>;

#[derive(Debug, Default)]
pub struct Outcome {
    pub broken: Option<Broken>,
    pub story: Vec<String>,
    pub counts: Counts,
}

/// Everything outside one cluster.
struct Surroundings {
    step: u64,
    /// Without inspections, the brokers behave like those of version 0.1.4.
    has_inspections: bool,
    rng: Rng,
    store: Store,
    ledger: Ledger,
    outcome: Outcome,
}

pub fn run(seed: u64) -> Outcome {
    let mut rng = Rng::new(seed);
    let store = Store::new(Rng::new(rng.number()));
    let around = &mut Surroundings {
        step: 0,
        has_inspections: seed % 4 >= 2,
        rng,
        store,
        ledger: Ledger::default(),
        outcome: Outcome::default(),
    };
    if seed % 4 == 3 {
        around.store.damage_per_mille = 0;
        forks::run(around);
        return std::mem::take(&mut around.outcome);
    }
    let mut clusters = [Cluster::new(around), Cluster::new(around)];
    clusters[0].create_topics(around);
    while around.step < STORMY_STEPS + CALM_STEPS && around.outcome.broken.is_none() {
        around.step += 1;
        around.store.advance(around.step >= STORMY_STEPS);
        for cluster in &mut clusters {
            if around.step < STORMY_STEPS {
                operator::act(cluster, around);
            } else if around.step == STORMY_STEPS {
                operator::tidy_up(cluster, around);
            }
            cluster.tick(around);
            if let Some(conflict) = cluster.image.bucket_conflict() {
                around.fail(
                    Invariant::Progress,
                    format!("cluster {} has a false alarm: {conflict:?}", cluster.number),
                );
            }
        }
        checks::objects_kept(&clusters, around);
    }
    clusters.iter().for_each(|cluster| checks::settled(cluster, around));
    std::mem::take(&mut around.outcome)
}

impl Surroundings {
    fn say(&mut self, cluster: &Cluster, event: &'static str, detail: impl Display) {
        *self.outcome.counts.entry(event).or_default() += 1;
        self.outcome
            .story
            .push(format!("{:>3} cluster {} {event} {detail}", self.step, cluster.number));
    }

    fn fail(&mut self, invariant: Invariant, what: String) {
        let broken = Broken { invariant, what }.at(format_args!("step {}", self.step));
        self.outcome.broken.get_or_insert(broken);
    }

    fn pick<T: Clone>(&mut self, items: &[T]) -> Option<T> {
        items.get(self.rng.below(items.len().max(1) as u64) as usize).cloned()
    }
}
