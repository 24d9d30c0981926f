//! A worker: a task of one data directory, and the partitions it owns. Nothing else touches them.
//!
//! The loop takes all queued commands, hands each to its partition, and performs the effects at once. It starts the
//! flushes of an iteration together, so that one flush covers everything that the iteration wrote. Then the other tasks
//! of the thread have their turn: they send what the iteration has produced, and read what has arrived. The worker
//! sleeps until a command arrives or the deadline of a core or a fetch passes; an idle partition costs nothing.

mod backlog;
mod checkpoint;
mod chores;
mod directory_moves;
mod effects;
mod fetch;
mod flushes;
mod handover;
mod hosting;
mod latencies;
mod mirror;
mod producers;
mod pushes;
mod reopening;
mod resume_points;
pub(super) mod retiring;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_partition::without_room;
use klamm_replication::{Event, IoFault, Origin};
use klamm_types::{BrokerEpoch, TopicPartition};

use self::chores::Chore;
use crate::pace::chores::Chores;
use crate::partitions::read::offsets;
use crate::partitions::replicate::subscriptions;
use crate::partitions::share::SharePartitions;
use crate::partitions::state::command::{Applying, Command, DeleteRecordsCommand, Events, ProduceCommand, ViewChange};
use crate::partitions::state::context::Context;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::hosted::{Incoming, PendingProduce, Slot, Slots};
use crate::partitions::state::shared::Shared;
use crate::partitions::upkeep::compaction;
use crate::partitions::write::{deletions, ring};
use crate::space::Level;

/// Commands per iteration: after this many, flushes are started even if more commands are queued.
const ITERATION_MAX: usize = 64;
/// The same after this time, if the disk holds up the commands.
const ITERATION_TIME_MAX: Duration = Duration::from_millis(10);

pub(crate) struct Worker {
    slots: Slots,
    ctx: Context,
    shares: SharePartitions,
    producers: producers::Producers,
    moves: directory_moves::Moves,
    chores: Chores<Chore>,
    latencies: latencies::Collector,
    /// `Stop` was received: logs are being closed, or a background thread still has them.
    stopping: bool,
    /// Dropped when every log is closed.
    stopped: Option<Applying>,
    /// Partitions touched before the last checkpoint. If they were not touched since, the next one closes their files.
    cooling: Vec<TopicPartition>,
    awaiting_resume_point: Vec<TopicPartition>,
    /// Partitions that could not be opened.
    broken: BTreeMap<TopicPartition, IoFault>,
}

impl Worker {
    pub fn new(shared: Arc<Shared>, directory: Arc<Directory>, index: usize) -> Worker {
        let ctx = Context::new(shared, directory, index);
        Worker {
            slots: Slots::default(),
            producers: producers::Producers::new(&ctx),
            ctx,
            shares: SharePartitions::default(),
            moves: Default::default(),
            chores: Chores::default(),
            latencies: Default::default(),
            stopping: false,
            stopped: None,
            cooling: Vec::new(),
            awaiting_resume_point: Vec::new(),
            broken: BTreeMap::new(),
        }
    }

    /// Runs until the inbox is closed, everything is stopped, or the data directory has failed.
    pub async fn run(mut self) {
        ring::prepare(&mut self.ctx);
        let inbox = self.ctx.inbox();
        let mut commands = VecDeque::new();
        while !(self.has_failed() || (self.stopping && self.slots.is_empty())) {
            self.collect_latencies();
            let others = [
                self.shares.next_deadline(),
                self.moves.poll_at,
                self.chores.deadline(),
                self.latencies.due,
            ];
            let others = others.into_iter().flatten().min();
            let others = others.map(|at| self.ctx.shared.clock.instant(at));
            let deadline = self.ctx.next_deadline().into_iter().chain(others).min();
            self.ctx.rest();
            // `take_all` waits only if nothing has arrived meanwhile. The thread's other tasks have their turn anyway.
            let has_backlog = !self.ctx.turns.is_empty() || self.has_work(&commands);
            if has_backlog || !inbox.is_empty() {
                tokio::task::yield_now().await;
            }
            let must_not_wait = has_backlog && inbox.is_empty();
            if !must_not_wait && inbox.take_all(&mut commands, deadline).await.is_err() {
                break;
            }
            self.ctx.turns.begin_commands();
            self.work_off(&mut commands).await;
            if self.has_failed() {
                break;
            }
            // Lag is judged before the appends, while the acknowledgements are up to date.
            self.tick();
            self.poll_moves();
            self.take_turns();
            self.do_chores();
            self.start_flushes();
            self.work_off(&mut commands).await;
        }
        self.ctx.rest();
        inbox.close();
        // Dropping the last commands tells their callers that no reply will come.
        drop(inbox.edit(std::mem::take));
        // A command that hung while its directory failed may have set a role afterwards.
        let shared = &self.ctx.shared;
        for &partition in self.slots.keys() {
            if shared.workers.directory_of(partition).is_none() {
                shared.hosting.roles.remove(partition);
            }
        }
    }

    fn has_failed(&self) -> bool {
        self.ctx.directory.health.has_failed()
    }

    /// Handles the commands, and then fetches for at most one more iteration.
    async fn work_off(&mut self, commands: &mut VecDeque<Command>) {
        while self.has_work(commands) && !self.has_failed() {
            let is_last = commands.is_empty();
            self.iteration(commands);
            self.start_flushes();
            self.shares.follow_replicas(&mut self.slots, &mut self.ctx);
            if is_last {
                return;
            }
            if self.has_work(commands) {
                self.ctx.rest();
                tokio::task::yield_now().await;
            }
        }
    }

    fn has_work(&self, commands: &VecDeque<Command>) -> bool {
        !commands.is_empty() || self.ctx.fetches.has_ready() || !self.ctx.share_news.is_empty()
    }

    /// Handles commands for a moment. The other tasks of the thread wait meanwhile.
    fn iteration(&mut self, commands: &mut VecDeque<Command>) {
        self.ctx.begin();
        let end = self.ctx.now.moment + ITERATION_TIME_MAX;
        for _ in 0..ITERATION_MAX {
            // Fetches come last, so that they delay no write, and one reply carries the records of all these commands.
            if let Some(command) = commands.pop_front() {
                self.handle(command);
            } else if let Some(fetch) = self.ctx.fetches.next_ready() {
                self.fetch(fetch);
            } else {
                return;
            }
            self.ctx.begin();
            if self.ctx.now.moment >= end {
                return;
            }
        }
    }

    /// Sends one tick to each core whose deadline has passed. Commands are handled between two groups of ticks, even if
    /// a core keeps setting deadlines that have passed.
    fn tick(&mut self) {
        self.ctx.begin();
        self.ctx.fetches.expire(self.ctx.now.moment);
        self.shares.tick(&mut self.slots, &mut self.ctx);
        let due: Vec<TopicPartition> = std::iter::from_fn(|| self.ctx.take_due()).collect();
        for partition in due {
            match self.slots.get_mut(&partition) {
                Some(Slot::Ready(hosted, log)) => {
                    hosted.deadline = None;
                    effects::step(&mut self.ctx, hosted, log, Event::Tick);
                    self.start_truncation(partition);
                }
                // The step after the truncation sets the deadline again.
                Some(Slot::Truncating(hosted, _)) => hosted.deadline = None,
                Some(Slot::Opening(_)) | None => {}
            }
        }
    }

    fn handle(&mut self, command: Command) {
        match command {
            Command::Host(host) => self.host(*host),
            Command::Discard(release) => self.discard(release),
            Command::Place(partition, placement) => self.place(partition, *placement),
            Command::ContinueMove(partition) => self.continue_move(partition),
            Command::Arrive(partition) => self.arrive(partition),
            Command::Hosted(hosted) => self.hosted(*hosted),
            Command::View(view) => self.view(view),
            Command::Registered { broker_epoch } => self.registered(broker_epoch),
            Command::Rename(partition) => self.rename(*partition),
            Command::Release(release) => self.release(release),
            Command::LogReturned(returned) => self.log_returned(*returned),
            Command::Events(events) => self.events(*events),
            Command::Produce(batches) => batches.into_iter().for_each(|produce| self.receive_produced(produce)),
            Command::Mirror(command) => self.receive(command.partition, Incoming::Mirrored(command)),
            Command::MirrorPosition { partition, reply } => {
                let _ = reply.send(self.mirror_position(partition));
            }
            Command::Fetch(fetch) => self.ctx.fetches.enqueue(fetch),
            Command::EndWait(request) => self.ctx.fetches.end(request),
            Command::Downloaded(partition) => self.downloaded(partition),
            Command::Share(command) => self.shares.handle(&mut self.slots, &mut self.ctx, *command),
            Command::ListOffset(command) => offsets::list_offset(&mut self.slots, &mut self.ctx, *command),
            Command::EpochEnd(command) => offsets::epoch_end(&self.slots, &self.ctx, *command),
            Command::Producers { partition, reply } => {
                let _ = reply.send(offsets::producers(&self.slots, &self.ctx, partition));
            }
            Command::DeleteRecords(command) => self.delete_records(command),
            Command::Flushed(result) => self.flushed(*result),
            Command::Join(cohort) => self.ctx.cohorts.push(cohort),
            Command::Settle(outcome) => self.settle(outcome),
            Command::Sync(partitions) => self.sync_all(partitions),
            Command::RingReady => self.ring_ready(),
            Command::Push(pending) => self.continue_push(*pending),
            Command::StreamHasRoom(stream) => self.stream_has_room(&stream),
            Command::Statuses { reply } => {
                let _ = reply.send(offsets::statuses(&self.slots));
            }
            Command::Visit(partition, visit) => {
                if let Some(Slot::Ready(hosted, log)) = self.slots.get(&partition) {
                    visit(&hosted.replica, log);
                }
            }
            Command::Tend(partition, tender) => self.tend(partition, tender),
            Command::Checkpoint { applying } => self.checkpoint(applying),
            Command::RetainAll => self.chores.add(self.slots.keys().copied().map(Chore::Retain)),
            Command::HostAgain(partition) => self.host_again(partition),
            Command::RetryTruncation(partition) => self.try_truncation(partition),
            Command::Retain(partition) => self.retain(partition),
            Command::Compact => compaction::compact(&mut self.slots, &mut self.ctx),
            Command::Compacted(compacted) => {
                let partition = compacted.partition;
                let event = compaction::compacted(&mut self.slots, &mut self.ctx, *compacted);
                self.feed_all(event.map(|event| (partition, event)));
            }
            Command::Stop { stopped } => self.stop(stopped),
        }
    }

    fn feed_all(&mut self, events: impl IntoIterator<Item = (TopicPartition, Event)>) {
        for (partition, event) in events {
            self.feed(partition, event);
        }
    }

    /// Gives an event to a partition. While its log is away, the event is queued.
    fn feed(&mut self, partition: TopicPartition, event: Event) {
        match self.slots.get_mut(&partition) {
            Some(Slot::Ready(hosted, log)) => {
                let event = if self.ctx.directory.space.level() >= Level::ReadOnly {
                    without_room(event)
                } else {
                    event
                };
                if let Event::FlushedTo { offset, .. } = &event
                    && hosted.replica.may_defer_writes()
                {
                    hosted.traces.flushed(*offset, self.ctx.now.moment);
                }
                effects::step(&mut self.ctx, hosted, log, event);
                self.start_truncation(partition);
            }
            Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                waiting.push_back(Command::event(partition, event));
            }
            None => {}
        }
    }

    fn events(&mut self, mut events: Events) {
        let pair = events.pair.take();
        for (partition, event) in events.events.drain(..) {
            let Some(pair) = &pair else {
                match event {
                    Event::ReplicaBatches(batches) => {
                        let _admission = events.admission.as_mut().and_then(|all| all.split(batches.size()));
                        self.receive(partition, Incoming::Replicated { batches, _admission });
                    }
                    event => self.feed(partition, event),
                }
                continue;
            };
            match self.slots.get_mut(&partition) {
                Some(Slot::Ready(hosted, _)) => {
                    if let Event::Subscribe(subscribe) = &event {
                        let newer = hosted.followers.get(&subscribe.follower).is_none_or(|(number, known)| {
                            (known.broker_epoch, *number) < (pair.broker_epoch, subscribe.subscription)
                        });
                        if newer {
                            let entry = (subscribe.subscription, Arc::clone(pair));
                            hosted.followers.insert(subscribe.follower, entry);
                        }
                    }
                    self.feed(partition, event);
                }
                Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                    let events = VecDeque::from([(partition, event)]);
                    let events = Events {
                        events,
                        pair: Some(Arc::clone(pair)),
                        admission: None,
                    };
                    waiting.push_back(Command::Events(Box::new(events)));
                }
                None => {
                    if let Event::Subscribe(subscribe) = &event {
                        subscriptions::refuse_unknown(pair, partition, subscribe);
                    }
                }
            }
        }
    }

    fn view(&mut self, change: Box<ViewChange>) {
        match self.slots.get_mut(&change.partition) {
            Some(Slot::Ready(hosted, log)) => {
                let ViewChange {
                    partition,
                    view,
                    log_config,
                    applying,
                } = *change;
                if hosted.log_config != log_config {
                    hosted.log_config = log_config.clone();
                    log.set_config(log_config);
                }
                effects::step(&mut self.ctx, hosted, log, Event::MetadataChanged(view));
                self.start_truncation(partition);
                drop(applying);
            }
            Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                waiting.push_back(Command::View(change));
            }
            None => {}
        }
    }

    fn registered(&mut self, broker_epoch: BrokerEpoch) {
        self.ctx.broker_epoch = self.ctx.broker_epoch.max(broker_epoch);
        let partitions: Vec<TopicPartition> = self.slots.keys().copied().collect();
        for partition in partitions {
            self.feed(partition, Event::Registered { broker_epoch });
        }
    }

    fn receive_produced(&mut self, produce: ProduceCommand) {
        match produce.origin {
            Origin::Client | Origin::Transaction(_) => self.receive(produce.partition, Incoming::Produced(produce)),
            Origin::Marker { .. } | Origin::Coordinator { .. } => self.produce(produce),
        }
    }

    fn produce(&mut self, produce: ProduceCommand) {
        let partition = produce.partition;
        match self.slots.get_mut(&partition) {
            Some(Slot::Ready(hosted, log)) => {
                let ProduceCommand {
                    batch,
                    acks,
                    timeout,
                    origin,
                    transactional_id,
                    log_append_time,
                    refusal,
                    reply,
                    trace,
                    admission,
                    ..
                } = produce;
                let metrics = &self.ctx.shared.metrics;
                if refusal.is_none() {
                    metrics.produced_batches.add(1);
                    metrics.produced_bytes.add(batch.size() as u64);
                }
                let level = self.ctx.directory.space.level();
                let disk_full = match origin {
                    _ if refusal.is_some() => false,
                    Origin::Client | Origin::Transaction(_) => {
                        level >= Level::Full || !self.producers.admit(&self.ctx, &hosted.replica, &batch)
                    }
                    Origin::Marker { .. } | Origin::Coordinator { .. } => level >= Level::ReadOnly,
                };
                let request = self.ctx.next_request();
                let pending = PendingProduce {
                    reply,
                    log_append_time,
                    transactional_id,
                };
                hosted.produces.insert(request, pending);
                let produce = klamm_replication::Produce {
                    request,
                    batch,
                    acks,
                    timeout,
                    origin,
                    disk_full,
                    refusal,
                };
                hosted.traces.taken(request, trace, self.ctx.now.moment);
                effects::step(&mut self.ctx, hosted, log, Event::Produce(Box::new(produce)));
                self.start_truncation(partition);
                drop(admission);
            }
            Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                waiting.push_back(Command::Produce(vec![produce]));
            }
            None => {
                self.ctx.shared.metrics.produce_errors.add(1);
                let error = self.ctx.shared.hosting.not_hosted(partition);
                produce.reply.done.send(Err(error.into()));
            }
        }
    }

    fn delete_records(&mut self, command: Box<DeleteRecordsCommand>) {
        let partition = command.request.partition;
        match self.slots.get_mut(&partition) {
            Some(Slot::Ready(hosted, _)) => {
                let asked = deletions::begin(&mut self.ctx, hosted, *command);
                self.feed(partition, Event::DeleteRecords(asked));
            }
            Some(Slot::Opening(waiting) | Slot::Truncating(_, waiting)) => {
                waiting.push_back(Command::DeleteRecords(command));
            }
            None => {
                let error = self.ctx.shared.hosting.not_hosted(partition);
                let _ = command.reply.send(Err(error));
            }
        }
    }
}
