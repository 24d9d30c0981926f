//! Errors of connections, requests and metadata. Each operation has an enum of its own. All of them say whether a retry
//! may help, and whether the failed attempt may have had an effect.

use std::sync::Arc;
use std::time::Duration;

use klamm_security::sasl::SaslError;
use klamm_security::tls::TlsError;
use klamm_types::ErrorCode;
use klamm_wire::{ApiKey, DecodeError, EncodeError};

pub use crate::net::address::AddressError;
use crate::net::address::HostPort;

/// Why connecting to a broker failed. No request with an effect was sent.
#[derive(Debug, thiserror::Error)]
pub enum ConnectError {
    #[error("resolving the name {address}")]
    Resolve {
        address: HostPort,
        #[source]
        cause: std::io::Error,
    },
    #[error("the name {address} resolves to no address")]
    NoAddress { address: HostPort },
    #[error("dialling {address}")]
    Dial {
        address: HostPort,
        #[source]
        cause: std::io::Error,
    },
    #[error("dialling {address} took longer than {waited:?}")]
    TimedOut { address: HostPort, waited: Duration },
    #[error("negotiating API versions with {address}")]
    Handshake {
        address: HostPort,
        #[source]
        cause: Box<RequestError>,
    },
    #[error("{address} refused the ApiVersions request")]
    Refused {
        address: HostPort,
        #[source]
        code: ErrorCode,
    },
}

impl ConnectError {
    /// A failure that [`ConnectError::security`] finds again. Programs may match the variants of this enum, so there is
    /// no new one for it.
    pub(crate) fn insecure(address: &HostPort, error: impl Into<Arc<SecurityError>>) -> ConnectError {
        let error: Arc<SecurityError> = error.into();
        ConnectError::Dial {
            address: address.clone(),
            cause: std::io::Error::other(error),
        }
    }

    /// Why the broker and this client don't come together, if their security settings are the reason.
    pub fn security(&self) -> Option<&SecurityError> {
        match self {
            ConnectError::Dial { cause, .. } => {
                let reason = cause.get_ref()?.downcast_ref::<Arc<SecurityError>>()?;
                Some(reason)
            }
            _ => None,
        }
    }

    /// Whether a later attempt may succeed.
    pub fn is_retriable(&self) -> bool {
        self.security().is_none()
    }

    /// Always false: connecting changes nothing.
    pub fn may_have_had_effect(&self) -> bool {
        false
    }
}

/// Why a broker and this client don't come together although they reach each other. Somebody has to change a setting, a
/// file or a password, so nothing is retried. [`ConnectError::security`] returns it.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SecurityError {
    /// A truststore or a keystore can't be used.
    #[error("preparing TLS")]
    Files(#[source] TlsError),
    #[error("the port expects TLS, so security.protocol must be SSL or SASL_SSL")]
    TlsExpected,
    #[error("the port does not speak TLS, so security.protocol must be PLAINTEXT or SASL_PLAINTEXT")]
    NoTls,
    /// One side does not accept the other's certificate, or they have no version or algorithm of TLS in common.
    #[error("setting up TLS")]
    Tls(#[source] std::io::Error),
    #[error("cannot verify a certificate for {host:?}, which is neither a host name nor an IP address")]
    BadName { host: String },
    #[error("the port expects a login, so security.protocol must be SASL_SSL or SASL_PLAINTEXT")]
    LoginExpected,
    #[error("the port does not accept logins, so security.protocol must be SSL or PLAINTEXT")]
    NoLogins,
    #[error("the broker does not support the mechanism {asked}, only {}", .offered.join(", "))]
    Mechanism { asked: String, offered: Vec<String> },
    /// The user or the password is wrong. The message comes from the broker.
    #[error("the broker refused the login of {user}: {message}")]
    LoginRefused {
        user: String,
        code: ErrorCode,
        message: String,
    },
    /// There is no token to log in with.
    #[error("getting a token")]
    Token(#[source] Box<dyn std::error::Error + Send + Sync>),
    /// The broker's side of the login is wrong.
    #[error("logging in as {user}")]
    Login {
        user: String,
        #[source]
        cause: SaslError,
    },
}

impl SecurityError {
    /// Always false: the same attempt fails again.
    pub fn is_retriable(&self) -> bool {
        false
    }

    /// Always false: connecting changes nothing.
    pub fn may_have_had_effect(&self) -> bool {
        false
    }
}

/// Why a request got no usable response.
#[derive(Debug, thiserror::Error)]
pub enum RequestError {
    /// There is no connection, so the request was not sent.
    #[error("connecting to the broker")]
    Connect(#[source] ConnectError),
    /// The cluster metadata has no broker with this id.
    #[error("broker {node} is not known")]
    UnknownBroker { node: i32 },
    /// The connection was closed before the request was written.
    #[error("the connection to {address} was closed before the {api} request was sent")]
    NotSent { address: HostPort, api: ApiKey },
    /// The connection was closed while the request was being written, or afterwards.
    #[error("the connection to {address} was lost before the {api} request was answered")]
    Lost { address: HostPort, api: ApiKey },
    /// No response in time. The connection was closed, because responses come in order.
    #[error("{address} did not answer the {api} request within {waited:?}")]
    TimedOut {
        address: HostPort,
        api: ApiKey,
        waited: Duration,
    },
    /// The broker and this client have no version of this API in common.
    #[error("{address} supports no version of {api} that this client supports")]
    Unsupported { address: HostPort, api: ApiKey },
    /// The request can't be expressed in the negotiated version. It was not sent.
    #[error("writing the {api} request")]
    Encode {
        api: ApiKey,
        #[source]
        cause: EncodeError,
    },
    /// The response can't be decoded.
    #[error("reading the response to the {api} request")]
    Decode {
        api: ApiKey,
        #[source]
        cause: DecodeError,
    },
}

impl RequestError {
    /// Whether the same request may succeed later or at another broker.
    pub fn is_retriable(&self) -> bool {
        match self {
            RequestError::Connect(cause) => cause.is_retriable(),
            RequestError::UnknownBroker { .. }
            | RequestError::NotSent { .. }
            | RequestError::Lost { .. }
            | RequestError::TimedOut { .. } => true,
            RequestError::Unsupported { .. } | RequestError::Encode { .. } | RequestError::Decode { .. } => false,
        }
    }

    /// The same refusal for another caller, if security settings are the reason.
    pub(crate) fn refusal(&self) -> Option<RequestError> {
        let RequestError::Connect(ConnectError::Dial { address, cause }) = self else {
            return None;
        };
        let reason = cause.get_ref()?.downcast_ref::<Arc<SecurityError>>()?;
        Some(RequestError::Connect(ConnectError::insecure(
            address,
            Arc::clone(reason),
        )))
    }

    /// Why the broker and this client don't come together, if their security settings are the reason.
    pub fn security(&self) -> Option<&SecurityError> {
        match self {
            RequestError::Connect(cause) => cause.security(),
            _ => None,
        }
    }

    /// Whether the broker may have executed the request.
    pub fn may_have_had_effect(&self) -> bool {
        match self {
            RequestError::Lost { .. } | RequestError::TimedOut { .. } | RequestError::Decode { .. } => true,
            RequestError::Connect(_)
            | RequestError::UnknownBroker { .. }
            | RequestError::NotSent { .. }
            | RequestError::Unsupported { .. }
            | RequestError::Encode { .. } => false,
        }
    }
}

/// Why looking up the cluster or a topic failed. A lookup changes nothing, except that it may create the topic.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    #[error("the bootstrap list is empty")]
    NoBootstrap,
    #[error("reading the bootstrap list")]
    BadBootstrap(#[source] AddressError),
    /// No broker answered in time, or the brokers refuse this client. The cause is the last failure, if there was one.
    #[error("{}", no_broker(.waited, .cause))]
    NoBroker {
        waited: Duration,
        #[source]
        cause: Option<Box<RequestError>>,
    },
    /// The topic was still unknown, or had no partitions, when the time was up.
    #[error("topic \"{topic}\" was not found within {waited:?}")]
    UnknownTopic { topic: String, waited: Duration },
    /// The broker refused the topic.
    #[error("looking up topic \"{topic}\"")]
    Refused {
        topic: String,
        #[source]
        code: ErrorCode,
    },
    #[error("the client was closed")]
    Closed,
}

fn no_broker(waited: &Duration, cause: &Option<Box<RequestError>>) -> String {
    if cause.as_ref().is_some_and(|cause| cause.security().is_some()) {
        "the cluster can't be used with these security settings".to_owned()
    } else {
        format!("no broker answered within {waited:?}")
    }
}

impl MetadataError {
    /// Why the brokers refuse this client, if they do.
    pub fn security(&self) -> Option<&SecurityError> {
        match self {
            MetadataError::NoBroker { cause, .. } => cause.as_ref()?.security(),
            _ => None,
        }
    }

    /// Whether a later attempt may succeed.
    pub fn is_retriable(&self) -> bool {
        match self {
            MetadataError::NoBroker { .. } => self.security().is_none(),
            MetadataError::UnknownTopic { .. } => true,
            MetadataError::Refused { code, .. } => code.is_retriable(),
            MetadataError::NoBootstrap | MetadataError::BadBootstrap(_) | MetadataError::Closed => false,
        }
    }

    /// Always false: a lookup has no effect, except that the cluster may create a missing topic.
    pub fn may_have_had_effect(&self) -> bool {
        false
    }
}

/// Converts a code from a response. Unknown codes become UNKNOWN_SERVER_ERROR.
pub(crate) fn code_from_wire(code: i16) -> ErrorCode {
    ErrorCode::from_code(code).unwrap_or(ErrorCode::UnknownServerError)
}
