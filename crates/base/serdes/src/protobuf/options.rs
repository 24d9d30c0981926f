//! Options as they stand in a file, before anybody knows what they mean.
//!
//! Confluent's registry takes files whose options come from imports that nobody registered, such as
//! `google/api/annotations.proto`. Such options can't be understood, so they are taken out of the file before it is linked,
//! and printed again as they were.

use std::collections::{HashMap, HashSet};

use prost_reflect::DescriptorPool;
use prost_types::uninterpreted_option::NamePart;
use prost_types::{
    DescriptorProto, EnumDescriptorProto, FieldDescriptorProto, FileDescriptorProto, UninterpretedOption,
};

use super::names::{join, parents};
use crate::SchemaError;

/// So many messages may lie in each other in the value of an option.
const DEPTH_MAX: usize = 32;

/// What each option is called and set to, by the full name of what it belongs to; "" is the file.
pub type OpenOptions = HashMap<String, Vec<String>>;

/// Takes out the options that nobody can understand who knows only these `extensions`, given by their full names.
pub fn take_open(file: &mut FileDescriptorProto, extensions: &HashSet<String>) -> Result<OpenOptions, SchemaError> {
    let mut walk = Walk {
        extensions,
        known: DescriptorPool::global(),
        open: HashMap::new(),
    };
    walk.file(file)?;
    Ok(walk.open)
}

struct Walk<'a> {
    extensions: &'a HashSet<String>,
    /// Describes the options that Protobuf itself defines.
    known: DescriptorPool,
    open: OpenOptions,
}

impl Walk<'_> {
    fn file(&mut self, file: &mut FileDescriptorProto) -> Result<(), SchemaError> {
        let package = file.package().to_owned();
        if let Some(options) = &mut file.options {
            self.take("", &package, "FileOptions", &mut options.uninterpreted_option)?;
        }
        for message in &mut file.message_type {
            self.message(&package, message)?;
        }
        for definition in &mut file.enum_type {
            self.enumeration(&package, definition)?;
        }
        for extension in &mut file.extension {
            self.field(&package, extension)?;
        }
        for service in &mut file.service {
            let name = join(&package, service.name());
            if let Some(options) = &mut service.options {
                self.take(&name, &name, "ServiceOptions", &mut options.uninterpreted_option)?;
            }
            for method in &mut service.method {
                let name = join(&name, method.name());
                if let Some(options) = &mut method.options {
                    self.take(&name, &name, "MethodOptions", &mut options.uninterpreted_option)?;
                }
            }
        }
        Ok(())
    }

    fn message(&mut self, scope: &str, message: &mut DescriptorProto) -> Result<(), SchemaError> {
        let name = join(scope, message.name());
        if let Some(options) = &mut message.options {
            self.take(&name, &name, "MessageOptions", &mut options.uninterpreted_option)?;
        }
        for range in &mut message.extension_range {
            // They say who may use the numbers, which concerns no reader.
            range.options = None;
        }
        for oneof in &mut message.oneof_decl {
            let name = join(&name, oneof.name());
            if let Some(options) = &mut oneof.options {
                self.take(&name, &name, "OneofOptions", &mut options.uninterpreted_option)?;
            }
        }
        for field in message.field.iter_mut().chain(&mut message.extension) {
            self.field(&name, field)?;
        }
        for definition in &mut message.enum_type {
            self.enumeration(&name, definition)?;
        }
        for nested in &mut message.nested_type {
            self.message(&name, nested)?;
        }
        Ok(())
    }

    fn field(&mut self, scope: &str, field: &mut FieldDescriptorProto) -> Result<(), SchemaError> {
        let name = join(scope, field.name());
        match &mut field.options {
            Some(options) => self.take(&name, &name, "FieldOptions", &mut options.uninterpreted_option),
            None => Ok(()),
        }
    }

    fn enumeration(&mut self, scope: &str, definition: &mut EnumDescriptorProto) -> Result<(), SchemaError> {
        let name = join(scope, definition.name());
        if let Some(options) = &mut definition.options {
            self.take(&name, &name, "EnumOptions", &mut options.uninterpreted_option)?;
        }
        for value in &mut definition.value {
            let name = join(scope, value.name());
            if let Some(options) = &mut value.options {
                self.take(&name, &name, "EnumValueOptions", &mut options.uninterpreted_option)?;
            }
        }
        Ok(())
    }

    fn take(
        &mut self,
        owner: &str,
        scope: &str,
        kind: &str,
        options: &mut Vec<UninterpretedOption>,
    ) -> Result<(), SchemaError> {
        for option in std::mem::take(options) {
            if option.aggregate_value.as_deref().is_some_and(is_too_deep) {
                return Err(SchemaError::new(format!("an option of {scope} is nested too deeply")));
            }
            if self.is_known(scope, kind, &option.name) {
                options.push(option);
            } else {
                self.open.entry(owner.to_owned()).or_default().push(written(&option));
            }
        }
        Ok(())
    }

    fn is_known(&self, scope: &str, kind: &str, name: &[NamePart]) -> bool {
        let Some(first) = name.first() else {
            return false;
        };
        let part = first.name_part.as_str();
        if !first.is_extension {
            let kind = self.known.get_message_by_name(&format!("google.protobuf.{kind}"));
            return kind.is_some_and(|kind| kind.get_field_by_name(part).is_some());
        }
        match part.strip_prefix('.') {
            Some(full) => self.extensions.contains(full),
            None => parents(scope).any(|parent| self.extensions.contains(&join(parent, part))),
        }
    }
}

/// The parser has written the value anew, with strings in double quotes and without comments.
fn is_too_deep(value: &str) -> bool {
    let mut depth = 0_usize;
    let mut deepest = 0;
    let mut is_string = false;
    let mut bytes = value.bytes();
    while let Some(byte) = bytes.next() {
        match byte {
            b'\\' if is_string => drop(bytes.next()),
            b'"' => is_string = !is_string,
            b'{' | b'<' | b'[' if !is_string => depth += 1,
            b'}' | b'>' | b']' if !is_string => depth = depth.saturating_sub(1),
            _ => {}
        }
        deepest = deepest.max(depth);
    }
    deepest > DEPTH_MAX
}

/// The option as it stands in a file, without `option` and without the semicolon.
fn written(option: &UninterpretedOption) -> String {
    let part = |part: &NamePart| {
        if part.is_extension {
            format!("({})", part.name_part)
        } else {
            part.name_part.clone()
        }
    };
    let name: Vec<String> = option.name.iter().map(part).collect();
    let value = if let Some(value) = &option.identifier_value {
        value.clone()
    } else if let Some(value) = option.positive_int_value {
        value.to_string()
    } else if let Some(value) = option.negative_int_value {
        value.to_string()
    } else if let Some(value) = option.double_value {
        format!("{value:?}")
    } else if let Some(value) = &option.string_value {
        quoted(value)
    } else {
        format!("{{ {} }}", option.aggregate_value())
    };
    format!("{} = {value}", name.join("."))
}

/// Text in quotes, with everything escaped that a file can't hold as it is.
pub fn quoted(bytes: &[u8]) -> String {
    let mut result = String::from("\"");
    for chunk in bytes.utf8_chunks() {
        for character in chunk.valid().chars() {
            match character {
                '"' | '\\' => result.extend(['\\', character]),
                '\n' => result.push_str("\\n"),
                '\t' => result.push_str("\\t"),
                '\r' => result.push_str("\\r"),
                // Only the 65 control characters of ASCII and Latin 1: all others are printable, or harmless.
                _ if character.is_control() => {
                    let mut buffer = [0; 4];
                    result.extend(character.encode_utf8(&mut buffer).bytes().map(octal));
                }
                _ => result.push(character),
            }
        }
        result.extend(chunk.invalid().iter().copied().map(octal));
    }
    result.push('"');
    result
}

fn octal(byte: u8) -> String {
    format!("\\{byte:03o}")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_options_that_nobody_knows_are_taken_out() {
        let text = r#"
            syntax = "proto3";
            package shop;
            option java_package = "a";
            option (api.version).major = -1;
            message Order {
                option (known) = "x";
                option (.shop.known) = "y";
                string id = 1 [deprecated = true, (rules).string = { min: 1 max <a: "}\"">}, unheard.of = LEGACY, (r) = 1.5];
                oneof one { option (o) = true; int32 a = 2; }
            }
            service Orders { rpc Get (Order) returns (Order) { option (api.http) = { get: "/v1" }; } }
        "#;
        let mut file = protox_parse::parse("", text).unwrap();
        let open = take_open(&mut file, &HashSet::from(["shop.known".to_owned()])).unwrap();
        let expected = [
            ("", vec!["(api.version).major = -1"]),
            (
                "shop.Order.id",
                vec![
                    r#"(rules).string = { min : 1 max < a : "}\"" > }"#,
                    "unheard.of = LEGACY",
                    "(r) = 1.5",
                ],
            ),
            ("shop.Order.one", vec!["(o) = true"]),
            ("shop.Orders.Get", vec![r#"(api.http) = { get : "/v1" }"#]),
        ];
        let expected =
            expected.map(|(owner, options)| (owner.to_owned(), options.iter().map(|o| o.to_string()).collect()));
        assert_eq!(open, OpenOptions::from(expected));
        assert_eq!(file.options.unwrap().uninterpreted_option.len(), 1);
        assert_eq!(
            file.message_type[0]
                .options
                .as_ref()
                .unwrap()
                .uninterpreted_option
                .len(),
            2
        );
    }

    #[test]
    fn values_may_not_be_too_deep() {
        let nested = |depth: usize| format!("option (a) = {{ {}{} }};", "a {".repeat(depth), "}".repeat(depth));
        let take = |text: String| take_open(&mut protox_parse::parse("", &text).unwrap(), &HashSet::new());
        assert!(take(nested(DEPTH_MAX)).is_ok());
        assert!(take(nested(DEPTH_MAX + 1)).is_err());
        assert!(take(format!("option (a) = {{ a: \"{}\" }};", "{".repeat(100))).is_ok());
    }

    #[test]
    fn text_is_quoted_so_that_it_can_be_read_again() {
        let bytes = "a\"\\\n\t\r\u{1}\u{85}ä'".bytes().chain([0xff]).collect::<Vec<_>>();
        assert_eq!(quoted(&bytes), "\"a\\\"\\\\\\n\\t\\r\\001\\302\\205ä'\\377\"");
    }
}
