//! Tokens as issuers make them, and as others do.

use ring::hmac;
use ring::rand::SystemRandom;
use ring::rsa::PublicKeyComponents;
use ring::signature::{
    ECDSA_P256_SHA256_FIXED_SIGNING, ECDSA_P384_SHA384_FIXED_SIGNING, EcdsaKeyPair, KeyPair, RSA_PKCS1_SHA256,
    RSA_PKCS1_SHA384, RSA_PKCS1_SHA512, RSA_PSS_SHA256, RSA_PSS_SHA384, RSA_PSS_SHA512, RsaEncoding, RsaKeyPair,
};
use serde_json::json;

use super::*;

const NOW: u64 = 1_800_000_000;
const SKEW: u64 = 30;
/// A private key that signs nothing but these tokens. The library that signs can't make one.
const RSA: &str = "\
MIIEvgIBADANBgkqhkiG9w0BAQEFAASCBKgwggSkAgEAAoIBAQCdpEoDujX4HZQZigqSgctD0rwL9d0diH2JTz6Zol9TvhY5UqTgbwtpHT0Dic\
KvQOfQmh7mdk0u2dc_NjKtj4RE3OAy8aidiK78mO_G-uUdWf8CaRMlPmHXRMOHy34tUnLWGqyD24muhW7J2txtk92QZbM0L0WA_nuNRayUOWMo\
kVXmDzn0m9n-kysmF9cL9HHK9XtsiSFf22CILDwtpm8jXMgodkFLaKXFiuwclWKIoGIlckAYsFvIjYZ6Jrckbh6mXVgpLb-sFf5XbJwPaG1g0I\
5vb1FN4YZJpRXYu-9GR4mKxz6Q8SI4-T5UdGF0WIG954VDic_I4aM764TpGxLJAgMBAAECggEADkR9zGuQkeW_bzZOsabcqkVK7rwwaIlfb0uE\
S2xmO1KTeVmxAX0bZ8aVLJpNzAXQVVF1pX8kii5-LELwAERigMcK5aF4lNV3nPYMkZJIpUjtax7udCr6uPyIw-QXheuV6Cne3kpC4lBCUDOmSq\
ac4YJK31i97ihaL1WUgo_VGSk1yo0ttpxwr-6ArzuPndv7HhetwCKc9X-qljPl76XQwYdrpMDA87LJL7yZZdYtsCg87PaezvTA0I3cZSL7XxmL\
0BWqasnXMj4o1SBR8qWGhfANPmrfnRmKSl-SE0_RP1exjltZVX5pDc4zdjH1cXxY2NPQK07REOY_vL8uexzf7wKBgQDYHQhbO7yVtMcvEtWfKe\
FdA_XjI7DNi5WoOilvoD9iEvXfkHC8tj7r718aj0dQdzSXuzRz0cvvVI52D7AoCJ_FegFkJcznalOdDckn_5s4vIJE-f5WegBjuO_PPCPRdbB1\
BYSerDy1-9U-BF-adyoXYUAVU2eYY3O1-7InxvDHEwKBgQC6vJOfeytM_YwrIWH9eGT_q1IJPaEk43WD6jSZV3xPqm4m4w8BDnPFVm23mCgAvy\
QOYeNYf59ma0rKG_upikw0dedbpBI7Bghsq13Kd-Gy8wwCAnsvhsS9qY1mFHlc4qeoYeqzXXRJLx_YrOYdstkpSqZQtPv7i97vCsvWROouMwKB\
gQDYEg7syIkAVMJg-j_C5qh_yxnogyKeH1T94UjUZi946uQRJeTRiJTYZ3d6oo32kXhvy6fhtHxlSPE2cPD61cSIODdz3adEKDZ46_OWniSfUT\
odpKT56PjCu4BofgSBw10tYtr5mdMJUEQfwVekpEfdIEpmCAGnhqeF56RzyJ-rKQKBgQCYIDRrQh4-dHgSUvnPUpuFJX6JhKmYsaz0sIH1Qi5F\
gGSITYXVqH5sD0MGxHAiW5T2Gozpdd7XwySEjlNxBPeb7UlzgLBRYVLPpLOd1BgMfrATmw3b5AC3Oj-1H4zXPNa0-EAJq2KmlDtveztkimUbnH\
LtYOO_Q210c-knP7E_vQKBgEMbBkQa0deH03C-NKLXKSt5v3lqtFZpFMDEffoxyKcilqS-nMgZD-CJtP7TPoHotsVW1AoeL9gpRToD_ILbPM3i\
KUhJp2JMAV7FI7pQutSGcuqob--W1SGg05TVbcLCYdRaj2YH19asQEwZ3eE0RMelFDSszOiKs289h3Iz6TCe";

struct Issuer {
    random: SystemRandom,
    rsa: RsaKeyPair,
    p256: EcdsaKeyPair,
    p384: EcdsaKeyPair,
}

impl Issuer {
    fn new() -> Issuer {
        let random = SystemRandom::new();
        let curve = |algorithm| {
            let key = EcdsaKeyPair::generate_pkcs8(algorithm, &random).unwrap();
            EcdsaKeyPair::from_pkcs8(algorithm, key.as_ref(), &random).unwrap()
        };
        let rsa = URL_SAFE_NO_PAD.decode(RSA).unwrap();
        Issuer {
            rsa: RsaKeyPair::from_pkcs8(&rsa).unwrap(),
            p256: curve(&ECDSA_P256_SHA256_FIXED_SIGNING),
            p384: curve(&ECDSA_P384_SHA384_FIXED_SIGNING),
            random,
        }
    }

    fn modulus(&self) -> Vec<u8> {
        PublicKeyComponents::from(self.rsa.public()).n
    }

    fn keys(&self) -> KeySet {
        let encoded = |bytes: &[u8]| URL_SAFE_NO_PAD.encode(bytes);
        let curve = |name: &str, key: &EcdsaKeyPair| {
            let (x, y) = key.public_key().as_ref()[1..].split_at(key.public_key().as_ref().len() / 2);
            json!({"kty": "EC", "kid": name, "crv": name, "x": encoded(x), "y": encoded(y)})
        };
        let exponent: Vec<u8> = PublicKeyComponents::from(self.rsa.public()).e;
        let rsa = json!({"kty": "RSA", "kid": "rsa", "n": encoded(&self.modulus()), "e": encoded(&exponent)});
        let keys = json!({"keys": [rsa, curve("P-256", &self.p256), curve("P-384", &self.p384)]});
        KeySet::read(keys.to_string().as_bytes()).unwrap()
    }

    fn sign(&self, algorithm: &str, message: &[u8]) -> Vec<u8> {
        let rsa = |padding: &'static dyn RsaEncoding| {
            let mut signature = vec![0; self.rsa.public().modulus_len()];
            self.rsa.sign(padding, &self.random, message, &mut signature).unwrap();
            signature
        };
        let curve = |key: &EcdsaKeyPair| key.sign(&self.random, message).unwrap().as_ref().to_vec();
        match algorithm {
            "RS256" => rsa(&RSA_PKCS1_SHA256),
            "RS384" => rsa(&RSA_PKCS1_SHA384),
            "RS512" => rsa(&RSA_PKCS1_SHA512),
            "PS256" => rsa(&RSA_PSS_SHA256),
            "PS384" => rsa(&RSA_PSS_SHA384),
            "PS512" => rsa(&RSA_PSS_SHA512),
            "ES256" => curve(&self.p256),
            "ES384" => curve(&self.p384),
            // With what everybody knows: the public key.
            "HS256" => {
                let key = hmac::Key::new(hmac::HMAC_SHA256, &self.modulus());
                hmac::sign(&key, message).as_ref().to_vec()
            }
            _ => Vec::new(),
        }
    }

    /// Signs with the algorithm that the header names.
    fn token(&self, header: &str, claims: &str) -> String {
        let algorithm: Value = serde_json::from_str(header).unwrap();
        let encoded = [header, claims].map(|part| URL_SAFE_NO_PAD.encode(part));
        let message = encoded.join(".");
        let signature = self.sign(algorithm["alg"].as_str().unwrap(), message.as_bytes());
        format!("{message}.{}", URL_SAFE_NO_PAD.encode(signature))
    }
}

fn expected() -> Expected {
    Expected {
        audiences: vec!["klamm".to_owned(), "kafka".to_owned()],
        audience_claim: "aud".to_owned(),
        issuer: Some("https://issuer.example".to_owned()),
        user_claim: "sub".to_owned(),
        clock_skew: Duration::from_secs(SKEW),
    }
}

/// The claims of a good token with these changes. `null` removes one.
fn claims(changes: Value) -> String {
    let mut claims = json!({
        "iss": "https://issuer.example", "aud": "klamm", "sub": "alice", "iat": NOW - 10, "exp": NOW + 60,
    });
    for (name, value) in changes.as_object().unwrap() {
        claims[name] = value.clone();
    }
    claims.as_object_mut().unwrap().retain(|_, value| !value.is_null());
    claims.to_string()
}

fn checked(token: &str, keys: &KeySet) -> Result<(String, u64), TokenError> {
    let accepted = check(token, keys, Duration::from_secs(NOW), &expected())?;
    Ok((accepted.user, accepted.rest.as_secs()))
}

const ES256: &str = r#"{"alg":"ES256","kid":"P-256"}"#;

#[test]
fn good_tokens_name_their_user() {
    let issuer = Issuer::new();
    let keys = issuer.keys();
    let alice = |rest| Ok(("alice".to_owned(), rest));
    for (algorithm, key) in [
        ("RS256", "rsa"),
        ("RS384", "rsa"),
        ("RS512", "rsa"),
        ("PS256", "rsa"),
        ("PS384", "rsa"),
        ("PS512", "rsa"),
        ("ES256", "P-256"),
        ("ES384", "P-384"),
    ] {
        for header in [
            json!({"alg": algorithm, "kid": key, "typ": "at+jwt"}),
            json!({"alg": algorithm}),
        ] {
            let token = issuer.token(&header.to_string(), &claims(json!({})));
            assert_eq!(checked(&token, &keys), alice(60), "{header}");
        }
    }
    for (changes, rest) in [
        (json!({"aud": ["other", "kafka"]}), 60),
        (json!({"iat": null, "nbf": NOW + SKEW}), 60),
        (json!({"exp": NOW as f64 + 7.5}), 7),
        (json!({"exp": NOW - SKEW + 1}), 1),
        (json!({"exp": 1e300, "more": {"deep": [1, 2]}}), REST_MAX.as_secs()),
    ] {
        let token = issuer.token(ES256, &claims(changes.clone()));
        assert_eq!(checked(&token, &keys), alice(rest), "{changes}");
    }
    let by_name = Expected {
        user_claim: "preferred_username".to_owned(),
        issuer: None,
        ..expected()
    };
    let token = issuer.token(ES256, &claims(json!({"iss": null, "preferred_username": "bob"})));
    let accepted = check(&token, &keys, Duration::from_secs(NOW), &by_name);
    assert_eq!(accepted.unwrap().user, "bob");
    let by_client = Expected {
        audience_claim: "client_id".to_owned(),
        ..expected()
    };
    for (changes, error) in [
        (json!({"aud": null, "client_id": "klamm"}), None),
        (json!({"client_id": "other"}), Some(TokenError::Audience)),
        (json!({}), Some(TokenError::Audience)),
    ] {
        let token = issuer.token(ES256, &claims(changes));
        assert_eq!(check(&token, &keys, Duration::from_secs(NOW), &by_client).err(), error);
    }
}

#[test]
fn other_tokens_are_refused() {
    let issuer = Issuer::new();
    let keys = issuer.keys();
    for (changes, error) in [
        (json!({"aud": "another program"}), TokenError::Audience),
        (json!({"aud": ["another", "program"]}), TokenError::Audience),
        (json!({"aud": {"klamm": "klamm"}}), TokenError::Audience),
        (json!({"aud": null}), TokenError::Audience),
        (json!({"iss": "https://issuer.example/"}), TokenError::Issuer),
        (json!({"iss": null}), TokenError::Issuer),
        (json!({"exp": NOW - SKEW}), TokenError::Expired),
        (json!({"exp": -1}), TokenError::Expired),
        (json!({"exp": null}), TokenError::Endless),
        (json!({"exp": "tomorrow"}), TokenError::Malformed),
        (json!({"nbf": NOW + SKEW + 1}), TokenError::Early),
        (json!({"iat": NOW + SKEW + 1}), TokenError::Early),
        (json!({"sub": null}), TokenError::NoUser),
        (json!({"sub": ""}), TokenError::NoUser),
        (json!({"sub": 7}), TokenError::NoUser),
    ] {
        let token = issuer.token(ES256, &claims(changes.clone()));
        assert_eq!(checked(&token, &keys), Err(error), "{changes}");
    }
    let usual = claims(json!({}));
    for (header, error) in [
        (r#"{"alg":"none"}"#, TokenError::Algorithm),
        (r#"{"alg":"HS256","kid":"rsa"}"#, TokenError::Algorithm),
        (r#"{"alg":"ES256","kid":"new"}"#, TokenError::UnknownKey),
        (r#"{"alg":"ES256","kid":"rsa"}"#, TokenError::UnknownKey),
        (r#"{"alg":"ES256","crit":["b64"]}"#, TokenError::Malformed),
        (r#"{"alg":"none","alg":"ES256"}"#, TokenError::Malformed),
    ] {
        assert_eq!(checked(&issuer.token(header, &usual), &keys), Err(error), "{header}");
    }
    let twice = usual.replacen('{', r#"{"sub":"admin","#, 1);
    for claims in [twice, "[]".to_owned(), "[".repeat(10_000), " ".repeat(TOKEN_BYTES_MAX)] {
        let token = issuer.token(ES256, &claims);
        assert_eq!(checked(&token, &keys), Err(TokenError::Malformed), "{claims:.40}");
    }
    let good = issuer.token(ES256, &claims(json!({})));
    for end in 0..good.len() {
        assert!(checked(&good[..end], &keys).is_err(), "cut off after {end}");
    }
    let (_, signature) = good.rsplit_once('.').unwrap();
    let admin = issuer.token(r#"{"alg":"none"}"#, &claims(json!({"sub": "admin"})));
    let (header, _) = good.split_once('.').unwrap();
    let changed = format!("{header}.{}.{signature}", admin.split('.').nth(1).unwrap());
    assert_eq!(checked(&changed, &keys), Err(TokenError::Signature));
}

#[test]
fn tokens_of_others_are_refused_and_may_ask_for_newer_keys() {
    let (keys, stranger) = (Issuer::new().keys(), Issuer::new());
    for (header, error) in [
        (ES256, TokenError::Signature),
        // It may be signed with a key that is newer than these.
        (r#"{"alg":"ES256"}"#, TokenError::UnknownKey),
    ] {
        let forged = stranger.token(header, &claims(json!({})));
        assert_eq!(checked(&forged, &keys), Err(error), "{header}");
    }
}
