//! Decides whether a change of offsets is a reset, and records the offsets that it replaces.
//!
//! A commit is a certain reset if its connection has described a group since its last commit, or if it moves an offset
//! back without leader epochs. One of a connection's first five commits for a group is a presumed reset if it changes
//! an existing offset; a forward commit with leader epochs counts only if the group has had members.

use std::collections::BTreeMap;

use klamm_types::{PartitionId, TopicPartition};

use super::record::ResetPartition;
use super::undo::{current, offset_of};
use super::{Certainty, Reset, reset_record};
use crate::call::Call;
use crate::draft::Decision;
use crate::group::Change;
use crate::memory::Growth;
use crate::offsets::MIRRORED_EPOCH;
use crate::record::Record;
use crate::shard::{At, Shard};
use crate::share;

/// A connection that commits more often than this for one group belongs to a consumer.
const DOUBTFUL_COMMITS_MAX: u32 = 5;
/// The number of groups whose commits are counted separately on one connection. Further groups share one count.
const COUNTED_GROUPS_MAX: usize = 256;
const CLIENT_ID_CHARS_MAX: usize = 100;
const RESET_BYTES_MAX: usize = 4 << 20;
const SHARD_BYTES_MAX: usize = 16 << 20;

/// An OffsetCommit without a generation, or an AlterShareGroupOffsets request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Undoable {
    pub call: Call,
    pub sender: Sender,
    pub client_id: String,
}

/// Who has sent a request, judging by the earlier requests on its connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sender {
    /// Tools describe a group before they reset it, and consumers never describe a group.
    Tool,
    Unknown,
    /// This commit is the first to show that the sender is a consumer.
    NewConsumer,
    Consumer,
}

/// The group requests that one connection has sent.
#[derive(Debug, Default)]
pub struct Activity {
    has_described: bool,
    /// Keyed by the checksum of the group id, which may be long.
    commits: BTreeMap<u32, u32>,
}

impl Activity {
    pub fn described(&mut self) {
        self.has_described = true;
    }

    /// Counts a commit without a generation.
    pub fn committed(&mut self, group: &str) -> Sender {
        if std::mem::take(&mut self.has_described) {
            return Sender::Tool;
        }
        let key = klamm_record::crc32c(group.as_bytes());
        let has_room = self.commits.len() < COUNTED_GROUPS_MAX || self.commits.contains_key(&key);
        let count = self.commits.entry(if has_room { key } else { 0 }).or_default();
        match std::mem::replace(count, count.saturating_add(1)) {
            ..DOUBTFUL_COMMITS_MAX => Sender::Unknown,
            DOUBTFUL_COMMITS_MAX => Sender::NewConsumer,
            _ => Sender::Consumer,
        }
    }
}

/// Adds the records about a reset to the decision of its call. `shard` has the state from before that decision.
pub(crate) fn remember(shard: &Shard, at: At, undoable: &Undoable, mut decision: Decision) -> Decision {
    let group = undoable.call.group().unwrap_or_default();
    let is_share_group = matches!(undoable.call, Call::Share { .. });
    let certainty = if is_share_group {
        changes_delivery_state(shard, &decision).then_some(Certainty::Certain)
    } else {
        judge_commit(shard, group, undoable.sender, &decision)
    };
    let client_id = || undoable.client_id.chars().take(CLIENT_ID_CHARS_MAX).collect::<String>();
    let is_obsolete = |presumed: &Reset| {
        certainty == Some(Certainty::Certain)
            || (undoable.sender == Sender::NewConsumer && presumed.client_id == client_id())
    };
    if matches!(shard.resets().of(group).next(), Some((Certainty::Presumed, reset)) if is_obsolete(reset)) {
        decision
            .changes
            .push(Change::Record(reset_record(group, Certainty::Presumed, None)));
    }
    if let Some(certainty) = certainty {
        let replaced = shard.resets().of(group).filter(|(kind, _)| *kind <= certainty);
        let used = shard.resets().bytes - replaced.map(|(_, reset)| reset.size()).sum::<usize>();
        let room = if shard.memory().allows(Growth::Lasting) {
            RESET_BYTES_MAX.min(SHARD_BYTES_MAX.saturating_sub(used))
        } else {
            0
        };
        let reset = Reset {
            id: (at.draw as i64 & i64::MAX).max(1),
            at: at.wall,
            client_id: client_id(),
            is_share_group,
            is_undone: false,
            partitions: partitions(shard, &decision, room).unwrap_or_default(),
        };
        decision
            .changes
            .push(Change::Record(reset_record(group, certainty, Some(reset))));
    }
    decision
}

fn records(decision: &Decision) -> impl Iterator<Item = &Record> {
    decision.changes.iter().filter_map(|change| match change {
        Change::Record(record) => Some(record),
        Change::InTransaction { .. } | Change::EndTransaction(_) | Change::Transient { .. } => None,
    })
}

/// `None` if the commit is no reset. A repeated reset changes nothing, so it does not replace the first one.
fn judge_commit(shard: &Shard, group: &str, sender: Sender, decision: &Decision) -> Option<Certainty> {
    let (mut adds, mut advances, mut rewinds, mut has_epochs) = (false, false, false, false);
    for record in records(decision) {
        let Record::Offset {
            topic,
            partition,
            value: Some(new),
            ..
        } = record
        else {
            continue;
        };
        if new.leader_epoch == MIRRORED_EPOCH {
            return None;
        }
        let old = shard.offsets().get(group, topic, *partition);
        adds |= old.is_none();
        advances |= old.is_some_and(|old| old.offset < new.offset);
        rewinds |= old.is_some_and(|old| old.offset > new.offset);
        // Most consumers send the leader epoch of their last record, and most tools send none.
        has_epochs |= new.leader_epoch >= 0;
    }
    let had_members = shard.group(group).is_some();
    match sender {
        Sender::Tool if adds || advances || rewinds => Some(Certainty::Certain),
        _ if rewinds && !has_epochs => Some(Certainty::Certain),
        Sender::Unknown if rewinds || (advances && (had_members || !has_epochs)) => Some(Certainty::Presumed),
        _ => None,
    }
}

fn changes_delivery_state(shard: &Shard, decision: &Decision) -> bool {
    records(decision).any(|record| match record {
        Record::Share {
            group,
            record: share::Record::State(partition, Some(new)),
        } => {
            let old = shard
                .group(group)
                .and_then(|group| group.as_share()?.stored(*partition));
            old.is_none_or(|old| old.state != new.state)
        }
        _ => false,
    })
}

/// The partitions that the decision sets; `None` if they need more than `room` bytes.
fn partitions(shard: &Shard, decision: &Decision, mut room: usize) -> Option<Vec<ResetPartition>> {
    // A request may name a partition twice.
    let mut partitions = BTreeMap::new();
    for record in records(decision) {
        let partition = match record {
            Record::Offset { topic, partition, .. } => TopicPartition {
                topic: shard.topics().by_name(topic)?.id,
                partition: PartitionId(*partition),
            },
            Record::Share {
                record: share::Record::State(partition, _),
                ..
            } => *partition,
            _ => continue,
        };
        let (_, previous) = current(shard, record.group(), partition)?.to_bytes().ok()?;
        let one = ResetPartition {
            partition,
            offset: offset_of(record),
            previous: previous.unwrap_or_default().to_vec(),
        };
        room = room.checked_sub(one.size())?;
        partitions.insert(partition, one);
    }
    Some(partitions.into_values().collect())
}
