//! Promises about the replicas of a partition: who leads, what their logs hold, and what counts as committed. Each type
//! here checks one partition.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{HighWatermark, LeaderEpoch, NodeId, Offset};

use crate::{Broken, Invariant, Placed, broken};

/// I1: a new leader holds everything committed before its epoch.
///
/// Otherwise it would assign acknowledged offsets to other records. A leader that learns late of its election may find
/// that later leaders have already committed more. Only the records that older epochs committed are required.
#[derive(Clone, Debug, Default)]
pub struct LeaderCompleteness {
    /// The end of the committed records, by the epoch of the leader that committed them.
    ends: BTreeMap<LeaderEpoch, Offset>,
}

impl LeaderCompleteness {
    /// The high watermark in this epoch has covered everything below `end`.
    pub fn committed(&mut self, epoch: LeaderEpoch, end: Offset) {
        let known = self.ends.entry(epoch).or_insert(end);
        *known = end.max(*known);
    }

    /// A leader begins its epoch with a log that ends at `log_end`.
    ///
    /// # Errors
    /// Committed records are missing from the log.
    pub fn leads(&self, epoch: LeaderEpoch, log_end: Offset) -> Result<(), Broken> {
        let due = self.ends.range(..epoch).map(|(_, &end)| end).max().unwrap_or_default();
        if log_end >= due {
            return Ok(());
        }
        let what = format!("the leader of epoch {epoch} holds records up to {log_end}, committed are {due}");
        broken(Invariant::LeaderCompleteness, what)
    }
}

/// I2: below the high watermark all logs agree, for ever.
///
/// The first replica whose high watermark covers a batch determines what is committed there. Every other replica, and
/// the same one later, must have the same batch: its offsets, its epoch and its checksum.
#[derive(Clone, Debug, Default)]
pub struct LogMatching {
    /// By base offset, without gaps.
    committed: BTreeMap<Offset, Placed>,
    end: Offset,
}

/// Whether a batch was already known to be committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Seen {
    Before,
    FirstNow,
}

impl LogMatching {
    /// Nothing is known about the offsets below `start`.
    pub fn starting_at(start: Offset) -> LogMatching {
        LogMatching {
            committed: BTreeMap::new(),
            end: start,
        }
    }

    /// Everything below this offset is committed.
    pub fn end(&self) -> Offset {
        self.end
    }

    pub fn at(&self, base: Offset) -> Option<&Placed> {
        self.committed.get(&base)
    }

    pub fn batches_count(&self) -> usize {
        self.committed.len()
    }

    /// The high watermark of a replica covers this batch of its log.
    ///
    /// # Errors
    /// A different batch is committed there, or the batches before it are missing.
    pub fn covered(&mut self, batch: Placed) -> Result<Seen, Broken> {
        if batch.base < self.end {
            return match self.committed.get(&batch.base) {
                Some(known) if *known == batch => Ok(Seen::Before),
                known => {
                    let what = format!("offset {} was committed as {known:?}, here it is {batch:?}", batch.base);
                    broken(Invariant::LogMatching, what)
                }
            };
        }
        if batch.base != self.end {
            let what = format!("committed up to {}, the next batch begins at {}", self.end, batch.base);
            return broken(Invariant::LogMatching, what);
        }
        self.committed.insert(batch.base, batch);
        self.end = batch.next;
        Ok(Seen::FirstNow)
    }
}

/// I3: the high watermark never decreases for a client, nor within a leader epoch.
///
/// A client that got a *latest* offset never gets a smaller one from a leader of the same or a newer epoch. A former
/// leader that does not know yet that it was replaced may return a smaller one: clients recognise it by its epoch.
#[derive(Clone, Debug, Default)]
pub struct HighWatermarkMonotonic {
    /// The largest *latest* offset returned to a client, per leader epoch of the answer.
    told: BTreeMap<LeaderEpoch, Offset>,
    /// The high watermark of each epoch's leader.
    led: BTreeMap<LeaderEpoch, HighWatermark>,
}

impl HighWatermarkMonotonic {
    /// A client got this latest offset.
    ///
    /// # Errors
    /// A client got a larger one before.
    pub fn told(&mut self, epoch: LeaderEpoch, offset: Offset) -> Result<(), Broken> {
        let before = self.told.range(..=epoch).map(|(_, &offset)| offset).max();
        if let Some(before) = before.filter(|&before| before > offset) {
            let what = format!("latest offset {offset} returned in leader epoch {epoch}, after {before}");
            return broken(Invariant::HighWatermarkMonotonic, what);
        }
        self.told.insert(epoch, offset);
        Ok(())
    }

    /// The leader of this epoch has this high watermark now.
    ///
    /// # Errors
    /// It was larger before.
    pub fn leads(&mut self, epoch: LeaderEpoch, high_watermark: HighWatermark) -> Result<(), Broken> {
        let known = self.led.entry(epoch).or_insert(high_watermark);
        if *known > high_watermark {
            let what = format!("the high watermark of leader epoch {epoch} goes back from {known} to {high_watermark}");
            return broken(Invariant::HighWatermarkMonotonic, what);
        }
        *known = high_watermark;
        Ok(())
    }
}

/// I4: each leader epoch of a partition has one leader.
///
/// Otherwise clients and followers could trust two leaders. For the same reason a broker that was restarted must not
/// lead again in an epoch that it led before: it may have forgotten which offsets it assigned.
#[derive(Clone, Debug, Default)]
pub struct SingleLeaderPerEpoch {
    leaders: BTreeMap<LeaderEpoch, (NodeId, u32)>,
}

impl SingleLeaderPerEpoch {
    /// A broker leads in this epoch; `run` counts the starts of its process.
    ///
    /// # Errors
    /// Another broker, or an earlier run of this one, leads in this epoch.
    pub fn leads(&mut self, epoch: LeaderEpoch, node: NodeId, run: u32) -> Result<(), Broken> {
        let (known, known_run) = *self.leaders.entry(epoch).or_insert((node, run));
        if (known, known_run) == (node, run) {
            return Ok(());
        }
        let what =
            format!("leader epoch {epoch} has two leaders: {known} in its run {known_run}, {node} in its run {run}");
        broken(Invariant::SingleLeaderPerEpoch, what)
    }
}

/// How far one replica holds a log, as seen from outside.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Held {
    pub node: NodeId,
    pub is_in_sync: bool,
    /// `None` if it is unknown.
    pub up_to: Option<Offset>,
}

/// I5: committed records are held by every member of the ISR, and by at least the minimum number of replicas.
///
/// Every member may be elected at any time, and the minimum determines how many machines may fail. What counts as
/// *held* depends on the topic's durability: flushed, or written by the process that is registered now.
///
/// A leader has raised its high watermark to this offset. At least `minimum` replicas must hold the log up to it.
///
/// # Errors
/// A member of the ISR holds less, or too few replicas hold as much.
pub fn isr_superset(high_watermark: HighWatermark, replicas: &[Held], minimum: usize) -> Result<(), Broken> {
    let due = Offset::from(high_watermark);
    let lacking = |held: &&Held| held.is_in_sync && held.up_to.is_some_and(|up_to| up_to < due);
    if let Some(held) = replicas.iter().find(lacking) {
        let up_to = held.up_to.unwrap_or_default();
        let node = held.node;
        let what = format!("the high watermark is {high_watermark}, broker {node} of the ISR holds only {up_to}");
        return broken(Invariant::IsrSuperset, what);
    }
    // A replica whose offset is unknown counts as a copy, because only certain violations are reported.
    let copies = replicas
        .iter()
        .filter(|held| held.up_to.is_none_or(|up_to| up_to >= due))
        .count();
    if copies >= minimum {
        return Ok(());
    }
    let what = format!("the high watermark is {high_watermark}, held by {copies} replicas instead of {minimum}");
    broken(Invariant::IsrSuperset, what)
}

/// I23: a replica is removed or deleted only if enough other replicas have every committed record.
///
/// `remaining` has the log end offset of each other replica that has a log. `lost` is the number of copies that
/// injected faults may have destroyed, for which the cluster is not to blame.
///
/// # Errors
/// Fewer than `minimum` copies remain.
pub fn copies_kept(
    committed: Offset,
    remaining: &[(NodeId, Offset)],
    lost: usize,
    minimum: usize,
) -> Result<(), Broken> {
    let copies = remaining.iter().filter(|(_, end)| *end >= committed).count();
    if committed == Offset(0) || copies + lost >= minimum {
        return Ok(());
    }
    let what = format!("{copies} logs instead of {minimum} reach the committed offset {committed}: {remaining:?}");
    broken(Invariant::CopiesKept, what)
}

/// I13: within one leader epoch, an offset is assigned to only one batch.
///
/// Logs are compared by epochs (KIP-101). If a leader assigned an offset twice, equal epochs would hide different
/// records.
#[derive(Clone, Debug, Default)]
pub struct OneBatchPerPlace {
    given: BTreeMap<(LeaderEpoch, Offset), (Offset, u32)>,
}

impl OneBatchPerPlace {
    /// A batch is appended to a log.
    ///
    /// # Errors
    /// Another batch with the same offset and epoch was appended to a log.
    pub fn given(&mut self, batch: Placed) -> Result<(), Broken> {
        let value = (batch.next, batch.crc);
        let before = *self.given.entry((batch.epoch, batch.base)).or_insert(value);
        if before == value {
            return Ok(());
        }
        let (base, epoch) = (batch.base, batch.epoch);
        let what = format!("two batches for offset {base} of leader epoch {epoch}: {before:?} and {value:?}");
        broken(Invariant::OneBatchPerPlace, what)
    }
}

/// I14: records are deleted from the front of a log only as far as this was requested, and stay deleted once that was
/// answered.
#[derive(Clone, Debug, Default)]
pub struct FrontKept {
    deletable: Offset,
    /// The answered low watermark, and the replicas that had carried out the deletion.
    deleted: Offset,
    carried_out_by: BTreeSet<NodeId>,
}

impl FrontKept {
    /// The deletion of records below `to` is requested.
    pub fn may_delete(&mut self, to: Offset) {
        self.deletable = self.deletable.max(to);
    }

    /// Records below this offset may be gone.
    pub fn deletable(&self) -> Offset {
        self.deletable
    }

    /// A deletion was answered with this low watermark, because these replicas had carried it out.
    pub fn deleted(&mut self, low_watermark: Offset, by: impl IntoIterator<Item = NodeId>) {
        if low_watermark > self.deleted {
            self.deleted = low_watermark;
            self.carried_out_by = by.into_iter().collect();
        }
    }

    /// A leader serves records from this offset on.
    ///
    /// # Errors
    /// It had deleted them. A replica that was dead at that time may bring them back, as in Kafka.
    pub fn serves(&mut self, leader: NodeId, log_start: Offset) -> Result<(), Broken> {
        if log_start >= self.deleted {
            return Ok(());
        }
        if !self.carried_out_by.contains(&leader) {
            self.deleted = log_start;
            return Ok(());
        }
        let what = format!(
            "a leader serves records from {log_start} on, but those below {} were deleted",
            self.deleted
        );
        broken(Invariant::FrontKept, what)
    }

    /// A log begins at this offset.
    ///
    /// # Errors
    /// No deletion up to this offset was requested.
    pub fn begins(&self, log_start: Offset) -> Result<(), Broken> {
        if log_start <= self.deletable {
            return Ok(());
        }
        let what = format!(
            "a log begins at {log_start}, but only records below {} were deleted",
            self.deletable
        );
        broken(Invariant::FrontKept, what)
    }
}

/// I38: an old or missing copy never overrules a reachable replica that has the committed records.
///
/// Checks a new leader whose files were rolled back. `copies` says how far each replica has the committed records.
///
/// # Errors
/// Another replica has committed records beyond the leader's log end.
pub fn intact_copy_wins(leader_end: Offset, copies: &[(NodeId, Offset)]) -> Result<(), Broken> {
    match copies.iter().find(|(_, end)| *end > leader_end) {
        Some((node, end)) => broken(
            Invariant::IntactCopyWins,
            format!("an old copy that ends at {leader_end} leads, but broker {node} has committed records up to {end}"),
        ),
        None => Ok(()),
    }
}
