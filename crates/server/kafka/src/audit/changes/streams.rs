//! The internal topics that a heartbeat of a streams group has created.

use klamm_coordinator::streams::InternalTopic;
use klamm_types::ErrorCode;

use super::{Change, setting, short, topic};

pub(in crate::audit) fn internal_topics(group: &str, results: &[(&InternalTopic, ErrorCode)]) -> Vec<Change> {
    let created = results.iter().filter_map(|(one, code)| {
        let facts = [
            format!("for streams group {}", short(group)),
            format!("partitions={}", one.partitions),
        ];
        let settings = one.configs.iter().map(|(name, value)| setting(name, "=", Some(value)));
        Change::new("create", topic(&one.name))
            .with(facts.into_iter().chain(settings))
            .after(code.code())
    });
    created.collect()
}
