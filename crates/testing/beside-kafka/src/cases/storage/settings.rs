//! The validation of a topic's tiering settings, at its creation and afterwards.

use anyhow::Result;
use klamm_wire::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use klamm_wire::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use klamm_wire::{ApiKey, CreateTopicsRequest, IncrementalAlterConfigsRequest};

use super::ENABLE;
use crate::cases::{Cases, from};
use crate::session::Session;

type Settings = &'static [(&'static str, &'static str)];

const DISABLE: (&str, &str) = ("remote.storage.enable", "false");
const NO_COPY: (&str, &str) = ("remote.log.copy.disable", "true");
const COMPACT: (&str, &str) = ("cleanup.policy", "compact");

const COMBINATIONS: &[Settings] = &[
    &[ENABLE],
    &[DISABLE],
    &[("remote.storage.enable", "maybe")],
    &[DISABLE, ("remote.log.delete.on.disable", "true")],
    &[DISABLE, ("remote.log.delete.on.disable", "true"), COMPACT],
    &[DISABLE, NO_COPY],
    &[COMPACT],
    &[ENABLE, COMPACT],
    &[ENABLE, ("cleanup.policy", "compact,delete")],
    &[ENABLE, ("cleanup.policy", "")],
    &[("retention.ms", "1000"), ("local.retention.ms", "2000")],
    &[ENABLE, ("retention.ms", "1000"), ("local.retention.ms", "1000")],
    &[ENABLE, ("retention.ms", "1000"), ("local.retention.ms", "1001")],
    &[ENABLE, ("retention.ms", "1000"), ("local.retention.ms", "-1")],
    &[ENABLE, ("retention.ms", "1000"), ("local.retention.ms", "-2")],
    &[ENABLE, ("retention.ms", "-1"), ("local.retention.ms", "-1")],
    &[ENABLE, ("retention.ms", "-1"), ("local.retention.ms", "0")],
    &[ENABLE, ("local.retention.ms", "-3")],
    &[ENABLE, ("retention.bytes", "1000"), ("local.retention.bytes", "1000")],
    &[ENABLE, ("retention.bytes", "1000"), ("local.retention.bytes", "1001")],
    &[ENABLE, ("retention.bytes", "1000"), ("local.retention.bytes", "-1")],
    &[ENABLE, ("retention.bytes", "-2"), ("local.retention.bytes", "5")],
    &[ENABLE, ("local.retention.bytes", "5")],
    &[ENABLE, ("local.retention.bytes", "-3")],
    &[NO_COPY],
    &[ENABLE, NO_COPY],
    &[ENABLE, NO_COPY, ("local.retention.ms", "1000")],
    &[ENABLE, NO_COPY, ("local.retention.bytes", "1000")],
    &[
        ENABLE,
        NO_COPY,
        ("retention.ms", "1000"),
        ("local.retention.ms", "1000"),
    ],
];

pub fn cases(cases: &mut Cases) {
    for &settings in COMBINATIONS {
        // Later versions answer with all settings of the topic, which other cases compare.
        let creation = move |session: &mut Session<'_>, version| create(session, version, settings);
        cases.of(ApiKey::CreateTopics).add(name(settings), 4..=4, creation);
        let change = move |session: &mut Session<'_>, version| {
            for (what, before) in [("local", &[][..]), ("tiered", &[ENABLE]), ("compacted", &[COMPACT])] {
                let topic = session.cluster.topic(&session.shared_name(what), 1, before)?;
                let request = alteration(&topic.name, settings, Change::Validate);
                session.ask_as(what, version, &request)?;
            }
            Ok(())
        };
        cases
            .of(ApiKey::IncrementalAlterConfigs)
            .add(name(settings), from(1), change);
    }
    cases.add("removing remote.storage.enable", from(1), |session, version| {
        let topic = session.topic_with("tiered", &[ENABLE])?;
        session.ask(version, &alteration(&topic.name, &[ENABLE], Change::Remove))
    });
}

fn name(settings: Settings) -> String {
    let pairs: Vec<String> = settings.iter().map(|(key, value)| format!("{key}={value}")).collect();
    pairs.join(" ")
}

fn create(session: &mut Session<'_>, version: i16, settings: Settings) -> Result<()> {
    let name = session.name("new");
    let configs = settings.iter().map(|&(name, value)| CreatableTopicConfig {
        name,
        value: Some(value),
    });
    let topic = CreatableTopic {
        name: &name,
        num_partitions: 1,
        replication_factor: 3,
        configs: configs.collect(),
        ..Default::default()
    };
    let request = CreateTopicsRequest {
        topics: vec![topic],
        timeout_ms: 15_000,
        validate_only: true,
    };
    session.ask(version, &request)
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Change {
    Validate,
    Set,
    Remove,
}

pub fn alteration<'a>(
    topic: &'a str,
    settings: &[(&'a str, &'a str)],
    change: Change,
) -> IncrementalAlterConfigsRequest<'a> {
    let configs = settings.iter().map(|&(name, value)| AlterableConfig {
        name,
        config_operation: i8::from(change == Change::Remove),
        value: (change != Change::Remove).then_some(value),
    });
    let resource = AlterConfigsResource {
        resource_type: crate::cases::configs::TOPIC,
        resource_name: topic,
        configs: configs.collect(),
    };
    IncrementalAlterConfigsRequest {
        resources: vec![resource],
        validate_only: change == Change::Validate,
    }
}
