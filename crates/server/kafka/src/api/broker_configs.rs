//! Combines a node's own settings with the broker settings in the metadata, for DescribeConfigs.

use klamm_broker::backend::{NodeSetting, SettingKind};
use klamm_metadata::Image;
use klamm_metadata::config::{Bounds, BrokerSetting, ConfigSource, Kind, broker_setting, broker_settings};
use klamm_metadata::image::Resource;
use klamm_types::NodeId;

/// One setting of a broker.
#[derive(Clone)]
pub(super) struct BrokerEntry {
    pub name: String,
    /// The value from each source, in order of precedence. Secrets have no value.
    pub values: Vec<(Option<String>, ConfigSource)>,
    pub read_only: bool,
    /// Kafka's number for the type.
    pub kind: i8,
    pub is_sensitive: bool,
    pub documentation: String,
}

impl BrokerEntry {
    pub fn logger(name: &str, level: String) -> BrokerEntry {
        BrokerEntry {
            name: name.to_owned(),
            values: vec![(Some(level), ConfigSource::Logger)],
            read_only: false,
            kind: Kind::String.number(),
            is_sensitive: false,
            documentation: String::new(),
        }
    }
}

/// All settings of this broker, except those that are the same in the whole cluster. Kafka omits a setting that
/// has neither a value nor a default, such as an unset throttle, and its tools fail to parse a null. Klamm's commands
/// and console offer such settings, so they get them `with_unset`.
pub(super) fn of_broker(image: &Image, id: NodeId, node: &[NodeSetting], with_unset: bool) -> Vec<BrokerEntry> {
    let sources = [
        (Resource::Broker(id), ConfigSource::Broker),
        (Resource::ClusterDefaults, ConfigSource::ClusterDefault),
    ];
    let mut entries = Vec::new();
    for setting in node {
        let own = from_node(setting);
        let Some(dynamic) = broker_setting(&setting.name) else {
            entries.push(own);
            continue;
        };
        let mut entry = from_metadata(image, dynamic, &sources);
        // An override is listed under one name only, because tools send the overrides back in AlterConfigs.
        if entry.name != own.name && entry.values.is_empty() {
            entries.push(BrokerEntry {
                read_only: false,
                ..own.clone()
            });
        }
        let values = own.values.into_iter();
        entry
            .values
            .extend(values.map(|(value, source)| (in_kafkas_form(dynamic, value), source)));
        entry.documentation = format!("{} {}", own.documentation, dynamic.doc).trim().to_owned();
        entries.push(entry);
    }
    let is_listed = |name| node.iter().any(|setting| setting.name == name);
    for setting in broker_settings().filter(|setting| setting.node_name.is_none() && !is_listed(setting.name)) {
        let mut entry = from_metadata(image, setting, &sources);
        let default = setting
            .default
            .map(|value| (Some(value.to_owned()), ConfigSource::Default));
        entry.values.extend(default);
        if with_unset || !entry.values.is_empty() {
            entries.push(entry);
        }
    }
    entries
}

/// A node's rates use 0 for no limit. Where Kafka's setting must be positive, Kafka uses the largest number.
fn in_kafkas_form(setting: &BrokerSetting, value: Option<String>) -> Option<String> {
    match (setting.bounds, value.as_deref()) {
        (Bounds::Range(1, i64::MAX), Some("0")) => Some(i64::MAX.to_string()),
        _ => value,
    }
}

/// The broker settings that were set for all brokers.
pub(super) fn of_cluster(image: &Image) -> Vec<BrokerEntry> {
    let sources = [(Resource::ClusterDefaults, ConfigSource::ClusterDefault)];
    let entries = broker_settings().map(|setting| from_metadata(image, setting, &sources));
    entries.filter(|entry| !entry.values.is_empty()).collect()
}

fn from_metadata(image: &Image, setting: &BrokerSetting, sources: &[(Resource, ConfigSource)]) -> BrokerEntry {
    let values = sources.iter().filter_map(|(resource, source)| {
        let value = image.config(resource, setting.name)?;
        Some((Some(value.to_owned()), *source))
    });
    BrokerEntry {
        name: setting.name.to_owned(),
        values: values.collect(),
        read_only: false,
        kind: setting.kind.number(),
        is_sensitive: false,
        documentation: setting.doc.to_owned(),
    }
}

fn from_node(setting: &NodeSetting) -> BrokerEntry {
    let mut values = Vec::new();
    if setting.value != setting.default {
        values.push((setting.value.clone(), ConfigSource::Node));
    }
    if setting.default.is_some() {
        values.push((setting.default.clone(), ConfigSource::Default));
    }
    BrokerEntry {
        name: setting.name.clone(),
        values,
        read_only: true,
        kind: kind_number(setting.kind),
        is_sensitive: setting.kind == SettingKind::Password,
        documentation: setting.documentation.clone(),
    }
}

/// Kafka's number for the type of a setting.
fn kind_number(kind: SettingKind) -> i8 {
    match kind {
        SettingKind::Boolean => 1,
        SettingKind::String => 2,
        SettingKind::Int => 3,
        SettingKind::Short => 4,
        SettingKind::Long => 5,
        SettingKind::Double => 6,
        SettingKind::List => 7,
        SettingKind::Password => 9,
    }
}
