//! One file of a schema, however it was written: as text, or as a `FileDescriptorProto` in base64, which is what Python's
//! and .NET's serialisers register.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use prost::Message;
use prost_types::FileDescriptorProto;

use super::similar_fields::rename_synthetic_oneofs;
use super::{hyphens, wire};
use crate::SchemaError;

/// A registry stores each schema in one record, which is usually limited to 1 MiB.
const BYTES_MAX: usize = 1 << 20;
/// Every definition needs one of these characters, so a text with more is not worth reading.
const MARKS: &[u8] = b";{,";
const MARKS_MAX: usize = 100_000;

#[derive(Debug)]
pub struct Source {
    pub file: FileDescriptorProto,
    /// The descriptor as it was registered. It may have options that [`FileDescriptorProto`] drops.
    pub registered: Option<Vec<u8>>,
}

impl Source {
    pub fn read(text: &str) -> Result<Source, SchemaError> {
        if text.len() > BYTES_MAX {
            return Err(SchemaError::new(format!(
                "the file has {} bytes; {BYTES_MAX} are allowed",
                text.len()
            )));
        }
        let trimmed = text.trim();
        let is_base64 = |byte: u8| byte.is_ascii_alphanumeric() || b"+/=".contains(&byte);
        if !trimmed.is_empty() && trimmed.bytes().all(is_base64) {
            Source::from_base64(trimmed)
        } else {
            Source::from_text(text)
        }
    }

    fn from_text(text: &str) -> Result<Source, SchemaError> {
        if text.bytes().filter(|byte| MARKS.contains(byte)).count() > MARKS_MAX {
            return Err(SchemaError::new("the file has too many definitions"));
        }
        let parsed = protox_parse::parse("", text).or_else(|error| hyphens::parse(text).ok_or(error));
        let mut file = parsed.map_err(|error| {
            if has_edition(text) {
                return SchemaError::new(EDITIONS);
            }
            let place = error.span().map_or(String::new(), |span| place(text, span.start));
            SchemaError::new(format!("{place}{error}"))
        })?;
        file.source_code_info = None;
        file.message_type.iter_mut().for_each(rename_synthetic_oneofs);
        Ok(Source { file, registered: None })
    }

    fn from_base64(text: &str) -> Result<Source, SchemaError> {
        let not_a_descriptor = |error: &dyn std::fmt::Display| {
            SchemaError::new(format!(
                "neither a .proto file nor a FileDescriptorProto in base64: {error}"
            ))
        };
        let bytes = STANDARD.decode(text).map_err(|error| not_a_descriptor(&error))?;
        let mut file = FileDescriptorProto::decode(bytes.as_slice()).map_err(|error| not_a_descriptor(&error))?;
        match file.syntax() {
            "editions" => return Err(SchemaError::new(EDITIONS)),
            "" | "proto2" => file.syntax = None,
            _ => {}
        }
        file.source_code_info = None;
        Ok(Source {
            file,
            registered: Some(bytes),
        })
    }
}

const EDITIONS: &str = "Protobuf editions are not supported: write syntax = \"proto2\" or \"proto3\"";

fn has_edition(text: &str) -> bool {
    let mut lines = text.lines().map(str::trim_start);
    lines.any(|line| {
        line.strip_prefix("edition")
            .is_some_and(|rest| rest.trim_start().starts_with('='))
    })
}

/// The line and column of a byte, as editors count them.
fn place(text: &str, byte: usize) -> String {
    let Some(before) = text.get(..byte) else {
        return String::new();
    };
    let line = before.matches('\n').count() + 1;
    let column = before.rsplit('\n').next().unwrap_or_default().chars().count() + 1;
    format!("line {line}, column {column}: ")
}

/// The numbers of a file's name, imports, sources and syntax in a `FileDescriptorProto`.
const HEADER: [u32; 6] = [1, 3, 9, 10, 11, 12];

/// The descriptor with the name, the imports and the syntax of `header`. All else remains, even what nobody here knows.
pub fn with_header(descriptor: &[u8], header: &FileDescriptorProto) -> Result<Vec<u8>, SchemaError> {
    let mut result = header.encode_to_vec();
    let mut rest = descriptor;
    while !rest.is_empty() {
        let before = rest;
        let field = wire::read(&mut rest).map_err(|error| SchemaError::new(error.to_string()))?;
        if !HEADER.contains(&field.number) {
            result.extend_from_slice(&before[..before.len() - rest.len()]);
        }
    }
    Ok(result)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn error(text: &str) -> String {
        Source::read(text).unwrap_err().to_string()
    }

    #[test]
    fn errors_name_the_cause_and_its_place() {
        let cases = [
            ("syntax = \"proto3\";\nmessage A { int32 = 1; }", "line 2, column 19: "),
            (
                "// Newest.\nedition = \"2023\";\nmessage A {}",
                "Protobuf editions are not supported",
            ),
            ("syntax = \"proto4\";", "unknown syntax 'proto4'"),
            (
                "bm90IGEgZGVzY3JpcHRvcg==",
                "neither a .proto file nor a FileDescriptorProto",
            ),
            ("abc", "neither a .proto file nor a FileDescriptorProto"),
        ];
        for (text, expected) in cases {
            assert!(error(text).contains(expected), "{text}: {}", error(text));
        }
        // A descriptor with nothing but a name.
        assert_eq!(Source::read("CgR0ZXN0\n").unwrap().file.name(), "test");
        assert!(error(&"x ".repeat(BYTES_MAX)).contains("bytes"));
        assert!(error(&";".repeat(MARKS_MAX + 1)).contains("too many definitions"));
    }

    #[test]
    fn a_descriptor_gets_another_header_and_keeps_the_rest() {
        let file = protox_parse::parse("old.proto", "package shop; import \"a.proto\"; message A {}").unwrap();
        let unknown = [file.encode_to_vec(), vec![0xa0, 0x06, 0x01]].concat();
        let header = FileDescriptorProto {
            name: Some("new.proto".to_owned()),
            ..Default::default()
        };
        let result = with_header(&unknown, &header).unwrap();
        assert!(result.ends_with(&[0xa0, 0x06, 0x01]));
        let expected = FileDescriptorProto {
            name: header.name,
            dependency: Vec::new(),
            source_code_info: None,
            ..file
        };
        assert_eq!(FileDescriptorProto::decode(result.as_slice()).unwrap(), expected);
    }
}
