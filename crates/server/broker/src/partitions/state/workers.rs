//! The workers as others see them: their queues, the partitions that each owns, and since when each is busy.
//!
//! Every data directory has the same number of workers, and the [`WorkerTable`] chooses among them.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use foldhash::HashMap;
use klamm_partition::without_room;
use klamm_replication::Event;
use klamm_types::{Moment, TopicPartition};
use parking_lot::RwLock;
use tokio::sync::oneshot;

use crate::api::PartitionStatus;
use crate::partitions::state::command::{Command, Events, ProduceCommand};
use crate::partitions::state::commit_trigger::{Cohort, CommitTrigger};
use crate::partitions::state::config::PartitionsConfig;
use crate::partitions::state::health::{HangTolerance, Health, unless_hung};
use crate::partitions::state::inbox::{Admission, Closed, Inbox, Space};
use crate::partitions::state::placement::{WorkerTable, hash_of};
use crate::replica_streams::followers::FollowerPair;

/// The number of each hosted replica's data directory. The first directory answers for all other partitions.
type Routes = HashMap<TopicPartition, usize>;

/// The items of one worker.
struct Portion<T> {
    worker: usize,
    items: Vec<T>,
    cohort: Option<Arc<Cohort>>,
}

pub(crate) struct Workers {
    inboxes: Vec<Arc<Inbox<Command>>>,
    /// For each worker, the space of the batches from leaders that it has not appended yet.
    replicated: Vec<Space>,
    busy_timers: Vec<BusyTimer>,
    pub table: WorkerTable,
    /// By directory.
    triggers: Vec<Arc<CommitTrigger>>,
    per_directory: usize,
    /// `None` with one directory. A sender holds the lock until its command is queued, so that no command of a
    /// replica that moves overtakes another.
    routes: Option<RwLock<Routes>>,
    /// By directory; empty with one directory.
    healths: Vec<Arc<Health>>,
}

impl Workers {
    pub fn new(config: &PartitionsConfig, healths: Vec<Arc<Health>>) -> Workers {
        let (per_directory, inbox_bytes_max) = (config.data_threads.count(), config.inbox_bytes_max);
        let count = per_directory * healths.len().max(1);
        Workers {
            inboxes: (0..count).map(|_| Arc::new(Inbox::new(inbox_bytes_max))).collect(),
            replicated: (0..count)
                .map(|_| Space::new(config.replica_bytes_max / count))
                .collect(),
            busy_timers: (0..count).map(|_| BusyTimer::default()).collect(),
            table: WorkerTable::new(per_directory),
            triggers: (0..healths.len().max(1)).map(|_| Arc::default()).collect(),
            per_directory,
            routes: (!healths.is_empty()).then(RwLock::default),
            healths,
        }
    }

    /// The number of the worker that owns a partition.
    pub fn owner(&self, partition: TopicPartition) -> usize {
        self.owner_by(self.routes.as_ref().map(RwLock::read).as_deref(), partition)
    }

    fn owner_by(&self, routes: Option<&Routes>, partition: TopicPartition) -> usize {
        let directory = routes.and_then(|routes| routes.get(&partition).copied());
        directory.unwrap_or(0) * self.per_directory + self.table.worker(partition)
    }

    /// The number of a replica's data directory. With several directories, `None` if the replica is not hosted.
    pub fn directory_of(&self, partition: TopicPartition) -> Option<usize> {
        match &self.routes {
            Some(routes) => routes.read().get(&partition).copied(),
            None => Some(0),
        }
    }

    /// Sends a partition's commands to this directory from now on.
    pub fn route(&self, partition: TopicPartition, directory: Option<usize>) {
        match (&self.routes, directory) {
            (Some(routes), Some(directory)) => routes.write().insert(partition, directory),
            (Some(routes), None) => routes.write().remove(&partition),
            (None, _) => None,
        };
    }

    /// Like `route`, for a running replica. `hand_over` gets the new owner's inbox while no sender can queue a command,
    /// and MUST NOT send any other way.
    pub fn reroute(&self, partition: TopicPartition, directory: usize, hand_over: impl FnOnce(&Inbox<Command>)) {
        let Some(mut routes) = self.routes.as_ref().map(RwLock::write) else {
            return;
        };
        routes.insert(partition, directory);
        hand_over(&self.inboxes[self.owner_by(Some(&routes), partition)]);
    }

    /// The health of a worker's directory, if the broker has several.
    pub fn health(&self, worker: usize) -> Option<&Arc<Health>> {
        self.healths.get(worker / self.per_directory)
    }

    pub fn health_of(&self, partition: TopicPartition) -> Option<&Arc<Health>> {
        self.healths.get(self.directory_of(partition).unwrap_or(0))
    }

    /// Whether a caller with this tolerance should not even queue a command.
    pub fn exhausts(&self, worker: usize, tolerance: HangTolerance) -> bool {
        self.health(worker).is_some_and(|health| health.exhausts(tolerance))
    }

    /// Waits for a worker's reply; `None` if the worker has dropped the request, or its disk hangs.
    pub async fn reply<T>(&self, worker: usize, tolerance: HangTolerance, reply: oneshot::Receiver<T>) -> Option<T> {
        let health = self.health(worker).map(Arc::as_ref);
        unless_hung(health, tolerance, reply).await?.ok()
    }

    /// Waits until a producer's batch may be queued for a partition.
    pub async fn admit_produced(&self, partition: TopicPartition, bytes: usize) -> Result<Admission, Closed> {
        let worker = self.owner(partition);
        let admitted = self.inboxes[worker].admit_produced(hash_of(partition), bytes);
        self.unless_held_up(worker, HangTolerance::Write, admitted).await
    }

    /// Like `admit_produced`, for the broker's own batches and for messages of followers.
    pub async fn admit(
        &self,
        partition: TopicPartition,
        bytes: usize,
        tolerance: HangTolerance,
    ) -> Result<Admission, Closed> {
        let worker = self.owner(partition);
        self.unless_held_up(worker, tolerance, self.inboxes[worker].admit(bytes))
            .await
    }

    async fn unless_held_up(
        &self,
        worker: usize,
        tolerance: HangTolerance,
        admitted: impl Future<Output = Result<Admission, Closed>>,
    ) -> Result<Admission, Closed> {
        if self.exhausts(worker, tolerance) {
            return Err(Closed);
        }
        let health = self.health(worker).map(Arc::as_ref);
        unless_hung(health, tolerance, admitted).await.unwrap_or(Err(Closed))
    }

    pub fn inboxes(&self) -> &[Arc<Inbox<Command>>] {
        &self.inboxes
    }

    pub fn of_directory(&self, directory: usize) -> &[Arc<Inbox<Command>>] {
        &self.inboxes[self.numbers_in(directory)]
    }

    fn numbers_in(&self, directory: usize) -> Range<usize> {
        directory * self.per_directory..(directory + 1) * self.per_directory
    }

    pub fn busy_timers(&self) -> &[BusyTimer] {
        &self.busy_timers
    }

    pub fn trigger(&self, directory: usize) -> &Arc<CommitTrigger> {
        &self.triggers[directory]
    }

    /// Sends a command to a worker. If that worker has ended, the command is dropped, which tells its caller.
    pub fn push(&self, worker: usize, command: Command, cohort: Option<Arc<Cohort>>) {
        let _ = self.inboxes[worker].push_all(cohort.map(Command::Join).into_iter().chain([command]));
    }

    /// Splits items by their partitions' workers, and keeps their order. The workers of each directory form a cohort.
    fn split<T>(&self, routes: Option<&Routes>, items: Vec<T>, partition: fn(&T) -> TopicPartition) -> Vec<Portion<T>> {
        let owner = |item: &T| self.owner_by(routes, partition(item));
        let portion = |worker, items| Portion {
            worker,
            items,
            cohort: None,
        };
        let Some(first) = items.first().map(owner) else {
            return Vec::new();
        };
        if items.iter().all(|item| owner(item) == first) {
            return vec![portion(first, items)];
        }
        let mut portions: Vec<_> = (0..self.inboxes.len())
            .map(|worker| portion(worker, Vec::new()))
            .collect();
        for item in items {
            portions[owner(&item)].items.push(item);
        }
        portions.retain(|portion| !portion.items.is_empty());
        let directory = |portion: &Portion<T>| portion.worker / self.per_directory;
        for members in portions.chunk_by_mut(|one, other| directory(one) == directory(other)) {
            let cohort = self.triggers[directory(&members[0])].cohort();
            members
                .iter_mut()
                .for_each(|member| member.cohort = Some(Arc::clone(&cohort)));
        }
        portions
    }

    /// Sends a command to the worker that owns the partition. Returns false if the worker has ended.
    pub fn send(&self, partition: TopicPartition, command: Command) -> bool {
        let routes = self.routes.as_ref().map(RwLock::read);
        let inbox = &self.inboxes[self.owner_by(routes.as_deref(), partition)];
        inbox.push(command).is_ok()
    }

    /// Sends each worker one command with its batches, in order.
    pub fn send_batches(&self, batches: Vec<ProduceCommand>) {
        let routes = self.routes.as_ref().map(RwLock::read);
        for Portion { worker, items, cohort } in self.split(routes.as_deref(), batches, |batch| batch.partition) {
            self.push(worker, Command::Produce(items), cohort);
        }
    }

    /// Sends a command to each worker that has not ended.
    pub fn send_all(&self, command: impl Fn() -> Command) {
        for inbox in &self.inboxes {
            let _ = inbox.push(command());
        }
    }

    /// Like `send_all`, for the workers of one directory.
    pub fn send_to_directory(&self, directory: usize, command: impl Fn() -> Command) {
        for inbox in self.of_directory(directory) {
            let _ = inbox.push(command());
        }
    }

    /// The statuses of the partitions in all directories that respond.
    pub async fn statuses(&self, tolerance: HangTolerance) -> Vec<PartitionStatus> {
        let mut statuses = Vec::new();
        for directory in 0..self.healths.len().max(1) {
            statuses = joined(
                statuses,
                self.unsorted_statuses(directory, tolerance).await.unwrap_or_default(),
            );
        }
        statuses.sort_by_cached_key(|status| status.partition);
        // A replica that has just moved may have been listed by both directories.
        statuses.dedup_by_key(|status| status.partition);
        statuses
    }

    /// `None` if a worker of the directory has ended or does not respond.
    pub async fn statuses_in(&self, directory: usize, tolerance: HangTolerance) -> Option<Vec<PartitionStatus>> {
        let mut statuses = self.unsorted_statuses(directory, tolerance).await?;
        statuses.sort_by_cached_key(|status| status.partition);
        Some(statuses)
    }

    async fn unsorted_statuses(&self, directory: usize, tolerance: HangTolerance) -> Option<Vec<PartitionStatus>> {
        let mut asked = Vec::new();
        for worker in self.numbers_in(directory) {
            let (reply, answer) = oneshot::channel();
            if !self.exhausts(worker, tolerance) {
                let _ = self.inboxes[worker].push(Command::Statuses { reply });
            }
            asked.push((worker, answer));
        }
        let mut statuses = Vec::new();
        for (worker, answer) in asked {
            statuses = joined(statuses, self.reply(worker, tolerance, answer).await?);
        }
        Some(statuses)
    }

    /// Sends a leader's events to each worker once that worker has room for their batches.
    pub async fn send_replicated(&self, events: Vec<(TopicPartition, Event)>) {
        let size = |(_, event): &(_, Event)| match event {
            Event::ReplicaBatches(batches) => batches.size(),
            _ => 0,
        };
        let portions = self.split(self.routes.as_ref().map(RwLock::read).as_deref(), events, |event| {
            event.0
        });
        for Portion {
            worker,
            mut items,
            cohort,
        } in portions
        {
            let admitted = self.replicated[worker].admit(items.iter().map(size).sum());
            let admitted = unless_hung(self.health(worker).map(Arc::as_ref), HangTolerance::Read, admitted).await;
            if admitted.is_none() {
                // The stream also serves other disks. The replicas of a stalled one subscribe again later.
                items = items.into_iter().map(|(id, event)| (id, without_room(event))).collect();
            }
            // A replica may have moved during the wait.
            self.deliver(items, None, admitted.and_then(Result::ok), cohort);
        }
    }

    /// Sends events to the workers that own their partitions, in order. `pair`: the streams on which they arrived.
    /// The admission belongs to the worker of the first event.
    pub fn send_events(
        &self,
        events: impl IntoIterator<Item = (TopicPartition, Event)>,
        pair: Option<&Arc<FollowerPair>>,
        admission: Option<Admission>,
    ) {
        self.deliver(events.into_iter().collect(), pair, admission, None);
    }

    fn deliver(
        &self,
        events: Vec<(TopicPartition, Event)>,
        pair: Option<&Arc<FollowerPair>>,
        mut admission: Option<Admission>,
        mut outer: Option<Arc<Cohort>>,
    ) {
        let routes = self.routes.as_ref().map(RwLock::read);
        let first = events.first().map(|event| self.owner_by(routes.as_deref(), event.0));
        for Portion { worker, items, cohort } in self.split(routes.as_deref(), events, |event| event.0) {
            let events = Events {
                events: items.into(),
                pair: pair.cloned(),
                admission: admission.take_if(|_| first == Some(worker)),
            };
            self.push(worker, Command::Events(Box::new(events)), outer.take().or(cohort));
        }
    }
}

/// When a worker started its current task, or a disk its current write.
#[derive(Debug)]
pub(crate) struct BusyTimer(AtomicU64);

const IDLE: u64 = u64::MAX;

impl Default for BusyTimer {
    fn default() -> BusyTimer {
        BusyTimer(AtomicU64::new(IDLE))
    }
}

impl BusyTimer {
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

/// Copies nothing if the first list is empty.
fn joined<T>(mut first: Vec<T>, second: Vec<T>) -> Vec<T> {
    if first.is_empty() {
        return second;
    }
    first.extend(second);
    first
}
