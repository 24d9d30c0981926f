//! A file with its imports: each name in it leads to what it means.

use std::collections::{HashMap, HashSet};

use prost::Message;
use prost_reflect::{DescriptorPool, FileDescriptor};
use prost_types::{DescriptorProto, FileDescriptorProto};

use super::check::{self, DEFINITIONS_MAX, too_many};
use super::descriptor_file::{is_descriptor_file, without_options};
use super::indexes::shifting_entries;
use super::known;
use super::names::join;
use super::options::{OpenOptions, take_open};
use super::similar_fields::add_suffixes;
use super::source::{Source, with_header};
use crate::{Reference, SchemaError};

/// The file itself. No import can have this name.
const MAIN: &str = "";
const IMPORT_DEPTH_MAX: usize = 50;
const IMPORTS_MAX: usize = 1000;
const PATH_BYTES_MAX: usize = 512;

#[derive(Debug, Clone)]
pub struct Linked {
    /// Its pool holds the imports, too.
    pub file: FileDescriptor,
    pub imports: Vec<Import>,
    pub open: OpenOptions,
    /// The map entries that the source has as messages, and that must stay messages because later indexes count them.
    pub spelled_entries: HashSet<String>,
}

impl Linked {
    /// The file whose messages the indexes count. A file with nothing but one public import stands for that import.
    pub fn message_file(&self) -> FileDescriptor {
        match &self.imports[..] {
            [only] if only.is_public && self.file.file_descriptor_proto().message_type.is_empty() => self
                .file
                .parent_pool()
                .get_file_by_name(&only.path)
                .unwrap_or_else(|| self.file.clone()),
            _ => self.file.clone(),
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Import {
    pub path: String,
    pub is_public: bool,
    /// Confluent's registry takes schemas with imports that it can't find, as long as no type comes from them.
    pub is_found: bool,
}

pub fn link(text: &str, references: &[Reference]) -> Result<Linked, SchemaError> {
    let mut linker = Linker {
        references: references
            .iter()
            .map(|each| (each.name.as_str(), each.text.as_str()))
            .collect(),
        pool: DescriptorPool::new(),
        shown: HashMap::new(),
        extensions: HashSet::new(),
        definitions: 0,
    };
    let source = Source::read(text)?;
    let source = if is_descriptor_file(&source.file) {
        check::check_descriptor_file(&source.file)?;
        without_options(source.file)
    } else {
        linker.checked(source)?
    };
    // The parser sets the option only for `map<…>`, and leaves an option from the text uninterpreted.
    let is_spelled = |entry: &DescriptorProto| {
        source.registered.is_some() || entry.options.as_ref().is_some_and(|options| !options.map_entry())
    };
    let mut spelled_entries = HashSet::new();
    shifting_entries(
        source.file.package(),
        &source.file.message_type,
        &is_spelled,
        &mut spelled_entries,
    );
    let (imports, open) = linker.add(MAIN, source, 0)?;
    let file = linker.pool.get_file_by_name(MAIN);
    let file = file.ok_or_else(|| SchemaError::new("the schema is not among its files"))?;
    Ok(Linked {
        file,
        imports,
        open,
        spelled_entries,
    })
}

/// A type that is defined in the schema itself, not in an import.
pub fn is_main(file: &FileDescriptor) -> bool {
    file.name() == MAIN
}

struct Linker<'a> {
    references: HashMap<&'a str, &'a str>,
    pool: DescriptorPool,
    /// The files that each file shows to those that import it: itself, and its public imports. None while it is being
    /// added.
    shown: HashMap<String, Option<Vec<String>>>,
    extensions: HashSet<String>,
    definitions: usize,
}

impl Linker<'_> {
    fn add(&mut self, path: &str, source: Source, depth: usize) -> Result<(Vec<Import>, OpenOptions), SchemaError> {
        let Source { mut file, registered } = source;
        let public: HashSet<i32> = file.public_dependency.iter().copied().collect();
        let mut imports: Vec<Import> = Vec::new();
        let mut listed = HashSet::new();
        let mut visible = Vec::new();
        let mut shown = vec![path.to_owned()];
        for (index, import) in (0..).zip(&file.dependency) {
            if !listed.insert(import.as_str()) {
                continue;
            }
            let found = self.import(import, depth + 1)?;
            let is_public = public.contains(&index);
            imports.push(Import {
                path: import.clone(),
                is_public,
                is_found: found.is_some(),
            });
            let found = found.unwrap_or_default();
            if is_public {
                shown.extend(found.iter().cloned());
            }
            visible.extend(found);
        }
        for paths in [&mut visible, &mut shown] {
            paths.sort_unstable();
            paths.dedup();
            // Each file keeps the paths of all that its imports show.
            self.definitions += paths.len();
        }
        if path.len() > PATH_BYTES_MAX {
            return Err(SchemaError::new("the path of an import is too long"));
        }
        if self.definitions > DEFINITIONS_MAX {
            return Err(too_many());
        }
        collect_extensions(file.package(), &file.message_type, &mut self.extensions);
        let own = file
            .extension
            .iter()
            .map(|extension| join(file.package(), extension.name()));
        self.extensions.extend(own);
        let open = take_open(&mut file, &self.extensions)?;
        // What public imports show is imported directly here: the pool looks for it in the nearest files only.
        let header = FileDescriptorProto {
            name: Some(path.to_owned()),
            dependency: visible,
            syntax: file.syntax.clone(),
            ..Default::default()
        };
        let mut bytes = registered.unwrap_or_else(|| file.encode_to_vec());
        if file.syntax() == "proto3" {
            bytes = add_suffixes(&bytes)?;
        }
        let linked = self
            .pool
            .decode_file_descriptor_proto(with_header(&bytes, &header)?.as_slice());
        linked.map_err(|error| SchemaError::new(format!("{error}{}", missing(&imports))))?;
        self.shown.insert(path.to_owned(), Some(shown));
        Ok((imports, open))
    }

    /// The files that the import shows. None if there is no such file.
    fn import(&mut self, path: &str, depth: usize) -> Result<Option<Vec<String>>, SchemaError> {
        match self.shown.get(path) {
            Some(Some(shown)) => return Ok(Some(shown.clone())),
            Some(None) => return Err(SchemaError::new(format!("{path} imports itself"))),
            None if path == MAIN => return Ok(None),
            None => {}
        }
        if depth > IMPORT_DEPTH_MAX || self.shown.len() >= IMPORTS_MAX {
            return Err(SchemaError::new("too many files import each other"));
        }
        let source = match (known::file(path), self.references.get(path).copied()) {
            (Some(file), _) => Ok(Source { file, registered: None }),
            (None, Some(text)) => Source::read(text).and_then(|source| self.checked(source)),
            (None, None) => return Ok(None),
        };
        self.shown.insert(path.to_owned(), None);
        let added = source.and_then(|source| self.add(path, source, depth));
        added.map_err(|error| SchemaError::new(format!("in {path}: {error}")))?;
        Ok(self.shown.get(path).cloned().flatten())
    }

    fn checked(&mut self, source: Source) -> Result<Source, SchemaError> {
        self.definitions += check::check(&source.file)?;
        if self.definitions > DEFINITIONS_MAX {
            return Err(too_many());
        }
        Ok(source)
    }
}

fn collect_extensions(scope: &str, messages: &[DescriptorProto], found: &mut HashSet<String>) {
    for message in messages {
        let name = join(scope, message.name());
        found.extend(message.extension.iter().map(|extension| join(&name, extension.name())));
        collect_extensions(&name, &message.nested_type, found);
    }
}

/// What may be the cause if a name is not found.
fn missing(imports: &[Import]) -> String {
    let missing = imports.iter().filter(|import| !import.is_found);
    let missing: Vec<&str> = missing.map(|import| import.path.as_str()).take(3).collect();
    match missing.as_slice() {
        [] => String::new(),
        paths => format!(" (there is no reference for {})", paths.join(", ")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn references(files: &[(&str, &str)]) -> Vec<Reference> {
        let reference = |(name, text): &(&str, &str)| Reference {
            name: name.to_string(),
            text: text.to_string(),
        };
        files.iter().map(reference).collect()
    }

    #[test]
    fn types_come_from_imports_and_their_public_imports() {
        let files = references(&[
            ("c.proto", "package c; message C {}"),
            (
                "b.proto",
                "package b; import public \"c.proto\"; import public \"google/type/date.proto\";",
            ),
            (
                "a.proto",
                "package a; import public \"b.proto\"; message A { optional c.C c = 1; }",
            ),
        ]);
        let text = "import \"a.proto\"; import \"a.proto\"; import \"none.proto\";
            message M { optional a.A a = 1; optional c.C c = 2; optional google.type.Date date = 3; }";
        let linked = link(text, &files).unwrap();
        let import = |path: &str, is_found: bool| Import {
            path: path.to_owned(),
            is_public: false,
            is_found,
        };
        assert_eq!(linked.imports, [import("a.proto", true), import("none.proto", false)]);
        assert!(is_main(&linked.file));
    }

    #[test]
    fn what_is_not_found_is_named() {
        let files = references(&[
            ("a.proto", "import \"b.proto\";"),
            ("b.proto", "import \"a.proto\";"),
            ("broken.proto", "message {"),
            ("hidden.proto", "import \"google/type/date.proto\";"),
        ]);
        let cases = [
            ("message M { optional N n = 1; }", "'N' is not defined"),
            (
                "import \"none.proto\"; message M { optional N n = 1; }",
                "'N' is not defined (there is no reference for none.proto)",
            ),
            ("import \"a.proto\";", "in a.proto: in b.proto: a.proto imports itself"),
            ("import \"broken.proto\";", "in broken.proto: line 1"),
            (
                "import \"hidden.proto\"; message M { optional google.type.Date date = 1; }",
                "is not defined",
            ),
            ("message M { optional int32 a = 1; optional int32 b = 1; }", "number"),
        ];
        for (text, expected) in cases {
            let error = link(text, &files).unwrap_err().to_string();
            assert!(error.contains(expected), "{text}: {error}");
        }
    }

    #[test]
    fn many_public_imports_of_the_same_files_are_linked_quickly() {
        let mut files = Vec::new();
        for level in 0..20 {
            for name in ["a", "b", "c"] {
                let next = level + 1;
                let imports = if next < 20 {
                    let import = |name: &str| format!("import public \"{name}{next}.proto\";");
                    ["a", "b", "c"].map(import).concat()
                } else {
                    String::new()
                };
                files.push(Reference {
                    name: format!("{name}{level}.proto"),
                    text: format!("{imports} message M{name}{level} {{}}"),
                });
            }
        }
        link("import \"a0.proto\"; message M { optional Mc19 m = 1; }", &files).unwrap();
    }
}
