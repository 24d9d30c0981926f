//! Spreads the leaderships of one broker evenly over the other brokers. The order of the replica lists would often give
//! nearly all leaderships to one neighbour.

use std::collections::BTreeMap;

use klamm_metadata_records::metadata::BrokerStep;
use klamm_types::{NodeId, Timestamp, TopicPartition};

use super::brokers::PROBE_VERDICTS;
use super::overlay::Overlay;
use crate::image::Image;

/// The choices within one decision.
pub(super) struct Successors {
    leaving: NodeId,
    received: BTreeMap<NodeId, usize>,
    /// The time of each broker's last kill, if clients may still be backing off.
    recent_kills: BTreeMap<NodeId, Timestamp>,
}

impl Successors {
    pub fn of(overlay: &Overlay, leaving: NodeId) -> Successors {
        let kills = overlay.image().broker_history().filter(|(_, entry)| {
            entry.step == BrokerStep::Fenced
                && PROBE_VERDICTS.contains(&entry.reason.cause)
                && overlay.is_within(entry.reason.at, overlay.client_backoff_ms)
        });
        Successors {
            leaving,
            received: BTreeMap::new(),
            recent_kills: kills.map(|(broker, entry)| (broker, entry.reason.at)).collect(),
        }
    }

    /// The next leader of a partition that the broker leads: the preferred replica, or else the ISR member that has
    /// received the fewest leaderships. A recently killed broker is the last choice. `None` leaves the choice to the
    /// usual rules.
    pub fn choose(&mut self, image: &Image, key: TopicPartition) -> Option<NodeId> {
        let state = image.partition(key.topic, key.partition)?;
        // A group history follows the leader of its offsets.
        if state.leader != Some(self.leaving) || image.is_group_history(key) {
            return None;
        }
        let companion = image
            .companion(key)
            .and_then(|key| image.partition(key.topic, key.partition));
        let candidates = state.replicas.iter().filter(|&&broker| {
            broker != self.leaving
                && state.isr.contains(&broker)
                && image.may_lead(broker)
                && !image.is_replica_full(state, broker)
                && !image.is_demoted(broker)
        });
        let chosen = *candidates.min_by_key(|&broker| {
            let lacks_history = companion.is_some_and(|history| !history.isr.contains(broker));
            (
                lacks_history,
                self.recent_kills.get(broker),
                state.replicas.first() != Some(broker),
                self.received.get(broker),
            )
        })?;
        *self.received.entry(chosen).or_default() += 1;
        Some(chosen)
    }
}
