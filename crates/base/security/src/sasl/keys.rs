//! The keys with which an issuer signs tokens: a JSON Web Key Set (RFC 7517).

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{self, RsaParameters, RsaPublicKeyComponents, UnparsedPublicKey};
use serde_json::Value;

/// More than issuers have, and few enough to try all of them for a token that names none.
const KEYS_MAX: usize = 50;

/// How a token is signed (RFC 7518). Tokens without a signature, and those signed with a shared secret, have no place here:
/// anybody could make them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Algorithm {
    Rs256,
    Rs384,
    Rs512,
    Ps256,
    Ps384,
    Ps512,
    Es256,
    Es384,
}

impl Algorithm {
    pub fn from_name(name: &str) -> Option<Algorithm> {
        Some(match name {
            "RS256" => Algorithm::Rs256,
            "RS384" => Algorithm::Rs384,
            "RS512" => Algorithm::Rs512,
            "PS256" => Algorithm::Ps256,
            "PS384" => Algorithm::Ps384,
            "PS512" => Algorithm::Ps512,
            "ES256" => Algorithm::Es256,
            "ES384" => Algorithm::Es384,
            _ => return None,
        })
    }

    /// `None`: it doesn't use RSA.
    fn rsa(self) -> Option<&'static RsaParameters> {
        Some(match self {
            Algorithm::Rs256 => &signature::RSA_PKCS1_2048_8192_SHA256,
            Algorithm::Rs384 => &signature::RSA_PKCS1_2048_8192_SHA384,
            Algorithm::Rs512 => &signature::RSA_PKCS1_2048_8192_SHA512,
            Algorithm::Ps256 => &signature::RSA_PSS_2048_8192_SHA256,
            Algorithm::Ps384 => &signature::RSA_PSS_2048_8192_SHA384,
            Algorithm::Ps512 => &signature::RSA_PSS_2048_8192_SHA512,
            Algorithm::Es256 | Algorithm::Es384 => return None,
        })
    }
}

/// The text is not a set of keys that can be used.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum KeySetError {
    #[error("this is not a JSON Web Key Set")]
    Malformed,
    #[error("the JSON Web Key Set has no signing key with a supported algorithm")]
    NoKey,
}

/// The public keys of an issuer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KeySet(Vec<Key>);

#[derive(Clone, Debug, PartialEq, Eq)]
struct Key {
    id: Option<String>,
    /// `None`: all that fit to the kind of the key.
    algorithm: Option<Algorithm>,
    public: PublicKey,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum PublicKey {
    Rsa { n: Vec<u8>, e: Vec<u8> },
    P256(Vec<u8>),
    P384(Vec<u8>),
}

impl KeySet {
    /// Reads a key set. Keys that are broken, or made for something else, are left out.
    ///
    /// # Errors
    /// The text is not a key set, or no key is left.
    pub fn read(text: &[u8]) -> Result<KeySet, KeySetError> {
        let set: Value = serde_json::from_slice(text).map_err(|_| KeySetError::Malformed)?;
        let keys = set.get("keys").and_then(Value::as_array);
        let keys = keys.ok_or(KeySetError::Malformed)?.iter().filter_map(Key::read);
        let keys: Vec<Key> = keys.take(KEYS_MAX).collect();
        if keys.is_empty() {
            Err(KeySetError::NoKey)
        } else {
            Ok(KeySet(keys))
        }
    }

    /// How many keys there are; at least one.
    pub fn count(&self) -> usize {
        self.0.len()
    }

    /// Whether the key that the token names has signed the message. If it names none, any key will do. `None`: there is no
    /// such key.
    pub(super) fn verifies(&self, id: Option<&str>, algorithm: Algorithm, signed: &Signed<'_>) -> Option<bool> {
        let is_named = |key: &&Key| id.is_none() || key.id.as_deref() == id;
        let fitting = self.0.iter().filter(is_named).filter(|key| key.fits(algorithm));
        let mut fitting = fitting.peekable();
        fitting.peek()?;
        let is_signed = fitting.any(|key| key.public.verifies(algorithm, signed));
        // A token that names no key may be signed with one that is newer than these.
        (is_signed || id.is_some()).then_some(is_signed)
    }
}

/// A message with its signature.
pub(super) struct Signed<'a> {
    pub message: &'a [u8],
    pub signature: &'a [u8],
}

impl Key {
    fn read(key: &Value) -> Option<Key> {
        let text = |name: &str| key.get(name).map(|value| value.as_str().unwrap_or_default());
        // Some issuers pad their numbers.
        let number = |name: &str| URL_SAFE_NO_PAD.decode(text(name)?.trim_end_matches('=')).ok();
        let operations = key.get("key_ops").and_then(Value::as_array);
        let is_for_signatures = text("use").is_none_or(|purpose| purpose == "sig")
            && operations.is_none_or(|listed| listed.iter().any(|operation| operation == "verify"));
        if !is_for_signatures {
            return None;
        }
        let algorithm = match text("alg") {
            None => None,
            Some(name) => Some(Algorithm::from_name(name)?),
        };
        let point = |bytes: usize| {
            let (x, y) = (number("x")?, number("y")?);
            // Uncompressed, as in SEC 1.
            (x.len() == bytes && y.len() == bytes).then(|| [&[4][..], &x, &y].concat())
        };
        let public = match (text("kty")?, text("crv")) {
            ("RSA", _) => PublicKey::Rsa {
                n: without_zeros(number("n")?),
                e: without_zeros(number("e")?),
            },
            ("EC", Some("P-256")) => PublicKey::P256(point(32)?),
            ("EC", Some("P-384")) => PublicKey::P384(point(48)?),
            _ => return None,
        };
        // Shorter ones are refused by the library, too, but then nobody would learn why.
        let is_strong = !matches!(&public, PublicKey::Rsa { n, .. } if n.len() < 256);
        is_strong.then(|| Key {
            id: text("kid").map(str::to_owned),
            algorithm,
            public,
        })
    }

    fn fits(&self, algorithm: Algorithm) -> bool {
        let has_kind = match &self.public {
            PublicKey::Rsa { .. } => algorithm.rsa().is_some(),
            PublicKey::P256(_) => algorithm == Algorithm::Es256,
            PublicKey::P384(_) => algorithm == Algorithm::Es384,
        };
        has_kind && self.algorithm.is_none_or(|only| only == algorithm)
    }
}

impl PublicKey {
    fn verifies(&self, algorithm: Algorithm, signed: &Signed<'_>) -> bool {
        let &Signed { message, signature } = signed;
        let verified = match self {
            PublicKey::Rsa { n, e } => match algorithm.rsa() {
                Some(parameters) => RsaPublicKeyComponents { n, e }.verify(parameters, message, signature),
                None => return false,
            },
            PublicKey::P256(point) => {
                UnparsedPublicKey::new(&signature::ECDSA_P256_SHA256_FIXED, point).verify(message, signature)
            }
            PublicKey::P384(point) => {
                UnparsedPublicKey::new(&signature::ECDSA_P384_SHA384_FIXED, point).verify(message, signature)
            }
        };
        verified.is_ok()
    }
}

/// Some issuers write numbers with leading zeros, which the library refuses.
fn without_zeros(number: Vec<u8>) -> Vec<u8> {
    let zeros = number.iter().take_while(|&&byte| byte == 0).count();
    number[zeros..].to_vec()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_set_keeps_its_good_keys() {
        let number = |bytes: usize| URL_SAFE_NO_PAD.encode(vec![7; bytes]);
        let rsa = |id: &str, n: usize| json!({"kty": "RSA", "kid": id, "n": number(n), "e": "AQAB"});
        let curve = |id: &str, name: &str, x: usize| json!({"kty": "EC", "crv": name, "kid": id, "x": number(x), "y": number(32)});
        let with = |mut key: Value, name: &str, value: Value| {
            key[name] = value;
            key
        };
        let bad = [
            json!(null),
            json!({}),
            json!({"kty": "oct", "kid": "shared", "k": number(32)}),
            json!({"kty": "OKP", "crv": "Ed25519", "x": number(32)}),
            json!({"kty": "RSA", "n": "+", "e": "AQAB"}),
            rsa("short", 128),
            with(rsa("for encryption", 256), "use", json!("enc")),
            with(rsa("for encryption", 256), "key_ops", json!(["encrypt"])),
            with(rsa("for encryption", 256), "alg", json!("RSA-OAEP")),
            curve("cut off", "P-256", 31),
            curve("another curve", "secp256k1", 32),
        ];
        let read = |keys: &[Value]| KeySet::read(json!({"keys": keys}).to_string().as_bytes());
        assert_eq!(read(&bad), Err(KeySetError::NoKey));
        let good = [
            rsa("1", 256),
            with(rsa("2", 256), "alg", json!("PS256")),
            curve("3", "P-256", 32),
        ];
        let set = read(&[&bad[..], &good, &bad].concat()).unwrap();
        assert_eq!(set, read(&good).unwrap());
        let padded = with(rsa("1", 256), "n", json!(number(256) + "=="));
        assert_eq!(read(&[padded]), read(&good[..1]));
        let ids: Vec<_> = set.0.iter().map(|key| key.id.as_deref().unwrap()).collect();
        assert_eq!(ids, ["1", "2", "3"]);
        assert!(set.0[0].fits(Algorithm::Ps256) && set.0[0].fits(Algorithm::Rs512));
        assert!(set.0[1].fits(Algorithm::Ps256) && !set.0[1].fits(Algorithm::Rs256));
        assert!(set.0[2].fits(Algorithm::Es256) && !set.0[2].fits(Algorithm::Es384));
        for text in ["", "[]", "{}", r#"{"keys": 1}"#] {
            assert_eq!(KeySet::read(text.as_bytes()), Err(KeySetError::Malformed), "{text}");
        }
    }
}
