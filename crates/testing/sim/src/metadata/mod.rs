//! The metadata as one totally ordered log: the real controller code over a simulated log.
//!
//! Leadership changes, controllers may wrongly believe that they lead, and proposals get lost without notice. Requests
//! and replies are lost or delayed, and every broker applies the same entries at its own pace.

mod losses;
pub mod messages;
mod planning;
mod quorum;
mod recovery;
mod requests;
mod sessions;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use klamm_hosting::{NamedPartition, directory_name};
use klamm_invariants::{Broken, Permission, core_orderings, permitted_elections};
use klamm_metadata::Image;
use klamm_metadata::config::HISTORY_TOPIC;
use klamm_metadata::core::{Event, RequestId, Settings};
use klamm_metadata::decide::{Claim, Overlay, bootstrap, decide, unfence};
use klamm_metadata::feature::METADATA_LEVEL_MAX;
use klamm_metadata::image::PartitionState;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{Cause, MetadataBatch};
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_planner::Executor;
use klamm_types::{BrokerEpoch, LeaderEpoch, NodeId, Offset, PartitionId, Timestamp, TopicId, TopicPartition, Uuid};

use crate::mirror::{create_link, create_mirrored_topic};
use crate::plan::{REPLICAS, Setup};

pub use messages::{
    Registration, ReportedDrive, alter_directory, commit_directory, create_topic, delete_topic, drive_path,
    elect_preferred, reassign, report_failures, report_log, report_stop, set_cluster, set_demotion, set_topic,
};
pub use quorum::AtController;
pub use requests::Sent;
pub use sessions::{BEAT, Session};

use requests::Pending;

/// The topic that producers write to.
pub const TOPIC: &str = "sim";
/// The topic that coordinators write to.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic that is deleted and created again. Its name has the greatest length that Kafka allows.
pub const SCRATCH_TOPIC: &str = match str::from_utf8(&[b's'; 249]) {
    Ok(name) => name,
    Err(_) => unreachable!(),
};

/// A partition of some topic. The simulation numbers all partitions.
#[derive(Clone, Copy, Debug)]
pub struct Partition {
    pub topic: TopicId,
    /// The initial name. All topics that appear during a run count as scratch topics.
    pub topic_name: &'static str,
    pub number: PartitionId,
}

impl Partition {
    pub fn id(&self) -> TopicPartition {
        TopicPartition {
            topic: self.topic,
            partition: self.number,
        }
    }

    pub fn named(&self) -> NamedPartition {
        NamedPartition {
            id: self.id(),
            name: directory_name(self.topic_name, self.number).into(),
        }
    }
}

/// The number of controllers.
pub const CONTROLLERS: usize = 3;

/// One controller.
#[derive(Debug)]
pub struct Node {
    core: klamm_metadata::core::Controller,
    planner: Executor,
    /// The last entry that it has received.
    delivered: u64,
    is_stopped: bool,
    /// Events that arrived while it was stopped.
    queued: Vec<Event>,
}

/// The log and the controllers that use it.
#[derive(Debug, Default)]
pub struct Metadata {
    /// The image as of the newest entry.
    image: Image,
    /// The image when the run began, or after the last quorum recovery.
    first_image: Image,
    is_recovered: bool,
    /// Each entry with its term.
    entries: Vec<(u64, Arc<MetadataBatch>)>,
    partitions: Vec<Partition>,
    /// The elections that may have lost records: the partition and the cause.
    risky_elections: Vec<(usize, Cause)>,
    pub handovers: u64,
    /// The permitted losses: the partition, and the first leader epoch that may lack records.
    losses: BTreeSet<(usize, LeaderEpoch)>,
    purged: BTreeSet<TopicId>,
    /// The topics that an operator has deleted and not restored, even if recovered metadata lack them.
    deleted: BTreeSet<TopicId>,
    /// The partitions whose last electable replica has lost its disk, or has found damage, with the leader epoch of
    /// that moment. An entry ends when a later leader has an in-sync follower.
    pub stranded: BTreeMap<usize, LeaderEpoch>,
    /// The offset that the next leader of a stranded partition must reach, because an intact replica has it.
    pub surviving_ends: BTreeMap<usize, Offset>,
    term: u64,
    leader: Option<usize>,
    nodes: Vec<Node>,
    /// The proposal of the current leader whose outcome is still open.
    in_flight: Option<Arc<MetadataBatch>>,
    /// The proposer will not learn the outcome of its next proposal.
    pub loses_next: bool,
    pending: BTreeMap<RequestId, Pending>,
}

/// The brokers that have a replica of a partition, the preferred leader first.
pub fn replicas_of(partition: usize, brokers: usize) -> Vec<usize> {
    (0..REPLICAS).map(|turn| (partition + turn) % brokers).collect()
}

/// The node ids of [`replicas_of`].
pub fn nodes_of(partition: usize, brokers: usize) -> Vec<NodeId> {
    let replicas = replicas_of(partition, brokers).into_iter();
    replicas.map(|broker| NodeId(broker as i32 + 1)).collect()
}

/// Controller timeouts are a tenth of those in a real cluster.
fn core_settings() -> Settings {
    Settings {
        tick_interval: Duration::from_millis(10),
        lateness_max: Duration::from_millis(60),
        probe_distrust: Duration::from_millis(50),
        request_wait_max: Duration::from_millis(200),
        take_up_wait_max: Duration::from_millis(50),
        // A broker that leads right after its restart exposes the most bugs.
        client_backoff_ms: 0,
        balance_interval: Duration::from_millis(700),
        balance_delay: Duration::ZERO,
        probation: Duration::from_secs(1),
        flapping_window: Duration::from_secs(2),
        ..Settings::default()
    }
}

impl Metadata {
    /// A cluster with its topics, whose brokers are registered and alive.
    pub fn new(setup: &Setup, registrations: &[Registration], random: u128) -> Result<Metadata, Broken> {
        let mut metadata = Metadata {
            term: 1,
            ..Metadata::default()
        };
        metadata.commit(random, |overlay| bootstrap(overlay, None, METADATA_LEVEL_MAX))?;
        let time_out = setup.session_timeout / crate::plan::MS;
        // An old copy may win once the wait has ended, so seeds with old copies wait for longer than any fault lasts.
        let election_wait = if setup.old_copies { "8000" } else { "100" };
        metadata.decide(&messages::set_all(&[
            ("broker.session.timeout.ms", &time_out.to_string()),
            ("klamm.election.wait.ms", election_wait),
        ]))?;
        if setup.moves {
            metadata.decide(&set_cluster("cluster.self.healing", &setup.self_healing.to_string()))?;
            metadata.decide(&set_cluster(
                "cluster.self.healing.delay.ms",
                &planning::HEALING_DELAY_MS.to_string(),
            ))?;
        }
        if setup.demotions {
            metadata.decide(&messages::set_all(&[
                ("klamm.slow.broker.action", "demote"),
                ("klamm.demotion.lag.max.ms", "1000"),
            ]))?;
        }
        if setup.careless {
            metadata.decide(&set_cluster("klamm.deleted.topic.retention.ms", "86400000"))?;
        }
        for registration in registrations {
            let reply = metadata.decide(&messages::register(registration, setup))?;
            let Reply::RegisterBroker(registered) = reply else {
                return Err(core_orderings(format!("not an answer to a registration: {reply:?}")));
            };
            let epoch = BrokerEpoch(registered.broker_epoch);
            metadata.commit(0, |overlay| unfence(overlay, registration.node, epoch, Cause::CaughtUp))?;
        }
        let nodes = |partition| nodes_of(partition, setup.brokers);
        metadata.create_producers_topic(setup, random)?;
        if setup.groups > 0 {
            metadata.create_topic(OFFSETS_TOPIC, &[nodes(setup.partitions)], &[], random ^ 1)?;
        }
        if setup.groups > 0 && setup.moves {
            // Nothing writes to this topic, but it must move together with the offsets.
            metadata.create_topic(HISTORY_TOPIC, &[nodes(setup.partitions)], &[], random.rotate_left(32))?;
        }
        if setup.scratch_topic {
            let request = create_topic(SCRATCH_TOPIC, &[nodes(1)], &[]);
            metadata.commit(random.rotate_left(64), |overlay| decide(overlay, &request, Claim::Free))?;
        }
        let node = |_| Node {
            core: klamm_metadata::core::Controller::new(core_settings(), metadata.image.clone()),
            delivered: metadata.entries_count(),
            planner: Executor::default(),
            is_stopped: false,
            queued: Vec::new(),
        };
        metadata.nodes = (0..CONTROLLERS).map(node).collect();
        metadata.first_image = metadata.image.clone();
        Ok(metadata)
    }

    /// The active controller.
    pub fn active(&self) -> Option<usize> {
        self.leader
            .filter(|&node| !self.nodes[node].is_stopped && self.nodes[node].core.is_active())
    }

    fn create_producers_topic(&mut self, setup: &Setup, random: u128) -> Result<(), Broken> {
        let settings = messages::topic_settings(setup);
        if !setup.mirroring {
            let replicas: Vec<Vec<NodeId>> = (0..setup.partitions)
                .map(|partition| nodes_of(partition, setup.brokers))
                .collect();
            return self.create_topic(TOPIC, &replicas, &settings, random);
        }
        let reply = self.decide(&create_link())?;
        let request = create_mirrored_topic(&self.image, setup);
        let request = request.ok_or_else(|| core_orderings(format!("the link could not be created: {reply:?}")))?;
        self.create_with(TOPIC, &request, random)?;
        for (name, value) in &settings {
            self.decide(&set_topic(TOPIC, name, value))?;
        }
        Ok(())
    }

    fn create_topic(
        &mut self,
        name: &'static str,
        replicas: &[Vec<NodeId>],
        settings: &[(&str, String)],
        random: u128,
    ) -> Result<(), Broken> {
        self.create_with(name, &messages::create_topic(name, replicas, settings), random)
    }

    /// Commits the request that creates this topic, and numbers the topic's partitions.
    fn create_with(&mut self, name: &'static str, request: &Request, random: u128) -> Result<(), Broken> {
        let reply = self.commit(random, |overlay| decide(overlay, request, Claim::Free))?;
        let topic = self.image.topic_by_name(name);
        let topic = topic.ok_or_else(|| core_orderings(format!("the topic {name} could not be created: {reply:?}")))?;
        let numbers = (0..).map(PartitionId).take(topic.partitions.len());
        self.partitions.extend(numbers.map(|number| Partition {
            topic: topic.id,
            topic_name: name,
            number,
        }));
        Ok(())
    }

    pub fn image(&self) -> &Image {
        &self.image
    }

    pub fn partition(&self, partition: usize) -> &Partition {
        &self.partitions[partition]
    }

    /// The simulation's number for a partition that exists or once existed.
    pub fn number_of(&self, id: TopicPartition) -> usize {
        let number = self.partitions.iter().position(|partition| partition.id() == id);
        number.expect("a partition is numbered before any broker learns of it")
    }

    /// Numbers the partitions that are new in the image, and returns their numbers.
    pub fn number_new_partitions(&mut self) -> Range<usize> {
        let first = self.partitions.len();
        for (topic, number, _) in self.image.partitions() {
            let partition = Partition {
                topic: topic.id,
                topic_name: SCRATCH_TOPIC,
                number,
            };
            if self.partitions.iter().all(|known| known.id() != partition.id()) {
                self.partitions.push(partition);
            }
        }
        first..self.partitions.len()
    }

    /// The current name of a partition's topic.
    pub fn topic_name(&self, partition: usize) -> &str {
        let known = &self.partitions[partition];
        self.image
            .topic(known.topic)
            .map_or(known.topic_name, |topic| &topic.name)
    }

    /// Whether a partition's topic is deleted, but can be restored.
    pub fn is_deleted(&self, partition: usize) -> bool {
        self.image.deleted_topic(self.partitions[partition].topic).is_some()
    }

    /// The only partition of `__consumer_offsets`, or a number that no partition has if there are no groups.
    pub fn offsets_partition(&self) -> usize {
        let is_it = |partition: &Partition| partition.topic_name == OFFSETS_TOPIC;
        self.partitions.iter().position(is_it).unwrap_or(usize::MAX)
    }

    pub fn partitions_count(&self) -> usize {
        self.partitions.len()
    }

    /// The leader and ISR of a partition, as of the newest entry.
    pub fn state(&self, partition: usize) -> Option<&Arc<PartitionState>> {
        let partition = self.partitions.get(partition)?;
        self.image.partition(partition.topic, partition.number)
    }

    pub fn entries_count(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The entry with this index, counted from 1, and its term.
    pub fn entry(&self, index: u64) -> Option<(u64, Arc<MetadataBatch>)> {
        let position = usize::try_from(index.checked_sub(1)?).ok()?;
        self.entries.get(position).cloned()
    }

    /// An election may lose records only if the topic allows it, or if no replica is left that could have more.
    fn note_elections(&mut self, before: &Image, batch: &MetadataBatch) -> Result<(), Broken> {
        self.release_stranded();
        for record in &batch.records {
            let Some(Record::PartitionChange(change)) = &record.record else {
                continue;
            };
            let cause = change.decision.as_ref().map(|decision| decision.cause());
            self.handovers += u64::from(cause == Some(Cause::LeaderUnreachable));
            if !change.possible_loss {
                continue;
            }
            let topic = Uuid::from_slice(&change.topic_id).map(TopicId);
            let is_it = |known: &Partition| Some(known.topic) == topic && known.number.0 == change.partition;
            let partition = self.partitions.iter().position(is_it);
            self.risky_elections.extend(partition.zip(cause));
            if matches!(cause, Some(Cause::UncleanElection | Cause::OperatorElection)) {
                let epoch = change.leadership.as_ref().map(|new| LeaderEpoch(new.leader_epoch));
                self.losses.extend(partition.zip(epoch));
            }
            if cause == Some(Cause::UncleanElection) {
                // One entry may contain both the election and a change of the setting, in either order.
                let is_allowed = |image: &Image| {
                    let topic = topic.and_then(|topic| image.topic(topic));
                    topic.is_some_and(|topic| image.allows_unclean_election(&topic.name))
                };
                let permission = if is_allowed(before) || is_allowed(&self.image) {
                    Permission::Given
                } else {
                    Permission::Refused
                };
                permitted_elections(permission, &format!("{change:?}"))?;
            }
        }
        Ok(())
    }

    fn decide(&mut self, request: &Request) -> Result<Reply, Broken> {
        self.commit(0, |overlay| decide(overlay, request, Claim::Free))
    }

    /// Decides on the basis of the image, and appends the resulting records as an entry, if there are any.
    fn commit<T>(&mut self, random: u128, decision: impl FnOnce(&mut Overlay) -> T) -> Result<T, Broken> {
        let mut overlay = Overlay::new(&self.image, Timestamp(0), random);
        let reply = decision(&mut overlay);
        if !overlay.records().is_empty() {
            let batch = overlay.into_batch().map_err(core_orderings)?;
            self.append(1, Arc::new(batch))?;
        }
        Ok(reply)
    }

    /// Appends an entry.
    fn append(&mut self, term: u64, batch: Arc<MetadataBatch>) -> Result<(), Broken> {
        let index = self.entries_count() + 1;
        let before = self.image.clone();
        self.image.apply_batch(index, term, &batch).map_err(core_orderings)?;
        self.image.validate().map_err(core_orderings)?;
        self.note_elections(&before, &batch)?;
        self.entries.push((term, batch));
        Ok(())
    }
}
