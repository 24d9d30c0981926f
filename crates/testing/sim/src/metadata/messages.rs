//! Builds the requests that brokers and operators send to the controllers, and interprets the replies.

use klamm_metadata::image::DirectoryTarget;
use klamm_metadata_records::metadata::Listener;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{
    AlterConfigsResource, AlterDirectoriesRequest, AlterOperation, AlterPartition as AlterMessage,
    AlterPartitionRequest, AlterReassignmentsRequest, AlterableConfig, CommitDirectoriesRequest,
    ControlledShutdownRequest, CreatableTopic, CreateTopicsRequest, DamagedReplica, DeletableTopic,
    DeleteTopicsRequest, DirectoryMove, DirectoryPath, DirectoryReport, ElectLeadersRequest,
    IncrementalAlterConfigsRequest, IsrMember, LastRun, LogReport as LogMessage, PartitionReassignment,
    RegisterBrokerRequest, ReplicaAssignment, ReplicaLog, ReportDamageRequest, ReportDiskFullRequest, ShortLog,
    TopicSetting,
};
use klamm_metadata_records::{Bytes, id_bytes};
use klamm_partition::RecoveredReplica;
use klamm_replication::{AlterOutcome, AlterPartition, Durability, IoFault, LogFinding, LogReport};
use klamm_types::{BrokerEpoch, DirectoryId, ErrorCode, Incarnation, NodeId, PartitionEpoch, TopicPartition};

use super::Partition;
use crate::broker::Broker;
use crate::plan::Setup;
use crate::tier::tier_settings;

/// The content of a broker's registration.
#[derive(Clone, Debug)]
pub struct Registration {
    pub node: NodeId,
    pub incarnation: Incarnation,
    pub last_run: LastRun,
    pub drives: Vec<ReportedDrive>,
}

#[derive(Clone, Debug)]
pub struct ReportedDrive {
    pub directory: DirectoryId,
    pub stored_epoch: BrokerEpoch,
    pub is_online: bool,
    pub replicas: Vec<RecoveredReplica>,
    pub short_logs: Vec<TopicPartition>,
}

/// The path of the data directory on a broker's disk.
pub fn drive_path(drive: usize) -> String {
    format!("/disk{drive}")
}

pub fn register(registration: &Registration, setup: &Setup) -> Request {
    let mut request = RegisterBrokerRequest {
        broker: registration.node.0,
        incarnation: id_bytes(&registration.incarnation.0.0),
        listeners: vec![Listener {
            name: "CLIENT".to_owned(),
            host: "localhost".to_owned(),
            port: 9092,
        }],
        grpc_address: format!("broker-{}:9190", registration.node),
        http_port: 7080,
        last_run: registration.last_run.into(),
        features: klamm_metadata::feature::supported(),
        bucket_url: setup.tiering.then(|| "s3://sim".to_owned()),
        ..RegisterBrokerRequest::default()
    };
    for (number, drive) in registration.drives.iter().enumerate() {
        let (directory_id, path) = (id_bytes(drive.directory.as_bytes()), drive_path(number));
        if !drive.is_online {
            request.offline_directories.push(DirectoryPath { directory_id, path });
            continue;
        }
        let place = if setup.disks > 1 {
            directory_id.clone()
        } else {
            Bytes::new()
        };
        for replica in &drive.replicas {
            request.replica_logs.push(ReplicaLog {
                topic_id: id_bytes(replica.partition.topic.as_bytes()),
                partition: replica.partition.partition.0,
                highest_leader_epoch: replica.highest_leader_epoch.0,
                last_epoch: replica.last_epoch.0,
                endorsed_epoch: replica.endorsed_epoch.map(|epoch| epoch.0),
                log_end_offset: replica.log_end_offset.0,
                unflushed: replica.unflushed,
                directory_id: place.clone(),
            });
            request.damaged.extend(replica.damage.as_ref().map(|_| DamagedReplica {
                stopped: replica.is_unopened,
                directory_id: place.clone(),
                ..damaged_replica(replica.partition)
            }));
        }
        request.short_logs.extend(drive.short_logs.iter().map(|id| ShortLog {
            topic_id: id_bytes(id.topic.as_bytes()),
            partition: id.partition.0,
            directory_id: directory_id.clone(),
        }));
        request.directories.push(DirectoryReport {
            directory_id,
            stored_broker_epoch: drive.stored_epoch.0,
            path,
            last_run: None,
        });
    }
    Request::RegisterBroker(request)
}

/// Creates a topic whose partitions have these replicas.
pub fn create_topic(name: &str, replicas: &[Vec<NodeId>], settings: &[(&str, String)]) -> Request {
    let assignment = |(partition, replicas): (i32, &Vec<NodeId>)| ReplicaAssignment {
        partition,
        replicas: replicas.iter().map(|node| node.0).collect(),
    };
    let setting = |(name, value): &(&str, String)| TopicSetting {
        name: (*name).to_owned(),
        value: Some(value.clone()),
    };
    Request::CreateTopics(CreateTopicsRequest {
        topics: vec![CreatableTopic {
            name: name.to_owned(),
            num_partitions: -1,
            replication_factor: -1,
            assignments: (0..).zip(replicas).map(assignment).collect(),
            configs: settings.iter().map(setting).collect(),
            ..CreatableTopic::default()
        }],
        validate_only: false,
    })
}

pub fn delete_topic(name: &str) -> Request {
    Request::DeleteTopics(DeleteTopicsRequest {
        topics: vec![DeletableTopic {
            name: Some(name.to_owned()),
            topic_id: None,
        }],
        again: false,
    })
}

/// The initial settings of the producers' topic.
pub fn topic_settings(setup: &Setup) -> Vec<(&'static str, String)> {
    let durability = match setup.durability {
        Durability::Fsync => "fsync",
        Durability::Replicated => "replicated",
    };
    let mut settings = vec![
        ("min.insync.replicas", setup.min_insync_replicas.to_string()),
        ("klamm.durability", durability.to_owned()),
    ];
    if setup.tiering {
        settings.extend(tier_settings(setup));
    }
    settings
}

pub fn elect_preferred() -> Request {
    Request::ElectLeaders(ElectLeadersRequest {
        all: true,
        partitions: Vec::new(),
    })
}

/// Moves a partition to `target`. Without a target, the request cancels the move.
pub fn reassign(partition: &Partition, target: Option<&[NodeId]>) -> Request {
    Request::AlterReassignments(AlterReassignmentsRequest {
        partitions: vec![PartitionReassignment {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.number.0,
            replicas: target.into_iter().flatten().map(|node| node.0).collect(),
            cancel: target.is_none(),
        }],
        ..AlterReassignmentsRequest::default()
    })
}

pub fn report_disk_full(broker: &Broker, epoch: BrokerEpoch) -> Request {
    let full = broker.working_drives().filter(|_| broker.is_full);
    Request::ReportDiskFull(ReportDiskFullRequest {
        broker: broker.node.0,
        broker_epoch: epoch.0,
        full: broker.is_full,
        full_directories: full.map(|drive| id_bytes(drive.directory.as_bytes())).collect(),
    })
}

fn set(resource_type: i32, resource: &str, settings: &[(&str, &str)]) -> Request {
    Request::IncrementalAlterConfigs(IncrementalAlterConfigsRequest {
        resources: vec![AlterConfigsResource {
            resource_type,
            resource_name: resource.to_owned(),
            configs: settings
                .iter()
                .map(|&(name, value)| AlterableConfig {
                    name: name.to_owned(),
                    operation: AlterOperation::Set.into(),
                    value: Some(value.to_owned()),
                })
                .collect(),
        }],
        validate_only: false,
        replace: false,
    })
}

/// Changes a setting of the whole cluster.
pub fn set_cluster(name: &str, value: &str) -> Request {
    set_all(&[(name, value)])
}

/// Changes several cluster settings at once.
pub fn set_all(settings: &[(&str, &str)]) -> Request {
    set(4, "", settings)
}

pub fn set_topic(topic: &str, name: &str, value: &str) -> Request {
    set(2, topic, &[(name, value)])
}

/// Without a scope, the request ends the broker's demotion.
pub fn set_demotion(node: NodeId, scope: Option<&str>) -> Request {
    let mut request = set(4, &node.to_string(), &[("klamm.demoted", scope.unwrap_or_default())]);
    if let (Request::IncrementalAlterConfigs(asked), None) = (&mut request, scope) {
        asked.resources[0].configs[0].operation = AlterOperation::Delete.into();
    }
    request
}

pub fn controlled_shutdown(node: NodeId, epoch: BrokerEpoch) -> Request {
    Request::ControlledShutdown(ControlledShutdownRequest {
        broker: node.0,
        broker_epoch: epoch.0,
    })
}

pub fn report_failures(
    node: NodeId,
    epoch: BrokerEpoch,
    replicas: &[TopicPartition],
    directories: &[DirectoryId],
) -> Request {
    Request::ReportDamage(ReportDamageRequest {
        broker: node.0,
        broker_epoch: epoch.0,
        replicas: replicas.iter().copied().map(damaged_replica).collect(),
        logs: Vec::new(),
        failed_directories: directories.iter().map(|id| id_bytes(id.as_bytes())).collect(),
    })
}

pub fn report_stop(node: NodeId, epoch: BrokerEpoch, partition: TopicPartition, fault: IoFault) -> Request {
    Request::ReportDamage(ReportDamageRequest {
        broker: node.0,
        broker_epoch: epoch.0,
        replicas: vec![DamagedReplica {
            stopped: true,
            reason: fault.to_string(),
            ..damaged_replica(partition)
        }],
        ..Default::default()
    })
}

pub fn report_log(node: NodeId, epoch: BrokerEpoch, partition: TopicPartition, report: LogReport) -> Request {
    Request::ReportDamage(ReportDamageRequest {
        broker: node.0,
        broker_epoch: epoch.0,
        logs: vec![LogMessage {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.partition.0,
            leader_epoch: report.leader_epoch.0,
            last_epoch: report.last_epoch.0,
            endorsed_epoch: report.endorsed_epoch.map(|epoch| epoch.0),
            log_end_offset: report.end.0,
            overdue: report.is_overdue,
            contains_eligible_log: report.finding == Some(LogFinding::ContainsEligibleLog),
            objects: report.finding == Some(LogFinding::LeaderLacksRecords),
        }],
        ..Default::default()
    })
}

pub fn alter_directory(node: NodeId, epoch: BrokerEpoch, partition: TopicPartition, directory: DirectoryId) -> Request {
    Request::AlterDirectories(AlterDirectoriesRequest {
        broker: node.0,
        broker_epoch: epoch.0,
        moves: vec![directory_move(partition, DirectoryTarget { directory, id: 0 })],
    })
}

pub fn commit_directory(
    node: NodeId,
    epoch: BrokerEpoch,
    partition: TopicPartition,
    target: DirectoryTarget,
) -> Request {
    Request::CommitDirectories(CommitDirectoriesRequest {
        broker: node.0,
        broker_epoch: epoch.0,
        moves: vec![directory_move(partition, target)],
    })
}

fn directory_move(partition: TopicPartition, target: DirectoryTarget) -> DirectoryMove {
    DirectoryMove {
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        directory: id_bytes(target.directory.as_bytes()),
        id: target.id,
    }
}

pub fn alter_partition(leader: NodeId, epoch: BrokerEpoch, partition: &Partition, asked: &AlterPartition) -> Request {
    let member = |&(node, epoch): &(NodeId, BrokerEpoch)| IsrMember {
        broker: node.0,
        broker_epoch: epoch.0,
    };
    Request::AlterPartition(AlterPartitionRequest {
        broker: leader.0,
        broker_epoch: epoch.0,
        partitions: vec![AlterMessage {
            topic_id: id_bytes(partition.topic.as_bytes()),
            partition: partition.number.0,
            leader_epoch: asked.leader_epoch.0,
            partition_epoch: asked.partition_epoch.0,
            new_isr: asked.isr.iter().map(member).collect(),
            lost_data: asked.lost_data.iter().map(|node| node.0).collect(),
        }],
    })
}

/// Converts the reply to [`alter_partition`] to the outcome that the leader receives.
pub fn alter_outcome(asked: &AlterPartition, reply: &Reply) -> Option<AlterOutcome> {
    let Reply::AlterPartition(reply) = reply else {
        return None;
    };
    let result = reply.partitions.first();
    let code = result.map_or(reply.error_code, |result| result.error_code);
    let code = i16::try_from(code).ok().and_then(ErrorCode::from_code);
    let epoch = result.and_then(|result| result.leadership.as_ref());
    Some(match code.unwrap_or(ErrorCode::UnknownServerError) {
        ErrorCode::None => AlterOutcome::Committed {
            partition_epoch: PartitionEpoch(epoch.map_or(asked.partition_epoch.0, |state| state.partition_epoch)),
        },
        ErrorCode::IneligibleReplica => AlterOutcome::Ineligible,
        ErrorCode::InvalidUpdateVersion => AlterOutcome::StalePartitionEpoch,
        ErrorCode::FencedLeaderEpoch | ErrorCode::NewLeaderElected => AlterOutcome::Fenced,
        ErrorCode::NotController => AlterOutcome::NotDecided,
        error => AlterOutcome::Refused { error },
    })
}

fn damaged_replica(partition: TopicPartition) -> DamagedReplica {
    DamagedReplica {
        topic_id: id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
        ..DamagedReplica::default()
    }
}
