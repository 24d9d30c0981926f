//! Extracts what a JSON Schema demands of a payload, for a validator.
//!
//! Validators are stricter about schemas than registries are, and resolve references differently. So a validator never
//! sees the registered text. It gets this graph, in the keywords of draft 2020-12, without annotations or addresses.

use std::collections::{BTreeSet, HashMap, VecDeque};

use super::addresses::{Addresses, ScopedSchema};
use super::read_documents;
use crate::json::{Object, Order, Value, quoted};
use crate::{Reference, SchemaError};

/// The subschemas, keywords and values of all constraints. This also bounds the recursion of a validator's compiler.
const SIZE_MAX: usize = 50_000;
const TYPES: [&str; 7] = ["null", "boolean", "integer", "number", "string", "array", "object"];

#[derive(Debug, Default)]
pub struct Constraints {
    /// The first one is the root.
    pub subschemas: Vec<Subschema>,
    /// Why parts of the schema are missing here.
    pub omissions: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub struct Subschema {
    /// The keywords that contain no schemas.
    pub assertions: serde_json::Map<String, serde_json::Value>,
    pub children: Vec<Child>,
    /// The schema `false`.
    pub refuses_all: bool,
    /// A constraint is missing, so this subschema may match more than its author meant.
    pub is_incomplete: bool,
}

/// A subschema that a keyword contains or refers to.
#[derive(Debug)]
pub struct Child {
    pub keyword: &'static str,
    pub place: Place,
    pub index: usize,
}

/// Where a child stands in its keyword's value.
#[derive(Debug)]
pub enum Place {
    Whole,
    Item,
    Member(String),
}

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Draft {
    V4,
    V6,
    V7,
    V2019,
    V2020,
}

/// What the value of a keyword must be.
#[derive(Clone, Copy)]
enum Form {
    Schema,
    Schemas,
    NamedSchemas,
    Dependencies,
    Reference,
    Unsupported,
    Plain(fn(&serde_json::Value) -> bool),
}

const ANY: Form = Form::Plain(|_| true);
const NUMBER: Form = Form::Plain(serde_json::Value::is_number);
const COUNT: Form = Form::Plain(|value| value.as_f64().is_some_and(|count| count >= 0.0 && count.fract() == 0.0));
const TEXT: Form = Form::Plain(serde_json::Value::is_string);

/// Each keyword with the draft that introduced it.
#[rustfmt::skip]
const KEYWORDS: &[(Draft, Form, &[&str])] = &[
    (Draft::V4, Form::Plain(is_type), &["type"]),
    (Draft::V4, Form::Plain(serde_json::Value::is_array), &["enum"]),
    (Draft::V4, Form::Plain(serde_json::Value::is_boolean), &["uniqueItems"]),
    (Draft::V4, Form::Plain(is_names), &["required"]),
    (Draft::V4, Form::Plain(|value| value.as_f64() > Some(0.0)), &["multipleOf"]),
    (Draft::V4, NUMBER, &["minimum", "maximum", "exclusiveMinimum", "exclusiveMaximum"]),
    (Draft::V4, COUNT, &["minLength", "maxLength", "minItems", "maxItems", "minProperties", "maxProperties"]),
    (Draft::V4, TEXT, &["pattern", "format"]),
    (Draft::V4, Form::Schema, &["not", "items", "additionalItems", "additionalProperties"]),
    (Draft::V4, Form::Schemas, &["allOf", "anyOf", "oneOf"]),
    (Draft::V4, Form::NamedSchemas, &["properties", "patternProperties"]),
    (Draft::V4, Form::Dependencies, &["dependencies"]),
    (Draft::V4, Form::Reference, &["$ref"]),
    (Draft::V4, Form::Unsupported, &["contentEncoding", "contentMediaType", "disallow", "divisibleBy", "extends"]),
    (Draft::V6, ANY, &["const"]),
    (Draft::V6, Form::Schema, &["contains", "propertyNames"]),
    (Draft::V7, Form::Schema, &["if", "then", "else"]),
    (Draft::V2019, COUNT, &["minContains", "maxContains"]),
    (Draft::V2019, Form::Schema, &["unevaluatedItems", "unevaluatedProperties"]),
    (Draft::V2019, Form::Dependencies, &["dependentRequired", "dependentSchemas"]),
    (Draft::V2019, Form::Reference, &["$recursiveRef", "$dynamicRef"]),
    (Draft::V2020, Form::Schemas, &["prefixItems"]),
];

fn look_up(name: &str) -> Option<(Draft, Form, &'static str)> {
    KEYWORDS
        .iter()
        .find_map(|&(since, form, keywords)| Some((since, form, *keywords.iter().find(|known| **known == name)?)))
}

pub(super) enum Holds {
    Schemas,
    NamedSchemas,
    Data,
}

pub(super) fn holds(keyword: &str) -> Holds {
    match look_up(keyword) {
        Some((_, Form::Schema | Form::Schemas, _)) => Holds::Schemas,
        Some((_, Form::NamedSchemas | Form::Dependencies, _)) => Holds::NamedSchemas,
        None if matches!(keyword, "definitions" | "$defs") => Holds::NamedSchemas,
        _ => Holds::Data,
    }
}

impl Constraints {
    /// # Errors
    /// A text is not JSON.
    pub fn of(text: &str, references: &[Reference]) -> Result<Constraints, SchemaError> {
        let (main, documents) = read_documents(text, references)?;
        let mut reader = Reader {
            addresses: Addresses::new(&main, &documents),
            indexes: HashMap::new(),
            waiting: VecDeque::new(),
            current: Subschema::default(),
            omissions: BTreeSet::new(),
            size_left: SIZE_MAX,
        };
        reader.index_of(reader.addresses.root());
        let mut subschemas = Vec::new();
        while let Some(scoped) = reader.waiting.pop_front() {
            reader.read(scoped);
            subschemas.push(std::mem::take(&mut reader.current));
        }
        Ok(Constraints {
            subschemas,
            omissions: reader.omissions,
        })
    }
}

struct Reader<'a> {
    addresses: Addresses<'a>,
    /// By the subschema's place in memory.
    indexes: HashMap<*const Value, usize>,
    waiting: VecDeque<ScopedSchema<'a>>,
    current: Subschema,
    omissions: BTreeSet<String>,
    size_left: usize,
}

impl<'a> Reader<'a> {
    fn index_of(&mut self, scoped: ScopedSchema<'a>) -> usize {
        let next = self.indexes.len();
        *self.indexes.entry(scoped.value).or_insert_with(|| {
            self.waiting.push_back(self.addresses.enter(scoped));
            next
        })
    }

    fn omit(&mut self, reason: String) {
        self.current.is_incomplete = true;
        self.omissions.insert(reason);
    }

    fn read(&mut self, scoped: ScopedSchema<'a>) {
        match scoped.value {
            _ if scoped.is_meta_schema() => self.omit("a $ref to json-schema.org is not followed".to_owned()),
            Value::Bool(allows) => self.current.refuses_all = !allows,
            Value::Object(object) => match self.size_left.checked_sub(own_size(object)) {
                Some(size_left) => {
                    self.size_left = size_left;
                    self.read_keywords(object, scoped);
                }
                None => self.omit(format!(
                    "subschemas beyond the first {SIZE_MAX} keywords and values are ignored"
                )),
            },
            other => self.omit(format!("{} stands where a schema is expected", other.kind())),
        }
    }

    fn read_keywords(&mut self, object: &'a Object, scoped: ScopedSchema<'a>) {
        let draft = Draft::named(self.addresses.dialect(scoped).unwrap_or_default());
        let sole_reference = object
            .get("$ref")
            .and_then(Value::as_str)
            .filter(|_| draft < Draft::V2019);
        // An `$id` beside such a reference has no effect either, but some libraries need it to find the target.
        let outer = self.addresses.without_id(scoped);
        let ignores_id = sole_reference.is_some_and(|address| self.addresses.find(address, outer).is_ok());
        let scoped = if ignores_id { outer } else { scoped };
        for (name, value) in object {
            let Some((since, form, keyword)) = look_up(name) else {
                continue;
            };
            if sole_reference.is_some() && keyword != "$ref" {
                self.omissions
                    .insert("keywords beside $ref have no effect before draft 2019-09".to_owned());
            } else if draft < since {
                self.omit(format!("{keyword:?} needs a $schema with a newer draft"));
            } else if let Some((keyword, form)) = modernised(keyword, form, object, draft) {
                self.read_keyword(keyword, form, scoped.inside(value));
            }
        }
    }

    fn read_keyword(&mut self, keyword: &'static str, form: Form, scoped: ScopedSchema<'a>) {
        match (form, scoped.value) {
            (Form::Unsupported, _) => drop(self.omissions.insert(format!("{keyword:?} is not checked"))),
            (Form::Schema, _) => self.add_child(keyword, Place::Whole, scoped),
            (Form::Schemas, Value::Array(items)) => {
                items
                    .iter()
                    .for_each(|item| self.add_child(keyword, Place::Item, scoped.inside(item)));
            }
            (Form::NamedSchemas, Value::Object(members)) => {
                for (name, member) in members {
                    self.add_child(keyword, Place::Member(name.clone()), scoped.inside(member));
                }
            }
            (Form::Dependencies, Value::Object(members)) => {
                members
                    .iter()
                    .for_each(|(name, member)| self.add_dependency(name, scoped.inside(member)));
            }
            // Within one resource, a dynamic reference has a fixed target.
            (Form::Reference, _) if keyword != "$ref" && self.addresses.has_several_resources() => {
                self.omit(format!(
                    "{keyword} is not followed in a schema with references or nested ids"
                ));
            }
            (Form::Reference, Value::String(address)) => match self.addresses.find(address, scoped) {
                Ok(target) if self.addresses.is_ambiguous(target) => {
                    self.omit(format!(
                        "the $ref {} names different schemas in different references",
                        quoted(address)
                    ));
                }
                Ok(target) => self.add_child("$ref", Place::Whole, target),
                Err(error) => self.omit(error.to_string()),
            },
            (Form::Plain(is_valid), value) if let Some(mut plain) = plain(value).filter(is_valid) => {
                if matches!(keyword, "type" | "required") {
                    remove_duplicates(&mut plain);
                }
                self.current.assertions.insert(keyword.to_owned(), plain);
            }
            (_, value) => self.omit(format!("{keyword:?} cannot be {}", quoted(&value.to_text(Order::Kept)))),
        }
    }

    fn add_dependency(&mut self, name: &str, scoped: ScopedSchema<'a>) {
        let array = Some(scoped.value).filter(|value| matches!(value, Value::Array(_)));
        if let Some(mut names) = array.and_then(plain).filter(is_names) {
            remove_duplicates(&mut names);
            self.current
                .assertions
                .entry("dependentRequired")
                .or_insert(serde_json::Value::Null)[name] = names;
        } else {
            self.add_child("dependentSchemas", Place::Member(name.to_owned()), scoped);
        }
    }

    fn add_child(&mut self, keyword: &'static str, place: Place, scoped: ScopedSchema<'a>) {
        let index = self.index_of(scoped);
        self.current.children.push(Child { keyword, place, index });
    }
}

impl Draft {
    fn named(address: &str) -> Draft {
        let drafts = [
            ("/draft-04/", Draft::V4),
            ("/draft-06/", Draft::V6),
            ("/2019-09/", Draft::V2019),
            ("/2020-12/", Draft::V2020),
            ("json-schema.org/v1", Draft::V2020),
        ];
        let named = drafts.into_iter().find(|(name, _)| address.contains(name));
        named.map_or(Draft::V7, |(_, draft)| draft)
    }
}

/// Translates the older forms of tuples and exclusive bounds. `None` if the keyword has no effect of its own.
fn modernised(keyword: &'static str, form: Form, object: &Object, draft: Draft) -> Option<(&'static str, Form)> {
    let is_tuple = matches!(object.get("items"), Some(Value::Array(_)));
    let is_set = |flag| object.get(flag) == Some(&Value::Bool(true));
    match keyword {
        // Without its prefix, this keyword would apply to the wrong items.
        "items" if object.contains_key("prefixItems") && (is_tuple || draft < Draft::V2020) => None,
        // `minContains` may be 0.
        "contains" if object.contains_key("minContains") && draft < Draft::V2019 => None,
        "items" if is_tuple => Some(("prefixItems", Form::Schemas)),
        "additionalItems" => (is_tuple && !object.contains_key("prefixItems")).then_some(("items", form)),
        "minimum" if is_set("exclusiveMinimum") => Some(("exclusiveMinimum", form)),
        "maximum" if is_set("exclusiveMaximum") => Some(("exclusiveMaximum", form)),
        "exclusiveMinimum" | "exclusiveMaximum" if matches!(object[keyword], Value::Bool(_)) => None,
        _ => Some((keyword, form)),
    }
}

/// Annotations do not count, and each child counts as one.
fn own_size(schema: &Object) -> usize {
    let size = |(name, value): (&String, &Value)| {
        let depth = match look_up(name)?.1 {
            Form::Plain(_) => usize::MAX,
            Form::Dependencies => 2,
            _ => usize::from(matches!(value, Value::Array(_)) || matches!(holds(name), Holds::NamedSchemas)),
        };
        // A reference adds its target.
        Some(count_values(value, depth) + usize::from(name.starts_with('$')))
    };
    schema.iter().filter_map(size).sum()
}

fn count_values(value: &Value, depth: usize) -> usize {
    let inner = |value| count_values(value, depth - 1);
    1 + match value {
        Value::Array(items) if depth > 0 => items.iter().map(inner).sum(),
        Value::Object(members) if depth > 0 => members.values().map(inner).sum(),
        _ => 0,
    }
}

/// `None` for a number beyond 64-bit floating point, or for very deep nesting.
fn plain(value: &Value) -> Option<serde_json::Value> {
    serde_json::from_str(&value.to_text(Order::Kept)).ok()
}

fn remove_duplicates(names: &mut serde_json::Value) {
    if let Some(names) = names.as_array_mut() {
        let mut seen = BTreeSet::new();
        names.retain(|name| seen.insert(name.to_string()));
    }
}

fn is_names(value: &serde_json::Value) -> bool {
    value
        .as_array()
        .is_some_and(|names| names.iter().all(serde_json::Value::is_string))
}

fn is_type(value: &serde_json::Value) -> bool {
    let names = value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice);
    !names.is_empty() && names.iter().all(|name| TYPES.iter().any(|known| name == known))
}
