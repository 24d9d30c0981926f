//! Handles responses, error codes and failed requests for the partitions that wait for them.

use std::collections::BTreeSet;
use std::sync::Arc;

use klamm_types::{ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, Moment, NodeId, Offset};

use super::buffer::admit;
use super::partition::{Phase, Position};
use super::source::{AFTER_FAILURE, AFTER_REFUSAL};
use super::{Core, EpochPart, FetchAnswer, FetchedPart, ListedPart};
use crate::consumer::config::{IsolationLevel, OffsetReset, Start};
use crate::consumer::error::{ConsumeError, Obstacle};
use crate::consumer::record::TopicPartition;
use crate::error::RequestError;

/// An offset from a response, where -1 stands for none.
fn told(offset: Offset) -> Option<Offset> {
    (offset.0 >= 0).then_some(offset)
}

/// Whether an error may go away after a while or a metadata refresh.
fn passes(code: ErrorCode) -> bool {
    // Brokers return UNKNOWN_SERVER_ERROR for any unexpected failure, which need not happen again.
    code.is_retriable() || code == ErrorCode::UnknownServerError
}

/// The offset at which the leader's log was truncated below the position, if it was. `part` is the leader's answer for
/// the epoch of the record before the position.
///
/// Only the end offset counts. An older epoch in the answer proves nothing: compaction may have removed all records of
/// the newer epoch, and then the older one ends where the next begins, at or above the position. If the answer has no
/// epoch or no end offset, the next fetch shows whether the log holds the position.
fn cut_below(position: Position, part: &EpochPart) -> Option<Offset> {
    let end = told(part.end).filter(|_| part.epoch > LeaderEpoch::NONE)?;
    (end < position.offset).then_some(end)
}

impl Core {
    pub(super) fn fetched(&mut self, now: Moment, id: u64, outcome: Result<FetchAnswer, Arc<RequestError>>) {
        let Some(fetch) = self.fetches.remove(&id) else { return };
        self.reserved -= fetch.reserved;
        for key in &fetch.parts {
            if let Some(partition) = self.partitions.get_mut(key) {
                partition.fetching = None;
            }
        }
        let answer = match outcome {
            Ok(answer) => answer,
            Err(cause) => return self.unanswered(now, fetch.node, &fetch.parts, &cause),
        };
        self.answered(fetch.node);
        let node = self.node(fetch.node);
        node.retry_at = now + answer.throttle;
        if answer.code.is_error() {
            for key in &fetch.parts {
                self.refused(now, key, answer.code);
            }
            return;
        }
        let mut waiting = fetch.parts;
        for part in answer.parts {
            if !waiting.remove(&part.partition) {
                continue;
            }
            self.fetched_part(now, id, answer.bytes, part);
        }
        for key in waiting {
            self.refused(now, &key, ErrorCode::UnknownServerError);
        }
    }

    fn fetched_part(&mut self, now: Moment, fetch: u64, bytes: usize, part: FetchedPart) {
        let key = part.partition;
        let isolation = self.config.isolation;
        let Some(partition) = self.partitions.get_mut(&key) else {
            return;
        };
        let Some(position) = partition.fetch_position() else {
            return;
        };
        match part.code {
            ErrorCode::None => {}
            ErrorCode::OffsetOutOfRange if partition.follower().is_none() => {
                partition.log_start = told(part.log_start).map(LogStartOffset::from).or(partition.log_start);
                let failure = ConsumeError::OffsetOutOfRange {
                    partition: key.clone(),
                    position: position.offset,
                    log_start: told(part.log_start).map(LogStartOffset::from),
                };
                return self.leave(&key, position, failure);
            }
            code => return self.refused(now, &key, code),
        }
        if let Some(node) = part.preferred_replica.filter(|_| part.records.is_empty()) {
            return self.redirect(now, &key, node);
        }
        partition.high_watermark = told(part.high_watermark).map(HighWatermark::from);
        partition.readable_end = match isolation {
            IsolationLevel::ReadUncommitted => told(part.high_watermark),
            IsolationLevel::ReadCommitted => told(part.last_stable).or(told(part.high_watermark)),
        };
        partition.log_start = told(part.log_start).map(LogStartOffset::from);
        let empty = part.records.is_empty();
        let admitted = admit(part.records, position.offset, isolation, &part.aborted);
        if admitted.batches.is_empty() && admitted.fault.is_none() && !empty {
            // The first batch did not fit into the response. The partition comes first in the next fetch.
            partition.retry_at = now + self.config.retry_backoff;
            return partition.hinder(now, Obstacle::NoWholeBatch);
        }
        partition.fault = admitted.fault;
        partition.failing = None;
        self.fill(&key, fetch, bytes, admitted.batches);
    }

    pub(super) fn listed(&mut self, now: Moment, id: u64, outcome: Result<Vec<ListedPart>, Arc<RequestError>>) {
        let Some(query) = self.queries.remove(&id) else { return };
        let mut waiting = self.end_query(id, query.parts);
        let parts = match outcome {
            Ok(parts) => parts,
            Err(cause) => return self.unanswered(now, query.node, &waiting, &cause),
        };
        self.answered(query.node);
        for part in parts {
            if !waiting.remove(&part.partition) {
                continue;
            }
            self.listed_part(now, &part);
        }
        for key in waiting {
            self.refused(now, &key, ErrorCode::UnknownServerError);
        }
    }

    fn listed_part(&mut self, now: Moment, part: &ListedPart) {
        if part.code.is_error() {
            return self.refused(now, &part.partition, part.code);
        }
        let Some(partition) = self.partitions.get_mut(&part.partition) else {
            return;
        };
        let Phase::Lookup { start, .. } = partition.phase else {
            return;
        };
        match (told(part.offset), start) {
            (Some(offset), _) => {
                partition.failing = None;
                partition.position = Some(Position {
                    offset,
                    epoch: LeaderEpoch::NONE,
                });
                partition.phase = Phase::Fetch;
                self.moved = true;
                if std::mem::take(&mut partition.is_resetting) && self.commits_by_itself {
                    self.resets.insert(part.partition.clone());
                }
            }
            // No record has this timestamp or a later one.
            (None, Start::Timestamp(_)) => {
                partition.phase = Phase::Lookup {
                    start: Start::Latest,
                    asked: None,
                }
            }
            (None, _) => self.refused(now, &part.partition, ErrorCode::OffsetNotAvailable),
        }
    }

    pub(super) fn validated(&mut self, now: Moment, id: u64, outcome: Result<Vec<EpochPart>, Arc<RequestError>>) {
        let Some(query) = self.queries.remove(&id) else { return };
        let mut waiting = self.end_query(id, query.parts);
        let parts = match outcome {
            Ok(parts) => parts,
            Err(cause) if matches!(*cause, RequestError::Unsupported { .. }) => {
                // The broker does not support the request, so the position is assumed to be valid.
                for key in waiting {
                    self.go_on(&key);
                }
                return;
            }
            Err(cause) => return self.unanswered(now, query.node, &waiting, &cause),
        };
        self.answered(query.node);
        for part in parts {
            if !waiting.remove(&part.partition) {
                continue;
            }
            match part.code {
                ErrorCode::None => self.judge(&part),
                // The position may come from a deleted topic of the same name, whose epochs were higher. No leader will
                // know them, so the next fetch decides.
                ErrorCode::UnknownLeaderEpoch if self.is_of_no_leader(now, &part.partition) => {
                    self.go_on(&part.partition);
                }
                code => self.refused(now, &part.partition, code),
            }
        }
        for key in waiting {
            self.refused(now, &key, ErrorCode::UnknownServerError);
        }
    }

    /// Continues if the leader's log contains everything that was read up to the position.
    fn judge(&mut self, part: &EpochPart) {
        let key = &part.partition;
        let Some(partition) = self.partitions.get_mut(key) else {
            return;
        };
        let Some(position) = partition.position else { return };
        let Some(end) = cut_below(position, part) else {
            return self.go_on(key);
        };
        if self.config.offset_reset == OffsetReset::Error {
            let failure = ConsumeError::Truncated {
                partition: key.clone(),
                position: position.offset,
                read_under: position.epoch,
                divergence: Some(end),
            };
            return self.stop(key, failure);
        }
        tracing::warn!(partition = %key, position = %position.offset, offset = %end, "truncated; resuming at offset");
        partition.position = Some(Position {
            offset: end,
            epoch: part.epoch,
        });
        self.moved = true;
        self.go_on(key);
    }

    /// Whether the position's epoch is newer than its leader's, and has been for long.
    fn is_of_no_leader(&self, now: Moment, key: &TopicPartition) -> bool {
        let Some(partition) = self.partitions.get(key) else {
            return false;
        };
        let (Some(position), Some(leader), Some(failing)) = (partition.position, partition.leader, &partition.failing)
        else {
            return false;
        };
        position.epoch > leader.epoch && now.since(failing.since) >= self.config.unavailable_after / 2
    }

    fn go_on(&mut self, key: &TopicPartition) {
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.phase = Phase::Fetch;
            partition.failing = None;
        }
    }

    /// Ends a query, and returns the partitions that were still waiting for it.
    fn end_query(&mut self, id: u64, parts: BTreeSet<TopicPartition>) -> BTreeSet<TopicPartition> {
        let mut waited = parts;
        waited.retain(|key| {
            let partition = self
                .partitions
                .get_mut(key)
                .filter(|partition| partition.asked() == Some(id));
            partition.map(|partition| partition.set_asked(None)).is_some()
        });
        waited
    }

    fn answered(&mut self, node: NodeId) {
        self.node(node).backoff.reset();
    }

    /// The request failed, or its response could not be decoded.
    fn unanswered(&mut self, now: Moment, node: NodeId, waiting: &BTreeSet<TopicPartition>, cause: &Arc<RequestError>) {
        tracing::debug!(node = %node, error = %cause, "a request to a broker failed");
        let node = self.node(node);
        node.retry_at = now + node.backoff.next();
        self.stale = true;
        for key in waiting {
            if self.leave_follower(now, key, AFTER_FAILURE) {
                continue;
            }
            if !cause.is_retriable() {
                let failure = ConsumeError::Request {
                    partition: key.clone(),
                    cause: Arc::clone(cause),
                };
                self.stop(key, failure);
            } else if let Some(partition) = self.partitions.get_mut(key) {
                partition.hinder(now, Obstacle::Request(Arc::clone(cause)));
            }
        }
    }

    /// The broker returned an error code.
    fn refused(&mut self, now: Moment, key: &TopicPartition, code: ErrorCode) {
        if self.leave_follower(now, key, AFTER_REFUSAL) {
            return;
        }
        if !passes(code) {
            return self.stop(
                key,
                ConsumeError::Refused {
                    partition: key.clone(),
                    code,
                },
            );
        }
        tracing::debug!(partition = %key, %code, "the broker refused a request; retrying");
        self.stale = true;
        if let Some(partition) = self.partitions.get_mut(key) {
            partition.retry_at = now + self.config.retry_backoff;
            partition.hinder(now, Obstacle::Refused(code));
        }
    }
}
