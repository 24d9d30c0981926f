//! `--reset-offsets` of `kafka-consumer-groups`, and the parts that the tools for other groups also use.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use anyhow::Context;
use klamm_client::admin::{Admin, GroupState};
use klamm_client::{ErrorCode, TopicPartition};
use klamm_metadata::config::iso_duration;
use klamm_text::Encodings;

use super::{Args, named_partitions};
use crate::commands::group::offsets::{commit, look_up};
use crate::commands::position::{self, Position};
use crate::failure::Failure;
use crate::kafka_commands::text::{Columns, outln};
use crate::output;

#[derive(clap::Args)]
#[group(multiple = false)]
pub struct Target {
    /// Reset to the earliest offset.
    #[arg(long)]
    to_earliest: bool,
    /// Reset to the end.
    #[arg(long)]
    to_latest: bool,
    /// Reset to the committed offset, or to the end if there is none.
    #[arg(long)]
    to_current: bool,
    /// Reset to this offset.
    #[arg(long)]
    to_offset: Option<i64>,
    /// Move the committed offset by this amount, which may be negative.
    #[arg(long)]
    shift_by: Option<i64>,
    /// Reset to a time such as 2026-01-31T09:30:00.000 (UTC by default).
    #[arg(long, value_parser = datetime)]
    to_datetime: Option<i64>,
    /// Reset to this long ago, such as PT30M or P1DT12H.
    #[arg(long, value_parser = |text: &str| iso_duration(text).ok_or("expected PnDTnHnMnS"))]
    by_duration: Option<Duration>,
    /// Reset to the offsets in a CSV file written by --export.
    #[arg(long, value_name = "FILE")]
    from_file: Option<PathBuf>,
}

/// Also accepts a zone without a colon, as in `+0800`, which ISO 8601 forbids after a time with colons.
pub fn datetime(text: &str) -> Result<i64, &'static str> {
    let with_colon = || {
        let (start, minutes) = text.split_at_checked(text.len().checked_sub(2)?)?;
        position::date(&format!("{start}:{minutes}"))
    };
    position::date(text)
        .or_else(with_colon)
        .ok_or("expected YYYY-MM-DDThh:mm:ss.sss")
}

impl Target {
    /// Reads the file of `--from-file`. `groups` is the number of `--group` flags.
    pub fn plan(&self, groups: usize) -> Result<Option<Vec<Row>>, Failure> {
        let plan = self.from_file.as_deref().map(read_plan).transpose()?;
        if groups != 1 && plan.iter().flatten().any(|row| row.group.is_none()) {
            return Err(Failure::usage(
                "a file without a group column needs exactly one --group",
            ));
        }
        Ok(plan)
    }

    fn position(&self, committed: Option<i64>) -> Position {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
        let time = self
            .to_datetime
            .or(self.by_duration.map(|ago| now.saturating_sub(ago).as_millis() as i64));
        let offset = self.to_offset.or(committed.filter(|_| self.to_current));
        let given = time
            .map(Position::Time)
            .or(offset.map(Position::Offset))
            .or(self.shift_by.map(Position::Shift));
        given.unwrap_or(if self.to_earliest {
            Position::Beginning
        } else {
            Position::End
        })
    }
}

/// A line of a reset plan.
#[derive(Debug, PartialEq, Eq)]
pub struct Row {
    /// Plans for a single group omit this column.
    group: Option<String>,
    partition: TopicPartition,
    offset: i64,
}

fn parse_row(line: &str) -> Option<Row> {
    let unquote = |cell: &str| match cell.strip_prefix('"').and_then(|cell| cell.strip_suffix('"')) {
        Some(quoted) => quoted.replace("\"\"", "\""),
        None => cell.to_owned(),
    };
    // Only the group, which comes first, can contain a comma.
    let mut cells = line.rsplitn(4, ',').map(str::trim).map(unquote);
    let (offset, number) = (cells.next()?.parse().ok()?, cells.next()?.parse().ok()?);
    let partition = TopicPartition::new(cells.next()?, number);
    Some(Row {
        group: cells.next(),
        partition,
        offset,
    })
}

fn read_plan(path: &Path) -> anyhow::Result<Vec<Row>> {
    let name = path.display();
    let text = klamm_text::read(path, Encodings::Unicode).with_context(|| format!("reading {name}"))?;
    let lines = text.lines().zip(1..).filter(|(line, _)| !line.trim().is_empty());
    let expected = "expected [GROUP,]TOPIC,PARTITION,OFFSET";
    lines
        .map(|(line, number)| parse_row(line).with_context(|| format!("{name}, line {number}: {expected}")))
        .collect()
}

pub async fn run(admin: &Admin, groups: &[&str], args: &Args) -> Result<(), Failure> {
    let plan = args.target.plan(args.group.len())?;
    if plan.is_none() && args.topic.is_empty() && !args.all_topics {
        return Err(Failure::usage("--reset-offsets needs --topic or --all-topics"));
    }
    if !args.execute && !args.dry_run {
        output::note("WARN: No action will be performed as the --execute option is missing.");
    }
    let mut rows = Vec::new();
    for &group in groups {
        let state = match admin.describe_group(group).await {
            Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => GroupState::Empty,
            described => described?.state,
        };
        if state != GroupState::Empty {
            print_active(group, &state)?;
            continue;
        }
        let partitions = if args.all_topics || plan.is_some() {
            None
        } else {
            Some(named_partitions(admin, &args.topic).await?)
        };
        let offsets = new_offsets(admin, group, plan.as_deref(), &args.target, partitions).await?;
        if args.execute && !offsets.is_empty() {
            commit(admin, group, &offsets).await?;
        }
        rows.extend(
            offsets
                .into_iter()
                .map(|(partition, offset)| (group, partition, offset)),
        );
    }
    Ok(if args.export {
        print_plan(&rows, args.group.len())
    } else {
        print_table(&rows, 15)
    }?)
}

pub fn print_active(group: &str, state: &GroupState) -> anyhow::Result<()> {
    outln!(
        "\nError: Assignments can only be reset if the group '{group}' is inactive, but the current state is {state}."
    )
}

/// The offsets of the plan, or else of these partitions, or else of all partitions with a committed offset.
pub async fn new_offsets(
    admin: &Admin,
    group: &str,
    plan: Option<&[Row]>,
    target: &Target,
    partitions: Option<BTreeSet<TopicPartition>>,
) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    let committed = admin.list_group_offsets(group).await?;
    let current = committed
        .into_iter()
        .map(|(partition, committed)| (partition, Some(committed.offset.0)));
    let current = CurrentOffsets {
        group,
        offsets: current.collect(),
    };
    current.after_reset(admin, plan, target, partitions).await
}

/// A group's committed offsets, or a share group's start offsets.
pub struct CurrentOffsets<'a> {
    pub group: &'a str,
    pub offsets: BTreeMap<TopicPartition, Option<i64>>,
}

impl CurrentOffsets<'_> {
    /// See [`new_offsets`].
    pub async fn after_reset(
        &self,
        admin: &Admin,
        plan: Option<&[Row]>,
        target: &Target,
        partitions: Option<BTreeSet<TopicPartition>>,
    ) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
        let before = |partition: &TopicPartition| self.offsets.get(partition).copied().flatten();
        let by_flag = |partition: &TopicPartition| (partition.clone(), target.position(before(partition)));
        let wanted: Vec<_> = match (plan, partitions) {
            (Some(rows), _) => {
                let own = rows
                    .iter()
                    .filter(|row| row.group.as_deref().is_none_or(|name| name == self.group));
                own.map(|row| (row.partition.clone(), Position::Offset(row.offset)))
                    .collect()
            }
            (None, Some(partitions)) => partitions.iter().map(by_flag).collect(),
            (None, None) => self.offsets.keys().map(by_flag).collect(),
        };
        let mut offsets = BTreeMap::new();
        for (partition, position) in wanted {
            let offset = look_up(admin, &partition, position, before(&partition)).await?;
            let offset =
                offset.with_context(|| format!("cannot shift {partition}: the group has no committed offset"))?;
            offsets.insert(partition, offset);
        }
        Ok(offsets)
    }
}

/// Prints CSV for `--from-file`. `groups` is the number of `--group` flags.
pub fn print_plan(rows: &[(&str, TopicPartition, i64)], groups: usize) -> anyhow::Result<()> {
    for (group, TopicPartition { topic, partition }, offset) in rows {
        let group = match groups {
            1 => String::new(),
            _ if group.contains([',', '"', ' ']) => format!("\"{}\",", group.replace('"', "\"\"")),
            _ => format!("{group},"),
        };
        outln!("{group}{topic},{partition},{offset}")?;
    }
    output::print_out("")
}

/// `width` is the least width of the columns of names.
pub fn print_table(rows: &[(&str, TopicPartition, i64)], width: usize) -> anyhow::Result<()> {
    let mut table = Columns::new(rows);
    table.add("GROUP", width, &|(group, ..)| (*group).to_owned());
    table.add("TOPIC", width, &|(_, partition, _)| partition.topic.to_string());
    table.add("PARTITION", 10, &|(_, partition, _)| partition.partition.to_string());
    table.add("NEW-OFFSET", 0, &|(.., offset)| offset.to_string());
    outln!("\n{}", table.to_text())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_zone_may_be_written_in_each_of_javas_ways() {
        for zone in ["+08", "+0800", "+08:00"] {
            assert_eq!(datetime(&format!("1970-01-01T08:00:01.000{zone}")), Ok(1000), "{zone}");
        }
    }

    #[test]
    fn cells_of_a_plan_may_be_quoted() {
        let row = Row {
            group: Some("a,\"b".to_owned()),
            partition: TopicPartition::new("t", 1),
            offset: 7,
        };
        assert_eq!(parse_row(r#""a,""b","t",1,7"#), Some(row));
        assert_eq!(parse_row("1,7"), None);
    }
}
