//! Builds a data object from a range of a log.
//!
//! The producer state at the object's end comes from replaying its batches onto the previous object's state. The
//! replica's own table is further ahead, and has forgotten the transactions that have ended since.

use klamm_log::{Excerpt, Log};
use klamm_record::{AbortedTransaction, Batch, TxnResult};
use klamm_replication::{ProducerTable, Replica};
use klamm_tiering::writer::{BuildOrder, ProducerSource};
use klamm_tiering::{BuiltObject, ObjectBuilder, OpenTransaction, ProducerState};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, Offset, Timestamp};

use crate::ReadFailure;

/// A build that waits for the disk. It does not borrow the log, which may change meanwhile.
#[derive(Debug)]
pub struct BuildJob {
    order: BuildOrder,
    excerpt: Excerpt,
}

/// Prepares a build on the thread that owns the replica.
///
/// # Errors
/// The replica does not lead in this epoch, or its log does not hold the range. An object with producer state must end
/// at or below the last stable offset, and any other at or below the high watermark.
pub fn start_build(
    (replica, log): (&Replica, &Log),
    epoch: LeaderEpoch,
    order: BuildOrder,
) -> Result<BuildJob, ReadFailure> {
    if !super::leads(replica, epoch) {
        return Err(ReadFailure::Refused(ErrorCode::NotLeaderOrFollower));
    }
    let bound = match order.producers {
        ProducerSource::Omitted => replica.high_watermark().into(),
        ProducerSource::Previous(_) | ProducerSource::Log => replica.last_stable_offset(),
    };
    if order.offsets.end > bound {
        return Err(ReadFailure::Refused(ErrorCode::OffsetNotAvailable));
    }
    BuildJob::new(log, order)
}

impl BuildJob {
    pub(super) fn new(log: &Log, order: BuildOrder) -> Result<BuildJob, ReadFailure> {
        let excerpt = match order.producers {
            ProducerSource::Log => log.excerpt_from_snapshot(order.offsets.clone())?,
            ProducerSource::Previous(_) => log.excerpt(order.offsets.clone())?,
            ProducerSource::Omitted => log.excerpt_with_deleted(order.offsets.clone())?,
        };
        Ok(BuildJob { order, excerpt })
    }

    /// # Errors
    /// The log is damaged or has changed, the disk failed, or the range holds no whole batch.
    pub fn run(mut self, now: Timestamp) -> Result<BuiltObject, ReadFailure> {
        let offsets = self.order.offsets.clone();
        let mut producers = self.first_producers();
        let mut builder = ObjectBuilder::new(self.order.bytes_max, self.order.block_bytes);
        builder.reserve(self.order.bytes_max);
        while builder.end().is_none_or(|end| end < offsets.end)
            && let Some(batch) = self.excerpt.next_batch()?
        {
            let is_inside = batch.next_offset() > offsets.start;
            let stored = trimmed(&batch, offsets.start, offsets.end);
            let stored = stored.as_ref().unwrap_or(&batch);
            if stored.next_offset() > offsets.end || !builder.has_room(stored) {
                break;
            }
            if let Some(producers) = &mut producers {
                producers.replay(stored, now);
            }
            if is_inside {
                builder.push(stored);
            }
        }
        let no_batch = || ReadFailure::Refused(ErrorCode::OffsetNotAvailable);
        let end = builder.end().ok_or_else(no_batch)?;
        let (aborted, state) = match producers {
            Some(producers) => self.transactions(producers, end, now)?,
            None => Default::default(),
        };
        self.excerpt.check_unchanged()?;
        builder.finish(aborted, state).ok_or_else(no_batch)
    }

    fn first_producers(&self) -> Option<ProducerTable> {
        let snapshot = match &self.order.producers {
            ProducerSource::Previous(state) => Some(&state.snapshot),
            ProducerSource::Log => self.excerpt.snapshot.as_ref().map(|snapshot| &snapshot.bytes),
            ProducerSource::Omitted => return None,
        };
        let table = snapshot.and_then(|snapshot| ProducerTable::decode(snapshot).ok());
        Some(table.unwrap_or_default())
    }

    /// The footer's aborted transactions, and the producer state at `end`.
    fn transactions(
        &self,
        mut producers: ProducerTable,
        end: Offset,
        now: Timestamp,
    ) -> Result<(Vec<AbortedTransaction>, ProducerState), ReadFailure> {
        let mut aborted = self.excerpt.aborted(end)?;
        if is_planted(Bug::ForgetLaterAborts) {
            aborted.retain(|transaction| transaction.last_offset < end);
        }
        producers.committed(HighWatermark::from(end));
        producers.expire(now, self.order.producer_expiration);
        let carried = match &self.order.producers {
            ProducerSource::Previous(state) => &state.open[..],
            ProducerSource::Log | ProducerSource::Omitted => &[],
        };
        let later = &aborted[aborted.partition_point(|transaction| transaction.last_offset < end)..];
        let open = producers.iter().filter_map(|(producer_id, entry)| {
            let first_offset = entry.transaction_start?;
            // A log that began at a tiered end may have no index entry for a transaction from before it.
            let same = |open: &&OpenTransaction| (open.producer_id, open.first_offset) == (producer_id, first_offset);
            let result = match carried.iter().find(same) {
                Some(known) => known.result,
                None if later.iter().any(|later| later.producer_id == producer_id) => TxnResult::Abort,
                None => TxnResult::Commit,
            };
            Some(OpenTransaction {
                producer_id,
                first_offset,
                result,
            })
        });
        let state = ProducerState {
            open: open.collect(),
            snapshot: producers.encode(),
        };
        Ok((aborted, state))
    }
}

/// The part of a placeholder that lies within the range; `None` if the batch stays as it is. Each replica has compacted
/// its own log, so another leader's object may end inside this leader's placeholder.
fn trimmed(batch: &Batch, from: Offset, up_to: Offset) -> Option<Batch> {
    let (base, end) = (batch.base_offset().max(from), batch.next_offset().min(up_to));
    let is_cut = base < end && (base, end) != (batch.base_offset(), batch.next_offset());
    (is_cut && batch.is_filler()).then(|| Batch::filler(base, Offset(end.0 - 1), batch.leader_epoch()))?
}
