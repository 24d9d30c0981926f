//! Every broker's part in a restore point: answers the backup broker's steps for the partitions and shards that it leads.

mod job;
mod packs;
mod partition;
mod reclaim;

use std::collections::BTreeMap;
use std::ops::Range;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_broker::backend::{Backups, ListedPoint, RequestError};
use klamm_broker::backup_port::{BackupPort, ShardCommits};
use klamm_broker::tier::TierError;
use klamm_proto::peer::v1::backup_request::Step;
use klamm_proto::peer::v1::{BackupPartitions, BackupRepair, BackupReply, BackupRequest, BackupUploads};
use klamm_record::Batch;
use klamm_restore_points::schedule;
use klamm_restore_points::survey::audit::is_broken;
use klamm_restore_points::survey::clusters::{self, Points};
use klamm_restore_points::survey::conflicts::Disputes;
use klamm_tiering::Listing;
use klamm_types::{EpochStarts, ErrorCode, NodeId, Offset, TopicPartition};
use parking_lot::Mutex;

use crate::copies;
use crate::failure::Failure;
use crate::messages::{partition_of, reading_at, reading_message, shard_message};
use job::Job;
use partition::Indexes;

const LISTED_POINTS_MAX: usize = 100_000;

pub(crate) struct Leader {
    port: BackupPort,
    attempt: Mutex<Option<Attempt>>,
    indexes: Indexes,
}

/// Dropping it stops its uploads.
struct Attempt {
    id: u64,
    /// As of the cut. Retention may remove some from the log before the upload.
    epochs: BTreeMap<TopicPartition, EpochStarts>,
    job: Option<Job>,
}

#[derive(Debug, thiserror::Error)]
enum Refusal {
    #[error("its metadata do not name broker {0} as the backup broker")]
    NotBackupBroker(NodeId),
    #[error("it has restarted, or has begun another attempt")]
    OtherAttempt,
    #[error("it does not understand the request")]
    Malformed,
    #[error("it cannot start the bucket's threads: {0}")]
    Threads(#[from] std::io::Error),
    #[error(transparent)]
    Tier(#[from] TierError),
    #[error("its bucket has the cluster's objects")]
    NotLost,
}

impl Leader {
    pub fn new(port: BackupPort) -> Leader {
        Leader {
            port,
            attempt: Mutex::default(),
            indexes: Indexes::default(),
        }
    }

    /// Backups were turned off.
    pub fn forget(&self) {
        if let Some(attempt) = self.attempt.lock().take() {
            self.port.compaction_holds().release_all(attempt.id);
        }
        self.indexes.keep_only(&[]);
    }

    async fn step(&self, request: BackupRequest) -> Result<BackupReply, Refusal> {
        let (id, sender) = (request.attempt, NodeId(request.backup_broker));
        // A broker that is cut off from the quorum must not hold commits or stop the uploads of its successor.
        if self.port.image().backup_broker() != Some(sender) && !matches!(request.step, Some(Step::CheckLost(_))) {
            return Err(Refusal::NotBackupBroker(sender));
        }
        let gate = self.port.commit_gate();
        match request.step.ok_or(Refusal::Malformed)? {
            Step::Begin(asked) => {
                let partitions = partitions(&asked)?;
                self.begin(id, &partitions);
                self.read(id, &partitions).await
            }
            Step::HoldMs(ms) => {
                let limit = Duration::from_millis(ms.into()).min(schedule::HOLD_MAX);
                Ok(shards(&gate.hold(limit).await))
            }
            Step::Read(asked) => self.read(id, &partitions(&asked)?).await,
            Step::Release(_) => Ok(shards(&gate.release())),
            Step::Upload(uploads) => self.upload(id, uploads),
            Step::Poll(_) => {
                let progress = self.with(id, |attempt| attempt.job.as_ref().map(Job::poll))?;
                Ok(BackupReply {
                    progress: Some(progress.ok_or(Refusal::OtherAttempt)?.await),
                    ..BackupReply::default()
                })
            }
            Step::Repair(asked) => self.repair(&asked).await.map(|()| BackupReply::default()),
            Step::CheckLost(_) => self
                .port
                .tier()
                .is_other_bucket()
                .await?
                .then(BackupReply::default)
                .ok_or(Refusal::NotLost),
            Step::Abandon(_) => {
                gate.release();
                self.port.compaction_holds().release_all(id);
                Ok(BackupReply::default())
            }
        }
    }

    fn begin(&self, id: u64, partitions: &[TopicPartition]) {
        let (epochs, job) = (BTreeMap::new(), None);
        let mut attempt = self.attempt.lock();
        *attempt = Some(Attempt { id, epochs, job });
        self.port.compaction_holds().hold(id, partitions);
        self.indexes.keep_only(partitions);
    }

    async fn read(&self, id: u64, partitions: &[TopicPartition]) -> Result<BackupReply, Refusal> {
        let positions = self.port.positions(partitions).await;
        let readings = positions
            .iter()
            .map(|at| reading_message(at.partition, &reading_at(at)));
        let reply = BackupReply {
            readings: readings.collect(),
            ..BackupReply::default()
        };
        let epochs = positions.into_iter().map(|at| (at.partition, at.epochs));
        self.with(id, |attempt| attempt.epochs.extend(epochs))?;
        Ok(reply)
    }

    fn upload(&self, id: u64, uploads: BackupUploads) -> Result<BackupReply, Refusal> {
        let runtime = klamm_bucket::runtime()?;
        let epochs = self.with(id, |attempt| std::mem::take(&mut attempt.epochs))?;
        let orders = job::Orders::new(id, uploads, epochs).ok_or(Refusal::Malformed)?;
        let job = Job::start(&runtime, self.port.clone(), self.indexes.clone(), orders);
        self.with(id, |attempt| attempt.job = Some(job))?;
        Ok(BackupReply::default())
    }

    async fn repair(&self, asked: &BackupRepair) -> Result<(), Refusal> {
        let partition = asked
            .partition
            .as_ref()
            .and_then(partition_of)
            .ok_or(Refusal::Malformed)?;
        let listing = Listing::decode(&asked.objects).map_err(|_| Refusal::Malformed)?;
        match listing.objects.split_last() {
            Some((object, before)) => self.port.tier().repair_object(partition, object, before.last()).await?,
            None => self.port.tier().doubt_manifest(partition),
        }
        Ok(())
    }

    /// One broker with a wrong URL must not make the cluster give up its bucket.
    async fn check_all_lost(&self) -> Result<(), RequestError> {
        let image = self.port.image();
        for &node in image.brokers().keys().filter(|&&node| image.is_alive(node)) {
            let cause = match crate::ask(&self.port, node, 0, Step::CheckLost(true)).await {
                Ok(_) => continue,
                Err(Failure::Refused(_, cause)) => cause,
                Err(failure) => failure.to_string(),
            };
            let message = format!("Broker {node} does not confirm that the bucket is lost: {cause}.");
            return Err(RequestError {
                code: ErrorCode::PolicyViolation,
                message,
            });
        }
        Ok(())
    }

    fn with<T>(&self, id: u64, act: impl FnOnce(&mut Attempt) -> T) -> Result<T, Refusal> {
        let mut attempt = self.attempt.lock();
        let current = attempt.as_mut().filter(|attempt| attempt.id == id);
        current.map(act).ok_or(Refusal::OtherAttempt)
    }

    /// The complete points, including those from before a quorum recovery.
    async fn list(&self) -> Result<Vec<ListedPoint>, RequestError> {
        let (store, image) = (&self.port.tier().objects(), self.port.image());
        let lineage = image.own_generations();
        let disputes = Disputes::load(store, &lineage, &image).await.map_err(storage_error)?;
        let points = clusters::points(store, &lineage, Points::Complete, None).await;
        let newest = points.map_err(storage_error)?.into_iter().rev().take(LISTED_POINTS_MAX);
        Ok(newest
            .map(|point| ListedPoint {
                round: point.name.round,
                time: point.name.time,
                until: point.name.until,
                is_broken: is_broken(&image.backup().broken, &point.key()),
                is_disputed: disputes.covers(&point),
            })
            .collect())
    }
}

impl Backups for Leader {
    fn answer(&self, request: BackupRequest) -> BoxFuture<'_, BackupReply> {
        Box::pin(async move {
            self.step(request).await.unwrap_or_else(|refusal| BackupReply {
                refusal: refusal.to_string(),
                ..BackupReply::default()
            })
        })
    }

    fn points(&self) -> BoxFuture<'_, Result<Vec<ListedPoint>, RequestError>> {
        Box::pin(self.list())
    }

    fn unowned(&self) -> BoxFuture<'_, Result<Vec<String>, RequestError>> {
        Box::pin(async move {
            clusters::unowned(&self.port.tier().objects(), &self.port.image())
                .await
                .map_err(storage_error)
        })
    }

    fn batches(
        &self,
        partition: TopicPartition,
        offsets: Range<Offset>,
    ) -> BoxFuture<'_, Result<Vec<Batch>, RequestError>> {
        Box::pin(async move {
            copies::read(&self.port.tier().objects(), &self.port.image(), partition, offsets)
                .await
                .map_err(storage_error)
        })
    }

    fn check_lost(&self) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(self.check_all_lost())
    }

    fn check_reclaim(&self) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move { reclaim::plan(&self.port).await.map(drop) })
    }

    fn reclaim(&self) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(reclaim::run(&self.port))
    }

    fn probe(&self) -> BoxFuture<'_, Result<(), RequestError>> {
        Box::pin(async move { self.port.tier().probe().await.map_err(storage_error) })
    }
}

fn storage_error(error: impl ToString) -> RequestError {
    RequestError {
        code: ErrorCode::KafkaStorageError,
        message: error.to_string(),
    }
}

fn partitions(asked: &BackupPartitions) -> Result<Vec<TopicPartition>, Refusal> {
    let partitions: Option<_> = asked.partitions.iter().map(partition_of).collect();
    partitions.ok_or(Refusal::Malformed)
}

fn shards(commits: &[ShardCommits]) -> BackupReply {
    BackupReply {
        shards: commits.iter().map(shard_message).collect(),
        ..BackupReply::default()
    }
}
