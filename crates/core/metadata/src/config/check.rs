//! Checks values of settings. Kafka's values are accepted even if they have no effect in Klamm. Values that would
//! promise something unsupported are refused, with the reason.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::validate_topic_name;

use super::broker_table::BrokerSetting;
use super::table::{self, Bounds, Kind};
use super::{OffsetReset, group_setting, suggest};

/// The longest value of a broker setting.
const BROKER_VALUE_BYTES_MAX: usize = 4096;
const TAG_KEYS_MAX: usize = 5;
const TAG_KEY_CHARACTERS_MAX: usize = 20;

/// Why a setting is refused. Clients get INVALID_CONFIG for all of these.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SettingError {
    #[error("there is no setting {name}{}", suggest::did_you_mean(*.nearest))]
    Unknown {
        name: String,
        nearest: Option<&'static str>,
    },
    #[error("{name} has no value")]
    Null { name: String },
    #[error("{name} must be {expected}, not \"{value}\"")]
    BadValue {
        name: String,
        value: String,
        expected: String,
    },
    #[error("{name}={value} is refused: {reason}")]
    Refused {
        name: String,
        value: String,
        reason: &'static str,
    },
    #[error("{one} contradicts {other}{because}")]
    Contradiction {
        one: String,
        other: String,
        because: &'static str,
    },
}

/// The topic of groups and their committed offsets.
pub const OFFSETS_TOPIC: &str = "__consumer_offsets";
/// The topic in which the transaction coordinators store their state.
pub const TRANSACTIONS_TOPIC: &str = "__transaction_state";
/// The topic of group events.
pub const HISTORY_TOPIC: &str = "__klamm_group_history";

/// Topics that the cluster uses itself.
pub fn is_internal_topic(name: &str) -> bool {
    matches!(name, OFFSETS_TOPIC | TRANSACTIONS_TOPIC | HISTORY_TOPIC)
}

/// Checks a setting of a topic and returns the value to store.
pub fn check_topic_setting(name: &str, value: &str) -> Result<String, SettingError> {
    let setting = table::topic_setting(name).ok_or_else(|| suggest::no_topic_setting(name))?;
    check_value(name, setting.kind, setting.bounds, value)
}

/// Checks all settings of a topic together.
pub fn check_topic_settings(settings: &BTreeMap<String, String>) -> Result<(), SettingError> {
    let is = |name: &str, value: &str| settings.get(name).is_some_and(|given| given == value);
    if is("flush.messages", "1") && is("klamm.durability", "replicated") {
        return Err(SettingError::Contradiction {
            one: "flush.messages=1".into(),
            other: "klamm.durability=replicated".into(),
            because: ": it means klamm.durability=fsync",
        });
    }
    let number = |name: &str| settings.get(name)?.parse::<i64>().ok();
    if let (Some(min), Some(max)) = (number("min.compaction.lag.ms"), number("max.compaction.lag.ms"))
        && min > max
    {
        return Err(SettingError::Contradiction {
            one: format!("min.compaction.lag.ms={min}"),
            other: format!("max.compaction.lag.ms={max}"),
            because: "",
        });
    }
    Ok(())
}

/// Checks a setting of a group and returns the value to store.
pub fn check_group_setting(name: &str, value: &str) -> Result<String, SettingError> {
    let setting = group_setting(name).ok_or_else(|| suggest::no_group_setting(name))?;
    check_value(name, setting.kind, setting.bounds, value)
}

/// Checks all settings of a group together.
pub fn check_group_settings(settings: &BTreeMap<String, String>) -> Result<(), SettingError> {
    check_heartbeats(settings, "consumer")?;
    check_heartbeats(settings, "share")?;
    check_heartbeats(settings, "streams")
}

fn check_heartbeats(settings: &BTreeMap<String, String>, protocol: &str) -> Result<(), SettingError> {
    let in_effect = |name: &str| {
        let given = settings.get(name).and_then(|value| value.parse().ok());
        given.or_else(|| group_setting(name)?.default.parse::<i64>().ok())
    };
    let session = &format!("{protocol}.session.timeout.ms");
    let heartbeat = &format!("{protocol}.heartbeat.interval.ms");
    match (in_effect(session), in_effect(heartbeat)) {
        (Some(timeout), Some(interval)) if timeout <= interval => Err(SettingError::Contradiction {
            one: format!("{session}={timeout}"),
            other: format!("{heartbeat}={interval}"),
            because: ": members would be removed between two heartbeats",
        }),
        _ => Ok(()),
    }
}

/// Checks a cluster default and returns the value to store.
pub fn check_cluster_default(name: &str, value: &str) -> Result<String, SettingError> {
    let setting = table::cluster_setting(name).ok_or_else(|| suggest::no_cluster_setting(name))?;
    check_value(name, setting.kind, setting.bounds, value)
}

/// Checks the value of a broker setting and returns the value to store.
pub fn check_broker_setting(setting: &BrokerSetting, value: &str) -> Result<String, SettingError> {
    if value.len() > BROKER_VALUE_BYTES_MAX {
        return Err(SettingError::BadValue {
            name: setting.name.into(),
            value: value.chars().take(100).collect(),
            expected: format!("at most {BROKER_VALUE_BYTES_MAX} bytes long"),
        });
    }
    check_value(setting.name, setting.kind, setting.bounds, value)
}

/// Checks a cluster default from a node's settings and returns the value to store.
pub fn check_node_default(name: &str, value: &str) -> Result<String, SettingError> {
    if name == super::HIGHEST_SCHEMA_ID {
        return Err(SettingError::Refused {
            name: name.into(),
            value: value.into(),
            reason: "the schema registry maintains this value",
        });
    }
    check_cluster_default(name, value)
}

/// The value to store: trimmed, booleans in lower case, lists without spaces and duplicates.
fn check_value(name: &str, kind: Kind, bounds: Bounds, value: &str) -> Result<String, SettingError> {
    let value = value.trim();
    let checked = match kind {
        Kind::Boolean => Some(value.to_ascii_lowercase()).filter(|value| value == "true" || value == "false"),
        Kind::Int => integer(value, bounds)
            .filter(|&number| i32::try_from(number).is_ok())
            .map(|n| n.to_string()),
        Kind::Long => integer(value, bounds).map(|number| number.to_string()),
        Kind::Double => fraction(value, bounds).then(|| value.to_string()),
        Kind::String if bounds == Bounds::LogFilter => value.split(',').all(is_directive).then(|| value.to_string()),
        Kind::String => is_accepted_text(value, bounds).then(|| value.to_string()),
        Kind::List if bounds == Bounds::TagKeys => tag_keys(value),
        Kind::List => list(value, bounds),
    };
    checked.ok_or_else(|| SettingError::BadValue {
        name: name.into(),
        value: value.chars().take(100).collect(),
        expected: bounds.accepted(kind),
    })
}

fn tag_keys(value: &str) -> Option<String> {
    let keys: Vec<&str> = value.split(',').map(str::trim).collect();
    let valid = keys
        .iter()
        .filter(|key| (1..=TAG_KEY_CHARACTERS_MAX).contains(&key.chars().count()));
    let fits = keys.len() <= TAG_KEYS_MAX && BTreeSet::from_iter(valid).len() == keys.len();
    (fits || value.is_empty()).then(|| keys.join(","))
}

fn integer(value: &str, bounds: Bounds) -> Option<i64> {
    let number: i64 = value.parse().ok()?;
    let fits = match bounds {
        Bounds::Range(min, max) => (min..=max).contains(&number),
        Bounds::ValueOrRange(value, min, max) => number == value || (min..=max).contains(&number),
        _ => true,
    };
    fits.then_some(number)
}

fn fraction(value: &str, bounds: Bounds) -> bool {
    let Ok(number) = value.parse::<f64>() else {
        return false;
    };
    match bounds {
        Bounds::Fraction(min, max) => (min..=max).contains(&number),
        Bounds::Positive => number > 0.0,
        _ => number.is_finite(),
    }
}

fn is_accepted_text(value: &str, bounds: Bounds) -> bool {
    match bounds {
        Bounds::OneOf(allowed) => allowed.contains(&value),
        Bounds::OffsetReset => value.parse::<OffsetReset>().is_ok(),
        Bounds::TopicName => value.is_empty() || (validate_topic_name(value).is_ok() && !value.starts_with("__")),
        _ => true,
    }
}

fn list(value: &str, bounds: Bounds) -> Option<String> {
    let mut items: Vec<&str> = Vec::new();
    let mut seen = BTreeSet::new();
    for item in value.split(',').map(str::trim).filter(|item| !item.is_empty()) {
        if !is_accepted_text(item, bounds) {
            return None;
        }
        if seen.insert(item) {
            items.push(item);
        }
    }
    if bounds == Bounds::Replicas && items != ["*"] && !items.iter().all(|item| is_replica(item)) {
        return None;
    }
    Some(items.join(","))
}

/// Whether the item has the form PARTITION:BROKER.
fn is_replica(item: &str) -> bool {
    let is_number = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit());
    item.split_once(':')
        .is_some_and(|(partition, broker)| is_number(partition) && is_number(broker))
}

/// Whether the item has the form LEVEL or MODULE=LEVEL. A module without a level is refused, because a misspelled level
/// would otherwise silence the log.
fn is_directive(item: &str) -> bool {
    let is_level = |text: &str| table::LOG_LEVELS.iter().any(|level| level.eq_ignore_ascii_case(text));
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_ascii_alphabetic())
            && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    match item.split_once('=') {
        Some((module, level)) => module.split("::").all(is_name) && is_level(level),
        None => is_level(item),
    }
}
