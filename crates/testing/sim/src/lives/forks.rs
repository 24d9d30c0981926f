//! The life of a cluster with three brokers, transactions and compaction, whose disks are cloned and rolled back.

use klamm_invariants::Invariant;
use klamm_metadata::Image;
use klamm_metadata::config::TRANSACTIONS_TOPIC;
use klamm_metadata::decide::{self, Fence};
use klamm_metadata_records::metadata::Cause;
use klamm_restore_points::Wanted;
use klamm_restore_points::survey::clusters::{FoundPoint, Points, choose_point};
use klamm_restore_points::survey::conflicts::Disputes;
use klamm_restore_points::survey::{self, Copies};
use klamm_tiering::ObjectEntry;
use klamm_tiering::survey::StoreError;
use klamm_types::{BrokerEpoch, NodeId, TopicPartition};

use super::cluster::Cluster;
use super::store::finish;
use super::workload::{TABLE, Workload};
use super::{CALM_STEPS, STORMY_STEPS, Surroundings, checks};
use crate::metadata::messages::create_topic;

const BROKERS: [NodeId; 3] = [NodeId(1), NodeId(2), NodeId(3)];

struct Life {
    /// The cluster that the clients rely on.
    main: Cluster,
    clone: Option<Cluster>,
    /// A copy of all disks, and the tiered objects that it needs.
    snapshot: Option<(Cluster, Vec<(TopicPartition, ObjectEntry)>)>,
    /// The worst conflict that `main` has a reason to report: `Some(true)` if it may be stale.
    excuse: Option<bool>,
    /// The abandoned history may have deleted the manifests that `main` builds on.
    is_mending: bool,
    restored: Option<FoundPoint>,
}

pub(super) fn run(around: &mut Surroundings) {
    let mut life = Life::new(around);
    while around.step < STORMY_STEPS + CALM_STEPS && around.outcome.broken.is_none() {
        around.step += 1;
        around.store.advance(around.step >= STORMY_STEPS);
        life.operate(around);
        if let Some(clone) = &mut life.clone {
            let kept = std::mem::take(&mut around.ledger.points);
            clone.tick(around);
            around.ledger.points = kept;
        }
        life.main.tick(around);
        life.check(around);
    }
    let is_recent = life
        .restored
        .is_some_and(|point| point.name.time.0 > life.main.now.0 - 20_000);
    if life.main.image.bucket_conflict().is_some() || life.is_mending || !is_recent {
        around.fail(
            Invariant::Progress,
            "the cluster has not got its bucket back".to_owned(),
        );
    }
}

impl Life {
    fn new(around: &mut Surroundings) -> Life {
        let mut main = Cluster::new(around);
        BROKERS.into_iter().for_each(|broker| main.restart_broker(broker));
        let topics = [
            ("tiered", &BROKERS[..2], ("remote.storage.enable", "true")),
            ("plain", &BROKERS[1..], ("cleanup.policy", "delete")),
            (TABLE, &BROKERS[2..], ("cleanup.policy", "compact")),
            (TRANSACTIONS_TOPIC, &BROKERS[..1], ("cleanup.policy", "compact")),
        ];
        for (topic, leaders, (name, value)) in topics {
            let replicas = Vec::from_iter(leaders.iter().map(|&leader| vec![leader]));
            let reply = main.decide(&create_topic(topic, &replicas, &[(name, value.to_owned())]));
            assert!(main.image.topic_by_name(topic).is_some(), "{reply:?}");
        }
        main.turn_backups_on();
        main.workload = Some(Workload::default());
        main.tick(around);
        Life {
            main,
            clone: None,
            snapshot: None,
            excuse: None,
            is_mending: false,
            restored: None,
        }
    }

    fn operate(&mut self, around: &mut Surroundings) {
        let main = &mut self.main;
        let down = BROKERS.into_iter().find(|&broker| !main.image.is_alive(broker));
        let is_settled = main.image.bucket_conflict().is_none() && self.clone.is_none() && !self.is_mending;
        if around.step >= STORMY_STEPS {
            main.skew_ms = 0;
            down.into_iter().for_each(|broker| main.restart_broker(broker));
            self.clone = None;
            return self.reclaim(around);
        }
        let broker = BROKERS[around.rng.below(3) as usize];
        match around.rng.below(1000) {
            0..40 if is_settled => {
                let tier = |&key| {
                    around
                        .tier_of(main, key)
                        .unwrap_or_default()
                        .into_iter()
                        .map(move |object| (key, object))
                };
                let objects = main.logs.keys().flat_map(tier).collect();
                self.snapshot = Some((main.copy_disks(around), objects));
            }
            40..65 if is_settled => self.clone = self.snapshot.take().map(|(copy, _)| boot(copy, "is cloned", around)),
            65..72 if is_settled => {
                self.clone = Some(boot(main.copy_disks(around), "is cloned at once", around));
                self.excuse = self.excuse.max(Some(false));
            }
            80..100 if is_settled => self.roll_back(around),
            100..160 => self.clone = None,
            160..300 => self.reclaim(around),
            300..320 => main.restart_broker(broker),
            320..340 if down.is_none() => {
                let fence = Fence {
                    broker,
                    broker_epoch: BrokerEpoch(main.epoch_of(broker)),
                    cause: Cause::Unknown,
                    evidence: String::new(),
                    last_contact: None,
                };
                main.change(|overlay| decide::fence(overlay, &fence));
                main.process.backups = Default::default();
                around.say(main, "loses a broker", broker);
            }
            340..500 => down.into_iter().for_each(|broker| main.restart_broker(broker)),
            500..515 => main.skew_ms = around.pick(&[0, 0, 20_000, -20_000, 600_000, -600_000]).unwrap_or(0),
            600..800 => main.compact(around),
            _ => {}
        }
    }

    /// The operator deletes the records whose objects the abandoned history has expired, as the runbook says.
    fn roll_back(&mut self, around: &mut Surroundings) {
        let Some((copy, objects)) = self.snapshot.take() else {
            return;
        };
        self.main = boot(copy, "is rolled back", around);
        for (key, object) in objects
            .iter()
            .filter(|(_, object)| !around.store.has(&object.address.key))
        {
            self.main
                .logs
                .entry(*key)
                .and_modify(|log| log.start = log.start.max(object.end));
        }
        around.ledger.points.clear();
        self.excuse = Some(true);
        self.is_mending = true;
        self.restored = None;
    }

    fn reclaim(&mut self, around: &mut Surroundings) {
        let main = &mut self.main;
        if main.image.bucket_conflict().is_some()
            && main.reclaim(around).is_ok()
            && main.image.bucket_conflict().is_none()
        {
            self.excuse = None;
        }
    }

    fn check(&mut self, around: &mut Surroundings) {
        let conflict = self.main.image.bucket_conflict();
        if conflict.map(|conflict| conflict.is_stale) > self.excuse {
            around.fail(
                Invariant::Progress,
                format!("the original has stopped without a reason: {conflict:?}"),
            );
        }
        let has_own_manifest = |&key: &TopicPartition| {
            let folder = self.main.root().generation.to_string();
            self.main
                .image
                .tier_pointer(key)
                .is_none_or(|pointer| pointer.manifest.starts_with(&folder))
        };
        self.is_mending &= conflict.is_some() || !self.main.logs.keys().all(has_own_manifest);
        checks::objects_kept(
            if self.is_mending {
                &[]
            } else {
                std::slice::from_ref(&self.main)
            },
            around,
        );
        self.restore(around)
            .expect("the reader has no faults, and a listed point exists");
    }

    /// Reads the point that a restore would choose without being asked for a particular one.
    fn restore(&mut self, around: &mut Surroundings) -> Result<(), StoreError> {
        let (store, lineage) = (&around.store.faultless(), self.main.image.own_generations());
        let newest = finish(choose_point(store, &lineage, Points::Complete, Wanted::Newest))?;
        let Some(chosen) = newest.filter(|_| newest != self.restored) else {
            return Ok(());
        };
        if finish(Disputes::load(store, &lineage, &Image::new()))?.covers(&chosen) {
            return Ok(());
        }
        let point = finish(survey::point(store, &chosen.key(), Copies::Either))?;
        if let Err(problem) = self.main.check_point(&point, around) {
            around.fail(Invariant::RestoreExact, format!("{}: {problem}", chosen.key()));
        }
        around.say(&self.main, "has a point compared", chosen.name.round);
        self.restored = newest;
        Ok(())
    }
}

fn boot(mut copy: Cluster, event: &'static str, around: &mut Surroundings) -> Cluster {
    BROKERS.into_iter().for_each(|broker| copy.restart_broker(broker));
    around.say(&copy, event, "");
    copy
}
