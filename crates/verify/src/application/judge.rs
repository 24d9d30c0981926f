//! Finds the inputs that were lost, repeated or reordered, blames a fault for each, and gives the verdict.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use klamm_types::counted;
use serde::{Deserialize, Serialize};

use super::causes::{STALL, causes};
use super::{Fault, Finding, History, Judgement, Kind, Output, Report, UnknownName, Verdict, named};

/// What the program promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expectation {
    pub guarantee: Guarantee,
    pub order: Order,
}

/// How often an input may appear in the output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Guarantee {
    AtMostOnce,
    AtLeastOnce,
    ExactlyOnce,
}

/// Which inputs must keep their order, if their outputs are in the same partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    Partition,
    Key,
    /// Changes of a partition's order are reported, but allowed.
    Any,
}

impl Expectation {
    fn allows(self, kind: Kind, fault: Option<Fault>) -> bool {
        match kind {
            Kind::Lost => self.guarantee == Guarantee::AtMostOnce,
            Kind::Repeated => self.guarantee == Guarantee::AtLeastOnce,
            // Even an idempotent producer sends its later batches after one has failed for good.
            Kind::Reordered => {
                self.order == Order::Any || matches!(fault, Some(Fault::RefuseWrite | Fault::RefuseAllWrites))
            }
            Kind::Aborted => self.guarantee != Guarantee::ExactlyOnce,
        }
    }
}

/// What happened to one input, and when that became visible.
struct Anomaly {
    kind: Kind,
    input: usize,
    at_ms: u64,
}

/// Judges a check.
pub fn judge(history: &History, expectation: Expectation) -> Judgement {
    let mut arrivals = vec![Vec::new(); history.inputs.len()];
    for (input, output) in matched(history) {
        arrivals[input].push(output.at_ms);
    }
    let mut anomalies = lost(history, &arrivals);
    anomalies.extend(repeated(history, &arrivals));
    anomalies.extend(reordered(history, expectation.order));
    anomalies.extend(history.aborted.iter().filter_map(|&input| {
        Some(Anomaly {
            kind: Kind::Aborted,
            input,
            at_ms: *arrivals.get(input)?.first()?,
        })
    }));
    let count = |kind| anomalies.iter().filter(|anomaly| anomaly.kind == kind).count();
    let mut report = Report {
        verdict: Verdict::Inconclusive,
        summary: String::new(),
        guarantee: expectation.guarantee,
        seed: history.seed,
        inputs: history.inputs.len(),
        outputs: history.outputs.len(),
        lost: count(Kind::Lost),
        repeated: count(Kind::Repeated),
        reordered: count(Kind::Reordered),
        unmatched: history.outputs.len() - matched(history).count(),
        findings: findings(history, &anomalies, expectation),
        timeline: history.timeline.clone(),
        program_log: history.program_log.clone(),
        text: String::new(),
    };
    report.timeline.sort_by_key(|entry| entry.at_ms);
    (report.verdict, report.summary) = conclude(history, &report);
    report.text = report.render(history.stall.is_some());
    let mut likely = Vec::new();
    if report.verdict == Verdict::Failed {
        likely = causes(&report.findings, expectation.guarantee);
        likely.extend(history.stall.as_ref().map(|_| STALL));
    }
    Judgement::new(report, likely, untested(history))
}

fn untested(history: &History) -> Vec<String> {
    let mut by_reason = BTreeMap::<&str, Vec<String>>::new();
    for fault in Fault::ALL {
        let has_run = history.timeline.iter().any(|entry| entry.fault == Some(fault));
        let reason = history.missed.get(&fault).map(String::as_str);
        if let Some(reason) = reason.or((!has_run).then_some("not injected")) {
            by_reason.entry(reason).or_default().push(fault.to_string());
        }
    }
    let faults = by_reason
        .iter()
        .map(|(reason, faults)| format!("{} ({reason})", faults.join(", ")));
    let always =
        "several instances at once, malformed inputs, the contents of outputs, and effects outside the output topic";
    faults
        .chain(history.limits.clone())
        .chain([always.to_owned()])
        .collect()
}

/// The outputs that name an input, each with the input's id.
fn matched(history: &History) -> impl Iterator<Item = (usize, &Output)> {
    let outputs = history.outputs.iter();
    outputs.filter_map(|output| Some((output.input.filter(|&id| id < history.inputs.len())?, output)))
}

fn expected(history: &History, input: usize) -> usize {
    let baseline = history.baseline.as_ref();
    baseline.map_or(1, |counts| counts.get(&input).copied().unwrap_or(0))
}

/// A loss becomes visible when the program goes on to a later input of the same partition.
fn lost(history: &History, arrivals: &[Vec<u64>]) -> Vec<Anomaly> {
    let mut passed_at = BTreeMap::<i32, u64>::new();
    let mut lost = Vec::new();
    for (id, (input, arrived)) in history.inputs.iter().zip(arrivals).enumerate().rev() {
        if history.due.contains(&id) && !history.aborted.contains(&id) && arrived.len() < expected(history, id) {
            let passed = passed_at.get(&input.partition).copied();
            lost.push(Anomaly {
                kind: Kind::Lost,
                input: id,
                at_ms: passed.unwrap_or(0).max(input.at_ms),
            });
        }
        if let Some(&first) = arrived.first() {
            let passed = passed_at.entry(input.partition).or_insert(first);
            *passed = first.min(*passed);
        }
    }
    lost
}

fn repeated(history: &History, arrivals: &[Vec<u64>]) -> Vec<Anomaly> {
    let surplus = arrivals.iter().enumerate().filter_map(|(id, arrived)| {
        Some(Anomaly {
            kind: Kind::Repeated,
            input: id,
            at_ms: *arrived.get(expected(history, id).max(1))?,
        })
    });
    surplus.collect()
}

/// Only an input's first output counts: a repeat always comes after later inputs.
fn reordered(history: &History, order: Order) -> Vec<Anomaly> {
    let mut is_seen = vec![false; history.inputs.len()];
    let mut latest = BTreeMap::new();
    let mut reordered = Vec::new();
    for (id, output) in matched(history) {
        if std::mem::replace(&mut is_seen[id], true) {
            continue;
        }
        let input = &history.inputs[id];
        let key = (order == Order::Key).then_some(input.key);
        let latest = latest.entry((input.partition, key, output.partition)).or_insert(id);
        if id < *latest {
            reordered.push(Anomaly {
                kind: Kind::Reordered,
                input: id,
                at_ms: output.at_ms,
            });
        }
        *latest = id.max(*latest);
    }
    reordered
}

/// One finding for each kind of anomaly after each fault.
fn findings(history: &History, anomalies: &[Anomaly], expectation: Expectation) -> Vec<Finding> {
    let entries = history.timeline.iter();
    let faults: BTreeMap<_, _> = entries.filter_map(|entry| Some((entry.at_ms, entry.fault?))).collect();
    let mut grouped = BTreeMap::new();
    for anomaly in anomalies {
        let blamed = faults.range(..=anomaly.at_ms).next_back();
        let finding = grouped.entry((blamed, anomaly.kind)).or_insert_with(|| Finding {
            kind: anomaly.kind,
            inputs: Vec::new(),
            allowed: expectation.allows(anomaly.kind, blamed.map(|(_, &fault)| fault)),
            at_ms: anomaly.at_ms,
            fault: blamed.map(|(_, &fault)| fault),
        });
        finding.inputs.push(anomaly.input);
        finding.at_ms = finding.at_ms.min(anomaly.at_ms);
    }
    let mut findings: Vec<Finding> = grouped.into_values().collect();
    findings.iter_mut().for_each(|finding| finding.inputs.sort_unstable());
    findings.sort_by_key(|finding| finding.at_ms);
    findings
}

fn conclude(history: &History, report: &Report) -> (Verdict, String) {
    let example = history.unmatched_example.as_deref().unwrap_or("unknown");
    if report.unmatched == report.outputs {
        let reason = match (&history.stall, report.outputs) {
            (Some(stall), 0) => format!("The program committed no output: {stall}."),
            (None, 0) => "The program committed no output.".to_owned(),
            _ => format!("No output names an input, so --id may be wrong. The first output has {example}."),
        };
        return (Verdict::Inconclusive, reason);
    }
    let faults = history.timeline.iter().filter(|entry| entry.fault.is_some()).count();
    let (guarantee, counts) = (report.guarantee, counts(report));
    let lacks_baseline = |(id, _): (usize, _)| expected(history, id) == 0;
    if matched(history).any(lacks_baseline) {
        let reason =
            "Some inputs had an output only the first time they were sent, so --baseline does not suit this program.";
        (Verdict::Inconclusive, reason.to_owned())
    } else if let Some(stall) = &history.stall {
        let verdict = if faults == 0 {
            Verdict::Inconclusive
        } else {
            Verdict::Failed
        };
        (
            verdict,
            format!("The program stopped making progress: {stall}. {counts}"),
        )
    } else if report.findings.iter().any(|finding| !finding.allowed) {
        (Verdict::Failed, format!("{counts}{}", advice(history, report)))
    } else if report.unmatched > 0 {
        let outputs = counted(report.unmatched, "output");
        let reason = format!("{outputs} named no input. The first one has {example}.");
        (Verdict::Inconclusive, reason)
    } else if faults == 0 {
        (Verdict::Inconclusive, "No fault reached the program.".to_owned())
    } else {
        let faults = counted(faults, "fault");
        (
            Verdict::Passed,
            format!("The program kept {guarantee} through {faults}. {counts}"),
        )
    }
}

fn counts(report: &Report) -> String {
    let aborted = report.findings.iter().filter(|finding| finding.kind == Kind::Aborted);
    let aborted = match aborted.map(|finding| finding.inputs.len()).sum::<usize>() {
        0 => String::new(),
        count => format!(" It processed {} of aborted transactions.", counted(count, "input")),
    };
    format!(
        "Of {}, the program lost {}, repeated {} and reordered {}.{aborted}",
        counted(report.inputs, "input"),
        report.lost,
        report.repeated,
        report.reordered
    )
}

/// A program that breaks the guarantee without any fault probably does so on purpose.
fn advice(history: &History, report: &Report) -> &'static str {
    let mut findings = report.findings.iter();
    let unprovoked = findings.find(|finding| !finding.allowed && finding.fault.is_none());
    match unprovoked.map(|finding| finding.kind) {
        Some(Kind::Reordered) => " If it reorders records on purpose, add --keys or --any-order.",
        Some(_) if history.baseline.is_none() => " If it drops or multiplies records on purpose, add --baseline.",
        _ => "",
    }
}

impl fmt::Display for Guarantee {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Guarantee::AtMostOnce => "at-most-once",
            Guarantee::AtLeastOnce => "at-least-once",
            Guarantee::ExactlyOnce => "exactly-once",
        })
    }
}

impl FromStr for Guarantee {
    type Err = UnknownName;

    fn from_str(text: &str) -> Result<Guarantee, UnknownName> {
        let all = [Guarantee::AtMostOnce, Guarantee::AtLeastOnce, Guarantee::ExactlyOnce];
        named(&all, text)
    }
}
