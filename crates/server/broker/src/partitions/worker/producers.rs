//! Applies a worker's [`ProducerBudget`] to its replicas, and reports the results.

use std::time::Duration;

use klamm_record::Batch;
use klamm_replication::Replica;
use klamm_replication::producers::ProducerBudget;
use klamm_types::Moment;

use crate::partitions::state::context::Context;
use crate::partitions::state::hosted::{Slot, Slots};

const WARNING_INTERVAL: Duration = Duration::from_secs(60);

pub(super) struct Producers {
    budget: ProducerBudget,
    /// This worker's part of the broker's gauge.
    reported: u64,
    next_warning: Moment,
}

impl Producers {
    pub fn new(ctx: &Context) -> Producers {
        let bytes = ctx.shared.state_memory.producers().share_bytes / ctx.shared.workers.inboxes().len();
        Producers {
            budget: ProducerBudget::new(bytes, ctx.now),
            reported: 0,
            next_warning: Moment::default(),
        }
    }

    /// Whether there is memory for the producer of a client's batch.
    pub fn admit(&mut self, ctx: &Context, replica: &Replica, batch: &Batch) -> bool {
        let header = batch.header();
        let (memory, before) = (&ctx.shared.state_memory, self.budget.bytes());
        let has_room = !header.has_producer_id()
            || self
                .budget
                .admit(replica.producers(), header.producer_id, || memory.producers());
        if !has_room {
            ctx.shared.metrics.producers_refused.add(1);
            memory.producer_refused();
            self.warn(ctx, "new producers get KAFKA_STORAGE_ERROR until others are idle");
        } else if self.budget.bytes() != before {
            memory.replace_producer_bytes(before, self.budget.bytes());
        }
        has_room
    }

    pub fn sweep(&mut self, slots: &mut Slots, ctx: &Context) {
        let tables = slots.values_mut().filter_map(|slot| match slot {
            Slot::Ready(hosted, _) => Some(hosted.replica.expiring_producers(ctx.now.moment)),
            Slot::Opening(_) | Slot::Truncating(..) => None,
        });
        let (memory, before) = (&ctx.shared.state_memory, self.budget.bytes());
        let evicted = self
            .budget
            .sweep(ctx.now, &mut tables.collect::<Vec<_>>(), memory.producers());
        memory.replace_producer_bytes(before, self.budget.bytes());
        memory.measure_process();
        let count = self.budget.count() as u64;
        ctx.shared
            .metrics
            .producers
            .replace_part(std::mem::replace(&mut self.reported, count), count);
        ctx.shared.metrics.producers_evicted.add(evicted as u64);
        // Returning borrowed memory is no cause for a warning.
        if evicted > 0 && memory.producer_fill().is_nearly_full() {
            self.warn(ctx, "the oldest producers are forgotten before they expire");
        }
    }

    fn warn(&mut self, ctx: &Context, consequence: &str) {
        if ctx.now.moment >= self.next_warning {
            self.next_warning = ctx.now.moment + WARNING_INTERVAL;
            tracing::warn!(
                "the memory for producer state is full, so {consequence}; reuse producers, or raise \
                 producer_memory_bytes_max"
            );
        }
    }
}
