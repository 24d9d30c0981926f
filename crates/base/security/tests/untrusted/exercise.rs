//! Passes bytes to everything in this crate that reads what strangers send and what files hold. Shared by the mutation
//! tests and the fuzz targets.

use std::path::Path;

use klamm_security::PrincipalMapping;
use klamm_security::sasl::scram::{self, Challenge, Credential, HashFunction};
use klamm_security::sasl::{oauthbearer, plain};
use klamm_security::tls::{self, ClientAuth, ClientFiles, ServerFiles, TlsError};
use rustls::pki_types::CertificateDer;

/// Any message of a login, of any mechanism.
pub fn message(bytes: &[u8]) {
    if let Ok((user, password)) = plain::read(bytes) {
        assert!(!user.is_empty() && !password.reveal().is_empty());
    }
    if let Ok(first) = oauthbearer::ClientFirst::read(bytes) {
        let again = first.message().expect("what was read can be written");
        assert_eq!(oauthbearer::ClientFirst::read(&again), Ok(first));
    }
    let waiting = scram::ClientFirst::read(b"n,,n=alice,r=client").expect("a good message");
    for first in [Ok(waiting), scram::ClientFirst::read(bytes)].into_iter().flatten() {
        assert!(
            of_nobody(first).check(bytes).is_err(),
            "somebody is let in without a password"
        );
    }
}

fn of_nobody(first: scram::ClientFirst) -> Challenge {
    let nobody = Credential::of_nobody(HashFunction::Sha256, &first.user, b"secret", &[]);
    first.challenge(nobody, "server").0
}

/// A PEM file, as a node and a client use it: for themselves and for the CAs of others.
pub fn file(path: &Path, bytes: &[u8]) -> Result<(), TlsError> {
    std::fs::write(path, bytes).expect("the file is written");
    let server = ServerFiles {
        keystore: path.to_owned(),
        truststore: Some(path.to_owned()),
        client_auth: ClientAuth::Required,
        options: Default::default(),
    };
    let client = ClientFiles {
        truststore: Some(path.to_owned()),
        keystore: Some(path.to_owned()),
        checks_name: true,
        options: Default::default(),
    };
    let as_client = tls::client_config(&client).map(drop);
    tls::server_config(&server).map(drop).and(as_client)
}

/// A certificate in its binary form, as the other end of a connection shows it.
pub fn certificate(bytes: &[u8]) {
    if let Ok(principal) = PrincipalMapping::default().principal(&CertificateDer::from(bytes)) {
        assert!(principal.to_string().starts_with("User:"));
    }
}
