//! The data path of a broker: partitions and their workers, around the pure cores of `klamm-replication` and
//! `klamm-hosting`.
//!
//! ```text
//!  callers ──► inbox ──► worker ────────► Replica::step ──► effects ──► log (append, at once)
//!  streams ──►   ▲            │                                      ├──► flush threads
//!                └────────────┴── completions ◄──────────────────────┼──► background threads (cold reads, cuts)
//!                                                                    └──► replica streams, callers, controller
//! ```
//!
//! Each partition belongs to one worker, a task on a data thread, and nothing else touches it, so logs need no locks. Decisions
//! belong in the pure core, where the simulation can test them.

mod metadata;
mod read;
mod replicate;
mod requests;
mod share;
mod start;
mod state;
mod to_controller;
mod topic;
mod upkeep;
mod worker;
mod write;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::atomic::Ordering;
use std::sync::{Arc, mpsc};
use std::thread::JoinHandle;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_partition::chain;
use klamm_replication::event::TransactionVerified;
use klamm_replication::{AlterPartition, Event, VerificationAttempt};
use klamm_transport::Dialer;
use klamm_types::{BrokerEpoch, ClusterId, ErrorCode, LeaderEpoch, NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::api::{PartitionRole, PartitionStatus};
use crate::clock::Clock;
use crate::metrics::Metrics;
use crate::replica_streams::{Identity, ReplicaService};
use crate::space::{Level, Room};
use start::join;
use state::command::{Command, applying, applying_for_thread};
use state::workers::Pulse;

pub use klamm_hosting::ImageSource;
pub use klamm_partition::{LastStop, RecoveredReplica, RecoveryReport, is_partition_name};
pub use klamm_replication::AlterOutcome;
pub use requests::produce::{CoordinatorTicket, Ticket};
pub use start::StartError;
pub use state::command::AcceptedAt;
pub use state::config::PartitionsConfig;
pub use state::shared::Shared;
pub use state::shares::{DeadLetterCall, ShareStatus, ShareStoreCall, ShareStoreId};
pub use state::unverified::Unverified;
pub use to_controller::requests::{AlterAnswer, ControllerRequests, Damage, ReplaceRequest};
pub use to_controller::suspects::Suspicion;
pub use topic::check::{ProduceRules, TopicCompression, TopicKeys};
pub use topic::settings::TopicSettings;

/// The partitions of one broker. Clones share the same partitions.
#[derive(Clone)]
pub struct Partitions {
    shared: Arc<Shared>,
    running: Arc<Mutex<Option<Running>>>,
}

struct Running {
    threads: Vec<JoinHandle<()>>,
    stop: mpsc::Sender<()>,
}

/// Resolves when every affected partition has applied an image or a registration.
#[derive(Debug)]
pub struct Applied(oneshot::Receiver<()>);

impl Applied {
    pub async fn wait(self) {
        // Nothing is ever sent: dropping the guard is the signal.
        let _ = self.0.await;
    }
}

/// Whether the data path stopped cleanly.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stopped {
    /// Every log is closed and the checkpoints are written, so the stop may be recorded as clean.
    Clean,
    Unclean,
}

impl Partitions {
    /// Records a (re-)registration of this broker. From now on it uses the new broker epoch, and it takes up roles once
    /// an image contains the registration. The first registration must have reported the damage that recovery found.
    pub fn registered(&self, cluster: ClusterId, broker_epoch: BrokerEpoch) -> Applied {
        let identity = Identity {
            cluster,
            node: self.shared.config.node,
            broker_epoch,
        };
        *self.shared.streams.identity.write() = Some(identity);
        self.shared.workers.send_all(|| Command::Registered { broker_epoch });
        let damaged = self.shared.hosting.assigned.lock().roster.registered(broker_epoch);
        let reported = damaged.into_iter().map(|partition| (partition, Event::DamageReported));
        self.shared.workers.send_events(reported, None, None);
        let image = self.shared.hosting.image.load_full();
        self.apply(image, ImageSource::Records)
    }

    /// Applies an image unless it is older than the current one. May be called again before the previous image is fully
    /// applied.
    pub fn apply(&self, image: Arc<Image>, source: ImageSource) -> Applied {
        let (guard, done) = applying();
        metadata::apply(&self.shared, &image, source, &guard);
        Applied(done)
    }

    /// The image last given to `apply`.
    pub fn image(&self) -> Arc<Image> {
        self.shared.hosting.image.load_full()
    }

    /// The gRPC service that followers call. Its server must allow the frame and window sizes given in
    /// [`crate::replica`], and run on the data runtime.
    pub fn replica_service(&self) -> ReplicaService<Shared> {
        ReplicaService::server(Arc::clone(&self.shared))
    }

    pub(crate) fn node(&self) -> NodeId {
        self.shared.config.node
    }

    /// Connects to other brokers.
    pub(crate) fn dialer(&self) -> &Dialer {
        &self.shared.config.dialer
    }

    /// Waits until partitions have requests for the controller, and returns them.
    pub async fn controller_requests(&self) -> ControllerRequests {
        self.shared.to_controller.requests.next().await
    }

    /// Waits for the next broker whose replica streams broke, so that the controller can check it. After reporting it,
    /// call `suspicion_told`.
    pub async fn suspicion(&self) -> Suspicion {
        self.shared.to_controller.suspects.next().await
    }

    /// The attempt to report the suspicion to the controller has ended, successfully or not.
    pub fn suspicion_told(&self, suspicion: Suspicion) {
        self.shared.to_controller.suspects.told(suspicion);
    }

    /// Waits until batches need the word of a transaction coordinator, and returns them. Each needs an answer.
    pub async fn unverified(&self) -> Vec<Unverified> {
        self.shared.unverified.next().await
    }

    /// A transaction coordinator has answered.
    pub fn verified(&self, partition: TopicPartition, attempt: VerificationAttempt, result: Result<(), ErrorCode>) {
        let event = Event::TransactionVerified(TransactionVerified { attempt, result });
        self.shared.workers.send_events([(partition, event)], None, None);
    }

    /// Tells a leader the outcome of its ISR proposal. Every proposal taken from `controller_requests` needs one
    /// answer.
    pub fn alter_answered(&self, partition: TopicPartition, alter: &AlterPartition, outcome: AlterOutcome) {
        let event = Event::AlterPartitionAnswered {
            attempt: alter.attempt,
            outcome,
        };
        self.shared.workers.send_events([(partition, event)], None, None);
    }

    /// The controller has recorded the damage reported in these requests.
    pub fn damage_reported(&self, requests: &ControllerRequests) {
        let events = requests
            .damage
            .keys()
            .map(|&partition| (partition, Event::DamageReported));
        self.shared.workers.send_events(events, None, None);
    }

    /// The free space on the disk.
    pub fn room(&self) -> Room {
        self.shared.space.room()
    }

    /// Changes whenever the level of the free disk space does.
    pub fn disk_level(&self) -> watch::Receiver<Level> {
        self.shared.space.watch()
    }

    /// This broker's role in a partition; `None` if it is not hosted.
    pub fn role(&self, partition: TopicPartition) -> Option<PartitionRole> {
        self.shared.hosting.roles.role(partition)
    }

    /// Waits until this broker leads or follows the partition.
    pub async fn wait_until_taken_up(&self, partition: TopicPartition) {
        let taken_up = |role| matches!(role, Some(PartitionRole::Leader | PartitionRole::Follower));
        self.shared.hosting.roles.wait(partition, taken_up).await;
    }

    /// Waits until this broker has the given role in the partition.
    pub async fn wait_for_role(&self, partition: TopicPartition, wanted: PartitionRole) {
        self.shared
            .hosting
            .roles
            .wait(partition, |role| role == Some(wanted))
            .await;
    }

    /// The leader epoch in which this broker leads a partition; `None` if it does not.
    pub fn leads(&self, partition: TopicPartition) -> Option<LeaderEpoch> {
        self.shared.hosting.roles.leads(partition)
    }

    /// Changes whenever this broker's role in any partition does.
    pub fn roles_changed(&self) -> watch::Receiver<u64> {
        self.shared.hosting.roles.watch()
    }

    /// The clock that the partitions use.
    pub(crate) fn clock(&self) -> Clock {
        self.shared.clock
    }

    /// The status of every hosted partition.
    pub async fn statuses(&self) -> Vec<PartitionStatus> {
        self.shared.workers.statuses().await
    }

    /// Whether a worker has been at one command for so long, such as a write that the disk holds up.
    pub fn is_held_up(&self, worker: usize, time: Duration) -> bool {
        let since = self.shared.workers.pulses().get(worker).and_then(Pulse::busy_since);
        since.is_some_and(|since| self.shared.clock.moment().since(since) >= time)
    }

    /// The thread of the worker that owns a partition.
    pub(crate) fn thread_of(&self, partition: TopicPartition) -> &Handle {
        let worker = self.shared.workers.owner(partition);
        self.shared.config.data_threads.of_worker(worker)
    }

    /// Waits until small batches are made durable by the journals.
    #[cfg(test)]
    pub(crate) async fn wait_for_journals(&self) {
        while self.shared.metrics.journals.get() < self.shared.workers.inboxes().len() as u64 {
            tokio::task::yield_now().await;
        }
    }

    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    /// How long the oldest flush has been waiting or running. A stalled disk shows up here.
    pub fn oldest_flush(&self) -> Option<Duration> {
        let now = self.shared.clock.moment();
        let writes = self.shared.workers.writes().iter().filter_map(Pulse::busy_since);
        let oldest_write = writes.map(|since| now.since(since)).max();
        self.shared.threads.flushes.oldest().max(oldest_write)
    }

    /// Ends the streams, closes every log cleanly, writes the checkpoints, and joins the threads. Blocks. A second call
    /// does nothing and returns `Unclean`.
    pub fn stop(&self) -> Stopped {
        let Some(running) = self.running.lock().take() else {
            return Stopped::Unclean;
        };
        self.shared.threads.ending.store(true, Ordering::Relaxed);
        self.shared.streams.followers.end_all();
        self.shared.streams.links.end_all(self.shared.as_ref());
        let (guard, done) = applying_for_thread();
        self.shared.workers.send_all(|| Command::Stop {
            stopped: Arc::clone(&guard),
        });
        drop(guard);
        drop(running.stop);
        // Returns when the last log is closed.
        let _ = done.recv();
        let has_released_logs = !worker::retiring::finish(&self.shared);
        join(running.threads);
        let written = self.shared.data.checkpoints.write();
        if let Err(error) = &written {
            tracing::error!(error = chain(error), "writing the checkpoints failed");
        }
        let unclean = self.shared.unclean.load(Ordering::Relaxed) || has_released_logs || written.is_err();
        if unclean { Stopped::Unclean } else { Stopped::Clean }
    }
}
