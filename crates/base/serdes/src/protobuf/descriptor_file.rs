//! `google/protobuf/descriptor.proto` as a schema of its own: some serialisers register every import.
//!
//! The file defines the messages that describe options, and the descriptor pool would trust those definitions when it
//! reads the file's own options. So the options are dropped. Files that import this path get the built-in version.

use prost_types::{DescriptorProto, EnumDescriptorProto, FileDescriptorProto};

use super::check::OPTIONS;
use super::names::join;
use super::source::Source;

pub fn is_descriptor_file(file: &FileDescriptorProto) -> bool {
    let mut names = file
        .message_type
        .iter()
        .map(|message| join(file.package(), message.name()));
    file.package() == "google.protobuf"
        && file.dependency.is_empty()
        && file.service.is_empty()
        && file.extension.is_empty()
        && names.any(|name| OPTIONS.contains(&name.as_str()))
}

pub fn without_options(mut file: FileDescriptorProto) -> Source {
    file.options = None;
    file.message_type.iter_mut().for_each(strip_message);
    file.enum_type.iter_mut().for_each(strip_enum);
    Source { file, registered: None }
}

fn strip_message(message: &mut DescriptorProto) {
    message.options = None;
    for field in message.field.iter_mut().chain(&mut message.extension) {
        field.options = None;
    }
    for oneof in &mut message.oneof_decl {
        oneof.options = None;
    }
    for range in &mut message.extension_range {
        range.options = None;
    }
    message.nested_type.iter_mut().for_each(strip_message);
    message.enum_type.iter_mut().for_each(strip_enum);
}

fn strip_enum(definition: &mut EnumDescriptorProto) {
    definition.options = None;
    for value in &mut definition.value {
        value.options = None;
    }
}
