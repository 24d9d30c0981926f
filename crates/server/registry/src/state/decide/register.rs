//! Registering a schema, looking up whether it is registered, and testing whether it could be.

use std::str::FromStr;
use std::sync::Arc;

use klamm_serdes::{CompatibilityPolicy, Schema, SchemaType};
use serde::Deserialize;

use super::super::compatibility::policy;
use super::super::queries::{flag, level, part};
use super::super::schemas::{Schemas, referenced_bytes};
use super::super::{Filter, Found, State, Version};
use super::submitted::Submitted;
use super::{Decision, Which};
use crate::content::{Content, Metadata, Reference, RuleSet};
use crate::error::RegistryError;
use crate::record::{Record, Registered, Settings};
use crate::subject::{self, DEFAULT_CONTEXT};

/// A lookup parses its schema once for each context that has the subject. This limits the total text.
const LOOKUP_BYTES_MAX: usize = 32 << 20;
/// Older versions are not compared once this many incompatibilities are known.
const REASONS_MAX: usize = 100;

/// A schema in a request.
#[derive(Clone, Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Wanted {
    /// Without it, that of the latest version is meant, for example to change its metadata.
    pub schema: Option<String>,
    pub schema_type: Option<String>,
    pub references: Option<Vec<Reference>>,
    pub metadata: Option<Metadata>,
    pub rule_set: Option<RuleSet>,
    /// Only in the mode IMPORT.
    pub id: Option<i32>,
    pub version: Option<i32>,
    #[serde(skip)]
    pub normalize: bool,
}

impl Wanted {
    fn given_id(&self) -> Option<u32> {
        u32::try_from(self.id?).ok()
    }

    fn given_version(&self) -> Option<i32> {
        self.version.filter(|version| *version > 0)
    }

    /// Whether the id and the version that are asked for, if any, are those of this version.
    fn admits(&self, found: &Found) -> bool {
        let same_id = self.given_id().is_none_or(|id| id == found.version.id);
        same_id && self.given_version().is_none_or(|version| version == found.number)
    }

    /// The content as the client has sent it.
    fn content(&self, state: &State, subject: &str) -> Result<Content, RegistryError> {
        let schema_type = self.schema_type.as_deref().unwrap_or("AVRO");
        let schema_type = SchemaType::from_str(schema_type).map_err(|error| RegistryError::InvalidSchema {
            reason: error.to_string(),
        })?;
        let latest = |mut reference: Reference| {
            if reference.version == -1 {
                let target = state.latest(&subject::beside(subject, &reference.subject));
                reference.version = target.map_or(-1, |found| found.number);
            }
            reference
        };
        Ok(Content {
            schema_type,
            schema: self.schema.clone().unwrap_or_default(),
            references: self.references.iter().flatten().cloned().map(latest).collect(),
            metadata: self.metadata.clone(),
            rule_set: self.rule_set.clone(),
        })
    }
}

/// Registers a schema, unless it is registered already.
pub fn register(
    state: &State,
    schemas: &Schemas,
    subject: &str,
    wanted: &Wanted,
) -> Result<Decision<Found>, RegistryError> {
    if !subject::is_valid(subject) {
        return Err(RegistryError::InvalidSubject {
            subject: subject.to_owned(),
        });
    }
    let (mode, settings) = (state.mode(Some(subject)), state.settings(Some(subject)));
    let next = next_version(state, subject);
    let mut content = wanted.content(state, subject)?;
    if !mode.is_import() {
        complete(&mut content, &settings, state.latest(subject).as_ref())?;
        content.state_version(next);
    }
    let sent_guid = content.guid();
    let submitted = Submitted::new(state, subject, wanted, content);
    let present: Vec<Found> = state.versions(subject, Filter::Present).collect();
    let accepts = |mut content: Content, found: &Found| {
        if !mode.is_import() {
            content.state_version(found.number);
        }
        content.means(&found.version.content, found.number)
            && wanted.admits(found)
            && submitted.has_same_indexes(state, schemas, found)
    };
    if let Some(found) = submitted.find(state, schemas, &present, &accepts) {
        return Ok(Decision::nothing(found));
    }
    let schema = submitted.schema.clone()?;
    validate(state, subject, &schema)?;
    check_mode(state, subject, wanted)?;
    let number = wanted.given_version().unwrap_or(next);
    if !mode.is_import() {
        if number != next {
            return Err(RegistryError::InvalidSchema {
                reason: format!("the next version of the subject is {next}, not {number}"),
            });
        }
        let reasons = incompatibilities(state, schemas, &settings, &submitted, &present)?;
        if !reasons.is_empty() {
            let subject = subject.to_owned();
            return Err(RegistryError::Incompatible { subject, reasons });
        }
    }
    let context = subject::split(subject).0;
    let known_id = wanted
        .given_id()
        .or_else(|| state.id_of(context, submitted.content.guid()))
        .or_else(|| state.id_of(context, sent_guid));
    let owner = known_id.and_then(|id| state.users(context, id).next());
    let content = content_to_store(state, schemas, submitted, owner);
    state.check_room_for_context(context)?;
    let id = choose_id(state, subject, wanted, &content)?;
    let version = Version {
        id,
        guid: content.guid(),
        content,
        deleted: false,
        keeps_map_style: schema.map_style().is_some() && !mode.is_import(),
    };
    Ok(adding(state, subject, number, version))
}

fn adding(state: &State, subject: &str, number: i32, version: Version) -> Decision<Found> {
    Decision {
        records: records(state, subject, number, &version),
        reply: Found {
            subject: Arc::from(subject),
            number,
            version: Arc::new(version),
        },
    }
}

fn next_version(state: &State, subject: &str) -> i32 {
    let last = state.versions(subject, Filter::WithDeleted).next_back();
    last.map_or(1, |last| last.number.saturating_add(1))
}

/// An id has a single text, so a schema that shares the id of `owner` is stored with the text of `owner`.
fn content_to_store(state: &State, schemas: &Schemas, submitted: Submitted, owner: Option<Found>) -> Content {
    let accepts = |content: Content, found: &Found| {
        content == found.version.content && submitted.has_same_indexes(state, schemas, found)
    };
    let same = submitted.find(state, schemas, owner.as_slice(), &accepts);
    same.map_or(submitted.content, |found| found.version.content.clone())
}

/// Applies the rules for new schemas, except to imports and where the settings turn the rules off.
fn validate(state: &State, subject: &str, schema: &Schema) -> Result<(), RegistryError> {
    let settings = state.settings(Some(subject));
    if state.mode(Some(subject)).is_import() || flag(&settings, "validateNewSchemas") == Some(false) {
        return Ok(());
    }
    schema.validate().map_err(|error| RegistryError::InvalidSchema {
        reason: error.to_string(),
    })
}

/// Explicit ids require IMPORT mode, which requires explicit ids.
fn check_mode(state: &State, subject: &str, wanted: &Wanted) -> Result<(), RegistryError> {
    state.check_writable(Some(subject))?;
    let refused = |needed| {
        Err(RegistryError::NotPermitted {
            reason: format!("Subject {subject} is not in {needed} mode"),
        })
    };
    match (wanted.given_id(), state.mode(Some(subject)).is_import()) {
        (Some(_), false) => refused("import"),
        (None, true) => refused("read-write"),
        _ => Ok(()),
    }
}

/// The same content has the same id in all subjects of a context.
fn choose_id(state: &State, subject: &str, wanted: &Wanted, content: &Content) -> Result<u32, RegistryError> {
    let context = subject::split(subject).0;
    let is_same = |id: u32| state.users(context, id).all(|user| user.version.content == *content);
    match wanted.given_id() {
        Some(id) if is_same(id) => Ok(id),
        Some(id) => Err(RegistryError::NotPermitted {
            reason: format!("Overwrite new schema with id {id} is not permitted: the id belongs to another schema"),
        }),
        None => {
            let known = state.id_of(context, content.guid()).filter(|id| is_same(*id));
            let id = known.unwrap_or(state.highest_id(context).saturating_add(1));
            // Payloads have four bytes for it, which Java reads with a sign.
            i32::try_from(id).map_err(|_| RegistryError::NotPermitted {
                reason: format!("the context {context} has no ids left"),
            })?;
            Ok(id)
        }
    }
}

fn records(state: &State, subject: &str, number: i32, version: &Version) -> Vec<Record> {
    let id = version.id;
    let mut records = Vec::new();
    let context = subject::split(subject).0;
    if state.contexts().all(|known| known != context) {
        records.push(Record::Context {
            context: context.to_owned(),
            exists: true,
        });
    }
    // An import may overwrite the version that has the highest id.
    if state.version(subject, number).is_some() {
        records.push(state.fence(context));
    }
    // A deleted version with the same schema is replaced, unless another schema refers to it.
    for old in state.versions(subject, Filter::OnlyDeleted) {
        let is_needed = || {
            state
                .referring_to(subject, old.number, Filter::WithDeleted)
                .next()
                .is_some()
        };
        if old.version.id == id && old.number < number && !is_needed() {
            records.push(Record::Schema {
                subject: old.subject,
                version: old.number,
                value: None,
            });
        }
    }
    records.push(Record::Schema {
        subject: Arc::from(subject),
        version: number,
        value: Some(Registered {
            id,
            content: version.content.clone(),
            deleted: false,
            keeps_map_style: version.keeps_map_style,
        }),
    });
    records
}

/// Adds what a request leaves out: it is taken from the latest version, and from the settings.
fn complete(content: &mut Content, settings: &Settings, latest: Option<&Found>) -> Result<(), RegistryError> {
    let latest = latest.map(|found| &found.version.content);
    if content.schema.trim().is_empty()
        && let Some(latest) = latest
    {
        content.schema.clone_from(&latest.schema);
        content.schema_type = latest.schema_type;
        content.references.clone_from(&latest.references);
    }
    let metadata = content.metadata.take();
    content.metadata = merged(
        [
            part(settings, "defaultMetadata")?,
            metadata.or_else(|| latest?.metadata.clone()),
            part(settings, "overrideMetadata")?,
        ],
        Metadata::merge,
    );
    let rules = content.rule_set.take();
    content.rule_set = merged(
        [
            part(settings, "defaultRuleSet")?,
            rules.or_else(|| latest?.rule_set.clone()),
            part(settings, "overrideRuleSet")?,
        ],
        RuleSet::merge,
    );
    Ok(())
}

fn merged<T>(parts: [Option<T>; 3], merge: fn(T, &T) -> T) -> Option<T> {
    let parts = parts.into_iter().flatten();
    parts.reduce(|one, later| merge(one, &later))
}

/// The version of a subject that has this schema. A subject without a context is also looked for in the other contexts.
pub fn lookup(
    state: &State,
    schemas: &Schemas,
    subject: &str,
    wanted: &Wanted,
    filter: Filter,
) -> Result<Found, RegistryError> {
    let (context, name) = subject::split(subject);
    let mut subjects = vec![subject.to_owned()];
    if context == DEFAULT_CONTEXT {
        let others = state.contexts().skip(1).map(|context| subject::join(context, name));
        subjects.extend(others.filter(|other| state.has_subject(other, filter)));
    }
    let mut invalid = None;
    let mut parsed_bytes = 0;
    for candidate in subjects {
        if parsed_bytes > LOOKUP_BYTES_MAX {
            return Err(RegistryError::NotPermitted {
                reason: format!("too many contexts have the subject '{name}' to search them all: name the context"),
            });
        }
        let content = wanted.content(state, &candidate)?;
        parsed_bytes += content.size() + referenced_bytes(state, &candidate, &content);
        let mut submitted = Submitted::new(state, &candidate, wanted, content);
        if candidate == subject {
            invalid = submitted.schema.clone().err();
        }
        if submitted.content.schema.trim().is_empty() {
            break;
        }
        let versions: Vec<Found> = state.versions(&candidate, filter).collect();
        let accepts = |content: Content, found: &Found| content.means(&found.version.content, found.number);
        if let Some(found) = submitted.find(state, schemas, &versions, &accepts) {
            return Ok(found);
        }
        let latest = state.latest(&candidate);
        complete(
            &mut submitted.content,
            &state.settings(Some(&candidate)),
            latest.as_ref(),
        )?;
        if let Some(found) = submitted.find(state, schemas, &versions, &accepts) {
            return Ok(found);
        }
    }
    Err(match invalid {
        Some(error) => error,
        None if state.has_subject(subject, filter) => RegistryError::SchemaNotFound,
        None => RegistryError::SubjectNotFound {
            subject: subject.to_owned(),
        },
    })
}

/// Why a schema could not be registered beside one version, or beside all. Nothing speaks against the first one of a
/// subject.
pub fn test(
    state: &State,
    schemas: &Schemas,
    subject: &str,
    wanted: &Wanted,
    against: Option<Which>,
) -> Result<Vec<String>, RegistryError> {
    let older: Vec<Found> = match against {
        None => state.versions(subject, Filter::Present).collect(),
        Some(which) => match (state.find_exactly(subject, which, Filter::Present), which) {
            (None, Which::Number(version)) => return Err(RegistryError::VersionNotFound { version }),
            (found, _) => found.into_iter().collect(),
        },
    };
    let submitted = Submitted::new(state, subject, wanted, wanted.content(state, subject)?);
    if let Err(invalid) = validate(state, subject, &submitted.schema.clone()?) {
        let present: Vec<Found> = state.versions(subject, Filter::Present).collect();
        // A schema that is already registered is exempt.
        submitted.find(state, schemas, &present, &|_, _| true).ok_or(invalid)?;
    }
    incompatibilities(state, schemas, &state.settings(Some(subject)), &submitted, &older)
}

fn incompatibilities(
    state: &State,
    schemas: &Schemas,
    settings: &Settings,
    submitted: &Submitted,
    older: &[Found],
) -> Result<Vec<String>, RegistryError> {
    let (content, schema) = (&submitted.content, &submitted.schema.clone()?);
    let level = level(settings);
    let policy = settings.get("compatibilityPolicy").and_then(policy);
    let policy = policy.unwrap_or(CompatibilityPolicy::Strict);
    let group = settings.get("compatibilityGroup").and_then(|group| group.as_str());
    let value = |content: &Content| Some(content.metadata.as_ref()?.properties.get(group?)?.clone());
    let compared = older
        .iter()
        .rev()
        .filter(|found| value(&found.version.content) == value(content));
    let mut reasons = Vec::new();
    for found in compared.take(level.compared()) {
        if reasons.len() >= REASONS_MAX {
            break;
        }
        match schemas.of(state, found) {
            Ok(older) => reasons.extend(level.incompatibilities(schema, found.number, &older, policy)),
            Err(error) => reasons.push(format!("Version {} can't be read: {error}", found.number)),
        }
    }
    if !reasons.is_empty() {
        reasons.push(format!("The compatibility level is {}.", level.name()));
    }
    Ok(reasons)
}
