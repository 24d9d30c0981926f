//! Deleting versions, subjects and contexts. What is deleted can still be read, until it is deleted for good.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::{Filter, Found, State};
use super::{Decision, Which};
use crate::error::RegistryError;
use crate::record::{Record, Registered};
use crate::subject;

/// The highest ids of this many contexts fit into one record, however long their names are.
const FENCE_CONTEXTS_MAX: usize = 200;

/// Deletes all versions of a subject. Returns their numbers.
pub fn delete_subject(state: &State, subject: &str, permanent: bool) -> Result<Decision<Vec<i32>>, RegistryError> {
    let named = || subject.to_owned();
    let filter = if permanent {
        Filter::WithDeleted
    } else {
        Filter::Present
    };
    let versions: Vec<Found> = state.versions(subject, filter).collect();
    let Some(last) = versions.last() else {
        return Err(if state.has_subject(subject, Filter::WithDeleted) {
            RegistryError::SubjectDeleted { subject: named() }
        } else {
            RegistryError::SubjectNotFound { subject: named() }
        });
    };
    state.check_writable(Some(subject))?;
    state.check_unneeded(&versions, filter, |by| by != subject)?;
    if !permanent {
        let records = vec![Record::DeleteSubject {
            subject: last.subject.clone(),
            through: last.number,
        }];
        let reply = versions.iter().map(|found| found.number).collect();
        return Ok(Decision { records, reply });
    }
    if versions.iter().any(|found| !found.version.deleted) {
        return Err(RegistryError::SubjectNotDeleted { subject: named() });
    }
    // Newer versions may refer to older ones, so they go first.
    let mut records: Vec<Record> = versions.iter().rev().map(removal).collect();
    records.extend(state.removed_with(subject));
    let reply = versions.iter().map(|found| found.number).collect();
    Ok(Decision { records, reply })
}

/// Deletes a version. Returns its number.
pub fn delete_version(
    state: &State,
    subject: &str,
    which: Which,
    permanent: bool,
) -> Result<Decision<i32>, RegistryError> {
    let found = state.find_exactly(subject, which, Filter::WithDeleted);
    let found = found.ok_or_else(|| state.missing(subject, which, Filter::WithDeleted))?;
    let (version, named) = (found.number, || subject.to_owned());
    match (permanent, found.version.deleted) {
        (false, true) => Err(RegistryError::VersionDeleted {
            subject: named(),
            version,
        }),
        (true, false) => Err(RegistryError::VersionNotDeleted {
            subject: named(),
            version,
        }),
        _ => Ok(()),
    }?;
    state.check_writable(Some(subject))?;
    let filter = if permanent {
        Filter::WithDeleted
    } else {
        Filter::Present
    };
    state.check_unneeded(std::slice::from_ref(&found), filter, |_| true)?;
    if !permanent {
        let value = Registered {
            id: found.version.id,
            content: found.version.content.clone(),
            deleted: true,
            keeps_map_style: found.version.keeps_map_style,
        };
        let records = vec![Record::Schema {
            subject: found.subject,
            version,
            value: Some(value),
        }];
        return Ok(Decision {
            records,
            reply: version,
        });
    }
    let mut records = vec![removal(&found)];
    match state.versions(subject, Filter::WithDeleted).count() {
        1 => records.extend(state.removed_with(subject)),
        _ => records.push(state.fence(subject::split(subject).0)),
    }
    Ok(Decision {
        records,
        reply: version,
    })
}

/// Removes an empty context from the list.
pub fn delete_context(state: &State, context: &str) -> Result<Decision<()>, RegistryError> {
    let prefix = subject::join(context, "");
    let context = context.to_owned();
    if prefix.is_empty() || state.subjects(&prefix, Filter::WithDeleted).next().is_some() {
        return Err(RegistryError::ContextNotEmpty { context });
    }
    let is_known = state.contexts().any(|known| known == context);
    let record = Record::Context { context, exists: false };
    Ok(Decision {
        records: is_known.then_some(record).into_iter().collect(),
        reply: (),
    })
}

fn removal(found: &Found) -> Record {
    Record::Schema {
        subject: Arc::clone(&found.subject),
        version: found.number,
        value: None,
    }
}

impl State {
    /// Refuses to delete versions that others refer to. Only references from subjects that `counts` accepts matter.
    pub(super) fn check_unneeded(
        &self,
        versions: &[Found],
        filter: Filter,
        counts: impl Fn(&str) -> bool,
    ) -> Result<(), RegistryError> {
        let deleted: BTreeSet<_> = versions
            .iter()
            .map(|found| (subject::normalize(&found.subject), found.number))
            .collect();
        let subjects = self.subjects.keys().filter(|subject| counts(subject));
        for other in subjects.flat_map(|subject| self.versions(subject, filter)) {
            let references = other.version.content.references.iter();
            let mut targets =
                references.map(|target| (subject::beside(&other.subject, &target.subject), target.version));
            if let Some((subject, version)) = targets.find(|target| deleted.contains(target)) {
                let by = format!("version {} of the subject '{}'", other.number, other.subject);
                return Err(RegistryError::Referenced { subject, version, by });
            }
        }
        Ok(())
    }

    /// What else goes when the last version of a subject is deleted for good.
    fn removed_with(&self, subject: &str) -> Vec<Record> {
        let name = || Some(subject.to_owned());
        let mode = self.own_mode(Some(subject)).map(|_| Record::Mode {
            subject: name(),
            value: None,
        });
        let settings = self.own_settings(Some(subject)).map(|_| Record::Settings {
            subject: name(),
            value: None,
        });
        mode.into_iter()
            .chain(settings)
            .chain([self.fence(subject::split(subject).0)])
            .collect()
    }

    /// Keeps the highest ids, which would otherwise be forgotten with the last schema that has them.
    ///
    /// With many contexts, the record covers only `context`. It then has a key of its own, so that compaction keeps the
    /// records that cover the other contexts.
    pub fn fence(&self, context: &str) -> Record {
        if self.ids.len() <= FENCE_CONTEXTS_MAX {
            return Record::Fence {
                subject: None,
                highest_ids: self.highest_ids(),
            };
        }
        Record::Fence {
            subject: Some(format!(":{context}:")),
            highest_ids: [(context.to_owned(), self.highest_id(context))].into(),
        }
    }
}
