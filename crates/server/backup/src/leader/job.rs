//! One round's uploads on one broker. They go on after a failure, so that the next attempt finds less to do.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures_util::{StreamExt, stream};
use klamm_broker::backup_port::BackupPort;
use klamm_proto::peer::v1::{BackupIndex, BackupProgress, BackupUploads};
use klamm_restore_points::pack::Packer;
use klamm_restore_points::round::Order;
use klamm_types::{EpochStarts, TopicPartition, Uuid};
use tokio::runtime::Handle;
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tokio_util::task::AbortOnDropHandle;

use super::packs::Packs;
use super::partition::{Finished, Indexes, Uploader};
use crate::failure::Failure;
use crate::messages::order_of;

/// Small uploads mostly wait for the store. The tier's buffers bound the memory of large ones.
const PARTITIONS_AT_ONCE: usize = 32;
/// After so many failed partitions in a row, the cause is probably the store, and no further partition is begun.
const FAILURES_MAX: usize = 32;
const POLL_WAIT: Duration = Duration::from_secs(1);
const SPARE_MAX: Duration = Duration::from_secs(3600);

pub(super) struct Orders {
    pub round: Round,
    uses_packs: bool,
    /// With the leader epochs at the cut.
    partitions: Vec<(Order, EpochStarts)>,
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
    /// From this time on, long uploads give way to a partial point.
    pub pauses_from: Option<Instant>,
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
            pauses_from: Instant::now()
                .checked_add(Duration::from_millis(asked.pause_ms))
                .filter(|_| asked.pause_ms > 0),
        };
        let mut partitions = Vec::new();
        for upload in asked.partitions {
            let order = order_of(upload)?;
            let epochs = epochs.remove(&order.partition)?;
            partitions.push((order, epochs));
        }
        // Small uploads go first, before retention or compaction gets to their logs.
        partitions.sort_by_key(|(order, _)| order.bytes_left);
        Some(Orders {
            round,
            uses_packs: asked.packs,
            partitions,
        })
    }
}

impl Job {
    pub fn start(runtime: &Handle, port: BackupPort, indexes: Indexes, orders: Orders) -> Job {
        let estimates = orders.partitions.iter().map(|(order, _)| order.bytes_left);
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
    let Orders {
        round,
        uses_packs,
        partitions,
    } = orders;
    let ordered: BTreeSet<TopicPartition> = partitions.iter().map(|(order, _)| order.partition).collect();
    port.compaction_holds().keep_only(round.attempt, &ordered);
    let packer = Packer::new(
        round.generation,
        round.number,
        port.tier().config().limits.object_bytes,
        rand::random(),
    );
    let uploader = Uploader {
        port: &port,
        indexes: &indexes,
        round,
        packs: uses_packs.then(|| Packs::new(port.tier().clone(), packer)),
        progress: &progress,
    };
    let (stored, problem) = match port.tier().writable().await {
        Ok(generation) if generation == round.generation => upload_all(&uploader, partitions).await,
        Ok(_) => (
            Vec::new(),
            "its partitions: the quorum was recovered meanwhile".to_owned(),
        ),
        Err(error) => (Vec::new(), format!("its partitions: {error}")),
    };
    port.compaction_holds().release_all(round.attempt);
    progress.send_modify(|progress| {
        progress.has_ended = true;
        progress.indexes = stored;
        progress.problem = problem;
    });
}

/// Returns the finished partitions, and the first problem or an empty text.
async fn upload_all(uploader: &Uploader<'_>, partitions: Vec<(Order, EpochStarts)>) -> (Vec<BackupIndex>, String) {
    let uploads: Vec<_> = partitions
        .into_iter()
        .map(|(order, epochs)| upload(uploader, order, epochs))
        .collect();
    let mut outcomes = stream::iter(uploads).buffer_unordered(PARTITIONS_AT_ONCE);
    let mut finished = Vec::new();
    let mut first_problem = None;
    let mut failures = 0;
    while failures < FAILURES_MAX
        && let Some(outcome) = outcomes.next().await
    {
        failures = if outcome.is_ok() { 0 } else { failures + 1 };
        match outcome {
            Ok(partition) => finished.extend(partition),
            Err(problem) => first_problem = first_problem.or(Some(problem)),
        }
    }
    // An unfinished upload may hold the packs' lock.
    drop(outcomes);
    if let Some(packs) = &uploader.packs
        && let Err(error) = packs.finish().await
    {
        return (Vec::new(), format!("its partitions: {error}"));
    }
    let stored = finished.into_iter().map(|partition| uploader.indexes.keep(partition));
    (stored.collect(), first_problem.unwrap_or_default())
}

/// `None` if the upload has paused.
async fn upload(uploader: &Uploader<'_>, order: Order, epochs: EpochStarts) -> Result<Option<Finished>, String> {
    let (port, key) = (uploader.port, order.partition);
    let uploaded = uploader.upload(&order, &epochs).await;
    let was_held = port.compaction_holds().release(uploader.round.attempt, key);
    let failure = match uploaded {
        Ok(Some(_)) if !was_held => Failure::Compacted,
        Ok(finished) => return Ok(finished),
        Err(failure) => failure,
    };
    Err(match port.image().topic(key.topic) {
        Some(topic) => format!("{}-{}: {failure}", topic.name, key.partition),
        None => format!("{key}: its topic was deleted"),
    })
}
