//! The parts of `klamm group` that differ for share groups: their progress, and changes to their offsets.

use std::collections::BTreeMap;

use anyhow::anyhow;
use klamm_client::admin::{Admin, ShareGroupOffset, ShareGroupStatus};
use klamm_client::{ErrorCode, Offset, TopicPartition};
use serde_json::{Value, json};

use super::lag::{Report, Total, warn_unavailable};
use super::offsets::{all_done, is_active};
use crate::failure::Failure;
use crate::output::{self, Table};

/// A refusal counts as "no", because the cluster may not support share groups.
pub(super) async fn is_share_group(admin: &Admin, group: &str) -> Result<bool, Failure> {
    match admin.describe_share_group(group).await {
        Err(error) if error.is_retriable() => Err(error.into()),
        described => Ok(described.is_ok()),
    }
}

/// Also warns about unavailable partitions.
pub async fn status(admin: &Admin, group: &str) -> Result<ShareGroupStatus, Failure> {
    let status = admin.share_group_status(group).await?;
    warn_unavailable(
        group,
        status
            .offsets
            .iter()
            .map(|(partition, offset)| (partition, offset.error)),
    );
    Ok(status)
}

pub(super) async fn report(admin: &Admin, group: &str) -> Result<Report, Failure> {
    let ShareGroupStatus {
        offsets,
        stalls,
        dead_letter_fault,
        absent_members,
        ..
    } = status(admin, group).await?;
    if let Some(fault) = dead_letter_fault.filter(|_| stalls.is_empty()) {
        output::note(format_args!("warning: {fault}"));
    }
    let unknown = offsets
        .iter()
        .filter(|(_, offset)| offset.lag.is_none() && offset.error.is_none());
    let unknown = super::partitions(unknown.map(|(partition, _)| partition));
    if !unknown.is_empty() {
        output::note(format_args!(
            "the lag of {group} excludes partitions that were never fetched: {unknown}"
        ));
    }
    let rows: Vec<Value> = offsets
        .iter()
        .map(|(partition, offset)| row(partition, offset, stalls.get(partition)))
        .collect();
    let total = |field: &str| {
        rows.iter()
            .filter_map(|row| row[field].as_i64())
            .reduce(i64::saturating_add)
    };
    let lag = Total {
        known: total("lag").unwrap_or(0),
        unavailable: offsets.values().filter(|offset| offset.error.is_some()).count(),
    };
    let counts = ["in_flight", "redeliveries", "waiting", "blocked"].into_iter();
    let activity: String = counts
        .filter_map(|field| Some(format!(", {} {}", field.replace('_', " "), total(field)?)))
        .collect();
    let mut text = format!("{}total lag {lag}{activity}\n", table(&rows));
    text.extend(hottest_key(&offsets));
    for (partition, offset) in &offsets {
        match (stalls.get(partition), offset.slowdown()) {
            (Some(cause), _) => text.push_str(&format!("stalled in {partition}: {cause}\n")),
            (None, Some(cause)) => text.push_str(&format!("slowed in {partition}: {cause}\n")),
            (None, None) => {}
        }
    }
    for member in absent_members {
        text.push_str(&format!(
            "member {member} is absent: it has disconnected or missed a heartbeat\n"
        ));
    }
    Ok(Report { total: lag, rows, text })
}

/// Only groups with backoff or key order have the last two columns.
fn table(rows: &[Value]) -> Table {
    let headings = [
        "TOPIC",
        "PARTITION",
        "START",
        "LAG",
        "IN FLIGHT",
        "REDELIVERIES",
        "WAITING",
        "BLOCKED",
    ];
    let fields = [
        "topic",
        "partition",
        "start_offset",
        "lag",
        "in_flight",
        "redeliveries",
        "waiting",
        "blocked",
    ];
    if rows.iter().any(|row| row["waiting"].is_number()) {
        return Table::of(rows, &headings, &fields);
    }
    let ([headings @ .., _, _], [fields @ .., _, _]) = (headings, fields);
    Table::of(rows, &headings, &fields)
}

/// Brokers do not report keys, because describing a group needs no permission to read its topics.
fn hottest_key(offsets: &BTreeMap<TopicPartition, ShareGroupOffset>) -> Option<String> {
    let keys = offsets.iter();
    let keys =
        keys.filter_map(|(partition, offset)| Some((offset.hot_key_records?, partition, offset.hot_key_offset?)));
    let (records, partition, offset) = keys.max()?;
    Some(format!(
        "hottest key: {records} unfinished records in {partition}; show it with \
         `klamm consume {} --partition {} --from {offset} --max 1 --format '%k\\n'`\n",
        partition.topic, partition.partition
    ))
}

fn row(partition: &TopicPartition, offset: &ShareGroupOffset, stall: Option<&String>) -> Value {
    json!({
        "topic": &*partition.topic,
        "partition": partition.partition.0,
        "start_offset": offset.start_offset.map(|start| start.0),
        "lag": offset.lag,
        "in_flight": offset.in_flight,
        "redeliveries": offset.redeliveries,
        "waiting": offset.waiting,
        "blocked": offset.blocked,
        "hot_key_offset": offset.hot_key_offset.map(|oldest| oldest.0),
        "hot_key_records": offset.hot_key_records,
        "slowdown": offset.slowdown(),
        "error": offset.error.map(ErrorCode::name),
        "stall": stall,
    })
}

pub fn start_offsets(offsets: BTreeMap<TopicPartition, ShareGroupOffset>) -> BTreeMap<TopicPartition, i64> {
    let start = |(partition, offset): (_, ShareGroupOffset)| Some((partition, offset.start_offset?.0));
    offsets.into_iter().filter_map(start).collect()
}

/// Sets the start offsets of a share group that has no members.
pub async fn reset(admin: &Admin, group: &str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<(), Failure> {
    let offsets = offsets
        .iter()
        .map(|(partition, &offset)| (partition.clone(), Offset(offset)));
    match admin.alter_share_group_offsets(group, &offsets.collect()).await {
        Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => Err(Failure::new(
            Failure::REFUSED,
            anyhow!("{} (NON_EMPTY_GROUP)", is_active(group)),
        )),
        refused => all_done("setting offsets", &refused?),
    }
}

pub(super) async fn delete(admin: &Admin, group: &str, topic: &str) -> Result<(), Failure> {
    if let Some((_, error)) = admin.delete_share_group_offsets(group, &[topic]).await?.pop_first() {
        return Err(error.into());
    }
    output::note(format_args!("deleted the offsets of group {group} in {topic}"));
    Ok(())
}
