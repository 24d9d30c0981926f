//! The cases, one file per group of APIs. A case has a name and an API, the versions it runs in, and what it does in
//! one version.
//!
//! To add an API, add a file here and a line to [`all`]. The cases of an API that a cluster doesn't support are skipped
//! and counted.

mod api_versions;
mod configs;
mod delete_records;
mod features;
mod fetch;
mod fetch_sessions;
mod groups;
mod list_offsets;
mod metadata;
mod produce;
mod produce_batches;
mod share_fetch;
pub mod storage;
mod topics;

use std::ops::RangeInclusive;

use anyhow::Result;
use klamm_types::Uuid;
use klamm_wire::ApiKey;

use crate::session::Session;

type Run = Box<dyn Fn(&mut Session<'_>, i16) -> Result<()>>;

pub struct Case {
    pub name: String,
    pub api: ApiKey,
    pub versions: RangeInclusive<i16>,
    pub run: Run,
}

/// Every version that both clusters and the codec support.
pub const ALL: RangeInclusive<i16> = 0..=i16::MAX;

/// From this version on.
pub fn from(version: i16) -> RangeInclusive<i16> {
    version..=i16::MAX
}

/// Up to this version.
pub fn until(version: i16) -> RangeInclusive<i16> {
    0..=version
}

/// Collects the cases in the order in which they run.
pub struct Cases {
    /// The API of the cases that are added next.
    api: ApiKey,
    /// The beginning of their names.
    mark: &'static str,
    list: Vec<Case>,
}

impl Cases {
    /// Chooses the API of the cases that are added next.
    pub fn of(&mut self, api: ApiKey) -> &mut Cases {
        self.api = api;
        self
    }

    /// Adds a case. It runs once in each of the versions; the topics it creates are shared by them.
    pub fn add(
        &mut self,
        name: impl Into<String>,
        versions: RangeInclusive<i16>,
        run: impl Fn(&mut Session<'_>, i16) -> Result<()> + 'static,
    ) {
        let name = format!("{}: {}{}", self.api, self.mark, name.into());
        self.list.push(Case {
            name,
            api: self.api,
            versions,
            run: Box::new(run),
        });
    }

    /// Adds the cases of each of these functions.
    pub fn add_all(&mut self, parts: &[fn(&mut Cases)]) {
        for part in parts {
            part(self);
        }
    }
}

/// Each suite needs clusters with its own settings.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Suite {
    Plain,
    Storage,
}

impl Suite {
    /// The suite of the cases whose names begin with this text.
    pub fn of(case: &str) -> Suite {
        if case.contains(storage::MARK) {
            Suite::Storage
        } else {
            Suite::Plain
        }
    }
}

/// All cases of a suite, in the order in which they run.
pub fn all(suite: Suite) -> Vec<Case> {
    let mut cases = Cases {
        api: ApiKey::ApiVersions,
        mark: "",
        list: Vec::new(),
    };
    if suite == Suite::Storage {
        storage::cases(&mut cases);
        return cases.list;
    }
    cases.add_all(&[
        api_versions::cases,
        metadata::cases,
        produce::cases,
        produce_batches::cases,
        produce::producer_ids,
        fetch::cases,
        fetch_sessions::cases,
        list_offsets::cases,
        delete_records::cases,
        topics::cases,
        configs::cases,
        metadata::quorum,
        features::cases,
        groups::cases,
        share_fetch::cases,
        api_versions::no_requests,
    ]);
    cases.list
}

/// An id that no topic has.
fn unknown_id() -> Uuid {
    Uuid::from_u128(0x7777)
}

/// Invalid topic names.
fn bad_names() -> Vec<(&'static str, String)> {
    vec![
        ("empty", String::new()),
        ("a dot", ".".into()),
        ("two dots", "..".into()),
        ("a blank", "a b".into()),
        ("a letter beyond ASCII", "kläm".into()),
        ("250 characters", "n".repeat(250)),
    ]
}
