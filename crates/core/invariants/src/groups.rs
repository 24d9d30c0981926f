//! Promises about consumer groups. Each type here checks one group.

use std::collections::BTreeMap;

use klamm_types::Offset;

use crate::{Broken, Invariant, broken};

/// I10: in each generation, a partition has one owner.
///
/// Members of classic groups own partitions in a generation, members of KIP-848 groups in a member epoch. A member that
/// does not know of a newer one yet may still use the old one; its commits are then refused.
#[derive(Clone, Debug, Default)]
pub struct GroupOwnership {
    /// The owners, by generation and partition. The observer chooses the numbers of the topic-partitions.
    owners: BTreeMap<(i32, i32), String>,
}

impl GroupOwnership {
    /// A member claims the partition in this generation.
    ///
    /// # Errors
    /// Another member has claimed it too.
    pub fn claimed(&mut self, generation: i32, partition: i32, owner: &str) -> Result<(), Broken> {
        let known = self
            .owners
            .entry((generation, partition))
            .or_insert_with(|| owner.to_owned());
        if known == owner {
            return Ok(());
        }
        let what = format!("partition {partition} has two owners in generation {generation}: {known} and {owner}");
        broken(Invariant::GroupOwnership, what)
    }
}

/// I11: a group skips no records.
///
/// When a member reads a record, members of its group have already read every record before it. Reading again after a
/// rebalance is allowed. Records that were deleted before any member reached them do not count.
///
/// In the simulation, members start where the coordinator tells them to, and I12 already detects an offset that no
/// member has reached. So this check does not find bugs in the coordinator, only in members and fetches.
#[derive(Clone, Debug, Default)]
pub struct OffsetsNeverSkipped {
    /// The offset of each partition below which the group has read everything.
    read: BTreeMap<i32, Offset>,
}

impl OffsetsNeverSkipped {
    /// A member has read everything from `from` on, up to `next`. Records below `kept_from` may have been deleted.
    ///
    /// # Errors
    /// No member has read the records before `from`.
    pub fn read(&mut self, partition: i32, from: Offset, next: Offset, kept_from: Offset) -> Result<(), Broken> {
        let reached = self.read.entry(partition).or_default();
        *reached = kept_from.max(*reached);
        if from > *reached {
            let what = format!("partition {partition}: read from {from}, but the group had only reached {reached}");
            return broken(Invariant::OffsetsNeverSkipped, what);
        }
        *reached = next.max(*reached);
        Ok(())
    }

    /// How far the group has read.
    pub fn reached(&self, partition: i32) -> Offset {
        self.read.get(&partition).copied().unwrap_or_default()
    }
}

/// I12: an acknowledged offset of a group is not forgotten, and none is invented.
///
/// A fetch of a committed offset returns at least what was acknowledged before the fetch, and at most what a member
/// tried to commit. A member that owns a partition may commit a smaller offset than before, because its records are
/// gone or because a former coordinator, which does not know that it was replaced, returned an old offset. From then on
/// only the smaller offset is required, because nobody can know whether that commit is accepted before the answer
/// arrives, or ever. The check is as strict as this allows.
///
/// A member that no longer owns the partition is fenced by its generation or member epoch. If it sends a commit after
/// another member got the partition in a newer epoch, the commit must be refused. Such a commit does not lower the
/// required offset, so if it is accepted all the same, the next fetch shows it.
#[derive(Clone, Debug, Default)]
pub struct CommittedOffsetsKept {
    acknowledged: BTreeMap<i32, Offset>,
    tried: BTreeMap<i32, Offset>,
    /// Like `tried`, but with the commits of fenced members.
    sent: BTreeMap<i32, Offset>,
    /// The last owner of each partition, with its epoch.
    owners: BTreeMap<i32, (i32, String)>,
}

/// The sender of a commit: a member, in a generation or member epoch of the group.
#[derive(Clone, Copy, Debug)]
pub struct Committer<'a> {
    pub member: &'a str,
    pub epoch: i32,
}

impl CommittedOffsetsKept {
    /// The coordinator has lost records with an operator's permission, and with them its commits and fences.
    pub fn forget(&mut self) {
        self.acknowledged.clear();
        self.owners.clear();
        self.tried.clone_from(&self.sent);
    }

    /// A member becomes the owner of the partition.
    pub fn owned(&mut self, partition: i32, by: Committer<'_>) {
        let owner = self.owners.entry(partition).or_insert((by.epoch, by.member.to_owned()));
        if owner.0 < by.epoch {
            *owner = (by.epoch, by.member.to_owned());
        }
    }

    /// A member sends this commit.
    pub fn tried(&mut self, partition: i32, offset: Offset, by: Committer<'_>) {
        let sent = self.sent.entry(partition).or_default();
        *sent = offset.max(*sent);
        let fenced = |(epoch, owner): &(i32, String)| *epoch > by.epoch && owner != by.member;
        if self.owners.get(&partition).is_some_and(fenced) {
            return;
        }
        if let Some(acknowledged) = self.acknowledged.get_mut(&partition) {
            *acknowledged = offset.min(*acknowledged);
        }
        let known = self.tried.entry(partition).or_default();
        *known = offset.max(*known);
    }

    /// A member's commit was acknowledged.
    pub fn acknowledged(&mut self, partition: i32, offset: Offset) {
        let known = self.acknowledged.entry(partition).or_default();
        *known = offset.max(*known);
    }

    /// The offset acknowledged so far. A fetch that starts now must return at least this.
    pub fn due(&self, partition: i32) -> Offset {
        self.acknowledged.get(&partition).copied().unwrap_or_default()
    }

    /// A member fetched a committed offset; `due` was acknowledged when it sent the request.
    ///
    /// # Errors
    /// The offset is smaller than `due`, or nobody tried to commit it.
    pub fn fetched(&self, partition: i32, offset: Offset, due: Offset) -> Result<(), Broken> {
        let tried = self.tried.get(&partition).copied().unwrap_or_default();
        if offset < due {
            let what = format!("partition {partition}: fetched offset {offset}, but {due} was acknowledged");
            return broken(Invariant::CommittedOffsetsKept, what);
        }
        if offset > tried {
            let what = format!("partition {partition}: fetched offset {offset}, but no commit went beyond {tried}");
            return broken(Invariant::CommittedOffsetsKept, what);
        }
        Ok(())
    }
}
