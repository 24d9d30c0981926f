//! Reads and changes the settings of topics, brokers and groups.

use klamm_types::NodeId;
use klamm_wire::describe_configs_request::DescribeConfigsResource;
use klamm_wire::describe_configs_response::DescribeConfigsResourceResult;
use klamm_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_wire::{ApiKey, DescribeConfigsRequest, IncrementalAlterConfigsRequest};

use super::{Admin, AdminError, AnyRequest, Kind, accept, decode, required};
use crate::error::RequestError;
use crate::net::Reply;

/// Kafka's resource type for broker settings.
const BROKER: i8 = 4;

/// What the settings belong to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ConfigResource {
    Topic(String),
    /// One broker's own settings. Requests go to that broker, or to another one to change a fenced broker's settings.
    Broker(NodeId),
    /// The defaults for all brokers, stored by the cluster.
    ClusterDefaults,
}

/// A resource in the form that requests need.
struct Asked {
    kind: i8,
    name: String,
    /// The only broker that can answer, if there is one.
    node: Option<NodeId>,
    /// The name in error messages.
    shown: String,
}

impl Asked {
    fn of(resource: &ConfigResource) -> Asked {
        let (kind, name, node, shown) = match resource {
            ConfigResource::Topic(name) => (2, name.clone(), None, format!("topic {name}")),
            ConfigResource::Broker(node) => (BROKER, node.to_string(), Some(*node), format!("broker {node}")),
            ConfigResource::ClusterDefaults => (BROKER, String::new(), None, "the cluster".to_owned()),
        };
        Asked {
            kind,
            name,
            node,
            shown,
        }
    }

    fn loggers(node: NodeId) -> Asked {
        Asked {
            kind: 8,
            shown: format!("the loggers of broker {node}"),
            ..Asked::of(&ConfigResource::Broker(node))
        }
    }

    fn group(name: &str) -> Asked {
        Asked {
            kind: 32,
            name: name.to_owned(),
            node: None,
            shown: format!("group {name}"),
        }
    }
}

/// Where a value comes from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigSource {
    Topic,
    Broker,
    ClusterDefault,
    BrokerFile,
    BuiltIn,
    /// The number of a source that this client does not know.
    Other(i8),
}

impl ConfigSource {
    fn from_wire(number: i8) -> ConfigSource {
        match number {
            1 => ConfigSource::Topic,
            2 => ConfigSource::Broker,
            3 => ConfigSource::ClusterDefault,
            4 => ConfigSource::BrokerFile,
            5 => ConfigSource::BuiltIn,
            other => ConfigSource::Other(other),
        }
    }
}

/// The type of a setting.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ConfigValueType {
    Unknown,
    Boolean,
    String,
    Int,
    Short,
    Long,
    Double,
    List,
    Class,
    Password,
}

impl ConfigValueType {
    fn from_wire(number: i8) -> ConfigValueType {
        use ConfigValueType::*;
        const BY_NUMBER: [ConfigValueType; 10] = [
            Unknown, Boolean, String, Int, Short, Long, Double, List, Class, Password,
        ];
        usize::try_from(number)
            .ok()
            .and_then(|index| BY_NUMBER.get(index).copied())
            .unwrap_or(Unknown)
    }
}

/// A setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigEntry {
    pub name: String,
    /// `None` if it is not set, or hidden because it is a secret.
    pub value: Option<String>,
    pub source: ConfigSource,
    pub read_only: bool,
    pub sensitive: bool,
    pub value_type: ConfigValueType,
    /// The values from all sources, in order of precedence.
    pub synonyms: Vec<ConfigSynonym>,
    pub documentation: Option<String>,
}

/// The value of a setting from one source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigSynonym {
    pub name: String,
    pub value: Option<String>,
    pub source: ConfigSource,
}

/// A change of one setting.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlterConfig {
    Set {
        name: String,
        value: String,
    },
    /// Resets the setting to its default.
    Delete {
        name: String,
    },
    /// Adds an entry to a list.
    Append {
        name: String,
        value: String,
    },
    /// Removes an entry from a list.
    Subtract {
        name: String,
        value: String,
    },
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Apply,
    Validate,
}

impl AlterConfig {
    fn to_wire(&self) -> AlterableConfig<'_> {
        let (name, config_operation, value) = match self {
            AlterConfig::Set { name, value } => (name, 0, Some(value.as_str())),
            AlterConfig::Delete { name } => (name, 1, None),
            AlterConfig::Append { name, value } => (name, 2, Some(value.as_str())),
            AlterConfig::Subtract { name, value } => (name, 3, Some(value.as_str())),
        };
        AlterableConfig {
            name,
            config_operation,
            value,
        }
    }
}

impl Admin {
    /// All settings of a resource, with their values and sources.
    ///
    /// # Errors
    /// The resource is unknown, or the cluster can't be reached.
    pub async fn describe_configs(&self, resource: &ConfigResource) -> Result<Vec<ConfigEntry>, AdminError> {
        self.describe(Asked::of(resource)).await
    }

    /// Changes some settings and keeps the others.
    ///
    /// # Errors
    /// A setting is unknown, its value is refused (`INVALID_CONFIG`), or the cluster can't be reached.
    pub async fn alter_configs(&self, resource: &ConfigResource, changes: &[AlterConfig]) -> Result<(), AdminError> {
        let mut asked = Asked::of(resource);
        if let Some(node) = asked.node
            && let Ok(cluster) = self.describe_cluster().await
            && cluster.brokers.iter().any(|broker| broker.id == node && broker.fenced)
        {
            asked.node = None;
        }
        self.alter(asked, changes, Mode::Apply).await
    }

    /// Checks whether [`Admin::alter_configs`] would accept these changes, without making them.
    ///
    /// # Errors
    /// As for [`Admin::alter_configs`].
    pub async fn validate_configs(&self, resource: &ConfigResource, changes: &[AlterConfig]) -> Result<(), AdminError> {
        self.alter(Asked::of(resource), changes, Mode::Validate).await
    }

    /// The loggers of a broker, with their levels as values.
    ///
    /// # Errors
    /// The broker can't be reached.
    pub async fn describe_loggers(&self, broker: NodeId) -> Result<Vec<ConfigEntry>, AdminError> {
        self.describe(Asked::loggers(broker)).await
    }

    /// Changes the levels of a broker's loggers until the broker restarts.
    ///
    /// # Errors
    /// A logger or level is unknown (`INVALID_CONFIG`), or the broker can't be reached.
    pub async fn alter_loggers(&self, broker: NodeId, changes: &[AlterConfig]) -> Result<(), AdminError> {
        self.alter(Asked::loggers(broker), changes, Mode::Apply).await
    }

    /// All settings of a group, such as `consumer.session.timeout.ms`, whether or not the group exists. Settings of the
    /// group itself have the source `ConfigSource::Other(8)`. The others are those with which its coordinator was
    /// started.
    ///
    /// # Errors
    /// The cluster can't be reached, or does not support group settings (Kafka before 4.0).
    pub async fn describe_group_configs(&self, group: &str) -> Result<Vec<ConfigEntry>, AdminError> {
        self.describe(Asked::group(group)).await
    }

    /// Changes some settings of a group and keeps the others.
    ///
    /// # Errors
    /// A setting is unknown, its value is refused (`INVALID_CONFIG`), or the cluster can't be reached.
    pub async fn alter_group_configs(&self, group: &str, changes: &[AlterConfig]) -> Result<(), AdminError> {
        self.alter(Asked::group(group), changes, Mode::Apply).await
    }

    /// Checks whether [`Admin::alter_group_configs`] would accept these changes, without making them.
    ///
    /// # Errors
    /// As for [`Admin::alter_group_configs`].
    pub async fn validate_group_configs(&self, group: &str, changes: &[AlterConfig]) -> Result<(), AdminError> {
        self.alter(Asked::group(group), changes, Mode::Validate).await
    }

    /// Changes a broker's setting through any broker, because that broker may not respond.
    pub(super) async fn alter_from_anywhere(&self, broker: NodeId, change: AlterConfig) -> Result<(), AdminError> {
        let asked = Asked {
            node: None,
            ..Asked::of(&ConfigResource::Broker(broker))
        };
        self.alter(asked, &[change], Mode::Apply).await
    }

    async fn describe(&self, asked: Asked) -> Result<Vec<ConfigEntry>, AdminError> {
        let resource = DescribeConfigsResource {
            resource_type: asked.kind,
            resource_name: &asked.name,
            configuration_keys: None,
        };
        let request = DescribeConfigsRequest {
            resources: vec![resource],
            include_synonyms: true,
            include_documentation: true,
        };
        let reply = self.call_about(&asked, Kind::Read, &request).await?;
        let response = decode::<DescribeConfigsRequest<'_>>(&reply)?;
        let result = required(response.results.first(), ApiKey::DescribeConfigs, &asked.name)?;
        accept(
            &format!("describing settings of {}", asked.shown),
            result.error_code,
            result.error_message,
        )?;
        Ok(result.configs.iter().map(entry).collect())
    }

    /// Only a node itself knows its own settings.
    async fn call_about(&self, asked: &Asked, kind: Kind, request: &dyn AnyRequest) -> Result<Reply, AdminError> {
        match asked.node {
            Some(node) => self.call_node(node, request).await,
            None => self.call_any(kind, request).await,
        }
    }

    async fn alter(&self, asked: Asked, changes: &[AlterConfig], mode: Mode) -> Result<(), AdminError> {
        let resource = AlterConfigsResource {
            resource_type: asked.kind,
            resource_name: &asked.name,
            configs: changes.iter().map(AlterConfig::to_wire).collect(),
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: mode == Mode::Validate,
        };
        let reply = match self.call_about(&asked, Kind::Change, &request).await {
            // In Klamm, any broker can change the settings of a broker that is down.
            Err(AdminError::Request {
                cause: RequestError::UnknownBroker { .. },
                ..
            }) if asked.kind == BROKER => self.call_any(Kind::Change, &request).await?,
            other => other?,
        };
        let response = decode::<IncrementalAlterConfigsRequest<'_>>(&reply)?;
        let result = required(response.responses.first(), ApiKey::IncrementalAlterConfigs, &asked.name)?;
        accept(
            &format!("changing settings of {}", asked.shown),
            result.error_code,
            result.error_message,
        )
    }
}

fn entry(config: &DescribeConfigsResourceResult<'_>) -> ConfigEntry {
    let synonyms = config.synonyms.iter().map(|synonym| ConfigSynonym {
        name: synonym.name.to_owned(),
        value: synonym.value.map(str::to_owned),
        source: ConfigSource::from_wire(synonym.source),
    });
    ConfigEntry {
        name: config.name.to_owned(),
        value: config.value.map(str::to_owned),
        source: ConfigSource::from_wire(config.config_source),
        read_only: config.read_only,
        sensitive: config.is_sensitive,
        value_type: ConfigValueType::from_wire(config.config_type),
        synonyms: synonyms.collect(),
        documentation: config.documentation.filter(|text| !text.is_empty()).map(str::to_owned),
    }
}
