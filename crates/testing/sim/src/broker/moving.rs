//! Moves replicas between the disks of a broker, with the broker's own core and copy. A commit may be lost or late.

use klamm_hosting::directory_move::{Effect, Event, Outlook};
use klamm_hosting::{DirectoryMove, Disposal, Placement};
use klamm_invariants::{Broken, Invariant, core_orderings};
use klamm_log::{Log, LogSnapshot};
use klamm_partition::worker::{Compaction, Waiting};
use klamm_partition::{FutureReplica, HeldLog};
use klamm_replication::{Lane, Role};
use klamm_types::chain;

use super::hosted::{Here, Process, ReplicaId};
use super::hosting::Retiring;
use crate::faults::Ambush;
use crate::metadata::commit_directory;
use crate::plan::{MS, Time};
use crate::world::{AtProcess, AtReplica, SimEvent, World};

/// The core sees sizes that are this many times larger and waits that are this many times longer, so that a small
/// log needs several pieces, and a wait fits into a run.
const SCALE: u64 = 10;
/// At this rate, a piece is a few batches.
const RATE_MAX: u64 = 100_000;

/// One move of a replica.
#[derive(Debug)]
pub struct Moving {
    core: DirectoryMove,
    /// The number of the target disk.
    target: usize,
    future: Option<FutureReplica>,
    /// The complete copy.
    copy: Option<Log>,
    /// Only the job with this number counts.
    awaited: u64,
}

/// A timer or a background job of a move.
#[derive(Debug)]
pub enum MoveJob {
    Wait,
    Copy(LogSnapshot, u64),
    Complete(Result<Box<HeldLog>, String>),
}

impl World {
    /// Starts, redirects, cancels or finishes the move of a replica.
    pub(super) fn place(&mut self, replica_id: ReplicaId, process: &mut Process, placement: Placement) {
        self.step_move(replica_id, process, Event::Placed(placement));
        let (Some(target), Some(mut here)) = (placement.target, process.here(replica_id)) else {
            return;
        };
        let drive = self.brokers[here.broker].drive_of(target.directory);
        if let Some(drive) = drive.filter(|&drive| drive != here.own.drive && here.own.moving.is_none()) {
            here.own.moving = Some(Box::new(Moving {
                core: DirectoryMove::new(target),
                target: drive,
                future: None,
                copy: None,
                awaited: 0,
            }));
            self.schedule_move_job(&mut here, 0, MoveJob::Wait);
        }
    }

    fn schedule_move_job(&mut self, here: &mut Here<'_>, delay: Time, job: MoveJob) {
        let Some(moving) = &mut here.own.moving else { return };
        self.attempts += 1;
        moving.awaited = self.attempts;
        let what = AtProcess::Move(here.partition, self.attempts, Box::new(job));
        self.tell_process(here.broker, self.now + delay, what);
    }

    pub(super) fn finish_move_job(&mut self, replica_id: ReplicaId, process: &mut Process, number: u64, job: MoveJob) {
        let Some(mut here) = process.here(replica_id) else {
            return;
        };
        let Some(moving) = here.own.moving.as_mut().filter(|moving| moving.awaited == number) else {
            return;
        };
        let result = match (job, &mut moving.future) {
            (MoveJob::Copy(log, bytes_max), Some(future)) => {
                let copied = future.copy(&log, bytes_max).map_err(|error| chain(&error));
                copied.map(|bytes| Event::PieceCopied { bytes })
            }
            (MoveJob::Complete(held), Some(future)) => held.and_then(|held| {
                let copy = future.complete(*held, self.wall(replica_id.broker));
                moving.copy = Some(copy.map_err(|error| chain(&error))?);
                Ok(Event::CopyCompleted)
            }),
            _ => Ok(Event::Due(self.outlook(&mut here))),
        };
        let event = result.unwrap_or_else(|why| {
            self.counts.failed_copies += 1;
            self.say(
                format_args!("{replica_id}"),
                format_args!("fails to copy its log: {why}"),
            );
            Event::JobFailed
        });
        self.step_move(replica_id, process, event);
    }

    fn outlook(&self, here: &mut Here<'_>) -> Option<Outlook> {
        let has_log = here.has_log();
        let (broker, own) = (&self.brokers[here.broker], &mut *here.own);
        let is_intact = own.log.failure().is_none() && !own.replica.is_damaged() && own.replica.role() != Role::Stopped;
        let is_usable = is_intact && has_log;
        let moving = own.moving.as_mut().filter(|_| is_usable)?;
        let target = here.host.data(moving.target)?;
        if moving.future.is_none() {
            let directory = broker.drives[moving.target].directory;
            let name = here.host.roster.reserve(own.named.id, directory)?;
            moving.future = Some(FutureReplica::new(target, name, own.named.name.clone()));
        }
        let rate = broker.image.directory_move_rate(own.named.id, broker.node);
        Some(Outlook {
            missing_bytes: moving.future.as_ref()?.progress(&own.log.snapshot()).missing_bytes * SCALE,
            free_bytes: if broker.is_full { 0 } else { u64::MAX },
            bytes_per_second: Some(rate.map_or(RATE_MAX, |rate| rate.min(RATE_MAX))),
            is_quiet: own.compaction != Compaction::UnderWay
                && own.truncations.unfinished().is_none()
                && !own.stores_log_start,
        })
    }

    fn step_move(&mut self, replica_id: ReplicaId, process: &mut Process, event: Event) {
        let own = process.hosted.get_mut(&replica_id.partition);
        let Some(moving) = own.and_then(|own| own.moving.as_mut()) else {
            return;
        };
        let mut effects = Vec::new();
        moving.core.step(event, &mut effects);
        self.say(
            format_args!("{replica_id}"),
            format_args!("move <- {event:?} -> {effects:?}"),
        );
        let resumes = effects.contains(&Effect::Resume);
        for effect in effects {
            match process.here(replica_id) {
                Some(_) if effect == Effect::Switch => self.switch(replica_id, process),
                Some(mut here) => self.perform_move(&mut here, effect),
                None => {}
            }
        }
        // Last, because the held commands may change the move.
        if resumes {
            self.continue_replica(replica_id, process);
        }
    }

    fn perform_move(&mut self, here: &mut Here<'_>, effect: Effect) {
        let slow = self.slow_until[here.broker].saturating_sub(self.now);
        let delay = self.storage_rng.delay(MS, 20 * MS) + slow;
        match effect {
            Effect::Copy { bytes_max } => {
                let job = MoveJob::Copy(here.own.log.snapshot(), bytes_max / SCALE);
                self.schedule_move_job(here, delay, job);
            }
            Effect::Complete => {
                here.own.stands_still = true;
                here.host.waiting.insert(here.partition, Waiting::new());
                let held = HeldLog::of(&here.own.replica, &mut here.own.log).map_err(|error| chain(&error));
                self.schedule_move_job(here, delay, MoveJob::Complete(held.map(Box::new)));
            }
            Effect::Commit => self.commit_move(here),
            Effect::Discard => self.discard_copy(here),
            Effect::Pace { .. } => self.schedule_move_job(here, delay, MoveJob::Wait),
            Effect::Wait(time) => self.schedule_move_job(here, time.as_micros() as Time / SCALE, MoveJob::Wait),
            Effect::Switch | Effect::Resume => {}
        }
    }

    fn commit_move(&mut self, here: &Here<'_>) {
        let (Some(moving), broker) = (&here.own.moving, &mut self.brokers[here.broker]) else {
            return;
        };
        let request = commit_directory(
            broker.node,
            here.host.broker_epoch,
            here.own.named.id,
            moving.core.target(),
        );
        if std::mem::take(&mut broker.awaits_interruption) {
            let ambush = Ambush::Interrupt(here.broker, [here.own.drive, moving.target]);
            let delay = self.storage_rng.delay(4 * MS, 60 * MS);
            self.after(delay, SimEvent::Ambush(ambush));
        }
        if self.healed_at.is_some() || !self.storage_rng.per_mille(200) {
            let delay = self.storage_rng.delay(600, 200 * MS);
            self.tell_controller(here.broker, delay, request);
        }
    }

    /// Hands the replica the events that have waited while it stood still.
    fn continue_replica(&mut self, replica_id: ReplicaId, process: &mut Process) {
        let Some(here) = &mut process.here(replica_id).filter(|here| here.own.stands_still) else {
            return;
        };
        here.own.stands_still = false;
        // The flusher drops the result of a flush that ends while the log is away.
        if let Some(flush) = here.own.replica.pending_flush() {
            self.request_flush(here, flush, Lane::InSync);
        }
        self.resume_commands(replica_id, process);
        self.send_command(
            replica_id,
            process,
            AtReplica::Event(Box::new(klamm_replication::Event::Tick)),
        );
    }

    /// Deletes the copy in the background, and forgets a move that has ended.
    pub(super) fn discard_copy(&mut self, here: &mut Here<'_>) {
        let Some(moving) = &mut here.own.moving else { return };
        (moving.copy, moving.awaited) = (None, 0);
        if let Some(future) = moving.future.take() {
            self.counts.discarded_copies += 1;
            let at = self.now + self.storage_rng.delay(2 * MS, 40 * MS);
            self.tell_process(here.broker, at, AtProcess::DiscardCopy(moving.target, Box::new(future)));
        }
        here.own.moving.take_if(|moving| moving.core.has_ended());
    }

    /// The original's disk has failed. A complete copy stays, because its commit may still take effect.
    pub(super) fn leave_move(&mut self, here: &mut Here<'_>) {
        if here.own.moving.as_ref().is_some_and(|moving| moving.copy.is_none()) {
            self.discard_copy(here);
        }
    }

    pub(super) fn remove_copy(&mut self, broker: usize, process: &mut Process, drive: usize, future: FutureReplica) {
        if !process.host.directories.contains_key(&drive) {
            return;
        }
        let name = future.partition().name.clone();
        if let Some(path) = future.discard() {
            self.remove_folder((broker, drive), &process.host, path);
        }
        let directory = self.brokers[broker].drives[drive].directory;
        let orders = process.host.roster.released(directory, &name);
        self.carry_out_all(broker, process, orders);
    }

    fn switch(&mut self, replica_id: ReplicaId, process: &mut Process) {
        let Some(mut here) = process.here(replica_id) else {
            return;
        };
        let Some(target) = here.own.moving.as_ref().map(|moving| moving.target) else {
            return;
        };
        let drives = &self.brokers[here.broker].drives;
        let directories = (drives[here.own.drive].directory, drives[target].directory);
        let switched = here.host.roster.switch(here.own.named.id, directories);
        if let Some(named) = switched.original {
            match self.take_copy(&mut here) {
                Ok((drive, log)) => {
                    let original = Retiring::spare(drive, named, Some(log), Disposal::Delete);
                    self.start_retiring(here.broker, here.host, original);
                    here.host.fetches.wake_all(&mut here.own.replica);
                    self.continue_replica(replica_id, process);
                }
                Err(broken) => self.hold(Err(broken.at(replica_id))),
            }
        }
        self.carry_out_all(replica_id.broker, process, switched.orders);
    }

    /// Gives the replica its copy, and returns the original with its disk.
    fn take_copy(&mut self, here: &mut Here<'_>) -> Result<(usize, Log), Broken> {
        let parts = here.own.moving.take().and_then(|moving| {
            let data = here.host.data(moving.target)?;
            Some((moving.target, data, moving.future?, moving.copy?))
        });
        let (target, data, future, copy) = parts.ok_or_else(|| core_orderings("a move switches without a copy"))?;
        let extent = |log: &Log| {
            let offsets = log.log_start_offset()..log.log_end_offset();
            (log.last_epoch().filter(|_| !offsets.is_empty()), offsets)
        };
        if extent(&copy) != extent(&here.own.log) {
            let (copy, original) = (extent(&copy), extent(&here.own.log));
            return Err(Broken {
                invariant: Invariant::NoAcknowledgedLoss,
                what: format!("a move switches to a copy with {copy:?}, but the original has {original:?}"),
            });
        }
        self.counts.directory_moves += 1;
        self.files(here.replica_id()).flushed = copy.log_end_offset();
        let own = &mut *here.own;
        here.host.forget_batches(self.now, own.drive, own.named.id);
        here.host.routes.insert(here.partition, target);
        (own.named, own.data) = (future.partition().clone(), data);
        Ok((
            std::mem::replace(&mut own.drive, target),
            std::mem::replace(&mut own.log, copy),
        ))
    }
}
