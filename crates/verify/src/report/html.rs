//! The report as an HTML page. It needs no scripts and loads nothing else.

use klamm_types::counted;

use super::Report;
use super::plot::{self, seconds};
use crate::anomaly::Kind;
use crate::changes::{Cause, Change, Standing};

const STYLE: &str = include_str!("style.css");
/// Rows of one table; the JSON report has all.
const ROWS_MAX: usize = 200;

/// The whole page.
pub fn to_html(report: &Report) -> String {
    let parts = [
        head(report),
        tiles(report),
        timeline(report),
        anomalies(report),
        transactions(report),
        queue(report),
        troubles(report),
        outages(report),
        causes(report),
        changes(report),
    ];
    format!(
        "<!DOCTYPE html>\n<html lang=\"en\">\n<head>\n<meta charset=\"utf-8\">\n\
         <meta name=\"viewport\" content=\"width=device-width, initial-scale=1\">\n\
         <title>klamm verify: {}</title>\n<style>\n{STYLE}</style>\n</head>\n<body>\n<main>\n{}</main>\n</body>\n</html>\n",
        report.verdict,
        parts.concat()
    )
}

fn head(report: &Report) -> String {
    let run = &report.run;
    let tone = if report.is_good() { "good" } else { "bad" };
    let sentence = escape(&report.sentence());
    let configs = run.configs.iter().map(|(key, value)| format!(", {key}={value}"));
    let members = match run.group_members {
        0 => String::new(),
        count => format!(", {}", counted(count, "group member")),
    };
    format!(
        "<h1 class=\"{tone}\">{}</h1>\n<p>{sentence}.</p>\n<p class=\"soft\">{} · topic <code>{}</code> · {} · {:.1} s · \
         {}, replication factor {}{} · {}, {} records/s, {} B each{members}</p>\n",
        capital(report.verdict),
        escape(&run.bootstrap),
        escape(&run.topic),
        moment(run.started_ms),
        run.seconds,
        counted(run.partitions, "partition"),
        run.replication_factor,
        escape(&configs.collect::<String>()),
        counted(run.producers, "producer"),
        count(u64::from(run.records_per_second)),
        count(run.record_bytes as u64),
    )
}

fn timeline(report: &Report) -> String {
    let key = |colour: &str, text: &str| format!("<span><i style=\"background: var(--{colour})\"></i>{text}</span>");
    let mut legend = vec![
        key("sent", "sent"),
        key("acknowledged", "acknowledged"),
        key("read", "read"),
    ];
    if report.run.group_members > 0 {
        legend.push(key("group", "read by the group"));
    }
    legend.push(key("bad", "no acknowledged write"));
    for (node, colour) in plot::leaders(report) {
        legend.push(key(&format!("b{colour}"), &format!("led by node {node}")));
    }
    legend.push("<span>pale: not all replicas in sync</span>".to_owned());
    if plot::is_cut(report) {
        legend.push("<span>higher peaks are cut off</span>".to_owned());
    }
    let mark = |(index, mark): (usize, &crate::Mark)| {
        let (number, at, text) = (index + 1, seconds(mark.at), escape(&mark.text));
        format!("<tr><td class=\"number\">{number}</td><td class=\"number\">{at}</td><td>{text}</td></tr>\n")
    };
    let marks: String = report.marks.iter().enumerate().map(mark).collect();
    let marks = match marks.as_str() {
        "" => marks,
        rows => format!("<h2>Marks</h2>\n<div class=\"panel\"><table>\n{rows}</table></div>\n"),
    };
    let hidden = match plot::hidden_rows(report) {
        0 => String::new(),
        count => format!("<p class=\"soft\">Partitions with fewer events are hidden ({count}).</p>\n"),
    };
    format!(
        "<h2>Throughput and partition leaders</h2>\n<div class=\"panel\"><div class=\"legend\">{}</div>\n\
         {}</div>\n{hidden}{marks}",
        legend.concat(),
        plot::timeline(report)
    )
}

fn anomalies(report: &Report) -> String {
    let row = |kind: Kind| {
        let found = report.anomalies.get(&kind).copied().unwrap_or(0);
        let tone = if found == 0 { "soft" } else { "bad" };
        format!(
            "<tr><td><code>{}</code></td><td class=\"number {tone}\">{}</td><td class=\"soft\">{} ({})</td></tr>\n",
            kind.name(),
            count(found),
            kind.meaning(),
            kind.promise()
        )
    };
    let rows: String = Kind::ALL.into_iter().map(row).collect();
    let example = |anomaly: &crate::Anomaly| {
        format!(
            "<tr><td><code>{}</code></td><td class=\"number\">{}</td><td>{}</td></tr>\n",
            anomaly.kind().name(),
            anomaly.partition(),
            escape(&anomaly.to_string())
        )
    };
    let examples: String = report.examples.iter().map(example).collect();
    let examples = match examples.as_str() {
        "" => examples,
        rows => format!(
            "<h2>Examples</h2>\n<p class=\"soft\">The first examples of each kind. A value consists of the producer's \
             number and its sequence number in the partition.</p>\n<div class=\"panel\"><table>\n<tr><th>anomaly</th>\
             <th class=\"number\">partition</th><th>what happened</th></tr>\n{rows}</table></div>\n"
        ),
    };
    format!(
        "<h2>Anomalies</h2>\n<div class=\"panel\"><table>\n<tr><th>anomaly</th><th class=\"number\">found</th>\
         <th>meaning</th></tr>\n{rows}</table></div>\n{examples}"
    )
}

fn transactions(report: &Report) -> String {
    let Some(transactions) = &report.transactions else {
        return String::new();
    };
    let totals = &transactions.totals;
    let commit = transactions.commit_ms;
    let rows = [
        ("committed", count(totals.committed)),
        ("aborted, most of them on purpose", count(totals.aborted)),
        ("outcome unknown to the producer", count(totals.unknown)),
        ("transfer entries read", count(totals.entries)),
        ("worker receipts read", count(totals.receipts)),
        ("G0 cycles that the protocol permits", count(totals.permitted_g0)),
        ("G1c cycles that the protocol permits", count(totals.permitted_g1c)),
        (
            "median commit latency",
            commit.map_or_else(String::new, |commit| milliseconds(commit.p50)),
        ),
        (
            "p99 commit latency",
            commit.map_or_else(String::new, |commit| milliseconds(commit.p99)),
        ),
        (
            "longest gap between a producer's commits",
            milliseconds(transactions.longest_gap_ms),
        ),
    ];
    figures("Transactions", &rows)
}

fn queue(report: &Report) -> String {
    let Some(queue) = &report.queue else {
        return String::new();
    };
    let rows = [
        ("deliveries", count(queue.totals.delivered)),
        ("redeliveries", count(queue.totals.redelivered)),
        ("accepted", count(queue.totals.accepted)),
        ("released", count(queue.totals.released)),
        ("rejected", count(queue.totals.rejected)),
        ("deliveries checked for key order", count(queue.totals.ordered)),
        ("backoffs checked", count(queue.totals.backed_off)),
        ("refused acknowledgements", count(queue.totals.refused)),
        ("acknowledgements with an unknown outcome", count(queue.totals.unknown)),
        (
            "longest gap in a partition's deliveries",
            milliseconds(queue.longest_gap_ms),
        ),
    ];
    figures("Queue", &rows)
}

fn figures(title: &str, rows: &[(&str, String)]) -> String {
    let row = |(name, value): &(&str, String)| format!("<tr><td>{name}</td><td class=\"number\">{value}</td></tr>\n");
    table(title, "", rows.iter().map(row), 0)
}

fn troubles(report: &Report) -> String {
    let row = |trouble: &String| format!("<p class=\"warn\">{}</p>\n", escape(trouble));
    let rows: String = report.troubles.iter().map(row).collect();
    match rows.as_str() {
        "" => rows,
        rows => format!("<h2>Other problems</h2>\n{rows}"),
    }
}

fn outages(report: &Report) -> String {
    let mut longest: Vec<_> = report.unavailability.list.iter().collect();
    longest.sort_by_key(|outage| std::cmp::Reverse(outage.length));
    let row = |outage: &&crate::Outage| {
        let open = if outage.open { "until the end" } else { "" };
        format!(
            "<tr><td class=\"number\">{}</td><td class=\"number\">{}</td><td class=\"number\">{}</td><td>{open}</td></tr>\n",
            outage.partition,
            seconds(outage.from),
            milliseconds(outage.length.as_secs_f64() * 1000.0)
        )
    };
    let heading = "<tr><th class=\"number\">partition</th><th class=\"number\">from</th>\
                   <th class=\"number\">length</th><th></th></tr>";
    table(
        "Periods without an acknowledged write, longest first",
        heading,
        longest.iter().map(row),
        report.unavailability.not_listed,
    )
}

fn causes(report: &Report) -> String {
    let row = |cause: &Cause| {
        let numbers: Vec<_> = cause.partitions.iter().map(ToString::to_string).collect();
        format!(
            "<tr><td class=\"number\">{}</td><td>{}</td><td>{}</td></tr>\n",
            seconds(cause.at),
            numbers.join(","),
            escape(&cause.text)
        )
    };
    table(
        "Causes reported by the cluster",
        "<tr><th class=\"number\">decided at</th><th>partitions</th><th>event and cause</th></tr>",
        report.causes.iter().map(row),
        0,
    )
}

fn changes(report: &Report) -> String {
    let row = |change: &Change| {
        let leader = |standing: &Standing| {
            standing
                .leader
                .map_or_else(|| "none".to_owned(), |node| node.to_string())
        };
        let moved = |of: &dyn Fn(&Standing) -> String| {
            let (before, after) = (change.before.as_ref().map(of), of(&change.after));
            match before {
                Some(before) if before != after => format!("{before} → {after}"),
                _ => after,
            }
        };
        format!(
            "<tr><td class=\"number\">{}</td><td class=\"number\">{}</td><td>{}</td><td>{}</td><td>{}</td></tr>\n",
            seconds(change.at),
            change.partition,
            moved(&leader),
            moved(&|standing| standing.leader_epoch.to_string()),
            moved(&|standing| plot::nodes(&standing.isr)),
        )
    };
    let heading = "<tr><th class=\"number\">seen at</th><th class=\"number\">partition</th><th>leader</th>\
                   <th>leader epoch</th><th>in sync</th></tr>";
    let changed = report.changes.iter().filter(|change| change.before.is_some());
    table(
        "Leaders and in-sync replicas",
        heading,
        changed.map(row),
        report.changes_not_listed,
    )
}

/// A table with a limited number of rows; empty without rows.
fn table(title: &str, heading: &str, rows: impl Iterator<Item = String>, dropped: u64) -> String {
    let mut rows: Vec<String> = rows.collect();
    if rows.is_empty() {
        return String::new();
    }
    let more = rows.len().saturating_sub(ROWS_MAX) as u64 + dropped;
    rows.truncate(ROWS_MAX);
    let more = match more {
        0 => String::new(),
        more => format!("<p class=\"soft\">{} more not shown.</p>\n", count(more)),
    };
    format!(
        "<h2>{title}</h2>\n<div class=\"panel\"><table>\n{heading}\n{}</table></div>\n{more}",
        rows.concat()
    )
}

/// Escapes text that may come from anywhere.
pub(super) fn escape(text: &str) -> String {
    text.replace('&', "&amp;")
        .replace('<', "&lt;")
        .replace('>', "&gt;")
        .replace('"', "&quot;")
}

/// Formats a number with a narrow space between thousands.
pub(super) fn count(number: u64) -> String {
    let digits = number.to_string();
    let mut out = String::new();
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            out.push('\u{202f}');
        }
        out.push(digit);
    }
    out
}

pub(super) fn milliseconds(ms: f64) -> String {
    match ms {
        ms if ms < 100.0 => format!("{ms:.1} ms"),
        ms if ms >= 10_000.0 => format!("{:.1} s", ms / 1000.0),
        ms => format!("{} ms", count(ms.round() as u64)),
    }
}

fn capital(text: &str) -> String {
    let mut letters = text.chars();
    letters
        .next()
        .map_or_else(String::new, |first| first.to_uppercase().chain(letters).collect())
}

/// Formats a time like `2026-01-31 12:00:00 UTC`.
fn moment(ms: i64) -> String {
    let text = klamm_types::Timestamp(ms).utc();
    text.split_once('.')
        .map_or_else(|| text.clone(), |(seconds, _)| format!("{seconds} UTC"))
}

struct Tile {
    name: &'static str,
    figure: String,
    more: String,
}

/// The most important figures, at the top of the page.
fn tiles(report: &Report) -> String {
    let all = [
        all_anomalies(report),
        acknowledged(report),
        read(report),
        latency(report),
        longest_gap(report),
        unavailable(report),
    ];
    let html = |tile: &Tile| {
        format!(
            "<div class=\"tile\"><div class=\"name\">{}</div><div class=\"figure\">{}</div>\
             <div class=\"more\">{}</div></div>\n",
            tile.name, tile.figure, tile.more
        )
    };
    format!(
        "<div class=\"tiles\">\n{}</div>\n",
        all.iter().map(html).collect::<String>()
    )
}

fn all_anomalies(report: &Report) -> Tile {
    let found: u64 = report.anomalies.values().sum();
    let tone = if found == 0 { "good" } else { "bad" };
    Tile {
        name: "Anomalies",
        figure: format!("<span class=\"{tone}\">{}</span>", count(found)),
        more: match report.totals.unchecked {
            0 => "everything was checked".to_owned(),
            unchecked => format!("<span class=\"warn\">{} not checked</span>", count(unchecked)),
        },
    }
}

fn acknowledged(report: &Report) -> Tile {
    let totals = &report.totals;
    let [sent, unknown, refused] = [totals.sent, totals.unknown, totals.refused].map(count);
    Tile {
        name: "Acknowledged",
        figure: count(totals.acknowledged),
        more: format!("of {sent} sent; {unknown} unknown, {refused} refused"),
    }
}

fn read(report: &Report) -> Tile {
    let [by_group, again] = [report.totals.read_by_group, report.totals.redelivered].map(count);
    Tile {
        name: "Read",
        figure: count(report.totals.read),
        more: match report.run.group_members {
            0 => String::new(),
            _ => format!("{by_group} by the group, {again} redelivered"),
        },
    }
}

fn latency(report: &Report) -> Tile {
    let name = "Latency p50";
    match report.latency_ms {
        None => Tile {
            name,
            figure: "–".to_owned(),
            more: String::new(),
        },
        Some(latency) => Tile {
            name,
            figure: milliseconds(latency.p50),
            more: format!("p99 {}, max {}", milliseconds(latency.p99), milliseconds(latency.max)),
        },
    }
}

fn longest_gap(report: &Report) -> Tile {
    Tile {
        name: "Longest gap",
        figure: milliseconds(report.unavailability.longest_gap_ms),
        more: "between acknowledgements in one partition".to_owned(),
    }
}

fn unavailable(report: &Report) -> Tile {
    let (name, away) = ("Unavailable", &report.unavailability);
    let bound = count(away.bound_ms);
    match (away.p50_ms, away.p99_ms, away.max_ms) {
        (Some(p50), Some(p99), Some(max)) => Tile {
            name,
            figure: milliseconds(max),
            more: format!(
                "at most; p50 {}, p99 {}; {} over {bound} ms",
                milliseconds(p50),
                milliseconds(p99),
                counted(count(away.spans as u64 + away.not_listed), "outage")
            ),
        },
        _ => Tile {
            name,
            figure: "never".to_owned(),
            more: format!("for more than {bound} ms"),
        },
    }
}
