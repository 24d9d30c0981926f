//! TLS configurations from PEM, PKCS#12 and JKS files.
//!
//! As in Kafka, a keystore holds a private key and its certificate chain, and a truststore holds the certificates of CAs.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use klamm_trust::{Clients, Servers, Trust};
use rustls::crypto::{CryptoProvider, ring};
use rustls::pki_types::CertificateDer;
use rustls::server::VerifierBuilderError;
use rustls::sign::SingleCertAndKey;

use crate::UnsupportedCertificate;
pub use crate::ciphers::{CipherError, Ciphers};
use crate::store::{self, FILE_BYTES_MAX};
pub use crate::store::{StoreError, StoreOptions};

/// Whether a server asks its clients for a certificate; the words are Kafka's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ClientAuth {
    #[default]
    None,
    /// A client without a certificate is served, too.
    Requested,
    Required,
}

/// The files of a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerFiles {
    pub keystore: PathBuf,
    /// The CAs of clients' certificates. Needed unless `client_auth` is `None`.
    pub truststore: Option<PathBuf>,
    pub client_auth: ClientAuth,
    pub options: StoreOptions,
}

/// The files of a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClientFiles {
    /// The CAs of servers' certificates. `None`: those that the system trusts.
    pub truststore: Option<PathBuf>,
    /// The client's own certificate, if servers ask for one.
    pub keystore: Option<PathBuf>,
    /// Whether the server's name must stand in its certificate.
    pub checks_name: bool,
    pub options: StoreOptions,
}

impl Default for ClientFiles {
    /// Trusts the system's CAs, checks the server's name, and shows no certificate.
    fn default() -> ClientFiles {
        ClientFiles {
            truststore: None,
            keystore: None,
            checks_name: true,
            options: StoreOptions::default(),
        }
    }
}

/// Why files can't be used for TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("reading {0}")]
    Read(PathBuf, #[source] std::io::Error),
    #[error("opening {0}")]
    Store(PathBuf, #[source] StoreError),
    #[error("{0} is not a PEM file, a PKCS#12 store or a JKS store")]
    NotPem(PathBuf),
    #[error("{0} has more than {FILE_BYTES_MAX} bytes, which is too large for a certificate file")]
    TooLong(PathBuf),
    #[error("{0} has a part that is not valid PEM")]
    Pem(PathBuf, #[source] rustls::pki_types::pem::Error),
    #[error("{0} has no certificate")]
    NoCertificate(PathBuf),
    #[error("{0} has no private key")]
    NoKey(PathBuf),
    #[error("the private key in {0} is encrypted; set the key password")]
    EncryptedKey(PathBuf),
    #[error("a certificate in {0} can't be trusted as a CA")]
    Authority(PathBuf, #[source] rustls::Error),
    #[error("the private key and the certificate in {0} can't be used")]
    Unusable(PathBuf, #[source] rustls::Error),
    /// Never returned. The client library exposes this enum, so the variant stays.
    #[error("client certificates can't be verified with the CAs in {0}")]
    Verifier(PathBuf, #[source] VerifierBuilderError),
    #[error("clients are asked for certificates, but no truststore says which CAs may sign them")]
    NoTruststore,
    #[error("the system has no CA certificates; name a truststore")]
    NoSystemAuthorities,
    #[error("the TLS library rejected its default settings")]
    Library(#[source] rustls::Error),
    #[error("the certificate in {path} does not identify this node: its subject alternative names need the URI {uri}")]
    NotOfNode { path: PathBuf, uri: String },
    #[error("the certificate in {0} has expired")]
    Expired(PathBuf),
    #[error("the certificate in {0} is not valid yet")]
    NotValidYet(PathBuf),
    #[error("other nodes would refuse the certificate in {0}")]
    Refused(PathBuf, #[source] rustls::Error),
    #[error("the certificate in {0} is not supported")]
    Unsupported(PathBuf, #[source] UnsupportedCertificate),
}

/// A server's configuration.
///
/// # Errors
/// A file is missing, is not valid, or doesn't fit to the others.
pub fn server_config(files: &ServerFiles) -> Result<Arc<rustls::ServerConfig>, TlsError> {
    let (provider, versions) = files.options.ciphers.provider();
    let builder = rustls::ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions)
        .map_err(TlsError::Library)?;
    let builder = match (files.client_auth, &files.truststore) {
        (ClientAuth::None, _) => builder.with_no_client_auth(),
        (_, None) => return Err(TlsError::NoTruststore),
        (auth, Some(path)) => builder.with_client_cert_verifier(Arc::new(Clients {
            trust: trust(path, &files.options, &provider)?,
            requires_certificate: auth == ClientAuth::Required,
        })),
    };
    let identity = identity(&files.keystore, &files.options, &provider)?;
    Ok(Arc::new(builder.with_cert_resolver(identity)))
}

/// A client's configuration.
///
/// # Errors
/// A file is missing, is not valid, or doesn't fit to the others.
pub fn client_config(files: &ClientFiles) -> Result<Arc<rustls::ClientConfig>, TlsError> {
    let (provider, versions) = files.options.ciphers.provider();
    let servers = Servers {
        trust: match &files.truststore {
            Some(path) => trust(path, &files.options, &provider)?,
            None => Trust::of_system(&provider).ok_or(TlsError::NoSystemAuthorities)?,
        },
        checks_name: files.checks_name,
    };
    let builder = rustls::ClientConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions)
        .map_err(TlsError::Library)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers));
    Ok(Arc::new(match &files.keystore {
        None => builder.with_no_client_auth(),
        Some(path) => builder.with_client_cert_resolver(identity(path, &files.options, &provider)?),
    }))
}

/// The certificates in a PEM file, in order.
///
/// # Errors
/// The file is missing, is not valid PEM, or has no certificate.
pub fn read_certificates(path: &Path) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    store::trusted(path, &StoreOptions::default())
}

/// Named in each configuration, so that it doesn't matter which other providers are part of the program.
#[expect(
    deprecated,
    reason = "it lacks post-quantum key exchange; the one that has it is a large C library"
)]
pub(crate) fn provider() -> Arc<CryptoProvider> {
    let mut provider = ring::default_provider();
    // Clients offer this one first, as browsers do: it has ten rounds where AES-256 has fourteen.
    let is_later =
        |suite: &rustls::SupportedCipherSuite| suite.suite() != rustls::CipherSuite::TLS13_AES_128_GCM_SHA256;
    provider.cipher_suites.sort_by_key(is_later);
    Arc::new(provider)
}

fn identity(path: &Path, options: &StoreOptions, provider: &CryptoProvider) -> Result<Arc<SingleCertAndKey>, TlsError> {
    let (chain, key) = store::identity(path, options)?;
    klamm_trust::identity(chain, key, provider).map_err(|error| TlsError::Unusable(path.to_owned(), error))
}

pub(crate) fn trust(path: &Path, options: &StoreOptions, provider: &CryptoProvider) -> Result<Trust, TlsError> {
    let trust = Trust::of_store(store::trusted(path, options)?, provider);
    trust.map_err(|error| TlsError::Authority(path.to_owned(), error))
}

#[cfg(test)]
mod tests {
    use std::fs::write;

    use rcgen::{CertificateParams, DnType, KeyPair};
    use rustls::pki_types::pem::PemObject;

    use super::*;

    type Expected = fn(&TlsError) -> bool;

    /// A private key, and a certificate that it has signed itself.
    fn made(name: &str) -> (String, String) {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["localhost".to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, name);
        (key.serialize_pem(), params.self_signed(&key).unwrap().pem())
    }

    #[test]
    fn files_that_cannot_be_used_are_told_apart() {
        let folder = tempfile::tempdir().unwrap();
        let keystore = folder.path().join("node.pem");
        let ((key, certificate), (other_key, _)) = (made("node"), made("other"));
        let open = |client_auth, truststore| {
            let files = ServerFiles {
                keystore: keystore.clone(),
                truststore,
                client_auth,
                options: Default::default(),
            };
            server_config(&files).map(drop)
        };
        assert!(matches!(open(ClientAuth::None, None), Err(TlsError::Read(..))));
        let encrypted = key.replace("PRIVATE KEY", "ENCRYPTED PRIVATE KEY");
        let cases: [(String, Expected); 6] = [
            ("a Java keystore".to_owned(), |error| {
                matches!(error, TlsError::NotPem(_))
            }),
            ("-----BEGIN ".repeat(2 << 20), |error| {
                matches!(error, TlsError::TooLong(_))
            }),
            (key.clone(), |error| matches!(error, TlsError::NoCertificate(_))),
            (certificate.clone(), |error| matches!(error, TlsError::NoKey(_))),
            (encrypted + &certificate, |error| {
                matches!(error, TlsError::EncryptedKey(_))
            }),
            (other_key + &certificate, |error| {
                matches!(error, TlsError::Unusable(..))
            }),
        ];
        for (text, expected) in cases {
            write(&keystore, &text).unwrap();
            let error = open(ClientAuth::None, None).unwrap_err();
            assert!(expected(&error), "{error:?}");
        }
        write(&keystore, key + &certificate).unwrap();
        open(ClientAuth::None, None).unwrap();
        assert!(matches!(open(ClientAuth::Required, None), Err(TlsError::NoTruststore)));
        open(ClientAuth::Required, Some(keystore.clone())).unwrap();
    }

    #[test]
    fn no_certificate_of_a_bundle_is_dropped() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let ((_, first), (_, second)) = (made("first"), made("second"));
        let both = [&first, &second].map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).unwrap());
        for text in [
            format!("\u{feff}{first}\u{feff}{second}").replace('\n', "\r\n"),
            format!("  {first}{second}").replace('\n', "\n  "),
            format!("{}{second}", first.trim_end()),
            format!("{first}{second}").replace('\n', " "),
            format!("# {}{first}{second}", made("commented out").1),
        ] {
            write(file.path(), &text).unwrap();
            assert_eq!(read_certificates(file.path()).unwrap(), both, "{text}");
        }
        let text = format!("\u{feff}{first}{second}");
        let utf16: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [utf16, [b"# Z\xfcrich\n", text.as_bytes(), b"\0"].concat()] {
            write(file.path(), bytes).unwrap();
            assert_eq!(read_certificates(file.path()).unwrap(), both);
        }
    }
}
