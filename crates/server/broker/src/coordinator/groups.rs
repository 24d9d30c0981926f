//! The coordinators of groups: what they know of topics and settings, and what they do besides answering calls.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_coordinator::serving::Unwritable;
use klamm_coordinator::{Change, Serving, Settings, Shard, Topics, TopicsAge, history};
use klamm_metadata::Image;
use klamm_metadata::access::AccessRules;
use klamm_metadata::config::{BrokerOverrides, GroupConfig, StreamsConfig};
use klamm_metadata::image::Topic;
use klamm_types::{LeaderEpoch, NodeId, TopicId};
use tokio::sync::watch;
use tokio::time::Interval;

use super::kind::Kind;
use super::load::Source;
use super::{Inner, OFFSETS_TOPIC, TRANSACTIONS_TOPIC};

/// How often partitions without an owner are looked for.
const LOOK_INTERVAL: Duration = Duration::from_secs(5);

/// What decisions depend on besides the shard's own state.
#[derive(Clone, Debug)]
pub(super) struct Surroundings {
    pub settings: Arc<Settings>,
    pub topics: Arc<Topics>,
    /// The leader epochs of `__consumer_offsets` in the same image.
    pub epochs: Arc<[LeaderEpoch]>,
    /// One shard's share of `klamm.max.transactional.ids`.
    pub transactional_ids_max: usize,
}

impl Surroundings {
    /// What a leader in this epoch may conclude from a missing topic. The image published here may be older than the
    /// one that made this broker the leader.
    fn topics_age(&self, source: &Source) -> TopicsAge {
        let number = usize::try_from(source.partition.partition.0).ok();
        let published = number.and_then(|number| self.epochs.get(number));
        TopicsAge::of(published.copied(), source.leader_epoch)
    }
}

/// The surroundings of one shard of groups.
pub(super) struct Groups {
    inner: Arc<Inner>,
    surroundings: watch::Receiver<Surroundings>,
    watch: history::Watch,
    look: Interval,
    has_groups: bool,
}

impl Groups {
    pub fn new(inner: &Arc<Inner>, surroundings: &watch::Receiver<Surroundings>) -> Groups {
        Groups {
            inner: inner.clone(),
            surroundings: surroundings.clone(),
            watch: history::Watch::new(inner.config.unowned_warning_delay),
            look: tokio::time::interval(LOOK_INTERVAL),
            has_groups: false,
        }
    }

    /// Looks for partitions that a group reads but no member owns: the group looks alive while its lag grows.
    fn look_for_unowned(&mut self, source: &Source, shard: &Shard) {
        let entries = self.watch.observe(source.at(), shard);
        for entry in &entries {
            if let history::Happened::Unowned { topic, partitions, .. } = &entry.happened {
                self.inner.metrics.unowned_partitions.add(partitions.len() as u64);
                tracing::warn!(
                    group = entry.group,
                    topic,
                    ?partitions,
                    "partitions with committed offsets have no owner"
                );
            }
        }
        self.inner.write_history(entries);
    }
}

/// What a shard of groups learns besides calls and the time.
pub(super) enum News {
    Surroundings,
    /// It is time to look for partitions without an owner.
    Look,
}

impl Kind for Groups {
    type Shard = Shard;
    type News = News;

    const TOPIC: &'static str = OFFSETS_TOPIC;

    fn begin(&mut self, source: &Source) -> Shard {
        let surroundings = self.surroundings.borrow_and_update().clone();
        let age = surroundings.topics_age(source);
        let mut shard = Shard::new(surroundings.settings, surroundings.topics.clone());
        shard.set_topics(surroundings.topics, age);
        shard
    }

    fn look(&mut self, _: &Source, shard: &Shard) {
        self.has_groups = shard.groups().next().is_some();
    }

    async fn news(&mut self) -> Option<News> {
        tokio::select! {
            changed = self.surroundings.changed() => changed.ok().map(|()| News::Surroundings),
            _ = self.look.tick(), if self.has_groups => Some(News::Look),
        }
    }

    fn take(&mut self, source: &Source, core: &mut Serving<Shard>, news: News) -> Result<(), Unwritable> {
        match news {
            News::Surroundings => {
                let new = self.surroundings.borrow_and_update().clone();
                let age = new.topics_age(source);
                core.surroundings_changed(source.at(), new.settings, new.topics, age)?;
            }
            News::Look => self.look_for_unowned(source, core.shard()),
        }
        Ok(())
    }

    fn observe(&mut self, _: &[Change]) {}

    fn carry_out(&mut self, _: &Source, entries: Vec<history::Entry>) {
        self.inner.write_history(entries);
    }
}

/// The metadata that the shards have been given.
#[derive(Default)]
pub(super) struct Seen {
    node: NodeId,
    overrides: BrokerOverrides,
    topics: BTreeMap<TopicId, Arc<Topic>>,
    /// A partition is in the racks of its brokers.
    racks: BTreeMap<NodeId, String>,
    cluster_settings: Option<(i32, usize, usize)>,
    groups: BTreeMap<String, (GroupConfig, StreamsConfig)>,
    streams: StreamsConfig,
    access: Arc<AccessRules>,
}

impl Seen {
    pub fn new(node: NodeId) -> Seen {
        Seen {
            node,
            ..Seen::default()
        }
    }

    /// Whether a topic, a broker's rack, a setting or an ACL has changed. A topic that did not change between
    /// two images is the same allocation in both.
    pub fn has_news(&self, image: &Image) -> bool {
        let topics = image.topics();
        let mut pairs = topics.values().zip(self.topics.values());
        topics.len() != self.topics.len()
            || *image.shared_access() != self.access
            || !pairs.all(|(one, other)| Arc::ptr_eq(one, other))
            || !racks(image).eq(self.racks.iter().map(|(node, rack)| (*node, rack.as_str())))
            || self.overrides != image.broker_overrides(self.node)
            || self.cluster_settings != Some(cluster_settings(image))
            || self.streams != image.streams_config(None)
            || !groups(image).eq(self.groups.iter().map(|(name, config)| (name.as_str(), config.clone())))
    }

    fn see(&mut self, image: &Image) {
        self.topics = image.topics().clone();
        self.racks = racks(image).map(|(node, rack)| (node, rack.to_owned())).collect();
        self.overrides = image.broker_overrides(self.node);
        self.access = Arc::clone(image.shared_access());
        self.cluster_settings = Some(cluster_settings(image));
        self.streams = image.streams_config(None);
        self.groups = groups(image).map(|(name, config)| (name.to_owned(), config)).collect();
    }

    pub fn look(&mut self, inner: &Inner) -> Surroundings {
        let image = inner.published.image();
        self.see(&image);
        let (delay, groups_max, transactional_ids_max) = cluster_settings(&image);
        let mut settings = Settings {
            initial_rebalance_delay: Duration::from_millis(u64::try_from(delay).unwrap_or(0)),
            groups_max,
            streams: self.streams.clone(),
            ..overridden(&inner.config.groups, &self.overrides)
        };
        let own = self.groups.iter();
        settings.own = own
            .map(|(name, (config, streams))| (name.clone(), of_group(&settings, config, streams)))
            .collect();
        let offsets = image.topic_by_name(OFFSETS_TOPIC);
        let epochs = offsets.map(|topic| topic.partitions.iter().map(|state| state.leader_epoch).collect());
        Surroundings {
            settings: Arc::new(settings),
            topics: Arc::new(Topics::from_image(&image)),
            epochs: epochs.unwrap_or_default(),
            transactional_ids_max,
        }
    }
}

/// The initial rebalance delay, and one shard's limits on groups and on transactional ids. Names are hashed to shards, so
/// equal shares enforce the cluster's limits without any coordination.
fn cluster_settings(image: &Image) -> (i32, usize, usize) {
    let config = image.cluster_config();
    let shards = |name| {
        image
            .topic_by_name(name)
            .map_or(1, |topic| topic.partitions.len().max(1))
    };
    (
        config.group_initial_rebalance_delay_ms,
        config.max_groups.div_ceil(shards(OFFSETS_TOPIC)),
        config.max_transactional_ids.div_ceil(shards(TRANSACTIONS_TOPIC)),
    )
}

fn groups(image: &Image) -> impl Iterator<Item = (&str, (GroupConfig, StreamsConfig))> {
    let groups = image.group_configs();
    groups.map(|(name, config)| (name, (config, image.streams_config(Some(name)))))
}

/// The node's settings after the changes that were made at run time.
fn overridden(node: &Settings, set: &BrokerOverrides) -> Settings {
    Settings {
        members_max: set.group_members_max.unwrap_or(node.members_max),
        consumer_assignment_interval: set
            .group_consumer_assignment_interval
            .unwrap_or(node.consumer_assignment_interval),
        consumer_members_max: set.group_consumer_members_max.unwrap_or(node.consumer_members_max),
        session_timeout_min: set.group_session_timeout_min.unwrap_or(node.session_timeout_min),
        session_timeout_max: set.group_session_timeout_max.unwrap_or(node.session_timeout_max),
        offset_metadata_bytes_max: set.offset_metadata_bytes_max.unwrap_or(node.offset_metadata_bytes_max),
        offsets_retention: set.offsets_retention.unwrap_or(node.offsets_retention),
        streams_assignment_interval: set
            .group_streams_assignment_interval
            .unwrap_or(node.streams_assignment_interval),
        ..node.clone()
    }
}

/// The node's settings, with the group's own in their place. A heartbeat interval that is set for a group also applies
/// while nothing changes in the group, instead of the node's shorter one.
fn of_group(settings: &Settings, own: &GroupConfig, streams: &StreamsConfig) -> Settings {
    let or = |own: Option<u32>, other: Duration| own.map_or(other, |ms| Duration::from_millis(ms.into()));
    Settings {
        consumer_assignment_interval: or(
            own.consumer_assignment_interval_ms,
            settings.consumer_assignment_interval,
        ),
        consumer_heartbeat_interval: or(own.consumer_heartbeat_interval_ms, settings.consumer_heartbeat_interval),
        consumer_resting_interval: or(
            own.consumer_heartbeat_interval_ms
                .or(own.share_heartbeat_interval_ms)
                .or(own.streams_heartbeat_interval_ms),
            settings.consumer_resting_interval,
        ),
        consumer_session_timeout: or(own.consumer_session_timeout_ms, settings.consumer_session_timeout),
        share_heartbeat_interval: or(own.share_heartbeat_interval_ms, settings.share_heartbeat_interval),
        share_session_timeout: or(own.share_session_timeout_ms, settings.share_session_timeout),
        streams_assignment_interval: or(own.streams_assignment_interval_ms, settings.streams_assignment_interval),
        streams_heartbeat_interval: or(own.streams_heartbeat_interval_ms, settings.streams_heartbeat_interval),
        streams_initial_rebalance_delay: or(
            own.streams_initial_rebalance_delay_ms,
            settings.streams_initial_rebalance_delay,
        ),
        streams_session_timeout: or(own.streams_session_timeout_ms, settings.streams_session_timeout),
        streams: streams.clone(),
        ..settings.clone()
    }
}

fn racks(image: &Image) -> impl Iterator<Item = (NodeId, &str)> {
    let brokers = image.brokers().iter();
    brokers.filter_map(|(node, broker)| Some((*node, broker.rack.as_deref()?)))
}

#[cfg(test)]
mod tests {
    use klamm_metadata::feature::{METADATA_LEVEL, SECURITY_LEVEL};
    use klamm_metadata_records::metadata::metadata_record::Record;
    use klamm_metadata_records::metadata::{AccessRule, Config, FeatureLevel, RegisterBroker, ResourceType};

    use super::*;
    use crate::partitions::tests::harness::Meta;

    fn register(broker_epoch: i64, rack: &str) -> Vec<Record> {
        vec![Record::RegisterBroker(RegisterBroker {
            broker: 1,
            broker_epoch,
            incarnation: klamm_metadata_records::id_bytes(&[1; 16]),
            rack: Some(rack.to_owned()),
            last_unfenced_epoch: -1,
            fenced: true,
            ..Default::default()
        })]
    }

    #[test]
    fn topics_racks_of_brokers_settings_of_groups_and_access_rules_are_news() {
        let (mut meta, mut seen) = (Meta::default(), Seen::default());
        let mut is_news = |meta: &Meta| {
            let image = meta.image();
            let is_news = seen.has_news(&image);
            seen.see(&image);
            is_news
        };
        meta.apply(register(1, "a"));
        assert!(is_news(&meta));
        meta.apply(register(2, "a"));
        assert!(!is_news(&meta));
        meta.apply(register(3, "b"));
        assert!(is_news(&meta));
        meta.create_topic(1, "orders", &[1], &[]);
        assert!(is_news(&meta));
        meta.apply(vec![Record::Config(Config {
            resource_type: ResourceType::Broker.into(),
            name: "group/consumer.session.timeout.ms/readers".to_owned(),
            value: Some("9000".to_owned()),
            ..Default::default()
        })]);
        assert!(is_news(&meta));
        assert!(!is_news(&meta));
        meta.apply(vec![Record::Config(Config {
            resource_type: ResourceType::Broker.into(),
            name: "group.streams.num.standby.replicas".to_owned(),
            value: Some("1".to_owned()),
            ..Default::default()
        })]);
        assert!(is_news(&meta));
        meta.apply(vec![Record::FeatureLevel(FeatureLevel {
            name: METADATA_LEVEL.to_owned(),
            level: SECURITY_LEVEL,
        })]);
        assert!(!is_news(&meta));
        meta.apply(vec![Record::AccessRule(AccessRule {
            resource_type: 2,
            pattern_type: 3,
            operation: 2,
            permission: 3,
            ..Default::default()
        })]);
        assert!(is_news(&meta));
        assert!(!is_news(&meta));
    }

    #[test]
    fn a_group_has_its_own_settings_and_for_the_rest_the_nodes() {
        let node = Settings {
            consumer_heartbeat_interval: Duration::from_secs(7),
            ..Settings::default()
        };
        let own = GroupConfig {
            consumer_session_timeout_ms: Some(9000),
            ..GroupConfig::default()
        };
        let expected = Settings {
            consumer_session_timeout: Duration::from_secs(9),
            streams: StreamsConfig {
                standby_replicas: 2,
                ..StreamsConfig::default()
            },
            ..node.clone()
        };
        assert_eq!(of_group(&node, &own, &expected.streams), expected);
    }
}
