//! The settings of tiered storage and backups: their effective values, and the combinations that are refused.
//!
//! The checks follow Kafka's order, and their messages contain Kafka's words, because scripts search for them.

use super::resolve::cluster;
use super::{OFFSETS_TOPIC, SCHEMAS_TOPIC, is_internal_topic, topic_setting};
use crate::image::{Image, Resource, Settings};

pub const REMOTE_STORAGE_ENABLE: &str = "remote.storage.enable";
pub const BACKUP_ENABLE: &str = "klamm.backup.enable";
pub const BACKUP_MAX_LOSS: &str = "klamm.backup.max.loss.ms";
pub const BACKUP_RETENTION: &str = "klamm.backup.retention.ms";
pub(super) const BACKUP_VERIFY_RATE: &str = "klamm.backup.verify.bytes.per.second";

/// A local retention with this value is the same as the total retention.
const SAME_AS_TOTAL: i64 = -2;

/// The effective settings of a tiered topic. -1 means "no limit".
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TierConfig {
    /// Whether leaders upload. If not, the local limits are -1, and only the total retention applies.
    pub copy_enabled: bool,
    pub local_retention_ms: i64,
    pub local_retention_bytes: i64,
    pub copy_lag_ms: i64,
    pub copy_lag_bytes: i64,
}

/// The effective settings of backups.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct BackupConfig {
    pub max_loss_ms: i64,
    pub retention_ms: i64,
}

/// A topic's own settings, which may not be stored yet, on top of the cluster's defaults.
struct Values<'a> {
    image: &'a Image,
    own: &'a Settings,
}

/// The three limits that share a unit: `ms` or `bytes`.
struct Limits {
    unit: &'static str,
    total: i64,
    local: i64,
    lag: i64,
}

impl Values<'_> {
    fn text(&self, name: &str) -> &str {
        let Some(setting) = topic_setting(name) else { return "" };
        let inherited = || self.image.cluster_default(setting.cluster_name?);
        let own = self.own.get(name).map(String::as_str);
        own.or_else(inherited).unwrap_or(setting.default)
    }

    fn is_on(&self, name: &str) -> bool {
        self.text(name) == "true"
    }

    fn limits(&self, unit: &'static str) -> Limits {
        let number = |prefix: &str| self.text(&format!("{prefix}.{unit}")).parse().unwrap_or(-1);
        Limits {
            unit,
            total: number("retention"),
            local: number("local.retention"),
            lag: number("remote.copy.lag"),
        }
    }
}

impl Limits {
    fn effective_local(&self) -> i64 {
        match self.local {
            SAME_AS_TOTAL => self.total.max(-1),
            local => local,
        }
    }

    fn effective_lag(&self) -> i64 {
        match self.lag {
            -1 => self.effective_local(),
            lag => lag,
        }
    }

    fn check_local(&self) -> Result<(), String> {
        let Limits { unit, total, local, .. } = *self;
        let problem = match local {
            _ if total < 0 => return Ok(()),
            -1 => format!("Value must not be -1 as retention.{unit} value is set as {total}."),
            _ if local > total => format!("Value must not be more than retention.{unit} property value: {total}"),
            _ => return Ok(()),
        };
        Err(format!(
            "Invalid value {local} for configuration local.retention.{unit}: {problem}"
        ))
    }

    fn check_lag(&self) -> Result<(), String> {
        let (unit, lag, local) = (self.unit, self.lag, self.effective_local());
        if local < 0 || lag <= local {
            return Ok(());
        }
        Err(format!(
            "Invalid value {lag} for configuration remote.copy.lag.{unit}: Value must not exceed \
             local.retention.{unit} (effective value: {local})"
        ))
    }

    fn check_without_copying(&self) -> Result<(), String> {
        if self.local == SAME_AS_TOTAL || self.local == self.total {
            return Ok(());
        }
        Err(format!(
            "When `remote.log.copy.disable` is set to true, the `local.retention.{0}` and `retention.{0}` must be set \
             to the identical value because there will be no more logs copied to the remote storage.",
            self.unit
        ))
    }
}

impl Image {
    pub fn is_tiered(&self, topic: &str) -> bool {
        self.config(&Resource::Topic(topic.into()), REMOTE_STORAGE_ENABLE) == Some("true")
    }

    /// The names of the tiered topics, including deleted ones.
    pub fn tiered_topics(&self) -> impl Iterator<Item = &str> {
        let topics = self.configs().iter().map_while(|(resource, own)| match resource {
            Resource::Topic(name) => Some((&**name, own)),
            _ => None,
        });
        let tiered = topics.filter(|(_, own)| own.get(REMOTE_STORAGE_ENABLE).is_some_and(|value| value == "true"));
        tiered.map(|(name, _)| name)
    }

    /// `None` if the topic is not tiered.
    pub fn tier_config(&self, topic: &str) -> Option<TierConfig> {
        let own = self.configs().get(&Resource::Topic(topic.into()))?;
        let values = Values { image: self, own };
        if !values.is_on(REMOTE_STORAGE_ENABLE) {
            return None;
        }
        let copy_enabled = !values.is_on("remote.log.copy.disable");
        let (time, size) = (values.limits("ms"), values.limits("bytes"));
        let local = |limits: &Limits| if copy_enabled { limits.effective_local() } else { -1 };
        Some(TierConfig {
            copy_enabled,
            local_retention_ms: local(&time),
            local_retention_bytes: local(&size),
            copy_lag_ms: time.effective_lag(),
            copy_lag_bytes: size.effective_lag(),
        })
    }

    /// `None` while backups are off.
    pub fn backup_config(&self) -> Option<BackupConfig> {
        let max_loss_ms = cluster(self, BACKUP_MAX_LOSS);
        (max_loss_ms > 0 && self.has_storage()).then(|| BackupConfig {
            max_loss_ms,
            retention_ms: self.backup_retention_ms(),
        })
    }

    /// 0 if backups are verified only on request.
    pub fn backup_verify_rate(&self) -> u64 {
        let rate: i64 = cluster(self, BACKUP_VERIFY_RATE);
        rate.unsigned_abs()
    }

    /// Applies also while backups are off.
    pub fn backup_retention_ms(&self) -> i64 {
        cluster(self, BACKUP_RETENTION)
    }

    /// Whether backups include the topic's records, provided that backups are on. They always include offsets and schemas.
    pub fn is_backed_up(&self, topic: &str) -> bool {
        let is_essential = matches!(topic, OFFSETS_TOPIC | SCHEMAS_TOPIC);
        if is_essential || is_internal_topic(topic) {
            return is_essential;
        }
        let own = self.config(&Resource::Topic(topic.into()), BACKUP_ENABLE);
        own.or_else(|| self.cluster_default(BACKUP_ENABLE)) != Some("false")
    }

    /// Checks the settings that a topic would have after a change. The error is the message for the client.
    pub(crate) fn check_tier_settings(&self, topic: &str, own: &Settings) -> Result<(), String> {
        let (values, was_tiered) = (Values { image: self, own }, self.is_tiered(topic));
        if !values.is_on(REMOTE_STORAGE_ENABLE) {
            return if was_tiered && !values.is_on("remote.log.delete.on.disable") {
                Err(DISABLING.to_owned())
            } else {
                Ok(())
            };
        }
        if let Some(reason) = self.lacks_bucket().filter(|_| !was_tiered) {
            return Err(format!(
                "Tiered Storage functionality is disabled in the broker. Topic cannot be configured with remote log \
                 storage: {reason}."
            ));
        }
        if !matches!(values.text("cleanup.policy"), "" | "delete") {
            return Err(COMPACTED.to_owned());
        }
        if is_internal_topic(topic) {
            return Err(format!("The internal topic {topic} cannot be tiered."));
        }
        let limits = [values.limits("bytes"), values.limits("ms")];
        limits.iter().try_for_each(Limits::check_local)?;
        limits.iter().try_for_each(Limits::check_lag)?;
        if values.is_on("remote.log.copy.disable") {
            limits.iter().try_for_each(Limits::check_without_copying)?;
        }
        Ok(())
    }

    /// Refuses a default `cleanup.policy` with compaction while a tiered topic would inherit it.
    pub(crate) fn check_default_policy(&self, policy: &str) -> Result<(), String> {
        let inherits = |topic: &&str| {
            self.config(&Resource::Topic((*topic).into()), "cleanup.policy")
                .is_none()
        };
        match self.tiered_topics().find(inherits) {
            Some(topic) if policy.contains("compact") => Err(format!(
                "{COMPACTED} The tiered topic {topic} has no cleanup.policy of its own."
            )),
            _ => Ok(()),
        }
    }
}

const COMPACTED: &str =
    "Remote log storage only supports topics with cleanup.policy=delete or cleanup.policy being an empty list.";
const DISABLING: &str = "It is invalid to disable remote storage without deleting remote data. To keep the tiered \
    records and stop uploading, set `remote.storage.enable=true,remote.log.copy.disable=true`. To delete them, set \
    `remote.storage.enable=false,remote.log.delete.on.disable=true`.";
