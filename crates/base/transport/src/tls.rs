//! TLS between nodes, on both sides of a connection, and who is at the other end.
//!
//! A node shows a certificate that names it, and accepts only those that the CAs of the cluster have signed. Certificates
//! are taken anew for each connection, because they may have been replaced.

use std::collections::VecDeque;
use std::io;
use std::net::IpAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use klamm_security::node::{NodeTlsConfig, named_node};
use klamm_security::{Certificates, ReadAhead};
use klamm_types::NodeId;
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt, ReadBuf};
use tokio::time::Instant;
use tokio_rustls::rustls::pki_types::ServerName;
use tokio_rustls::{TlsAcceptor, TlsConnector, TlsStream, client, rustls};
use tonic::transport::server::Connected;
use tonic::{Request, Status};

use crate::log_interval::is_due;
use crate::traffic::Traffic;

/// More nodes than a cluster has. Their addresses may change.
const ADDRESSES_MAX: usize = 1024;

/// This node's certificate for other nodes, and the CAs of theirs.
pub type NodeCertificates = Certificates<NodeTlsConfig>;

/// A connection between nodes.
#[derive(Debug)]
pub enum NodeStream<S> {
    Plain(S),
    Tls(Box<Encrypted<S>>),
}

/// A connection with TLS.
#[derive(Debug)]
pub struct Encrypted<S> {
    stream: TlsStream<ReadAhead<S>>,
    /// The node that this one has connected to, until something is read from it. With TLS 1.3 that is the first sign of
    /// whether it accepts this node's certificate.
    unheard: Option<Meant>,
}

/// The node that a connection is meant for.
#[derive(Debug)]
pub(crate) struct Meant {
    pub node: NodeId,
    pub host: String,
    /// When the log last named a node with which TLS could not be set up.
    pub told: Arc<Mutex<Option<Instant>>>,
}

impl Meant {
    /// Reports what is wrong with TLS. Other errors are those of the network, and are seen without TLS as well.
    fn report(&self, error: &io::Error) {
        if error.kind() == io::ErrorKind::InvalidData && is_due(&mut self.told.lock()) {
            tracing::warn!("no TLS connection to node {} at {}: {error}", self.node, self.host);
        }
    }
}

/// Where nodes are: the addresses that this node has dialled, and those from which a node has shown its certificate.
/// Strangers can't add any.
#[derive(Debug, Default)]
pub struct NodeAddresses(Mutex<VecDeque<IpAddr>>);

impl NodeAddresses {
    /// The address that was used longest ago makes room.
    pub fn add(&self, address: IpAddr) {
        let (address, mut known) = (address.to_canonical(), self.0.lock());
        known.retain(|other| *other != address);
        if known.len() == ADDRESSES_MAX {
            known.pop_front();
        }
        known.push_back(address);
    }

    pub fn has(&self, address: IpAddr) -> bool {
        self.0.lock().contains(&address.to_canonical())
    }
}

/// What a service finds about a request's connection in the request's extensions.
#[derive(Clone, Debug)]
pub struct ConnectionInfo {
    pub traffic: Arc<Traffic>,
    /// The node that the caller's certificate names. `None` without TLS.
    pub caller: Option<NodeId>,
}

/// Another node answers than the one that is meant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
enum WrongNode {
    #[error("its certificate names node {found}, not node {meant}")]
    Other { meant: NodeId, found: NodeId },
    #[error("its certificate names no node")]
    Unnamed,
}

/// Sets up TLS with somebody who has connected to this node.
pub async fn accept<S>(certificates: &NodeCertificates, stream: S) -> io::Result<NodeStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let acceptor = TlsAcceptor::from(Arc::clone(&certificates.config().server));
    match acceptor.accept(ReadAhead::new(stream)).into_fallible().await {
        Ok(stream) => Ok(NodeStream::Tls(Box::new(Encrypted {
            stream: stream.into(),
            unheard: None,
        }))),
        Err((error, mut stream)) => {
            // The other side can read why.
            let _ = stream.shutdown().await;
            Err(error)
        }
    }
}

/// Sets up TLS with the node to which this one has connected. The other side looks at this node's certificate only
/// afterwards. Nobody waits for that, because elections have little time: if it refuses, the first reading fails.
pub(crate) async fn connect<S>(certificates: &NodeCertificates, stream: S, meant: Meant) -> io::Result<NodeStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    match shake_hands(certificates, ReadAhead::new(stream), &meant).await {
        Ok(stream) => Ok(NodeStream::Tls(Box::new(Encrypted {
            stream: stream.into(),
            unheard: Some(meant),
        }))),
        Err(error) => {
            meant.report(&error);
            Err(error)
        }
    }
}

async fn shake_hands<S>(certificates: &NodeCertificates, stream: S, meant: &Meant) -> io::Result<client::TlsStream<S>>
where
    S: AsyncRead + AsyncWrite + Unpin,
{
    let host = meant.host.trim_matches(['[', ']']).to_owned();
    let name = ServerName::try_from(host).map_err(io::Error::other)?;
    let connector = TlsConnector::from(Arc::clone(&certificates.config().client));
    let stream = connector.connect(name, stream).await.map_err(explained)?;
    check_node(&stream, meant.node).map_err(|wrong| io::Error::new(io::ErrorKind::InvalidData, wrong))?;
    Ok(stream)
}

/// A node without TLS answers with something that is not TLS.
fn explained(error: io::Error) -> io::Error {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    if matches!(cause, Some(rustls::Error::InvalidMessage(_))) {
        io::Error::new(
            io::ErrorKind::InvalidData,
            "it does not accept TLS; see its setting grpc_tls",
        )
    } else {
        error
    }
}

fn check_node<S>(stream: &client::TlsStream<S>, meant: NodeId) -> Result<(), WrongNode> {
    let chain = stream.get_ref().1.peer_certificates();
    let found = chain.and_then(|chain| named_node(chain.first()?)).map(NodeId);
    match found.ok_or(WrongNode::Unnamed)? {
        found if found == meant => Ok(()),
        found => Err(WrongNode::Other { meant, found }),
    }
}

impl<S> NodeStream<S> {
    /// The node that the certificate at the other end names.
    pub fn certified(&self) -> Option<NodeId> {
        match self {
            NodeStream::Plain(_) => None,
            NodeStream::Tls(tls) => {
                let certificate = tls.stream.get_ref().1.peer_certificates()?.first()?;
                named_node(certificate).map(NodeId)
            }
        }
    }
}

impl<S: Connected<ConnectInfo = Arc<Traffic>>> Connected for NodeStream<S> {
    type ConnectInfo = ConnectionInfo;

    fn connect_info(&self) -> ConnectionInfo {
        let traffic = match self {
            NodeStream::Plain(stream) => stream.connect_info(),
            NodeStream::Tls(tls) => tls.stream.get_ref().0.get_ref().connect_info(),
        };
        ConnectionInfo {
            traffic,
            caller: self.certified(),
        }
    }
}

/// The node that the certificate of a request's connection names. `None` without TLS.
pub fn caller<T>(request: &Request<T>) -> Option<NodeId> {
    request.extensions().get::<ConnectionInfo>()?.caller
}

/// Refuses a message that names another sender than the certificate of its connection.
pub fn check_sender(caller: Option<NodeId>, claimed: NodeId) -> Result<(), Status> {
    match caller {
        Some(caller) if caller != claimed => Err(Status::permission_denied(format!(
            "the message is from node {claimed}, but the certificate of its connection names node {caller}"
        ))),
        _ => Ok(()),
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for NodeStream<S> {
    fn poll_read(self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            NodeStream::Plain(stream) => Pin::new(stream).poll_read(cx, buffer),
            NodeStream::Tls(tls) => {
                let read = ready!(Pin::new(&mut tls.stream).poll_read(cx, buffer));
                if let Some(meant) = tls.unheard.take()
                    && let Err(error) = &read
                {
                    meant.report(error);
                }
                // A process that dies can't end TLS in order. Its end must look as without TLS, because what others
                // conclude from it depends on that. HTTP/2 notices itself if something is missing.
                Poll::Ready(match read {
                    Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => Ok(()),
                    other => other,
                })
            }
        }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncWrite for NodeStream<S> {
    fn poll_write(self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            NodeStream::Plain(stream) => Pin::new(stream).poll_write(cx, bytes),
            NodeStream::Tls(tls) => Pin::new(&mut tls.stream).poll_write(cx, bytes),
        }
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        pieces: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        match self.get_mut() {
            NodeStream::Plain(stream) => Pin::new(stream).poll_write_vectored(cx, pieces),
            NodeStream::Tls(tls) => Pin::new(&mut tls.stream).poll_write_vectored(cx, pieces),
        }
    }

    fn is_write_vectored(&self) -> bool {
        match self {
            NodeStream::Plain(stream) => stream.is_write_vectored(),
            NodeStream::Tls(tls) => tls.stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            NodeStream::Plain(stream) => Pin::new(stream).poll_flush(cx),
            NodeStream::Tls(tls) => Pin::new(&mut tls.stream).poll_flush(cx),
        }
    }

    fn poll_shutdown(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        match self.get_mut() {
            NodeStream::Plain(stream) => Pin::new(stream).poll_shutdown(cx),
            NodeStream::Tls(tls) => Pin::new(&mut tls.stream).poll_shutdown(cx),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures_util::stream;
    use klamm_proto::quorum::v1::identity_client::IdentityClient;
    use klamm_proto::quorum::v1::identity_server::{Identity, IdentityServer};
    use klamm_proto::quorum::v1::{IdentifyReply, IdentifyRequest};
    use klamm_security::node::{NodeFiles, node_uri};
    use rcgen::{CertificateParams, KeyPair, SanType};
    use tokio::net::TcpListener;
    use tokio::runtime::{Builder, Runtime};
    use tokio::sync::Notify;
    use tokio::task::JoinHandle;
    use tokio::time::timeout;
    use tonic::Response;
    use tonic::transport::{Channel, Server};

    use super::*;
    use crate::channel::{StreamEnd, stream_end};
    use crate::dialer::Dialer;
    use crate::traffic::Watched;

    const NODE: NodeId = NodeId(1);
    /// A wait that takes longer is a failure.
    const LIMIT: Duration = Duration::from_secs(20);

    /// Takes calls, and never answers.
    struct Silent(Arc<Notify>);

    #[tonic::async_trait]
    impl Identity for Silent {
        async fn identify(&self, _: Request<IdentifyRequest>) -> Result<Response<IdentifyReply>, Status> {
            self.0.notify_one();
            std::future::pending().await
        }
    }

    async fn serve(listener: TcpListener, certificates: Option<Arc<NodeCertificates>>, service: Silent) {
        let incoming = stream::unfold((listener, certificates), |(listener, certificates)| async move {
            let (stream, _) = listener.accept().await.unwrap();
            let stream = Watched::new(stream, Arc::default());
            let stream = match &certificates {
                None => Ok(NodeStream::Plain(stream)),
                Some(certificates) => accept(certificates, stream).await,
            };
            Some((stream, (listener, certificates)))
        });
        let server = Server::builder().add_service(IdentityServer::new(service));
        server.serve_with_incoming(incoming).await.unwrap();
    }

    /// A call that has arrived. On a busy machine a connection may not be set up in time; then it is made again.
    async fn call(channel: Channel, called: &Notify) -> JoinHandle<Result<Response<IdentifyReply>, Status>> {
        loop {
            let mut client = IdentityClient::new(channel.clone());
            let mut call = tokio::spawn(async move { client.identify(IdentifyRequest {}).await });
            tokio::select! {
                () = called.notified() => return call,
                _ = &mut call => {}
            }
        }
    }

    /// Whether the other controllers take the end of a process for its death depends on it.
    #[test]
    fn the_end_of_a_process_looks_as_without_tls() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("node.pem");
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        let uri = SanType::URI(node_uri(NODE.0).try_into().unwrap());
        params.subject_alt_names.push(uri);
        std::fs::write(&path, key.serialize_pem() + &params.self_signed(&key).unwrap().pem()).unwrap();
        let (node, keystore, truststore) = (NODE.0, path.clone(), path);
        let files = NodeFiles {
            node,
            keystore,
            truststore,
            options: Default::default(),
        };
        let certificates = Arc::new(NodeCertificates::of_node(files).unwrap());

        let own = Runtime::new().unwrap();
        for certificates in [None, Some(certificates)] {
            // When it is shut down, its sockets close as if the process were killed. That needs a single thread: while
            // one thread drops the call, a second one could still run the connection and reset the stream.
            let mut other = Builder::new_multi_thread();
            let other = other.worker_threads(1).enable_all().build().unwrap();
            let listener = other.block_on(TcpListener::bind("127.0.0.1:0")).unwrap();
            let address = listener.local_addr().unwrap().to_string();
            let called = Arc::new(Notify::new());
            other.spawn(serve(listener, certificates.clone(), Silent(called.clone())));
            let status = own.block_on(async {
                let dialer = certificates.map(|certificates| Dialer::with(certificates, Arc::default()));
                let channel = dialer.unwrap_or_default().lazy(NODE, &address).unwrap();
                let call = timeout(LIMIT, call(channel, &called)).await.unwrap();
                other.shutdown_background();
                timeout(LIMIT, call).await.unwrap().unwrap().unwrap_err()
            });
            assert_eq!(stream_end(&status), StreamEnd::Connection, "{status:?}");
        }
    }
}
