//! What a request has changed, from the request and its response. No I/O.

mod deleted_topics;
mod mirrors;
mod plans;
mod quorum;
mod quotas;
mod replicas;
mod resets;
mod scrub;
mod share_offsets;
mod streams;

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use bytes::Bytes;
use klamm_metadata::access::{CLUSTER_NAME, Operation, PatternType, Permission, ResourceType};
use klamm_types::{ErrorCode, Uuid};
use klamm_wire::{
    AlterConfigsRequest, AlterUserScramCredentialsRequest, ApiKey, CreateAclsRequest, CreatePartitionsRequest,
    CreateTopicsRequest, Decode, DecodeError, DeleteAclsRequest, DeleteGroupsRequest, DeleteRecordsRequest,
    IncrementalAlterConfigsRequest, LeaveGroupRequest, OffsetCommitRequest, OffsetDeleteRequest, Reader, Request,
    UpdateFeaturesRequest, WriteTxnMarkersRequest, read_response_header,
};

pub(super) use self::streams::internal_topics;
use crate::api::alter_configs::{BROKER, BROKER_LOGGER, GROUP, TOPIC};

/// The characters of a name or value that are logged. A topic's name is not longer.
const NAME_CHARS: usize = 249;
/// A list of details ends when it is longer.
const DETAILS_BYTES: usize = 1000;

/// One change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Change {
    pub action: &'static str,
    /// `Topic:orders`
    pub resource: String,
    pub details: String,
    pub result: Outcome,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Outcome {
    Done,
    /// The answer came too late to tell.
    Unknown,
}

/// A request that was answered.
pub(super) struct Exchange {
    pub version: i16,
    pub request: Bytes,
    /// The whole frame.
    pub response: Bytes,
}

type Changes = Result<Vec<Change>, DecodeError>;

/// Reads the changes of this API; `None` if it makes none that count as administration.
pub(super) fn reader(key: ApiKey) -> Option<fn(&Exchange) -> Changes> {
    Some(match key {
        ApiKey::CreateTopics => create_topics,
        ApiKey::DeleteTopics => deleted_topics::delete_topics,
        ApiKey::ManageDeletedTopics => deleted_topics::manage,
        ApiKey::CreatePartitions => create_partitions,
        ApiKey::DeleteRecords => delete_records,
        ApiKey::AlterConfigs => replace_settings,
        ApiKey::IncrementalAlterConfigs => change_settings,
        ApiKey::ElectLeaders => replicas::elect_leaders,
        ApiKey::AlterPartitionReassignments => replicas::reassign,
        ApiKey::UnregisterBroker => replicas::unregister_broker,
        ApiKey::WriteTxnMarkers => end_transactions,
        ApiKey::DeleteGroups => delete_groups,
        ApiKey::LeaveGroup => remove_members,
        ApiKey::OffsetCommit => set_offsets,
        ApiKey::UndoOffsetReset => resets::undo,
        ApiKey::OffsetDelete => delete_offsets,
        ApiKey::AlterShareGroupOffsets => share_offsets::set,
        ApiKey::DeleteShareGroupOffsets => share_offsets::delete,
        ApiKey::AlterUserScramCredentials => change_users,
        ApiKey::AlterClientQuotas => quotas::change_quotas,
        ApiKey::CreateAcls => create_rules,
        ApiKey::DeleteAcls => delete_rules,
        ApiKey::UpdateFeatures => change_features,
        ApiKey::ManageMirror => mirrors::manage_mirror,
        ApiKey::ManageScrub => scrub::manage_scrub,
        ApiKey::ManageBackups => mirrors::manage_backups,
        ApiKey::ManagePlan => plans::manage_plan,
        ApiKey::AddRaftVoter => quorum::add_voter,
        ApiKey::RemoveRaftVoter => quorum::remove_voter,
        ApiKey::UnregisterController => quorum::unregister_controller,
        _ => return None,
    })
}

impl Outcome {
    /// `None`: nothing was changed.
    fn of(code: i16) -> Option<Outcome> {
        match ErrorCode::from_code(code)? {
            ErrorCode::None => Some(Outcome::Done),
            ErrorCode::RequestTimedOut => Some(Outcome::Unknown),
            _ => None,
        }
    }

    pub fn name(self) -> &'static str {
        match self {
            Outcome::Done => "done",
            Outcome::Unknown => "unknown",
        }
    }
}

impl Exchange {
    fn asked<'a, R: Request + Decode<'a>>(&'a self) -> Result<R, DecodeError> {
        R::from_bytes(&self.request, self.version)
    }

    fn answered<'a, R: Request>(&'a self) -> Result<R::Response<'a>, DecodeError> {
        let mut reader = Reader::new(&self.response);
        // The length of the frame.
        reader.i32()?;
        read_response_header(&mut reader, R::KEY, self.version)?;
        <R::Response<'a> as Decode<'a>>::decode(&mut reader, self.version)
    }
}

impl Change {
    pub fn new(action: &'static str, resource: String) -> Change {
        Change {
            action,
            resource,
            details: String::new(),
            result: Outcome::Done,
        }
    }

    fn with(self, details: impl IntoIterator<Item = String>) -> Change {
        let mut list = String::new();
        for detail in details {
            if list.len() >= DETAILS_BYTES {
                list.push_str(", …");
                break;
            }
            if !list.is_empty() {
                list.push_str(", ");
            }
            list.push_str(&detail);
        }
        Change { details: list, ..self }
    }

    /// The change with the result that its code tells; `None` if there was no change.
    fn after(self, code: i16) -> Option<Change> {
        let result = Outcome::of(code)?;
        Some(Change { result, ..self })
    }

    /// A change of several parts, each with its code. Those that failed are left out.
    fn of_parts(self, parts: impl IntoIterator<Item = (i16, String)>) -> Option<Change> {
        let mut result = None;
        let mut texts = parts.into_iter().filter_map(|(code, text)| {
            result = result.max(Some(Outcome::of(code)?));
            Some(text)
        });
        let change = self.with(&mut texts);
        // Parts that do not fit into the details still count for the result.
        texts.for_each(drop);
        result.map(|result| Change { result, ..change })
    }
}

/// `Topic:orders`
fn named(kind: impl Display, name: &str) -> String {
    format!("{kind}:{}", short(name))
}

fn topic(name: &str) -> String {
    named("Topic", name)
}

fn group(name: &str) -> String {
    named("Group", name)
}

fn cluster() -> String {
    named("Cluster", CLUSTER_NAME)
}

fn short(text: &str) -> String {
    text.chars().take(NAME_CHARS).collect()
}

/// A topic that a message names by its name or its id.
fn name_or_id(name: &str, id: Uuid) -> String {
    match name {
        "" => id.to_string(),
        name => short(name),
    }
}

fn create_topics(exchange: &Exchange) -> Changes {
    let asked: CreateTopicsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<CreateTopicsRequest<'_>>()?;
    if asked.validate_only {
        return Ok(Vec::new());
    }
    let settings: BTreeMap<&str, _> = asked.topics.iter().map(|one| (one.name, &one.configs)).collect();
    let created = answered.topics.iter().filter_map(|one| {
        let partitions = (one.num_partitions > 0).then(|| format!("partitions={}", one.num_partitions));
        let set = settings.get(one.name).into_iter().flat_map(|set| set.iter());
        let set = set.map(|set| setting(set.name, "=", set.value));
        Change::new("create", topic(one.name))
            .with(partitions.into_iter().chain(set))
            .after(one.error_code)
    });
    Ok(created.collect())
}

fn create_partitions(exchange: &Exchange) -> Changes {
    let asked: CreatePartitionsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<CreatePartitionsRequest<'_>>()?;
    if asked.validate_only {
        return Ok(Vec::new());
    }
    let counts: BTreeMap<&str, i32> = asked.topics.iter().map(|one| (one.name, one.count)).collect();
    let created = answered.results.iter().filter_map(|one| {
        let count = counts.get(one.name).map(|count| format!("partitions={count}"));
        Change::new("add partitions", topic(one.name))
            .with(count)
            .after(one.error_code)
    });
    Ok(created.collect())
}

fn delete_records(exchange: &Exchange) -> Changes {
    let answered = exchange.answered::<DeleteRecordsRequest<'_>>()?;
    let deleted = answered.topics.iter().filter_map(|one| {
        let partitions = one.partitions.iter().map(|partition| {
            let text = format!("{} before {}", partition.partition_index, partition.low_watermark);
            (partition.error_code, text)
        });
        Change::new("delete records", topic(one.name)).of_parts(partitions)
    });
    Ok(deleted.collect())
}

/// The resource that settings belong to, by Kafka's number of its type.
fn configured(kind: i8, name: &str) -> String {
    match (kind, name) {
        (TOPIC, name) => topic(name),
        (GROUP, name) => group(name),
        (BROKER, "") => cluster(),
        (BROKER, name) => named("Broker", name),
        (BROKER_LOGGER, name) => named("BrokerLogger", name),
        (kind, name) => named(kind, name),
    }
}

fn setting(name: &str, operation: &str, value: Option<&str>) -> String {
    let name = short(name);
    match value {
        Some(value) => format!("{name}{operation}{}", short(value)),
        None => format!("{name} to its default"),
    }
}

/// The results are in the order of the request.
fn replace_settings(exchange: &Exchange) -> Changes {
    let asked: AlterConfigsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<AlterConfigsRequest<'_>>()?;
    let resources = asked.resources.iter().filter(|_| !asked.validate_only);
    let changed = resources.zip(&answered.responses).filter_map(|(one, result)| {
        let set = one.configs.iter().map(|set| setting(set.name, "=", set.value));
        let change = Change::new("replace settings", configured(one.resource_type, one.resource_name));
        change.with(set).after(result.error_code)
    });
    Ok(changed.collect())
}

fn change_settings(exchange: &Exchange) -> Changes {
    let asked: IncrementalAlterConfigsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<IncrementalAlterConfigsRequest<'_>>()?;
    let resources = asked.resources.iter().filter(|_| !asked.validate_only);
    let changed = resources.zip(&answered.responses).filter_map(|(one, result)| {
        let set = one.configs.iter().map(|set| match set.config_operation {
            0 => setting(set.name, "=", set.value),
            2 => setting(set.name, "+=", set.value),
            3 => setting(set.name, "-=", set.value),
            _ => setting(set.name, "", None),
        });
        let change = Change::new("change settings", configured(one.resource_type, one.resource_name));
        change.with(set).after(result.error_code)
    });
    Ok(changed.collect())
}

fn end_transactions(exchange: &Exchange) -> Changes {
    let asked: WriteTxnMarkersRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<WriteTxnMarkersRequest<'_>>()?;
    let markers = asked.markers.iter();
    let commits: BTreeMap<i64, bool> = markers
        .map(|marker| (marker.producer_id, marker.transaction_result))
        .collect();
    let ended = answered.markers.iter().flat_map(|marker| {
        let action = match commits.get(&marker.producer_id) {
            Some(true) => "commit a transaction",
            _ => "abort a transaction",
        };
        marker.topics.iter().filter_map(move |one| {
            let partitions = one.partitions.iter().map(|partition| {
                let text = format!("{} of producer {}", partition.partition_index, marker.producer_id);
                (partition.error_code, text)
            });
            Change::new(action, topic(one.name)).of_parts(partitions)
        })
    });
    Ok(ended.collect())
}

fn delete_groups(exchange: &Exchange) -> Changes {
    let answered = exchange.answered::<DeleteGroupsRequest<'_>>()?;
    let deleted = answered.results.iter();
    let deleted = deleted.filter_map(|one| Change::new("delete", group(one.group_id)).after(one.error_code));
    Ok(deleted.collect())
}

/// Members leave with their own id. Who names only the instance of a static member is somebody else.
fn remove_members(exchange: &Exchange) -> Changes {
    let asked: LeaveGroupRequest<'_> = exchange.asked()?;
    let removed = asked.members.iter().filter(|member| member.member_id.is_empty());
    let removed: BTreeSet<&str> = removed.filter_map(|member| member.group_instance_id).collect();
    if removed.is_empty() {
        return Ok(Vec::new());
    }
    let answered = exchange.answered::<LeaveGroupRequest<'_>>()?;
    let members = answered.members.iter().filter_map(|member| {
        let instance = member.group_instance_id.filter(|instance| removed.contains(instance))?;
        Some((member.error_code, short(instance)))
    });
    let change = Change::new("remove members", group(asked.group_id)).of_parts(members);
    let is_whole = answered.error_code == ErrorCode::None.code();
    Ok(change.filter(|_| is_whole).into_iter().collect())
}

/// Offsets that come from no member. Programs that read partitions of their choice commit them, too.
fn set_offsets(exchange: &Exchange) -> Changes {
    let asked: OffsetCommitRequest<'_> = exchange.asked()?;
    if asked.generation_id_or_member_epoch >= 0 || !asked.member_id.is_empty() {
        return Ok(Vec::new());
    }
    let answered = exchange.answered::<OffsetCommitRequest<'_>>()?;
    let topics = asked.topics.iter();
    let offsets: BTreeMap<_, _> = topics
        .flat_map(|one| {
            let partitions = one.partitions.iter();
            partitions.map(|each| ((one.name, one.topic_id, each.partition_index), each.committed_offset))
        })
        .collect();
    let set = answered.topics.iter().flat_map(|one| {
        let name = name_or_id(one.name, one.topic_id);
        let offsets = &offsets;
        one.partitions.iter().map(move |each| {
            let offset = offsets.get(&(one.name, one.topic_id, each.partition_index));
            let offset = offset.map(|offset| format!("={offset}")).unwrap_or_default();
            (each.error_code, format!("{name}-{}{offset}", each.partition_index))
        })
    });
    let change = Change::new("set offsets", group(asked.group_id)).of_parts(set);
    Ok(change.into_iter().collect())
}

fn delete_offsets(exchange: &Exchange) -> Changes {
    let asked: OffsetDeleteRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<OffsetDeleteRequest<'_>>()?;
    let deleted = answered.topics.iter().flat_map(|one| {
        let partitions = one.partitions.iter();
        partitions.map(|each| (each.error_code, format!("{}-{}", short(one.name), each.partition_index)))
    });
    let change = Change::new("delete offsets", group(asked.group_id)).of_parts(deleted);
    Ok(change.into_iter().collect())
}

/// A request changes one password of each user.
fn change_users(exchange: &Exchange) -> Changes {
    let asked: AlterUserScramCredentialsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<AlterUserScramCredentialsRequest<'_>>()?;
    let deleted = asked.deletions.iter();
    let deleted = deleted.map(|one| (one.name, ("delete password", one.mechanism)));
    let set = asked.upsertions.iter();
    let set = set.map(|one| (one.name, ("set password", one.mechanism)));
    let actions: BTreeMap<&str, (&'static str, i8)> = deleted.chain(set).collect();
    let changed = answered.results.iter().filter_map(|one| {
        let (action, mechanism) = *actions.get(one.user)?;
        let mechanism = match mechanism {
            1 => "SCRAM-SHA-256",
            _ => "SCRAM-SHA-512",
        };
        Change::new(action, named("User", one.user))
            .with([mechanism.to_owned()])
            .after(one.error_code)
    });
    Ok(changed.collect())
}

fn create_rules(exchange: &Exchange) -> Changes {
    let asked: CreateAclsRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<CreateAclsRequest<'_>>()?;
    let created = asked
        .creations
        .iter()
        .zip(&answered.results)
        .filter_map(|(one, result)| {
            let (pattern, operation) = (one.resource_pattern_type, one.operation);
            let resource = rule_resource(one.resource_type, pattern, one.resource_name);
            let details = rule_details(one.permission_type, operation, (one.principal, one.host));
            Change::new("create rule", resource)
                .with([details])
                .after(result.error_code)
        });
    Ok(created.collect())
}

fn delete_rules(exchange: &Exchange) -> Changes {
    let answered = exchange.answered::<DeleteAclsRequest<'_>>()?;
    let deleted = answered.filter_results.iter().flat_map(|filter| &filter.matching_acls);
    let deleted = deleted.filter_map(|one| {
        let resource = rule_resource(one.resource_type, one.pattern_type, one.resource_name);
        let details = rule_details(one.permission_type, one.operation, (one.principal, one.host));
        Change::new("delete rule", resource)
            .with([details])
            .after(one.error_code)
    });
    Ok(deleted.collect())
}

/// `Topic:orders`, or `Topic:ord*` for all names that begin so.
fn rule_resource(kind: i8, pattern: i8, name: &str) -> String {
    let kind = ResourceType::from_code(kind).map_or_else(|| kind.to_string(), |kind| format!("{kind:?}"));
    let end = match PatternType::from_code(pattern) {
        Some(PatternType::Prefixed) => "*",
        _ => "",
    };
    format!("{}{end}", named(kind, name))
}

/// `Allow User:alice Read from *`
fn rule_details(permission: i8, operation: i8, (principal, host): (&str, &str)) -> String {
    let permission = match Permission::from_code(permission) {
        Some(Permission::Allow) => "Allow",
        _ => "Deny",
    };
    let operation = Operation::from_code(operation).map_or_else(|| "All".to_owned(), |one| format!("{one:?}"));
    format!("{permission} {} {operation} from {}", short(principal), short(host))
}

fn change_features(exchange: &Exchange) -> Changes {
    let asked: UpdateFeaturesRequest<'_> = exchange.asked()?;
    let answered = exchange.answered::<UpdateFeaturesRequest<'_>>()?;
    let changed = asked.feature_updates.iter();
    let changed = changed.map(|one| format!("{}={}", short(one.feature), one.max_version_level));
    let change = Change::new("change features", cluster()).with(changed);
    let change = change.after(answered.error_code);
    Ok(change.filter(|_| !asked.validate_only).into_iter().collect())
}

#[cfg(test)]
#[path = "changes_test.rs"]
mod tests;
