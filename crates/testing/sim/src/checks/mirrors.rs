//! Compares the committed batches and the mirror's metadata with what really happened at the source.

use klamm_invariants::{Author, Broken, Invariant, SealSeparates, no_false_alarm};
use klamm_metadata::mirror::{MirroredPartition, MirroredTopic};
use klamm_record::{Batch, EndTxnMarker, TxnResult};
use klamm_types::{Offset, PartitionId};

use super::Checks;
use crate::broker::{Here, read_batches};
use crate::mirror::digests;

/// The observer's state of one mirrored partition.
#[derive(Debug, Default)]
pub struct Watch {
    /// An accident at the source justifies a failure.
    pub may_fail: bool,
    /// The leader's disk is low until the leader has deleted its committed records below this offset.
    pub low_disk_below: Offset,
    seal: SealSeparates,
    copied_end: Offset,
    is_seal_lost: bool,
}

fn is_abort(batch: &Batch) -> bool {
    EndTxnMarker::from_batch(batch).is_some_and(|marker| marker.result == TxnResult::Abort)
}

impl Checks<'_> {
    /// Whether the batch is a producer reset that stands in for skipped offsets, and so is no seal.
    pub fn is_skip_reset(&self, partition: usize, batch: &Batch) -> bool {
        batch.header().is_producer_reset()
            && self.stored_mirror_state(partition).is_some_and(|stored| {
                let sealing = stored.sealing_epoch;
                sealing.is_none_or(|since| batch.leader_epoch() < since)
            })
    }

    fn stored_mirror_state(&self, partition: usize) -> Option<&MirroredPartition> {
        self.mirror.sources.get(partition)?;
        let key = self.controller.partition(partition).id();
        self.controller.image().mirrored_partition(key)
    }

    /// Checks a batch of any partition that is committed for the first time.
    pub fn check_mirrored(&mut self, partition: usize, batch: &Batch) -> Result<(), Broken> {
        let is_skip_reset = self.is_skip_reset(partition, batch);
        let skipped = self.stored_mirror_state(partition).and_then(|stored| stored.skipped);
        let Some(source) = self
            .mirror
            .sources
            .get_mut(partition)
            .filter(|_| !self.ledgers[partition].has_lost_mirrored)
        else {
            return Ok(());
        };
        if let Some(skipped) = skipped {
            source.history.skipped(Offset(skipped.end_offset), skipped.offsets);
        }
        self.counts.skip_resets += u64::from(is_skip_reset);
        let records = if is_skip_reset { Vec::new() } else { digests(batch) };
        let watch = &mut self.mirror.watches[partition];
        let author = if batch.header().is_producer_reset() && !is_skip_reset {
            self.ledgers[partition].sealed(batch);
            Author::Seal
        } else if records
            .iter()
            .all(|&(offset, digest)| source.history.knows(offset, digest))
        {
            Author::Source
        } else if is_abort(batch) && !watch.seal.is_sealed() {
            Author::Abort
        } else {
            Author::Local
        };
        watch.seal.committed(author, batch.base_offset())?;
        let topic = self
            .controller
            .image()
            .mirrored_topic(self.controller.partition(partition).topic);
        let failed_over = topic.is_some_and(|topic| topic.failed_over);
        match author {
            Author::Source => {
                self.counts.mirrored_batches += 1;
                watch.copied_end = batch.next_offset();
                source.history.copied(&records, batch.next_offset())?;
            }
            Author::Abort if failed_over => self.counts.failover_aborts += 1,
            Author::Abort => {
                return Err(Broken {
                    invariant: Invariant::PromotionComplete,
                    what: format!("the promotion aborts a transaction at offset {}", batch.base_offset()),
                });
            }
            Author::Seal if failed_over => {}
            Author::Seal if !self.mirror.workload.has_stopped() => {
                return Err(Broken {
                    invariant: Invariant::PromotionComplete,
                    what: "the promotion leaves running producers behind at the source".to_owned(),
                });
            }
            Author::Seal => source.history.promoted()?,
            Author::Local => self.counts.batches_after_seal += 1,
        }
        Ok(())
    }

    /// Notes a new leader after a permitted unclean election. The leader restores a lost seal only if its log ends with a
    /// copied batch, so an empty log, or one that ends between the aborts and the reset, keeps the source's producers.
    pub fn note_unclean_leader(&mut self, here: &Here<'_>) {
        if let Some(watch) = self.mirror.watches.get_mut(here.partition) {
            let end = here.own.log.log_end_offset();
            let last = read_batches(&here.own.log, Offset(end.0 - 1), 1_000, end)
                .ok()
                .and_then(|mut batches| batches.pop());
            watch.is_seal_lost |= last.as_ref().is_none_or(is_abort);
        }
    }

    /// Whether the source's producers may fence local ones for good.
    pub fn has_lost_seal(&self, partition: usize) -> bool {
        self.mirror
            .watches
            .get(partition)
            .is_some_and(|watch| watch.is_seal_lost)
    }

    pub fn check_mirror_failures(&mut self, topic: &MirroredTopic) {
        for partition in 0..self.mirror.watches.len() {
            if let Some(cause) = &topic.partition(PartitionId(partition as i32)).failure
                && !self.mirror.watches[partition].may_fail
                && !self.ledgers[partition].has_lost_mirrored
            {
                self.hold(Err(no_false_alarm(format!(
                    "the mirror of partition {partition} fails: {cause}"
                ))));
            }
        }
    }

    /// A writable topic has a committed seal in each partition, and its metadata says where the copied records end.
    pub fn check_promoted(&mut self, topic: &MirroredTopic) {
        self.say(format_args!("controller"), format_args!("has promoted {topic:?}"));
        self.counts.failovers += u64::from(topic.failed_over);
        self.counts.promotions += u64::from(!topic.failed_over);
        self.counts.failed_mirrors += u64::from(topic.failure().is_some());
        for partition in 0..self.mirror.watches.len() {
            let (watch, stored) = (
                &self.mirror.watches[partition],
                topic.partition(PartitionId(partition as i32)),
            );
            self.counts.skipped_offsets += stored.skipped.map_or(0, |skipped| skipped.offsets.unsigned_abs());
            let reported = stored.seal.as_ref().map(|seal| Offset(seal.copied_end_offset));
            let is_sealed = watch.seal.is_sealed() && reported == Some(watch.copied_end);
            if !is_sealed && !self.ledgers[partition].has_lost_mirrored {
                self.hold(Err(Broken {
                    invariant: Invariant::SealSeparates,
                    what: format!("partition {partition} reports a seal at {reported:?}, but has committed {watch:?}"),
                }));
            }
        }
    }
}
