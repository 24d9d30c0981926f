//! Converts the requests and replies of a repair to and from their gRPC messages.

use klamm_metadata_records::id_bytes;
use klamm_partition::repair::{Copied, CopyRequest, Wanted};
use klamm_proto::repair::v1 as proto;
use klamm_proto::repair::v1::fetch_reply::Outcome;
use klamm_record::Batch;
use klamm_replication::repair::{CompactionState, History};
use klamm_types::{EpochStart, LeaderEpoch, NodeId, Offset, PartitionId, TopicId, TopicPartition};

/// More than the largest batch of any log.
pub(super) const REPLY_BYTES_MAX: usize = 128 << 20;

pub(super) fn to_request(node: NodeId, partition: TopicPartition, request: &CopyRequest) -> proto::FetchRequest {
    let wanted = match request.wanted {
        Wanted::Batches => proto::Wanted::Batches,
        Wanted::WithoutAborted => proto::Wanted::WithoutAborted,
        Wanted::Producers => proto::Wanted::Producers,
    };
    let epoch = |entry: &EpochStart| proto::EpochStart {
        leader_epoch: entry.epoch.0,
        start_offset: entry.start.0,
    };
    proto::FetchRequest {
        node_id: node.0,
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        start_offset: request.offsets.start.0,
        end_offset: request.offsets.end.0,
        wanted: wanted.into(),
        epochs: request.history.epochs.iter().map(epoch).collect(),
        log_end_offset: request.history.end.0,
    }
}

pub(super) fn from_request(message: &proto::FetchRequest) -> Option<(TopicPartition, CopyRequest)> {
    let partition = TopicPartition {
        topic: TopicId::from_slice(&message.topic_id)?,
        partition: PartitionId(message.partition),
    };
    let epoch = |entry: &proto::EpochStart| EpochStart {
        epoch: LeaderEpoch(entry.leader_epoch),
        start: Offset(entry.start_offset),
    };
    let request = CopyRequest {
        offsets: Offset(message.start_offset)..Offset(message.end_offset),
        wanted: match proto::Wanted::try_from(message.wanted).ok()? {
            proto::Wanted::Batches => Wanted::Batches,
            proto::Wanted::WithoutAborted => Wanted::WithoutAborted,
            proto::Wanted::Producers => Wanted::Producers,
        },
        history: History {
            epochs: message.epochs.iter().map(epoch).collect(),
            end: Offset(message.log_end_offset),
        },
    };
    Some((partition, request))
}

/// `None` if the request fails instead.
pub(super) fn to_reply(copied: Copied) -> Option<proto::FetchReply> {
    let outcome = match copied {
        Copied::Batches(batches, state) => Outcome::Batches(proto::Batches {
            batches: batches.into_iter().map(Batch::into_bytes).collect(),
            compacted_to: state.compacted_to.0,
            recopy_offset: state.recopy_offset.0,
            version: state.version,
        }),
        Copied::Producers(bytes) => Outcome::Producers(bytes),
        Copied::Damaged { until } => Outcome::DamagedUntil(until.0),
        Copied::Deleted { until } => Outcome::DeletedUntil(until.0),
        Copied::Absent => Outcome::Absent(true),
        Copied::Unavailable | Copied::Unsupported => return None,
    };
    Some(proto::FetchReply { outcome: Some(outcome) })
}

pub(super) fn from_reply(reply: proto::FetchReply) -> Option<Copied> {
    Some(match reply.outcome? {
        Outcome::Batches(message) => {
            let state = CompactionState {
                compacted_to: Offset(message.compacted_to),
                recopy_offset: Offset(message.recopy_offset),
                version: message.version,
            };
            let batches = message.batches.into_iter().map(Batch::parse);
            Copied::Batches(batches.collect::<Result<_, _>>().ok()?, state)
        }
        Outcome::Producers(bytes) => Copied::Producers(bytes),
        Outcome::DamagedUntil(until) => Copied::Damaged { until: Offset(until) },
        Outcome::DeletedUntil(until) => Copied::Deleted { until: Offset(until) },
        Outcome::Absent(_) => Copied::Absent,
    })
}
