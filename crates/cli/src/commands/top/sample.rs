//! The state of a cluster at one time, as its brokers report it. Data without an answer is absent. A node's own metrics
//! are read from the Prometheus text format.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use klamm_client::TopicPartition;
use klamm_client::admin::{BrokerHealth, DemotionScope};
use serde::Serialize;

/// Everything collected at one time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Sample {
    /// Time since the first sample was started.
    pub at: Duration,
    pub cluster_id: String,
    /// The active controller.
    pub controller: Option<i32>,
    pub brokers: BTreeMap<i32, Broker>,
    /// Sorted by name.
    pub topics: Vec<Topic>,
    pub groups: BTreeMap<String, Group>,
    /// Groups whose members and offsets were not fetched, because there are too many.
    pub groups_left_out: usize,
    /// Which data could not be collected, and why.
    pub troubles: Vec<String>,
}

/// One broker.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Broker {
    pub address: String,
    pub state: State,
    pub disk: Option<Disk>,
    /// Metrics from the broker's HTTP port; Apache Kafka has none there.
    pub figures: Option<Figures>,
    pub health: Health,
}

/// The controller's assessment of a broker. Empty for Apache Kafka, for older versions, and without the right to
/// describe the cluster.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Health {
    pub is_slow: bool,
    /// `leaders` or `replicas`.
    pub demoted_from: Option<&'static str>,
    pub is_behind: bool,
    /// The rest of a sentence that begins with the broker's name; `None` for a sound broker.
    pub summary: Option<String>,
    pub sync_ms: Option<f64>,
    pub pause_ms: Option<f64>,
    pub as_follower_ms: Option<f64>,
    pub as_leader_ms: Option<f64>,
}

impl From<&BrokerHealth> for Health {
    fn from(health: &BrokerHealth) -> Health {
        let ms = |figure: Option<Duration>| figure.map(|figure| figure.as_micros() as f64 / 1000.0);
        Health {
            is_slow: health.is_slow,
            demoted_from: health.demotion().map(|scope| match scope {
                DemotionScope::Leaders => "leaders",
                _ => "replicas",
            }),
            is_behind: health.is_behind,
            summary: health.summary.clone(),
            sync_ms: ms(health.sync),
            pause_ms: ms(health.pause),
            as_follower_ms: ms(health.as_follower),
            as_leader_ms: ms(health.as_leader),
        }
    }
}

/// Whether a broker is available.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum State {
    /// It answers and is not fenced.
    Up,
    /// It can be reached but is fenced.
    Fenced,
    /// It is not fenced but does not answer.
    Silent,
    /// It is fenced or not listed, and cannot be reached.
    #[default]
    Down,
}

impl State {
    pub fn name(self) -> &'static str {
        match self {
            State::Up => "up",
            State::Fenced => "fenced",
            State::Silent => "silent",
            State::Down => "down",
        }
    }
}

/// The disks of a broker's data directories.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Disk {
    pub total_bytes: u64,
    pub usable_bytes: u64,
}

/// A topic and its partitions.
#[derive(Clone, Debug, PartialEq)]
pub struct Topic {
    pub name: Arc<str>,
    /// Only known for topics with replicas out of sync.
    pub min_in_sync: Option<usize>,
    pub partitions: Vec<Partition>,
}

/// One partition.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Partition {
    #[serde(rename = "partition")]
    pub number: i32,
    pub leader: Option<i32>,
    pub replicas: Vec<i32>,
    /// How many of the replicas a move is adding.
    #[serde(skip)]
    pub adding: usize,
    #[serde(rename = "isr")]
    pub in_sync: Vec<i32>,
    /// The high watermark.
    pub end: Option<i64>,
    /// Bytes on its leader's disk.
    pub size_bytes: Option<u64>,
}

impl Partition {
    pub fn is_under_replicated(&self) -> bool {
        self.in_sync.len() < self.replication_factor()
    }

    pub fn replication_factor(&self) -> usize {
        self.replicas.len() - self.adding
    }
}

/// A group.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Group {
    pub state: String,
    pub members: Option<usize>,
    /// `None` if it was not requested or not answered.
    pub committed: Option<BTreeMap<TopicPartition, i64>>,
    /// The lag that a share group reports. It excludes finished records above the start offsets in `committed`.
    pub share_lag: Option<i64>,
    /// A partition is missing from `share_lag` because its leader did not answer.
    pub share_lag_is_partial: bool,
}

/// The metrics that `klamm top` uses. Counters start at zero when the node starts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Figures {
    /// When the metrics were read, since the first sample was started.
    pub at: Duration,
    pub produced_bytes: f64,
    pub fetched_bytes: f64,
    /// Errors in responses to clients.
    pub errors: f64,
    /// For each upper bound in seconds, how many flushes took at most that long. Sorted by bound; the last one is
    /// infinite.
    pub flushes: Vec<(f64, f64)>,
}

impl Figures {
    /// `None` if the text is not from a Klamm node with the broker role.
    pub fn read(text: &str, at: Duration) -> Option<Figures> {
        let mut figures = Figures {
            at,
            ..Figures::default()
        };
        let mut ours = false;
        for line in text.lines() {
            let Some((name, value)) = line.rsplit_once(' ') else {
                continue;
            };
            // Most lines are about partitions, so the cheapest check comes first.
            if !name.starts_with("klamm_broker_") && !name.starts_with("klamm_kafka_errors") {
                continue;
            }
            let Ok(value) = value.parse::<f64>() else { continue };
            match name {
                "klamm_broker_produced_bytes_total" => (ours, figures.produced_bytes) = (true, value),
                "klamm_broker_fetched_bytes_total" => figures.fetched_bytes = value,
                _ if name.starts_with("klamm_kafka_errors_total{") => figures.errors += value,
                _ => {
                    if let Some(bound) = bound(name, "klamm_broker_flush_seconds_bucket") {
                        figures.flushes.push((bound, value));
                    }
                }
            }
        }
        ours.then_some(figures)
    }
}

/// The upper bound of a bucket, if the line belongs to this histogram.
fn bound(name: &str, histogram: &str) -> Option<f64> {
    let labels = name.strip_prefix(histogram)?;
    let (_, after) = labels.split_once("le=\"")?;
    let (bound, _) = after.split_once('"')?;
    if bound == "+Inf" {
        return Some(f64::INFINITY);
    }
    bound.parse().ok()
}

/// A quantile of the values added between two readings; `None` if there are none.
pub fn quantile(before: &[(f64, f64)], now: &[(f64, f64)], part: f64) -> Option<f64> {
    if before.len() != now.len() {
        return None;
    }
    let counts = now
        .iter()
        .zip(before)
        .map(|((bound, now), (_, before))| (*bound, now - before));
    let counts: Vec<(f64, f64)> = counts.collect();
    let all = counts.last()?.1;
    if all <= 0.0 {
        return None;
    }
    let wanted = all * part;
    let (mut below, mut count_below) = (0.0, 0.0);
    for (bound, count) in counts {
        if count >= wanted {
            // Above the last finite bound nothing more is known.
            let width = if bound.is_finite() { bound - below } else { 0.0 };
            let within = (wanted - count_below) / (count - count_below).max(1.0);
            return Some(below + width * within.clamp(0.0, 1.0));
        }
        (below, count_below) = (bound, count);
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    const TEXT: &str = r#"# HELP klamm_broker_produced_bytes_total Bytes.
klamm_node_info{version="0.1.0"} 1
klamm_partition_high_watermark{topic="orders",partition="0"} 30
klamm_broker_produced_bytes_total 1500
klamm_broker_fetched_bytes_total 700
klamm_kafka_errors_total{api="Fetch",error="A B"} 2
klamm_kafka_errors_total{api="Produce",error="C"} 3
klamm_broker_flush_seconds_sum 1
klamm_broker_flush_seconds_bucket{le="0.001"} 90
klamm_broker_flush_seconds_bucket{le="0.002"} 100
klamm_broker_flush_seconds_bucket{le="+Inf"} 100
klamm_broker_flush_seconds_bucket{le=
"#;

    #[test]
    fn what_is_known_is_found_and_the_rest_means_nothing() {
        let at = Duration::from_secs(3);
        let expected = Figures {
            at,
            produced_bytes: 1500.0,
            fetched_bytes: 700.0,
            errors: 5.0,
            flushes: vec![(0.001, 90.0), (0.002, 100.0), (f64::INFINITY, 100.0)],
        };
        assert_eq!(Figures::read(TEXT, at), Some(expected));
        for strange in [
            "",
            "<html>\n",
            "klamm_broker_produced_bytes_total x\n",
            "go_threads 9\n",
        ] {
            assert_eq!(Figures::read(strange, at), None, "{strange}");
        }
    }

    #[test]
    fn a_quantile_is_of_what_came_between() {
        let none = [(0.001, 0.0), (0.002, 0.0), (f64::INFINITY, 0.0)];
        let some = [(0.001, 90.0), (0.002, 100.0), (f64::INFINITY, 100.0)];
        assert_eq!(quantile(&none, &some, 0.95), Some(0.0015));
        assert_eq!(quantile(&some, &some, 0.95), None);
        assert_eq!(quantile(&[], &some, 0.95), None);
        assert_eq!(quantile(&[], &[], 0.95), None);
        let slow = [(0.001, 90.0), (0.002, 100.0), (f64::INFINITY, 150.0)];
        assert_eq!(quantile(&some, &slow, 0.99), Some(0.002));
    }
}
