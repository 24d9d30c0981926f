//! The topic settings for schema validation. Confluent and Redpanda have different names for the same four settings.
//!
//! There are no cluster-wide defaults: they would reach changelogs and other topics that applications create for themselves.

use super::{DEAD_LETTERS_ENABLE, SCHEMAS_TOPIC, is_internal_topic};
use crate::image::{Image, Resource, Settings};

/// Confluent's name, then Redpanda's.
type Names = [&'static str; 2];

pub(crate) const KEY: Names = ["confluent.key.schema.validation", "redpanda.key.schema.id.validation"];
pub(crate) const VALUE: Names = [
    "confluent.value.schema.validation",
    "redpanda.value.schema.id.validation",
];
pub(crate) const KEY_STRATEGY: Names = [
    "confluent.key.subject.name.strategy",
    "redpanda.key.subject.name.strategy",
];
pub(crate) const VALUE_STRATEGY: Names = [
    "confluent.value.subject.name.strategy",
    "redpanda.value.subject.name.strategy",
];
const PAIRS: [Names; 4] = [KEY, VALUE, KEY_STRATEGY, VALUE_STRATEGY];
pub(crate) const MODE: &str = "klamm.schema.validation.mode";
pub(crate) const PAYLOAD: &str = "klamm.schema.validation.payload";

const JAVA_PACKAGE: &str = "io.confluent.kafka.serializers.subject.";
pub(super) const DEFAULT_STRATEGY: &str = "io.confluent.kafka.serializers.subject.TopicNameStrategy";
pub(super) const STRATEGIES: &[&str] = &[
    "TopicNameStrategy",
    "RecordNameStrategy",
    "TopicRecordNameStrategy",
    DEFAULT_STRATEGY,
    "io.confluent.kafka.serializers.subject.RecordNameStrategy",
    "io.confluent.kafka.serializers.subject.TopicRecordNameStrategy",
];

pub fn is_validation_setting(name: &str) -> bool {
    name == MODE || name == PAYLOAD || PAIRS.as_flattened().contains(&name)
}

/// The parts of a record that can have a schema.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordPart {
    Key,
    Value,
}

impl RecordPart {
    pub fn name(self) -> &'static str {
        match self {
            RecordPart::Key => "key",
            RecordPart::Value => "value",
        }
    }
}

/// How the subject of a schema is named.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubjectStrategy {
    #[default]
    TopicName,
    RecordName,
    TopicRecordName,
}

impl SubjectStrategy {
    pub fn name(self) -> &'static str {
        STRATEGIES[self as usize]
    }

    /// `None` if the strategy needs a record name and there is none.
    pub fn subject(self, topic: &str, part: RecordPart, record_name: Option<&str>) -> Option<String> {
        Some(match self {
            SubjectStrategy::TopicName => format!("{topic}-{}", part.name()),
            SubjectStrategy::RecordName => record_name?.to_owned(),
            SubjectStrategy::TopicRecordName => format!("{topic}-{}", record_name?),
        })
    }
}

/// The settings of a topic that validates keys, values or both.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValidationConfig {
    pub key: Option<SubjectStrategy>,
    pub value: Option<SubjectStrategy>,
    pub checks_payload: bool,
    /// Violations are counted, and their records are stored.
    pub only_reports: bool,
}

impl ValidationConfig {
    fn of(own: &Settings) -> Option<ValidationConfig> {
        let get = |names: Names| names.into_iter().find_map(|name| short_value(own, name));
        let part = |switch, strategy| {
            let mut others = [SubjectStrategy::RecordName, SubjectStrategy::TopicRecordName].into_iter();
            (get(switch) == Some("true")).then(|| {
                others
                    .find(|other| get(strategy) == Some(other.name()))
                    .unwrap_or_default()
            })
        };
        let (key, value) = (part(KEY, KEY_STRATEGY), part(VALUE, VALUE_STRATEGY));
        key.or(value).map(|_| ValidationConfig {
            key,
            value,
            checks_payload: short_value(own, PAYLOAD) == Some("true"),
            only_reports: short_value(own, MODE) == Some("report"),
        })
    }

    /// The validated parts.
    pub fn parts(&self) -> impl Iterator<Item = (RecordPart, SubjectStrategy)> + use<> {
        let parts = [(RecordPart::Key, self.key), (RecordPart::Value, self.value)];
        parts.into_iter().filter_map(|(part, strategy)| Some((part, strategy?)))
    }
}

fn short_value<'a>(own: &'a Settings, name: &str) -> Option<&'a str> {
    own.get(name).map(|value| value.trim_start_matches(JAVA_PACKAGE))
}

/// Explains each of a topic's own settings that suggests a validation which is switched off.
pub fn idle_validation_settings<'a>(own: &dyn Fn(&str) -> Option<&'a str>) -> Vec<String> {
    let is_true = |name: &str| own(name).is_some_and(|value| value.trim().eq_ignore_ascii_case("true"));
    let mut notes = Vec::new();
    if !KEY.into_iter().chain(VALUE).any(is_true) {
        let idle = [is_true(PAYLOAD).then_some(PAYLOAD), own(MODE).and(Some(MODE))];
        let note = |name| format!("{name} has no effect without {}=true, or the same for keys", VALUE[0]);
        notes.extend(idle.into_iter().flatten().map(note));
    }
    for (switch, strategy) in [(KEY, KEY_STRATEGY), (VALUE, VALUE_STRATEGY)] {
        let chosen = strategy
            .into_iter()
            .find(|name| own(name).is_some_and(|value| value.contains("RecordName")));
        if let Some(name) = chosen.filter(|_| !switch.into_iter().any(is_true)) {
            notes.push(format!("{name} has no effect without {}=true", switch[0]));
        }
    }
    notes
}

/// Checks the settings that a topic would have after a change. The error is the message for the client.
pub(crate) fn check_validation_settings(topic: &str, own: &Settings) -> Result<(), String> {
    for [one, other] in PAIRS {
        if let (Some(first), Some(second)) = (short_value(own, one), short_value(own, other))
            && first != second
        {
            return Err(format!(
                "{one}={first} contradicts {other}={second}: they are two names for one setting."
            ));
        }
    }
    if ValidationConfig::of(own).is_none() {
        return Ok(());
    }
    if is_internal_topic(topic) || topic == SCHEMAS_TOPIC {
        return Err(format!("The internal topic {topic} cannot validate schemas."));
    }
    if short_value(own, DEAD_LETTERS_ENABLE) == Some("true") {
        return Err(format!(
            "A topic with {DEAD_LETTERS_ENABLE}=true cannot validate schemas, because dead letters may be malformed."
        ));
    }
    Ok(())
}

impl Image {
    /// `None` if the topic does not validate its records.
    pub fn validation_config(&self, topic: &str) -> Option<ValidationConfig> {
        ValidationConfig::of(self.configs().get(&Resource::Topic(topic.into()))?)
    }

    /// The topics that validate their records.
    pub fn validated_topics(&self) -> impl Iterator<Item = (&str, ValidationConfig)> {
        self.configs().iter().filter_map(|(resource, own)| match resource {
            Resource::Topic(name) => Some((&**name, ValidationConfig::of(own)?)),
            _ => None,
        })
    }

    /// The topics with [`idle_validation_settings`].
    pub fn topics_with_idle_validation(&self) -> impl Iterator<Item = &str> {
        self.configs().iter().filter_map(|(resource, own)| match resource {
            Resource::Topic(topic) if !idle_validation_settings(&|name| short_value(own, name)).is_empty() => {
                Some(&**topic)
            }
            _ => None,
        })
    }

    /// A setting with two names is described as it was set, and under Confluent's name by default.
    pub(super) fn describes(&self, topic: &Resource, name: &str) -> bool {
        let is_set = |name| self.config(topic, name).is_some();
        let pair = PAIRS.into_iter().find(|pair| pair.contains(&name));
        pair.is_none_or(|[confluent, redpanda]| is_set(name) || (name == confluent && !is_set(redpanda)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings(pairs: &[(&str, &str)]) -> Settings {
        pairs
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()))
            .collect()
    }

    #[test]
    fn the_names_of_both_vendors_mix_but_must_agree() {
        let mixed = settings(&[
            (VALUE[1], "true"),
            (VALUE_STRATEGY[0], STRATEGIES[4]),
            (VALUE_STRATEGY[1], STRATEGIES[1]),
        ]);
        assert_eq!(check_validation_settings("t", &mixed), Ok(()));
        let parts = Vec::from_iter(ValidationConfig::of(&mixed).unwrap().parts());
        assert_eq!(parts, [(RecordPart::Value, SubjectStrategy::RecordName)]);
        assert!(check_validation_settings("t", &settings(&[(KEY[0], "false"), (KEY[1], "true")])).is_err());
    }

    #[test]
    fn topics_that_the_cluster_writes_cannot_validate() {
        for (topic, dead_letters) in [
            ("_schemas", "false"),
            ("__consumer_offsets", "false"),
            ("failed", "true"),
        ] {
            let with = |value| settings(&[(KEY[0], value), (DEAD_LETTERS_ENABLE, dead_letters)]);
            assert!(check_validation_settings(topic, &with("true")).is_err(), "{topic}");
            assert_eq!(check_validation_settings(topic, &with("false")), Ok(()));
        }
    }
}
