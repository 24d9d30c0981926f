//! Tells Kafka clients such as `klamm doctor` which of a broker's partitions may lack committed records, as read-only
//! entries of DescribeConfigs.

use std::collections::BTreeMap;
use std::time::SystemTime;

use klamm_broker::backend::{NodeSetting, SettingKind};
use klamm_broker::metrics::Metrics;
use klamm_metadata::Image;
use klamm_metadata_records::metadata::Cause;
use klamm_types::{NodeId, Timestamp};

/// An entry only counts further partitions.
const NAMED_MAX: usize = 5;
/// Within this time, a broker has set records aside and measured them.
const MEASURED_WITHIN_MS: i64 = 30_000;

/// An entry is absent while it names no partition.
pub(crate) fn entries(image: &Image, node: NodeId, metrics: &Metrics) -> Vec<NodeSetting> {
    let now = Timestamp::from(SystemTime::now());
    let mut found: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for (topic, partition, state) in image.partitions() {
        if image.live_topic(topic.id).is_none() {
            continue;
        }
        let mut add = |name| {
            found
                .entry(name)
                .or_default()
                .push(format!("{}-{partition}", topic.name))
        };
        // A partition with other replicas has compared their logs.
        if state.replicas == [node] && metrics.journals_damaged.get() > 0 {
            add("klamm.damaged.journal.partitions");
        }
        let Some(doubt) = state.open_doubt(now) else { continue };
        let keeps_records =
            metrics.set_aside_bytes.get() > 0 || now.0.saturating_sub(doubt.since.0) < MEASURED_WITHIN_MS;
        add(match doubt.cause {
            Cause::UnverifiedElection if state.leader == Some(node) => "klamm.unverified.partitions",
            Cause::OldCopy if doubt.broker == node => "klamm.old.copy.partitions",
            Cause::LateObjection if doubt.broker == node && keeps_records => "klamm.overwritten.partitions",
            _ => continue,
        });
    }
    found
        .into_iter()
        .map(|(name, partitions)| entry(name, partitions))
        .collect()
}

fn entry(name: &str, mut partitions: Vec<String>) -> NodeSetting {
    // Operators know their own topics better than the internal ones.
    partitions.sort_by_key(|partition| partition.starts_with('_'));
    let (named, others) = partitions.split_at(partitions.len().min(NAMED_MAX));
    let value = match others.len() {
        0 => named.join(", "),
        more => format!("{} and {more} more", named.join(", ")),
    };
    NodeSetting {
        name: name.to_owned(),
        // The value equals its default, so that tools do not report it as configured.
        default: Some(value.clone()),
        value: Some(value),
        kind: SettingKind::String,
        documentation: "Partitions that may lack committed records; `klamm doctor` explains why.".to_owned(),
    }
}
