//! Reads a partition of an internal topic from its start up to the end that has to be committed.
//!
//! The core (`Loading`) decides which end to wait for.
//!
//! This relies on synchronous appends: a worker writes what its replica accepts before it takes the next command (a
//! debug build asserts it after each step), so no record of an earlier shard is still on its way to the log when its
//! end is read. If appends were handed to another thread, loading would have to wait for the end of the accepted
//! records instead.

use std::time::{Duration, Instant};

use bytes::Bytes;
use klamm_coordinator::{At, BatchKind, Coordinator, Loading, batches};
use klamm_record::{Batches, DECOMPRESSED_SIZE_MAX};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, TopicPartition};

use super::Metrics;
use crate::api::{
    EpochEndRequest, FetchPartition, FetchRequest, FetchedData, FollowerReads, Isolation, ListOffsetRequest,
    OffsetSpec, PartitionError,
};
use crate::partitions::Partitions;

/// What is read at once to load a shard.
const READ_BYTES_MAX: usize = 4 << 20;
/// How long one read waits for more records before the end is read again.
const READ_WAIT: Duration = Duration::from_millis(20);

/// The partition of a shard, in the leader epoch that the shard belongs to.
#[derive(Clone)]
pub(super) struct Source {
    pub partitions: Partitions,
    pub partition: TopicPartition,
    pub leader_epoch: LeaderEpoch,
}

/// Receives a record's key and value, and the kind of its batch. A marker has neither key nor value.
pub(super) type Take<'a> = &'a mut (dyn FnMut(BatchKind, Option<&Bytes>, Option<&Bytes>) + Send);

/// Why a shard could not be loaded.
#[derive(Debug, thiserror::Error)]
pub(super) enum LoadError {
    #[error("reading at offset {offset}: {}", .error.code.name())]
    Read { offset: Offset, error: PartitionError },
    #[error("a batch of the partition cannot be read")]
    Batch(#[from] klamm_record::BatchError),
    #[error("a record cannot be skipped: {0}")]
    Record(klamm_coordinator::record::Unreadable),
}

impl Source {
    /// The time, and random bits, for a decision.
    pub fn at(&self) -> At {
        let wall = self.partitions.clock().wall();
        At {
            moment: self.partitions.clock().moment(),
            wall: wall.time,
            pauses_expiry: wall.pauses_expiry,
            draw: rand::random(),
        }
    }

    /// Replays the whole partition into `shard`.
    pub async fn load<S: Coordinator + Send>(&self, shard: &mut S, at: At, metrics: &Metrics) -> Result<(), LoadError> {
        let began = Instant::now();
        metrics.loads.add(1);
        let mut vital = None;
        self.each_record(READ_BYTES_MAX, &mut |kind, key, value| {
            metrics.loaded_records.add(1);
            if let Err(error) = shard.replay(at, kind, key, value) {
                metrics.unknown_records.add(1);
                tracing::warn!(%error, "a record of a coordinator cannot be decoded");
                if !S::may_skip(&error) {
                    vital = Some(error);
                }
            }
        })
        .await?;
        if let Some(error) = vital {
            return Err(LoadError::Record(error));
        }
        metrics.load_seconds.observe(began.elapsed());
        Ok(())
    }

    /// Passes every record that is in the log now to `take`, in order. `bytes_max`: how much is read, and then passed on
    /// without a pause.
    pub async fn each_record(&self, bytes_max: usize, take: Take<'_>) -> Result<(), LoadError> {
        let log_end = self.log_end().await?;
        let mut loading = Loading::new(self.earliest().await?, log_end);
        while !loading.is_complete() {
            let data = self.read(loading.position(), bytes_max).await?;
            loading.read_to(take_records(&data, loading.position(), take)?);
            if loading.asks_for_end()
                && let Some(end) = self.committed_end().await?
            {
                loading.committed_to(end);
            }
        }
        Ok(())
    }

    async fn earliest(&self) -> Result<Offset, LoadError> {
        self.offset(OffsetSpec::Earliest)
            .await
            .map_err(|error| LoadError::Read {
                offset: Offset(0),
                error,
            })
    }

    /// The end of the committed records; `None` until the high watermark has reached the start of the epoch.
    async fn committed_end(&self) -> Result<Option<Offset>, LoadError> {
        match self.offset(OffsetSpec::Latest).await {
            Ok(end) => Ok(Some(end)),
            Err(error) if error.code == ErrorCode::OffsetNotAvailable => Ok(None),
            Err(error) => Err(LoadError::Read {
                offset: Offset::NONE,
                error,
            }),
        }
    }

    /// The end of the log, committed or not, if anything was written in this epoch.
    async fn log_end(&self) -> Result<Offset, LoadError> {
        let request = EpochEndRequest {
            partition: self.partition,
            current_leader_epoch: self.leader_epoch,
            leader_epoch: self.leader_epoch,
        };
        let answer = self.partitions.epoch_end(request).await;
        answer.map(|end| end.end_offset).map_err(|error| LoadError::Read {
            offset: Offset::NONE,
            error,
        })
    }

    async fn offset(&self, spec: OffsetSpec) -> Result<Offset, PartitionError> {
        let request = ListOffsetRequest {
            partition: self.partition,
            current_leader_epoch: self.leader_epoch,
            spec,
            isolation: Isolation::ReadUncommitted,
            followers: FollowerReads::Refused,
        };
        Ok(self.partitions.list_offset(request).await?.offset)
    }

    async fn read(&self, offset: Offset, max_bytes: usize) -> Result<FetchedData, LoadError> {
        let wanted = FetchPartition {
            partition: self.partition,
            fetch_offset: offset,
            current_leader_epoch: self.leader_epoch,
            last_fetched_epoch: LeaderEpoch::NONE,
            max_bytes,
        };
        let request = FetchRequest {
            partitions: vec![wanted],
            max_wait: READ_WAIT,
            min_bytes: 1,
            max_bytes,
            isolation: Isolation::ReadUncommitted,
            followers: FollowerReads::Refused,
            nearby: Vec::new(),
            memory: Default::default(),
        };
        let fetched = self.partitions.fetch(request).await.pop();
        let result = fetched.map_or_else(|| Err(ErrorCode::UnknownServerError.into()), |fetched| fetched.result);
        result.map_err(|error| LoadError::Read { offset, error })
    }
}

/// Passes the records that were read to `take`. Returns the offset at which the next read starts.
fn take_records(data: &FetchedData, mut position: Offset, take: Take<'_>) -> Result<Offset, LoadError> {
    for piece in &data.records {
        for batch in Batches::new(piece.clone()) {
            let batch = batch?;
            position = position.max(batch.next_offset());
            let Some(kind) = batches::kind_of(&batch)? else {
                continue;
            };
            if let BatchKind::Marker(_) = kind {
                take(kind, None, None);
                continue;
            }
            for record in batch.records(DECOMPRESSED_SIZE_MAX)? {
                let record = record?;
                take(kind, record.key.as_ref(), record.value.as_ref());
            }
        }
    }
    Ok(position)
}
