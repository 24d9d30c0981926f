//! Selects the settings that a mirrored topic takes from its source.
//!
//! Effective values are copied, even if they come from the source's broker defaults. Otherwise this cluster's default
//! retention could delete records that the source keeps.

use std::collections::BTreeMap;

use klamm_metadata::config::check_topic_setting;
use klamm_metadata::mirror::COPIED_SETTINGS;

/// Kafka 3.6 replaced this setting with the two [`TIMESTAMP_LIMITS`].
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
const UNLIMITED: &str = "9223372036854775807";

/// The effective value of a topic setting at the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SourceSetting {
    pub name: String,
    pub value: String,
    /// Whether the value was set for this topic.
    pub is_override: bool,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Selection {
    pub copied: BTreeMap<String, String>,
    /// The reasons, by setting name.
    pub omitted: BTreeMap<String, String>,
}

pub fn select(source: &[SourceSetting]) -> Selection {
    let mut selection = Selection::default();
    for setting in source.iter().filter(|setting| setting.name != TIMESTAMP_DIFFERENCE) {
        let is_listed = COPIED_SETTINGS.contains(&setting.name.as_str());
        if !is_listed && !setting.is_override {
            continue;
        }
        // A broker's `log.retention.hours=-1` may appear as any negative number.
        let is_unlimited = setting.name == "retention.ms" && setting.value.starts_with('-');
        let value = if is_unlimited { "-1" } else { &setting.value };
        let name = setting.name.clone();
        match check_topic_setting(&name, value) {
            Ok(value) if is_listed => selection.copied.insert(name, value),
            Ok(value) => selection
                .omitted
                .insert(name, format!("this cluster's value applies; the source has {value}")),
            Err(error) => selection.omitted.insert(name, error.to_string()),
        };
    }
    if let Some(difference) = source.iter().find(|setting| setting.name == TIMESTAMP_DIFFERENCE) {
        for name in TIMESTAMP_LIMITS {
            if selection.copied.get(name).is_none_or(|value| value == UNLIMITED)
                && let Ok(value) = check_topic_setting(name, &difference.value)
            {
                selection.copied.insert(name.to_owned(), value);
            }
        }
    }
    selection
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn effective_values_are_copied_and_other_overrides_are_reported() {
        let source = [
            ("retention.ms", "-3600000", false),
            ("cleanup.policy", "compact, delete", true),
            ("segment.bytes", "1024", false),
            ("min.insync.replicas", "1", true),
            ("remote.storage.enable", "true", true),
            ("vendor.override", "1", true),
            ("vendor.default", "1", false),
            (TIMESTAMP_DIFFERENCE, "500", true),
            ("message.timestamp.after.max.ms", "9", true),
        ];
        let selection = select(&source.map(|(name, value, is_override)| SourceSetting {
            name: name.into(),
            value: value.into(),
            is_override,
        }));
        let copied = [
            ("cleanup.policy", "compact,delete"),
            ("message.timestamp.after.max.ms", "9"),
            ("message.timestamp.before.max.ms", "500"),
            ("retention.ms", "-1"),
        ];
        assert_eq!(
            selection.copied,
            copied.map(|(name, value)| (name.into(), value.into())).into()
        );
        let omitted = [
            "min.insync.replicas",
            "remote.storage.enable",
            "segment.bytes",
            "vendor.override",
        ];
        assert_eq!(Vec::from_iter(selection.omitted.keys()), omitted);
    }
}
