//! The settings by which a share group delays the redelivery of a failed record.

use std::time::Duration;

use super::SettingError;
use super::resolve::cluster;
use crate::image::{Image, Resource};

pub(super) const MODE: &str = "share.release.backoff.mode";
pub(super) const FIRST: &str = "share.release.backoff.ms";
pub(super) const MAX: &str = "share.release.backoff.max.ms";
pub(super) const CLUSTER_MAX: &str = "group.share.max.release.backoff.ms";

/// The wait after the first failed delivery doubles with each further one, up to `max`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReleaseBackoff {
    pub first: Duration,
    pub max: Duration,
}

impl Image {
    /// `None` if failed records return at once. The cluster's limit may have been lowered since the values were set.
    pub(super) fn release_backoff(&self, group: &Resource) -> Option<ReleaseBackoff> {
        let mode = self.config(group, MODE).filter(|&mode| mode != "off")?;
        let limit = u64::min(self.group_value(group, MAX), cluster(self, CLUSTER_MAX));
        let first = limit.min(self.group_value(group, FIRST));
        Some(ReleaseBackoff {
            first: Duration::from_millis(first),
            max: Duration::from_millis(if mode == "fixed" { first } else { limit }),
        })
    }

    /// Refuses a group's wait above the cluster's limit.
    pub(super) fn check_backoff_limit(&self, name: &str, value: &str) -> Result<(), SettingError> {
        let max: u64 = cluster(self, CLUSTER_MAX);
        if ![FIRST, MAX].contains(&name) || value.parse().is_ok_and(|wait: u64| wait <= max) {
            return Ok(());
        }
        Err(SettingError::BadValue {
            name: name.into(),
            value: value.into(),
            expected: format!("a number from 1 to {max} ({CLUSTER_MAX})"),
        })
    }
}
