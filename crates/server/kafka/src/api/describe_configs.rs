//! DescribeConfigs (32) and ListConfigResources (74): the settings of a resource, and the resources that have settings.

use std::cell::LazyCell;

use klamm_broker::backend::NodeSetting;
use klamm_metadata::Image;
use klamm_metadata::access::Operation;
use klamm_metadata::config::{ConfigEntry, ConfigSource, ConfigSynonym, LOG_LEVEL};
use klamm_types::{ErrorCode, validate_topic_name};
use klamm_wire::describe_configs_request::{DescribeConfigsRequest, DescribeConfigsResource};
use klamm_wire::describe_configs_response::{
    DescribeConfigsResourceResult, DescribeConfigsResponse, DescribeConfigsResult, DescribeConfigsSynonym,
};
use klamm_wire::list_config_resources_request::ListConfigResourcesRequest;
use klamm_wire::list_config_resources_response::{ConfigResource, ListConfigResourcesResponse};

use crate::access::{Access, Resource};
use crate::context::Client;
use crate::net::request::{Answer, Request};

use super::alter_configs::{BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP, TOPIC};
use super::broker_configs::{self, BrokerEntry};
use super::brokers;
use super::limits::{merge_repeated, unite};

/// How many groups a request may describe. Every group name has settings, so the cluster's size is no limit.
const GROUPS_MAX: usize = 10_000;

/// All settings of one resource.
#[derive(Default)]
struct Settings {
    /// Settings that are the same on all brokers.
    shared: Vec<ConfigEntry>,
    /// Settings that may differ between brokers.
    node: Vec<BrokerEntry>,
}

/// Why a resource cannot be described.
struct Refusal {
    code: ErrorCode,
    text: String,
}

impl From<ErrorCode> for Refusal {
    fn from(code: ErrorCode) -> Refusal {
        Refusal {
            code,
            text: code.sentence().to_owned(),
        }
    }
}

/// The effective settings, their sources and their documentation.
///
/// Topics: all effective settings. BROKER with an empty name: the cluster's settings that were changed. BROKER with
/// this node's id: the broker's effective settings and the cluster's. BROKER_LOGGER: the level of each
/// logger. GROUP: all effective settings, whether or not the group exists.
pub(crate) fn describe(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let mut asked: DescribeConfigsRequest<'_> = request.decode(&body)?;
    merge_resources(&mut asked.resources);
    let access = client.access();
    let image = client.image();
    let node = LazyCell::new(|| client.local_node().node_settings());
    let mut groups = 0;
    let describe_one = |resource: &DescribeConfigsResource<'_>| {
        let named = (resource.resource_type, resource.resource_name);
        check(&access, Operation::DescribeConfigs, named)?;
        if resource.resource_type != GROUP || resource.resource_name.is_empty() {
            return settings_of(client, &image, resource);
        }
        groups += 1;
        if groups > GROUPS_MAX {
            return Err(invalid(format!("a request may describe at most {GROUPS_MAX} groups")));
        }
        Ok(group(client, &node, &image, resource.resource_name))
    };
    let described: Vec<Result<Settings, Refusal>> = asked.resources.iter().map(describe_one).collect();
    let results = asked.resources.iter().zip(&described).map(|(resource, described)| {
        let mut result = DescribeConfigsResult {
            error_message: Some(""),
            resource_type: resource.resource_type,
            resource_name: resource.resource_name,
            ..Default::default()
        };
        match described {
            Ok(settings) => result.configs = write(&asked, resource, settings),
            Err(refusal) => {
                result.error_code = refusal.code.code();
                result.error_message = Some(&refusal.text);
            }
        }
        result
    });
    let results = results.collect();
    request.answer(&DescribeConfigsResponse {
        results,
        ..Default::default()
    })
}

/// Leaves one entry for each resource, with all keys that were requested for it.
fn merge_resources(resources: &mut Vec<DescribeConfigsResource<'_>>) {
    for resource in resources.iter_mut() {
        // An empty list selects all keys, as null does.
        resource.configuration_keys.take_if(|keys| keys.is_empty());
    }
    merge_repeated(
        resources,
        |resource| ResourceKey::new(resource.resource_type, resource.resource_name),
        |first, repeated| unite(&mut first.configuration_keys, repeated.configuration_keys),
    );
}

/// Identifies a resource by its type and its name or node id. `1`, `01` and `+1` are the same broker.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ResourceKey<'a> {
    Node(i8, i32),
    Named(i8, &'a str),
}

impl<'a> ResourceKey<'a> {
    pub fn new(kind: i8, name: &'a str) -> Self {
        match (kind, name.parse()) {
            (BROKER | BROKER_LOGGER, Ok(node)) => ResourceKey::Node(kind, node),
            _ => ResourceKey::Named(kind, name),
        }
    }
}

/// Checks a permission for the settings of a resource. Types without settings are refused later.
pub(super) fn check(access: &Access<'_>, operation: Operation, (kind, name): (i8, &str)) -> Result<(), ErrorCode> {
    let resource = match kind {
        TOPIC => Resource::Topic(name),
        GROUP => Resource::Group(name),
        BROKER | BROKER_LOGGER | CLIENT_METRICS => Resource::Cluster,
        _ => return Ok(()),
    };
    access.check(operation, resource)
}

/// The settings of any resource other than a named group.
fn settings_of(client: &Client, image: &Image, resource: &DescribeConfigsResource<'_>) -> Result<Settings, Refusal> {
    let name = resource.resource_name;
    match (resource.resource_type, name) {
        (TOPIC, _) => topic(image, name),
        (BROKER, "") => Ok(Settings {
            shared: image.describe_cluster_defaults(),
            node: broker_configs::of_cluster(image),
        }),
        (BROKER | BROKER_LOGGER, _) if name.parse() != Ok(client.local_node().node_id().0) => {
            let own = client.local_node().node_id();
            Err(invalid(format!(
                "broker {own} cannot describe the settings of broker {name:?}"
            )))
        }
        (BROKER, _) => Ok(Settings {
            shared: image.describe_cluster(),
            node: broker_configs::of_broker(
                image,
                client.local_node().node_id(),
                &client.local_node().node_settings(),
                client.peer_state.is_klamm(),
            ),
        }),
        (BROKER_LOGGER, _) => Ok(Settings {
            node: loggers(client, image),
            ..Settings::default()
        }),
        (GROUP | CLIENT_METRICS, "") => Err(invalid("the name is empty".to_owned())),
        // Client metrics subscriptions are never accepted, so there are none.
        (CLIENT_METRICS, _) => Ok(Settings::default()),
        (kind, _) => Err(invalid(format!("settings are not supported for resource type {kind}"))),
    }
}

fn loggers(client: &Client, image: &Image) -> Vec<BrokerEntry> {
    let node = client.local_node();
    let at_start = || {
        node.node_settings()
            .into_iter()
            .find(|setting| setting.name == LOG_LEVEL)?
            .value
    };
    let filter = image.broker_value(node.node_id(), LOG_LEVEL).or_else(at_start);
    let levels = client
        .shared
        .logger_levels
        .borrow()
        .describe(&filter.unwrap_or_default());
    levels
        .into_iter()
        .map(|(name, level)| BrokerEntry::logger(name, level))
        .collect()
}

fn group(client: &Client, node: &[NodeSetting], image: &Image, name: &str) -> Settings {
    let of_node = |name: &str| {
        let setting = node.iter().find(|setting| setting.name == name)?;
        Some((setting.value.clone()?, setting.value == setting.default))
    };
    Settings {
        shared: image.describe_group(name, client.local_node().node_id(), of_node),
        ..Settings::default()
    }
}

fn topic(image: &Image, name: &str) -> Result<Settings, Refusal> {
    if let Err(error) = validate_topic_name(name) {
        return Err(Refusal {
            code: ErrorCode::InvalidTopicException,
            text: error.to_string(),
        });
    }
    if image.topic_by_name(name).is_none() {
        return Err(Refusal {
            code: ErrorCode::UnknownTopicOrPartition,
            text: String::new(),
        });
    }
    Ok(Settings {
        shared: image.describe_topic(name),
        node: Vec::new(),
    })
}

fn invalid(text: String) -> Refusal {
    Refusal {
        code: ErrorCode::InvalidRequest,
        text,
    }
}

/// The requested settings. Without keys, all are returned; unknown keys are left out.
fn write<'a>(
    asked: &DescribeConfigsRequest<'_>,
    resource: &DescribeConfigsResource<'_>,
    settings: &'a Settings,
) -> Vec<DescribeConfigsResourceResult<'a>> {
    let keys = resource.configuration_keys.as_deref().unwrap_or_default();
    let wanted = |name: &str| keys.is_empty() || keys.contains(&name);
    let shared = settings
        .shared
        .iter()
        .filter(|entry| wanted(entry.name))
        .map(|entry| shared_entry(asked, entry));
    let node = settings
        .node
        .iter()
        .filter(|entry| wanted(&entry.name))
        .map(|entry| node_entry(asked, entry));
    shared.chain(node).collect()
}

fn shared_entry<'a>(asked: &DescribeConfigsRequest<'_>, entry: &'a ConfigEntry) -> DescribeConfigsResourceResult<'a> {
    let synonym = |synonym: &'a ConfigSynonym| DescribeConfigsSynonym {
        name: synonym.name,
        value: Some(&synonym.value),
        source: synonym.source.number(),
    };
    DescribeConfigsResourceResult {
        name: entry.name,
        value: Some(&entry.value),
        read_only: false,
        config_source: entry.source.number(),
        is_sensitive: false,
        synonyms: if asked.include_synonyms {
            entry.synonyms.iter().map(synonym).collect()
        } else {
            Vec::new()
        },
        config_type: entry.kind.number(),
        documentation: asked.include_documentation.then_some(entry.doc),
    }
}

fn node_entry<'a>(asked: &DescribeConfigsRequest<'_>, entry: &'a BrokerEntry) -> DescribeConfigsResourceResult<'a> {
    let (value, source) = entry.values.first().unwrap_or(&(None, ConfigSource::Default));
    let has_synonyms = asked.include_synonyms && *source != ConfigSource::Logger;
    let synonyms = entry.values.iter().map(|(value, source)| DescribeConfigsSynonym {
        name: &entry.name,
        value: value.as_deref(),
        source: source.number(),
    });
    DescribeConfigsResourceResult {
        name: &entry.name,
        value: value.as_deref(),
        read_only: entry.read_only,
        config_source: source.number(),
        is_sensitive: entry.is_sensitive,
        synonyms: if has_synonyms { synonyms.collect() } else { Vec::new() },
        config_type: entry.kind,
        documentation: asked.include_documentation.then_some(entry.documentation.as_str()),
    }
}

const TYPES_FROM: i16 = 1;

/// Topics, brokers with their loggers, and groups with settings of their own. Version 0 only asks for client metrics
/// subscriptions, of which there are none.
pub(crate) fn list(client: &Client, request: &Request) -> Answer {
    let body = request.body();
    let asked: ListConfigResourcesRequest = request.decode(&body)?;
    if let Err(code) = client.access().check(Operation::DescribeConfigs, Resource::Cluster) {
        return request.answer(&ListConfigResourcesResponse {
            error_code: code.code(),
            ..Default::default()
        });
    }
    let known = [TOPIC, BROKER, BROKER_LOGGER, CLIENT_METRICS, GROUP];
    if asked.resource_types.iter().any(|kind| !known.contains(kind)) {
        return request.answer(&ListConfigResourcesResponse {
            error_code: ErrorCode::UnsupportedVersion.code(),
            ..Default::default()
        });
    }
    let wanted = |kind| {
        request.version >= TYPES_FROM && (asked.resource_types.is_empty() || asked.resource_types.contains(&kind))
    };
    let image = client.image();
    let mut named: Vec<(i8, String)> = Vec::new();
    if wanted(TOPIC) {
        named.extend(image.live_topics().map(|topic| (TOPIC, topic.name.to_string())));
    }
    for kind in [BROKER, BROKER_LOGGER].into_iter().filter(|kind| wanted(*kind)) {
        let live = brokers::live(client, &image);
        named.extend(live.iter().map(|broker| (kind, broker.node.to_string())));
    }
    if wanted(GROUP) {
        named.extend(image.group_configs().map(|(group, _)| (GROUP, group.to_owned())));
    }
    let resources = named.iter().map(|(kind, name)| ConfigResource {
        resource_name: name,
        resource_type: *kind,
    });
    request.answer(&ListConfigResourcesResponse {
        config_resources: resources.collect(),
        ..Default::default()
    })
}
