//! Reads a certificate's subject, and prints the subject in the two forms that ACLs use: Java's and RFC 4514's.
//!
//! The certificate library refuses valid subjects, such as those with large OIDs or a UniversalString.

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::asn1::AnyRef;
use x509_cert::der::oid::ObjectIdentifier;
use x509_cert::der::{self, Decode, Tag, Tagged};

use crate::fields::{Fields, elements};

pub(crate) const COMMON_NAME: ObjectIdentifier = ObjectIdentifier::new_unwrap("2.5.4.3");

/// The relative distinguished names, the most specific last.
pub struct Subject<'a>(Vec<Vec<Attribute<'a>>>);

struct Attribute<'a> {
    oid: String,
    encoded_oid: &'a [u8],
    /// With its tag and length.
    value: &'a [u8],
}

impl<'a> Subject<'a> {
    /// `None` if the subject is malformed. The certificate's other fields are not decoded.
    pub fn of(certificate: &'a [u8]) -> Option<Subject<'a>> {
        Subject::parse(Fields::new(certificate).ok()?.subject).ok()
    }

    pub(crate) fn parse(content: &'a [u8]) -> der::Result<Subject<'a>> {
        let part = |set: AnyRef<'a>| {
            set.tag().assert_eq(Tag::Set)?;
            let mut attributes = elements(set)?;
            // This is the order of DER, which not every CA keeps.
            attributes.sort_by_key(|attribute| (attribute.value().len(), attribute.value()));
            attributes.into_iter().map(Attribute::parse).collect()
        };
        let parts = elements(AnyRef::new(Tag::Sequence, content)?)?;
        parts.into_iter().map(part).collect::<Result<_, _>>().map(Subject)
    }

    /// As Java's `X500Principal.getName()` prints it, in a variant of RFC 2253. Kafka's ACLs use this form.
    pub fn java_name(&self) -> String {
        self.join(Attribute::as_in_java)
    }

    /// The spelling must never change, or a stored DENY would stop matching.
    pub fn rfc_4514_name(&self) -> String {
        self.join(Attribute::as_in_rfc_4514)
    }

    /// The attributes of one type, the most specific last. `None` stands for a value that is not text.
    pub(crate) fn texts(&self, id: ObjectIdentifier) -> impl Iterator<Item = Option<String>> {
        let (all, id) = (self.0.iter().flatten(), id.to_string());
        all.filter(move |attribute| attribute.oid == id)
            .map(|attribute| text(attribute.value))
    }

    fn join(&self, print: fn(&Attribute<'a>) -> String) -> String {
        let parts = self.0.iter().rev();
        let parts = parts.map(|part| part.iter().map(print).collect::<Vec<_>>().join("+"));
        parts.collect::<Vec<_>>().join(",")
    }
}

impl<'a> Attribute<'a> {
    fn parse(sequence: AnyRef<'a>) -> der::Result<Attribute<'a>> {
        sequence.tag().assert_eq(Tag::Sequence)?;
        let (oid, value) = AnyRef::from_der_partial(sequence.value())?;
        oid.tag().assert_eq(Tag::ObjectIdentifier)?;
        Ok(Attribute {
            oid: dotted(oid.value()).ok_or(Tag::ObjectIdentifier.value_error())?,
            encoded_oid: oid.value(),
            value,
        })
    }

    fn as_in_java(&self) -> String {
        match (keyword(&self.oid), text(self.value)) {
            (Some(keyword), Some(text)) => format!("{keyword}={}", escape(&text)),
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

/// `None` for other types and for malformed text. Lossy decoding would give different subjects the same name.
fn text(value: &[u8]) -> Option<String> {
    let value = AnyRef::from_der(value).ok()?;
    let bytes = value.value();
    match value.tag() {
        Tag::Utf8String | Tag::PrintableString | Tag::Ia5String => String::from_utf8(bytes.to_vec()).ok(),
        Tag::TeletexString => Some(bytes.iter().copied().map(char::from).collect()),
        Tag::BmpString => {
            let units = bytes.chunks(2).map(|pair| pair.try_into().ok().map(u16::from_be_bytes));
            String::from_utf16(&units.collect::<Option<Vec<u16>>>()?).ok()
        }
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
        let wrap = |tag: u8, content: &[u8]| [&[tag, content.len() as u8], content].concat();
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
