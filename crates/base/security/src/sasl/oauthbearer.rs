//! OAUTHBEARER (RFC 7628): the client shows a token that an identity provider has signed.
//!
//! ```text
//!   client                                             server
//!     n,,^Aauth=Bearer TOKEN^Aextension=value^A^A ──►
//!                          ◄── nothing, or {"status":"invalid_token"}
//!     ^A, if the token was refused                ──►
//!                          ◄── the refusal
//! ```
//!
//! `^A` is the byte 1. Whether the token is good is decided elsewhere.

use super::SaslError;
use crate::Secret;

/// The server's answer to a token that it does not accept. The client then sends [`REFUSAL_READ`].
pub const REFUSAL: &[u8] = br#"{"status":"invalid_token"}"#;
/// The client has read that its token is refused, and now expects the end of the login.
pub const REFUSAL_READ: &[u8] = b"\x01";

const SEPARATOR: char = '\x01';

/// The client's first message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFirst {
    pub token: Secret,
    /// As whom the client wants to act. Empty: as the user of the token.
    pub acting_as: String,
    /// Names and values for the server, in their order. Klamm's brokers make no use of them.
    pub extensions: Vec<(String, String)>,
}

impl ClientFirst {
    pub fn of(token: Secret) -> ClientFirst {
        ClientFirst {
            token,
            acting_as: String::new(),
            extensions: Vec::new(),
        }
    }

    /// The message as it is sent.
    ///
    /// # Errors
    /// The token or an extension has characters that the message can't carry.
    pub fn message(&self) -> Result<Vec<u8>, SaslError> {
        if !is_token(self.token.reveal()) || !self.extensions.iter().all(|(name, value)| is_extension(name, value)) {
            return Err(SaslError::Malformed);
        }
        let acting_as = match self.acting_as.as_str() {
            "" => String::new(),
            user => format!("a={}", super::scram::escaped(user)),
        };
        let mut text = format!(
            "n,{acting_as},{SEPARATOR}auth=Bearer {}{SEPARATOR}",
            self.token.reveal()
        );
        for (name, value) in &self.extensions {
            text.push_str(&format!("{name}={value}{SEPARATOR}"));
        }
        text.push(SEPARATOR);
        Ok(text.into_bytes())
    }

    /// # Errors
    /// The message is malformed, or carries no bearer token.
    pub fn read(message: &[u8]) -> Result<ClientFirst, SaslError> {
        let text = std::str::from_utf8(message).map_err(|_| SaslError::Malformed)?;
        let (header, pairs) = text.split_once(SEPARATOR).ok_or(SaslError::Malformed)?;
        let acting_as = header.strip_prefix("n,").and_then(|rest| rest.strip_suffix(','));
        let acting_as = match acting_as.ok_or(SaslError::Malformed)? {
            "" => String::new(),
            user => super::scram::unescaped(user.strip_prefix("a=").ok_or(SaslError::Malformed)?)?,
        };
        let (mut token, mut extensions) = (None, Vec::new());
        let mut pairs = pairs.strip_suffix(SEPARATOR).ok_or(SaslError::Malformed)?;
        while let Some((pair, rest)) = pairs.split_once(SEPARATOR) {
            pairs = rest;
            let (name, value) = pair.split_once('=').ok_or(SaslError::Malformed)?;
            match name {
                "auth" if token.is_none() => token = Some(bearer(value)?),
                "auth" => return Err(SaslError::Malformed),
                _ if is_extension(name, value) => extensions.push((name.to_owned(), value.to_owned())),
                _ => return Err(SaslError::Malformed),
            }
        }
        // Each pair ends with a separator, so nothing may be left.
        let token = token.filter(|_| pairs.is_empty()).ok_or(SaslError::Malformed)?;
        Ok(ClientFirst {
            token,
            acting_as,
            extensions,
        })
    }
}

/// The token in `Bearer TOKEN`.
fn bearer(value: &str) -> Result<Secret, SaslError> {
    let (scheme, token) = value.split_once(' ').ok_or(SaslError::Malformed)?;
    let token = token.trim_start_matches(' ');
    if scheme.eq_ignore_ascii_case("bearer") && is_token(token) {
        Ok(Secret::new(token))
    } else {
        Err(SaslError::Malformed)
    }
}

/// Whether all characters may stand in a bearer token (RFC 6750).
pub fn is_token(text: &str) -> bool {
    let may_stand = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~+/=".contains(&byte);
    !text.is_empty() && text.bytes().all(may_stand)
}

/// Whether a message can carry this extension (RFC 7628, section 3.1).
pub fn is_extension(name: &str, value: &str) -> bool {
    let may_stand = |byte: u8| matches!(byte, b'\t' | b'\r' | b'\n' | b' '..=b'~');
    let is_name = !name.is_empty() && name != "auth" && name.bytes().all(|byte| byte.is_ascii_alphabetic());
    is_name && !value.is_empty() && value.bytes().all(may_stand)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_those_of_kafka() {
        let mut first = ClientFirst::of(Secret::new("abc.DEF-1_2.~+/="));
        let sent = first.message().unwrap();
        assert_eq!(sent, b"n,,\x01auth=Bearer abc.DEF-1_2.~+/=\x01\x01");
        assert_eq!(ClientFirst::read(&sent), Ok(first.clone()));
        first.acting_as = "a,b".to_owned();
        first.extensions = vec![("logicalCluster".to_owned(), "lkc-1 = x".to_owned())];
        let sent = first.message().unwrap();
        assert!(sent.ends_with(b"\x01logicalCluster=lkc-1 = x\x01\x01") && sent.starts_with(b"n,a=a=2Cb,\x01"));
        assert_eq!(ClientFirst::read(&sent), Ok(first.clone()));
        first.extensions = vec![("auth".to_owned(), "Bearer x".to_owned())];
        assert_eq!(first.message(), Err(SaslError::Malformed));
        assert_eq!(
            ClientFirst::of(Secret::new("a\x01b")).message(),
            Err(SaslError::Malformed)
        );
        // Clients may write the pairs in any order.
        let mixed = ClientFirst::read(b"n,,\x01a=1\x01auth=bearer  t\x01b=2\x01\x01").unwrap();
        assert_eq!((mixed.token.reveal(), mixed.extensions.len()), ("t", 2));
    }

    #[test]
    fn malformed_messages_are_refused() {
        for bad in [
            &b""[..],
            b"\x01",
            b"n,,",
            b"n,,\x01\x01",
            b"n,,\x01auth=Bearer t\x01",
            b"n,,\x01auth=Bearer t",
            b"n,,\x01auth=Bearer t\x01\x01\x01",
            b"n,,\x01auth=Bearer \x01\x01",
            b"n,,\x01auth=Bearer t t\x01\x01",
            b"n,,\x01auth=Basic t\x01\x01",
            b"n,,\x01auth=Bearer t\x01auth=Bearer u\x01\x01",
            b"n,,\x01auth=Bearer t\x01a1=b\x01\x01",
            b"n,,\x01auth=Bearer t\x01a=\x01\x01",
            b"n,,\x01a=b\x01\x01",
            b"y,,\x01auth=Bearer t\x01\x01",
            b"n,alice,\x01auth=Bearer t\x01\x01",
            b"n,,\x01auth=Bearer \xff\x01\x01",
        ] {
            assert_eq!(ClientFirst::read(bad), Err(SaslError::Malformed), "{bad:?}");
        }
    }
}
