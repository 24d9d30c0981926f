//! The topics in a bucket, and the settings and replication factors of their copies.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata::config::{ConfigSource, SCHEMAS_TOPIC, check_topic_setting, is_internal_topic};
use klamm_metadata::decide::is_marker;
use klamm_metadata::mirror::COPIED_SETTINGS;
use klamm_mirroring::omission::{Kind, Omission};
use klamm_mirroring::settings::{self, SourceSetting};
use klamm_mirroring::topics::Listed;
use klamm_tiering::Manifest;
use klamm_types::{PartitionId, TopicPartition, counted};

use crate::Point;

/// These settings name the old cluster's brokers.
const THROTTLES: &str = ".replication.throttled.replicas";

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceTopic {
    pub listed: Listed,
    /// 0 if it is unknown.
    pub replication_factor: usize,
    pub settings: Vec<SourceSetting>,
    /// Whether the bucket has the topic's records.
    pub has_records: bool,
}

/// How a copy is created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Shape {
    pub settings: BTreeMap<String, String>,
    /// 0 for the cluster's default.
    pub replication_factor: usize,
    pub omitted: Vec<Omission>,
}

/// The topics of a restore point, whose metadata are `image`.
pub fn of_point(point: &Point, image: &Image) -> Vec<SourceTopic> {
    let topics = point.topics.iter().filter(|(_, topic)| !is_internal_topic(&topic.name));
    let topics = topics.map(|(&id, topic)| {
        let states = image.topic(id).map_or(&[][..], |known| &known.partitions);
        let settings = image
            .describe_topic(&topic.name)
            .into_iter()
            .map(|entry| SourceSetting {
                name: entry.name.to_owned(),
                value: entry.value,
                is_override: entry.source == ConfigSource::Topic,
            });
        SourceTopic {
            listed: Listed {
                name: topic.name.clone(),
                id,
                partitions: if topic.is_excluded() {
                    states.len()
                } else {
                    topic.partitions.len()
                },
            },
            replication_factor: states.first().map_or(0, |state| state.replication_factor()),
            settings: settings.collect(),
            has_records: !topic.is_excluded(),
        }
    });
    topics.collect()
}

/// The partitions of the chosen topics that a partial point has not backed up.
pub fn offline(point: &Point, is_chosen: impl Fn(&str) -> bool) -> Vec<Omission> {
    let mut omitted = Vec::new();
    for (key, entry) in point.entries() {
        let topic = &point.topics[&key.topic].name;
        let Some(time) = entry.frozen_at.filter(|_| is_chosen(topic)) else {
            continue;
        };
        let lost = if time.is_none() {
            "all its records are missing".to_owned()
        } else {
            format!("its records after {} are missing", time.utc())
        };
        let reason = format!(
            "the partition had no leader or could not be uploaded, so {lost}, including its part of committed transactions"
        );
        omitted.push(Kind::Offline.missing(format!("{topic}-{}", key.partition), reason));
    }
    omitted
}

/// A manifest lacks the source's defaults, and this cluster's default must not delete records that the source keeps.
pub fn of_manifest(manifest: &Manifest) -> SourceTopic {
    let topic = &manifest.topic;
    let assumed = [
        ("cleanup.policy", "delete"),
        ("retention.bytes", "-1"),
        ("retention.ms", "-1"),
    ];
    let assumed = assumed
        .into_iter()
        .filter(|(name, _)| !topic.settings.contains_key(*name));
    let own = topic
        .settings
        .iter()
        .filter(|(name, _)| !is_marker(name))
        .map(|(name, value)| (name.as_str(), value.as_str()));
    let settings = own.chain(assumed).map(|(name, value)| SourceSetting {
        name: name.to_owned(),
        value: value.to_owned(),
        is_override: topic.settings.contains_key(name),
    });
    SourceTopic {
        listed: Listed {
            name: topic.name.clone(),
            id: manifest.partition.topic,
            partitions: topic.partition_count.try_into().unwrap_or(0),
        },
        replication_factor: 0,
        settings: settings.collect(),
        has_records: true,
    }
}

impl SourceTopic {
    pub fn partitions(&self) -> Vec<TopicPartition> {
        let numbers = (0..).map(PartitionId).take(self.listed.partitions);
        numbers
            .map(|partition| TopicPartition {
                topic: self.listed.id,
                partition,
            })
            .collect()
    }

    pub fn is_tiered(&self) -> bool {
        settings::is_tiered(&self.settings)
    }

    /// The copy in an attached bucket, which has the settings of an ordinary mirror.
    pub fn attached(&self, target: &Image) -> Shape {
        let name = &self.listed.name;
        let selection = settings::select(&self.settings)
            .within_level(target)
            .with_tier(&self.settings, target, name);
        let omitted = selection.omitted.into_iter();
        let omitted = omitted.map(|(setting, reason)| Kind::Setting.omit(format!("{setting} of {name}"), reason));
        let untiered = self.untiered(target).map(|reason| Kind::Topic.warn(name, reason));
        Shape {
            settings: selection.copied,
            replication_factor: 0,
            omitted: omitted.chain(untiered).collect(),
        }
    }

    /// The shape of a restored topic: the source topic's settings, plus the old defaults that protect the records.
    pub fn restored(&self, target: &Image) -> Shape {
        let (topic, mut shape) = (&self.listed.name, Shape::default());
        let (defaults, untiered) = (target.describe_topic(topic), self.untiered(target));
        for SourceSetting {
            name,
            value,
            is_override,
        } in &self.settings
        {
            let is_of_tier = name.starts_with("remote.") || name.starts_with("local.");
            let protects = COPIED_SETTINGS.contains(&name.as_str()) || name.starts_with("klamm.");
            let differs = defaults.iter().any(|ours| ours.name == name && ours.value != *value);
            let is_kept = *is_override || (differs && (protects || (is_of_tier && self.is_tiered())));
            if !is_kept || name.ends_with(THROTTLES) || (is_of_tier && untiered.is_some()) {
                continue;
            }
            match check_topic_setting(name, value) {
                Ok(value) => drop(shape.settings.insert(name.clone(), value)),
                Err(error) => shape
                    .omitted
                    .push(Kind::Setting.missing(format!("{name} of {topic}"), error.to_string())),
            }
        }
        shape
            .omitted
            .extend(untiered.map(|reason| Kind::Tier.missing(topic, reason)));
        // The cluster raises the replication factor of its own topics as brokers join.
        if topic != SCHEMAS_TOPIC {
            shape.replication_factor = self.replication_factor.min(target.brokers().len());
            if shape.replication_factor < self.replication_factor {
                let (replicas, brokers) = (self.replication_factor, counted(target.brokers().len(), "broker"));
                let reason = format!("the topic had {replicas} replicas, but this cluster has only {brokers}");
                shape.omitted.push(Kind::Replicas.missing(topic, reason));
            }
        }
        if !self.has_records {
            let reason = "klamm.backup.enable=false kept its records out of the backup, so it is restored empty and without group offsets";
            shape.omitted.push(Kind::Topic.warn(topic, reason));
        }
        shape
    }

    fn untiered(&self, target: &Image) -> Option<String> {
        let reason = target.lacks_bucket().filter(|_| self.is_tiered())?;
        Some(format!(
            "the topic is tiered, but all its records go to local disks here, because {reason}"
        ))
    }
}
