//! Selects the settings that a mirrored topic takes from its source.
//!
//! Effective values are copied, even if they come from the source's broker defaults. Otherwise this cluster's default
//! retention could delete records that the source keeps.

use std::collections::BTreeMap;

use klamm_metadata::Image;
use klamm_metadata::config::{
    NO_RECORD_LIMIT, RECORD_LIMIT, check_topic_setting, is_validation_setting, topic_setting,
};
use klamm_metadata::mirror::{COPIED_SETTINGS, TIER_SETTINGS};
use klamm_types::counted;

use crate::omission::{Kind, Omission};

/// Kafka 3.6 replaced this setting with the two [`TIMESTAMP_LIMITS`].
const TIMESTAMP_DIFFERENCE: &str = "message.timestamp.difference.max.ms";
const TIMESTAMP_LIMITS: [&str; 2] = ["message.timestamp.after.max.ms", "message.timestamp.before.max.ms"];
const UNLIMITED: &str = "9223372036854775807";
/// The switches for tiered storage in Apache Kafka, Confluent's server and Redpanda.
const TIERING: [&str; 3] = [
    "remote.storage.enable",
    "confluent.tier.enable",
    "redpanda.remote.write",
];
/// Bytes per second, for an estimate of an unthrottled copy.
const ASSUMED_RATE: u64 = 20 << 20;
/// A pause or an outage of this length should not make a topic fail, however small the topic is.
const TOMBSTONE_SECONDS_MIN: u64 = 3600;
/// Kafka's default, which has to do if the size is unknown.
const TOMBSTONE_SECONDS_DEFAULT: u64 = 24 * 3600;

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
        // Validation has no cluster-wide defaults, so only its overrides matter.
        if (!is_listed || is_validation_setting(&setting.name)) && !setting.is_override {
            continue;
        }
        // A source without this limit needs no override, which Kafka 4.3 and lower metadata levels would refuse.
        if setting.name == RECORD_LIMIT && setting.value == NO_RECORD_LIMIT && !setting.is_override {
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

impl Selection {
    /// Omits the settings that need a higher metadata level than this cluster has.
    #[must_use]
    pub fn within_level(mut self, image: &Image) -> Selection {
        self.copied.retain(|name, _| {
            let Some(reason) = image.lacks_setting(name) else {
                return true;
            };
            self.omitted.insert(name.clone(), reason);
            false
        });
        self
    }

    /// Makes a new copy of a tiered topic tiered too, if this cluster can. Otherwise the history would fill the disks.
    #[must_use]
    pub fn with_tier(mut self, source: &[SourceSetting], image: &Image, topic: &str) -> Selection {
        if !will_tier(source, image) {
            return self;
        }
        self.omitted.retain(|name, _| !TIER_SETTINGS.contains(&name.as_str()));
        if image.topic_by_name(topic).is_none() {
            for SourceSetting { name, value, .. } in source {
                let value = check_topic_setting(name, value).ok();
                let value = value.filter(|_| TIER_SETTINGS.contains(&name.as_str()));
                self.copied.extend(value.map(|value| (name.clone(), value)));
            }
            self.copied.insert(TIERING[0].to_owned(), "true".to_owned());
        }
        self
    }
}

/// Whether a new copy of the topic is tiered. Some products also tier compacted topics, which Klamm does not.
pub fn will_tier(source: &[SourceSetting], image: &Image) -> bool {
    let compacts = |setting: &SourceSetting| setting.name == "cleanup.policy" && setting.value.contains("compact");
    is_tiered(source) && !source.iter().any(compacts) && image.lacks_bucket().is_none()
}

/// Whether the topic may have segments that DescribeLogDirs does not count.
pub fn is_tiered(source: &[SourceSetting]) -> bool {
    source
        .iter()
        .any(|setting| TIERING.contains(&setting.name.as_str()) && setting.value.eq_ignore_ascii_case("true"))
}

/// Warns if tombstones may expire at the source before the first copy is complete. All topics are copied at once, so
/// `bytes` is the size of the whole mirror. A `rate` of 0 means no limit.
pub fn short_tombstone_retention(
    topic: &str,
    source: &[SourceSetting],
    bytes: Option<u64>,
    rate: u64,
) -> Option<Omission> {
    let value = |name: &str| Some(&source.iter().find(|setting| setting.name == name)?.value);
    value("cleanup.policy").filter(|policy| policy.contains("compact"))?;
    let retention_ms: u64 = value("delete.retention.ms")?.parse().ok()?;
    let seconds = bytes.map(|bytes| bytes / if rate == 0 { ASSUMED_RATE } else { rate });
    let needed = seconds.map_or(TOMBSTONE_SECONDS_DEFAULT, |seconds| seconds.saturating_mul(2));
    let needed_ms = needed.max(TOMBSTONE_SECONDS_MIN).saturating_mul(1000);
    let reason = format!(
        "the topic fails if its first copy or a pause takes longer than its delete.retention.ms of {retention_ms}; raise \
         that setting to at least {needed_ms} at the source"
    );
    (retention_ms < needed_ms).then(|| Kind::Topic.warn(topic, reason))
}

/// The source's defaults that differ from this cluster's. The copies get them as overrides, which tools that manage
/// topics, such as Strimzi and Terraform, remove again.
pub fn differing_defaults(image: &Image, topics: &BTreeMap<String, Vec<SourceSetting>>) -> Vec<Omission> {
    let mut counts = BTreeMap::<_, usize>::new();
    for (topic, source) in topics {
        let copied = select(source).copied;
        for local in image.describe_topic(topic) {
            let is_default = |setting: &SourceSetting| setting.name == local.name && !setting.is_override;
            let theirs = copied.get(local.name).filter(|_| source.iter().any(is_default));
            let ours = check_topic_setting(local.name, &local.value).unwrap_or(local.value);
            if let Some(theirs) = theirs.filter(|theirs| **theirs != ours) {
                *counts.entry((local.name, theirs.clone(), ours)).or_default() += 1;
            }
        }
    }
    let warning = |((name, theirs, ours), count): ((&str, String, String), usize)| {
        let default = topic_setting(name).and_then(|setting| setting.cluster_name);
        let remedy = default.map(|default| format!("; set {default}={theirs} here first"));
        let reason = format!(
            "the source's default is {theirs} and this cluster's is {ours}, so a topic operator may remove the value \
             from {}{}",
            counted(count, "topic"),
            remedy.unwrap_or_default()
        );
        Kind::Setting.warn(name, reason)
    };
    counts.into_iter().map(warning).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn described(settings: &[(&str, &str, bool)]) -> Vec<SourceSetting> {
        let setting = |&(name, value, is_override): &(&str, &str, bool)| SourceSetting {
            name: name.into(),
            value: value.into(),
            is_override,
        };
        settings.iter().map(setting).collect()
    }

    #[test]
    fn tombstones_must_outlast_the_first_copy() {
        for (policy, retention_ms, bytes, rate, is_warned) in [
            ("compact", "100", Some(0), 0, true),
            ("delete", "100", Some(0), 0, false),
            ("compact,delete", "86400000", Some(1 << 30), 0, false),
            ("compact,delete", "86400000", Some(1 << 30), 1 << 10, true),
            ("compact", "86400000", None, 0, false),
            ("compact", "7200000", None, 0, true),
        ] {
            let source = described(&[
                ("cleanup.policy", policy, true),
                ("delete.retention.ms", retention_ms, true),
            ]);
            let warning = short_tombstone_retention("prices", &source, bytes, rate);
            assert_eq!(warning.is_some(), is_warned, "{source:?} {bytes:?} {rate}");
        }
    }

    #[test]
    fn a_record_limit_is_copied_only_if_it_is_set_and_the_level_allows_it() {
        let selected = |value| select(&described(&[(RECORD_LIMIT, value, false)]));
        assert_eq!(selected(NO_RECORD_LIMIT), Selection::default());
        assert_eq!(selected("1000").copied[RECORD_LIMIT], "1000");
        let at_old_level = selected("1000").within_level(&Image::new());
        assert!(at_old_level.copied.is_empty() && at_old_level.omitted[RECORD_LIMIT].contains("level 11"));
    }

    #[test]
    fn each_differing_default_is_named_once() {
        let source = described(&[
            ("retention.ms", "-3600000", false),
            ("cleanup.policy", "delete", false),
            ("segment.ms", "60000", true),
        ]);
        let topics = ["a", "b"].map(|name| (name.to_owned(), source.clone())).into();
        let reason = "the source's default is -1 and this cluster's is 604800000, so a topic operator may remove the \
                      value from 2 topics; set log.retention.ms=-1 here first";
        assert_eq!(
            differing_defaults(&Image::new(), &topics),
            [Kind::Setting.warn("retention.ms", reason)]
        );
    }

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
        assert!(is_tiered(&described(&source)) && !is_tiered(&described(&source[..4])));
        let selection = select(&described(&source));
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
