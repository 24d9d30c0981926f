//! Sends requests that the caller builds, for mirroring. Nothing is retried, and no metadata is cached.

use std::fmt;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_wire::Request;

use crate::client::Client;
use crate::error::RequestError;
use crate::metadata::{self, Broker, Cluster};
use crate::net::{Connection, Reply};

/// A connection to one broker.
#[derive(Clone)]
pub struct RawConnection {
    connection: Connection,
    timeout: Duration,
}

impl fmt::Debug for RawConnection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RawConnection").finish_non_exhaustive()
    }
}

/// An undecoded response.
pub struct RawReply(Reply);

impl fmt::Debug for RawReply {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("RawReply").finish_non_exhaustive()
    }
}

impl Client {
    /// Opens a new connection with this client's security settings, so that a waiting fetch delays no other request.
    #[doc(hidden)]
    #[inline(never)]
    pub fn dial_raw<'a>(&'a self, broker: &'a Broker) -> BoxFuture<'a, Result<RawConnection, RequestError>> {
        Box::pin(async move {
            let connection = self.dialer().dial(&broker.address()).await;
            Ok(RawConnection {
                connection: connection.map_err(RequestError::Connect)?,
                timeout: self.config().request_timeout,
            })
        })
    }

    /// The client's shared connection to the broker.
    #[doc(hidden)]
    pub async fn shared_raw(&self, broker: &Broker) -> Result<RawConnection, RequestError> {
        Ok(RawConnection {
            connection: self.connection_at(&broker.address()).await?,
            timeout: self.config().request_timeout,
        })
    }

    /// The current metadata of these topics, from the first broker that answers.
    #[doc(hidden)]
    #[inline(never)]
    pub fn uncached_metadata<'a>(&'a self, topics: &'a [String]) -> BoxFuture<'a, Result<Cluster, RequestError>> {
        let timeout = self.config().request_timeout;
        let ask = move |connection| async move { metadata::uncached(&connection, topics, timeout).await };
        Box::pin(self.ask_any(None, ask))
    }
}

impl RawConnection {
    /// The highest common version for an `R`, at most `max`.
    pub fn version<R: Request>(&self, max: i16) -> Result<i16, RequestError> {
        self.connection.version::<R>(max)
    }

    pub async fn call<R: Request>(&self, request: &R, version: i16) -> Result<RawReply, RequestError> {
        self.connection
            .call_in(request, version, self.timeout)
            .await
            .map(RawReply)
    }

    /// The metadata of these topics, as this broker knows it.
    #[inline(never)]
    pub fn metadata<'a>(&'a self, topics: &'a [String]) -> BoxFuture<'a, Result<Cluster, RequestError>> {
        Box::pin(metadata::uncached(&self.connection, topics, self.timeout))
    }
}

impl RawReply {
    /// Decodes the response to an `R`.
    pub fn read<R: Request>(&self) -> Result<R::Response<'_>, RequestError> {
        self.0.read::<R>()
    }
}
