//! The name of whoever is connected.

use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

const USER: &str = "User:";

/// Who is connected, written as in Kafka: `User:alice`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Principal {
    name: Arc<str>,
    alias: Option<Arc<str>>,
}

impl Principal {
    pub fn user(name: impl Into<Arc<str>>) -> Principal {
        Principal {
            name: name.into(),
            alias: None,
        }
    }

    /// Whoever has shown neither a password nor a certificate.
    pub fn anonymous() -> Principal {
        Principal::user("ANONYMOUS")
    }

    /// The name without `User:`.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Adds a second name. ACLs and `super_users` apply under both names.
    pub fn with_alias(self, alias: &str) -> Principal {
        let alias = (alias != self.name()).then(|| alias.into());
        Principal { alias, ..self }
    }

    /// The second name, without `User:`.
    pub fn alias(&self) -> Option<&str> {
        self.alias.as_deref()
    }

    /// Whether this is the principal's name or alias.
    pub fn is_named(&self, name: &str) -> bool {
        self.name() == name || self.alias() == Some(name)
    }
}

impl fmt::Display for Principal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{USER}{}", self.name)
    }
}

/// The text is not of the form `User:NAME`.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0:?} is not a principal of the form User:NAME")]
pub struct PrincipalError(String);

impl FromStr for Principal {
    type Err = PrincipalError;

    fn from_str(text: &str) -> Result<Principal, PrincipalError> {
        match text.trim().strip_prefix(USER) {
            Some(name) if !name.is_empty() => Ok(Principal::user(name)),
            _ => Err(PrincipalError(text.to_owned())),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn principals_are_written_as_in_kafka() {
        let alice: Principal = "User:alice".parse().unwrap();
        assert_eq!((alice.name(), alice.to_string()), ("alice", "User:alice".to_owned()));
        assert_eq!(Principal::anonymous().to_string(), "User:ANONYMOUS");
        for bad in ["alice", "User:", "Group:admins", ""] {
            assert!(bad.parse::<Principal>().is_err(), "{bad:?}");
        }
    }
}
