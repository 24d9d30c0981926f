//! What can be asked of the state.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use serde::de::DeserializeOwned;

use super::compatibility::Level;
use super::{ALL_CONTEXTS, State, Version};
use crate::content::Guid;
use crate::error::RegistryError;
use crate::record::{Mode, Settings};
use crate::subject::{self, DEFAULT_CONTEXT};

/// Which versions are meant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Filter {
    #[default]
    Present,
    WithDeleted,
    OnlyDeleted,
}

impl Filter {
    pub fn admits(self, version: &Version) -> bool {
        match self {
            Filter::Present => !version.deleted,
            Filter::WithDeleted => true,
            Filter::OnlyDeleted => version.deleted,
        }
    }
}

/// A version with its place.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Found {
    pub subject: Arc<str>,
    pub number: i32,
    pub version: Arc<Version>,
}

impl State {
    /// The versions of a subject in their order.
    pub fn versions<'a>(&'a self, subject: &str, filter: Filter) -> impl DoubleEndedIterator<Item = Found> + use<'a> {
        let entry = self.subjects.get_key_value(subject);
        let versions = entry.into_iter().flat_map(|(subject, versions)| {
            versions.iter().map(move |(&number, version)| Found {
                subject: subject.clone(),
                number,
                version: version.clone(),
            })
        });
        versions.filter(move |found| filter.admits(&found.version))
    }

    pub fn version(&self, subject: &str, number: i32) -> Option<Found> {
        let (subject, versions) = self.subjects.get_key_value(subject)?;
        Some(Found {
            subject: subject.clone(),
            number,
            version: versions.get(&number)?.clone(),
        })
    }

    /// The newest version that is not deleted.
    pub fn latest(&self, subject: &str) -> Option<Found> {
        self.versions(subject, Filter::Present).next_back()
    }

    /// The subjects that begin like this, in their order. A subject counts as deleted if all its versions are.
    pub fn subjects<'a>(&'a self, prefix: &str, filter: Filter) -> impl Iterator<Item = &'a Arc<str>> + use<'a> {
        // `:*:` stands for all contexts.
        let (everywhere, prefix) = match prefix.strip_prefix(":*:") {
            Some(prefix) => (true, prefix.to_owned()),
            None => (false, prefix.strip_prefix(":.:").unwrap_or(prefix).to_owned()),
        };
        let start = if everywhere { String::new() } else { prefix.clone() };
        let begins = move |subject: &str| !everywhere || subject::split(subject).1.starts_with(&prefix);
        let admits = move |versions: &BTreeMap<i32, Arc<Version>>| {
            let deleted = versions.values().all(|version| version.deleted);
            match filter {
                Filter::Present => !deleted,
                Filter::WithDeleted => true,
                Filter::OnlyDeleted => deleted,
            }
        };
        let subjects = self
            .subjects
            .range::<str, _>((Bound::Included(start.as_str()), Bound::Unbounded));
        let subjects = subjects.take_while(move |(subject, _)| subject.starts_with(&start));
        let subjects = subjects.filter(move |(subject, versions)| begins(subject) && admits(versions));
        subjects.map(|(subject, _)| subject)
    }

    pub fn is_empty(&self) -> bool {
        self.subjects.is_empty()
    }

    pub fn has_subject(&self, subject: &str, filter: Filter) -> bool {
        self.versions(subject, filter).next().is_some()
    }

    /// All versions with this id.
    pub fn users<'a>(&'a self, context: &str, id: u32) -> impl Iterator<Item = Found> + use<'a> {
        let users = self.ids.get(context).and_then(|ids| ids.users.get(&id));
        let users = users.into_iter().flatten();
        users.filter_map(|(subject, number)| self.version(subject, *number))
    }

    pub fn version_with_id(&self, subject: &str, id: u32) -> Option<Found> {
        let (subject, _) = self.subjects.get_key_value(subject)?;
        let users = self.ids.get(subject::split(subject).0)?.users.get(&id)?;
        let (_, number) = users
            .range((subject.clone(), i32::MIN)..=(subject.clone(), i32::MAX))
            .next_back()?;
        self.version(subject, *number)
    }

    /// The versions with this id, as a client asks for them: those of the subject that it names, if there are any, else all
    /// of the context.
    pub fn with_id(&self, id: u32, named: Option<&str>) -> Vec<Found> {
        let named = named.unwrap_or_default();
        let (context, name) = subject::split(named);
        let all: Vec<Found> = self.users(context, id).collect();
        let of = |subject: &str, all: &[Found]| -> Vec<Found> {
            let own = all.iter().filter(|found| &*found.subject == subject);
            own.cloned().collect()
        };
        let own = of(&subject::normalize(named), &all);
        if name.is_empty() || !own.is_empty() {
            return if name.is_empty() { all } else { own };
        }
        if context != DEFAULT_CONTEXT {
            return Vec::new();
        }
        let elsewhere = self.contexts.iter().find_map(|context| {
            let all: Vec<Found> = self.users(context, id).collect();
            Some(of(&subject::join(context, name), &all)).filter(|own| !own.is_empty())
        });
        elsewhere.unwrap_or(all)
    }

    /// The ids of a content in each context.
    pub fn ids_of(&self, guid: Guid) -> impl Iterator<Item = (&str, u32)> {
        let ids = self.ids.iter();
        ids.filter_map(move |(context, ids)| Some((context.as_str(), *ids.by_guid.get(&guid)?)))
    }

    pub fn id_of(&self, context: &str, guid: Guid) -> Option<u32> {
        self.ids.get(context)?.by_guid.get(&guid).copied()
    }

    pub fn highest_id(&self, context: &str) -> u32 {
        let highest = |context: &str| self.ids.get(context).map_or(0, |ids| ids.highest);
        highest(context).max(highest(ALL_CONTEXTS))
    }

    pub fn highest_id_of_any_context(&self) -> u32 {
        self.ids.values().map(|ids| ids.highest).max().unwrap_or(0)
    }

    /// The highest id of each context that has any.
    pub fn highest_ids(&self) -> BTreeMap<String, u32> {
        let ids = self.ids.iter();
        ids.map(|(context, ids)| (context.clone(), ids.highest)).collect()
    }

    /// The versions that refer to this one.
    pub fn referring_to<'a>(
        &'a self,
        subject: &str,
        number: i32,
        filter: Filter,
    ) -> impl Iterator<Item = Found> + use<'a> {
        let target = subject::normalize(subject);
        let all = self
            .subjects
            .keys()
            .flat_map(move |subject| self.versions(subject, filter));
        all.filter(move |found| {
            let mut references = found.version.content.references.iter();
            references.any(|other| other.version == number && subject::beside(&found.subject, &other.subject) == target)
        })
    }

    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        std::iter::once(DEFAULT_CONTEXT).chain(self.contexts.iter().map(String::as_str))
    }

    /// The settings that were made for exactly this.
    pub fn own_settings(&self, subject: Option<&str>) -> Option<&Settings> {
        self.settings.get(&scope(subject)).map(Arc::as_ref)
    }

    pub fn own_mode(&self, subject: Option<&str>) -> Option<Mode> {
        self.modes.get(&scope(subject)).copied()
    }

    /// The settings in effect: those of the subject, and what they leave open from the wider scopes.
    pub fn settings(&self, subject: Option<&str>) -> Settings {
        let mut settings = Settings::new();
        for scope in subject::scopes(subject).iter().rev() {
            settings.extend(
                self.settings
                    .get(scope)
                    .into_iter()
                    .flat_map(|settings| settings.iter())
                    .map(|(name, value)| (name.clone(), value.clone())),
            );
        }
        // It is only for the subject itself.
        if self.own_settings(subject).is_none_or(|own| !own.contains_key("alias")) {
            settings.remove("alias");
        }
        settings
    }

    /// The mode of the narrowest scope that has one, unless a wider scope has READONLY_OVERRIDE.
    pub fn mode(&self, subject: Option<&str>) -> Mode {
        let scopes = subject::scopes(subject);
        let mut modes = scopes.iter().filter_map(|scope| self.modes.get(scope)).copied();
        // As in Confluent's registry, the default context's override reaches the other contexts too.
        let overriding = modes
            .clone()
            .chain(self.own_mode(None))
            .find(|mode| *mode == Mode::ReadOnlyOverride);
        overriding.or(modes.next()).unwrap_or(Mode::ReadWrite)
    }

    /// The subject that is meant by this name: its alias, if it has one.
    pub fn aliased(&self, subject: &str) -> String {
        let subject = subject::normalize(subject);
        let own = self.own_settings(Some(&subject));
        match own.and_then(|own| own.get("alias")?.as_str()) {
            Some(alias) if !alias.is_empty() && !subject::split(&subject).1.is_empty() => {
                subject::beside(&subject, alias)
            }
            _ => subject,
        }
    }

    /// The other subjects that stand for this one.
    pub fn aliases_of(&self, subject: &str) -> Vec<&str> {
        let subject = subject::normalize(subject);
        let with_alias = self
            .settings
            .iter()
            .filter(|(_, settings)| settings.contains_key("alias"));
        let names = with_alias.filter_map(|(name, _)| name.as_deref());
        names
            .filter(|name| *name != subject && self.aliased(name) == subject)
            .collect()
    }
}

fn scope(subject: Option<&str>) -> Option<String> {
    subject.map(subject::normalize).filter(|subject| !subject.is_empty())
}

/// A setting that has parts, such as default metadata.
pub fn part<T: DeserializeOwned>(settings: &Settings, name: &str) -> Result<Option<T>, RegistryError> {
    let value = settings.get(name).filter(|value| !value.is_null());
    let read = value.map(|value| serde_json::from_value(value.clone())).transpose();
    read.map_err(|error| RegistryError::BadRequest {
        reason: format!("reading {name}: {error}"),
    })
}

/// A boolean setting, if it is set.
pub fn flag(settings: &Settings, name: &str) -> Option<bool> {
    settings.get(name)?.as_bool()
}

/// The level of these settings; BACKWARD if they have none.
pub fn level(settings: &Settings) -> Level {
    let name = settings.get("compatibilityLevel").and_then(|level| level.as_str());
    name.and_then(Level::from_name).unwrap_or_default()
}
