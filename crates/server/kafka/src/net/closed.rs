//! The reasons for which a connection ends.

use std::time::Duration;

use klamm_broker::memory::Exhausted;

use super::frame::ReadError;
use super::outgoing::WriteError;
use super::request::RequestError;
use super::transport::HandshakeError;

/// How long a client may take to log in, however much it sends meanwhile.
pub(super) const LOGIN_MAX: Duration = Duration::from_secs(30);

/// Why a connection ended.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Closed {
    #[error("closed by the peer")]
    ByPeer,
    #[error("idle for too long")]
    Idle,
    #[error("the peer has sent no request, and connections_max is reached")]
    Silent,
    #[error("the peer stopped sending in the middle of a request")]
    Stalled,
    #[error("the node is stopping")]
    Stopping,
    #[error("the address has exceeded its connection_creation_rate")]
    OverQuota,
    #[error("throttled connections already hold a quarter of request_memory_bytes_max")]
    PausedMemory,
    #[error("the client has not logged in within {LOGIN_MAX:?}")]
    NotLoggedIn,
    #[error("the login was refused")]
    LoginRefused,
    #[error(transparent)]
    Handshake(#[from] HandshakeError),
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error(transparent)]
    Write(#[from] WriteError),
    #[error(transparent)]
    Request(#[from] RequestError),
}

impl From<Exhausted> for Closed {
    fn from(exhausted: Exhausted) -> Self {
        Closed::Read(ReadError::Memory(exhausted))
    }
}
