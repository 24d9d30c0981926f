//! How a connection is protected.

use std::fmt;
use std::str::FromStr;

/// How a connection is protected; the names are Kafka's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum SecurityProtocol {
    /// Neither encrypted nor with a login.
    #[default]
    Plaintext,
    /// Encrypted by TLS. A client may have a certificate.
    Ssl,
    /// With a login, but not encrypted.
    SaslPlaintext,
    /// Encrypted by TLS, with a login.
    SaslSsl,
}

impl SecurityProtocol {
    pub const ALL: [SecurityProtocol; 4] = [
        SecurityProtocol::Plaintext,
        SecurityProtocol::Ssl,
        SecurityProtocol::SaslPlaintext,
        SecurityProtocol::SaslSsl,
    ];

    pub fn name(self) -> &'static str {
        match self {
            SecurityProtocol::Plaintext => "PLAINTEXT",
            SecurityProtocol::Ssl => "SSL",
            SecurityProtocol::SaslPlaintext => "SASL_PLAINTEXT",
            SecurityProtocol::SaslSsl => "SASL_SSL",
        }
    }

    pub fn has_tls(self) -> bool {
        matches!(self, SecurityProtocol::Ssl | SecurityProtocol::SaslSsl)
    }

    pub fn has_login(self) -> bool {
        matches!(self, SecurityProtocol::SaslPlaintext | SecurityProtocol::SaslSsl)
    }
}

impl fmt::Display for SecurityProtocol {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// The name is not that of a security protocol.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a security protocol; expected PLAINTEXT, SSL, SASL_PLAINTEXT or SASL_SSL")]
pub struct UnknownProtocol(pub String);

impl FromStr for SecurityProtocol {
    type Err = UnknownProtocol;

    fn from_str(name: &str) -> Result<SecurityProtocol, UnknownProtocol> {
        let mut all = SecurityProtocol::ALL.into_iter();
        let known = all.find(|protocol| protocol.name().eq_ignore_ascii_case(name));
        known.ok_or_else(|| UnknownProtocol(name.to_owned()))
    }
}
