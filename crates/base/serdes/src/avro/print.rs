//! Writes a schema in the order that the Java library uses, so that everybody's text for a schema becomes the same.

use std::collections::HashSet;

use super::logical::Logical;
use super::{DEPTH_MAX, Field, Kind, Name, Named, Type, TypeId, Types};
use crate::SchemaError;
use crate::json::{Object, Order, Value, java_double, write_string};

/// A type with one of these names keeps its namespace where it is used.
const TYPE_NAMES: [&str; 14] = [
    "record", "enum", "array", "map", "union", "fixed", "string", "bytes", "int", "long", "float", "double", "boolean",
    "null",
];

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Form {
    /// What a registry stores.
    Stored,
    /// Also without differences in the order of attributes and aliases.
    Normalized,
    /// One type without documentation; types inside it only by name.
    Definition,
}

pub fn print(types: &Types, form: Form) -> Result<String, SchemaError> {
    print_except(types, form, types.referred.clone())
}

/// The normalized form with the definitions of all referenced types inlined.
pub fn inlined(types: &Types) -> Result<String, SchemaError> {
    print_except(types, Form::Normalized, HashSet::new())
}

fn print_except(types: &Types, form: Form, known: HashSet<String>) -> Result<String, SchemaError> {
    let mut printer = Printer {
        types,
        form,
        known,
        out: String::new(),
        depth: 0,
        ok: true,
    };
    printer.write(types.root, None);
    if printer.ok {
        Ok(printer.out)
    } else {
        Err(SchemaError::new(format!(
            "the types are nested more than {DEPTH_MAX} deep"
        )))
    }
}

/// Two definitions of a name must agree in this.
pub fn definition(types: &Types, id: TypeId) -> String {
    let known = HashSet::new();
    let mut printer = Printer {
        types,
        form: Form::Definition,
        known,
        out: String::new(),
        depth: 0,
        ok: true,
    };
    printer.write(id, None);
    printer.out
}

struct Printer<'a> {
    types: &'a Types,
    form: Form,
    /// Full names of types that were written, and are only named from then on.
    known: HashSet<String>,
    out: String,
    depth: usize,
    /// False if the types are nested too deeply.
    ok: bool,
}

impl<'a> Printer<'a> {
    fn write(&mut self, id: TypeId, namespace: Option<&'a str>) {
        if self.depth > DEPTH_MAX {
            self.ok = false;
            return;
        }
        self.depth += 1;
        let types = self.types;
        let found = &types[id];
        match &found.kind {
            Kind::Union(union) => {
                self.out.push('[');
                for (index, branch) in union.branches.iter().enumerate() {
                    self.comma(index);
                    self.write(*branch, namespace);
                }
                self.out.push(']');
            }
            Kind::Array(inner) | Kind::Map(inner) => {
                let array = matches!(found.kind, Kind::Array(_));
                self.out.push_str(if array {
                    r#"{"type":"array","items":"#
                } else {
                    r#"{"type":"map","values":"#
                });
                self.write(*inner, namespace);
                self.attributes(&found.attributes, found.logical);
                self.out.push('}');
            }
            kind => match kind.named() {
                Some(named) => self.named(found, named, namespace),
                None if found.attributes.is_empty() => write_string(kind.word(), &mut self.out),
                None => {
                    self.out.push_str("{\"type\":");
                    write_string(kind.word(), &mut self.out);
                    self.attributes(&found.attributes, found.logical);
                    self.out.push('}');
                }
            },
        }
        self.depth -= 1;
    }

    fn named(&mut self, found: &'a Type, named: &'a Named, outer: Option<&'a str>) {
        let is_inner = self.form == Form::Definition && !self.out.is_empty();
        if !self.known.insert(named.name.full()) || is_inner {
            return write_string(&reference(&named.name, outer), &mut self.out);
        }
        let namespace = named.name.namespace.as_deref();
        self.out.push_str("{\"type\":");
        let word = if self.form == Form::Normalized && found.kind.word() == "error" {
            "record"
        } else {
            found.kind.word()
        };
        write_string(word, &mut self.out);
        self.text("name", &named.name.simple);
        if namespace != outer {
            self.text("namespace", namespace.unwrap_or_default());
        }
        match &named.doc {
            Some(doc) if self.form == Form::Stored || self.form == Form::Normalized && !doc.is_empty() => {
                self.text("doc", doc);
            }
            _ => {}
        }
        match &found.kind {
            Kind::Record(record) => {
                self.out.push_str(",\"fields\":[");
                for (index, (name, field)) in record.fields.iter().enumerate() {
                    self.comma(index);
                    self.field(name, field, namespace);
                }
                self.out.push(']');
            }
            Kind::Enum(symbols) => {
                self.list("symbols", symbols.symbols.iter().cloned().collect());
                if let Some(default) = &symbols.default {
                    self.text("default", default);
                }
            }
            Kind::Fixed(fixed) => self.out.push_str(&format!(",\"size\":{}", fixed.size)),
            _ => {}
        }
        self.attributes(&found.attributes, found.logical);
        let mut aliases: Vec<&Name> = named.aliases.iter().collect();
        if self.form == Form::Normalized {
            aliases.sort_by_key(|alias| alias.full());
        }
        self.aliases(aliases.into_iter().map(|alias| reference(alias, namespace)).collect());
        self.out.push('}');
    }

    fn field(&mut self, name: &str, field: &'a Field, namespace: Option<&'a str>) {
        self.out.push_str("{\"name\":");
        write_string(name, &mut self.out);
        self.out.push_str(",\"type\":");
        self.write(field.type_id, namespace);
        if let Some(doc) = field.doc.as_ref().filter(|_| self.form != Form::Definition) {
            self.text("doc", doc);
        }
        if let Some(default) = &field.default {
            self.out.push_str(",\"default\":");
            match (&self.types[field.type_id].kind, default) {
                // 1 and 1.0 are the same there.
                (Kind::Float | Kind::Double, Value::Number(digits)) if self.form == Form::Normalized => {
                    let number = digits.parse().ok().filter(|number: &f64| number.is_finite());
                    self.out.push_str(&number.map_or_else(|| digits.clone(), java_double));
                }
                _ => default.write(self.order(), &mut self.out),
            }
        }
        if let Some(order) = field.order {
            self.text("order", order);
        }
        let mut aliases: Vec<String> = field.aliases.iter().cloned().collect();
        if self.form == Form::Normalized {
            aliases.sort();
        }
        self.aliases(aliases);
        self.attributes(&field.attributes, None);
        self.out.push('}');
    }

    fn attributes(&mut self, attributes: &Object, logical: Option<Logical>) {
        let mut attributes: Vec<(&String, &Value)> = attributes.iter().collect();
        if self.form == Form::Normalized {
            let decimal = matches!(logical, Some(Logical::Decimal { .. }));
            let rank = |name: &str, value: &Value| match name {
                "logicalType" if logical.is_some() => 0,
                "precision" if decimal => 1,
                "scale" if decimal && *value != Value::Number("0".to_owned()) => 2,
                _ => 3,
            };
            attributes.sort_by_key(|(name, value)| (rank(name, value), *name));
        }
        for (name, value) in attributes {
            self.out.push(',');
            write_string(name, &mut self.out);
            self.out.push(':');
            value.write(self.order(), &mut self.out);
        }
    }

    fn order(&self) -> Order {
        if self.form == Form::Normalized {
            Order::Sorted
        } else {
            Order::Kept
        }
    }

    fn aliases(&mut self, aliases: Vec<String>) {
        if !aliases.is_empty() && self.form != Form::Definition {
            self.list("aliases", aliases);
        }
    }

    fn list(&mut self, name: &str, texts: Vec<String>) {
        self.out.push_str(&format!(",\"{name}\":["));
        for (index, text) in texts.iter().enumerate() {
            self.comma(index);
            write_string(text, &mut self.out);
        }
        self.out.push(']');
    }

    fn text(&mut self, name: &str, text: &str) {
        self.out.push_str(&format!(",\"{name}\":"));
        write_string(text, &mut self.out);
    }

    fn comma(&mut self, index: usize) {
        if index > 0 {
            self.out.push(',');
        }
    }
}

/// A name as it is written inside a namespace.
fn reference(name: &Name, namespace: Option<&str>) -> String {
    let inside = name.namespace.is_some() && name.namespace.as_deref() == namespace;
    if inside && !TYPE_NAMES.contains(&name.simple.as_str()) {
        name.simple.clone()
    } else {
        name.full()
    }
}
