//! The faults of a check and their order, which a seed determines.
//!
//! A program reads, writes and commits. Each of these requests can fail for a while, fail for good, or have another
//! outcome than its response says. Between a read and its write, and between a write and its commit, the program can
//! die, be stopped or lose its partitions. The faults cover these cases.

use std::fmt;
use std::str::FromStr;

use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};

use super::{UnknownName, named};

/// Something that a check does to the program or the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Fault {
    /// The program is killed while its writes fail, which exposes a commit that comes too early.
    KillBeforeWrite,
    /// The program is killed while its offset commits fail, which exposes a write outside a transaction.
    KillBeforeCommit,
    /// A write succeeds, but its acknowledgement is lost.
    LoseAck,
    KillOutputLeader,
    KillProgram,
    KillCoordinator,
    Rebalance,
    FailCommit,
    FenceTransaction,
    KillInputLeader,
    PauseOutputLeader,
    /// One write fails with an error that clients do not retry.
    RefuseWrite,
    /// All writes fail like that for a while, which exhausts the program's own retries.
    RefuseAllWrites,
    /// A write is lost as if its leader had died before replicating it.
    LoseWrite,
    /// Like `KillBeforeWrite`, but for long enough that timeouts and timers expire.
    WriteOutage,
    /// Like `KillBeforeWrite`, but the writes to other partitions succeed.
    PartitionOutage,
    /// The program gets SIGTERM while its writes fail.
    StopBeforeWrite,
    /// The group rebalances while writes fail, and the program is killed then.
    RebalanceBeforeWrite,
    /// The coordinator removes the program from its group.
    ExpireSession,
    TimeOutTransaction,
    /// Some inputs belong to an aborted transaction.
    AbortInputs,
    /// Single writes wait while the others succeed, which invites a commit past an unfinished input.
    DelayWrite,
    /// One of several instances is killed. The others take over its partitions, and give them back to its successor.
    KillInstance,
}

impl Fault {
    /// All faults. New faults go last, so that `--faults` keeps its meaning.
    pub const ALL: [Fault; 23] = [
        Fault::KillBeforeWrite,
        Fault::KillBeforeCommit,
        Fault::LoseAck,
        Fault::KillOutputLeader,
        Fault::KillProgram,
        Fault::KillCoordinator,
        Fault::Rebalance,
        Fault::FailCommit,
        Fault::FenceTransaction,
        Fault::KillInputLeader,
        Fault::PauseOutputLeader,
        Fault::RefuseWrite,
        Fault::RefuseAllWrites,
        Fault::LoseWrite,
        Fault::WriteOutage,
        Fault::PartitionOutage,
        Fault::StopBeforeWrite,
        Fault::RebalanceBeforeWrite,
        Fault::ExpireSession,
        Fault::TimeOutTransaction,
        Fault::AbortInputs,
        Fault::DelayWrite,
        Fault::KillInstance,
    ];
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Fault::KillBeforeWrite => "kill-before-write",
            Fault::KillBeforeCommit => "kill-before-commit",
            Fault::LoseAck => "lose-ack",
            Fault::KillOutputLeader => "kill-output-leader",
            Fault::KillProgram => "kill-program",
            Fault::KillCoordinator => "kill-coordinator",
            Fault::Rebalance => "rebalance",
            Fault::FailCommit => "fail-commit",
            Fault::FenceTransaction => "fence-transaction",
            Fault::KillInputLeader => "kill-input-leader",
            Fault::PauseOutputLeader => "pause-output-leader",
            Fault::RefuseWrite => "refuse-write",
            Fault::RefuseAllWrites => "refuse-all-writes",
            Fault::LoseWrite => "lose-write",
            Fault::WriteOutage => "write-outage",
            Fault::PartitionOutage => "partition-outage",
            Fault::StopBeforeWrite => "stop-before-write",
            Fault::RebalanceBeforeWrite => "rebalance-before-write",
            Fault::ExpireSession => "expire-session",
            Fault::TimeOutTransaction => "time-out-transaction",
            Fault::AbortInputs => "abort-inputs",
            Fault::DelayWrite => "delay-write",
            Fault::KillInstance => "kill-instance",
        })
    }
}

impl FromStr for Fault {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Fault, UnknownName> {
        named(&Fault::ALL, text)
    }
}

/// One fault of a schedule.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    pub fault: Fault,
    /// The share of the step's inputs that is sent before a sudden fault strikes.
    pub after_percent: usize,
    /// Chooses among the partitions or groups that the fault could strike.
    pub choice: usize,
}

impl Step {
    /// The candidate that this step strikes.
    pub fn choose<'a, T>(&self, candidates: &'a [T]) -> Option<&'a T> {
        candidates.get(self.choice.checked_rem(candidates.len())?)
    }
}

/// The partition of the inputs with this key number. No client's partitioner agrees with it, so an outage of one output
/// partition leaves gaps in every input partition. Each block of `partitions` keys covers all partitions.
pub fn input_partition(key: usize, partitions: usize) -> i32 {
    let rotation = StdRng::seed_from_u64((key / partitions) as u64).random_range(0..partitions);
    i32::try_from((key + rotation) % partitions).expect("partitions are numbered with an i32")
}

/// A schedule of `count` steps. The faults take turns, so that a short schedule has the first ones of `faults`.
pub fn schedule(seed: u64, faults: &[Fault], count: usize) -> Vec<Step> {
    let mut random = StdRng::seed_from_u64(seed);
    let step = |&fault: &Fault| Step {
        fault,
        after_percent: random.random_range(20..=80),
        choice: usize::from(random.random::<u16>()),
    };
    let mut steps: Vec<Step> = faults.iter().cycle().take(count).map(step).collect();
    steps.shuffle(&mut random);
    steps
}
