//! Names of types as people write them in a file: short, but never ambiguous.

use std::collections::HashSet;
use std::iter::successors;

use prost_types::{DescriptorProto, FileDescriptorProto};

/// The full names of packages, types, services and extensions. A name in a file is sought in the innermost message first,
/// and whatever is found there hides what has the same name further out.
pub struct Names {
    known: HashSet<String>,
}

impl Names {
    pub fn new<'a>(files: impl Iterator<Item = &'a FileDescriptorProto>) -> Names {
        let mut names = Names { known: HashSet::new() };
        for file in files {
            let package = file.package();
            names.known.extend(parents(package).map(str::to_owned));
            names.messages(package, &file.message_type);
            let enums = file.enum_type.iter().map(|each| each.name());
            let services = file.service.iter().map(|service| service.name());
            let extensions = file.extension.iter().map(|extension| extension.name());
            let all = enums.chain(services).chain(extensions);
            names.known.extend(all.map(|name| join(package, name)));
        }
        names
    }

    fn messages(&mut self, scope: &str, messages: &[DescriptorProto]) {
        for message in messages {
            let name = join(scope, message.name());
            let enums = message.enum_type.iter().map(|each| each.name());
            let extensions = message.extension.iter().map(|extension| extension.name());
            self.known.extend(enums.chain(extensions).map(|each| join(&name, each)));
            self.messages(&name, &message.nested_type);
            self.known.insert(name);
        }
    }

    /// What to write for the type with the full name `target` within the message or service `scope`. The package is left
    /// out if it is that of the file, and so are messages around both.
    pub fn short(&self, target: &str, scope: &str, package: &str) -> String {
        for parent in parents(scope).take_while(|parent| !parent.is_empty() && parent.len() >= package.len()) {
            if let Some(rest) = target.strip_prefix(parent).and_then(|rest| rest.strip_prefix('.'))
                && self.is_first_found_in(parent, rest, scope)
            {
                return rest.to_owned();
            }
        }
        self.full(target, scope)
    }

    /// The full name, with a dot before it where it would otherwise mean something else.
    pub fn full(&self, target: &str, scope: &str) -> String {
        if self.is_first_found_in("", target, scope) {
            target.to_owned()
        } else {
            format!(".{target}")
        }
    }

    fn is_first_found_in(&self, place: &str, name: &str, scope: &str) -> bool {
        let first = name.split('.').next().unwrap_or_default();
        let found = parents(scope).find(|parent| self.known.contains(&join(parent, first)));
        found == Some(place)
    }
}

/// The scope, and all those around it, from the inside out. The last one is "".
pub fn parents(scope: &str) -> impl Iterator<Item = &str> {
    successors(Some(scope), |scope| {
        let parent = || scope.rsplit_once('.').map_or("", |(parent, _)| parent);
        (!scope.is_empty()).then(parent)
    })
}

pub fn join(scope: &str, name: &str) -> String {
    if scope.is_empty() {
        name.to_owned()
    } else {
        format!("{scope}.{name}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_short_but_never_ambiguous() {
        let texts = [
            "package shop.v1; message Order { message Item {} message Name {} } message Item {} message Name {}",
            "package google.type; message Date {}",
            "package shop.google; message Other {}",
        ];
        let files = texts.map(|text| protox_parse::parse("", text).unwrap());
        let names = Names::new(files.iter());
        let cases = [
            ("shop.v1.Order.Item", "shop.v1.Order", "Item"),
            ("shop.v1.Order.Item", "shop.v1.Name", "Order.Item"),
            ("shop.v1.Item", "shop.v1.Name", "Item"),
            ("shop.v1.Item", "shop.v1.Order", "shop.v1.Item"),
            ("google.type.Date", "shop.v1.Order", ".google.type.Date"),
            ("shop.google.Other", "shop.v1.Order", "shop.google.Other"),
        ];
        for (target, scope, expected) in cases {
            assert_eq!(names.short(target, scope, "shop.v1"), expected, "{target} in {scope}");
        }
        assert_eq!(
            names.short("google.type.Date", "google.other.A", "google.other"),
            "google.type.Date"
        );
    }

    #[test]
    fn scopes_lie_in_each_other() {
        assert_eq!(parents("a.b.c").collect::<Vec<_>>(), ["a.b.c", "a.b", "a", ""]);
        assert_eq!(parents("").collect::<Vec<_>>(), [""]);
    }
}
