//! Turns a schema's constraints into the document that the validator compiles.
//!
//! A missing constraint must never refuse a payload. Under `not`, `oneOf` and `if`, a subschema that matches too much
//! can make a valid payload fail, so the enclosing keyword is weakened.

use klamm_serdes::constraints::{Child, Place, Subschema};
use serde_json::{Map, Value, json};

/// The keywords under which a match can make a payload invalid.
const DISCRIMINATORS: [&str; 4] = ["not", "oneOf", "if", "contains"];
/// `regex` would compile the payload's patterns, and the others need large Unicode tables.
const UNCHECKED_FORMATS: [&str; 3] = ["regex", "idn-email", "idn-hostname"];
/// The keywords that apply to the value itself, not to one of its parts.
const IN_PLACE: [&str; 9] = [
    "$ref",
    "allOf",
    "anyOf",
    "oneOf",
    "not",
    "if",
    "then",
    "else",
    "dependentSchemas",
];

/// Removes the formats that cannot tell alternatives apart. Returns whether any format remains.
pub fn keep_discriminating_formats(subschemas: &mut [Subschema]) -> bool {
    let children = subschemas.iter().flat_map(|subschema| &subschema.children);
    let alternatives = children.filter(|child| DISCRIMINATORS.contains(&child.keyword));
    let edges = edges(subschemas, |_| true);
    let discriminates = reachable(&edges, alternatives.map(|child| child.index).collect());
    for (subschema, discriminates) in subschemas.iter_mut().zip(discriminates) {
        let format = subschema.assertions.get("format").and_then(Value::as_str);
        let is_unchecked = format.is_some_and(|format| UNCHECKED_FORMATS.contains(&format));
        subschema.is_incomplete |= discriminates && is_unchecked;
        if is_unchecked || !discriminates {
            subschema.assertions.remove("format");
        }
    }
    has_formats(subschemas)
}

pub fn has_formats(subschemas: &[Subschema]) -> bool {
    subschemas
        .iter()
        .any(|subschema| subschema.assertions.contains_key("format"))
}

/// An upper bound for the number of nested subschemas that apply to a single value.
pub fn chain_length(subschemas: &[Subschema]) -> usize {
    let edges = edges(subschemas, is_in_place);
    let parents = reversed(&edges);
    let mut unmeasured = Vec::from_iter(edges.iter().map(Vec::len));
    let mut ready = Vec::from_iter((0..edges.len()).filter(|&index| unmeasured[index] == 0));
    let mut lengths = vec![1; edges.len()];
    while let Some(index) = ready.pop() {
        for &parent in &parents[index] {
            lengths[parent] = lengths[parent].max(lengths[index] + 1);
            unmeasured[parent] -= 1;
            ready.extend((unmeasured[parent] == 0).then_some(parent));
        }
    }
    // The validator notices a cycle in its second round.
    let in_cycles = unmeasured.iter().filter(|&&count| count > 0).count();
    lengths.into_iter().max().unwrap_or(1) + 2 * in_cycles
}

pub fn document(subschemas: &[Subschema]) -> Value {
    let incomplete = (0..subschemas.len())
        .filter(|&index| subschemas[index].is_incomplete)
        .collect();
    let mut writer = Writer {
        subschemas,
        is_target: vec![false; subschemas.len()],
        matches_too_much: reachable(&reversed(&edges(subschemas, |_| true)), incomplete),
    };
    for child in subschemas.iter().flat_map(|subschema| &subschema.children) {
        writer.is_target[child.index] |= child.keyword == "$ref";
    }
    let mut root = writer.inline_or_reference(0);
    for index in (0..subschemas.len()).filter(|&index| writer.is_target[index]) {
        root["$defs"][index.to_string()] = writer.inline(index);
    }
    root
}

struct Writer<'a> {
    subschemas: &'a [Subschema],
    is_target: Vec<bool>,
    matches_too_much: Vec<bool>,
}

impl Writer<'_> {
    fn inline_or_reference(&self, index: usize) -> Value {
        if self.is_target[index] {
            json!({"$ref": address(index)})
        } else {
            self.inline(index)
        }
    }

    fn inline(&self, index: usize) -> Value {
        let subschema = &self.subschemas[index];
        if subschema.refuses_all {
            return Value::Bool(false);
        }
        let mut object = subschema.assertions.clone();
        for child in &subschema.children {
            let value = self.inline_or_reference(child.index);
            let slot = object.entry(child.keyword).or_insert(Value::Null);
            match &child.place {
                Place::Whole if child.keyword == "$ref" => *slot = address(child.index),
                Place::Whole => *slot = value,
                Place::Item => push(slot, value),
                Place::Member(name) => slot[name] = value,
            }
        }
        for child in subschema
            .children
            .iter()
            .filter(|child| self.matches_too_much[child.index])
        {
            weaken(&mut object, child);
        }
        if subschema.is_incomplete {
            allow_unevaluated(&mut object);
        }
        Value::Object(object)
    }
}

/// Rewrites the keyword of a child that matches too much.
fn weaken(object: &mut Map<String, Value>, child: &Child) {
    if is_in_place(child) {
        allow_unevaluated(object);
    }
    let alternatives = match child.keyword {
        "oneOf" => object.remove("oneOf"),
        "if" => {
            let [condition, then, otherwise] =
                ["if", "then", "else"].map(|keyword| object.remove(keyword).unwrap_or(Value::Bool(true)));
            let both = Value::from_iter([("allOf", vec![condition, then])]);
            Some(Value::from(vec![both, otherwise]))
        }
        "not" => object.remove("not").and(None),
        "contains" => object.remove("maxContains").and(None),
        _ => None,
    };
    if let Some(alternatives) = alternatives {
        push(
            object.entry("allOf").or_insert(Value::Null),
            Value::from_iter([("anyOf", alternatives)]),
        );
    }
}

/// A missing constraint may be the one that evaluates a property or an item.
fn allow_unevaluated(object: &mut Map<String, Value>) {
    object.remove("unevaluatedProperties");
    object.remove("unevaluatedItems");
}

fn push(array: &mut Value, item: Value) {
    match array {
        Value::Array(items) => items.push(item),
        _ => *array = Value::Array(vec![item]),
    }
}

fn address(index: usize) -> Value {
    format!("#/$defs/{index}").into()
}

fn is_in_place(child: &Child) -> bool {
    IN_PLACE.contains(&child.keyword)
}

/// The selected children of each subschema.
fn edges(subschemas: &[Subschema], select: fn(&Child) -> bool) -> Vec<Vec<usize>> {
    let of = |subschema: &Subschema| {
        subschema
            .children
            .iter()
            .filter(|child| select(child))
            .map(|child| child.index)
            .collect()
    };
    subschemas.iter().map(of).collect()
}

fn reversed(edges: &[Vec<usize>]) -> Vec<Vec<usize>> {
    let mut parents = vec![Vec::new(); edges.len()];
    for (parent, children) in edges.iter().enumerate() {
        children.iter().for_each(|&child| parents[child].push(parent));
    }
    parents
}

fn reachable(edges: &[Vec<usize>], mut starts: Vec<usize>) -> Vec<bool> {
    let mut reached = vec![false; edges.len()];
    while let Some(index) = starts.pop() {
        if !std::mem::replace(&mut reached[index], true) {
            starts.extend(&edges[index]);
        }
    }
    reached
}
