//! The certificates by which the nodes of a cluster know each other.
//!
//! A certificate identifies a node only if its subject alternative names include the URI `klamm:node:ID`, whichever CA
//! is the issuer. Nodes refuse the outdated forms of certificates that clients and listeners accept.

use std::path::PathBuf;
use std::sync::Arc;

use klamm_trust::{Clients, Servers, Trust};
use rustls::client::Resumption;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, UnixTime};
use rustls::server::NoServerSessionStorage;
use rustls::version::TLS13;
use rustls::{CertificateError, ClientConfig, ServerConfig, SupportedProtocolVersion};
use x509_cert::der::Decode;
use x509_cert::ext::pkix::SubjectAltName;
use x509_cert::ext::pkix::name::GeneralName;

use crate::certificates::Stores;
use crate::store::identity;
use crate::tls::{StoreOptions, TlsError, provider, trust};
use crate::{Certificates, UnsupportedCertificate};

const URI_BEGIN: &str = "klamm:node:";
/// Older versions need another round trip for each connection.
const VERSIONS: &[&SupportedProtocolVersion] = &[&TLS13];

/// The files of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NodeFiles {
    /// The id that the certificate must name.
    pub node: i32,
    pub keystore: PathBuf,
    /// The CAs that sign the certificates of nodes.
    pub truststore: PathBuf,
    pub options: StoreOptions,
}

/// How a node uses TLS with others. Both sides show their certificates.
#[derive(Clone, Debug)]
pub struct NodeTlsConfig {
    /// For connections from other nodes.
    pub server: Arc<ServerConfig>,
    /// For connections to other nodes.
    pub client: Arc<ClientConfig>,
}

/// The URI by which a certificate names a node.
pub fn node_uri(node: i32) -> String {
    format!("{URI_BEGIN}{node}")
}

/// The node that a certificate names, if it names exactly one.
pub fn named_node(certificate: &CertificateDer<'_>) -> Option<i32> {
    let certificate = x509_cert::Certificate::from_der(certificate).ok()?;
    let (_, names) = certificate.tbs_certificate().get_extension::<SubjectAltName>().ok()??;
    let mut ids = names.0.iter().filter_map(|name| match name {
        GeneralName::UniformResourceIdentifier(uri) => AsRef::<str>::as_ref(uri).strip_prefix(URI_BEGIN),
        _ => None,
    });
    let (id, None) = (ids.next()?, ids.next()) else {
        return None;
    };
    // Only as `node_uri` writes it.
    id.parse()
        .ok()
        .filter(|node: &i32| *node >= 0 && node.to_string() == id)
}

impl Certificates<NodeTlsConfig> {
    /// Those of a node. Files that would make it a stranger to the others are refused.
    ///
    /// # Errors
    /// A file is missing or not valid, or the certificate names another node, or other nodes would refuse it.
    pub fn of_node(files: NodeFiles) -> Result<Certificates<NodeTlsConfig>, TlsError> {
        let paths = vec![files.keystore.clone(), files.truststore.clone()];
        let options = files.options.clone();
        Certificates::of_stores(Stores { paths, options }, move || {
            let contents = read(&files)?;
            check(&files, &contents)?;
            make(&files, contents).map(Arc::new)
        })
    }
}

/// What a node's files hold. Read once, so that what is used is what was checked.
struct Contents {
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    trust: Trust,
}

fn read(files: &NodeFiles) -> Result<Contents, TlsError> {
    let (chain, key) = identity(&files.keystore, &files.options)?;
    let trust = trust(&files.truststore, &files.options, &provider())?.refusing_outdated();
    Ok(Contents { chain, key, trust })
}

/// Looks at this node's certificate as the others will, with the CAs that this node trusts: a node is a client and a
/// server to them. Its address is not looked at.
fn check(files: &NodeFiles, contents: &Contents) -> Result<(), TlsError> {
    let path = files.keystore.clone();
    let Some((own, between)) = contents
        .chain
        .split_first()
        .filter(|(own, _)| named_node(own) == Some(files.node))
    else {
        let uri = node_uri(files.node);
        return Err(TlsError::NotOfNode { path, uri });
    };
    let verified = contents.trust.verify_both_roles(own, between, UnixTime::now());
    verified.map_err(|error| match error {
        rustls::Error::InvalidCertificate(CertificateError::Expired | CertificateError::ExpiredContext { .. }) => {
            TlsError::Expired(path)
        }
        rustls::Error::InvalidCertificate(
            CertificateError::NotValidYet | CertificateError::NotValidYetContext { .. },
        ) => TlsError::NotValidYet(path),
        error => match UnsupportedCertificate::of(&error) {
            Some(unsupported) => TlsError::Unsupported(path, unsupported),
            None => TlsError::Refused(path, error),
        },
    })
}

/// The configuration, whatever the certificate says.
///
/// # Errors
/// A file is missing, is not valid, or doesn't fit to the others.
pub fn config(files: &NodeFiles) -> Result<NodeTlsConfig, TlsError> {
    make(files, read(files)?)
}

fn make(files: &NodeFiles, contents: Contents) -> Result<NodeTlsConfig, TlsError> {
    let Contents { chain, key, trust } = contents;
    let clients = Clients {
        trust: trust.clone(),
        requires_certificate: true,
    };
    let servers = Servers {
        trust,
        checks_name: true,
    };
    let unusable = |error| TlsError::Unusable(files.keystore.clone(), error);
    let mut server = ServerConfig::builder_with_provider(provider())
        .with_protocol_versions(VERSIONS)
        .map_err(TlsError::Library)?
        .with_client_cert_verifier(Arc::new(clients))
        .with_single_cert(chain.clone(), key.clone_key())
        .map_err(unusable)?;
    let mut client = ClientConfig::builder_with_provider(provider())
        .with_protocol_versions(VERSIONS)
        .map_err(TlsError::Library)?
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(servers))
        .with_client_auth_cert(chain, key)
        .map_err(unusable)?;
    // No session is resumed: that would save no round trip, and certificates are not checked again then.
    server.session_storage = Arc::new(NoServerSessionStorage {});
    server.send_tls13_tickets = 0;
    client.resumption = Resumption::disabled();
    Ok(NodeTlsConfig {
        server: Arc::new(server),
        client: Arc::new(client),
    })
}

#[cfg(test)]
mod tests {
    use rcgen::{
        BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair,
        KeyUsagePurpose, SanType, date_time_ymd,
    };

    use super::*;

    type Authority = CertifiedIssuer<'static, KeyPair>;
    type Change = fn(&mut CertificateParams);

    fn params(uris: &[&str]) -> CertificateParams {
        let mut params = CertificateParams::new(["localhost".to_owned()]).unwrap();
        let uris = uris.iter().map(|uri| SanType::URI((*uri).try_into().unwrap()));
        params.subject_alt_names.extend(uris);
        params
    }

    #[test]
    fn a_node_is_named_in_one_way_only() {
        let cases: [(&[&str], Option<i32>); 8] = [
            (&["klamm:node:7"], Some(7)),
            (&["https://example.com", "klamm:node:0"], Some(0)),
            (&[], None),
            (&["klamm:node:1", "klamm:node:2"], None),
            (&["klamm:node:07"], None),
            (&["klamm:node:-1"], None),
            (&["klamm:node:99999999999"], None),
            (&["klamm:node:1/x"], None),
        ];
        for (uris, expected) in cases {
            let certificate = params(uris).self_signed(&KeyPair::generate().unwrap()).unwrap();
            assert_eq!(named_node(certificate.der()), expected, "{uris:?}");
        }
        assert_eq!(named_node(&CertificateDer::from(vec![1, 2, 3])), None);
    }

    fn authority(name: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params
    }

    const OWN: &str = "klamm:node:2";

    fn files_in(folder: &std::path::Path) -> NodeFiles {
        NodeFiles {
            node: 2,
            keystore: folder.join("node.pem"),
            truststore: folder.join("ca.pem"),
            options: Default::default(),
        }
    }

    #[test]
    fn a_node_refuses_a_certificate_that_the_others_would_refuse() {
        let folder = tempfile::tempdir().unwrap();
        let files = files_in(folder.path());
        let key = || KeyPair::generate().unwrap();
        let ca: Authority = CertifiedIssuer::self_signed(authority("ca"), key()).unwrap();
        let other: Authority = CertifiedIssuer::self_signed(authority("another"), key()).unwrap();
        let between: Authority = CertifiedIssuer::signed_by(authority("between"), key(), &ca).unwrap();
        std::fs::write(&files.truststore, ca.pem()).unwrap();
        let refusal = || {
            Certificates::of_node(files.clone())
                .err()
                .map(|error| error.to_string())
        };

        let refused = "other nodes would refuse the certificate in ";
        let cases: [(&str, &Authority, Change, &str); 8] = [
            (
                OWN,
                &ca,
                |own| own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained),
                "is not supported",
            ),
            ("klamm:node:1", &ca, |_| {}, "need the URI klamm:node:2"),
            (OWN, &ca, |own| own.not_after = date_time_ymd(2000, 1, 1), "has expired"),
            (
                OWN,
                &ca,
                |own| own.not_before = date_time_ymd(4000, 1, 1),
                "is not valid yet",
            ),
            (
                OWN,
                &ca,
                |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth],
                refused,
            ),
            (
                OWN,
                &ca,
                |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth],
                refused,
            ),
            (OWN, &other, |_| {}, refused),
            (OWN, &between, |_| {}, refused),
        ];
        for (number, (uri, issuer, change, expected)) in cases.into_iter().enumerate() {
            let (mut params, key) = (params(&[uri]), key());
            change(&mut params);
            let text = key.serialize_pem() + &params.signed_by(&key, issuer).unwrap().pem();
            std::fs::write(&files.keystore, text).unwrap();
            let refusal = refusal().unwrap_or_default();
            assert!(refusal.contains(expected), "case {number}: {refusal:?}");
        }
        // The last one lacked only the certificate between it and the CA.
        let text = std::fs::read_to_string(&files.keystore).unwrap() + &between.pem();
        std::fs::write(&files.keystore, text).unwrap();
        assert_eq!(refusal(), None);
    }

    #[test]
    fn a_node_needs_a_signer_that_may_sign_or_its_own_entry_in_the_truststore() {
        let folder = tempfile::tempdir().unwrap();
        let files = files_in(folder.path());
        let key = || KeyPair::generate().unwrap();
        let ca: Authority = CertifiedIssuer::self_signed(authority("ca"), key()).unwrap();
        let mut no_signer = authority("no signer");
        no_signer.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        let no_signer: Authority = CertifiedIssuer::signed_by(no_signer, key(), &ca).unwrap();
        let pinned: Authority = CertifiedIssuer::self_signed(params(&[OWN]), key()).unwrap();
        std::fs::write(&files.truststore, ca.pem() + &pinned.pem()).unwrap();
        for issuer in [&no_signer, &pinned] {
            let key = key();
            let own = params(&[OWN]).signed_by(&key, issuer).unwrap();
            std::fs::write(&files.keystore, key.serialize_pem() + &own.pem() + &issuer.pem()).unwrap();
            assert!(matches!(
                Certificates::of_node(files.clone()),
                Err(TlsError::Refused(..))
            ));
        }
        std::fs::write(&files.keystore, pinned.key().serialize_pem() + &pinned.pem()).unwrap();
        assert!(Certificates::of_node(files).is_ok());
    }
}
