//! Finds what a `$ref` leads to. Nothing is fetched: schemas at other addresses come as references.

use std::collections::{HashMap, HashSet};

use percent_encoding::percent_decode_str;

use super::constraints::{Holds, holds};
use crate::SchemaError;
use crate::json::{Value, quoted};

/// What the schemas of JSON Schema itself allow is not compared.
static ANYTHING: Value = Value::Bool(true);

/// A schema together with the document part in which its own references are looked up.
#[derive(Debug, Clone, Copy)]
pub struct ScopedSchema<'a> {
    pub value: &'a Value,
    resource: usize,
}

impl<'a> ScopedSchema<'a> {
    pub fn is_meta_schema(self) -> bool {
        std::ptr::eq(self.value, &ANYTHING)
    }

    pub fn inside(self, value: &'a Value) -> ScopedSchema<'a> {
        ScopedSchema {
            value,
            resource: self.resource,
        }
    }
}

/// A document, or a part of one that has an address of its own.
struct Resource<'a> {
    root: &'a Value,
    address: String,
    /// The resource of the whole document.
    document: usize,
    /// The enclosing resource, or this one for a whole document.
    outer: usize,
    anchors: HashMap<&'a str, &'a Value>,
}

pub struct Addresses<'a> {
    resources: Vec<Resource<'a>>,
    by_address: HashMap<String, usize>,
    /// The resources that begin inside others.
    by_value: HashMap<*const Value, usize>,
    /// The documents whose name was given twice.
    ambiguous: HashSet<usize>,
}

impl<'a> Addresses<'a> {
    pub fn new(main: &'a Value, references: &'a [(&str, Value)]) -> Addresses<'a> {
        let mut addresses = Addresses {
            resources: Vec::new(),
            by_address: HashMap::new(),
            by_value: HashMap::new(),
            ambiguous: HashSet::new(),
        };
        addresses.add_document(main, "");
        let base = addresses.resources[0].address.clone();
        let mut by_name = HashMap::new();
        for (name, value) in references {
            let index = addresses.resources.len();
            let first = *by_name.entry(name).or_insert(index);
            if first != index {
                addresses.ambiguous.insert(first);
                continue;
            }
            addresses.add_document(value, &join(&base, name));
            addresses.by_address.insert(join("", name), index);
        }
        addresses
    }

    pub fn root(&self) -> ScopedSchema<'a> {
        ScopedSchema {
            value: self.resources[0].root,
            resource: 0,
        }
    }

    /// The `$schema` of the schema's resource, or else of its document, or else of the main document.
    pub fn dialect(&self, scoped: ScopedSchema<'a>) -> Option<&'a str> {
        let scopes = [scoped.resource, self.resources[scoped.resource].document, 0];
        scopes
            .into_iter()
            .find_map(|scope| text(self.resources[scope].root, "$schema"))
    }

    pub fn is_ambiguous(&self, scoped: ScopedSchema<'a>) -> bool {
        self.ambiguous.contains(&self.resources[scoped.resource].document)
    }

    /// The same schema, as if it had no `$id`.
    pub fn without_id(&self, scoped: ScopedSchema<'a>) -> ScopedSchema<'a> {
        let own = self.by_value.get(&std::ptr::from_ref(scoped.value));
        ScopedSchema {
            value: scoped.value,
            resource: own.map_or(scoped.resource, |&own| self.resources[own].outer),
        }
    }

    pub fn has_several_resources(&self) -> bool {
        self.resources.len() > 1
    }

    /// The same schema. If the schema begins a resource of its own, that resource becomes its scope.
    pub fn enter(&self, scoped: ScopedSchema<'a>) -> ScopedSchema<'a> {
        let resource = self
            .by_value
            .get(&std::ptr::from_ref(scoped.value))
            .copied()
            .unwrap_or(scoped.resource);
        ScopedSchema {
            value: scoped.value,
            resource,
        }
    }

    pub fn find(&self, reference: &str, from: ScopedSchema<'a>) -> Result<ScopedSchema<'a>, SchemaError> {
        let (address, fragment) = reference.split_once('#').unwrap_or((reference, ""));
        let own = &self.resources[from.resource];
        let resource = match address {
            "" => Some(from.resource),
            _ => {
                let joined = self.by_address.get(&join(&own.address, address));
                joined.or_else(|| self.by_address.get(&join("", address))).copied()
            }
        };
        if resource.is_none() && address.contains("//json-schema.org/") {
            return Ok(from.inside(&ANYTHING));
        }
        let found = resource.and_then(|resource| {
            let document = self.resources[resource].document;
            self.find_fragment(fragment, resource)
                .or_else(|| self.find_fragment(fragment, document))
        });
        found.ok_or_else(|| {
            let hint = if address.is_empty() {
                ""
            } else {
                "; other schemas must be registered as references"
            };
            SchemaError::new(format!("the $ref {} cannot be resolved{hint}", quoted(reference)))
        })
    }

    fn find_fragment(&self, fragment: &str, resource: usize) -> Option<ScopedSchema<'a>> {
        let found = &self.resources[resource];
        let start = ScopedSchema {
            value: found.root,
            resource,
        };
        if fragment.is_empty() {
            return Some(start);
        }
        let Some(pointer) = fragment.strip_prefix('/') else {
            return Some(start.inside(found.anchors.get(fragment)?));
        };
        self.follow(pointer, start).or_else(|| {
            // Both words are in use, whatever the draft says.
            self.follow(&format!("definitions/{}", pointer.strip_prefix("$defs/")?), start)
        })
    }

    fn follow(&self, pointer: &str, start: ScopedSchema<'a>) -> Option<ScopedSchema<'a>> {
        let mut scoped = start;
        for step in pointer.split('/') {
            // Characters may be written as % and two digits, and a slash as ~1.
            let step = percent_decode_str(step)
                .decode_utf8_lossy()
                .replace("~1", "/")
                .replace("~0", "~");
            let value = match scoped.value {
                Value::Object(object) => object.get(&step)?,
                Value::Array(items) => items.get(step.parse::<usize>().ok()?)?,
                _ => return None,
            };
            scoped = self.enter(scoped.inside(value));
        }
        Some(scoped)
    }

    fn add_document(&mut self, root: &'a Value, address: &str) {
        let document = self.resources.len();
        let id = ["$id", "id"]
            .iter()
            .find_map(|name| text(root, name))
            .filter(|id| !id.starts_with('#'));
        let address = id.map_or_else(|| address.to_owned(), |id| join(address, id));
        self.add_resource(root, &address, document, document);
        let mut later = vec![(root, document)];
        while let Some((value, resource)) = later.pop() {
            self.scan(value, resource, &mut later);
        }
    }

    fn add_resource(&mut self, root: &'a Value, address: &str, document: usize, outer: usize) {
        let address = address.trim_end_matches('#').to_owned();
        self.by_address.entry(address.clone()).or_insert(self.resources.len());
        self.resources.push(Resource {
            root,
            address,
            document,
            outer,
            anchors: HashMap::new(),
        });
    }

    /// Looks for addresses and anchors. JSON is never nested deeply.
    ///
    /// The first use of a name wins. Values that may be mere data, as in `enum`, are therefore left for `later`.
    fn scan(&mut self, value: &'a Value, outer: usize, later: &mut Vec<(&'a Value, usize)>) {
        match value {
            Value::Array(items) => items.iter().for_each(|item| self.scan(item, outer, later)),
            Value::Object(object) => {
                let resource = self.add_names(value, outer);
                for (keyword, member) in object {
                    match (holds(keyword), member) {
                        (Holds::NamedSchemas, Value::Object(named)) => {
                            named.values().for_each(|schema| self.scan(schema, resource, later));
                        }
                        (Holds::Schemas, _) => self.scan(member, resource, later),
                        _ => later.push((member, resource)),
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns the schema's resource.
    fn add_names(&mut self, schema: &'a Value, outer: usize) -> usize {
        let mut resource = outer;
        let id = text(schema, "$id");
        if let Some(id) = id.filter(|id| !id.starts_with('#') && !std::ptr::eq(schema, self.resources[outer].root)) {
            let Resource { address, document, .. } = &self.resources[outer];
            let (address, document) = (join(address, id), *document);
            resource = self.resources.len();
            self.add_resource(schema, &address, document, outer);
            self.by_value.insert(schema, resource);
        }
        let anchors = [
            id.and_then(|id| id.strip_prefix('#')),
            text(schema, "$anchor"),
            text(schema, "$dynamicAnchor"),
        ];
        for anchor in anchors.into_iter().flatten() {
            self.resources[resource].anchors.entry(anchor).or_insert(schema);
        }
        resource
    }
}

fn text<'a>(value: &'a Value, name: &str) -> Option<&'a str> {
    match value {
        Value::Object(object) => object.get(name)?.as_str(),
        _ => None,
    }
}

/// Longer addresses are not joined: each part of a schema may have one, and would repeat that of the whole.
const JOINED_BYTES_MAX: usize = 2048;

/// An address as seen from a document.
fn join(base: &str, address: &str) -> String {
    let address = address.trim_start_matches("./");
    let is_long = base.len() + address.len() > JOINED_BYTES_MAX;
    if is_long || address.contains("://") || address.starts_with("urn:") {
        return address.to_owned();
    }
    let host = base.find("://").map_or(0, |at| at + 3);
    let path = &base[host..];
    let kept = if address.starts_with('/') {
        path.find('/')
    } else {
        path.rfind('/').map(|end| end + 1)
    };
    format!("{}{address}", kept.map_or("", |end| &base[..host + end]))
}
