//! Runs the broker's retention on each replica, and checks what it deletes against the topic's policy (I14).

use klamm_invariants::RetentionPolicy;
use klamm_log::{LogConfig, Pressure};

use super::hosted::Here;
use super::life::CHECKPOINT_INTERVAL;
use crate::metadata::Metadata;
use crate::plan::{MS, Setup};
use crate::world::{AtProcess, AtReplica, World};

pub fn retention_of(setup: &Setup, metadata: &Metadata, partition: usize) -> RetentionPolicy {
    if partition == metadata.offsets_partition() {
        RetentionPolicy::default()
    } else {
        setup.retention
    }
}

impl World {
    /// The log settings that a partition's topic has in the metadata.
    pub(super) fn topic_config(&self, here: &Here<'_>) -> LogConfig {
        let (policy, image) = (
            retention_of(&self.plan.setup, &self.controller, here.partition),
            &self.brokers[here.broker].image,
        );
        let topic = image.topic(here.own.named.id.topic);
        let tier = topic.and_then(|topic| image.tier_config(&topic.name));
        LogConfig {
            retention_ms: policy.ms.map(u64::cast_signed),
            retention_bytes: policy.bytes,
            local_retention_ms: tier.map(|tier| tier.local_retention_ms).filter(|&ms| ms >= 0),
            local_retention_bytes: tier.and_then(|tier| u64::try_from(tier.local_retention_bytes).ok()),
            ..self.log_config(here.partition)
        }
    }

    /// Replicas are checked at different times, so a follower's log may begin before or after its leader's.
    pub(super) fn schedule_retention(&mut self, here: &Here<'_>) {
        if (self.plan.setup.has_retention() || self.plan.setup.tiering) && self.storage_rng.per_mille(500) {
            let at = self.now + self.storage_rng.below(CHECKPOINT_INTERVAL);
            self.tell_replica(here.replica_id(), at, AtReplica::Retain);
        }
    }

    /// Deletes expired segments, and those below the log start.
    pub fn retain(&mut self, here: &mut Here<'_>) {
        if !here.has_log() || here.own.truncations.unfinished().is_some() {
            return;
        }
        let (replica_id, own) = (here.replica_id(), &mut *here.own);
        let before = own.log.log_start_offset();
        let (is_tiered, wall) = (own.replica.tier().is_some(), self.wall(here.broker));
        let pressure = if is_tiered && self.tiers.rng.per_mille(100) {
            Pressure::LowDisk
        } else {
            Pressure::None
        };
        let expired =
            klamm_partition::delete_expired(&mut own.log, &own.named.name, &own.replica, wall, pressure, None);
        // A disk may fail after some segments are gone.
        let after = own.log.log_start_offset();
        if after > before {
            self.say(
                format_args!("{replica_id}"),
                format_args!("retention deletes {before}..{after}"),
            );
            let segments = expired.as_ref().map_or(0, |expired| expired.segments as u64);
            let permitted = if is_tiered {
                self.counts.freed_segments += segments;
                self.checks().check_starts(here)
            } else {
                self.counts.expired_segments += segments;
                let permitted = self.checks().check_expired(here, before, after);
                self.ledgers[here.partition].front.may_delete(after);
                permitted
            };
            self.hold(permitted.map_err(|broken| broken.at(replica_id)));
            if segments > 0 {
                self.files(replica_id).expired_below = after;
            }
        }
        let Some(expired) = expired else { return };
        if expired.has_more {
            self.tell_replica(replica_id, self.now, AtReplica::Retain);
        }
        if let Some(remove) = expired.remove {
            let at = self.now + remove.delay_ms * MS;
            self.tell_process(here.broker, at, AtProcess::RemoveSegments(remove));
        }
        self.feed(here, expired.event);
    }
}
