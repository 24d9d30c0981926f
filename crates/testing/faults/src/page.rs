//! Renders the failure record as a Markdown page: one table, with a row for each fault.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_verify::GapSummary;

use crate::catalogue::{CHECKLIST, Entry, chosen, faults};
use crate::record::{Line, Summary, between, ms, summaries};

/// The whole page.
pub fn page(lines: &[Line]) -> String {
    let all = summaries(lines);
    let mut out = head(lines);
    for entry in CHECKLIST {
        out.push_str(&rows(entry, &all));
    }
    out
}

fn head(lines: &[Line]) -> String {
    let systems = joined(lines.iter().map(|line| line.system.as_str()).collect());
    let machines = joined(lines.iter().map(|line| line.machine.as_str()).collect());
    let days: BTreeSet<String> = lines.iter().map(|line| day(line.at_ms)).collect();
    let days = joined(days.iter().map(String::as_str).collect());
    let load = |pick: fn(f64, f64) -> f64| lines.iter().map(|line| line.load).reduce(pick).unwrap_or(0.0);
    format!(
        "# Failure record\n\nThis page lists the faults that were injected into real clusters, and their effect on \
         acknowledged records. `scripts/prove failures` runs them and generates the page. It covers {} runs ({days}), \
         with all nodes and the load on one machine ({machines}; load average {:.1} to {:.1}).\n\n\
         Each run has three brokers (four in rows 34, 49, 50 and 56), \
         replication factor 3, `acks=all` and `min.insync.replicas=2`. Four idempotent \
         producers send 2,000 records/s of 1 KiB to 12 partitions, and each partition has one consumer. At the end, all \
         records are read back and checked as by `klamm verify`.\n\n\
         * **Anomalies**: acknowledged records that were lost, duplicated or reordered, and inconsistent reads, in all runs.\n\
         * **Torn**: transactions that committed in only some of their partitions. Rows 43 and 47 send 600 records/s, plus 60 \
         transactions per second that move money between 12 accounts; three workers process the entries transactionally.\n\
         * **Write gap**: for each affected partition, the time from the last acknowledgement before the fault to the first \
         one after it: median / 99th percentile / maximum.\n\
         * **Delivery gap**: the longest time in a run in which a partition delivered no new record to a share group. Rows 53 \
         to 56 send 600 records/s to three members (12 in `queue-kill-consumer`), checked as by `klamm verify --queue`. \
         **Unconfirmed** counts their acknowledgements that were refused or have an unknown outcome.\n\
         * **Healed after** includes a `cluster.self.healing.delay.ms` of 3 s.\n\
         * **Failed**: runs in which writes or replicas did not recover in time.\n\n\
         Systems: {systems}.\n\n\
         | | scenario; expected result | fault | system | runs | acknowledged | anomalies | write gap | target | other measurements |\n\
         | --: | --- | --- | --- | --: | --: | --- | --- | --- | --- |\n",
        lines.len(),
        load(f64::min),
        load(f64::max),
    )
}

fn joined(words: BTreeSet<&str>) -> String {
    words.into_iter().collect::<Vec<_>>().join("; ")
}

fn day(at_ms: u64) -> String {
    let text = klamm_types::Timestamp(i64::try_from(at_ms).unwrap_or(0)).utc();
    text.chars().take(10).collect()
}

/// The rows of one checklist entry. The first one holds the entry's text.
fn rows(entry: &Entry, all: &[Summary]) -> String {
    let of_entry = all.iter().filter(|one| one.number == entry.number);
    let mut cells: Vec<String> = of_entry.map(row).collect();
    if cells.is_empty() {
        let fault = faults().find(|fault| fault.number == entry.number);
        cells.push(match fault {
            Some(fault) => format!("`{}` | | not run | | | | | |", fault.name),
            None => "no test yet | | | | | | | |".to_owned(),
        });
    }
    let mut words = format!("{} | {}; {}", entry.number, entry.happens, entry.holds);
    let mut out = String::new();
    for cells in cells {
        out.push_str(&format!("| {words} | {cells}\n"));
        words = " |".to_owned();
    }
    out
}

fn row(one: &Summary) -> String {
    let fault = chosen(&one.fault).first().copied();
    let target = fault.and_then(|fault| fault.gap_max);
    let target = target.map_or_else(String::new, |max| format!("{} ms", max.as_millis()));
    let missed = match fault.and_then(|fault| one.is_fast(fault)) {
        Some(false) => ", **missed**",
        _ => "",
    };
    let failed = match one.failed {
        0 => String::new(),
        count => format!(", **{count} failed**"),
    };
    format!(
        "`{}` | {} | {}{failed} | {} | {} | {} | {target}{missed} | {} |",
        one.fault,
        one.system,
        one.runs,
        one.counts.acknowledged,
        wrong(one),
        one.write_gap.as_ref().map_or_else(String::new, three),
        besides(one)
    )
}

fn wrong(one: &Summary) -> String {
    let kinds = [
        (one.counts.lost, "lost"),
        (one.counts.doubled, "duplicated"),
        (one.counts.reordered, "reordered"),
        (one.counts.torn, "torn"),
        (one.counts.inconsistent, "inconsistent"),
    ];
    let found = kinds.iter().filter(|(count, _)| *count > 0);
    let mut found: Vec<String> = found.map(|(count, kind)| format!("**{count} {kind}**")).collect();
    if found.is_empty() {
        found.push("0".to_owned());
    }
    if one.counts.missing > 0 {
        found.push(format!("{} missing, which this fault allows", one.counts.missing));
    }
    found.join("; ")
}

fn besides(one: &Summary) -> String {
    let metadata = one
        .metadata_gap
        .iter()
        .map(|gap| format!("metadata change {}", three(gap)));
    let figures = one.figures.iter();
    let figures = figures.map(|(name, values)| format!("{name} {}", between(values)));
    metadata.chain(figures).collect::<Vec<_>>().join("; ")
}

fn three(gap: &GapSummary) -> String {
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
    use crate::record::{Counts, Seen};

    #[test]
    fn every_line_of_the_checklist_is_on_the_page() {
        let line = Line {
            system: "Klamm 1".to_owned(),
            number: 1,
            fault: "kill-leader".to_owned(),
            round: 0,
            at_ms: 1_772_366_400_000,
            machine: "Linux".to_owned(),
            load: 0.25,
            seconds: 9.0,
            failed: None,
            seen: Seen {
                write_gaps_ms: vec![80.0, 420.0],
                counts: Counts {
                    acknowledged: 1234,
                    missing: 7,
                    ..Counts::default()
                },
                figures: [("worst second %".to_owned(), vec![91.0, 85.5])].into(),
                ..Seen::default()
            },
        };
        let page = page(&[line]);
        let row = "| `kill-leader` | Klamm 1 | 1 | 1234 | 0; 7 missing, which this fault allows | 80 / 420 / 420 ms | 300 ms, **missed** | \
                   worst second % 85.5 to 91.0 |";
        assert!(page.contains(row), "{page}");
        assert!(page.contains("| 1 | a partition leader is killed; "), "{page}");
        assert!(page.contains("2026-03-01"));
        assert!(page.contains("| 43 | a transactional producer is killed, an old one returns; "));
        for entry in CHECKLIST {
            assert!(page.contains(entry.holds), "{}", entry.number);
        }
    }
}
