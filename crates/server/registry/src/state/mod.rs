//! What the registry knows: subjects, versions, ids and settings. Pure: `decide` returns records, and [`State::apply`] is
//! the only function that changes anything.

pub mod compatibility;
pub mod decide;
mod limits;
mod queries;
mod schemas;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use crate::content::{Content, Guid};
use crate::record::{Mode, Record, Registered, Settings};
use crate::subject;
use limits::{mode_size, settings_size, version_size};

pub use queries::{Filter, Found};
pub use schemas::Schemas;

/// A pseudo-context whose highest id applies to every context. Real contexts begin with a dot.
const ALL_CONTEXTS: &str = "*";

/// The record that retires all ids up to `highest` in every context, after their schemas were lost.
pub fn retire_ids(highest: u32) -> Record {
    // Older nodes ignore the pseudo-context, so the default context is named as well.
    let contexts = [ALL_CONTEXTS, subject::DEFAULT_CONTEXT];
    Record::Fence {
        subject: Some(format!(":{ALL_CONTEXTS}:")),
        highest_ids: contexts.map(|context| (context.to_owned(), highest)).into(),
    }
}

/// A version of a subject.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Version {
    pub id: u32,
    pub guid: Guid,
    pub content: Content,
    /// It can still be read, but counts no more.
    pub deleted: bool,
    /// See [`Registered::keeps_map_style`].
    pub keeps_map_style: bool,
}

type Versions = BTreeMap<i32, Arc<Version>>;

/// The ids of one context.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Ids {
    /// The versions that have each id. They have the same content.
    users: BTreeMap<u32, BTreeSet<(Arc<str>, i32)>>,
    by_guid: BTreeMap<Guid, u32>,
    /// The reverse of `by_guid`, so that removing an id needs no scan.
    guids: BTreeMap<u32, Vec<Guid>>,
    /// Never given again, also if its schema is gone.
    highest: u32,
}

/// A copy is cheap enough to be made for each change.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct State {
    subjects: BTreeMap<Arc<str>, Versions>,
    ids: BTreeMap<String, Ids>,
    /// Other contexts than the default one.
    contexts: BTreeSet<String>,
    settings: BTreeMap<Option<String>, Arc<Settings>>,
    modes: BTreeMap<Option<String>, Mode>,
    /// How often a version was replaced or removed, so that what refers to it may mean something else.
    replaced: u64,
    /// The bytes of all settings, modes and versions, including soft-deleted versions.
    size: usize,
}

impl State {
    pub fn apply(&mut self, record: Record) {
        match record {
            Record::Schema {
                subject,
                version,
                value: Some(registered),
            } => self.register(subject, version, registered),
            Record::Schema { subject, version, .. } => {
                self.remove(&subject, version);
            }
            Record::DeleteSubject { subject, through } => {
                let versions = self.subjects.get_mut(&subject).into_iter().flatten();
                for (_, version) in versions.filter(|(number, version)| **number <= through && !version.deleted) {
                    Arc::make_mut(version).deleted = true;
                }
            }
            Record::Settings { subject, value } => self.set_settings(subject, value),
            Record::Mode { subject, value } => self.set_mode(subject, value),
            Record::Context { context, exists: true } => {
                self.contexts.insert(context);
            }
            Record::Context { context, .. } => {
                self.contexts.remove(&context);
            }
            Record::Fence { highest_ids, .. } => {
                for (context, highest) in highest_ids {
                    let ids = self.ids.entry(context).or_default();
                    ids.highest = ids.highest.max(highest);
                }
            }
        }
    }

    /// The state from which the topic is read again. The highest ids stay taken, even if the topic has been deleted.
    pub fn emptied(&self) -> State {
        let mut state = State {
            replaced: self.replaced + 1,
            ..State::default()
        };
        state.apply(Record::Fence {
            subject: None,
            highest_ids: self.highest_ids(),
        });
        state
    }

    /// Whether these records were applied already.
    pub fn has(&self, records: &[Record]) -> bool {
        let is_registered = |subject: &str, number: i32, registered: &Registered| {
            self.version(subject, number).is_some_and(|found| {
                let Version {
                    id, content, deleted, ..
                } = &*found.version;
                (*id, content, *deleted) == (registered.id, &registered.content, registered.deleted)
            })
        };
        let mut changed = self.clone();
        let has_versions = records.iter().all(|record| match record {
            // One that contradicts the state would not change it either.
            Record::Schema {
                subject,
                version,
                value: Some(value),
            } => is_registered(subject, *version, value),
            record => {
                changed.apply(record.clone());
                true
            }
        });
        has_versions && changed == *self
    }

    fn set_settings(&mut self, subject: Option<String>, value: Option<Settings>) {
        if let Some(before) = self.settings.remove(&subject) {
            self.size -= settings_size(subject.as_deref(), &before);
        }
        if let Some(value) = value {
            self.size += settings_size(subject.as_deref(), &value);
            self.settings.insert(subject, Arc::new(value));
        }
    }

    fn set_mode(&mut self, subject: Option<String>, value: Option<Mode>) {
        if self.modes.remove(&subject).is_some() {
            self.size -= mode_size(subject.as_deref());
        }
        if let Some(value) = value {
            self.size += mode_size(subject.as_deref());
            self.modes.insert(subject, value);
        }
    }

    fn register(&mut self, subject: Arc<str>, number: i32, registered: Registered) {
        let Registered {
            id,
            content,
            deleted,
            keeps_map_style,
        } = registered;
        let context = subject::split(&subject).0;
        if self
            .users(context, id)
            .any(|user| user.version.content.schema != content.schema)
        {
            // Confluent's registry ignores such a record, too. Only another program can have written it.
            tracing::warn!(
                "version {number} of the subject {subject} has the id {id} of another schema; it is ignored"
            );
            return;
        }
        let guid = content.guid();
        let version = Version {
            id,
            guid,
            content,
            deleted,
            keeps_map_style,
        };
        let before = self.subjects.get(&subject).and_then(|versions| versions.get(&number));
        if before.is_some_and(|before| before.guid != guid || before.id != id) {
            self.remove(&subject, number);
        }
        let ids = self.ids.entry(subject::split(&subject).0.to_owned()).or_default();
        ids.highest = ids.highest.max(id);
        if ids.by_guid.insert(guid, id) != Some(id) {
            ids.guids.entry(id).or_default().push(guid);
        }
        ids.users.entry(id).or_default().insert((subject.clone(), number));
        self.size += version_size(&subject, &version.content);
        let versions = self.subjects.entry(subject.clone()).or_default();
        if let Some(before) = versions.insert(number, Arc::new(version)) {
            self.size -= version_size(&subject, &before.content);
        }
    }

    fn remove(&mut self, subject: &Arc<str>, number: i32) {
        let Some(versions) = self.subjects.get_mut(subject) else {
            return;
        };
        let Some(version) = versions.remove(&number) else {
            return;
        };
        self.replaced += 1;
        self.size -= version_size(subject, &version.content);
        if versions.is_empty() {
            self.subjects.remove(subject);
        }
        let Some(ids) = self.ids.get_mut(subject::split(subject).0) else {
            return;
        };
        let users = ids.users.entry(version.id).or_default();
        users.remove(&(subject.clone(), number));
        if users.is_empty() {
            ids.users.remove(&version.id);
            for guid in ids.guids.remove(&version.id).unwrap_or_default() {
                if ids.by_guid.get(&guid) == Some(&version.id) {
                    ids.by_guid.remove(&guid);
                }
            }
        }
    }
}
