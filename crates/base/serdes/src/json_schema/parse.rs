//! Turns the text of a schema into nodes, one for each schema inside it. Nothing recurses: what is inside a schema waits
//! in a queue.

use std::collections::{BTreeSet, HashMap, HashSet, VecDeque};

use indexmap::IndexMap;

use super::addresses::{Addresses, ScopedSchema};
use super::{
    Additional, Arrays, Criterion, Limits, Node, NodeId, Nodes, Numbers, Objects, Property, Rest, Shape, Strings,
};
use crate::SchemaError;
use crate::json::{Object, Order, Value, quoted};

/// How many times a `$ref` may lead to another one.
const REFERENCES_MAX: usize = 100;

const NUMBER_WORDS: &[&str] = &[
    "minimum",
    "maximum",
    "exclusiveMinimum",
    "exclusiveMaximum",
    "multipleOf",
];
const STRING_WORDS: &[&str] = &["minLength", "maxLength", "pattern"];
const ARRAY_WORDS: &[&str] = &[
    "items",
    "additionalItems",
    "minItems",
    "maxItems",
    "uniqueItems",
    "contains",
    "prefixItems",
    "unevaluatedItems",
];
const OBJECT_WORDS: &[&str] = &[
    "properties",
    "required",
    "minProperties",
    "maxProperties",
    "dependencies",
    "patternProperties",
    "additionalProperties",
    "propertyNames",
    "dependentRequired",
    "dependentSchemas",
    "unevaluatedProperties",
];
/// Words that only a newer draft knows. The others ignore them.
const MODERN_WORDS: &[&str] = &[
    "prefixItems",
    "unevaluatedItems",
    "dependentRequired",
    "dependentSchemas",
    "unevaluatedProperties",
    "$dynamicRef",
];
/// Words that don't limit what fits a schema.
const ANNOTATIONS: &[&str] = &[
    "$ref",
    "$dynamicRef",
    "$id",
    "$schema",
    "$anchor",
    "$defs",
    "definitions",
    "$comment",
    "title",
    "description",
    "default",
    "examples",
    "deprecated",
    "readOnly",
    "writeOnly",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Draft {
    Four,
    Seven,
    /// 2019-09 and 2020-12, where a `$ref` may stand beside other words.
    Modern,
}

pub fn parse(main: &Value, references: &[(&str, Value)]) -> Result<Nodes, SchemaError> {
    let addresses = Addresses::new(main, references);
    let draft = match main {
        Value::Object(object) => draft(object),
        _ => Draft::Seven,
    };
    let root = addresses.root();
    let mut parser = Parser {
        addresses,
        draft,
        nodes: Nodes::default(),
        known: HashMap::new(),
        waiting: VecDeque::new(),
    };
    parser.nodes.root = parser.schema(root)?;
    while let Some((id, scoped)) = parser.waiting.pop_front() {
        parser.nodes.list[id.0] = parser.node(scoped)?;
    }
    Ok(parser.nodes)
}

fn draft(object: &Object) -> Draft {
    let address = object.get("$schema").and_then(Value::as_str).unwrap_or_default();
    if address.contains("/draft-04/") {
        Draft::Four
    } else if address.contains("/2019-09/") || address.contains("/2020-12/") {
        Draft::Modern
    } else {
        Draft::Seven
    }
}

struct Parser<'a> {
    addresses: Addresses<'a>,
    draft: Draft,
    nodes: Nodes,
    /// The nodes of the schemas that were seen, by their place in memory.
    known: HashMap<*const Value, NodeId>,
    waiting: VecDeque<(NodeId, ScopedSchema<'a>)>,
}

impl<'a> Parser<'a> {
    /// The node of a schema, or of the one to which it refers. It is made later.
    fn schema(&mut self, scoped: ScopedSchema<'a>) -> Result<NodeId, SchemaError> {
        let mut scoped = self.addresses.enter(scoped);
        for _ in 0..REFERENCES_MAX {
            let Some(reference) = self.only_reference(scoped.value) else {
                if let Some(id) = self.known.get(&std::ptr::from_ref(scoped.value)) {
                    return Ok(*id);
                }
                let id = self.add(Shape::Anything);
                self.known.insert(scoped.value, id);
                self.waiting.push_back((id, scoped));
                return Ok(id);
            };
            scoped = self.addresses.find(reference, scoped)?;
        }
        Err(SchemaError::new("a $ref is circular"))
    }

    /// The `$ref` of a schema that says nothing else, or whose other words don't count.
    fn only_reference(&self, value: &'a Value) -> Option<&'a str> {
        let Value::Object(object) = value else { return None };
        let others = || object.keys().any(|word| !ANNOTATIONS.contains(&word.as_str()));
        match self.reference(object) {
            Some(_) if self.draft == Draft::Modern && others() => None,
            reference => reference,
        }
    }

    fn reference(&self, object: &'a Object) -> Option<&'a str> {
        let dynamic = || object.get("$dynamicRef").filter(|_| self.draft == Draft::Modern);
        object.get("$ref").or_else(dynamic)?.as_str()
    }

    fn add(&mut self, shape: Shape) -> NodeId {
        self.nodes.list.push(Node {
            shape,
            connect_bytes: false,
        });
        NodeId(self.nodes.list.len() - 1)
    }

    fn node(&mut self, scoped: ScopedSchema<'a>) -> Result<Node, SchemaError> {
        let object = match scoped.value {
            Value::Object(object) => object,
            Value::Bool(true) => {
                return Ok(Node {
                    shape: Shape::Anything,
                    connect_bytes: false,
                });
            }
            Value::Bool(false) => {
                return Ok(Node {
                    shape: Shape::Nothing,
                    connect_bytes: false,
                });
            }
            other => {
                let kind = other.kind();
                return Err(SchemaError::new(format!(
                    "a schema must be an object or a boolean, not {kind}"
                )));
            }
        };
        let mut shapes = self.combined(object, scoped)?;
        if let Some(values) = object.get("enum") {
            shapes.push(Shape::Enum(
                array("enum", values)?
                    .iter()
                    .map(|value| value.to_text(Order::Sorted))
                    .collect(),
            ));
        }
        if let Some(value) = object.get("const").filter(|_| self.draft > Draft::Four) {
            shapes.push(Shape::Const(value.to_text(Order::Sorted)));
        }
        shapes.extend(self.types(object, scoped)?);
        if self.draft > Draft::Four && ["if", "then", "else"].iter().any(|word| object.contains_key(*word)) {
            shapes.push(Shape::Conditional);
        }
        let mut members = Vec::new();
        if let Some(reference) = self.reference(object) {
            let target = self.addresses.find(reference, scoped)?;
            members.push(self.schema(target)?);
        }
        let shape = if members.is_empty() && shapes.len() < 2 {
            shapes.pop().unwrap_or(Shape::Anything)
        } else {
            members.extend(shapes.into_iter().map(|shape| self.add(shape)));
            Shape::Combined(Criterion::All, members)
        };
        Ok(Node {
            shape,
            connect_bytes: object.get("connect.type").and_then(Value::as_str) == Some("bytes"),
        })
    }

    fn combined(&mut self, object: &'a Object, scoped: ScopedSchema<'a>) -> Result<Vec<Shape>, SchemaError> {
        let mut shapes = Vec::new();
        for (word, criterion) in [
            ("allOf", Criterion::All),
            ("anyOf", Criterion::Any),
            ("oneOf", Criterion::One),
        ] {
            let Some(schemas) = object.get(word) else { continue };
            let mut seen = HashSet::new();
            let mut members = Vec::new();
            for schema in array(word, schemas)? {
                if seen.insert(schema.to_text(Order::Sorted)) {
                    members.push(self.schema(scoped.inside(schema))?);
                }
            }
            shapes.push(Shape::Combined(criterion, members));
        }
        if let Some(schema) = object.get("not") {
            shapes.push(Shape::Not(self.schema(scoped.inside(schema))?));
        }
        Ok(shapes)
    }

    /// What `type` says. Words about a type count without it, too.
    fn types(&mut self, object: &'a Object, scoped: ScopedSchema<'a>) -> Result<Vec<Shape>, SchemaError> {
        let mut names = match object.get("type") {
            None => Vec::new(),
            Some(Value::String(name)) => vec![name.as_str()],
            Some(names) => strings("type", names)?,
        };
        // Each one gets a copy of what is said about it.
        names.sort_unstable();
        names.dedup();
        let mut shapes = Vec::new();
        for name in &names {
            shapes.push(match *name {
                "null" => Shape::Null,
                "boolean" => Shape::Boolean,
                "string" => string(object)?,
                "number" | "integer" => number(object, *name == "integer")?,
                "array" => self.array(object, scoped)?,
                "object" => self.object(object, scoped)?,
                other => return Err(SchemaError::new(format!("there is no type {}", quoted(other)))),
            });
        }
        if let Some(Value::Array(_)) = object.get("type") {
            shapes = vec![Shape::Combined(
                Criterion::Any,
                shapes.into_iter().map(|shape| self.add(shape)).collect(),
            )];
        }
        let has_any = |words: &[&str]| {
            let known = words
                .iter()
                .filter(|word| self.draft == Draft::Modern || !MODERN_WORDS.contains(word));
            known.into_iter().any(|word| object.contains_key(*word))
        };
        let format = self.draft < Draft::Modern && object.contains_key("format");
        let (has_array, has_object) = (has_any(ARRAY_WORDS), has_any(OBJECT_WORDS));
        if has_array && !names.contains(&"array") {
            shapes.push(self.array(object, scoped)?);
        }
        if has_object && !names.contains(&"object") {
            shapes.push(self.object(object, scoped)?);
        }
        let is_number = names.contains(&"number") || names.contains(&"integer");
        if NUMBER_WORDS.iter().any(|word| object.contains_key(*word)) && !is_number {
            shapes.push(number(object, false)?);
        }
        if (format || STRING_WORDS.iter().any(|word| object.contains_key(*word))) && !names.contains(&"string") {
            shapes.push(string(object)?);
        }
        Ok(shapes)
    }

    fn object(&mut self, object: &'a Object, scoped: ScopedSchema<'a>) -> Result<Shape, SchemaError> {
        let modern = self.draft == Draft::Modern;
        let mut properties = IndexMap::new();
        for (name, schema) in entries(object, "properties")? {
            let has_default = matches!(schema, Value::Object(schema) if schema.contains_key("default"));
            let schema = self.schema(scoped.inside(schema))?;
            properties.insert(name.clone(), Property { schema, has_default });
        }
        let mut patterns = Vec::new();
        for (pattern, schema) in entries(object, "patternProperties")? {
            patterns.push((pattern.clone(), self.schema(scoped.inside(schema))?));
        }
        let (mut dependent_names, mut dependent_schemas) = (IndexMap::new(), IndexMap::new());
        let words: &[&str] = if modern {
            &["dependentRequired", "dependentSchemas"]
        } else {
            &["dependencies"]
        };
        for word in words {
            for (name, dependent) in entries(object, word)? {
                if let Value::Array(_) = dependent {
                    let names: BTreeSet<String> = strings(word, dependent)?.into_iter().map(str::to_owned).collect();
                    dependent_names.insert(name.clone(), names);
                } else {
                    dependent_schemas.insert(name.clone(), self.schema(scoped.inside(dependent))?);
                }
            }
        }
        let required = object
            .get("required")
            .map_or(Ok(Vec::new()), |names| strings("required", names))?;
        Ok(Shape::Object(Box::new(Objects {
            properties,
            required: required.into_iter().map(str::to_owned).collect(),
            patterns,
            rest: Rest {
                additional: self.additional(object.get("additionalProperties"), scoped)?,
                unevaluated: self.optional(object.get("unevaluatedProperties").filter(|_| modern), scoped)?,
            },
            dependent_names,
            dependent_schemas,
            count: limits(object, "minProperties", "maxProperties")?,
        })))
    }

    fn array(&mut self, object: &'a Object, scoped: ScopedSchema<'a>) -> Result<Shape, SchemaError> {
        let modern = self.draft == Draft::Modern;
        let mut items = object.get("items");
        let mut additional = object.get("additionalItems");
        let first = match (object.get("prefixItems").filter(|_| modern), items) {
            (Some(first), _) => {
                // There, `items` is for those after the first ones.
                additional = items.take();
                array("prefixItems", first)?
            }
            (None, Some(Value::Array(first))) => {
                items = None;
                first.as_slice()
            }
            (None, Some(Value::Bool(_))) if modern => {
                additional = items.take();
                &[]
            }
            _ => &[],
        };
        let first = first
            .iter()
            .map(|schema| self.schema(scoped.inside(schema)))
            .collect::<Result<_, _>>()?;
        let mut contains = limits(object, "minContains", "maxContains")?;
        if modern && object.contains_key("contains") {
            contains.min = contains.min.or(Some(1.0));
        }
        Ok(Shape::Array(Box::new(Arrays {
            items: self.optional(items, scoped)?,
            first,
            rest: Rest {
                additional: self.additional(additional, scoped)?,
                unevaluated: self.optional(object.get("unevaluatedItems").filter(|_| modern), scoped)?,
            },
            unique: object.get("uniqueItems") == Some(&Value::Bool(true)),
            count: limits(object, "minItems", "maxItems")?,
            contains,
        })))
    }

    fn optional(&mut self, schema: Option<&'a Value>, scoped: ScopedSchema<'a>) -> Result<Option<NodeId>, SchemaError> {
        schema.map(|schema| self.schema(scoped.inside(schema))).transpose()
    }

    fn additional(&mut self, schema: Option<&'a Value>, scoped: ScopedSchema<'a>) -> Result<Additional, SchemaError> {
        Ok(match schema {
            None | Some(Value::Bool(true)) => Additional::Allowed,
            Some(Value::Bool(false)) => Additional::Refused,
            Some(schema) => Additional::Matching(self.schema(scoped.inside(schema))?),
        })
    }
}

fn string(object: &Object) -> Result<Shape, SchemaError> {
    let pattern = match object.get("pattern") {
        None => None,
        Some(Value::String(pattern)) => Some(pattern.clone()),
        Some(other) => return Err(wrong("pattern", "a string", other)),
    };
    Ok(Shape::String(Box::new(Strings {
        length: limits(object, "minLength", "maxLength")?,
        pattern,
    })))
}

fn number(object: &Object, integer: bool) -> Result<Shape, SchemaError> {
    let multiple_of = match object.get("multipleOf") {
        None => None,
        Some(Value::Number(digits)) if digits.parse().is_ok_and(|number: f64| number > 0.0) => Some(digits.clone()),
        Some(other) => return Err(wrong("multipleOf", "a number above 0", other)),
    };
    let value = limits(object, "minimum", "maximum")?;
    let exclusive = limits(object, "exclusiveMinimum", "exclusiveMaximum")?;
    Ok(Shape::Number(Box::new(Numbers {
        integer,
        value,
        exclusive,
        multiple_of,
    })))
}

fn limits(object: &Object, min: &str, max: &str) -> Result<Limits, SchemaError> {
    let limit = |word| match object.get(word) {
        // In draft 4, `exclusiveMinimum` is true or false and isn't compared.
        None | Some(Value::Bool(_)) => Ok(None),
        Some(Value::Number(digits)) => Ok(digits.parse().ok()),
        Some(other) => Err(wrong(word, "a number", other)),
    };
    Ok(Limits {
        min: limit(min)?,
        max: limit(max)?,
    })
}

fn array<'a>(word: &str, value: &'a Value) -> Result<&'a [Value], SchemaError> {
    match value {
        Value::Array(items) => Ok(items),
        other => Err(wrong(word, "an array", other)),
    }
}

fn strings<'a>(word: &str, value: &'a Value) -> Result<Vec<&'a str>, SchemaError> {
    let strings = array(word, value)?
        .iter()
        .map(|item| item.as_str().ok_or_else(|| wrong(word, "strings", item)));
    strings.collect()
}

fn entries<'a>(
    object: &'a Object,
    word: &str,
) -> Result<impl Iterator<Item = (&'a String, &'a Value)> + use<'a>, SchemaError> {
    let entries = match object.get(word) {
        None => None,
        Some(Value::Object(entries)) => Some(entries),
        Some(other) => return Err(wrong(word, "an object", other)),
    };
    Ok(entries.into_iter().flatten())
}

fn wrong(word: &str, expected: &str, found: &Value) -> SchemaError {
    SchemaError::new(format!("{word:?} must be {expected}, not {}", found.kind()))
}
