//! Connects to other nodes, with TLS if this node uses it. Only `Identify` is asked without: whether a process is alive
//! must not depend on certificates (see `probe`).

use std::fmt;
use std::io;
use std::sync::Arc;

use hyper_util::rt::TokioIo;
use klamm_types::NodeId;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::time::Instant;
use tonic::transport::{Channel, Endpoint, Uri};
use tower::Service;

use crate::channel::{self, BadAddress, endpoint};
use crate::cut::Cuttable;
use crate::names::Name;
use crate::network::{self, Network};
use crate::tcp::{Tcp, tcp};
use crate::tls::{self, Meant, NodeAddresses, NodeCertificates, NodeStream};
use crate::traffic::{Traffic, Watched};

/// Connects to other nodes. Clones share the certificates.
#[derive(Clone, Default)]
pub struct Dialer {
    /// `None`: without TLS.
    secured: Option<Arc<Secured>>,
    /// `None`: over TCP.
    network: Option<Arc<dyn Network>>,
}

struct Secured {
    certificates: Arc<NodeCertificates>,
    nodes: Arc<NodeAddresses>,
    /// When the log last named a node with which TLS could not be set up.
    told: Arc<Mutex<Option<Instant>>>,
}

/// A connection whose bytes are counted.
pub type Dialled = TokioIo<NodeStream<Watched<Cuttable>>>;

impl fmt::Debug for Dialer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Dialer").field("tls", &self.secured.is_some()).finish()
    }
}

impl Dialer {
    /// Connects with TLS, and adds the addresses of the nodes that it meets to `nodes`.
    pub fn with(certificates: Arc<NodeCertificates>, nodes: Arc<NodeAddresses>) -> Dialer {
        let told = Arc::default();
        Dialer {
            secured: Some(Arc::new(Secured {
                certificates,
                nodes,
                told,
            })),
            network: None,
        }
    }

    /// Connects over `network` instead of TCP, without TLS. [`Dialer::connector`] still uses TCP.
    pub fn over(network: Arc<dyn Network>) -> Dialer {
        Dialer {
            secured: None,
            network: Some(network),
        }
    }

    /// A channel that never uses TLS, and connects when it is first used.
    pub fn lazy_plain(&self, address: &str) -> Result<Channel, BadAddress> {
        let endpoint = endpoint(address)?;
        Ok(match &self.network {
            Some(network) => endpoint.connect_with_connector_lazy(network::connector(network, None, Arc::default())),
            None => endpoint.connect_with_connector_lazy(tcp(channel::CONNECT_TIMEOUT).service()),
        })
    }

    /// Connects now, without TLS. `tcp` opens the connection, unless another network replaces TCP.
    pub(crate) async fn connect_plain(
        &self,
        endpoint: &Endpoint,
        tcp: Tcp,
    ) -> Result<Channel, tonic::transport::Error> {
        match &self.network {
            Some(network) => {
                endpoint
                    .connect_with_connector(network::connector(network, None, Arc::default()))
                    .await
            }
            None => endpoint.connect_with_connector(tcp.service()).await,
        }
    }

    /// `None` if `host:port` needs no lookup: the host is an IP address, or a network that replaces TCP resolves it.
    pub(crate) fn name(&self, address: &str) -> Option<Arc<Name>> {
        match self.network {
            Some(_) => None,
            None => Name::of(address),
        }
    }

    /// A channel that connects when it is first used, and again after each failure.
    pub fn lazy(&self, node: NodeId, address: &str) -> Result<Channel, BadAddress> {
        if self.secured.is_none() {
            return self.lazy_plain(address);
        }
        let connector = self.connector(node, tcp(channel::CONNECT_TIMEOUT), b"", Arc::default());
        Ok(endpoint(address)?.connect_with_connector_lazy(connector))
    }

    /// A channel for messages that may be large, and the traffic that counts its bytes.
    pub fn lazy_watched(&self, node: NodeId, address: &str) -> Result<(Channel, Arc<Traffic>), BadAddress> {
        let (endpoint, traffic) = (endpoint(address)?, Arc::new(Traffic::default()));
        if let Some(network) = &self.network {
            let connector = network::connector(network, Some(channel::SEND_BUFFER_BYTES), Arc::clone(&traffic));
            return Ok((endpoint.connect_with_connector_lazy(connector), traffic));
        }
        let connector = self.connector(
            node,
            channel::tcp_with_small_buffer(&endpoint),
            b"",
            Arc::clone(&traffic),
        );
        Ok((endpoint.connect_with_connector_lazy(connector), traffic))
    }

    /// Connects now.
    pub async fn connect(&self, node: NodeId, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        if self.secured.is_none() {
            return self.connect_plain(endpoint, tcp(channel::CONNECT_TIMEOUT)).await;
        }
        let connector = self.connector(node, tcp(channel::CONNECT_TIMEOUT), b"", Arc::default());
        endpoint.connect_with_connector(connector).await
    }

    /// Connects now, and counts the channel's bytes.
    pub async fn connect_watched(
        &self,
        node: NodeId,
        endpoint: &Endpoint,
    ) -> Result<(Channel, Arc<Traffic>), tonic::transport::Error> {
        let traffic = Arc::new(Traffic::default());
        if let Some(network) = &self.network {
            let connector = network::connector(network, Some(channel::SEND_BUFFER_BYTES), Arc::clone(&traffic));
            return Ok((endpoint.connect_with_connector(connector).await?, traffic));
        }
        let connector = self.connector(
            node,
            channel::tcp_with_small_buffer(endpoint),
            b"",
            Arc::clone(&traffic),
        );
        Ok((endpoint.connect_with_connector(connector).await?, traffic))
    }

    /// Makes the connections of a channel to `node`. `preface` is sent before TLS begins.
    pub fn connector(
        &self,
        node: NodeId,
        tcp: Tcp,
        preface: &'static [u8],
        traffic: Arc<Traffic>,
    ) -> impl Service<Uri, Response = Dialled, Error = io::Error, Future: Send> + Send + 'static + use<> {
        let secured = self.secured.clone();
        tower::service_fn(move |uri: Uri| {
            let (secured, traffic) = (secured.clone(), Arc::clone(&traffic));
            let host = uri.host().unwrap_or_default().to_owned();
            let dialling = tcp.clone().connect(uri);
            async move {
                let mut stream = dialling.await.map_err(io::Error::other)?.into_inner();
                stream.write_all(preface).await?;
                let stream = match secured {
                    None => NodeStream::Plain(Watched::new(stream, traffic)),
                    Some(secured) => secured.connect(stream, traffic, node, host).await?,
                };
                Ok(TokioIo::new(stream))
            }
        })
    }
}

impl Secured {
    async fn connect(
        &self,
        stream: Cuttable,
        traffic: Arc<Traffic>,
        node: NodeId,
        host: String,
    ) -> io::Result<NodeStream<Watched<Cuttable>>> {
        let address = stream.socket().peer_addr()?.ip();
        let told = Arc::clone(&self.told);
        let meant = Meant { node, host, told };
        // This node only dials addresses from its settings and the metadata.
        self.nodes.add(address);
        tls::connect(&self.certificates, Watched::new(stream, traffic), meant).await
    }
}
