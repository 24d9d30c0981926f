//! Hands a replica to the worker of its new data directory, once the metadata show the move.
//!
//! The replica keeps its core, and with it its waiting requests and its subscriptions. Only its log is replaced.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use klamm_hosting::syncs::FlushOrder;
use klamm_hosting::{Disposal, NamedPartition};
use klamm_log::Log;
use klamm_replication::{Event, Lane};
use klamm_types::TopicPartition;

use super::{Worker, retiring};
use crate::partitions::metadata;
use crate::partitions::state::command::{Command, Events, Release};
use crate::partitions::state::directory::{DirectoryJob, Retiring};
use crate::partitions::state::directory_moves::Arrival;
use crate::partitions::state::hosted::{Hosted, Slot, Waiting};

impl Worker {
    /// MUST be called while the worker holds no commands outside its inbox.
    pub(super) fn depart(&mut self, partition: TopicPartition) {
        let Some(moving) = self.moves.running.get(&partition) else {
            return;
        };
        let (shared, directories) = (Arc::clone(&self.ctx.shared), (self.ctx.directory.id, moving.target.id));
        // Under the roster's lock, so that each order goes to the worker that has the replica.
        let mut assigned = shared.hosting.assigned.lock();
        let switched = assigned.roster.switch(partition, directories);
        if let Some(original) = switched.original {
            self.hand_over(original);
        }
        metadata::send_all(&shared, &mut assigned, switched.orders);
    }

    fn hand_over(&mut self, original: NamedPartition) {
        let partition = original.id;
        let mut moving = self.end_move(partition).expect("the caller has found the move");
        let (Some(old_log), Some(log), Some(Slot::Truncating(mut hosted, waiting))) = (
            moving.original.take(),
            moving.copy.take(),
            self.slots.remove(&partition),
        ) else {
            unreachable!("a move switches only with a complete copy, while its replica stands still");
        };
        self.ctx.forget_deadline(&mut hosted);
        self.ctx.notify_share_groups(&hosted);
        self.ctx.flusher.forget(self.ctx.now.moment, partition);
        self.ctx.fetches.wake_all(&mut hosted.replica);
        let path = moving.target.data.path.display();
        tracing::info!(partition = &*hosted.name, %path, "a replica has moved to another data directory");
        let delete_delay = Duration::from_millis(hosted.log_config.file_delete_delay_ms);
        let (shared, own) = (&self.ctx.shared, self.ctx.inbox());
        shared.workers.reroute(partition, moving.target.number, |inbox| {
            let mut commands = waiting;
            own.edit(|queue| take_commands(queue, partition, &mut commands));
            // The roster orders the rename again, for the new directory.
            commands.retain(|command| !matches!(command, Command::Rename(_)));
            let arrival = Arrival { hosted, log, commands };
            shared.moves.arrivals.lock().insert(partition, arrival);
            let _ = inbox.push(Command::Arrive(partition));
        });
        let release = Release {
            partition: original,
            disposal: Disposal::Delete,
            applying: None,
        };
        let retiring = Retiring {
            release: Box::new(release),
            log: Some((old_log, Arc::default())),
            delete_delay,
        };
        retiring::add(shared, &self.ctx.directory, DirectoryJob::Retire(retiring));
    }

    pub(super) fn arrive(&mut self, partition: TopicPartition) {
        let arrival = self.ctx.shared.moves.arrivals.lock().remove(&partition);
        if let Some(Arrival { hosted, log, commands }) = arrival {
            self.continue_replica(hosted, log, commands);
        }
    }

    /// Continues a replica that has stood still for a move, on the original or on the copy.
    pub(super) fn continue_replica(&mut self, mut hosted: Box<Hosted>, log: Box<Log>, waiting: Waiting) {
        let (partition, broker_epoch) = (hosted.id, self.ctx.broker_epoch);
        hosted.backlog.end_turn();
        hosted.touched = false;
        hosted.is_timed = false;
        self.ctx.touch(&mut hosted);
        // The flusher drops the result of a flush that ends while the log is away.
        if let Some(flush) = hosted.replica.pending_flush() {
            let lane = Lane::InSync;
            self.ctx.flusher.request(FlushOrder { partition, flush, lane });
        }
        let has_missed_registration = hosted.replica.broker_epoch() < broker_epoch;
        self.slots.insert(partition, Slot::Ready(hosted, log));
        if has_missed_registration {
            self.feed(partition, Event::Registered { broker_epoch });
        }
        self.resume(waiting);
        self.feed(partition, Event::Tick);
        if self.stopping {
            self.close(partition);
        }
    }
}

/// Takes the partition's commands whose order matters out of a queue. Other commands get a retriable error.
fn take_commands(queue: &mut VecDeque<Command>, partition: TopicPartition, taken: &mut VecDeque<Command>) {
    for mut command in std::mem::take(queue) {
        let is_own = match &mut command {
            Command::Produce(mixed) => {
                let own = mixed.extract_if(.., |produce| produce.partition == partition);
                taken.extend(own.map(|produce| Command::Produce(vec![produce])));
                false
            }
            Command::View(view) => view.partition == partition,
            Command::DeleteRecords(deletion) => deletion.request.partition == partition,
            Command::Rename(named) => named.id == partition,
            Command::Events(mixed) => {
                let (events, others): (VecDeque<_>, _) = mixed.events.drain(..).partition(|(id, _)| *id == partition);
                mixed.events = others;
                if !events.is_empty() {
                    let (pair, admission) = (mixed.pair.clone(), None);
                    taken.push_back(Command::Events(Box::new(Events {
                        events,
                        pair,
                        admission,
                    })));
                }
                false
            }
            _ => false,
        };
        if is_own {
            taken.push_back(command);
        } else {
            queue.push_back(command);
        }
    }
}
