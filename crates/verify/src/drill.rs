//! Judges a cluster that was restored from a backup against the journal of the load that ran before the disaster.
//!
//! Each transaction writes an entry to several partitions, and its number to a compacted topic. A consumer group copies
//! the entries' offsets to a third topic exactly once. The restored state must be one that could have existed.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

/// The partitions that one transaction writes to, if the topic has that many.
const PARTS: i32 = 3;
/// One of so many transactions is aborted on purpose.
const ABORTED: u64 = 7;
const ANOMALIES_LISTED_MAX: usize = 20;

/// A transaction of the load. Each producer counts from 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Step {
    pub producer: u32,
    pub number: u64,
}

/// The first line of a journal.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub topic: String,
    pub partitions: i32,
}

/// Every other line of a journal: a commit that the cluster has acknowledged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Commit {
    #[serde(flatten)]
    pub step: Step,
    /// Since the start of the load.
    pub at_ms: u64,
}

/// One partition of the entries, the copies and the group, as a `read_committed` consumer finds it.
#[derive(Clone, Debug, Default)]
pub struct RestoredPartition {
    /// By offset. `None` for a record that the load has not written.
    pub entries: Vec<(i64, Option<Step>)>,
    pub end: i64,
    /// The offsets that the copies name.
    pub copies: Vec<Option<i64>>,
    /// The group's committed offset.
    pub committed: i64,
}

#[derive(Clone, Debug, Default)]
pub struct Restored {
    pub partitions: Vec<RestoredPartition>,
    /// Each producer's latest number in the compacted topic.
    pub latest: BTreeMap<u32, u64>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Report {
    pub acknowledged: usize,
    pub restored: usize,
    pub lost: usize,
    /// From the first lost commit to the last acknowledged one.
    pub loss_ms: u64,
    pub max_loss_ms: u64,
    pub copied: usize,
    pub anomaly_count: usize,
    /// Only the first ones.
    pub anomalies: Vec<String>,
}

impl Step {
    pub fn is_aborted(self) -> bool {
        self.number % ABORTED == ABORTED - 1
    }

    /// The partitions with the transaction's entries, in rising order.
    pub fn partitions(self, count: i32) -> Vec<i32> {
        let count = u64::from(count.max(1).unsigned_abs());
        let first = self.number % count + u64::from(self.producer);
        let all = (0..PARTS.unsigned_abs()).map(|part| ((first + u64::from(part)) % count) as i32);
        Vec::from_iter(BTreeSet::from_iter(all))
    }

    /// An entry's value, padded with spaces.
    pub fn encode(self, bytes: usize) -> Vec<u8> {
        let mut value = format!("{} {}", self.producer, self.number).into_bytes();
        value.resize(bytes.max(value.len()), b' ');
        value
    }

    pub fn decode(value: &[u8]) -> Option<Step> {
        let (producer, number) = str::from_utf8(value).ok()?.trim_end().split_once(' ')?;
        Some(Step {
            producer: producer.parse().ok()?,
            number: number.parse().ok()?,
        })
    }
}

impl std::fmt::Display for Step {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "transaction {} of producer {}", self.number, self.producer)
    }
}

impl Report {
    fn note(&mut self, anomaly: String) {
        self.anomaly_count += 1;
        if self.anomalies.len() < ANOMALIES_LISTED_MAX {
            self.anomalies.push(anomaly);
        }
    }
}

pub fn judge(journal: &[Commit], restored: &Restored, max_loss_ms: u64) -> Report {
    let mut report = Report {
        acknowledged: journal.len(),
        max_loss_ms,
        ..Report::default()
    };
    let mut found = BTreeMap::<Step, Vec<i32>>::new();
    for (number, partition) in (0..).zip(&restored.partitions) {
        for &(offset, step) in &partition.entries {
            match step {
                Some(step) => found.entry(step).or_default().push(number),
                None => report.note(format!("partition {number} has a foreign record at offset {offset}")),
            }
        }
        check_group(&mut report, number, partition);
    }
    let count = i32::try_from(restored.partitions.len()).unwrap_or(i32::MAX);
    for (step, partitions) in &found {
        let written = step.partitions(count);
        if step.is_aborted() {
            report.note(format!("{step} was aborted, but is visible"));
        } else if *partitions != written {
            report.note(format!(
                "{step} is in the partitions {partitions:?} instead of {written:?}"
            ));
        }
    }
    let latest: BTreeMap<u32, u64> = found.keys().map(|step| (step.producer, step.number)).collect();
    if latest != restored.latest {
        let state = &restored.latest;
        report.note(format!(
            "the producers' last transactions are {latest:?}, but the compacted topic has {state:?}"
        ));
    }
    let lost = Vec::from_iter(journal.iter().filter(|commit| !found.contains_key(&commit.step)));
    for Commit { step, .. } in &lost {
        if latest.get(&step.producer) > Some(&step.number) {
            report.note(format!("{step} is missing, although a later one was restored"));
        }
    }
    let (first_lost, last) = (
        lost.iter().map(|one| one.at_ms).min(),
        journal.iter().map(|one| one.at_ms).max(),
    );
    report.loss_ms = first_lost.zip(last).map_or(0, |(first_lost, last)| last - first_lost);
    (report.restored, report.lost) = (journal.len() - lost.len(), lost.len());
    if report.loss_ms > max_loss_ms {
        let loss = report.loss_ms;
        report.note(format!(
            "the commits of the last {loss} ms are lost, but the bound is {max_loss_ms} ms"
        ));
    }
    report
}

fn check_group(report: &mut Report, number: i32, partition: &RestoredPartition) {
    let RestoredPartition { end, committed, .. } = partition;
    if committed > end {
        report.note(format!(
            "the group is at offset {committed} of partition {number}, which ends at {end}"
        ));
    }
    let read = partition.entries.iter().map(|&(offset, _)| Some(offset));
    let read = Vec::from_iter(read.filter(|&offset| offset < Some(*committed)));
    if read != partition.copies {
        report.note(format!(
            "the group has read {} entries of partition {number}, but its {} copies differ from them",
            read.len(),
            partition.copies.len()
        ));
    }
    report.copied += partition.copies.len();
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Ten commits, 100 ms apart. The first five are restored, and the group has read three.
    fn good() -> (Vec<Commit>, Restored) {
        let step = |number| Step { producer: 0, number };
        let commit = |number| Commit {
            step: step(number),
            at_ms: number * 100,
        };
        let partition = RestoredPartition {
            entries: (0..5).map(|number| (number as i64 * 2, Some(step(number)))).collect(),
            end: 10,
            copies: vec![Some(0), Some(2), Some(4)],
            committed: 5,
        };
        let restored = Restored {
            partitions: vec![partition; 3],
            latest: [(0, 4)].into(),
        };
        ((0..11).filter(|&number| number != 6).map(commit).collect(), restored)
    }

    #[test]
    fn the_loss_counts_from_the_first_missing_commit() {
        let (journal, restored) = good();
        let report = judge(&journal, &restored, 500);
        assert_eq!(
            (report.restored, report.lost, report.loss_ms, report.copied),
            (5, 5, 500, 9)
        );
        assert_eq!(report.anomaly_count, 0);
        assert!(judge(&journal, &restored, 499).anomalies[0].contains("the bound is 499 ms"));
    }

    #[test]
    fn each_inconsistency_is_found() {
        type Damage = fn(&mut Restored);
        let cases: [(Damage, &str); 8] = [
            (
                |one| one.partitions[1].entries.truncate(4),
                "[0, 2] instead of [0, 1, 2]",
            ),
            (
                |one| one.partitions[1].entries.push((9, Step::decode(b"0 4"))),
                "[0, 1, 1, 2] instead of",
            ),
            (
                |one| one.partitions[0].entries.push((9, Step::decode(b"0 6 "))),
                "was aborted",
            ),
            (|one| one.partitions[0].entries.push((9, None)), "foreign record"),
            (|one| one.partitions[2].committed = 11, "which ends at 10"),
            (|one| one.partitions[2].copies.push(Some(6)), "its 4 copies differ"),
            (|one| one.latest = [(0, 3)].into(), "the compacted topic has"),
            (
                |one| {
                    one.partitions
                        .iter_mut()
                        .for_each(|one| one.entries.retain(|entry| entry.0 != 6))
                },
                "a later one was restored",
            ),
        ];
        for (damage, expected) in cases {
            let (journal, mut restored) = good();
            damage(&mut restored);
            let anomalies = judge(&journal, &restored, 1000).anomalies;
            assert!(anomalies[0].contains(expected), "{anomalies:?}");
        }
    }
}
