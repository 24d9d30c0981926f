//! Converts between the replication core's types and the messages of `replica.proto`. A message with missing content or
//! an invalid value ends the stream: a correct peer never sends one.

use bytes::Bytes;
use klamm_log::BatchBytes;
use klamm_proto::replica::v1::{
    Accepted, Acknowledgement, Diverged, Endorsement as EndorsementMessage, EpochStart, HighWatermarkUpdate,
    OutOfRange, PartitionBatches, ReceivingPartition, Refused, Subscription, SubscriptionAnswer, Tiered,
    Unsubscription, subscription_answer,
};
use klamm_record::{BatchError, Batches, CheckRules};
use klamm_replication::effect::AcknowledgeToLeader;
use klamm_replication::{
    Acknowledge, Endorsement, Event, Lane, ProducerTable, ReplicaBatches, SnapshotError, Subscribe, SubscribeAnswer,
    SubscriptionNumber, TierStart, event,
};
use klamm_types::{
    BrokerEpoch, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, PartitionId, TopicId,
    TopicPartition,
};

/// A message that no correct peer sends.
#[derive(Debug, thiserror::Error)]
pub enum MessageError {
    #[error("a topic id has length {length} instead of 16")]
    TopicId { length: usize },
    #[error("a message has no content")]
    Empty,
    #[error("unknown error code {code}")]
    ErrorCode { code: i32 },
    #[error("reassembling batches of partition {partition}: a fragment does not follow the previous one")]
    Part { partition: TopicPartition },
    #[error("reassembling a leader's producer state: a part does not follow the previous one")]
    AnswerPart,
    #[error("reading a leader's producer state")]
    Producers(#[source] SnapshotError),
    #[error("checking a batch of partition {partition}")]
    Batch {
        partition: TopicPartition,
        #[source]
        cause: BatchError,
    },
}

/// Identifies a subscription in messages of either direction.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SubscriptionKey {
    /// In the form of the messages, so that a replica need not allocate it for each one.
    pub topic_id: Bytes,
    pub partition: PartitionId,
    pub number: SubscriptionNumber,
    pub leader_epoch: LeaderEpoch,
}

/// The high watermark and log start that a leader sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Bounds {
    pub high_watermark: HighWatermark,
    pub log_start: LogStartOffset,
}

pub fn topic_bytes(partition: TopicPartition) -> Bytes {
    Bytes::copy_from_slice(partition.topic.as_bytes())
}

pub fn partition_of(topic_id: &[u8], partition: i32) -> Result<TopicPartition, MessageError> {
    let topic = TopicId::from_slice(topic_id).ok_or(MessageError::TopicId { length: topic_id.len() })?;
    Ok(TopicPartition {
        topic,
        partition: PartitionId(partition),
    })
}

// ---- what a follower sends ----

pub fn to_subscription(
    key: SubscriptionKey,
    next_offset: Offset,
    last_epoch: LeaderEpoch,
    credit: u64,
) -> Subscription {
    Subscription {
        topic_id: key.topic_id,
        partition: key.partition.0,
        number: key.number.0,
        leader_epoch: key.leader_epoch.0,
        next_offset: next_offset.0,
        last_epoch: last_epoch.0,
        credit,
    }
}

pub fn from_subscription(message: &Subscription, follower: NodeId, broker_epoch: BrokerEpoch) -> Subscribe {
    Subscribe {
        follower,
        broker_epoch,
        subscription: SubscriptionNumber(message.number),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        next_offset: Offset(message.next_offset),
        last_epoch: LeaderEpoch(message.last_epoch),
        credit_bytes: message.credit,
    }
}

pub fn to_acknowledgement(key: SubscriptionKey, acknowledge: &AcknowledgeToLeader) -> Acknowledgement {
    Acknowledgement {
        topic_id: key.topic_id,
        partition: key.partition.0,
        number: key.number.0,
        leader_epoch: key.leader_epoch.0,
        written: acknowledge.written.0,
        flushed: acknowledge.flushed.0,
        credit: acknowledge.credit_bytes,
        log_start_offset: Some(acknowledge.log_start.0),
        storing_endorsements: acknowledge.is_storing_endorsements,
    }
}

pub fn from_acknowledgement(message: &Acknowledgement, follower: NodeId, broker_epoch: BrokerEpoch) -> Acknowledge {
    Acknowledge {
        follower,
        broker_epoch,
        subscription: SubscriptionNumber(message.number),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        written: Offset(message.written),
        flushed: Offset(message.flushed),
        credit_bytes: message.credit,
        log_start: message.log_start_offset.map(LogStartOffset),
        is_storing_endorsements: message.storing_endorsements,
    }
}

pub fn to_unsubscription(key: SubscriptionKey) -> Unsubscription {
    Unsubscription {
        topic_id: key.topic_id,
        partition: key.partition.0,
        number: key.number.0,
        leader_epoch: key.leader_epoch.0,
    }
}

pub fn from_unsubscription(message: &Unsubscription, follower: NodeId) -> Event {
    Event::Unsubscribe(event::Unsubscribe {
        follower,
        subscription: SubscriptionNumber(message.number),
        leader_epoch: LeaderEpoch(message.leader_epoch),
    })
}

pub fn from_receiving(message: &ReceivingPartition, follower: NodeId, broker_epoch: BrokerEpoch) -> Event {
    Event::Receiving(event::Receiving {
        follower,
        broker_epoch,
        subscription: SubscriptionNumber(message.number),
    })
}

// ---- what a leader sends ----

pub fn to_answer(key: SubscriptionKey, answer: &SubscribeAnswer) -> SubscriptionAnswer {
    use subscription_answer::Answer;
    let answer = match answer {
        SubscribeAnswer::Accepted {
            high_watermark,
            log_start,
            recopy_offset,
            open_transactions,
            endorsements,
        } => Answer::Accepted(Accepted {
            high_watermark: high_watermark.0,
            log_start_offset: log_start.0,
            recopy_offset: recopy_offset.0,
            open_transactions: open_transactions.as_ref().map(|producers| producers.encode()),
            endorsements: endorsements.iter().map(to_endorsement).collect(),
        }),
        SubscribeAnswer::Diverged { epoch, end_offset } => Answer::Diverged(Diverged {
            epoch: epoch.0,
            end_offset: end_offset.0,
        }),
        SubscribeAnswer::OutOfRange { log_start, producers } | SubscribeAnswer::Recopy { log_start, producers } => {
            Answer::OutOfRange(OutOfRange {
                log_start_offset: log_start.0,
                producers: producers.encode(),
                is_recopy: matches!(answer, SubscribeAnswer::Recopy { .. }),
            })
        }
        SubscribeAnswer::Tiered(start) => Answer::Tiered(to_tiered(start)),
        SubscribeAnswer::Refused { error, leader_epoch } => Answer::Refused(Refused {
            error: i32::from(error.code()),
            leader_epoch: leader_epoch.0,
        }),
    };
    SubscriptionAnswer {
        topic_id: key.topic_id,
        partition: key.partition.0,
        number: key.number.0,
        leader_epoch: key.leader_epoch.0,
        answer: Some(answer),
    }
}

pub fn from_answer(message: &SubscriptionAnswer, leader: NodeId) -> Result<Event, MessageError> {
    use subscription_answer::Answer;
    let answer = match message.answer.as_ref().ok_or(MessageError::Empty)? {
        Answer::Accepted(accepted) => SubscribeAnswer::Accepted {
            high_watermark: HighWatermark(accepted.high_watermark),
            log_start: LogStartOffset(accepted.log_start_offset),
            recopy_offset: Offset(accepted.recopy_offset),
            open_transactions: (accepted.open_transactions.as_ref())
                .map(|bytes| ProducerTable::decode(bytes).map(Box::new))
                .transpose()
                .map_err(MessageError::Producers)?,
            endorsements: accepted.endorsements.iter().map(from_endorsement).collect(),
        },
        Answer::Diverged(diverged) => SubscribeAnswer::Diverged {
            epoch: LeaderEpoch(diverged.epoch),
            end_offset: Offset(diverged.end_offset),
        },
        Answer::OutOfRange(range) if range.is_recopy => SubscribeAnswer::Recopy {
            log_start: LogStartOffset(range.log_start_offset),
            producers: ProducerTable::decode(&range.producers).map_err(MessageError::Producers)?,
        },
        Answer::OutOfRange(range) => SubscribeAnswer::OutOfRange {
            log_start: LogStartOffset(range.log_start_offset),
            // A peer of an older version sends no producer state.
            producers: if range.producers.is_empty() {
                ProducerTable::new(Offset(range.log_start_offset))
            } else {
                ProducerTable::decode(&range.producers).map_err(MessageError::Producers)?
            },
        },
        Answer::Tiered(tiered) => SubscribeAnswer::Tiered(Box::new(from_tiered(tiered)?)),
        Answer::Refused(refused) => SubscribeAnswer::Refused {
            error: i16::try_from(refused.error)
                .ok()
                .and_then(ErrorCode::from_code)
                .ok_or(MessageError::ErrorCode { code: refused.error })?,
            leader_epoch: LeaderEpoch(refused.leader_epoch),
        },
    };
    Ok(Event::SubscribeAnswered(event::SubscribeAnswered {
        leader,
        subscription: SubscriptionNumber(message.number),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        answer,
    }))
}

fn to_endorsement(endorsement: Endorsement) -> EndorsementMessage {
    EndorsementMessage {
        epoch: endorsement.epoch.0,
        last_epoch: endorsement.last_epoch.0,
        end_offset: endorsement.end.0,
    }
}

fn from_endorsement(message: &EndorsementMessage) -> Endorsement {
    Endorsement {
        epoch: LeaderEpoch(message.epoch),
        last_epoch: LeaderEpoch(message.last_epoch),
        end: Offset(message.end_offset),
    }
}

fn to_tiered(start: &TierStart) -> Tiered {
    let epochs = start.epochs.entries().iter().map(|entry| EpochStart {
        epoch: entry.epoch.0,
        start_offset: entry.start.0,
    });
    Tiered {
        epochs: epochs.collect(),
        producers: start.producers.encode(),
        bytes_left: 0,
    }
}

fn from_tiered(message: &Tiered) -> Result<TierStart, MessageError> {
    let producers = ProducerTable::decode(&message.producers).map_err(MessageError::Producers)?;
    let entries = message.epochs.iter();
    let epochs = entries.map(|entry| (LeaderEpoch(entry.epoch), Offset(entry.start_offset)));
    Ok(TierStart {
        epochs: epochs.filter(|&(_, start)| start < producers.end()).collect(),
        producers,
    })
}

pub fn to_batches(key: SubscriptionKey, bounds: Bounds, from: Offset, batches: BatchBytes) -> PartitionBatches {
    PartitionBatches {
        topic_id: key.topic_id,
        partition: key.partition.0,
        number: key.number.0,
        leader_epoch: key.leader_epoch.0,
        high_watermark: bounds.high_watermark.0,
        log_start_offset: bounds.log_start.0,
        records: batches.chunks,
        from_offset: from.0,
    }
}

/// Also checks every batch, so that a follower appends only batches with valid checksums.
pub fn from_batches(
    message: PartitionBatches,
    (leader, lane): (NodeId, Lane),
) -> Result<(TopicPartition, Event), MessageError> {
    let partition = partition_of(&message.topic_id, message.partition)?;
    let mut batches = Vec::with_capacity(message.records.len());
    for piece in message.records {
        for batch in Batches::new(piece) {
            let checked = batch.and_then(|batch| batch.check(&CheckRules::stored()).map(|_| batch));
            batches.push(checked.map_err(|cause| MessageError::Batch { partition, cause })?);
        }
    }
    let event = Event::ReplicaBatches(ReplicaBatches {
        leader,
        lane,
        subscription: SubscriptionNumber(message.number),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        from: Offset(message.from_offset),
        batches,
        high_watermark: HighWatermark(message.high_watermark),
        log_start: LogStartOffset(message.log_start_offset),
    });
    Ok((partition, event))
}

pub fn to_high_watermark(key: SubscriptionKey, bounds: Bounds) -> HighWatermarkUpdate {
    HighWatermarkUpdate {
        topic_id: key.topic_id,
        partition: key.partition.0,
        number: key.number.0,
        leader_epoch: key.leader_epoch.0,
        high_watermark: bounds.high_watermark.0,
        log_start_offset: bounds.log_start.0,
    }
}

pub fn from_high_watermark(message: &HighWatermarkUpdate, (leader, lane): (NodeId, Lane)) -> Event {
    Event::ReplicaBatches(ReplicaBatches {
        leader,
        lane,
        subscription: SubscriptionNumber(message.number),
        leader_epoch: LeaderEpoch(message.leader_epoch),
        from: Offset::NONE,
        batches: Vec::new(),
        high_watermark: HighWatermark(message.high_watermark),
        log_start: LogStartOffset(message.log_start_offset),
    })
}
