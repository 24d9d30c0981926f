//! Checks that an HTTP port belongs to the cluster of `--bootstrap`. Another cluster may have the default port.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use klamm_client::{Client, ClientConfig, MetadataError, Security};
use klamm_http_client as http;
use tokio::time::timeout;

use crate::commands::{client_config, security};
use crate::failure::Failure;
use crate::target::Target;
use crate::why::SECOND_ANSWER_MAX;
use crate::{Common, output};

/// How long a command that also works without brokers waits for them.
const BROKERS_MAX: Duration = Duration::from_secs(2);
/// The routes that name the cluster. The first needs a permission, and the second needs the registry.
const ID_ROUTES: [(&str, &str); 2] = [
    ("/status", "/cluster_id"),
    ("/v1/metadata/id", "/scope/clusters/kafka-cluster"),
];

/// A check that has yet to run.
pub struct SameCluster {
    http: http::Client,
    addresses: Vec<String>,
    config: ClientConfig,
    security: Security,
    is_bootstrap_given: bool,
    /// The flag, variable or profile that names the brokers.
    source: String,
}

impl SameCluster {
    pub fn new(common: &Common, http: http::Client, addresses: Vec<String>) -> Result<SameCluster, Failure> {
        Ok(SameCluster {
            http,
            addresses,
            config: client_config(common),
            security: security(common)?,
            is_bootstrap_given: common.given_bootstrap().is_some(),
            source: common.target.as_ref().map_or("--bootstrap".to_owned(), Target::source),
        })
    }

    /// Histories and metadata backups must also be available while no broker responds, so that case gets only a warning.
    pub async fn check_nodes(&self) -> Result<(), Failure> {
        let found = self.ids_at_ports().await;
        let Some((address, id)) = found.first() else {
            return Ok(());
        };
        if let Ok(Ok(client)) = timeout(BROKERS_MAX, self.connect()).await {
            return self.compare(&client, &found, "--http HOST:PORT");
        }
        if self.is_bootstrap_given {
            output::note(format_args!(
                "warning: no broker of {} confirms that cluster {id} at {address} is the right one",
                self.source
            ));
        }
        Ok(())
    }

    /// A mistyped `--bootstrap` must not change the schemas of another cluster.
    pub async fn check_registry(&self) -> Result<(), Failure> {
        let found = self.ids_at_ports().await;
        if found.is_empty() {
            return Ok(());
        }
        let client = if self.is_bootstrap_given {
            let doing = "finding the registry's cluster (use --registry URL to do without brokers)";
            Some(
                self.connect()
                    .await
                    .map_err(|error| Failure::new(Failure::UNREACHABLE, anyhow::Error::new(error).context(doing)))?,
            )
        } else {
            timeout(BROKERS_MAX, self.connect()).await.ok().and_then(Result::ok)
        };
        client.map_or(Ok(()), |client| self.compare(&client, &found, "--registry URL"))
    }

    async fn connect(&self) -> Result<Client, MetadataError> {
        Client::connect_with(self.config.clone(), self.security.clone()).await
    }

    /// The addresses that respond, each with its cluster's id.
    async fn ids_at_ports(&self) -> Vec<(&str, String)> {
        let mut asked: FuturesUnordered<_> = self.addresses.iter().map(|address| self.id_at(address)).collect();
        let (mut found, mut wait_max) = (Vec::new(), self.config.api_timeout);
        while let Ok(Some(answer)) = timeout(wait_max, asked.next()).await {
            if let Some(answer) = answer {
                found.push(answer);
                wait_max = SECOND_ANSWER_MAX;
            }
        }
        found
    }

    async fn id_at<'a>(&self, address: &'a str) -> Option<(&'a str, String)> {
        for (path, pointer) in ID_ROUTES {
            let body = match self.http.get(address, path).await {
                Err(error)
                    if error
                        .downcast_ref::<http::Refused>()
                        .is_some_and(|refused| refused.status == 403) =>
                {
                    continue;
                }
                body => body.ok()?,
            };
            let body: serde_json::Value = serde_json::from_slice(&body).ok()?;
            return Some((address, body.pointer(pointer)?.as_str()?.to_owned()));
        }
        None
    }

    fn compare(&self, client: &Client, found: &[(&str, String)], flag: &str) -> Result<(), Failure> {
        if let Some(wanted) = client.cluster().cluster_id.as_deref()
            && let Some((address, other)) = found.iter().find(|(_, id)| id != wanted)
        {
            return Err(Failure::usage(format!(
                "the HTTP port belongs to cluster {other} at {address}, but {} names cluster {wanted}; give that \
                 cluster's port with {flag}",
                self.source
            )));
        }
        Ok(())
    }
}
