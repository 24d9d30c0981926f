//! Replays a backup of `__consumer_offsets` into the positions of consumer and share groups.
//!
//! The log itself can't be restored: it names the old topic ids and members, and its partition count may differ.

use std::collections::{BTreeMap, BTreeSet};

use klamm_coordinator::batches::kind_of;
use klamm_coordinator::offsets::Offsets;
use klamm_coordinator::record::{Unreadable, from_batch_record};
use klamm_coordinator::{BatchKind, Change, Record, share};
use klamm_mirroring::omission::{Kind, Omission};
use klamm_record::{Batch, BatchError, DECOMPRESSED_SIZE_MAX};
use klamm_types::{Offset, PartitionId, TopicId, TopicPartition, counted};

use crate::Point;

/// The state of one partition of `__consumer_offsets`.
#[derive(Debug, Default)]
pub struct Replay {
    offsets: Offsets,
    /// The start offset, and the number of finished records above it.
    shares: BTreeMap<(String, TopicPartition), (Offset, i64)>,
    /// Also has the partitions whose start is left to `share.auto.offset.reset`.
    stored_shares: BTreeSet<(String, TopicPartition)>,
}

#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    #[error("a batch of __consumer_offsets is damaged")]
    Batch(#[from] BatchError),
    #[error("a record of __consumer_offsets is unreadable")]
    Record(#[from] Unreadable),
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Position {
    pub topic: String,
    pub partition: PartitionId,
    pub offset: Offset,
    /// The text that a consumer has committed with the offset.
    pub metadata: String,
}

/// The positions by group. None is beyond the end of its partition.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Groups {
    pub consumer: BTreeMap<String, Vec<Position>>,
    pub share: BTreeMap<String, Vec<Position>>,
    pub omitted: Vec<Omission>,
}

impl Replay {
    /// The batches must come in log order.
    ///
    /// # Errors
    /// The batch can't be read.
    pub fn apply(&mut self, batch: &Batch) -> Result<(), ReplayError> {
        let producer = match kind_of(batch)? {
            None => return Ok(()),
            Some(BatchKind::Marker(marker)) => {
                self.offsets.apply(&Change::EndTransaction(marker));
                return Ok(());
            }
            Some(BatchKind::Plain) => None,
            Some(BatchKind::Transactional(producer)) => Some(producer),
        };
        for record in batch.records(DECOMPRESSED_SIZE_MAX)? {
            let record = record?;
            match (from_batch_record(record.key.as_ref(), record.value.as_ref())?, producer) {
                (
                    Some(Record::Share {
                        group,
                        record: share::Record::State(key, stored),
                    }),
                    _,
                ) => {
                    match stored {
                        Some(_) => self.stored_shares.insert((group.clone(), key)),
                        None => self.stored_shares.remove(&(group.clone(), key)),
                    };
                    match stored.and_then(|stored| stored.state) {
                        Some(state) => self.shares.insert((group, key), (state.start, state.finished())),
                        None => self.shares.remove(&(group, key)),
                    };
                }
                (Some(record), Some(producer)) => self.offsets.apply(&Change::InTransaction { producer, record }),
                (Some(record), None) => self.offsets.apply(&Change::Record(record)),
                (None, _) => {}
            }
        }
        Ok(())
    }

    /// A share group reads a partition that was added to one of its topics from the beginning, but stores that only
    /// when a member joins. The new cluster could not tell that the partition came later.
    fn add_later_partitions(&mut self, point: &Point) {
        let known: BTreeSet<_> = self
            .stored_shares
            .iter()
            .map(|(group, key)| (group.clone(), key.topic))
            .collect();
        for (group, topic) in known {
            let entries = point
                .topics
                .get(&topic)
                .into_iter()
                .flat_map(|listed| &listed.partitions);
            for (partition, entry) in (0..).map(PartitionId).zip(entries) {
                let key = (group.clone(), TopicPartition { topic, partition });
                if !self.stored_shares.contains(&key) {
                    self.shares.insert(key, (entry.bounds.log_start, 0));
                }
            }
        }
    }
}

impl Groups {
    /// Adds a partition's groups. The offsets of open transactions are left out, because a restore aborts those.
    pub fn add(&mut self, mut replay: Replay, point: &Point) {
        let by_name = |name: &str| {
            point
                .topics
                .iter()
                .find(|(_, topic)| topic.name == name)
                .map(|(&id, _)| id)
        };
        for group in replay.offsets.groups() {
            for (name, partition, committed) in replay.offsets.of_group(group) {
                // The id tells a topic from a deleted one with the same name.
                let id = Some(committed.topic_id).filter(|&id| id != TopicId::ZERO);
                let key = id.or_else(|| by_name(name)).map(|topic| TopicPartition {
                    topic,
                    partition: PartitionId(partition),
                });
                if let Some(position) = key.and_then(|key| position(point, key, Offset(committed.offset))) {
                    let metadata = committed.metadata.clone();
                    self.consumer
                        .entry(group.to_owned())
                        .or_default()
                        .push(Position { metadata, ..position });
                }
            }
        }
        replay.add_later_partitions(point);
        let mut repeated = BTreeMap::<String, i64>::new();
        for ((group, key), (start, finished)) in replay.shares {
            if let Some(position) = position(point, key, start) {
                *repeated.entry(group.clone()).or_default() += finished;
                self.share.entry(group).or_default().push(position);
            }
        }
        for (group, count) in repeated.into_iter().filter(|&(_, count)| count > 0) {
            let records = counted(count, "finished record");
            let reason = format!("the share group gets up to {records} above its start offsets again");
            self.omitted.push(Kind::Group.warn(group, reason));
        }
    }
}

/// An unclean election can leave a group ahead of its partition, where a consumer would reset its position.
fn position(point: &Point, key: TopicPartition, offset: Offset) -> Option<Position> {
    Some(Position {
        offset: offset.min(point.entry(key)?.bounds.end),
        topic: point.topics.get(&key.topic)?.name.clone(),
        partition: key.partition,
        metadata: String::new(),
    })
}
