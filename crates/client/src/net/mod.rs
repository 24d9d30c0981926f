//! Connections: TLS, logins, framing, pipelining, timeouts, negotiated versions, and the order in which brokers are
//! tried.
//!
//! Nothing here knows what a request means or whether it may be repeated. The callers do.

pub(crate) mod address;
pub(crate) mod backoff;
pub(crate) mod connection;
pub(crate) mod connector;
pub(crate) mod dial;
pub(crate) mod login;
mod open;
mod outages;
mod pool;
mod queue;
pub(crate) mod race;
mod segments;
mod throttle;
mod tls;

pub(crate) use address::HostPort;
pub(crate) use connection::{Connection, PendingReply, Reply};
pub(crate) use dial::Dialer;
pub(crate) use login::{Login, Method};
pub(crate) use pool::Pool;
