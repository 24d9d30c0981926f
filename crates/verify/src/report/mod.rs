//! The report of a run: one value, as JSON for programs and as an HTML page.

mod html;
mod plot;

use std::collections::BTreeMap;
use std::time::Duration;

use serde::Serialize;

use crate::anomaly::{Anomaly, Findings, Kind};
use crate::changes::{Cause, Change, Changes};
use crate::judge::Totals;
use crate::mark::Mark;
use crate::monitor::{Bucket, LatencySummary, Monitor, Timeline, millis};
use crate::outage::{Outage, Outages, as_millis, summarize};
use crate::queue::QueueTotals;
use crate::transactions::TransactionTotals;
use crate::workload::{Load, QueueMonitor, TransactionMonitor};

pub use html::to_html;

/// What was run, and where.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Description {
    pub bootstrap: String,
    pub topic: String,
    /// Milliseconds since 1970.
    pub started_ms: i64,
    pub seconds: f64,
    pub partitions: i32,
    pub replication_factor: i16,
    pub configs: BTreeMap<String, String>,
    pub producers: u32,
    pub records_per_second: u32,
    pub record_bytes: usize,
    pub group_members: u32,
}

/// How long partitions had no acknowledged writes.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Unavailability {
    /// Spans longer than this count.
    pub bound_ms: u64,
    pub spans: usize,
    pub p50_ms: Option<f64>,
    pub p99_ms: Option<f64>,
    pub max_ms: Option<f64>,
    /// The longest time between two acknowledgements of a partition, even if it is within the bound.
    pub longest_gap_ms: f64,
    pub list: Vec<Outage>,
    /// How many further spans are not listed.
    pub not_listed: u64,
}

/// Counts for each interval of time.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Throughput {
    #[serde(rename = "bucket_ms", serialize_with = "as_millis")]
    pub width: Duration,
    pub buckets: Vec<Bucket>,
}

/// What became of the transactions.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Transactions {
    #[serde(flatten)]
    pub totals: TransactionTotals,
    /// From asking for a commit to its answer.
    pub commit_ms: Option<LatencySummary>,
    /// The longest time between two commits of a producer.
    pub longest_gap_ms: f64,
}

/// The results of the share group.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Queue {
    #[serde(flatten)]
    pub totals: QueueTotals,
    /// The longest time in which a partition delivered no new record.
    pub longest_gap_ms: f64,
}

impl Queue {
    fn sentence(&self) -> String {
        let kept = match (self.totals.ordered, self.totals.backed_off) {
            (0, 0) => "",
            (_, 0) => ", and kept each key in order",
            (0, _) => ", and kept every backoff",
            _ => ", kept each key in order, and kept every backoff",
        };
        format!("; the queue skipped no records and redelivered no confirmed ones{kept}")
    }
}

/// All results of a run.
#[derive(Clone, Debug, PartialEq, Serialize)]
pub struct Report {
    /// `good`, `anomalies`, `nothing acknowledged`, `no transactions` or `queue unchecked`.
    pub verdict: &'static str,
    pub run: Description,
    pub totals: Totals,
    /// All kinds, by Jepsen's names.
    pub anomalies: BTreeMap<Kind, u64>,
    /// The first few of each kind.
    pub examples: Vec<Anomaly>,
    pub latency_ms: Option<LatencySummary>,
    /// `None` if there were none.
    pub transactions: Option<Transactions>,
    /// `None` without a share group.
    pub queue: Option<Queue>,
    pub unavailability: Unavailability,
    pub changes: Vec<Change>,
    pub changes_not_listed: u64,
    /// Empty unless the cluster reports why it changed something.
    pub causes: Vec<Cause>,
    pub marks: Vec<Mark>,
    pub throughput: Throughput,
    /// Other problems, such as readers that did not reach the end or an invalid mark.
    pub troubles: Vec<String>,
}

impl Report {
    /// Builds the report from what the run has recorded. The caller adds causes, marks and troubles. The monitor's
    /// judge must have finished.
    pub fn new(run: Description, monitor: &Monitor, changes: &Changes) -> Report {
        let (findings, totals) = (monitor.judge.findings(), monitor.judge.totals());
        let verdict = match () {
            () if !findings.is_empty() => "anomalies",
            () if totals.acknowledged == 0 => "nothing acknowledged",
            () => "good",
        };
        Report {
            verdict,
            totals,
            anomalies: Kind::ALL.into_iter().map(|kind| (kind, findings.count(kind))).collect(),
            examples: findings.examples().cloned().collect(),
            latency_ms: monitor.latencies.summary(),
            transactions: None,
            queue: None,
            unavailability: unavailability(&monitor.outages, Duration::from_secs_f64(run.seconds)),
            changes: changes.list().to_vec(),
            changes_not_listed: changes.dropped(),
            causes: Vec::new(),
            marks: Vec::new(),
            throughput: throughput(&monitor.timeline),
            troubles: Vec::new(),
            run,
        }
    }

    /// Adds transactions that ran at the same time. Their judge must have finished.
    pub fn add_transactions(&mut self, monitor: &TransactionMonitor) {
        self.add_findings(&monitor.judge.findings());
        let totals = monitor.judge.totals();
        if totals.committed == 0 && self.verdict == "good" {
            self.verdict = "no transactions";
        }
        self.totals.unchecked += totals.unchecked;
        self.transactions = Some(Transactions {
            totals,
            commit_ms: monitor.latencies.summary(),
            longest_gap_ms: millis(monitor.commits.longest(Duration::ZERO)),
        });
    }

    /// Adds a share group that consumed the topic.
    pub fn add_queue(&mut self, monitor: &QueueMonitor, load: &Load) {
        self.add_findings(monitor.judge.findings());
        let totals = monitor.judge.totals();
        let is_too_short =
            (load.key_order && totals.ordered == 0) || (load.backoff.is_some() && totals.backed_off == 0);
        if self.is_good() && (!monitor.is_complete || totals.accepted == 0 || is_too_short) {
            self.verdict = "queue unchecked";
        }
        self.queue = Some(Queue {
            totals,
            longest_gap_ms: millis(monitor.deliveries.longest(Duration::ZERO)),
        });
    }

    fn add_findings(&mut self, findings: &Findings) {
        for (&kind, count) in findings.counts() {
            *self.anomalies.entry(kind).or_default() += count;
        }
        self.examples.extend(findings.examples().cloned());
        if !findings.is_empty() {
            self.verdict = "anomalies";
        }
    }

    pub fn is_good(&self) -> bool {
        self.verdict == "good"
    }

    /// The verdict as one sentence.
    pub fn sentence(&self) -> String {
        let unchecked = match self.totals.unchecked {
            0 => String::new(),
            count => format!("; unchecked sends or reads: {count}"),
        };
        match self.verdict {
            "good" => {
                let whole = if self.transactions.is_some() {
                    ", and all transactions were atomic"
                } else {
                    ""
                };
                let queue = self.queue.as_ref().map(Queue::sentence).unwrap_or_default();
                format!("no acknowledged record was lost, duplicated or reordered{whole}{queue}{unchecked}")
            }
            "anomalies" => {
                let found = self.anomalies.iter().filter(|(_, count)| **count > 0);
                let found: Vec<_> = found.map(|(kind, count)| format!("{count} {}", kind.name())).collect();
                format!("the cluster violated its guarantees: {}{unchecked}", found.join(", "))
            }
            "queue unchecked" => {
                "the share group did not finish or got too few records, so the queue was not fully checked".to_owned()
            }
            "no transactions" => "no transaction was committed, so none was checked".to_owned(),
            _ => "no write was acknowledged, so there is nothing to check".to_owned(),
        }
    }
}

fn unavailability(outages: &Outages, end: Duration) -> Unavailability {
    let lengths: Vec<_> = outages.list().iter().map(|outage| outage.length).collect();
    let summary = summarize(&lengths);
    Unavailability {
        bound_ms: u64::try_from(outages.bound().as_millis()).unwrap_or(u64::MAX),
        spans: lengths.len(),
        p50_ms: summary.map(|summary| millis(summary.p50)),
        p99_ms: summary.map(|summary| millis(summary.p99)),
        max_ms: summary.map(|summary| millis(summary.max)),
        longest_gap_ms: millis(outages.longest(end)),
        list: outages.list().to_vec(),
        not_listed: outages.dropped(),
    }
}

fn throughput(timeline: &Timeline) -> Throughput {
    Throughput {
        width: timeline.width(),
        buckets: timeline.buckets().to_vec(),
    }
}

#[cfg(test)]
mod tests;
