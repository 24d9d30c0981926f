//! Decides which points have expired, and which objects no remaining point needs.
//!
//! The quorum commits a point only from the latest round, so the committed points form a line. A point refers only to
//! objects of its parent and to objects of later rounds than its parent's. So an object is garbage if the oldest kept
//! point, the *base*, does not refer to it and it is not newer than the base. The rule also covers the leftovers of failed
//! rounds, and it stays safe while a round is in progress or another broker sweeps.

use std::collections::BTreeSet;

use klamm_types::Timestamp;

use crate::{PointName, keys};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sweep {
    pub base: PointName,
    /// These points MUST be deleted before any object.
    pub expired: Vec<PointName>,
}

impl Sweep {
    /// Keeps the points that a restore needs for any time from `horizon` on. `newest` is the round of the newest
    /// committed point that is complete. `None` if no complete point is that old.
    pub fn plan(listed: &[PointName], newest: u64, horizon: Timestamp) -> Option<Sweep> {
        // A fenced broker may have stored a point that was never committed. No later point builds on it.
        let committed: BTreeSet<u64> = listed.iter().map(|name| name.parent).chain([newest]).collect();
        let is_base =
            |name: &&PointName| name.round <= newest && committed.contains(&name.round) && name.until <= horizon;
        let base = *listed.iter().filter(|name| !name.is_partial).filter(is_base).max()?;
        let expired = listed.iter().filter(|name| name.round < base.round);
        Some(Sweep {
            base,
            expired: expired.copied().collect(),
        })
    }

    /// Whether an object must be deleted unless the base refers to it.
    pub fn is_old(&self, key: &str) -> bool {
        keys::round_of(key).is_some_and(|round| round <= self.base.round)
    }
}

#[cfg(test)]
mod tests {
    use klamm_types::{PartitionId, TopicId, TopicPartition, Uuid};

    use super::*;

    fn point(round: u64, parent: u64) -> PointName {
        let time = Timestamp(round as i64 * 100);
        let until = Timestamp(time.0 + 5);
        PointName {
            round,
            parent,
            time,
            until,
            is_partial: false,
        }
    }

    #[test]
    fn the_base_is_the_newest_committed_point_at_the_horizon() {
        // Round 3 was fenced, and round 8 is not committed yet.
        let listed = [point(1, 0), point(2, 1), point(3, 2), point(6, 2), point(8, 6)];
        let plan = |horizon| {
            let sweep = Sweep::plan(&listed, 6, Timestamp(horizon))?;
            Some((sweep.base.round, sweep.expired.iter().map(|name| name.round).collect()))
        };
        assert_eq!(plan(104), None);
        assert_eq!(plan(105), Some((1, vec![])));
        assert_eq!(plan(604), Some((2, vec![1])));
        assert_eq!(plan(i64::MAX), Some((6, vec![1, 2, 3])));
    }

    #[test]
    fn a_partial_point_never_replaces_a_complete_one() {
        let partial = PointName {
            is_partial: true,
            ..point(2, 1)
        };
        let listed = [point(1, 0), partial, point(3, 2)];
        let base = |horizon| Sweep::plan(&listed, 3, Timestamp(horizon)).unwrap().base.round;
        assert_eq!([base(304), base(305)], [1, 3]);
    }

    #[test]
    fn newer_objects_and_foreign_keys_stay() {
        let sweep = Sweep::plan(&[point(6, 0)], 6, Timestamp(i64::MAX)).unwrap();
        let folder = keys::Folder {
            generation: Uuid::from_u128(1),
            partition: TopicPartition {
                topic: TopicId::from_u128(2),
                partition: PartitionId(0),
            },
        };
        let old = [folder.data(6, 1), folder.index(2, 1), folder.progress(5, None)];
        assert!(old.iter().all(|key| sweep.is_old(key)));
        let kept = [
            folder.data(7, 1),
            folder.progress(6, Some("index")),
            "a/1-notes.data".to_owned(),
        ];
        assert!(!kept.iter().any(|key| sweep.is_old(key)));
    }
}
