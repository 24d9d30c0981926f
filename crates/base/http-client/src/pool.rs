//! A client that keeps its connections open between requests. Callers set the timeouts.

use std::io;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::BoxFuture;
use http_body_util::combinators::UnsyncBoxBody;
use hyper::body::Incoming;
use hyper::header::PROXY_AUTHORIZATION;
use hyper::{Request, Response, Uri};
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use tokio::sync::OnceCell;
use tokio_rustls::rustls::ClientConfig;
use tower::Service;

use crate::address::{is_https, server};
use crate::error::BoxError;
use crate::{Connection, Error, Proxies, tls};

/// S3 closes a connection that has been idle for about 20 seconds.
const IDLE_MAX: Duration = Duration::from_secs(15);

/// Connections that several requests share, one after the other.
#[derive(Clone)]
pub struct Pool {
    client: Client<Dialer, UnsyncBoxBody<Bytes, BoxError>>,
    dialer: Dialer,
}

impl Pool {
    /// A pool that trusts the CAs in the PEM text, or else the system's.
    ///
    /// # Errors
    /// The text holds no certificate.
    pub fn new(proxies: Proxies, authorities: Option<&[u8]>) -> io::Result<Pool> {
        let tls = OnceCell::new_with(authorities.map(tls::with_authorities).transpose()?);
        let dialer = Dialer {
            proxies: Arc::new(proxies),
            tls: Arc::new(tls),
        };
        let client = Client::builder(TokioExecutor::new())
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(IDLE_MAX)
            .build(dialer.clone());
        Ok(Pool { client, dialer })
    }

    /// Sends a request, whose URL must be absolute, and waits for the response to begin.
    ///
    /// # Errors
    /// There is no response, or a proxy variable is malformed.
    #[inline(never)]
    pub fn send(
        &self,
        mut request: Request<UnsyncBoxBody<Bytes, BoxError>>,
    ) -> BoxFuture<'_, Result<Response<Incoming>, Error>> {
        Box::pin(async move {
            let server = server(request.uri());
            // A tunnel has logged in already, and the server at its end must not see the proxy's password.
            if !is_https(request.uri())
                && let Some(proxy) = self.dialer.proxies.choose(request.uri())?
                && let Some(login) = proxy.basic_auth()
            {
                request.headers_mut().insert(PROXY_AUTHORIZATION, login.clone());
            }
            let response = self.client.request(request).await;
            response.map_err(|error| Error::Request(server, error.into()))
        })
    }
}

#[derive(Clone)]
struct Dialer {
    proxies: Arc<Proxies>,
    tls: Arc<OnceCell<Arc<ClientConfig>>>,
}

impl Dialer {
    async fn dial(self, url: Uri) -> Result<TokioIo<Connection>, Error> {
        let mut connection = Connection::towards(&url, &self.proxies).await?;
        if is_https(&url) {
            let config = self.tls.get_or_try_init(tls::with_system_authorities).await;
            let config = config.map_err(|cause| Error::Tls(server(&url), cause))?;
            connection = connection.encrypt(&url, Some(config.clone())).await?;
        }
        Ok(TokioIo::new(connection))
    }
}

impl Service<Uri> for Dialer {
    type Response = TokioIo<Connection>;
    type Error = Error;
    type Future = BoxFuture<'static, Result<TokioIo<Connection>, Error>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), Error>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, url: Uri) -> Self::Future {
        Box::pin(self.clone().dial(url))
    }
}
