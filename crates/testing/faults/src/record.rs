//! The failure record: one line of JSON for each run, whether it passed or failed, and a summary for each fault.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::OpenOptions;
use std::io::Write;
use std::path::Path;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use klamm_verify::{GapSummary, Verdict, summarize};
use serde::{Deserialize, Serialize};

use crate::fault::Fault;

/// One run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Line {
    /// Name and version, and for Klamm the commit.
    pub system: String,
    /// How the network, the disks, the limits and the load differed from the defaults.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub environment: String,
    pub number: u32,
    pub fault: String,
    pub round: usize,
    /// Milliseconds since 1970.
    pub at_ms: u64,
    pub machine: String,
    /// The load average over the last minute of the run.
    pub load: f64,
    /// The share of the run's CPU time that a virtual machine's host gave to other guests.
    pub steal_percent: Option<f64>,
    pub seconds: f64,
    /// Why the run was aborted, if it was.
    pub failed: Option<String>,
    #[serde(flatten)]
    pub seen: Seen,
}

/// The results of a completed run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Seen {
    pub victims: Vec<i32>,
    pub controller: i32,
    /// Of every partition that a victim led, or of all partitions if it led none.
    pub write_gaps_ms: Vec<f64>,
    pub read_gaps_ms: Vec<f64>,
    /// From a fault in the active controller until the next metadata change was made.
    pub metadata_gap_ms: Option<f64>,
    #[serde(flatten)]
    pub counts: Counts,
    /// How often a broker was fenced although the fault had not harmed it; `None` if that was not counted.
    pub healthy_fenced: Option<usize>,
    /// Other measurements, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub figures: BTreeMap<String, Vec<f64>>,
    /// The acknowledgements of the affected partitions per 100 ms, starting 2 s before the fault.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub timeline: Vec<u32>,
    /// The first anomalies of each kind.
    pub examples: Vec<String>,
}

/// What became of the records of one run, or of several.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counts {
    pub acknowledged: u64,
    pub lost: u64,
    pub doubled: u64,
    pub reordered: u64,
    /// Transactions that counted in some of their partitions only.
    #[serde(default)]
    pub torn: u64,
    pub inconsistent: u64,
    /// Acknowledged records that are missing, where the fault allows loss.
    #[serde(default)]
    pub missing: u64,
}

impl Counts {
    pub fn new(verdict: &Verdict, missing: u64) -> Counts {
        Counts {
            acknowledged: verdict.acknowledged,
            lost: verdict.lost,
            doubled: verdict.doubled,
            reordered: verdict.reordered,
            torn: verdict.torn,
            inconsistent: verdict.inconsistent,
            missing,
        }
    }

    pub fn is_good(&self) -> bool {
        self.lost + self.doubled + self.reordered + self.torn + self.inconsistent == 0
    }
}

pub fn ms(duration: Duration) -> f64 {
    (duration.as_secs_f64() * 10_000.0).round() / 10.0
}

/// The start of a run.
#[derive(Clone, Copy, Debug)]
pub struct Start {
    time: SystemTime,
    ticks: Option<[u64; 8]>,
}

impl Start {
    pub fn now() -> Start {
        Start {
            time: SystemTime::now(),
            ticks: cpu_ticks(),
        }
    }

    fn steal_percent(self) -> Option<f64> {
        let (before, now) = (self.ticks?, cpu_ticks()?);
        let used: [u64; 8] = std::array::from_fn(|kind| now[kind].saturating_sub(before[kind]));
        Some((1000 * used[7]).checked_div(used.iter().sum())? as f64 / 10.0)
    }
}

/// The machine's CPU time by kind. The last kind is steal time.
fn cpu_ticks() -> Option<[u64; 8]> {
    let text = std::fs::read_to_string("/proc/stat").ok()?;
    let ticks = text.split_whitespace().skip(1).map_while(|ticks| ticks.parse().ok());
    ticks.take(8).collect::<Vec<u64>>().try_into().ok()
}

impl Line {
    pub fn is_of(&self, system: &str, fault: &str, environment: &str) -> bool {
        self.system == system && self.fault == fault && self.environment == environment
    }

    /// For a run that has just ended.
    pub fn new(system: &str, fault: &Fault, round: usize, begun: Start, outcome: &anyhow::Result<Seen>) -> Line {
        Line {
            system: system.to_owned(),
            environment: String::new(),
            number: fault.number,
            fault: fault.name.to_owned(),
            round,
            at_ms: begun
                .time
                .duration_since(UNIX_EPOCH)
                .map_or(0, |since| since.as_millis() as u64),
            machine: machine(),
            load: load(),
            steal_percent: begun.steal_percent(),
            seconds: ms(begun.time.elapsed().unwrap_or_default()) / 1000.0,
            failed: outcome.as_ref().err().map(|error| format!("{error:#}")),
            seen: outcome.as_ref().cloned().unwrap_or_default(),
        }
    }

    pub fn append(&self, path: &Path) -> anyhow::Result<()> {
        let file = OpenOptions::new().create(true).append(true).open(path);
        let mut file = file.with_context(|| format!("opening {}", path.display()))?;
        // One write, so that an interrupted run leaves no partial line.
        file.write_all((serde_json::to_string(self)? + "\n").as_bytes())
            .with_context(|| format!("writing {}", path.display()))
    }

    /// Reads all lines of a file.
    pub fn read(path: &Path) -> anyhow::Result<Vec<Line>> {
        let text = std::fs::read_to_string(path).with_context(|| format!("reading {}", path.display()))?;
        let line = |(index, line): (usize, &str)| {
            serde_json::from_str(line).with_context(|| format!("{}, line {}", path.display(), index + 1))
        };
        text.lines().enumerate().map(line).collect()
    }
}

impl fmt::Display for Line {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} run {}: ", self.fault, self.round + 1)?;
        if let Some(reason) = &self.failed {
            return write!(f, "FAILED: {reason}");
        }
        let longest = self.seen.write_gaps_ms.iter().copied().fold(0.0, f64::max);
        write!(f, "longest write gap {longest:.0} ms, ")?;
        if let Some(gap) = self.seen.metadata_gap_ms {
            write!(f, "metadata change after {gap:.0} ms, ")?;
        }
        if self.seen.counts.missing > 0 {
            write!(f, "{} missing (allowed by this fault), ", self.seen.counts.missing)?;
        }
        if let Some(count @ 1..) = self.seen.healthy_fenced {
            write!(f, "healthy brokers fenced: {count}, ")?;
        }
        for (name, values) in &self.seen.figures {
            write!(f, "{name} {}, ", between(values))?;
        }
        if self.seen.counts.is_good() {
            return write!(
                f,
                "no anomalies, {} records acknowledged and read",
                self.seen.counts.acknowledged
            );
        }
        write!(f, "ANOMALIES: {}", self.seen.examples.join("; "))
    }
}

/// `8.1`, or `8.1 to 9.3`.
pub fn between(values: &[f64]) -> String {
    let of = |pick: fn(f64, f64) -> f64| values.iter().copied().reduce(pick).unwrap_or(0.0);
    match (of(f64::min), of(f64::max)) {
        (least, most) if least == most => format!("{least:.1}"),
        (least, most) => format!("{least:.1} to {most:.1}"),
    }
}

/// `Linux 6.1 x86_64, 2 × Some Processor`.
fn machine() -> String {
    let system = rustix::system::uname();
    let cpus = std::fs::read_to_string("/proc/cpuinfo").unwrap_or_default();
    let models = cpus.lines().filter_map(|line| line.strip_prefix("model name"));
    let models: Vec<_> = models.map(|model| model.trim_start_matches([' ', '\t', ':'])).collect();
    let (count, model) = (models.len(), models.first().copied().unwrap_or("processor"));
    let text = |name: &std::ffi::CStr| name.to_string_lossy().into_owned();
    format!(
        "{} {} {}, {count} × {model}",
        text(system.sysname()),
        text(system.release()),
        text(system.machine())
    )
}

fn load() -> f64 {
    let text = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    text.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(0.0)
}

/// All runs of one fault on one system, in one environment.
#[derive(Clone, Debug, Default, PartialEq, Serialize)]
pub struct Summary {
    pub system: String,
    pub environment: String,
    pub number: u32,
    pub fault: String,
    pub runs: usize,
    pub failed: usize,
    pub healthy_fenced: Option<usize>,
    #[serde(flatten)]
    pub counts: Counts,
    pub figures: BTreeMap<String, Vec<f64>>,
    pub write_gap: Option<GapSummary>,
    pub read_gap: Option<GapSummary>,
    pub metadata_gap: Option<GapSummary>,
}

/// Groups the lines by fault, system and environment, in the order in which the faults first appear.
pub fn summaries(lines: &[Line]) -> Vec<Summary> {
    let mut groups: BTreeMap<(usize, &str, &str), Vec<&Line>> = BTreeMap::new();
    let mut order: Vec<&str> = Vec::new();
    for line in lines {
        let place = order.iter().position(|fault| *fault == line.fault).unwrap_or_else(|| {
            order.push(&line.fault);
            order.len() - 1
        });
        groups
            .entry((place, &line.system, &line.environment))
            .or_default()
            .push(line);
    }
    groups.values().map(|lines| summary(lines)).collect()
}

fn summary(lines: &[&Line]) -> Summary {
    let sum = |of: fn(&Counts) -> u64| lines.iter().map(|line| of(&line.seen.counts)).sum();
    let gaps = |of: fn(&Seen) -> Vec<f64>| {
        let all = lines.iter().flat_map(|line| of(&line.seen));
        summarize(&all.map(|ms| Duration::from_secs_f64(ms / 1000.0)).collect::<Vec<_>>())
    };
    let first = lines.first();
    Summary {
        system: first.map_or_else(String::new, |line| line.system.clone()),
        environment: first.map_or_else(String::new, |line| line.environment.clone()),
        number: first.map_or(0, |line| line.number),
        fault: first.map_or_else(String::new, |line| line.fault.clone()),
        runs: lines.len(),
        failed: lines.iter().filter(|line| line.failed.is_some()).count(),
        counts: Counts {
            acknowledged: sum(|counts| counts.acknowledged),
            lost: sum(|counts| counts.lost),
            doubled: sum(|counts| counts.doubled),
            reordered: sum(|counts| counts.reordered),
            torn: sum(|counts| counts.torn),
            inconsistent: sum(|counts| counts.inconsistent),
            missing: sum(|counts| counts.missing),
        },
        healthy_fenced: lines
            .iter()
            .filter_map(|line| line.seen.healthy_fenced)
            .reduce(|sum, count| sum + count),
        figures: figures(lines),
        write_gap: gaps(|seen| seen.write_gaps_ms.clone()),
        read_gap: gaps(|seen| seen.read_gaps_ms.clone()),
        metadata_gap: gaps(|seen| seen.metadata_gap_ms.into_iter().collect()),
    }
}

fn figures(lines: &[&Line]) -> BTreeMap<String, Vec<f64>> {
    let mut all: BTreeMap<String, Vec<f64>> = BTreeMap::new();
    for (name, values) in lines.iter().flat_map(|line| &line.seen.figures) {
        all.entry(name.clone()).or_default().extend(values);
    }
    all
}

impl Summary {
    /// Whether every run was completed and nothing was lost, duplicated, reordered or otherwise wrong.
    pub fn is_safe(&self) -> bool {
        self.failed == 0 && self.counts.is_good()
    }

    /// Whether the p99 write gap met its target; `None` without a gap or a target. Only the default environment has targets.
    pub fn is_fast(&self, fault: &Fault) -> Option<bool> {
        Some(self.write_gap?.p99 <= fault.gap_max.filter(|_| self.environment.is_empty())?)
    }

    /// A line for people, with the targets of the fault.
    pub fn told(&self, fault: &Fault) -> String {
        let mut text = format!(
            "{:32} runs: {:3} ({} failed); {:8} acknowledged, {} lost, {} duplicated, {} reordered, {} torn, {} inconsistent",
            self.fault,
            self.runs,
            self.failed,
            self.counts.acknowledged,
            self.counts.lost,
            self.counts.doubled,
            self.counts.reordered,
            self.counts.torn,
            self.counts.inconsistent
        );
        if let Some(gap) = self.write_gap {
            let (p50, p99, max) = (ms(gap.p50), ms(gap.p99), ms(gap.max));
            text.push_str(&format!("; write gap p50 {p50:.0} p99 {p99:.0} max {max:.0} ms"));
        }
        if let (Some(fast), Some(max)) = (self.is_fast(fault), fault.gap_max) {
            let word = if fast { "met" } else { "MISSED" };
            text.push_str(&format!(" (Klamm's target of {} ms: {word})", max.as_millis()));
        }
        text
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn line(system: &str, fault: &str, gap: f64, lost: u64, failed: Option<&str>) -> Line {
        Line {
            system: system.to_owned(),
            environment: String::new(),
            number: 1,
            fault: fault.to_owned(),
            round: 0,
            at_ms: 1,
            machine: "m".to_owned(),
            load: 0.5,
            seconds: 9.0,
            failed: failed.map(str::to_owned),
            steal_percent: None,
            seen: Seen {
                write_gaps_ms: vec![gap],
                counts: Counts {
                    lost,
                    ..Counts::default()
                },
                ..Seen::default()
            },
        }
    }

    #[test]
    fn lines_are_read_as_they_were_written() {
        let folder = tempfile::tempdir().unwrap();
        let path = folder.path().join("record");
        let lines = [line("a", "kill", 12.5, 0, None), line("a", "kill", 0.0, 0, Some("no"))];
        lines.iter().for_each(|line| line.append(&path).unwrap());
        assert_eq!(Line::read(&path).unwrap(), lines);
        std::fs::write(&path, "{}").unwrap();
        assert!(format!("{:#}", Line::read(&path).unwrap_err()).contains("line 1"));
    }

    #[test]
    fn runs_are_summed_up_by_system_and_fault() {
        let lines = [
            line("a", "pause", 1.0, 0, None),
            line("a", "kill", 100.0, 0, None),
            line("b", "kill", 9000.0, 0, None),
            line("a", "kill", 400.0, 2, None),
            line("a", "pause", 1.0, 0, Some("writes did not come back")),
        ];
        let all = summaries(&lines);
        let told: Vec<_> = all
            .iter()
            .map(|one| (one.fault.as_str(), one.system.as_str(), one.runs, one.is_safe()))
            .collect();
        assert_eq!(
            told,
            [
                ("pause", "a", 2, false),
                ("kill", "a", 2, false),
                ("kill", "b", 1, true)
            ]
        );
        let fault = crate::catalogue::chosen("kill-leader")[0];
        assert_eq!(all[1].is_fast(fault), Some(false));
        assert!(all[1].told(fault).contains("2 lost") && all[1].told(fault).contains("300 ms: MISSED"));
    }
}
