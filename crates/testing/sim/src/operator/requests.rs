//! Draws each administrative request. A new kind of request does not compile until [`draw`] handles it.

use klamm_metadata::config::RECOVERY_HOLD;
use klamm_metadata::feature::{METADATA_LEVEL, METADATA_LEVEL_MAX};
use klamm_metadata_records::metadata::{
    AccessRule, Goal, GoalKind, MirrorLink, QuotaEntityPart, RemoveUserScramCredential, UserScramCredential,
};
use klamm_metadata_records::requests::alter_mirror_request::Change as MirrorChange;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{self as schema, ControllerRequest, PlanAction};
use klamm_metadata_records::{Bytes, Message, id_bytes};

use super::arguments::{Arguments, UNKNOWN_BROKER};
use crate::metadata::{TOPIC, delete_topic, set_cluster, set_topic};

/// An empty request of each kind, found by decoding every field number that fits into two bytes.
pub fn kinds() -> impl Iterator<Item = Request> {
    (1..2048_u16).filter_map(|field| {
        let key = field << 3 | 2;
        let empty = [key as u8 | 0x80, (key >> 7) as u8, 0];
        ControllerRequest::decode(&empty[..]).ok()?.request
    })
}

/// A request of the same kind as `kind`; `None` if the operator sends none.
pub fn draw(kind: &Request, args: &mut Arguments<'_>) -> Option<Request> {
    let has_moves = args.world.plan.setup.moves;
    Some(match kind {
        Request::UnregisterBroker(_) => {
            Request::UnregisterBroker(schema::UnregisterBrokerRequest { broker: args.broker() })
        }
        Request::CreateTopics(_) => Request::CreateTopics(schema::CreateTopicsRequest {
            topics: vec![new_topic(args)],
            validate_only: args.validate_only(),
        }),
        Request::DeleteTopics(_) if args.rng.per_mille(200) => delete_topic(TOPIC),
        Request::DeleteTopics(_) => delete_topic(&args.spare_topic()),
        Request::RestoreTopic(_) => restore_topic(args),
        Request::PurgeTopics(_) => purge_topic(args),
        Request::CreatePartitions(_) => create_partitions(args),
        Request::IncrementalAlterConfigs(_) => alter_config(args),
        Request::ElectLeaders(_) => elect_preferred(args),
        Request::OperatorElect(_) => force_election(args),
        Request::AlterReassignments(_) => has_moves.then(|| reassign(args))?,
        Request::ManagePlan(_) => has_moves.then(|| manage_plan(args))?,
        Request::UpdateFeatures(_) => update_feature(args),
        Request::AlterUserScramCredentials(_) => alter_user(args),
        Request::CreateAccessRules(_) => Request::CreateAccessRules(schema::CreateAccessRulesRequest {
            rules: vec![access_rule(args)],
        }),
        Request::DeleteAccessRules(_) => delete_access_rules(args),
        Request::AlterClientQuotas(_) => alter_quota(args),
        Request::AlterMirror(_) => alter_mirror(args),
        Request::SetUp(_) => Request::SetUp(schema::SetUpRequest {
            rules: vec![access_rule(args)],
            ..schema::SetUpRequest::default()
        }),
        // Only brokers and the planner send these requests.
        Request::RegisterBroker(_)
        | Request::AllocateProducerIds(_)
        | Request::AlterPartition(_)
        | Request::ControlledShutdown(_)
        | Request::ReportDamage(_)
        | Request::ReportDiskFull(_)
        | Request::ReportUsage(_)
        | Request::UpdatePlan(_)
        | Request::UpdateMirror(_)
        | Request::AlterDirectories(_)
        | Request::CommitDirectories(_)
        | Request::ReportStorage(_)
        | Request::ClaimBucket(_)
        | Request::CommitTierPointers(_)
        | Request::FinishTierPurge(_)
        | Request::UpdateBackup(_)
        | Request::ReportMirror(_) => return None,
    })
}

fn new_topic(args: &mut Arguments<'_>) -> schema::CreatableTopic {
    let mut topic = schema::CreatableTopic {
        name: args.spare_topic(),
        num_partitions: -1,
        replication_factor: -1,
        ..schema::CreatableTopic::default()
    };
    if args.flag() {
        topic.num_partitions = args.choose(&[1], &[0, -2, i32::MAX]);
        topic.replication_factor = args.choose(&[2, 3], &[0, -2, 99]);
    } else {
        topic.assignments.push(schema::ReplicaAssignment {
            partition: args.choose(&[0], &[-1, 1]),
            replicas: args.replicas(),
        });
    }
    topic
}

/// The clients know the producers' topic by its name, so only the other topics are restored under new names.
fn restore_topic(args: &mut Arguments<'_>) -> Request {
    let metadata = &args.world.controller;
    let deleted = metadata.image().deleted_topics();
    let ids: Vec<Bytes> = deleted.map(|deleted| id_bytes(deleted.topic.id.as_bytes())).collect();
    let topic_id = args.topic_id(&ids);
    Request::RestoreTopic(schema::RestoreTopicRequest {
        name: if topic_id == id_bytes(metadata.partition(0).topic.as_bytes()) {
            TOPIC.to_owned()
        } else {
            args.spare_topic()
        },
        topic_id,
        force: args.flag(),
    })
}

/// Purges any topic except the producers' topic, whether or not it is deleted.
fn purge_topic(args: &mut Arguments<'_>) -> Request {
    let metadata = &args.world.controller;
    let ids = metadata.image().topics().keys();
    let ids = ids.filter(|&&id| id != metadata.partition(0).topic);
    let ids: Vec<Bytes> = ids.map(|id| id_bytes(id.as_bytes())).collect();
    Request::PurgeTopics(schema::PurgeTopicsRequest {
        topic_ids: vec![args.topic_id(&ids)],
        for_disk_space: args.flag(),
    })
}

fn create_partitions(args: &mut Arguments<'_>) -> Request {
    // A ledger cannot tell a partition that a recovery has dropped from a new partition with the same id.
    let counts: &[i32] = if args.world.controller.has_dropped_partitions() {
        &[]
    } else {
        &[2]
    };
    Request::CreatePartitions(schema::CreatePartitionsRequest {
        topics: vec![schema::CreatePartitionsTopic {
            name: args.spare_topic(),
            count: args.choose(counts, &[-1, 0, 1, i32::MAX]),
            assignments: Vec::new(),
        }],
        validate_only: args.validate_only(),
        again: args.flag(),
    })
}

/// `faults::settings` makes the valid changes to a topic's guarantees, because they decide which faults are fair.
fn alter_config(args: &mut Arguments<'_>) -> Request {
    if args.flag() {
        let name = args.text(&[RECOVERY_HOLD, "auto.leader.rebalance.enable"], &["no.such.setting"]);
        return set_cluster(&name, &args.text(&["false", "false", "true"], &["maybe"]));
    }
    let invalid = [
        ("min.insync.replicas", "0"),
        ("klamm.durability", "none"),
        ("unclean.leader.election.enable", "1"),
        ("retention.ms", "-2"),
    ];
    let (name, value) = args.choose(&[("max.message.bytes", "500000")], &invalid);
    set_topic(&args.text(&[TOPIC], &["missing"]), name, value)
}

fn elect_preferred(args: &mut Arguments<'_>) -> Request {
    let (topic_id, partition) = args.partition();
    Request::ElectLeaders(schema::ElectLeadersRequest {
        all: false,
        partitions: vec![schema::TopicPartition { topic_id, partition }],
    })
}

fn force_election(args: &mut Arguments<'_>) -> Request {
    let (topic_id, partition) = args.partition();
    let leader = if args.flag() { args.broker() } else { -1 };
    Request::OperatorElect(schema::OperatorElectRequest {
        elections: vec![schema::OperatorElection {
            topic_id,
            partition,
            leader,
        }],
    })
}

fn reassign(args: &mut Arguments<'_>) -> Request {
    let ((topic_id, partition), cancel) = (args.partition(), args.flag());
    let replicas = if cancel { Vec::new() } else { args.replicas() };
    Request::AlterReassignments(schema::AlterReassignmentsRequest {
        partitions: vec![schema::PartitionReassignment {
            topic_id,
            partition,
            replicas,
            cancel,
        }],
        keep_replication_factor: args.flag(),
        again: args.flag(),
    })
}

/// Any action with any goal. Only one broker may leave in a run, and `faults::plans` chooses that broker.
fn manage_plan(args: &mut Arguments<'_>) -> Request {
    let leaver = args.world.leaver.map(|leaver| args.world.brokers[leaver].node.0);
    let factor = args.world.draw_factor(args.rng) as i32;
    let goal = Goal {
        kind: args.rng.below(GoalKind::RelieveDisks as u64 + 2) as i32,
        broker: leaver.unwrap_or(UNKNOWN_BROKER),
        topic: args.any(&[TOPIC, "spare", ""]).to_owned(),
        replication_factor: args.any(&[factor, factor, 0, -1, 99]),
        directory: String::new(),
    };
    let action = args.rng.below(PlanAction::ListDecisions as u64 + 2) as i32;
    Request::ManagePlan(schema::ManagePlanRequest {
        action: args.any(&[action, PlanAction::Execute.into()]),
        goal: Some(goal),
        rate: args.any(&[None, Some(0), Some(1), Some(u64::MAX)]),
        ..schema::ManagePlanRequest::default()
    })
}

fn update_feature(args: &mut Arguments<'_>) -> Request {
    Request::UpdateFeatures(schema::UpdateFeaturesRequest {
        updates: vec![schema::FeatureUpdate {
            name: args.text(&[METADATA_LEVEL], &["missing"]),
            max_level: args.choose(&[METADATA_LEVEL_MAX], &[0, METADATA_LEVEL_MAX - 1, u32::MAX]),
            upgrade_type: args.any(&[0, 1, 2, 3]),
        }],
        ..schema::UpdateFeaturesRequest::default()
    })
}

fn alter_user(args: &mut Arguments<'_>) -> Request {
    let (name, mechanism) = (args.text(&["alice"], &[""]), args.choose(&[1], &[0, 3]));
    let mut request = schema::AlterUserScramCredentialsRequest::default();
    if args.flag() {
        request.deletions.push(RemoveUserScramCredential { name, mechanism });
    } else {
        let key = Bytes::from(vec![1; args.choose(&[32], &[0, 33])]);
        request.upsertions.push(UserScramCredential {
            name,
            mechanism,
            salt: key.clone(),
            stored_key: key.clone(),
            server_key: key,
            iterations: args.choose(&[4096], &[0, u32::MAX]),
        });
    }
    Request::AlterUserScramCredentials(request)
}

/// A rule for a topic or a group, in Kafka's numbers.
fn access_rule(args: &mut Arguments<'_>) -> AccessRule {
    AccessRule {
        resource_type: args.choose(&[2, 3], &[0, 99]),
        pattern_type: args.any(&[3, 4]),
        resource_name: TOPIC.to_owned(),
        principal: args.text(&["User:alice", "User:*"], &["alice"]),
        host: "*".to_owned(),
        operation: args.any(&[2, 3]),
        permission: args.choose(&[2, 3], &[0, 1]),
    }
}

fn delete_access_rules(args: &mut Arguments<'_>) -> Request {
    const ANY: i32 = 1;
    Request::DeleteAccessRules(schema::DeleteAccessRulesRequest {
        filters: vec![schema::AccessRuleFilter {
            resource_type: args.choose(&[ANY, 2], &[0, 99]),
            pattern_type: ANY,
            operation: ANY,
            permission: ANY,
            ..schema::AccessRuleFilter::default()
        }],
    })
}

fn alter_quota(args: &mut Arguments<'_>) -> Request {
    let entity = vec![QuotaEntityPart {
        entity_type: args.text(&["user", "client-id"], &["topic"]),
        name: args.flag().then(|| "alice".to_owned()),
    }];
    let changes = vec![schema::QuotaChange {
        key: args.text(&["producer_byte_rate"], &["speed"]),
        value: args.choose(&[None, Some(1e6)], &[Some(-1.0), Some(f64::NAN)]),
    }];
    Request::AlterClientQuotas(schema::AlterClientQuotasRequest {
        entries: vec![schema::QuotaAlteration { entity, changes }],
        validate_only: args.validate_only(),
    })
}

/// Operates a link whose pattern matches a local topic. The link's source never answers.
fn alter_mirror(args: &mut Arguments<'_>) -> Request {
    let changes = [
        MirrorChange::Create(Box::new(MirrorLink {
            id: args.rng.number(),
            bootstrap_servers: "source:9092".to_owned(),
            topic_pattern: TOPIC.to_owned(),
            ..MirrorLink::default()
        })),
        MirrorChange::Alter(schema::MirrorSettings {
            rate: Some(args.any(&[0, 1, u64::MAX])),
            topic_pattern: Some(args.any(&[".*", "("]).to_owned()),
        }),
        MirrorChange::SetPaused(args.flag()),
        MirrorChange::Promote(args.any(&["", TOPIC]).to_owned()),
        MirrorChange::Failover(args.any(&["", TOPIC]).to_owned()),
        MirrorChange::Recopy(TOPIC.to_owned()),
        MirrorChange::Delete(schema::DeleteMirror {}),
    ];
    Request::AlterMirror(schema::AlterMirrorRequest {
        name: args.text(&["mistake"], &[""]),
        again: args.flag(),
        validate_only: args.validate_only(),
        change: args.choose(&changes.map(Some), &[None]),
    })
}
