//! JSON Schema, drafts 4 to 2020-12, as far as schemas are compared. It isn't checked here whether JSON fits a schema.
//!
//! A schema becomes a list of nodes that name each other by their place in it; what `$ref` leads to is the same node
//! wherever it is used.

mod addresses;
mod compare;
pub mod constraints;
mod parse;
#[cfg(test)]
mod tests;

use std::collections::{BTreeSet, HashSet};
use std::ops::Index;

use indexmap::IndexMap;
use serde::de::IgnoredAny;

use crate::json::{self, Dialect, Order, Value};
use crate::{CompatibilityPolicy, PayloadError, Reference, SchemaError};

#[derive(Debug)]
pub struct JsonSchema {
    nodes: Nodes,
    text: String,
    pub title: Option<String>,
}

impl JsonSchema {
    pub fn parse(text: &str, references: &[Reference]) -> Result<JsonSchema, SchemaError> {
        let (value, documents) = read_documents(text, references)?;
        let nodes = parse::parse(&value, &documents)?;
        let title = match &value {
            Value::Object(object) => object.get("title").and_then(Value::as_str),
            _ => None,
        };
        Ok(JsonSchema {
            nodes,
            title: title.map(str::to_owned),
            text: value.to_text(Order::Kept),
        })
    }

    pub fn text(&self) -> &str {
        &self.text
    }

    pub fn normalized(&self) -> String {
        json::parse(&self.text, Dialect::Json).map_or_else(|_| self.text.clone(), |value| value.to_text(Order::Sorted))
    }

    pub fn incompatibilities(&self, older: &JsonSchema, policy: CompatibilityPolicy) -> Vec<String> {
        compare::compare(&older.nodes, &self.nodes, policy)
    }

    /// The payload is JSON itself.
    pub fn to_json(&self, payload: &[u8]) -> Result<String, PayloadError> {
        let text = std::str::from_utf8(payload).map_err(|_| PayloadError::new("the payload is not UTF-8"))?;
        check(text)?;
        Ok(text.to_owned())
    }

    pub fn from_json(&self, json: &str) -> Result<Vec<u8>, PayloadError> {
        check(json)?;
        Ok(json.as_bytes().to_vec())
    }
}

/// A referenced schema, after its name.
type Document<'a> = (&'a str, Value);

fn read_documents<'a>(text: &str, references: &'a [Reference]) -> Result<(Value, Vec<Document<'a>>), SchemaError> {
    let read = |text: &str| json::parse(text, Dialect::Json).map_err(|error| SchemaError::new(error.to_string()));
    let documents = references
        .iter()
        .map(|reference| Ok((reference.name.as_str(), read(&reference.text)?)));
    Ok((read(text)?, documents.collect::<Result<_, _>>()?))
}

fn check(text: &str) -> Result<(), PayloadError> {
    match serde_json::from_str::<IgnoredAny>(text) {
        Ok(_) => Ok(()),
        Err(error) => Err(PayloadError::new(format!("this is not JSON: {error}"))),
    }
}

#[derive(Debug, Default)]
struct Nodes {
    list: Vec<Node>,
    root: NodeId,
}

impl Index<NodeId> for Nodes {
    type Output = Node;

    fn index(&self, id: NodeId) -> &Node {
        &self.list[id.0]
    }
}

#[derive(Debug, Default, Clone, Copy, PartialEq, Eq, Hash)]
struct NodeId(usize);

#[derive(Debug)]
struct Node {
    shape: Shape,
    /// Kafka Connect writes decimals as strings or as numbers, and says so here.
    connect_bytes: bool,
}

/// What a schema is mostly about. One that is about several things is a combination of such nodes.
#[derive(Debug)]
enum Shape {
    Anything,
    Nothing,
    Null,
    Boolean,
    String(Box<Strings>),
    Number(Box<Numbers>),
    Object(Box<Objects>),
    Array(Box<Arrays>),
    /// The text of the value, with sorted attributes.
    Const(String),
    Enum(BTreeSet<String>),
    Not(NodeId),
    /// `if`, `then` and `else`, which aren't compared.
    Conditional,
    Combined(Criterion, Vec<NodeId>),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Criterion {
    All,
    Any,
    One,
}

#[derive(Debug)]
struct Strings {
    length: Limits,
    pattern: Option<String>,
}

#[derive(Debug)]
struct Numbers {
    integer: bool,
    value: Limits,
    exclusive: Limits,
    multiple_of: Option<String>,
}

#[derive(Debug)]
struct Objects {
    properties: IndexMap<String, Property>,
    required: HashSet<String>,
    patterns: Vec<(String, NodeId)>,
    rest: Rest,
    /// Names that must be there if another one is.
    dependent_names: IndexMap<String, BTreeSet<String>>,
    dependent_schemas: IndexMap<String, NodeId>,
    count: Limits,
}

#[derive(Debug, Clone, Copy)]
struct Property {
    schema: NodeId,
    has_default: bool,
}

#[derive(Debug)]
struct Arrays {
    items: Option<NodeId>,
    /// Schemas for the first items.
    first: Vec<NodeId>,
    rest: Rest,
    unique: bool,
    count: Limits,
    contains: Limits,
}

/// What an object or array allows besides what its schema names.
#[derive(Debug, Clone, Copy)]
struct Rest {
    additional: Additional,
    unevaluated: Option<NodeId>,
}

/// What else an object or array may contain.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Additional {
    Allowed,
    Refused,
    Matching(NodeId),
}

#[derive(Debug, Default, Clone, Copy)]
struct Limits {
    min: Option<f64>,
    max: Option<f64>,
}
