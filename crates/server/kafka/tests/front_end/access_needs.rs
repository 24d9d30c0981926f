//! The permissions that each API needs, with a request that needs them.

use std::collections::BTreeSet;
use std::rc::Rc;

use bytes::Bytes;
use futures_util::future::{FutureExt, LocalBoxFuture};
use klamm_coordinator::reply::{DeletedOffsets, FetchedOffsets};
use klamm_coordinator::{Reply, resets, share};
use klamm_metadata::access::CLUSTER_NAME;
use klamm_metadata::access::Operation::{self, *};
use klamm_metadata::access::ResourceType::{self, *};
use klamm_types::ErrorCode;
use klamm_wire::add_partitions_to_txn_request::AddPartitionsToTxnTopic;
use klamm_wire::alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic};
use klamm_wire::create_partitions_request::CreatePartitionsTopic;
use klamm_wire::create_topics_request::CreatableTopic;
use klamm_wire::delete_records_request::DeleteRecordsTopic;
use klamm_wire::describe_configs_request::DescribeConfigsResource;
use klamm_wire::describe_producers_request::TopicRequest as ProducersOfTopic;
use klamm_wire::describe_topic_partitions_request::TopicRequest;
use klamm_wire::elect_leaders_request::TopicPartitions;
use klamm_wire::list_offsets_request::ListOffsetsTopic;
use klamm_wire::metadata_request::MetadataRequestTopic;
use klamm_wire::offset_commit_request::OffsetCommitRequestTopic;
use klamm_wire::offset_delete_request::OffsetDeleteRequestTopic;
use klamm_wire::offset_fetch_request::OffsetFetchRequestTopic;
use klamm_wire::offset_for_leader_epoch_request::OffsetForLeaderTopic;
use klamm_wire::txn_offset_commit_request::TxnOffsetCommitRequestTopic;
use klamm_wire::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use klamm_wire::*;

use crate::client::Front;
use crate::fetch::fetch_of;
use crate::produce::{batch, produce_of};

/// An operation on the resource of this type that the request names.
pub type Need = (Operation, ResourceType);

/// The names of the resources in the requests.
pub fn name(resource: ResourceType) -> &'static str {
    match resource {
        Topic => "t",
        Group => "g",
        TransactionalId => "tx",
        Cluster | DelegationToken | User => CLUSTER_NAME,
    }
}

/// What came back.
pub struct Answer {
    pub bytes: Bytes,
    /// All error codes, without those for success.
    pub errors: BTreeSet<i64>,
}

type Ask = Box<dyn Fn(&Front) -> LocalBoxFuture<'_, Answer>>;

/// A request, and the permissions that it needs.
pub struct Case {
    pub api: ApiKey,
    pub needs: Vec<Need>,
    ask: Ask,
}

impl Case {
    /// Sends the request over a connection of its own.
    pub async fn ask(&self, front: &Front) -> Answer {
        // Some APIs add their own errors to what the coordinator answers.
        let (error, topics) = (ErrorCode::None, Vec::new());
        let of_share_group = |response| Reply::Share(Box::new(Ok(response)));
        let reply = match self.api {
            ApiKey::DescribeShareGroupOffsets => of_share_group(share::Response::Offsets([].into())),
            ApiKey::AlterShareGroupOffsets => of_share_group(share::Response::Altered),
            ApiKey::DeleteShareGroupOffsets => of_share_group(share::Response::Deleted([].into())),
            ApiKey::UndoOffsetReset => Reply::UndoReset(Box::new(Ok(resets::Described {
                partitions: vec![resets::DescribedPartition {
                    topic: "t".to_owned(),
                    ..Default::default()
                }],
                ..Default::default()
            }))),
            ApiKey::StreamsGroupDescribe => crate::streams_groups::described(Vec::new()),
            ApiKey::OffsetDelete => Reply::DeleteOffsets(DeletedOffsets { error, topics }),
            _ => Reply::FetchOffsets(FetchedOffsets {
                error,
                topics: Vec::new(),
            }),
        };
        front.fake.with(|state| state.group_replies = [Ok(reply)].into());
        (self.ask)(front).await
    }
}

fn case<R: Request + 'static>(request: R, version: i16, needs: &[Need]) -> Case {
    let request = Rc::new(request);
    Case {
        api: R::KEY,
        needs: needs.to_vec(),
        ask: Box::new(move |front| {
            let request = request.clone();
            async move {
                let reply = front.call(&*request, version).await;
                let mut reader = Reader::new(&reply.bytes);
                read_response_header(&mut reader, R::KEY, version).unwrap();
                let mut errors = BTreeSet::new();
                collect_errors(&read_response(R::KEY, version, &mut reader).unwrap(), &mut errors);
                Answer {
                    bytes: reply.bytes,
                    errors,
                }
            }
            .boxed_local()
        }),
    }
}

fn collect_errors(tree: &Tree, errors: &mut BTreeSet<i64>) {
    match tree {
        Tree::List(items) => items.iter().for_each(|item| collect_errors(item, errors)),
        Tree::Fields(fields) => {
            for (name, value) in fields {
                let code = value.number().filter(|_| name.ends_with("error_code"));
                errors.extend(code.filter(|code| *code != 0));
                collect_errors(value, errors);
            }
        }
        _ => {}
    }
}

/// Builds the cases: a request with the fields that matter, its version, and what it needs.
macro_rules! cases {
    ($($request:ident { $($field:ident: $value:expr),* } $version:literal
        needs $($operation:ident $resource:ident),+;)*) => {
        vec![$(case(
            $request { $($field: $value,)* ..Default::default() },
            $version,
            &[$(($operation, $resource)),+],
        ),)*]
    };
}

/// A list of one element with default values.
fn one<T: Default>() -> Vec<T> {
    vec![T::default()]
}

/// At least one case for each API that needs a permission.
pub fn cases() -> Vec<Case> {
    let transactional = ProduceRequest {
        transactional_id: Some("tx"),
        ..produce_of("t", 0, batch(b"v"), -1)
    };
    let mut cases = vec![
        case(produce_of("t", 0, batch(b"v"), -1), 9, &[(Write, Topic)]),
        case(transactional, 9, &[(Write, Topic), (Write, TransactionalId)]),
        case(fetch_of("t", 0, 0), 11, &[(Read, Topic)]),
    ];
    cases.extend(of_topics());
    cases.extend(of_groups());
    cases.extend(of_share_groups());
    cases.extend(of_share_group_state());
    cases.extend(of_transactions());
    cases.extend(of_the_cluster());
    cases
}

#[allow(clippy::needless_update)]
fn of_topics() -> Vec<Case> {
    let of_topic = |resource_type| DescribeConfigsResource {
        resource_type,
        resource_name: "t",
        configuration_keys: None,
    };
    let changed = || alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: "t",
        ..Default::default()
    };
    let changes = || incremental_alter_configs_request::AlterConfigsResource {
        resource_type: 2,
        resource_name: "t",
        ..Default::default()
    };
    let named = MetadataRequestTopic {
        name: Some("t"),
        ..Default::default()
    };
    let created = CreatableTopic {
        name: "t",
        ..Default::default()
    };
    let grown = CreatePartitionsTopic {
        name: "t",
        ..Default::default()
    };
    cases! {
        ListOffsetsRequest { topics: vec![ListOffsetsTopic { name: "t", partitions: one() }] } 9 needs Describe Topic;
        OffsetForLeaderEpochRequest { topics: vec![OffsetForLeaderTopic { topic: "t", partitions: one() }] } 4
            needs Describe Topic;
        MetadataRequest { topics: Some(vec![named]) } 9 needs Describe Topic;
        DescribeTopicPartitionsRequest { topics: vec![TopicRequest { name: "t" }] } 0 needs Describe Topic;
        CreateTopicsRequest { topics: vec![created] } 5 needs Create Topic;
        CreatePartitionsRequest { topics: vec![grown], timeout_ms: 9 } 2 needs Alter Topic;
        DeleteTopicsRequest { topic_names: vec!["t"], timeout_ms: 9 } 4 needs Delete Topic;
        DeleteRecordsRequest { topics: vec![DeleteRecordsTopic { name: "t", partitions: one() }] } 2 needs Delete Topic;
        DescribeConfigsRequest { resources: vec![of_topic(2)] } 4 needs DescribeConfigs Topic;
        AlterConfigsRequest { resources: vec![changed()] } 2 needs AlterConfigs Topic;
        IncrementalAlterConfigsRequest { resources: vec![changes()] } 1 needs AlterConfigs Topic;
        DescribeProducersRequest { topics: vec![ProducersOfTopic { name: "t", partition_indexes: vec![0] }] } 0
            needs Read Topic;
    }
}

#[allow(clippy::needless_update)]
fn of_groups() -> Vec<Case> {
    let committed = OffsetCommitRequestTopic {
        name: "t",
        partitions: one(),
        ..Default::default()
    };
    let fetched = OffsetFetchRequestTopic {
        name: "t",
        partition_indexes: vec![0],
    };
    let member = ConsumerGroupHeartbeatRequest {
        group_id: "g",
        member_id: "m",
        rebalance_timeout_ms: 1000,
        subscribed_topic_names: Some(vec!["t"]),
        topic_partitions: Some(vec![]),
        ..Default::default()
    };
    let mut cases = cases! {
        FindCoordinatorRequest { coordinator_keys: vec!["g"] } 4 needs Describe Group;
        JoinGroupRequest { group_id: "g" } 4 needs Read Group;
        SyncGroupRequest { group_id: "g" } 4 needs Read Group;
        HeartbeatRequest { group_id: "g" } 4 needs Read Group;
        LeaveGroupRequest { group_id: "g" } 4 needs Read Group;
        OffsetCommitRequest { group_id: "g", topics: vec![committed] } 8 needs Read Group, Read Topic;
        OffsetFetchRequest { group_id: "g", topics: Some(vec![fetched]) } 7 needs Describe Group, Describe Topic;
        OffsetDeleteRequest { group_id: "g", topics: vec![OffsetDeleteRequestTopic { name: "t", partitions: one() }] } 0
            needs Delete Group, Read Topic;
        DescribeGroupsRequest { groups: vec!["g"] } 5 needs Describe Group;
        ConsumerGroupDescribeRequest { group_ids: vec!["g"] } 0 needs Describe Group;
        StreamsGroupDescribeRequest { group_ids: vec!["g"] } 0 needs Describe Group, Describe Topic;
        StreamsGroupTopologyDescriptionUpdateRequest { group_id: "g", member_id: "m" } 0 needs Read Group;
        DeleteGroupsRequest { groups_names: vec!["g"] } 2 needs Delete Group;
    };
    cases.push(case(member, 1, &[(Read, Group), (Describe, Topic)]));
    cases.push(case(
        crate::streams_groups::join(),
        0,
        &[(Read, Group), (Describe, Topic)],
    ));
    cases
}

#[allow(clippy::needless_update)]
fn of_share_groups() -> Vec<Case> {
    let described = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestTopic {
        topic_name: "t",
        partitions: vec![0],
    };
    let described = describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup {
        group_id: "g",
        topics: Some(vec![described]),
    };
    let altered = alter_share_group_offsets_request::AlterShareGroupOffsetsRequestTopic {
        topic_name: "t",
        partitions: one(),
    };
    let deleted = delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic { topic_name: "t" };
    cases! {
        FindCoordinatorRequest { key_type: 2, coordinator_keys: vec!["g"] } 6 needs ClusterAction Cluster;
        ShareGroupHeartbeatRequest { group_id: "g", member_id: "m", subscribed_topic_names: Some(vec!["t"]) } 1
            needs Read Group, Describe Topic;
        ShareFetchRequest { group_id: Some("g"), member_id: Some("m") } 2 needs Read Group;
        ShareAcknowledgeRequest { group_id: Some("g"), member_id: Some("m") } 2 needs Read Group;
        ShareGroupDescribeRequest { group_ids: vec!["g"] } 1 needs Describe Group;
        DescribeShareGroupOffsetsRequest { groups: vec![described] } 1 needs Describe Group, Describe Topic;
        UndoOffsetResetRequest { group_id: "g" } 0 needs Describe Group, Describe Topic;
        UndoOffsetResetRequest { group_id: "g", reset_id: 1 } 0 needs Read Group, Read Topic;
        AlterShareGroupOffsetsRequest { group_id: "g", topics: vec![altered] } 0 needs Read Group, Read Topic;
        DeleteShareGroupOffsetsRequest { group_id: "g", topics: vec![deleted] } 0 needs Delete Group, Read Topic;
    }
}

#[allow(clippy::needless_update)]
fn of_transactions() -> Vec<Case> {
    let added = AddPartitionsToTxnTopic {
        name: "t",
        partitions: vec![0],
    };
    let committed = TxnOffsetCommitRequestTopic {
        name: "t",
        partitions: one(),
        ..Default::default()
    };
    let marker = WritableTxnMarker {
        topics: vec![WritableTxnMarkerTopic {
            name: "t",
            partition_indexes: vec![0],
        }],
        ..Default::default()
    };
    cases! {
        FindCoordinatorRequest { key_type: 1, coordinator_keys: vec!["tx"] } 4 needs Describe TransactionalId;
        InitProducerIdRequest { transactional_id: None } 4 needs IdempotentWrite Cluster;
        InitProducerIdRequest { transactional_id: Some("tx") } 4 needs Write TransactionalId;
        AddPartitionsToTxnRequest { v3_and_below_transactional_id: "tx", v3_and_below_topics: vec![added] } 3
            needs Write TransactionalId, Write Topic;
        AddPartitionsToTxnRequest { transactions: vec![] } 4 needs ClusterAction Cluster;
        AddOffsetsToTxnRequest { transactional_id: "tx", group_id: "g" } 3 needs Write TransactionalId, Read Group;
        EndTxnRequest { transactional_id: "tx" } 3 needs Write TransactionalId;
        TxnOffsetCommitRequest { transactional_id: "tx", group_id: "g", topics: vec![committed] } 3
            needs Write TransactionalId, Read Group, Read Topic;
        WriteTxnMarkersRequest { markers: vec![marker] } 1 needs ClusterAction Cluster;
        DescribeTransactionsRequest { transactional_ids: vec!["tx"] } 0 needs Describe TransactionalId;
    }
}

#[allow(clippy::needless_update)]
fn of_the_cluster() -> Vec<Case> {
    let topics = vec![AlterReplicaLogDirTopic {
        name: "t",
        partitions: vec![0],
    }];
    let elected = TopicPartitions {
        topic: "t",
        partitions: vec![0],
    };
    cases! {
        ElectLeadersRequest { topic_partitions: Some(vec![elected]) } 2 needs Alter Cluster;
        AlterPartitionReassignmentsRequest { topics: vec![] } 1 needs Alter Cluster;
        ListPartitionReassignmentsRequest { topics: None } 0 needs Describe Cluster;
        AlterReplicaLogDirsRequest { dirs: vec![AlterReplicaLogDir { path: "/", topics }] } 2 needs Alter Cluster;
        UnregisterBrokerRequest { broker_id: 1 } 0 needs Alter Cluster;
        UpdateFeaturesRequest { feature_updates: vec![] } 2 needs Alter Cluster;
        AddRaftVoterRequest { voter_id: 1 } 0 needs Alter Cluster;
        RemoveRaftVoterRequest { voter_id: 1 } 0 needs Alter Cluster;
        UnregisterControllerRequest { controller_id: 1 } 0 needs Alter Cluster;
        ManagePlanRequest { action: 1 } 0 needs Describe Cluster;
        ManagePlanRequest { action: 2 } 0 needs Alter Cluster;
        ManageBackupsRequest { action: 0 } 0 needs Describe Cluster;
        ManageBackupsRequest { action: 1 } 0 needs Describe Cluster;
        ManageBackupsRequest { action: 2 } 0 needs Alter Cluster;
        ManageBackupsRequest { action: 3 } 0 needs Describe Cluster;
        ManageBackupsRequest { action: 8 } 0 needs Alter Cluster;
        ManageBackupsRequest { action: 9 } 0 needs Alter Cluster;
        ManageScrubRequest { action: 0 } 0 needs Describe Cluster;
        ManageScrubRequest { action: 1 } 0 needs Alter Cluster;
        ManageMirrorRequest { action: 2 } 0 needs Describe Cluster;
        ManageMirrorRequest { action: 4 } 0 needs Alter Cluster;
        ManageMirrorRequest { action: 5 } 0 needs Alter Cluster;
        ManageMirrorRequest { action: 11 } 0 needs Alter Cluster;
        DescribeQuorumRequest { topics: vec![] } 2 needs Describe Cluster;
        DescribeLogDirsRequest { topics: None } 4 needs Describe Cluster;
        ListConfigResourcesRequest { resource_types: vec![] } 1 needs DescribeConfigs Cluster;
        DescribeUserScramCredentialsRequest { users: None } 0 needs Describe Cluster;
        AlterUserScramCredentialsRequest { deletions: one() } 0 needs Alter Cluster;
        DescribeClientQuotasRequest { strict: false } 1 needs DescribeConfigs Cluster;
        AlterClientQuotasRequest { entries: one() } 1 needs AlterConfigs Cluster;
        DescribeAclsRequest { operation: 1 } 3 needs Describe Cluster;
        CreateAclsRequest { creations: one() } 3 needs Alter Cluster;
        DeleteAclsRequest { filters: one() } 3 needs Alter Cluster;
    }
}

#[allow(clippy::needless_update)]
fn of_share_group_state() -> Vec<Case> {
    macro_rules! topics {
        ($module:ident :: $topic:ident) => {
            vec![$module::$topic {
                partitions: one(),
                ..Default::default()
            }]
        };
    }
    cases! {
        InitializeShareGroupStateRequest { topics: topics!(initialize_share_group_state_request::InitializeStateData) } 0
            needs ClusterAction Cluster;
        ReadShareGroupStateRequest { topics: topics!(read_share_group_state_request::ReadStateData) } 0
            needs ClusterAction Cluster;
        WriteShareGroupStateRequest { topics: topics!(write_share_group_state_request::WriteStateData) } 1
            needs ClusterAction Cluster;
        DeleteShareGroupStateRequest { topics: topics!(delete_share_group_state_request::DeleteStateData) } 0
            needs ClusterAction Cluster;
        ReadShareGroupStateSummaryRequest { topics: topics!(read_share_group_state_summary_request::ReadStateSummaryData) } 1
            needs ClusterAction Cluster;
    }
}
