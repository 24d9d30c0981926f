//! Connects to other nodes, with TLS if this node uses it. Only `Identify` is asked without: whether a process is alive
//! must not depend on certificates (see `probe`).

use std::fmt;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use hyper_util::rt::TokioIo;
use klamm_types::NodeId;
use parking_lot::Mutex;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};
use tonic::transport::{Channel, Endpoint, Uri};
use tower::Service;

use crate::channel::{self, BadAddress, endpoint};
use crate::cut::Cuttable;
use crate::hang_ups::HangUps;
use crate::kept::{Kept, time_call};
use crate::names::Name;
use crate::network::{self, Network};
use crate::round_trips::RoundTrips;
use crate::tcp::{Tcp, tcp};
use crate::tls::{self, Meant, NodeAddresses, NodeCertificates, NodeStream};
use crate::traffic::{Traffic, Watched};

/// The timeout of a connection that must open before the round trip is known.
const FIRST_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Connects to other nodes. Clones share the certificates, the kept connections and the round trips.
#[derive(Clone, Default)]
pub struct Dialer {
    /// `None`: without TLS.
    secured: Option<Arc<Secured>>,
    /// `None`: over TCP.
    network: Option<Arc<dyn Network>>,
    kept: Arc<Kept>,
    round_trips: RoundTrips,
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
            ..Dialer::default()
        }
    }

    /// Connects over `network` instead of TCP, without TLS. [`Dialer::connector`] still uses TCP.
    pub fn over(network: Arc<dyn Network>) -> Dialer {
        Dialer {
            network: Some(network),
            ..Dialer::default()
        }
    }

    /// The round trips to the nodes that have a [kept](Dialer::kept) connection.
    pub fn round_trips(&self) -> &RoundTrips {
        &self.round_trips
    }

    /// The nodes that have closed one of this dialer's TCP connections.
    pub fn hang_ups(&self) -> &HangUps {
        &self.kept.hang_ups
    }

    /// A channel that never uses TLS, and connects when it is first used.
    pub fn lazy_plain(&self, node: NodeId, address: &str) -> Result<Channel, BadAddress> {
        let plain = Dialer {
            secured: None,
            ..self.clone()
        };
        Ok(plain.lazy_with(node, &endpoint(address)?, tcp(FIRST_CONNECT_TIMEOUT), Arc::default()))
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
                    .connect_with_connector(network::connector(network, move || tcp.clone(), Arc::default()))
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

    /// The shared channel to a node, for small calls. The channel stays connected, and its round trip is measured, until
    /// nobody has asked for it for a minute. A call to a silent node may take seconds, so each call needs a deadline.
    pub fn kept(&self, node: NodeId, address: &str) -> Result<Channel, BadAddress> {
        self.kept.channel((node, address.to_owned()), &self.round_trips, || {
            Ok(self.lazy_with(node, &endpoint(address)?, tcp(FIRST_CONNECT_TIMEOUT), Arc::default()))
        })
    }

    /// Starts or continues to measure the round trip to a node. A malformed address is reported when it is used for a call.
    pub fn track(&self, node: NodeId, address: &str) {
        drop(self.kept(node, address));
    }

    /// Like [`Dialer::track`], but waits until the round trip is known or a call has failed.
    pub async fn measure(&self, node: NodeId, address: &str) {
        if let Ok(channel) = self.kept(node, address)
            && !self.round_trips.is_known(node)
        {
            self.round_trips
                .measure(node, || time_call(channel.clone(), node))
                .await;
        }
    }

    /// A new channel that connects when it is first used, and again after each failure.
    pub fn lazy(&self, node: NodeId, address: &str) -> Result<Channel, BadAddress> {
        Ok(self.lazy_with(node, &endpoint(address)?, tcp(channel::CONNECT_TIMEOUT), Arc::default()))
    }

    /// A channel for messages that may be large, and the traffic that counts its bytes.
    pub fn lazy_watched(&self, node: NodeId, address: &str) -> Result<(Channel, Arc<Traffic>), BadAddress> {
        let (endpoint, traffic) = (endpoint(address)?, Arc::new(Traffic::default()));
        let tcp = channel::tcp_with_small_buffer(&endpoint);
        Ok((self.lazy_with(node, &endpoint, tcp, Arc::clone(&traffic)), traffic))
    }

    fn lazy_with(&self, node: NodeId, endpoint: &Endpoint, tcp: Tcp, traffic: Arc<Traffic>) -> Channel {
        match &self.network {
            Some(network) => {
                endpoint.connect_with_connector_lazy(network::connector(network, self.options(node, tcp), traffic))
            }
            None => endpoint.connect_with_connector_lazy(self.connector(node, tcp, b"", traffic)),
        }
    }

    /// Connects now.
    pub async fn connect(&self, node: NodeId, endpoint: &Endpoint) -> Result<Channel, tonic::transport::Error> {
        Ok(self.connect_watched(node, endpoint).await?.0)
    }

    /// Connects now, and counts the channel's bytes.
    pub async fn connect_watched(
        &self,
        node: NodeId,
        endpoint: &Endpoint,
    ) -> Result<(Channel, Arc<Traffic>), tonic::transport::Error> {
        let traffic = Arc::new(Traffic::default());
        let tcp = channel::tcp_with_small_buffer(endpoint);
        if let Some(network) = &self.network {
            let connector = network::connector(network, self.options(node, tcp), Arc::clone(&traffic));
            return Ok((endpoint.connect_with_connector(connector).await?, traffic));
        }
        let connector = self.connector(node, tcp, b"", Arc::clone(&traffic));
        Ok((endpoint.connect_with_connector(connector).await?, traffic))
    }

    /// Computes the options anew for each connection, because a channel outlives many measurements.
    fn options(&self, node: NodeId, tcp: Tcp) -> impl Fn() -> Tcp + Send + use<> {
        let round_trips = self.round_trips.clone();
        move || tcp.towards(node, &round_trips)
    }

    /// Makes the connections of a channel to `node`. `preface` is sent before TLS begins. The timeout of `tcp` includes
    /// the handshake, and grows with the round trip.
    pub fn connector(
        &self,
        node: NodeId,
        tcp: Tcp,
        preface: &'static [u8],
        traffic: Arc<Traffic>,
    ) -> impl Service<Uri, Response = Dialled, Error = io::Error, Future: Send> + Send + 'static + use<> {
        let secured = self.secured.clone();
        let hang_ups = self.hang_ups().clone();
        let options = self.options(node, tcp);
        tower::service_fn(move |uri: Uri| {
            let (secured, traffic) = (secured.clone(), Arc::clone(&traffic));
            let hang_ups = hang_ups.clone();
            let host = uri.host().unwrap_or_default().to_owned();
            let tcp = options();
            let opening = timeout(tcp.timeout, async move {
                let mut stream = tcp.connect(uri).await.map_err(io::Error::other)?.into_inner();
                stream.write_all(preface).await?;
                let stream = Watched::new(stream, traffic).reporting(node, hang_ups);
                let stream = match secured {
                    None => NodeStream::Plain(stream),
                    Some(secured) => secured.connect(stream, node, host).await?,
                };
                Ok(TokioIo::new(stream))
            });
            async move { opening.await? }
        })
    }
}

impl Secured {
    async fn connect(
        &self,
        stream: Watched<Cuttable>,
        node: NodeId,
        host: String,
    ) -> io::Result<NodeStream<Watched<Cuttable>>> {
        let address = stream.get_ref().socket().peer_addr()?.ip();
        let told = Arc::clone(&self.told);
        let meant = Meant { node, host, told };
        // This node only dials addresses from its settings and the metadata.
        self.nodes.add(address);
        tls::connect(&self.certificates, stream, meant).await
    }
}
