//! One round's uploads on one broker. They go on after a failure, so that the next attempt finds less to do.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures_util::{StreamExt, stream};
use klamm_broker::backup_port::BackupPort;
use klamm_proto::peer::v1::{BackupIndex, BackupProgress, BackupUploads};
use klamm_restore_points::cut::Reading;
use klamm_types::{EpochStarts, TopicPartition, Uuid};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::partition::{Indexes, Uploader};
use crate::failure::Failure;
use crate::messages::reading_of;

/// Small uploads mostly wait for the store. The tier's buffers bound the memory of large ones.
const PARTITIONS_AT_ONCE: usize = 32;
/// After so many failed partitions, the cause is probably the store, and no further partition is begun.
const FAILURES_MAX: usize = 32;
const POLL_WAIT: Duration = Duration::from_secs(1);
const SPARE_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Orders {
    pub round: Round,
    partitions: Vec<Order>,
}

/// What the uploads of all partitions share.
#[derive(Clone, Copy)]
pub(super) struct Round {
    pub attempt: u64,
    pub generation: Uuid,
    pub number: u64,
    pub parent: u64,
    /// From this time on, only the work that the point needs is done.
    pub hurries_from: Instant,
}

pub(super) struct Order {
    pub partition: TopicPartition,
    pub reading: Reading,
    pub epochs: EpochStarts,
    pub parent_index: Option<Arc<str>>,
    pub bytes_left: u64,
}

/// Dropping it stops the uploads.
pub(super) struct Job {
    progress: watch::Receiver<BackupProgress>,
    _task: AbortOnDropHandle<()>,
}

impl Orders {
    /// `None` if the request is malformed, or names a partition that the cut has not read here.
    pub fn new(
        attempt: u64,
        asked: BackupUploads,
        mut epochs: BTreeMap<TopicPartition, EpochStarts>,
    ) -> Option<Orders> {
        let round = Round {
            attempt,
            generation: Uuid::from_slice(&asked.generation)?,
            number: asked.round,
            parent: asked.parent,
            hurries_from: Instant::now() + Duration::from_millis(asked.spare_ms).min(SPARE_MAX),
        };
        let mut partitions = Vec::new();
        for upload in asked.partitions {
            let (partition, reading) = reading_of(&upload.reading?)?;
            partitions.push(Order {
                partition,
                reading,
                epochs: epochs.remove(&partition)?,
                parent_index: upload.parent_index.map(Arc::from),
                bytes_left: upload.bytes_left,
            });
        }
        // Small uploads go first, before retention or compaction gets to their logs.
        partitions.sort_by_key(|order| order.bytes_left);
        Some(Orders { round, partitions })
    }
}

impl Job {
    pub fn start(runtime: &Handle, port: BackupPort, indexes: Indexes, orders: Orders) -> Job {
        let estimates = orders.partitions.iter().map(|order| order.bytes_left);
        let (sender, progress) = watch::channel(BackupProgress {
            bytes_left: estimates.fold(0, u64::saturating_add),
            ..BackupProgress::default()
        });
        let _task = AbortOnDropHandle::new(runtime.spawn(run(port, indexes, orders, sender)));
        Job { progress, _task }
    }

    /// The progress once the job has ended, or after a moment.
    pub fn poll(&self) -> impl Future<Output = BackupProgress> + use<> {
        let mut progress = self.progress.clone();
        async move {
            let ended = async { progress.wait_for(|progress| progress.has_ended).await.is_ok() };
            let was_stopped = timeout(POLL_WAIT, ended).await == Ok(false);
            let mut current = progress.borrow().clone();
            if was_stopped {
                (current.has_ended, current.problem) = (true, "its partitions: the uploads were stopped".to_owned());
            }
            current
        }
    }
}

async fn run(port: BackupPort, indexes: Indexes, orders: Orders, progress: watch::Sender<BackupProgress>) {
    let Orders { round, partitions } = orders;
    let ordered: BTreeSet<TopicPartition> = partitions.iter().map(|order| order.partition).collect();
    port.compaction_holds().keep_only(round.attempt, &ordered);
    let uploader = Uploader {
        port: &port,
        indexes: &indexes,
        round,
        progress: &progress,
    };
    let stored = match port.tier().ready().await {
        Ok(generation) if generation == round.generation => upload_all(&uploader, partitions).await,
        Ok(_) => Err("its partitions: the quorum was recovered meanwhile".to_owned()),
        Err(error) => Err(format!("its partitions: {error}")),
    };
    port.compaction_holds().release_all(round.attempt);
    progress.send_modify(|progress| {
        progress.has_ended = true;
        match stored {
            Ok(indexes) => progress.indexes = indexes,
            Err(problem) => progress.problem = problem,
        }
    });
}

/// The error is the first problem.
async fn upload_all(uploader: &Uploader<'_>, partitions: Vec<Order>) -> Result<Vec<BackupIndex>, String> {
    let uploads: Vec<_> = partitions.into_iter().map(|order| upload(uploader, order)).collect();
    let mut outcomes = stream::iter(uploads).buffer_unordered(PARTITIONS_AT_ONCE);
    let (mut stored, mut problems) = (Vec::new(), Vec::new());
    while problems.len() < FAILURES_MAX
        && let Some(outcome) = outcomes.next().await
    {
        match outcome {
            Ok(index) => stored.push(index),
            Err(problem) => problems.push(problem),
        }
    }
    problems.into_iter().next().map_or(Ok(stored), Err)
}

async fn upload(uploader: &Uploader<'_>, order: Order) -> Result<BackupIndex, String> {
    let (port, key) = (uploader.port, order.partition);
    let uploaded = uploader.upload(order).await;
    let was_held = port.compaction_holds().release(uploader.round.attempt, key);
    let failure = match uploaded {
        Ok(index) if was_held => return Ok(index),
        Ok(_) => Failure::Compacted,
        Err(failure) => failure,
    };
    Err(match port.image().topic(key.topic) {
        Some(topic) => format!("{}-{}: {failure}", topic.name, key.partition),
        None => format!("{key}: its topic was deleted"),
    })
}
