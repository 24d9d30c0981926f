//! `klamm group offsets`, `lag`, `delete-offsets` and `reset-offsets`.

use std::collections::BTreeMap;

use anyhow::anyhow;
use klamm_client::admin::{Admin, OffsetSpec};
use klamm_client::{Client, CommittedOffset, TopicPartition};
use klamm_types::{ErrorCode, Offset, Timestamp};
use serde_json::{Value, json};

use crate::Common;
use crate::failure::Failure;
use crate::output::{self, Table};

pub async fn offsets(common: &Common, admin: &Admin, group: &str) -> Result<(), Failure> {
    let offsets = admin.list_group_offsets(group).await?;
    let values = offsets.iter().map(|(partition, committed)| {
        json!({
            "topic": &*partition.topic,
            "partition": partition.partition.0,
            "offset": committed.offset.0,
            "leader_epoch": committed.leader_epoch.0,
            "metadata": committed.metadata,
        })
    });
    let headings = ["TOPIC", "PARTITION", "OFFSET", "EPOCH", "METADATA"];
    let fields = ["topic", "partition", "offset", "leader_epoch", "metadata"];
    let values: Vec<Value> = values.collect();
    output::print(common.output, &values, |offsets| {
        Table::of(offsets, &headings, &fields).to_string()
    })
}

/// A partition that a group reads or has read.
struct Behind {
    partition: TopicPartition,
    committed: Option<i64>,
    end: Option<i64>,
    owner: Option<String>,
}

impl Behind {
    /// `None` if nothing is committed or the partition no longer exists.
    fn lag(&self) -> Option<i64> {
        Some((self.end? - self.committed?).max(0))
    }
}

pub async fn lag(common: &Common, admin: &Admin, group: &str) -> Result<(), Failure> {
    let offsets = admin.list_group_offsets(group).await?;
    let mut owners: BTreeMap<TopicPartition, String> = BTreeMap::new();
    match admin.describe_group(group).await {
        Ok(described) => {
            for member in described.members {
                let owner = format!("{} {}", member.client_id, member.client_host);
                owners.extend(
                    member
                        .assignment
                        .into_iter()
                        .map(|partition| (partition, owner.clone())),
                );
            }
        }
        // A group can have offsets without having members.
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) && !offsets.is_empty() => {}
        Err(error) => return Err(error.into()),
    }
    let mut rows = Vec::new();
    let known: std::collections::BTreeSet<&TopicPartition> = offsets.keys().chain(owners.keys()).collect();
    for partition in known {
        let end = match admin
            .list_offset(&partition.topic, partition.partition, OffsetSpec::Latest)
            .await
        {
            Ok(end) => end.map(|end| end.offset.0),
            Err(error) if error.code() == Some(ErrorCode::UnknownTopicOrPartition) => None,
            Err(error) => return Err(error.into()),
        };
        rows.push(Behind {
            partition: partition.clone(),
            committed: offsets.get(partition).map(|committed| committed.offset.0),
            end,
            owner: owners.get(partition).cloned(),
        });
    }
    let total: i64 = rows.iter().filter_map(Behind::lag).sum();
    let headings = ["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "OWNER"];
    let fields = ["topic", "partition", "committed", "end", "lag", "owner"];
    let values = rows.iter().map(|row| {
        json!({
            "topic": &*row.partition.topic,
            "partition": row.partition.partition.0,
            "committed": row.committed,
            "end": row.end,
            "lag": row.lag(),
            "owner": row.owner,
        })
    });
    let values: Vec<Value> = values.collect();
    output::print(common.output, &values, |rows| {
        format!("{}total lag {total}", Table::of(rows, &headings, &fields))
    })
}

pub async fn delete(admin: &Admin, group: &str, topic: &str, partitions: &[i32]) -> Result<(), Failure> {
    let chosen = if partitions.is_empty() {
        let offsets = admin.list_group_offsets(group).await?;
        offsets
            .into_keys()
            .filter(|partition| &*partition.topic == topic)
            .collect()
    } else {
        partitions
            .iter()
            .map(|&number| TopicPartition::new(topic, number))
            .collect()
    };
    let refused = admin.delete_group_offsets(group, &chosen).await?;
    all_done("deleting offsets", &refused)
}

/// Fails with a list of the refused partitions and their errors, if there are any.
fn all_done(doing: &str, refused: &BTreeMap<TopicPartition, ErrorCode>) -> Result<(), Failure> {
    if refused.is_empty() {
        return Ok(());
    }
    let each = refused.iter().map(|(partition, code)| format!("{partition}: {code}"));
    let text = format!("{doing} was refused for {}", each.collect::<Vec<_>>().join("; "));
    Err(Failure::new(Failure::REFUSED, anyhow!(text)))
}

#[derive(clap::Args)]
pub struct ResetArgs {
    group: String,
    /// The topic to set offsets for.
    #[arg(long, short)]
    topic: String,
    /// Only these partitions; without it, all partitions of the topic.
    #[arg(long, short)]
    partition: Vec<i32>,
    /// The new position: beginning, end, an offset, @MILLISECONDS for the first record at or after a timestamp, or +N
    /// or -N records from the committed offset.
    #[arg(long, value_parser = target, allow_hyphen_values = true)]
    to: Target,
    /// Set the offsets. Without it, the changes are only shown.
    #[arg(long)]
    execute: bool,
}

/// The new position.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Target {
    Beginning,
    End,
    Offset(i64),
    Time(i64),
    Shift(i64),
}

fn target(text: &str) -> Result<Target, String> {
    let number = |text: &str| text.parse::<i64>().ok().filter(|number| *number >= 0);
    let found = match text {
        "beginning" | "earliest" => Some(Target::Beginning),
        "end" | "latest" => Some(Target::End),
        _ => match text.split_at_checked(1) {
            Some(("@", time)) => number(time).map(Target::Time),
            Some(("+", count)) => number(count).map(Target::Shift),
            Some(("-", count)) => number(count).map(|count| Target::Shift(-count)),
            _ => number(text).map(Target::Offset),
        },
    };
    found.ok_or_else(|| "expected beginning, end, an offset, @MILLISECONDS, +N or -N".to_owned())
}

/// The first and the end offset of a partition's log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Log {
    start: i64,
    end: i64,
}

/// The new offset, limited to what the log holds. `None` for a relative position without a committed offset.
fn resolve(target: Target, log: Log, committed: Option<i64>, at_time: Option<i64>) -> Option<i64> {
    let wanted = match target {
        Target::Beginning => log.start,
        Target::End => log.end,
        Target::Offset(offset) => offset,
        Target::Time(_) => at_time.unwrap_or(log.end),
        Target::Shift(count) => committed?.saturating_add(count),
    };
    Some(wanted.clamp(log.start, log.end))
}

struct Change {
    partition: TopicPartition,
    before: Option<i64>,
    after: i64,
}

/// Shows the new offsets, and sets them if requested.
pub async fn reset(common: &Common, client: &Client, args: ResetArgs) -> Result<(), Failure> {
    let admin = client.admin();
    let topic = admin.describe_topic(&args.topic).await?;
    let mut numbers: Vec<i32> = topic.partitions.iter().map(|partition| partition.partition).collect();
    if !args.partition.is_empty() {
        if let Some(unknown) = args.partition.iter().find(|number| !numbers.contains(number)) {
            return Err(Failure::usage(format!("{} has no partition {unknown}", args.topic)));
        }
        numbers.clone_from(&args.partition);
    }
    let committed = admin.list_group_offsets(&args.group).await?;
    let mut changes = Vec::with_capacity(numbers.len());
    for number in numbers {
        let partition = TopicPartition::new(args.topic.as_str(), number);
        let before = committed.get(&partition).map(|committed| committed.offset.0);
        if let Some(after) = look_up(&admin, &partition, args.to, before).await? {
            changes.push(Change {
                partition,
                before,
                after,
            });
        }
    }
    if args.execute {
        let entry = |change: &Change| (change.partition.clone(), CommittedOffset::new(Offset(change.after)));
        let set = changes.iter().map(entry).collect();
        let refused = admin.alter_group_offsets(&args.group, &set).await?;
        all_done("setting offsets", &refused)?;
    }
    print_changes(common, &args, &changes)
}

async fn look_up(
    admin: &Admin,
    partition: &TopicPartition,
    target: Target,
    before: Option<i64>,
) -> Result<Option<i64>, Failure> {
    let find = async |spec| {
        let found = admin.list_offset(&partition.topic, partition.partition, spec).await;
        found.map(|found| found.map(|found| found.offset.0))
    };
    let log = Log {
        start: find(OffsetSpec::Earliest).await?.unwrap_or(0),
        end: find(OffsetSpec::Latest).await?.unwrap_or(0),
    };
    let at_time = match target {
        Target::Time(time) => find(OffsetSpec::AtOrAfter(Timestamp(time))).await?,
        _ => None,
    };
    Ok(resolve(target, log, before, at_time))
}

fn print_changes(common: &Common, args: &ResetArgs, changes: &[Change]) -> Result<(), Failure> {
    let end = if args.execute {
        "done"
    } else {
        "nothing was changed: add --execute to apply this"
    };
    let values = changes.iter().map(|change| {
        json!({
            "topic": &*change.partition.topic,
            "partition": change.partition.partition.0,
            "before": change.before,
            "after": change.after,
            "executed": args.execute,
        })
    });
    let headings = ["TOPIC", "PARTITION", "BEFORE", "AFTER"];
    let fields = ["topic", "partition", "before", "after"];
    let values: Vec<Value> = values.collect();
    output::print(common.output, &values, |changes| {
        format!("{}{end}", Table::of(changes, &headings, &fields))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn targets_are_read() {
        assert_eq!(target("beginning"), Ok(Target::Beginning));
        assert_eq!(target("latest"), Ok(Target::End));
        assert_eq!(target("7"), Ok(Target::Offset(7)));
        assert_eq!(target("@1700000000000"), Ok(Target::Time(1_700_000_000_000)));
        assert_eq!(
            (target("+5"), target("-5")),
            (Ok(Target::Shift(5)), Ok(Target::Shift(-5)))
        );
        for bad in ["", "x", "-", "@", "+x", "1.5"] {
            assert!(target(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn offsets_stay_within_the_log() {
        let log = Log { start: 10, end: 20 };
        assert_eq!(resolve(Target::Beginning, log, None, None), Some(10));
        assert_eq!(resolve(Target::Offset(3), log, None, None), Some(10));
        assert_eq!(resolve(Target::Offset(99), log, None, None), Some(20));
        assert_eq!(resolve(Target::Shift(-3), log, Some(15), None), Some(12));
        assert_eq!(resolve(Target::Shift(-30), log, Some(15), None), Some(10));
        assert_eq!(resolve(Target::Shift(5), log, None, None), None);
        assert_eq!(resolve(Target::Time(5), log, None, Some(14)), Some(14));
        assert_eq!(resolve(Target::Time(5), log, None, None), Some(20));
    }
}
