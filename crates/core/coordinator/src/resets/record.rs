//! The record of a reset, to and from bytes.

use bytes::Bytes;
use klamm_types::{PartitionId, Timestamp, TopicId, TopicPartition};
use klamm_wire::{EncodeError, OffsetResetKey, OffsetResetValue, decode_record_key, offset_reset_value};

use super::reset_record;
use crate::record::{Record, Unreadable, decoded, encoded};

const VERSION: i16 = 0;

/// Whether a commit is known to be a reset. A certain reset removes the presumed one, which is therefore always newer.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Certainty {
    Presumed,
    Certain,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Reset {
    /// Random and positive.
    pub(super) id: i64,
    pub(super) at: Timestamp,
    pub(super) client_id: String,
    pub(super) is_share_group: bool,
    pub(super) is_undone: bool,
    /// Empty if the reset was too large to keep.
    pub(super) partitions: Vec<ResetPartition>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ResetPartition {
    pub partition: TopicPartition,
    pub offset: i64,
    /// The value of the record that the reset has replaced; empty if there was none.
    pub previous: Vec<u8>,
}

impl Reset {
    pub(super) fn size(&self) -> usize {
        self.partitions.iter().map(ResetPartition::size).sum()
    }
}

impl ResetPartition {
    /// The size in memory, which exceeds the size in the log.
    pub fn size(&self) -> usize {
        size_of::<Self>() + self.previous.len()
    }
}

pub(crate) fn encode(
    group_id: &str,
    certainty: Certainty,
    reset: Option<&Reset>,
) -> Result<(Bytes, Option<Bytes>), EncodeError> {
    let value = reset.map(|reset| {
        let partitions = reset.partitions.iter().map(|one| offset_reset_value::ResetPartition {
            topic_id: one.partition.topic.0,
            partition: one.partition.partition.0,
            reset_offset: one.offset,
            previous: Bytes::copy_from_slice(&one.previous),
        });
        OffsetResetValue {
            reset_id: reset.id,
            timestamp: reset.at.0,
            client_id: &reset.client_id,
            is_share_group: reset.is_share_group,
            is_undone: reset.is_undone,
            partitions: partitions.collect(),
        }
    });
    let is_presumed = certainty == Certainty::Presumed;
    encoded(&OffsetResetKey { group_id, is_presumed }, value.zip(Some(VERSION)))
}

pub(crate) fn decode(key: &Bytes, value: Option<&Bytes>) -> Result<Record, Unreadable> {
    let key: OffsetResetKey<'_> = decode_record_key(key)?;
    let reset = decoded(value, |value: OffsetResetValue<'_>| {
        let partitions = value.partitions.iter().map(|one| ResetPartition {
            partition: TopicPartition {
                topic: TopicId(one.topic_id),
                partition: PartitionId(one.partition),
            },
            offset: one.reset_offset,
            previous: one.previous.to_vec(),
        });
        Reset {
            id: value.reset_id,
            at: Timestamp(value.timestamp),
            client_id: value.client_id.to_owned(),
            is_share_group: value.is_share_group,
            is_undone: value.is_undone,
            partitions: partitions.collect(),
        }
    })?;
    let certainty = if key.is_presumed {
        Certainty::Presumed
    } else {
        Certainty::Certain
    };
    Ok(reset_record(key.group_id, certainty, reset))
}
