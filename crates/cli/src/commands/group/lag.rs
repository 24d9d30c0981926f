//! Computes and prints a group's lag.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use klamm_client::admin::{Admin, GroupDescription, GroupMember, OffsetSpec};
use klamm_client::{CommittedOffset, ErrorCode, TopicPartition};
use klamm_types::{consumer_lag, counted};
use serde_json::{Value, json};

use crate::Common;
use crate::commands::log_offsets;
use crate::failure::Failure;
use crate::output::{self, Table};

/// The lag of any kind of group, ready to print.
pub(super) struct Report {
    pub total: Total,
    pub rows: Vec<Value>,
    pub text: String,
}

/// The lag in the partitions that answered.
#[derive(Clone, Copy)]
pub(super) struct Total {
    pub known: i64,
    /// The number of partitions that did not answer.
    pub unavailable: usize,
}

impl fmt::Display for Total {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.unavailable {
            0 => write!(f, "{}", self.known),
            count => write!(
                f,
                "at least {} ({} unavailable)",
                self.known,
                counted(count, "partition")
            ),
        }
    }
}

/// Names the partitions that did not answer on standard error.
pub fn warn_unavailable<'a>(group: &str, errors: impl Iterator<Item = (&'a TopicPartition, Option<ErrorCode>)>) {
    let mut by_error: BTreeMap<&str, Vec<&TopicPartition>> = BTreeMap::new();
    for (partition, error) in errors {
        if let Some(error) = error {
            by_error.entry(error.name()).or_default().push(partition);
        }
    }
    for (error, list) in by_error {
        let list = super::partitions(list);
        output::note(format_args!(
            "warning: the lag of {group} excludes partitions that are unavailable: {list} ({error})"
        ));
    }
}

impl Report {
    /// Also says on standard error which partitions the total omits.
    pub async fn fetch(admin: &Admin, group: &GroupDescription) -> Result<Report, Failure> {
        let name = &group.group_id;
        if group.group_type.is_share() {
            super::share::report(admin, name).await
        } else {
            Ok(Lag::fetch(admin, name, &group.members).await?.report(name))
        }
    }

    pub fn print(self, common: &Common) -> Result<(), Failure> {
        output::print(common.output, &self.rows, |_| self.text)
    }
}

/// A partition that is assigned to a member or has a committed offset.
pub struct PartitionLag<'a> {
    pub partition: TopicPartition,
    pub committed: Option<CommittedOffset>,
    pub end: Option<i64>,
    /// Why the end of an existing partition is unknown.
    error: Option<ErrorCode>,
    pub owner: Option<&'a GroupMember>,
}

impl PartitionLag<'_> {
    pub fn offset(&self) -> Option<i64> {
        self.committed.as_ref().map(|committed| committed.offset.0)
    }

    /// `None` if nothing is committed or the partition's end is unknown.
    pub fn lag(&self) -> Option<i64> {
        Some(consumer_lag(self.offset()?, self.end?))
    }
}

pub struct Lag<'a> {
    pub rows: Vec<PartitionLag<'a>>,
    /// Partitions of the group's topics that have no committed offset, whether or not they have a row.
    uncommitted: BTreeSet<TopicPartition>,
}

impl<'a> Lag<'a> {
    /// Also warns about unavailable partitions.
    pub async fn fetch(admin: &Admin, group: &str, members: &'a [GroupMember]) -> Result<Lag<'a>, Failure> {
        let offsets = admin.list_group_offsets(group).await?;
        let assigned = |member: &'a GroupMember| member.assignment.iter().map(move |partition| (partition, member));
        let owners: BTreeMap<_, _> = members.iter().flat_map(assigned).collect();
        let known: BTreeSet<&TopicPartition> = offsets.keys().chain(owners.keys().copied()).collect();
        let mut topics: Vec<&str> = known.iter().map(|partition| &*partition.topic).collect();
        topics.dedup();
        let described = admin.describe_topics(&topics).await?;
        let all = described.iter().flat_map(crate::commands::partitions_of);
        let uncommitted = all.filter(|partition| !offsets.contains_key(partition)).collect();
        let ends = log_offsets::list(admin, known.iter().copied().cloned().collect(), OffsetSpec::Latest).await?;
        let mut rows = Vec::new();
        for partition in known {
            let end = ends.get(partition).copied();
            rows.push(PartitionLag {
                partition: partition.clone(),
                committed: offsets.get(partition).cloned(),
                end: end.and_then(Result::ok).map(|end| end.0),
                error: end.and_then(Result::err),
                owner: owners.get(partition).copied(),
            });
        }
        warn_unavailable(group, rows.iter().map(|row| (&row.partition, row.error)));
        Ok(Lag { rows, uncommitted })
    }

    fn report(&self, group: &str) -> Report {
        self.note_omissions(group);
        Report {
            total: self.total(),
            rows: self.to_json(),
            text: self.to_text(),
        }
    }

    fn total(&self) -> Total {
        Total {
            known: self
                .rows
                .iter()
                .filter_map(PartitionLag::lag)
                .fold(0, i64::saturating_add),
            unavailable: self.rows.iter().filter(|row| row.error.is_some()).count(),
        }
    }

    fn to_json(&self) -> Vec<Value> {
        let value = |row: &PartitionLag<'_>| {
            json!({
                "topic": &*row.partition.topic,
                "partition": row.partition.partition.0,
                "committed": row.offset(),
                "end": row.end,
                "lag": row.lag(),
                "error": row.error.map(ErrorCode::name),
                "owner": row.owner.map(|member| format!("{} {}", member.client_id, member.client_host)),
            })
        };
        self.rows.iter().map(value).collect()
    }

    fn to_text(&self) -> String {
        let headings = ["TOPIC", "PARTITION", "COMMITTED", "END", "LAG", "OWNER"];
        let fields = ["topic", "partition", "committed", "end", "lag", "owner"];
        format!(
            "{}total lag {}\n",
            Table::of(&self.to_json(), &headings, &fields),
            self.total()
        )
    }

    /// Says on standard error which partitions the total omits.
    fn note_omissions(&self, group: &str) {
        let deleted = self
            .rows
            .iter()
            .filter(|row| row.end.is_none() && row.error.is_none())
            .map(|row| &row.partition);
        for (reason, list) in [
            ("without a committed offset", super::partitions(&self.uncommitted)),
            ("that no longer exist", super::partitions(deleted)),
        ] {
            if !list.is_empty() {
                output::note(format_args!("the lag of {group} excludes partitions {reason}: {list}"));
            }
        }
    }
}

pub(super) async fn run(common: &Common, admin: &Admin, group: &str) -> Result<(), Failure> {
    let not_found = match admin.describe_group(group).await {
        Err(error) if error.code() == Some(ErrorCode::GroupIdNotFound) => error,
        described => return Report::fetch(admin, &described?).await?.print(common),
    };
    // A group can have offsets without having members.
    let lag = Lag::fetch(admin, group, &[]).await?;
    if lag.rows.is_empty() {
        return Err(not_found.into());
    }
    lag.report(group).print(common)
}
