//! The workers as others see them: their queues, and since when each is busy.

use std::collections::VecDeque;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use klamm_replication::Event;
use klamm_types::{Moment, TopicPartition};
use tokio::sync::oneshot;

use crate::api::PartitionStatus;
use crate::partitions::state::command::{Command, Events};
use crate::partitions::state::inbox::{Admission, Closed, Inbox};
use crate::replica_streams::followers::FollowerPair;

pub(crate) struct Workers {
    inboxes: Vec<Arc<Inbox<Command>>>,
    pulses: Vec<Pulse>,
    writes: Vec<Pulse>,
}

impl Workers {
    /// `inbox_bytes_max`: the most bytes of produced batches that may wait in front of one worker.
    pub fn new(count: usize, inbox_bytes_max: usize) -> Workers {
        Workers {
            inboxes: (0..count).map(|_| Arc::new(Inbox::new(inbox_bytes_max))).collect(),
            pulses: (0..count).map(|_| Pulse::default()).collect(),
            writes: (0..count).map(|_| Pulse::default()).collect(),
        }
    }

    /// The number of the worker that owns a partition.
    pub fn owner(&self, partition: TopicPartition) -> usize {
        (hash_of(partition) % self.inboxes.len() as u64) as usize
    }

    /// Waits until a producer's batch may be queued for a partition.
    pub async fn admit_produced(&self, partition: TopicPartition, bytes: usize) -> Result<Admission, Closed> {
        self.inbox_of(partition).admit_produced(hash_of(partition), bytes).await
    }

    pub fn inboxes(&self) -> &[Arc<Inbox<Command>>] {
        &self.inboxes
    }

    /// The inbox of the worker that owns a partition.
    pub fn inbox_of(&self, partition: TopicPartition) -> &Inbox<Command> {
        &self.inboxes[self.owner(partition)]
    }

    pub fn pulses(&self) -> &[Pulse] {
        &self.pulses
    }

    /// The writes to the journals, by worker.
    pub fn writes(&self) -> &[Pulse] {
        &self.writes
    }

    /// Sends a command to the worker that owns the partition. Returns false if the worker has ended.
    pub fn send(&self, partition: TopicPartition, command: Command) -> bool {
        self.inbox_of(partition).push(command).is_ok()
    }

    /// Sends a command to each worker that has not ended.
    pub fn send_all(&self, command: impl Fn() -> Command) {
        for inbox in &self.inboxes {
            let _ = inbox.push(command());
        }
    }

    /// The status of every hosted partition.
    pub async fn statuses(&self) -> Vec<PartitionStatus> {
        let mut asked = Vec::new();
        for worker in &self.inboxes {
            let (reply, answer) = oneshot::channel();
            let _ = worker.push(Command::Statuses { reply });
            asked.push(answer);
        }
        let mut statuses = Vec::new();
        for answer in asked {
            statuses.extend(answer.await.unwrap_or_default());
        }
        statuses.sort_by_cached_key(|status| status.partition);
        statuses
    }

    /// Sends events to the workers that own their partitions, in order. `pair`: the streams on which they arrived.
    pub fn send_events(
        &self,
        events: impl IntoIterator<Item = (TopicPartition, Event)>,
        pair: Option<&Arc<FollowerPair>>,
        mut admission: Option<Admission>,
    ) {
        let mut by_worker: Vec<VecDeque<(TopicPartition, Event)>> = Vec::new();
        by_worker.resize_with(self.inboxes.len(), VecDeque::new);
        for (partition, event) in events {
            by_worker[self.owner(partition)].push_back((partition, event));
        }
        for (inbox, events) in self.inboxes.iter().zip(by_worker) {
            if !events.is_empty() {
                let events = Events {
                    events,
                    pair: pair.cloned(),
                    admission: admission.take(),
                };
                // The worker may have ended.
                let _ = inbox.push(Command::Events(Box::new(events)));
            }
        }
    }
}

fn hash_of(partition: TopicPartition) -> u64 {
    let mut hasher = DefaultHasher::new();
    partition.hash(&mut hasher);
    hasher.finish()
}

/// When a worker started its current task, or the write to its journal.
#[derive(Debug)]
pub(crate) struct Pulse(AtomicU64);

const IDLE: u64 = u64::MAX;

impl Default for Pulse {
    fn default() -> Pulse {
        Pulse(AtomicU64::new(IDLE))
    }
}

impl Pulse {
    pub fn busy(&self, since: Moment) {
        self.0.store(since.0, Ordering::Relaxed);
    }

    pub fn idle(&self) {
        self.0.store(IDLE, Ordering::Relaxed);
    }

    pub fn busy_since(&self) -> Option<Moment> {
        match self.0.load(Ordering::Relaxed) {
            IDLE => None,
            since => Some(Moment(since)),
        }
    }
}
