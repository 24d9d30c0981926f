//! One connection for one request: TCP, a tunnel through a proxy, TLS, and hyper-util's client on top.
//!
//! Connecting and sending are separate steps, because callers look at the connection before they give it a password or
//! a body that can be sent only once.

use std::error::Error as _;
use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::BodyExt;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Body;
use hyper::header::{HOST, HeaderValue, PROXY_AUTHORIZATION};
use hyper::{HeaderMap, Request, StatusCode, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{self, Connected, HttpConnector};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::{TokioExecutor, TokioIo};
use parking_lot::Mutex;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::TlsConnector;
use tokio_rustls::rustls::ClientConfig;
use tokio_rustls::rustls::pki_types::ServerName;
use tower::{Service, ServiceExt};

use crate::address::{host, is_https, server};
use crate::error::BoxError;
use crate::{Error, Proxies, Response, tls};

/// The head start of the first address family. Names often have an IPv6 address where nobody answers.
const NEXT_FAMILY_AFTER: Duration = Duration::from_millis(300);

/// An open connection that has not carried a request yet.
pub struct Connection {
    stream: Box<dyn Stream>,
    pub(crate) is_loopback: bool,
    /// The proxy that reads and forwards the request. A tunnel has none.
    forwarder: Option<Intercept>,
}

trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<S: AsyncRead + AsyncWrite + Send + Unpin> Stream for S {}

impl Connection {
    /// Opens a TCP connection to the server of a URL, without a proxy. All addresses of the host share the timeout.
    ///
    /// # Errors
    /// The host is unknown, refuses the connection, or does not answer in time.
    #[inline(never)]
    pub fn open(url: &Uri, timeout: Option<Duration>) -> BoxFuture<'_, Result<Connection, Error>> {
        let mut connector = HttpConnector::new();
        connector.enforce_http(false);
        connector.set_nodelay(true);
        connector.set_connect_timeout(timeout);
        connector.set_happy_eyeballs_timeout(Some(NEXT_FAMILY_AFTER));
        Box::pin(async move {
            let stream = connector.oneshot(url.clone()).await.map_err(|error| {
                let cause = match error.source().and_then(|cause| cause.downcast_ref::<io::Error>()) {
                    Some(cause) if cause.kind() == io::ErrorKind::TimedOut => cause.kind().into(),
                    Some(cause) => io::Error::new(cause.kind(), cause.to_string()),
                    None => io::Error::other(error),
                };
                Error::Connect(server(url), cause)
            })?;
            Ok(Connection {
                is_loopback: stream.inner().peer_addr().is_ok_and(|peer| peer.ip().is_loopback()),
                stream: Box::new(stream.into_inner()),
                forwarder: None,
            })
        })
    }

    /// Connects to the server of a URL, or to the proxy that applies. TLS with the server is not set up yet.
    pub(crate) async fn towards(url: &Uri, proxies: &Proxies) -> Result<Connection, Error> {
        match proxies.choose(url)? {
            Some(proxy) => {
                let connection = Connection::through(&proxy, url).await;
                connection.map_err(|cause| Error::Proxy(server(proxy.uri()), cause))
            }
            None => Connection::open(url, None).await,
        }
    }

    /// Connects to a proxy and, for an HTTPS URL, opens a tunnel to the URL's server.
    async fn through(proxy: &Intercept, url: &Uri) -> Result<Connection, BoxError> {
        let mut connection = Connection::open(proxy.uri(), None).await?;
        connection.is_loopback = false;
        if is_https(proxy.uri()) {
            connection = connection.encrypt(proxy.uri(), None).await?;
        }
        if !is_https(url) {
            connection.forwarder = Some(proxy.clone());
            return Ok(connection);
        }
        let mut tunnel = Tunnel::new(proxy.uri().clone(), Handover::of(connection));
        if let Some(login) = proxy.basic_auth() {
            tunnel = tunnel.with_auth(login.clone());
        }
        Ok(tunnel.oneshot(url.clone()).await?.into_inner())
    }

    /// Sets up TLS with the server of a URL. Without a configuration, the system's CAs are trusted.
    pub(crate) async fn encrypt(mut self, url: &Uri, config: Option<Arc<ClientConfig>>) -> Result<Connection, Error> {
        let failed = |cause| Error::Tls(server(url), cause);
        let config = match config {
            Some(config) => config,
            None => tls::with_system_authorities().await.map_err(failed)?,
        };
        let name = ServerName::try_from(host(url).to_owned()).map_err(|error| failed(io::Error::other(error)))?;
        let stream = TlsConnector::from(config).connect(name, self.stream).await;
        self.stream = Box::new(stream.map_err(failed)?);
        Ok(self)
    }

    /// Sends a request, whose URL must be absolute, and waits for the response to begin.
    ///
    /// # Errors
    /// The connection breaks, or the server does not speak HTTP.
    pub fn send<B>(self, request: Request<B>) -> BoxFuture<'static, Result<Response, Error>>
    where
        B: Body<Data = Bytes, Error: Into<BoxError>> + Send + 'static,
    {
        self.send_boxed(request.map(|body| body.map_err(Into::into).boxed_unsync()))
    }

    /// Not generic, so that hyper's client is compiled once.
    #[inline(never)]
    fn send_boxed(
        self,
        mut request: Request<UnsyncBoxBody<Bytes, BoxError>>,
    ) -> BoxFuture<'static, Result<Response, Error>> {
        let proxy = self.forwarder.as_ref().map(|proxy| server(proxy.uri()));
        let server = server(request.uri());
        // RFC 9110 recommends Host as the first header.
        let mut headers = HeaderMap::new();
        headers.extend(HeaderValue::try_from(&server).map(|host| (HOST, host)));
        headers.extend(std::mem::take(request.headers_mut()));
        if let Some(login) = self.forwarder.as_ref().and_then(Intercept::basic_auth) {
            headers.insert(PROXY_AUTHORIZATION, login.clone());
        }
        *request.headers_mut() = headers;
        let client = Client::builder(TokioExecutor::new())
            .pool_max_idle_per_host(0)
            .build(Handover::of(self));
        let response = client.request(request);
        Box::pin(async move {
            match (response.await, proxy) {
                (Ok(response), Some(proxy)) if response.status() == StatusCode::PROXY_AUTHENTICATION_REQUIRED => {
                    Err(Error::Proxy(proxy, "proxy authorization required".into()))
                }
                (Ok(inner), _) => Ok(Response {
                    server,
                    inner,
                    login_withheld: false,
                }),
                (Err(error), Some(proxy)) => Err(Error::Proxy(proxy, error.into())),
                (Err(error), None) => Err(Error::Request(server, error.into())),
            }
        })
    }
}

/// A connector that gives hyper-util a connection that is already open.
#[derive(Clone)]
struct Handover(Arc<Mutex<Option<Connection>>>);

impl Handover {
    fn of(connection: Connection) -> Handover {
        Handover(Arc::new(Mutex::new(Some(connection))))
    }
}

impl Service<Uri> for Handover {
    type Response = TokioIo<Connection>;
    type Error = io::Error;
    type Future = std::future::Ready<io::Result<TokioIo<Connection>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let connection = self.0.lock().take().map(TokioIo::new);
        std::future::ready(connection.ok_or_else(|| io::ErrorKind::NotConnected.into()))
    }
}

impl connect::Connection for Connection {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.forwarder.is_some())
    }
}

impl AsyncRead for Connection {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buffer)
    }
}

impl AsyncWrite for Connection {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, bytes)
    }

    // Without vectored writes, hyper copies each body into its own buffer.
    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}
