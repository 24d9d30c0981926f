//! The columns of each table. The least important come last, because a narrow terminal drops those first.

use super::model::{Broker, Group, Partition, Topic};
use super::table::{Align, Cell, Column, Order, Style};

/// The column by which topics are sorted at first, so that the busiest come first.
pub const TOPICS_BY_RATE: usize = 1;
pub const PARTITIONS_BY_RATE: usize = 1;
pub const GROUPS_BY_LAG: usize = 1;

const fn number<T>(heading: &'static str, cell: fn(&T) -> Cell) -> Column<T> {
    Column {
        heading,
        align: Align::Right,
        cell,
    }
}

const fn word<T>(heading: &'static str, cell: fn(&T) -> Cell) -> Column<T> {
    Column {
        heading,
        align: Align::Left,
        cell,
    }
}

/// Sorted by ascending id, although other numbers sort in descending order.
pub static BROKERS: &[Column<Broker>] = &[
    number("ID", |row| {
        Cell::new(row.id.to_string(), Order::Number(-f64::from(row.id)))
    }),
    word("STATE", |row| Cell::word(state(row))),
    number("LEADS", |row| by(whole, Some(row.leads as f64))),
    number("HOLDS", |row| by(whole, Some(row.replicas as f64))),
    number("IN MiB/s", |row| by(mebibytes, row.bytes_in)),
    number("IN rec/s", |row| by(count, row.records_in)),
    number("OUT MiB/s", |row| by(mebibytes, row.bytes_out)),
    number("ERR/s", |row| by(count, row.errors)),
    number("FLUSH p99", |row| by(milliseconds, row.flush_p99_ms)),
    number("DISK", |row| by(percent, used(row))),
    number("FREE", free),
    word("ADDRESS", |row| Cell::word(&row.address)),
    number("SYNC", |row| by(latency, row.health.sync_ms)),
    number("PAUSE", |row| by(latency, row.health.pause_ms)),
    number("REPL TO", |row| by(latency, row.health.as_follower_ms)),
    number("REPL FROM", |row| by(latency, row.health.as_leader_ms)),
];

/// The brokers' columns with the latencies moved forward, so that a narrow terminal shows them. Also returns the new
/// place of the column `sort`.
pub fn latencies_first(sort: usize) -> (Vec<Column<Broker>>, usize) {
    const LEADING: usize = 3;
    const LATENCIES: usize = 4;
    let mut order: Vec<usize> = (0..BROKERS.len()).collect();
    order[LEADING..].rotate_right(LATENCIES);
    let columns = order.iter().map(|&at| Column { ..BROKERS[at] });
    (columns.collect(), order.iter().position(|&at| at == sort).unwrap_or(0))
}

pub static TOPICS: &[Column<Topic>] = &[
    word("TOPIC", |row| Cell::word(&row.topic)),
    number("IN rec/s", |row| by(count, row.flow.records_in)),
    number("IN MiB/s", |row| by(mebibytes, row.flow.bytes_in)),
    number("OUT rec/s", |row| by(count, row.flow.records_out)),
    number("PARTITIONS", |row| by(whole, Some(row.partitions as f64))),
    number("UNDER", |row| by(whole, Some(row.under_replicated as f64))),
    number("SIZE", |row| by(size, row.size_bytes.map(|bytes| bytes as f64))),
];

pub static PARTITIONS: &[Column<Partition>] = &[
    word("PARTITION", name),
    number("IN rec/s", |row| by(count, row.flow.records_in)),
    number("IN MiB/s", |row| by(mebibytes, row.flow.bytes_in)),
    number("OUT rec/s", |row| by(count, row.flow.records_out)),
    number("LEADER", leader),
    word("ISR", isr),
    number("SIZE", |row| by(size, row.state.size_bytes.map(|bytes| bytes as f64))),
    number("END", |row| by(whole, row.state.end.map(|end| end as f64))),
];

pub static GROUPS: &[Column<Group>] = &[
    word("GROUP", |row| Cell::word(&row.group)),
    number("LAG", |row| match row.lag {
        Some(lag) if row.lag_is_partial => {
            Cell::new(format!("≥{}", whole(Some(lag as f64))), Order::Number(lag as f64))
        }
        lag => by(whole, lag.map(|lag| lag as f64)),
    }),
    number("LAG/s", |row| by(change, row.lag_change)),
    number("OUT rec/s", |row| by(count, row.records_out)),
    number("MEMBERS", |row| by(whole, row.members.map(|members| members as f64))),
    word("STATE", |row| Cell::word(&row.state)),
];

/// A number in this format; the rows are sorted by it.
fn by(format: fn(Option<f64>) -> String, number: Option<f64>) -> Cell {
    Cell::new(format(number), Order::of(number))
}

pub fn broker_style(row: &Broker) -> Style {
    bad_if(state(row) != "up")
}

/// The worst that is true of a broker.
fn state(row: &Broker) -> &'static str {
    match row.state {
        "up" if row.health.is_slow => "slow",
        "up" if row.health.is_behind => "behind",
        "up" if row.health.demoted_from.is_some() => "demoted",
        state => state,
    }
}

pub fn topic_style(row: &Topic) -> Style {
    bad_if(row.under_replicated > 0 || row.offline > 0)
}

pub fn partition_style(row: &Partition) -> Style {
    bad_if(row.state.leader.is_none() || row.state.is_under_replicated())
}

pub fn group_style(_: &Group) -> Style {
    Style::Plain
}

fn bad_if(wrong: bool) -> Style {
    if wrong { Style::Bad } else { Style::Plain }
}

fn name(row: &Partition) -> Cell {
    let order = Order::Word(format!("{}/{:010}", row.topic, row.state.number));
    Cell::new(format!("{}-{}", row.topic, row.state.number), order)
}

fn leader(row: &Partition) -> Cell {
    let leader = row.state.leader;
    let text = leader.map_or_else(|| "none".to_owned(), |node| node.to_string());
    Cell::new(text, Order::of(leader.map(|node| -f64::from(node))))
}

/// The in-sync replicas, and how many are missing.
fn isr(row: &Partition) -> Cell {
    let (factor, isr) = (row.state.replication_factor(), &row.state.in_sync);
    let ids: Vec<String> = isr.iter().map(ToString::to_string).collect();
    let missing = factor.saturating_sub(isr.len());
    let mark = if row.under_min_isr { "!" } else { "" };
    let text = match missing {
        0 => format!("{}{mark}", ids.join(",")),
        _ => format!("{} -{missing}{mark}", ids.join(",")),
    };
    Cell::new(text, Order::Number(factor as f64 - isr.len() as f64))
}

/// The free space. Full disks come first.
fn free(row: &Broker) -> Cell {
    let free = row.disk_free_bytes.map(|free| free as f64);
    Cell::new(size(free), Order::of(free.map(|free| -free)))
}

/// The used part of the disk, in percent.
fn used(row: &Broker) -> Option<f64> {
    let (total, free) = (row.disk_bytes? as f64, row.disk_free_bytes? as f64);
    (total > 0.0).then(|| 100.0 * (1.0 - free / total))
}

fn whole(number: Option<f64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| format!("{number:.0}"))
}

fn percent(part: Option<f64>) -> String {
    part.map_or_else(|| "-".to_owned(), |part| format!("{part:.0}%"))
}

fn milliseconds(number: Option<f64>) -> String {
    number.map_or_else(|| "-".to_owned(), |number| format!("{number:.1} ms"))
}

fn latency(ms: Option<f64>) -> String {
    ms.map_or_else(|| "-".to_owned(), |_| format!("{} ms", count(ms)))
}

/// Formats a number with few digits, whatever its size.
pub fn count(number: Option<f64>) -> String {
    let Some(number) = number else { return "-".to_owned() };
    match number.abs() {
        0.0 => "0".to_owned(),
        small if small < 9.95 => format!("{number:.1}"),
        middle if middle < 99_999.5 => format!("{number:.0}"),
        large if large < 9_999_500.0 => format!("{:.0}k", number / 1e3),
        _ => format!("{:.1}M", number / 1e6),
    }
}

fn change(number: Option<f64>) -> String {
    match number {
        Some(number) if number > 0.0 => format!("+{}", count(Some(number))),
        _ => count(number),
    }
}

fn mebibytes(bytes: Option<f64>) -> String {
    match bytes.map(|bytes| bytes / f64::from(1 << 20)) {
        None => "-".to_owned(),
        Some(0.0) => "0".to_owned(),
        Some(number) if number < 9.995 => format!("{number:.2}"),
        Some(number) => format!("{number:.0}"),
    }
}

fn size(bytes: Option<f64>) -> String {
    bytes.map_or_else(|| "-".to_owned(), |bytes| crate::units::size(bytes as u64))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_few_digits() {
        let counts = [0.0, 0.25, 9.94, 1234.4, 99_999.0, 100_000.0, 12_345_678.0].map(|number| count(Some(number)));
        assert_eq!(counts, ["0", "0.2", "9.9", "1234", "99999", "100k", "12.3M"]);
        let changes = [Some(3.0), Some(-3.0), Some(0.0), None].map(change);
        assert_eq!(changes, ["+3.0", "-3.0", "0", "-"]);
        assert_eq!(
            [Some(0.0), Some(1_234_000.0), Some(1e8)].map(mebibytes),
            ["0", "1.18", "95"]
        );
    }
}
