//! State shared by the workers, streams and callers of one broker's data path. Each part belongs to one subject.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use klamm_controller::Dialer;
use klamm_log::Disk;
use klamm_replication::{Event, Limits, SubscriptionNumber};
use klamm_types::{BrokerEpoch, NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::runtime::Handle;

use crate::clock::Clock;
use crate::data_threads::DataThreads;
use crate::metrics::Metrics;
use crate::pace::turns::Turns;
use crate::partitions::state::command::Command;
use crate::partitions::state::hosting::Hosting;
use crate::partitions::state::threads::Threads;
use crate::partitions::state::unverified::UnverifiedQueue;
use crate::partitions::state::workers::Workers;
use crate::partitions::storage::checkpoint::Checkpoints;
use crate::partitions::storage::log_starts::LogStarts;
use crate::partitions::to_controller::ToController;
use crate::partitions::to_controller::suspects::Suspicion;
use crate::replica::followers::{FollowerPair, Followers};
use crate::replica::links::{Links, Target};
use crate::replica::{Identity, StreamHost, Streams};
use crate::space::{Space, SpaceConfig};

/// Whether the broker closed its logs cleanly when it last stopped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LastStop {
    /// Every log was closed: sizes and indexes can be trusted.
    Clean,
    Unclean,
}

/// The least credit for one partition, however many there are: enough for an ordinary batch or two.
const CREDIT_BYTES_MIN: usize = 64 << 10;

/// A subscription that gets credit.
pub(crate) type Grantee = (TopicPartition, SubscriptionNumber);

/// The configuration of one broker's data path.
#[derive(Clone, Debug)]
pub struct PartitionsConfig {
    pub node: NodeId,
    /// Where the partitions' directories are.
    pub data_dir: PathBuf,
    pub flush_threads: usize,
    /// The size of a worker's journal; 0: none.
    pub journal_bytes: u64,
    /// The share of the time, in percent, in which the disk may flush batches that this broker catches up on.
    pub catch_up_disk_percent: u32,
    /// How fast leaders may send batches that this broker catches up on; 0: no limit.
    pub catch_up_bytes_per_second: u64,
    /// How fast compaction may read; 0: no limit.
    pub compaction_bytes_per_second: u64,
    /// Threads for cold reads, recovery, cuts and retention.
    pub background_threads: usize,
    /// The most bytes of produced batches that may wait in front of one worker.
    pub inbox_bytes_max: usize,
    /// Memory for recent batches of one partition.
    pub tail_bytes_max: usize,
    /// The same for all partitions together.
    pub tails_bytes_max: usize,
    /// The most bytes that leaders may have in flight to this broker, over all partitions that it follows.
    pub replica_bytes_max: usize,
    pub checkpoint_interval: Duration,
    pub retention_interval: Duration,
    pub space: SpaceConfig,
    pub limits: Limits,
    /// For what must go on while a disk holds up the data threads.
    pub control_runtime: Handle,
    pub data_threads: DataThreads,
    /// Connects to other brokers.
    pub dialer: Dialer,
}

/// Shared by everything on the data path.
pub struct Shared {
    pub(crate) config: PartitionsConfig,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) space: Space,
    pub(crate) checkpoints: Checkpoints,
    pub(crate) log_starts: LogStarts,
    /// A log was not closed cleanly.
    pub(crate) unclean: AtomicBool,
    pub(crate) hosting: Hosting,
    pub(crate) workers: Workers,
    pub(crate) threads: Threads,
    pub(crate) streams: Streams,
    pub(crate) credit_turns: Mutex<Turns<Grantee>>,
    pub(crate) to_controller: ToController,
    pub(crate) unverified: UnverifiedQueue,
}

impl Shared {
    /// How to reach a leader; `None` if this broker has not registered, or the leader is unknown.
    pub(crate) fn target(&self, leader: NodeId) -> Option<Target> {
        let identity = self.identity()?;
        let image = self.hosting.image.load();
        let registered = image.broker(leader)?;
        let Identity {
            cluster,
            node,
            broker_epoch,
        } = identity;
        Some(Target {
            leader,
            leader_broker_epoch: registered.epoch,
            address: registered.grpc_address.clone(),
            cluster,
            node,
            broker_epoch,
        })
    }

    /// One partition's share of the bytes that leaders may have in flight to this broker.
    pub(crate) fn credit_share(&self) -> u64 {
        let share = self.config.replica_bytes_max / self.hosting.roles.count().max(1);
        share.max(CREDIT_BYTES_MIN) as u64
    }

    /// The directory of a partition has been renamed: hosts the partition that waits for its name, if any.
    pub(crate) fn release_name(&self, name: &str) {
        if let Some(host) = self.hosting.names.free(name) {
            self.workers.send(host.partition, Command::Host(host));
        }
    }

    /// Calls `then` after `delay`; it must not block. If the broker stops first, it is not called.
    pub(crate) fn after(self: &Arc<Self>, delay: Duration, then: impl FnOnce(&Arc<Shared>) + Send + 'static) {
        let weak = Arc::downgrade(self);
        self.config.data_threads.first().spawn(async move {
            tokio::time::sleep(delay).await;
            if let Some(shared) = weak.upgrade() {
                then(&shared);
            }
        });
    }

    /// Runs `job` after `delay` on the thread that removes files. If the broker stops first, it does not run.
    pub(crate) fn remove_later(self: &Arc<Self>, delay: Duration, job: impl FnOnce(&Arc<Shared>) + Send + 'static) {
        self.after(delay, move |shared| {
            let here = Arc::clone(shared);
            shared.threads.removals.submit_owed(move || job(&here));
        });
    }

    /// Notes that a log was not closed cleanly.
    pub(crate) fn stopped_unclean(&self) {
        self.unclean.store(true, Ordering::Relaxed);
    }
}

impl StreamHost for Shared {
    fn identity(&self) -> Option<Identity> {
        *self.streams.identity.read()
    }

    fn followers(&self) -> &Followers {
        &self.streams.followers
    }

    fn links(&self) -> &Links {
        &self.streams.links
    }

    fn tell(&self, events: Vec<(TopicPartition, Event)>) {
        self.workers.send_events(events, None, None);
    }

    async fn tell_admitted(&self, events: Vec<(TopicPartition, Event)>, pair: &Arc<FollowerPair>, bytes: usize) {
        if let Some((first, _)) = events.first() {
            let place = self.workers.inbox_of(*first).admit(bytes).await.ok();
            self.workers.send_events(events, Some(pair), place);
        }
    }

    fn suspect(&self, broker: NodeId, broker_epoch: BrokerEpoch) {
        let image = self.hosting.image.load();
        if image
            .broker(broker)
            .is_some_and(|state| state.epoch == broker_epoch && !state.fenced)
        {
            self.to_controller.suspects.note(Suspicion { broker, broker_epoch });
        }
    }
}
