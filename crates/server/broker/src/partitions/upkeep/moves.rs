//! Updates the gauges of reassignments and throttles, and warns about moves that cannot finish.

use std::collections::BTreeMap;
use std::sync::Weak;
use std::time::Duration;

use klamm_hosting::{Convergence, directory_name};

use crate::api::{PartitionRole, PartitionStatus};
use crate::partitions::state::health::HangTolerance;
use crate::partitions::state::shared::Shared;
use crate::space::Level;

const INTERVAL: Duration = Duration::from_secs(1);

/// Runs until the data path is dropped.
pub(crate) async fn watch(shared: Weak<Shared>) {
    let (mut convergence, mut was_paused) = (Convergence::default(), false);
    loop {
        tokio::time::sleep(INTERVAL).await;
        let Some(shared) = shared.upgrade() else { return };
        let has_moves = shared.hosting.assigned.lock().roster.has_moves();
        let statuses = if has_moves {
            shared.workers.statuses(HangTolerance::Read).await
        } else {
            Vec::new()
        };
        measure_lags(&shared, &statuses, &mut convergence);

        let state = shared.throttling.lock();
        let throttled = state.throttles.waiting() - state.throttles.waiting_for_space();
        drop(state);
        shared.metrics.throttled_replicas.set(throttled as u64);
        let paused = waiting_for_space(&shared, &statuses);
        shared.metrics.reassignments_waiting_for_space.set(paused as u64);
        if paused > 0 && !was_paused {
            tracing::warn!(
                replicas = paused,
                "moves to this broker are paused until it has more free disk space"
            );
        }
        was_paused = paused > 0;
    }
}

/// The throttles cannot count these replicas: on a read-only disk, a replica does not even subscribe.
fn waiting_for_space(shared: &Shared, statuses: &[PartitionStatus]) -> usize {
    let (image, node) = (shared.hosting.image.load(), shared.config.node);
    let states = statuses
        .iter()
        .filter(|status| shared.directory_of(status.partition).space.level() != Level::Ample)
        .filter_map(|status| image.partition(status.partition.topic, status.partition.partition));
    states
        .filter(|state| state.is_adding(node) && !state.isr.contains(&node))
        .count()
}

fn measure_lags(shared: &Shared, statuses: &[PartitionStatus], convergence: &mut Convergence) {
    let image = shared.hosting.image.load();
    let mut lags = BTreeMap::new();
    for status in statuses.iter().filter(|status| status.role == PartitionRole::Leader) {
        let Some(state) = image.partition(status.partition.topic, status.partition.partition) else {
            continue;
        };
        for &(follower, written) in &status.followers {
            if state.is_adding(follower) && !state.isr.contains(&follower) {
                let copied = written.unwrap_or(status.log_start_offset.into());
                lags.insert((status.partition, follower), status.log_end_offset.0.abs_diff(copied.0));
            }
        }
    }
    shared.metrics.reassigning_replicas.set(lags.len() as u64);
    shared.metrics.reassignment_lag_records.set(lags.values().sum());
    // The moves of a paused plan are expected to fall behind.
    lags.retain(|&(partition, _), _| image.plan_limit(partition) != Some(0));
    let begun = convergence.observe(shared.clock.moment(), &lags);
    let replicas = convergence.falling_behind();
    shared.metrics.reassignments_falling_behind.set(replicas as u64);
    if let Some((id, broker)) = begun.first()
        && let Some(topic) = image.topic(id.topic)
    {
        let partition = directory_name(&topic.name, id.partition);
        tracing::warn!(
            partition, %broker, replicas,
            "a move cannot finish while producers write faster than the new replica copies; check the throttle"
        );
    }
}
