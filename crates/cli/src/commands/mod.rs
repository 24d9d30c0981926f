//! The commands that use the Kafka protocol, through the client library. Apart from plans, mirrors and backups, they work
//! with any Kafka cluster.

pub mod acl;
pub mod backup;
pub mod bench;
pub mod bucket;
pub mod cluster;
pub mod config;
pub mod consume;
pub mod deadletter;
mod delete_records;
mod deleted_topics;
mod demotion;
mod disks;
pub mod doctor;
pub mod group;
pub mod log_offsets;
pub mod mirror;
pub mod moves;
pub mod plan;
pub mod position;
pub mod produce;
pub mod quorum;
pub mod quota;
pub mod registry;
pub mod schema;
pub mod scrub;
pub mod set_aside;
mod settings_args;
mod tiers;
pub mod top;
pub mod topic;
mod topic_args;
pub mod transaction;
mod upgrade;
pub mod user;
pub mod verify;

use std::io;
use std::time::Duration;

use klamm_client::admin::{AdminError, TopicDescription};
use klamm_client::{Client, ClientConfig, ErrorCode, Security, TopicPartition};
use tokio::net::{TcpStream, lookup_host};

use crate::Common;
use crate::failure::Failure;

/// The client configuration for the common flags.
pub fn client_config(common: &Common) -> ClientConfig {
    ClientConfig {
        client_id: "klamm-cli".to_owned(),
        api_timeout: common.timeout,
        request_timeout: common.timeout.min(Duration::from_secs(30)),
        auto_create_topics: false,
        ..ClientConfig::new(common.bootstrap())
    }
}

/// TLS and login from the profile or from `--command-config`.
pub fn security(common: &Common) -> Result<Security, Failure> {
    if let Some(profile) = common.selected_profile() {
        return Ok(profile.security.clone());
    }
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
    let bootstrap = common.bootstrap();
    tokio::select! {
        client = open(config, security(common)?) => client,
        true = all_refuse(bootstrap), if !common.waits_for_brokers() => Err(connection_refused(bootstrap)),
    }
}

/// Connects, retrying until the configured timeout.
pub async fn open(config: ClientConfig, security: Security) -> Result<Client, Failure> {
    let doing = format!("connecting to {}", config.bootstrap);
    let client = Client::connect_with(config, security).await;
    client.map_err(|error| anyhow::Error::new(error).context(doing).into())
}

pub fn connection_refused(bootstrap: &str) -> Failure {
    let hint = "Is a broker running there? `klamm dev` starts a local cluster";
    Failure::new(
        Failure::UNREACHABLE,
        anyhow::anyhow!("connecting to {bootstrap}: connection refused. {hint}"),
    )
}

/// The client's head start, which spares a healthy broker the extra connection of [`all_refuse`].
const PROBE_DELAY: Duration = Duration::from_millis(200);

/// Whether every bootstrap server refuses TCP connections.
pub async fn all_refuse(bootstrap: &str) -> bool {
    tokio::time::sleep(PROBE_DELAY).await;
    for server in bootstrap.split(',').map(str::trim).filter(|server| !server.is_empty()) {
        let has_port = server.contains(':') && !server.ends_with(']');
        let server = if has_port {
            server.to_owned()
        } else {
            format!("{server}:9092")
        };
        let mut refused = false;
        // `localhost` may also resolve to an IPv6 address that fails in another way.
        for address in lookup_host(server).await.into_iter().flatten() {
            match TcpStream::connect(address).await {
                Ok(_) => return false,
                Err(error) => refused |= error.kind() == io::ErrorKind::ConnectionRefused,
            }
        }
        if !refused {
            return false;
        }
    }
    true
}

/// The schema registry's topic. Commands treat it as internal; brokers do not, so that clients can mirror it.
pub const SCHEMAS_TOPIC: &str = "_schemas";

pub fn partitions_of(topic: &TopicDescription) -> impl Iterator<Item = TopicPartition> {
    topic
        .partitions
        .iter()
        .map(|one| TopicPartition::new(topic.name.as_str(), one.partition))
}

/// How long after the first answer a broker is asked again whether a topic exists. With Kafka, brokers learn of a new
/// topic a little later than whoever created it.
const ASK_AGAIN_AFTER: Duration = Duration::from_millis(300);

/// Fails if there is no such topic, instead of waiting for it as the client library does.
pub async fn ensure_topic(client: &Client, topic: &str) -> Result<(), Failure> {
    if is_missing(client, topic).await? {
        Err(Failure::new(Failure::REFUSED, anyhow::anyhow!(not_found(topic))))
    } else {
        Ok(())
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
pub fn all_tried<E: Into<Failure>>(outcomes: impl IntoIterator<Item = Result<(), E>>) -> Result<(), Failure> {
    let mut failures = outcomes.into_iter().filter_map(Result::err).map(E::into);
    let Some(first) = failures.next() else { return Ok(()) };
    let mut text = first.to_string();
    for failure in failures {
        text = format!("{}; {failure}", text.trim_end_matches('.'));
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

/// Node ids as numbers, for JSON output.
pub fn node_ids(list: &[klamm_types::NodeId]) -> Vec<i32> {
    list.iter().map(|node| node.0).collect()
}
