//! Collects the differences found in all versions, and decides whether they are acceptable.

use std::collections::{BTreeMap, BTreeSet};

use klamm_wire::ApiKey;

use crate::accepted::{ACCEPTED, Place, explanation, places};
use crate::cases::{Case, Suite};
use crate::session::Exchange;
use crate::value::{Difference, Names, differences, normalise};

/// Longer values are cut in the output, but compared in full.
const SHOWN_MAX: usize = 400;

/// A difference. It is listed once, even if several versions have it.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Line {
    case: String,
    what: String,
    field: String,
    kafka: String,
    klamm: String,
}

#[derive(Default)]
pub struct Report {
    /// The number of requests to each cluster.
    pub sent: usize,
    compared: usize,
    differing: usize,
    unexplained: usize,
    cases: BTreeSet<String>,
    skipped: BTreeMap<ApiKey, usize>,
    lines: BTreeMap<Line, Vec<i16>>,
    accepted: BTreeMap<Place, BTreeMap<Line, Vec<i16>>>,
}

impl Report {
    pub fn skip(&mut self, case: &Case) {
        *self.skipped.entry(case.api).or_default() += 1;
    }

    /// Compares the responses to one case in one version.
    pub fn compare(&mut self, case: &Case, version: i16, kafka: (&[Exchange], &Names), klamm: (&[Exchange], &Names)) {
        self.cases.insert(case.name.clone());
        if kafka.0.len() != klamm.0.len() {
            let count = |exchanges: &[Exchange]| format!("{} responses", exchanges.len());
            let found = Difference {
                field: String::new(),
                kafka: count(kafka.0),
                klamm: count(klamm.0),
            };
            self.unexplained += usize::from(self.note(case, version, "", found));
        }
        for (theirs, ours) in kafka.0.iter().zip(klamm.0) {
            self.compared += 1;
            let their_value = normalise(&theirs.answer, theirs.key, kafka.1);
            let our_value = normalise(&ours.answer, ours.key, klamm.1);
            let found = differences(&their_value, &our_value);
            self.differing += usize::from(!found.is_empty());
            let notes = found
                .into_iter()
                .map(|found| self.note(case, version, &theirs.what, found));
            // `fold` instead of `any`, so that all differences are recorded, not only up to the first unexplained one.
            self.unexplained += usize::from(notes.fold(false, |any, unexplained| any | unexplained));
        }
    }

    /// Records a difference, and returns whether it is unexplained.
    fn note(&mut self, case: &Case, version: i16, what: &str, found: Difference) -> bool {
        let accepted = explanation(&case.name, &found);
        let line = Line {
            case: case.name.clone(),
            what: what.to_owned(),
            field: found.field,
            kafka: found.kafka,
            klamm: found.klamm,
        };
        let lines = match accepted {
            Some(place) => self.accepted.entry(place).or_default(),
            None => &mut self.lines,
        };
        if accepted.is_none() && !lines.contains_key(&line) {
            // Printed at once, so that nobody has to wait for the end of the run.
            eprintln!(
                "{version}: {}: {}: {}: Kafka {}, Klamm {}",
                line.case,
                line.what,
                line.field,
                cut(&line.kafka),
                cut(&line.klamm)
            );
        }
        lines.entry(line).or_default().push(version);
        accepted.is_none()
    }

    pub fn print(&self, show_accepted: bool) {
        for (line, versions) in &self.lines {
            print(line, versions);
        }
        for (number, explained) in ACCEPTED.iter().enumerate() {
            let lines = || {
                self.accepted
                    .range((number, 0)..(number + 1, 0))
                    .flat_map(|(_, lines)| lines)
            };
            if lines().next().is_none() {
                continue;
            }
            println!("accepted: {} (occurrences: {})", explained.title, lines().count());
            if show_accepted {
                println!("    {}", explained.description.join("\n    "));
                lines().for_each(|(line, versions)| print(line, versions));
            }
        }
        for (api, count) in &self.skipped {
            println!("skipped: one of the clusters does not advertise {api} (cases: {count})");
        }
        println!(
            "{} cases, {} requests to each cluster, {} responses compared: {} differ, {} of them unexplained",
            self.cases.len(),
            self.sent,
            self.compared,
            self.differing,
            self.unexplained,
        );
    }

    /// Whether no difference is unexplained and, in a complete run, every explanation for the suite was needed.
    pub fn passed(&self, suite: Suite, whole: bool) -> bool {
        let unused: Vec<_> = places()
            .filter(|(place, accepted)| Suite::of(accepted.case) == suite && !self.accepted.contains_key(place))
            .collect();
        if whole && !unused.is_empty() {
            for (_, difference) in &unused {
                println!("accepted.txt lists a difference that did not occur: {difference:?}");
            }
        }
        self.lines.is_empty() && (!whole || unused.is_empty())
    }
}

fn print(line: &Line, versions: &[i16]) {
    let versions: Vec<String> = versions.iter().map(i16::to_string).collect();
    let what = if line.what.is_empty() {
        String::new()
    } else {
        format!(" ({})", line.what)
    };
    println!("{}{what}, versions {}", line.case, versions.join(" "));
    println!(
        "    {}\n        Kafka {}\n        Klamm {}",
        line.field,
        cut(&line.kafka),
        cut(&line.klamm)
    );
}

fn cut(text: &str) -> String {
    match text.char_indices().nth(SHOWN_MAX) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
