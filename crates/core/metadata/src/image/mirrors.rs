//! The links and mirrored topics of an image.

use std::collections::BTreeMap;
use std::sync::Arc;

use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::metadata::{MirrorExclusion, MirrorRule};
use klamm_types::{NodeId, TopicId, TopicPartition, Uuid};

use super::content::default_or_group;
use super::{Image, Resource};
use crate::decide::mix;
use crate::mirror::{BucketOrigin, CopiedRules, Link, MirroredPartition, MirroredTopic, Phase, State};

#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct Mirrors {
    pub links: BTreeMap<String, Arc<Link>>,
    pub topics: BTreeMap<TopicId, Arc<MirroredTopic>>,
    /// By link. No entry is empty.
    pub rules: BTreeMap<String, Arc<CopiedRules>>,
    /// By generation. An origin outlives its link, as the inherited objects do.
    pub origins: BTreeMap<Uuid, Arc<BucketOrigin>>,
}

impl Mirrors {
    pub fn to_records(&self) -> Vec<Record> {
        let origins = self.origins.values();
        let mut records = Vec::from_iter(origins.map(|origin| Record::BucketOrigin(BucketOrigin::clone(origin))));
        for link in self.links.values() {
            records.push(Record::MirrorLink(link.to_message()));
            for topic in &link.excluded {
                records.push(Record::MirrorExclusion(MirrorExclusion {
                    link: link.name.clone(),
                    topic: topic.to_string(),
                    excluded: true,
                }));
            }
        }
        for (link, copied) in &self.rules {
            records.extend(copied.iter().map(|(rule, owner)| {
                Record::MirrorRule(MirrorRule {
                    link: link.clone(),
                    rule: Some(rule.to_message()),
                    owner: Some(owner.into()),
                })
            }));
        }
        for (&topic, mirrored) in &self.topics {
            records.push(Record::MirrorTopic(mirrored.to_message()));
            for (&partition, state) in &mirrored.partitions {
                let key = TopicPartition { topic, partition };
                records.push(Record::MirrorPartition(state.to_message(key)));
            }
        }
        records
    }
}

impl Image {
    /// The links, sorted by name.
    pub fn mirror_links(&self) -> impl ExactSizeIterator<Item = &Arc<Link>> {
        self.mirrors.links.values()
    }

    pub fn mirror_link(&self, name: &str) -> Option<&Arc<Link>> {
        self.mirrors.links.get(name)
    }

    /// Whether a restore from a bucket has begun, but not finished.
    pub fn is_restoring(&self) -> bool {
        self.mirror_links()
            .any(|link| link.is_restoring() && link.restores_cluster())
    }

    /// The generations of other clusters whose objects this cluster may have inherited.
    pub fn bucket_origins(&self) -> impl ExactSizeIterator<Item = &BucketOrigin> {
        self.mirrors.origins.values().map(Arc::as_ref)
    }

    pub fn bucket_origin(&self, generation: Uuid) -> Option<&BucketOrigin> {
        self.mirrors.origins.get(&generation).map(Arc::as_ref)
    }

    /// The cluster or group, and its setting, for the name in a record that is about no single topic or broker.
    pub fn shared_setting(name: &str) -> (Resource, &str) {
        default_or_group(name)
    }

    /// The ACLs that the link has copied.
    pub fn mirror_rules(&self, link: &str) -> Arc<CopiedRules> {
        self.mirrors.rules.get(link).cloned().unwrap_or_default()
    }

    /// The topics of all links, including promoted topics, sorted by id.
    pub fn mirrored_topics(&self) -> impl Iterator<Item = &Arc<MirroredTopic>> {
        self.mirrors.topics.values()
    }

    pub fn topics_of_mirror(&self, link: &str) -> impl Iterator<Item = &Arc<MirroredTopic>> {
        self.mirrored_topics().filter(move |topic| topic.link == link)
    }

    pub fn mirrored_topic(&self, topic: TopicId) -> Option<&Arc<MirroredTopic>> {
        self.mirrors.topics.get(&topic)
    }

    pub fn mirrored_topic_by_name(&self, name: &str) -> Option<&Arc<MirroredTopic>> {
        self.mirrored_topic(*self.topic_ids.get(name)?)
    }

    pub fn mirrored_partition(&self, key: TopicPartition) -> Option<&MirroredPartition> {
        let topic = self.mirrored_topic(key.topic)?;
        self.partition(key.topic, key.partition)?;
        Some(topic.partition(key.partition))
    }

    /// `None` if the topic belongs to no link.
    pub fn mirror_phase(&self, topic: TopicId) -> Option<Phase> {
        self.mirrored_topic(topic).map(|topic| topic.phase)
    }

    pub fn mirror_state(&self, topic: TopicId) -> Option<State> {
        let topic = self.mirrored_topic(topic)?;
        Some(match topic.phase {
            Phase::Copying if topic.excluded => State::Excluded,
            Phase::Copying if topic.source_deleted => State::SourceDeleted,
            Phase::Copying if topic.failure().is_some() => State::Failed,
            Phase::Copying if self.mirror_link(&topic.link)?.paused => State::Paused,
            Phase::Copying => State::Copying,
            Phase::Promoting => State::Promoting,
            Phase::Sealing => State::Sealing,
            Phase::Promoted => State::Promoted,
        })
    }

    /// Whether the partition's leader should fetch from the source.
    pub fn is_copying(&self, key: TopicPartition) -> bool {
        self.mirrored_topic(key.topic).is_some_and(|topic| {
            topic.follows_source()
                && !topic.is_left_out()
                && topic.partition(key.partition).failure.is_none()
                && self.mirror_link(&topic.link).is_some_and(|link| !link.paused)
        })
    }

    /// Why clients may not change the topic, and what to do. The error code for this text is POLICY_VIOLATION.
    pub fn mirror_write_refusal(&self, topic: TopicId) -> Option<String> {
        let topic = self.mirrored_topic(topic)?;
        let MirroredTopic { name, link, phase, .. } = topic.as_ref();
        if topic.is_left_out() {
            return Some(format!(
                "The topic '{name}' is a read-only copy that the mirror '{link}' no longer updates. \
                 `klamm mirror failover {link} --topics {name}` makes it writable."
            ));
        }
        if *phase != Phase::Promoted && self.mirror_link(link).is_some_and(|link| link.restores()) {
            return Some(format!(
                "The topic '{name}' is read-only until its restore has finished. \
                 `klamm mirror status {link}` shows the progress."
            ));
        }
        (*phase != Phase::Promoted).then(|| {
            format!(
                "The topic '{name}' is read-only because the mirror '{link}' copies it from another cluster. \
                 `klamm mirror promote {link}` makes it writable."
            )
        })
    }

    /// The link that would mirror a source topic with this name. Such a topic must not be created automatically.
    pub fn mirror_claiming(&self, topic: &str) -> Option<&Arc<Link>> {
        self.mirror_links().find(|link| link.wants(topic))
    }

    /// The broker that runs the link's task. With rendezvous hashing, the loss of another broker does not move the task.
    pub fn mirror_task_broker(&self, link: &str) -> Option<NodeId> {
        let seed = mix(self.mirror_link(link)?.id);
        let candidates = self.brokers.keys().copied().filter(|&broker| self.may_lead(broker));
        candidates.max_by_key(|broker| mix(seed ^ u64::from(broker.0.unsigned_abs())))
    }
}
