//! Compatibility levels and other settings, and modes. Without a subject they apply to all that have none of their own.

use serde_json::Value;

use super::super::compatibility::{Level, policy};
use super::super::queries::part;
use super::super::{Filter, State};
use super::Decision;
use crate::content::{Metadata, RuleSet};
use crate::error::RegistryError;
use crate::record::{Mode, Record, Settings};
use crate::subject;

/// In requests the level has a shorter name than anywhere else.
const LEVEL_IN_REQUESTS: &str = "compatibility";
const LEVEL: &str = "compatibilityLevel";
const FLAGS: [&str; 4] = ["normalize", "validateFields", "validateNewSchemas", "validateRules"];
const TEXTS: [&str; 4] = ["alias", "aliasForDeks", "compatibilityGroup", "compatibilityPolicy"];
const METADATA: [&str; 2] = ["defaultMetadata", "overrideMetadata"];
const RULES: [&str; 2] = ["defaultRuleSet", "overrideRuleSet"];

/// Changes the settings that the request names; `null` removes one. Returns all settings, named as in requests.
pub fn change_settings(
    state: &State,
    subject: Option<&str>,
    mut change: Settings,
) -> Result<Decision<Settings>, RegistryError> {
    check_name(subject)?;
    if let Some(level) = change.remove(LEVEL_IN_REQUESTS) {
        change.insert(LEVEL.to_owned(), level);
    }
    let own = state.own_settings(subject);
    let mut settings = own.cloned().unwrap_or_default();
    for (name, value) in change {
        if value.is_null() {
            settings.remove(&name);
            continue;
        }
        // Tools send back the settings that they have read, which may come from another registry.
        if settings.get(&name) != Some(&value) {
            check_supported(&name, &value)?;
        }
        let value = match name.as_str() {
            LEVEL => {
                let level = value.as_str().and_then(Level::from_name);
                level.ok_or(RegistryError::InvalidLevel)?.name().into()
            }
            _ => value,
        };
        settings.insert(name, value);
    }
    check(&settings)?;
    state.check_writable(subject)?;
    let record = Record::Settings {
        subject: subject.map(subject::normalize),
        value: Some(settings.clone()),
    };
    let records = if own == Some(&settings) {
        Vec::new()
    } else {
        vec![record]
    };
    if let Some(level) = settings.remove(LEVEL) {
        settings.insert(LEVEL_IN_REQUESTS.to_owned(), level);
    }
    Ok(Decision {
        records,
        reply: settings,
    })
}

/// Refuses a setting that would have no effect.
fn check_supported(name: &str, value: &Value) -> Result<(), RegistryError> {
    let known = [FLAGS.as_slice(), &TEXTS, &METADATA, &RULES, &[LEVEL]].concat();
    let reason = match name {
        "compatibilityPolicy" if policy(value).is_none() => format!("{name} must be STRICT or LENIENT"),
        "validateFields" | "validateRules" if value == true => format!("{name}=true is not supported"),
        "aliasForDeks" if value != "" => format!("{name} is not supported: this registry stores no encryption keys"),
        _ if known.contains(&name) => return Ok(()),
        _ => format!("unknown setting '{name:.100}'"),
    };
    Err(RegistryError::NotPermitted { reason })
}

fn check(settings: &Settings) -> Result<(), RegistryError> {
    for name in FLAGS {
        part::<bool>(settings, name)?;
    }
    for name in TEXTS {
        part::<String>(settings, name)?;
    }
    for name in METADATA {
        part::<Metadata>(settings, name)?;
    }
    for name in RULES {
        part::<RuleSet>(settings, name)?;
    }
    Ok(())
}

/// Removes the settings of a subject, or the general ones. Returns what they were.
pub fn delete_settings(state: &State, subject: Option<&str>) -> Result<Decision<Settings>, RegistryError> {
    let own = state.own_settings(subject);
    match (own, subject) {
        (None, Some(subject)) => Err(RegistryError::SubjectNotFound {
            subject: subject.to_owned(),
        }),
        (None, None) => Ok(Decision::nothing(Settings::new())),
        (Some(own), _) => {
            state.check_writable(subject)?;
            let record = Record::Settings {
                subject: subject.map(subject::normalize),
                value: None,
            };
            Ok(Decision {
                records: vec![record],
                reply: own.clone(),
            })
        }
    }
}

/// Sets a mode. IMPORT needs that there are no schemas, unless it is forced, since ids could collide.
pub fn set_mode(
    state: &State,
    subject: Option<&str>,
    mode: Mode,
    force: bool,
) -> Result<Decision<Mode>, RegistryError> {
    check_name(subject)?;
    if mode == Mode::Forward {
        return Err(RegistryError::InvalidMode);
    }
    let mut records = Vec::new();
    if mode == Mode::Import && !state.mode(subject).is_import() && !force {
        let concerned: Vec<_> = state
            .subjects("", Filter::WithDeleted)
            .filter(|other| is_below(other, subject))
            .collect();
        if concerned
            .iter()
            .any(|subject| state.has_subject(subject, Filter::Present))
        {
            return Err(RegistryError::NotPermitted {
                reason: "Cannot import since found existing subjects; force=true overrides this check".to_owned(),
            });
        }
        let versions: Vec<_> = concerned
            .iter()
            .flat_map(|subject| state.versions(subject, Filter::WithDeleted).rev())
            .collect();
        state.check_unneeded(&versions, Filter::WithDeleted, |by| !is_below(by, subject))?;
        for found in versions {
            records.push(Record::Schema {
                subject: found.subject,
                version: found.number,
                value: None,
            });
        }
        if !records.is_empty() {
            records.push(state.fence(subject::split(subject.unwrap_or_default()).0));
        }
    }
    records.push(Record::Mode {
        subject: subject.map(subject::normalize),
        value: Some(mode),
    });
    Ok(Decision { records, reply: mode })
}

/// Removes the mode of a subject, or the general one. Returns what it was.
pub fn delete_mode(state: &State, subject: Option<&str>) -> Result<Decision<Mode>, RegistryError> {
    match (state.own_mode(subject), subject) {
        (None, Some(subject)) => Err(RegistryError::SubjectNotFound {
            subject: subject.to_owned(),
        }),
        (None, None) => Ok(Decision::nothing(Mode::ReadWrite)),
        (Some(mode), _) => {
            let record = Record::Mode {
                subject: subject.map(subject::normalize),
                value: None,
            };
            Ok(Decision {
                records: vec![record],
                reply: mode,
            })
        }
    }
}

fn check_name(subject: Option<&str>) -> Result<(), RegistryError> {
    match subject {
        Some(subject) if !subject::is_valid_for_settings(subject) => Err(RegistryError::InvalidSubject {
            subject: subject.to_owned(),
        }),
        _ => Ok(()),
    }
}

/// Whether a subject is the one that is named, or in the context that is named; without a name, in the default context.
fn is_below(subject: &str, named: Option<&str>) -> bool {
    let (context, name) = subject::split(named.unwrap_or_default());
    let (own_context, own_name) = subject::split(subject);
    own_context == context && (name.is_empty() || own_name == name)
}
