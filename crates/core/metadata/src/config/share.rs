//! The effective settings of share groups, and the rules for their dead-letter topics (KIP-1191).

use std::str::FromStr;
use std::time::Duration;

use super::resolve::{cluster, read};
use super::{ReleaseBackoff, SettingError, cluster_setting, group_setting};
use crate::feature::{RECORD_LIMIT_LEVEL, SAFEGUARDS_LEVEL, STRICT_SCHEMA_ACLS_LEVEL, VALIDATION_LEVEL};
use crate::image::{Image, Resource};

/// The topic setting that lets share groups write dead letters to the topic.
pub const DEAD_LETTERS_ENABLE: &str = "errors.deadletterqueue.group.enable";

/// The settings by which a partition's leader serves a share group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ShareConfig {
    pub auto_offset_reset: OffsetReset,
    pub lock_duration: Duration,
    pub delivery_limit: i16,
    pub record_locks_max: u32,
    pub read_committed: bool,
    pub renew_enabled: bool,
    pub dead_letter_topic: Option<String>,
    /// Whether dead letters contain a copy of the record.
    pub dead_letter_copy: bool,
    /// `None` if failed records return at once.
    pub backoff: Option<ReleaseBackoff>,
    pub key_order: bool,
    /// The limit for the records of a partition that wait for a backoff or behind their key.
    pub waiting_max: u32,
}

/// The value of `share.auto.offset.reset`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OffsetReset {
    Earliest,
    #[default]
    Latest,
    /// The first record that is at most this old.
    ByDuration(Duration),
}

/// Why share groups may not write dead letters to a topic.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DeadLetterTopicError {
    #[error("the topic's name must start with \"{0}\" (errors.deadletterqueue.topic.name.prefix)")]
    Prefix(String),
    #[error("the topic does not exist; create it with {DEAD_LETTERS_ENABLE}=true")]
    Missing,
    #[error("the topic needs the setting {DEAD_LETTERS_ENABLE}=true")]
    NotEnabled,
}

impl Image {
    /// The effective settings of a share group, whether or not it exists.
    pub fn share_config(&self, group: &str) -> ShareConfig {
        let group = &Resource::Group(group.into());
        let topic: String = self.group_value(group, "errors.deadletterqueue.topic.name");
        ShareConfig {
            auto_offset_reset: self.group_value(group, "share.auto.offset.reset"),
            lock_duration: Duration::from_millis(self.limited_value(group, "share.record.lock.duration.ms")),
            delivery_limit: self.limited_value(group, "share.delivery.count.limit"),
            record_locks_max: self.limited_value(group, "share.partition.max.record.locks"),
            read_committed: self.config(group, "share.isolation.level") == Some("read_committed"),
            renew_enabled: self.group_value(group, "share.renew.acknowledge.enable"),
            dead_letter_topic: Some(topic).filter(|topic| !topic.is_empty()),
            dead_letter_copy: self.group_value(group, "errors.deadletterqueue.copy.record.enable"),
            backoff: self.release_backoff(group),
            key_order: self.group_value(group, "klamm.share.key.order.enable"),
            waiting_max: self.group_value(group, "klamm.share.partition.max.waiting.records"),
        }
    }

    /// Brokers write dead letters with their own rights, so the topic has to opt in.
    pub fn check_dead_letter_topic(&self, topic: &str) -> Result<(), DeadLetterTopicError> {
        let prefix: String = cluster(self, "errors.deadletterqueue.topic.name.prefix");
        if !topic.starts_with(&prefix) {
            return Err(DeadLetterTopicError::Prefix(prefix));
        }
        self.topic_by_name(topic).ok_or(DeadLetterTopicError::Missing)?;
        match self.config(&Resource::Topic(topic.into()), DEAD_LETTERS_ENABLE) {
            Some("true") => Ok(()),
            _ => Err(DeadLetterTopicError::NotEnabled),
        }
    }

    /// Why the group's dead-letter topic is unusable, if the group has one.
    pub fn dead_letter_fault(&self, group: &str) -> Option<String> {
        let topic = self.share_config(group).dead_letter_topic?;
        match self.check_dead_letter_topic(&topic).err()? {
            DeadLetterTopicError::Missing if self.creates_dead_letter_topics() => None,
            error => Some(format!("the dead-letter topic {topic} is unusable: {error}")),
        }
    }

    /// Whether brokers create missing dead-letter topics.
    pub fn creates_dead_letter_topics(&self) -> bool {
        cluster(self, "errors.deadletterqueue.auto.create.topics.enable")
    }

    /// Why a setting cannot be set at the cluster's metadata level, and what to do.
    pub fn lacks_setting(&self, name: &str) -> Option<String> {
        if super::is_validation_setting(name) {
            return self.lacks_level(VALIDATION_LEVEL, "the settings for schema validation");
        }
        if name == super::STRICT_SCHEMA_ACLS {
            return self.lacks_level(STRICT_SCHEMA_ACLS_LEVEL, "strict ACLs for schemas");
        }
        if name == super::RECORD_LIMIT {
            return self.lacks_level(RECORD_LIMIT_LEVEL, "limits with max.decompressed.message.bytes");
        }
        if name.starts_with("klamm.deleted.topic.") {
            return self.lacks_deleted_topics();
        }
        if ["klamm.backup.", "remote.copy.lag.", "log.remote.copy.lag."]
            .iter()
            .any(|prefix| name.starts_with(prefix))
        {
            return self.lacks_storage("tiered storage and backups");
        }
        if [
            "klamm.share.",
            "share.release.backoff.",
            "group.share.max.release.backoff.",
        ]
        .iter()
        .any(|prefix| name.starts_with(prefix))
        {
            return self.lacks_level(SAFEGUARDS_LEVEL, "backoff and key order");
        }
        let prefixes = ["share.", "group.share.", "errors.deadletterqueue."];
        self.lacks_share_groups()
            .filter(|_| prefixes.iter().any(|prefix| name.starts_with(prefix)))
            .or_else(|| self.lacks_streams_setting(name))
            .or_else(|| self.lacks_replication_setting(name))
            .or_else(|| self.lacks_demotion_setting(name))
    }

    /// Refuses a group's value outside the cluster's `group.share.min.*` and `group.share.max.*`.
    pub(crate) fn check_share_limits(&self, name: &str, value: &str) -> Result<(), SettingError> {
        self.check_backoff_limit(name, value)?;
        match (self.share_limits::<i64>(name), value.parse()) {
            (Some((min, max)), Ok(number)) if !(min..=max).contains(&number) => Err(SettingError::BadValue {
                name: name.into(),
                value: value.into(),
                expected: format!("a number from {min} to {max} (group.share.min.* and group.share.max.*)"),
            }),
            _ => Ok(()),
        }
    }

    fn share_limits<T: FromStr + Default>(&self, name: &str) -> Option<(T, T)> {
        let name = name.strip_prefix("share.")?;
        let limit = |end| {
            Some(cluster(
                self,
                cluster_setting(&format!("group.share.{end}.{name}"))?.name,
            ))
        };
        limit("min").zip(limit("max"))
    }

    /// The limits may have changed since the value was set. If they contradict each other, the maximum wins.
    fn limited_value<T: FromStr + Default + Ord>(&self, group: &Resource, name: &str) -> T {
        let value: T = self.group_value(group, name);
        match self.share_limits(name) {
            Some((min, max)) => value.max(min).min(max),
            None => value,
        }
    }

    pub(super) fn group_value<T: FromStr + Default>(&self, group: &Resource, name: &str) -> T {
        let setting = group_setting(name).expect("the name is in the table");
        let given = self
            .config(group, name)
            .or_else(|| self.cluster_default(setting.fallback?));
        read(given.unwrap_or(setting.default), setting.default)
    }
}

impl FromStr for OffsetReset {
    type Err = ();

    fn from_str(text: &str) -> Result<OffsetReset, ()> {
        match text {
            "earliest" => Ok(OffsetReset::Earliest),
            "latest" => Ok(OffsetReset::Latest),
            _ => text
                .strip_prefix("by_duration:")
                .and_then(iso_duration)
                .map(OffsetReset::ByDuration)
                .ok_or(()),
        }
    }
}

/// Parses an ISO 8601 duration of days, hours, minutes and seconds. The result fits into Kafka's milliseconds.
pub fn iso_duration(text: &str) -> Option<Duration> {
    const BYTES_MAX: usize = 64;
    if text.len() > BYTES_MAX {
        return None;
    }
    let text = text.to_ascii_uppercase();
    let text = text.strip_prefix('P')?;
    let (date, time) = text.split_once('T').unwrap_or((text, ""));
    let mut parts = [date, time];
    let mut seconds = None;
    for (part, unit, factor) in [(0, 'D', 86_400.0), (1, 'H', 3600.0), (1, 'M', 60.0), (1, 'S', 1.0)] {
        if let Some((number, rest)) = parts[part].split_once(unit)
            && number.chars().all(|c| c.is_ascii_digit() || (c == '.' && unit == 'S'))
        {
            *seconds.get_or_insert(0.0) += number.parse::<f64>().ok()? * factor;
            parts[part] = rest;
        }
    }
    let duration = Duration::try_from_secs_f64(seconds?).ok()?;
    (parts == ["", ""] && i64::try_from(duration.as_millis()).is_ok()).then_some(duration)
}

#[cfg(test)]
#[path = "share_test.rs"]
mod tests;
