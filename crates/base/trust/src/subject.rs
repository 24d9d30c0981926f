//! Formats a certificate's subject in the two ways that ACLs may spell it.

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Any, Encode, Tag, Tagged};
use x509_cert::name::Name;

/// The subject as Java's `X500Principal.getName()` prints it, in a variant of RFC 2253. Kafka's ACLs use this form.
pub fn java_name(subject: &Name) -> Option<String> {
    join(subject, java_attribute)
}

/// The subject in RFC 4514 form. The spelling must never change, or a stored DENY would stop matching.
pub fn rfc_4514_name(subject: &Name) -> Option<String> {
    join(subject, rfc_4514_attribute)
}

fn join(subject: &Name, attribute: fn(&AttributeTypeAndValue) -> Option<String>) -> Option<String> {
    let mut parts = Vec::new();
    for part in subject.iter_rdn() {
        let attributes: Option<Vec<String>> = part.iter().map(attribute).collect();
        parts.push(attributes?.join("+"));
    }
    parts.reverse();
    Some(parts.join(","))
}

fn java_attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let oid = attribute.oid.to_string();
    let keyword = keyword(&oid);
    if let (Some(keyword), Some(text)) = (keyword, text(&attribute.value)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    Some(format!("{}=#{}", keyword.unwrap_or(&oid), hex(&attribute.value)?))
}

/// The certificate library escapes the value, but its choice of names varies between releases.
fn rfc_4514_attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let oid = oid_names::ObjectIdentifier::from_bytes(attribute.oid.as_bytes()).ok();
    let name = oid.and_then(|oid| oid_names::db::DB.find_names_for_oid(oid).min_by_key(|name| name.len()));
    let printed = attribute.to_string();
    let (_, value) = printed.split_once('=')?;
    Some(match name {
        Some(name) if !value.starts_with('#') => format!("{}={value}", name.to_ascii_uppercase()),
        _ => format!("{}=#{}", attribute.oid, hex(&attribute.value)?),
    })
}

fn hex(value: &Any) -> Option<String> {
    Some(value.to_der().ok()?.iter().map(|byte| format!("{byte:02x}")).collect())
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
pub(crate) fn text(value: &Any) -> Option<String> {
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
    use super::*;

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
            assert_eq!(java_name(&subject.parse().unwrap()).unwrap(), expected, "{subject}");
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
            assert_eq!(rfc_4514_name(&subject.parse().unwrap()).unwrap(), subject);
        }
    }
}
