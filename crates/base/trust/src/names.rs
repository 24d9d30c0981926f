//! Applies a CA's name constraints to the names in a subject, from which a client's principal comes.
//!
//! As in Java, the common name counts as an IP address or a DNS name if it looks like one and no alternative name has
//! that type. An e-mail address in the subject counts if there are no alternative names at all.

use std::net::IpAddr;

use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::oid::db::rfc5280::{ID_CE_NAME_CONSTRAINTS, ID_CE_SUBJECT_ALT_NAME};
use x509_cert::ext::pkix::NameConstraints;
use x509_cert::ext::pkix::constraints::name::GeneralSubtrees;
use x509_cert::ext::pkix::name::GeneralName;

use crate::chain::{Flaw, require};
use crate::fields::{DNS_NAME_TAG, Fields, tagged};
use crate::subject::{COMMON_NAME, Subject};

const EMAIL_ADDRESS: ObjectIdentifier = ObjectIdentifier::new_unwrap("1.2.840.113549.1.9.1");
const IP_ADDRESS_TAG: u32 = 7;

/// Texts are in lower case.
enum Name {
    Dns(String),
    Address(Vec<u8>),
    Email(String),
}

pub(crate) fn check(issuer: &Fields<'_>, below: &Fields<'_>) -> Result<(), Flaw> {
    let Some(constraints) = issuer.get::<NameConstraints>(ID_CE_NAME_CONSTRAINTS)? else {
        return Ok(());
    };
    for name in in_subject(below)? {
        let compare = |subtrees: &Option<GeneralSubtrees>| -> Vec<bool> {
            let subtrees = subtrees.iter().flatten();
            subtrees.filter_map(|subtree| name.is_within(&subtree.base)).collect()
        };
        let permitted = compare(&constraints.permitted_subtrees);
        let is_permitted = permitted.is_empty() || permitted.contains(&true);
        let is_excluded = compare(&constraints.excluded_subtrees).contains(&true);
        require(is_permitted && !is_excluded, Flaw::NameOutsideConstraints)?;
    }
    Ok(())
}

fn in_subject(certificate: &Fields<'_>) -> Result<Vec<Name>, Flaw> {
    let alternatives = certificate.list(ID_CE_SUBJECT_ALT_NAME)?;
    let subject = Subject::parse(certificate.subject)?;
    let texts = |id| subject.texts(id).flatten().map(str::to_ascii_lowercase);
    let mut names = Vec::new();
    if alternatives.is_empty() {
        names.extend(texts(EMAIL_ADDRESS).map(Name::Email));
    }
    let common = texts(COMMON_NAME).last().and_then(|common| match common.parse() {
        Ok(IpAddr::V4(address)) => Some((IP_ADDRESS_TAG, Name::Address(address.octets().into()))),
        Ok(IpAddr::V6(address)) => Some((IP_ADDRESS_TAG, Name::Address(address.octets().into()))),
        Err(_) => is_dns_name(&common).then_some((DNS_NAME_TAG, Name::Dns(common))),
    });
    if let Some((tag, name)) = common
        && tagged(&alternatives, tag).is_none()
    {
        names.push(name);
    }
    Ok(names)
}

fn is_dns_name(text: &str) -> bool {
    text.split('.').all(|label| {
        label.starts_with(|first: char| first.is_ascii_alphanumeric())
            && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || byte == b'-')
    })
}

impl Name {
    /// `None` if the subtree constrains another type of name.
    fn is_within(&self, subtree: &GeneralName) -> Option<bool> {
        Some(match (self, subtree) {
            (Name::Dns(name), GeneralName::DnsName(domain)) => {
                let domain = domain.as_str().to_ascii_lowercase();
                let is_whole_label = |front: &str| front.is_empty() || front.ends_with('.') || domain.starts_with('.');
                domain.is_empty() || name.strip_suffix(&domain).is_some_and(is_whole_label)
            }
            (Name::Email(name), GeneralName::Rfc822Name(base)) => {
                let base = base.as_str().to_ascii_lowercase();
                let is_whole_host = |front: &str| front.is_empty() || front.ends_with('@') || base.starts_with('.');
                base.is_empty() || name.strip_suffix(&base).is_some_and(is_whole_host)
            }
            (Name::Address(address), GeneralName::IpAddress(range)) => {
                let (network, mask) = range.as_bytes().split_at(range.as_bytes().len() / 2);
                network.len() == address.len()
                    && (0..address.len()).all(|at| (address[at] ^ network[at]) & mask[at] == 0)
            }
            _ => return None,
        })
    }
}
