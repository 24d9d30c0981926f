//! The client's settings, and requests to servers outside the cluster. Callers set the overall timeout.

use std::sync::Arc;

use futures_util::future::BoxFuture;
use hyper::header::{AUTHORIZATION, HeaderValue, LOCATION};
use tokio_rustls::rustls::ClientConfig;

use crate::address::is_https;
use crate::message::basic_login;
use crate::redirect::Hop;
use crate::{Connection, Error, Proxies, Request, Response, tls};

/// How to connect, and as whom. The default has neither TLS settings nor a login.
#[derive(Clone, Default)]
pub struct Client {
    pub(crate) tls: Option<Arc<ClientConfig>>,
    login: Option<HeaderValue>,
}

impl Client {
    /// A client with these TLS settings.
    pub fn with_tls(config: Arc<ClientConfig>) -> Client {
        Client {
            tls: Some(config),
            login: None,
        }
    }

    /// A client that accepts any certificate: for questions about a node's health, which need no login.
    ///
    /// # Errors
    /// The TLS library refuses its own defaults.
    pub fn without_checks() -> anyhow::Result<Client> {
        Ok(Client::with_tls(tls::with_any_certificate()?))
    }

    /// Uses Basic authentication for every request.
    #[must_use]
    pub fn login(self, user: &str, password: &str) -> Client {
        Client {
            login: Some(basic_login(user, password)),
            ..self
        }
    }

    /// Sends a request, through a proxy if one applies, and follows redirects. Only the request's own server gets the
    /// login and the client certificate. A client without TLS settings trusts the system's CAs.
    ///
    /// # Errors
    /// There is no response, a proxy variable is malformed, or a redirect is unsafe.
    #[inline(never)]
    pub fn send<'a>(&'a self, request: Request, proxies: &'a Proxies) -> BoxFuture<'a, Result<Response, Error>> {
        let mut hop = Hop::first(self.authorize(request));
        Box::pin(async move {
            loop {
                let connection = self.connect(&hop, proxies).await?;
                let response = connection.send(hop.request.clone().into_hyper()).await?;
                let status = response.status();
                match hop.follow(status, response.inner.headers().get(LOCATION)) {
                    Ok(Some(next)) => hop = next,
                    Ok(None) => return Ok(response),
                    Err(cause) => return Err(Error::Redirect(response.server, status, cause)),
                }
            }
        })
    }

    pub(crate) fn authorize(&self, mut request: Request) -> Request {
        if let Some(login) = &self.login {
            request.headers.insert(AUTHORIZATION, login.clone());
        }
        request
    }

    async fn connect(&self, hop: &Hop, proxies: &Proxies) -> Result<Connection, Error> {
        let url = &hop.request.url;
        let connection = Connection::towards(url, proxies).await?;
        if !is_https(url) {
            return Ok(connection);
        }
        let config = if hop.may_authenticate {
            self.tls.clone()
        } else {
            self.tls.as_deref().map(tls::without_client_certificate)
        };
        connection.encrypt(url, config).await
    }
}
