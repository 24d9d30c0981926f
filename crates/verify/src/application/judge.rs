//! Blames a fault for each anomaly, and gives the verdict.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::str::FromStr;

use klamm_types::counted;
use serde::{Deserialize, Serialize};

use super::anomalies::{Anomaly, anomalies};
use super::causes::causes;
use super::evidence::Evidence;
use super::{Fault, Finding, History, Judgement, Kind, Report, UnknownName, Verdict, named};

/// What the program promises.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expectation {
    pub guarantee: Guarantee,
    pub order: Order,
    /// Set for a program that keeps its unfinished inputs or its position outside the group.
    pub allows_early_commits: bool,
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
    fn allows(self, kind: Kind, fault: Option<Fault>, instances: usize) -> bool {
        match kind {
            Kind::Lost => self.guarantee == Guarantee::AtMostOnce,
            Kind::Repeated => self.guarantee == Guarantee::AtLeastOnce,
            // An instance may still be writing its committed inputs when another one takes over.
            Kind::Reordered if self.guarantee == Guarantee::AtMostOnce && instances > 1 && fault.is_some() => true,
            // Even an idempotent producer sends its later batches after one has failed for good.
            Kind::Reordered => {
                self.order == Order::Any || matches!(fault, Some(Fault::RefuseWrite | Fault::RefuseAllWrites))
            }
            Kind::EarlyCommit => self.allows_early_commits,
            Kind::Aborted => self.guarantee != Guarantee::ExactlyOnce,
        }
    }
}

/// Judges a check.
pub fn judge(history: &History, mut expectation: Expectation) -> Judgement {
    let evidence = Evidence::new(history);
    let anomalies = anomalies(&evidence, expectation);
    let count = |kind| anomalies.iter().filter(|anomaly| anomaly.kind == kind).count();
    // A program that finishes committed inputs after its death does not depend on its commits.
    let was_stranded = |id: &usize| history.due.contains(id) && !evidence.outputs[*id].is_empty();
    expectation.allows_early_commits |= count(Kind::Lost) == 0 && history.stranded.iter().any(was_stranded);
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
        unmatched: history.outputs.len() - history.matched().count(),
        findings: findings(history, &anomalies, expectation),
        timeline: history.timeline.clone(),
        program_log: history.program_log.clone(),
        text: String::new(),
    };
    report.timeline.sort_by_key(|entry| entry.at_ms);
    (report.verdict, report.summary) = conclude(history, &report);
    report.text = report.render(history.stall.is_some());
    let is_explained = report.verdict == Verdict::Failed && unnamed_dead_letters(history, &report).is_none();
    let explained = if is_explained { &report.findings[..] } else { &[] };
    let mut judgement = Judgement {
        causes: causes(&evidence, explained, expectation.guarantee),
        untested: untested(history),
        early_commits: count(Kind::EarlyCommit),
        dead_letters: dead_letters(history),
        instances: history.instances,
        error: history.error.clone(),
        report,
    };
    judgement.explain();
    judgement
}

fn dead_letters(history: &History) -> usize {
    let letters = history.matched().filter(|(_, output)| output.is_dead_letter());
    letters.map(|(id, _)| id).collect::<BTreeSet<_>>().len()
}

/// Another topic that got enough records to hold the lost inputs, and too few to be a second output or a changelog.
fn unnamed_dead_letters<'a>(history: &'a History, report: &Report) -> Option<(&'a str, usize)> {
    let mut others = history.other_topics().into_iter();
    others.find(|&(_, count)| report.lost > 0 && (report.lost..report.lost + report.outputs / 2).contains(&count))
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
    let always = if history.route.has_sink {
        "failures of the sink, a crash between two of its transactions, the order of its rows, malformed inputs, and \
         the contents of outputs"
    } else {
        "malformed inputs, the contents of outputs, and effects outside the output topic (see --sink)"
    };
    faults
        .chain(history.limits.clone())
        .chain(
            history
                .intermediate_topic()
                .map(|topic| format!("early commits (the inputs pass through {topic})")),
        )
        .chain([always.to_owned()])
        .collect()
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
            allowed: expectation.allows(anomaly.kind, blamed.map(|(_, &fault)| fault), history.instances),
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
    if let Some(error) = &history.error {
        return (Verdict::Inconclusive, format!("The check could not finish: {error}."));
    }
    if let Some(reason) = &history.unsupported {
        return (Verdict::Inconclusive, reason.clone());
    }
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
    let (guarantee, counts) = (report.guarantee, counts(history, report));
    let lacks_baseline = |(id, _): (usize, _)| history.expected(id) == 0;
    if history
        .matched()
        .filter(|(_, output)| !output.is_dead_letter())
        .any(lacks_baseline)
    {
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

fn counts(history: &History, report: &Report) -> String {
    let count = |kind| {
        let findings = report.findings.iter().filter(|finding| finding.kind == kind);
        findings.map(|finding| finding.inputs.len()).sum()
    };
    let mut text = format!(
        "Of {}, the program lost {}, repeated {} and reordered {}.",
        counted(report.inputs, "input"),
        report.lost,
        report.repeated,
        report.reordered
    );
    for (verb, count, rest) in [
        ("committed", count(Kind::EarlyCommit), "before writing the output"),
        ("sent", dead_letters(history), "to a dead-letter topic"),
        ("processed", count(Kind::Aborted), "of aborted transactions"),
    ] {
        if count > 0 {
            text += &format!(" It {verb} {} {rest}.", counted(count, "input"));
        }
    }
    text
}

/// Names a flag that the program may need. A program that breaks the guarantee without any fault may do so on purpose.
fn advice(history: &History, report: &Report) -> String {
    if let Some((topic, count)) = unnamed_dead_letters(history, report) {
        let records = counted(count, "record");
        return format!(" It also wrote {records} to {topic}. If these are dead letters, add --dead-letter {topic}.");
    }
    let broken = report.findings.iter().filter(|finding| !finding.allowed);
    let mut observed = broken.filter(|finding| finding.kind != Kind::EarlyCommit).peekable();
    if observed.peek().is_none() {
        return " A crash after such a commit loses the input. If the program keeps unfinished inputs elsewhere, add \
                --allow-early-commits."
            .to_owned();
    }
    let may_filter = history.baseline.is_none() && !history.route.has_sink;
    match observed
        .find(|finding| finding.fault.is_none())
        .map(|finding| finding.kind)
    {
        Some(Kind::Reordered) => " If it reorders records on purpose, add --keys or --any-order.".to_owned(),
        Some(_) if may_filter => " If it drops or multiplies records on purpose, add --baseline.".to_owned(),
        _ => String::new(),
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
