//! Converts between the messages of `peer.proto` and the types of the core.

use klamm_broker::backup_port::{Position, ShardCommits};
use klamm_metadata_records::id_bytes;
use klamm_proto::peer::v1 as proto;
use klamm_restore_points::Bounds;
use klamm_restore_points::Entry;
use klamm_restore_points::cut::{Commits, Reading};
use klamm_restore_points::keys::ObjectId;
use klamm_restore_points::round::Order;
use klamm_types::{LeaderEpoch, Offset, PartitionId, TopicId, TopicPartition};

pub(crate) fn partition_message(key: TopicPartition) -> proto::Partition {
    proto::Partition {
        topic_id: id_bytes(key.topic.as_bytes()),
        partition: key.partition.0,
    }
}

pub(crate) fn partition_of(message: &proto::Partition) -> Option<TopicPartition> {
    Some(TopicPartition {
        topic: TopicId::from_slice(&message.topic_id)?,
        partition: PartitionId(message.partition),
    })
}

pub(crate) fn reading_at(position: &Position) -> Reading {
    let end = position.high_watermark;
    let log_start = position.log_start.min(end);
    Reading {
        leader_epoch: position.leader_epoch,
        bounds: Bounds {
            log_start,
            stable_end: position.last_stable_offset.clamp(log_start, end),
            end,
            last_epoch: position.epochs.before(end),
            open_transactions: u32::try_from(position.open_transactions).unwrap_or(u32::MAX),
        },
        log_bytes: position.log_bytes,
    }
}

pub(crate) fn reading_message(key: TopicPartition, reading: &Reading) -> proto::BackupReading {
    proto::BackupReading {
        partition: Some(partition_message(key)),
        leader_epoch: reading.leader_epoch.0,
        log_start: reading.bounds.log_start.0,
        stable_end: reading.bounds.stable_end.0,
        end: reading.bounds.end.0,
        last_epoch: reading.bounds.last_epoch.0,
        open_transactions: reading.bounds.open_transactions,
        log_bytes: reading.log_bytes,
    }
}

pub(crate) fn reading_of(message: &proto::BackupReading) -> Option<(TopicPartition, Reading)> {
    let reading = Reading {
        leader_epoch: LeaderEpoch(message.leader_epoch),
        bounds: Bounds {
            log_start: Offset(message.log_start),
            stable_end: Offset(message.stable_end),
            end: Offset(message.end),
            last_epoch: LeaderEpoch(message.last_epoch),
            open_transactions: message.open_transactions,
        },
        log_bytes: message.log_bytes,
    };
    Some((partition_of(message.partition.as_ref()?)?, reading))
}

pub(crate) fn order_message(order: &Order) -> proto::BackupUpload {
    proto::BackupUpload {
        reading: Some(reading_message(order.partition, &order.reading)),
        parent_index: order.parent_index.as_deref().map(str::to_owned),
        bytes_left: order.bytes_left,
        lost: order.lost.iter().map(|id| id.0).collect(),
        repack: order.repack,
    }
}

pub(crate) fn order_of(message: proto::BackupUpload) -> Option<Order> {
    let (partition, reading) = reading_of(&message.reading?)?;
    Some(Order {
        partition,
        reading,
        parent_index: message.parent_index.map(Into::into),
        bytes_left: message.bytes_left,
        lost: message.lost.into_iter().map(ObjectId).collect(),
        repack: message.repack,
    })
}

pub(crate) fn entry_of(message: proto::BackupIndex) -> Option<(TopicPartition, Entry)> {
    let entry = Entry {
        index: Some(message.key.into()),
        bytes: message.bytes,
        tiered_bytes: message.tiered_bytes,
        manifest: message.manifest.map(Into::into),
        ..Entry::default()
    };
    Some((partition_of(&message.partition?)?, entry))
}

pub(crate) fn shard_message(commits: &ShardCommits) -> proto::BackupShard {
    proto::BackupShard {
        partition: commits.partition.0,
        leader_epoch: commits.leader_epoch.0,
        load: commits.load,
        decided: commits.decided,
        unfinished: u32::try_from(commits.unfinished).unwrap_or(u32::MAX),
    }
}

pub(crate) fn commits_of(message: &proto::BackupShard) -> Commits {
    Commits {
        leader_epoch: LeaderEpoch(message.leader_epoch),
        load: message.load,
        decided: message.decided,
        unfinished: message.unfinished,
    }
}
