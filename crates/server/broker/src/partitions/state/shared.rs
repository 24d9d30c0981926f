//! State shared by the workers, streams and callers of one broker's data path. Each part belongs to one subject.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use klamm_hosting::{Throttles, syncs};
use klamm_metadata::Image;
use klamm_metadata::config::Durability;
use klamm_partition::worker::CompactionHolds;
use klamm_replication::{Event, Lane, SubscriptionNumber};
use klamm_types::{BrokerEpoch, DirectoryId, Moment, NodeId, TopicPartition};
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::backend::Backups;
use crate::clock::Clock;
use crate::memory::StateMemory;
use crate::metrics::Metrics;
use crate::pace::turns::Turns;
use crate::partitions::state::config::PartitionsConfig;
use crate::partitions::state::directory::{Directory, DirectoryStatus};
use crate::partitions::state::directory_moves::DirectoryMoves;
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::hosting::Hosting;
use crate::partitions::state::latencies::MeasuredWaits;
use crate::partitions::state::mailbox::Mailbox;
use crate::partitions::state::shares::Sharing;
use crate::partitions::state::slow_log::SlowLog;
use crate::partitions::state::threads::Checks;
use crate::partitions::state::unverified::Unverified;
use crate::partitions::state::workers::Workers;
use crate::partitions::to_controller::ToController;
use crate::partitions::to_controller::suspects::Suspicion;
use crate::replica_streams::followers::{FollowerPair, Followers};
use crate::replica_streams::links::{LeaderLink, LinkPlace, Links, Target};
use crate::replica_streams::{Identity, LINKS_MAX, StreamHost, Streams};
use crate::space::{Level, Room};
use crate::tier::Tier;
use crate::validation::Validation;

/// The limits of one replica stream's share of `replica_bytes_max`.
pub(crate) const STREAM_BYTES_MIN: usize = 1 << 20;
const STREAM_BYTES_MAX: usize = 64 << 20;
/// A leader gets several links only if each has this share, because a small window slows a distant follower.
const LINK_BYTES_MIN: usize = 8 << 20;

/// A subscription that gets credit.
pub(crate) type Grantee = (TopicPartition, SubscriptionNumber);

/// The replication throttles and their timer.
#[derive(Default)]
pub(crate) struct Throttling {
    pub throttles: Throttles,
    /// When the earliest pending timer fires.
    pub timer: Option<Moment>,
}

/// Shared by everything on the data path.
pub struct Shared {
    pub(crate) config: PartitionsConfig,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
    pub(crate) state_memory: Arc<StateMemory>,
    pub(crate) slow_log: SlowLog,
    pub(crate) waits: MeasuredWaits,
    /// Never empty. The first directory also holds the quorum.
    pub(crate) directories: Vec<Arc<Directory>>,
    /// The directories that have been offline since the start.
    pub(crate) unopened: Vec<DirectoryStatus>,
    /// With several directories: the level of the emptiest.
    pub(crate) level: watch::Sender<Level>,
    pub(crate) moves: DirectoryMoves,
    /// The moment until which local producers count as active, so that mirrors yield to them.
    pub(crate) producers_active_until: AtomicU64,
    pub(crate) hosting: Hosting,
    pub(crate) workers: Workers,
    pub(crate) checks: Checks,
    pub(crate) validation: Arc<Validation>,
    pub(crate) streams: Streams,
    pub(crate) credit_turns: Mutex<Turns<Grantee>>,
    pub(crate) throttling: Mutex<Throttling>,
    pub(crate) to_controller: ToController,
    pub(crate) unverified: Mailbox<Unverified>,
    pub(crate) sharing: Sharing,
    pub(crate) compaction_holds: CompactionHolds,
    /// Set when the backup tasks start.
    pub(crate) backups: OnceLock<Weak<dyn Backups>>,
    pub(crate) tier: Option<Tier>,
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

    /// The link on which a worker follows a leader; `None` as for [`Shared::target`], and if this broker is stopping.
    pub(crate) fn link(self: &Arc<Self>, leader: NodeId, worker: usize) -> Option<Arc<LeaderLink>> {
        let image = self.hosting.image.load();
        let links = self.links_per_leader(peers_in(&image));
        let rank = image
            .brokers()
            .keys()
            .filter(|&&id| id < leader && id != self.config.node)
            .count();
        let index = worker % links;
        let place = LinkPlace {
            index: index as u32,
            thread: rank * links + index,
        };
        self.streams.links.link(&self.target(leader)?, place, self)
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

    /// Holds a small batch back while its disk's journal fills faster than it drains.
    pub(crate) async fn pace(&self, partition: TopicPartition, bytes: usize) {
        if let Some(directory) = self.pacing_directory(partition, bytes) {
            // The box keeps the caller's future small.
            Box::pin(directory.writes.admit_produced(&self.clock, bytes)).await;
        }
    }

    /// Like [`Shared::pace`], for a leader's message, which queues only once per disk so that the follower keeps up.
    async fn pace_replicated(&self, events: &[(TopicPartition, Event)]) {
        let mut by_directory: BTreeMap<usize, usize> = BTreeMap::new();
        for (partition, event) in events {
            if let Event::ReplicaBatches(batches) = event
                && batches.lane == Lane::InSync
                && let Some(directory) = self.pacing_directory(*partition, batches.size())
            {
                *by_directory.entry(directory.number).or_default() += batches.size();
            }
        }
        for (number, bytes) in by_directory {
            self.directories[number].writes.admit(&self.clock, bytes).await;
        }
    }

    /// The partition's directory, if its journal is draining and would get these bytes.
    fn pacing_directory(&self, partition: TopicPartition, bytes: usize) -> Option<&Directory> {
        let directory = self.directory_of(partition);
        let is_paced = directory.writes.journal.is_draining()
            && bytes <= syncs::Limits::default().partition_bytes_max
            && self.hosting.topic_settings(partition.topic)?.durability == Durability::Fsync;
        is_paced.then_some(directory)
    }

    /// The number of links to each leader. All leaders together give each data thread one, if the memory allows.
    fn links_per_leader(&self, peers: usize) -> usize {
        let affordable = self.config.replica_bytes_max / peers / LINK_BYTES_MIN;
        self.config
            .data_threads
            .count()
            .div_ceil(peers)
            .min(affordable)
            .clamp(1, LINKS_MAX)
    }

    pub(crate) fn has_several_directories(&self) -> bool {
        self.directories.len() + self.unopened.len() > 1
    }

    pub(crate) fn directory(&self, id: DirectoryId) -> Option<&Arc<Directory>> {
        self.directories.iter().find(|directory| directory.id == id)
    }

    /// The data directory of a replica; the first one if the replica is not hosted.
    pub(crate) fn directory_of(&self, partition: TopicPartition) -> &Arc<Directory> {
        &self.directories[self.workers.directory_of(partition).unwrap_or(0)]
    }

    /// The directories that have not failed.
    pub(crate) fn working(&self) -> impl Iterator<Item = &Arc<Directory>> {
        let directories = self.directories.iter();
        directories.filter(|directory| !directory.health.has_failed())
    }

    /// The space of all working directories, in which a shared file system counts once.
    pub(crate) fn room(&self) -> Room {
        let by_file_system = self.working().map(|one| (one.file_system, one.space.room()));
        let rooms = by_file_system.collect::<BTreeMap<_, _>>().into_values();
        let total = rooms.reduce(Room::plus);
        total.unwrap_or_else(|| self.directories[0].space.room())
    }

    /// Notifies the watchers that a directory has changed its level or has failed.
    pub(crate) fn announce_directories(&self) {
        self.level.send_modify(|level| *level = self.room().level);
    }

    /// Ends the subscriptions of a directory's followers, so that their leaders stop waiting for them.
    pub(crate) fn unsubscribe(&self, directory: &Directory) {
        let is_inside = |partition| self.workers.directory_of(partition) == Some(directory.number);
        if self.has_several_directories() {
            self.streams.links.unsubscribe_where(self, is_inside);
        } else {
            self.streams.links.drop_all(self);
        }
    }
}

fn peers_in(image: &Image) -> usize {
    image.brokers().len().saturating_sub(1).max(1)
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

    async fn tell_replicated(&self, events: Vec<(TopicPartition, Event)>) {
        self.pace_replicated(&events).await;
        self.workers.send_replicated(events).await;
    }

    fn stream_bytes_max(&self) -> usize {
        let peers = peers_in(&self.hosting.image.load());
        // Followers with more threads than this broker open more links.
        let streams = 2 * (peers * self.links_per_leader(peers)).max(self.streams.followers.count());
        (self.config.replica_bytes_max / streams).clamp(STREAM_BYTES_MIN, STREAM_BYTES_MAX)
    }

    async fn tell_admitted(&self, events: Vec<(TopicPartition, Event)>, pair: &Arc<FollowerPair>, bytes: usize) {
        if let Some((first, _)) = events.first() {
            // The stream also carries the partitions of other disks, so it does not wait for a stalled one.
            let admission = self.workers.admit(*first, bytes, HangTolerance::Read).await.ok();
            self.workers.send_events(events, Some(pair), admission);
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
