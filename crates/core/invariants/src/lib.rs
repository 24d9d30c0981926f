//! The promises of a cluster: their numbers and names, what they mean, and how they are checked against what was
//! observed.
//!
//! A check compares new observations with earlier ones. It never asks the code under test whether they are right, so a
//! bug there cannot hide itself. An observer of a cluster (the simulation, a test with faults, a debug assertion)
//! creates one value per partition, group or cluster and reports events to it. This crate does no I/O and knows neither
//! the log nor the protocol.

mod groups;
mod logs;
mod mirrors;
mod queues;
mod records;
mod retention;
mod shares;
mod tasks;
#[cfg(test)]
mod tests;
mod tiers;
mod transactions;

pub use groups::{CommittedOffsetsKept, Committer, GroupOwnership, OffsetsNeverSkipped};
pub use logs::{
    FrontKept, Held, HighWatermarkMonotonic, LeaderCompleteness, LogMatching, OneBatchPerPlace, Seen,
    SingleLeaderPerEpoch, copies_kept, intact_copy_wins, isr_superset,
};
pub use mirrors::{Author, SameOffsets, SealSeparates};
pub use queues::{BackoffKept, KeyOrder, LastAttemptAlone};
pub use records::{NoDuplicate, Order, Stamp, no_acknowledged_loss, read_consistency};
pub use retention::{Deleted, RetentionPolicy};
pub use shares::{ArchiveRules, Delivery, Holder, ShareDeliveries, Verdict};
pub use tasks::{TaskClaim, TaskOwnership};
pub use tiers::{ListedObject, manifest_whole, tiers_complete};
pub use transactions::{Ending, OffsetsWithTransaction, OpenTransactions, TransactionWhole};

use std::fmt;
use std::time::Duration;

use klamm_types::{LeaderEpoch, Offset};

macro_rules! invariants {
    ($($number:literal $variant:ident $name:literal $promise:literal)*) => {
        /// A promise. Its number and its name stay what they are.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
        pub enum Invariant {
            $(#[doc = $promise] $variant = $number,)*
        }

        impl Invariant {
            pub const ALL: &[Invariant] = &[$(Invariant::$variant),*];

            pub fn number(self) -> u8 {
                self as u8
            }

            pub fn name(self) -> &'static str {
                match self {
                    $(Invariant::$variant => $name,)*
                }
            }

            /// The promise in one sentence.
            pub fn promise(self) -> &'static str {
                match self {
                    $(Invariant::$variant => $promise,)*
                }
            }
        }
    };
}

invariants! {
    1 LeaderCompleteness "leader-completeness" "A new leader has every record that was committed before its epoch."
    2 LogMatching "log-matching" "All replicas agree below the high watermark, and that part of the log never changes."
    3 HighWatermarkMonotonic "high-watermark-monotonic" "The high watermark never decreases within a leader epoch, or as seen by a client."
    4 SingleLeaderPerEpoch "single-leader-per-epoch" "A partition has one leader per leader epoch."
    5 IsrSuperset "isr-superset" "Committed records are on every ISR member, and on at least the minimum number of replicas."
    6 NoAcknowledgedLoss "no-acknowledged-loss" "An acknowledged batch stays committed at the offset that the producer was given."
    7 NoDuplicate "no-duplicate" "An idempotent producer's batch is committed only once."
    8 Order "order" "An idempotent producer's batches are committed in sequence, without gaps."
    9 ReadConsistency "read-consistency" "Consumers read exactly the committed records."
    10 GroupOwnership "group-ownership" "A partition is assigned to one group member per generation."
    11 OffsetsNeverSkipped "offsets-never-skipped" "A consumer group never skips a record."
    12 CommittedOffsetsKept "committed-offsets-kept" "An acknowledged offset commit is never lost, and a group never gets an offset that nobody committed."
    13 OneBatchPerPlace "one-batch-per-place" "An offset is never assigned to two batches within one leader epoch."
    14 FrontKept "front-kept" "The log start offset advances only as far as a request or retention allows, and deleted records never reappear."
    15 PermittedElections "permitted-elections" "An election that can lose records happens only when it is allowed."
    16 NoFalseAlarm "no-false-alarm" "Data loss, corruption and failures are reported only if they happened."
    17 CoreOrderings "core-orderings" "Each core's internal state is consistent after every step."
    18 Progress "progress" "Once the faults stop, the cluster recovers fully within a bounded time."
    19 TransactionWhole "transaction-whole" "A transaction commits in all of its partitions or in none."
    20 FencedStayOut "fenced-stay-out" "No write from a fenced producer is committed after it was fenced."
    21 StableOffset "stable-offset" "The last stable offset never advances past an open transaction. In a mirror, and after an unclean election has removed its marker, a transaction counts from its first batch that is neither deleted nor only in the bucket."
    22 OffsetsWithTransaction "offsets-with-transaction" "Offsets sent in a transaction take effect if and only if the transaction commits."
    23 CopiesKept "copies-kept" "A replica is removed or deleted only if at least the minimum number of other replicas have every committed record."
    24 SameOffsets "same-offsets" "A mirror has the source's records at the source's offsets, and never mixes two histories of the source's log. It skips only records that the source has deleted, and reports them."
    25 PromotionComplete "promotion-complete" "A promotion, unlike a failover, loses no record of the source and aborts none of its transactions."
    26 SealSeparates "seal-separates" "No source batch is committed after a mirror's seal, and no local batch before it."
    27 ConfirmedNeverReturns "confirmed-never-returns" "Once a share group's acceptance or rejection of a record is confirmed, no later fetch returns the record."
    28 NoneSkipped "none-skipped" "A share group delivers every record from its start offset on, until the record is accepted, rejected or reaches the delivery limit."
    29 SingleHolder "single-holder" "Within a leader epoch, only one member of a share group holds a record at a time."
    30 NothingVanishes "nothing-vanishes" "If a share group has a dead-letter topic, every finished record was accepted or is in that topic."
    31 TiersComplete "tiers-complete" "Every offset from the log start on is in the bucket or on enough replicas."
    32 ManifestWhole "manifest-whole" "A committed manifest names only existing objects, without gaps or overlaps."
    33 KeyOrder "key-order" "With key order, a share group delivers a record only after all earlier records with its key are durably finished."
    34 BackoffKept "backoff-kept" "A share group delivers a failed record again only after its backoff, also under a new leader."
    35 TaskOwnership "task-ownership" "A task is active on at most one member of a streams group, and no process holds two copies of a task."
    36 ObjectsKept "objects-kept" "No cluster deletes an object that a live cluster or a kept restore point needs, unless that was forced or the dependence was reported."
    37 RestoreExact "restore-exact" "A restored or promoted topic has the records of the chosen or newest restore point, apart from reported losses."
    38 IntactCopyWins "intact-copy-wins" "An old or missing copy never overrules a reachable replica that has the committed records."
    39 LastAttemptAlone "last-attempt-alone" "A member of a share group that holds a record's last attempt holds no other record from the same broker."
}

impl fmt::Display for Invariant {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "I{} {}", self.number(), self.name())
    }
}

/// A broken promise, and the evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Broken {
    pub invariant: Invariant,
    pub what: String,
}

impl Broken {
    /// Adds the place where the promise was broken.
    #[must_use]
    pub fn at(mut self, place: impl fmt::Display) -> Broken {
        self.what = format!("{place}: {}", self.what);
        self
    }
}

impl fmt::Display for Broken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {}", self.invariant, self.what)
    }
}

impl std::error::Error for Broken {}

fn broken<T>(invariant: Invariant, what: String) -> Result<T, Broken> {
    Err(Broken { invariant, what })
}

/// A batch at its place in a log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Placed {
    pub base: Offset,
    /// Exclusive.
    pub next: Offset,
    pub epoch: LeaderEpoch,
    /// The checksum over everything but offset and epoch.
    pub crc: u32,
}

/// Whether a topic may get a leader that lacks committed records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Permission {
    /// Through `unclean.leader.election.enable` or an operator's request.
    Given,
    Refused,
}

/// I15: an election that may lose records happens only where it is allowed.
///
/// Checks an unclean election that was decided; `which` describes it.
///
/// # Errors
/// The topic does not allow it.
pub fn permitted_elections(permission: Permission, which: &str) -> Result<(), Broken> {
    match permission {
        Permission::Given => Ok(()),
        Permission::Refused => {
            let what = format!("an election that the topic does not allow: {which}");
            broken(Invariant::PermittedElections, what)
        }
    }
}

/// I16: loss, damage and failures are reported only where they were injected.
///
/// The code that injects faults knows where they are. A report of any other fault means that a core has caused it
/// itself, or that it takes intact data for damaged.
pub fn no_false_alarm(what: impl Into<String>) -> Broken {
    Broken {
        invariant: Invariant::NoFalseAlarm,
        what: what.into(),
    }
}

/// I17: the state of every core is consistent after each step.
///
/// Every core checks its own orderings in its `validate`. An error from a call that cannot fail is reported here too.
pub fn core_orderings(problem: impl fmt::Display) -> Broken {
    Broken {
        invariant: Invariant::CoreOrderings,
        what: problem.to_string(),
    }
}

/// I18: after the last fault, the cluster recovers completely within a time limit.
///
/// It has recovered when every replica runs, is in sync and holds the same log, no request is waiting, and readers and
/// groups have reached the log end. All moves have finished, and the removed replicas are deleted. Here something is
/// still missing this long after the last fault.
pub fn progress(after: Duration, missing: impl fmt::Display) -> Broken {
    Broken {
        invariant: Invariant::Progress,
        what: format!("not healthy {} ms after the last fault: {missing}", after.as_millis()),
    }
}
