//! Draws the faults of a seed, each independently of the effects of the others.

use super::fault::{Fault, What, Whom};
use super::{MS, Plan, Time};
use crate::faults::Change;
use crate::rng::Rng;

/// An endless sequence of the faults of a seed, in order.
#[derive(Clone, Debug)]
pub struct FaultSequence {
    rng: Rng,
    now: Time,
    interval: Time,
    brokers: usize,
    has_long_outages: bool,
    partitions: usize,
    /// The kinds of fault that apply to this seed, with their relative frequencies.
    kinds: Vec<(What, u64)>,
}

impl FaultSequence {
    pub fn new(plan: &Plan) -> FaultSequence {
        let applies = |&(what, _): &(What, u64)| match what {
            What::RecreateTopic => plan.setup.scratch_topic,
            What::Move
            | What::CancelMove
            | What::MoveBack
            | What::AbandonMove
            | What::OperatePlan
            | What::LoseBroker
            | What::Throttle => plan.setup.moves,
            What::Administer | What::RecoverQuorum | What::RestoreBackup => plan.setup.careless,
            What::ToggleTiering | What::StoreOutage | What::HangStore => plan.setup.tiering,
            What::ElectStraggler => plan.setup.tiering && plan.setup.changes.contains(&Change::Unclean),
            What::MoveDirectory | What::FailDisk => plan.setup.disks > 1,
            What::BreakDisk | What::FailSync => plan.setup.disks == 1,
            What::FailOpens | What::FailWrites | What::Firewall => plan.setup.passing_faults,
            What::DamageFile => plan.setup.corruption,
            What::OldCopy => plan.setup.old_copies,
            What::Demote => plan.setup.demotions,
            _ => true,
        };
        let more = plan.setup.corruption.then_some((What::FlipBit, 40));
        FaultSequence {
            rng: Rng::new(plan.seed ^ 0x5eed_fa17),
            now: 0,
            interval: plan.setup.fault_interval,
            brokers: plan.setup.brokers,
            has_long_outages: plan.setup.eager_compaction,
            partitions: plan.setup.all_partitions(),
            kinds: What::ALL.iter().copied().filter(applies).chain(more).collect(),
        }
    }

    fn what(&mut self) -> What {
        let mut drawn = self.rng.below(self.kinds.iter().map(|(_, weight)| weight).sum());
        for &(what, weight) in &self.kinds {
            match drawn.checked_sub(weight) {
                Some(rest) => drawn = rest,
                None => return what,
            }
        }
        What::Kill
    }

    /// Chooses leaders more often than a uniform choice would.
    fn whom(&mut self) -> Whom {
        if self.rng.per_mille(450) {
            Whom::LeaderOf(self.rng.below(self.partitions as u64) as usize)
        } else {
            Whom::Broker(self.rng.below(self.brokers as u64) as usize)
        }
    }

    fn lasts(&mut self, what: What) -> Time {
        match what {
            What::Kill | What::PowerCut | What::StopInOrder if self.has_long_outages => {
                self.rng.between(300 * MS, 800 * MS)
            }
            What::Kill | What::PowerCut | What::Blackout | What::LoseCaches => self.rng.delay(30 * MS, 500 * MS),
            What::OldCopy | What::DamageFile => self.rng.between(20 * MS, 100 * MS),
            What::Pause => self.rng.between(5 * MS, 900 * MS),
            What::Isolate | What::LoseController | What::LosePeer | What::OneWay | What::Ring => {
                self.rng.between(5 * MS, 700 * MS)
            }
            What::SilenceController | What::MoveController | What::Storm => self.rng.between(10 * MS, 200 * MS),
            What::FenceWrongly => self.rng.between(0, 60 * MS),
            What::PauseMember => self.rng.between(20 * MS, 900 * MS),
            What::MemberLeaves => self.rng.between(10 * MS, 300 * MS),
            What::StopInOrder => self.rng.delay(30 * MS, 300 * MS),
            What::HangDisk => self.rng.between(20 * MS, 1500 * MS),
            What::SlowDisk | What::FullDisk => self.rng.between(20 * MS, 800 * MS),
            What::StoreOutage | What::HangStore => self.rng.between(20 * MS, 300 * MS),
            What::ElectStraggler => self.rng.between(60 * MS, 300 * MS),
            What::BreakDisk | What::FailDisk => self.rng.between(10 * MS, 600 * MS),
            What::Firewall => self.rng.between(300 * MS, 4000 * MS),
            What::FailOpens | What::FailWrites | What::FailSync => self.rng.between(20 * MS, 150 * MS),
            What::RecoverQuorum | What::RestoreBackup => self.rng.between(25 * MS, 80 * MS),
            What::Reset
            | What::Administer
            | What::LoseProposal
            | What::ElectPreferred
            | What::DeleteRecords
            | What::ChangeSetting
            | What::Ambush
            | What::FlipBit
            | What::RecreateTopic
            | What::ClockJump
            | What::Move
            | What::CancelMove
            | What::MoveBack
            | What::AbandonMove
            | What::OperatePlan
            | What::LoseBroker
            | What::Throttle
            | What::ToggleTiering
            | What::MoveDirectory
            | What::Demote
            | What::KillMember => 0,
        }
    }
}

impl Iterator for FaultSequence {
    type Item = Fault;

    fn next(&mut self) -> Option<Fault> {
        self.now += self.rng.between(self.interval / 4, self.interval * 2);
        let what = self.what();
        let whom = match what {
            What::KillMember
            | What::PauseMember
            | What::MemberLeaves
            | What::Blackout
            | What::Reset
            | What::Ring
            | What::Storm
            | What::SilenceController
            | What::MoveController
            | What::LoseProposal
            | What::ElectPreferred
            | What::Throttle
            | What::Administer
            | What::RecoverQuorum
            | What::RestoreBackup
            | What::ToggleTiering
            | What::StoreOutage
            | What::HangStore
            | What::ChangeSetting => Whom::All,
            _ => self.whom(),
        };
        Some(Fault {
            at: self.now,
            what,
            whom,
            lasts: self.lasts(what),
            salt: self.rng.number() as u32,
        })
    }
}
