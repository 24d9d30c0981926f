//! Offsets that a producer commits for a group in its transaction.

use klamm_coordinator::call::{
    CommitInTransaction, CommitOffsets, CommitPartition, CommitTopic, FetchOffsets, FetchTopic, Stability,
};
use klamm_coordinator::transactions::MarkerAnswer;
use klamm_coordinator::{Call, Producer, Reply};
use klamm_types::{ErrorCode, TopicId};

use crate::metadata::TOPIC;
use crate::world::MemberAnswer;

pub fn commit(group: &str, topic: TopicId, producer: Producer, offset: u64) -> Call {
    let partition = CommitPartition {
        partition: 0,
        offset: offset as i64,
        leader_epoch: -1,
        metadata: None,
    };
    let commit = CommitOffsets {
        group: group.to_owned(),
        generation: -1,
        member: String::new(),
        instance: None,
        retention_ms: -1,
        version: 3,
        topics: vec![CommitTopic {
            name: TOPIC.to_owned(),
            id: topic,
            partitions: vec![partition],
        }],
    };
    Call::CommitInTransaction(Box::new(CommitInTransaction {
        producer,
        last_marker: None,
        offsets: commit,
    }))
}

pub fn fetch(group: &str, topic: TopicId, stability: Stability) -> Call {
    Call::FetchOffsets(FetchOffsets {
        group: group.to_owned(),
        member: None,
        member_epoch: -1,
        topics: Some(vec![FetchTopic {
            name: TOPIC.to_owned(),
            id: topic,
            partitions: vec![0],
        }]),
        stability,
    })
}

/// The error in the answer to one of these calls.
pub fn error_in(answer: &MemberAnswer) -> ErrorCode {
    match &answer.result {
        Err(error) => *error,
        Ok(Reply::CommitOffsets(topics)) => {
            let mut errors = topics.iter().flat_map(|topic| &topic.partitions);
            errors.next().map_or(ErrorCode::None, |(_, error)| *error)
        }
        Ok(Reply::FetchOffsets(fetched)) if fetched.error.is_error() => fetched.error,
        Ok(Reply::FetchOffsets(fetched)) => {
            let mut partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
            partitions.next().map_or(ErrorCode::None, |partition| partition.error)
        }
        Ok(_) => ErrorCode::UnknownServerError,
    }
}

/// The offset that was fetched; `None` if the answer is another one.
pub fn offset_in(answer: &MemberAnswer) -> Option<i64> {
    let Ok(Reply::FetchOffsets(fetched)) = &answer.result else {
        return None;
    };
    let mut partitions = fetched.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.next().map(|partition| partition.offset)
}

pub fn answer_to_marker(result: Result<Reply, ErrorCode>) -> MarkerAnswer {
    match result {
        Ok(Reply::EndTransaction(ErrorCode::None)) => MarkerAnswer::Written,
        Ok(Reply::EndTransaction(error)) | Err(error) => MarkerAnswer::Failed(error),
        Ok(_) => MarkerAnswer::Failed(ErrorCode::UnknownServerError),
    }
}
