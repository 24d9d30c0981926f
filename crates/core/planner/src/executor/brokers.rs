//! Facts about brokers that are not in the metadata: how long each has been up or down, and its disk usage.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata_records::requests::{ReplicaUsage, ReportUsageRequest};
use klamm_types::{BrokerEpoch, DirectoryId, Moment, NodeId, PartitionId, TopicId, TopicPartition};

use super::{Executor, View};

const REPORT_AGE_MAX: Duration = Duration::from_secs(30);
/// How long planning waits for the first report of a live broker.
const FIRST_REPORT_WAIT: Duration = Duration::from_secs(12);
/// How long a plan waits for a broker that is down before it chooses other targets.
const RESTART_WAIT: Duration = Duration::from_secs(30);
/// How long a broker may take to free the space of a replica that it no longer reports.
const RELEASE_WAIT: Duration = Duration::from_secs(300);
/// Reported sizes are capped, so that sums do not overflow.
const DISK_BYTES_MAX: u64 = 1 << 56;
const REPLICA_BYTES_MAX: u64 = 1 << 46;

#[derive(Debug, Default)]
pub(super) struct Brokers {
    first_observed: Option<Moment>,
    presence: BTreeMap<NodeId, Presence>,
    usage: BTreeMap<NodeId, Usage>,
    /// Since when each controller has been responding without a live broker on its node.
    controller_only: BTreeMap<NodeId, Moment>,
    /// Since when each directory has been offline.
    offline: BTreeMap<DirectoryId, Moment>,
    /// The last time that at least half of the brokers were down.
    last_outage: Option<Moment>,
}

#[derive(Clone, Copy, Debug)]
struct Presence {
    alive: bool,
    /// Reveals a restart between two observations.
    last_unfenced_epoch: BrokerEpoch,
    since: Moment,
}

#[derive(Debug)]
pub(super) struct Usage {
    received: Moment,
    epoch: BrokerEpoch,
    pub space: Space,
    /// Empty for a broker with one directory.
    pub directories: BTreeMap<DirectoryId, DirectoryUsage>,
    /// The size of replicas that have left, but whose files have not been deleted yet.
    pub releasing_bytes: u64,
    last_release: Moment,
    replicas: BTreeMap<TopicPartition, u64>,
    future_replicas: BTreeMap<TopicPartition, u64>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Space {
    /// 0 if unknown.
    pub capacity_bytes: u64,
    pub free_bytes: u64,
    pub low_bytes: u64,
}

#[derive(Debug)]
pub(super) struct DirectoryUsage {
    pub space: Space,
    pub file_system: u64,
}

impl Space {
    fn capped(reported: [u64; 3]) -> Space {
        let [capacity_bytes, free_bytes, low_bytes] = reported.map(|bytes| bytes.min(DISK_BYTES_MAX));
        Space {
            capacity_bytes,
            free_bytes: if capacity_bytes == 0 {
                DISK_BYTES_MAX
            } else {
                free_bytes
            },
            low_bytes,
        }
    }
}

fn sizes(replicas: &[ReplicaUsage]) -> BTreeMap<TopicPartition, u64> {
    let sizes = replicas.iter().filter_map(|replica| {
        let key = TopicPartition {
            topic: TopicId::from_slice(&replica.topic_id)?,
            partition: PartitionId(replica.partition),
        };
        Some((key, replica.bytes.min(REPLICA_BYTES_MAX)))
    });
    sizes.collect()
}

impl Usage {
    fn track_releases(&mut self, before: &Usage) {
        let gone = before
            .replicas
            .iter()
            .filter(|(key, _)| !self.replicas.contains_key(key));
        let released: u64 = gone.map(|(_, bytes)| bytes).sum();
        if released == 0 {
            self.last_release = before.last_release;
        }
        if self.received.since(self.last_release) < RELEASE_WAIT {
            let freed = self.space.free_bytes.saturating_sub(before.space.free_bytes);
            self.releasing_bytes = (before.releasing_bytes + released).saturating_sub(freed);
        }
    }
}

/// The self-healing delay. It also caps the other waits.
pub(super) fn delay(image: &Image) -> Duration {
    Duration::from_millis(image.plan_config().self_healing_delay_ms)
}

impl Brokers {
    pub fn report(&mut self, now: Moment, report: &ReportUsageRequest) {
        let directories = report.directories.iter().filter_map(|one| {
            let usage = DirectoryUsage {
                space: Space::capped([one.capacity_bytes, one.free_bytes, one.low_bytes]),
                file_system: one.file_system,
            };
            Some((DirectoryId::from_slice(&one.directory_id)?, usage))
        });
        let mut usage = Usage {
            received: now,
            epoch: BrokerEpoch(report.broker_epoch),
            space: Space::capped([report.capacity_bytes, report.free_bytes, report.low_bytes]),
            directories: directories.collect(),
            releasing_bytes: 0,
            last_release: now,
            replicas: sizes(&report.replicas),
            future_replicas: sizes(&report.future_replicas),
        };
        let id = NodeId(report.broker);
        match self.usage(id) {
            Some(known) if known.epoch > usage.epoch => return,
            Some(known) => usage.track_releases(known),
            None => {}
        }
        self.usage.insert(id, usage);
    }

    pub fn observe(&mut self, view: &View<'_>) {
        let View { now, image, .. } = *view;
        self.first_observed.get_or_insert(now);
        for (&id, broker) in image.brokers() {
            let current = Presence {
                alive: !broker.fenced,
                last_unfenced_epoch: broker.last_unfenced_epoch,
                since: now,
            };
            let known = self.presence.entry(id).or_insert(current);
            if (known.alive, known.last_unfenced_epoch) != (current.alive, current.last_unfenced_epoch) {
                *known = current;
            }
        }
        for (&id, known) in &mut self.presence {
            if known.alive && image.broker(id).is_none() {
                (known.alive, known.since) = (false, now);
            }
        }
        let alone = view.quorum.alive.iter().filter(|&&id| !image.is_alive(id));
        let since = |id| self.controller_only.get(&id).copied().unwrap_or(now);
        self.controller_only = alone.map(|&id| (id, since(id))).collect();
        let directories = image.brokers().values().flat_map(|broker| &broker.directory_states);
        let since = |id| self.offline.get(&id).copied().unwrap_or(now);
        self.offline = directories
            .filter(|one| one.offline)
            .map(|one| (one.id, since(one.id)))
            .collect();
        self.usage
            .retain(|&id, usage| image.broker(id).is_some() && now.since(usage.received) <= REPORT_AGE_MAX);
        if !Executor::is_idle(image) && is_outage(image) {
            self.last_outage = Some(now);
        }
    }

    /// How long this executor has been observing the cluster.
    pub fn tenure(&self, now: Moment) -> Duration {
        now.since(self.first_observed.unwrap_or(now))
    }

    /// How long the broker has been up, or down, without interruption.
    pub fn unchanged_for(&self, now: Moment, id: NodeId) -> Duration {
        self.presence
            .get(&id)
            .map_or(self.tenure(now), |known| now.since(known.since))
    }

    /// How long the node's controller has been responding while its broker is down.
    pub fn controller_only_for(&self, now: Moment, id: NodeId) -> Option<Duration> {
        self.controller_only.get(&id).map(|&since| now.since(since))
    }

    /// Whether the broker has been down for longer than a restart takes.
    pub fn is_absent(&self, view: &View<'_>, id: NodeId) -> bool {
        !view.image.is_alive(id) && self.unchanged_for(view.now, id) >= RESTART_WAIT.min(delay(view.image))
    }

    /// Whether self-healing should rebuild the broker's replicas. The delay restarts after an outage, because brokers
    /// return from an outage one by one.
    pub fn is_lost(&self, view: &View<'_>, id: NodeId) -> bool {
        !view.image.is_alive(id)
            && view.image.plan_config().self_healing
            && self.unchanged_for(view.now, id) >= delay(view.image)
            && self
                .last_outage
                .is_none_or(|outage| view.now.since(outage) >= delay(view.image))
    }

    /// Whether self-healing should rebuild the directory's replicas.
    pub fn is_directory_lost(&self, view: &View<'_>, id: DirectoryId) -> bool {
        let since = self.offline.get(&id).filter(|_| view.image.plan_config().self_healing);
        since.is_some_and(|&since| view.now.since(since) >= delay(view.image))
    }

    /// A live broker whose first report should arrive shortly.
    pub fn awaited(&self, view: &View<'_>) -> Option<NodeId> {
        view.image.brokers().keys().copied().find(|&id| {
            view.image.is_alive(id) && self.usage(id).is_none() && self.unchanged_for(view.now, id) < FIRST_REPORT_WAIT
        })
    }

    pub fn usage(&self, id: NodeId) -> Option<&Usage> {
        self.usage.get(&id)
    }

    pub fn log_bytes(&self, key: TopicPartition, id: NodeId) -> u64 {
        let bytes = self.usage(id).and_then(|usage| usage.replicas.get(&key));
        bytes.copied().unwrap_or(0)
    }

    /// The bytes that the replica's move to another directory has copied.
    pub fn future_bytes(&self, key: TopicPartition, id: NodeId) -> u64 {
        let bytes = self.usage(id).and_then(|usage| usage.future_replicas.get(&key));
        bytes.copied().unwrap_or(0)
    }

    /// The reported size of a replica, including its companion.
    pub fn replica_bytes(&self, image: &Image, key: TopicPartition, id: NodeId) -> u64 {
        let Some(usage) = self.usage(id) else { return 0 };
        let keys = std::iter::once(key).chain(image.companion(key));
        keys.filter_map(|key| usage.replicas.get(&key)).sum()
    }

    /// The size of the partition's largest replica.
    pub fn partition_bytes(&self, image: &Image, key: TopicPartition) -> u64 {
        let replicas = image
            .partition(key.topic, key.partition)
            .into_iter()
            .flat_map(|state| &state.replicas);
        replicas
            .map(|&id| self.replica_bytes(image, key, id))
            .max()
            .unwrap_or(0)
    }
}

/// Whether at least half of the brokers are down. Brokers that are down and empty do not count.
pub(super) fn is_outage(image: &Image) -> bool {
    let mut down: BTreeSet<_> = image.brokers().keys().filter(|&&id| !image.is_alive(id)).collect();
    let alive = image.brokers().len() - down.len();
    if down.len() >= alive {
        down.retain(|&&id| has_replicas(image, id));
    }
    !down.is_empty() && down.len() >= alive
}

pub(super) fn has_replicas(image: &Image, id: NodeId) -> bool {
    image.partitions().any(|(_, _, state)| state.replicas.contains(&id))
}
