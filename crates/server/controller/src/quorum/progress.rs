//! How far each broker with a session has followed the metadata log.

use std::collections::BTreeMap;

use klamm_metadata::core::SessionId;
pub use klamm_proto::quorum::v1::BrokerProgress;
use klamm_types::NodeId;

#[derive(Default)]
pub struct Progress(BTreeMap<SessionId, BrokerProgress>);

/// The last log entries that a broker and this controller have applied.
pub struct Applied {
    pub broker: u64,
    pub controller: u64,
}

impl Progress {
    pub fn note_heartbeat(&mut self, session: SessionId, broker: NodeId, applied: Applied, now_ms: i64) {
        let progress = self.0.entry(session).or_insert(BrokerProgress {
            node_id: broker.0,
            last_caught_up_timestamp: -1,
            ..BrokerProgress::default()
        });
        progress.log_end_offset = 1i64.saturating_add_unsigned(applied.broker);
        progress.last_fetch_timestamp = now_ms;
        if applied.broker >= applied.controller {
            progress.last_caught_up_timestamp = now_ms;
        }
    }

    pub fn end_session(&mut self, session: SessionId) {
        self.0.remove(&session);
    }

    /// A broker that has just reconnected may have two sessions. The newer session counts.
    pub fn by_broker(&self) -> BTreeMap<NodeId, BrokerProgress> {
        self.0.values().map(|&one| (NodeId(one.node_id), one)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_broker_is_described_by_its_newest_session() {
        let (mut progress, node) = (Progress::default(), NodeId(4));
        let mut beat = |session, broker, now_ms| {
            progress.note_heartbeat(
                SessionId(session),
                node,
                Applied {
                    broker,
                    controller: now_ms,
                },
                now_ms as i64,
            );
            let seen = progress.by_broker()[&node];
            (
                seen.log_end_offset,
                seen.last_fetch_timestamp,
                seen.last_caught_up_timestamp,
            )
        };
        assert_eq!(beat(1, 5, 10), (6, 10, -1));
        assert_eq!(beat(2, 20, 20), (21, 20, 20));
        assert_eq!(beat(2, 25, 30), (26, 30, 20));
        assert_eq!(beat(1, 6, 40), (26, 30, 20));
        progress.end_session(SessionId(1));
        progress.end_session(SessionId(2));
        assert!(progress.by_broker().is_empty());
    }
}
