//! Checks of a file before anything else uses it: limits, and whatever would make a descriptor impossible to write as text.
//! Everything else, such as numbers that occur twice, is found when the file is linked with its imports.

use std::collections::HashMap;

use prost_types::field_descriptor_proto::{Label, Type};
use prost_types::{DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto};

use super::names::join;
use crate::SchemaError;

/// Messages, fields, values of enums and so on, imports included.
pub const DEFINITIONS_MAX: usize = 20_000;
/// Deeper messages can't be read as text.
const DEPTH_MAX: usize = 31;
/// Each definition is kept with its full name.
const NAME_BYTES_MAX: usize = 512;

/// The messages that describe options. Another definition of them would spoil how options are read.
pub const OPTIONS: &[&str] = &[
    "google.protobuf.FileOptions",
    "google.protobuf.MessageOptions",
    "google.protobuf.FieldOptions",
    "google.protobuf.OneofOptions",
    "google.protobuf.ExtensionRangeOptions",
    "google.protobuf.EnumOptions",
    "google.protobuf.EnumValueOptions",
    "google.protobuf.ServiceOptions",
    "google.protobuf.MethodOptions",
];

/// Returns the number of definitions.
pub fn check(file: &FileDescriptorProto) -> Result<usize, SchemaError> {
    check_file(file, OPTIONS)
}

/// Like [`check`], for a file that sets no options and may therefore define their messages.
pub fn check_descriptor_file(file: &FileDescriptorProto) -> Result<usize, SchemaError> {
    check_file(file, &[])
}

fn check_file(file: &FileDescriptorProto, reserved: &'static [&'static str]) -> Result<usize, SchemaError> {
    let mut check = Check {
        definitions: 0,
        reserved,
    };
    let package = file.package();
    if !package.is_empty() {
        // A hyphen is allowed wherever a digit is.
        package
            .split('.')
            .try_for_each(|part| check.define("", &part.replace('-', "0")).map(drop))?;
        if package.len() > NAME_BYTES_MAX {
            return Err(SchemaError::new("the name of the package is too long"));
        }
    }
    check.count(file.dependency.len())?;
    for message in &file.message_type {
        if is_map_entry(message) {
            return Err(SchemaError::new(format!(
                "{} is a map entry that no map uses",
                message.name()
            )));
        }
        check.message(package, message, 1)?;
    }
    for definition in &file.enum_type {
        check.enumeration(package, definition)?;
    }
    for extension in &file.extension {
        check.extension(package, extension)?;
    }
    for service in &file.service {
        let name = check.define(package, service.name())?;
        for method in &service.method {
            check.define(&name, method.name())?;
        }
    }
    Ok(check.definitions)
}

struct Check {
    definitions: usize,
    /// Messages that the file may not define.
    reserved: &'static [&'static str],
}

impl Check {
    fn count(&mut self, definitions: usize) -> Result<(), SchemaError> {
        self.definitions += definitions;
        if self.definitions > DEFINITIONS_MAX {
            return Err(too_many());
        }
        Ok(())
    }

    /// The full name.
    fn define(&mut self, scope: &str, name: &str) -> Result<String, SchemaError> {
        self.count(1)?;
        let is_inner = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'_';
        let is_name = name.bytes().all(is_inner) && name.bytes().next().is_some_and(|byte| !byte.is_ascii_digit());
        if !is_name {
            return Err(SchemaError::new(format!("{name:?} in {scope:?} is not a name")));
        }
        let name = join(scope, name);
        if name.len() > NAME_BYTES_MAX {
            return Err(SchemaError::new(format!(
                "the name of {}… has more than {NAME_BYTES_MAX} bytes",
                &name[..64]
            )));
        }
        Ok(name)
    }

    fn message(&mut self, scope: &str, message: &DescriptorProto, depth: usize) -> Result<(), SchemaError> {
        let name = self.define(scope, message.name())?;
        if depth > DEPTH_MAX {
            return Err(SchemaError::new(format!(
                "{name} is nested in more than {DEPTH_MAX} messages"
            )));
        }
        if self.reserved.contains(&name.as_str()) {
            return Err(SchemaError::new(format!(
                "{name} is defined by google/protobuf/descriptor.proto, which needs no reference"
            )));
        }
        self.count(message.reserved_range.len() + message.reserved_name.len() + message.extension_range.len())?;
        for oneof in &message.oneof_decl {
            self.define(&name, oneof.name())?;
        }
        for field in &message.field {
            self.field(&name, field)?;
        }
        for extension in &message.extension {
            self.extension(&name, extension)?;
        }
        for definition in &message.enum_type {
            self.enumeration(&name, definition)?;
        }
        for nested in &message.nested_type {
            self.message(&name, nested, depth + 1)?;
        }
        check_hidden_messages(&name, message)
    }

    fn enumeration(&mut self, scope: &str, definition: &EnumDescriptorProto) -> Result<(), SchemaError> {
        self.define(scope, definition.name())?;
        self.count(definition.reserved_range.len() + definition.reserved_name.len())?;
        // The names of values stand beside that of their enum, not in it.
        definition
            .value
            .iter()
            .try_for_each(|value| self.define(scope, value.name()).map(drop))
    }

    fn field(&mut self, scope: &str, field: &FieldDescriptorProto) -> Result<(), SchemaError> {
        let name = self.define(scope, field.name())?;
        let is_known = |number: Option<i32>, known: fn(i32) -> bool| number.is_none_or(known);
        let has_type = field.r#type.is_some() || field.type_name.is_some();
        if !has_type
            || !is_known(field.r#type, |number| Type::try_from(number).is_ok())
            || !is_known(field.label, |number| Label::try_from(number).is_ok())
        {
            return Err(SchemaError::new(format!("{name} has an unknown type")));
        }
        if field.r#type() == Type::Bytes && !field.default_value.as_deref().is_none_or(is_escaped) {
            return Err(SchemaError::new(format!("the default of {name} is not escaped")));
        }
        Ok(())
    }

    fn extension(&mut self, scope: &str, extension: &FieldDescriptorProto) -> Result<(), SchemaError> {
        if extension.r#type() == Type::Group {
            return Err(SchemaError::new(format!(
                "the extension {} is a group",
                extension.name()
            )));
        }
        self.field(scope, extension)
    }
}

pub fn too_many() -> SchemaError {
    SchemaError::new(format!(
        "the schema has more than {DEFINITIONS_MAX} definitions with its imports"
    ))
}

/// Protobuf writes a map as a repeated message with a key and a value. The message is hidden: people write `map<…>`.
pub fn is_map_entry(message: &DescriptorProto) -> bool {
    let Some(options) = &message.options else {
        return false;
    };
    // Java's serialisers write the hidden message in their text.
    let mut written = options.uninterpreted_option.iter();
    options.map_entry()
        || written.any(|option| {
            matches!(option.name.as_slice(), [part] if part.name_part == "map_entry" && !part.is_extension)
                && option.identifier_value() == "true"
        })
}

/// Hidden messages are those of maps and groups. They are printed with their field, so there must be exactly one.
fn check_hidden_messages(name: &str, message: &DescriptorProto) -> Result<(), SchemaError> {
    let mut used: HashMap<&str, Vec<&FieldDescriptorProto>> = HashMap::new();
    for field in &message.field {
        let local = field.type_name().rsplit('.').next().unwrap_or_default();
        used.entry(local).or_default().push(field);
    }
    for nested in &message.nested_type {
        let fields = used.get(nested.name()).map_or(&[][..], Vec::as_slice);
        if is_map_entry(nested) {
            let is_used =
                matches!(fields, [field] if field.label() == Label::Repeated && field.r#type() != Type::Group);
            if !is_used || !has_key_and_value(nested) {
                return Err(SchemaError::new(format!(
                    "{name}.{} is not the entry of a map",
                    nested.name()
                )));
            }
        }
    }
    for field in message.field.iter().filter(|field| field.r#type() == Type::Group) {
        let local = field.type_name().rsplit('.').next().unwrap_or_default();
        let is_alone = used.get(local).is_some_and(|fields| fields.len() == 1);
        let is_here = message.nested_type.iter().any(|nested| nested.name() == local);
        if !is_alone || !is_here || local.to_ascii_lowercase() != field.name() {
            return Err(SchemaError::new(format!("{name}.{} is not a group", field.name())));
        }
    }
    Ok(())
}

fn has_key_and_value(entry: &DescriptorProto) -> bool {
    let [key, value] = entry.field.as_slice() else {
        return false;
    };
    let is_plain = |field: &FieldDescriptorProto| {
        field.label() != Label::Repeated && field.oneof_index.is_none() && field.r#type() != Type::Group
    };
    let is_key_type = !matches!(
        key.r#type(),
        Type::Double | Type::Float | Type::Bytes | Type::Message | Type::Group | Type::Enum
    );
    (key.name(), key.number(), value.name(), value.number()) == ("key", 1, "value", 2)
        && is_plain(key)
        && is_plain(value)
        && is_key_type
        && key.type_name.is_none()
        && entry.nested_type.is_empty()
        && entry.enum_type.is_empty()
        && entry.extension.is_empty()
}

/// Whether the text is written with the escapes of C, as the default of a field with bytes must be.
fn is_escaped(text: &str) -> bool {
    let mut rest = text.as_bytes();
    while let [byte, after @ ..] = rest {
        rest = match (byte, after) {
            (
                b'\\',
                [
                    b'a' | b'b' | b'f' | b'n' | b'r' | b't' | b'v' | b'\\' | b'?' | b'\'' | b'"',
                    after @ ..,
                ],
            ) => after,
            (b'\\', [b'0'..=b'3', b'0'..=b'7', b'0'..=b'7', after @ ..]) => after,
            (b' '..=b'~', after) if !b"\\\"".contains(byte) => after,
            _ => return false,
        };
    }
    true
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> FileDescriptorProto {
        protox_parse::parse("", text).unwrap()
    }

    #[test]
    fn sizes_are_limited() {
        let fields: String = (1..=DEFINITIONS_MAX)
            .map(|number| format!("int32 f{number} = {number};"))
            .collect();
        let deep = |depth: usize| format!("{}{}", "message A {".repeat(depth), "}".repeat(depth));
        let long = "a".repeat(NAME_BYTES_MAX);
        for text in [
            format!("syntax = \"proto3\"; message A {{ {fields} }}"),
            format!("package {long}.b;"),
            format!("package {long}; message A {{}}"),
            format!("message A{long} {{}}"),
        ] {
            assert!(check(&parse(&text)).is_err(), "{}", &text[..60]);
        }
        assert!(check(&parse(&deep(DEPTH_MAX))).is_ok());
        let mut file = parse(&deep(DEPTH_MAX));
        file.message_type = vec![DescriptorProto {
            name: Some("B".to_owned()),
            nested_type: file.message_type,
            ..Default::default()
        }];
        assert!(check(&file).is_err());
    }

    #[test]
    fn descriptors_that_no_text_could_give_are_refused() {
        let edit = |text: &str, edit: fn(&mut DescriptorProto)| {
            let mut file = parse(text);
            edit(&mut file.message_type[0]);
            file
        };
        let map = "syntax = \"proto3\"; message A { map<string, int32> m = 1; }";
        let group = "message A { optional group G = 1 {} optional bytes b = 2 [default = \"\\\\x\\0\"]; }";
        assert!(check(&parse(map)).is_ok());
        assert!(check(&parse(group)).is_ok());
        let cases = [
            edit(map, |message| message.name = Some("a b".to_owned())),
            edit(map, |message| message.name = Some(String::new())),
            edit(map, |message| message.field[0].name = Some("1".to_owned())),
            edit(map, |message| message.field.clear()),
            edit(map, |message| message.field[0].label = Some(Label::Optional.into())),
            edit(map, |message| message.nested_type[0].field.truncate(1)),
            edit(map, |message| {
                message.nested_type[0].field[0].r#type = Some(Type::Double.into())
            }),
            edit(map, |message| *message = message.nested_type.remove(0)),
            edit(group, |message| message.nested_type.clear()),
            edit(group, |message| message.field[0].name = Some("other".to_owned())),
            edit(group, |message| {
                message.field[1].default_value = Some("\\xé".to_owned())
            }),
            edit(group, |message| {
                message.field[1].default_value = Some("\\777".to_owned())
            }),
            edit(group, |message| message.field[1].r#type = Some(99)),
            edit(group, |message| message.field[1].r#type = None),
            parse("package google.protobuf; message FieldOptions {}"),
            parse("package google; message protobuf { message FileOptions {} }"),
        ];
        for (index, file) in cases.iter().enumerate() {
            assert!(check(file).is_err(), "case {index}: {file:?}");
        }
    }
}
