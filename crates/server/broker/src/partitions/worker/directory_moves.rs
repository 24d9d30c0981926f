//! Runs the moves of a worker's replicas to other data directories; `klamm_hosting::DirectoryMove` decides the steps.
//!
//! Each job gets a thread of its own, because it waits for two disks and must hold up the threads of neither. The
//! original log never leaves the worker, so the replica can continue if the other disk hangs.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, mpsc};
use std::time::{Duration, Instant};

use klamm_hosting::directory_move::{Effect, Event, Outlook};
use klamm_hosting::{DirectoryMove, Placement};
use klamm_log::Log;
use klamm_partition::worker::Compaction;
use klamm_partition::{FutureError, FutureReplica, HeldLog};
use klamm_replication::Role;
use klamm_types::{Moment, TopicPartition, chain};

use super::{Worker, retiring};
use crate::pace::turns::{Due, Turns};
use crate::partitions::state::command::Command;
use crate::partitions::state::directory::{Directory, DirectoryJob};
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::hosted::{Slot, Waiting};
use crate::partitions::state::shared::Shared;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// The moves of one worker.
#[derive(Default)]
pub(super) struct Moves {
    pub running: BTreeMap<TopicPartition, Moving>,
    /// The moves whose commit the metadata show.
    pub committed: Vec<TopicPartition>,
    pub poll_at: Option<Moment>,
}

pub(super) struct Moving {
    core: DirectoryMove,
    pub target: Arc<Directory>,
    /// `None` while the move waits for a job or for the throttle.
    due_at: Option<Moment>,
    job: Option<mpsc::Receiver<Outcome>>,
    /// The original, while the replica stands still.
    pub original: Option<Box<Log>>,
    /// The complete copy.
    pub copy: Option<Box<Log>>,
    /// `None` before the first job, and while a job has it.
    future: Option<FutureGuard>,
    lacks_space: bool,
}

/// Deletes the copy when dropped, wherever that happens, unless a commit of it may have been sent.
struct FutureGuard {
    replica: Option<Box<FutureReplica>>,
    may_be_committed: bool,
    shared: Arc<Shared>,
    target: Arc<Directory>,
}

impl FutureGuard {
    fn replica(&mut self) -> &mut FutureReplica {
        self.replica.as_mut().expect("only the drop takes the replica")
    }
}

impl Drop for FutureGuard {
    fn drop(&mut self) {
        let is_garbage = !self.may_be_committed && !self.target.health.has_failed();
        if let Some(replica) = self.replica.take().filter(|_| is_garbage) {
            retiring::add(&self.shared, &self.target, DirectoryJob::Discard(replica));
        }
    }
}

enum Done {
    Piece(u64),
    Complete(Box<Log>),
}

type Outcome = (Result<Done, FutureError>, FutureGuard);

impl Moving {
    /// Deletes the copy, now or when its job ends.
    pub fn discard(&mut self) {
        (self.job, self.copy) = (None, None);
        if let Some(mut future) = self.future.take() {
            future.may_be_committed = false;
        }
    }

    fn is_active(&self) -> bool {
        self.due_at.is_none() || self.original.is_some()
    }
}

impl Worker {
    /// Starts, redirects, cancels or finishes the move of a replica.
    pub(super) fn place(&mut self, partition: TopicPartition, placement: Placement) {
        self.step_move(partition, Event::Placed(placement));
        let Some(target) = placement.target else { return };
        let directory = self.ctx.shared.directory(target.directory);
        let directory = directory.filter(|other| other.id != self.ctx.directory.id);
        if let Some(directory) = directory.filter(|_| self.slots.contains_key(&partition) && !self.stopping) {
            self.moves.running.entry(partition).or_insert_with(|| Moving {
                core: DirectoryMove::new(target),
                target: Arc::clone(directory),
                due_at: Some(Moment(0)),
                job: None,
                original: None,
                copy: None,
                future: None,
                lacks_space: false,
            });
            self.moves.poll_at = Some(self.ctx.now.moment);
        }
    }

    /// Continues the moves that are due. A worker copies one replica at a time to each directory, so that a replica
    /// that stands still does not share the disk with many copies.
    pub(super) fn poll_moves(&mut self) {
        for partition in std::mem::take(&mut self.moves.committed) {
            self.depart(partition);
        }
        let now = self.ctx.now.moment;
        if self.moves.poll_at.take_if(|at| *at <= now).is_none() {
            return;
        }
        let active = self.moves.running.values().filter(|moving| moving.is_active());
        let mut busy: BTreeSet<usize> = active.map(|moving| moving.target.number).collect();
        for partition in self.moves.running.keys().copied().collect::<Vec<_>>() {
            let Some(moving) = self.moves.running.get(&partition) else {
                continue;
            };
            let has_turn = moving.original.is_some() || !busy.contains(&moving.target.number);
            if has_turn && moving.due_at.is_some_and(|at| at <= now) {
                self.move_due(partition);
                let active = self.moves.running.get(&partition).filter(|moving| moving.is_active());
                busy.extend(active.map(|moving| moving.target.number));
            }
        }
        self.moves.poll_at = (!self.moves.running.is_empty()).then(|| now + POLL_INTERVAL);
    }

    /// A job of the move has ended, or the throttle has admitted its bytes.
    pub(super) fn continue_move(&mut self, partition: TopicPartition) {
        let Some(moving) = self.moves.running.get_mut(&partition) else {
            return;
        };
        let Some(job) = &moving.job else {
            if moving.due_at.is_none() {
                self.move_due(partition);
            }
            return;
        };
        let Ok((result, future)) = job.try_recv() else { return };
        (moving.job, moving.future) = (None, Some(future));
        let event = match result {
            Ok(Done::Piece(bytes)) => Event::PieceCopied { bytes },
            Ok(Done::Complete(log)) => {
                moving.copy = Some(log);
                Event::CopyCompleted
            }
            Err(error) => self.move_failed(partition, &error),
        };
        self.step_move(partition, event);
    }

    fn move_failed(&self, partition: TopicPartition, error: &dyn std::error::Error) -> Event {
        let error = chain(error);
        tracing::warn!(%partition, error, "copying a replica to another data directory failed; starting again");
        self.ctx.directory.health.suspect();
        if let Some(moving) = self.moves.running.get(&partition) {
            moving.target.health.suspect();
        }
        Event::JobFailed
    }

    fn move_due(&mut self, partition: TopicPartition) {
        let outlook = self.outlook(partition);
        self.step_move(partition, Event::Due(outlook));
    }

    fn outlook(&mut self, partition: TopicPartition) -> Option<Outlook> {
        let (shared, moving) = (&self.ctx.shared, self.moves.running.get_mut(&partition)?);
        let Some(Slot::Ready(hosted, log)) = self.slots.get(&partition) else {
            return None;
        };
        let is_intact =
            log.failure().is_none() && !hosted.replica.is_damaged() && hosted.replica.role() != Role::Stopped;
        if !is_intact || moving.target.health.exhausts(HangTolerance::Read) {
            return None;
        }
        if moving.future.is_none() {
            let name = shared
                .hosting
                .assigned
                .lock()
                .roster
                .reserve(partition, moving.target.id)?;
            let replica = FutureReplica::new(Arc::clone(&moving.target.data), name, Arc::clone(&hosted.name));
            moving.future = Some(FutureGuard {
                replica: Some(Box::new(replica)),
                may_be_committed: false,
                shared: Arc::clone(shared),
                target: Arc::clone(&moving.target),
            });
        }
        let progress = moving.future.as_mut()?.replica().progress(&log.snapshot());
        shared.moves.progress.lock().insert(partition, progress);
        let free_bytes = moving.target.spare_bytes();
        let lacks_space = progress.missing_bytes >= free_bytes;
        if !std::mem::replace(&mut moving.lacks_space, lacks_space) && lacks_space {
            let path = moving.target.data.path.display();
            tracing::warn!(partition = &*hosted.name, %path, "a move waits until its target directory has more space");
        }
        let awaits_checkpoint = self.ctx.directory.unstored.contains(partition);
        // A job that changes the mark of unflushed records holds the gate.
        let changes_mark = Arc::strong_count(&hosted.mark_gate) > 1;
        let changes_files = hosted.compaction == Compaction::UnderWay || hosted.truncations.unfinished().is_some();
        Some(Outlook {
            missing_bytes: progress.missing_bytes,
            free_bytes,
            bytes_per_second: rate(shared, partition),
            is_quiet: !(awaits_checkpoint || changes_mark || changes_files),
        })
    }

    fn step_move(&mut self, partition: TopicPartition, event: Event) {
        let Some(moving) = self.moves.running.get_mut(&partition) else {
            return;
        };
        let mut effects = Vec::new();
        moving.core.step(event, &mut effects);
        let is_cancelled = moving.core.has_ended() && effects.contains(&Effect::Discard);
        let resumes = effects.contains(&Effect::Resume);
        let mut failure = None;
        for effect in effects {
            failure = failure.or(self.perform_move(partition, effect).err());
        }
        let original = self.moves.running.get_mut(&partition).filter(|_| resumes);
        let original = original.and_then(|moving| moving.original.take());
        if is_cancelled {
            self.end_move(partition);
        }
        // Last, because the held commands may change the move.
        if let Some(log) = original
            && let Some(Slot::Truncating(hosted, waiting)) = self.slots.remove(&partition)
        {
            self.continue_replica(hosted, log, waiting);
        }
        if let Some(error) = failure {
            let event = self.move_failed(partition, &*error);
            self.step_move(partition, event);
        }
    }

    fn perform_move(&mut self, partition: TopicPartition, effect: Effect) -> Result<(), Box<dyn std::error::Error>> {
        let Some(moving) = self.moves.running.get_mut(&partition) else {
            return Ok(());
        };
        match effect {
            Effect::Copy { bytes_max } => {
                if let Some(Slot::Ready(_, log)) = self.slots.get(&partition) {
                    let log = log.snapshot();
                    self.start_job(partition, move |future| future.copy(&log, bytes_max).map(Done::Piece))?;
                }
            }
            Effect::Complete => {
                if let Some(Slot::Ready(hosted, log)) = self.slots.remove(&partition) {
                    let held = HeldLog::of(&hosted.replica, moving.original.insert(log));
                    self.slots
                        .insert(partition, Slot::Truncating(hosted, Waiting::default()));
                    let held = held?;
                    let now = self.ctx.now.wall;
                    self.start_job(partition, move |future| {
                        Ok(Done::Complete(Box::new(future.complete(held, now)?)))
                    })?;
                }
            }
            Effect::Commit => {
                if let Some(future) = &mut moving.future {
                    future.may_be_committed = true;
                }
                self.ctx.shared.moves.commits.push((partition, moving.core.target()));
            }
            Effect::Switch => self.moves.committed.push(partition),
            Effect::Resume => {}
            Effect::Discard => moving.discard(),
            Effect::Pace { bytes } => {
                let rate = rate(&self.ctx.shared, partition);
                take_turns(&self.ctx.shared, |turns, now| {
                    // For the turns, 0 means no limit. A paused move stops at its next step.
                    turns.set_rate(rate.unwrap_or(0));
                    turns.add(partition, bytes, now)
                });
            }
            Effect::Wait(time) => moving.due_at = Some(self.ctx.now.moment + time),
        }
        Ok(())
    }

    fn start_job(
        &mut self,
        partition: TopicPartition,
        job: impl FnOnce(&mut FutureReplica) -> Result<Done, FutureError> + Send + 'static,
    ) -> std::io::Result<()> {
        let moving = self.moves.running.get_mut(&partition);
        let Some((mut future, moving)) = moving.and_then(|moving| Some((moving.future.take()?, moving))) else {
            return Ok(());
        };
        let ((done, outcome), inbox) = (mpsc::channel(), self.ctx.inbox());
        (moving.job, moving.due_at) = (Some(outcome), None);
        let builder = std::thread::Builder::new().name("klamm-copy".to_owned());
        let spawned = builder.spawn(move || {
            // The move may have been cancelled, and the worker may have ended.
            if done.send((job(future.replica()), future)).is_ok() {
                let _ = inbox.push(Command::ContinueMove(partition));
            }
        });
        spawned.map(drop)
    }

    pub(super) fn end_move(&mut self, partition: TopicPartition) -> Option<Moving> {
        let moving = self.moves.running.remove(&partition)?;
        self.ctx.shared.moves.progress.lock().remove(&partition);
        self.moves.poll_at = Some(self.ctx.now.moment);
        Some(moving)
    }

    /// Ends the move of a replica that is about to be closed or released. Held commands are dropped, because the commit
    /// may still take effect.
    pub(super) fn abandon_move(&mut self, partition: TopicPartition) -> Option<Moving> {
        let mut moving = self.end_move(partition)?;
        if let Some(log) = moving.original.take()
            && let Some(Slot::Truncating(hosted, _)) = self.slots.remove(&partition)
        {
            self.slots.insert(partition, Slot::Ready(hosted, log));
        }
        Some(moving)
    }
}

fn rate(shared: &Shared, partition: TopicPartition) -> Option<u64> {
    let image = shared.hosting.image.load();
    image.directory_move_rate(partition, shared.config.node)
}

fn take_turns(shared: &Arc<Shared>, change: impl FnOnce(&mut Turns<TopicPartition>, Instant) -> Due<TopicPartition>) {
    let due = change(&mut shared.moves.throttle.lock(), Instant::now());
    for (partition, _) in due.now {
        shared.workers.send(partition, Command::ContinueMove(partition));
    }
    if let Some(pause) = due.come_back_in {
        shared.after(pause, |shared| take_turns(shared, Turns::come_back));
    }
}
