//! Finds and repairs damage in the logs. Each data directory has a thread that scrubs (`passes`) and one that repairs
//! (`repairs`), so that a reader never waits behind a scrub. `klamm_partition::repair` has the procedure, `sources` fetches
//! its copies, and `service` supplies copies to other brokers.

mod messages;
mod passes;
mod repairs;
mod service;
mod sources;

use std::sync::Arc;
use std::thread::{Builder, JoinHandle};

use futures_util::future::BoxFuture;
use klamm_log::Log;
use klamm_partition::repair::{Attempt, GiveUp};
use klamm_replication::Event;
use klamm_types::{ErrorCode, TopicId, TopicPartition};
use tokio::sync::oneshot;

pub(crate) use self::service::RepairService;
use crate::backend::{DamagedReplica, RequestError, Scrub, ScrubStatus};
use crate::partitions::state::command::{Command, Tending};
use crate::partitions::state::directory::Directory;
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::scrubbing::GiveUpOrder;
use crate::partitions::state::shared::Shared;

/// Limit on the orders to give up batches that wait in one directory.
const ORDERS_MAX: usize = 16;

/// The two threads of a directory. Dropping the value ends them, and waits for that.
pub(crate) struct Scrubbers {
    directory: Arc<Directory>,
    threads: Vec<JoinHandle<()>>,
}

impl Scrubbers {
    pub fn start(shared: &Arc<Shared>, directory: &Arc<Directory>) -> std::io::Result<Scrubbers> {
        let mut started = Scrubbers {
            directory: Arc::clone(directory),
            threads: Vec::new(),
        };
        for (name, run) in [
            ("klamm-scrub", passes::run as fn(&Place)),
            ("klamm-repair", repairs::run),
        ] {
            let place = Place {
                shared: Arc::clone(shared),
                directory: Arc::clone(directory),
            };
            started
                .threads
                .push(Builder::new().name(name.to_owned()).spawn(move || run(&place))?);
        }
        Ok(started)
    }
}

impl Drop for Scrubbers {
    fn drop(&mut self) {
        self.directory.scrubbing.end();
        for thread in self.threads.drain(..) {
            // The panic hook has reported a panic.
            let _ = thread.join();
        }
    }
}

/// What both threads work with.
struct Place {
    shared: Arc<Shared>,
    directory: Arc<Directory>,
}

impl Place {
    /// Blocks until `work` is done, or the threads must end. `work` MUST use neither timers nor sockets.
    fn wait<T>(&self, work: impl Future<Output = Option<T>>) -> Option<T> {
        let mut ending = self.directory.scrubbing.ending.subscribe();
        self.shared.config.control_runtime.block_on(async {
            tokio::select! {
                biased;
                _ = ending.wait_for(|is_ending| *is_ending) => None,
                outcome = work => outcome,
            }
        })
    }

    fn hosts(&self, partition: TopicPartition) -> bool {
        self.shared.directory_of(partition).id == self.directory.id
            && self.shared.hosting.roles.role(partition).is_some()
    }

    fn with_log<T: Send + 'static>(
        &self,
        partition: TopicPartition,
        work: impl FnOnce(&klamm_replication::Replica, &mut Log) -> (T, Option<Event>) + Send + 'static,
    ) -> Option<T> {
        let is_here = self.shared.directory_of(partition).id == self.directory.id;
        is_here.then(|| {
            self.wait(tend(&self.shared, partition, |tending| {
                work(tending.replica, tending.log)
            }))
        })?
    }

    /// The partition as operators know it.
    fn name(&self, partition: TopicPartition) -> String {
        match self.shared.hosting.image.load().topic(partition.topic) {
            Some(topic) => format!("{}-{}", topic.name, partition.partition),
            None => partition.to_string(),
        }
    }
}

/// Runs `work` on the partition's worker. `None` if the log is not open.
async fn tend<T: Send + 'static>(
    shared: &Shared,
    partition: TopicPartition,
    work: impl FnOnce(Tending<'_>) -> (T, Option<Event>) + Send + 'static,
) -> Option<T> {
    let (reply, answer) = oneshot::channel();
    let command = Command::Tend(
        partition,
        Box::new(move |tending| {
            let (outcome, event) = work(tending);
            // The caller may have stopped waiting.
            let _ = reply.send(outcome);
            event
        }),
    );
    shared.workers.send(partition, command);
    answer.await.ok()
}

/// The replicas of a directory with their sizes, in the order of their ids. `None` if its disk hangs.
async fn replicas_of(shared: &Shared, directory: &Directory) -> Option<Vec<(TopicPartition, u64)>> {
    let mut replicas = Vec::new();
    for worker in directory.workers.clone() {
        let (reply, answer) = oneshot::channel();
        shared.workers.inboxes()[worker]
            .push(Command::Statuses { reply })
            .ok()?;
        let statuses = shared.workers.reply(worker, HangTolerance::Write, answer).await?;
        replicas.extend(statuses.iter().map(|status| (status.partition, status.size_bytes)));
    }
    replicas.sort();
    Some(replicas)
}

/// Updates the gauges.
pub(crate) fn measure(shared: &Shared) {
    let status = Scrub::status(shared);
    let damaged = status.damage.iter().map(|replica| replica.attempts.len() as u64);
    shared.metrics.damaged_segments.set(damaged.sum());
    shared.metrics.scrub_age_seconds.set(status.age.as_secs());
}

fn storage_error(message: String) -> RequestError {
    RequestError {
        code: ErrorCode::KafkaStorageError,
        message,
    }
}

impl Scrub for Shared {
    fn status(&self) -> ScrubStatus {
        let (config, now) = (self.config.scrub, self.clock.wall().time);
        let mut status = ScrubStatus {
            interval: (config.bytes_per_second > 0).then_some(config.interval),
            has_pass: true,
            ..ScrubStatus::default()
        };
        for directory in self.working() {
            let state = directory.scrubbing.state.lock();
            status.incarnation ^= directory.scrubbing.incarnation;
            status.has_pass &= state.progress.has_pass;
            status.age = status.age.max(state.progress.age(now));
            status.segments_found += state.progress.segments_found;
            status.segments_repaired += state.progress.segments_repaired;
            status.offsets_given_up += state.progress.offsets_given_up;
            status.replicas_left += state.requested.len() as u64 + u64::from(state.reading.is_some());
            status.bytes_left += state.requested.values().chain(&state.reading).sum::<u64>();
            status.bytes_read += state.bytes_read;
            status.replicas_skipped += state.replicas_skipped;
            status
                .damage
                .extend(state.repairs.iter().map(|(&partition, due)| DamagedReplica {
                    partition,
                    is_repairing: due.is_repairing,
                    attempts: due.attempts.clone(),
                }));
        }
        status
    }

    fn request(&self, topic: Option<TopicId>, bytes_per_second: u64) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move {
            let is_wanted = |partition: &TopicPartition| topic.is_none_or(|topic| topic == partition.topic);
            let mut unopened = assigned(self, is_wanted);
            for directory in self.working() {
                let hangs = || storage_error(format!("{} does not respond", directory.data.path.display()));
                let mut replicas = replicas_of(self, directory).await.ok_or_else(hangs)?;
                replicas.retain(|(partition, _)| is_wanted(partition));
                unopened.retain(|partition| replicas.binary_search_by_key(partition, |&(id, _)| id).is_err());
                let mut state = directory.scrubbing.state.lock();
                state.requested.extend(replicas);
                state.requested_rate = bytes_per_second;
                state.is_whole |= topic.is_none();
                directory.scrubbing.changed.notify_all();
            }
            self.directories[0].scrubbing.state.lock().replicas_skipped += unopened.len() as u64;
            Ok(())
        })
    }

    fn give_up(&self, partition: TopicPartition, order: GiveUp) -> BoxFuture<'_, Result<Vec<Attempt>, RequestError>> {
        let (reply, answer) = oneshot::channel();
        let scrubbing = &self.directory_of(partition).scrubbing;
        let mut state = scrubbing.state.lock();
        if state.orders.len() < ORDERS_MAX && !scrubbing.is_ending() {
            state.orders.push_back(GiveUpOrder {
                partition,
                order,
                reply,
            });
            scrubbing.changed.notify_all();
        }
        Box::pin(async move {
            let outcome = answer
                .await
                .map_err(|_| storage_error("the broker is busy or stopping".to_owned()))?;
            outcome.map_err(|obstacle| storage_error(format!("the log cannot be inspected: {obstacle}")))
        })
    }
}

/// The wanted partitions that the metadata assign to this broker.
fn assigned(shared: &Shared, is_wanted: impl Fn(&TopicPartition) -> bool) -> Vec<TopicPartition> {
    let image = shared.hosting.image.load();
    let own = image.live_topics().flat_map(|topic| {
        let numbered = (0..).zip(topic.partitions.iter());
        let own = numbered.filter(|(_, state)| state.replicas.contains(&shared.config.node));
        own.map(|(number, _)| TopicPartition {
            topic: topic.id,
            partition: klamm_types::PartitionId(number),
        })
    });
    own.filter(is_wanted).collect()
}
