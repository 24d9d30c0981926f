//! Decides whether another cluster is gone, so that this one may delete the objects that it has inherited.
//!
//! The evidence is the other cluster's heartbeat, whose age the store's own clock gives. No broker's clock takes part.

use std::time::Duration;

use klamm_types::Timestamp;
use klamm_types::planted::{Bug, is_planted};

const MISSED_HEARTBEATS: u32 = 5;

/// How long a generation has written no heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Silence {
    length: Duration,
    interval: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Doubt {
    #[error(
        "The other cluster has recently written to its bucket, so it may still be running. Stop it for good, and try \
         again in {} s.",
        .0.as_secs() + 1
    )]
    Running(Duration),
    /// Only this doubt yields to `--force`.
    #[error(
        "The bucket does not show whether the other cluster is still running: its heartbeat is missing, as with version \
         0.1.3, or this cluster may not write there to read the store's clock. If that cluster is gone for good, add \
         --force."
    )]
    NoEvidence,
}

impl Silence {
    pub fn between(written_at: Timestamp, now: Timestamp, interval: Duration) -> Silence {
        let length = Duration::from_millis(now.0.saturating_sub(written_at.0).try_into().unwrap_or(0));
        Silence { length, interval }
    }
}

/// Takes one value for each of the cluster's [branches](super::lineage::Lineage::tips).
///
/// # Errors
/// The cluster may still be running.
pub fn check_gone(silences: &[Option<Silence>]) -> Result<(), Doubt> {
    let left = |silence: &Silence| {
        silence
            .interval
            .saturating_mul(MISSED_HEARTBEATS)
            .checked_sub(silence.length)
    };
    match silences.iter().flatten().filter_map(left).max() {
        _ if is_planted(Bug::TakeOverRunningCluster) => Ok(()),
        Some(left) => Err(Doubt::Running(left)),
        None if silences.is_empty() || silences.contains(&None) => Err(Doubt::NoEvidence),
        None => Ok(()),
    }
}
