//! Package names with hyphens, which Kafka Connect derives from topic names. The parser rejects them, so a placeholder
//! stands in for each hyphen while the text is parsed.

use std::borrow::Cow;
use std::sync::LazyLock;

use prost::Message;
use prost_types::{DescriptorProto, FieldDescriptorProto, FileDescriptorProto};
use regex::{Captures, Regex};

const PLACEHOLDER: &str = "_0hY0_";

/// Comments, strings, numbers and names. Only names are captured.
static TOKENS: LazyLock<Regex> = LazyLock::new(|| {
    let pattern = r#"(?s)//[^\n]*|/\*.*?(?:\*/|$)|"(?:\\.|[^"\\])*"?|'(?:\\.|[^'\\])*'?|[0-9][[:word:].]*|([[:word:]][[:word:]-]*)"#;
    Regex::new(pattern).expect("the pattern is valid")
});

/// Returns `None` if the text is invalid, or has a hyphen in a name other than that of a package.
pub fn parse(text: &str) -> Option<FileDescriptorProto> {
    if text.contains(PLACEHOLDER) {
        return None;
    }
    let mut file = protox_parse::parse("", &escape(text)).ok()?;
    restore(&mut file.package);
    file.message_type.iter_mut().for_each(restore_message);
    file.extension.iter_mut().for_each(restore_field);
    for method in file.service.iter_mut().flat_map(|service| &mut service.method) {
        restore(&mut method.input_type);
        restore(&mut method.output_type);
    }
    let is_restored = !String::from_utf8_lossy(&file.encode_to_vec()).contains(PLACEHOLDER);
    is_restored.then_some(file)
}

fn escape(text: &str) -> Cow<'_, str> {
    TOKENS.replace_all(text, |token: &Captures<'_>| match token.get(1) {
        Some(name) => name.as_str().replace('-', PLACEHOLDER),
        None => token[0].to_owned(),
    })
}

fn restore_message(message: &mut DescriptorProto) {
    message.field.iter_mut().for_each(restore_field);
    message.extension.iter_mut().for_each(restore_field);
    message.nested_type.iter_mut().for_each(restore_message);
}

fn restore_field(field: &mut FieldDescriptorProto) {
    restore(&mut field.type_name);
    restore(&mut field.extendee);
}

fn restore(name: &mut Option<String>) {
    if let Some(name) = name {
        *name = name.replace(PLACEHOLDER, "-");
    }
}
