//! A node's settings as DescribeConfigs lists them: its own, followed by Kafka's names.

use klamm_broker::backend::{NodeSetting, SettingKind};
use klamm_kafka_settings::{DESCRIBED, Described, TIERED_STORAGE};

use crate::config::{NodeConfig, SETTINGS};

/// Kafka's way to write "no limit" in a setting of the type double.
const DOUBLE_MAX: &str = "1.7976931348623157E308";

pub(crate) fn entries(config: &NodeConfig) -> Vec<NodeSetting> {
    let mut entries = own_entries(config);
    for (key, value) in config.budgets().settings() {
        let name = key.replace('_', ".");
        if let Some(derived) = entries
            .iter_mut()
            .find(|entry| entry.name == name && entry.value == entry.default)
        {
            derived.value = Some(value.to_string());
            derived.default = derived.value.clone();
        }
    }
    for kafka in DESCRIBED.iter() {
        let kind = kind(kafka.kind);
        match entries.iter_mut().find(|entry| entry.name == kafka.name) {
            Some(own) => own.kind = kind,
            None => {
                let (value, default) = value_and_default(kafka, config, &entries);
                entries.push(NodeSetting {
                    name: kafka.name.to_owned(),
                    value,
                    default,
                    kind,
                    documentation: kafka.doc.clone(),
                });
            }
        }
    }
    entries
}

fn own_entries(config: &NodeConfig) -> Vec<NodeSetting> {
    let settings = SETTINGS.iter().zip(config.values());
    settings
        .map(|(setting, (name, value))| NodeSetting {
            name: name.replace('_', "."),
            // An unset secret equals its default, so it is not reported as configured.
            default: (!setting.is_secret() || !value.is_empty()).then(setting.default),
            value: (!setting.is_secret()).then_some(value),
            kind: match (setting.kind)() {
                _ if setting.is_secret() => SettingKind::Password,
                "integer" => SettingKind::Long,
                "number" => SettingKind::Double,
                "list" => SettingKind::List,
                _ => SettingKind::String,
            },
            documentation: setting.text.trim().to_owned(),
        })
        .collect()
}

fn value_and_default(kafka: &Described, config: &NodeConfig, own: &[NodeSetting]) -> (Option<String>, Option<String>) {
    if let Some(name) = kafka.node_key.map(|key| key.replace('_', "."))
        && let Some(own) = own.iter().find(|entry| entry.name == name)
    {
        let in_kafkas_form = |value: &Option<String>| match value.as_deref() {
            Some("0") if kafka.kind == "double" => Some(DOUBLE_MAX.to_owned()),
            _ => value.clone(),
        };
        return (in_kafkas_form(&own.value), in_kafkas_form(&own.default));
    }
    let given = match kafka.name {
        TIERED_STORAGE => config.bucket_url.is_some().then_some("true"),
        name => config.kafka_values.get(name).map(String::as_str),
    };
    // A value that equals the default would not be reported as configured.
    let default = kafka.default.filter(|default| Some(*default) != given);
    (given.or(default).map(str::to_owned), default.map(str::to_owned))
}

fn kind(name: &str) -> SettingKind {
    match name {
        "boolean" => SettingKind::Boolean,
        "short" => SettingKind::Short,
        "int" => SettingKind::Int,
        "long" => SettingKind::Long,
        "double" => SettingKind::Double,
        "list" => SettingKind::List,
        _ => SettingKind::String,
    }
}
