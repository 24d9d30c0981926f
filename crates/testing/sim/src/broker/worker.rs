//! Drives the worker's rules in `klamm_partition::worker`: commands wait while a log is away, and batches take turns.

use klamm_hosting::Order;
use klamm_partition::worker::{BacklogLimits, LogJob, Turn, Waiting};
use klamm_replication::{Event, MirrorAction, Origin};
use klamm_types::Moment;

use super::hosted::{Here, Host, Process, ReplicaId};
use crate::plan::MS;
use crate::world::{AtProcess, AtReplica, World};

/// About every third batch waits for a turn.
pub const BACKLOG_LIMITS: BacklogLimits = BacklogLimits {
    direct_bytes_max: 2_000,
    small_bytes_max: 450,
    turn_bytes: 2_000,
};

/// A command that waits for a partition's log.
#[derive(Debug)]
pub enum Command {
    /// With the number of its disk.
    Order(usize, Order),
    Replica(AtReplica),
}

impl Command {
    pub fn event(event: Event) -> Command {
        Command::Replica(AtReplica::Event(Box::new(event)))
    }
}

/// The size of an event that goes through the backlog.
fn backlog_bytes(event: &Event) -> Option<usize> {
    match event {
        Event::Produce(produce) if matches!(produce.origin, Origin::Client | Origin::Transaction(_)) => {
            Some(produce.batch.size())
        }
        Event::ReplicaBatches(batches) => Some(batches.size()),
        Event::Mirror(write) => Some(match &write.action {
            MirrorAction::Append(source) => source.size(),
            MirrorAction::AwaitCommit { .. } | MirrorAction::Seal { .. } => 0,
        }),
        _ => None,
    }
}

impl World {
    /// Gives an event to a replica, unless the event must wait for the log or for a turn.
    pub fn feed(&mut self, here: &mut Here<'_>, event: Event) {
        if let Some(waiting) = here.host.waiting.get_mut(&here.partition) {
            self.counts.waiting_commands += 1;
            return waiting.push_back(Command::event(event));
        }
        let (turns, own) = (&mut here.host.turns, &mut *here.own);
        match backlog_bytes(&event) {
            Some(bytes) if !turns.lets_pass(&own.replica, &own.backlog, bytes) => {
                self.counts.backlogged_batches += 1;
                turns.push(&own.replica, &mut own.backlog, event, bytes);
                self.wake_worker(here.broker, here.host);
            }
            _ => self.step(here, event),
        }
    }

    /// Starts the work that a step of the core has left.
    pub(super) fn after_step(&mut self, here: &mut Here<'_>) {
        here.host.turns.offer(&here.own.replica, &mut here.own.backlog);
        self.wake_worker(here.broker, here.host);
        if let Some(job) = here.own.truncations.start() {
            self.lend_log(here, job);
        }
    }

    /// The log stays in its place, where the checks can read it, but the worker does not use it until the job has run.
    pub(super) fn lend_log(&mut self, here: &mut Here<'_>, job: LogJob) {
        here.host.waiting.insert(here.partition, Waiting::new());
        let at = self.now + self.disk_delay(here.broker, MS, 10 * MS);
        self.tell_process(
            here.broker,
            at,
            AtProcess::LogJob(here.partition, here.own.opened_at, Box::new(job)),
        );
    }

    pub(super) fn run_log_job(&mut self, replica_id: ReplicaId, process: &mut Process, opened_at: Moment, job: LogJob) {
        let Some(here) = &mut process.here(replica_id).filter(|here| here.own.opened_at == opened_at) else {
            return;
        };
        let outcome = match job {
            LogJob::Truncation(truncation) => self.truncate(here, truncation),
            LogJob::Reopen => Ok(vec![self.reopen(here)]),
        };
        let waiting = here.host.waiting.entry(here.partition).or_default();
        if here
            .own
            .truncations
            .finish(&here.own.named.name, outcome, waiting, Command::event)
            .is_err()
        {
            self.tell_replica(here.replica_id(), self.now + 100 * MS, AtReplica::RetryTruncation);
        }
        self.resume_commands(replica_id, process);
    }

    pub(super) fn retry_truncation(&mut self, here: &mut Here<'_>) {
        if let Some(truncation) = here.own.truncations.unfinished().filter(|_| here.has_log()).cloned() {
            self.lend_log(here, LogJob::Truncation(truncation));
        }
    }

    /// Handles the commands that arrived while the log was away.
    pub(super) fn resume_commands(&mut self, replica_id: ReplicaId, process: &mut Process) {
        for command in process.host.waiting.remove(&replica_id.partition).unwrap_or_default() {
            match command {
                Command::Order(drive, order) => self.carry_out((replica_id.broker, drive), process, order),
                Command::Replica(what) => self.send_command(replica_id, process, what),
            }
        }
    }

    /// Schedules an iteration if turns or fetches need one. Other commands may overtake it.
    pub fn wake_worker(&mut self, broker: usize, host: &mut Host) {
        let due = if !host.turns.is_empty() || host.fetches.has_ready() {
            if host.iteration_at.is_some_and(|at| at <= self.now + 3 * MS) {
                return;
            }
            self.now + self.storage_rng.delay(100, 3 * MS)
        } else if let Some(deadline) = host.fetches.next_deadline() {
            host.time_of(deadline).max(self.now + 50)
        } else {
            return;
        };
        if host.iteration_at.is_none_or(|at| due < at) {
            host.iteration_at = Some(due);
            self.tell_process(broker, due, AtProcess::Iteration);
        }
    }

    pub(super) fn iteration(&mut self, broker: usize, process: &mut Process) {
        if process.host.iteration_at.take_if(|at| *at <= self.now).is_none() {
            return;
        }
        if let Some(turn) = process.host.turns.begin_turn() {
            self.take_turn(broker, process, turn);
        }
        process.host.turns.begin_commands();
        self.continue_fetches(broker, process);
    }

    fn take_turn(&mut self, broker: usize, process: &mut Process, mut turn: Turn) {
        let partition = self.controller.number_of(turn.partition);
        let Some(mut here) = process.here(ReplicaId { broker, partition }) else {
            return;
        };
        while here.has_log() {
            match turn.take(&mut here.host.turns, &here.own.replica, &mut here.own.backlog) {
                Some(event) => self.step(&mut here, event),
                None => return,
            }
        }
        here.own.backlog.end_turn();
    }
}
