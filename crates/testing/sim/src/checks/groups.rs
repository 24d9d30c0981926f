//! Checks the groups' committed offsets, and who owns each partition and task.

use std::time::Duration;

use klamm_coordinator::{Call, Reply};
use klamm_invariants::{Broken, CommittedOffsetsKept, Committer, GroupOwnership, OffsetsNeverSkipped, TaskOwnership};
use klamm_types::{ErrorCode, Offset};

use super::Checks;
use crate::clients::{OpenCall, group_name};
use crate::plan::Time;

/// What the members of one group have done, as seen by an observer of all of them.
#[derive(Debug, Default)]
pub struct GroupLedger {
    owners: GroupOwnership,
    pub reading: OffsetsNeverSkipped,
    pub offsets: CommittedOffsetsKept,
    tasks: TaskOwnership,
    /// The newest epoch in which a member claims partitions.
    epoch: i32,
}

impl Checks<'_> {
    /// The coordinator's partition has lost records with an operator's permission.
    pub fn forget_group_state(&mut self) {
        for group in &mut *self.groups {
            group.owners = GroupOwnership::default();
            group.tasks = TaskOwnership::default();
            group.offsets.forget();
        }
        for member in &mut *self.members {
            member.may_hold_lost_state = true;
            member.open.values_mut().for_each(|call| call.due.clear());
        }
    }

    /// Checks the committed offsets in a response. They may be old if they come from a deposed coordinator that doesn't
    /// know it yet; then records are read again.
    pub fn check_answer(
        &mut self,
        member: usize,
        open: &OpenCall,
        reply: &Reply,
        is_current: bool,
    ) -> Result<(), Broken> {
        let group = self.members[member].group;
        match (&open.call, reply) {
            (Call::CommitOffsets(asked), Reply::CommitOffsets(told)) => {
                let asked = asked.topics.iter().flat_map(|topic| &topic.partitions);
                let told = told.iter().flat_map(|topic| &topic.partitions);
                for (asked, (_, error)) in asked.zip(told) {
                    if *error == ErrorCode::None {
                        self.counts.commits += 1;
                        let offset = Offset(asked.offset);
                        let least = open.overtaken.get(&asked.partition).copied().unwrap_or(offset);
                        self.groups[group]
                            .offsets
                            .acknowledged(asked.partition, offset.min(least));
                    }
                }
            }
            (Call::FetchOffsets(_), Reply::FetchOffsets(told)) => {
                for fetched in told.topics.iter().flat_map(|topic| &topic.partitions) {
                    if fetched.error == ErrorCode::None {
                        let due = open.due.get(&fetched.partition).filter(|_| is_current);
                        let due = due.copied().unwrap_or_default();
                        let told = Offset(fetched.offset.max(0));
                        self.groups[group].offsets.fetched(fetched.partition, told, due)?;
                    }
                }
            }
            _ => {}
        }
        Ok(())
    }

    pub fn check_claim(&mut self, member: usize) -> Result<(), Broken> {
        let has_lost = self.members[member].may_hold_lost_state;
        let Some(claim) = self.members[member].model.claim().filter(|_| !has_lost) else {
            return Ok(());
        };
        let group = &mut self.groups[self.members[member].group];
        self.counts.rebalances += u64::from(claim.epoch > group.epoch);
        group.epoch = group.epoch.max(claim.epoch);
        let by = Committer {
            member: &claim.owner,
            epoch: claim.epoch,
        };
        for &partition in &claim.partitions {
            group.owners.claimed(claim.epoch, partition, &claim.owner)?;
            group.offsets.owned(partition, by);
        }
        Ok(())
    }

    /// Checks a thread's tasks after a heartbeat. The response is no lease if another coordinator may have removed the
    /// member.
    pub fn check_tasks(&mut self, member: usize, sent: Time, is_lease: bool) -> Result<(), Broken> {
        let is_valid = is_lease && !self.members[member].may_hold_lost_state;
        let known = &self.members[member];
        let (owners, name) = (&mut self.groups[known.group].tasks, observed_name(member));
        let Some(thread) = known.model.thread().filter(|_| is_valid) else {
            owners.released(&name);
            return Ok(());
        };
        let claim = thread.claim(sent);
        self.counts.standby_claims += u64::from(!claim.standby.is_empty());
        self.counts.warmup_claims += u64::from(thread.is_warming_up());
        owners.claimed(Duration::from_micros(self.now), &name, claim)
    }

    /// What the groups still have to do after healing.
    pub fn what_groups_lack(&self) -> Option<String> {
        (0..self.groups.len()).find_map(|group| {
            let mut owned = 0;
            for member in self.members.iter().filter(|member| member.group == group) {
                if member.model.thread().is_some_and(|thread| thread.is_warming_up()) {
                    return Some(format!("{}: a warm-up has not ended", group_name(group)));
                }
                owned += member.model.claim().map_or(0, |claim| claim.partitions.len());
            }
            let due = self.plan.setup.partitions;
            if owned != due {
                return Some(format!(
                    "{}: its members own {owned} of {due} partitions",
                    group_name(group)
                ));
            }
            (0..due).find_map(|partition| {
                let end = self.ledgers[partition].committed_end();
                let reached = self.groups[group].reading.reached(partition as i32);
                (reached < end).then(|| {
                    format!(
                        "{} has read partition {partition} up to {reached}, but it ends at {end}",
                        group_name(group)
                    )
                })
            })
        })
    }

    pub fn member_has_stopped(&mut self, member: usize) {
        self.groups[self.members[member].group]
            .tasks
            .released(&observed_name(member));
    }
}

/// The name of a member across its restarts.
fn observed_name(member: usize) -> String {
    format!("member-{member}")
}
