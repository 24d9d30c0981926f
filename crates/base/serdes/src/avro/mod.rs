//! Avro schemas. A schema becomes a list of types that name each other by their place in it, so that a record may contain
//! itself.

mod check;
mod compare;
mod input;
mod logical;
mod parse;
mod print;
mod read;
#[cfg(test)]
mod tests;
mod validate;
mod write;

use std::collections::HashSet;
use std::ops::Index;

use indexmap::{IndexMap, IndexSet};

use crate::json::{Object, Value};
use crate::{Meter, PayloadError, Reference, SchemaError, varint};
use logical::Logical;

/// How deep types, or the values of a payload, may be nested.
const DEPTH_MAX: usize = 256;

#[derive(Debug)]
pub struct AvroSchema {
    types: Types,
    text: String,
}

impl AvroSchema {
    pub fn parse(text: &str, references: &[Reference]) -> Result<AvroSchema, SchemaError> {
        let types = parse::parse(text, references)?;
        let text = print::print(&types, print::Form::Stored)?;
        Ok(AvroSchema { types, text })
    }

    pub fn validate(&self) -> Result<(), SchemaError> {
        check::validate(&self.types)
    }

    pub fn inlined(&self) -> String {
        print::inlined(&self.types).unwrap_or_else(|_| self.normalized())
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn normalized(&self) -> String {
        print::print(&self.types, print::Form::Normalized).unwrap_or_else(|_| self.text.clone())
    }

    pub fn incompatibilities(&self, older: &AvroSchema) -> Vec<String> {
        compare::compare(&self.types, &older.types)
    }

    pub fn to_json(&self, payload: &[u8]) -> Result<String, PayloadError> {
        match read::read(&self.types, payload) {
            Err(_) if self.types.is_raw_bytes() => {
                let mut with_length = Vec::new();
                varint::write(payload.len() as i64, &mut with_length);
                with_length.extend(payload);
                read::read(&self.types, &with_length)
            }
            result => result,
        }
    }

    pub fn from_json(&self, json: &str) -> Result<Vec<u8>, PayloadError> {
        write::write(&self.types, json)
    }

    pub fn from_standard_json(&self, json: &str, bytes_max: usize) -> Result<Vec<u8>, PayloadError> {
        write::write_standard(&self.types, json, bytes_max)
    }

    pub fn validate_payload(&self, payload: &[u8], meter: &Meter<'_>) -> Result<(), PayloadError> {
        Ok(validate::validate(&self.types, payload, meter)?)
    }

    pub fn record_name(&self) -> Option<String> {
        let kind = &self.types[self.types.root].kind;
        (!matches!(kind, Kind::Union(_))).then(|| kind.branch_name())
    }
}

#[derive(Debug)]
struct Types {
    list: Vec<Type>,
    root: TypeId,
    /// The names of the schemas that this one refers to: it doesn't define them again.
    referred: HashSet<String>,
    /// The types before this index are primitives or come from references.
    first_own: usize,
}

impl Types {
    /// For the schema `"bytes"`, Confluent's serialisers write the bytes without their length.
    fn is_raw_bytes(&self) -> bool {
        matches!(self[self.root].kind, Kind::Bytes)
    }
}

impl Index<TypeId> for Types {
    type Output = Type;

    fn index(&self, id: TypeId) -> &Type {
        &self.list[id.0]
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
struct TypeId(usize);

#[derive(Debug)]
struct Type {
    kind: Kind,
    logical: Option<Logical>,
    /// What a schema says besides; `logicalType` is among it.
    attributes: Object,
}

#[derive(Debug)]
enum Kind {
    Null,
    Boolean,
    Int,
    Long,
    Float,
    Double,
    Bytes,
    String,
    Array(TypeId),
    Map(TypeId),
    Union(Union),
    Record(Box<Record>),
    Enum(Box<Enum>),
    Fixed(Box<Fixed>),
    /// A full name that is defined further down; only while a schema is parsed.
    Later(String),
}

impl Kind {
    /// The word in a schema.
    fn word(&self) -> &'static str {
        match self {
            Kind::Null => "null",
            Kind::Boolean => "boolean",
            Kind::Int => "int",
            Kind::Long => "long",
            Kind::Float => "float",
            Kind::Double => "double",
            Kind::Bytes => "bytes",
            Kind::String => "string",
            Kind::Array(_) => "array",
            Kind::Map(_) => "map",
            Kind::Union(_) => "union",
            Kind::Record(record) if record.error => "error",
            Kind::Record(_) => "record",
            Kind::Enum(_) => "enum",
            Kind::Fixed(_) => "fixed",
            Kind::Later(_) => "unknown",
        }
    }

    fn named(&self) -> Option<&Named> {
        match self {
            Kind::Record(record) => Some(&record.named),
            Kind::Enum(symbols) => Some(&symbols.named),
            Kind::Fixed(fixed) => Some(&fixed.named),
            _ => None,
        }
    }

    /// How a union tells its branches apart: the full name, or the word.
    fn branch_name(&self) -> String {
        self.named()
            .map_or_else(|| self.word().to_owned(), |named| named.name.full())
    }
}

#[derive(Debug)]
struct Union {
    branches: Vec<TypeId>,
    /// Whether a value in JSON shows which branch it belongs to.
    plain: bool,
}

#[derive(Debug)]
struct Named {
    name: Name,
    aliases: IndexSet<Name>,
    doc: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Name {
    namespace: Option<String>,
    simple: String,
}

impl Name {
    /// A name with a dot brings its own namespace.
    fn new(name: &str, namespace: Option<&str>) -> Name {
        let (namespace, simple) = name
            .rsplit_once('.')
            .map_or((namespace, name), |(space, name)| (Some(space), name));
        Name {
            namespace: namespace.filter(|space| !space.is_empty()).map(str::to_owned),
            simple: simple.to_owned(),
        }
    }

    fn full(&self) -> String {
        match &self.namespace {
            Some(namespace) => format!("{namespace}.{}", self.simple),
            None => self.simple.clone(),
        }
    }
}

#[derive(Debug)]
struct Record {
    named: Named,
    fields: IndexMap<String, Field>,
    error: bool,
}

#[derive(Debug)]
struct Field {
    type_id: TypeId,
    doc: Option<String>,
    default: Option<Value>,
    /// How records are sorted by this field; none if ascending.
    order: Option<&'static str>,
    aliases: IndexSet<String>,
    attributes: Object,
}

#[derive(Debug)]
struct Enum {
    named: Named,
    symbols: IndexSet<String>,
    default: Option<String>,
}

#[derive(Debug)]
struct Fixed {
    named: Named,
    size: usize,
}
