//! The quotas of users, client ids and IP addresses.

use std::collections::BTreeMap;

use axum::routing::get;
use axum::{Extension, Json, Router};
use klamm_client::Client;
use klamm_client::admin::{QuotaEntity, QuotaName};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::Shared;
use crate::input::Posted;
use crate::refusal::{Refusal, needs};

pub fn routes() -> Router<Shared> {
    Router::new().route("/api/quotas", get(list).patch(change))
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
enum Part {
    User,
    ClientId,
    Ip,
}

#[derive(Deserialize)]
struct Changes {
    /// A null name selects the default.
    entity: BTreeMap<Part, Option<String>>,
    /// A null value removes the quota.
    values: BTreeMap<String, Option<f64>>,
}

async fn list(Extension(client): Extension<Client>) -> Result<Json<Value>, Refusal> {
    let quotas = client
        .admin()
        .describe_quotas()
        .await
        .map_err(needs("DescribeConfigs"))?;
    let rows = quotas.into_iter().map(|quota| {
        let QuotaEntity { user, client_id, ip } = quota.entity;
        let parts = [(Part::User, user), (Part::ClientId, client_id), (Part::Ip, ip)];
        let named = parts.into_iter().filter_map(|(part, name)| match name? {
            QuotaName::Default => Some((part, None)),
            QuotaName::Exact(name) => Some((part, Some(name))),
        });
        json!({"entity": named.collect::<BTreeMap<_, _>>(), "values": quota.values})
    });
    Ok(Json(json!({"quotas": rows.collect::<Vec<_>>()})))
}

async fn change(
    Extension(client): Extension<Client>,
    Posted(mut changes): Posted<Changes>,
) -> Result<Json<Value>, Refusal> {
    let mut name = |part| {
        Some(
            changes
                .entity
                .remove(&part)?
                .map_or(QuotaName::Default, QuotaName::Exact),
        )
    };
    let entity = QuotaEntity {
        user: name(Part::User),
        client_id: name(Part::ClientId),
        ip: name(Part::Ip),
    };
    let values: Vec<_> = changes
        .values
        .iter()
        .map(|(key, value)| (key.as_str(), *value))
        .collect();
    client
        .admin()
        .alter_quotas(&entity, &values)
        .await
        .map_err(needs("AlterConfigs"))?;
    Ok(Json(json!({})))
}
