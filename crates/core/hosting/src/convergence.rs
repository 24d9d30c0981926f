//! Finds the reassignments that cannot finish, because producers write faster than the new replicas copy.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_types::{Moment, NodeId, TopicPartition};

/// Lags are compared at this interval, which evens out bursts.
const WINDOW: Duration = Duration::from_secs(30);

/// A partition, and a broker that is copying it.
pub type NewReplica = (TopicPartition, NodeId);

/// The trends of the new replicas that copy from this broker.
#[derive(Debug, Default)]
pub struct Convergence(BTreeMap<NewReplica, Trend>);

#[derive(Debug)]
struct Trend {
    since: Moment,
    lag: u64,
    is_growing: bool,
}

impl Convergence {
    /// Takes the current lags in records. Returns the replicas that have just begun to fall behind.
    pub fn observe(&mut self, now: Moment, lags: &BTreeMap<NewReplica, u64>) -> Vec<NewReplica> {
        self.0.retain(|replica, _| lags.contains_key(replica));
        let mut begun = Vec::new();
        for (&replica, &lag) in lags {
            let current = |is_growing| Trend {
                since: now,
                lag,
                is_growing,
            };
            let trend = self.0.entry(replica).or_insert(current(false));
            if trend.since + WINDOW <= now {
                let is_growing = lag > trend.lag;
                if is_growing && !trend.is_growing {
                    begun.push(replica);
                }
                *trend = current(is_growing);
            }
        }
        begun
    }

    /// The number of replicas whose lag grew during the last window.
    pub fn falling_behind(&self) -> usize {
        self.0.values().filter(|trend| trend.is_growing).count()
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId};

    use super::*;

    #[test]
    fn a_growing_lag_is_reported_once_and_counted_while_it_grows() {
        let partition = TopicPartition {
            topic: TopicId::from_u128(1),
            partition: PartitionId(0),
        };
        let mut convergence = Convergence::default();
        for (seconds, lag, expected) in [
            (0, Some(100), (0, 0)),
            (29, Some(900), (0, 0)),
            (30, Some(101), (1, 1)),
            (60, Some(102), (0, 1)),
            (90, Some(102), (0, 0)),
            (120, Some(103), (1, 1)),
            (121, None, (0, 0)),
        ] {
            let lags = lag.map(|lag| ((partition, NodeId(4)), lag)).into_iter().collect();
            let begun = convergence.observe(Moment(seconds * 1_000_000), &lags);
            assert_eq!((begun.len(), convergence.falling_behind()), expected, "{seconds} s");
        }
    }
}
