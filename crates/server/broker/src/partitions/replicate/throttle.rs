//! Runs the broker's replication throttles: delivers their grants to the workers, and sets their timer.

use std::sync::Arc;

use klamm_hosting::Throttles;
use klamm_replication::{Event, Rate, Throttle, ThrottleUse};
use klamm_types::{Moment, TopicPartition};

use crate::partitions::state::directory::Directory;
use crate::partitions::state::shared::Shared;

/// The size of a grant is never limited to less than this.
const GRANT_LIMIT_BYTES_MIN: u64 = 16 << 10;

/// Passes a subscription's message to the throttles.
pub(crate) fn handle(shared: &Arc<Shared>, partition: TopicPartition, throttle: Throttle, message: ThrottleUse) {
    if let ThrottleUse::Transferred { bytes, .. } = message {
        match throttle.rate {
            Rate::Leader | Rate::PlanOut => shared.metrics.leader_throttled_bytes.add(bytes),
            Rate::Follower | Rate::PlanIn => shared.metrics.follower_throttled_bytes.add(bytes),
            Rate::Unlimited => {}
        }
        if throttle.is_incoming_move {
            shared.metrics.reassignment_bytes_in.add(bytes);
        }
    }
    let directory = shared.directory_of(partition).number;
    update(shared, |throttles, now| {
        throttles.set_directory(partition, directory);
        throttles.handle(now, partition, throttle, message);
    });
}

/// Lets incoming moves use the measured free space above the low mark. Directories on one file system share it.
pub(crate) fn space_measured(shared: &Arc<Shared>, directory: &Directory) {
    let neighbours = shared
        .working()
        .filter(|other| other.file_system == directory.file_system);
    let bytes = directory.spare_bytes() / neighbours.count().max(1) as u64;
    update(shared, |throttles, _| throttles.set_space(directory.number, bytes));
}

/// Applies `change`, and delivers the grants that are due.
pub(crate) fn update(shared: &Arc<Shared>, change: impl FnOnce(&mut Throttles, Moment)) {
    let bytes_max = grant_bytes_max(shared);
    let mut state = shared.throttling.lock();
    let now = shared.clock.moment();
    change(&mut state.throttles, now);
    let grants = state.throttles.grant(now, bytes_max);
    if let Some(due) = state.throttles.next_deadline()
        && state.timer.is_none_or(|timer| due < timer)
    {
        state.timer = Some(due);
        shared.after(due.since(now), move |shared| timer_fired(shared, due));
    }
    drop(state);
    let events = grants
        .into_iter()
        .map(|(partition, grant)| (partition, Event::ThrottleGranted(grant)));
    shared.workers.send_events(events, None, None);
}

fn timer_fired(shared: &Arc<Shared>, due: Moment) {
    shared.throttling.lock().timer.take_if(|timer| *timer == due);
    update(shared, |_, _| {});
}

/// Granted bytes may still arrive after a pause for low disk space, so all grants together must fit above the full mark.
fn grant_bytes_max(shared: &Shared) -> u64 {
    let thresholds = shared.working().map(|directory| directory.space.room().thresholds);
    let narrowest = thresholds
        .map(|thresholds| thresholds.low.saturating_sub(thresholds.full))
        .min();
    let margin = narrowest.unwrap_or(0) / 2 / shared.hosting.roles.count().max(1) as u64;
    let credit = shared.config.limits.credit_bytes;
    credit.min(margin.max(GRANT_LIMIT_BYTES_MIN))
}
