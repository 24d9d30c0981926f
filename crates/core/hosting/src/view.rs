//! A partition's metadata in the form that the replication core uses.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use klamm_metadata::Image;
use klamm_metadata::config::TopicConfig;
use klamm_metadata::image::{LogRequest, PartitionState};
use klamm_metadata::mirror::Phase;
use klamm_replication::{
    Access, BrokerState, BrokerView, EpochEnd, FlushLimits, LogDemand, PartitionView, Settings, Tier,
};
use klamm_types::{LeaderEpoch, Offset, TopicPartition};

/// Covers the orders in which a few brokers can hold a partition's replicas.
const RECENT_VIEWS_MAX: usize = 16;

/// Lets partitions with equal views share one. That saves memory, and allocations during a failover.
#[derive(Debug, Default)]
pub(crate) struct RecentViews(VecDeque<Arc<PartitionView>>);

impl RecentViews {
    pub fn share(&mut self, view: PartitionView) -> Arc<PartitionView> {
        if let Some(equal) = self.0.iter().find(|recent| ***recent == view) {
            return Arc::clone(equal);
        }
        let view = Arc::new(view);
        self.0.truncate(RECENT_VIEWS_MAX - 1);
        self.0.push_front(Arc::clone(&view));
        view
    }
}

/// The replication settings of a topic with this configuration.
pub fn replication_settings(image: &Image, topic: &TopicConfig) -> Settings {
    let lag = image.cluster_config().replica_lag_time_max_ms;
    Settings {
        min_insync_replicas: usize::try_from(topic.min_insync_replicas).unwrap_or(1),
        durability: topic.durability,
        flush_limits: FlushLimits {
            records: Some(topic.flush_messages).filter(|&count| count < i64::MAX),
            // Longer times, such as the default, mean no limit.
            age: u32::try_from(topic.flush_ms)
                .ok()
                .map(|ms| Duration::from_millis(ms.into())),
        },
        lag_time_max: Duration::from_millis(u64::try_from(lag).unwrap_or(0)),
        demotion_lag_max: image.demotion_lag_max(),
        producer_id_expiration: Duration::from_millis(topic.producer_id_expiration_ms.unsigned_abs()),
    }
}

/// Who may write to a partition.
pub fn access_of(image: &Image, id: TopicPartition) -> Access {
    let Some(topic) = image.mirrored_topic(id.topic) else {
        return Access::Writable;
    };
    match (topic.phase, topic.partition(id.partition).sealing_epoch) {
        (Phase::Promoted, _) => Access::Writable,
        (Phase::Sealing, Some(since)) => Access::Sealing { since },
        _ if topic.is_left_out() => Access::LeftOut,
        (Phase::Copying | Phase::Promoting | Phase::Sealing, _) => Access::Mirrored,
    }
}

/// The committed pointer of a partition; `None` if its topic is not tiered.
///
/// During a recovery hold, any topic may have records in the bucket. The log start then does not move, so that
/// an operator can enable tiering again without losing those records.
pub fn tier_of(image: &Image, id: TopicPartition) -> Option<Tier> {
    let Some(pointer) = image.tier_pointer(id) else {
        image.generation()?;
        let name = &image.topic(id.topic)?.name;
        if image.is_tiered(name) {
            return Some(Tier::default());
        }
        let is_presumed = image.holds_cleanup(name) && image.may_have_missed_tier(id.topic);
        return is_presumed.then(|| Tier {
            is_stale: true,
            is_presumed,
            ..Tier::default()
        });
    };
    Some(Tier {
        log_start: pointer.log_start,
        end: pointer.tiered_end.max(pointer.log_start.into()),
        last_epoch: pointer.last_epoch,
        is_stale: image.awaits_adoption(id),
        is_presumed: false,
        manifest: Arc::clone(&pointer.manifest),
        max_timestamp: pointer.max_timestamp,
        disabled_end: image.disabled_tier_end(id),
    })
}

pub(crate) fn demand_for(request: LogRequest) -> LogDemand {
    match request {
        LogRequest::Recovery | LogRequest::Election => LogDemand::Now,
        LogRequest::Takeover => LogDemand::IfCutOff,
        LogRequest::Confirmation(end) => LogDemand::IfContains {
            last_epoch: end.last_epoch,
            end: Offset(end.end_offset.0),
        },
    }
}

/// One partition of an image, without throttles, mirror state, tier and log demand.
pub fn view_of(image: &Image, state: &PartitionState, settings: Settings) -> PartitionView {
    let brokers = state.replicas.iter().filter_map(|&node| {
        let broker = image.broker(node)?;
        let state = if image.may_replica_lead(state, node) {
            BrokerState::Active
        } else {
            BrokerState::Fenced
        };
        let epoch = broker.epoch;
        Some((node, BrokerView { epoch, state }))
    });
    let replicas = state.replicas.iter().copied();
    let full = replicas.filter(|&node| image.is_replica_full(state, node));
    let reporters = state.reported_logs.iter().map(|log| log.broker);
    let cut_off = reporters.filter(|&node| {
        state.elr.contains(&node) && image.may_replica_lead(state, node) && !image.is_replica_full(state, node)
    });
    let have_restarted = cut_off.clone().all(|node| state.contenders.contains(&node));
    let ends = cut_off.clone().filter_map(|node| state.reported_end(node));
    let ends = ends.map(|end| EpochEnd {
        epoch: end.last_epoch,
        end_offset: Offset(end.end_offset.0),
    });
    let min_insync_replicas = state.min_isr(i32::try_from(settings.min_insync_replicas).unwrap_or(i32::MAX));
    let demoted = state.replicas.iter().copied();
    let demoted = demoted.filter(|&node| image.is_replica_demoted(state, node) && image.may_replica_lead(state, node));
    let left_out = demoted
        .clone()
        .filter(|&node| image.is_left_out(state, min_insync_replicas, node));
    PartitionView {
        replicas: state.replicas.clone(),
        replication_factor: state.replication_factor(),
        isr: state.isr.iter().copied().collect(),
        elr: state.elr.iter().copied().collect(),
        leader: state.leader,
        leader_epoch: state.leader_epoch,
        partition_epoch: state.partition_epoch,
        brokers: brokers.collect(),
        full: full.collect(),
        demoted: demoted.collect(),
        left_out: left_out.collect(),
        throttles: BTreeMap::new(),
        access: Access::Writable,
        sealing_epoch: None,
        is_changing_directory: false,
        tier: None,
        log_demand: None,
        cut_off: cut_off.collect(),
        restarted_ends: ends.filter(|_| have_restarted).collect(),
        endorses: image.has_endorsements() && state.replicas.len() + state.former.len() > 1,
        objects_from: image
            .has_objections()
            .then(|| state.loss_epoch.unwrap_or(LeaderEpoch::NONE)),
        settings: Settings {
            min_insync_replicas,
            ..settings
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_equal_and_recent_views_are_shared() {
        let mut views = RecentViews::default();
        let mut share = |replication_factor| {
            views.share(PartitionView {
                replication_factor,
                ..PartitionView::default()
            })
        };
        let first = share(0);
        for other in 1..RECENT_VIEWS_MAX {
            assert_eq!(share(other).replication_factor, other);
        }
        assert!(Arc::ptr_eq(&first, &share(0)));
        share(RECENT_VIEWS_MAX);
        assert!(!Arc::ptr_eq(&first, &share(0)));
    }
}
