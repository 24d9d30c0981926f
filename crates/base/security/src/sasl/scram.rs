//! SCRAM (RFC 5802) with SHA-256 and SHA-512, without channel binding, as Kafka speaks it.
//!
//! ```text
//!   client                                             server
//!     n,,n=USER,r=NONCE                         ──►
//!                          ◄── r=NONCE+MORE,s=SALT,i=ITERATIONS
//!     c=biws,r=NONCE+MORE,p=PROOF               ──►
//!                          ◄── v=SIGNATURE
//! ```
//!
//! The server keeps a [`Credential`], from which the password can't be computed and with which nobody can log in.

use std::fmt;
use std::num::NonZeroU32;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use ring::{digest, hmac, pbkdf2};
use subtle::ConstantTimeEq;

use super::SaslError;
use crate::Secret;

/// The fewest iterations that Kafka allows for a stored password.
pub const ITERATIONS_MIN: u32 = 4096;
/// The most iterations that Kafka allows for a stored password.
pub const ITERATIONS_MAX: u32 = 16_384;
/// What Klamm's own tools choose.
pub const ITERATIONS: u32 = 8192;
/// What a client computes at most, so that no server keeps it busy.
const CLIENT_ITERATIONS_MAX: u32 = 1_000_000;
/// The length of the salts that Klamm's own tools choose.
pub const SALT_BYTES: usize = 16;

/// The hash function of a mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum HashFunction {
    Sha256,
    Sha512,
}

impl HashFunction {
    pub fn mechanism(self) -> &'static str {
        match self {
            HashFunction::Sha256 => "SCRAM-SHA-256",
            HashFunction::Sha512 => "SCRAM-SHA-512",
        }
    }

    /// The length of keys and signatures.
    pub fn bytes(self) -> usize {
        match self {
            HashFunction::Sha256 => digest::SHA256_OUTPUT_LEN,
            HashFunction::Sha512 => digest::SHA512_OUTPUT_LEN,
        }
    }

    fn sign(self, key: &[u8], message: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            HashFunction::Sha256 => hmac::HMAC_SHA256,
            HashFunction::Sha512 => hmac::HMAC_SHA512,
        };
        hmac::sign(&hmac::Key::new(algorithm, key), message).as_ref().to_vec()
    }

    /// The hash of `bytes`.
    pub fn digest(self, bytes: &[u8]) -> Vec<u8> {
        let algorithm = match self {
            HashFunction::Sha256 => &digest::SHA256,
            HashFunction::Sha512 => &digest::SHA512,
        };
        digest::digest(algorithm, bytes).as_ref().to_vec()
    }

    /// The password's slow hash, with which one could log in. Takes a millisecond or more, as it is meant to.
    pub fn salted_password(self, password: &Secret, salt: &[u8], iterations: u32) -> Vec<u8> {
        let algorithm = match self {
            HashFunction::Sha256 => pbkdf2::PBKDF2_HMAC_SHA256,
            HashFunction::Sha512 => pbkdf2::PBKDF2_HMAC_SHA512,
        };
        let mut salted = vec![0; self.bytes()];
        let iterations = NonZeroU32::new(iterations).unwrap_or(NonZeroU32::MIN);
        pbkdf2::derive(algorithm, iterations, salt, password.reveal().as_bytes(), &mut salted);
        salted
    }
}

/// What a server stores of a password.
#[derive(Clone, PartialEq, Eq)]
pub struct Credential {
    pub hash: HashFunction,
    pub salt: Vec<u8>,
    pub iterations: u32,
    pub stored_key: Vec<u8>,
    pub server_key: Vec<u8>,
}

impl fmt::Debug for Credential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} with {} iterations", self.hash.mechanism(), self.iterations)
    }
}

impl Credential {
    pub fn from_password(hash: HashFunction, password: &Secret, salt: Vec<u8>, iterations: u32) -> Credential {
        let salted = hash.salted_password(password, &salt, iterations);
        Credential::from_salted_password(hash, &salted, salt, iterations)
    }

    /// Kafka's tools send the salted password, with which one could log in. It must not be kept.
    pub fn from_salted_password(hash: HashFunction, salted: &[u8], salt: Vec<u8>, iterations: u32) -> Credential {
        Credential {
            hash,
            salt,
            iterations,
            stored_key: hash.digest(&hash.sign(salted, b"Client Key")),
            server_key: hash.sign(salted, b"Server Key"),
        }
    }

    /// A credential that no password matches, for users who don't exist: whoever tries to log in as one of them sees the
    /// same messages as with a wrong password. As long as `secret` is the same, a name gets the same salt, and the same
    /// of these `iterations`, which are those of users who exist.
    pub fn of_nobody(hash: HashFunction, user: &str, secret: &[u8], iterations: &[u32]) -> Credential {
        let drawn = hash.sign(secret, user.as_bytes());
        // The salt is told, so it must not be what the choice comes from.
        let chosen = usize::from(drawn[SALT_BYTES]).checked_rem(iterations.len());
        Credential {
            hash,
            salt: drawn[..SALT_BYTES].to_vec(),
            iterations: chosen.map_or(ITERATIONS, |chosen| iterations[chosen]),
            stored_key: vec![0; hash.bytes()],
            server_key: vec![0; hash.bytes()],
        }
    }

    /// Compares in constant time.
    pub fn matches(&self, password: &Secret) -> bool {
        let salted = self.hash.salted_password(password, &self.salt, self.iterations);
        let stored_key = self.hash.digest(&self.hash.sign(&salted, b"Client Key"));
        stored_key.ct_eq(&self.stored_key).into()
    }
}

/// The client's first message, as the server reads it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFirst {
    pub user: String,
    header: String,
    bare: String,
    nonce: String,
}

impl ClientFirst {
    /// # Errors
    /// The message is malformed, or asks for something that is not supported.
    pub fn read(message: &[u8]) -> Result<ClientFirst, SaslError> {
        let text = std::str::from_utf8(message).map_err(|_| SaslError::Malformed)?;
        let mut parts = text.splitn(3, ',');
        let (Some(binding), Some(acting_as), Some(bare)) = (parts.next(), parts.next(), parts.next()) else {
            return Err(SaslError::Malformed);
        };
        match binding {
            "n" | "y" => {}
            _ if binding.starts_with("p=") => return Err(SaslError::Extension),
            _ => return Err(SaslError::Malformed),
        }
        let mut fields = bare.split(',');
        let user = match fields.next() {
            Some(field) if field.starts_with("m=") => return Err(SaslError::Extension),
            field => unescaped(
                field
                    .and_then(|field| field.strip_prefix("n="))
                    .ok_or(SaslError::Malformed)?,
            )?,
        };
        let nonce = fields.next().and_then(|field| field.strip_prefix("r="));
        let nonce = nonce.filter(|nonce| !nonce.is_empty()).ok_or(SaslError::Malformed)?;
        for extension in fields {
            match extension.split_once('=') {
                None => return Err(SaslError::Malformed),
                Some(("tokenauth", "false")) => {}
                // Delegation tokens and mandatory extensions are not supported.
                Some(("tokenauth" | "m", _)) => return Err(SaslError::Extension),
                // RFC 5802 requires servers to ignore unknown optional extensions.
                Some(_) => {}
            }
        }
        match acting_as.strip_prefix("a=") {
            None if acting_as.is_empty() => {}
            None => return Err(SaslError::Malformed),
            Some(other) if unescaped(other)? == user => {}
            Some(_) => return Err(SaslError::OtherUser),
        }
        Ok(ClientFirst {
            user,
            header: format!("{binding},{acting_as},"),
            bare: bare.to_owned(),
            nonce: nonce.to_owned(),
        })
    }

    /// The server's first message, and what the client's next message is compared with. `more` is the server's part of
    /// the nonce: printable random characters without a comma.
    pub fn challenge(self, credential: Credential, more: &str) -> (Challenge, Vec<u8>) {
        let nonce = format!("{}{more}", self.nonce);
        let sent = format!(
            "r={nonce},s={},i={}",
            STANDARD.encode(&credential.salt),
            credential.iterations
        );
        let challenge = Challenge {
            credential,
            header: STANDARD.encode(&self.header),
            nonce,
            exchanged: format!("{},{sent}", self.bare),
        };
        (challenge, sent.into_bytes())
    }
}

/// A login that waits for the client's proof.
#[derive(Clone, Debug)]
pub struct Challenge {
    credential: Credential,
    header: String,
    nonce: String,
    exchanged: String,
}

impl Challenge {
    /// Checks the client's proof, and returns the server's last message.
    ///
    /// # Errors
    /// The message is malformed, or the proof is wrong.
    pub fn check(&self, message: &[u8]) -> Result<Vec<u8>, SaslError> {
        let text = std::str::from_utf8(message).map_err(|_| SaslError::Malformed)?;
        let (said, proof) = text.rsplit_once(",p=").ok_or(SaslError::Malformed)?;
        let mut fields = said.split(',');
        let header = fields.next().and_then(|field| field.strip_prefix("c="));
        let nonce = fields.next().and_then(|field| field.strip_prefix("r="));
        // librdkafka before 2.6.1 prepends its own nonce again. The proof still covers the server's fresh nonce.
        if header != Some(&self.header) || !nonce.is_some_and(|nonce| nonce.ends_with(&self.nonce)) {
            return Err(SaslError::Malformed);
        }
        let Credential {
            hash,
            stored_key,
            server_key,
            ..
        } = &self.credential;
        let proof = STANDARD.decode(proof).map_err(|_| SaslError::Malformed)?;
        if proof.len() != hash.bytes() {
            return Err(SaslError::Malformed);
        }
        let exchanged = format!("{},{said}", self.exchanged);
        let client_key = xor(&proof, &hash.sign(stored_key, exchanged.as_bytes()));
        if !bool::from(hash.digest(&client_key).ct_eq(stored_key)) {
            return Err(SaslError::Refused);
        }
        let signature = hash.sign(server_key, exchanged.as_bytes());
        Ok(format!("v={}", STANDARD.encode(signature)).into_bytes())
    }
}

/// The client's side of a login.
#[derive(Clone, Debug)]
pub struct Login {
    hash: HashFunction,
    password: Secret,
    nonce: String,
    bare: String,
}

impl Login {
    /// `nonce`: printable random characters without a comma, new for each login.
    pub fn new(hash: HashFunction, user: &str, password: Secret, nonce: &str) -> Login {
        Login {
            hash,
            password,
            nonce: nonce.to_owned(),
            bare: format!("n={},r={nonce}", escaped(user)),
        }
    }

    pub fn first_message(&self) -> Vec<u8> {
        format!("n,,{}", self.bare).into_bytes()
    }

    /// Answers the server's first message. Takes a millisecond or more.
    ///
    /// # Errors
    /// The server's message is malformed.
    pub fn answer(&self, challenge: &[u8]) -> Result<(Vec<u8>, ServerProof), SaslError> {
        let challenge = std::str::from_utf8(challenge).map_err(|_| SaslError::Malformed)?;
        let mut fields = challenge.split(',');
        let mut field = |name: &str| fields.next().and_then(|field| field.strip_prefix(name));
        let (nonce, salt, iterations) = (field("r="), field("s="), field("i="));
        let nonce = nonce.filter(|nonce| nonce.len() > self.nonce.len() && nonce.starts_with(&self.nonce));
        let nonce = nonce.ok_or(SaslError::Malformed)?;
        let salt = salt
            .and_then(|salt| STANDARD.decode(salt).ok())
            .ok_or(SaslError::Malformed)?;
        let iterations: u32 = iterations
            .and_then(|count| count.parse().ok())
            .ok_or(SaslError::Malformed)?;
        if !(ITERATIONS_MIN..=CLIENT_ITERATIONS_MAX).contains(&iterations) {
            return Err(SaslError::Iterations(iterations));
        }
        let said = format!("c=biws,r={nonce}");
        let exchanged = format!("{},{challenge},{said}", self.bare);
        let salted = self.hash.salted_password(&self.password, &salt, iterations);
        let client_key = self.hash.sign(&salted, b"Client Key");
        let signature = self.hash.sign(&self.hash.digest(&client_key), exchanged.as_bytes());
        let proof = STANDARD.encode(xor(&client_key, &signature));
        let server_key = self.hash.sign(&salted, b"Server Key");
        let expected = self.hash.sign(&server_key, exchanged.as_bytes());
        Ok((format!("{said},p={proof}").into_bytes(), ServerProof(expected)))
    }
}

/// The signature that only a server with the user's credential can make.
#[derive(Clone, Debug)]
pub struct ServerProof(Vec<u8>);

impl ServerProof {
    /// # Errors
    /// The server's last message doesn't prove that it knows the user.
    pub fn check(&self, message: &[u8]) -> Result<(), SaslError> {
        let text = std::str::from_utf8(message).map_err(|_| SaslError::Malformed)?;
        let signature = text.split(',').next().and_then(|field| field.strip_prefix("v="));
        let signature = signature.and_then(|signature| STANDARD.decode(signature).ok());
        let signature = signature.ok_or(SaslError::Malformed)?;
        if signature.ct_eq(&self.0).into() {
            Ok(())
        } else {
            Err(SaslError::FalseServer)
        }
    }
}

fn xor(left: &[u8], right: &[u8]) -> Vec<u8> {
    left.iter().zip(right).map(|(left, right)| left ^ right).collect()
}

pub(super) fn escaped(user: &str) -> String {
    user.replace('=', "=3D").replace(',', "=2C")
}

pub(super) fn unescaped(text: &str) -> Result<String, SaslError> {
    let mut parts = text.split('=');
    let mut user = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (sign, rest) = match (part.strip_prefix("3D"), part.strip_prefix("2C")) {
            (Some(rest), _) => ('=', rest),
            (_, Some(rest)) => (',', rest),
            _ => return Err(SaslError::Malformed),
        };
        user.push(sign);
        user.push_str(rest);
    }
    if user.is_empty() {
        Err(SaslError::Malformed)
    } else {
        Ok(user)
    }
}

#[cfg(test)]
mod tests;
