//! AlterConfigs (33) and IncrementalAlterConfigs (44): change the settings of topics, groups, brokers and the cluster
//! (BROKER with an empty name).
//!
//! The controller decides, except about loggers, which belong to this broker alone.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backend::{NodeSetting, RequestError};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::{
    CORDONED_LOG_DIRS, broker_setting, broker_settings, cluster_setting, group_setting, reason_for_no_effect, suggest,
    survives_replacement, topic_setting,
};
use klamm_metadata::image::Resource;
use klamm_metadata_records::requests::{
    self as schema, AlterConfigsResource, AlterConfigsResourceResult, AlterOperation, AlterableConfig,
};
use klamm_types::{ErrorCode, NodeId};
use klamm_wire::{
    AlterConfigsRequest, AlterConfigsResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
    alter_configs_request, alter_configs_response, incremental_alter_configs_response,
};

use crate::context::Client;
use crate::net::request::{Answer, Request};
use crate::topics::{code_number, message};

use super::controller;
use super::describe_configs::{self, ResourceKey};

pub(crate) const TOPIC: i8 = 2;
pub(crate) const BROKER: i8 = 4;
pub(crate) const BROKER_LOGGER: i8 = 8;
pub(super) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// The requests contain no timeout; clients wait 30 s by default.
const TIMEOUT: Duration = Duration::from_secs(25);
/// How many resources a request may change, in addition to existing topics.
const OTHER_RESOURCES_MAX: usize = 10_000;

/// Replaces all settings of a resource. Those that are not in the request go back to their defaults.
pub(crate) async fn replace(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: AlterConfigsRequest<'_> = request.decode(&body)?;
    let image = client.image();
    let mut seen = BTreeSet::new();
    let resources = asked.resources.iter().map(|resource| {
        if seen.insert((resource.resource_type, resource.resource_name)) {
            return whole(&image, resource);
        }
        // A repeated resource is refused, so its stored settings are not copied again.
        AlterConfigsResource {
            resource_type: i32::from(resource.resource_type),
            resource_name: resource.resource_name.to_owned(),
            configs: Vec::new(),
        }
    });
    let changes = schema::IncrementalAlterConfigsRequest {
        resources: resources.collect(),
        validate_only: asked.validate_only,
        replace: true,
    };
    let outcomes = perform(client, changes).await;
    let responses = outcomes
        .iter()
        .map(|outcome| alter_configs_response::AlterConfigsResourceResponse {
            error_code: code_number(outcome.error_code),
            error_message: message(&outcome.error_message),
            resource_type: i8::try_from(outcome.resource_type).unwrap_or(0),
            resource_name: &outcome.resource_name,
        });
    request.answer(&AlterConfigsResponse {
        responses: responses.collect(),
        ..Default::default()
    })
}

/// The settings in the request, plus a deletion for each other setting that this broker has in its metadata. So a
/// controller that does not know `replace` does the same.
fn whole(image: &Image, resource: &alter_configs_request::AlterConfigsResource<'_>) -> AlterConfigsResource {
    let change = |name: &str, operation: AlterOperation, value: Option<&str>| AlterableConfig {
        name: name.to_owned(),
        operation: operation.into(),
        value: value.map(str::to_owned),
    };
    let named = resource.configs.iter();
    let mut configs: Vec<AlterableConfig> = named
        .map(|config| change(config.name, AlterOperation::Set, config.value))
        .collect();
    let known = match (resource.resource_type, resource.resource_name) {
        (TOPIC, name) => image.configs().get(&Resource::Topic(Arc::from(name))),
        (GROUP, name) => image.configs().get(&Resource::Group(Arc::from(name))),
        (BROKER, "") => image.configs().get(&Resource::ClusterDefaults),
        _ => None,
    };
    let named = resource
        .configs
        .iter()
        .map(|config| broker_setting(config.name).map_or(config.name, |known| known.name));
    let named: BTreeSet<&str> = named.collect();
    let unnamed = known
        .iter()
        .flat_map(|set| set.keys())
        .filter(|name| !named.contains(name.as_str()) && !survives_replacement(name));
    configs.extend(unnamed.map(|name| change(name, AlterOperation::Delete, None)));
    AlterConfigsResource {
        resource_type: i32::from(resource.resource_type),
        resource_name: resource.resource_name.to_owned(),
        configs,
    }
}

/// Changes single settings.
pub(crate) async fn change(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: IncrementalAlterConfigsRequest<'_> = request.decode(&body)?;
    let resources = asked.resources.iter().map(|resource| AlterConfigsResource {
        resource_type: i32::from(resource.resource_type),
        resource_name: resource.resource_name.to_owned(),
        configs: resource
            .configs
            .iter()
            .map(|config| AlterableConfig {
                name: config.name.to_owned(),
                operation: i32::from(config.config_operation),
                value: config.value.map(str::to_owned),
            })
            .collect(),
    });
    let changes = schema::IncrementalAlterConfigsRequest {
        resources: resources.collect(),
        validate_only: asked.validate_only,
        replace: false,
    };
    let outcomes = perform(client, changes).await;
    let responses = outcomes.iter().map(
        |outcome| incremental_alter_configs_response::AlterConfigsResourceResponse {
            error_code: code_number(outcome.error_code),
            error_message: message(&outcome.error_message),
            resource_type: i8::try_from(outcome.resource_type).unwrap_or(0),
            resource_name: &outcome.resource_name,
        },
    );
    request.answer(&IncrementalAlterConfigsResponse {
        responses: responses.collect(),
        ..Default::default()
    })
}

/// Performs the changes. Returns one outcome for each resource, in their order.
async fn perform(
    client: &Client,
    mut asked: schema::IncrementalAlterConfigsRequest,
) -> Vec<AlterConfigsResourceResult> {
    let mut times_named: BTreeMap<ResourceKey<'_>, usize> = BTreeMap::new();
    for resource in &asked.resources {
        *times_named.entry(key(resource)).or_default() += 1;
    }
    let access = client.access();
    let node = client.local_node().node_settings();
    let (image, mut others) = (client.image(), 0);
    let answered = asked.resources.iter().map(|resource| {
        if times_named.get(&key(resource)) != Some(&1) {
            let text = "the resource is named twice in the request";
            return Some(outcome(resource, Err(refusal(ErrorCode::InvalidRequest, text))));
        }
        let kind = i8::try_from(resource.resource_type).unwrap_or(0);
        let permitted = describe_configs::check(&access, Operation::AlterConfigs, (kind, &resource.resource_name));
        if let Err(code) = permitted {
            return Some(outcome(resource, Err(code.into())));
        }
        if kind != TOPIC || image.topic_by_name(&resource.resource_name).is_none() {
            others += 1;
            if others > OTHER_RESOURCES_MAX {
                let text =
                    format!("a request may change at most {OTHER_RESOURCES_MAX} resources besides existing topics");
                return Some(outcome(resource, Err(refusal(ErrorCode::PolicyViolation, text))));
            }
        }
        if kind == BROKER_LOGGER {
            return Some(outcome(resource, alter_loggers(client, &asked, resource)));
        }
        answer_here(client, &node, resource).map(|answer| outcome(resource, answer))
    });
    let answered: Vec<Option<AlterConfigsResourceResult>> = answered.collect();
    let mut is_open = answered.iter().map(Option::is_none);
    asked.resources.retain(|_| is_open.next() == Some(true));
    let mut decided = decide(client, asked).await.into_iter();
    answered
        .into_iter()
        .filter_map(|answer| answer.or_else(|| decided.next()))
        .collect()
}

fn key(resource: &AlterConfigsResource) -> ResourceKey<'_> {
    let kind = i8::try_from(resource.resource_type).unwrap_or(0);
    ResourceKey::new(kind, &resource.resource_name)
}

/// The controller's outcomes, in the order of the request.
async fn decide(client: &Client, asked: schema::IncrementalAlterConfigsRequest) -> Vec<AlterConfigsResourceResult> {
    if asked.resources.is_empty() {
        return Vec::new();
    }
    let (resources, validate_only) = (asked.resources.clone(), asked.validate_only);
    match controller::submit(client, asked, TIMEOUT).await {
        Ok(reply) => {
            let outcomes = resources.iter().zip(&reply.resources);
            let changed = outcomes.filter(|(_, outcome)| outcome.error_code == 0 && !validate_only);
            log_without_effect(changed.map(|(resource, _)| resource));
            reply.resources
        }
        Err(error) => {
            let failed = |resource| outcome(resource, Err(error.clone()));
            resources.iter().map(failed).collect()
        }
    }
}

/// Logs each setting once per request, however many resources have received it.
fn log_without_effect<'a>(changed: impl Iterator<Item = &'a AlterConfigsResource>) {
    let mut reasons = BTreeMap::new();
    for resource in changed {
        let doc = |name| match i8::try_from(resource.resource_type) {
            Ok(TOPIC) => topic_setting(name).map(|setting| setting.doc),
            Ok(GROUP) => group_setting(name).map(|setting| setting.doc),
            _ => (broker_setting(name).map(|setting| setting.doc)).or_else(|| Some(cluster_setting(name)?.doc)),
        };
        let set = resource.configs.iter().filter(|config| config.value.is_some());
        reasons.extend(set.filter_map(|config| Some((&config.name, reason_for_no_effect(doc(&config.name)?)?))));
    }
    for (name, reason) in reasons {
        tracing::info!("{name} was set, but has no effect, because {reason}");
    }
}

fn outcome(resource: &AlterConfigsResource, answer: Result<(), RequestError>) -> AlterConfigsResourceResult {
    let (error_code, error_message) = match answer {
        Ok(()) => (0, String::new()),
        Err(error) => (i32::from(error.code.code()), error.message),
    };
    AlterConfigsResourceResult {
        resource_type: resource.resource_type,
        resource_name: resource.resource_name.clone(),
        error_code,
        error_message,
    }
}

fn refusal(code: ErrorCode, text: impl Into<String>) -> RequestError {
    RequestError {
        code,
        message: text.into(),
    }
}

/// Answers what needs no decision by the controller, and returns `None` otherwise. Deleting a setting that is not set
/// is no error, as in other requests.
fn answer_here(
    client: &Client,
    node: &[NodeSetting],
    resource: &AlterConfigsResource,
) -> Option<Result<(), RequestError>> {
    let kind = i8::try_from(resource.resource_type).ok()?;
    let name = resource.resource_name.as_str();
    let set = resource.configs.iter();
    let mut set = set.filter(|config| config.operation != i32::from(AlterOperation::Delete));
    match (kind, name) {
        (BROKER, "") => set.find_map(|config| needs_restart(node, &config.name)).map(Err),
        (BROKER, _) => {
            let is_local = name.parse() == Ok(client.local_node().node_id().0);
            if !is_local && let Some(config) = set.clone().find(|config| broker_setting(&config.name).is_none()) {
                let text = format!("{:.100} cannot be set for a single broker", config.name);
                return Some(Err(refusal(ErrorCode::InvalidRequest, text)));
            }
            let directory = node.iter().find(|setting| is_local && setting.name == "log.dirs");
            let directory = directory.and_then(|setting| setting.value.as_deref());
            // The controller knows the paths of a broker with several directories, and checks them itself.
            let image = client.image();
            let state = name.parse().ok().and_then(|id| image.broker(NodeId(id)));
            let lacks_paths = state.is_none_or(|state| state.directory_states.is_empty());
            let refused = |config: &AlterableConfig| {
                not_for_broker(node, &config.name)
                    .or_else(|| wrong_directory(directory, config).filter(|_| lacks_paths))
            };
            if let Some(error) = set.clone().find_map(refused) {
                return Some(Err(error));
            }
            // Below this level the controller may be too old to know broker settings, and there are none to delete.
            let text = image.lacks_operations("broker settings")?;
            Some(
                set.next()
                    .map_or(Ok(()), |_| Err(refusal(ErrorCode::InvalidRequest, text))),
            )
        }
        (CLIENT_METRICS, _) if set.next().is_some() => Some(Err(refusal(
            ErrorCode::InvalidRequest,
            "brokers do not collect client metrics",
        ))),
        (CLIENT_METRICS, _) => Some(Ok(())),
        _ => None,
    }
}

fn alter_loggers(
    client: &Client,
    asked: &schema::IncrementalAlterConfigsRequest,
    resource: &AlterConfigsResource,
) -> Result<(), RequestError> {
    let own = client.local_node().node_id();
    if resource.resource_name.parse() != Ok(own.0) {
        let text = format!("a broker changes only its own loggers, and this is broker {own}");
        return Err(refusal(ErrorCode::InvalidRequest, text));
    }
    if asked.replace {
        return Err(refusal(
            ErrorCode::InvalidRequest,
            "loggers are changed with IncrementalAlterConfigs",
        ));
    }
    let mut outcome = Ok(());
    client
        .shared
        .logger_levels
        .send_modify(|levels| match levels.changed(&resource.configs) {
            Ok(_) if asked.validate_only => {}
            Ok(changed) => *levels = changed,
            Err(error) => outcome = Err(error),
        });
    outcome
}

/// Refuses a node setting that cannot be changed at run time.
fn needs_restart(node: &[NodeSetting], name: &str) -> Option<RequestError> {
    if broker_setting(name).is_some() {
        return None;
    }
    // Settings files use underscores in names, Kafka uses dots.
    let dotted = name.replace('_', ".");
    let known = node.iter().find(|setting| setting.name == dotted);
    if known.is_none() && !name.starts_with("listener.name.") {
        return None;
    }
    let stem = dotted.strip_suffix(".hours").or(dotted.strip_suffix(".minutes"));
    let in_ms = stem.and_then(|stem| cluster_setting(&format!("{stem}.ms")));
    let advice = match (
        in_ms,
        known.and_then(|known| reason_for_no_effect(&known.documentation)),
    ) {
        (Some(setting), _) => format!(": set {} for the cluster instead", setting.name),
        (None, Some(reason)) => format!(", and has no effect, because {reason}"),
        (None, None) if dotted.ends_with("store.location") => ": a replaced file takes effect by itself".to_owned(),
        (None, None) => ": set it in the node's own settings".to_owned(),
    };
    let text = format!(
        "Cannot update these configs dynamically: [{dotted:.200}]. {dotted:.200} is read only at startup{advice}"
    );
    Some(refusal(ErrorCode::InvalidRequest, text))
}

/// Refuses a setting that a single broker cannot be given.
fn not_for_broker(node: &[NodeSetting], name: &str) -> Option<RequestError> {
    if broker_setting(name).is_some() {
        return None;
    }
    if cluster_setting(name).is_some() {
        let text = format!("{name} is the same for all brokers: set it for the whole cluster");
        return Some(refusal(ErrorCode::InvalidRequest, text));
    }
    needs_restart(node, name).or_else(|| {
        let of_node = node.iter().map(|setting| setting.name.as_str());
        let nearest = suggest::nearest(name, of_node.chain(broker_settings().map(|setting| setting.name)));
        let text = format!("a broker has no setting {name:.100}{}", suggest::did_you_mean(nearest));
        Some(refusal(ErrorCode::InvalidConfig, text))
    })
}

/// Refuses to cordon anything but `*` and the broker's data directory, which only the broker itself knows. Paths are
/// compared by their components, so a trailing slash makes no difference.
fn wrong_directory(own: Option<&str>, config: &AlterableConfig) -> Option<RequestError> {
    broker_setting(&config.name).filter(|setting| setting.name == CORDONED_LOG_DIRS)?;
    let is_own = |item: &str| std::path::absolute(item).is_ok_and(|path| own.map(Path::new) == Some(path.as_path()));
    let mut items = config.value.as_deref()?.split(',').map(str::trim);
    if items.all(|item| matches!(item, "" | "*") || is_own(item)) {
        return None;
    }
    let text = match own {
        Some(own) => format!("{CORDONED_LOG_DIRS} must be * or this broker's data directory, {own}"),
        None => format!("{CORDONED_LOG_DIRS} must be * unless the request is sent to the broker itself"),
    };
    Some(refusal(ErrorCode::InvalidRequest, text))
}
