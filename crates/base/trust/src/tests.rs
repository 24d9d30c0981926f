//! Real handshakes with each kind of certificate, in both roles and both TLS versions.

mod beside_java;
mod subjects;

use std::process::Command;

use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, GeneralSubtree, IsCa,
    Issuer, KeyPair, KeyUsagePurpose, NameConstraints, SanType, SigningKey, date_time_ymd,
};
use rustls::{ClientConfig, ClientConnection, Connection, ServerConfig, ServerConnection};
use x509_cert::Version;
use x509_cert::der::asn1::BitString;
use x509_cert::der::{Any, Decode, Encode, Tagged};
use x509_cert::name::Name;

use super::*;

const HOST: &str = "kafka-1.example.com";

#[expect(deprecated, reason = "the product uses this provider too")]
fn provider() -> Arc<CryptoProvider> {
    Arc::new(rustls::crypto::ring::default_provider())
}

/// Runs a program with these files as its arguments, and returns its output. `None` if there is no JDK.
fn ask_java(program: &str, files: impl IntoIterator<Item = Vec<u8>>) -> Option<String> {
    Command::new("javac").arg("--version").output().ok()?;
    let folder = tempfile::tempdir().unwrap();
    std::fs::write(folder.path().join("Main.java"), program).unwrap();
    let mut java = Command::new("java");
    java.current_dir(folder.path()).args(["-XX:+UseSerialGC", "Main.java"]);
    for (number, bytes) in files.into_iter().enumerate() {
        std::fs::write(folder.path().join(number.to_string()), bytes).unwrap();
        java.arg(number.to_string());
    }
    let output = java.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    Some(String::from_utf8(output.stdout).unwrap())
}

/// Encodes a short value with any tag.
pub(crate) fn wrap(tag: u8, content: &[u8]) -> Vec<u8> {
    [&[tag, content.len() as u8], content].concat()
}

/// A certificate with its key and its issuers.
struct Holder {
    params: CertificateParams,
    key: KeyPair,
    chain: Vec<CertificateDer<'static>>,
}

fn named(common_name: &str) -> CertificateParams {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, common_name);
    params
}

fn with(mut params: CertificateParams, change: impl FnOnce(&mut CertificateParams)) -> CertificateParams {
    change(&mut params);
    params
}

fn ca(common_name: &str) -> CertificateParams {
    with(named(common_name), |ca| {
        ca.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)
    })
}

fn expired(params: CertificateParams) -> CertificateParams {
    with(params, |params| params.not_after = date_time_ymd(2001, 1, 1))
}

/// Without an issuer, the certificate is self-signed.
fn issue(version: Version, params: CertificateParams, issuer: Option<&Holder>) -> Holder {
    let key = KeyPair::generate().unwrap();
    let (issuer_params, issuer_key) = issuer.map_or((&params, &key), |issuer| (&issuer.params, &issuer.key));
    let signed = params.signed_by(&key, &Issuer::from_params(issuer_params, issuer_key));
    let mut der = signed.unwrap().der().clone();
    if version == Version::V1 {
        let mut certificate = Vec::<Any>::from_der(&der).unwrap();
        // The version and the extensions are the only tagged fields.
        let mut body: Vec<Any> = certificate[0].decode_as().unwrap();
        body.retain(|field| !field.tag().is_context_specific());
        let signature = issuer_key.sign(&body.to_der().unwrap()).unwrap();
        certificate[0] = Any::encode_from(&body).unwrap();
        certificate[2] = Any::encode_from(&BitString::from_bytes(&signature).unwrap()).unwrap();
        der = certificate.to_der().unwrap().into();
    }
    let mut chain = vec![der];
    chain.extend(issuer.iter().flat_map(|issuer| issuer.chain.clone()));
    Holder { params, key, chain }
}

fn v1(params: CertificateParams, issuer: Option<&Holder>) -> Holder {
    issue(Version::V1, params, issuer)
}

fn v3(params: CertificateParams, issuer: Option<&Holder>) -> Holder {
    issue(Version::V3, params, issuer)
}

impl Holder {
    /// Does not check that the key belongs to the certificate.
    fn presented(&self) -> Arc<SingleCertAndKey> {
        let key = provider().key_provider.load_private_key(self.private_key()).unwrap();
        Arc::new(CertifiedKey::new(self.chain.clone(), key).into())
    }

    fn private_key(&self) -> PrivateKeyDer<'static> {
        self.key.serialize_der().try_into().unwrap()
    }

    fn trusted(&self) -> Trust {
        Trust::of_store(self.chain[..1].to_vec(), &provider()).unwrap()
    }
}

fn handshake(client: ClientConfig, server: ServerConfig, host: &str) -> Result<(), Error> {
    let name = host.to_owned().try_into().unwrap();
    let mut from = Connection::from(ClientConnection::new(Arc::new(client), name)?);
    let mut to = Connection::from(ServerConnection::new(Arc::new(server))?);
    while from.is_handshaking() || to.is_handshaking() {
        let mut bytes = Vec::new();
        while from.wants_write() {
            from.write_tls(&mut bytes).unwrap();
        }
        let mut rest = bytes.as_slice();
        while !rest.is_empty() {
            to.read_tls(&mut rest).unwrap();
            to.process_new_packets()?;
        }
        std::mem::swap(&mut from, &mut to);
    }
    Ok(())
}

/// `accepted`, or the refusal. Both TLS versions must agree.
fn outcome(role: Role, peer: &Holder, trusted: &Holder, host: &str) -> String {
    let [new, old] = [&rustls::version::TLS13, &rustls::version::TLS12].map(|version| {
        let other = v3(named(host), None);
        let (server, trusted_server) = match role {
            Role::Server => (peer, trusted),
            Role::Client => (&other, &other),
        };
        let (client, trusted_client) = match role {
            Role::Server => (&other, &other),
            Role::Client => (peer, trusted),
        };
        let servers = Servers {
            trust: trusted_server.trusted(),
            checks_name: true,
        };
        let clients = Clients {
            trust: trusted_client.trusted(),
            requires_certificate: true,
        };
        let client = ClientConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .dangerous()
            .with_custom_certificate_verifier(Arc::new(servers))
            .with_client_cert_resolver(client.presented());
        let server = ServerConfig::builder_with_provider(provider())
            .with_protocol_versions(&[version])
            .unwrap()
            .with_client_cert_verifier(Arc::new(clients))
            .with_cert_resolver(server.presented());
        let refusal = handshake(client, server, host).err();
        // The context of a refusal may hold the time.
        refusal.map_or("accepted".to_owned(), |error| {
            format!("{error:?}").replace(char::is_numeric, "")
        })
    });
    assert_eq!(new, old);
    new
}

#[track_caller]
fn assert_outcome(peer: &Holder, trusted: &Holder, expected: &str) {
    for role in [Role::Server, Role::Client] {
        let outcome = outcome(role, peer, trusted, HOST);
        assert!(outcome.contains(expected), "{role:?}: {outcome}");
    }
}

#[test]
fn certificates_that_java_accepts_work() {
    for root in [v3(ca("root"), None), v1(named("root"), None)] {
        let intermediate = v3(ca("intermediate"), Some(&root));
        for issuer in [&root, &intermediate] {
            assert_outcome(&v1(named(HOST), Some(issuer)), &root, "accepted");
            assert_outcome(&v3(named(HOST), Some(issuer)), &root, "accepted");
            assert_outcome(&v3(ca(HOST), Some(issuer)), &root, "accepted");
        }
        for issuer in [None, Some(&root)] {
            for pinned in [v1(named(HOST), issuer), v3(named(HOST), issuer), v3(ca(HOST), issuer)] {
                assert_outcome(&pinned, &pinned, "accepted");
            }
        }
    }
}

#[test]
fn signatures_validity_and_possession_of_the_key_are_checked() {
    let (root, impostor) = (v3(ca("root"), None), v3(ca("root"), None));
    let expired_issuer = v3(expired(ca("intermediate")), Some(&root));
    for (version, params) in [
        (Version::V1, named(HOST)),
        (Version::V3, named(HOST)),
        (Version::V3, ca(HOST)),
    ] {
        let by = |issuer| issue(version, params.clone(), issuer);
        assert_outcome(&by(None), &root, "UnknownIssuer");
        assert_outcome(&by(Some(&impostor)), &root, "BadSignature");
        assert_outcome(&by(Some(&expired_issuer)), &root, "Expired");
        // Another key under the name of a pinned certificate.
        assert_outcome(&by(None), &by(None), "InvalidCertificate");

        let mut altered = by(Some(&root));
        let mut certificate = Vec::<Any>::from_der(&altered.chain[0]).unwrap();
        let mut body: Vec<Any> = certificate[0].decode_as().unwrap();
        let subject: Name = format!("CN={HOST},O=admins").parse().unwrap();
        body[if version == Version::V1 { 4 } else { 5 }] = Any::encode_from(&subject).unwrap();
        certificate[0] = Any::encode_from(&body).unwrap();
        altered.chain[0] = certificate.to_der().unwrap().into();
        assert_outcome(&altered, &root, "BadSignature");

        let mut stolen = by(Some(&root));
        stolen.key = KeyPair::generate().unwrap();
        let refusal = identity(stolen.chain.clone(), stolen.private_key(), &provider()).unwrap_err();
        assert_eq!(refusal, InconsistentKeys::KeyMismatch.into());
        let early = with(params.clone(), |params| params.not_before = date_time_ymd(4000, 1, 1));
        for (peer, expected) in [
            (stolen, "BadSignature"),
            (issue(version, expired(params.clone()), Some(&root)), "Expired"),
            (issue(version, early, Some(&root)), "NotValidYet"),
        ] {
            assert_outcome(&peer, &root, expected);
            assert_outcome(&peer, &peer, expected);
        }
    }
}

#[test]
fn key_usage_and_critical_extensions_are_checked() {
    let root = v3(ca("root"), None);
    let for_mail = |params| {
        with(params, |params| {
            params.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection]
        })
    };
    let mut unknown = CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
    unknown.set_criticality(true);
    for (params, expected) in [
        (for_mail(ca(HOST)), "InvalidPurpose"),
        (
            with(ca(HOST), |params| {
                params.key_usages = vec![KeyUsagePurpose::KeyCertSign]
            }),
            "lacks digitalSignature",
        ),
        (
            with(ca(HOST), |params| params.custom_extensions = vec![unknown]),
            "Critical",
        ),
    ] {
        let peer = v3(params, Some(&root));
        assert_outcome(&peer, &root, expected);
        assert_outcome(&peer, &peer, expected);
    }
    let issuer = v3(for_mail(ca("intermediate")), Some(&root));
    assert_outcome(&v1(named(HOST), Some(&issuer)), &root, "InvalidPurpose");
}

#[test]
fn only_a_ca_vouches_for_others() {
    let root = v3(ca("root"), None);
    let last = with(named("last"), |ca| {
        ca.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))
    });
    let too_deep = v3(ca("too deep"), Some(&v3(last, Some(&root))));
    let (old, leaf) = (v1(named("alice"), Some(&root)), v3(named("alice"), Some(&root)));
    let self_signed = v3(named("alice"), None);
    let no_signer = with(ca(HOST), |own| own.key_usages = vec![KeyUsagePurpose::DigitalSignature]);
    let no_signer = v3(no_signer, Some(&root));
    assert_outcome(&no_signer, &root, "accepted");
    assert_outcome(&no_signer, &no_signer, "accepted");
    for (issuer, trusted, expected) in [
        (&no_signer, &root, "lacks keyCertSign"),
        (&no_signer, &no_signer, "UnknownIssuer"),
        (&old, &root, "UnsupportedCertVersion"),
        (&leaf, &root, "EndEntityUsedAsCa"),
        (&too_deep, &root, "PathLenConstraintViolated"),
        (&old, &old, "InvalidCertificate"),
        (&leaf, &leaf, "InvalidCertificate"),
        (&self_signed, &self_signed, "InvalidCertificate"),
    ] {
        for version in [Version::V1, Version::V3] {
            assert_outcome(&issue(version, named(HOST), Some(issuer)), trusted, expected);
        }
    }
}

#[test]
fn the_common_name_counts_only_for_a_host_name_and_only_without_dns_names() {
    let root = v3(ca("root"), None);
    let dns = SanType::DnsName("other.example.com".try_into().unwrap());
    let address = SanType::IpAddress([10, 0, 0, 1].into());
    for (common_name, alternative, host, is_accepted) in [
        ("Kafka-1.Example.com", None, HOST, true),
        ("*.example.com", None, HOST, true),
        ("kafka-*.example.com", None, HOST, true),
        (HOST, Some(address), HOST, true),
        (HOST, Some(dns), HOST, false),
        ("kafka-2.example.com", None, HOST, false),
        ("*.com", None, HOST, false),
        ("kafka-1.*.com", None, HOST, false),
        ("*.example.com", None, "example.com", false),
        ("*", None, "localhost", false),
        ("127.0.0.1", None, "127.0.0.1", false),
    ] {
        let params = with(named(common_name), |params| {
            params.subject_alt_names.extend(alternative)
        });
        let peer = v3(params, Some(&root));
        for trusted in [&root, &peer] {
            let outcome = outcome(Role::Server, &peer, trusted, host);
            let expected = if is_accepted { "accepted" } else { "NotValidForName" };
            assert!(outcome.contains(expected), "{common_name} for {host}: {outcome}");
        }
    }
}

#[test]
fn name_constraints_apply_to_the_common_name() {
    let subtree = |name: &str| vec![GeneralSubtree::DnsName(name.to_owned())];
    let root = v3(ca("root"), None);
    for (permitted_subtrees, excluded_subtrees, expected) in [
        (subtree("example.com"), Vec::new(), "accepted"),
        (subtree("example.org"), Vec::new(), "NameConstraintViolation"),
        (Vec::new(), subtree(HOST), "NameConstraintViolation"),
    ] {
        let constraints = NameConstraints {
            permitted_subtrees,
            excluded_subtrees,
        };
        let issuer = v3(
            with(ca("limited"), |ca| ca.name_constraints = Some(constraints)),
            Some(&root),
        );
        for peer in [
            v1(named(HOST), Some(&issuer)),
            v3(named("*.example.com"), Some(&issuer)),
        ] {
            for trusted in [&root, &issuer] {
                let outcome = outcome(Role::Server, &peer, trusted, HOST);
                assert!(outcome.contains(expected), "{outcome}");
            }
        }
    }
}
