//! The connections of the port: as they are, or inside TLS.
//!
//! ```text
//!   client ─► a permit ─► TLS, if the port uses it ─► requests, one after another ─► the threads that answer them
//! ```
//!
//! Strangers can connect, too. So everything that a connection takes has a limit: in all, so that the node can go on,
//! and for each address, so that others are still answered. Browsers keep connections for long, and may read slowly:
//! above these limits only requests that are answered at once are served.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::response::Response;
use axum::serve::Listener;
use hyper::Request;
use hyper::body::Incoming;
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use klamm_broker::closing::{self, OrderlyStream};
use klamm_broker::connection_limit::{ConnectionLimit, ConnectionPermit};
use klamm_broker::pending_connections::{PendingConnections, PendingPermit};
use klamm_kafka::{LogLimit, certified};
use klamm_node::machine::Budgets;
use klamm_security::{Certificates, Principal, PrincipalMapping, UnsupportedCertificate};
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};
use tokio::runtime::Handle;
use tokio::task::JoinError;
use tokio::time::{sleep, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;
use tokio_util::task::AbortOnDropHandle;
use tower::ServiceExt;

use crate::Security;
use crate::produce::Producing;

const CONNECTIONS_PER_ADDRESS_MAX: usize = 128;
/// Whoever comes above these limits gets one answer, if the request comes at once: health checks must not fail because
/// others keep many connections.
const BRIEF_PER_ADDRESS_MAX: usize = 32;
const BRIEF_REQUEST_MAX: Duration = Duration::from_secs(1);
/// How long a connection may stand still: before a request is complete, or while the client doesn't read the answer.
/// Prometheus keeps its connection, and asks once a minute unless it is told otherwise.
const IDLE_MAX: Duration = Duration::from_secs(75);
/// The longest request, without its body. Those that have one are read by `body`.
const REQUEST_BYTES_MAX: usize = 64 << 10;
/// How long a client may take to set up TLS. A pool starts all its handshakes at once, and the last one waits for the others.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
const BRIEF_HANDSHAKE_MAX: Duration = Duration::from_secs(2);
/// How long a connection above the limits waits for its turn.
const BRIEF_WAIT_MAX: Duration = Duration::from_secs(10);
const BRIEF_RETRY_INTERVAL: Duration = Duration::from_millis(10);
/// The first byte of a TLS connection.
const TLS_HANDSHAKE: u8 = 22;
const USE_HTTPS: &[u8] = b"HTTP/1.1 400 Bad Request\r\ncontent-type: text/plain\r\nconnection: close\r\n\r\n\
    this port uses TLS: connect with https://\n";

/// Who is connected.
#[derive(Clone, Debug)]
pub(crate) struct Peer {
    pub address: SocketAddr,
    /// Whom the client's certificate names, if it has shown one.
    pub certified: Option<Principal>,
    /// There are too many connections. This one is for health checks and metrics, which are answered at once: whoever takes
    /// long here would hold them up.
    pub is_brief: bool,
}

/// How long a connection may stay. Its permit is free again afterwards.
enum Stay {
    Long(#[expect(dead_code, reason = "kept until the connection ends")] ConnectionPermit),
    Brief(#[expect(dead_code, reason = "kept until the connection ends")] ConnectionPermit),
}

impl Stay {
    fn handshake_max(&self) -> Duration {
        match self {
            Stay::Long(_) => HANDSHAKE_MAX,
            Stay::Brief(_) => BRIEF_HANDSHAKE_MAX,
        }
    }

    fn idle_max(&self) -> Duration {
        match self {
            Stay::Long(_) => IDLE_MAX,
            Stay::Brief(_) => BRIEF_REQUEST_MAX,
        }
    }
}

/// What all connections share.
pub(crate) struct Port {
    routes: Router,
    /// The threads that answer requests.
    answering: Handle,
    producing: Arc<Producing>,
    /// Set if the port uses TLS.
    certificates: Option<Arc<Certificates>>,
    principal_mapping: PrincipalMapping,
    connections: Arc<ConnectionLimit>,
    brief: Arc<ConnectionLimit>,
    /// Brief connections that have not sent anything yet, or that wait for their turn.
    pending_max: usize,
    log: LogLimit,
}

impl Port {
    pub fn new(
        routes: Router,
        answering: Handle,
        producing: Arc<Producing>,
        security: &Security,
        budgets: &Budgets,
    ) -> Arc<Port> {
        Arc::new(Port {
            routes,
            answering,
            producing,
            certificates: security.certificates.clone(),
            principal_mapping: security.principal_mapping.clone(),
            connections: ConnectionLimit::new(budgets.http_connections, CONNECTIONS_PER_ADDRESS_MAX),
            brief: ConnectionLimit::new(budgets.pending_connections, BRIEF_PER_ADDRESS_MAX),
            pending_max: budgets.pending_connections,
            log: LogLimit::default(),
        })
    }

    /// Serves connections. Does not return.
    pub async fn serve(self: Arc<Port>, mut listener: TcpListener) {
        if let Some(certificates) = &self.certificates {
            tokio::spawn(certificates.clone().watch());
        }
        let mut pending = PendingConnections::new(self.pending_max);
        loop {
            let (stream, address) = Listener::accept(&mut listener).await;
            if let Some(permit) = self.connections.take(address.ip()) {
                tokio::spawn(self.clone().connected(stream, address, Stay::Long(permit)));
            } else {
                let pending_permit = pending.enter().await;
                tokio::spawn(self.clone().serve_briefly(stream, address, pending_permit));
            }
        }
    }

    async fn serve_briefly(self: Arc<Port>, stream: TcpStream, address: SocketAddr, mut pending_permit: PendingPermit) {
        let turn = timeout(BRIEF_WAIT_MAX, self.brief_turn(&stream, address.ip()));
        let turn = pending_permit.unless_evicted(turn).await;
        drop(pending_permit);
        if let Some(Ok(Some(permit))) = turn {
            self.connected(stream, address, Stay::Brief(permit)).await;
        } else if let Some(missed) = self.log.may_log() {
            tracing::warn!(peer = %address, missed, "too many connections to the HTTP port, dropping one");
        }
    }

    /// `None` for a silent client, which must not hold a permit.
    async fn brief_turn(&self, stream: &TcpStream, address: IpAddr) -> Option<ConnectionPermit> {
        let Ok(Ok(1..)) = timeout(BRIEF_REQUEST_MAX, stream.peek(&mut [0])).await else {
            return None;
        };
        loop {
            if let Some(permit) = self.brief.take(address) {
                return Some(permit);
            }
            sleep(BRIEF_RETRY_INTERVAL).await;
        }
    }

    async fn connected(self: Arc<Port>, stream: TcpStream, address: SocketAddr, stay: Stay) {
        // Otherwise a client that reads nothing would keep its connection, and the answer, for ever.
        if let Err(error) = klamm_os::socket::limit_stalls(&stream, IDLE_MAX) {
            tracing::debug!(peer = %address, %error, "cannot set a timeout for stalled clients on this system");
        }
        // A response in several writes would otherwise wait for the client's delayed acknowledgement.
        let _ = stream.set_nodelay(true);
        let mut peer = Peer {
            address,
            certified: None,
            is_brief: matches!(stay, Stay::Brief(_)),
        };
        let Some(certificates) = self.certificates.clone() else {
            return self.converse(OrderlyStream::from(stream), peer, &stay).await;
        };
        let handshake = timeout(stay.handshake_max(), shake_hands(stream, certificates.config())).await;
        match handshake.unwrap_or_else(|late| Err(late.into())) {
            Ok(stream) => {
                match certified(&stream, &self.principal_mapping) {
                    Ok(principal) => peer.certified = principal,
                    // The client can still log in with a password.
                    Err(reason) => self.log_certificate(address, &reason),
                }
                self.converse(stream, peer, &stay).await;
            }
            Err(error) => match UnsupportedCertificate::of_handshake(&error) {
                Some(reason) => self.log_certificate(address, &reason),
                None => tracing::debug!(peer = %address, %error, "a TLS handshake failed on the HTTP port"),
            },
        }
    }

    fn log_certificate(&self, peer: SocketAddr, reason: &dyn std::error::Error) {
        if let Some(missed) = self.log.may_log() {
            tracing::info!(%peer, %reason, missed, "refused a client certificate on the HTTP port");
        }
    }

    /// Answers the requests of a connection, one after another.
    async fn converse<S>(self: Arc<Port>, stream: S, peer: Peer, stay: &Stay)
    where
        S: AsyncRead + AsyncWrite + Unpin + Send + 'static,
    {
        let address = peer.address;
        let service = service_fn(move |request| self.clone().answer(request, peer.clone()));
        let mut server = http1::Builder::new();
        server
            .timer(TokioTimer::new())
            .header_read_timeout(stay.idle_max())
            .keep_alive(matches!(stay, Stay::Long(_)))
            .max_buf_size(REQUEST_BYTES_MAX);
        if let Err(error) = server.serve_connection(TokioIo::new(stream), service).await {
            tracing::debug!(peer = %address, %error, "a connection to the HTTP port ended early");
        }
    }

    async fn answer(self: Arc<Port>, request: Request<Incoming>, peer: Peer) -> Result<Response, JoinError> {
        let mut request = request.map(Body::new);
        if klamm_rest::is_route(request.uri().path()) {
            let answer = Arc::clone(&self.producing).answer(request, peer);
            return AbortOnDropHandle::new(self.producing.thread.spawn(answer)).await;
        }
        request.extensions_mut().insert(peer);
        let task = self.answering.spawn(self.routes.clone().oneshot(request));
        // If the client goes, nobody needs the answer any more.
        let Ok(response) = AbortOnDropHandle::new(task).await?;
        Ok(response)
    }
}

/// Whoever sends a request without TLS is told what is wrong.
async fn shake_hands(mut stream: TcpStream, config: Arc<ServerConfig>) -> io::Result<TlsStream<OrderlyStream>> {
    let mut first = [TLS_HANDSHAKE];
    stream.peek(&mut first).await?;
    if first != [TLS_HANDSHAKE] {
        stream.write_all(USE_HTTPS).await?;
        closing::close(stream).await;
        return Err(io::Error::other("it sent a request without TLS"));
    }
    TlsAcceptor::from(config).accept(stream.into()).await
}
