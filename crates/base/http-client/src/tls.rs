//! The TLS configurations that the client derives itself. Callers build theirs from key and trust stores.

use std::io;
use std::sync::Arc;

use klamm_trust::{Servers, Trust};
use tokio_rustls::rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use tokio_rustls::rustls::client::{ResolvesClientCert, Resumption};
use tokio_rustls::rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, ring, verify_tls12_signature, verify_tls13_signature,
};
use tokio_rustls::rustls::pki_types::pem::PemObject;
use tokio_rustls::rustls::pki_types::{CertificateDer, ServerName, UnixTime};
use tokio_rustls::rustls::sign::CertifiedKey;
use tokio_rustls::rustls::{ClientConfig, DigitallySignedStruct, Error, SignatureScheme};

/// Whether the server answered the first TLS message in another protocol.
pub(crate) fn is_other_protocol(error: &io::Error) -> bool {
    let cause = error.get_ref().and_then(|cause| cause.downcast_ref());
    matches!(cause, Some(Error::InvalidMessage(_)))
}

/// Trusts the system's CAs, and presents no certificate.
pub(crate) async fn with_system_authorities() -> io::Result<Arc<ClientConfig>> {
    let trust = tokio::task::spawn_blocking(|| Trust::of_system(&provider())).await?;
    trusting(trust.ok_or_else(|| io::Error::other("the system has no CA certificates"))?)
}

/// Trusts only the certificates in PEM text, and presents no certificate.
pub(crate) fn with_authorities(pem: &[u8]) -> io::Result<Arc<ClientConfig>> {
    let certificates = CertificateDer::pem_slice_iter(pem).map_while(Result::ok).collect();
    let trust = Trust::of_bundle(certificates, &provider());
    trusting(trust.ok_or_else(|| io::Error::other("the text holds no PEM certificate"))?)
}

fn trusting(trust: Trust) -> io::Result<Arc<ClientConfig>> {
    let servers = Servers {
        trust,
        checks_name: true,
    };
    let config = ClientConfig::builder_with_provider(provider())
        .with_safe_default_protocol_versions()
        .map_err(io::Error::other)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

/// Checks servers as `config` does, but presents no certificate.
pub(crate) fn without_client_certificate(config: &ClientConfig) -> Arc<ClientConfig> {
    let mut config = config.clone();
    config.client_auth_cert_resolver = Arc::new(NoCertificate);
    // A resumed session would carry the identity of the original session.
    config.resumption = Resumption::disabled();
    Arc::new(config)
}

/// Accepts every certificate: only for requests without a secret, whose responses nobody relies on.
pub(crate) fn with_any_certificate() -> Result<Arc<ClientConfig>, Error> {
    let provider = provider();
    let verifier = AnyCertificate(provider.signature_verification_algorithms);
    let config = ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(verifier))
        .with_no_client_auth();
    Ok(Arc::new(config))
}

#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange; the one that has it is a large C library"
)]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(ring::default_provider())
}

#[derive(Debug)]
struct NoCertificate;

impl ResolvesClientCert for NoCertificate {
    fn resolve(&self, _: &[&[u8]], _: &[SignatureScheme]) -> Option<Arc<CertifiedKey>> {
        None
    }

    fn has_certs(&self) -> bool {
        false
    }
}

#[derive(Debug)]
struct AnyCertificate(WebPkiSupportedAlgorithms);

impl ServerCertVerifier for AnyCertificate {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, certificate, signature, &self.0)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, certificate, signature, &self.0)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.supported_schemes()
    }
}

#[cfg(test)]
mod tests {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, KeyUsagePurpose};
    use tokio_rustls::rustls::ServerConfig;
    use tokio_rustls::{TlsAcceptor, TlsConnector};

    use super::*;

    type Holder = CertifiedIssuer<'static, KeyPair>;

    async fn accepts(trusted: &Holder, server: &Holder) -> bool {
        let key = server.key().serialize_der().try_into().unwrap();
        let config = ServerConfig::builder_with_provider(provider())
            .with_safe_default_protocol_versions()
            .unwrap()
            .with_no_client_auth()
            .with_single_cert(vec![server.der().clone()], key);
        let (near, far) = tokio::io::duplex(1 << 16);
        let connector = TlsConnector::from(with_authorities(trusted.pem().as_bytes()).unwrap());
        let connecting = connector.connect("store.test".try_into().unwrap(), near);
        let accepting = TlsAcceptor::from(Arc::new(config.unwrap())).accept(far);
        tokio::join!(connecting, accepting).0.is_ok()
    }

    #[tokio::test]
    async fn a_self_signed_store_is_accepted_but_vouches_for_no_other_server() {
        let plain = CertificateParams::new(["store.test".to_owned()]).unwrap();
        let mut marked = plain.clone();
        marked.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        marked.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let store = Holder::self_signed(marked, KeyPair::generate().unwrap()).unwrap();
        let other = Holder::signed_by(plain, KeyPair::generate().unwrap(), &store).unwrap();
        assert!(accepts(&store, &store).await);
        assert!(!accepts(&store, &other).await);
    }
}
