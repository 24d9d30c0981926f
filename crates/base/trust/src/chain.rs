//! The checks of a chain that Java makes and the TLS library omits.
//!
//! The library checks signatures, validity, basic constraints, extended key usage, and the constraints on alternative
//! names. The library ignores key usage, policies, and names that appear only in the subject.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;

use rustls::{CertificateError, OtherError};
use x509_cert::der;
use x509_cert::der::asn1::OctetStringRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{
    ID_CE_AUTHORITY_KEY_IDENTIFIER, ID_CE_BASIC_CONSTRAINTS, ID_CE_EXT_KEY_USAGE, ID_CE_KEY_USAGE,
    ID_CE_NAME_CONSTRAINTS, ID_CE_SUBJECT_ALT_NAME, ID_CE_SUBJECT_KEY_IDENTIFIER,
};

use crate::fields::{Fields, tagged};
use crate::leaf::Role;
use crate::{describe, names, policies};

const NETSCAPE_TYPE: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.16.840.1.113730.1.1");
/// The bit `digitalSignature` of the key usage.
const SIGNS_HANDSHAKES: usize = 0;
/// The library also accepts critical extensions that it only parses, such as CRL distribution points.
const MAY_BE_CRITICAL: [ObjectIdentifier; 5] = [
    ID_CE_KEY_USAGE,
    ID_CE_EXT_KEY_USAGE,
    ID_CE_BASIC_CONSTRAINTS,
    ID_CE_NAME_CONSTRAINTS,
    ID_CE_SUBJECT_ALT_NAME,
];

#[derive(Debug, thiserror::Error)]
pub(crate) enum Flaw {
    #[error("may not sign certificates, because its key usage lacks keyCertSign")]
    NoCertificateSigning,
    #[error("may not be used for TLS, because its key usage lacks digitalSignature")]
    NoDigitalSignature,
    #[error("has a Netscape certificate type that forbids this use")]
    NetscapeType,
    #[error("has a subject outside the name constraints of its CA")]
    NameOutsideConstraints,
    #[error("violates the policy constraints of its chain")]
    Policy,
    #[error("has an authority key identifier that does not match the trusted CA")]
    OtherAuthority,
    #[error("has an unsupported critical extension")]
    CriticalExtension,
    #[error("has a duplicate extension")]
    DuplicateExtension,
    #[error("has neither a subject nor a critical subject alternative name")]
    NoName,
    #[error("is malformed")]
    Malformed(#[from] der::Error),
}

/// A flaw and the certificate that has it.
#[derive(thiserror::Error)]
#[error("{certificate} {flaw}")]
pub(crate) struct Refusal {
    certificate: String,
    flaw: Flaw,
}

/// rustls prints the causes that it does not know with `Debug`.
impl fmt::Debug for Refusal {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, formatter)
    }
}

impl From<Refusal> for rustls::Error {
    fn from(refusal: Refusal) -> rustls::Error {
        CertificateError::Other(OtherError(Arc::new(refusal))).into()
    }
}

fn blame(certificate: &[u8]) -> impl FnOnce(Flaw) -> Refusal {
    move |flaw| Refusal {
        certificate: describe(certificate),
        flaw,
    }
}

pub(crate) fn split(certificate: &[u8]) -> Result<Fields<'_>, Refusal> {
    well_formed(certificate).map_err(blame(certificate))
}

/// Checks that the peer's own certificate allows this role.
pub(crate) fn check_usage(own: &Fields<'_>, role: Role) -> Result<(), Refusal> {
    let netscape_bit = match role {
        Role::Client => 0,
        Role::Server => 1,
    };
    require(own.allows(ID_CE_KEY_USAGE, SIGNS_HANDSHAKES), Flaw::NoDigitalSignature)
        .and_then(|()| require(own.allows(NETSCAPE_TYPE, netscape_bit), Flaw::NetscapeType))
        .map_err(blame(own.der))
}

/// Checks a path that the library has accepted. `issuers` begins with the CA that `trusted` has signed.
pub(crate) fn check_path(trusted: &[u8], issuers: &[&[u8]], own: &[u8]) -> Result<(), Refusal> {
    // The library also tries the peer's copy of a root as an intermediate CA.
    let issuers = issuers.strip_prefix(&[trusted]).unwrap_or(issuers);
    let path = issuers.iter().copied().chain([own]).map(split);
    let path = path.collect::<Result<Vec<_>, _>>()?;
    require(is_named_by(&split(trusted)?, &path[0]), Flaw::OtherAuthority).map_err(blame(path[0].der))?;
    for certificate in &path {
        let mut critical = certificate.extensions.iter().filter(|extension| extension.is_critical);
        let are_enforced = critical.all(|extension| MAY_BE_CRITICAL.iter().any(|id| id.as_bytes() == extension.id));
        require(are_enforced, Flaw::CriticalExtension).map_err(blame(certificate.der))?;
    }
    for (depth, issuer) in path[..issuers.len()].iter().enumerate() {
        require(issuer.may_sign_certificates(), Flaw::NoCertificateSigning).map_err(blame(issuer.der))?;
        // A CA may certify a new key under its own name (RFC 5280, 6.1.3 b).
        let is_constrained = |below: &&Fields<'_>| below.der == own || !below.is_self_issued();
        for below in path[depth + 1..].iter().filter(is_constrained) {
            names::check(issuer, below).map_err(blame(below.der))?;
        }
    }
    policies::check(&path).map_err(blame(own))
}

pub(crate) fn require(condition: bool, flaw: Flaw) -> Result<(), Flaw> {
    condition.then_some(()).ok_or(flaw)
}

fn well_formed(certificate: &[u8]) -> Result<Fields<'_>, Flaw> {
    let certificate = Fields::new(certificate)?;
    let mut seen = BTreeSet::new();
    for extension in &certificate.extensions {
        require(seen.insert(extension.id), Flaw::DuplicateExtension)?;
    }
    let names = certificate.extension(ID_CE_SUBJECT_ALT_NAME);
    let is_named = !certificate.subject.is_empty() || names.is_some_and(|names| names.is_critical);
    require(is_named, Flaw::NoName)?;
    Ok(certificate)
}

/// Whether the authority key identifier of `signed` fits `trusted`. Missing and unreadable identifiers fit.
fn is_named_by(trusted: &Fields<'_>, signed: &Fields<'_>) -> bool {
    let named = signed.list(ID_CE_AUTHORITY_KEY_IDENTIFIER).unwrap_or_default();
    let key: Option<&OctetStringRef> = trusted.get(ID_CE_SUBJECT_KEY_IDENTIFIER).unwrap_or_default();
    let key_fits = (tagged(&named, 0).zip(key)).is_none_or(|(named, key)| named.value() == key.as_bytes());
    key_fits && (trusted.is_old || tagged(&named, 2).is_none_or(|serial| serial.value() == trusted.serial))
}
