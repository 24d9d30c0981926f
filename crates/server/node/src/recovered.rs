//! What a broker has found at its start, as it tells the controller when it registers.

use klamm_broker::partitions::RecoveredReplica;
use klamm_metadata_records::id_bytes;
use klamm_metadata_records::requests::{DamagedReplica, LastRun as LastRunMessage, ReplicaLog};

use crate::lifecycle::directory::LastRun;

pub(super) fn damaged(replica: &RecoveredReplica) -> Option<DamagedReplica> {
    let reason = replica.damage.clone()?;
    let partition = replica.partition;
    Some(DamagedReplica {
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        reason,
    })
}

pub(super) fn replica_log(replica: &RecoveredReplica) -> ReplicaLog {
    ReplicaLog {
        topic_id: id_bytes(replica.partition.topic.as_bytes()),
        partition: replica.partition.partition.0,
        highest_leader_epoch: replica.highest_leader_epoch.0,
        last_epoch: replica.last_epoch.0,
        log_end_offset: replica.log_end_offset.0,
        unflushed: replica.unflushed,
    }
}

pub(super) fn last_run(last: LastRun) -> LastRunMessage {
    match last {
        LastRun::Clean => LastRunMessage::Clean,
        LastRun::DiedSameBoot => LastRunMessage::DiedSameBoot,
        LastRun::DiedOtherBoot => LastRunMessage::DiedOtherBoot,
    }
}
