//! Reads the text of a schema into types. `check` then looks at all of them together.

use std::collections::{HashMap, HashSet};

use indexmap::{IndexMap, IndexSet};

use super::logical::Logical;
use super::{Enum, Field, Fixed, Kind, Name, Named, Record, Type, TypeId, Types, Union, check};
use crate::json::{self, Dialect, Object, Value, java_double, quoted};
use crate::{Reference, SchemaError};

/// The first types of each schema, in this order.
const PRIMITIVES: [(&str, Kind); 8] = [
    ("null", Kind::Null),
    ("boolean", Kind::Boolean),
    ("int", Kind::Int),
    ("long", Kind::Long),
    ("float", Kind::Float),
    ("double", Kind::Double),
    ("bytes", Kind::Bytes),
    ("string", Kind::String),
];

/// Attributes of a type that have a meaning of their own. In an enum `default` has one, too.
const TYPE_WORDS: [&str; 10] = [
    "doc",
    "fields",
    "items",
    "name",
    "namespace",
    "size",
    "symbols",
    "values",
    "type",
    "aliases",
];
const FIELD_WORDS: [&str; 6] = ["default", "doc", "name", "order", "type", "aliases"];

pub fn parse(text: &str, references: &[Reference]) -> Result<Types, SchemaError> {
    let list = PRIMITIVES.map(|(_, kind)| Type {
        kind,
        logical: None,
        attributes: Object::new(),
    });
    let mut parser = Parser {
        list: list.into(),
        names: HashMap::new(),
        repeated: Vec::new(),
    };
    let mut referred = HashSet::new();
    for reference in references {
        let root = parser
            .document(&reference.text)
            .map_err(|error| SchemaError::new(format!("the referenced schema {}: {error}", quoted(&reference.name))))?;
        referred.extend(parser.list[root.0].kind.named().map(|named| named.name.full()));
    }
    let first_own = parser.list.len();
    let root = parser.document(text)?;
    check::finish(
        Types {
            list: parser.list,
            root,
            referred,
            first_own,
        },
        &parser.names,
        &parser.repeated,
    )
}

struct Parser {
    list: Vec<Type>,
    /// Full names and the types that were first defined by them.
    names: HashMap<String, TypeId>,
    /// Types that were defined again, and the first ones. References often repeat each other's types.
    repeated: Vec<(TypeId, TypeId)>,
}

impl Parser {
    fn document(&mut self, text: &str) -> Result<TypeId, SchemaError> {
        let value = json::parse(text, Dialect::Avro).map_err(|error| SchemaError::new(error.to_string()))?;
        self.schema(&value, None)
    }

    fn schema(&mut self, json: &Value, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        match json {
            Value::String(name) => Ok(self.find(name, namespace)),
            Value::Object(object) => self.object(object, namespace),
            Value::Array(branches) => {
                let branches = branches
                    .iter()
                    .map(|branch| self.schema(branch, namespace))
                    .collect::<Result<_, _>>()?;
                Ok(self.add(Kind::Union(Union { branches, plain: false }), Object::new()))
            }
            other => Err(SchemaError::new(format!(
                "a type must be a name, an object or an array, not {}",
                other.kind()
            ))),
        }
    }

    fn add(&mut self, kind: Kind, attributes: Object) -> TypeId {
        let logical = Logical::of(&kind, &attributes);
        self.list.push(Type {
            kind,
            logical,
            attributes,
        });
        TypeId(self.list.len() - 1)
    }

    fn find(&mut self, name: &str, namespace: Option<&str>) -> TypeId {
        if let Some(index) = PRIMITIVES.iter().position(|(word, _)| *word == name) {
            return TypeId(index);
        }
        let full = Name::new(name, namespace).full();
        match self.names.get(&full).or_else(|| self.names.get(name)) {
            Some(id) => *id,
            None => self.add(Kind::Later(full), Object::new()),
        }
    }

    fn object(&mut self, object: &Object, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let word = match object.get("type") {
            Some(Value::String(word)) => word.as_str(),
            Some(nested) => return self.schema(nested, namespace),
            None => {
                return Err(SchemaError::new(format!(
                    "a type lacks the attribute \"type\": {}",
                    shown(object)
                )));
            }
        };
        match word {
            "record" | "error" => self.record(object, namespace),
            "enum" => self.symbols(object, namespace),
            "fixed" => self.fixed(object, namespace),
            "array" | "map" => {
                let (attribute, kind): (_, fn(TypeId) -> Kind) = if word == "array" {
                    ("items", Kind::Array)
                } else {
                    ("values", Kind::Map)
                };
                let inner = object.get(attribute).ok_or_else(|| lacks(word, attribute, object))?;
                let inner = self.schema(inner, namespace)?;
                Ok(self.add(kind(inner), attributes(object, &TYPE_WORDS)))
            }
            _ => {
                let attributes = attributes(object, &TYPE_WORDS);
                match PRIMITIVES.into_iter().find(|(name, _)| *name == word) {
                    Some((_, kind)) if !attributes.is_empty() => Ok(self.add(kind, attributes)),
                    _ => Ok(self.find(word, namespace)),
                }
            }
        }
    }

    /// The name comes first, so that the type may contain itself.
    fn define(&mut self, named: &Named) -> Result<TypeId, SchemaError> {
        let full = named.name.full();
        if PRIMITIVES.iter().any(|(word, _)| *word == full) {
            return Err(SchemaError::new(format!("{full} is reserved for a primitive type")));
        }
        let id = self.add(Kind::Later(full.clone()), Object::new());
        match self.names.get(&full) {
            Some(first) => self.repeated.push((id, *first)),
            None => {
                self.names.insert(full, id);
            }
        }
        Ok(id)
    }

    fn complete(&mut self, id: TypeId, kind: Kind, attributes: Object) -> TypeId {
        let logical = Logical::of(&kind, &attributes);
        self.list[id.0] = Type {
            kind,
            logical,
            attributes,
        };
        id
    }

    fn record(&mut self, object: &Object, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let named = named(object, namespace)?;
        let Some(Value::Array(list)) = object.get("fields") else {
            return Err(lacks("record", "fields", object));
        };
        let id = self.define(&named)?;
        let mut fields = IndexMap::with_capacity(list.len());
        for json in list {
            let (name, field) = self
                .field(json, named.name.namespace.as_deref())
                .map_err(|error| SchemaError::new(format!("in the record {}: {error}", quoted(&named.name.simple))))?;
            if fields.contains_key(&name) {
                let record = quoted(&named.name.simple);
                return Err(SchemaError::new(format!(
                    "the record {record} has two fields named {}",
                    quoted(&name)
                )));
            }
            fields.insert(name, field);
        }
        let error = object.get("type").and_then(Value::as_str) == Some("error");
        let kind = Kind::Record(Box::new(Record { named, fields, error }));
        Ok(self.complete(id, kind, attributes(object, &TYPE_WORDS)))
    }

    fn field(&mut self, json: &Value, namespace: Option<&str>) -> Result<(String, Field), SchemaError> {
        let Value::Object(object) = json else {
            return Err(SchemaError::new(format!(
                "a field must be an object, not {}",
                json.kind()
            )));
        };
        let name = text(object, "name").ok_or_else(|| lacks("field", "name", object))?;
        let json = object.get("type").ok_or_else(|| lacks("field", "type", object))?;
        let type_id = self.schema(json, namespace)?;
        let order = match text(object, "order").map(str::to_ascii_lowercase).as_deref() {
            None | Some("ascending") => None,
            Some("descending") => Some("descending"),
            Some("ignore") => Some("ignore"),
            Some(other) => return Err(SchemaError::new(format!("unknown sort order {}", quoted(other)))),
        };
        let mut default = object.get("default").cloned();
        if let (Kind::Float | Kind::Double, Some(Value::String(number))) = (&self.list[type_id.0].kind, &default)
            && let Some(number) = number.parse().ok().filter(|number: &f64| number.is_finite())
        {
            default = Some(Value::Number(java_double(number)));
        }
        let aliases = strings(object, "aliases")?.into_iter().map(str::to_owned).collect();
        let doc = text(object, "doc").map(str::to_owned);
        let attributes = attributes(object, &FIELD_WORDS);
        Ok((
            name.to_owned(),
            Field {
                type_id,
                doc,
                default,
                order,
                aliases,
                attributes,
            },
        ))
    }

    fn symbols(&mut self, object: &Object, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let named = named(object, namespace)?;
        if !object.contains_key("symbols") {
            return Err(lacks("enum", "symbols", object));
        }
        let mut symbols = IndexSet::new();
        for symbol in strings(object, "symbols")? {
            if !symbols.insert(symbol.to_owned()) {
                let name = quoted(&named.name.simple);
                return Err(SchemaError::new(format!(
                    "the enum {name} has the symbol {symbol} twice"
                )));
            }
        }
        let default = text(object, "default").map(str::to_owned);
        if let Some(default) = default.as_ref().filter(|default| !symbols.contains(*default)) {
            let name = quoted(&named.name.simple);
            return Err(SchemaError::new(format!(
                "the default {} is not a symbol of the enum {name}",
                quoted(default)
            )));
        }
        let id = self.define(&named)?;
        let mut attributes = attributes(object, &TYPE_WORDS);
        attributes.shift_remove("default");
        Ok(self.complete(
            id,
            Kind::Enum(Box::new(Enum {
                named,
                symbols,
                default,
            })),
            attributes,
        ))
    }

    fn fixed(&mut self, object: &Object, namespace: Option<&str>) -> Result<TypeId, SchemaError> {
        let named = named(object, namespace)?;
        let size = match object.get("size") {
            Some(Value::Number(digits)) => digits.parse().ok().filter(|size| *size <= i32::MAX as usize),
            _ => None,
        };
        let size = size.ok_or_else(|| lacks("fixed", "size", object))?;
        let id = self.define(&named)?;
        Ok(self.complete(
            id,
            Kind::Fixed(Box::new(Fixed { named, size })),
            attributes(object, &TYPE_WORDS),
        ))
    }
}

/// Each alias and each type inside has a copy of the namespace.
const NAME_BYTES_MAX: usize = 1024;

fn named(object: &Object, outer: Option<&str>) -> Result<Named, SchemaError> {
    let name = text(object, "name").ok_or_else(|| lacks("type", "name", object))?;
    let name = Name::new(name, text(object, "namespace").or(outer));
    if name.full().len() > NAME_BYTES_MAX {
        return Err(SchemaError::new("the full name of a type is too long"));
    }
    let aliases = strings(object, "aliases")?;
    let aliases = aliases
        .into_iter()
        .map(|alias| Name::new(alias, name.namespace.as_deref()))
        .collect();
    Ok(Named {
        name,
        aliases,
        doc: text(object, "doc").map(str::to_owned),
    })
}

fn text<'a>(object: &'a Object, attribute: &str) -> Option<&'a str> {
    object.get(attribute)?.as_str()
}

fn strings<'a>(object: &'a Object, attribute: &str) -> Result<Vec<&'a str>, SchemaError> {
    let strings = match object.get(attribute) {
        None => Some(Vec::new()),
        Some(Value::Array(items)) => items.iter().map(Value::as_str).collect(),
        Some(_) => None,
    };
    strings.ok_or_else(|| SchemaError::new(format!("{attribute:?} is not an array of strings: {}", shown(object))))
}

fn attributes(object: &Object, words: &[&str]) -> Object {
    let others = object.iter().filter(|(name, _)| !words.contains(&name.as_str()));
    others.map(|(name, value)| (name.clone(), value.clone())).collect()
}

fn lacks(what: &str, attribute: &str, object: &Object) -> SchemaError {
    SchemaError::new(format!("a {what} lacks a valid {attribute:?}: {}", shown(object)))
}

/// Whatever helps to find the object.
fn shown(object: &Object) -> String {
    match text(object, "name") {
        Some(name) => format!("it has the name {}", quoted(name)),
        None => format!(
            "it has the attributes {}",
            quoted(&object.keys().cloned().collect::<Vec<_>>().join(", "))
        ),
    }
}
