//! `klamm group offsets`, `delete-offsets` and `reset-offsets`.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::anyhow;
use klamm_client::admin::{Admin, GroupDescription, GroupMember, OffsetSpec};
use klamm_client::{Client, CommittedOffset, TopicPartition};
use klamm_types::{ErrorCode, Offset, Timestamp, counted};
use serde_json::{Value, json};

use super::share::{self, is_share_group};
use crate::Common;
use crate::commands::position::{self, Position};
use crate::confirm::{Preview, PreviewFirst, print_dry_run};
use crate::failure::Failure;
use crate::output::{self, Table};

pub async fn offsets(common: &Common, admin: &Admin, group: &str) -> Result<(), Failure> {
    if is_share_group(admin, group).await? {
        return share::report(admin, group).await?.print(common);
    }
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

#[derive(clap::Args)]
pub struct DeleteArgs {
    /// The group id.
    group: String,
    /// The topic whose offsets are deleted.
    #[arg(long, short)]
    topic: String,
    /// Only this partition; may be repeated [default: all partitions with a committed offset].
    #[arg(long, short)]
    partition: Vec<i32>,
    #[command(flatten)]
    preview: Preview,
}

pub async fn delete(common: &Common, admin: &Admin, args: &DeleteArgs) -> Result<(), Failure> {
    let (group, topic, partitions) = (args.group.as_str(), args.topic.as_str(), &args.partition);
    let is_share = is_share_group(admin, group).await?;
    if is_share && !partitions.is_empty() {
        return Err(Failure::usage(
            "a share group's offsets can only be deleted for a whole topic: omit --partition",
        ));
    }
    if args.preview.is_dry_run() {
        return print_dry_run(common, &delete_actions(admin, args).await?);
    }
    if is_share {
        return share::delete(admin, group, topic).await;
    }
    let chosen: BTreeSet<_> = if partitions.is_empty() {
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
    all_done("deleting offsets", &refused)?;
    output::note(format_args!(
        "deleted {} of group {group}",
        counted(chosen.len(), "offset")
    ));
    Ok(())
}

async fn delete_actions(admin: &Admin, args: &DeleteArgs) -> Result<Vec<String>, Failure> {
    let (group, topic) = (admin.describe_group(&args.group).await?, args.topic.as_str());
    let reads_topic = |member: &GroupMember| {
        let assigned = member.assignment.iter().map(|partition| &partition.topic);
        member.topics.iter().chain(assigned).any(|name| &**name == topic)
    };
    let is_share = group.group_type.is_share();
    if group.members.iter().any(|member| is_share || reads_topic(member)) {
        return Err(Failure::refused(format!(
            "group {} is active: stop its consumers first",
            args.group
        )));
    }
    let mut offsets = stored_offsets(admin, &group).await?;
    offsets.retain(|key, _| {
        &*key.topic == topic && (args.partition.is_empty() || args.partition.contains(&key.partition.0))
    });
    let action = |(key, offset)| format!("delete offset {offset} of group {} in {key}", args.group);
    Ok(offsets.into_iter().map(action).collect())
}

/// The committed offsets of a consumer group, or the start offsets of a share group.
pub(super) async fn stored_offsets(
    admin: &Admin,
    group: &GroupDescription,
) -> Result<BTreeMap<TopicPartition, i64>, Failure> {
    Ok(if group.group_type.is_share() {
        share::start_offsets(admin.list_share_group_offsets(&group.group_id).await?)
    } else {
        committed_offsets(admin.list_group_offsets(&group.group_id).await?)
    })
}

/// Fails with a list of the refused partitions and their errors, if there are any.
pub(super) fn all_done(doing: &str, refused: &BTreeMap<TopicPartition, ErrorCode>) -> Result<(), Failure> {
    if refused.is_empty() {
        return Ok(());
    }
    let each = refused.iter().map(|(partition, code)| format!("{partition}: {code}"));
    let text = format!("{doing} was refused for {}", each.collect::<Vec<_>>().join("; "));
    Err(Failure::new(Failure::REFUSED, anyhow!(text)))
}

#[derive(clap::Args)]
pub struct ResetArgs {
    /// The group id.
    group: String,
    /// The topic to set offsets for.
    #[arg(long, short)]
    topic: String,
    /// Only this partition; may be repeated [default: all partitions].
    #[arg(long, short)]
    partition: Vec<i32>,
    /// The new position: beginning, end, an offset, a date such as 2026-01-31T09:30 (UTC by default), @MILLISECONDS
    /// since the epoch, or +N or -N relative to the committed offset.
    #[arg(long, value_parser = target, allow_hyphen_values = true)]
    to: Position,
    #[command(flatten)]
    preview: PreviewFirst,
    /// If the group does not exist yet, create a share group instead of a consumer group.
    #[arg(long)]
    share: bool,
}

fn target(text: &str) -> Result<Position, &'static str> {
    position::parse(text).ok_or("expected beginning, end, an offset, a date, @MILLISECONDS, +N or -N")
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
    let is_share = args.share || is_share_group(&admin, &args.group).await?;
    let current = if is_share {
        share::start_offsets(admin.list_share_group_offsets(&args.group).await?)
    } else {
        committed_offsets(admin.list_group_offsets(&args.group).await?)
    };
    let mut changes = Vec::with_capacity(numbers.len());
    for number in numbers {
        let partition = TopicPartition::new(args.topic.as_str(), number);
        let before = current.get(&partition).copied();
        if let Some(after) = look_up(&admin, &partition, args.to, before).await? {
            changes.push(Change {
                partition,
                before,
                after,
            });
        }
    }
    if !args.preview.is_dry_run() {
        let offsets = changes.iter().map(|change| (change.partition.clone(), change.after));
        if is_share {
            share::reset(&admin, &args.group, &offsets.collect()).await?;
        } else {
            commit(&admin, &args.group, &offsets.collect()).await?;
        }
    } else if admin
        .describe_group(&args.group)
        .await
        .is_ok_and(|group| !group.members.is_empty())
    {
        output::note(is_active(&args.group));
    }
    print_changes(common, &args, &changes)
}

pub fn committed_offsets(offsets: BTreeMap<TopicPartition, CommittedOffset>) -> BTreeMap<TopicPartition, i64> {
    let offset = |(partition, committed): (_, CommittedOffset)| (partition, committed.offset.0);
    offsets.into_iter().map(offset).collect()
}

pub(super) fn is_active(group: &str) -> String {
    format!("group {group} is active: stop its consumers before resetting its offsets")
}

/// Sets the offsets of a group that has no members.
pub async fn commit(admin: &Admin, group: &str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<(), Failure> {
    let offsets = offsets
        .iter()
        .map(|(partition, &offset)| (partition.clone(), CommittedOffset::new(Offset(offset))));
    match admin.alter_group_offsets(group, &offsets.collect()).await {
        // An active group accepts commits only from its members.
        Err(error) if error.code() == Some(ErrorCode::UnknownMemberId) => Err(Failure::new(
            Failure::REFUSED,
            anyhow!("{} (UNKNOWN_MEMBER_ID)", is_active(group)),
        )),
        refused => all_done("setting offsets", &refused?),
    }
}

/// Resolves a position to an offset within the log. A shift is relative to `before`.
pub async fn look_up(
    admin: &Admin,
    partition: &TopicPartition,
    target: Position,
    before: Option<i64>,
) -> Result<Option<i64>, Failure> {
    let find = async |spec| {
        let found = admin.list_offset(&partition.topic, partition.partition, spec).await;
        found.map(|found| found.map(|found| found.offset.0))
    };
    let log = find(OffsetSpec::Earliest).await?.unwrap_or(0)..find(OffsetSpec::Latest).await?.unwrap_or(0);
    let at_time = match target {
        Position::Time(time) => find(OffsetSpec::AtOrAfter(Timestamp(time))).await?,
        _ => None,
    };
    Ok(target.resolve(log, before, at_time))
}

fn print_changes(common: &Common, args: &ResetArgs, changes: &[Change]) -> Result<(), Failure> {
    let end = if args.preview.is_dry_run() {
        "nothing was changed; add --execute to apply these offsets"
    } else {
        "done"
    };
    let values = changes.iter().map(|change| {
        json!({
            "topic": &*change.partition.topic,
            "partition": change.partition.partition.0,
            "before": change.before,
            "after": change.after,
            "executed": !args.preview.is_dry_run(),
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
        assert_eq!(target("beginning"), Ok(Position::Beginning));
        assert_eq!(target("latest"), Ok(Position::End));
        assert_eq!(target("7"), Ok(Position::Offset(7)));
        assert_eq!(target("@1700000000000"), Ok(Position::Time(1_700_000_000_000)));
        assert_eq!(
            (target("+5"), target("-5")),
            (Ok(Position::Shift(5)), Ok(Position::Shift(-5)))
        );
        for bad in ["", "x", "-", "@", "+x", "1.5"] {
            assert!(target(bad).is_err(), "{bad}");
        }
    }
}
