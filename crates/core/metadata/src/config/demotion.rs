//! The settings for slow and demoted brokers.

use std::time::Duration;

use klamm_metadata_records::metadata::DemotionScope;
use klamm_types::NodeId;

use super::resolve::cluster;
use crate::feature::DEMOTION_LEVEL;
use crate::image::{Image, Resource};

/// The broker setting with which an operator demotes a broker.
pub const DEMOTED: &str = "klamm.demoted";
pub const SLOW_BROKER_ACTION: &str = "klamm.slow.broker.action";
pub(super) const DEMOTION_LAG: &str = "klamm.demotion.lag.max.ms";

pub(super) const SCOPES: &[&str] = &["leaders", "replicas"];
pub(super) const ACTIONS: &[&str] = &["demote", "demote-leaders", "report", "none"];

/// What the controller does about a slow broker.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlowBrokerAction {
    Demote(DemotionScope),
    Report,
    None,
}

impl Image {
    pub fn slow_broker_action(&self) -> SlowBrokerAction {
        match cluster::<String>(self, SLOW_BROKER_ACTION).as_str() {
            "none" => SlowBrokerAction::None,
            // A node's file can name an action before the cluster is upgraded.
            _ if self.metadata_level() < DEMOTION_LEVEL => SlowBrokerAction::Report,
            "demote" => SlowBrokerAction::Demote(DemotionScope::Replicas),
            "demote-leaders" => SlowBrokerAction::Demote(DemotionScope::Leaders),
            _ => SlowBrokerAction::Report,
        }
    }

    /// `None` if a demoted replica may lag without a bound.
    pub fn demotion_lag_max(&self) -> Option<Duration> {
        let ms: i64 = cluster(self, DEMOTION_LAG);
        u64::try_from(ms).ok().map(Duration::from_millis)
    }

    /// The scope that the broker's `klamm.demoted` asks for.
    pub(crate) fn requested_demotion(&self, broker: NodeId) -> DemotionScope {
        match self.config(&Resource::Broker(broker), DEMOTED) {
            None => DemotionScope::None,
            Some("replicas") => DemotionScope::Replicas,
            Some(_) => DemotionScope::Leaders,
        }
    }

    pub(super) fn lacks_demotion_setting(&self, name: &str) -> Option<String> {
        let is_needed = matches!(name, DEMOTED | SLOW_BROKER_ACTION | DEMOTION_LAG);
        self.lacks_level(DEMOTION_LEVEL, "demotions").filter(|_| is_needed)
    }
}
