//! PLAIN (RFC 4616): user and password in one message.

use super::SaslError;
use crate::Secret;

/// The client's only message.
pub fn message(user: &str, password: &Secret) -> Vec<u8> {
    format!("\0{user}\0{}", password.reveal()).into_bytes()
}

/// Reads user and password from a client's message.
///
/// # Errors
/// The message is malformed, or asks to act as another user.
pub fn read(message: &[u8]) -> Result<(String, Secret), SaslError> {
    let text = std::str::from_utf8(message).map_err(|_| SaslError::Malformed)?;
    let parts: Vec<&str> = text.split('\0').collect();
    let &[acting_as, user, password] = parts.as_slice() else {
        return Err(SaslError::Malformed);
    };
    if user.is_empty() || password.is_empty() {
        return Err(SaslError::Malformed);
    }
    if !acting_as.is_empty() && acting_as != user {
        return Err(SaslError::OtherUser);
    }
    Ok((user.to_owned(), Secret::new(password)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn user_and_password_are_read() {
        let sent = message("alice", &Secret::new("p=ss, wörd"));
        assert_eq!(read(&sent), Ok(("alice".to_owned(), Secret::new("p=ss, wörd"))));
        assert_eq!(read(b"alice\0alice\0x").unwrap().0, "alice");
        assert_eq!(read(b"bob\0alice\0x"), Err(SaslError::OtherUser));
        for bad in [
            &b""[..],
            b"\0",
            b"\0\0",
            b"\0a\0",
            b"\0\0p",
            b"a\0b",
            b"\0a\0p\0q",
            b"\0a\0\xff",
        ] {
            assert_eq!(read(bad), Err(SaslError::Malformed), "{bad:?}");
        }
    }
}
