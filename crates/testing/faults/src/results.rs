//! Summarises a record in one table, with a row for each fault, system and environment: as tab-separated values or as
//! Markdown.
//!
//! `results.tsv` and `environments.tsv` in this crate hold the published tables, from which `scripts/write-figures` fills in
//! the manual.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_verify::GapSummary;

use crate::catalogue::{CHECKLIST, Entry, chosen, faults};
use crate::record::{Counts, Line, Summary, between, ms, summaries};

const COLUMNS: [&str; 20] = [
    "number",
    "scenario",
    "expected",
    "fault",
    "system",
    "runs",
    "failed runs",
    "acknowledged",
    "anomalies",
    "allowed loss",
    "write gap",
    "target",
    "target met",
    "other measurements",
    "date",
    "machine",
    "load average",
    "environment",
    "healthy brokers fenced",
    "steal %",
];
const FAULT_COLUMN: usize = 3;

type Row = [String; COLUMNS.len()];

/// The table as tab-separated values.
pub fn table(lines: &[Line]) -> String {
    let mut out = COLUMNS.join("\t") + "\n";
    for row in rows(lines) {
        out += &(row.join("\t") + "\n");
    }
    out
}

/// The table as a Markdown page.
pub fn page(lines: &[Line]) -> String {
    let mut out = format!(
        "# Failure record\n\nKlamm's `docs/reference/failure-record.md` describes the method and the columns.\n\n\
         | {} |\n|{}\n",
        COLUMNS.join(" | "),
        " --- |".repeat(COLUMNS.len())
    );
    for mut row in rows(lines) {
        row[FAULT_COLUMN] = format!("`{}`", row[FAULT_COLUMN]);
        out += &format!("| {} |\n", row.join(" | "));
    }
    out
}

/// The rows in the order of the checklist. A fault without any run gets a row too, so that the gap is visible,
/// unless the record has only runs in other environments.
fn rows(lines: &[Line]) -> Vec<Row> {
    let all = summaries(lines);
    let lists_all = lines.is_empty() || lines.iter().any(|line| line.environment.is_empty());
    let mut rows = Vec::new();
    for entry in CHECKLIST {
        let of_entry: Vec<&Summary> = all.iter().filter(|one| one.number == entry.number).collect();
        rows.extend(of_entry.iter().map(|one| row(entry, one, lines)));
        for fault in faults().filter(|fault| fault.number == entry.number) {
            if lists_all && of_entry.iter().all(|one| one.fault != fault.name) {
                let not_run = Summary {
                    fault: fault.name.to_owned(),
                    ..Summary::default()
                };
                rows.push(row(entry, &not_run, lines));
            }
        }
    }
    rows
}

fn row(entry: &Entry, one: &Summary, lines: &[Line]) -> Row {
    let runs = || {
        lines
            .iter()
            .filter(|line| line.is_of(&one.system, &one.fault, &one.environment))
    };
    // The targets are Klamm's own, so other systems neither meet nor miss them.
    let fault = chosen(&one.fault)
        .pop()
        .filter(|_| one.system.starts_with("Klamm") && one.environment.is_empty());
    let target = fault.and_then(|fault| fault.gap_max);
    let target_met = match fault.and_then(|fault| one.is_fast(fault)) {
        Some(true) => "yes",
        Some(false) => "no",
        None => "",
    };
    let range = |values: Vec<f64>| {
        if values.is_empty() {
            String::new()
        } else {
            between(&values)
        }
    };
    [
        entry.number.to_string(),
        entry.happens.to_owned(),
        entry.holds.to_owned(),
        one.fault.clone(),
        one.system.clone(),
        one.runs.to_string(),
        one.failed.to_string(),
        one.counts.acknowledged.to_string(),
        anomalies(one.counts).map(|(count, _)| count).sum::<u64>().to_string(),
        one.counts.missing.to_string(),
        one.write_gap.as_ref().map_or_else(String::new, percentiles),
        target.map_or_else(String::new, |max| format!("{} ms", max.as_millis())),
        target_met.to_owned(),
        other_measurements(one),
        distinct(runs().map(|line| day(line.at_ms))),
        distinct(runs().map(|line| line.machine.clone())),
        range(runs().map(|line| line.load).collect()),
        one.environment.clone(),
        one.healthy_fenced.map_or_else(String::new, |count| count.to_string()),
        range(runs().filter_map(|line| line.steal_percent).collect()),
    ]
}

fn distinct(texts: impl Iterator<Item = String>) -> String {
    Vec::from_iter(texts.collect::<BTreeSet<_>>()).join("; ")
}

fn day(at_ms: u64) -> String {
    let text = klamm_types::Timestamp(i64::try_from(at_ms).unwrap_or(0)).utc();
    text.chars().take(10).collect()
}

/// The count and name of each kind of anomaly that occurred.
fn anomalies(counts: Counts) -> impl Iterator<Item = (u64, &'static str)> {
    let kinds = [
        (counts.lost, "lost"),
        (counts.doubled, "duplicated"),
        (counts.reordered, "reordered"),
        (counts.torn, "torn"),
        (counts.inconsistent, "inconsistent"),
    ];
    kinds.into_iter().filter(|(count, _)| *count > 0)
}

fn other_measurements(one: &Summary) -> String {
    let anomalies = anomalies(one.counts).map(|(count, kind)| format!("{count} {kind}"));
    let metadata = one.metadata_gap.iter();
    let metadata = metadata.map(|gap| format!("metadata change {}", percentiles(gap)));
    let figures = one.figures.iter();
    let figures = figures.map(|(name, values)| format!("{name} {}", between(values)));
    anomalies.chain(metadata).chain(figures).collect::<Vec<_>>().join("; ")
}

/// The median, the 99th percentile and the maximum, in one unit.
fn percentiles(gap: &GapSummary) -> String {
    let unit = if gap.max >= Duration::from_secs(10) { "s" } else { "ms" };
    let short = |length: Duration| match unit {
        "s" => format!("{:.1}", length.as_secs_f64()),
        _ => format!("{:.0}", ms(length)),
    };
    format!("{} / {} / {} {unit}", short(gap.p50), short(gap.p99), short(gap.max))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::record::Seen;

    fn slow_failover(system: &str) -> Line {
        Line {
            system: system.to_owned(),
            environment: String::new(),
            number: 1,
            fault: "kill-leader".to_owned(),
            round: 0,
            at_ms: 1_772_366_400_000,
            machine: "Linux".to_owned(),
            load: 0.5,
            seconds: 9.0,
            failed: None,
            steal_percent: Some(1.5),
            seen: Seen {
                write_gaps_ms: vec![80.0, 420.0],
                counts: Counts {
                    acknowledged: 1234,
                    lost: 2,
                    torn: 1,
                    missing: 7,
                    ..Counts::default()
                },
                figures: [("worst second %".to_owned(), vec![91.0, 85.5])].into(),
                ..Seen::default()
            },
        }
    }

    #[test]
    fn only_klamm_can_miss_a_target() {
        let page = page(&[slow_failover("Klamm 0.1.3 (0123abcd)"), slow_failover("Apache Kafka 4")]);
        for (system, target) in [("Klamm 0.1.3 (0123abcd)", "300 ms | no"), ("Apache Kafka 4", " | ")] {
            let row = format!(
                "| 1 | a partition leader is killed | writes continue on another replica | `kill-leader` | {system} \
                 | 1 | 0 | 1234 | 3 | 7 | 80 / 420 / 420 ms | {target} | 2 lost; 1 torn; worst second % 85.5 to 91.0 \
                 | 2026-03-01 | Linux | 0.5 |  |  | 1.5 |\n"
            );
            assert!(page.contains(&row), "{page}");
        }
    }

    #[test]
    fn each_environment_has_its_own_row_and_no_target() {
        let lines = ["one-rack", "two-regions", "two-regions"].map(|environment| {
            let mut line = slow_failover("Klamm 1");
            line.environment = environment.to_owned();
            line.seen.healthy_fenced = Some(1);
            line
        });
        let columns = ["environment", "runs", "healthy brokers fenced", "target"];
        let columns = columns.map(|name| COLUMNS.iter().position(|column| *column == name).unwrap());
        let rows: Vec<_> = rows(&lines)
            .iter()
            .map(|row| columns.map(|column| row[column].clone()))
            .collect();
        assert_eq!(rows, [["one-rack", "1", "1", ""], ["two-regions", "2", "2", ""]]);
    }

    #[test]
    fn every_fault_and_checklist_entry_has_a_row() {
        let table = table(&[slow_failover("Klamm 1")]);
        assert_eq!(table.lines().count(), 1 + faults().count());
        assert!(table.contains("\tkill-follower\t\t0\t"), "{table}");
        for entry in CHECKLIST {
            assert!(table.contains(entry.holds), "{}", entry.number);
        }
    }

    #[test]
    fn the_published_table_has_these_columns() {
        assert_eq!(include_str!("../results.tsv").lines().next(), table(&[]).lines().next());
    }
}
