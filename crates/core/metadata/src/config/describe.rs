//! Settings as DescribeConfigs returns them: the effective value, its source, and its synonyms.

use klamm_types::NodeId;

use super::group_table::GROUP_SETTINGS;
use super::table::{self, Kind, TOPIC_SETTINGS};
use crate::image::{Image, Resource};

/// Where a value comes from, with Kafka's numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    Topic,
    Broker,
    ClusterDefault,
    /// The settings with which the broker was started.
    Node,
    Default,
    Logger,
    Group,
}

impl ConfigSource {
    pub fn number(self) -> i8 {
        match self {
            ConfigSource::Topic => 1,
            ConfigSource::Broker => 2,
            ConfigSource::ClusterDefault => 3,
            ConfigSource::Node => 4,
            ConfigSource::Default => 5,
            ConfigSource::Logger => 6,
            ConfigSource::Group => 8,
        }
    }
}

/// A setting with its effective value. No setting here is sensitive or read-only.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: &'static str,
    pub value: String,
    pub source: ConfigSource,
    pub kind: Kind,
    /// Most specific first. The first one is in effect.
    pub synonyms: Vec<ConfigSynonym>,
    pub doc: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: &'static str,
    pub value: String,
    pub source: ConfigSource,
}

/// Kafka derives the defaults of these from keys in other units, so their own keys are not listed as default synonyms.
const WITHOUT_DEFAULT_SYNONYM: &[&str] = &["retention.ms", "segment.ms", "segment.jitter.ms", "flush.ms"];

impl Image {
    /// All effective settings of a topic of this name, sorted by name.
    pub fn describe_topic(&self, topic: &str) -> Vec<ConfigEntry> {
        let resource = Resource::Topic(topic.into());
        TOPIC_SETTINGS
            .iter()
            .filter(|setting| self.describes(&resource, setting.name))
            .map(|setting| {
                let mut synonyms = Vec::new();
                if let Some(value) = self.config(&resource, setting.name) {
                    synonyms.push(synonym(setting.name, value, ConfigSource::Topic));
                }
                if let Some(name) = setting.cluster_name {
                    synonyms.extend(self.cluster_synonyms(self.cluster_name_for(topic, name)));
                    if !WITHOUT_DEFAULT_SYNONYM.contains(&setting.name) {
                        synonyms.push(synonym(name, setting.default, ConfigSource::Default));
                    }
                }
                entry((setting.name, setting.kind, setting.doc), setting.default, synonyms)
            })
            .collect()
    }

    /// All effective cluster-wide settings, sorted by name. Brokers show them together with the settings of their own
    /// files.
    pub fn describe_cluster(&self) -> Vec<ConfigEntry> {
        let mut entries: Vec<ConfigEntry> = table::cluster_names()
            .filter_map(table::cluster_setting)
            .map(|setting| {
                let mut synonyms = self.cluster_synonyms(setting.name);
                synonyms.push(synonym(
                    setting.name,
                    self.built_in_default(&setting),
                    ConfigSource::Default,
                ));
                entry((setting.name, setting.kind, setting.doc), setting.default, synonyms)
            })
            .collect();
        entries.sort_by_key(|entry| entry.name);
        entries
    }

    /// All effective settings of a group, whether or not it exists, as `broker` applies them. `of_node` returns the
    /// value of a node's setting and whether that is the default.
    pub fn describe_group(
        &self,
        group: &str,
        broker: NodeId,
        of_node: impl Fn(&str) -> Option<(String, bool)>,
    ) -> Vec<ConfigEntry> {
        let resource = Resource::Group(group.into());
        let entries = GROUP_SETTINGS.iter().map(|setting| {
            let mut synonyms = Vec::new();
            if let Some(value) = self.config(&resource, setting.name) {
                synonyms.push(synonym(setting.name, value, ConfigSource::Group));
            }
            if let Some(name) = setting.fallback {
                if table::cluster_setting(name).is_some() {
                    synonyms.extend(self.cluster_synonyms(name));
                } else {
                    synonyms.extend(self.broker_synonyms(broker, name));
                    if let Some((value, false)) = of_node(name) {
                        synonyms.push(synonym(name, &value, ConfigSource::Node));
                    }
                }
            }
            let default_name = setting.fallback.unwrap_or(setting.name);
            synonyms.push(synonym(default_name, setting.default, ConfigSource::Default));
            entry((setting.name, setting.kind, setting.doc), setting.default, synonyms)
        });
        entries.collect()
    }

    /// The cluster defaults that were set, as DescribeConfigs returns them for BROKER with an empty name.
    pub fn describe_cluster_defaults(&self) -> Vec<ConfigEntry> {
        let mut entries = self.describe_cluster();
        entries.retain(|entry| entry.source == ConfigSource::ClusterDefault);
        entries
    }

    /// The values that a broker setting was given at run time, in order of precedence.
    fn broker_synonyms(&self, broker: NodeId, name: &'static str) -> Vec<ConfigSynonym> {
        let sources = [
            (Resource::Broker(broker), ConfigSource::Broker),
            (Resource::ClusterDefaults, ConfigSource::ClusterDefault),
        ];
        sources
            .iter()
            .filter_map(|(resource, source)| Some(synonym(name, self.config(resource, name)?, *source)))
            .collect()
    }

    /// The values that a cluster-wide setting was given, in order of precedence.
    fn cluster_synonyms(&self, name: &'static str) -> Vec<ConfigSynonym> {
        let sources = [
            (
                self.config(&Resource::ClusterDefaults, name),
                ConfigSource::ClusterDefault,
            ),
            (self.static_default(name), ConfigSource::Node),
        ];
        sources
            .into_iter()
            .filter_map(|(value, source)| Some(synonym(name, value?, source)))
            .collect()
    }
}

fn synonym(name: &'static str, value: &str, source: ConfigSource) -> ConfigSynonym {
    ConfigSynonym {
        name,
        value: value.to_string(),
        source,
    }
}

fn entry(
    (name, kind, doc): (&'static str, Kind, &'static str),
    default: &str,
    synonyms: Vec<ConfigSynonym>,
) -> ConfigEntry {
    let (value, source) = match synonyms.first() {
        Some(first) => (first.value.clone(), first.source),
        None => (default.to_string(), ConfigSource::Default),
    };
    ConfigEntry {
        name,
        value,
        source,
        kind,
        synonyms,
        doc,
    }
}
