//! Tells Kafka clients such as `klamm doctor` where schema validation does not work as configured, as read-only entries
//! of DescribeConfigs.

use klamm_broker::access::AccessMode;
use klamm_broker::backend::{NodeSetting, SettingKind};
use klamm_broker::validation::Validation;
use klamm_metadata::Image;

const NAMES_MAX: usize = 10;

/// An entry is absent while it would list nothing.
pub(crate) fn entries(image: &Image, validation: &Validation, authorization: AccessMode) -> Vec<NodeSetting> {
    let enforcing = || image.validated_topics().filter(|(_, config)| !config.only_reports);
    let missing = enforcing().flat_map(|(topic, config)| validation.schemas.deleted_subjects(topic, config));
    let unprotected = match (authorization == AccessMode::On, image.has_strict_schema_acls()) {
        (true, false) => Some("unprotected.topics"),
        (false, true) => Some("topics.without.acls"),
        _ => None,
    };
    let entries = [
        entry("missing.subjects", missing),
        entry("idle.topics", image.topics_with_idle_validation().map(str::to_owned)),
        unprotected.and_then(|name| entry(name, enforcing().map(|(topic, _)| topic.to_owned()))),
    ];
    entries.into_iter().flatten().collect()
}

fn entry(name: &str, mut names: impl Iterator<Item = String>) -> Option<NodeSetting> {
    let mut value = Vec::from_iter(names.by_ref().take(NAMES_MAX)).join(", ");
    if let more @ 1.. = names.count() {
        value += &format!(" and {more} more");
    }
    (!value.is_empty()).then(|| NodeSetting {
        name: format!("klamm.validation.{name}"),
        // The value equals its default, so that tools do not report it as configured.
        default: Some(value.clone()),
        value: Some(value),
        kind: SettingKind::String,
        documentation: "A gap in schema validation; `klamm doctor` explains the effect.".to_owned(),
    })
}
