//! The settings of streams groups that the metadata holds: the number of standby tasks, and its limit.

use super::SettingError;
use super::resolve::cluster;
use crate::image::Image;

pub(super) const GROUP_STANDBYS: &str = "streams.num.standby.replicas";
pub(super) const STANDBYS: &str = "group.streams.num.standby.replicas";
pub(super) const STANDBYS_MAX: &str = "group.streams.max.standby.replicas";

impl Image {
    /// The number of standby tasks for a group with this value of its own. The limit may have been lowered since the
    /// value was set.
    pub fn standby_replicas(&self, own: Option<u32>) -> u32 {
        let wanted = own.unwrap_or_else(|| cluster(self, STANDBYS));
        wanted.min(cluster(self, STANDBYS_MAX))
    }

    /// Refuses a group's number of standby tasks above the cluster's limit.
    pub(crate) fn check_standby_limit(&self, name: &str, value: &str) -> Result<(), SettingError> {
        let max: u32 = cluster(self, STANDBYS_MAX);
        if name != GROUP_STANDBYS || value.parse().is_ok_and(|number: u32| number <= max) {
            return Ok(());
        }
        Err(SettingError::BadValue {
            name: name.into(),
            value: value.into(),
            expected: format!("a number from 0 to {max} ({STANDBYS_MAX})"),
        })
    }

    /// Why a setting of streams groups cannot be set at the cluster's metadata level, and what to do.
    pub(super) fn lacks_streams_setting(&self, name: &str) -> Option<String> {
        let is_new = name.starts_with("streams.") || [STANDBYS, STANDBYS_MAX].contains(&name);
        self.lacks_streams_groups().filter(|_| is_new)
    }
}
