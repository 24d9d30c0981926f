//! Finds a broker that keeps going silent. Each time, writes stall until its session has timed out.
//!
//! A restart or a crash does not count, because the cluster notices those at once.

use std::time::Duration;

use klamm_metadata_records::metadata::{BrokerStep, Cause, Symptom};
use klamm_metadata_records::requests::SlowBroker;
use klamm_types::{NodeId, Timestamp};

use crate::image::Image;

/// The numbers of timeouts that make a broker flap, and the multiples of the window in which they must fall.
const RULES: [(usize, u32); 2] = [(3, 5), (2, 1)];

/// `None` if other brokers have timed out too, because the cause is then a shared one.
pub(crate) fn find_flapping(image: &Image, now: Timestamp, window: Duration) -> Option<SlowBroker> {
    RULES.into_iter().find_map(|(count_min, multiple)| {
        let timeouts: Vec<(NodeId, Timestamp)> = timeouts(image, now, window * multiple).collect();
        let (broker, first) = *timeouts.first()?;
        let (_, last) = *timeouts.last()?;
        let is_alone = timeouts.iter().all(|&(other, _)| other == broker);
        (is_alone && timeouts.len() >= count_min).then(|| SlowBroker {
            broker: broker.0,
            symptom: Symptom::Flapping.into(),
            evidence: format!(
                "it stopped responding {} times in {} s, the others never",
                timeouts.len(),
                last.0.abs_diff(first.0).div_ceil(1000)
            ),
        })
    })
}

/// The recent timeouts that no demotion has dealt with.
fn timeouts(image: &Image, now: Timestamp, span: Duration) -> impl Iterator<Item = (NodeId, Timestamp)> {
    image.broker_history().filter_map(move |(broker, entry)| {
        let at = entry.reason.at;
        let is_timeout =
            entry.step == BrokerStep::Fenced && matches!(entry.reason.cause, Cause::SessionTimeout | Cause::Blocked);
        let is_recent = u128::from(now.0.abs_diff(at.0)) < span.as_millis();
        let is_new = || image.demotion(broker).is_none_or(|mark| mark.changed_at_ms < at.0);
        (is_timeout && is_recent && image.broker(broker).is_some() && is_new()).then_some((broker, at))
    })
}
