//! The settings of topics and brokers.

use std::collections::BTreeMap;

use axum::extract::Path;
use axum::routing::{get, patch};
use axum::{Extension, Json, Router};
use klamm_client::admin::{AlterConfig, ConfigEntry, ConfigResource, ConfigSource};
use klamm_client::{Client, NodeId};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::Shared;
use crate::cluster::broker;
use crate::input::Posted;
use crate::refusal::{Refusal, needs};

pub fn routes() -> Router<Shared> {
    Router::new()
        .route("/api/topics/{topic}/settings", get(of_topic).patch(change_topic))
        .route("/api/brokers/{id}/settings", get(of_broker).patch(change_broker))
        .route("/api/cluster/settings", patch(change_cluster))
}

async fn of_topic(Extension(client): Extension<Client>, Path(topic): Path<String>) -> Result<Json<Value>, Refusal> {
    read(&client, ConfigResource::Topic(topic)).await
}

async fn of_broker(Extension(client): Extension<Client>, Path(id): Path<i32>) -> Result<Json<Value>, Refusal> {
    read(&client, ConfigResource::Broker(broker(&client, id).await?.id)).await
}

async fn read(client: &Client, resource: ConfigResource) -> Result<Json<Value>, Refusal> {
    let entries = client
        .admin()
        .describe_configs(&resource)
        .await
        .map_err(needs("DescribeConfigs"))?;
    let settings = entries.iter().map(|entry| setting(entry, &resource));
    Ok(Json(json!({"settings": settings.collect::<Vec<_>>()})))
}

fn setting(entry: &ConfigEntry, resource: &ConfigResource) -> Value {
    let is_default = match resource {
        // What applies to all topics is the default of each.
        ConfigResource::Topic(_) => entry.source != ConfigSource::Topic,
        ConfigResource::Broker(_) | ConfigResource::ClusterDefaults => entry.source == ConfigSource::BuiltIn,
    };
    json!({
        "name": entry.name,
        "value": entry.value,
        "source": match entry.source {
            ConfigSource::Topic => "topic",
            ConfigSource::Broker => "broker",
            ConfigSource::ClusterDefault => "all brokers",
            ConfigSource::BrokerFile => "file of the broker",
            ConfigSource::BuiltIn => "built in",
            ConfigSource::Other(_) => "other",
        },
        "isDefault": is_default,
        "readOnly": entry.read_only,
        "sensitive": entry.sensitive,
        "description": entry.documentation,
    })
}

#[derive(Deserialize)]
struct Changes {
    #[serde(default)]
    set: BTreeMap<String, String>,
    /// Back to the default.
    #[serde(default)]
    reset: Vec<String>,
}

async fn change_topic(
    Extension(client): Extension<Client>,
    Path(topic): Path<String>,
    Posted(changes): Posted<Changes>,
) -> Result<Json<Value>, Refusal> {
    change(&client, ConfigResource::Topic(topic), changes).await
}

async fn change_broker(
    Extension(client): Extension<Client>,
    Path(id): Path<i32>,
    Posted(changes): Posted<Changes>,
) -> Result<Json<Value>, Refusal> {
    change(&client, ConfigResource::Broker(NodeId(id)), changes).await
}

async fn change_cluster(
    Extension(client): Extension<Client>,
    Posted(changes): Posted<Changes>,
) -> Result<Json<Value>, Refusal> {
    change(&client, ConfigResource::ClusterDefaults, changes).await
}

async fn change(client: &Client, resource: ConfigResource, changes: Changes) -> Result<Json<Value>, Refusal> {
    let set = changes
        .set
        .into_iter()
        .map(|(name, value)| AlterConfig::Set { name, value });
    let reset = changes.reset.into_iter().map(|name| AlterConfig::Delete { name });
    let changes: Vec<AlterConfig> = set.chain(reset).collect();
    if changes.is_empty() {
        return Err(Refusal::bad("The request changes no settings"));
    }
    let changed = client.admin().alter_configs(&resource, &changes).await;
    changed.map_err(needs("AlterConfigs"))?;
    Ok(Json(json!({})))
}
