//! State shared by the functions of one worker: its partitions' deadlines, the touched partitions, flushes and
//! waiting fetches.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use klamm_log::{CacheDemand, JournalRing};
use klamm_partition::Flusher;
use klamm_partition::worker::{Turns, WaitingFetches};
use klamm_replication::{Effect, Now, RequestId, Role, Throughputs};
use klamm_types::{BrokerEpoch, Moment, NodeId, TopicPartition};
use tokio::task::JoinSet;

use crate::partitions::state::command::Command;
use crate::partitions::state::commit_trigger::Cohort;
use crate::partitions::state::directory::Directory;
use crate::partitions::state::fetches::FetchCaller;
use crate::partitions::state::hosted::Hosted;
use crate::partitions::state::inbox::Inbox;
use crate::partitions::state::shared::Shared;
use crate::partitions::state::slow_log::Operation;
use crate::partitions::state::waiting_pushes::WaitingPushes;
use crate::replica_streams::wakeups::Wakeups;

/// Deadlines are rounded up to this, so that several of them share one tick.
const TICK_GRAIN: Duration = Duration::from_millis(5);
/// A partition's share of `tail_bytes_max` is raised to this size, as far as the memory allows.
const TAIL_BYTES_MIN: usize = 128 << 10;
/// After a fetch, a replica caches its batches for this long.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(30);

/// Writes the journal through io_uring.
pub(crate) struct WorkerRing {
    pub ring: JournalRing,
    /// Tells the worker that a write has ended. Stops with the ring.
    pub _listener: JoinSet<()>,
}

/// What a worker's functions need besides the partition that they work on.
pub(crate) struct Context {
    pub shared: Arc<Shared>,
    pub directory: Arc<Directory>,
    pub index: usize,
    /// When the current command was started.
    pub now: Now,
    /// The follower whose acknowledgement the current step handles.
    pub acknowledging: Option<NodeId>,
    pub flusher: Flusher,
    /// Held until the next flushes have started.
    pub cohorts: Vec<Arc<Cohort>>,
    /// Woken when the next flushes start, and before the worker rests.
    pub wakeups: Wakeups,
    /// `None` if a thread writes the journal.
    pub ring: Option<WorkerRing>,
    pub fetches: WaitingFetches<FetchCaller>,
    pub waiting_pushes: WaitingPushes,
    /// The partitions that have changed since their share-partitions last looked.
    pub share_news: BTreeSet<TopicPartition>,
    pub broker_epoch: BrokerEpoch,
    pub turns: Turns,
    pub throughputs: Throughputs,
    /// The partitions that have latencies to collect.
    pub timed: Vec<TopicPartition>,
    touched: Vec<TopicPartition>,
    /// The number of partitions that were touched before the last checkpoint.
    touched_before: usize,
    deadlines: BTreeSet<(Moment, TopicPartition)>,
    next_request: u64,
    /// Empty between steps; kept to save allocations.
    pub effects: Vec<Effect>,
}

impl Context {
    pub fn new(shared: Arc<Shared>, directory: Arc<Directory>, index: usize) -> Context {
        Context {
            now: shared.clock.now(),
            flusher: Flusher::new(Arc::clone(&directory.writes.journal), index),
            shared,
            directory,
            index,
            cohorts: Vec::new(),
            wakeups: Wakeups::default(),
            acknowledging: None,
            ring: None,
            fetches: WaitingFetches::default(),
            waiting_pushes: WaitingPushes::default(),
            share_news: BTreeSet::new(),
            broker_epoch: BrokerEpoch::NONE,
            turns: Turns::default(),
            throughputs: Throughputs::default(),
            timed: Vec::new(),
            touched: Vec::new(),
            touched_before: 0,
            deadlines: BTreeSet::new(),
            next_request: (index as u64) << 48,
            effects: Vec::new(),
        }
    }

    /// Records that the worker starts a task. Stall detection counts from here.
    pub fn begin(&mut self) {
        self.now = self.shared.clock.now();
        let busy_timer = &self.shared.workers.busy_timers()[self.index];
        if let Some(since) = busy_timer.busy_since() {
            let took = self.now.moment.since(since);
            self.shared
                .slow_log
                .operation(Operation::WorkerCommand, &self.directory.data.path, took);
        }
        busy_timer.busy(self.now.moment);
    }

    /// Records that the worker is idle.
    pub fn rest(&mut self) {
        self.wakeups.wake_all();
        self.shared.workers.busy_timers()[self.index].idle();
    }

    /// A request id that is unique among all workers, because a replica may move to another one.
    pub fn next_request(&mut self) -> RequestId {
        self.next_request += 1;
        RequestId(self.next_request)
    }

    /// The earliest deadline of any core or fetch.
    pub fn next_deadline(&self) -> Option<Instant> {
        let of_cores = self.deadlines.first().map(|&(at, _)| at);
        let earliest = of_cores.into_iter().chain(self.fetches.next_deadline()).min()?;
        Some(self.shared.clock.instant(earliest))
    }

    /// Removes and returns a partition whose deadline has passed.
    pub fn take_due(&mut self) -> Option<TopicPartition> {
        let &(at, _) = self.deadlines.first()?;
        if at > self.now.moment {
            return None;
        }
        self.deadlines.pop_first().map(|(_, partition)| partition)
    }

    /// The partitions touched since the last call.
    pub fn take_touched(&mut self) -> Vec<TopicPartition> {
        self.touched_before = self.touched.len();
        std::mem::take(&mut self.touched)
    }

    /// Who needs the partition's recent batches. The busy partitions share the memory equally.
    pub fn cache_demand(&self, hosted: &Hosted) -> CacheDemand {
        let shares = self.shared.workers.inboxes().len() * self.touched.len().max(self.touched_before).max(1);
        let floor = TAIL_BYTES_MIN.min(self.shared.config.capacity.small_tails_bytes / shares);
        let is_leader = matches!(hosted.replica.role(), Role::Leader { .. });
        CacheDemand {
            unreplicated_from: is_leader.then(|| hosted.replica.high_watermark().into()),
            has_consumers: hosted
                .fetched_at
                .is_some_and(|at| self.now.moment.since(at) < CONSUMER_TIMEOUT),
            bytes_max: (self.shared.config.tails_bytes_max / shares).max(floor),
        }
    }

    pub fn inbox(&self) -> Arc<Inbox<Command>> {
        Arc::clone(&self.shared.workers.inboxes()[self.index])
    }

    /// Notes that the partition's checkpoint offsets have changed, so that the next checkpoint includes them.
    pub fn touch(&mut self, hosted: &mut Hosted) {
        if !hosted.touched {
            hosted.touched = true;
            self.touched.push(hosted.id);
        }
    }

    /// Has the worker collect the replica's latencies, if it has any.
    pub fn note_latencies(&mut self, hosted: &mut Hosted) {
        if !hosted.is_timed && hosted.replica.has_latencies() {
            hosted.is_timed = true;
            self.timed.push(hosted.id);
        }
    }

    /// Has the partition's share-partitions look at the replica at the end of the iteration.
    pub fn notify_share_groups(&mut self, hosted: &Hosted) {
        if hosted.has_share_groups {
            self.share_news.insert(hosted.id);
        }
    }

    /// Updates the partition's deadline after a step of its core.
    pub fn note_deadline(&mut self, hosted: &mut Hosted) {
        let grain = TICK_GRAIN.as_micros() as u64;
        let next = hosted
            .replica
            .next_deadline()
            .map(|at| Moment(at.0.div_ceil(grain).saturating_mul(grain)));
        if next == hosted.deadline {
            return;
        }
        self.forget_deadline(hosted);
        hosted.deadline = next;
        if let Some(at) = next {
            self.deadlines.insert((at, hosted.id));
        }
    }

    pub fn forget_deadline(&mut self, hosted: &mut Hosted) {
        if let Some(at) = hosted.deadline.take() {
            self.deadlines.remove(&(at, hosted.id));
        }
    }
}
