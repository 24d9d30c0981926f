//! Finds a broker that sends heartbeats, but cannot answer clients because a disk blocks its data threads.
//!
//! Its clients wait for their own timeouts unless the broker is fenced. A stall that several brokers share must not take
//! them all out, and a fence must not leave a partition without a leader.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_metadata_records::metadata::{Cause, Symptom};
use klamm_metadata_records::requests::{LatencyReport, SlowBroker};
use klamm_types::{Moment, NodeId};

use super::sessions::session_time_out;
use crate::decide::{Fence, Overlay, fence};
use crate::image::Image;

/// A thread without busy partitions never blocks, but the other threads' clients are stranded all the same. Such a
/// broker gets this many session timeouts.
const PARTIAL_TIMEOUTS: u32 = 3;

#[derive(Debug, Default)]
pub(super) struct BlockedBrokers(BTreeMap<NodeId, Blocked>);

#[derive(Clone, Copy, Debug)]
struct Blocked {
    since: Moment,
    all_since: Option<Moment>,
    reported: Moment,
}

impl BlockedBrokers {
    pub fn report(&mut self, now: Moment, broker: NodeId, report: &LatencyReport) {
        let before = self.0.remove(&broker);
        if report.blocked_threads > 0 {
            let all_since = before.and_then(|before| before.all_since).unwrap_or(now);
            let blocked = Blocked {
                since: before.map_or(now, |before| before.since),
                all_since: (report.blocked_threads >= report.threads).then_some(all_since),
                reported: now,
            };
            self.0.insert(broker, blocked);
        }
    }

    /// The broker that has been blocked for longest, if that is too long and most brokers work.
    pub fn find(&mut self, now: Moment, image: &Image) -> Option<SlowBroker> {
        if self.0.is_empty() {
            return None;
        }
        let timeout = session_time_out(image);
        self.0.retain(|_, blocked| now.since(blocked.reported) < timeout);
        let working = image.brokers().keys();
        let working = working.filter(|&broker| image.is_alive(*broker) && !self.0.contains_key(broker));
        let overdue = self.0.iter().filter(|(_, blocked)| blocked.is_overdue(timeout));
        let (broker, blocked) = overdue.min_by_key(|(_, blocked)| blocked.since)?;
        (working.count() >= self.0.len()).then(|| SlowBroker {
            broker: broker.0,
            symptom: Symptom::Blocked.into(),
            evidence: format!(
                "its disk has blocked its data threads for {} s",
                blocked.reported.since(blocked.since).as_secs()
            ),
        })
    }
}

impl Blocked {
    fn is_overdue(&self, timeout: Duration) -> bool {
        self.all_since
            .is_some_and(|since| self.reported.since(since) >= timeout)
            || self.reported.since(self.since) >= timeout * PARTIAL_TIMEOUTS
    }
}

/// Returns whether the broker is fenced now.
pub(super) fn fence_blocked(overlay: &mut Overlay, blocked: &SlowBroker) -> bool {
    let (image, broker) = (overlay.image(), NodeId(blocked.broker));
    let Some(state) = image.broker(broker).filter(|state| !state.fenced) else {
        return true;
    };
    let mut others = image.brokers().values();
    if others.any(|other| other.fenced && other.cause == Cause::Blocked)
        || image.partitions().any(|(.., state)| state.isr == [broker])
    {
        return false;
    }
    tracing::warn!(%broker, evidence = blocked.evidence, "fencing a broker that cannot answer clients");
    let call = Fence {
        broker,
        broker_epoch: state.epoch,
        cause: Cause::Blocked,
        evidence: blocked.evidence.clone(),
        last_contact: None,
    };
    fence(overlay, &call)
}
