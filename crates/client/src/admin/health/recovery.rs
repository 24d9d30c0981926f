//! Reports an unfinished quorum recovery, set-aside records, full memory budgets and full disks of dedicated controllers,
//! which DescribeConfigs shows.

use std::collections::BTreeSet;

use futures_util::future::join_all;
use klamm_types::counted;

use super::{Problem, ProblemArea, Severity, Survey};
use crate::admin::{ConfigEntry, ConfigResource};

/// A broker's read-only entries, which exist only while the broker keeps such records.
const KEPT: [(&str, &str); 2] = [
    (
        "klamm.set.aside.bytes",
        "truncated records that may have been committed",
    ),
    (
        "klamm.stray.bytes",
        "stray logs, which the metadata do not assign to it",
    ),
];

impl Survey<'_> {
    pub(super) async fn recovery(&self) -> Vec<Problem> {
        let mut requests = Vec::new();
        for broker in self.brokers.iter().filter(|broker| !broker.fenced) {
            let (id, resource) = (broker.id, ConfigResource::Broker(broker.id));
            requests.push(async move { (id, self.ask(self.admin.describe_configs(&resource)).await) });
        }
        let (mut problems, mut is_held, mut full_controllers) = (Vec::new(), false, BTreeSet::new());
        for (broker, entries) in join_all(requests).await {
            // Only users who may read a broker's settings learn about its files.
            let entries = entries.unwrap_or_default();
            let value = |name: &str| entries.iter().find(|entry| entry.name == name)?.value.as_deref();
            is_held |= value("klamm.recovery.hold") == Some("true");
            problems.extend(
                entries
                    .iter()
                    .filter_map(|entry| super::doubts::problem(broker, &entry.name, entry.value.as_deref()?)),
            );
            let full = |entry: &ConfigEntry| super::memory::problem(broker, &entry.name, entry.value.as_deref()?);
            problems.extend(entries.iter().filter_map(full));
            for gap in entries
                .iter()
                .filter_map(|entry| super::validation::problem(&entry.name, entry.value.as_deref()?))
            {
                // Every broker reports the same gaps.
                if !problems.contains(&gap) {
                    problems.push(gap);
                }
            }
            let controller =
                |entry: &ConfigEntry| entry.name.strip_prefix("klamm.full.controller.")?.parse::<i32>().ok();
            full_controllers.extend(entries.iter().filter_map(controller));
            for (name, records) in KEPT {
                if let Some(bytes) = value(name).and_then(|bytes| bytes.parse::<u64>().ok()) {
                    problems.push(warning(
                        format!("broker {broker} has set aside {} of {records}", counted(bytes, "byte")),
                        "run `klamm set-aside list --data-dir DIR` on that broker, then export or discard the records",
                    ));
                }
            }
        }
        problems.extend(full_controllers.into_iter().map(|node| Problem {
            area: ProblemArea::Disk,
            name: None,
            severity: Severity::Critical,
            text: format!("the disk of node {node}, a dedicated controller, is full"),
            advice: "free some space now, or that controller will stop".to_owned(),
        }));
        if is_held {
            problems.extend(self.hold());
        }
        problems
    }

    fn hold(&self) -> Vec<Problem> {
        let mut problems = vec![warning(
            "retention, compaction and unclean elections are suspended after a quorum recovery".to_owned(),
            "check the topics' settings, then run `klamm config alter --cluster klamm.recovery.hold=false`",
        )];
        let fenced = self.brokers.iter().filter(|broker| broker.fenced);
        let fenced: Vec<String> = fenced.map(|broker| broker.id.to_string()).collect();
        if !fenced.is_empty() {
            problems.push(warning(
                format!(
                    "the recovery needs every broker's logs, but these brokers are down: {}",
                    fenced.join(", ")
                ),
                "start them, or run `klamm cluster unregister ID` for each broker that is lost for good",
            ));
        }
        problems
    }
}

fn warning(text: String, advice: &str) -> Problem {
    Problem {
        area: ProblemArea::Topic,
        name: None,
        severity: Severity::Warning,
        text,
        advice: advice.to_owned(),
    }
}
