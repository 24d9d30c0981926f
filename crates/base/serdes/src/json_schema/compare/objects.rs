//! Objects: named properties, patterns, and the rest.

use regex::{Regex, RegexBuilder};

use super::limits::compare_limits;
use super::{Differences, Judgement, NodeId, Part};
use crate::comparison::Difference;
use crate::json::quoted;
use crate::json_schema::{Additional, Objects, Property, Rest};

/// Schemas of strangers may bring thousands of patterns that need much memory.
const PATTERN_BYTES_MAX: usize = 1 << 20;
/// Making a pattern usable takes as long as this many comparisons.
const PATTERN_STEPS: usize = 5000;

/// The schema for names that aren't listed: an open object has none.
struct Unnamed {
    open: bool,
    patterns: Vec<(Regex, NodeId)>,
    rest: Option<NodeId>,
}

impl Unnamed {
    fn schema(&self, name: &str) -> Option<NodeId> {
        let pattern = self.patterns.iter().find(|(pattern, _)| pattern.is_match(name));
        pattern.map(|(_, schema)| *schema).or(self.rest)
    }
}

impl Judgement<'_> {
    pub fn compare_objects(&mut self, old: &Objects, new: &Objects) -> Differences {
        let mut differences = compare_limits(["/minProperties", "/maxProperties"], old.count, new.count);
        self.compare_properties(old, new, &mut differences);
        for (name, names) in &new.dependent_names {
            if !old.dependent_names.get(name).is_some_and(|old| names.is_subset(old)) {
                let text = "this property now requires others that older data may lack";
                differences.push(Difference::here(place("dependencies", name), text));
            }
        }
        for (name, schema) in &new.dependent_schemas {
            let old = old.dependent_schemas.get(name).copied();
            self.compare_optional(&place("dependencies", name), old, Some(*schema), &mut differences);
        }
        let places = ["/additionalProperties", "/unevaluatedProperties"];
        let rest = if self.is_lenient() {
            Self::without_new_restrictions(old.rest, new.rest)
        } else {
            new.rest
        };
        self.compare_rest(places, old.rest, rest, &mut differences);
        differences
    }

    /// The lenient policy compares the schemas for unnamed properties only if both versions have one.
    fn without_new_restrictions(old: Rest, new: Rest) -> Rest {
        Rest {
            additional: match (old.additional, new.additional) {
                (Additional::Matching(_), Additional::Matching(_)) => new.additional,
                _ => Additional::Allowed,
            },
            unevaluated: old.unevaluated.and(new.unevaluated),
        }
    }

    fn compare_properties(&mut self, old: &Objects, new: &Objects, differences: &mut Differences) {
        let removed = old
            .properties
            .iter()
            .filter(|(name, _)| !new.properties.contains_key(*name));
        let removed: Vec<(&String, &Property)> = removed.collect();
        if !removed.is_empty() {
            let unnamed = self.unnamed(new, self.pair.1);
            for (name, property) in removed {
                self.compare_removed(name, property.schema, &unnamed, differences);
            }
        }
        let mut old_unnamed = None;
        for (name, property) in &new.properties {
            let place = place("properties", name);
            let is_required = new.required.contains(name) && !property.has_default;
            if let Some(old_property) = old.properties.get(name) {
                self.compare_inner(&place, old_property.schema, property.schema, differences);
                if is_required && !old.required.contains(name) {
                    differences.push(Difference::here(
                        place,
                        "the property is now required and has no default",
                    ));
                }
                continue;
            }
            let old_part = self.pair.0;
            let unnamed = old_unnamed.get_or_insert_with(|| self.unnamed(old, old_part));
            if unnamed.open {
                let is_tolerated = self.is_lenient() && !is_required;
                if !is_tolerated && !self.is_anything(self.inner_new(property.schema)) {
                    let text = "the property is new, and older objects may contain anything under its name, \
                                since they allow additional properties";
                    differences.push(Difference::here(place, text));
                }
                continue;
            }
            if let Some(schema) = unnamed.schema(name) {
                self.compare_inner(&place, schema, property.schema, differences);
            }
            if is_required {
                differences.push(Difference::here(
                    place,
                    "the property is new, required, and has no default",
                ));
            }
        }
    }

    fn compare_removed(&mut self, name: &str, old: NodeId, unnamed: &Unnamed, differences: &mut Differences) {
        if unnamed.open {
            return;
        }
        let place = place("properties", name);
        match unnamed.schema(name) {
            Some(schema) => self.compare_inner(&place, old, schema, differences),
            None if self.is_lenient() || self.is_nothing(self.inner_old(old)) => {}
            None => differences.push(Difference::here(place, "the property is no longer allowed")),
        }
    }

    /// What the rest of an object or array must fit: it may be loosened.
    pub fn compare_rest(&mut self, places: [&str; 2], old: Rest, new: Rest, differences: &mut Differences) {
        match (old.additional, new.additional) {
            (_, Additional::Allowed) | (Additional::Refused, _) => {}
            (Additional::Matching(old), Additional::Matching(new)) => {
                self.compare_inner(places[0], old, new, differences);
            }
            (Additional::Allowed, Additional::Matching(_)) | (_, Additional::Refused) => {
                differences.push(Difference::here(
                    places[0],
                    "the schema is more restrictive than before",
                ));
            }
        }
        self.compare_optional(places[1], old.unevaluated, new.unevaluated, differences);
    }

    fn unnamed(&mut self, objects: &Objects, part: Part) -> Unnamed {
        let open = self.is_open(objects.rest, part) && objects.patterns.is_empty();
        let mut patterns = Vec::new();
        for (pattern, schema) in &objects.patterns {
            self.pairs.spend(PATTERN_STEPS);
            if self.pairs.is_exhausted() {
                break;
            }
            // Some patterns of Java are unknown here, and count as matching nothing.
            if let Ok(pattern) = RegexBuilder::new(pattern).size_limit(PATTERN_BYTES_MAX).build() {
                patterns.push((pattern, *schema));
            }
        }
        Unnamed {
            open,
            patterns,
            rest: self.schema_of_rest(objects.rest, part),
        }
    }

    /// Whether anything is allowed besides.
    pub fn is_open(&self, rest: Rest, part: Part) -> bool {
        let inner = rest.unevaluated.map(|id| Part {
            schema: part.schema,
            id,
        });
        rest.additional == Additional::Allowed && inner.is_none_or(|inner| self.is_anything(inner))
    }

    pub fn schema_of_rest(&self, rest: Rest, part: Part) -> Option<NodeId> {
        match rest.additional {
            Additional::Matching(schema) => Some(schema),
            Additional::Refused => None,
            Additional::Allowed => rest.unevaluated.filter(|id| {
                let inner = Part {
                    schema: part.schema,
                    id: *id,
                };
                !self.is_anything(inner) && !self.is_nothing(inner)
            }),
        }
    }
}

fn place(word: &str, name: &str) -> String {
    format!("/{word}/{}", quoted(name).trim_matches('"'))
}
