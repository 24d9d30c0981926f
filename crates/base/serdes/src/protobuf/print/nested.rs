//! The order of the messages within a message.
//!
//! Payloads count them, and they count the hidden ones of maps and groups, too. A hidden message has the place of its field,
//! so the visible ones must stay on the same side of it.

use std::collections::HashSet;

use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FieldDescriptorProto};

use crate::protobuf::check::is_map_entry;

pub struct Nested<'a> {
    visible: Vec<&'a DescriptorProto>,
    /// For each hidden message, how many visible ones stand before it.
    before: Vec<usize>,
    visible_taken: usize,
    hidden_taken: usize,
}

impl<'a> Nested<'a> {
    pub fn new(message: &'a DescriptorProto, is_spelled: impl Fn(&str) -> bool) -> Nested<'a> {
        let groups = message.field.iter().filter(|field| field.r#type() == Type::Group);
        let groups: HashSet<&str> = groups.map(local_type).collect();
        let mut visible = Vec::new();
        let mut before = Vec::new();
        for nested in &message.nested_type {
            if (is_map_entry(nested) && !is_spelled(nested.name())) || groups.contains(nested.name()) {
                before.push(visible.len());
            } else {
                visible.push(nested);
            }
        }
        Nested {
            visible,
            before,
            visible_taken: 0,
            hidden_taken: 0,
        }
    }

    /// What must stand before the next field with a hidden message.
    pub fn before_hidden(&mut self) -> Vec<&'a DescriptorProto> {
        let end = self.before.get(self.hidden_taken).copied().unwrap_or(0);
        self.hidden_taken += 1;
        self.take_until(end)
    }

    pub fn others(&mut self) -> Vec<&'a DescriptorProto> {
        self.take_until(self.visible.len())
    }

    fn take_until(&mut self, end: usize) -> Vec<&'a DescriptorProto> {
        let taken = self.visible.get(self.visible_taken..end).unwrap_or_default().to_vec();
        self.visible_taken += taken.len();
        taken
    }
}

/// The last part of the name of a field's type.
pub fn local_type(field: &FieldDescriptorProto) -> &str {
    field.type_name().rsplit('.').next().unwrap_or_default()
}
