//! Shows keys and values as text, and reads them from text. Pure: the schemas come from the caller.

use std::str::FromStr;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use klamm_client::Header;
use klamm_serdes::prefix::{self, SchemaId, Unframed};
use klamm_serdes::{Schema, SchemaType};
use serde::de::IgnoredAny;

/// How to show or to write a key or a value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Format {
    /// With its schema if it names one, else as text, else as hexadecimal digits.
    #[default]
    Auto,
    Text,
    Json,
    Hex,
    Base64,
    /// A big-endian number, as Kafka's own serialisers write it.
    Number(Number),
    /// As its schema says.
    Schema(SchemaType),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Number {
    Short,
    Int,
    Long,
    Float,
    Double,
}

const FORMATS: [(&str, Format); 13] = [
    ("auto", Format::Auto),
    ("text", Format::Text),
    ("json", Format::Json),
    ("hex", Format::Hex),
    ("base64", Format::Base64),
    ("short", Format::Number(Number::Short)),
    ("int", Format::Number(Number::Int)),
    ("long", Format::Number(Number::Long)),
    ("float", Format::Number(Number::Float)),
    ("double", Format::Number(Number::Double)),
    ("avro", Format::Schema(SchemaType::Avro)),
    ("protobuf", Format::Schema(SchemaType::Protobuf)),
    ("json-schema", Format::Schema(SchemaType::Json)),
];

impl Format {
    pub fn name(self) -> &'static str {
        FORMATS
            .iter()
            .find(|(_, format)| *format == self)
            .map_or("auto", |(name, _)| name)
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Format, String> {
        let found = FORMATS.iter().find(|(name, _)| *name == text);
        found.map(|(_, format)| *format).ok_or_else(|| {
            let names: Vec<&str> = FORMATS.iter().map(|(name, _)| *name).collect();
            format!("{text:?} is not a valid format; expected one of {}", names.join(", "))
        })
    }
}

/// The schema that a key or value names, with its first bytes or in a header.
pub fn schema_of<'p>(payload: &'p [u8], headers: &'p [Header], header: &str) -> Option<Unframed<'p>> {
    let last = headers.iter().rfind(|found| found.key == header.as_bytes());
    // Registries count from 1. A number in binary often begins with zeros.
    Unframed::of(payload, last.and_then(|found| found.value.as_deref())).filter(|named| named.id != SchemaId::Id(0))
}

/// The name of a schema for people: its id, or its GUID.
pub fn name_of(id: SchemaId) -> String {
    match id {
        SchemaId::Id(id) => id.to_string(),
        SchemaId::Guid(guid) => prefix::uuid_text(&guid),
    }
}

/// A schema, or why it can't be had.
pub type Known = Result<Schema, String>;

/// A key or a value as text.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RenderedPayload {
    pub text: String,
    /// The format that was used.
    pub format: &'static str,
    /// The schema that it names.
    pub schema: Option<String>,
    /// Why it is not shown as wanted.
    pub error: Option<String>,
}

/// Shows a key or a value. What can't be read as wanted is shown as it is, with the error. Of bytes that are no text only
/// about `max` are shown.
pub fn show(payload: &[u8], format: Format, named: Option<(&Unframed<'_>, &Known)>, max: usize) -> RenderedPayload {
    let wanted = match (format, named) {
        (Format::Auto, None) => return plain(payload, max),
        (Format::Auto | Format::Schema(_), Some((named, known))) => {
            return match (decoded(named, known), named.id, payload.len()) {
                (Ok(rendered), ..) => rendered,
                // A number in binary: its first bytes only look like an id.
                (Err(_), SchemaId::Id(_), 8) if format == Format::Auto => plain(payload, max),
                (Err(error), ..) => RenderedPayload {
                    schema: Some(name_of(named.id)),
                    error: Some(error),
                    ..plain(payload, max)
                },
            };
        }
        (Format::Schema(_), None) => Err("No schema id found".to_owned()),
        (Format::Text, _) => utf8(payload),
        (Format::Json, _) => json(payload),
        (Format::Hex, _) => Ok(hex(start(payload, max))),
        (Format::Base64, _) => Ok(STANDARD.encode(start(payload, max))),
        (Format::Number(number), _) => number.show(payload),
    };
    match wanted {
        Ok(text) => RenderedPayload {
            text,
            format: format.name(),
            ..RenderedPayload::default()
        },
        Err(error) => RenderedPayload {
            error: Some(error),
            ..plain(payload, max)
        },
    }
}

fn decoded(named: &Unframed<'_>, known: &Known) -> Result<RenderedPayload, String> {
    let schema = known.as_ref().map_err(Clone::clone)?;
    let text = named.to_json(schema).map_err(|error| error.to_string())?;
    Ok(RenderedPayload {
        text,
        format: Format::Schema(schema.kind()).name(),
        schema: Some(name_of(named.id)),
        error: None,
    })
}

/// Without regard to schemas.
pub fn plain(payload: &[u8], max: usize) -> RenderedPayload {
    let is_odd = |byte: &u8| *byte < b' ' && !matches!(byte, b'\t' | b'\n' | b'\r');
    let text = std::str::from_utf8(payload)
        .ok()
        .filter(|_| !payload.iter().any(is_odd));
    let (text, format) = match text {
        Some(text) => (text.to_owned(), if looks_like_json(text) { "json" } else { "text" }),
        None => (hex(start(payload, max)), "hex"),
    };
    RenderedPayload {
        text,
        format,
        ..RenderedPayload::default()
    }
}

fn looks_like_json(text: &str) -> bool {
    let text = text.trim_ascii();
    (text.starts_with('{') && text.ends_with('}')) || (text.starts_with('[') && text.ends_with(']'))
}

/// One byte more than are needed, so that the text is too long and counts as cut.
fn start(payload: &[u8], max: usize) -> &[u8] {
    &payload[..payload.len().min(max.saturating_add(1))]
}

fn hex(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    let digits = bytes.iter().flat_map(|byte| [byte >> 4, byte & 15]);
    digits.map(|digit| char::from(DIGITS[usize::from(digit)])).collect()
}

fn utf8(payload: &[u8]) -> Result<String, String> {
    let text = std::str::from_utf8(payload);
    text.map(str::to_owned)
        .map_err(|error| format!("Invalid UTF-8: {error}"))
}

fn json(payload: &[u8]) -> Result<String, String> {
    match serde_json::from_slice::<IgnoredAny>(payload) {
        Ok(_) => utf8(payload),
        Err(error) => Err(format!("Invalid JSON: {error}")),
    }
}

impl Number {
    fn show(self, payload: &[u8]) -> Result<String, String> {
        let rendered = match self {
            Number::Short => payload.try_into().map(|bytes| i16::from_be_bytes(bytes).to_string()),
            Number::Int => payload.try_into().map(|bytes| i32::from_be_bytes(bytes).to_string()),
            Number::Long => payload.try_into().map(|bytes| i64::from_be_bytes(bytes).to_string()),
            Number::Float => payload.try_into().map(|bytes| f32::from_be_bytes(bytes).to_string()),
            Number::Double => payload.try_into().map(|bytes| f64::from_be_bytes(bytes).to_string()),
        };
        rendered.map_err(|_| format!("a length of {} is wrong for this number type", payload.len()))
    }

    fn read(self, text: &str) -> Result<Vec<u8>, String> {
        fn number<T: FromStr>(text: &str) -> Result<T, String> {
            text.trim()
                .parse()
                .map_err(|_| format!("{text:?} is not a valid number of this type"))
        }
        Ok(match self {
            Number::Short => number::<i16>(text)?.to_be_bytes().to_vec(),
            Number::Int => number::<i32>(text)?.to_be_bytes().to_vec(),
            Number::Long => number::<i64>(text)?.to_be_bytes().to_vec(),
            Number::Float => number::<f32>(text)?.to_be_bytes().to_vec(),
            Number::Double => number::<f64>(text)?.to_be_bytes().to_vec(),
        })
    }
}

/// The bytes to write for a text. `schema`: the one to use, with its id, if the format needs one.
pub fn read(text: &str, format: Format, schema: Option<&(u32, Schema)>) -> Result<Vec<u8>, String> {
    match format {
        Format::Auto | Format::Text => Ok(text.as_bytes().to_vec()),
        Format::Json => json(text.as_bytes()).map(String::into_bytes),
        Format::Hex => unhex(text),
        Format::Base64 => STANDARD
            .decode(text.trim())
            .map_err(|error| format!("Invalid Base64: {error}")),
        Format::Number(number) => number.read(text),
        Format::Schema(kind) => {
            let (id, schema) = schema.ok_or("This format requires a schema")?;
            Ok(prefix::write(*id, &encode(text, kind, schema)?))
        }
    }
}

/// The payload for a text, without a schema id.
pub fn encode(json: &str, kind: SchemaType, schema: &Schema) -> Result<Vec<u8>, String> {
    if schema.kind() != kind {
        return Err(format!("The schema's type is {}, not {kind}", schema.kind()));
    }
    schema.from_json(json).map_err(|error| error.to_string())
}

fn unhex(text: &str) -> Result<Vec<u8>, String> {
    let digits: Option<Vec<u32>> = text
        .chars()
        .filter(|character| !character.is_ascii_whitespace())
        .map(|character| character.to_digit(16))
        .collect();
    match digits.as_deref().map(|digits| digits.as_chunks::<2>()) {
        Some((pairs, [])) => Ok(pairs.iter().map(|[high, low]| ((high << 4) | low) as u8).collect()),
        Some(_) => Err("Odd number of hexadecimal digits".to_owned()),
        None => Err("Invalid hexadecimal digit".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MAX: usize = 100;

    fn rendered(payload: &[u8], format: &str) -> (String, &'static str, bool) {
        let rendered = show(payload, format.parse().unwrap(), None, MAX);
        (rendered.text, rendered.format, rendered.error.is_some())
    }

    #[test]
    fn payloads_without_schemas() {
        let cases: [(&[u8], &str, &str, &str, bool); 16] = [
            (b"hello", "auto", "hello", "text", false),
            (
                b" {\"a\": 9007199254740993}",
                "auto",
                " {\"a\": 9007199254740993}",
                "json",
                false,
            ),
            (b"42", "auto", "42", "text", false),
            (b"", "auto", "", "text", false),
            (&[0, 0, 0, 0, 0, 0, 0, 7], "auto", "0000000000000007", "hex", false),
            (b"\xff\xfe", "auto", "fffe", "hex", false),
            (&[0, 0, 0, 0, 0, 0, 0, 7], "long", "7", "long", false),
            (&[255; 8], "long", "-1", "long", false),
            (b"four", "int", "1718580594", "int", false),
            (b"hello", "long", "hello", "text", true),
            (b"hello", "hex", "68656c6c6f", "hex", false),
            (b"hello", "base64", "aGVsbG8=", "base64", false),
            (b"hello", "json", "hello", "text", true),
            (b"[1]", "json", "[1]", "json", false),
            (b"\xff", "text", "ff", "hex", true),
            (b"hello", "avro", "hello", "text", true),
        ];
        for (payload, format, text, used, has_error) in cases {
            assert_eq!(
                rendered(payload, format),
                (text.to_owned(), used, has_error),
                "{payload:?} as {format}"
            );
        }
        assert!("xml".parse::<Format>().unwrap_err().contains("json-schema"));
        let long = show(&[0; 5000], Format::Auto, None, MAX);
        assert!(long.text.len() > MAX && long.text.len() < 3 * MAX);
    }

    #[test]
    fn payloads_name_their_schemas() {
        let of = |payload| schema_of(payload, &[], prefix::VALUE_HEADER);
        let named = of(b"\0\0\0\0\x07abc").unwrap();
        assert_eq!((named.id, named.payload), (SchemaId::Id(7), &b"abc"[..]));
        // The number 7 in eight bytes.
        assert_eq!(of(&[0, 0, 0, 0, 0, 0, 0, 7]), None);
        assert_eq!(of(b"abc"), None);
        let guid = [&[1], &[0xab; 16][..], &[0]].concat();
        let headers = [
            Header::new(prefix::KEY_HEADER, "x"),
            Header::new(prefix::VALUE_HEADER, guid),
        ];
        let named = schema_of(b"abc", &headers, prefix::VALUE_HEADER).unwrap();
        assert_eq!((named.id, named.payload), (SchemaId::Guid([0xab; 16]), &b"abc"[..]));
        assert_eq!(name_of(named.id), "abababab-abab-abab-abab-abababababab");
        assert_eq!(schema_of(b"abc", &headers, prefix::KEY_HEADER), None);
    }

    #[test]
    fn what_can_not_be_decoded_is_shown_with_the_error() {
        let unknown: Known = Err("schema 7 is not there".to_owned());
        let payload = b"\0\0\0\0\x07abc";
        let named = schema_of(payload, &[], prefix::VALUE_HEADER).unwrap();
        let raw = show(payload, Format::Auto, Some((&named, &unknown)), MAX);
        let number = 1_700_000_000_000i64.to_be_bytes();
        let expected = RenderedPayload {
            text: "0000000007616263".to_owned(),
            format: "hex",
            schema: Some("7".to_owned()),
            error: Some("schema 7 is not there".to_owned()),
        };
        // It has eight bytes, so it may be a number.
        assert_eq!(raw.error, None);
        let longer = b"\0\0\0\0\x07abcd";
        let raw = show(longer, Format::Auto, Some((&named, &unknown)), MAX);
        assert_eq!(
            raw,
            RenderedPayload {
                text: "000000000761626364".to_owned(),
                ..expected.clone()
            }
        );
        assert_eq!(
            show(payload, Format::Schema(SchemaType::Avro), Some((&named, &unknown)), MAX),
            expected
        );
        let named = schema_of(&number, &[], prefix::VALUE_HEADER).unwrap();
        assert_eq!(show(&number, Format::Auto, Some((&named, &unknown)), MAX).error, None);
    }

    #[test]
    fn texts_become_payloads() {
        let cases: [(&str, &str, Option<&[u8]>); 12] = [
            ("hello", "text", Some(b"hello")),
            ("{\"a\": 1}", "json", Some(b"{\"a\": 1}")),
            ("{a}", "json", None),
            ("68 65\n6C", "hex", Some(b"hel")),
            ("686", "hex", None),
            ("6x", "hex", None),
            ("aGVs", "base64", Some(b"hel")),
            ("a", "base64", None),
            (" -2", "long", Some(&[255, 255, 255, 255, 255, 255, 255, 254])),
            ("70000", "short", None),
            ("1.5", "double", Some(&[0x3f, 0xf8, 0, 0, 0, 0, 0, 0])),
            ("{}", "avro", None),
        ];
        for (text, format, expected) in cases {
            let read = read(text, format.parse().unwrap(), None).ok();
            assert_eq!(read.as_deref(), expected, "{text} as {format}");
        }
    }
}
