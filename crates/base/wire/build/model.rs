//! The content of the schema files: messages with their structs, fields and versions.
//!
//! Versions are already restricted: a field's versions lie within its struct's, and a struct's within its message's.
//! [`check`] checks the rules on which the generator relies and which the notation does not enforce. This module
//! depends neither on the generated Rust code (`emit_*`) nor on the notation (`parse`).

use std::collections::BTreeSet;

/// The first tag of the fields that Klamm adds to Kafka's messages. Kafka counts its tags from 0.
const OWN_TAGS_FROM: u32 = 10_000;

/// Versions from `min` to `max`, both included.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Versions {
    pub min: i16,
    pub max: i16,
}

impl Versions {
    pub fn contains(self, other: Versions) -> bool {
        self.min <= other.min && other.max <= self.max
    }
}

/// The role of a message, with its API key or record type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    Request(i16),
    Response(i16),
    RecordKey(i16),
    RecordValue(i16),
    Data,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Type {
    Bool,
    Int8,
    Int16,
    Uint16,
    Int32,
    Int64,
    Float64,
    Uuid,
    String,
    /// `bytes` and `records`, which have the same encoding.
    Bytes,
    Struct(String),
    Array(Box<Type>),
}

#[derive(Clone, Debug)]
pub enum Default {
    /// Zero, false, empty, or the struct's own default.
    Natural,
    Null,
    Number(i64),
    True,
}

#[derive(Clone, Debug)]
pub struct Field {
    pub name: String,
    pub ty: Type,
    pub versions: Versions,
    pub nullable: Option<Versions>,
    pub tag: Option<u32>,
    pub default: Default,
    /// Whether versions without the field silently drop its value. Otherwise a value other than the default is an
    /// error.
    pub ignorable: bool,
}

#[derive(Clone, Debug)]
pub struct Struct {
    pub name: String,
    pub versions: Versions,
    pub fields: Vec<Field>,
}

#[derive(Clone, Debug)]
pub struct Message {
    pub name: String,
    pub kind: Kind,
    pub versions: Versions,
    pub flexible_from: Option<i16>,
    /// The message's own struct comes first.
    pub structs: Vec<Struct>,
}

#[derive(Clone, Debug)]
pub struct Api {
    pub name: String,
    pub key: i16,
    pub versions: Versions,
    pub flexible_from: Option<i16>,
    pub latest_unstable: bool,
    pub advertised_from: i16,
}

#[derive(Debug, Default)]
pub struct Schema {
    pub apis: Vec<Api>,
    pub messages: Vec<Message>,
}

impl Message {
    pub fn find(&self, name: &str) -> Option<&Struct> {
        self.structs.iter().find(|found| found.name == name)
    }

    /// Whether a struct borrows from the frame. Only strings do; byte fields share its memory.
    pub fn borrows(&self, name: &str) -> bool {
        self.find(name)
            .is_some_and(|found| found.fields.iter().any(|field| self.type_borrows(&field.ty)))
    }

    fn type_borrows(&self, ty: &Type) -> bool {
        match ty {
            Type::String => true,
            Type::Array(item) => self.type_borrows(item),
            Type::Struct(name) => self.borrows(name),
            _ => false,
        }
    }
}

/// Converts `FetchRequest` to `fetch_request`. `KRaft` counts as one word.
pub fn snake(name: &str) -> String {
    let mut out = String::new();
    for letter in name.replace("KRaft", "Kraft").chars() {
        if letter.is_ascii_uppercase() && !out.is_empty() {
            out.push('_');
        }
        out.push(letter.to_ascii_lowercase());
    }
    out
}

/// The field's name in Rust.
pub fn field_name(name: &str) -> String {
    let name = snake(name);
    match name.as_str() {
        "type" | "match" => format!("r#{name}"),
        _ => name,
    }
}

pub fn check(schema: &Schema) -> Result<(), String> {
    let mut names = BTreeSet::new();
    for message in &schema.messages {
        if !names.insert(&message.name) {
            return Err(format!("{} is defined twice", message.name));
        }
        for found in &message.structs {
            let place = format!("{}: {}", message.name, found.name);
            if found.fields.is_empty() && found.name != message.name {
                return Err(format!("{place} has no fields"));
            }
            let mut fields = BTreeSet::new();
            let mut tags = BTreeSet::new();
            for field in &found.fields {
                let place = format!("{place}: {}", field.name);
                if !fields.insert(field_name(&field.name)) {
                    return Err(format!("{place} is defined twice"));
                }
                if field.tag.is_some_and(|tag| !tags.insert(tag)) {
                    return Err(format!("{place} has a tag that another field has"));
                }
                check_field(message, field).map_err(|what| format!("{place} {what}"))?;
            }
            if tags.range(..OWN_TAGS_FROM).zip(0..).any(|(&tag, index)| tag != index) {
                return Err(format!("{place} has gaps between its tags"));
            }
        }
    }
    Ok(())
}

fn check_field(message: &Message, field: &Field) -> Result<(), &'static str> {
    if field.tag.is_some() {
        if message.flexible_from.is_none_or(|from| field.versions.min < from) {
            return Err("is tagged in versions without tagged fields");
        }
        if field.nullable.is_some_and(|nullable| nullable != field.versions) {
            return Err("is tagged and nullable in some versions only");
        }
    }
    let nullable_type = matches!(field.ty, Type::String | Type::Bytes | Type::Array(_) | Type::Struct(_));
    if field.nullable.is_some() && !nullable_type {
        return Err("is of a type that cannot be null");
    }
    let number = matches!(
        field.ty,
        Type::Int8 | Type::Int16 | Type::Uint16 | Type::Int32 | Type::Int64
    );
    match field.default {
        Default::Number(_) if !number => Err("has a number as default, but is none"),
        Default::True if field.ty != Type::Bool => Err("has true as default, but is no bool"),
        _ => Ok(()),
    }
}
