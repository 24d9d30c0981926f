//! AlterConfigs and IncrementalAlterConfigs for topics, groups, brokers and the cluster. The same entry holds the
//! consequences: a lower `min.insync.replicas` clears ELRs, and unclean elections take place once they are allowed.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_metadata_records::requests::{
    AlterConfigsResource, AlterConfigsResourceResult, AlterOperation, AlterableConfig, IncrementalAlterConfigsReply,
    IncrementalAlterConfigsRequest, TopicSetting,
};
use klamm_types::{ErrorCode, NodeId, TopicId, counted, validate_topic_name};

use super::overlay::{Overlay, Refusal, Why, error_fields, repeated};
use super::topics::check_unprotected;
use super::{backups, broker_configs, demotions, mirrors, recover, targets, tiers};
use crate::config::{
    BACKUP_MAX_LOSS, HIGHEST_SCHEMA_ID, Kind, RECOVERY_HOLD, SCHEMAS_TOPIC, SHARE_MIN_ISR, SettingError,
    TRANSACTIONS_MIN_ISR, broker_setting, check_group_setting, check_group_settings, check_topic_setting,
    check_topic_settings, cluster_setting, group_setting, survives_replacement, topic_setting,
};
use crate::image::{Image, PartitionState, Resource, config_message};

const TOPIC: i32 = 2;
const BROKER: i32 = 4;
const GROUP: i32 = 32;

pub(super) fn incremental_alter_configs(
    overlay: &mut Overlay,
    request: &IncrementalAlterConfigsRequest,
) -> IncrementalAlterConfigsReply {
    let mut trial = request.validate_only.then(|| overlay.clone());
    let overlay = trial.as_mut().unwrap_or(overlay);
    let key = |asked: &AlterConfigsResource| (asked.resource_type, asked.resource_name.clone());
    let twice = repeated(request.resources.iter().map(key));
    let mut resources = Vec::new();
    for asked in &request.resources {
        let outcome = if twice.contains(&key(asked)) {
            let text = "the resource is named twice in the request";
            Err(Refusal::new(ErrorCode::InvalidRequest, text))
        } else {
            alter(overlay, asked, request.replace)
        };
        let (error_code, error_message) = error_fields(&outcome);
        resources.push(AlterConfigsResourceResult {
            resource_type: asked.resource_type,
            resource_name: asked.resource_name.clone(),
            error_code,
            error_message,
        });
    }
    IncrementalAlterConfigsReply { resources }
}

/// Changes all given settings of the resource, or none. With `replace`, the others go back to their defaults.
pub(super) fn alter(overlay: &mut Overlay, asked: &AlterConfigsResource, replace: bool) -> Result<(), Refusal> {
    let resource = find_resource(asked)?;
    let mut names = BTreeSet::new();
    let mut changes: BTreeMap<String, Option<String>> = BTreeMap::new();
    for config in &asked.configs {
        let name = broker_configs::stored_name(&resource, &config.name);
        if !names.insert(name) {
            let text = format!("{} is named twice", config.name);
            return Err(Refusal::new(ErrorCode::InvalidRequest, text));
        }
        let new = new_value(overlay.image(), &resource, config)?;
        if new.as_deref() != overlay.image().config(&resource, name) {
            changes.insert(name.to_owned(), new);
        }
    }
    if replace && let Some(set) = overlay.image().configs().get(&resource) {
        let unnamed = set
            .keys()
            .filter(|name| !names.contains(name.as_str()) && !survives_replacement(name));
        changes.extend(unnamed.map(|name| (name.clone(), None)));
    }
    changes.retain(|name, _| !targets::is_marker(name));
    check_together(overlay.image(), &resource, &changes)?;
    // An invalid value is reported even if the topic does not exist.
    must_exist(overlay.image(), &resource)?;
    check_schemas_stay_compacted(overlay.image(), &resource, &changes)?;
    if let Resource::Topic(topic) = &resource {
        changes
            .keys()
            .try_for_each(|name| mirrors::check_setting(overlay.image(), topic, name))?;
    }
    if !changes.is_empty() {
        check_room_for_group(overlay.image(), &resource)?;
    }
    let changes_hold = changes.contains_key(RECOVERY_HOLD);
    if changes_hold {
        recover::check_all_reported(overlay.image())?;
    }
    let before = changes
        .keys()
        .any(|name| concerns_elections(name))
        .then(|| election_rules(overlay.image()));
    write_changes(overlay, &resource, changes);
    if let Some(before) = before {
        settle_partitions(overlay, &before);
    }
    demotions::follow_settings(overlay, &resource, |name| names.contains(name));
    if changes_hold {
        recover::elect_waiting(overlay);
    }
    Ok(())
}

/// Changes a mirrored topic's settings to the source's values. Either all of them change, or none.
pub(super) fn follow_source(overlay: &mut Overlay, topic: &str, settings: &[TopicSetting]) -> Result<(), Refusal> {
    let resource = Resource::Topic(topic.into());
    let mut changes = BTreeMap::new();
    for TopicSetting { name, value } in settings {
        let new = value.as_ref().map(|value| check_topic_setting(name, value));
        let new = new.transpose().map_err(invalid_config)?;
        if new.as_deref() != overlay.image().config(&resource, name) {
            changes.insert(name.clone(), new);
        }
    }
    check_together(overlay.image(), &resource, &changes)?;
    check_schemas_stay_compacted(overlay.image(), &resource, &changes)?;
    write_changes(overlay, &resource, changes);
    Ok(())
}

fn write_changes(overlay: &mut Overlay, resource: &Resource, changes: BTreeMap<String, Option<String>>) {
    let was_tiered = matches!(resource, Resource::Topic(topic) if overlay.image().is_tiered(topic));
    for (name, value) in changes {
        overlay.write(Record::Config(config_message(resource, &name, value)));
    }
    match resource {
        Resource::Topic(topic) => tiers::follow_settings(overlay, topic, was_tiered),
        Resource::ClusterDefaults => backups::note_backups(overlay),
        Resource::Broker(_) | Resource::Group(_) => {}
    }
}

fn find_resource(asked: &AlterConfigsResource) -> Result<Resource, Refusal> {
    let name = asked.resource_name.as_str();
    match asked.resource_type {
        TOPIC if name.is_empty() => Err(Refusal::new(ErrorCode::InvalidRequest, "the topic name is empty")),
        TOPIC => {
            validate_topic_name(name)
                .map_err(|error| Refusal::new(ErrorCode::InvalidTopicException, error.to_string()))?;
            Ok(Resource::Topic(Arc::from(name)))
        }
        BROKER if name.is_empty() => Ok(Resource::ClusterDefaults),
        BROKER => match name.parse() {
            Ok(id @ 0..) => Ok(Resource::Broker(NodeId(id))),
            _ => Err(Refusal::new(
                ErrorCode::InvalidRequest,
                "a broker's name must be its id",
            )),
        },
        GROUP if name.is_empty() => Err(Refusal::new(ErrorCode::InvalidRequest, "the group name is empty")),
        GROUP => Ok(Resource::Group(Arc::from(name))),
        other => Err(Refusal::new(
            ErrorCode::InvalidRequest,
            format!("settings are not supported for resource type {other}"),
        )),
    }
}

fn must_exist(image: &Image, resource: &Resource) -> Result<(), Refusal> {
    match resource {
        Resource::Topic(name) if image.topic_by_name(name).is_none() => {
            Err(Refusal::new(ErrorCode::UnknownTopicOrPartition, ""))
        }
        // A group may get settings before its first member joins, as in Kafka.
        Resource::Topic(_) | Resource::Broker(_) | Resource::ClusterDefaults | Resource::Group(_) => Ok(()),
    }
}

/// The value to store after the operation; `None` resets the setting to its default.
fn new_value(image: &Image, resource: &Resource, config: &AlterableConfig) -> Result<Option<String>, Refusal> {
    if config.operation == AlterOperation::Delete as i32 {
        return Ok(None);
    }
    let value = config.value.as_deref().ok_or_else(|| {
        let text = format!("{} has no value", config.name);
        Refusal::new(ErrorCode::InvalidRequest, text)
    })?;
    let operation = AlterOperation::try_from(config.operation).map_err(|_| {
        let text = format!("unknown operation {}", config.operation);
        Refusal::new(ErrorCode::UnknownServerError, text)
    })?;
    let value = match operation {
        AlterOperation::Set | AlterOperation::Delete => value.to_string(),
        AlterOperation::Append | AlterOperation::Subtract => {
            edit_list(current_list(image, resource, &config.name)?, operation, value)
        }
    };
    let value = check(image, resource, &config.name, &value)?;
    if config.name == HIGHEST_SCHEMA_ID {
        // Reports from different nodes may arrive out of order.
        let highest = image.cluster_config().schemas_highest_id;
        return Ok(Some(highest.max(value.parse().unwrap_or(0)).to_string()));
    }
    Ok(Some(value))
}

fn check(image: &Image, resource: &Resource, name: &str, value: &str) -> Result<String, Refusal> {
    check_level(image, name)?;
    match resource {
        Resource::Topic(_) => check_topic_setting(name, value).map_err(invalid_config),
        Resource::Group(_) => {
            let value = check_group_setting(name, value).map_err(invalid_config)?;
            image.check_share_limits(name, &value).map_err(invalid_config)?;
            image.check_streams_limits(name, &value).map_err(invalid_config)?;
            Ok(value)
        }
        Resource::Broker(_) | Resource::ClusterDefaults => broker_configs::check(image, resource, name, value),
    }
}

/// Refuses a setting that the cluster's metadata level does not include.
pub(super) fn check_level(image: &Image, name: &str) -> Result<(), Refusal> {
    image
        .lacks_setting(name)
        .map_or(Ok(()), |text| Err(Refusal::new(ErrorCode::InvalidConfig, text)))
}

fn invalid_config(error: SettingError) -> Refusal {
    invalid_text(error.to_string())
}

pub(super) fn invalid_text(text: String) -> Refusal {
    Refusal::new(ErrorCode::InvalidConfig, text)
}

/// The list that append and subtract change: the present value, or the default.
fn current_list<'a>(image: &'a Image, resource: &Resource, name: &str) -> Result<&'a str, Refusal> {
    let name = broker_configs::stored_name(resource, name);
    let setting = match resource {
        Resource::Topic(_) => topic_setting(name).map(|setting| (setting.kind, setting.default)),
        Resource::Broker(_) | Resource::ClusterDefaults => {
            let of_cluster = cluster_setting(name).map(|setting| (setting.kind, setting.default));
            of_cluster.or_else(|| broker_setting(name).map(|setting| (setting.kind, "")))
        }
        Resource::Group(_) => group_setting(name).map(|setting| (setting.kind, setting.default)),
    };
    match setting {
        Some((Kind::List, default)) => Ok(image.config(resource, name).unwrap_or(default)),
        // If the setting does not exist, the check of its value gives a better error.
        None => check(image, resource, name, "").map(|_| ""),
        Some(_) => {
            let text = format!("{name} is not a list: it can only be set as a whole");
            Err(Refusal::new(ErrorCode::InvalidConfig, text))
        }
    }
}

fn edit_list(current: &str, operation: AlterOperation, value: &str) -> String {
    let items = |list: &str| -> Vec<String> {
        let items = list.split(',').map(str::trim).filter(|item| !item.is_empty());
        items.map(str::to_string).collect()
    };
    let mut list = items(current);
    let edited = items(value);
    match operation {
        AlterOperation::Append => {
            let present = BTreeSet::from_iter(items(current));
            list.extend(edited.into_iter().filter(|item| !present.contains(item)));
        }
        _ => {
            let removed = BTreeSet::from_iter(edited);
            list.retain(|item| !removed.contains(item));
        }
    }
    list.join(",")
}

/// Refuses settings that contradict each other, even if they are set one after the other.
fn check_together(
    image: &Image,
    resource: &Resource,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<(), Refusal> {
    let check = match resource {
        Resource::Topic(_) => check_topic_settings,
        Resource::Group(_) => check_group_settings,
        Resource::Broker(_) => return Ok(()),
        Resource::ClusterDefaults => return check_defaults(image, changes).map_err(invalid_text),
    };
    let mut settings = image
        .configs()
        .get(resource)
        .map(|set| BTreeMap::clone(set))
        .unwrap_or_default();
    for (name, value) in changes {
        match value {
            Some(value) => settings.insert(name.clone(), value.clone()),
            None => settings.remove(name),
        };
    }
    check(&settings).map_err(invalid_config)?;
    match resource {
        Resource::Topic(topic) => check_fits_topic(image, topic, &settings),
        _ => Ok(()),
    }
}

/// The checks that depend on the topic as well as on its settings.
pub(super) fn check_fits_topic(image: &Image, topic: &str, settings: &BTreeMap<String, String>) -> Result<(), Refusal> {
    crate::config::validation::check_validation_settings(topic, settings).map_err(invalid_text)?;
    image.check_tier_settings(topic, settings).map_err(invalid_text)
}

fn check_defaults(image: &Image, changes: &BTreeMap<String, Option<String>>) -> Result<(), String> {
    let policy = "log.cleanup.policy";
    if let Some(new) = changes.get(policy) {
        image.check_default_policy(new.as_deref().or(image.static_default(policy)).unwrap_or(""))?;
    }
    let wants_backups = matches!(changes.get(BACKUP_MAX_LOSS), Some(Some(limit)) if limit != "-1");
    match image.lacks_bucket().filter(|_| wants_backups) {
        Some(reason) => Err(format!("{BACKUP_MAX_LOSS} cannot be set: {reason}")),
        None => Ok(()),
    }
}

/// The schema registry's topic may have a cleanup policy of its own or inherit the cluster's.
fn check_schemas_stay_compacted(
    image: &Image,
    resource: &Resource,
    changes: &BTreeMap<String, Option<String>>,
) -> Result<(), Refusal> {
    if image.topic_by_name(SCHEMAS_TOPIC).is_none() {
        return Ok(());
    }
    let sources = [
        (Resource::Topic(SCHEMAS_TOPIC.into()), "cleanup.policy"),
        (Resource::ClusterDefaults, "log.cleanup.policy"),
    ];
    let before = sources.iter().find_map(|(source, name)| image.config(source, name));
    let after = sources.iter().find_map(|(source, name)| match changes.get(*name) {
        Some(changed) if source == resource => changed.as_deref(),
        _ => image.config(source, name),
    });
    if before == Some("compact") && after != before {
        return check_unprotected(image, SCHEMAS_TOPIC, "Its cleanup.policy must stay compact");
    }
    Ok(())
}

/// A group can have settings without existing, so the coordinators' limit does not cover them.
fn check_room_for_group(image: &Image, resource: &Resource) -> Result<(), Refusal> {
    if !matches!(resource, Resource::Group(_)) || image.configs().contains_key(resource) {
        return Ok(());
    }
    let max = image.cluster_config().max_groups;
    // Count the other resources, which sort before the groups and are far fewer when the limit is near.
    let others = image.configs().range(..Resource::Group("".into()));
    if image.configs().len() < max || image.configs().len() - others.count() < max {
        return Ok(());
    }
    let groups = counted(max, "group");
    let text = format!("the cluster setting klamm.max.groups allows settings for {groups}");
    Err(Refusal::new(ErrorCode::PolicyViolation, text))
}

/// The settings that affect elections, by topic.
pub(super) type ElectionRules = BTreeMap<TopicId, (i32, bool)>;

pub(super) fn election_rules(image: &Image) -> ElectionRules {
    let rules = image.topics().values().map(|topic| {
        let min_isr = image.min_insync_replicas(&topic.name);
        (topic.id, (min_isr, image.allows_unclean_election(&topic.name)))
    });
    rules.collect()
}

/// Whether a setting affects elections, at topic or cluster level.
fn concerns_elections(name: &str) -> bool {
    matches!(
        name,
        "min.insync.replicas" | TRANSACTIONS_MIN_ISR | SHARE_MIN_ISR | "unclean.leader.election.enable"
    )
}

pub(super) fn settle_partitions(overlay: &mut Overlay, before: &ElectionRules) {
    let after = election_rules(overlay.image());
    let lowered = |topic: TopicId, state: &PartitionState| {
        let minimum = |rules: &ElectionRules| {
            let rule = rules.get(&topic);
            rule.map_or(0, |(min_isr, _)| state.min_isr(*min_isr))
        };
        minimum(&after) < minimum(before)
    };
    let unclean_now_allowed = |topic: TopicId| {
        let allows = |rules: &ElectionRules| rules.get(&topic).is_some_and(|(_, unclean)| *unclean);
        allows(&after) && !allows(before)
    };
    let concerned = overlay.partitions_where(|topic, state| {
        // A move may be waiting for its target's minimum.
        state.is_moving() || lowered(topic.id, state) || (state.leader.is_none() && unclean_now_allowed(topic.id))
    });
    for key in concerned {
        let Some(state) = overlay.image().partition(key.topic, key.partition) else {
            continue;
        };
        let empty_elr = lowered(key.topic, state);
        let cause = if empty_elr {
            Cause::MinIsrLowered
        } else {
            Cause::UncleanElection
        };
        let why = Why::new(cause, "a setting was changed");
        overlay.change(key, why, |draft| {
            draft.empty_elr = empty_elr;
            draft.unclean_requested = unclean_now_allowed(key.topic);
        });
    }
}
