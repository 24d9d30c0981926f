//! Opens connections: name resolution, TCP connect, TLS, agreement on the version of each API, and the login. A single
//! attempt; retries are up to the caller.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use klamm_types::ErrorCode;
use klamm_wire::{ApiKey, ApiVersionsRequest, MetadataRequest, Reader, Request, SaslHandshakeRequest, VersionRange};
use parking_lot::Mutex;
use tokio::net::TcpStream;
use tokio_rustls::rustls::ClientConfig;

use super::address::HostPort;
use super::connection::{Connection, Reply};
use super::connector::Connector;
use super::login::{Login, LoginError, Session, log_in};
use super::open::{Deadline, open};
use super::outages::Outages;
use super::tls::{self, TlsStream};
use crate::error::{ConnectError, RequestError, SecurityError, code_from_wire};
use crate::runtime::{hosted, timeout_at};

const SOFTWARE_NAME: &str = "klamm";
const SOFTWARE_VERSION: &str = env!("CARGO_PKG_VERSION");
/// Version 5 of ApiVersions adds only fields that this client leaves empty, and costs a round trip with older brokers.
const HANDSHAKE_VERSION: i16 = 4;
const TRANSACTION_FEATURE: &str = "transaction.version";

/// Settings for new connections.
#[derive(Clone)]
pub(crate) struct Dialer {
    pub client_id: String,
    /// Time limit for name resolution, TCP connect, TLS, handshake and login together.
    pub timeout: Duration,
    /// `None`: plain text.
    pub tls: Option<Arc<ClientConfig>>,
    pub login: Option<Arc<Login>>,
    /// `None`: TCP.
    pub connector: Option<Arc<dyn Connector>>,
    pub history: Arc<History>,
}

/// What the connections of one client have shown so far.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// Once this id is set, brokers of other clusters are refused.
    pub cluster_id: OnceLock<String>,
    pub connections: AtomicU64,
    pub failures: AtomicU64,
    outages: Mutex<Outages>,
}

impl History {
    fn note(&self, address: &HostPort, failure: Option<&ConnectError>) {
        let Some(failure) = failure else {
            self.connections.fetch_add(1, Ordering::Relaxed);
            if self.outages.lock().connected(address) {
                tracing::info!(%address, "the broker is available again");
            }
            return;
        };
        self.failures.fetch_add(1, Ordering::Relaxed);
        let outage = self.outages.lock().failed(address, Instant::now());
        if let Some(seconds) = outage.map(|outage| outage.as_secs()) {
            let error = klamm_types::chain(failure);
            tracing::warn!(%address, error, "the broker has been unavailable for {seconds} s; the client keeps trying");
        }
    }
}

impl Dialer {
    /// Opens a connection and negotiates the API versions.
    #[inline(never)]
    pub fn dial<'a>(&'a self, address: &'a HostPort) -> BoxFuture<'a, Result<Connection, ConnectError>> {
        Box::pin(async move {
            let outcome = hosted(Box::pin(self.connect(address))).await;
            self.history.note(address, outcome.as_ref().err());
            outcome
        })
    }

    async fn connect(&self, address: &HostPort) -> Result<Connection, ConnectError> {
        if let Some(connector) = &self.connector {
            let deadline = Deadline::after(self.timeout);
            let dialling = Box::pin(timeout_at(deadline.at, self.dial_over(connector.as_ref(), address)));
            return dialling.await.unwrap_or_else(|_| Err(deadline.missed(address)));
        }
        let (stream, deadline) = open(address, self.timeout).await?;
        let greeting = async {
            let connection = self.greet(stream, address).await?;
            self.check_cluster(&connection).await?;
            Ok(connection)
        };
        timeout_at(deadline.at, greeting)
            .await
            .unwrap_or_else(|_| Err(deadline.missed(address)))
    }

    /// An address can pass to another cluster, for example through DNS or a reused port.
    async fn check_cluster(&self, connection: &Connection) -> Result<(), ConnectError> {
        let Some(expected) = self.history.cluster_id.get() else {
            return Ok(());
        };
        let address = || connection.address().clone();
        let failed = |cause| ConnectError::Handshake {
            address: address(),
            cause: Box::new(cause),
        };
        let request = MetadataRequest {
            topics: Some(Vec::new()),
            ..Default::default()
        };
        let reply = connection.call(&request, self.timeout).await.map_err(failed)?;
        match reply.read::<MetadataRequest<'_>>().map_err(failed)?.cluster_id {
            Some(found) if found != expected => Err(ConnectError::Dial {
                address: address(),
                cause: std::io::Error::other(format!("the broker belongs to cluster {found}, not to {expected}")),
            }),
            _ => Ok(()),
        }
    }

    async fn dial_over(&self, connector: &dyn Connector, address: &HostPort) -> Result<Connection, ConnectError> {
        let stream = connector.connect(&address.host, address.port).await;
        let stream = stream.map_err(|cause| ConnectError::Dial {
            address: address.clone(),
            cause,
        })?;
        let connection = Connection::start(tokio::io::split(stream), address.clone(), &self.client_id);
        self.introduce(&connection).await?;
        Ok(connection)
    }

    async fn greet(&self, stream: TcpStream, address: &HostPort) -> Result<Connection, ConnectError> {
        // Each request is written as a whole, so delaying packets to combine them would gain nothing.
        let _ = stream.set_nodelay(true);
        let connection = match &self.tls {
            None => Connection::start(stream.into_split(), address.clone(), &self.client_id),
            Some(config) => {
                let stream = self.set_up_tls(config, stream, address).await?;
                Connection::start(tokio::io::split(stream), address.clone(), &self.client_id)
            }
        };
        match self.introduce(&connection).await {
            Ok(()) => Ok(connection),
            Err(error) => Err(match connection.take_mismatch() {
                Some(mismatch) => ConnectError::insecure(address, mismatch),
                None => error,
            }),
        }
    }

    async fn set_up_tls(
        &self,
        config: &Arc<ClientConfig>,
        stream: TcpStream,
        address: &HostPort,
    ) -> Result<TlsStream, ConnectError> {
        let name = tls::server_name(address).map_err(|error| ConnectError::insecure(address, error))?;
        let cause = match tls::set_up(config, name, stream).await {
            Ok(stream) => return Ok(stream),
            Err(cause) => cause,
        };
        let kind = cause.kind();
        if let Some(mismatch) = tls::mismatch(cause) {
            return Err(ConnectError::insecure(address, mismatch));
        }
        // A broker that expects plain text ends the connection without a word, as one does that dies.
        if self.speaks_plain_text(address).await {
            return Err(ConnectError::insecure(address, SecurityError::NoTls));
        }
        Err(ConnectError::Dial {
            address: address.clone(),
            cause: kind.into(),
        })
    }

    async fn speaks_plain_text(&self, address: &HostPort) -> bool {
        let Ok((stream, _)) = open(address, self.timeout).await else {
            return false;
        };
        let connection = Connection::start(stream.into_split(), address.clone(), &self.client_id);
        self.ask_versions(&connection).await.is_ok()
    }

    /// Negotiates the API versions and logs in.
    async fn introduce(&self, connection: &Connection) -> Result<(), ConnectError> {
        let versions = self.ask_versions(connection).await?;
        connection.set_versions(versions);
        let Some(login) = &self.login else { return Ok(()) };
        let address = connection.address();
        match log_in(connection, login, self.timeout).await {
            Ok(None) => Ok(()),
            Ok(Some(lifetime)) => {
                connection.set_session(Session::new(Arc::clone(login), lifetime));
                Ok(())
            }
            Err(LoginError::Security(error)) => Err(ConnectError::insecure(address, error)),
            Err(LoginError::NoToken(error)) => Err(ConnectError::Dial {
                address: address.clone(),
                cause: std::io::Error::other(error),
            }),
            Err(LoginError::Request(cause)) => Err(ConnectError::Handshake {
                address: address.clone(),
                cause: Box::new(cause),
            }),
        }
    }

    /// Whether the broker wants a login that this client doesn't have. Brokers don't say so: they end the connection at
    /// the first request.
    pub async fn lacks_login(&self, address: &HostPort) -> bool {
        if self.login.is_some() {
            return false;
        }
        let Ok(connection) = self.dial(address).await else {
            return false;
        };
        let request = SaslHandshakeRequest { mechanism: "PLAIN" };
        let Ok(reply) = connection.call(&request, self.timeout).await else {
            return false;
        };
        // The answer of a listener without logins.
        let illegal = ErrorCode::IllegalSaslState.code();
        reply
            .read::<SaslHandshakeRequest<'_>>()
            .is_ok_and(|answer| answer.error_code != illegal)
    }

    /// Asks in the newest version that this client supports. A broker that does not support it answers in version 0
    /// with the versions it does.
    async fn ask_versions(&self, connection: &Connection) -> Result<BrokerVersions, ConnectError> {
        let failed = |cause: RequestError| ConnectError::Handshake {
            address: connection.address().clone(),
            cause: Box::new(cause),
        };
        let mut version = HANDSHAKE_VERSION;
        loop {
            let reply = connection
                .call_in(&versions_request(), version, self.timeout)
                .await
                .map_err(failed)?;
            match read_versions(&reply).map_err(failed)? {
                Answer::Versions(versions) => return Ok(versions),
                Answer::TryVersion(lower) if lower < version => version = lower,
                Answer::TryVersion(_) => {
                    return Err(ConnectError::Refused {
                        address: connection.address().clone(),
                        code: ErrorCode::UnsupportedVersion,
                    });
                }
                Answer::Refused(code) => {
                    return Err(ConnectError::Refused {
                        address: connection.address().clone(),
                        code,
                    });
                }
            }
        }
    }
}

/// Asks a broker what it supports.
pub(crate) fn versions_request() -> ApiVersionsRequest<'static> {
    ApiVersionsRequest {
        client_software_name: SOFTWARE_NAME,
        client_software_version: SOFTWARE_VERSION,
        ..Default::default()
    }
}

enum Answer {
    Versions(BrokerVersions),
    /// The broker does not support the request's version, but this one.
    TryVersion(i16),
    Refused(ErrorCode),
}

fn read_versions(reply: &Reply) -> Result<Answer, RequestError> {
    let malformed = |cause| RequestError::Decode {
        api: ApiKey::ApiVersions,
        cause,
    };
    // The error code comes first in every version, after the correlation id.
    let mut reader = Reader::new(&reply.frame);
    reader.i32().map_err(malformed)?;
    let code = code_from_wire(reader.i16().map_err(malformed)?);
    let refused = code == ErrorCode::UnsupportedVersion;
    let readable = Reply {
        version: if refused { 0 } else { reply.version },
        ..reply.clone()
    };
    let answer = readable.decode::<ApiVersionsRequest<'_>>();
    if refused {
        // Very old brokers send no list, but all brokers support version 0.
        let listed = answer.ok().and_then(|answer| {
            answer
                .api_keys
                .iter()
                .find(|entry| entry.api_key == ApiVersionsRequest::KEY.code())
                .map(|e| e.max_version)
        });
        return Ok(Answer::TryVersion(listed.unwrap_or(0).clamp(0, HANDSHAKE_VERSION)));
    }
    if code.is_error() {
        return Ok(Answer::Refused(code));
    }
    let answer = answer.map_err(malformed)?;
    let ranges = answer
        .api_keys
        .iter()
        .map(|entry| (entry.api_key, VersionRange::new(entry.min_version, entry.max_version)));
    let mut versions = BrokerVersions::new(ranges);
    let mut features = answer.finalized_features.iter();
    if let Some(feature) = features.find(|feature| feature.name == TRANSACTION_FEATURE) {
        versions.transaction_level = feature.max_version_level;
    }
    Ok(Answer::Versions(versions))
}

/// The API versions that a broker supports, from its ApiVersions response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct BrokerVersions {
    ranges: BTreeMap<i16, VersionRange>,
    transaction_level: i16,
}

impl BrokerVersions {
    pub fn new(ranges: impl IntoIterator<Item = (i16, VersionRange)>) -> BrokerVersions {
        BrokerVersions {
            ranges: ranges.into_iter().collect(),
            transaction_level: 0,
        }
    }

    /// The highest version that both sides support and that is stable.
    pub fn choose(&self, key: ApiKey) -> Option<i16> {
        self.choose_up_to(key, i16::MAX)
    }

    /// Like `choose`, but at most `max`.
    pub fn choose_up_to(&self, key: ApiKey, max: i16) -> Option<i16> {
        let theirs = *self.ranges.get(&key.code())?;
        let (valid, stable) = (key.valid(), key.advertised());
        let ours = VersionRange::new(valid.min.max(stable.min), valid.max.min(stable.max).min(max));
        ours.highest_common(theirs)
    }

    /// The cluster's finalized level of `transaction.version`; 0 if it has none.
    pub fn transaction_level(&self) -> i16 {
        self.transaction_level
    }

    /// All APIs that the broker listed, in order of their keys.
    pub fn ranges(&self) -> impl Iterator<Item = (i16, VersionRange)> + '_ {
        self.ranges.iter().map(|(&key, &range)| (key, range))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_highest_common_version() {
        let broker = BrokerVersions::new([(0, VersionRange::new(0, 11)), (22, VersionRange::new(0, 6))]);
        assert_eq!(broker.choose(ApiKey::Produce), Some(11));
        assert_eq!(broker.choose_up_to(ApiKey::Produce, 9), Some(9));
        assert_eq!(
            broker.choose_up_to(ApiKey::Produce, 2),
            None,
            "the client supports no Produce version below 3"
        );
        assert_eq!(broker.choose(ApiKey::InitProducerId), Some(5), "6 is not stable");
        assert_eq!(broker.choose(ApiKey::Fetch), None);
    }
}
