//! AlterConfigs (33) and IncrementalAlterConfigs (44): change the settings of topics, groups and the cluster (BROKER
//! with an empty name).
//!
//! The controller decides about them. Changes to a single broker, its loggers or client metrics are not possible, and
//! this broker explains why.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use klamm_broker::backend::{NodeSetting, RequestError};
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::{cluster_setting, suggest};
use klamm_metadata::image::Resource;
use klamm_metadata_records::requests::{
    self as schema, AlterConfigsResource, AlterConfigsResourceResult, AlterOperation, AlterableConfig,
};
use klamm_types::ErrorCode;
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
pub(super) const BROKER_LOGGER: i8 = 8;
pub(super) const CLIENT_METRICS: i8 = 16;
pub(crate) const GROUP: i8 = 32;

/// The requests contain no timeout; clients wait 30 s by default.
const TIMEOUT: Duration = Duration::from_secs(25);
/// How many resources a request may change, in addition to existing topics.
const OTHER_RESOURCES_MAX: usize = 10_000;

/// Settings that Kafka's tools change while they move replicas.
const RATES: &[&str] = &[
    "follower.replication.throttled.rate",
    "leader.replication.throttled.rate",
    "replica.alter.log.dirs.io.max.bytes.per.second",
];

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
    let is_named = |name: &str| resource.configs.iter().any(|config| config.name == name);
    let unnamed = known.iter().flat_map(|set| set.keys()).filter(|name| !is_named(name));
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
    let resources = asked.resources.clone();
    match controller::submit(client, asked, TIMEOUT).await {
        Ok(reply) => reply.resources,
        Err(error) => {
            let failed = |resource| outcome(resource, Err(error.clone()));
            resources.iter().map(failed).collect()
        }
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
    let invalid = |text: &str| Some(Err(refusal(ErrorCode::InvalidRequest, text)));
    match (kind, name) {
        (BROKER, "") => set.find_map(|config| of_node(node, &config.name)).map(Err),
        (BROKER | BROKER_LOGGER, _) if name.parse() != Ok(client.local_node().node_id().0) => {
            let own = client.local_node().node_id();
            invalid(&format!(
                "settings of broker {name:?} are not here: this is broker {own}"
            ))
        }
        (BROKER, _) => Some(set.next().map_or(Ok(()), |config| Err(of_broker(node, &config.name)))),
        (BROKER_LOGGER, _) if set.next().is_some() => {
            invalid("log levels are read when a node starts: set log_level in the node's own settings")
        }
        (CLIENT_METRICS, _) if set.next().is_some() => invalid("brokers do not collect metrics of clients"),
        (BROKER_LOGGER | CLIENT_METRICS, _) => Some(Ok(())),
        _ => None,
    }
}

/// Returns why a setting cannot be changed at run time, if it is one of a node's own settings.
fn of_node(node: &[NodeSetting], name: &str) -> Option<RequestError> {
    if RATES.contains(&name) {
        let text = "replication rates cannot be set at run time: catch_up_bytes_per_second_max in a node's own \
                    settings limits what it catches up with";
        return Some(refusal(ErrorCode::InvalidRequest, text));
    }
    // Settings files use underscores in names, Kafka uses dots.
    let dotted = name.replace('_', ".");
    let known = node.iter().find(|setting| setting.name == dotted)?;
    let text = format!(
        "{} is read when a node starts: set it in the node's own settings",
        known.name
    );
    Some(refusal(ErrorCode::InvalidRequest, text))
}

/// Returns why a setting cannot be set for a single broker.
fn of_broker(node: &[NodeSetting], name: &str) -> RequestError {
    if let Some(refusal) = of_node(node, name) {
        return refusal;
    }
    if cluster_setting(name).is_some() {
        let text = format!("{name} is the same for all brokers: set it for BROKER with an empty name");
        return refusal(ErrorCode::InvalidRequest, text);
    }
    let nearest = suggest::nearest(name, node.iter().map(|setting| setting.name.as_str()));
    let text = format!("a broker has no setting {name}{}", suggest::did_you_mean(nearest));
    refusal(ErrorCode::InvalidConfig, text)
}
