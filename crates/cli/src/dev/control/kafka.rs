//! The Kafka client with which operations reach the cluster, and the requests that its admin API lacks.

use std::time::Duration;

use anyhow::{Context, ensure};
use klamm_client::admin::{AdminError, AlterConfig, ConfigResource};
use klamm_client::{Client, ClientConfig, ErrorCode, NodeId, RawConnection, Security};
use klamm_control::{Code, OWN_CLIENT_ID, Problem};
use klamm_wire::FindCoordinatorRequest;

use super::{Dev, Wait, explained, refused};
use crate::dev::nodes::READY_TIMEOUT;
use crate::dev::setup::REBALANCE_DELAY;

/// The metadata still lists a paused or cut-off node for a while, so the client must give up on it soon.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Lets the operation's own limit expire first, whose message says more.
const API_TIMEOUT_MARGIN: Duration = Duration::from_secs(1);
/// The last version of FindCoordinator that names a single key.
const SINGLE_KEY: i16 = 3;

/// Whose coordinator to find. The numbers are Kafka's.
#[derive(Clone, Copy)]
pub enum KeyType {
    Group = 0,
    Transaction = 1,
}

impl Dev {
    /// A new client, which has no stale metadata and no connections to nodes that have stalled since.
    pub(super) async fn client(&self, wait: &Wait) -> Result<Client, Problem> {
        self.connect(self.client_config(wait).await).await
    }

    /// Waits until a node is reachable.
    pub(super) async fn client_config(&self, wait: &Wait) -> ClientConfig {
        loop {
            let nodes = self.nodes.all().into_iter();
            let reachable = nodes.filter(|(_, process)| process.state().is_reachable());
            let addresses: Vec<String> = reachable.map(|(node, _)| node.kafka).collect();
            if !addresses.is_empty() {
                wait.note("the cluster did not respond");
                return ClientConfig {
                    client_id: OWN_CLIENT_ID.to_owned(),
                    connect_timeout: CONNECT_TIMEOUT,
                    request_timeout: REQUEST_TIMEOUT,
                    api_timeout: wait.timeout + API_TIMEOUT_MARGIN,
                    auto_create_topics: false,
                    ..ClientConfig::new(addresses.join(","))
                };
            }
            wait.pause("no node is reachable").await;
        }
    }

    pub(super) async fn connect(&self, config: ClientConfig) -> Result<Client, Problem> {
        let security = match &self.nodes.setup.security.properties_file {
            Some(path) => {
                Security::from_properties(&std::fs::read_to_string(path).map_err(refused)?).map_err(refused)?
            }
            None => Security::default(),
        };
        Client::connect_with(config, security).await.map_err(refused)
    }

    /// Sets the defaults for development, unless they are set already: groups don't wait for further members, because
    /// scripts often run a single consumer.
    pub async fn set_defaults(&self) -> anyhow::Result<()> {
        if self.nodes.setup.has_default(REBALANCE_DELAY) {
            return Ok(());
        }
        let wait = Wait::new(READY_TIMEOUT);
        let admin = wait.limit("connecting", self.client(&wait)).await?.admin();
        let cluster = ConfigResource::ClusterDefaults;
        let entries = admin.describe_configs(&cluster).await?;
        if entries.iter().any(|entry| entry.name == REBALANCE_DELAY) {
            return Ok(());
        }
        let change = AlterConfig::Set {
            name: REBALANCE_DELAY.to_owned(),
            value: "0".to_owned(),
        };
        Ok(admin.alter_configs(&cluster, &[change]).await?)
    }

    /// A single attempt.
    pub(super) async fn coordinator(&self, client: &Client, key_type: KeyType, key: &str) -> anyhow::Result<NodeId> {
        let anyone = client
            .cluster()
            .brokers
            .keys()
            .copied()
            .find(|broker| self.is_reachable(*broker));
        client.refresh();
        let connection = self
            .connection(client, anyone.context("no broker is reachable")?)
            .await?;
        let request = FindCoordinatorRequest {
            key,
            key_type: key_type as i8,
            ..Default::default()
        };
        let reply = connection.call(&request, SINGLE_KEY).await?;
        let found = reply.read::<FindCoordinatorRequest<'_>>()?;
        accept(found.error_code, &[])?;
        Ok(NodeId(found.node_id))
    }

    pub(super) async fn connection(&self, client: &Client, broker: NodeId) -> anyhow::Result<RawConnection> {
        ensure!(self.is_reachable(broker), "node {broker} is not reachable");
        client.refresh();
        let known = client.cluster().brokers.get(&broker).cloned();
        let known = known.with_context(|| format!("the metadata does not list node {broker}"))?;
        Ok(client.shared_raw(&known).await?)
    }

    pub(super) fn is_reachable(&self, node: NodeId) -> bool {
        self.nodes
            .get(node.0)
            .is_some_and(|(_, process)| process.state().is_reachable())
    }
}

/// Fails for an error code that is not `harmless`.
pub fn accept(code: i16, harmless: &[ErrorCode]) -> Result<(), ErrorCode> {
    match ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError) {
        code if code.is_error() && !harmless.contains(&code) => Err(code),
        _ => Ok(()),
    }
}

/// Waits for the next attempt, unless the cluster has refused this one for good.
pub async fn retry(error: anyhow::Error, wait: &Wait) -> Result<(), Problem> {
    if error
        .downcast_ref::<ErrorCode>()
        .is_some_and(|code| !code.is_retriable())
    {
        return Err(refused(error));
    }
    wait.pause(explained(error)).await;
    Ok(())
}

pub fn problem(error: AdminError) -> Problem {
    match error.code() {
        Some(ErrorCode::UnknownTopicOrPartition | ErrorCode::GroupIdNotFound) => {
            Code::NotFound.because(explained(error))
        }
        _ => refused(error),
    }
}
