//! How an output names its input.

use std::fmt;
use std::str::FromStr;

use klamm_client::ConsumerRecord;
use serde_json::Value;

use super::UnknownName;

/// A schema registry's serializers put a zero byte and a schema id before the JSON.
const SCHEMA_PREFIX_BYTES: usize = 5;

/// The part of an output that holds the id of its input, as a decimal number or as the only number in a name
/// such as `ord-7`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum IdSource {
    Key,
    /// The last header with this name.
    Header(String),
    /// A field of the JSON value. Dots separate the names of nested fields and the indexes of arrays.
    Json(String),
}

impl IdSource {
    /// The id in a record; `None` if the part is missing or holds something else.
    pub fn read(&self, record: &ConsumerRecord) -> Option<usize> {
        match self {
            IdSource::Key => number(record.key.as_deref()?),
            IdSource::Header(name) => {
                let header = record.headers.iter().rfind(|header| header.key == name.as_bytes())?;
                number(header.value.as_deref()?)
            }
            IdSource::Json(path) => field(record.value.as_deref()?, path),
        }
    }
}

/// Quotes are allowed, because a JSON serializer adds them to a string.
pub(super) fn number(bytes: &[u8]) -> Option<usize> {
    let text = str::from_utf8(bytes).ok()?.trim_matches('"');
    if text.starts_with(['{', '[']) || !text.contains(char::is_alphabetic) {
        return text.parse().ok();
    }
    text.trim_matches(|character: char| !character.is_ascii_digit())
        .parse()
        .ok()
}

pub(super) fn field(bytes: &[u8], path: &str) -> Option<usize> {
    let json = match bytes.first()? {
        0 => bytes.get(SCHEMA_PREFIX_BYTES..)?,
        _ => bytes,
    };
    let root: Value = serde_json::from_slice(json).ok()?;
    let found = path.split('.').try_fold(&root, |value, name| match value {
        Value::Array(items) => items.get(name.parse::<usize>().ok()?),
        other => other.get(name),
    })?;
    let text = found.to_string();
    // Some languages write every JSON number with a fraction.
    number(text.strip_suffix(".0").unwrap_or(&text).as_bytes())
}

impl FromStr for IdSource {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<IdSource, UnknownName> {
        match text.split_once(':') {
            None if text == "key" => Ok(IdSource::Key),
            Some(("header", name)) if !name.is_empty() => Ok(IdSource::Header(name.to_owned())),
            Some(("json", path)) if !path.split('.').any(str::is_empty) => Ok(IdSource::Json(path.to_owned())),
            _ => Err(UnknownName("key, header:NAME or json:FIELD".to_owned())),
        }
    }
}

impl fmt::Display for IdSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            IdSource::Key => f.write_str("key"),
            IdSource::Header(name) => write!(f, "header:{name}"),
            IdSource::Json(path) => write!(f, "json:{path}"),
        }
    }
}
