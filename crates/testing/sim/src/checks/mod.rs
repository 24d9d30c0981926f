//! Checks the invariants. The world reports what happens, and the checks compare it with the ledgers.
//!
//! [`Checks`] cannot change a broker or the controller, and has neither the network nor the queue of events.

mod compacted;
mod copies;
mod groups;
mod health;
mod ledger;
mod lineage;
mod mirrors;
mod reads;
mod replicas;
mod restarts;
mod retention;
mod set_aside;
mod shares;
mod tiers;
mod transactions;

use std::fmt::Arguments;

use klamm_invariants::Broken;
use klamm_types::{NodeId, Timestamp};

pub use self::groups::GroupLedger;
pub use self::ledger::{Ledger, Writer};
pub use self::mirrors::Watch as MirrorWatch;
pub use self::shares::{Promise, Watch as ShareWatch, each};
pub use self::transactions::Observer;
use crate::broker::{Broker, index_of};
use crate::clients::{Member, Producer, Reader};
use crate::metadata::Metadata;
use crate::mirror::Mirror;
use crate::plan::{Plan, Time};
use crate::shares::Shares;
use crate::tier::Tiers;
use crate::transactions::Transactions;
use crate::world::{Counts, Trace, Violation, World, wall_at};

/// The parts of the world that the checks read, and those in which they keep their observations.
pub struct Checks<'a> {
    plan: &'a Plan,
    now: Time,
    attempts: u64,
    disk_losses: u32,
    brokers: &'a [Broker],
    controller: &'a Metadata,
    producers: &'a [Producer],
    readers: &'a [Reader],
    members: &'a mut [Member],
    ledgers: &'a mut [Ledger],
    groups: &'a mut [GroupLedger],
    transactions: &'a mut Transactions,
    mirror: &'a mut Mirror,
    shares: &'a mut Shares,
    tiers: &'a mut Tiers,
    counts: &'a mut Counts,
    trace: &'a mut Trace,
    violation: &'a mut Option<Violation>,
}

impl World {
    pub fn checks(&mut self) -> Checks<'_> {
        Checks {
            plan: &self.plan,
            now: self.now,
            attempts: self.attempts,
            disk_losses: self.disk_losses,
            brokers: &self.brokers,
            controller: &self.controller,
            producers: &self.producers,
            readers: &self.readers,
            members: &mut self.members,
            ledgers: &mut self.ledgers,
            groups: &mut self.groups,
            transactions: &mut self.transactions,
            mirror: &mut self.mirror,
            shares: &mut self.shares,
            tiers: &mut self.tiers,
            counts: &mut self.counts,
            trace: &mut self.trace,
            violation: &mut self.violation,
        }
    }

    pub fn hold(&mut self, result: Result<(), Broken>) {
        if result.is_err() {
            self.checks().hold(result);
        }
    }
}

impl Checks<'_> {
    /// Records the first violation.
    fn hold(&mut self, result: Result<(), Broken>) {
        if let Err(broken) = result
            && self.violation.is_none()
        {
            self.say(format_args!("VIOLATION"), format_args!("{broken}"));
            *self.violation = Some(Violation {
                broken,
                at: self.now,
                step: self.counts.steps,
            });
        }
    }

    fn say(&mut self, who: Arguments<'_>, what: Arguments<'_>) {
        self.trace.line(self.now, who, what);
    }

    fn true_wall(&self) -> Timestamp {
        wall_at(self.now)
    }

    fn broker_index(&self, node: NodeId) -> Option<usize> {
        index_of(self.brokers, node)
    }

    fn leader_index(&self, partition: usize) -> Option<usize> {
        self.broker_index(self.controller.state(partition)?.leader?)
    }
}
