//! Group support: partitions that wait for their committed offsets, and positions that may be committed.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::LeaderEpoch;

use super::partition::{Partition, Phase, Position};
use super::{Core, Lease};
use crate::consumer::config::{OffsetReset, Start};
use crate::consumer::error::ConsumeError;
use crate::consumer::group::{Begin, CommittedOffset};
use crate::consumer::record::{ConsumerRecord, TopicPartition};

/// How the consumer learns that the program has processed a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::consumer) enum Marking {
    /// The program asks for more records, commits, or closes the consumer.
    NextPoll,
    /// The program stores the offset of this record or a later one.
    Stored,
    /// The program marks this record as done.
    Tracked,
}

impl Core {
    /// Adds a partition that waits for its committed offset.
    pub fn assign_awaiting(&mut self, key: TopicPartition) {
        self.unassign(&key);
        let mut partition = Partition::new(Start::Earliest);
        partition.phase = Phase::Awaiting;
        self.partitions.insert(key, partition);
        self.unadopted = true;
    }

    /// Starts reading at the committed offset. Ignored if the program has moved the partition in the meantime.
    pub fn begin(&mut self, key: &TopicPartition, begin: &Begin) {
        let reset = self.config.offset_reset;
        let waiting = |partition: &&mut Partition| matches!(partition.phase, Phase::Awaiting);
        let Some(partition) = self.partitions.get_mut(key).filter(waiting) else {
            return;
        };
        match (begin, reset) {
            (&Begin::At { offset, epoch }, _) => {
                partition.begin(Start::Offset(offset));
                partition.position = Some(Position { offset, epoch });
                if epoch > LeaderEpoch::NONE {
                    partition.phase = Phase::Validate { asked: None };
                }
            }
            (Begin::Nothing, OffsetReset::Earliest) => partition.begin(Start::Earliest),
            (Begin::Nothing, OffsetReset::Latest) => {
                partition.begin(Start::Latest);
                partition.is_resetting = true;
            }
            (Begin::Nothing, OffsetReset::Error) => {
                partition.phase = Phase::Stopped(ConsumeError::NoCommittedOffset { partition: key.clone() });
            }
            (&Begin::Refused(code), _) => {
                partition.phase = Phase::Stopped(ConsumeError::Refused {
                    partition: key.clone(),
                    code,
                });
            }
        }
        self.changed();
        self.moved = true;
        self.unadopted = true;
    }

    /// The offsets that the caller MUST commit before it takes more records. Without that commit, a restart would reset to a
    /// later end, and skip the records that the program has received but not finished.
    pub fn take_resets(&mut self) -> BTreeMap<TopicPartition, CommittedOffset> {
        if self.resets.is_empty() {
            return BTreeMap::new();
        }
        let resets = std::mem::take(&mut self.resets);
        let mut offsets = self.committable(|partition| partition.position);
        offsets.retain(|key, _| resets.contains(key));
        offsets
    }

    /// Undoes `take_resets` after a failed commit.
    pub fn restore_resets(&mut self, partitions: Vec<TopicPartition>) {
        self.resets.extend(partitions);
    }

    /// Called with the records that `hand_out` has accepted.
    pub fn note_returned(&mut self, lease: &Lease, records: &[ConsumerRecord]) {
        if self.marking == Marking::Tracked {
            self.unfinished.add(&lease.partition, lease.position, records);
        }
    }

    /// Marks everything returned so far as processed, because the program polls again.
    pub fn mark_processed(&mut self) {
        if self.marking != Marking::NextPoll {
            return;
        }
        let mark = |partition: &mut Partition| partition.processed = partition.position;
        match &mut self.unprocessed {
            Some(moved) => moved
                .drain(..)
                .for_each(|key| self.partitions.get_mut(&key).into_iter().for_each(mark)),
            None => {
                self.partitions.values_mut().for_each(mark);
                self.unprocessed = Some(Vec::new());
            }
        }
    }

    /// Marks the records below `offset` as processed. Returns false if the partition is not assigned, or has not
    /// returned those records since its assignment.
    pub fn store(&mut self, key: &TopicPartition, offset: &CommittedOffset) -> bool {
        let Some(partition) = self.partitions.get_mut(key) else {
            return false;
        };
        let is_returned = partition
            .position
            .is_some_and(|position| offset.offset <= position.offset);
        // After a rebalance, a late record may lie below the offset at which the partition has started.
        let is_late = partition.first_returned.is_none_or(|first| offset.offset <= first);
        if !is_returned || is_late {
            return false;
        }
        self.unfinished.finish_below(key, offset.offset);
        if partition
            .processed
            .is_none_or(|processed| processed.offset < offset.offset)
        {
            partition.processed = Some(Position {
                offset: offset.offset,
                epoch: offset.leader_epoch,
            });
        }
        true
    }

    /// Marks what lies below these offsets as processed, because the program commits them itself: auto commit must not
    /// go back behind them.
    pub fn mark_committed(&mut self, offsets: &BTreeMap<TopicPartition, CommittedOffset>) {
        self.changed();
        for (key, committed) in offsets {
            let Some(partition) = self.partitions.get_mut(key) else {
                continue;
            };
            let further = partition
                .processed
                .is_none_or(|processed| processed.offset < committed.offset);
            let handed_out = partition
                .position
                .is_some_and(|position| committed.offset <= position.offset);
            if handed_out {
                self.unfinished.finish_below(key, committed.offset);
            }
            if further && handed_out {
                partition.processed = Some(Position {
                    offset: committed.offset,
                    epoch: committed.leader_epoch,
                });
            }
        }
    }

    /// Notes that a transaction includes what was returned of these partitions.
    pub fn mark_included<'a>(&mut self, partitions: impl Iterator<Item = &'a TopicPartition>) {
        for key in partitions {
            if let Some(partition) = self.partitions.get_mut(key) {
                partition.unsettled = None;
            }
        }
    }

    /// Called before a rebalance takes these partitions away.
    pub fn note_revoked(&mut self, partitions: &BTreeSet<TopicPartition>) {
        let unsettled = |key: &&TopicPartition| {
            self.partitions
                .get(*key)
                .is_some_and(|partition| partition.unsettled.is_some())
        };
        let first = partitions.iter().find(unsettled);
        self.revoked = self.revoked.take().or(first.cloned());
    }

    /// The first partition that was revoked after records of it had been returned that no transaction includes.
    pub fn take_revoked(&mut self) -> Option<TopicPartition> {
        self.revoked.take()
    }

    /// The offsets up to which the program has processed its records.
    pub fn processed(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        match self.marking {
            Marking::NextPoll | Marking::Stored => self.committable(|partition| partition.processed),
            Marking::Tracked => self.committable(|partition| partition.position),
        }
    }

    /// The offsets up to which records were returned, or processed if the program marks its records.
    pub fn consumed(&self) -> BTreeMap<TopicPartition, CommittedOffset> {
        match self.marking {
            Marking::NextPoll => self.committable(|partition| partition.position),
            Marking::Stored | Marking::Tracked => self.processed(),
        }
    }

    /// No offset passes an unfinished record.
    fn committable(&self, of: impl Fn(&Partition) -> Option<Position>) -> BTreeMap<TopicPartition, CommittedOffset> {
        let offset = |position: Position| CommittedOffset {
            leader_epoch: position.epoch,
            ..CommittedOffset::new(position.offset)
        };
        let known = self.partitions.iter();
        known
            .filter_map(|(key, partition)| Some((key.clone(), offset(self.unfinished.limit(key, of(partition)?)))))
            .collect()
    }
}
