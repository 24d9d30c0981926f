//! Why a partition may lack committed records although no unclean election was allowed. `klamm doctor` reports these
//! doubts, and no election depends on them.

use klamm_metadata_records::metadata::{self as schema, Cause};
use klamm_types::{NodeId, Timestamp};

use super::PartitionState;

const DAY_MS: i64 = 86_400_000;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Doubt {
    /// An unverified election, an old copy or a late objection.
    pub cause: Cause,
    /// The broker that was elected, has started from the old copy, or has objected.
    pub broker: NodeId,
    pub since: Timestamp,
}

impl PartitionState {
    /// The partition's doubt, unless it is resolved or has expired.
    pub fn open_doubt(&self, now: Timestamp) -> Option<Doubt> {
        self.doubt.filter(|doubt| {
            let age_ms = now.0.saturating_sub(doubt.since.0);
            match doubt.cause {
                Cause::LateObjection => age_ms < 7 * DAY_MS,
                Cause::OldCopy => age_ms < DAY_MS,
                // Each replica compares its log with the leader's log before it joins the ISR.
                _ => self.isr.len() < self.replicas.len(),
            }
        })
    }
}

impl Doubt {
    pub(super) fn to_message(self) -> schema::Doubt {
        schema::Doubt {
            cause: self.cause.into(),
            broker: self.broker.0,
            since_ms: self.since.0,
        }
    }

    pub(super) fn from_message(message: schema::Doubt) -> Doubt {
        Doubt {
            cause: message.cause(),
            broker: NodeId(message.broker),
            since: Timestamp(message.since_ms),
        }
    }
}
