//! The facts about a peer's own certificate that the TLS library does not look at or does not expose.

use rustls::CertificateError;
use rustls::pki_types::UnixTime;
use webpki::{ExtendedKeyUsageValidator, KeyPurposeId, KeyPurposeIdIter};
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{
    ANY_EXTENDED_KEY_USAGE, ID_CE_EXT_KEY_USAGE, ID_CE_SUBJECT_ALT_NAME, ID_KP_CLIENT_AUTH, ID_KP_SERVER_AUTH,
};
use x509_cert::time::Validity;

use crate::fields::{DNS_NAME_TAG, Fields, tagged};
use crate::subject::{COMMON_NAME, Subject};

#[expect(deprecated, reason = "only the library can construct its successor")]
pub(crate) const WRONG_PURPOSE: webpki::Error = webpki::Error::RequiredEkuNotFound;

/// The side of a connection that a certificate identifies.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Server,
    Client,
}

impl Role {
    /// The extended key usages that allow this role.
    fn purposes(self) -> [ObjectIdentifier; 2] {
        match self {
            Role::Server => [ID_KP_SERVER_AUTH, ANY_EXTENDED_KEY_USAGE],
            Role::Client => [ID_KP_CLIENT_AUTH, ANY_EXTENDED_KEY_USAGE],
        }
    }
}

impl ExtendedKeyUsageValidator for Role {
    fn validate(&self, listed: KeyPurposeIdIter<'_, '_>) -> Result<(), webpki::Error> {
        let listed = listed.collect::<Result<Vec<_>, _>>()?;
        let is_listed = |purpose: &ObjectIdentifier| listed.contains(&KeyPurposeId::new(purpose.as_bytes()));
        let is_allowed = listed.is_empty() || self.purposes().iter().any(is_listed);
        is_allowed.then_some(()).ok_or(WRONG_PURPOSE)
    }
}

impl Fields<'_> {
    /// Whether the common name stands for this DNS name. As in Java, only the last common name counts, and only if no
    /// alternative name is a DNS name.
    pub fn has_common_name(&self, host: &str) -> bool {
        let (Ok(names), Ok(subject)) = (self.list(ID_CE_SUBJECT_ALT_NAME), Subject::parse(self.subject)) else {
            return false;
        };
        let common = subject.texts(COMMON_NAME).last().flatten();
        tagged(&names, DNS_NAME_TAG).is_none() && common.is_some_and(|name| matches(name, host))
    }

    /// Checks the validity and the extended key usage, which the library does only for a certificate in a chain.
    pub fn check_alone(&self, role: Role, time: UnixTime) -> Result<(), CertificateError> {
        let (Ok(validity), Ok(listed)) = (self.validity.decode_as::<Validity>(), self.list(ID_CE_EXT_KEY_USAGE)) else {
            return Err(CertificateError::BadEncoding);
        };
        let [not_before, not_after] =
            [validity.not_before, validity.not_after].map(|end| UnixTime::since_unix_epoch(end.to_unix_duration()));
        if time < not_before {
            return Err(CertificateError::NotValidYetContext { time, not_before });
        }
        if time > not_after {
            return Err(CertificateError::ExpiredContext { time, not_after });
        }
        let is_listed = |purpose: &ObjectIdentifier| listed.contains(&purpose.into());
        let is_allowed = self.extension(ID_CE_EXT_KEY_USAGE).is_none() || role.purposes().iter().any(is_listed);
        is_allowed.then_some(()).ok_or(CertificateError::InvalidPurpose)
    }
}

/// The first label of `pattern` may have one `*`, which never spans a dot.
fn matches(pattern: &str, host: &str) -> bool {
    let (pattern, host) = (pattern.to_ascii_lowercase(), host.to_ascii_lowercase());
    let host = host.trim_end_matches('.');
    let Some((prefix, suffix)) = pattern.split_once('*') else {
        return pattern == host;
    };
    let covered = host.strip_prefix(prefix).and_then(|rest| rest.strip_suffix(suffix));
    !prefix.contains('.') && suffix.contains('.') && covered.is_some_and(|covered| !covered.contains('.'))
}
