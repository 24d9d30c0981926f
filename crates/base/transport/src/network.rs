//! The port through which a test replaces TCP with a simulated network.

use std::io;
use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper_util::rt::TokioIo;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::time::timeout;
use tonic::transport::Uri;
use tower::Service;

use crate::tcp::Tcp;
use crate::traffic::{Traffic, Watched};

/// A network that stands in for TCP and DNS; see [`crate::Dialer::over`].
pub trait Network: Send + Sync {
    /// Opens a connection. A refusal MUST have the kind `ConnectionRefused`, because probes look for it. At most
    /// `send_buffer_bytes` may wait for a slow link; `None` stands for the operating system's default.
    fn connect(&self, uri: Uri, send_buffer_bytes: Option<usize>) -> BoxFuture<'static, io::Result<Box<dyn Socket>>>;
}

/// A connection of a [`Network`].
pub trait Socket: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Socket for S {}

type Counted = TokioIo<Watched<Box<dyn Socket>>>;

/// Opens a channel's connections on `network`, and counts their bytes in `traffic`.
pub(crate) fn connector<F: Fn() -> Tcp + Send + 'static>(
    network: &Arc<dyn Network>,
    options: F,
    traffic: Arc<Traffic>,
) -> impl Service<Uri, Response = Counted, Error = io::Error, Future: Send> + Send + 'static + use<F> {
    let network = Arc::clone(network);
    tower::service_fn(move |uri: Uri| {
        let tcp = options();
        let connecting = timeout(tcp.timeout, network.connect(uri, tcp.send_buffer_bytes));
        let traffic = Arc::clone(&traffic);
        async move { Ok(TokioIo::new(Watched::new(connecting.await??, traffic))) }
    })
}
