//! Turns a client's certificate into a principal, by Kafka's `ssl.principal.mapping.rules`.

mod rule;

use std::fmt;
use std::str::FromStr;

use klamm_trust::Subject;
use rustls::pki_types::CertificateDer;

use crate::Principal;
use rule::Rule;

const DEFAULT: &str = "DEFAULT";
const TEXT_BYTES_MAX: usize = 16 << 10;
/// The limit for a principal's name and alias together, which a node sends along with a forwarded request.
pub const NAMES_BYTES_MAX: usize = 8000;

/// A comma-separated list of `RULE:pattern/replacement/[LU]` and `DEFAULT`. The first match names the user.
#[derive(Clone, Debug)]
pub struct PrincipalMapping {
    text: String,
    /// The rules before `DEFAULT`, which matches every subject.
    rules: Vec<Rule>,
    has_default: bool,
}

/// Why mapping rules can't be used.
#[derive(Debug, thiserror::Error)]
pub enum MappingError {
    #[error("expected DEFAULT, or RULE:pattern/replacement/ with an optional L or U, at {0:?}")]
    Syntax(String),
    #[error("a pattern is invalid or not supported: {0}")]
    Pattern(regex::Error),
    #[error("the replacement {0:?} has a $ that names no group; write \\$ for a dollar sign")]
    Replacement(String),
    #[error("the rules are longer than {TEXT_BYTES_MAX} bytes")]
    TooLong,
}

/// Why a certificate has no principal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnmappedSubject {
    #[error("no rule in ssl_principal_mapping_rules matches the subject {0:?}")]
    NoRule(String),
    #[error("the certificate's subject is malformed")]
    Malformed,
    #[error("the certificate's names have {0} bytes, and the limit is {NAMES_BYTES_MAX}")]
    TooLong(usize),
}

impl PrincipalMapping {
    /// The principal of a certificate. Its alias is the subject in RFC 4514 form, which stored ACLs may use.
    ///
    /// # Errors
    /// No rule matches, or the subject is malformed or too long. Any substitute for the subject would escape a DENY.
    pub fn principal(&self, certificate: &CertificateDer<'_>) -> Result<Principal, UnmappedSubject> {
        let subject = Subject::of(certificate).ok_or(UnmappedSubject::Malformed)?;
        let name = self.map(subject.java_name())?;
        let principal = Principal::user(name).with_alias(&subject.rfc_4514_name());
        let bytes = principal.name().len() + principal.alias().map_or(0, str::len);
        if bytes > NAMES_BYTES_MAX {
            return Err(UnmappedSubject::TooLong(bytes));
        }
        Ok(principal)
    }

    fn map(&self, subject: String) -> Result<String, UnmappedSubject> {
        match self.rules.iter().find_map(|rule| rule.apply(&subject)) {
            Some(name) => Ok(name),
            None if self.has_default => Ok(subject),
            None => Err(UnmappedSubject::NoRule(subject)),
        }
    }
}

impl Default for PrincipalMapping {
    fn default() -> PrincipalMapping {
        PrincipalMapping {
            text: DEFAULT.to_owned(),
            rules: Vec::new(),
            has_default: true,
        }
    }
}

impl FromStr for PrincipalMapping {
    type Err = MappingError;

    fn from_str(text: &str) -> Result<PrincipalMapping, MappingError> {
        if text.len() > TEXT_BYTES_MAX {
            return Err(MappingError::TooLong);
        }
        let is_separator = |character: char| character == ',' || character.is_whitespace();
        let (mut rules, mut has_default) = (Vec::new(), false);
        let mut rest = text.trim_start_matches(is_separator);
        loop {
            let after = if let Some(after) = rest.strip_prefix(DEFAULT) {
                has_default = true;
                after.trim_start()
            } else {
                let (rule, after) = Rule::parse(rest)?;
                rules.extend((!has_default).then_some(rule));
                after.trim_start()
            };
            if !after.is_empty() && !after.starts_with(',') {
                return Err(MappingError::Syntax(rest.to_owned()));
            }
            rest = after.trim_start_matches(is_separator);
            if rest.is_empty() {
                return Ok(PrincipalMapping {
                    text: text.to_owned(),
                    rules,
                    has_default,
                });
            }
        }
    }
}

impl fmt::Display for PrincipalMapping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

impl PartialEq for PrincipalMapping {
    fn eq(&self, other: &PrincipalMapping) -> bool {
        self.text == other.text
    }
}

impl Eq for PrincipalMapping {}

#[cfg(test)]
mod tests {
    use rcgen::{CertificateParams, CustomExtension, DnType, DnValue, KeyPair};

    use super::*;

    fn mapping(rules: &str) -> PrincipalMapping {
        rules.parse().unwrap()
    }

    #[test]
    fn a_certificate_has_kafkas_name_and_an_alias() {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "alice, the first");
        let key = KeyPair::generate().unwrap();
        let plain = mapping(DEFAULT).principal(params.self_signed(&key).unwrap().der());
        assert_eq!(plain, Ok(Principal::user(r"CN=alice\, the first")));

        let email = DnType::CustomDnType(vec![1, 2, 840, 113_549, 1, 9, 1]);
        params.distinguished_name.push(DnType::CommonName, "alice");
        params
            .distinguished_name
            .push(email, DnValue::Ia5String("a@b".try_into().unwrap()));
        let certificate = params.self_signed(&key).unwrap();
        for (rules, name) in [
            (DEFAULT, "1.2.840.113549.1.9.1=#1603614062,CN=alice"),
            ("RULE:^.*,CN=(.*)$/$1/", "alice"),
        ] {
            let principal = mapping(rules).principal(certificate.der()).unwrap();
            assert_eq!(principal.name(), name);
            let names = [name, "EMAIL=a@b,CN=alice", "CN=alice"];
            assert_eq!(names.map(|name| principal.is_named(name)), [true, true, false]);
        }
        let unreadable = CertificateDer::from(vec![1, 2, 3]);
        assert_eq!(mapping(DEFAULT).principal(&unreadable), Err(UnmappedSubject::Malformed));

        // A full parser refuses each of these fields.
        params.serial_number = Some(vec![7; 30].into());
        let extension = CustomExtension::from_oid_content(&[2, 999, u64::MAX], vec![5, 0]);
        params.custom_extensions.push(extension);
        let unusual = mapping(DEFAULT).principal(params.self_signed(&key).unwrap().der());
        assert!(unusual.unwrap().is_named("EMAIL=a@b,CN=alice"));

        params.distinguished_name.push(DnType::CommonName, "a".repeat(4000));
        let long = params.self_signed(&key).unwrap();
        assert_eq!(
            mapping(DEFAULT).principal(long.der()),
            Err(UnmappedSubject::TooLong(8049))
        );
        assert!(mapping("RULE:.+/a/").principal(long.der()).is_ok());
    }

    #[test]
    fn the_first_matching_rule_names_the_user() {
        for (rules, expected) in [
            ("RULE:^CN=(.*?),O=(.*)$/$1_at_$2/L", Some("ann_at_shop")),
            ("RULE:CN=Bob,.*/b/ ,\n RULE:CN=(.*),.*/$1/U,DEFAULT,", Some("ANN")),
            ("RULE:CN=Ann/a/", None),
            ("RULE:CN=Ann/a/,DEFAULT,RULE:.+/b/", Some("CN=Ann,O=Shop")),
            (r"RULE:^CN=(.*?),.*$/$12\/\$/", Some("Ann2/$")),
            (r"RULE:^CN=(?<n>\w+),(x)?.*$/${n}$2$3/", Some("Ann$3")),
            // Java replaces every match, including an empty match at the end.
            ("RULE:.*/x/", Some("xx")),
            ("RULE:CN=(.*?),.*?/$1_/", Some("Ann_O=Shop")),
            ("RULE:.*?/-/", Some("-C-N-=-A-n-n-,-O-=-S-h-o-p-")),
        ] {
            assert_eq!(
                mapping(rules).map("CN=Ann,O=Shop".to_owned()).ok().as_deref(),
                expected,
                "{rules}"
            );
        }
        let escapes = mapping(r"RULE:CN\=([\w.]+)\/\<\d/$1/");
        assert_eq!(escapes.map("CN=a.b/<1".to_owned()).unwrap(), "a.b");
        assert!(escapes.map("CN=ä.b/<1".to_owned()).is_err());
        // The expected names are those of Kafka on Java 25.
        for (pattern, subject, expected) in [
            (r"([\p{Alpha}\p{Punct}]+)", "web$|-", Some("web$|-")),
            (r"(\P{Punct}+).*", "web$", Some("web")),
            (r"(.+?)\b.*", "jürgen", Some("j")),
            (r"(.+?)\B.*", "jürgen", Some("jür")),
            (r"\w\v(\w)", "a\nb", Some("b")),
            (r"([a-z~~]+)", "a~b", Some("a~b")),
            (r"(\p{L}+)", "a$", None),
        ] {
            let name = mapping(&format!("RULE:CN={pattern}/$1/")).map(format!("CN={subject}"));
            assert_eq!(name.ok().as_deref(), expected, "{pattern}");
        }
    }

    #[test]
    fn malformed_rules_are_refused() {
        for (rules, expected) in [
            ("", "expected DEFAULT"),
            ("DEFAULTS", "expected DEFAULT"),
            ("RULE:a/b", "expected DEFAULT"),
            ("RULE:a/b/X", "expected DEFAULT"),
            ("RULE:a)(b/c/", "a pattern is invalid"),
            ("RULE:(?!a).*/b/", "look-around"),
            ("RULE:a/$/", "names no group"),
            ("RULE:a/${b}/", "names no group"),
            (&"DEFAULT,".repeat(3000), "longer than"),
        ] {
            let error = rules.parse::<PrincipalMapping>().unwrap_err().to_string();
            assert!(error.contains(expected), "{rules}: {error}");
        }
    }
}
