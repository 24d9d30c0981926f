//! Describes a cluster's backups, and asks for restore points. Only Klamm has backups.

use std::time::Duration;

use klamm_types::{NodeId, Timestamp};
use klamm_wire::{ManageBackupsRequest, ManageBackupsResponse};

use super::{Admin, AdminError, Kind, accept, decode};

const DESCRIBE: i8 = 0;
const LIST: i8 = 1;
const REQUEST_POINT: i8 = 2;
const REQUEST_VERIFICATION: i8 = 4;
const FIND_UNOWNED: i8 = 5;
const CHECK_LOST: i8 = 6;
const RESET: i8 = 7;
const CHECK_RECLAIM: i8 = 8;
const RECLAIM: i8 = 9;

/// The state of a cluster's backups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BackupStatus {
    /// `klamm.backup.max.loss.ms`; `None` while backups are off.
    pub max_loss: Option<Duration>,
    /// `klamm.backup.retention.ms`; `None` while backups are off.
    pub retention: Option<Duration>,
    /// The age of the newest restore point. Before the first one, the time since backups were turned on.
    pub possible_loss: Option<Duration>,
    /// The broker that takes the restore points.
    pub broker: Option<NodeId>,
    /// Why the last attempt at a restore point has failed.
    pub problem: Option<String>,
    /// The progress of an attempt that takes long.
    pub bytes_uploaded: u64,
    /// An estimate.
    pub bytes_left: u64,
    pub newest: Option<NewestRestorePoint>,
    /// The topics with `klamm.backup.enable=false` that this client may describe.
    pub excluded_topics: Vec<String>,
    pub bucket_url: Option<String>,
    /// The cluster's folder in the bucket.
    pub generation: Option<String>,
    /// When the last complete verification began.
    pub verified_at: Option<Timestamp>,
    /// That verification fulfils the [requests](Admin::request_backup_verification) up to this number.
    pub verified_requests: u64,
    /// Describes up to 20 objects that are missing or damaged, and could not be repaired.
    pub damage: Vec<String>,
    /// Also set while backups are off.
    pub inherited: Vec<InheritedTopic>,
    /// Describes the bucket's second writer, and how to go on. Also set while backups are off.
    pub conflict: Option<String>,
    /// This cluster is the outdated side of the conflict, and does not write to the bucket.
    pub is_stale: bool,
}

/// A topic that loses records if another cluster deletes its own objects.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InheritedTopic {
    pub topic: String,
    /// The size of the objects that are not copied yet.
    pub bytes: u64,
    /// The topic is still read-only, so the copying has not begun.
    pub is_attached: bool,
}

/// The restore point that a restore would use now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct NewestRestorePoint {
    /// The point's number; 0 if the broker is too old to tell.
    pub round: u64,
    /// The point has everything that was committed before this time.
    pub time: Timestamp,
    /// How long the point has taken.
    pub duration: Duration,
    pub partitions: u32,
    /// The size of the records, including tiered ones.
    pub bytes: u64,
    /// The point fulfils the [requests](Admin::request_restore_point) up to this number.
    pub requests: u64,
}

/// A restore point in the bucket.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct RestorePoint {
    /// A later point has a higher round.
    pub round: u64,
    /// The point has everything that was committed before this time.
    pub time: Timestamp,
    /// The point has nothing that was written after this time.
    pub until: Timestamp,
    /// The cluster has found that the point lacks an object.
    pub is_broken: bool,
    /// The point may belong to the history of a second writer.
    pub is_disputed: bool,
}

impl BackupStatus {
    /// Whether a restore would lose more than the operator has allowed.
    pub fn is_late(&self) -> bool {
        self.max_loss.is_some() && self.possible_loss > self.max_loss
    }
}

impl Admin {
    /// Describes the backups. Needs the permission Describe on the cluster.
    ///
    /// # Errors
    /// The cluster can't be reached, or does not have this feature.
    pub async fn backup_status(&self) -> Result<BackupStatus, AdminError> {
        self.manage_backups("describing the backups", DESCRIBE, status).await
    }

    /// Lists the restore points in the cluster's bucket, newest first; at most 100,000.
    ///
    /// # Errors
    /// As [`Admin::backup_status`]; or the broker cannot list its bucket.
    pub async fn list_restore_points(&self) -> Result<Vec<RestorePoint>, AdminError> {
        self.manage_backups("listing the restore points", LIST, points).await
    }

    /// Asks for a restore point, and returns the number of the request. [`NewestRestorePoint::requests`] reaches that
    /// number once the point is stored. Needs the permission Alter on the cluster.
    ///
    /// # Errors
    /// As [`Admin::backup_status`]; or backups are off.
    pub async fn request_restore_point(&self) -> Result<u64, AdminError> {
        let number = |response: &ManageBackupsResponse<'_>| unsigned(response.requests);
        self.manage_backups("asking for a restore point", REQUEST_POINT, number)
            .await
    }

    /// Asks the cluster to read its backup back now, and returns the number of the request.
    /// [`BackupStatus::verified_requests`] reaches that number at the end. Needs the permission Alter on the cluster.
    ///
    /// # Errors
    /// As [`Admin::request_restore_point`].
    pub async fn request_backup_verification(&self) -> Result<u64, AdminError> {
        let number = |response: &ManageBackupsResponse<'_>| unsigned(response.requests);
        self.manage_backups("asking for a verification", REQUEST_VERIFICATION, number)
            .await
    }

    /// Describes the objects in the bucket that a quorum recovery has left without an owner.
    ///
    /// # Errors
    /// As [`Admin::list_restore_points`].
    pub async fn find_unowned_objects(&self) -> Result<Vec<String>, AdminError> {
        self.manage_backups("looking for unowned objects", FIND_UNOWNED, |response| {
            owned(&response.unowned)
        })
        .await
    }

    /// Gives up the records and restore points that only a lost bucket had, and starts on the brokers' present bucket.
    /// Needs the permission Alter on the cluster.
    ///
    /// # Errors
    /// A live broker finds the cluster's objects, or cannot reach its bucket.
    pub async fn reset_bucket(&self) -> Result<(), AdminError> {
        self.manage_backups("resetting the bucket", RESET, |_| ()).await
    }

    /// Checks [`Admin::reset_bucket`], and changes nothing.
    ///
    /// # Errors
    /// As [`Admin::reset_bucket`].
    pub async fn check_bucket_reset(&self) -> Result<(), AdminError> {
        self.manage_backups("resetting the bucket", CHECK_LOST, |_| ()).await
    }

    /// Ends a [conflict](BackupStatus::conflict): this cluster continues its own history in a new generation, and the
    /// other writer's history is abandoned. Needs the permission Alter on the cluster.
    ///
    /// # Errors
    /// There is no conflict, the other writer may still be running, or the bucket cannot be reached.
    pub async fn reclaim_bucket(&self) -> Result<(), AdminError> {
        self.manage_backups("reclaiming the bucket", RECLAIM, |_| ()).await
    }

    /// Checks [`Admin::reclaim_bucket`], and changes nothing.
    ///
    /// # Errors
    /// As [`Admin::reclaim_bucket`].
    pub async fn check_bucket_reclaim(&self) -> Result<(), AdminError> {
        self.manage_backups("reclaiming the bucket", CHECK_RECLAIM, |_| ())
            .await
    }

    async fn manage_backups<T>(
        &self,
        what: &str,
        action: i8,
        read: fn(&ManageBackupsResponse<'_>) -> T,
    ) -> Result<T, AdminError> {
        let timeout_ms = self.timeout_ms();
        // A second request does no harm, so every action is retried.
        let reply = self
            .call_any(Kind::Read, &ManageBackupsRequest { action, timeout_ms })
            .await?;
        let response = decode::<ManageBackupsRequest>(&reply)?;
        accept(what, response.error_code, response.error_message)?;
        Ok(read(&response))
    }
}

fn status(response: &ManageBackupsResponse<'_>) -> BackupStatus {
    let duration = |ms: i64| u64::try_from(ms).ok().map(Duration::from_millis);
    let text = |text: &str| (!text.is_empty()).then(|| text.to_owned());
    let inherited = response.dependences.iter().map(|one| InheritedTopic {
        topic: one.topic.to_owned(),
        bytes: unsigned(one.bytes),
        is_attached: one.attached,
    });
    BackupStatus {
        max_loss: duration(response.max_loss_ms),
        retention: duration(response.retention_ms),
        possible_loss: duration(response.possible_loss_ms),
        broker: (response.broker >= 0).then_some(NodeId(response.broker)),
        problem: response.problem.map(str::to_owned),
        bytes_uploaded: unsigned(response.bytes_uploaded),
        bytes_left: unsigned(response.bytes_left),
        newest: (response.newest_time_ms >= 0).then(|| NewestRestorePoint {
            round: unsigned(response.newest_round),
            time: Timestamp(response.newest_time_ms),
            duration: duration(response.newest_duration_ms).unwrap_or_default(),
            partitions: u32::try_from(response.newest_partitions).unwrap_or(0),
            bytes: unsigned(response.newest_bytes),
            requests: unsigned(response.newest_requests),
        }),
        excluded_topics: owned(&response.excluded_topics),
        bucket_url: text(response.bucket_url),
        generation: text(response.generation),
        verified_at: (response.verified_at_ms >= 0).then_some(Timestamp(response.verified_at_ms)),
        verified_requests: unsigned(response.verified_requests),
        damage: owned(&response.damage),
        inherited: inherited.collect(),
        conflict: text(response.conflict),
        is_stale: response.stale,
    }
}

fn owned(texts: &[&str]) -> Vec<String> {
    texts.iter().map(|&text| text.to_owned()).collect()
}

fn points(response: &ManageBackupsResponse<'_>) -> Vec<RestorePoint> {
    let points = response.points.iter().map(|point| RestorePoint {
        round: unsigned(point.round),
        time: Timestamp(point.time_ms),
        until: Timestamp(point.until_ms),
        is_broken: point.broken,
        is_disputed: point.disputed,
    });
    points.collect()
}

fn unsigned(number: i64) -> u64 {
    u64::try_from(number).unwrap_or(0)
}
