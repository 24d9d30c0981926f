//! One gRPC port with two runtimes, so that what keeps the cluster together never waits behind data.
//!
//! ```text
//!                        ┌ first byte 'P' (HTTP/2's own preface) ► control runtime: Raft, sessions, metadata, Identify
//!   node's gRPC port ────┼ first byte 0x16 (TLS), then HTTP/2    ► the same
//!                        ├ first byte 0 (a Kafka client)          ► an error message, see `misdirected`
//!                        ├ first bytes "KDATA\n", then either     ► data threads: replica streams
//!                        └ first bytes "KAFKA\n", then perhaps TLS ► data threads: Kafka's protocol, see `kafka`
//! ```
//! A client that opens replica streams sends these six bytes before TLS or HTTP/2 begins ([`dial_data`]). The services
//! know nothing of this.
//!
//! With `grpc_tls=required`, who has not shown the certificate of a node gets answers to `Identify` only. That is always
//! answered without TLS, so that no certificate decides whether a node seems alive.
//!
//! A second port would separate the traffic too, but would be one more address to misconfigure.

mod accept;
mod dial;
pub mod kafka;
mod misdirected;
mod strangers;
#[cfg(test)]
mod tests;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_os::hang_up::close_first;
use klamm_security::Expiry;
use klamm_security::node::NodeFiles;
use klamm_security::tls::TlsError;
use klamm_transport::Dialer;
use klamm_transport::tls::{ConnectionInfo, NodeAddresses, NodeCertificates, NodeStream};
use klamm_transport::traffic::Watched;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;
use tonic::codegen::http::Request;
use tonic::service::Routes;
use tonic::transport::Server;
use tonic::transport::server::Connected;
use tower::util::MapRequestLayer;

use accept::{Acceptor, Servers};
pub use dial::{data_channel, dial_data};
use kafka::FrontEnd;
pub use misdirected::NO_CONTROLLER_LISTENER;

use crate::closing::OrderlyStream;
use crate::data_threads::DataThreads;
use crate::pending_connections::PendingConnections;

const DATA_PREFACE: &[u8; 6] = b"KDATA\n";
/// Accepted connections that may wait for their server.
const WAITING_CONNECTIONS_MAX: usize = 64;
/// The sender obeys the receiver's frame size. Traffic goes both ways, so both sides set it.
pub const FRAME_BYTES_MAX: u32 = 256 * 1024;
/// A follower decodes the records of one frame in place. This size covers the default `max.message.bytes`.
pub const REPLICA_FRAME_BYTES_MAX: u32 = (1 << 20) + (64 << 10);
const WINDOW_BYTES: u32 = 4 << 20;
/// The most unsent bytes of a replica stream behind those in flight. Everything later has to wait for them.
pub const UNSENT_BYTES_MAX: u32 = 128 << 10;

type Accepted = NodeStream<Watched<OrderlyStream>>;
/// The queue of a server.
type Incoming<S = Accepted> = mpsc::Sender<io::Result<S>>;

/// The gRPC services of a node, by runtime.
pub struct Services {
    /// For everybody, whatever the TLS settings are.
    pub open: Routes,
    /// For nodes; it includes what is open.
    pub control: Routes,
    /// `None` on a node that is no broker.
    pub data: Option<Routes>,
    /// What serves Kafka's protocol to other nodes.
    pub kafka: FrontEnd,
    pub data_threads: DataThreads,
    pub tls: NodeTls,
    /// Connections that have not called one of the services yet.
    pub pending_connections_max: usize,
}

/// Whether nodes use TLS with each other. In this order, each step works with nodes that are one step behind or ahead.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum GrpcTls {
    #[default]
    Off,
    /// Nodes that connect with TLS are accepted, too.
    Accepted,
    /// This node connects with TLS; others may connect without.
    Used,
    Required,
}

/// How this node uses TLS with others. Clones share the certificates.
#[derive(Clone, Default)]
pub struct NodeTls {
    mode: GrpcTls,
    /// Set unless the mode is off.
    certificates: Option<Arc<NodeCertificates>>,
    /// Where nodes with certificates were met.
    nodes: Arc<NodeAddresses>,
    refused: Arc<AtomicU64>,
    dialer: Dialer,
}

impl NodeTls {
    /// Reads the certificates, unless TLS is off.
    ///
    /// # Errors
    /// The files can't be used.
    pub fn open(mode: GrpcTls, files: NodeFiles) -> Result<NodeTls, TlsError> {
        if mode == GrpcTls::Off {
            return Ok(NodeTls::default());
        }
        let certificates = Arc::new(NodeCertificates::of_node(files)?);
        let mut tls = NodeTls {
            mode,
            certificates: Some(Arc::clone(&certificates)),
            ..NodeTls::default()
        };
        if mode >= GrpcTls::Used {
            tls.dialer = Dialer::with(certificates, Arc::clone(&tls.nodes));
        }
        Ok(tls)
    }

    /// How this node connects to others. All its parts share the kept connections and the measured round trips.
    pub fn dialer(&self) -> Dialer {
        self.dialer.clone()
    }

    /// When the certificates in use expire.
    pub fn expiries(&self) -> Vec<Expiry> {
        self.certificates.iter().flat_map(|loaded| loaded.expiries()).collect()
    }

    /// How many connections and requests were refused, if other nodes may use TLS.
    pub fn refused(&self) -> Option<u64> {
        let refused = self.refused.load(Ordering::Relaxed);
        self.certificates.is_some().then_some(refused)
    }
}

/// Serves until `stop` changes, on the control runtime. Accepted connections end then too.
pub fn serve(listener: TcpListener, services: Services, stop: watch::Receiver<bool>) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let strangers = services.tls.certificates.as_ref().map(|certificates| {
            tokio::spawn(until_stopped(Arc::clone(certificates).watch(), stop.clone()));
            let routes = strangers::refusing(services.open, Arc::clone(&services.tls.refused));
            start(strangers::server(), routes, &stop)
        });
        let servers = Servers {
            control: start(server(), services.control, &stop),
            strangers,
            data: DataServers::start(services.data, &services.data_threads, &stop),
            kafka: services.kafka,
            threads: services.data_threads,
        };
        let acceptor = Arc::new(Acceptor::new(servers, services.tls));
        let mut pending = PendingConnections::new(services.pending_connections_max);
        let mut stop = stop;
        loop {
            let accepted = tokio::select! {
                accepted = listener.accept() => accepted,
                _ = stop.changed() => return,
            };
            // If this node is killed, the other brokers must notice before its clients ask them for the new leaders.
            let accepted =
                accepted.and_then(|(stream, peer)| Ok((TcpStream::from_std(close_first(stream.into_std()?))?, peer)));
            match accepted {
                Ok((stream, peer)) => {
                    klamm_transport::cut::connected().await;
                    let pending_permit = pending.enter().await;
                    tokio::spawn(Arc::clone(&acceptor).sort(stream, peer, pending_permit));
                }
                // Most likely the process is out of file descriptors: give it time to close some.
                Err(error) => {
                    tracing::warn!(%error, "accepting a gRPC connection failed");
                    tokio::time::sleep(Duration::from_millis(20)).await;
                }
            }
        }
    })
}

async fn until_stopped(work: impl Future<Output = ()>, mut stop: watch::Receiver<bool>) {
    tokio::select! {
        () = work => {}
        _ = stop.changed() => {}
    }
}

/// Starts a server on this runtime. It takes connections from the returned queue.
fn start<S>(server: Server, routes: Routes, stop: &watch::Receiver<bool>) -> Incoming<S>
where
    S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let (sender, incoming) = mpsc::channel(WAITING_CONNECTIONS_MAX);
    tokio::spawn(run_server(server, routes, incoming, stop.clone()));
    sender
}

/// A server for nodes.
fn server() -> Server {
    Server::builder()
        .max_frame_size(FRAME_BYTES_MAX)
        .initial_stream_window_size(WINDOW_BYTES)
        .initial_connection_window_size(WINDOW_BYTES)
}

/// The servers of replica streams, one on each data thread.
struct DataServers {
    servers: Vec<(Handle, Incoming)>,
    turn: AtomicUsize,
}

impl DataServers {
    fn start(routes: Option<Routes>, threads: &DataThreads, stop: &watch::Receiver<bool>) -> DataServers {
        let start = |runtime: &Handle| {
            let (sender, incoming) = mpsc::channel(WAITING_CONNECTIONS_MAX);
            runtime.spawn(run_server(server(), routes.clone()?, incoming, stop.clone()));
            Some((runtime.clone(), sender))
        };
        DataServers {
            servers: threads.all().filter_map(start).collect(),
            turn: AtomicUsize::new(0),
        }
    }

    /// Whether this node is a broker.
    fn are_there(&self) -> bool {
        !self.servers.is_empty()
    }

    /// The server for the next connection; `None` on a node that is no broker.
    fn next(&self) -> Option<(Handle, Incoming)> {
        // A follower connects twice, and its second connection mostly rests.
        let turn = self.turn.fetch_add(1, Ordering::Relaxed) / 2;
        let server = self.servers.get(turn.checked_rem(self.servers.len())?)?;
        Some(server.clone())
    }
}

/// Other HTTP/2 clients, such as health checks and port scanners, stay pending.
fn admit<B>(request: Request<B>) -> Request<B> {
    if request.uri().path().starts_with("/klamm.")
        && let Some(connection) = request.extensions().get::<ConnectionInfo>()
    {
        connection.traffic.admit();
    }
    request
}

async fn run_server<S>(
    mut server: Server,
    routes: Routes,
    incoming: mpsc::Receiver<io::Result<S>>,
    mut stop: watch::Receiver<bool>,
) where
    S: AsyncRead + AsyncWrite + Connected + Unpin + Send + 'static,
{
    let stopped = async move {
        let _ = stop.changed().await;
    };
    let routes = routes.into_axum_router().layer(MapRequestLayer::new(admit));
    let server = server
        .add_routes(routes.into())
        .serve_with_incoming_shutdown(ReceiverStream::new(incoming), stopped);
    if let Err(error) = server.await {
        tracing::error!(%error, "the gRPC server stopped");
    }
}
