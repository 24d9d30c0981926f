//! The one certificate verifier of listeners, nodes, Kafka clients and HTTP clients.
//!
//! The TLS library builds the chain, and `chain` adds the checks that the library omits, so that no chain passes here
//! that Java refuses. Unlike the library, the verifier accepts these certificates, because Java accepts them:
//!
//! | certificate | how it is verified |
//! | --- | --- |
//! | X.509 version 1, or marked as a CA | by the library, through a stand-in |
//! | the host name is only in the common name | likewise; the stand-in has the host as an alternative name |
//! | the truststore holds the certificate itself | by its bytes, its validity and its extended key usage |
//!
//! In every case the peer must prove in the handshake that it has the certificate's private key.

mod chain;
mod fields;
mod leaf;
mod names;
mod policies;
mod stand_in;
mod subject;
mod warning;

use std::borrow::Cow;
use std::cell::Cell;
use std::sync::Arc;

use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::verify_server_name;
use rustls::crypto::{CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    CertificateDer, PrivateKeyDer, ServerName, SignatureVerificationAlgorithm, TrustAnchor, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, DigitallySignedStruct, DistinguishedName, Error, InconsistentKeys, OtherError, SignatureScheme,
};

use self::fields::Fields;
use self::leaf::Role;
use self::stand_in::StandIn;
pub use self::subject::Subject;
pub use self::warning::{print_warnings_with, warn_once};

/// The contents of a truststore. As in Java, a certificate that may not sign others identifies only its own holder.
#[derive(Clone, Debug)]
pub struct Trust {
    anchors: Vec<TrustAnchor<'static>>,
    /// The certificates of `anchors`, in the same order.
    authorities: Vec<CertificateDer<'static>>,
    /// The remaining certificates.
    peers: Vec<CertificateDer<'static>>,
    /// Clients choose their certificate by these names.
    issuers: Vec<DistinguishedName>,
    accepts_outdated: bool,
    algorithms: WebPkiSupportedAlgorithms,
}

impl Trust {
    /// # Errors
    /// A certificate is malformed.
    pub fn of_store(certificates: Vec<CertificateDer<'static>>, provider: &CryptoProvider) -> Result<Trust, Error> {
        let mut trust = Trust::empty(provider);
        for certificate in certificates {
            if chain::split(&certificate)?.is_old_root() {
                let problem = "in the truststore is self-signed X.509 version 1, so it counts as a CA";
                warn(&certificate, problem);
            }
            trust.add(certificate)?;
        }
        Ok(trust)
    }

    /// Skips unreadable certificates, because CA bundles often carry a few. `None` if no certificate is left.
    pub fn of_bundle(certificates: Vec<CertificateDer<'static>>, provider: &CryptoProvider) -> Option<Trust> {
        let mut trust = Trust::empty(provider);
        for certificate in certificates {
            if let Err(error) = trust.add(certificate) {
                tracing::debug!(%error, "skipping a certificate of a CA bundle");
            }
        }
        (!trust.issuers.is_empty()).then_some(trust)
    }

    /// Reads the system's CA bundle from the disk. `None` if the system has none.
    pub fn of_system(provider: &CryptoProvider) -> Option<Trust> {
        Trust::of_bundle(rustls_native_certs::load_native_certs().certs, provider)
    }

    /// Refuses peers that are X.509 version 1, are marked as a CA, or have the host name only in their common name.
    /// A peer in the truststore also needs its CA, unless it is self-signed, so a keystore cannot pass for a truststore.
    pub fn refusing_outdated(mut self) -> Trust {
        self.accepts_outdated = false;
        self
    }

    /// Verifies a certificate as that of a server, without a host name, and as that of a client.
    ///
    /// # Errors
    /// A handshake would fail with this error.
    pub fn verify_both_roles(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<(), Error> {
        for role in [Role::Server, Role::Client] {
            self.verify(
                Peer {
                    own,
                    issuers,
                    role,
                    now,
                },
                None,
            )?;
        }
        Ok(())
    }

    fn empty(provider: &CryptoProvider) -> Trust {
        Trust {
            anchors: Vec::new(),
            authorities: Vec::new(),
            peers: Vec::new(),
            issuers: Vec::new(),
            accepts_outdated: true,
            algorithms: provider.signature_verification_algorithms,
        }
    }

    fn add(&mut self, certificate: CertificateDer<'static>) -> Result<(), Error> {
        let fields = chain::split(&certificate)?;
        if fields.is_old_root() || fields.is_marked_as_ca() && fields.may_sign_certificates() {
            let anchor = webpki::anchor_from_trusted_cert(&certificate).map_err(from_webpki)?;
            self.anchors.push(anchor.to_owned());
            self.issuers.push(DistinguishedName::in_sequence(fields.subject));
            self.authorities.push(certificate);
        } else {
            self.issuers.push(DistinguishedName::in_sequence(fields.issuer));
            self.peers.push(certificate);
        }
        Ok(())
    }

    /// `name` is the name that the certificate must have, if any.
    fn verify(&self, peer: Peer<'_>, name: Option<&ServerName<'_>>) -> Result<(), Error> {
        let fields = chain::split(peer.own)?;
        // As in Java, listing a peer in the truststore overrides its key usage.
        if !self.peers.contains(peer.own) {
            chain::check_usage(&fields, peer.role)?;
        }
        let strict = self.check_chain(peer, peer.own, self.algorithms.all);
        let Err(refusal) = strict.and_then(|()| check_name(peer.own, name)) else {
            return Ok(());
        };
        let host = match name {
            Some(ServerName::DnsName(host)) => Some(host.as_ref()).filter(|host| fields.has_common_name(host)),
            _ => None,
        };
        let is_pinned = self.authorities.contains(peer.own) || self.peers.contains(peer.own);
        let is_outdated = host.is_some() || fields.is_old || fields.is_marked_as_ca();
        let is_exception = if self.accepts_outdated {
            is_outdated || is_pinned
        } else {
            !is_outdated && is_pinned && fields.is_self_issued()
        };
        if !is_exception {
            return Err(refusal);
        }
        fields.check_alone(peer.role, peer.now)?;
        let stand_in = StandIn::new(peer.own, host).map_err(|_| CertificateError::BadEncoding)?;
        // Parsing refuses unknown critical extensions.
        ParsedCertificate::try_from(&stand_in.der)?;
        if !is_pinned {
            self.check_chain_of_stand_in(peer, &stand_in)?;
        }
        check_name(&stand_in.der, name)?;
        warn_of_form(&fields);
        if host.is_some() {
            let problem = "has the host name only in its common name, which many clients refuse";
            warn(peer.own, &format!("{problem}; add a subject alternative name"));
        }
        Ok(())
    }

    fn check_chain_of_stand_in(&self, peer: Peer<'_>, stand_in: &StandIn) -> Result<(), Error> {
        let algorithms = self.algorithms.all.iter();
        let restoring: Vec<_> = algorithms.map(|&algorithm| stand_in.restoring(algorithm)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = restoring.iter().map(|one| one as _).collect();
        // A root in the chain counts for nothing, but its version would hide the real cause of a refusal.
        let mut issuers = peer.issuers.to_vec();
        issuers.retain(|issuer| !Fields::new(issuer).is_ok_and(|issuer| issuer.is_old_root()));
        let issuers = issuers.as_slice();
        self.check_chain(Peer { issuers, ..peer }, &stand_in.der, &algorithms)
    }

    /// The library sees `shown` in place of the peer's own certificate.
    fn check_chain(
        &self,
        peer: Peer<'_>,
        shown: &CertificateDer<'_>,
        algorithms: &[&dyn SignatureVerificationAlgorithm],
    ) -> Result<(), Error> {
        let refusal = Cell::new(None);
        // After a refusal the library tries the other paths, which a cross-signed CA may have.
        let check_path = |path: &webpki::VerifiedPath<'_>| {
            let anchor = self
                .anchors
                .iter()
                .position(|anchor| std::ptr::eq(anchor, path.anchor()));
            let trusted = &self.authorities[anchor.ok_or(webpki::Error::UnknownIssuer)?];
            let issuers: Vec<_> = path.intermediate_certificates().rev().map(webpki::Cert::der).collect();
            let issuers: Vec<&[u8]> = issuers.iter().map(AsRef::as_ref).collect();
            chain::check_path(trusted, &issuers, peer.own).map_err(|cause| {
                refusal.set(Some(cause));
                webpki::Error::UnknownIssuer
            })
        };
        let shown = webpki::EndEntityCert::try_from(shown).map_err(from_webpki)?;
        let Peer { issuers, role, now, .. } = peer;
        let path = shown.verify_for_usage(algorithms, &self.anchors, issuers, now, role, None, Some(&check_path));
        path.map(drop)
            .map_err(|error| refusal.take().map_or_else(|| from_webpki(error), Error::from))
    }
}

/// The certificates that the other side presents, and the circumstances.
#[derive(Clone, Copy)]
struct Peer<'a> {
    own: &'a CertificateDer<'a>,
    issuers: &'a [CertificateDer<'a>],
    role: Role,
    now: UnixTime,
}

/// This side's own certificate chain and key.
///
/// # Errors
/// The key is not supported, or does not belong to the first certificate.
pub fn identity(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<Arc<SingleCertAndKey>, Error> {
    let key = provider.key_provider.load_private_key(key)?;
    let own = chain.first().ok_or(Error::NoCertificatesPresented)?;
    let certified = ParsedCertificate::try_from(readable(own).as_ref())?.subject_public_key_info();
    if key.public_key().is_some_and(|public| public != certified) {
        return Err(InconsistentKeys::KeyMismatch.into());
    }
    if let Ok(own) = Fields::new(own) {
        warn_of_form(&own);
    }
    Ok(Arc::new(CertifiedKey::new(chain, key).into()))
}

/// A certificate with the same public key that the library can parse.
fn readable<'a>(certificate: &'a CertificateDer<'a>) -> Cow<'a, CertificateDer<'a>> {
    let is_old = webpki::EndEntityCert::try_from(certificate).err() == Some(webpki::Error::UnsupportedCertVersion);
    match is_old.then(|| StandIn::new(certificate, None)) {
        Some(Ok(stand_in)) => Cow::Owned(stand_in.der),
        _ => Cow::Borrowed(certificate),
    }
}

fn check_name(certificate: &CertificateDer<'_>, name: Option<&ServerName<'_>>) -> Result<(), Error> {
    match name {
        Some(name) => verify_server_name(&ParsedCertificate::try_from(certificate)?, name),
        None => Ok(()),
    }
}

fn warn_of_form(own: &Fields<'_>) {
    if own.is_old {
        warn(
            own.der,
            "is X.509 version 1, which some clients refuse; renew it as version 3",
        );
    } else if own.is_marked_as_ca() && own.may_sign_certificates() {
        let problem = "is marked as a CA, so its holder can sign certificates with any name";
        warn(own.der, &format!("{problem}; renew it with basicConstraints=CA:FALSE"));
    }
}

fn warn(certificate: &[u8], problem: &str) {
    warn_once(&format!("{} {problem}", describe(certificate)));
}

/// Names a certificate in a message.
fn describe(certificate: &[u8]) -> String {
    let subject = Subject::of(certificate).map(|subject| subject.java_name());
    match subject.filter(|subject| !subject.is_empty()) {
        Some(subject) => format!("the certificate of {:.200}", subject.escape_debug().to_string()),
        None => "a certificate".to_owned(),
    }
}

/// rustls keeps its own conversion private. The variant decides which alert the peer gets.
fn from_webpki(error: webpki::Error) -> Error {
    use webpki::Error as Cause;
    Error::InvalidCertificate(match error {
        Cause::BadDer | Cause::BadDerTime | Cause::TrailingData(_) => CertificateError::BadEncoding,
        Cause::CertNotValidYet { time, not_before } => CertificateError::NotValidYetContext { time, not_before },
        Cause::CertExpired { time, not_after } => CertificateError::ExpiredContext { time, not_after },
        Cause::UnknownIssuer => CertificateError::UnknownIssuer,
        Cause::InvalidSignatureForPublicKey => CertificateError::BadSignature,
        leaf::WRONG_PURPOSE => CertificateError::InvalidPurpose,
        other => CertificateError::Other(OtherError(Arc::new(other))),
    })
}

/// How a client verifies servers.
#[derive(Debug)]
pub struct Servers {
    pub trust: Trust,
    pub checks_name: bool,
}

impl ServerCertVerifier for Servers {
    fn verify_server_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        _ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let role = Role::Server;
        let peer = Peer {
            own,
            issuers,
            role,
            now,
        };
        self.trust.verify(peer, self.checks_name.then_some(name))?;
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &readable(certificate), signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &readable(certificate), signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

/// How a server verifies clients.
#[derive(Debug)]
pub struct Clients {
    pub trust: Trust,
    pub requires_certificate: bool,
}

impl ClientCertVerifier for Clients {
    fn client_auth_mandatory(&self) -> bool {
        self.requires_certificate
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        &self.trust.issuers
    }

    fn verify_client_cert(
        &self,
        own: &CertificateDer<'_>,
        issuers: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, Error> {
        let role = Role::Client;
        self.trust.verify(
            Peer {
                own,
                issuers,
                role,
                now,
            },
            None,
        )?;
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls12_signature(message, &readable(certificate), signature, &self.trust.algorithms)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        verify_tls13_signature(message, &readable(certificate), signature, &self.trust.algorithms)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.trust.algorithms.supported_schemes()
    }
}

#[cfg(test)]
mod tests;
