//! The settings of streams groups whose defaults and limits the metadata holds.

use std::str::FromStr;
use std::time::Duration;

use super::SettingError;
use super::resolve::cluster;
use super::table::INT;
use crate::feature::WARMUP_LEVEL;
use crate::image::{Image, Resource};

pub(super) const STANDBYS: &str = "group.streams.num.standby.replicas";
pub(super) const STANDBYS_MAX: &str = "group.streams.max.standby.replicas";
pub(super) const WARMUPS: &str = "group.streams.num.warmup.replicas";
pub(super) const WARMUPS_MAX: &str = "group.streams.max.warmup.replicas";
pub(super) const RECOVERY_LAG: &str = "group.streams.acceptable.recovery.lag";
pub(super) const OFFSET_INTERVAL: &str = "group.streams.task.offset.interval.ms";
pub(super) const OFFSET_INTERVAL_MIN: &str = "group.streams.min.task.offset.interval.ms";
pub(super) const RACK_TAGS: &str = "group.streams.rack.aware.assignment.tags";
pub(super) const ASSIGNOR_NAME: &str = "streams.assignor.name";

/// The only assignor of streams groups.
pub const STREAMS_ASSIGNOR: &str = "sticky";

/// The settings in effect for a streams group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StreamsConfig {
    pub standby_replicas: usize,
    /// For the whole group; 0 below [`WARMUP_LEVEL`].
    pub warmup_replicas: usize,
    pub acceptable_recovery_lag: i64,
    pub task_offset_interval: Duration,
    pub rack_tags: Vec<String>,
    /// Whether every broker can read a stored topology description.
    pub stores_descriptions: bool,
}

impl Default for StreamsConfig {
    fn default() -> StreamsConfig {
        StreamsConfig {
            standby_replicas: 0,
            warmup_replicas: 2,
            acceptable_recovery_lag: 10_000,
            task_offset_interval: Duration::from_secs(60),
            rack_tags: Vec::new(),
            stores_descriptions: true,
        }
    }
}

impl Image {
    /// The settings of this group, or the defaults. A limit may have changed since a value was set.
    pub fn streams_config(&self, group: Option<&str>) -> StreamsConfig {
        let group = group.map(|name| Resource::Group(name.into()));
        let group = group.as_ref();
        let count = |name, max| usize::min(self.streams_value(group, name), cluster(self, max));
        let interval_ms: u64 = self.streams_value(group, OFFSET_INTERVAL);
        let tags: String = self.streams_value(group, RACK_TAGS);
        let has_level = self.metadata_level() >= WARMUP_LEVEL;
        StreamsConfig {
            standby_replicas: count(STANDBYS, STANDBYS_MAX),
            warmup_replicas: if has_level { count(WARMUPS, WARMUPS_MAX) } else { 0 },
            acceptable_recovery_lag: self.streams_value(group, RECOVERY_LAG),
            task_offset_interval: Duration::from_millis(interval_ms.max(cluster(self, OFFSET_INTERVAL_MIN))),
            rack_tags: tags.split_terminator(',').map(str::to_owned).collect(),
            stores_descriptions: has_level,
        }
    }

    fn streams_value<T: FromStr + Default>(&self, group: Option<&Resource>, name: &str) -> T {
        let own = group.and_then(|group| self.config(group, of_group(name))?.parse().ok());
        own.unwrap_or_else(|| cluster(self, name))
    }

    /// Refuses a group's value outside the cluster's `group.streams.min.*` and `group.streams.max.*`.
    pub(crate) fn check_streams_limits(&self, name: &str, value: &str) -> Result<(), SettingError> {
        let (limit, min, max) = match format!("group.{name}").as_str() {
            STANDBYS => (STANDBYS_MAX, 0, cluster(self, STANDBYS_MAX)),
            WARMUPS => (WARMUPS_MAX, 0, cluster(self, WARMUPS_MAX)),
            OFFSET_INTERVAL => (OFFSET_INTERVAL_MIN, cluster(self, OFFSET_INTERVAL_MIN), INT),
            _ => return Ok(()),
        };
        if value.parse().is_ok_and(|number: i64| (min..=max).contains(&number)) {
            return Ok(());
        }
        Err(SettingError::BadValue {
            name: name.into(),
            value: value.into(),
            expected: format!("a number from {min} to {max} ({limit})"),
        })
    }

    /// Why a setting of streams groups cannot be set at the cluster's metadata level, and what to do.
    pub(super) fn lacks_streams_setting(&self, name: &str) -> Option<String> {
        let newest = [
            WARMUPS,
            WARMUPS_MAX,
            RECOVERY_LAG,
            OFFSET_INTERVAL,
            OFFSET_INTERVAL_MIN,
            RACK_TAGS,
            ASSIGNOR_NAME,
        ];
        if newest.map(of_group).contains(&of_group(name)) {
            return self.lacks_level(WARMUP_LEVEL, "the settings for warm-up tasks, rack tags and assignors");
        }
        let is_new = name.starts_with("streams.") || [STANDBYS, STANDBYS_MAX].contains(&name);
        self.lacks_streams_groups().filter(|_| is_new)
    }
}

/// The name under which a group overrides the cluster's setting.
fn of_group(name: &str) -> &str {
    name.strip_prefix("group.").unwrap_or(name)
}
