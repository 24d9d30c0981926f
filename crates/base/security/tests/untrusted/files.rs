//! Damaged PEM files: cut, joined, with parts missing or twice, and damaged inside of their encoding.

use std::time::{Duration, Instant};

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use klamm_security::tls::TlsError;
use klamm_tests::damage::{begin, mix, mutate};
use rand::RngExt;
use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair, PKCS_ECDSA_P256_SHA256, PKCS_ED25519,
};

use crate::exercise;

/// Unless `KLAMM_ROUNDS` is set. A file takes as long as ten messages.
const ROUNDS: u64 = 20_000;
const ROUNDS_PER_FILE: u64 = 10;

/// A part of a PEM file: its label and its content.
type Part = (&'static str, Vec<u8>);

/// A private key, its certificate, and that of the CA.
fn parts() -> Vec<Part> {
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let ca = CertifiedIssuer::self_signed(params, KeyPair::generate_for(&PKCS_ED25519).unwrap()).unwrap();
    let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).unwrap();
    let mut params = CertificateParams::new(vec!["localhost".to_owned(), "127.0.0.1".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "alice, the first");
    params
        .distinguished_name
        .push(DnType::OrganizationName, "Beispiel Größe");
    let certificate = params.signed_by(&key, &ca).unwrap();
    vec![
        ("PRIVATE KEY", key.serialize_der()),
        ("CERTIFICATE", certificate.der().to_vec()),
        ("CERTIFICATE", ca.der().to_vec()),
    ]
}

fn pem(parts: &[Part]) -> Vec<u8> {
    let mut text = String::new();
    for (label, content) in parts {
        text += &format!(
            "-----BEGIN {label}-----\n{}\n-----END {label}-----\n",
            STANDARD.encode(content)
        );
    }
    text.into_bytes()
}

#[test]
fn mutated_files_are_refused_or_read() {
    let (mut random, rounds) = begin(ROUNDS);
    let folder = tempfile::tempdir().unwrap();
    let (path, whole) = (folder.path().join("node.pem"), parts());
    exercise::file(&path, &pem(&whole)).unwrap();
    exercise::certificate(&whole[1].1);
    for _ in 0..rounds / ROUNDS_PER_FILE {
        let mut parts = whole.clone();
        let at = random.random_range(0..parts.len());
        match random.random_range(0..4) {
            0 => drop(parts.remove(at)),
            1 => parts.insert(0, whole[at].clone()),
            2 => parts.rotate_left(at),
            _ => mutate(&mut random, &mut parts[at].1),
        }
        let mut text = pem(&parts);
        match random.random_range(0..4) {
            0 => mutate(&mut random, &mut text),
            1 => mix(&mut random, &mut text, &pem(&whole)),
            _ => {}
        }
        let _ = exercise::file(&path, &text);
        for _ in 0..ROUNDS_PER_FILE {
            let mut certificate = whole[1].1.clone();
            mutate(&mut random, &mut certificate);
            exercise::certificate(&certificate);
        }
    }
}

/// What is large, but not endless, takes time in proportion.
#[test]
fn large_files_are_refused_or_read_in_time() {
    let folder = tempfile::tempdir().unwrap();
    let (path, whole) = (folder.path().join("node.pem"), parts());
    let begun = Instant::now();
    // As many CAs as no system has.
    let many: Vec<Part> = whole
        .iter()
        .cloned()
        .chain(std::iter::repeat_n(whole[2].clone(), 3000))
        .collect();
    exercise::file(&path, &pem(&many)).unwrap();
    let endless = [&b"-----BEGIN CERTIFICATE-----\n"[..], &vec![b'A'; 4 << 20]].concat();
    let begins = b"-----BEGIN CERTIFICATE-----\n".repeat(100_000);
    for text in [endless, begins, vec![b'-'; 4 << 20], vec![b'\n'; 4 << 20]] {
        let error = exercise::file(&path, &text).unwrap_err();
        let is_named = matches!(
            error,
            TlsError::NotPem(_) | TlsError::Pem(..) | TlsError::NoCertificate(_)
        );
        assert!(is_named, "{error:?}");
    }
    assert!(begun.elapsed() < Duration::from_secs(60), "{:?}", begun.elapsed());
}
