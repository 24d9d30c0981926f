//! The way back for replicas whose logs have failed, are damaged, or could not be opened.

use std::sync::Arc;

use klamm_hosting::NamedPartition;
use klamm_partition::{HostError, Shortfall, fault_of};
use klamm_replication::{Event, IoFault, Role};
use klamm_types::{TopicPartition, chain};

use super::Worker;
use crate::partitions::metadata;
use crate::partitions::state::command::{Command, LogReturned, Tender, Tending};
use crate::partitions::state::hosted::{Slot, Waiting};
use crate::partitions::to_controller::requests::Damage;

/// A log that cannot be opened is tried again after this many times the replicas' shortest delay.
const RETRY_TIMES: u32 = 2;

impl Worker {
    /// Has a background thread recover the log of a stopped replica.
    pub(super) fn reopen(&mut self, partition: TopicPartition) {
        let Some(Slot::Ready(mut hosted, log)) = self.slots.remove(&partition) else {
            unreachable!("only a step of a ready replica asks for a recovery");
        };
        let (named, mark_gate) = (hosted.named(), std::mem::take(&mut hosted.mark_gate));
        let (shortfall, now) = (Shortfall::of(&hosted.replica), self.ctx.now.wall);
        self.slots
            .insert(partition, Slot::Truncating(hosted, Waiting::default()));
        let (shared, data, inbox) = (
            Arc::clone(&self.ctx.shared),
            Arc::clone(&self.ctx.directory.data),
            self.ctx.inbox(),
        );
        self.ctx.directory.threads.background.submit_required(move || {
            mark_gate.shut();
            let mut log = *log;
            let event = data.reopen(&named, &mut log, shortfall, now);
            if matches!(event, Event::Reopened(Some(_))) {
                shared.metrics.replicas_recovered.add(1);
            }
            let outcome = Ok(vec![event]);
            let _ = inbox.push(Command::LogReturned(Box::new(LogReturned {
                partition,
                log,
                outcome,
            })));
        });
    }

    /// Lends a log to the scrub or to a repair.
    pub(super) fn tend(&mut self, partition: TopicPartition, tender: Tender) {
        if let Some(Slot::Ready(hosted, log)) = self.slots.get_mut(&partition) {
            let event = tender(Tending {
                replica: &hosted.replica,
                log,
                compaction: &mut hosted.compaction,
            });
            // The files that were opened meanwhile are closed like those of any idle log.
            self.ctx.touch(hosted);
            self.feed_all(event.map(|event| (partition, event)));
        }
    }

    pub(super) fn not_opened(&mut self, partition: &NamedPartition, error: &HostError) {
        let fault = fault_of(error);
        if self.broken.insert(partition.id, fault) != Some(fault) {
            tracing::error!(
                partition = &*partition.name,
                error = chain(error),
                "a partition cannot be opened"
            );
            if fault != IoFault::Shortage {
                self.ctx.shared.metrics.disk_failures.add(1);
                self.ctx.directory.health.suspect();
            }
            self.ctx.shared.hosting.roles.set(partition.id, Role::Stopped);
        }
        let shared = &self.ctx.shared;
        let (image, node) = (shared.hosting.image.load(), shared.config.node);
        let state = image.partition(partition.id.topic, partition.id.partition);
        if state.is_some_and(|state| state.isr.contains(&node) || state.elr.contains(&node)) {
            shared
                .to_controller
                .requests
                .damage(partition.id, Damage::Stopped(fault));
        }
        self.host_later(partition.id);
    }

    fn host_later(&self, partition: TopicPartition) {
        let inbox = self.ctx.inbox();
        let delay = self.ctx.shared.config.limits.reopen_delay * RETRY_TIMES;
        self.ctx.shared.after(delay, move |_| {
            let _ = inbox.push(Command::HostAgain(partition));
        });
    }

    pub(super) fn host_again(&self, partition: TopicPartition) {
        if !self.broken.contains_key(&partition) {
            return;
        }
        let mut assigned = self.ctx.shared.hosting.assigned.lock();
        match assigned.roster.host_again(partition) {
            Some(orders) => metadata::send_all(&self.ctx.shared, &mut assigned, orders),
            None => self.host_later(partition),
        }
    }
}
