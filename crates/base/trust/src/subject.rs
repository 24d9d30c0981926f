//! Reads a certificate's subject, and prints the subject in the two forms that ACLs use: Java's and RFC 4514's.
//!
//! The certificate library refuses valid subjects, such as those with large OIDs or a UniversalString.

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::{self, Decode, Length, Tag, Tagged};

use crate::fields::{Fields, elements};

pub(crate) const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

const UTF8_STRING: u8 = 0x0c;
const BMP_STRING: u8 = 0x1e;
/// Java reads a PrintableString, a TeletexString, an IA5String and a GeneralString as Latin-1.
const LATIN_1_STRINGS: [u8; 4] = [0x13, 0x14, 0x16, 0x1b];
/// A tag with these bits continues in the next byte.
const LONG_TAG: u8 = 0x1f;

/// The relative distinguished names (RDNs), the most specific last. Their attributes keep the certificate's order.
pub struct Subject<'a>(Vec<Vec<Attribute<'a>>>);

struct Attribute<'a> {
    /// The OID and the value.
    encoded: &'a [u8],
    oid: String,
    encoded_oid: &'a [u8],
    /// With its tag and length.
    value: &'a [u8],
    /// `None` for a value that is not text.
    text: Option<String>,
}

impl<'a> Subject<'a> {
    /// `None` if the subject is malformed. The certificate's other fields are not decoded.
    pub fn of(certificate: &'a [u8]) -> Option<Subject<'a>> {
        Subject::parse(Fields::new(certificate).ok()?.subject).ok()
    }

    pub(crate) fn parse(content: &'a [u8]) -> der::Result<Subject<'a>> {
        let part = |set: AnyRef<'a>| {
            set.tag().assert_eq(Tag::Set)?;
            elements(set)?.into_iter().map(Attribute::parse).collect()
        };
        let parts = elements(AnyRef::new(Tag::Sequence, content)?)?;
        parts.into_iter().map(part).collect::<Result<_, _>>().map(Subject)
    }

    /// As Java's `X500Principal.getName()` prints it, in a variant of RFC 2253. Kafka's ACLs use this form.
    pub fn java_name(&self) -> String {
        self.join(|part| part.iter().map(Attribute::as_in_java).collect())
    }

    /// The spelling must never change, or a stored DENY would stop matching.
    pub fn rfc_4514_name(&self) -> String {
        self.join(|part| {
            let mut attributes: Vec<_> = part.iter().collect();
            // This is the order of DER, which neither Java nor every CA keeps.
            attributes.sort_by_key(|attribute| (attribute.encoded.len(), attribute.encoded));
            attributes.into_iter().map(Attribute::as_in_rfc_4514).collect()
        })
    }

    /// The attributes of one type, the most specific last. `None` stands for a value that is not text.
    pub(crate) fn texts(&self, id: ObjectIdentifier) -> impl Iterator<Item = Option<&str>> {
        // Within one RDN, Java prefers the first attribute.
        let all = self.0.iter().flat_map(|part| part.iter().rev());
        all.filter(move |attribute| attribute.encoded_oid == id.as_bytes())
            .map(|attribute| attribute.text.as_deref())
    }

    fn join(&self, print: fn(&[Attribute<'a>]) -> Vec<String>) -> String {
        let parts = self.0.iter().rev().map(|part| print(part).join("+"));
        parts.collect::<Vec<_>>().join(",")
    }
}

impl<'a> Attribute<'a> {
    fn parse(sequence: AnyRef<'a>) -> der::Result<Attribute<'a>> {
        sequence.tag().assert_eq(Tag::Sequence)?;
        let (encoded_oid, value) = AnyRef::from_der_partial(sequence.value())?;
        encoded_oid.tag().assert_eq(Tag::ObjectIdentifier)?;
        let oid = dotted(encoded_oid.value()).ok_or(Tag::ObjectIdentifier.value_error())?;
        let (tag, content) = split_value(value).ok_or(Tag::Sequence.value_error())?;
        let text = decode(tag, content);
        // Java prints U+FFFD here, and so gives different subjects one name. Any other name would escape a DENY.
        if text.is_none() && matches!(tag, UTF8_STRING | BMP_STRING) && keyword(&oid).is_some() {
            return Err(Tag::Sequence.value_error().into());
        }
        Ok(Attribute {
            encoded: sequence.value(),
            oid,
            encoded_oid: encoded_oid.value(),
            value,
            text,
        })
    }

    fn as_in_java(&self) -> String {
        match (keyword(&self.oid), &self.text) {
            (Some(keyword), Some(text)) => format!("{keyword}={}", escape(text)),
            (keyword, _) => self.in_hex(keyword.unwrap_or(&self.oid)),
        }
    }

    fn as_in_rfc_4514(&self) -> String {
        let oid = oid_names::ObjectIdentifier::from_bytes(self.encoded_oid).ok();
        let name = oid.and_then(|oid| oid_names::db::DB.find_names_for_oid(oid).min_by_key(|name| name.len()));
        match name.zip(rfc_4514_text(self.value)) {
            Some((name, text)) => format!("{}={text}", name.to_ascii_uppercase()),
            None => self.in_hex(&self.oid),
        }
    }

    fn in_hex(&self, name: &str) -> String {
        let hex: String = self.value.iter().map(|byte| format!("{byte:02x}")).collect();
        format!("{name}=#{hex}")
    }
}

/// An encoded OID as text. `None` if it is malformed, or if a number has more than a UUID's 128 bits.
fn dotted(encoded: &[u8]) -> Option<String> {
    let mut numbers = encoded.split_inclusive(|byte| byte & 0x80 == 0).map(|digits| {
        let is_valid = digits.first() != Some(&0x80) && digits.last()? & 0x80 == 0;
        let add = |sum: u128, digit: &u8| sum.checked_mul(128)?.checked_add((digit & 0x7f).into());
        digits.iter().try_fold(0, add).filter(|_| is_valid)
    });
    // The first number holds two arcs.
    let first = numbers.next()??;
    let root = (first / 40).min(2);
    let arcs = [Some(root), Some(first - 40 * root)].into_iter().chain(numbers);
    let arcs: Option<Vec<_>> = arcs.map(|arc| Some(arc?.to_string())).collect();
    Some(arcs?.join("."))
}

/// The certificate library escapes the value, but its names for the attributes vary between releases.
fn rfc_4514_text(value: &[u8]) -> Option<String> {
    let (oid, value) = (COMMON_NAME, AnyRef::from_der(value).ok()?.into());
    let printed = AttributeTypeAndValue { oid, value }.to_string();
    let (_, text) = printed.split_once('=')?;
    (!text.starts_with('#')).then(|| text.to_owned())
}

/// RFC 2253 names only these attributes.
fn keyword(oid: &str) -> Option<&'static str> {
    Some(match oid {
        "2.5.4.3" => "CN",
        "2.5.4.6" => "C",
        "2.5.4.7" => "L",
        "2.5.4.8" => "ST",
        "2.5.4.9" => "STREET",
        "2.5.4.10" => "O",
        "2.5.4.11" => "OU",
        "0.9.2342.19200300.100.1.1" => "UID",
        "0.9.2342.19200300.100.1.25" => "DC",
        _ => return None,
    })
}

/// The tag and the content. `None` unless the bytes are exactly one value in DER, with a tag of one byte.
fn split_value(value: &[u8]) -> Option<(u8, &[u8])> {
    let (&tag, rest) = value.split_first()?;
    let (length, content) = Length::from_der_partial(rest).ok()?;
    (tag & LONG_TAG != LONG_TAG && Length::try_from(content.len()) == Ok(length)).then_some((tag, content))
}

/// `None` for malformed text, and for the types that Java prints in hexadecimal.
fn decode(tag: u8, content: &[u8]) -> Option<String> {
    match tag {
        UTF8_STRING => String::from_utf8(content.to_vec()).ok(),
        // A BMPString has no surrogate pairs.
        BMP_STRING => content
            .chunks(2)
            .map(|pair| char::from_u32(u16::from_be_bytes(pair.try_into().ok()?).into()))
            .collect(),
        _ if LATIN_1_STRINGS.contains(&tag) => Some(content.iter().copied().map(char::from).collect()),
        _ => None,
    }
}

fn escape(text: &str) -> String {
    const PADDING: [char; 2] = [' ', '\r'];
    let unpadded = text.len() - text.trim_start_matches(PADDING).len()..text.trim_end_matches(PADDING).len();
    let mut escaped = String::new();
    for (at, character) in text.char_indices() {
        if character == '\0' {
            escaped.push_str("\\00");
        } else if ",=+<>#;\"\\".contains(character) || !unpadded.contains(&at) {
            escaped.extend(['\\', character]);
        } else {
            escaped.push(character);
        }
    }
    escaped
}

#[cfg(test)]
mod tests {
    use x509_cert::der::EncodeValue;
    use x509_cert::name::Name;

    use super::*;
    use crate::tests::wrap;

    fn encode(subject: &str) -> Vec<u8> {
        let mut content = Vec::new();
        subject.parse::<Name>().unwrap().encode_value(&mut content).unwrap();
        content
    }

    /// The expected strings are the output of Java 25.
    #[test]
    fn subjects_are_spelled_as_in_java() {
        for (subject, expected) in [
            (
                "CN=alice,SERIALNUMBER=42,O=A=B #1,C=DE",
                r"CN=alice,2.5.4.5=#13023432,O=A\=B \#1,C=DE",
            ),
            ("UID=a,DC=a,STREET=a,ST=a,L=a", "UID=a,DC=a,STREET=a,ST=a,L=a"),
            ("OU=a+CN=bbb", "OU=a+CN=bbb"),
            ("CN=#0c082020612020622020", r"CN=\ \ a  b\ \ "),
            ("CN=#0c03202020", r"CN=\ \ \ "),
            ("CN=#0c0a232c3d2b3c3e3b225c2f", r#"CN=\#\,\=\+\<\>\;\"\\/"#),
            ("CN=#0c066100620a6309", "CN=a\\00b\nc\t"),
            ("CN=#0c040d20610d", "CN=\\\r\\ a\\\r"),
            ("CN=#0c044772c3b6", "CN=Grö"),
            ("CN=#140247f6", "CN=Gö"),
            ("CN=#1e04004700f6", "CN=Gö"),
            ("CN=#130347c3b6", "CN=GÃ¶"),
            ("CN=#1b0161", "CN=a"),
            ("CN=#12023432", "CN=#12023432"),
        ] {
            assert_eq!(
                Subject::parse(&encode(subject)).unwrap().java_name(),
                expected,
                "{subject}"
            );
        }
    }

    #[test]
    fn the_rfc_4514_form_is_spelled_as_in_released_versions() {
        for subject in [
            "EMAIL=a@b,SERIALNUMBER=42,GIVENNAME=Ann,SN=Lee,OU=a+CN=bbb,DC=c",
            r"CN=\#1\, a=b\0a\ ",
            "1.2.840.113549.1.9.2=#0c0161,1.3.6.1.5.5.7.9.3=#130146",
            "2.5.4.3=#1e04004700f6",
        ] {
            assert_eq!(Subject::parse(&encode(subject)).unwrap().rfc_4514_name(), subject);
        }
    }

    #[test]
    fn a_subject_may_have_any_oid_and_any_type_of_string() {
        let name = |oid: &[u8], value: &[u8]| {
            let content = wrap(0x31, &wrap(0x30, &[&wrap(6, oid), value].concat()));
            Subject::parse(&content).ok().map(|subject| subject.java_name())
        };
        let universal = name(&[0x55, 4, 3], &[0x1c, 4, 0, 0, 0, b'a']);
        assert_eq!(universal.unwrap(), "CN=#1c0400000061");
        let uuid = |first: u8| [&[0x69, first][..], &[0xff; 17], &[0x7f]].concat();
        for (oid, expected) in [
            (vec![0x88, 0x37, 1], Some("2.999.1".to_owned())),
            (vec![0x2a, 0x90, 0x80, 0x80, 0x80, 0], Some("1.2.4294967296".to_owned())),
            (uuid(0x83), Some(format!("2.25.{}", u128::MAX))),
            (uuid(0x84), None),
            (vec![0x55, 4, 0x80, 3], None),
            (vec![0x55, 4, 0x83], None),
            (vec![], None),
        ] {
            assert_eq!(
                name(&oid, &[0x0c, 1, b'a']),
                expected.map(|oid| format!("{oid}=#0c0161"))
            );
        }
    }
}
