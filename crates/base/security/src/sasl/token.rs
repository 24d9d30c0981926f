//! JSON Web Tokens (RFC 7519, RFC 8725): whether a token is good, and whose it is.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use serde::de::{Deserialize, Deserializer, Error, MapAccess, Visitor};
use serde_json::Value;

use super::keys::{Algorithm, KeySet, Signed};

/// The longest token that is looked at.
pub const TOKEN_BYTES_MAX: usize = 64 * 1024;

/// The longest time that a token is said to last. Clients compute with it, and some issuers write milliseconds.
const REST_MAX: Duration = Duration::from_secs(365 * 86_400);

/// What a token must say to be accepted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Expected {
    /// The token must be meant for one of these. Otherwise each program to which somebody has shown a token could use it
    /// here.
    pub audiences: Vec<String>,
    /// The claim that holds the audience. Some providers omit `aud` and name the application in another claim.
    pub audience_claim: String,
    /// `None`: any issuer whose key is known.
    pub issuer: Option<String>,
    /// The claim that names the user.
    pub user_claim: String,
    /// How far the issuer's clock may be from this one.
    pub clock_skew: Duration,
}

impl Expected {
    /// Tokens for this audience. The other settings are Kafka's defaults.
    pub fn new(audience: &str) -> Expected {
        Expected {
            audiences: vec![audience.to_owned()],
            audience_claim: "aud".to_owned(),
            issuer: None,
            user_claim: "sub".to_owned(),
            clock_skew: Duration::from_secs(30),
        }
    }
}

/// A good token.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Accepted {
    pub user: String,
    /// How long the token may still be used; more than nothing.
    pub rest: Duration,
}

/// Why a token is not accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    #[error("the token is not a valid JSON Web Token")]
    Malformed,
    #[error("the token is not signed with one of RS256 to 512, PS256 to 512, ES256 and ES384")]
    Algorithm,
    #[error("the token is signed with a key that the issuer has not published")]
    UnknownKey,
    #[error("the token's signature is invalid")]
    Signature,
    #[error("the token has an unexpected issuer (iss)")]
    Issuer,
    #[error("the token has an unexpected audience (aud)")]
    Audience,
    #[error("the token has no expiry time (exp)")]
    Endless,
    #[error("the token has expired")]
    Expired,
    #[error("the token is not valid yet")]
    Early,
    #[error("the token names no user")]
    NoUser,
}

/// Checks a token. `now` is the time since 1970.
///
/// # Errors
/// The token is not good. After [`TokenError::UnknownKey`] it may be, with newer keys.
pub fn check(token: &str, keys: &KeySet, now: Duration, expected: &Expected) -> Result<Accepted, TokenError> {
    let claims = verified(token, keys)?;
    if let Some(issuer) = &expected.issuer
        && claims.text("iss") != Some(issuer.as_str())
    {
        return Err(TokenError::Issuer);
    }
    let is_expected = |audience: &Value| expected.audiences.iter().any(|one| audience == one.as_str());
    let is_meant = match claims.0.get(&expected.audience_claim) {
        Some(Value::Array(audiences)) => audiences.iter().any(is_expected),
        Some(audience) => is_expected(audience),
        None => false,
    };
    if !is_meant {
        return Err(TokenError::Audience);
    }
    let ends = claims.time("exp")?.ok_or(TokenError::Endless)?;
    let latest = ends.saturating_add(expected.clock_skew);
    if latest <= now {
        return Err(TokenError::Expired);
    }
    let begins = claims.time("nbf")?.max(claims.time("iat")?);
    if begins.is_some_and(|begins| begins > now.saturating_add(expected.clock_skew)) {
        return Err(TokenError::Early);
    }
    let user = claims.text(&expected.user_claim).filter(|user| !user.is_empty());
    Ok(Accepted {
        user: user.ok_or(TokenError::NoUser)?.to_owned(),
        // After its end, the token lives on the difference of the clocks.
        rest: REST_MAX.min(if ends > now { ends - now } else { latest - now }),
    })
}

/// What the token says, if a key of the issuer has signed it.
fn verified(token: &str, keys: &KeySet) -> Result<Members, TokenError> {
    if token.len() > TOKEN_BYTES_MAX {
        return Err(TokenError::Malformed);
    }
    let (message, signature) = token.rsplit_once('.').ok_or(TokenError::Malformed)?;
    let (header, claims) = message.split_once('.').ok_or(TokenError::Malformed)?;
    let header = Members::read(header)?;
    // It lists what must be understood, and nothing of that is.
    if header.0.contains_key("crit") {
        return Err(TokenError::Malformed);
    }
    let algorithm = header.text("alg").and_then(Algorithm::from_name);
    let algorithm = algorithm.ok_or(TokenError::Algorithm)?;
    let signature = URL_SAFE_NO_PAD.decode(signature).map_err(|_| TokenError::Malformed)?;
    let signed = Signed {
        message: message.as_bytes(),
        signature: &signature,
    };
    match keys.verifies(header.text("kid"), algorithm, &signed) {
        None => Err(TokenError::UnknownKey),
        Some(false) => Err(TokenError::Signature),
        Some(true) => Members::read(claims),
    }
}

/// A JSON object. One that has a member twice is refused: others may read the other one.
struct Members(BTreeMap<String, Value>);

impl Members {
    fn read(encoded: &str) -> Result<Members, TokenError> {
        let text = URL_SAFE_NO_PAD.decode(encoded).map_err(|_| TokenError::Malformed)?;
        serde_json::from_slice(&text).map_err(|_| TokenError::Malformed)
    }

    fn text(&self, name: &str) -> Option<&str> {
        self.0.get(name)?.as_str()
    }

    /// Seconds since 1970, perhaps with a fraction.
    fn time(&self, name: &str) -> Result<Option<Duration>, TokenError> {
        let Some(value) = self.0.get(name) else {
            return Ok(None);
        };
        let seconds = value.as_f64().ok_or(TokenError::Malformed)?;
        Ok(Some(Duration::from_secs(seconds as u64)))
    }
}

impl<'de> Deserialize<'de> for Members {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Members, D::Error> {
        deserializer.deserialize_map(EachOnce)
    }
}

struct EachOnce;

impl<'de> Visitor<'de> for EachOnce {
    type Value = Members;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object without duplicate members")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Members, A::Error> {
        let mut members = BTreeMap::new();
        while let Some((name, value)) = map.next_entry()? {
            if members.insert(name, value).is_some() {
                return Err(A::Error::custom("duplicate member"));
            }
        }
        Ok(Members(members))
    }
}

#[cfg(test)]
mod tests;
