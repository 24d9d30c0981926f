//! The result of a check, as JSON and as a timeline for people.

use klamm_types::counted;
use serde::{Deserialize, Serialize};

use super::{Cause, Entry, Fault, Guarantee};

/// A line of the timeline lists at most this many ranges of ids.
const RANGES_MAX: usize = 5;

/// The object that `klamm check -o json` prints. [`Report`] is exhaustive in the testkit, so it cannot gain fields.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Judgement {
    #[serde(flatten)]
    pub report: Report,
    pub causes: Vec<Cause>,
    /// The cases about which the verdict says nothing.
    pub untested: Vec<String>,
    /// The number of inputs that were committed first, and got their output later.
    pub early_commits: usize,
    /// The number of inputs with a dead letter.
    pub dead_letters: usize,
    /// How many instances of the program ran at once.
    pub instances: usize,
    /// Why the check itself could not finish. The verdict is then inconclusive.
    pub error: Option<String>,
}

/// The result of a check.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    pub verdict: Verdict,
    /// The reason for the verdict.
    pub summary: String,
    pub guarantee: Guarantee,
    /// The seed of the schedule.
    pub seed: u64,
    /// The number of records in the input topic.
    pub inputs: usize,
    /// The number of committed records in the output topic, rows in the sink, and dead letters.
    pub outputs: usize,
    /// The number of inputs with too few outputs.
    pub lost: usize,
    /// The number of inputs with too many outputs.
    pub repeated: usize,
    /// The number of inputs whose output came after a later input's output.
    pub reordered: usize,
    /// The number of outputs that name no input.
    pub unmatched: usize,
    pub findings: Vec<Finding>,
    pub timeline: Vec<Entry>,
    /// The last lines that the program printed.
    pub program_log: Vec<String>,
    /// The whole report, for people.
    pub text: String,
}

/// Whether the program kept its guarantee.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Verdict {
    Passed,
    Failed,
    /// The check proves nothing, for example because the program wrote no output.
    Inconclusive,
}

/// The inputs to which the same thing happened after the same fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    pub kind: Kind,
    /// The ids of the inputs, in ascending order.
    pub inputs: Vec<usize>,
    /// Whether the guarantee allows this.
    pub allowed: bool,
    /// When the first case became visible.
    pub at_ms: u64,
    /// The fault that came just before; `None` before the first fault.
    pub fault: Option<Fault>,
}

/// What happened to an input.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Kind {
    Lost,
    Repeated,
    Reordered,
    /// The input got an output although its transaction was aborted.
    Aborted,
    /// The input was committed before its output was acknowledged, so a crash in between would have lost it.
    EarlyCommit,
}

impl Judgement {
    /// Appends the causes and the untested cases to the report's text.
    pub(super) fn explain(&mut self) {
        for Cause { cause, remedy } in &self.causes {
            self.report.text += &format!("\n\nCause: {cause}\nRemedy: {remedy}");
        }
        if self.report.verdict != Verdict::Inconclusive {
            self.report.text += &format!("\n\nNot tested:\n  {}", self.untested.join("\n  "));
        }
    }
}

impl Report {
    /// The timeline with the findings, then the verdict. The program's log is shown only if it may explain the verdict.
    pub(super) fn render(&self, has_stalled: bool) -> String {
        let entries = self.timeline.iter().map(|entry| (entry.at_ms, entry.text.clone()));
        let findings = self.findings.iter().map(|finding| (finding.at_ms, finding.line()));
        let mut events: Vec<(u64, String)> = entries.chain(findings).collect();
        events.sort_by_key(|(at_ms, _)| *at_ms);
        let line = |(at_ms, text): &(u64, String)| format!("{:4}.{} s  {text}", at_ms / 1000, at_ms % 1000 / 100);
        let mut lines: Vec<String> = events.iter().map(line).collect();
        if (has_stalled || self.verdict == Verdict::Inconclusive) && !self.program_log.is_empty() {
            lines.push("\nThe program's last lines:".to_owned());
            lines.extend(self.program_log.iter().map(|line| format!("  {line}")));
        }
        let verdict = match self.verdict {
            Verdict::Passed => "PASSED",
            Verdict::Failed => "FAILED",
            Verdict::Inconclusive => "INCONCLUSIVE",
        };
        let (guarantee, seed) = (self.guarantee, self.seed);
        lines.push(format!(
            "\n{verdict} (--guarantee {guarantee} --seed {seed})\n{}",
            self.summary
        ));
        lines.join("\n")
    }
}

impl Finding {
    fn line(&self) -> String {
        let (kind, noun) = match self.kind {
            Kind::Lost => ("lost", "input"),
            Kind::Repeated => ("repeated", "input"),
            Kind::Reordered => ("reordered", "input"),
            Kind::Aborted => ("processed", "aborted input"),
            Kind::EarlyCommit => ("committed", "unfinished input"),
        };
        let (inputs, ids) = (counted(self.inputs.len(), noun), ranges(&self.inputs));
        let cause = match self.fault {
            Some(fault) => format!("after {fault}"),
            None => "before any fault".to_owned(),
        };
        if self.allowed {
            format!("  {kind} {inputs} {cause}, which is allowed: {ids}")
        } else {
            format!("  {} {inputs} {cause}: {ids}", kind.to_uppercase())
        }
    }
}

/// Ascending ids, such as `3, 7-9`.
fn ranges(ids: &[usize]) -> String {
    let runs = ids.chunk_by(|one, next| one + 1 == *next).map(|run| match run {
        [first, .., last] => format!("{first}-{last}"),
        _ => run[0].to_string(),
    });
    let mut shown: Vec<String> = runs.take(RANGES_MAX + 1).collect();
    if let Some(rest) = shown.get_mut(RANGES_MAX) {
        "…".clone_into(rest);
    }
    shown.join(", ")
}
