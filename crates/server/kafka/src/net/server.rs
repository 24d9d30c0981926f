//! Listeners: bind, accept connections, and stop. This module knows nothing about the kinds of requests.

use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_broker::backend::Backend;
use klamm_broker::closing;
use klamm_broker::connection_limit::{ConnectionLimit, ConnectionPermit, Exceeded};
use klamm_broker::data_threads::DataThreads;
use klamm_broker::grpc::kafka::{ByteStream, KafkaServer, Requester};
use klamm_security::tls::TlsError;
use klamm_security::{Certificates, Principal};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio::sync::Semaphore;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use crate::LogLimit;
use crate::context::{Client, Shared};
use crate::loggers::LoggerLevels;
use crate::metrics::Metrics;
use crate::prompts::{self, Peer};
use crate::session::Session;
use crate::settings::{ListenerSettings, Settings};

use super::closed::Closed;
use super::connection::Connection;
use super::listener::{Listener, distinct, shared_limit};
use super::outgoing::WriteError;
use super::request::RequestError;
use super::socket::{limit_buffers, moved, prepare};
use super::stranded::Connections;
use super::transport::Transport;

/// Connections that the kernel completes before the broker accepts them.
const BACKLOG: u32 = 1024;
/// Pause after a failed accept. The usual cause is a lack of file descriptors, so an immediate retry would fail too.
const ACCEPT_PAUSE: Duration = Duration::from_millis(100);

/// Why the front end cannot start.
#[derive(Debug, thiserror::Error)]
pub enum BindError {
    #[error("looking up {host:?}, the address of the listener {listener}")]
    Lookup {
        listener: String,
        host: String,
        #[source]
        source: std::io::Error,
    },
    #[error("the host {host:?} of the listener {listener} has no address")]
    NoAddress { listener: String, host: String },
    #[error("binding the listener {listener} to {address}")]
    Bind {
        listener: String,
        address: SocketAddr,
        #[source]
        source: std::io::Error,
    },
    #[error("no listener is set")]
    NoListener,
    #[error("the listener {0} uses TLS, but ssl_keystore_location names no certificate")]
    NoCertificate(String),
    #[error("preparing TLS for the listener {listener}")]
    Tls {
        listener: String,
        #[source]
        source: TlsError,
    },
    #[error("looking up {host:?}, a host in max_connections_per_ip_overrides")]
    LimitedHost {
        host: String,
        #[source]
        source: std::io::Error,
    },
}

/// The address of a bound listener, known before it serves, so that a broker can register it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BoundListener {
    pub name: String,
    pub address: SocketAddr,
    /// `None`: clients get the address at which their connection arrived.
    pub advertised_host: Option<String>,
    pub advertised_port: u16,
}

/// Sockets that are bound but not yet served. Clients that connect already have to wait.
pub struct Bound {
    sockets: Vec<(Arc<Listener>, TcpListener)>,
    listeners: Vec<BoundListener>,
    settings: Settings,
    limit: Arc<ConnectionLimit>,
    metrics: Arc<Metrics>,
}

impl Bound {
    /// Binds every listener, or none.
    pub fn bind(settings: Settings) -> BoxFuture<'static, Result<Bound, BindError>> {
        Box::pin(async move {
            if settings.listeners.is_empty() {
                return Err(BindError::NoListener);
            }
            let mut prepared = Vec::new();
            for listener in &settings.listeners {
                prepared.push(Listener::prepare(listener, &prepared)?);
            }
            let limit = shared_limit(&settings).await?;
            let (mut sockets, mut listeners) = (Vec::new(), Vec::new());
            for (given, mut listener) in settings.listeners.iter().zip(prepared) {
                let (socket, address) = bind(given).await?;
                if listener.advertised_port == 0 {
                    listener.advertised_port = address.port();
                }
                listeners.push(BoundListener {
                    name: listener.name.clone(),
                    address,
                    advertised_host: listener.advertised_host.clone(),
                    advertised_port: listener.advertised_port,
                });
                sockets.push((Arc::new(listener), socket));
            }
            Ok(Bound {
                sockets,
                listeners,
                settings,
                limit,
                metrics: Arc::default(),
            })
        })
    }

    /// Every listener in the order of the settings.
    pub fn listeners(&self) -> &[BoundListener] {
        &self.listeners
    }

    /// The certificates of the listeners that use TLS.
    pub fn certificates(&self) -> Vec<Arc<Certificates>> {
        distinct(
            self.sockets
                .iter()
                .filter_map(|(listener, _)| listener.certificates.clone()),
        )
    }

    /// The counters of the front end; they count from [`Bound::serve`] on.
    pub fn metrics(&self) -> Arc<Metrics> {
        self.metrics.clone()
    }

    /// Starts serving: accepts connections on the current runtime, and lets them take turns on the threads.
    pub fn serve(self, backend: Arc<dyn Backend>, threads: DataThreads) -> Server {
        let (stop, tasks) = (CancellationToken::new(), TaskTracker::new());
        for certificates in self.certificates() {
            tasks.spawn(stop.clone().run_until_cancelled_owned(certificates.watch()));
        }
        let token_keys = self
            .sockets
            .iter()
            .filter_map(|(listener, _)| listener.token_keys.clone());
        for keys in distinct(token_keys) {
            tasks.spawn(stop.clone().run_until_cancelled_owned(keys.watch()));
        }
        let connections = Arc::new(Connections::default());
        let releasing = connections.clone().release_stranded(backend.clone());
        tasks.spawn(stop.clone().run_until_cancelled_owned(releasing));
        let shared = Arc::new(Shared::new(backend, self.settings, self.metrics));
        let watching = prompts::watch_brokers(shared.clone(), shared.metadata().image());
        tasks.spawn(stop.clone().run_until_cancelled_owned(watching));
        let refusals = Arc::new(Semaphore::new(shared.settings.refusals_max));
        let acceptor = |listener: Arc<Listener>| {
            Arc::new(Acceptor {
                shared: shared.clone(),
                limit: self.limit.clone(),
                own_limit: ConnectionLimit::new(listener.limits.connections_max.unwrap_or(usize::MAX), usize::MAX),
                listener,
                refusals: refusals.clone(),
                connections: connections.clone(),
                stop: stop.clone(),
                tasks: tasks.clone(),
                threads: threads.clone(),
                log: LogLimit::default(),
            })
        };
        for (listener, socket) in self.sockets {
            tasks.spawn(acceptor(listener).accept(socket));
        }
        Server {
            inside: acceptor(Arc::new(Listener::inside())),
            listeners: self.listeners,
            stop,
            tasks,
        }
    }
}

/// A running front end. Dropping it does not stop it.
pub struct Server {
    listeners: Vec<BoundListener>,
    /// Serves clients that run inside nodes. It has no socket.
    inside: Arc<Acceptor>,
    stop: CancellationToken,
    tasks: TaskTracker,
}

impl Server {
    pub fn listeners(&self) -> &[BoundListener] {
        &self.listeners
    }

    /// What serves clients that run inside nodes.
    pub fn inside(&self) -> Arc<dyn KafkaServer> {
        self.inside.clone()
    }

    /// The log levels that clients have set on this broker.
    pub fn logger_levels(&self) -> tokio::sync::watch::Receiver<LoggerLevels> {
        self.inside.shared.logger_levels.subscribe()
    }

    /// Stops accepting connections and requests, waits briefly for requests in progress, then closes all connections.
    /// The broker hands over its partition leaderships before it calls this.
    pub async fn stop(&self) {
        self.stop.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }
}

struct Acceptor {
    shared: Arc<Shared>,
    listener: Arc<Listener>,
    /// Shared by all listeners.
    limit: Arc<ConnectionLimit>,
    own_limit: Arc<ConnectionLimit>,
    refusals: Arc<Semaphore>,
    connections: Arc<Connections>,
    stop: CancellationToken,
    tasks: TaskTracker,
    threads: DataThreads,
    log: LogLimit,
}

impl Acceptor {
    async fn accept(self: Arc<Self>, socket: TcpListener) {
        loop {
            let accepted = tokio::select! {
                () = self.stop.cancelled() => return,
                accepted = self.next_connection(&socket) => accepted,
            };
            klamm_transport::cut::connected().await;
            match accepted {
                Ok((stream, peer)) => self.begin(stream, peer),
                Err(error) => {
                    if let Some(missed) = self.log.may_log() {
                        tracing::warn!(listener = self.listener.name, %error, missed, "accepting a connection failed");
                    }
                    tokio::time::sleep(ACCEPT_PAUSE).await;
                }
            }
        }
    }

    async fn next_connection(&self, socket: &TcpListener) -> std::io::Result<(TcpStream, SocketAddr)> {
        let (stream, peer) = socket.accept().await?;
        let rate = self.shared.settings.connections_per_second_max;
        self.shared
            .buckets
            .pace_connection(rate, &self.listener, peer.ip())
            .await;
        Ok((stream, peer))
    }

    /// Counts a connection against all limits, or names the setting that it would exceed.
    fn admit(&self, address: IpAddr) -> Result<[ConnectionPermit; 2], &'static str> {
        let own = self.own_limit.take(address).ok_or("the listener's connections_max")?;
        // The overrides spare clients inside nodes, so that the console can undo a limit that locks everyone out.
        match self.limit.take_with(address, &self.shared.overrides()) {
            Ok(shared) => Ok([own, shared]),
            Err(Exceeded::Total) => {
                self.shared.crowded.notify_waiters();
                Err("connections_max")
            }
            Err(Exceeded::PerAddress) => Err("max_connections_per_ip or its override"),
        }
    }

    fn begin(self: &Arc<Self>, stream: TcpStream, peer: SocketAddr) {
        let permits = match self.admit(peer.ip()) {
            Ok(permits) => permits,
            Err(limit) => {
                self.shared.metrics.refused.add(1);
                if let Some(missed) = self.log.may_log() {
                    tracing::warn!(listener = self.listener.name, %peer, limit, missed,
                        "too many connections, refusing one");
                }
                return self.refuse(stream);
            }
        };
        let runtime = self.threads.next();
        let Ok((stream, local)) = prepare(&stream).and_then(|local| Ok((moved(stream, runtime)?, local))) else {
            return;
        };
        let metrics = &self.shared.metrics;
        let open = metrics.connections.get().saturating_sub(metrics.closed.get());
        if let Err(error) = limit_buffers(&stream, self.shared.settings.socket_memory_bytes_max, open) {
            tracing::debug!(%peer, %error, "cannot limit a connection's buffers on this system");
        }
        self.connections.add(&stream, local, peer);
        metrics.connections.add(1);
        self.tasks
            .spawn_on(self.clone().serve(stream, Ends { local, peer }, permits), runtime);
    }

    async fn serve(self: Arc<Self>, stream: TcpStream, ends: Ends, permits: [ConnectionPermit; 2]) {
        let (closed, stream) = match self.secured(stream, ends.peer).await {
            Ok(stream) => match self.session(&stream) {
                Ok(session) => {
                    let connection = Connection::new(stream, self.client(&ends, session));
                    let (closed, stream) = connection.run(self.stop.clone()).await;
                    (closed, Some(stream))
                }
                Err(closed) => (closed, Some(stream)),
            },
            Err(closed) => (closed, None),
        };
        self.log_close(ends.peer, &closed);
        // If writing a response failed, the peer will not read the remaining ones either.
        match (stream, &closed) {
            (Some(stream), Closed::Write(_) | Closed::Silent) => stream.reset(),
            (Some(stream), _) => stream.close().await,
            (None, _) => {}
        }
        drop(permits);
        self.shared.metrics.closed.add(1);
    }

    fn client(&self, ends: &Ends, session: Session) -> Arc<Client> {
        let idle_max = self.shared.overrides().connections_idle_max;
        Arc::new(Client {
            idle_max: idle_max.unwrap_or(self.shared.settings.idle_max),
            shared: self.shared.clone(),
            listener: self.listener.clone(),
            connection: self.shared.next_connection(),
            local: ends.local,
            peer: ends.peer,
            session,
            usage: Default::default(),
            peer_state: Peer::new(&self.shared.metadata().image()),
            response_memory: self.shared.responses.lease(),
            refused_batches: Default::default(),
            sender: Default::default(),
            group_activity: Default::default(),
            share_connection: Default::default(),
            account: Default::default(),
        })
    }

    /// Serves a client that runs inside a node. Connections of people count as if they had connected themselves.
    async fn serve_inside(self: Arc<Self>, stream: Box<dyn ByteStream>, requester: Requester) {
        let nowhere = SocketAddr::from((Ipv4Addr::UNSPECIFIED, 0));
        let (session, peer, permit) = match requester {
            Requester::Node => (Session::of_node(), nowhere, None),
            Requester::User { principal, address } => {
                let Some(permit) = self.limit.take(address) else {
                    self.shared.metrics.refused.add(1);
                    return;
                };
                (Session::of(principal), SocketAddr::new(address, 0), Some(permit))
            }
        };
        self.shared.metrics.connections.add(1);
        let client = self.client(&Ends { local: nowhere, peer }, session);
        let connection = Connection::new(Transport::Node(stream), client);
        let (closed, stream) = connection.run(self.stop.clone()).await;
        self.log_close(peer, &closed);
        stream.close().await;
        drop(permit);
        self.shared.metrics.closed.add(1);
    }

    /// Sets up TLS, if the listener uses it. The connection quota comes first, because handshakes are expensive.
    async fn secured(&self, stream: TcpStream, peer: SocketAddr) -> Result<Transport, Closed> {
        if !self.shared.admit_connection(peer.ip()).await {
            self.shared.metrics.refused.add(1);
            return Err(Closed::OverQuota);
        }
        let Some(certificates) = &self.listener.certificates else {
            return Ok(Transport::Plain(stream));
        };
        tokio::select! {
            accepted = Box::pin(Transport::accept(stream, certificates.config())) => Ok(accepted?),
            () = self.stop.cancelled() => Err(Closed::Stopping),
        }
    }

    /// Clients without a login are who their certificate says.
    fn session(&self, stream: &Transport) -> Result<Session, Closed> {
        if self.listener.protocol.has_login() {
            return Ok(Session::awaiting_login());
        }
        let principal = stream.certified(&self.listener.security.principal_mapping)?;
        Ok(Session::of(principal.unwrap_or_else(Principal::anonymous)))
    }

    fn refuse(&self, stream: TcpStream) {
        if let Ok(permit) = self.refusals.clone().try_acquire_owned() {
            self.tasks.spawn(async move {
                closing::close(stream).await;
                drop(permit);
            });
        }
    }

    fn log_close(&self, peer: SocketAddr, closed: &Closed) {
        match closed {
            Closed::Silent | Closed::Write(WriteError::NoMemory) => {
                self.shared.metrics.evicted.add(1);
                if let Some(missed) = self.log.may_log() {
                    tracing::warn!(listener = self.listener.name, %peer, reason = %closed, missed, "connection closed");
                }
            }
            Closed::ByPeer
            | Closed::Idle
            | Closed::OverQuota
            | Closed::Stopping
            | Closed::Write(_)
            | Closed::Request(RequestError::Prompted) => {
                tracing::debug!(listener = self.listener.name, %peer, reason = %closed, "connection closed");
            }
            Closed::Stalled
            | Closed::PausedMemory
            | Closed::Read(_)
            | Closed::Request(_)
            | Closed::NotLoggedIn
            | Closed::LoginRefused
            | Closed::Handshake(_) => {
                self.shared.metrics.broken.add(1);
                if let Some(missed) = self.log.may_log() {
                    let cause = std::error::Error::source(closed).map(ToString::to_string);
                    tracing::info!(listener = self.listener.name, %peer, reason = %closed, cause, missed,
                        "connection closed");
                }
            }
        }
    }
}

impl KafkaServer for Acceptor {
    fn serve(self: Arc<Self>, stream: Box<dyn ByteStream>, requester: Requester) -> BoxFuture<'static, ()> {
        let tasks = self.tasks.clone();
        Box::pin(tasks.track_future(self.serve_inside(stream, requester)))
    }
}

/// The two addresses of a connection.
struct Ends {
    local: SocketAddr,
    peer: SocketAddr,
}

async fn bind(listener: &ListenerSettings) -> Result<(TcpListener, SocketAddr), BindError> {
    let (name, host) = (listener.name.clone(), listener.bind_host.clone());
    let found = tokio::net::lookup_host((listener.bind_host.as_str(), listener.bind_port)).await;
    let address = match found.map(|mut addresses| addresses.next()) {
        Ok(Some(address)) => address,
        Ok(None) => return Err(BindError::NoAddress { listener: name, host }),
        Err(source) => {
            return Err(BindError::Lookup {
                listener: name,
                host,
                source,
            });
        }
    };
    let open = || {
        let socket = if address.is_ipv4() {
            TcpSocket::new_v4()?
        } else {
            TcpSocket::new_v6()?
        };
        // A restarted node can bind its port again although old connections linger.
        socket.set_reuseaddr(true)?;
        socket.bind(address)?;
        let socket = socket.listen(BACKLOG)?;
        let address = socket.local_addr()?;
        Ok((socket, address))
    };
    open().map_err(|source| BindError::Bind {
        listener: name,
        address,
        source,
    })
}
