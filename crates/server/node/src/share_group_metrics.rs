//! The metrics of share groups. Each broker reports the share-partitions that it leads and has loaded, and the
//! stalls and absent members of the groups that it coordinates.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use klamm_broker::coordinator::Coordinators;
use klamm_broker::metrics::{Family, Value};
use klamm_broker::partitions::{Partitions, ShareStatus};
use klamm_coordinator::{Call, Reply, share};
use klamm_metadata::Image;
use klamm_types::ErrorCode;
use tokio::time::{Instant, timeout_at};

use crate::group_lag::{Committed, Lag, Lags};

klamm_broker::definitions! {
    "klamm_share_";
    /// Share-partitions that this broker has loaded. They are unloaded five minutes after their last request.
    PARTITIONS = "partitions": Gauge, "partitions", [];
    /// Records that a share group's members have acquired, including redeliveries.
    DELIVERED = "delivered_records": Counter, "records", ["group", "topic"];
    /// Deliveries with a delivery count above 1.
    REDELIVERED = "redelivered_records": Counter, "records", ["group", "topic"];
    /// Acknowledged records, by type: `accept`, `release`, `reject` or `renew`. The end of a session counts as `release`.
    ACKNOWLEDGED = "acknowledged_records": Counter, "records", ["group", "topic", "type"];
    /// Records whose lock expired.
    EXPIRED = "expired_records": Counter, "records", ["group", "topic"];
    /// Records that reached the delivery limit.
    EXHAUSTED = "exhausted_records": Counter, "records", ["group", "topic"];
    /// Records archived after being written to the dead-letter topic.
    DEAD_LETTERED = "dead_lettered_records": Counter, "records", ["group", "topic"];
    /// Rejected or exhausted records that were archived without a dead letter.
    DISCARDED = "discarded_records": Counter, "records", ["group", "topic"];
    /// Records that are locked by a member.
    IN_FLIGHT = "in_flight_records": Gauge, "records", ["group", "topic"];
    /// Records that are being redelivered or are awaiting redelivery.
    RETRYING = "retrying_records": Gauge, "records", ["group", "topic"];
    /// Failed records that wait for their backoff.
    WAITING = "waiting_records": Gauge, "records", ["group", "topic"];
    /// Records that wait behind an earlier record of their key, as far as the leaders have looked ahead.
    BLOCKED = "blocked_records": Gauge, "records", ["group", "topic"];
    /// The unfinished records of the key that has the most; 0 without key order.
    HOT_KEY = "hot_key_records": Gauge, "records", ["group", "topic"];
    /// Members that have disconnected or missed a heartbeat, and whose sessions have not expired yet.
    ABSENT = "absent_members": Gauge, "members", ["group"];
    /// Records waiting to be written to the dead-letter topic.
    ARCHIVING = "archiving_records": Gauge, "records", ["group", "topic"];
    /// Partitions in which a group cannot make progress, reported by its coordinator. Only stalls have a series.
    STALLED = "stalled_partitions": Gauge, "partitions", ["group", "topic", "cause"];
    /// Unfinished records in the share-partitions that this broker has loaded.
    LAG = "lag_records": Gauge, "records", ["group", "topic"];
}

/// The maximum number of pairs of a group and a topic in one answer. Clients decide how many groups there are.
const PAIRS_MAX: usize = 2000;
/// How long a scrape waits for the leaders' reports of stalls, and for the coordinators' absent members.
const STALLS_WAIT_MAX: Duration = Duration::from_secs(1);
const GROUPS_AT_ONCE: usize = 32;

pub(crate) async fn families(partitions: &Partitions) -> Vec<Family> {
    let (statuses, image) = (partitions.share_statuses().await, partitions.image());
    let labelled = statuses.iter().take(PAIRS_MAX).filter_map(|((group, topic), status)| {
        Some((
            vec![group.to_string(), image.live_topic(*topic)?.name.to_string()],
            status,
        ))
    });
    let labelled: Vec<_> = labelled.collect();
    let family = |definition, value: fn(&ShareStatus) -> Value| {
        let mut family = Family::new(definition);
        for (labels, status) in &labelled {
            family.push(labels.clone(), value(status));
        }
        family
    };
    let mut acknowledged = Family::new(&ACKNOWLEDGED);
    for (labels, ShareStatus { counters, .. }) in &labelled {
        let counts = [
            ("accept", counters.accepted),
            ("release", counters.released),
            ("reject", counters.rejected),
            ("renew", counters.renewed),
        ];
        for (kind, count) in counts {
            acknowledged.push([&labels[..], &[kind.to_owned()]].concat(), Value::Count(count));
        }
    }
    let loaded: u64 = statuses.values().map(|status| status.partitions).sum();
    vec![
        Family::single(&PARTITIONS, Value::Gauge(loaded as f64)),
        family(&DELIVERED, |status| Value::Count(status.counters.delivered)),
        family(&REDELIVERED, |status| Value::Count(status.counters.redelivered)),
        acknowledged,
        family(&EXPIRED, |status| Value::Count(status.counters.expired)),
        family(&EXHAUSTED, |status| Value::Count(status.counters.exhausted)),
        family(&DEAD_LETTERED, |status| Value::Count(status.counters.dead_lettered)),
        family(&DISCARDED, |status| Value::Count(status.counters.discarded)),
        family(&IN_FLIGHT, |status| Value::Gauge(status.in_flight as f64)),
        family(&RETRYING, |status| Value::Gauge(status.retrying as f64)),
        family(&WAITING, |status| Value::Gauge(status.waiting as f64)),
        family(&BLOCKED, |status| Value::Gauge(status.blocked as f64)),
        family(&HOT_KEY, |status| Value::Gauge(status.hot_key_records as f64)),
        family(&ARCHIVING, |status| Value::Gauge(status.archiving as f64)),
        family(&LAG, |status| Value::Gauge(status.lag as f64)),
    ]
}

/// Covers the share groups among `offsets`.
pub(crate) async fn absent(coordinators: &Coordinators, offsets: &[Committed]) -> Family {
    let (mut family, deadline) = (Family::new(&ABSENT), Instant::now() + STALLS_WAIT_MAX);
    let queues = offsets.iter().filter(|one| one.share.is_some());
    let groups: BTreeSet<&String> = queues.map(|one| &one.group).collect();
    for group in groups.into_iter().take(PAIRS_MAX) {
        let asked = coordinators.call(Call::share(group, share::Request::ListAbsent));
        let Ok(reply) = timeout_at(deadline, asked).await else {
            break;
        };
        if let Ok(Reply::Share(result)) = reply
            && let Ok(share::Response::Absent(members)) = *result
        {
            family.push(vec![group.clone()], Value::Gauge(members.len() as f64));
        }
    }
    family
}

/// Asks the leaders only about topics in which a share group may have unfinished records.
pub(crate) async fn stalled(
    coordinators: &Coordinators,
    image: &Image,
    offsets: &[Committed],
    lags: &Lags<'_>,
) -> Family {
    let is_behind = |one: &&Committed| {
        one.share.is_some() && lags.get(&(one.group.as_str(), one.topic.as_str())) != Some(&Lag::default())
    };
    let behind: Vec<&Committed> = offsets.iter().filter(is_behind).collect();
    let (deadline, mut requests) = (Instant::now() + STALLS_WAIT_MAX, Vec::new());
    for group in behind.chunk_by(|one, next| one.group == next.group) {
        requests.push(stalls_of_group(coordinators, image, group, deadline));
    }
    let found: Vec<_> = stream::iter(requests).buffered(GROUPS_AT_ONCE).collect().await;
    let mut family = Family::new(&STALLED);
    for (labels, count) in found.into_iter().flatten().take(PAIRS_MAX) {
        family.push(labels, Value::Gauge(count));
    }
    family
}

/// Counts the stalled partitions of one group by their labels.
async fn stalls_of_group(
    coordinators: &Coordinators,
    image: &Image,
    offsets: &[&Committed],
    deadline: Instant,
) -> BTreeMap<Vec<String>, f64> {
    let group = &offsets[0].group;
    let keys: Vec<_> = offsets.iter().filter_map(|one| one.key(image)).collect();
    let mut activities = timeout_at(deadline, coordinators.share_activity(group, &keys))
        .await
        .unwrap_or_default();
    let (fault, mut counts) = (image.dead_letter_fault(group), BTreeMap::new());
    for one in offsets {
        let activity = one.key(image).and_then(|key| activities.remove(&key));
        let reported = activity
            .unwrap_or(Err(ErrorCode::RequestTimedOut))
            .map(|activity| activity.stall);
        if let Some(stall) = one
            .share
            .as_ref()
            .and_then(|progress| progress.stall(fault.as_deref(), reported))
        {
            *counts
                .entry(vec![group.clone(), one.topic.clone(), stall.label().to_owned()])
                .or_default() += 1.0;
        }
    }
    counts
}
