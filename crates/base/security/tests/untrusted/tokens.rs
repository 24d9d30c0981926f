//! Damaged tokens, and damaged keys of their issuers. Only the token that the issuer has signed is accepted.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use klamm_security::sasl::keys::KeySet;
use klamm_security::sasl::token::{Expected, check};
use klamm_tests::damage::{begin, mix, mutate};
use rand::RngExt;
use ring::rand::SystemRandom;
use ring::signature::{ECDSA_P256_SHA256_FIXED_SIGNING, EcdsaKeyPair, KeyPair};

/// Unless `KLAMM_ROUNDS` is set. Signatures take long, so most damage is done to few bytes.
const ROUNDS: u64 = 20_000;
const ROUNDS_PER_TOKEN: u64 = 10;

const NOW: Duration = Duration::from_secs(1_800_000_000);
const CLAIMS: &str =
    r#"{"iss":"https://issuer.example","aud":["klamm"],"sub":"alice","iat":1799999990,"exp":1800000060}"#;

fn encoded(bytes: impl AsRef<[u8]>) -> String {
    URL_SAFE_NO_PAD.encode(bytes)
}

/// The issuer's keys, and a function that signs claims.
fn issuer() -> (String, impl Fn(&[u8]) -> String) {
    let (random, curve) = (SystemRandom::new(), &ECDSA_P256_SHA256_FIXED_SIGNING);
    let key = EcdsaKeyPair::generate_pkcs8(curve, &random).unwrap();
    let key = EcdsaKeyPair::from_pkcs8(curve, key.as_ref(), &random).unwrap();
    let (x, y) = key.public_key().as_ref()[1..].split_at(32);
    let (x, y) = (encoded(x), encoded(y));
    let keys = format!(r#"{{"keys":[{{"kty":"EC","kid":"1","crv":"P-256","x":"{x}","y":"{y}"}}]}}"#);
    let sign = move |claims: &[u8]| {
        let message = format!("{}.{}", encoded(r#"{"alg":"ES256","kid":"1"}"#), encoded(claims));
        let signature = key.sign(&random, message.as_bytes()).unwrap();
        format!("{message}.{}", encoded(signature))
    };
    (keys, sign)
}

#[test]
fn mutated_tokens_are_refused() {
    let (mut random, rounds) = begin(ROUNDS);
    let (published, sign) = issuer();
    let keys = KeySet::read(published.as_bytes()).unwrap();
    let expected = Expected {
        audiences: vec!["klamm".to_owned()],
        audience_claim: "aud".to_owned(),
        issuer: Some("https://issuer.example".to_owned()),
        user_claim: "sub".to_owned(),
        clock_skew: Duration::from_secs(30),
    };
    let (good, other) = (sign(CLAIMS.as_bytes()), sign(br#"{"aud":"klamm"}"#));
    assert_eq!(check(&good, &keys, NOW, &expected).unwrap().user, "alice");
    for _ in 0..rounds / ROUNDS_PER_TOKEN {
        let mut token = good.clone().into_bytes();
        if random.random_bool(0.7) {
            mutate(&mut random, &mut token);
        } else {
            mix(&mut random, &mut token, other.as_bytes());
        }
        let token = String::from_utf8_lossy(&token);
        assert_eq!(check(&token, &keys, NOW, &expected).is_ok(), token == good, "{token}");
        // What an issuer signs may be nonsense, too.
        let mut claims = CLAIMS.as_bytes().to_vec();
        mutate(&mut random, &mut claims);
        if let Ok(accepted) = check(&sign(&claims), &keys, NOW, &expected) {
            assert!(!accepted.user.is_empty() && accepted.rest > Duration::ZERO);
        }
        let mut text = published.clone().into_bytes();
        mutate(&mut random, &mut text);
        if let Ok(keys) = KeySet::read(&text) {
            let _ = check(&good, &keys, NOW, &expected);
        }
    }
}
