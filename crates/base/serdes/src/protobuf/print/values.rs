//! Options that are understood, as they are written in a file.

use prost_reflect::{DynamicMessage, Kind, MapKey, Value};

use crate::protobuf::names::Names;
use crate::protobuf::options::quoted;

/// Each option that is set, as `name = value`, by number. Those that may be set several times come several times.
pub fn statements(options: &DynamicMessage, scope: &str, names: &Names) -> Vec<String> {
    let fields = options
        .fields()
        .map(|(field, set)| (field.name().to_owned(), field.kind(), set));
    // The field says it already by being a map.
    let fields = fields.filter(|(name, _, _)| name != "map_entry");
    let extensions = options.extensions().map(|(extension, set)| {
        let name = format!("({})", names.full(extension.full_name(), scope));
        (name, extension.kind(), set)
    });
    let mut statements = Vec::new();
    for (name, kind, set) in fields.chain(extensions) {
        let values = match set {
            Value::List(values) => values.as_slice(),
            single => std::slice::from_ref(single),
        };
        statements.extend(values.iter().map(|each| format!("{name} = {}", value(each, &kind))));
    }
    statements
}

fn value(value: &Value, kind: &Kind) -> String {
    match value {
        Value::Bool(value) => value.to_string(),
        Value::I32(value) => value.to_string(),
        Value::I64(value) => value.to_string(),
        Value::U32(value) => value.to_string(),
        Value::U64(value) => value.to_string(),
        // `{:?}` keeps very large numbers short. With all digits they could not be read again.
        Value::F32(value) => format!("{value:?}").to_ascii_lowercase(),
        Value::F64(value) => format!("{value:?}").to_ascii_lowercase(),
        Value::String(value) => quoted(value.as_bytes()),
        Value::Bytes(value) => quoted(value),
        Value::EnumNumber(number) => {
            let known = kind.as_enum().and_then(|definition| definition.get_value(*number));
            known.map_or_else(|| number.to_string(), |known| known.name().to_owned())
        }
        Value::Message(value) => message(value),
        Value::List(values) => list(values.iter().map(|each| self::value(each, kind))),
        Value::Map(entries) => {
            let value_kind = kind.as_message().map(|entry| entry.map_entry_value_field().kind());
            let mut entries: Vec<_> = entries.iter().collect();
            entries.sort_unstable_by_key(|(key, _)| *key);
            list(entries.into_iter().map(|(key, value)| {
                let value = self::value(value, value_kind.as_ref().unwrap_or(kind));
                format!("{{ key: {}, value: {value} }}", map_key(key))
            }))
        }
    }
}

fn message(message: &DynamicMessage) -> String {
    let fields = message.fields().map(|(field, set)| {
        let name = match field.kind() {
            // A group has two names, and this is the one that the text format uses.
            Kind::Message(group) if field.is_group() => group.name().to_owned(),
            _ => field.name().to_owned(),
        };
        (name, field.kind(), set)
    });
    let extensions = message.extensions().map(|(extension, set)| {
        let name = format!("[{}]", extension.full_name());
        (name, extension.kind(), set)
    });
    let parts: Vec<String> = fields
        .chain(extensions)
        .map(|(name, kind, set)| format!("{name}: {}", value(set, &kind)))
        .collect();
    if parts.is_empty() {
        return "{}".to_owned();
    }
    format!("{{ {} }}", parts.join(", "))
}

fn list(values: impl Iterator<Item = String>) -> String {
    format!("[{}]", values.collect::<Vec<_>>().join(", "))
}

fn map_key(key: &MapKey) -> String {
    match key {
        MapKey::Bool(key) => key.to_string(),
        MapKey::I32(key) => key.to_string(),
        MapKey::I64(key) => key.to_string(),
        MapKey::U32(key) => key.to_string(),
        MapKey::U64(key) => key.to_string(),
        MapKey::String(key) => quoted(key.as_bytes()),
    }
}
