//! Checks the free space and the load of a broker's disks, and the broker's access to its bucket.

use std::collections::BTreeMap;

use klamm_client::admin::{Admin, AdminError, ConfigResource, Disk};
use klamm_client::{ErrorCode, RequestError};
use klamm_types::NodeId;

use super::{Finding, Level};
use crate::units::{self, size};

/// How many of the largest topics are listed when a disk is nearly full.
const NAMED_MAX: usize = 5;

/// Free space below which a broker warns (`low`) or refuses producers (`full`): the broker's settings, or Klamm's
/// defaults.
struct Thresholds {
    low: u64,
    full: u64,
}

/// A broker without a bucket has no finding.
pub(super) async fn check_bucket(admin: &Admin, broker: NodeId) -> Option<Finding> {
    let subject = format!("bucket of broker {broker}");
    match admin.probe_bucket(broker).await {
        Ok(true) => Some(Finding::good(&subject, "the broker can write, read, list and delete")),
        Ok(false)
        | Err(AdminError::Request {
            cause: RequestError::Unsupported { .. },
            ..
        }) => None,
        // A broker that has gone silent says nothing about its bucket, and may have none.
        Err(AdminError::Request {
            cause: RequestError::Connect(_) | RequestError::UnknownBroker { .. },
            ..
        }) => None,
        // The check of the disks has already reported the missing permission.
        Err(error) if error.code() == Some(ErrorCode::ClusterAuthorizationFailed) => None,
        Err(error) => {
            let advice = "check the broker's bucket_* settings and the store; meanwhile nothing is uploaded or backed \
                          up, and records that are only in the bucket cannot be read";
            Some(Finding::wrong(Level::Bad, &subject, error.to_string(), advice))
        }
    }
}

/// Brokers of version 0.1.3 cannot look for unowned objects.
pub(super) async fn check_owners(admin: &Admin) -> Vec<Finding> {
    let advice = "bring back the records that you need; delete the folder only if no other cluster has this id, no \
                  topic reads it, and `klamm backup status` shows no inherited objects";
    let lines = admin.find_unowned_objects().await.unwrap_or_default();
    lines
        .into_iter()
        .map(|line| Finding::wrong(Level::Warning, "unowned objects", line, advice))
        .collect()
}

/// Offline directories have no sizes. They are among the cluster's problems.
pub(super) async fn check_disks(admin: &Admin, broker: NodeId) -> Vec<Finding> {
    let subject = format!("disk of broker {broker}");
    let directories = match admin.describe_disks(broker).await {
        Ok(directories) => directories,
        Err(error) => {
            let advice = "check the broker's log, and that this user may describe the cluster";
            return vec![Finding::wrong(
                Level::Warning,
                &subject,
                format!("cannot be described: {error}"),
                advice,
            )];
        }
    };
    let thresholds = thresholds(admin, broker).await;
    let mut findings = Vec::new();
    for directory in &directories {
        let (Some(total), Some(usable)) = (directory.total_bytes, directory.usable_bytes) else {
            continue;
        };
        let text = format!("{} free of {} at {}", size(usable), size(total), directory.path);
        let level = level(&thresholds, total, usable);
        findings.push(match level {
            Level::Good => Finding::good(&subject, text),
            _ => {
                let (text, advice) = (
                    format!("{text}, {}", consequence(level)),
                    advice(admin, directory).await,
                );
                Finding::wrong(level, &subject, text, advice)
            }
        });
        findings.extend(saturation(&subject, directory));
    }
    findings
}

fn saturation(subject: &str, disk: &Disk) -> Option<Finding> {
    let Disk {
        path,
        saturation_percent: percent,
        ..
    } = disk;
    let text = format!("{path} is saturated: writes have queued for its disk during {percent} % of the last minute");
    let advice = "give the disk more bandwidth and IOPS, put the journal on its own volume (journal_dir), raise the \
                  producers' batch.size and linger.ms, or add brokers";
    disk.is_saturated()
        .then(|| Finding::wrong(Level::Warning, subject, text, advice))
}

async fn thresholds(admin: &Admin, broker: NodeId) -> Thresholds {
    let entries = admin
        .describe_configs(&ConfigResource::Broker(broker))
        .await
        .unwrap_or_default();
    let value = |name: &str| {
        let entry = entries.iter().find(|entry| entry.name == name)?;
        entry.value.as_ref()?.parse().ok()
    };
    Thresholds {
        low: value("disk.low.bytes").unwrap_or(5 << 30),
        full: value("disk.full.bytes").unwrap_or(1 << 30),
    }
}

fn level(thresholds: &Thresholds, total: u64, usable: u64) -> Level {
    if usable < thresholds.full.min(total / 10) {
        Level::Bad
    } else if usable < thresholds.low.min(total / 5) {
        Level::Warning
    } else {
        Level::Good
    }
}

fn consequence(level: Level) -> &'static str {
    match level {
        Level::Bad => "too little to accept writes",
        _ => "running low",
    }
}

/// Lists the largest topics in the directory with their retention, and how to free space.
async fn advice(admin: &Admin, directory: &Disk) -> String {
    let mut named = Vec::new();
    for (topic, bytes) in largest(directory.replicas.iter().map(|one| (&*one.partition.topic, one.bytes))) {
        let retention = retention(admin, topic).await;
        named.push(format!("{topic} {} ({retention})", size(bytes)));
    }
    if named.is_empty() {
        return "this directory holds no topic data; check what else is filling the disk".to_owned();
    }
    format!(
        "largest topics: {}; lower retention.ms or retention.bytes (`klamm topic alter NAME --config \
         retention.bytes=SIZE`, per partition) or delete unused topics (`klamm topic delete NAME`)",
        named.join(", ")
    )
}

fn largest<'a>(replicas: impl IntoIterator<Item = (&'a str, u64)>) -> Vec<(&'a str, u64)> {
    let mut by_topic: BTreeMap<&str, u64> = BTreeMap::new();
    for (topic, bytes) in replicas {
        *by_topic.entry(topic).or_default() += bytes;
    }
    let mut largest: Vec<_> = by_topic.into_iter().filter(|(_, bytes)| *bytes > 0).collect();
    largest.sort_by_key(|(_, bytes)| std::cmp::Reverse(*bytes));
    largest.truncate(NAMED_MAX);
    largest
}

async fn retention(admin: &Admin, topic: &str) -> String {
    let entries = admin
        .describe_configs(&ConfigResource::Topic(topic.to_owned()))
        .await
        .unwrap_or_default();
    let value = |name: &str| {
        let entry = entries.iter().find(|entry| entry.name == name);
        let value = entry.and_then(|entry| entry.value.as_deref()).unwrap_or("unknown");
        format!(
            "{name} {}",
            units::setting_text(name, value).as_deref().unwrap_or(value)
        )
    };
    format!("{}, {}", value("retention.ms"), value("retention.bytes"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_disks_have_smaller_thresholds() {
        let thresholds = Thresholds { low: 500, full: 100 };
        let found = [(10_000, 500), (10_000, 499), (10_000, 99), (1_000, 199), (1_000, 99)];
        let levels = found.map(|(total, usable)| level(&thresholds, total, usable));
        assert_eq!(
            levels,
            [Level::Good, Level::Warning, Level::Bad, Level::Warning, Level::Bad]
        );
    }

    #[test]
    fn the_largest_topics_come_first_and_empty_ones_not_at_all() {
        assert_eq!(largest([("a", 5), ("b", 4), ("c", 0), ("b", 4)]), [("b", 8), ("a", 5)]);
    }
}
