//! Finds the changes of settings that cannot work or have no effect, before a command makes them.
//!
//! Brokers accept these changes, as Kafka's do, because tools set related settings in any order. The checks are a help
//! for people: if the user may not read a related setting, that check is skipped.

use std::collections::BTreeMap;
use std::time::Duration;

use klamm_client::ErrorCode;
use klamm_client::admin::{Admin, AlterConfig, ConfigEntry, ConfigResource, ConfigSource};
use klamm_metadata::config::{DEAD_LETTERS_ENABLE, DeadLetterTopicError, REMOTE_STORAGE_ENABLE, reason_for_no_effect};
use klamm_metadata::config::{
    broker_setting, cluster_setting, group_setting, idle_validation_settings, is_validation_setting, topic_setting,
};
use klamm_types::NodeId;

use crate::failure::Failure;
use crate::output;

const DEAD_LETTER_TOPIC: &str = "errors.deadletterqueue.topic.name";
const DEAD_LETTER_PREFIX: &str = "errors.deadletterqueue.topic.name.prefix";
const DEAD_LETTER_COPY: &str = "errors.deadletterqueue.copy.record.enable";
const DEAD_LETTER_CREATE: &str = "errors.deadletterqueue.auto.create.topics.enable";
const MIN_ISR: &str = "min.insync.replicas";
/// How many share groups are searched for users of a dead-letter topic.
const GROUPS_MAX: usize = 1000;
/// A script may have created or changed the topic a moment ago, through another broker.
const PROPAGATION: Duration = Duration::from_millis(500);
const GROUP_SOURCE: ConfigSource = ConfigSource::Other(8);

/// The first setting of each pair cannot work if it exceeds the second.
#[rustfmt::skip]
const ORDERED: [(&str, &str); 7] = [
    ("group.min.session.timeout.ms", "group.max.session.timeout.ms"),
    ("group.share.min.delivery.count.limit", "group.share.max.delivery.count.limit"),
    ("group.share.min.partition.max.record.locks", "group.share.max.partition.max.record.locks"),
    ("group.share.min.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"),
    ("log.cleaner.min.compaction.lag.ms", "log.cleaner.max.compaction.lag.ms"),
    ("min.compaction.lag.ms", "max.compaction.lag.ms"),
    ("num.partitions", "klamm.max.partitions"),
];

/// The second setting of each pair caps the first.
#[rustfmt::skip]
const CAPPED: [(&str, &str); 6] = [
    ("group.share.delivery.count.limit", "group.share.max.delivery.count.limit"),
    ("group.share.partition.max.record.locks", "group.share.max.partition.max.record.locks"),
    ("group.share.record.lock.duration.ms", "group.share.max.record.lock.duration.ms"),
    ("max.message.bytes", "segment.bytes"),
    ("message.max.bytes", "log.segment.bytes"),
    (MIN_ISR, "default.replication.factor"),
];

/// Topic settings, with the cleanup policy that they need.
const NEEDS_POLICY: [(&str, &str); 6] = [
    ("delete.retention.ms", "compact"),
    ("max.compaction.lag.ms", "compact"),
    ("min.cleanable.dirty.ratio", "compact"),
    ("min.compaction.lag.ms", "compact"),
    ("retention.bytes", "delete"),
    ("retention.ms", "delete"),
];

/// Topic settings that apply only to tiered topics.
const NEEDS_TIERING: [&str; 5] = [
    "local.retention.bytes",
    "local.retention.ms",
    "remote.copy.lag.bytes",
    "remote.copy.lag.ms",
    "remote.log.copy.disable",
];

/// The owner of the settings.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    Resource(&'a ConfigResource),
    Group(&'a str),
}

/// The findings about a change.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Review {
    /// Why the change cannot work.
    faults: Vec<String>,
    /// Why the change does less than it seems to.
    notes: Vec<String>,
}

/// Effective values by name.
type Values = BTreeMap<String, String>;

impl Review {
    pub async fn of(admin: &Admin, target: Target<'_>, changes: &[AlterConfig]) -> Review {
        let is_checked = |change| is_checked(name_of(change));
        if !changes.iter().any(is_checked) {
            return Review::default();
        }
        let (entries, source) = match target {
            Target::Group(group) => (admin.describe_group_configs(group).await.ok(), GROUP_SOURCE),
            Target::Resource(topic @ ConfigResource::Topic(_)) => {
                (admin.describe_configs(topic).await.ok(), ConfigSource::Topic)
            }
            Target::Resource(ConfigResource::Broker(id)) => (of_broker(admin, Some(*id)).await, ConfigSource::Broker),
            Target::Resource(_) => (of_broker(admin, None).await, ConfigSource::ClusterDefault),
        };
        let entries = entries.unwrap_or_default();
        let after = values_after(&entries, changes, source);
        let mut review = Review::of_values(&entries, &after, changes);
        let changed = |name| {
            after
                .get(name)
                .filter(|_| changes.iter().any(|change| name_of(change) == name))
        };
        match target {
            Target::Group(_) => {
                if changed(DEAD_LETTER_TOPIC).is_some() && check_dead_letter_topic(admin, &after).await.is_some() {
                    tokio::time::sleep(PROPAGATION).await;
                    review.faults.extend(check_dead_letter_topic(admin, &after).await);
                }
            }
            Target::Resource(ConfigResource::Topic(topic)) => {
                if let Some(minimum) = changed(MIN_ISR) {
                    review.notes.extend(check_min_isr(admin, topic, minimum).await);
                }
                if changed(DEAD_LETTERS_ENABLE).is_some_and(|value| !value.eq_ignore_ascii_case("true")) {
                    review
                        .faults
                        .extend(stranded_groups(admin, &|name| name == topic).await);
                }
            }
            _ => {
                if let Some(prefix) = changed(DEAD_LETTER_PREFIX) {
                    review
                        .faults
                        .extend(stranded_groups(admin, &|name| !name.starts_with(prefix)).await);
                }
            }
        }
        review
    }

    fn of_values(entries: &[ConfigEntry], after: &Values, changes: &[AlterConfig]) -> Review {
        let is_changed = |name: &str| changes.iter().any(|change| name_of(change) == name);
        let is_set = |name: &str| {
            let mut set = changes
                .iter()
                .filter(|change| !matches!(change, AlterConfig::Delete { .. }));
            set.any(|change| name_of(change) == name)
        };
        let number = |name: &str| after.get(name)?.parse::<i64>().ok();
        let excess = |low: &str, high: &str| {
            let (one, other) = number(low).zip(number(high)).filter(|(one, other)| one > other)?;
            Some(format!("{low}={one} exceeds {high}={other}"))
        };
        let mut review = Review::default();
        for (low, high) in ORDERED
            .into_iter()
            .filter(|(low, high)| is_changed(low) || is_changed(high))
        {
            review.faults.extend(excess(low, high));
        }
        for (low, high) in CAPPED.into_iter().filter(|(low, _)| is_set(low)) {
            review
                .notes
                .extend(excess(low, high).map(|text| format!("{text}, which caps it")));
        }
        for (name, policy) in NEEDS_POLICY.into_iter().filter(|(name, _)| is_set(name)) {
            if after.get("cleanup.policy").is_some_and(|list| !list.contains(policy)) {
                review
                    .notes
                    .push(format!("{name} has no effect while cleanup.policy lacks {policy}"));
            }
        }
        if after
            .get(REMOTE_STORAGE_ENABLE)
            .is_some_and(|value| !value.eq_ignore_ascii_case("true"))
        {
            let idle = NEEDS_TIERING.into_iter().filter(|name| is_set(name));
            review
                .notes
                .extend(idle.map(|name| format!("{name} has no effect while {REMOTE_STORAGE_ENABLE} is false")));
        }
        if changes.iter().map(name_of).any(is_validation_setting) && !entries.is_empty() {
            review.notes.extend(idle_validation_settings(&|name| {
                own_value_after(entries, changes, name)
            }));
        }
        for entry in entries.iter().filter(|entry| is_set(&entry.name)) {
            if let Some(reason) = entry.documentation.as_deref().and_then(reason_for_no_effect) {
                review
                    .notes
                    .push(format!("{} has no effect, because {reason}", entry.name));
            }
        }
        review
    }

    /// Refuses a change that cannot work.
    pub fn refuse_faults(&self) -> Result<(), Failure> {
        if self.faults.is_empty() {
            return Ok(());
        }
        let faults = self.faults.join("; ");
        let error = anyhow::anyhow!("nothing was changed: {faults}. To make the change anyway, add --force");
        Err(Failure::new(Failure::REFUSED, error))
    }

    /// Prints the findings about a change that the cluster has accepted.
    pub fn print(&self) {
        for fault in &self.faults {
            output::note(format_args!("warning: {fault}"));
        }
        for note in &self.notes {
            output::note(format_args!("note: {note}"));
        }
    }
}

fn name_of(change: &AlterConfig) -> &str {
    let (AlterConfig::Set { name, .. }
    | AlterConfig::Delete { name }
    | AlterConfig::Append { name, .. }
    | AlterConfig::Subtract { name, .. }) = change;
    name
}

/// Other settings need no further requests, which matters while a cluster is in trouble.
fn is_checked(name: &str) -> bool {
    let docs = [
        broker_setting(name).map(|setting| setting.doc),
        cluster_setting(name).map(|setting| setting.doc),
        group_setting(name).map(|setting| setting.doc),
        topic_setting(name).map(|setting| setting.doc),
    ];
    let mut pairs = ORDERED.iter().chain(&CAPPED).chain(&NEEDS_POLICY);
    name.starts_with("errors.deadletterqueue.")
        || is_validation_setting(name)
        || NEEDS_TIERING.contains(&name)
        || pairs.any(|(one, other)| name == *one || name == *other)
        || docs
            .into_iter()
            .flatten()
            .any(|doc| reason_for_no_effect(doc).is_some())
}

/// Warns about the settings of a new topic.
pub fn review_new_topic(settings: &[(String, String)]) {
    let own = |name: &str| Some(settings.iter().rfind(|(given, _)| given == name)?.1.as_str());
    for note in idle_validation_settings(&own) {
        output::note(format_args!("warning: {note}"));
    }
}

/// A topic's own value after a change. Redpanda's names are described only once they are set.
fn own_value_after<'a>(entries: &'a [ConfigEntry], changes: &'a [AlterConfig], name: &str) -> Option<&'a str> {
    match changes.iter().find(|change| name_of(change) == name) {
        Some(AlterConfig::Set { value, .. }) => Some(value),
        Some(_) => None,
        None => entries
            .iter()
            .find(|entry| entry.name == name && entry.source == ConfigSource::Topic)?
            .value
            .as_deref(),
    }
}

/// The effective values after a change of the values that come from `source`.
fn values_after(entries: &[ConfigEntry], changes: &[AlterConfig], source: ConfigSource) -> Values {
    let value = |entry: &ConfigEntry| {
        // The cluster's settings are read from one broker, whose own values don't count.
        let counts = |of: ConfigSource| of != ConfigSource::Broker || source == ConfigSource::Broker;
        let first = |skipped: Option<ConfigSource>| {
            let mut synonyms = entry.synonyms.iter();
            let synonym = synonyms.find(|one| counts(one.source) && Some(one.source) != skipped)?;
            synonym.value.clone()
        };
        match changes.iter().find(|change| name_of(change) == entry.name) {
            Some(AlterConfig::Set { value, .. }) => Some(value.trim().to_owned()),
            Some(AlterConfig::Delete { .. }) if entry.name == DEAD_LETTERS_ENABLE => Some("false".to_owned()),
            Some(AlterConfig::Delete { .. }) => first(Some(source)),
            Some(_) => None,
            None if counts(entry.source) => entry.value.clone(),
            None => first(None),
        }
    };
    let values = entries
        .iter()
        .filter_map(|entry| Some((entry.name.clone(), value(entry)?)));
    values.collect()
}

/// The settings of this broker, or of any broker if this one is down.
async fn of_broker(admin: &Admin, id: Option<NodeId>) -> Option<Vec<ConfigEntry>> {
    let brokers = admin.describe_cluster().await.ok()?.brokers;
    let live = brokers.iter().filter(|broker| !broker.fenced);
    let broker = live.min_by_key(|broker| Some(broker.id) != id)?;
    admin.describe_configs(&ConfigResource::Broker(broker.id)).await.ok()
}

async fn check_min_isr(admin: &Admin, topic: &str, minimum: &str) -> Option<String> {
    let partitions = admin.describe_topic(topic).await.ok()?.partitions;
    let factor = partitions.iter().map(|partition| partition.replicas.len()).min()?;
    let is_above = minimum.parse().is_ok_and(|minimum: usize| minimum > factor);
    is_above.then(|| format!("{MIN_ISR}={minimum} exceeds the topic's replication factor of {factor}"))
}

async fn check_dead_letter_topic(admin: &Admin, group: &Values) -> Option<String> {
    let name = group.get(DEAD_LETTER_TOPIC).filter(|name| !name.is_empty())?;
    let values = |entries: Vec<ConfigEntry>| values_after(&entries, &[], ConfigSource::ClusterDefault);
    let cluster = of_broker(admin, None).await.map(values).unwrap_or_default();
    let topic = match admin.describe_configs(&ConfigResource::Topic(name.clone())).await {
        Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => None,
        entries => Some(entries.map(values).unwrap_or_default()),
    };
    let fault = dead_letter_fault(name, group, &cluster, topic.as_ref())?;
    Some(format!(
        "{name} cannot be a dead-letter topic, so the first dead letter would stall the group: {fault}"
    ))
}

/// `topic` is `None` if the topic does not exist. Values that could not be read cause no fault.
fn dead_letter_fault(name: &str, group: &Values, cluster: &Values, topic: Option<&Values>) -> Option<String> {
    let is_off = |values: &Values, name: &str| {
        values
            .get(name)
            .is_some_and(|value| value.eq_ignore_ascii_case("false"))
    };
    let is_compacted = |topic: &Values| topic.get("cleanup.policy").is_some_and(|list| list.contains("compact"));
    let error = match (cluster.get(DEAD_LETTER_PREFIX), topic) {
        (Some(prefix), _) if !name.starts_with(prefix) => DeadLetterTopicError::Prefix(prefix.clone()),
        (_, None) if is_off(cluster, DEAD_LETTER_CREATE) => DeadLetterTopicError::Missing,
        (_, Some(topic)) if is_off(topic, DEAD_LETTERS_ENABLE) => DeadLetterTopicError::NotEnabled,
        (_, Some(topic)) if is_compacted(topic) && is_off(group, DEAD_LETTER_COPY) => {
            return Some("the topic is compacted, and the dead letters would have no keys".to_owned());
        }
        _ => return None,
    };
    Some(error.to_string())
}

/// A fault for each share group whose dead-letter topic becomes unusable.
async fn stranded_groups(admin: &Admin, is_unusable: &(dyn Fn(&str) -> bool + Sync)) -> Vec<String> {
    let groups = admin.list_groups().await.unwrap_or_default();
    let mut faults = Vec::new();
    for group in groups
        .iter()
        .filter(|group| group.group_type.is_share())
        .take(GROUPS_MAX)
    {
        let id = &group.group_id;
        let entries = admin.describe_group_configs(id).await.unwrap_or_default();
        let topic = values_after(&entries, &[], GROUP_SOURCE).remove(DEAD_LETTER_TOPIC);
        if let Some(topic) = topic.filter(|topic| !topic.is_empty() && is_unusable(topic)) {
            faults.push(format!(
                "the share group {id} could no longer use its dead-letter topic {topic}"
            ));
        }
    }
    faults
}

#[cfg(test)]
mod tests {
    use super::*;

    fn values(text: &str) -> Values {
        let pairs = text.split(' ').filter_map(|pair| pair.split_once('='));
        pairs.map(|(name, value)| (name.into(), value.into())).collect()
    }

    #[test]
    fn only_the_changed_settings_are_reviewed() {
        let after = values(
            "num.partitions=9 klamm.max.partitions=8 max.message.bytes=2 segment.bytes=1 retention.ms=1 cleanup.policy=compact",
        );
        let review = |name: &str| {
            let (name, value) = (name.to_owned(), after[name].clone());
            Review::of_values(&[], &after, &[AlterConfig::Set { name, value }])
        };
        for name in ["num.partitions", "klamm.max.partitions"] {
            assert_eq!(review(name).faults, ["num.partitions=9 exceeds klamm.max.partitions=8"]);
        }
        assert_eq!(review("segment.bytes"), Review::default());
        assert!(review("max.message.bytes").notes[0].ends_with("segment.bytes=1, which caps it"));
        assert!(review("retention.ms").notes[0].ends_with("cleanup.policy lacks delete"));
    }

    #[test]
    fn a_dead_letter_topic_must_be_usable() {
        let group = values(&format!("{DEAD_LETTER_COPY}=false"));
        let fault = |name, creates: bool, topic: Option<&str>| {
            let cluster = values(&format!("{DEAD_LETTER_PREFIX}=dlq. {DEAD_LETTER_CREATE}={creates}"));
            let topic = topic.map(|rest| values(&format!("{DEAD_LETTERS_ENABLE}={rest}")));
            dead_letter_fault(name, &group, &cluster, topic.as_ref()).unwrap_or_default()
        };
        assert_eq!(fault("dlq.a", false, Some("true")), "");
        assert_eq!(fault("dlq.a", true, None), "");
        assert!(fault("a-dlq", true, Some("true")).contains("must start with"));
        assert!(fault("dlq.a", false, None).contains("does not exist"));
        assert!(fault("dlq.a", true, Some("false")).contains("needs the setting"));
        assert!(fault("dlq.a", true, Some("true cleanup.policy=compact")).contains("compacted"));
    }
}
