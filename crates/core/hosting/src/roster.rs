//! The replicas that a broker hosts. Compares each metadata image with the previous one, and returns orders.
//!
//! ```text
//!   assigned ──► waits for its directory name ──► Host ──► Update … ──► Release ──► `released`: the name is free
//!   found by recovery, readable or not ─────────────────────┘
//! ```
//! A recreated topic, or a replica that moves back to this broker, needs the same directory name, so it waits until the
//! old directory has been renamed.

mod disks;
mod orders;
#[cfg(test)]
mod roster_test;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_metadata::config::ThrottledReplicas;
use klamm_metadata::image::{BrokerState, Delta, PartitionState, Resource, Topic, is_deleted_name};
use klamm_replication::{PartitionView, Settings};
use klamm_types::planted::{Bug, is_planted};
use klamm_types::{BrokerEpoch, DirectoryId, NodeId, PartitionId, TopicId, TopicPartition};

use crate::directories::{RenameOutcome, directory_name};
use crate::directory_move::Placement;
use crate::rates::{Rates, ThrottleRules};
use crate::view::{RecentViews, access_of, demand_for, replication_settings, tier_of, view_of};
use disks::Disks;

pub use disks::{FoundLog, Switched};
pub use orders::{Changes, Disposal, ImageSource, LeaderCounts, NamedPartition, Order};

/// The replicas of one broker process.
#[derive(Debug)]
pub struct Roster {
    node: NodeId,
    broker_epoch: Option<BrokerEpoch>,
    /// The last applied image.
    image: Option<Arc<Image>>,
    topics: BTreeMap<TopicId, Configured>,
    replicas: BTreeMap<TopicPartition, Entry>,
    /// The hosted partitions that are being reassigned.
    moving: BTreeSet<TopicPartition>,
    rates: Rates,
    disks: Disks,
    /// Replicas in which recovery found damage, until the first registration has reported them.
    damaged: Vec<TopicPartition>,
}

#[derive(Debug)]
struct Configured {
    throttled: ThrottledReplicas,
    settings: Settings,
    /// The index of the image in which the topic's settings last changed.
    at: u64,
}

#[derive(Debug)]
struct Entry {
    /// The name that the directory should have.
    name: Arc<str>,
    /// `None` for a recovered replica before the first image.
    view: Option<Arc<PartitionView>>,
    configured_at: u64,
    is_deferred: bool,
    /// These two count only on a broker with several data directories.
    directory: DirectoryId,
    placement: Option<Placement>,
}

impl Entry {
    fn new(name: Arc<str>) -> Entry {
        Entry {
            name,
            view: None,
            configured_at: 0,
            is_deferred: false,
            directory: DirectoryId::ZERO,
            placement: None,
        }
    }
}

/// One pass over an image.
struct Pass<'a> {
    image: &'a Image,
    is_first: bool,
    changes: Changes,
    views: RecentViews,
}

impl<'a> Pass<'a> {
    fn new(image: &'a Image, is_first: bool) -> Pass<'a> {
        let changes = Changes::default();
        Pass {
            image,
            is_first,
            changes,
            views: RecentViews::default(),
        }
    }
}

impl Roster {
    pub fn new(node: NodeId) -> Roster {
        Roster {
            node,
            broker_epoch: None,
            image: None,
            topics: BTreeMap::new(),
            replicas: BTreeMap::new(),
            moving: BTreeSet::new(),
            rates: Rates::default(),
            disks: Disks::default(),
            damaged: Vec::new(),
        }
    }

    /// Adds a replica that recovery found in the only data directory, whether or not its log could be opened.
    pub fn recovered(&mut self, partition: NamedPartition) {
        let NamedPartition { id, name } = partition;
        self.disks.names(DirectoryId::ZERO).insert(id, Arc::clone(&name));
        self.replicas.insert(id, Entry::new(name));
    }

    /// Notes that recovery found damage in an open log.
    pub fn damaged(&mut self, partition: TopicPartition) {
        self.damaged.push(partition);
    }

    /// Notes a registration of this broker. Returns the replicas whose damage the registration has reported.
    pub fn registered(&mut self, broker_epoch: BrokerEpoch) -> Vec<TopicPartition> {
        self.broker_epoch = Some(broker_epoch);
        std::mem::take(&mut self.damaged)
    }

    /// Whether the replica waits for its directory name.
    pub fn is_deferred(&self, partition: TopicPartition) -> bool {
        self.replicas.get(&partition).is_some_and(|entry| entry.is_deferred)
    }

    /// Whether any hosted partition is being reassigned.
    pub fn has_moves(&self) -> bool {
        !self.moving.is_empty()
    }

    /// Applies an image. Images are ignored until one contains this broker's registration: an older image may lack
    /// partitions that are on the disk, or show this broker's previous run.
    pub fn apply(&mut self, image: &Arc<Image>, source: ImageSource) -> Changes {
        let is_first = self.image.is_none();
        if is_first && !self.is_registered_in(image) {
            return Changes::default();
        }
        if image.awaits_registration(self.node) {
            return self.suspend(image);
        }
        let before = self.image.replace(Arc::clone(image)).unwrap_or_default();
        let delta = image.changes_since(&before);
        let mut pass = Pass::new(image, is_first);
        let configured = self.configure(image, &delta);
        let rates = Rates::of(image, self.node);
        let old_rates = std::mem::replace(&mut self.rates, rates);
        if is_first || !delta.topics_deleted.is_empty() {
            let disposal = match source {
                ImageSource::Records if !is_first => Disposal::Delete,
                ImageSource::Records | ImageSource::Snapshot => Disposal::Stray,
            };
            self.release_missing(&mut pass, disposal);
        }
        // Changed partitions come first, because a failover waits for their new leaders.
        for change in &delta.partitions {
            if let Some(topic) = image.topic(change.topic) {
                self.compare(&mut pass, topic, change.partition, &change.after);
            }
        }
        let in_new_phase = delta.mirror_phases.iter().filter_map(|&id| image.topic(id));
        for topic in configured.iter().chain(in_new_phase) {
            self.compare_topic(&mut pass, topic);
        }
        let own_targets = delta
            .directory_targets
            .iter()
            .filter(|(_, broker)| *broker == self.node);
        let mut others: Vec<TopicPartition> = own_targets.map(|&(id, _)| id).collect();
        others.extend(&delta.pointers);
        if delta.plan_changed {
            others.extend(&self.moving);
        }
        self.compare_each(&mut pass, others);
        let is_upgraded = image.metadata_level() > before.metadata_level() && !is_first;
        if changes_views_of_brokers(&delta)
            || is_upgraded
            || (rates.leader, rates.follower) != (old_rates.leader, old_rates.follower)
        {
            self.compare_unchanged(&mut pass, &before);
        }
        Changes {
            configured,
            deleted: delta.topics_deleted.iter().map(|topic| topic.id).collect(),
            brokers: delta.brokers.iter().map(|change| change.broker).collect(),
            rates: (rates != old_rates).then_some(rates),
            ..pass.changes
        }
    }

    /// Frees the directory name of a released replica. Returns the orders for the replicas that wait for the name.
    pub fn released(&mut self, directory: DirectoryId, name: &str) -> Vec<Order> {
        let cancelled = self.disks.names(directory).reserver(name);
        let waiting = self.disks.names(directory).end_release(name);
        let mut orders = self.retry_names(waiting);
        if let Some((id, image)) = cancelled.zip(self.image.clone()) {
            // The replica may be misplaced, which does not show while it has a copy in its assigned directory.
            let mut pass = Pass::new(&image, false);
            self.compare_each(&mut pass, vec![id]);
            orders.extend(pass.changes.orders);
        }
        orders
    }

    /// Ends an [`Order::Rename`]. Returns the orders for the replicas that wait for the old name. A failed rename is
    /// repeated at the next start.
    pub fn renamed(&mut self, directory: DirectoryId, id: TopicPartition, outcome: RenameOutcome) -> Vec<Order> {
        let waiting = self.disks.names(directory).end_rename(id, outcome);
        self.retry_names(waiting)
    }

    /// The orders for another attempt at a replica whose log could not be opened. `None` while its directory is busy.
    pub fn host_again(&mut self, id: TopicPartition) -> Option<Vec<Order>> {
        let entry = self.replicas.get(&id).filter(|entry| !entry.is_deferred)?;
        let name = self.disks.names(entry.directory).settled_name(id)?;
        let host = Order::Host(NamedPartition { id, name }, entry.view.clone()?);
        Some([host].into_iter().chain(self.waiting_move(id)).collect())
    }

    fn retry_names(&mut self, waiting: BTreeSet<TopicPartition>) -> Vec<Order> {
        let mut orders = Vec::new();
        for id in waiting {
            let order = self.take_name(id);
            let is_new = matches!(order, Some(Order::Host(..)));
            orders.extend(order.into_iter().chain(self.waiting_move(id).filter(|_| is_new)));
        }
        orders
    }

    /// The order that creates a replica's directory or gives it the right name, if that is needed and possible now.
    fn take_name(&mut self, id: TopicPartition) -> Option<Order> {
        let entry = self.replicas.get_mut(&id)?;
        if !entry.is_deferred {
            let name = self.disks.names(entry.directory).begin_rename(id, &entry.name)?;
            return Some(Order::Rename(NamedPartition { id, name }));
        }
        let skips_wait = is_planted(Bug::HostBeforeRename) && self.moving.contains(&id);
        let claimed = self.disks.names(entry.directory).claim(id, &entry.name);
        let name = claimed.or_else(|| skips_wait.then(|| Arc::clone(&entry.name)))?;
        entry.is_deferred = false;
        Some(Order::Host(NamedPartition { id, name }, entry.view.clone()?))
    }

    /// Ends all roles, but leaves the logs alone until the broker has registered again. Restored metadata may not list
    /// replicas that have moved here, and the registration must report their logs.
    fn suspend(&mut self, image: &Image) -> Changes {
        self.image = None;
        self.topics.retain(|&topic, _| image.topic(topic).is_some());
        let mut changes = Changes::default();
        for (&id, entry) in &mut self.replicas {
            let Some(view) = &mut entry.view else { continue };
            Arc::make_mut(view).brokers.remove(&self.node);
            if !entry.is_deferred {
                changes.orders.push(Order::Update(id, Arc::clone(view)));
            }
        }
        changes
    }

    fn is_registered_in(&self, image: &Image) -> bool {
        let Some(broker) = image.broker(self.node) else {
            return false;
        };
        Some(broker.epoch) == self.broker_epoch || (is_planted(Bug::LeadUnregistered) && self.knows_all(image))
    }

    fn knows_all(&self, image: &Image) -> bool {
        self.replicas.keys().all(|id| image.topic(id.topic).is_some())
    }

    /// Resolves the settings of new, renamed and reconfigured topics, and returns these topics.
    fn configure(&mut self, image: &Image, delta: &Delta) -> Vec<Arc<Topic>> {
        for topic in &delta.topics_deleted {
            self.topics.remove(&topic.id);
        }
        let topics: Vec<Arc<Topic>> = if delta.configs.contains(&Resource::ClusterDefaults) {
            image.topics().values().cloned().collect()
        } else {
            let named = delta.configs.iter().filter_map(|resource| match resource {
                Resource::Topic(name) => image.topic_by_name(name),
                Resource::Broker(_) | Resource::ClusterDefaults | Resource::Group(_) => None,
            });
            let reconfigured = named.filter(|topic| self.topics.contains_key(&topic.id));
            delta
                .topics_created
                .iter()
                .chain(&delta.topics_renamed)
                .chain(reconfigured)
                .cloned()
                .collect()
        };
        for topic in &topics {
            let configured = Configured {
                settings: replication_settings(image, &image.effective_config(&topic.name)),
                throttled: image.throttled_replicas(&topic.name),
                at: image.applied_index(),
            };
            self.topics.insert(topic.id, configured);
        }
        topics
    }

    fn compare_each(&mut self, pass: &mut Pass<'_>, partitions: Vec<TopicPartition>) {
        for id in partitions {
            if let Some(topic) = pass.image.topic(id.topic)
                && let Some(state) = topic.partition(id.partition)
            {
                self.compare(pass, topic, id.partition, state);
            }
        }
    }

    fn compare_topic(&mut self, pass: &mut Pass<'_>, topic: &Topic) {
        for (state, number) in topic.partitions.iter().zip(0..) {
            self.compare(pass, topic, PartitionId(number), state);
        }
    }

    /// Compares all partitions except those whose state has changed, which the pass has compared already.
    fn compare_unchanged(&mut self, pass: &mut Pass<'_>, before: &Image) {
        for topic in pass.image.topics().values() {
            let old = before.topic(topic.id);
            for (state, number) in topic.partitions.iter().zip((0..).map(PartitionId)) {
                if old.and_then(|old| old.partition(number)).is_none_or(|old| old == state) {
                    self.compare(pass, topic, number, state);
                }
            }
        }
    }

    /// Compares one partition of the image with the view that its replica has.
    fn compare(&mut self, pass: &mut Pass<'_>, topic: &Topic, number: PartitionId, state: &PartitionState) {
        let id = TopicPartition {
            topic: topic.id,
            partition: number,
        };
        if let Some(disposal) = disposal_of(state, self.node) {
            // The log may hold the only copy of the records that an unclean election lost.
            let has_log = self.replicas.contains_key(&id) || self.disks.found.contains_key(&id);
            let is_needed = has_log && pass.image.was_passed_over(id, self.node);
            let disposal = if is_needed { Disposal::Stray } else { disposal };
            self.discard_found(pass, id, disposal);
            return pass.changes.orders.extend(self.release(id, disposal));
        }
        if self.is_misplaced(id, state) {
            pass.changes.orders.extend(self.release(id, Disposal::Stray));
        }
        let Some(configured) = self.topics.get(&topic.id) else {
            return;
        };
        if state.is_moving() {
            self.moving.insert(id);
        } else {
            self.moving.remove(&id);
        };
        let rules = ThrottleRules {
            node: self.node,
            image: pass.image,
            rates: self.rates,
            listed: &configured.throttled,
        };
        let mirrored = pass.image.mirrored_partition(id);
        let view = PartitionView {
            throttles: rules.throttles(id, state),
            access: access_of(pass.image, id),
            sealing_epoch: mirrored.and_then(|mirrored| mirrored.sealing_epoch),
            tier: tier_of(pass.image, id),
            is_changing_directory: pass.image.directory_target(id, self.node).is_some(),
            log_demand: pass.image.log_request(topic, state, self.node).map(demand_for),
            ..view_of(pass.image, state, configured.settings)
        };
        let entry = self.replicas.get_mut(&id);
        if view.leader == Some(self.node) {
            let before = entry.as_ref().and_then(|entry| entry.view.as_deref());
            pass.changes.counts.add(before, &view);
        }
        match entry {
            Some(entry) if entry.view.as_deref() == Some(&view) && entry.configured_at == configured.at => {}
            Some(entry) => {
                let view = pass.views.share(view);
                if !entry.is_deferred {
                    pass.changes.orders.push(Order::Update(id, Arc::clone(&view)));
                }
                entry.view = Some(view);
                if std::mem::replace(&mut entry.configured_at, configured.at) != configured.at {
                    entry.name = directory_name(&topic.name, number).into();
                    pass.changes.orders.extend(self.take_name(id));
                }
            }
            None => {
                let entry = Entry {
                    view: Some(pass.views.share(view)),
                    configured_at: configured.at,
                    is_deferred: true,
                    ..Entry::new(directory_name(&topic.name, number).into())
                };
                self.begin(pass, id, state, entry);
            }
        }
        self.place(pass, id, state);
    }

    /// Removes a replica. A deferred replica has no directory yet, so it needs no order.
    fn release(&mut self, id: TopicPartition, disposal: Disposal) -> Option<Order> {
        self.moving.remove(&id);
        let entry = self.replicas.remove(&id).filter(|entry| !entry.is_deferred)?;
        let name = self.disks.names(entry.directory).begin_release(id)?;
        Some(Order::Release(NamedPartition { id, name }, disposal))
    }

    /// Releases the replicas whose partitions the image lacks. A topic that this broker knew as deleted has been purged.
    fn release_missing(&mut self, pass: &mut Pass<'_>, disposal: Disposal) {
        let mut missing = Vec::new();
        let found = self.disks.found.values().flatten().map(|log| &log.partition);
        let hosted = self.replicas.iter().map(|(&id, entry)| (id, &entry.name));
        for (id, name) in hosted.chain(found.map(|log| (log.id, &log.name))) {
            if pass.image.partition(id.topic, id.partition).is_none() {
                let was_deleted = name.rsplit_once('-').is_some_and(|(topic, _)| is_deleted_name(topic));
                // Recovered metadata may never have known the topic.
                let is_purged = was_deleted && !pass.image.has_recovery_hold();
                missing.push((id, if is_purged { Disposal::Delete } else { disposal }));
            }
        }
        for (id, disposal) in missing {
            self.discard_found(pass, id, disposal);
            pass.changes.orders.extend(self.release(id, disposal));
        }
    }
}

/// The fate of a broker's log of this partition; `None` while the broker is a replica.
fn disposal_of(state: &PartitionState, node: NodeId) -> Option<Disposal> {
    if state.replicas.contains(&node) {
        (is_planted(Bug::DeleteBeforeMoveEnds) && !state.target().contains(&node)).then_some(Disposal::Delete)
    } else if state.was_moved_from(node) {
        Some(Disposal::Delete)
    } else {
        Some(Disposal::Stray)
    }
}

/// Whether a broker has changed in a way that shows in a [`PartitionView`].
fn changes_views_of_brokers(delta: &Delta) -> bool {
    let standing = |state: &Option<Arc<BrokerState>>| {
        let state = state.as_ref();
        state.map(|state| {
            let flags = (state.fenced, state.in_controlled_shutdown, state.disk_full);
            let demotion = state.demotion.as_ref();
            let demotion = demotion.map(|mark| (mark.manual, mark.automatic, mark.changed_at_ms));
            (state.epoch, flags, demotion, state.directory_states.clone())
        })
    };
    let mut brokers = delta.brokers.iter();
    brokers.any(|change| standing(&change.before) != standing(&change.after))
}
