//! Formats a certificate's subject like Java's `X500Principal.getName()`, which is how Kafka's ACLs spell it.

use x509_cert::attr::AttributeTypeAndValue;
use x509_cert::der::{Any, Encode, Tag, Tagged};
use x509_cert::name::Name;

/// The subject in Java's variant of RFC 2253.
pub fn java_name(subject: &Name) -> Option<String> {
    let mut parts = Vec::new();
    for part in subject.0.iter().rev() {
        let attributes: Option<Vec<String>> = part.0.iter().map(attribute).collect();
        parts.push(attributes?.join("+"));
    }
    Some(parts.join(","))
}

fn attribute(attribute: &AttributeTypeAndValue) -> Option<String> {
    let oid = attribute.oid.to_string();
    let keyword = keyword(&oid);
    if let (Some(keyword), Some(text)) = (keyword, text(&attribute.value)) {
        return Some(format!("{keyword}={}", escape(&text)));
    }
    let der = attribute.value.to_der().ok()?;
    let hex: String = der.iter().map(|byte| format!("{byte:02x}")).collect();
    Some(format!("{}=#{hex}", keyword.unwrap_or(&oid)))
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
}
