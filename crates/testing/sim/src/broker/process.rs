//! Events that reach a running process: messages, metadata, replies of the controller, and finished operations of its
//! own.

use klamm_invariants::core_orderings;
use klamm_replication::{AlterAttempt, AlterOutcome, Event};
use klamm_types::BrokerEpoch;

use super::hosted::{Here, Process, ReplicaId};
use super::life::CHECKPOINT_INTERVAL;
use super::worker::Command;
use crate::world::{AtProcess, AtReplica, CONTROLLER, World};

impl World {
    /// An event reaches a running process.
    pub fn at_process(&mut self, index: usize, what: AtProcess) {
        let Some(mut process) = self.brokers[index].process.take() else {
            return;
        };
        let of = |partition| ReplicaId {
            broker: index,
            partition,
        };
        match what {
            AtProcess::Replica(partition, what) => self.send_command(of(partition), &mut process, what),
            AtProcess::Message {
                connection,
                side,
                lane,
                partition,
                message,
                has_arrived,
            } => {
                if has_arrived || !self.network.is_lost(connection, side, lane, self.now) {
                    self.message(of(partition), &mut process, (connection, side), *message);
                }
            }
            AtProcess::Ended { connection, side } => self.ended(index, &mut process, connection, side),
            AtProcess::Entry => self.entry(index, &mut process),
            AtProcess::Registered { epoch } => self.registered(index, &mut process, epoch),
            AtProcess::Create(drive, named) => self.create_replica((index, drive), &mut process, named),
            AtProcess::HostAgain(partition, fault) => self.host_again(of(partition), &mut process, fault),
            AtProcess::Rename(drive, named) => self.rename_replica((index, drive), &mut process, &named),
            AtProcess::Retire(retiring) => self.retire_replica(index, &mut process, *retiring),
            AtProcess::Remove(drive, path) => self.remove_folder((index, drive), &process.host, path),
            // Files that cannot be removed now are removed at the next start.
            AtProcess::RemoveSegments(job) => drop(job.run(&mut || ())),
            AtProcess::Grant => self.update_throttles(index, &mut process.host, |_, _| {}),
            AtProcess::StartFlushes(worker) => self.start_flushes(index, worker, &mut process),
            AtProcess::Journal(drive, step) => self.step_journal((index, drive), &mut process, step),
            AtProcess::DiskJob(worker, job) => self.run_disk_job(index, worker, &mut process, *job),
            AtProcess::DriveFailed(drive) => self.take_offline(index, &mut process, drive),
            AtProcess::Move(partition, number, job) => self.finish_move_job(of(partition), &mut process, number, *job),
            AtProcess::DiscardCopy(drive, future) => self.remove_copy(index, &mut process, drive, *future),
            AtProcess::Download(download) => self.finish_download(index, &mut process, *download),
            AtProcess::Iteration => self.iteration(index, &mut process),
            AtProcess::LogJob(partition, opened_at, job) => {
                self.run_log_job(of(partition), &mut process, opened_at, *job)
            }
            AtProcess::ColdFetch(fetch, cold, opened_at) => self.read_cold(index, &mut process, fetch, cold, opened_at),
            AtProcess::Beat => self.beat(index, &process),
            AtProcess::Look => self.look_at_worker(index, &mut process),
            AtProcess::SessionRefused => self.register_again(index, &mut process),
            AtProcess::RegisterAgain => {
                if !process.host.is_registered {
                    self.brokers[index].process = Some(process);
                    self.register(index);
                    return;
                }
            }
            AtProcess::Checkpoint => {
                let at = self.now + CHECKPOINT_INTERVAL;
                self.tell_process(index, at, AtProcess::Checkpoint);
                self.checkpoint(index, &mut process);
            }
            AtProcess::Close { down } => {
                self.brokers[index].process = Some(process);
                self.close(index, down);
                return;
            }
        }
        self.wake_worker(index, &mut process.host);
        self.brokers[index].process = Some(process);
    }

    /// Gives a command to a replica, whose log may be away or may not be open yet.
    pub(super) fn send_command(&mut self, replica_id: ReplicaId, process: &mut Process, what: AtReplica) {
        if let Some(waiting) = process
            .host
            .waiting
            .get_mut(&replica_id.partition)
            .filter(|_| what.needs_log())
        {
            self.counts.waiting_commands += 1;
            waiting.push_back(Command::Replica(what));
        } else if let Some(mut here) = process.here(replica_id) {
            self.at_replica(&mut here, what);
        } else if let AtReplica::Produce(asked) = &what {
            let topic = self.controller.partition(replica_id.partition).id().topic;
            if self.brokers[replica_id.broker].image.topic(topic).is_none() {
                self.producers[asked.client].note_unknown_topic(asked.attempt);
            }
        } else if let AtReplica::Event(event) = what
            && let Event::Subscribe(subscribe) = *event
        {
            self.refuse_unknown(&process.host, replica_id.partition, &subscribe);
        }
    }

    fn at_replica(&mut self, here: &mut Here<'_>, what: AtReplica) {
        match what {
            AtReplica::Event(event) => self.feed(here, *event),
            // A broker ends a replica's disk jobs before it releases the replica.
            AtReplica::LogStartDone(opened_at, _)
            | AtReplica::EndorsementsDone(opened_at, _)
            | AtReplica::Compact(opened_at, _)
            | AtReplica::Compacted(opened_at, _)
                if opened_at != here.own.opened_at => {}
            AtReplica::LogStartDone(_, log_start) => self.log_start_done(here, log_start),
            AtReplica::EndorsementsDone(_, endorsements) => self.endorsements_done(here, endorsements),
            AtReplica::Compact(_, job) => self.run_compaction(here, *job),
            AtReplica::Compacted(_, result) => self.finish_compaction(here, *result),
            AtReplica::RetryTruncation => self.retry_truncation(here),
            AtReplica::Retain => self.retain(here),
            AtReplica::ReadDone(wish) => {
                let event = self.push(here, *wish);
                self.feed(here, event);
            }
            AtReplica::AlterAnswer { attempt, outcome } => self.alter_answered(here, (attempt, outcome)),
            AtReplica::DamageHeard { entries } => {
                here.own.damage_heard_at = Some(entries);
                self.confirm_damage_report(here);
            }
            AtReplica::Produce(asked) if self.producers[asked.client].follows_unknown_topic(asked.attempt) => {}
            AtReplica::Produce(asked) => self.produce(here, *asked),
            AtReplica::Written(written) => self.write_in_transaction(here, *written),
            AtReplica::Marked(marked) => self.write_marker(here, *marked),
            AtReplica::Copier(what) => self.at_copier(here, *what),
            AtReplica::Share(what) => self.at_share_leader(here, *what),
            AtReplica::Tier(what) => self.at_tier(here, *what),
            AtReplica::Fetch(fetch) => self.fetch(here, fetch),
            AtReplica::Called(asked) => self.called(here, *asked),
            AtReplica::ShardLoads { run } => self.shard_loads(here, run),
            AtReplica::ShardServes { run } => self.shard_serves(here, run),
            AtReplica::ShardTicks { run } => self.shard_ticks(here, run),
            AtReplica::ShardCallsExpire { run } => self.expire_shard_calls(here, run),
            AtReplica::ShardAgain { epoch } => self.shard_again(here, epoch),
            AtReplica::Latest => self.checks().latest(here),
            AtReplica::Tick => self.tick(here),
        }
    }

    pub fn for_each_replica(
        &mut self,
        index: usize,
        process: &mut Process,
        mut act: impl FnMut(&mut World, &mut Here<'_>),
    ) {
        let Process { host, hosted } = process;
        for (&partition, own) in hosted {
            let mut here = Here {
                broker: index,
                partition,
                host,
                own,
            };
            act(self, &mut here);
        }
    }

    fn tick(&mut self, here: &mut Here<'_>) {
        if here.own.tick_at.is_some_and(|at| at <= self.now) {
            here.own.tick_at = None;
            // The step after a truncation sets the deadline again.
            if here.has_log() {
                self.feed(here, Event::Tick);
            }
        }
    }

    fn alter_answered(&mut self, here: &mut Here<'_>, (attempt, outcome): (AlterAttempt, AlterOutcome)) {
        if here.own.alter == Some(attempt) {
            here.own.alter = None;
            self.feed(here, Event::AlterPartitionAnswered { attempt, outcome });
        }
    }

    fn registered(&mut self, index: usize, process: &mut Process, epoch: BrokerEpoch) {
        if process.host.is_registered {
            return;
        }
        process.host.is_registered = true;
        process.host.broker_epoch = epoch;
        // A connection carries the broker epoch with which it was opened.
        for &connection in process.host.following.values() {
            self.break_connection(connection);
        }
        self.brokers[index].store_epoch(epoch);
        self.say_of(index, format_args!("is registered with epoch {epoch}"));
        if std::mem::take(&mut self.brokers[index].has_new_disk) {
            self.note_elected_without_logs(index);
        }
        let reported = process.host.roster.registered(epoch);
        self.for_each_replica(index, process, |world, here| {
            world.feed(here, Event::Registered { broker_epoch: epoch });
            if reported.contains(&here.own.named.id) {
                world.feed(here, Event::DamageReported);
            }
        });
        self.apply_image(index, process);
    }

    /// Applies the next metadata entries.
    fn entry(&mut self, index: usize, process: &mut Process) {
        self.brokers[index].entry_coming = false;
        if !self.reaches(CONTROLLER, index) {
            return;
        }
        let (image, snapshot) = (&mut self.brokers[index].image, self.controller.recovered_image());
        if let Some(snapshot) = snapshot.filter(|snapshot| snapshot.applied_index() > image.applied_index()) {
            *image = snapshot.clone();
            process.host.has_new_snapshot = true;
        }
        for _ in 0..self.rng.between(1, 4) {
            let image = &mut self.brokers[index].image;
            let next = image.applied_index() + 1;
            let Some((term, batch)) = self.controller.entry(next) else {
                break;
            };
            let applied = image.apply_batch(next, term, &batch).map_err(core_orderings);
            self.hold(applied);
        }
        if self.brokers[index].hangs.is_none() {
            self.apply_image(index, process);
        }
    }

    /// Tells the replica once the broker has applied the entry that records its damage.
    pub(super) fn confirm_damage_report(&mut self, here: &mut Here<'_>) {
        let applied = self.brokers[here.broker].image.applied_index();
        if here.own.damage_heard_at.is_some_and(|at| at <= applied) {
            here.own.damage_heard_at = None;
            self.feed(here, Event::DamageReported);
        }
    }
}
