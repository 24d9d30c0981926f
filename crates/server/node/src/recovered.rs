//! What a broker has found in its data directories, as it tells the controller when it registers.

use klamm_broker::partitions::{DirectoryStatus, RecoveredReplica, RecoveryReports};
use klamm_metadata_records::requests::{
    DamagedReplica, DirectoryPath, DirectoryReport, LastRun as LastRunMessage, RegisterBrokerRequest, ReplicaLog,
    ShortLog,
};
use klamm_metadata_records::{Bytes, id_bytes};
use klamm_types::DirectoryId;

use crate::lifecycle::directories::{DataDirectories, absolute};
use crate::lifecycle::directory::{DataDirectory, LastRun};

/// The logs of a first registration. They name their directories only if the broker has several.
pub(super) fn logs(reports: &RecoveryReports, directories: &DataDirectories) -> RegisterBrokerRequest {
    let mut request = RegisterBrokerRequest::default();
    for (directory, report) in reports {
        request.short_logs.extend(report.short_logs.iter().map(|id| ShortLog {
            topic_id: id_bytes(id.topic.as_bytes()),
            partition: id.partition.0,
            directory_id: id_bytes(directory.as_bytes()),
        }));
        let directory = optional_id((directories.count() > 1).then_some(*directory));
        for replica in &report.replicas {
            request.damaged.extend(damaged(replica, &directory));
            request.replica_logs.push(replica_log(replica, &directory));
        }
    }
    request
}

/// Enters the present state of the directories in a registration, and removes the logs of those that are offline.
pub(super) fn enter_directories(request: &mut RegisterBrokerRequest, directories: &DataDirectories) {
    let report = |directory: &DataDirectory| DirectoryReport {
        directory_id: id_bytes(directory.id.as_bytes()),
        stored_broker_epoch: directory.stored_epoch.0,
        path: absolute(directory.path()).display().to_string(),
        last_run: Some(last_run(directory.last_run).into()),
    };
    request.directories = directories.online().map(report).collect();
    request.offline_directories = directories.offline.iter().map(directory_path).collect();
    // Controllers of earlier versions know only one kind of stop for the whole broker.
    let worst = directories.online().map(|directory| directory.last_run).max();
    request.last_run = last_run(worst.unwrap_or(LastRun::DiedOtherBoot)).into();
    let is_online = |id: &Bytes| id.is_empty() || request.directories.iter().any(|one| one.directory_id == *id);
    request.replica_logs.retain(|log| is_online(&log.directory_id));
    request.damaged.retain(|replica| is_online(&replica.directory_id));
}

pub(super) fn directory_path(directory: &DirectoryStatus) -> DirectoryPath {
    DirectoryPath {
        directory_id: optional_id(directory.id),
        path: directory.path.display().to_string(),
    }
}

pub(super) fn optional_id(id: Option<DirectoryId>) -> Bytes {
    id.map(|id| id_bytes(id.as_bytes())).unwrap_or_default()
}

fn damaged(replica: &RecoveredReplica, directory: &Bytes) -> Option<DamagedReplica> {
    let reason = replica.damage.clone()?;
    let partition = replica.partition;
    Some(DamagedReplica {
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        stopped: replica.is_unopened,
        reason,
        directory_id: directory.clone(),
    })
}

fn replica_log(replica: &RecoveredReplica, directory: &Bytes) -> ReplicaLog {
    ReplicaLog {
        topic_id: id_bytes(replica.partition.topic.as_bytes()),
        partition: replica.partition.partition.0,
        highest_leader_epoch: replica.highest_leader_epoch.0,
        last_epoch: replica.last_epoch.0,
        endorsed_epoch: replica.endorsed_epoch.map(|epoch| epoch.0),
        log_end_offset: replica.log_end_offset.0,
        unflushed: replica.unflushed,
        directory_id: directory.clone(),
    }
}

fn last_run(last: LastRun) -> LastRunMessage {
    match last {
        LastRun::Clean => LastRunMessage::Clean,
        LastRun::DiedSameBoot => LastRunMessage::DiedSameBoot,
        LastRun::DiedOtherBoot => LastRunMessage::DiedOtherBoot,
    }
}
