//! Reaches a link's source: looks up its leaders, and connects only to brokers with the link's cluster id.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::{Broker, Client, Cluster, RawConnection, RequestError};
use klamm_metadata::mirror::Link;
use klamm_types::NodeId;
use tokio::time::Instant;

use super::requests::{Answers, BrokerQueries};
use crate::source::{self, SourceError};

/// While partitions lack a leader, the client is replaced at this age. The new client reads the link's files again,
/// and asks another broker first.
const TROUBLED_CLIENT_AGE_MAX: Duration = Duration::from_secs(2);

#[derive(Clone)]
pub(super) struct Remote {
    link: Arc<Link>,
    client: Option<(Client, Instant)>,
    brokers: Arc<BTreeMap<NodeId, Broker>>,
    clients_opened: usize,
}

#[derive(Debug, thiserror::Error)]
pub(super) enum RemoteError {
    #[error(transparent)]
    Open(#[from] SourceError),
    #[error("reaching the source")]
    Request(#[from] RequestError),
    #[error("the source's address leads to cluster {found}, but the mirror copies from cluster {expected}")]
    OtherCluster { found: String, expected: String },
}

pub(super) struct Exchanged {
    pub connection: RawConnection,
    pub answers: Answers,
    /// The metadata of the unverified topics, read after their records.
    pub cluster: Cluster,
}

impl Remote {
    pub fn new(link: Arc<Link>) -> Remote {
        Remote {
            link,
            client: None,
            brokers: Arc::default(),
            clients_opened: 0,
        }
    }

    pub fn drop_old_client(&mut self) {
        self.client
            .take_if(|(_, opened)| opened.elapsed() > TROUBLED_CLIENT_AGE_MAX);
    }

    pub async fn look_up(&mut self, topics: &[String]) -> Result<Cluster, RemoteError> {
        let client = match &self.client {
            Some((client, _)) => client.clone(),
            None => self.open().await?,
        };
        let cluster = self.verified(client.uncached_metadata(topics).await?)?;
        if !cluster.brokers.is_empty() && cluster.brokers != *self.brokers {
            self.brokers = Arc::new(cluster.brokers.clone());
            // The new client can ask every broker, in case the bootstrap servers fail.
            self.open().await?;
        }
        Ok(cluster)
    }

    pub async fn exchange(
        &self,
        node: NodeId,
        connection: Option<RawConnection>,
        queries: &BrokerQueries,
    ) -> Result<Exchanged, RemoteError> {
        let connection = match connection {
            Some(connection) => connection,
            None => self.connect(node).await?,
        };
        let answers = queries.send(&connection).await?;
        let cluster = if answers.unverified.is_empty() {
            Cluster::default()
        } else {
            connection.metadata(&answers.unverified).await?
        };
        Ok(Exchanged {
            connection,
            answers,
            cluster,
        })
    }

    async fn open(&mut self) -> Result<Client, SourceError> {
        let mut addresses: Vec<String> = self.brokers.values().map(address).collect();
        addresses.push(self.link.bootstrap_servers.clone());
        let first = self.clients_opened % addresses.len();
        addresses.rotate_left(first);
        self.clients_opened += 1;
        let client = source::open(&self.link.name, &addresses.join(","), &self.link.config_path).await?;
        self.client = Some((client.clone(), Instant::now()));
        Ok(client)
    }

    async fn connect(&self, node: NodeId) -> Result<RawConnection, RemoteError> {
        let (Some((client, _)), Some(broker)) = (&self.client, self.brokers.get(&node)) else {
            return Err(RequestError::UnknownBroker { node: node.0 }.into());
        };
        let connection = client.dial_raw(broker).await?;
        self.verified(connection.metadata(&[]).await?)?;
        Ok(connection)
    }

    fn verified(&self, cluster: Cluster) -> Result<Cluster, RemoteError> {
        let found = cluster.cluster_id.clone().unwrap_or_default();
        let expected = self.link.source_cluster_id.clone();
        if found == expected {
            Ok(cluster)
        } else {
            Err(RemoteError::OtherCluster { found, expected })
        }
    }
}

fn address(Broker { host, port, .. }: &Broker) -> String {
    if host.contains(':') {
        format!("[{host}]:{port}")
    } else {
        format!("{host}:{port}")
    }
}
