//! Compares the verdicts on generated chains with Java's. Each variation appears at each place of a chain, and related
//! variations of a CA and its peer appear in pairs.

use rcgen::{CidrSubnet, DistinguishedName as Subject, DnValue, KeyIdMethod};

use super::*;

type Variation = (&'static str, fn(&mut CertificateParams));

const PLAIN: Variation = ("plain", |_| {});
const NETSCAPE: &[u64] = &[2, 16, 840, 1, 113_730, 1, 1];
const POLICY_A: &[u8] = b"\x30\x07\x30\x05\x06\x03\x2a\x03\x01";
const POLICY_B: &[u8] = b"\x30\x07\x30\x05\x06\x03\x2a\x03\x02";
const ANY_POLICY: &[u8] = b"\x30\x08\x30\x06\x06\x04\x55\x1d\x20\x00";

#[rustfmt::skip]
const GENERAL: &[Variation] = &[
    PLAIN,
    ("a CA", |own| own.is_ca = IsCa::Ca(BasicConstraints::Unconstrained)),
    ("no CA", |own| own.is_ca = IsCa::ExplicitNoCa),
    ("no basic constraints", |own| own.is_ca = IsCa::NoCa),
    ("path length 0", |own| own.is_ca = IsCa::Ca(BasicConstraints::Constrained(0))),
    ("digitalSignature", |own| own.key_usages = vec![KeyUsagePurpose::DigitalSignature]),
    ("keyCertSign", |own| own.key_usages = vec![KeyUsagePurpose::KeyCertSign]),
    ("cRLSign", |own| own.key_usages = vec![KeyUsagePurpose::CrlSign]),
    ("keyEncipherment", |own| own.key_usages = vec![KeyUsagePurpose::KeyEncipherment]),
    ("keyAgreement", |own| own.key_usages = vec![KeyUsagePurpose::KeyAgreement]),
    ("non-critical digitalSignature", |own| standard(own, 15, b"\x03\x02\x07\x80")),
    ("empty key usage", |own| standard(own, 15, b"\x03\x01\x00")),
    ("keyCertSign in an unused bit", |own| standard(own, 15, b"\x03\x02\x07\x84")),
    ("purpose server", |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth]),
    ("purpose client", |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth]),
    ("purpose e-mail", |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::EmailProtection]),
    ("purpose list empty", |own| standard(own, 37, b"\x30\x00")),
    ("any purpose", |own| own.extended_key_usages = vec![ExtendedKeyUsagePurpose::Any]),
    ("Netscape client", |own| extend(own, NETSCAPE, b"\x03\x02\x07\x80")),
    ("Netscape server", |own| extend(own, NETSCAPE, b"\x03\x02\x06\x40")),
    ("Netscape e-mail", |own| extend(own, NETSCAPE, b"\x03\x02\x05\x20")),
    ("validity past", |own| own.not_after = date_time_ymd(2001, 1, 1)),
    ("validity ahead", |own| own.not_before = date_time_ymd(4000, 1, 1)),
    ("long serial", |own| own.serial_number = Some(vec![1; 32].into())),
    ("huge OID", |own| extend(own, &[2, 25, u64::MAX], b"\x05\x00")),
    ("duplicate extension", |own| (0..2).for_each(|_| extend(own, &[1, 2, 3, 4], b"\x05\x00"))),
    ("critical unknown", |own| critical(own, &[1, 2, 3, 4], b"\x05\x00")),
    ("critical CRL address", |own| critical(own, &[2, 5, 29, 31], b"\x30\x0b\x30\x09\xa0\x07\xa0\x05\x86\x03a:b")),
    ("critical policy", |own| critical(own, &[2, 5, 29, 32], POLICY_A)),
    ("no subject", |own| own.distinguished_name = Subject::new()),
    ("right authority key", |own| own.use_authority_key_identifier_extension = true),
    ("other authority key", |own| standard(own, 35, b"\x30\x03\x80\x01\x07")),
    ("other authority serial", |own| standard(own, 35, b"\x30\x03\x82\x01\x07")),
    ("short key id", |own| own.key_identifier_method = KeyIdMethod::PreSpecified(vec![1])),
];

#[rustfmt::skip]
const CONSTRAINTS: &[Variation] = &[
    ("constraint to a domain", |ca| limits(ca).permitted_subtrees.push(domain())),
    ("constraint against a domain", |ca| limits(ca).excluded_subtrees.push(domain())),
    ("constraint to a network", |ca| limits(ca).permitted_subtrees.push(network())),
    ("constraint against a network", |ca| limits(ca).excluded_subtrees.push(network())),
    ("constraint to a mail host", |ca| limits(ca).permitted_subtrees.push(mail_host())),
    ("constraint against a mail host", |ca| limits(ca).excluded_subtrees.push(mail_host())),
];

#[rustfmt::skip]
const NAMES: &[Variation] = &[
    ("CN in the domain", |own| rename(own, "Kafka.Example.com")),
    ("CN of the domain", |own| rename(own, "example.com")),
    ("CN like the domain", |own| rename(own, "badexample.com")),
    ("CN of a user", |own| rename(own, "admin")),
    ("CN with a space", |own| rename(own, "the admin")),
    ("CN with an underscore", |own| rename(own, "the_admin")),
    ("CN in the network", |own| rename(own, "10.1.2.3")),
    ("CN outside the network", |own| rename(own, "11.1.2.3")),
    ("CN of IPv6", |own| rename(own, "::1")),
    ("SAN in the domain", |own| own.subject_alt_names.push(SanType::DnsName(HOST.try_into().unwrap()))),
    ("SAN elsewhere", |own| own.subject_alt_names.push(SanType::DnsName("example.org".try_into().unwrap()))),
    ("SAN in the network", |own| own.subject_alt_names.push(SanType::IpAddress([10, 0, 0, 1].into()))),
    ("mailbox at the host", |own| mailbox(own, "a@example.com")),
    ("mailbox elsewhere", |own| mailbox(own, "a@sub.example.com")),
];

#[rustfmt::skip]
const POLICY_RULES: &[Variation] = &[
    ("requires A", |ca| require_policy(ca, POLICY_A, 0)),
    ("requires A after 1", |ca| require_policy(ca, POLICY_A, 1)),
    ("requires A after 2", |ca| require_policy(ca, POLICY_A, 2)),
    ("requires any", |ca| require_policy(ca, ANY_POLICY, 0)),
    ("inhibits any", |ca| { require_policy(ca, POLICY_A, 0); standard(ca, 54, b"\x02\x01\x00") }),
    ("inhibits mapping", |ca| { standard(ca, 32, POLICY_A); standard(ca, 36, b"\x30\x06\x80\x01\x00\x81\x01\x00") }),
    ("maps A to B", |ca| {
        require_policy(ca, POLICY_A, 0);
        standard(ca, 33, b"\x30\x0c\x30\x0a\x06\x03\x2a\x03\x01\x06\x03\x2a\x03\x02");
    }),
    ("maps A to any", |ca| standard(ca, 33, b"\x30\x0d\x30\x0b\x06\x03\x2a\x03\x01\x06\x04\x55\x1d\x20\x00")),
];

const POLICIES: &[Variation] = &[
    PLAIN,
    ("policy A", |own| standard(own, 32, POLICY_A)),
    ("policy B", |own| standard(own, 32, POLICY_B)),
    ("any policy", |own| standard(own, 32, ANY_POLICY)),
];

/// Only chains with these parts may pass Java alone. The manual lists the same differences.
const STRICTER: &[&str] = &[
    "pinned: validity",
    "pinned: critical",
    "pinned: purpose",
    "pinned: long serial",
    "pinned: huge OID",
    "inhibits any",
    "maps A to any",
    "critical policy",
    "upper: purpose",
    "issuer: purpose",
    "root: constraint",
];

fn extend(own: &mut CertificateParams, id: &[u64], value: &[u8]) {
    own.custom_extensions
        .push(CustomExtension::from_oid_content(id, value.to_vec()));
}

fn standard(own: &mut CertificateParams, number: u64, value: &[u8]) {
    extend(own, &[2, 5, 29, number], value);
}

fn critical(own: &mut CertificateParams, id: &[u64], value: &[u8]) {
    extend(own, id, value);
    own.custom_extensions.last_mut().unwrap().set_criticality(true);
}

fn require_policy(ca: &mut CertificateParams, policy: &[u8], after: u8) {
    standard(ca, 32, policy);
    standard(ca, 36, &[0x30, 3, 0x80, 1, after]);
}

fn limits(ca: &mut CertificateParams) -> &mut NameConstraints {
    ca.name_constraints.insert(NameConstraints {
        permitted_subtrees: Vec::new(),
        excluded_subtrees: Vec::new(),
    })
}

fn domain() -> GeneralSubtree {
    GeneralSubtree::DnsName("example.com".to_owned())
}

fn network() -> GeneralSubtree {
    GeneralSubtree::IpAddress(CidrSubnet::from_v4_prefix([10, 0, 0, 0], 8))
}

fn mail_host() -> GeneralSubtree {
    GeneralSubtree::Rfc822Name("example.com".to_owned())
}

fn rename(own: &mut CertificateParams, name: &str) {
    own.distinguished_name.push(DnType::CommonName, name);
}

fn mailbox(own: &mut CertificateParams, address: &str) {
    let kind = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
    own.distinguished_name
        .push(kind, DnValue::Ia5String(address.try_into().unwrap()));
}

struct Chain {
    name: String,
    /// The peer's certificate comes first, and the trusted one last.
    certificates: Vec<CertificateDer<'static>>,
}

impl Chain {
    fn new(places: &[(&str, Variation)]) -> Chain {
        let mut holder = None;
        for &(place, (_, change)) in places {
            let params = match place {
                "peer" | "pinned" => with(named("admin"), |own| own.is_ca = IsCa::ExplicitNoCa),
                _ => ca(&format!("{place} CA")),
            };
            holder = Some(v3(with(params, change), holder.as_ref()));
        }
        let names: Vec<_> = places
            .iter()
            .map(|(place, (name, _))| format!("{place}: {name}"))
            .collect();
        Chain {
            name: names.join(", "),
            certificates: holder.unwrap().chain,
        }
    }

    fn trusted(&self) -> &CertificateDer<'static> {
        self.certificates.last().unwrap()
    }

    /// The input of `Verdicts.java`.
    fn file(&self) -> Vec<u8> {
        let certificates = [self.trusted()].into_iter().chain(&self.certificates);
        certificates.flat_map(|certificate| certificate.to_vec()).collect()
    }

    fn verdict(&self, role: Role) -> Result<(), Error> {
        let (own, issuers) = self.certificates.split_first().unwrap();
        let now = UnixTime::now();
        Trust::of_store(vec![self.trusted().clone()], &provider())?.verify(
            Peer {
                own,
                issuers,
                role,
                now,
            },
            None,
        )
    }
}

fn long([root, upper, issuer, peer]: [Variation; 4]) -> Chain {
    Chain::new(&[("root", root), ("upper", upper), ("issuer", issuer), ("peer", peer)])
}

fn table() -> Vec<Chain> {
    let mut chains = Vec::new();
    for &variation in [GENERAL, CONSTRAINTS, POLICY_RULES].iter().copied().flatten() {
        chains.push(Chain::new(&[("pinned", variation)]));
        chains.push(Chain::new(&[("root", PLAIN), ("peer", variation)]));
        for place in 0..4 {
            let mut places = [PLAIN; 4];
            places[place] = variation;
            chains.push(long(places));
        }
    }
    for &constraint in CONSTRAINTS {
        for &name in NAMES {
            chains.push(Chain::new(&[("root", constraint), ("peer", name)]));
            chains.push(long([PLAIN, constraint, PLAIN, name]));
            chains.push(long([PLAIN, constraint, name, NAMES[4]]));
        }
    }
    for &policy in POLICIES {
        for &rule in POLICY_RULES {
            for &upper in POLICIES.iter().chain(&POLICY_RULES[4..6]) {
                chains.push(long([PLAIN, upper, rule, policy]));
            }
        }
    }
    chains
}

#[test]
fn no_chain_passes_that_java_refuses() {
    // `scripts/prove certificates` checks the whole table.
    let step = if std::env::var_os("KLAMM_ALL_CHAINS").is_some() {
        1
    } else {
        5
    };
    let chains: Vec<Chain> = table().into_iter().step_by(step).collect();
    let Some(verdicts) = ask_java(include_str!("Verdicts.java"), chains.iter().map(Chain::file)) else {
        klamm_tests::skip("comparing certificate chains with Java needs a JDK");
        return;
    };
    assert_eq!(verdicts.lines().count(), chains.len());
    let mut differences = Vec::new();
    for (chain, line) in chains.iter().zip(verdicts.lines()) {
        for (role, java) in [Role::Server, Role::Client].into_iter().zip(line.split(' ')) {
            let own = chain.verdict(role);
            let is_known = own.is_err() && STRICTER.iter().any(|part| chain.name.contains(part));
            if own.is_ok() != (java == "true") && !is_known {
                differences.push(format!("{}, as a {role:?}: {own:?}", chain.name));
            }
        }
    }
    println!(
        "{} chains; Java accepts {} times",
        chains.len(),
        verdicts.matches("true").count()
    );
    assert!(differences.is_empty(), "{}", differences.join("\n"));
}
