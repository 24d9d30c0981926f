//! The commands that use the Kafka protocol, through the client library. They work with any Kafka cluster.

pub mod acl;
pub mod bench;
pub mod cluster;
pub mod config;
pub mod consume;
pub mod deadletter;
pub mod doctor;
pub mod group;
pub mod produce;
pub mod quorum;
mod registry;
pub mod schema;
pub mod top;
pub mod topic;
pub mod transaction;
mod upgrade;
pub mod user;
pub mod verify;

use std::time::Duration;

use klamm_client::admin::AdminError;
use klamm_client::{Client, ClientConfig, ErrorCode, Security};

use crate::Common;
use crate::failure::Failure;

/// The client configuration for the common flags.
pub fn client_config(common: &Common) -> ClientConfig {
    let timeout = Duration::from_secs(common.timeout.max(1));
    ClientConfig {
        client_id: "klamm-cli".to_owned(),
        api_timeout: timeout,
        request_timeout: timeout.min(Duration::from_secs(30)),
        auto_create_topics: false,
        ..ClientConfig::new(common.bootstrap())
    }
}

/// TLS and login for the common flags.
pub fn security(common: &Common) -> Result<Security, Failure> {
    match &common.command_config {
        Some(config) => Ok(config.security()?),
        None => Ok(Security::default()),
    }
}

/// Connects to the cluster. The error names the bootstrap addresses.
pub async fn connect(common: &Common) -> Result<Client, Failure> {
    connect_with(common, client_config(common)).await
}

/// Connects with automatic topic creation, if the cluster allows it.
pub async fn connect_creating(common: &Common) -> Result<Client, Failure> {
    connect_with(
        common,
        ClientConfig {
            auto_create_topics: true,
            ..client_config(common)
        },
    )
    .await
}

async fn connect_with(common: &Common, config: ClientConfig) -> Result<Client, Failure> {
    Client::connect_with(config, security(common)?).await.map_err(|error| {
        let doing = format!("connecting to {}", common.bootstrap());
        Failure::from(anyhow::Error::new(error).context(doing))
    })
}

/// How long after the first answer a broker is asked again whether a topic exists. With Kafka, brokers learn of a new
/// topic a little later than whoever created it.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(300);

/// Fails if there is no such topic, instead of waiting for it as the client library does.
pub async fn ensure_topic(client: &Client, topic: &str) -> Result<(), Failure> {
    match is_missing(client, topic).await? {
        true => Err(Failure::new(Failure::REFUSED, anyhow::anyhow!(not_found(topic)))),
        false => Ok(()),
    }
}

pub fn not_found(topic: &str) -> String {
    format!("topic \"{topic}\" was not found; create it with `klamm topic create {topic}`")
}

/// Whether a broker says twice that there is no such topic.
pub async fn is_missing(client: &Client, topic: &str) -> Result<bool, Failure> {
    let admin = client.admin();
    for pause in [ASK_AGAIN_AFTER, Duration::ZERO] {
        match admin.describe_topic(topic).await {
            Err(AdminError::Refused {
                code: ErrorCode::UnknownTopicOrPartition,
                ..
            }) => {
                tokio::time::sleep(pause).await;
            }
            // A new topic has no leader yet, for which the client waits.
            Err(AdminError::Refused { code, .. }) if code.is_retriable() => return Ok(false),
            other => return Ok(other.map(|_| false)?),
        }
    }
    Ok(true)
}

/// Combines the outcomes of several attempts. The message lists every failure; the exit code is that of the first.
pub fn all_tried(outcomes: impl IntoIterator<Item = Result<(), AdminError>>) -> Result<(), Failure> {
    let mut failures = outcomes.into_iter().filter_map(Result::err).map(Failure::from);
    let Some(first) = failures.next() else { return Ok(()) };
    let mut text = first.to_string();
    for failure in failures {
        text = format!("{text}; {failure}");
    }
    Err(Failure::new(first.code, anyhow::anyhow!(text)))
}

/// Parses a `KEY=VALUE` flag.
pub fn key_value(text: &str) -> Result<(String, String), String> {
    let (key, value) = text.split_once('=').ok_or("expected KEY=VALUE")?;
    if key.is_empty() {
        return Err("expected KEY=VALUE".to_owned());
    }
    Ok((key.to_owned(), value.to_owned()))
}

/// Formats node ids as a comma-separated list.
pub fn nodes(list: &[klamm_types::NodeId]) -> String {
    list.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}
