//! The partitions that a cut goes through, with their leaders according to one image.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata::Image;
use klamm_metadata::config::{OFFSETS_TOPIC, SCHEMAS_TOPIC, TRANSACTIONS_TOPIC, is_internal_topic};
use klamm_metadata::image::Topic;
use klamm_types::{LeaderEpoch, NodeId, PartitionId, TopicId, TopicPartition};

use super::Obstacle;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    pub topics: BTreeMap<TopicId, CutTopic>,
    /// The leaders of `__transaction_state`, by partition number.
    pub shards: Vec<Leadership>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CutTopic {
    pub name: Arc<str>,
    pub stage: Stage,
    /// By partition number. The cut leaves out a partition without a leader.
    pub leaders: Vec<Option<Leadership>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Leadership {
    pub leader: NodeId,
    pub epoch: LeaderEpoch,
}

/// When a topic's ends are read. A record can refer to any record of a later stage.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    Groups,
    /// Applications such as Kafka Connect keep their positions in compacted topics.
    Compacted,
    Records,
    Schemas,
}

/// Whether a restore point names the topic, with or without its records.
pub fn is_listed(topic: &str) -> bool {
    topic == OFFSETS_TOPIC || !is_internal_topic(topic)
}

impl Layout {
    /// # Errors
    /// A transaction coordinator has no leader, so nobody knows which commits are under way.
    pub fn of(image: &Image) -> Result<Layout, Obstacle> {
        let mut topics = BTreeMap::new();
        for topic in image.live_topics().filter(|topic| image.is_backed_up(&topic.name)) {
            let stage = match &*topic.name {
                OFFSETS_TOPIC => Stage::Groups,
                SCHEMAS_TOPIC => Stage::Schemas,
                name if image.effective_config(name).cleanup_compact => Stage::Compacted,
                _ => Stage::Records,
            };
            let (name, leaders) = (Arc::clone(&topic.name), leaders(topic).collect());
            topics.insert(topic.id, CutTopic { name, stage, leaders });
        }
        let shards = image.topic_by_name(TRANSACTIONS_TOPIC).into_iter();
        let shards = shards.flat_map(|topic| leaders(topic)).enumerate();
        let shards = shards
            .map(|(number, shard)| shard.ok_or_else(|| Obstacle::NoLeader(format!("{TRANSACTIONS_TOPIC}-{number}"))))
            .collect::<Result<_, _>>()?;
        Ok(Layout { topics, shards })
    }

    /// The partitions that have a leader.
    pub fn partitions(&self) -> impl Iterator<Item = (TopicPartition, Stage, Leadership)> {
        self.all()
            .filter_map(|(key, stage, leadership)| Some((key, stage, leadership?)))
    }

    pub fn leaderless(&self) -> impl Iterator<Item = TopicPartition> {
        self.all()
            .filter_map(|(key, _, leadership)| leadership.is_none().then_some(key))
    }

    pub fn all(&self) -> impl Iterator<Item = (TopicPartition, Stage, Option<Leadership>)> {
        self.topics.iter().flat_map(|(&topic, cut)| {
            let numbered = (0..).map(PartitionId).zip(&cut.leaders);
            numbered.map(move |(partition, &leadership)| (TopicPartition { topic, partition }, cut.stage, leadership))
        })
    }

    /// The partition as messages name it.
    pub fn name(&self, key: TopicPartition) -> String {
        match self.topics.get(&key.topic) {
            Some(topic) => format!("{}-{}", topic.name, key.partition),
            None => key.to_string(),
        }
    }
}

fn leaders(topic: &Topic) -> impl Iterator<Item = Option<Leadership>> {
    topic.partitions.iter().map(|state| {
        let epoch = state.leader_epoch;
        state.leader.map(|leader| Leadership { leader, epoch })
    })
}
