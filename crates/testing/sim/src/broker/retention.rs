//! Runs the broker's retention on each replica, and checks what it deletes against the topic's policy (I14).

use klamm_invariants::{Broken, Invariant, RetentionPolicy};
use klamm_log::{Disk, LogConfig, Pressure};
use klamm_replication::Access;
use klamm_types::Offset;

use super::hosted::Here;
use super::life::CHECKPOINT_INTERVAL;
use crate::plan::MS;
use crate::world::{AtProcess, AtReplica, World};

impl World {
    /// The log settings that a partition's topic has in the metadata.
    pub(super) fn topic_config(&self, here: &Here<'_>) -> LogConfig {
        let (policy, image) = (self.retention_of(here.partition), &self.brokers[here.broker].image);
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

    fn retention_of(&self, partition: usize) -> RetentionPolicy {
        match partition == self.controller.offsets_partition() {
            true => RetentionPolicy::default(),
            false => self.plan.setup.retention,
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
        if !here.own.has_log() {
            return;
        }
        let (replica_id, own) = (here.replica_id(), &mut *here.own);
        let before = own.log.log_start_offset();
        let (is_tiered, wall) = (own.replica.tier().is_some(), self.wall(here.broker));
        let pressure = match is_tiered && self.tiers.rng.per_mille(100) {
            true => Pressure::LowDisk,
            false => Pressure::None,
        };
        let expired = klamm_partition::delete_expired(&mut own.log, &own.named.name, &own.replica, wall, pressure);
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
                self.check_starts(here)
            } else {
                self.counts.expired_segments += segments;
                let permitted = self.check_expired(here, before, after);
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

    /// Checks that retention was allowed to move the log start from `before` to `after`.
    fn check_expired(&self, here: &Here<'_>, before: Offset, after: Offset) -> Result<(), Broken> {
        let ledger = &self.ledgers[here.partition];
        // After a permitted loss, the ledger has other records than the logs.
        let is_known = !self.has_lost_by_permission(here.partition);
        let committed = match is_known {
            true => ledger.committed_end(),
            false => here.own.replica.high_watermark().into(),
        };
        if after > committed {
            return Err(front_kept(format!(
                "retention deleted the records below {after}, but only those below {committed} are committed"
            )));
        }
        if here
            .own
            .view
            .as_ref()
            .is_none_or(|view| view.access != Access::Writable)
        {
            return Err(front_kept(
                "retention deleted records of a partition that is not writable".to_owned(),
            ));
        }
        if !is_known {
            return Ok(());
        }
        let deleted: Vec<_> = ledger.batches_in(before..after, self.true_wall()).collect();
        let policy = self.retention_of(here.partition);
        policy.permits(&deleted, self.bytes_on_disk(here), self.wall(here.broker))
    }

    /// The size of a replica's segment files. The log's own count is what retention has used.
    fn bytes_on_disk(&self, here: &Here<'_>) -> u64 {
        let (disk, directory) = (
            &self.brokers[here.broker].drives[here.own.drive].disk,
            &here.own.data.path.join(&*here.own.named.name),
        );
        let (Ok(()), Ok(entries)) = (here.own.log.write_deferred(), disk.list(directory)) else {
            return here.own.log.size_bytes();
        };
        let segments = entries.iter().filter(|entry| entry.name.ends_with(".log"));
        segments
            .filter_map(|entry| disk.file_size(&directory.join(&entry.name)))
            .sum()
    }

    /// Neither a restart nor a power cut may bring back the records that retention has deleted from a log.
    pub(super) fn check_expired_stay_deleted(&mut self, here: &Here<'_>) {
        let (start, expired_below) = (
            here.own.log.log_start_offset(),
            self.files(here.replica_id()).expired_below,
        );
        if start < expired_below {
            let what =
                format!("the log begins at {start}, but retention had deleted the records below {expired_below}");
            self.hold(Err(front_kept(what).at(here.replica_id())));
        }
    }
}

fn front_kept(what: String) -> Broken {
    Broken {
        invariant: Invariant::FrontKept,
        what,
    }
}
