//! A schema from a request, and the search for the stored version that it stands for.
//!
//! Another registry may have stored a different text for the same schema, so schemas are compared as parsed.

use klamm_serdes::{MapStyle, Schema, SchemaType};

use super::super::queries::flag;
use super::super::schemas::{Schemas, parse};
use super::super::{Found, State};
use super::Wanted;
use crate::content::Content;
use crate::error::RegistryError;

pub struct Submitted {
    /// Holds the text to store, or the client's text if parsing failed.
    pub content: Content,
    /// A schema that can't be parsed still matches a stored version with the same text.
    pub schema: Result<Schema, RegistryError>,
    is_normalized: bool,
}

impl Submitted {
    pub fn new(state: &State, subject: &str, wanted: &Wanted, mut content: Content) -> Submitted {
        let schema = match content.schema.trim() {
            "" => Err(RegistryError::InvalidSchema {
                reason: "it is empty".to_owned(),
            }),
            _ => parse(state, subject, &content),
        };
        let is_normalized = wanted.normalize || flag(&state.settings(Some(subject)), "normalize") == Some(true);
        match &schema {
            Ok(schema) if is_normalized => {
                content.schema = schema.normalized();
                // The order is that of Confluent's registry, whose topic may have been taken over.
                content
                    .references
                    .sort_by_cached_key(|one| (one.subject.clone(), one.version, one.name.clone()));
                content.references.dedup();
            }
            Ok(schema) => schema.text().clone_into(&mut content.schema),
            Err(_) => {}
        }
        Submitted {
            content,
            schema,
            is_normalized,
        }
    }

    /// Whether Java's consumers would read the submitter's message indexes correctly from an equivalent stored version.
    pub fn has_same_indexes(&self, state: &State, schemas: &Schemas, found: &Found) -> bool {
        let has_entries = |schema: &Result<Schema, _>| {
            schema
                .as_ref()
                .is_ok_and(|schema| schema.map_style() == Some(MapStyle::Entries))
        };
        !found.version.keeps_map_style
            || has_entries(&schemas.of(state, found)) == (has_entries(&self.schema) && !self.is_normalized)
    }

    /// The last of `versions` that has this schema; identical text takes precedence. `accepts` compares the rest: it
    /// gets the submitted metadata and rules, combined with the text and references of the stored version.
    pub fn find(
        &self,
        state: &State,
        schemas: &Schemas,
        versions: &[Found],
        accepts: &dyn Fn(Content, &Found) -> bool,
    ) -> Option<Found> {
        let own = &self.content;
        let is_accepted = |found: &Found| {
            let content = Content {
                metadata: own.metadata.clone(),
                rule_set: own.rule_set.clone(),
                ..found.version.content.clone()
            };
            accepts(content, found)
        };
        let mut candidates = versions
            .iter()
            .rev()
            .filter(|found| found.version.content.schema_type == own.schema_type);
        let identical = candidates.clone().find(|found| {
            let stored = &found.version.content;
            stored.schema == own.schema && stored.references == own.references && is_accepted(found)
        });
        if identical.is_some() || versions.is_empty() {
            return identical.cloned();
        }
        let schema = self.schema.as_ref().ok()?;
        let hash = schema.equivalence_hash();
        // Java's Avro serialiser inlines all referenced types.
        let may_be_inlined = own.schema_type == SchemaType::Avro && own.references.is_empty();
        let is_same =
            |stored: Schema| schema.is_equivalent(&stored) || self.is_normalized && stored.normalized() == own.schema;
        let equivalent = candidates.find(|found| {
            (may_be_inlined || found.version.content.references == own.references)
                && schemas.hash(state, found) == Some(hash)
                && schemas.of(state, found).is_ok_and(is_same)
                && is_accepted(found)
        });
        equivalent.cloned()
    }
}
