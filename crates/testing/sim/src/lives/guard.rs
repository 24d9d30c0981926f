//! Runs each broker's inspections of the bucket, and the operator's `bucket reclaim`.

use std::time::Duration;

use klamm_hosting::writers::{Guard, later_keys, surprises};
use klamm_metadata_records::requests::update_backup_request::Update;
use klamm_restore_points::survey::conflicts;
use klamm_tiering::survey::StoreError;
use klamm_types::{Moment, NodeId};

use super::Surroundings;
use super::cluster::{Cluster, LIMITS};
use super::store::finish;

impl Surroundings {
    pub fn moment(&self) -> Moment {
        Moment(0) + Duration::from_secs(self.step)
    }
}

impl Cluster {
    /// A broker repeats a refused request many times within the interval, so an inspection always succeeds.
    pub fn inspect(&mut self, broker: NodeId, around: &mut Surroundings) {
        let generation = self.root().generation;
        let known = self
            .process
            .guards
            .remove(&broker)
            .filter(|guard| guard.generation == generation);
        let mut guard =
            known.unwrap_or_else(|| Guard::new(generation, LIMITS.heartbeat_interval(), around.rng.number()));
        let (store, mut found) = (&around.store.faultless(), Vec::new());
        for folder in guard.folders(&self.image, broker) {
            let keys = finish(later_keys(store, &self.image, folder)).expect("the reader has no faults");
            found.extend(surprises(&self.image, &keys));
        }
        let seen = finish(guard.inspect(store, &self.image, found, around.moment())).expect("the reader has no faults");
        let before = self.image.bucket_conflict().cloned();
        if let Some(findings) = guard.findings(&self.image, broker, &seen) {
            self.update_backup(Update::Findings(findings));
        }
        let writers = self.image.backup().writers.clone().unwrap_or_default();
        if let Some(conflict) = writers.conflict.as_ref().filter(|_| writers.conflict != before) {
            around.say(
                self,
                if conflict.is_stale {
                    "stops writing"
                } else {
                    "stops deleting"
                },
                &conflict.evidence,
            );
        }
        let chores = guard.chores(&self.image, &seen, &writers);
        for (key, bytes) in chores.puts {
            while around.store.put(&key, bytes.clone()).is_err() {}
        }
        chores.deletions.iter().for_each(|key| drop(around.store.delete(key)));
        guard.finish(&seen, around.moment());
        self.process.guards.insert(broker, guard);
    }

    pub fn check_writable(&self, broker: NodeId) -> Result<(), StoreError> {
        self.check_guard(broker, |guard| guard.may_write(&self.image))
    }

    pub fn check_deletable(&self, broker: NodeId, around: &Surroundings) -> Result<(), StoreError> {
        self.check_guard(broker, |guard| guard.may_delete(&self.image, around.moment()))
    }

    fn check_guard(&self, broker: NodeId, allows: impl Fn(&Guard) -> bool) -> Result<(), StoreError> {
        if self.process.guards.get(&broker).is_none_or(allows) {
            Ok(())
        } else {
            Err(StoreError::Failed("the bucket may have a second writer".to_owned()))
        }
    }

    pub fn reclaim(&mut self, around: &mut Surroundings) -> Result<(), StoreError> {
        let (store, heartbeat) = (&around.store.reader(), LIMITS.heartbeat_interval());
        let Ok(reclaim) = finish(conflicts::reclaim(store, &self.image, around.store.now, heartbeat))? else {
            around.say(self, "may not reclaim yet", "");
            return Ok(());
        };
        for (key, bytes) in reclaim.puts {
            while around.store.put(&key, bytes.clone()).is_err() {}
        }
        self.update_backup(Update::Reclaim(reclaim.request));
        around.say(self, "reclaims the bucket", self.root().generation);
        Ok(())
    }
}
