//! The data path of a broker: partitions and their workers, around the pure cores of `klamm-replication` and
//! `klamm-hosting`.
//!
//! ```text
//!  callers ──► inbox ──► worker ────────► Replica::step ──► effects ──► log (append, at once)
//!  streams ──►   ▲            │                                      ├──► flush threads
//!                └────────────┴── completions ◄──────────────────────┼──► background threads (cold reads, truncations)
//!                                                                    └──► replica streams, callers, controller
//! ```
//!
//! Each partition belongs to one worker, and nothing else touches it, so logs need no locks. Each data directory has its
//! own workers and disk threads. Decisions belong in the pure core, where the simulation can test them.

mod backup;
mod directories;
mod latency_report;
mod metadata;
mod read;
mod recovery_progress;
mod replicate;
mod requests;
mod scrub;
mod share;
mod start;
mod state;
mod stop;
mod tier_port;
mod to_controller;
mod topic;
mod upkeep;
mod worker;
mod write;

#[cfg(test)]
pub(crate) mod tests;

use std::sync::Arc;
use std::time::Duration;

use futures_util::StreamExt as _;
use futures_util::stream::FuturesUnordered;
use klamm_metadata::Image;
use klamm_proto::repair::v1::repair_server::RepairServer;
use klamm_replication::event::TransactionVerified;
use klamm_replication::{AlterPartition, Event, VerificationAttempt};
use klamm_transport::Dialer;
use klamm_types::{BrokerEpoch, ClusterId, ErrorCode, LeaderEpoch, NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::{oneshot, watch};

use crate::api::PartitionRole;
use crate::backend::Scrub;
use crate::clock::Clock;
use crate::metrics::Metrics;
use crate::replica_streams::{Identity, ReplicaService};
use crate::validation::Validation;
use state::command::{Command, applying};
use state::health::{HangTolerance, Health};
use state::workers::BusyTimer;
use stop::Housekeeper;

pub use backup::Position;
pub use directories::DirectoryMoveStatus;
pub use klamm_hosting::ImageSource;
pub use klamm_partition::worker::CompactionHolds;
pub use klamm_partition::{LastStop, RecoveredReplica, RecoveryReport, is_partition_name};
pub use klamm_replication::AlterOutcome;
pub use latency_report::LatencyReporter;
pub use requests::produce::{CoordinatorTicket, Ticket, Tickets};
pub use start::{RecoveryReports, StartError};
pub use state::command::AcceptedAt;
pub use state::config::{Capacity, DirectoryConfig, PartitionsConfig, ScrubConfig};
pub use state::directory::DirectoryStatus;
pub use state::shared::Shared;
pub use state::shares::{DeadLetterCall, ShareStatus, ShareStoreCall, ShareStoreId};
pub use state::unverified::Unverified;
pub use stop::Stopped;
pub use to_controller::requests::{AlterAnswer, ControllerRequests, Damage, ReplaceRequest};
pub use to_controller::suspects::Suspicion;
pub use topic::check::{ProduceRules, TopicCompression, TopicKeys};
pub use topic::settings::TopicSettings;

/// The partitions of one broker. Clones share the same partitions.
#[derive(Clone)]
pub struct Partitions {
    shared: Arc<Shared>,
    running: Arc<Mutex<Option<Vec<Housekeeper>>>>,
}

/// Resolves when every affected partition has applied an image or a registration.
#[derive(Debug)]
pub struct Applied {
    done: oneshot::Receiver<()>,
    /// The working directories, if the broker has several.
    healths: Vec<Arc<Health>>,
}

impl Applied {
    /// Does not wait for a disk that stalls, because the other disks' clients need the image.
    pub async fn wait(self) {
        let stalls = self.healths.iter().map(|health| health.exhausted(HangTolerance::Read));
        let mut stalls: FuturesUnordered<_> = stalls.collect();
        tokio::select! {
            // Nothing is ever sent: dropping the guard is the signal.
            _ = self.done => {}
            Some(()) = stalls.next() => {}
        }
    }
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
        let watched = self.shared.working().filter(|_| self.shared.has_several_directories());
        let healths = watched.map(|directory| Arc::clone(&directory.health)).collect();
        Applied { done, healths }
    }

    /// The image last given to `apply`.
    pub fn image(&self) -> Arc<Image> {
        self.shared.hosting.image.load_full()
    }

    /// The gRPC service that followers call. Its server must allow the frame and window sizes given in
    /// the `grpc` module, and run on the data runtime.
    pub fn replica_service(&self) -> ReplicaService<Shared> {
        ReplicaService::server(Arc::clone(&self.shared))
    }

    pub(crate) fn repair_service(&self) -> RepairServer<scrub::RepairService> {
        scrub::RepairService::server(Arc::clone(&self.shared))
    }

    pub fn scrub(&self) -> &dyn Scrub {
        &*self.shared
    }

    pub(crate) fn node(&self) -> NodeId {
        self.shared.config.node
    }

    /// Connects to other brokers.
    pub fn dialer(&self) -> &Dialer {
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
            .iter()
            .filter(|(_, damage)| matches!(damage, Damage::From(_)))
            .map(|(&partition, _)| (partition, Event::DamageReported));
        self.shared.workers.send_events(events, None, None);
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
    pub(crate) fn clock(&self) -> &Clock {
        &self.shared.clock
    }

    /// Whether a worker has been at one command for so long, such as a write that the disk holds up.
    pub fn is_held_up(&self, worker: usize, time: Duration) -> bool {
        let since = self
            .shared
            .workers
            .busy_timers()
            .get(worker)
            .and_then(BusyTimer::busy_since);
        since.is_some_and(|since| self.shared.clock.moment().since(since) >= time)
    }

    /// The data thread for work on a partition. With one data directory, the partition's worker runs there too.
    pub(crate) fn thread_of(&self, partition: TopicPartition) -> &Handle {
        let worker = self.shared.workers.owner(partition);
        self.shared.config.data_threads.of_worker(worker)
    }

    /// Waits until small batches are made durable by the journals.
    #[cfg(test)]
    pub(crate) async fn wait_for_journals(&self) {
        while self.shared.metrics.journals.get() < self.shared.directories.len() as u64 {
            tokio::task::yield_now().await;
        }
    }

    pub fn validation(&self) -> &Arc<Validation> {
        &self.shared.validation
    }

    pub fn metrics(&self) -> &Metrics {
        &self.shared.metrics
    }

    /// The memory of this broker's producers and coordinators.
    pub fn state_memory(&self) -> &Arc<crate::memory::StateMemory> {
        &self.shared.state_memory
    }

    /// How long the oldest flush has been waiting or running. A stalled disk shows up here.
    pub fn oldest_flush(&self) -> Option<Duration> {
        let now = self.shared.clock.moment();
        let writes = self
            .shared
            .working()
            .filter_map(|directory| directory.writes.journal_write.busy_since());
        let oldest_write = writes.map(|since| now.since(since)).max();
        let directories = self.shared.working();
        let oldest_flush = directories.filter_map(|directory| directory.threads.flushes.oldest());
        oldest_flush.max().max(oldest_write)
    }
}
