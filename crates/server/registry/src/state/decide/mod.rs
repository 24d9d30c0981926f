//! Requests that change something: each function returns the records to write, and the answer once they are written.

mod delete;
mod register;
mod settings;
mod submitted;

pub use delete::{delete_context, delete_subject, delete_version};
pub use register::{Wanted, lookup, register, test};
pub use settings::{change_settings, delete_mode, delete_settings, set_mode};

use super::{Filter, Found, State};
use crate::error::RegistryError;
use crate::record::Record;
use crate::subject::{self, DEFAULT_CONTEXT};

#[derive(Clone, Debug, PartialEq)]
pub struct Decision<T> {
    /// None if nothing changes.
    pub records: Vec<Record>,
    pub reply: T,
}

impl<T> Decision<T> {
    pub fn nothing(reply: T) -> Decision<T> {
        Decision {
            records: Vec::new(),
            reply,
        }
    }
}

/// A version in a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Which {
    Latest,
    Number(i32),
}

impl Which {
    /// Reads `latest`, which is also written -1, or a positive number.
    pub fn parse(text: &str) -> Result<Which, RegistryError> {
        let trimmed = text.trim();
        if trimmed.eq_ignore_ascii_case("latest") {
            return Ok(Which::Latest);
        }
        match trimmed.parse() {
            Ok(-1) => Ok(Which::Latest),
            Ok(number) if number > 0 => Ok(Which::Number(number)),
            _ => Err(RegistryError::InvalidVersion { text: text.to_owned() }),
        }
    }
}

impl State {
    /// A version of a subject. One without a context is also looked for in the other contexts.
    ///
    /// # Errors
    /// There is no such subject or version.
    pub fn find(&self, subject: &str, which: Which, filter: Filter) -> Result<Found, RegistryError> {
        let (context, name) = subject::split(subject);
        let own = self.find_exactly(subject, which, filter);
        if own.is_some() || context != DEFAULT_CONTEXT {
            return own.ok_or_else(|| self.missing(subject, which, filter));
        }
        let others = self.contexts().skip(1).map(|context| subject::join(context, name));
        let found = others
            .filter_map(|subject| self.find_exactly(&subject, which, filter))
            .next();
        found.ok_or_else(|| self.missing(subject, which, filter))
    }

    pub(super) fn find_exactly(&self, subject: &str, which: Which, filter: Filter) -> Option<Found> {
        match which {
            Which::Latest => self.latest(subject),
            Which::Number(number) => self
                .version(subject, number)
                .filter(|found| filter.admits(&found.version)),
        }
    }

    fn missing(&self, subject: &str, which: Which, filter: Filter) -> RegistryError {
        match which {
            _ if !self.has_subject(subject, filter) => RegistryError::SubjectNotFound {
                subject: subject.to_owned(),
            },
            Which::Latest => RegistryError::VersionNotFound { version: -1 },
            Which::Number(version) => RegistryError::VersionNotFound { version },
        }
    }

    /// Refuses changes of what is read-only.
    fn check_writable(&self, subject: Option<&str>) -> Result<(), RegistryError> {
        if self.mode(subject).is_read_only() {
            Err(RegistryError::NotPermitted {
                reason: format!("{} is in read-only mode", shown(subject)),
            })
        } else {
            Ok(())
        }
    }
}

fn shown(subject: Option<&str>) -> String {
    subject.map_or_else(|| "The registry".to_owned(), |subject| format!("Subject {subject}"))
}
