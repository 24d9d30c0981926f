//! The public [`OffsetTracker`], and a warning for programs that need one. `core/unfinished` lists the records.

use std::fmt;
use std::sync::{Arc, Weak};

use super::record::ConsumerRecord;
use super::task::Shared;

/// Marks a consumer's records as done, from any task or thread and in any order. Created by
/// [`build_tracked`](crate::ConsumerBuilder::build_tracked), and cheap to clone.
///
/// The consumer commits each partition only up to its oldest unfinished record: periodically, in a rebalance, in `commit`
/// and in `close`. If a task fails, panics or is cancelled, the partition's next owner therefore starts at that task's
/// record, and repeats the later records.
///
/// ```no_run
/// use futures_util::TryStreamExt;
/// use klamm_client::OffsetReset;
///
/// # async fn bill(_: &klamm_client::ConsumerRecord) -> anyhow::Result<()> { Ok(()) }
/// # async fn example(client: klamm_client::Client) -> anyhow::Result<()> {
/// let builder = client.consumer_builder().group("billing").offset_reset(OffsetReset::Earliest);
/// let (mut consumer, tracker) = builder.build_tracked();
/// consumer.subscribe(["orders"])?;
/// let outcome = (&mut consumer).err_into().try_for_each_concurrent(32, |order| {
///     let tracker = tracker.clone();
///     async move {
///         bill(&order).await?;
///         tracker.mark_done(&order);
///         Ok(())
///     }
/// }).await;
/// consumer.close().await?;
/// outcome
/// # }
/// ```
///
/// * **Mark every record**, also a record that you skip. An unfinished record is not returned again until a seek, a
///   rebalance or a restart. The consumer logs a warning if a record holds up commits for over a minute, and pauses while a
///   million records are unfinished.
/// * **A rebalance does not wait** for unfinished records, so two tasks may work on one record at the same time.
///   [`process`](crate::ConsumerBuilder::process) waits, and keeps each partition's order.
/// * `store_offset` and `commit_offsets` override the tracker: they declare all earlier records as done.
#[derive(Clone)]
pub struct OffsetTracker {
    pub(super) shared: Weak<Shared>,
}

impl OffsetTracker {
    /// Marks this record as done. The call has no effect if the record is already done, if the consumer has given up its
    /// partition, or if the consumer is closed. The program may change or take the key, value and headers, but no other field.
    pub fn mark_done(&self, record: &ConsumerRecord) {
        let Some(shared) = self.shared.upgrade() else { return };
        let mut core = shared.core();
        let was_full = core.unfinished.is_full();
        core.unfinished.finish(record);
        drop(core);
        if was_full {
            shared.ready.wake();
        }
    }
}

impl fmt::Debug for OffsetTracker {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OffsetTracker").finish_non_exhaustive()
    }
}

/// One record in this many is watched, unless the last watched record was still in use.
const SAMPLE_INTERVAL: u64 = 256;
/// A program may keep a single record's topic name, for example as a map's key.
const OVERLAPS_TO_WARN: u32 = 8;

/// Notices a program that still holds a record when it receives the next one, although auto-commit then counts the first
/// record as processed. A watched record gets its own copy of the topic's name, which shows when the record is dropped.
#[derive(Default)]
pub(super) struct OverlapWatch {
    watched: Option<Weak<str>>,
    overlaps: u32,
    records: u64,
}

impl OverlapWatch {
    /// Called for each record before it is returned. True if the program processes records concurrently.
    pub fn detects_overlap(&mut self, record: &mut ConsumerRecord) -> bool {
        let overlaps = self.watched.take().is_some_and(|topic| topic.strong_count() > 0);
        self.overlaps = if overlaps { self.overlaps + 1 } else { 0 };
        if overlaps || self.records.is_multiple_of(SAMPLE_INTERVAL) {
            record.topic = Arc::from(&*record.topic);
            self.watched = Some(Arc::downgrade(&record.topic));
        }
        self.records += 1;
        self.overlaps >= OVERLAPS_TO_WARN
    }
}
