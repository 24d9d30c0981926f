//! The promise about the tasks of a streams group.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use crate::{Broken, Invariant, broken};

/// I35: a task is active on at most one member, and no process holds two copies of a task.
///
/// A member that the coordinator has removed may not know it yet. A claim therefore counts only for as long as the
/// coordinator cannot have removed the member.
#[derive(Clone, Debug, Default)]
pub struct TaskOwnership {
    claims: BTreeMap<String, TaskClaim>,
}

/// The tasks that one member runs, by subtopology and partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TaskClaim {
    pub process: String,
    pub active: BTreeSet<(String, i32)>,
    /// Includes warm-up tasks, which a client runs in the same way.
    pub standby: BTreeSet<(String, i32)>,
    /// The earliest time on the observer's clock at which the coordinator may remove the member.
    pub until: Duration,
}

impl TaskOwnership {
    /// Replaces the member's claim.
    ///
    /// # Errors
    /// Another member's claim conflicts with the new claim.
    pub fn claimed(&mut self, now: Duration, member: &str, claim: TaskClaim) -> Result<(), Broken> {
        self.claims.retain(|id, other| id != member && now < other.until);
        if claim.until <= now {
            return Ok(());
        }
        for (id, other) in &self.claims {
            if let Some((subtopology, partition)) = claim.active.intersection(&other.active).next() {
                let what = format!("task {subtopology}_{partition} is active on {id} and on {member}");
                return broken(Invariant::TaskOwnership, what);
            }
            let mut copies = claim.active.union(&claim.standby);
            let shared = copies.find(|task| other.active.contains(task) || other.standby.contains(task));
            if let Some((subtopology, partition)) = shared.filter(|_| other.process == claim.process) {
                let process = &claim.process;
                let what = format!("{process} holds task {subtopology}_{partition} twice: on {id} and on {member}");
                return broken(Invariant::TaskOwnership, what);
            }
        }
        self.claims.insert(member.to_owned(), claim);
        Ok(())
    }

    /// The member has stopped all its tasks.
    pub fn released(&mut self, member: &str) {
        self.claims.remove(member);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(process: &str, active: &[i32], standby: &[i32]) -> TaskClaim {
        let tasks = |partitions: &[i32]| partitions.iter().map(|&it| ("0".to_owned(), it)).collect();
        TaskClaim {
            process: process.to_owned(),
            active: tasks(active),
            standby: tasks(standby),
            until: Duration::from_secs(10),
        }
    }

    #[test]
    fn claims_conflict_until_they_are_released_or_may_have_expired() {
        let mut owners = TaskOwnership::default();
        let now = Duration::ZERO;
        assert!(owners.claimed(now, "a1", claim("a", &[0], &[1])).is_ok());
        assert!(owners.claimed(now, "b1", claim("b", &[0], &[])).is_err());
        assert!(owners.claimed(now, "a2", claim("a", &[1], &[])).is_err());
        assert!(owners.claimed(now, "a2", claim("a", &[], &[0])).is_err());
        assert!(owners.claimed(now, "b1", claim("b", &[1], &[0])).is_ok());
        owners.released("a1");
        assert!(owners.claimed(now, "a2", claim("a", &[0], &[1])).is_ok());
        let later = TaskClaim {
            until: Duration::from_secs(20),
            ..claim("c", &[0, 1], &[])
        };
        assert!(owners.claimed(Duration::from_secs(10), "c1", later).is_ok());
    }
}
