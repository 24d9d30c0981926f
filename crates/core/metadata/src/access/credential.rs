//! What the passwords of users are checked against. How the keys are computed is not known here.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use klamm_metadata_records::Bytes;
use klamm_metadata_records::metadata as schema;

numbered! {
    /// A variant of SCRAM, by its hash function.
    ScramMechanism {
        Sha256 = 1,
        Sha512 = 2,
    }
}

impl ScramMechanism {
    /// The length of its keys in bytes.
    pub fn key_bytes(self) -> usize {
        match self {
            ScramMechanism::Sha256 => 32,
            ScramMechanism::Sha512 => 64,
        }
    }
}

/// What a server stores of a password for SCRAM.
#[derive(Clone, PartialEq, Eq)]
pub struct ScramCredential {
    pub mechanism: ScramMechanism,
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} with {} iterations", self.mechanism, self.iterations)
    }
}

impl ScramCredential {
    pub(crate) fn to_message(&self, user: &str) -> schema::UserScramCredential {
        schema::UserScramCredential {
            name: user.to_owned(),
            mechanism: self.mechanism.code().into(),
            salt: Bytes::copy_from_slice(&self.salt),
            stored_key: Bytes::copy_from_slice(&self.stored_key),
            server_key: Bytes::copy_from_slice(&self.server_key),
            iterations: self.iterations,
        }
    }
}

const UNKNOWN_MECHANISM: &str = "has an unknown mechanism";

/// The credentials of all users, by name and mechanism.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Users {
    credentials: BTreeMap<(Arc<str>, ScramMechanism), Arc<ScramCredential>>,
}

impl Users {
    pub fn get(&self, user: &str, mechanism: ScramMechanism) -> Option<&ScramCredential> {
        self.credentials.get(&(Arc::from(user), mechanism)).map(Arc::as_ref)
    }

    /// By name, then mechanism.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&str, &ScramCredential)> {
        let credentials = self.credentials.iter();
        credentials.map(|((user, _), credential)| (user.as_ref(), credential.as_ref()))
    }

    /// Replaces the user's credential for this mechanism.
    ///
    /// # Errors
    /// What is wrong with the record.
    pub fn set(&mut self, message: &schema::UserScramCredential) -> Result<(), &'static str> {
        let mechanism = ScramMechanism::from_code(message.mechanism).ok_or(UNKNOWN_MECHANISM)?;
        let credential = ScramCredential {
            mechanism,
            salt: message.salt.to_vec(),
            iterations: message.iterations,
            stored_key: message.stored_key.to_vec(),
            server_key: message.server_key.to_vec(),
        };
        let user = Arc::from(message.name.as_str());
        self.credentials.insert((user, mechanism), Arc::new(credential));
        Ok(())
    }

    /// # Errors
    /// What is wrong with the record.
    pub fn remove(&mut self, message: &schema::RemoveUserScramCredential) -> Result<(), &'static str> {
        let mechanism = ScramMechanism::from_code(message.mechanism).ok_or(UNKNOWN_MECHANISM)?;
        let user = Arc::from(message.name.as_str());
        let removed = self.credentials.remove(&(user, mechanism));
        removed.map(drop).ok_or("names no credential")
    }
}
