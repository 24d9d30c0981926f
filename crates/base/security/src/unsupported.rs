//! Explains why two kinds of certificates that Java accepts are refused, and how to replace them.
//!
//! The TLS library makes the decision. This module checks no certificate itself.

use std::io;

use rustls::CertificateError;

/// A kind of certificate that the TLS library refuses, whoever has signed it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedCertificate {
    #[error(
        "the certificate is older than X.509 version 3. Sign the request again with `openssl x509 -req -extfile FILE`, \
         where FILE has the line basicConstraints=CA:FALSE and, for a server, subjectAltName=DNS:HOST; or create new \
         certificates with `klamm security init`"
    )]
    OldVersion,
    #[error(
        "the certificate is marked as a CA, so it can't identify a client or server. Create it again with `openssl req \
         -x509 -addext basicConstraints=critical,CA:FALSE` and update the truststore; or create new certificates with \
         `klamm security init`"
    )]
    MarkedAsCa,
}

impl UnsupportedCertificate {
    /// The kind of certificate that made a handshake fail. `None` if the failure has another cause.
    pub fn of_handshake(error: &io::Error) -> Option<UnsupportedCertificate> {
        UnsupportedCertificate::of(error.get_ref()?.downcast_ref()?)
    }

    /// Replaces the library's terse handshake error with the explanation. Other errors stay as they are.
    pub fn explain(error: io::Error) -> io::Error {
        match UnsupportedCertificate::of_handshake(&error) {
            Some(unsupported) => io::Error::new(error.kind(), unsupported),
            None => error,
        }
    }

    pub(crate) fn of(error: &rustls::Error) -> Option<UnsupportedCertificate> {
        let rustls::Error::InvalidCertificate(CertificateError::Other(cause)) = error else {
            return None;
        };
        // rustls does not export the type of these errors.
        match cause.to_string().as_str() {
            "UnsupportedCertVersion" => Some(UnsupportedCertificate::OldVersion),
            "CaUsedAsEndEntity" => Some(UnsupportedCertificate::MarkedAsCa),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
    use tokio_rustls::{TlsAcceptor, TlsConnector};
    use x509_cert::der::{Decode, Encode};
    use x509_cert::{Certificate, Version};

    use super::*;
    use crate::tls::{ClientAuth, ClientFiles, ServerFiles, TlsError, client_config, server_config};

    /// A keystore with a self-signed certificate.
    fn keystore(is_ca: IsCa, version: Version) -> tempfile::NamedTempFile {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        params.is_ca = is_ca;
        let mut certificate = Certificate::from_der(params.self_signed(&key).unwrap().der()).unwrap();
        certificate.tbs_certificate.version = version;
        let encoded = STANDARD.encode(certificate.to_der().unwrap());
        let pem = format!("-----BEGIN CERTIFICATE-----\n{encoded}\n-----END CERTIFICATE-----\n");
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(&file, key.serialize_pem() + &pem).unwrap();
        file
    }

    /// Each side pins the other's certificate.
    fn files(server: &Path, client: &Path) -> (ServerFiles, ClientFiles) {
        let of_server = ServerFiles {
            keystore: server.to_owned(),
            truststore: Some(client.to_owned()),
            client_auth: ClientAuth::Required,
            options: Default::default(),
        };
        let of_client = ClientFiles {
            keystore: Some(client.to_owned()),
            truststore: Some(server.to_owned()),
            checks_name: true,
            options: Default::default(),
        };
        (of_server, of_client)
    }

    #[test]
    fn a_version_1_keystore_is_refused_with_advice() {
        let (old, new) = (keystore(IsCa::NoCa, Version::V1), keystore(IsCa::NoCa, Version::V3));
        for error in [
            server_config(&files(old.path(), new.path()).0).unwrap_err(),
            client_config(&files(new.path(), old.path()).1).unwrap_err(),
        ] {
            assert!(
                matches!(error, TlsError::Unsupported(_, UnsupportedCertificate::OldVersion)),
                "{error:?}"
            );
        }
    }

    #[tokio::test]
    async fn a_pinned_certificate_works_unless_it_is_marked_as_a_ca() {
        let advice = UnsupportedCertificate::MarkedAsCa.to_string();
        for (is_ca, expected) in [
            (IsCa::ExplicitNoCa, None),
            (IsCa::Ca(BasicConstraints::Unconstrained), Some(advice)),
        ] {
            let (server, client) = (keystore(IsCa::NoCa, Version::V3), keystore(is_ca, Version::V3));
            let (of_server, of_client) = files(server.path(), client.path());
            let acceptor = TlsAcceptor::from(server_config(&of_server).unwrap());
            let connector = TlsConnector::from(client_config(&of_client).unwrap());
            let (near, far) = tokio::io::duplex(1 << 16);
            let connecting = connector.connect("localhost".try_into().unwrap(), near);
            let (accepted, _connected) = tokio::join!(acceptor.accept(far), connecting);
            let error = accepted.err().map(UnsupportedCertificate::explain);
            assert_eq!(error.map(|error| error.to_string()), expected);
        }
    }
}
