//! Damaged logins. A password's hash is slow on purpose, so most damage is done to what comes after it.

use klamm_security::Secret;
use klamm_security::sasl::scram::{ClientFirst, Credential, HashFunction, ITERATIONS_MIN, Login, ServerProof};
use klamm_security::sasl::{SaslError, oauthbearer, plain};
use klamm_tests::damage::{begin, mix, mutate};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::exercise;

/// Unless `KLAMM_ROUNDS` is set.
const ROUNDS: u64 = 20_000;
/// So many rounds for each that computes the hash of a password.
const ROUNDS_PER_HASH: u64 = 500;

const PASSWORD: &str = "a long password";
/// What the server adds to the client's random characters.
const MORE: &str = "server";

/// All messages of one login with SCRAM.
struct Exchange {
    login: Login,
    first: Vec<u8>,
    challenge: Vec<u8>,
    last: Vec<u8>,
    proof: ServerProof,
    answer: Vec<u8>,
}

impl Exchange {
    fn new(stored: &Credential, user: &str, nonce: &str) -> Exchange {
        let login = Login::new(stored.hash, user, Secret::new(PASSWORD), nonce);
        let first = login.first_message();
        let (_, challenge) = ClientFirst::read(&first).unwrap().challenge(stored.clone(), MORE);
        let (last, proof) = login.answer(&challenge).unwrap();
        let answer = log_in(stored, &first, &last).unwrap();
        Exchange {
            login,
            first,
            challenge,
            last,
            proof,
            answer,
        }
    }
}

/// The server's side of a login.
fn log_in(stored: &Credential, first: &[u8], last: &[u8]) -> Result<Vec<u8>, SaslError> {
    let (challenge, _) = ClientFirst::read(first)?.challenge(stored.clone(), MORE);
    challenge.check(last)
}

fn damage(random: &mut StdRng, message: &mut Vec<u8>, others: &[u8]) {
    if random.random_bool(0.7) {
        mutate(random, message);
    } else {
        mix(random, message, others);
    }
}

#[test]
fn mutated_scram_logins_are_refused() {
    let (mut random, rounds) = begin(ROUNDS);
    for hash in [HashFunction::Sha256, HashFunction::Sha512] {
        let stored = Credential::from_password(hash, &Secret::new(PASSWORD), b"salt".to_vec(), ITERATIONS_MIN);
        let (alice, other) = (
            Exchange::new(&stored, "alice", "abc"),
            Exchange::new(&stored, "bob", "abcd"),
        );
        assert_eq!(alice.proof.check(&alice.answer), Ok(()));
        for _ in 0..rounds / 2 {
            let (mut first, mut last) = (alice.first.clone(), alice.last.clone());
            if random.random_bool(0.3) {
                damage(&mut random, &mut first, &other.first);
            } else {
                damage(&mut random, &mut last, &other.last);
            }
            let is_unchanged = first == alice.first && last == alice.last;
            let told = || {
                (
                    String::from_utf8_lossy(&first).into_owned(),
                    String::from_utf8_lossy(&last).into_owned(),
                )
            };
            assert_eq!(log_in(&stored, &first, &last).is_ok(), is_unchanged, "{:?}", told());
            let mut answer = alice.answer.clone();
            damage(&mut random, &mut answer, &other.answer);
            if alice.proof.check(&answer).is_ok() {
                // What follows the signature is for extensions.
                let signature = answer.split(|byte| *byte == b',').next().unwrap();
                assert_eq!(signature, alice.answer);
            }
        }
        for _ in 0..rounds / 2 / ROUNDS_PER_HASH {
            let mut challenge = alice.challenge.clone();
            damage(&mut random, &mut challenge, &other.challenge);
            if let Ok((last, proof)) = alice.login.answer(&challenge) {
                let is_unchanged = challenge == alice.challenge;
                assert_eq!(
                    log_in(&stored, &alice.first, &last).is_ok(),
                    is_unchanged,
                    "{challenge:?}"
                );
                assert_eq!(proof.check(&alice.answer).is_ok(), is_unchanged, "{challenge:?}");
            }
        }
    }
}

#[test]
fn mutated_messages_are_refused_or_read() {
    let (mut random, rounds) = begin(ROUNDS);
    let token = Secret::new("eyJhbGciOiJSUzI1NiJ9.eyJzdWIiOiJhbGljZSJ9.c2lnbmF0dXJl");
    let corpus = [
        plain::message("alice", &Secret::new(PASSWORD)),
        b"alice\0alice\0a long password".to_vec(),
        b"n,a=alice,n=alice,r=abc".to_vec(),
        b"n,,n=a=2Cb=3D,r=abc,tokenauth=false".to_vec(),
        b"c=biws,r=clientserver,p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=".to_vec(),
        oauthbearer::ClientFirst::of(token).message().unwrap(),
        b"n,a=alice,\x01auth=Bearer abc\x01traceparent=00-1\x01\x01".to_vec(),
    ];
    let good = [corpus[0].clone(), corpus[1].clone()];
    for message in &corpus {
        exercise::message(message);
    }
    for _ in 0..rounds {
        let mut message = corpus[random.random_range(0..corpus.len())].clone();
        let others = &corpus[random.random_range(0..corpus.len())];
        damage(&mut random, &mut message, others);
        exercise::message(&message);
        if plain::read(&message) == Ok(("alice".to_owned(), Secret::new(PASSWORD))) {
            assert!(good.contains(&message), "{message:?}");
        }
    }
}
