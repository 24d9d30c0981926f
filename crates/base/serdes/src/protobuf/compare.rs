//! Whether a newer schema can read what an older one wrote, as Confluent's registry judges it.
//!
//! What matters is the wire format, where a field is only a number: new names are fine. A few rules are stricter than the
//! wire format (no message may vanish, the package must stay), others are laxer (a single value may become a list unless its
//! old field says `optional`).

use std::collections::{HashMap, HashSet};

use prost_reflect::{Cardinality, FieldDescriptor, Kind, MessageDescriptor, OneofDescriptor, Syntax};

use super::link::{Linked, is_main};
use super::similar_fields::declared;

/// Nobody reads more.
const FOUND_MAX: usize = 100;

/// Why the newer schema can't read what the older one wrote: a sentence for each reason.
pub fn incompatibilities(older: &Linked, newer: &Linked) -> Vec<String> {
    let mut comparison = Comparison::default();
    let (old, new) = (older.file.package_name(), newer.file.package_name());
    if old != new {
        comparison
            .found
            .push(format!("The package changed from {old:?} to {new:?}."));
    }
    comparison.messages(older.file.messages().collect(), newer.file.messages().collect());
    while let Some((older, newer)) = comparison.pending.pop() {
        comparison.message(&older, &newer);
    }
    comparison.found.truncate(FOUND_MAX);
    comparison.found
}

#[derive(Default)]
struct Comparison {
    found: Vec<String>,
    /// Messages of imports that a field refers to. Others are compared where they are defined.
    pending: Vec<(MessageDescriptor, MessageDescriptor)>,
    seen: HashSet<(String, String)>,
}

impl Comparison {
    fn report(&mut self, sentence: impl FnOnce() -> String) {
        if self.found.len() < FOUND_MAX {
            self.found.push(sentence());
        }
    }

    fn messages(&mut self, older: Vec<MessageDescriptor>, newer: Vec<MessageDescriptor>) {
        let newer: HashMap<&str, &MessageDescriptor> = newer.iter().map(|message| (message.name(), message)).collect();
        for old in older.iter().filter(|message| !message.is_map_entry()) {
            match newer.get(old.name()) {
                Some(new) => self.message(old, new),
                None => self.report(|| format!("The message {} was removed.", old.full_name())),
            }
        }
    }

    fn message(&mut self, older: &MessageDescriptor, newer: &MessageDescriptor) {
        for oneof in written_oneofs(newer) {
            self.joined(&oneof, older);
        }
        let names: HashSet<String> = written_oneofs(newer).map(|oneof| oneof.name().to_owned()).collect();
        for oneof in written_oneofs(older) {
            let (kept, removed): (Vec<_>, Vec<_>) = oneof
                .fields()
                .partition(|field| newer.get_field(field.number()).is_some());
            // A oneof may vanish as a whole.
            if !kept.is_empty() || names.contains(oneof.name()) {
                for field in removed {
                    self.report(|| {
                        format!(
                            "The field {} was removed from {}.",
                            declared(field.name()),
                            oneof.full_name()
                        )
                    });
                }
            }
        }
        for old in older.fields() {
            match newer.get_field(old.number()) {
                Some(new) => self.field(&old, &new),
                None if old.is_required() => {
                    self.report(|| format!("The required field {} was removed.", old.full_name()));
                }
                None => {}
            }
        }
        for new in newer.fields().filter(FieldDescriptor::is_required) {
            if older.get_field(new.number()).is_none() {
                self.report(|| format!("The required field {} was added.", new.full_name()));
            }
        }
        self.messages(older.child_messages().collect(), newer.child_messages().collect());
    }

    /// Of the fields of a oneof, only one can be set, so fields that could be set together before must not join.
    fn joined(&mut self, joined: &OneofDescriptor, older: &MessageDescriptor) {
        let before = joined.fields().filter_map(|field| older.get_field(field.number()));
        let before: Vec<(FieldDescriptor, Option<OneofDescriptor>)> =
            before.map(|field| (field.clone(), oneof(&field))).collect();
        let Some((_, first)) = before.first() else {
            return;
        };
        let excluded_each_other = first.is_some() && before.iter().all(|(_, oneof)| oneof == first);
        if before.len() > 1 && !excluded_each_other {
            let names: Vec<&str> = before.iter().map(|(field, _)| declared(field.name())).collect();
            self.report(|| {
                format!(
                    "Only one of {} can be set now, in {}.",
                    names.join(", "),
                    joined.full_name()
                )
            });
        }
    }

    fn field(&mut self, older: &FieldDescriptor, newer: &FieldDescriptor) {
        let name = declared(newer.full_name());
        if older.is_map() != newer.is_map() {
            return self.report(|| {
                format!(
                    "The field {name} {} a map.",
                    if newer.is_map() { "became" } else { "was" }
                )
            });
        }
        if !older.is_map() {
            return self.kind(name, older, newer);
        }
        if let (Kind::Message(older), Kind::Message(newer)) = (older.kind(), newer.kind()) {
            self.kind(name, &older.map_entry_key_field(), &newer.map_entry_key_field());
            self.kind(name, &older.map_entry_value_field(), &newer.map_entry_value_field());
        }
    }

    fn kind(&mut self, name: &str, older: &FieldDescriptor, newer: &FieldDescriptor) {
        let (old, new) = (older.kind(), newer.kind());
        let is_same = match (&old, &new) {
            (Kind::Message(old), Kind::Message(new)) => {
                let is_same = local_name(old) == local_name(new) && older.is_group() == newer.is_group();
                if is_same {
                    self.later(old, new);
                }
                is_same
            }
            _ => encoding(&old) == encoding(&new),
        };
        if !is_same {
            return self.report(|| format!("The type of {name} changed from {old:?} to {new:?}."));
        }
        let is_number = !matches!(old, Kind::Message(_) | Kind::String | Kind::Bytes);
        if let (Some(old), Some(new)) = (label(older), label(newer))
            && is_number
            && old != new
        {
            self.report(|| format!("The field {name} changed from {old} to {new}."));
        }
    }

    fn later(&mut self, older: &MessageDescriptor, newer: &MessageDescriptor) {
        let are_both_local = is_main(&older.parent_file()) && is_main(&newer.parent_file());
        let names = (older.full_name().to_owned(), newer.full_name().to_owned());
        if !are_both_local && self.seen.insert(names) {
            self.pending.push((older.clone(), newer.clone()));
        }
    }
}

/// Without those that the parser makes for each optional field of proto3.
fn written_oneofs(message: &MessageDescriptor) -> impl Iterator<Item = OneofDescriptor> + '_ {
    message.oneofs().filter(|oneof| !oneof.is_synthetic())
}

/// The oneof that somebody has written around the field.
fn oneof(field: &FieldDescriptor) -> Option<OneofDescriptor> {
    field.containing_oneof().filter(|oneof| !oneof.is_synthetic())
}

/// The name without the package.
fn local_name(message: &MessageDescriptor) -> &str {
    let name = message.full_name();
    let local = name
        .strip_prefix(message.package_name())
        .and_then(|rest| rest.strip_prefix('.'));
    local.unwrap_or(name)
}

/// Types with the same number here can read each other's values.
fn encoding(kind: &Kind) -> u8 {
    match kind {
        Kind::Int32 | Kind::Int64 | Kind::Uint32 | Kind::Uint64 | Kind::Bool | Kind::Enum(_) => 0,
        Kind::Sint32 | Kind::Sint64 => 1,
        Kind::String | Kind::Bytes => 2,
        Kind::Fixed32 | Kind::Sfixed32 => 3,
        Kind::Fixed64 | Kind::Sfixed64 => 4,
        Kind::Float => 5,
        Kind::Double => 6,
        Kind::Message(_) => 7,
    }
}

/// What is written before the field. Confluent's registry compares only that, so a field of proto3 without a word may
/// become `repeated`.
fn label(field: &FieldDescriptor) -> Option<&'static str> {
    if oneof(field).is_some() || field.parent_message().is_map_entry() {
        return None;
    }
    let is_proto2 = field.parent_file().syntax() == Syntax::Proto2;
    match field.cardinality() {
        Cardinality::Repeated => Some("repeated"),
        Cardinality::Required => Some("required"),
        Cardinality::Optional if is_proto2 || field.containing_oneof().is_some() => Some("optional"),
        Cardinality::Optional => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Reference;
    use crate::protobuf::link::link;
    use crate::table::rows;

    fn compare(older: &str, newer: &str) -> Vec<String> {
        let link = |text: &str| {
            // An import of the same name may have different versions, so its text comes after a bar.
            let (text, import) = text.split_once('|').unwrap_or((text, ""));
            let references = [Reference {
                name: "money.proto".to_owned(),
                text: format!("syntax = \"proto3\"; {import}"),
            }];
            let syntax = if text.contains("required") { "proto2" } else { "proto3" };
            link(&format!("syntax = \"{syntax}\"; {text}"), &references).unwrap()
        };
        incompatibilities(&link(older), &link(newer))
    }

    /// Each row has an older schema, a newer one, and what the newer one can't read of the older.
    fn check(table: &str) {
        for [older, newer, expected] in rows(table) {
            assert_eq!(compare(older, newer).join(" "), expected, "{older} -> {newer}");
        }
    }

    #[test]
    fn names_and_order_may_change_and_fields_be_added() {
        let table = r#"
            message A { int32 a = 1; } | message A { int32 b = 1; string c = 2; } |
            message A { int32 a = 1; } | message B {} message A {} |
            message A {} enum E { X = 0; } | message A {} |
            message A {} message B {} | message A {} | The message B was removed.
            message A { message B {} } | message A {} message B {} | The message A.B was removed.
            package a; message A {} | package b; message A {} | The package changed from "a" to "b".
        "#;
        check(table);
    }

    #[test]
    fn types_may_change_if_their_bytes_are_the_same() {
        let table = "
            message A { int32 a = 1; } | message A { uint64 a = 1; } |
            message A { int32 a = 1; } | enum E { X = 0; } message A { E a = 1; } |
            message A { string a = 1; } | message A { bytes a = 1; } |
            message A { fixed32 a = 1; } | message A { sfixed32 a = 1; } |
            message A { int32 a = 1; } | message A { sint32 a = 1; } | The type of A.a changed from int32 to sint32.
            message A { float a = 1; } | message A { double a = 1; } | The type of A.a changed from float to double.
            message A { B b = 1; } message B {} message C {} | message A { C b = 1; } message B {} message C {} | The type of A.b changed from B to C.
            message A { map<string, int32> m = 1; } | message A { map<string, int64> m = 1; } |
            message A { map<string, int32> m = 1; } | message A { map<string, string> m = 1; } | The type of A.m changed from int32 to string.
            message A { map<string, int32> m = 1; } | message A { string m = 1; } | The field A.m was a map.
        ";
        check(table);
    }

    #[test]
    fn labels_may_change_if_old_messages_stay_readable() {
        let table = "
            message A { int32 a = 1; } | message A { repeated int32 a = 1; } |
            message A { optional string a = 1; } | message A { repeated string a = 1; } |
            message A { optional int32 a = 1; } | message A { repeated int32 a = 1; } | The field A.a changed from optional to repeated.
            message A { required int32 a = 1; } | message A { required int32 a = 1; required int32 b = 2; } | The required field A.b was added.
            message A { required int32 a = 1; required int32 b = 2; } | message A { required int32 a = 1; } | The required field A.b was removed.
        ";
        check(table);
    }

    #[test]
    fn oneofs_must_not_join_fields_that_were_set_together() {
        let table = "
            message A { int32 a = 1; int32 b = 2; } | message A { int32 a = 1; oneof o { int32 b = 2; int32 c = 3; } } |
            message A { int32 a = 1; int32 b = 2; } | message A { oneof o { int32 a = 1; int32 b = 2; } } | Only one of a, b can be set now, in A.o.
            message A { int32 a = 1; oneof o { int32 b = 2; } } | message A { oneof p { int32 a = 1; int32 b = 2; } } | Only one of a, b can be set now, in A.p.
            message A { oneof o { int32 a = 1; } oneof p { int32 b = 2; } } | message A { oneof o { int32 a = 1; int32 b = 2; } } | Only one of a, b can be set now, in A.o.
            message A { oneof o { int32 a = 1; int32 b = 2; } } | message A { oneof o { int32 a = 1; } int32 b = 2; } |
            message A { oneof o { int32 a = 1; int32 b = 2; } } | message A { oneof p { int32 a = 1; } } | The field b was removed from A.o.
            message A { oneof o { int32 a = 1; int32 b = 2; } } | message A {} |
            message A { oneof o { int32 a = 1; } } | message A { oneof p { string a = 1; } } | The type of A.a changed from int32 to string.
        ";
        check(table);
    }

    #[test]
    fn types_of_imports_are_compared_where_a_field_uses_them() {
        let schema = |kind: &str| {
            let import = format!("package money; message Money {{ {kind} cents = 1; Money next = 2; }}");
            format!("import \"money.proto\"; message A {{ money.Money m = 1; }} |{import}")
        };
        assert_eq!(compare(&schema("int32"), &schema("int64")), [""; 0]);
        let expected = "The type of money.Money.cents changed from int32 to string.";
        assert_eq!(compare(&schema("int32"), &schema("string")), [expected]);
    }
}
