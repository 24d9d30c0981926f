//! The shell around one copier: writes to the local leader, and measures the progress.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::api::PartitionError;
use klamm_broker::mirror_port::{MirrorPort, MirrorPosition, SourceBatches, is_source_fault};
use klamm_client::Cluster;
use klamm_metadata::mirror::MirroredTopic;
use klamm_mirroring::copier::{Answer, Append, Copier, Failure, Fingerprint, Query, Settings, SourceLeader};
use klamm_types::{ErrorCode, LeaderEpoch, LogStartOffset, Offset, TopicId, TopicPartition};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::Instant;

use super::requests::{Part, wall_clock};
use super::writer::Writer;
use crate::progress::{PartitionProgress, Progress};

/// The time constant of the moving averages.
const AVERAGE_SECONDS: f64 = 3.0;

/// Distinguishes a copier from earlier copiers of the partition, whose results may still arrive.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) struct CopierId {
    pub key: TopicPartition,
    pub leader_epoch: LeaderEpoch,
    /// The index of the image that started the copier.
    pub since: u64,
}

pub(super) struct Partition {
    pub id: CopierId,
    pub topic: Arc<str>,
    pub copier: Copier,
    /// A local operation is in progress.
    pub is_busy: bool,
    /// When the partition last got records. The partition that has waited longest comes first in a fetch.
    pub served_at: Instant,
    source_topic_id: Option<TopicId>,
    /// One permit for each pending append, whose batches keep their whole response in memory.
    responses: VecDeque<Arc<OwnedSemaphorePermit>>,
    /// Exponentially decaying sums.
    recent: Volume,
    recent_seconds: f64,
    progress: Progress,
}

#[derive(Clone, Copy, Default)]
pub(super) struct Volume {
    bytes: f64,
    offsets: f64,
}

/// The result of an optional append, and the leader's state afterwards.
pub(super) struct Written {
    volume: Volume,
    position: MirrorPosition,
    /// Why the partition should get no further records for now.
    hindrance: Option<String>,
    /// A log end, and the record before that offset.
    last_record: Option<(Offset, Option<Fingerprint>)>,
}

/// Reads the position, after the append and the read of a record if there are any.
pub(super) async fn write(
    writer: &Writer,
    id: CopierId,
    append: Option<Append>,
    last_record_before: Option<Offset>,
) -> Result<Written, PartitionError> {
    let (port, mut volume, mut last_record) = (&writer.port, Volume::default(), None);
    if let Some(append) = append {
        if let Some(last) = append.batches.last() {
            volume.bytes = append.batches.iter().map(|batch| batch.size() as f64).sum();
            volume.offsets = (last.next_offset().0 - append.log_end.max(append.log_start).0) as f64;
        }
        let source = SourceBatches {
            log_end: append.log_end,
            batches: append.batches,
            log_start: LogStartOffset(append.log_start.0),
            skip_to: append.skip_to,
        };
        writer.append(id, source).await?;
    }
    if let Some(end) = last_record_before {
        let batch = port.batch_at(id.key, id.leader_epoch, Offset(end.0 - 1)).await?;
        last_record = Some((end, batch.as_ref().and_then(Fingerprint::of_last_record)));
    }
    let position = port.position(id.key).await?;
    if position.leader_epoch != id.leader_epoch {
        return Err(ErrorCode::FencedLeaderEpoch.into());
    }
    Ok(Written {
        volume,
        position,
        hindrance: hindrance(port, id.key, position),
        last_record,
    })
}

pub(crate) fn hindrance(port: &MirrorPort, key: TopicPartition, position: MirrorPosition) -> Option<String> {
    if port.is_disk_low() {
        return Some("the leader is low on disk space".to_owned());
    }
    if !position.has_min_isr {
        return Some("the ISR is smaller than min.insync.replicas".to_owned());
    }
    // A follower without any room left stops replicating, and so would never learn the log start that frees its disk.
    let image = port.image();
    let state = image.partition(key.topic, key.partition)?;
    let full = state.isr.iter().find(|&&node| image.is_replica_full(state, node))?;
    Some(format!("the follower on broker {full} is low on disk space"))
}

impl Partition {
    pub fn new(id: CopierId, topic: &MirroredTopic, settings: Settings, progress: Progress) -> Partition {
        Partition {
            id,
            topic: topic.name.clone(),
            copier: Copier::new(settings, topic.partition(id.key.partition)),
            is_busy: false,
            served_at: Instant::now(),
            source_topic_id: topic.source_topic_id,
            responses: VecDeque::new(),
            recent: Volume::default(),
            recent_seconds: 0.0,
            progress,
        }
    }

    pub fn part(&self) -> Option<Part> {
        Some(Part {
            query: self.copier.query()?,
            key: self.id.key,
            topic: self.topic.clone(),
            source_topic_id: self.source_topic_id,
        })
    }

    /// Ignores metadata that does not mention the topic.
    pub fn on_metadata(&mut self, cluster: &Cluster) {
        let Some(topic) = cluster.topics.get(&self.topic) else {
            return;
        };
        let leader = topic.partition(self.id.key.partition).and_then(|state| {
            Some(SourceLeader {
                node: state.leader?,
                epoch: state.leader_epoch,
            })
        });
        match (leader, topic.error) {
            (Some(leader), _) => self.copier.on_leader(topic.id, leader),
            (None, Some(code)) => self
                .copier
                .lose_leader(format!("looking up the topic at the source: {code}")),
            (None, None) => self
                .copier
                .lose_leader("the partition has no leader at the source".to_owned()),
        }
    }

    pub fn on_answer(&mut self, query: Query, answer: Answer, response: &Arc<OwnedSemaphorePermit>) {
        self.copier.on_answer(wall_clock(), query, answer);
        if self.copier.pending() > self.responses.len() {
            self.responses.push_back(response.clone());
            self.served_at = Instant::now();
        }
    }

    pub fn on_written(&mut self, result: Result<Written, PartitionError>) {
        self.is_busy = false;
        match result {
            Ok(Written {
                volume,
                position,
                hindrance,
                last_record,
            }) => {
                self.recent.bytes += volume.bytes;
                self.recent.offsets += volume.offsets;
                self.progress.add_bytes(self.id.key.topic, volume.bytes as u64);
                self.copier.on_appended();
                if let Some((end, record)) = last_record {
                    self.copier.on_last_record(end, record);
                }
                match hindrance {
                    Some(cause) => self
                        .copier
                        .hold(wall_clock(), (position.log_end, position.high_watermark), cause),
                    None => self.copier.on_position(position.log_end, position.high_watermark),
                }
            }
            Err(PartitionError { code, message, .. }) => {
                let cause = message.unwrap_or_else(|| code.to_string());
                self.copier.suspend(format!("writing to the local leader: {cause}"));
                if is_source_fault(code) {
                    self.copier.fail(Failure::Rejected { cause });
                }
            }
        }
        let finished = self.responses.len().saturating_sub(self.copier.pending());
        self.responses.drain(..finished);
    }

    /// `elapsed` is the time since the previous call.
    pub fn publish(&mut self, elapsed: Duration) {
        self.recent_seconds += elapsed.as_secs_f64();
        let progress = PartitionProgress {
            source_start: self.copier.source_start(),
            source_end: self.copier.source_end(),
            committed: self.copier.committed(),
            caught_up_at: self.copier.caught_up_at(),
            bytes_per_second: (self.recent.bytes / self.recent_seconds) as u64,
            offsets_per_second: (self.recent.offsets / self.recent_seconds) as u64,
            obstacle: self.copier.obstacle().map(str::to_owned),
        };
        self.progress.set(self.id.key, progress);
        let decay = (-elapsed.as_secs_f64() / AVERAGE_SECONDS).exp();
        self.recent.bytes *= decay;
        self.recent.offsets *= decay;
        self.recent_seconds *= decay;
    }
}

impl Drop for Partition {
    fn drop(&mut self) {
        self.progress.remove(self.id.key);
    }
}
