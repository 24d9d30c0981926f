//! Opens TCP connections to other nodes.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use hyper_util::client::legacy::connect::{HttpConnector, dns};
use hyper_util::rt::TokioIo;
use klamm_types::NodeId;
use tonic::transport::Uri;
use tower::{Service, ServiceExt};

use crate::cut::{self, Cuttable, Failure};
use crate::names::Name;
use crate::round_trips::RoundTrips;

/// The options of a TCP connection.
#[derive(Clone, Debug)]
pub struct Tcp {
    pub(crate) timeout: Duration,
    pub(crate) send_buffer_bytes: Option<usize>,
    /// Replaces the lookup of the host name.
    pub(crate) addresses: Option<Vec<SocketAddr>>,
}

/// Makes TCP connections. If a name has several addresses, each gets a part of the time.
pub fn tcp(timeout: Duration) -> Tcp {
    Tcp {
        timeout,
        send_buffer_bytes: None,
        addresses: None,
    }
}

impl Tcp {
    /// These options for the current distance of a node.
    pub(crate) fn towards(&self, node: NodeId, round_trips: &RoundTrips) -> Tcp {
        // The quorum's heartbeats wait behind this buffer, whose size Linux doubles.
        let in_flight = if round_trips.is_settled(node) {
            round_trips.bytes_in_flight(node) as usize / 2
        } else {
            0
        };
        Tcp {
            timeout: self.timeout + round_trips.allowance(node),
            send_buffer_bytes: self.send_buffer_bytes.map(|bytes| bytes + in_flight),
            addresses: self.addresses.clone(),
        }
    }

    pub(crate) fn service(
        self,
    ) -> impl Service<Uri, Response = TokioIo<Cuttable>, Error = Failure, Future: Send> + Send {
        tower::service_fn(move |uri| self.clone().connect(uri))
    }

    /// Errors keep their causes: a probe looks for a refusal among them.
    pub(crate) async fn connect(self, uri: Uri) -> Result<TokioIo<Cuttable>, Failure> {
        cut::may_connect().await?;
        let name = uri.authority().and_then(|address| Name::of(address.as_str()));
        let addresses = match (self.addresses, &name) {
            (Some(addresses), _) => addresses,
            (None, Some(name)) => name.resolve().await?,
            // The connector parses an IP address itself.
            (None, None) => Vec::new(),
        };
        let mut connector = HttpConnector::new_with_resolver(tower::service_fn(move |_: dns::Name| {
            std::future::ready(Ok::<_, io::Error>(addresses.clone().into_iter()))
        }));
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(Some(self.timeout));
        connector.set_send_buffer_size(self.send_buffer_bytes);
        let mut stream = Cuttable::from(connector.oneshot(uri).await?.into_inner());
        if let Some(name) = name {
            name.track(stream.handle()?);
        }
        Ok(TokioIo::new(stream))
    }
}
