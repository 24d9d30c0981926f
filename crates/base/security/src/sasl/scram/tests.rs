//! SCRAM logins, from both sides.

use super::*;

fn credential(hash: HashFunction, password: &str) -> Credential {
    Credential::from_password(hash, &Secret::new(password), b"salt and more".to_vec(), ITERATIONS_MIN)
}

/// The example of RFC 7677, from both sides.
#[test]
fn the_messages_are_those_of_the_standard() {
    let client = Login::new(
        HashFunction::Sha256,
        "user",
        Secret::new("pencil"),
        "rOprNGfwEbeRWgbNEkqO",
    );
    assert_eq!(client.first_message(), b"n,,n=user,r=rOprNGfwEbeRWgbNEkqO");
    let salt = STANDARD.decode("W22ZaJ0SNY7soEsUEjb6gQ==").unwrap();
    let stored = Credential::from_password(HashFunction::Sha256, &Secret::new("pencil"), salt, 4096);
    let first = ClientFirst::read(&client.first_message()).unwrap();
    let (challenge, sent) = first.challenge(stored, "%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0");
    let expected = "r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,s=W22ZaJ0SNY7soEsUEjb6gQ==,i=4096";
    assert_eq!(sent, expected.as_bytes());
    let (last, proof) = client.answer(&sent).unwrap();
    let expected = "c=biws,r=rOprNGfwEbeRWgbNEkqO%hvYDpWUa2RaTCAfuxFIlj)hNlF$k0,\
                    p=dHzbZapWIk4jUhN+Ute9ytag9zjfMHgsqmmiz7AndVQ=";
    assert_eq!(last, expected.as_bytes());
    let answer = challenge.check(&last).unwrap();
    assert_eq!(answer, b"v=6rriTRBi23WpRR/wtup+mMhUZUn/dB5nLTJRsjl95G4=");
    assert_eq!(proof.check(&answer), Ok(()));
}

#[test]
fn only_the_right_password_gets_in() {
    for hash in [HashFunction::Sha256, HashFunction::Sha512] {
        let stored = credential(hash, "right");
        assert!(stored.matches(&Secret::new("right")) && !stored.matches(&Secret::new("wrong")));
        for (user, password, expected) in [
            ("a=b,c", "right", Ok(())),
            ("a=b,c", "wrong", Err(SaslError::Refused)),
            ("nobody", "right", Err(SaslError::Refused)),
        ] {
            let client = Login::new(hash, user, Secret::new(password), "abc");
            let first = ClientFirst::read(&client.first_message()).unwrap();
            assert_eq!(first.user, user);
            let found = match user {
                "nobody" => Credential::of_nobody(hash, user, b"secret", &[]),
                _ => stored.clone(),
            };
            let (challenge, sent) = first.challenge(found, "def");
            let (last, proof) = client.answer(&sent).unwrap();
            let outcome = challenge.check(&last).map(|answer| proof.check(&answer).unwrap());
            assert_eq!(outcome, expected);
        }
    }
}

#[test]
fn names_that_nobody_has_look_like_those_of_users() {
    let iterations = |name: &str, known: &[u32]| {
        let nobody = Credential::of_nobody(HashFunction::Sha256, name, b"secret", known);
        nobody.iterations
    };
    assert_eq!(iterations("alice", &[]), ITERATIONS);
    let known = [4096, 8192];
    let names: Vec<String> = (0..100).map(|number| format!("user-{number}")).collect();
    let chosen: Vec<u32> = names.iter().map(|name| iterations(name, &known)).collect();
    assert!(known.iter().all(|count| chosen.contains(count)), "{chosen:?}");
    let again: Vec<u32> = names.iter().map(|name| iterations(name, &known)).collect();
    assert_eq!(chosen, again);
}

#[test]
fn a_false_server_is_noticed() {
    let client = Login::new(HashFunction::Sha512, "user", Secret::new("password"), "abc");
    let (_, proof) = client.answer(b"r=abcdef,s=c2FsdA==,i=4096").unwrap();
    let false_one = format!("v={}", STANDARD.encode([1; 64]));
    assert_eq!(proof.check(false_one.as_bytes()), Err(SaslError::FalseServer));
    for bad in [
        "r=other,s=c2FsdA==,i=4096",
        "r=abc,s=c2FsdA==,i=4096",
        "r=abcd,s=%,i=4096",
        "r=abcd",
        "",
    ] {
        assert_eq!(
            client.answer(bad.as_bytes()).unwrap_err(),
            SaslError::Malformed,
            "{bad}"
        );
    }
    let endless = client.answer(b"r=abcdef,s=c2FsdA==,i=4000000000").unwrap_err();
    assert_eq!(endless, SaslError::Iterations(4_000_000_000));
}

#[test]
fn malformed_messages_are_refused() {
    for (bad, expected) in [
        ("", SaslError::Malformed),
        ("n,,", SaslError::Malformed),
        ("n,,n=,r=a", SaslError::Malformed),
        ("n,,n=a=b,r=a", SaslError::Malformed),
        ("n,,n=a,r=", SaslError::Malformed),
        ("x,,n=a,r=b", SaslError::Malformed),
        ("p=tls-unique,,n=a,r=b", SaslError::Extension),
        ("n,,m=x,n=a,r=b", SaslError::Extension),
        ("n,,n=a,r=b,tokenauth=true", SaslError::Extension),
        ("n,,n=a,r=b,site=north,tokenauth=true", SaslError::Extension),
        ("n,,n=a,r=b,m=x", SaslError::Extension),
        ("n,,n=a,r=b,site", SaslError::Malformed),
        ("n,a=b,n=a,r=b", SaslError::OtherUser),
    ] {
        assert_eq!(ClientFirst::read(bad.as_bytes()), Err(expected), "{bad}");
    }
    let first = ClientFirst::read(b"n,a=a,n=a,r=b").unwrap();
    let (challenge, _) = first.challenge(credential(HashFunction::Sha256, "x"), "c");
    for bad in [
        "",
        "c=biws,r=bc",
        "c=biws,r=bc,p=eA==",
        "c=bixhPWEs,r=b,p=eA==",
        "c=bixhPWEs,r=bc,p=eA==",
    ] {
        assert_eq!(challenge.check(bad.as_bytes()), Err(SaslError::Malformed), "{bad}");
    }
}

#[test]
fn keys_are_not_shown() {
    let shown = format!(
        "{:?} {:?}",
        credential(HashFunction::Sha256, "hush"),
        Secret::new("hush")
    );
    assert_eq!(shown, "SCRAM-SHA-256 with 4096 iterations [hidden]");
}

#[test]
fn repeated_nonces_and_unknown_extensions_are_accepted() {
    let hash = HashFunction::Sha256;
    let stored = credential(hash, "right");
    let salted = hash.salted_password(&Secret::new("right"), &stored.salt, stored.iterations);
    let client_key = hash.sign(&salted, b"Client Key");
    for (extensions, nonce, expected) in [
        (",site=north,tokenauth=false", "abcdef", Ok(())),
        // This is what librdkafka before 2.6.1 sends.
        ("", "abcabcdef", Ok(())),
        ("", "abc", Err(SaslError::Malformed)),
        ("", "def", Err(SaslError::Malformed)),
        ("", "abcdefabc", Err(SaslError::Malformed)),
    ] {
        let bare = format!("n=user,r=abc{extensions}");
        let first = ClientFirst::read(format!("n,,{bare}").as_bytes()).unwrap();
        let (challenge, sent) = first.challenge(stored.clone(), "def");
        let exchanged = format!("{bare},{},c=biws,r={nonce}", String::from_utf8(sent).unwrap());
        let proof = xor(&client_key, &hash.sign(&stored.stored_key, exchanged.as_bytes()));
        let last = format!("c=biws,r={nonce},p={}", STANDARD.encode(proof));
        assert_eq!(challenge.check(last.as_bytes()).map(drop), expected, "{bare} {last}");
    }
}
