//! Kafka's protocol between nodes: a node asks a broker on behalf of whoever has asked it, for example at its HTTP port.
//! Kafka's listeners may want TLS and a login that the node doesn't have, or may not be reachable from inside.
//!
//! ```text
//!   "KAFKA\n" ─► TLS, as between all nodes ─► who wants it ─► empty, or why not ─► Kafka's protocol
//! ```
//! Both messages are texts with their length before them. A node is its own broker, too; then a buffer in memory takes the
//! place of the connection.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_security::Principal;
use klamm_transport::traffic::Traffic;
use klamm_transport::{Dialer, tcp};
use klamm_types::NodeId;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::runtime::Handle;
use tokio::time::timeout;
use tonic::transport::Uri;
use tower::ServiceExt;

/// What a client sends first. As long as the preface of replica streams, so that older nodes read it and refuse it.
pub(super) const KAFKA_PREFACE: &[u8; 6] = b"KAFKA\n";
/// Room for the longest names of a principal, and for the client's address.
const TEXT_BYTES_MAX: usize = klamm_security::NAMES_BYTES_MAX + 192;
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// How long the other side may take for its first message.
const INTRODUCTION_MAX: Duration = Duration::from_secs(2);
/// What a node sends itself before it must be read.
const BUFFER_BYTES: usize = 256 << 10;
/// How the text for a node's own requests begins. That for people begins with their address.
const NODE: &str = "node";

/// The port in the addresses that brokers give on these connections. The hosts are those of [`host`].
pub const PORT: u16 = 9190;

/// The name of a broker for clients that run inside a node.
pub fn host(node: NodeId) -> String {
    format!("node-{node}")
}

/// The broker that [`host`] names.
pub fn node_of(host: &str) -> Option<NodeId> {
    host.strip_prefix("node-")?.parse().ok().map(NodeId)
}

/// Who wants something of a broker.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Requester {
    /// The node itself, which may do everything.
    Node,
    /// Somebody at an address, who may do what the ACLs say.
    User { principal: Principal, address: IpAddr },
}

impl Requester {
    fn to_text(&self) -> String {
        match self {
            Requester::Node => NODE.to_owned(),
            Requester::User { principal, address } => match (principal.name(), principal.alias()) {
                (name, None) => format!("{address} {name}"),
                // A node that knows no aliases refuses this form, so it can't overlook a DENY rule.
                (name, Some(alias)) => format!("{address}/{} {name}{alias}", name.len()),
            },
        }
    }

    fn from_text(text: &str) -> Option<Requester> {
        if text == NODE {
            return Some(Requester::Node);
        }
        let (address, name) = text.split_once(' ')?;
        let (address, principal) = match address.split_once('/') {
            None => (address, Principal::user(name)),
            Some((address, length)) => {
                let (name, alias) = name.split_at_checked(length.parse().ok()?)?;
                (address, Principal::user(name).with_alias(alias))
            }
        };
        Some(Requester::User {
            principal,
            address: address.parse().ok()?,
        })
    }
}

/// An open connection, with TLS if it is used.
pub trait ByteStream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> ByteStream for S {}

/// Serves Kafka's protocol. The front end implements it.
pub trait KafkaServer: Send + Sync + 'static {
    /// Serves a connection until it ends, on the runtime that polls this. MUST close it at once if there are too many, or
    /// the node stops.
    fn serve(self: Arc<Self>, stream: Box<dyn ByteStream>, requester: Requester) -> BoxFuture<'static, ()>;
}

/// The front end of this node, once it serves clients. Clones share it.
#[derive(Clone, Default)]
pub struct FrontEnd(Arc<Mutex<Option<Arc<dyn KafkaServer>>>>);

/// Why a node serves nobody with Kafka's protocol. The other side gets the text.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum NotServed {
    #[error("this node is not a broker")]
    NoBroker,
    #[error("this node doesn't serve clients yet")]
    NotYet,
    #[error("the caller did not name the client that it acts for")]
    NoRequester,
}

/// Why a node got no connection to a broker.
#[derive(Debug, thiserror::Error)]
pub enum LinkError {
    #[error("there is no broker {0:?}")]
    Unknown(String),
    #[error("node {node} refused the connection: {reason}")]
    Refused { node: NodeId, reason: String },
    #[error(
        "node {0} closed the connection: either it runs an older version, or it requires TLS and this node does not \
         use it (grpc_tls)"
    )]
    Ended(NodeId),
    #[error("node {0} didn't answer in time")]
    Silent(NodeId),
    #[error("connecting to node {node}")]
    Io {
        node: NodeId,
        #[source]
        cause: io::Error,
    },
}

impl FrontEnd {
    /// From now on this one serves.
    pub fn set(&self, server: Arc<dyn KafkaServer>) {
        *self.0.lock() = Some(server);
    }

    fn get(&self) -> Option<Arc<dyn KafkaServer>> {
        self.0.lock().clone()
    }

    /// Connects this node to itself. `runtime`: where the connection is served.
    pub fn connect(
        &self,
        node: NodeId,
        requester: Requester,
        runtime: &Handle,
    ) -> Result<Box<dyn ByteStream>, LinkError> {
        let server = self.get().ok_or_else(|| LinkError::Refused {
            node,
            reason: NotServed::NotYet.to_string(),
        })?;
        let (near, far) = tokio::io::duplex(BUFFER_BYTES);
        runtime.spawn(server.serve(Box::new(far), requester));
        Ok(Box::new(near))
    }

    /// Serves a connection of another node until it ends. `is_broker`: whether this node ever will.
    pub(super) async fn serve<S: ByteStream + 'static>(
        &self,
        mut stream: S,
        traffic: &Traffic,
        is_broker: bool,
    ) -> io::Result<()> {
        let asked = timeout(INTRODUCTION_MAX, read_text(&mut stream)).await??;
        let admitted = match (Requester::from_text(&asked), self.get()) {
            (None, _) => Err(NotServed::NoRequester),
            (Some(requester), Some(server)) => Ok((requester, server)),
            (Some(_), None) if is_broker => Err(NotServed::NotYet),
            (Some(_), None) => Err(NotServed::NoBroker),
        };
        match admitted {
            Ok((requester, server)) => {
                traffic.admit();
                write_text(&mut stream, "").await?;
                server.serve(Box::new(stream), requester).await;
                Ok(())
            }
            Err(reason) => {
                write_text(&mut stream, &reason.to_string()).await?;
                stream.shutdown().await
            }
        }
    }
}

/// Connects to another node that is a broker.
pub async fn dial_kafka(
    dialer: &Dialer,
    node: NodeId,
    address: &str,
    requester: &Requester,
) -> Result<Box<dyn ByteStream>, LinkError> {
    let failed = |cause: io::Error| match cause.kind() {
        io::ErrorKind::UnexpectedEof | io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe => {
            LinkError::Ended(node)
        }
        _ => LinkError::Io { node, cause },
    };
    let introduced = async {
        let address = format!("http://{address}").parse::<Uri>().map_err(io::Error::other)?;
        let connector = dialer.connector(node, tcp(CONNECT_TIMEOUT), KAFKA_PREFACE, Arc::default());
        let mut stream = connector.oneshot(address).await?.into_inner();
        write_text(&mut stream, &requester.to_text()).await?;
        let refusal = read_text(&mut stream).await?;
        Ok::<_, io::Error>((stream, refusal))
    };
    let introduced = timeout(CONNECT_TIMEOUT + INTRODUCTION_MAX, introduced).await;
    let (stream, reason) = introduced.map_err(|_| LinkError::Silent(node))?.map_err(failed)?;
    if reason.is_empty() {
        Ok(Box::new(stream))
    } else {
        Err(LinkError::Refused { node, reason })
    }
}

/// Reads a text, and nothing after it.
async fn read_text(stream: &mut (impl AsyncRead + Unpin)) -> io::Result<String> {
    let length = usize::from(stream.read_u16().await?);
    if length > TEXT_BYTES_MAX {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "a string is too long"));
    }
    let mut bytes = vec![0; length];
    stream.read_exact(&mut bytes).await?;
    String::from_utf8(bytes).map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))
}

async fn write_text(stream: &mut (impl AsyncWrite + Unpin), text: &str) -> io::Result<()> {
    let length = u16::try_from(text.len())
        .ok()
        .filter(|&length| usize::from(length) <= TEXT_BYTES_MAX);
    let length = length.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidInput, "a string is too long"))?;
    stream
        .write_all(&[&length.to_be_bytes(), text.as_bytes()].concat())
        .await?;
    stream.flush().await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requesters_and_hosts_are_read_as_they_are_written() {
        let user = |name: &str, address: &str| Requester::User {
            principal: Principal::user(name),
            address: address.parse().unwrap(),
        };
        for requester in [
            Requester::Node,
            user("alice", "10.0.0.7"),
            Requester::User {
                principal: Principal::user("jörg b").with_alias("CN=Jörg B/1"),
                address: [10, 0, 0, 7].into(),
            },
            user("CN=Alice Smith, O=Example\n", "::1"),
            // Whoever shows a certificate that can't be read.
            user("", "10.0.0.7"),
        ] {
            assert_eq!(Requester::from_text(&requester.to_text()), Some(requester));
        }
        for bad in ["", "alice", "node alice", "10.0.0 alice", "::1/9 alice", "::1/1 ö"] {
            assert_eq!(Requester::from_text(bad), None, "{bad}");
        }
        assert_eq!(node_of(&host(NodeId(12))), Some(NodeId(12)));
        assert_eq!((node_of("12"), node_of("node-x")), (None, None));
    }
}
