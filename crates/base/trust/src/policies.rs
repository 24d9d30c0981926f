//! Certificate policies (RFC 5280, 6.1). Klamm asks for no policy, but a CA may require that one holds along its chains.
//!
//! The verdict depends only on the deepest level of the RFC's policy tree, so a set replaces the tree.

use std::collections::BTreeSet;

use x509_cert::der;
use x509_cert::der::oid::db::rfc5280::{
    ID_CE_CERTIFICATE_POLICIES, ID_CE_INHIBIT_ANY_POLICY, ID_CE_POLICY_CONSTRAINTS, ID_CE_POLICY_MAPPINGS,
};
use x509_cert::ext::pkix::PolicyConstraints;

use crate::chain::{Flaw, require};
use crate::fields::{Fields, elements, first};

/// An encoded OID.
type Policy<'a> = &'a [u8];

const ANY_POLICY: Policy<'_> = &[0x55, 0x1d, 0x20, 0];

/// How many more certificates may follow before a restriction applies. `None` if no CA has set the restriction.
#[derive(Clone, Copy, Default)]
struct Countdown(Option<u32>);

impl Countdown {
    fn advance(&mut self, steps: u32, limit: Option<u32>) {
        let left = self.0.map(|left| left.saturating_sub(steps));
        self.0 = left.into_iter().chain(limit).min();
    }

    fn applies(self) -> bool {
        self.0 == Some(0)
    }
}

/// `path` ends with the peer's own certificate, and does not include the trusted CA.
pub(crate) fn check(path: &[Fields<'_>]) -> Result<(), Flaw> {
    let mut valid = BTreeSet::from([ANY_POLICY]);
    let [mut explicit, mut no_mapping, mut no_any] = [Countdown::default(); 3];
    for (depth, certificate) in path.iter().enumerate() {
        let is_last = depth + 1 == path.len();
        let counts = is_last || !certificate.is_self_issued();
        let mut asserted = asserted(certificate).unwrap_or_default();
        let keeps_all = asserted.remove(ANY_POLICY) && !(counts && no_any.applies());
        asserted.retain(|policy| valid.contains(policy) || valid.contains(ANY_POLICY));
        if !keeps_all {
            valid.clear();
        }
        valid.extend(asserted);
        if !is_last {
            map(certificate, &mut valid, no_mapping)?;
        }
        let constraints = certificate.get::<PolicyConstraints>(ID_CE_POLICY_CONSTRAINTS)?;
        let constraints = constraints.as_ref();
        let steps = u32::from(counts);
        explicit.advance(steps, constraints.and_then(|all| all.require_explicit_policy));
        no_mapping.advance(steps, constraints.and_then(|all| all.inhibit_policy_mapping));
        no_any.advance(steps, certificate.get(ID_CE_INHIBIT_ANY_POLICY)?);
    }
    require(!explicit.applies() || !valid.is_empty(), Flaw::Policy)
}

fn asserted<'a>(certificate: &Fields<'a>) -> der::Result<BTreeSet<Policy<'a>>> {
    let policies = certificate.list(ID_CE_CERTIFICATE_POLICIES)?.into_iter();
    policies.map(|policy| Ok(first(policy)?.value())).collect()
}

/// Replaces the policies that a CA maps with their equivalents, or drops them if mapping is forbidden.
fn map<'a>(issuer: &Fields<'a>, valid: &mut BTreeSet<Policy<'a>>, no_mapping: Countdown) -> Result<(), Flaw> {
    let before = valid.clone();
    let mut equivalents = Vec::new();
    for mapping in issuer.list(ID_CE_POLICY_MAPPINGS)? {
        let [from, to] = elements(mapping)?[..] else {
            return Err(Flaw::Policy);
        };
        require(from.value() != ANY_POLICY && to.value() != ANY_POLICY, Flaw::Policy)?;
        valid.remove(from.value());
        if !no_mapping.applies() && (before.contains(from.value()) || before.contains(ANY_POLICY)) {
            equivalents.push(to.value());
        }
    }
    valid.extend(equivalents);
    Ok(())
}
