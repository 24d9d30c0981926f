//! Requests to the HTTP port of a node. They never use a proxy and follow no redirects.

use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::BoxFuture;
use hyper::header::AUTHORIZATION;
use hyper::{Method, StatusCode, Uri};
use tokio::time::timeout;

use crate::{Address, BadAddress, Client, Connection, Error, Request, Response, Scheme, tls, without_credentials};

/// How long a response may take to begin, and how long its body may pause.
const TIMEOUT: Duration = Duration::from_secs(5);
/// For all addresses of a host name together.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(2300);
const ANSWER_BYTES_MAX: usize = 64 << 20;

/// The response has another status than 200.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{asked} answered {status}: {reason}")]
pub struct Refused {
    /// Address and path.
    pub asked: String,
    pub status: u16,
    /// The body of the response.
    pub reason: String,
}

/// Returns the body of a node's response, without TLS and without a login. See [`Client::get`].
///
/// # Errors
/// There is no answer, or it is [`Refused`].
pub async fn get(address: &str, path: &str) -> anyhow::Result<Vec<u8>> {
    Client::default().get(address, path).await
}

impl Client {
    /// Returns the body of a node's response to a GET request.
    ///
    /// # Errors
    /// There is no answer, or it is [`Refused`].
    pub async fn get(&self, address: &str, path: &str) -> anyhow::Result<Vec<u8>> {
        let (status, body) = self.ask(address, path).await?;
        if status != 200 {
            return Err(anyhow::Error::new(Refused {
                asked: format!("{address}{path}"),
                status,
                reason: String::from_utf8_lossy(&body).trim().to_owned(),
            }));
        }
        Ok(body)
    }

    /// Returns status and body of a node's response to a GET request.
    ///
    /// # Errors
    /// There is no answer.
    pub async fn ask(&self, address: &str, path: &str) -> anyhow::Result<(u16, Vec<u8>)> {
        let node: Address = address.parse()?;
        ensure!(node.path.is_empty(), BadAddress::Form(without_credentials(address)));
        if node.scheme == Some(Scheme::Https) && self.tls.is_none() {
            bail!("{address} needs TLS, but no CA is configured to verify its certificate");
        }
        let request = Request::new(Method::GET, node.url(path)?);
        let response = timeout(TIMEOUT, self.send_to_node(&node, request, Some(CONNECT_TIMEOUT))).await;
        let response = response.with_context(|| format!("{address} did not answer within {TIMEOUT:?}"))??;
        let status = response.status();
        if status == StatusCode::UNAUTHORIZED && response.login_withheld {
            bail!(
                "{address} requires a login but does not use TLS; to send the password anyway, give the address as \
                 http://{address}"
            );
        }
        Ok((status.as_u16(), response.read(ANSWER_BYTES_MAX, TIMEOUT).await?))
    }

    /// Sends a request, whose URL comes from [`Address::url`], straight to a node.
    ///
    /// If the address has no scheme, a client with TLS settings tries TLS first, and falls back to plain HTTP if the
    /// port does not speak TLS. The password is then sent only over TLS or to this machine. An explicit `http://` always
    /// sends the password.
    ///
    /// # Errors
    /// There is no response.
    #[inline(never)]
    pub fn send_to_node<'a>(
        &'a self,
        node: &'a Address,
        request: Request,
        connect_timeout: Option<Duration>,
    ) -> BoxFuture<'a, Result<Response, Error>> {
        let mut request = self.authorize(request);
        Box::pin(async move {
            if node.scheme.map_or(self.tls.is_some(), |scheme| scheme == Scheme::Https) {
                let url = Uri::builder().scheme("https").authority(node.authority.clone());
                let url = url.path_and_query("/").build().expect("all parts are valid");
                let connection = Connection::open(&url, connect_timeout).await?;
                match connection.encrypt(&url, self.tls.clone()).await {
                    Err(Error::Tls(_, cause)) if node.scheme.is_none() && tls::is_other_protocol(&cause) => {}
                    encrypted => return encrypted?.send(request.into_hyper()).await,
                }
            }
            let connection = Connection::open(&request.url, connect_timeout).await?;
            let may_log_in = connection.is_loopback || node.scheme == Some(Scheme::Http);
            let login_withheld = !may_log_in && request.headers.remove(AUTHORIZATION).is_some();
            let response = connection.send(request.into_hyper()).await?;
            Ok(Response {
                login_withheld,
                ..response
            })
        })
    }
}
