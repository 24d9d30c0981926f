//! The memory budget that all coordinators of a node share, and the growth that it still allows.
//!
//! Every shard counts its state in bytes. Only a client's call can be refused: never a replay, a tick, a marker, a share
//! group's acknowledgement, or a call that adds nothing. Refusals begin with the growth that running applications need least:
//!
//! | refused from | [`Growth`] |
//! | --- | --- |
//! | the budget | new groups and transactional ids |
//! | 5/4 of the budget | offsets for further partitions, and much longer metadata |
//! | the base plus half the budget | members and open transactions, if they are large |
//! | the base plus the budget | all members and open transactions |
//!
//! The *base* is the budget, or the state that the shards have loaded if that is more. So groups can rebalance however much
//! a failover has brought. Loading does not raise the first two limits, because that state lasts for days, and every
//! restart would then admit more.
//!
//! * `sizes`: the bytes of strings and trees;
//! * `groups`: the bytes of a group, and the calls that would add to them.

pub(crate) mod groups;
#[cfg(test)]
mod memory_test;
pub(crate) mod sizes;

use klamm_types::ErrorCode;

/// For responses that have a field for a message.
pub(crate) const FULL: &str =
    "the coordinator's memory is full: delete unused groups, or raise the broker's coordinator_memory_bytes_max";
/// A group or transaction up to this size may use the last reserve, which a few runaway clients therefore cannot take.
const SMALL_BYTES_MAX: usize = 64 << 10;

/// The state of all coordinators of a node. The default has no limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Memory {
    /// `coordinator_memory_bytes_max`
    pub budget_bytes: usize,
    pub used_bytes: usize,
    /// The part of `used_bytes` that the shards have had since they were loaded.
    pub loaded_bytes: usize,
}

/// What a call would add.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Growth {
    /// A group or a transactional id.
    New,
    /// State of an existing group that lasts until it is deleted or expires.
    Lasting,
    /// State that a running application needs, in a group or transaction that would then have this size.
    Running { bytes: usize },
}

impl Default for Memory {
    fn default() -> Memory {
        Memory {
            budget_bytes: usize::MAX,
            used_bytes: 0,
            loaded_bytes: 0,
        }
    }
}

impl Memory {
    pub fn allows(self, growth: Growth) -> bool {
        let budget = self.budget_bytes;
        let (base, reserve) = match growth {
            Growth::New => (budget, 0),
            Growth::Lasting => (budget, budget / 4),
            Growth::Running { bytes } if bytes > SMALL_BYTES_MAX => (budget.max(self.loaded_bytes), budget / 2),
            Growth::Running { .. } => (budget.max(self.loaded_bytes), budget),
        };
        self.used_bytes < base.saturating_add(reserve)
    }

    /// Whether existing groups and transactions may grow in every way, so that no call needs to be measured.
    pub(crate) fn allows_existing(self) -> bool {
        self.allows(Growth::Lasting)
    }
}

impl Growth {
    /// Clients report POLICY_VIOLATION to the application; they would retry in silence for days otherwise. They retry
    /// after COORDINATOR_NOT_AVAILABLE, which suits a shortage that ends with other clients' sessions and transactions.
    pub(crate) fn error(self) -> ErrorCode {
        match self {
            Growth::New | Growth::Lasting => ErrorCode::PolicyViolation,
            Growth::Running { .. } => ErrorCode::CoordinatorNotAvailable,
        }
    }
}
