//! Connections that have not shown the certificate of a node: how many there may be, and what they are served.
//!
//! Addresses where nodes were met have a separate limit for such connections, so that strangers at other addresses
//! can't keep nodes from connecting, nor from finding out who is alive.

use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll};
use std::time::Duration;

use klamm_transport::tls::{ConnectionInfo, NodeAddresses};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tonic::Status;
use tonic::body::Body;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;

use super::Accepted;
use crate::connection_limit::{ConnectionLimit, ConnectionPermit};

/// What those are told who ask for more than they may.
pub(super) const REFUSAL: &str =
    "this port serves only nodes: connect with TLS (grpc_tls) and a certificate that names the node";
/// Whoever looks whether this node is alive asks once, and leaves within a fraction of a second.
const REQUESTS_MAX: u32 = 4;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(1);
const AGE_MAX: Duration = Duration::from_secs(5);
const END_TIMEOUT: Duration = Duration::from_secs(1);
/// How much may be sent before it is read. HTTP/2 allows no less for a connection.
const WINDOW_BYTES: u32 = 65_535;

/// The limits for one kind of such connections.
pub(super) struct Admission {
    nodes: Arc<NodeAddresses>,
    at_nodes: Arc<ConnectionLimit>,
    elsewhere: Arc<ConnectionLimit>,
}

impl Admission {
    /// `max`: for all addresses together at which no node was met, and for each at which one was.
    pub fn new(max: usize, nodes: Arc<NodeAddresses>) -> Admission {
        Admission {
            nodes,
            at_nodes: ConnectionLimit::new(4 * max, max),
            elsewhere: ConnectionLimit::new(max, per_address(max)),
        }
    }

    /// `None` if there are too many already.
    pub fn take(&self, address: IpAddr) -> Option<ConnectionPermit> {
        if self.nodes.has(address) {
            self.at_nodes.take(address)
        } else {
            self.elsewhere.take(address)
        }
    }
}

/// How many of the permits may be taken from one address at which no node was met.
pub(super) const fn per_address(max: usize) -> usize {
    max / 8
}

/// A connection that keeps its permit until it ends.
pub(super) struct Stranger {
    stream: Accepted,
    _permit: ConnectionPermit,
}

impl Stranger {
    pub fn new(stream: Accepted, permit: ConnectionPermit) -> Stranger {
        Stranger {
            stream,
            _permit: permit,
        }
    }
}

/// A server with limits that hold out against everybody.
pub(super) fn server() -> Server {
    Server::builder()
        .max_concurrent_streams(REQUESTS_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
        .timeout(REQUEST_TIMEOUT)
        .max_connection_age(AGE_MAX)
        .max_connection_age_grace(END_TIMEOUT)
}

/// These services, and a refusal for all others, which is counted.
pub(super) fn refusing(open: Routes, refused: Arc<AtomicU64>) -> Routes {
    let refuse = move || {
        refused.fetch_add(1, Ordering::Relaxed);
        async { Status::unauthenticated(REFUSAL).into_http::<Body>() }
    };
    Routes::from(open.into_axum_router().fallback(refuse))
}

impl Connected for Stranger {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        self.stream.connect_info()
    }
}

impl AsyncRead for Stranger {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Stranger {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn strangers_leave_permits_to_nodes() {
        let nodes = Arc::new(NodeAddresses::default());
        let node = IpAddr::from([10, 0, 0, 1]);
        nodes.add(node);
        let admission = Admission::new(16, nodes);
        let take_all = |address: IpAddr| std::iter::from_fn(|| admission.take(address)).collect::<Vec<_>>();
        let taken: Vec<_> = (1..=9).map(|host| take_all([10, 0, 1, host].into())).collect();
        let counts: Vec<usize> = taken.iter().map(Vec::len).collect();
        assert_eq!(counts, [2, 2, 2, 2, 2, 2, 2, 2, 0]);
        assert_eq!(take_all(node).len(), 16);
    }
}
