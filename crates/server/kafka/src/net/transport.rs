//! The bytes of a connection: as they are, or inside TLS.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::BytesMut;
use klamm_broker::closing;
use klamm_broker::grpc::kafka::ByteStream;
use klamm_security::{Principal, PrincipalMapping, ReadAhead, UnmappedSubject, UnsupportedCertificate};
use tokio::io::{AsyncRead, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::rustls::ServerConfig;
use tokio_rustls::server::TlsStream;
use tokio_util::io::poll_read_buf;

/// How long a client may take to set up TLS.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);
/// How long the end of a TLS connection may take to be sent.
const FAREWELL_MAX: Duration = Duration::from_secs(1);

/// Why a connection could not be set up.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HandshakeError {
    #[error("setting up TLS")]
    Tls(#[source] io::Error),
    #[error("the client did not complete the TLS handshake within {HANDSHAKE_MAX:?}")]
    TimedOut,
    #[error(transparent)]
    Unmapped(#[from] UnmappedSubject),
}

/// An open connection.
pub(crate) enum Transport {
    Plain(TcpStream),
    Tls(Box<TlsStream<ReadAhead<TcpStream>>>),
    /// From a node, on somebody's behalf.
    Node(Box<dyn ByteStream>),
}

impl Transport {
    /// Sets up TLS.
    pub async fn accept(stream: TcpStream, config: Arc<ServerConfig>) -> Result<Transport, HandshakeError> {
        let accepted = TlsAcceptor::from(config).accept(ReadAhead::new(stream)).into_fallible();
        match timeout(HANDSHAKE_MAX, accepted).await {
            Ok(Ok(stream)) => Ok(Transport::Tls(Box::new(stream))),
            Ok(Err((error, stream))) => {
                // The client is told why, and can read it.
                closing::close(stream.into_inner()).await;
                Err(HandshakeError::Tls(UnsupportedCertificate::explain(error)))
            }
            Err(_) => Err(HandshakeError::TimedOut),
        }
    }

    /// Whom the client's certificate names, see [`certified`].
    pub fn certified(&self, mapping: &PrincipalMapping) -> Result<Option<Principal>, HandshakeError> {
        match self {
            Transport::Plain(_) | Transport::Node(_) => Ok(None),
            Transport::Tls(stream) => Ok(certified(stream, mapping)?),
        }
    }

    /// Closes the connection, and frees the kernel's buffers at once.
    pub fn reset(self) {
        let stream = match self {
            Transport::Plain(stream) => stream,
            Transport::Tls(stream) => stream.into_inner().0.into_inner(),
            Transport::Node(_) => return,
        };
        // If this fails, the kernel frees the buffers after its own timeout.
        let _ = socket2::SockRef::from(&stream).set_linger(Some(Duration::ZERO));
    }

    /// Sends what the kernel has kept, and closes the connection in order.
    pub async fn close(self) {
        let stream = match self {
            Transport::Plain(stream) => stream,
            Transport::Tls(mut stream) => {
                let _ = timeout(FAREWELL_MAX, stream.shutdown()).await;
                stream.into_inner().0.into_inner()
            }
            Transport::Node(mut stream) => {
                let _ = timeout(FAREWELL_MAX, stream.shutdown()).await;
                return;
            }
        };
        closing::close(stream).await;
    }
}

/// The principal of a client's certificate. `None` without a certificate.
///
/// # Errors
/// The certificate has no principal.
pub fn certified<S>(stream: &TlsStream<S>, mapping: &PrincipalMapping) -> Result<Option<Principal>, UnmappedSubject> {
    let chain = stream.get_ref().1.peer_certificates().unwrap_or_default();
    chain
        .first()
        .map(|certificate| mapping.principal(certificate))
        .transpose()
}

/// Reads decrypted bytes. A peer that ends without TLS's farewell has ended all the same: frames have lengths, so nothing
/// can be cut off unnoticed.
pub(super) fn poll_read(
    stream: &mut (impl AsyncRead + Unpin),
    context: &mut Context<'_>,
    buffer: &mut BytesMut,
) -> Poll<io::Result<usize>> {
    match poll_read_buf(Pin::new(stream), context, buffer) {
        Poll::Ready(Err(error)) if error.kind() == io::ErrorKind::UnexpectedEof => Poll::Ready(Ok(0)),
        other => other,
    }
}
