//! Quotas of users, client ids and IP addresses.

use std::collections::BTreeMap;
use std::fmt;

use klamm_wire::alter_client_quotas_request::{EntityData, EntryData, OpData};
use klamm_wire::{AlterClientQuotasRequest, ApiKey, DescribeClientQuotasRequest, Float64};

use super::{Admin, AdminError, Kind, accept, decode, required};

const USER: &str = "user";
const CLIENT_ID: &str = "client-id";
const IP: &str = "ip";

/// The subject of a quota: a user, a client id, a user's client id, or an IP address.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct QuotaEntity {
    /// The principal's name, without `User:`.
    pub user: Option<QuotaName>,
    pub client_id: Option<QuotaName>,
    /// An address cannot be combined with a user or a client id.
    pub ip: Option<QuotaName>,
}

/// One part of a [`QuotaEntity`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum QuotaName {
    /// Matches every name that has no quota of its own.
    Default,
    Exact(String),
}

/// The quotas that are set for one entity.
#[derive(Clone, Debug, PartialEq)]
#[non_exhaustive]
pub struct QuotaDescription {
    pub entity: QuotaEntity,
    /// The values by Kafka's keys, such as `producer_byte_rate`.
    pub values: BTreeMap<String, f64>,
}

impl Admin {
    /// Lists all quotas, sorted by entity. [`Admin::alter_quotas`] has an example.
    ///
    /// # Errors
    /// The cluster is unreachable, or the user lacks `DescribeConfigs` on it (`CLUSTER_AUTHORIZATION_FAILED`).
    pub async fn describe_quotas(&self) -> Result<Vec<QuotaDescription>, AdminError> {
        let reply = self
            .call_any(Kind::Read, &DescribeClientQuotasRequest::default())
            .await?;
        let response = decode::<DescribeClientQuotasRequest<'_>>(&reply)?;
        accept("describing quotas", response.error_code, response.error_message)?;
        let mut quotas = Vec::new();
        for entry in response.entries.iter().flatten() {
            let name = |entity_type| {
                let part = entry.entity.iter().find(|part| part.entity_type == entity_type)?;
                Some(part.entity_name.map_or(QuotaName::Default, QuotaName::from))
            };
            let values = entry.values.iter().map(|quota| (quota.key.to_owned(), quota.value.0));
            quotas.push(QuotaDescription {
                entity: QuotaEntity {
                    user: name(USER),
                    client_id: name(CLIENT_ID),
                    ip: name(IP),
                },
                values: values.collect(),
            });
        }
        quotas.sort_by(|one, other| one.entity.cmp(&other.entity));
        Ok(quotas)
    }

    /// Sets quotas of an entity, and removes those whose value is `None`. The entity keeps its other quotas.
    ///
    /// The keys are `producer_byte_rate`, `consumer_byte_rate`, `request_percentage` and `controller_mutation_rate` for
    /// users and client ids, and `connection_creation_rate` for IP addresses.
    ///
    /// ```
    /// use klamm_client::admin::QuotaEntity;
    /// use klamm_client::Client;
    ///
    /// # tokio::runtime::Runtime::new()?.block_on(async {
    /// let cluster = klamm_testkit::Cluster::start().await?;
    /// let admin = Client::builder(cluster.bootstrap()).connect().await?.admin();
    /// let alice = QuotaEntity { user: Some("alice".into()), ..QuotaEntity::default() };
    /// admin.alter_quotas(&alice, &[("producer_byte_rate", Some(1e6))]).await?;
    /// assert_eq!(admin.describe_quotas().await?[0].entity, alice);
    /// # cluster.stop().await;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// # })?;
    /// # Ok::<(), Box<dyn std::error::Error>>(())
    /// ```
    ///
    /// # Errors
    /// The entity, a key or a value is invalid (`INVALID_REQUEST`), or the cluster is unreachable or refuses.
    pub async fn alter_quotas(&self, entity: &QuotaEntity, changes: &[(&str, Option<f64>)]) -> Result<(), AdminError> {
        let parts = entity.parts().map(|(entity_type, name)| EntityData {
            entity_type,
            entity_name: match name {
                QuotaName::Default => None,
                QuotaName::Exact(name) => Some(name),
            },
        });
        let ops = changes.iter().map(|&(key, value)| OpData {
            key,
            value: Float64(value.unwrap_or_default()),
            remove: value.is_none(),
        });
        let request = AlterClientQuotasRequest {
            entries: vec![EntryData {
                entity: parts.collect(),
                ops: ops.collect(),
            }],
            validate_only: false,
        };
        let reply = self.call_any(Kind::Change, &request).await?;
        let response = decode::<AlterClientQuotasRequest<'_>>(&reply)?;
        let result = required(response.entries.first(), ApiKey::AlterClientQuotas, "the entity")?;
        accept(
            &format!("changing the quotas of {entity}"),
            result.error_code,
            result.error_message,
        )
    }
}

impl QuotaEntity {
    fn parts(&self) -> impl Iterator<Item = (&'static str, &QuotaName)> {
        let parts = [(USER, &self.user), (CLIENT_ID, &self.client_id), (IP, &self.ip)];
        parts
            .into_iter()
            .filter_map(|(entity_type, name)| Some((entity_type, name.as_ref()?)))
    }
}

impl From<&str> for QuotaName {
    fn from(name: &str) -> QuotaName {
        QuotaName::Exact(name.to_owned())
    }
}

/// For example, `user=alice, client-id=<default>`.
impl fmt::Display for QuotaEntity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = self.parts().map(|(entity_type, name)| format!("{entity_type}={name}"));
        f.write_str(&parts.collect::<Vec<_>>().join(", "))
    }
}

impl fmt::Display for QuotaName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            QuotaName::Default => "<default>",
            QuotaName::Exact(name) => name,
        })
    }
}
