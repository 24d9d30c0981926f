//! What a restore would bring back and what it would lose, as text and as JSON.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::Context;
use futures_util::{StreamExt, TryStreamExt, stream};
use klamm_client::admin::{Admin, AdminError, MirrorPreview, MirrorPreviewTopic, OffsetSpec};
use klamm_client::{ClientConfig, ErrorCode, PartitionId, Security};
use klamm_types::{Timestamp, counted};
use serde_json::Value;

use super::bucket::describe;
use super::{json, text};
use crate::Common;
use crate::command_config::CommandConfig;
use crate::commands::{client_config, open};
use crate::failure::Failure;
use crate::output::Table;
use crate::units::size;

const CONCURRENT_PARTITIONS: usize = 16;

pub struct Losses {
    pub preview: MirrorPreview,
    /// The topics that only the running old cluster has. `None` if only the bucket tells of later offsets.
    absent: Option<Vec<String>>,
    /// The running old cluster has told the end of every partition.
    is_exact: bool,
}

impl Losses {
    pub fn new(preview: MirrorPreview) -> Losses {
        Losses {
            preview,
            absent: None,
            is_exact: false,
        }
    }

    pub async fn ask_old_cluster(
        &mut self,
        common: &Common,
        bootstrap: &str,
        config: Option<&CommandConfig>,
    ) -> Result<(), Failure> {
        let security = config.map_or_else(|| Ok(Security::default()), CommandConfig::security)?;
        let config = ClientConfig {
            bootstrap: bootstrap.to_owned(),
            ..client_config(common)
        };
        self.ask_if_source(&open(config, security).await?.admin()).await?;
        match self.absent {
            Some(_) => Ok(()),
            None => Err(Failure::usage(format!(
                "the restore point is not from the cluster at {bootstrap}"
            ))),
        }
    }

    /// Counts the later offsets in this cluster, if the restore point is its own.
    pub async fn ask_if_source(&mut self, admin: &Admin) -> Result<(), Failure> {
        let theirs = self.preview.bucket.as_ref().map(|bucket| &bucket.cluster_id);
        if Some(&admin.describe_cluster().await?.cluster_id) != theirs {
            return Ok(());
        }
        let listed = admin.list_topics().await?.into_iter().filter(|topic| !topic.internal);
        let mut present = BTreeMap::from_iter(listed.map(|topic| (topic.name, topic.partitions)));
        let names = BTreeSet::from_iter(self.preview.topics.iter().map(|topic| &topic.name));
        // A new cluster may have been given the old id, but has none of its topics.
        if !names.iter().any(|&name| present.contains_key(name)) {
            return Ok(());
        }
        self.is_exact = true;
        for topic in &mut self.preview.topics {
            if let Some(partitions) = present.remove(&topic.name) {
                match later_offsets(admin, topic, partitions).await {
                    // The count from the bucket stays.
                    Err(error) if error.code() == Some(ErrorCode::LeaderNotAvailable) => self.is_exact = false,
                    later => topic.later_offsets = later.context("reading the old cluster's offsets")?,
                }
            }
        }
        self.absent = Some(present.into_keys().collect());
        Ok(())
    }

    fn sum(&self, part: fn(&MirrorPreviewTopic) -> u64) -> u64 {
        self.preview.topics.iter().map(part).fold(0, u64::saturating_add)
    }

    pub fn json(&self) -> Value {
        let mut value = json::preview("restore", &self.preview);
        value["later_offsets"] = serde_json::json!(self.sum(|topic| topic.later_offsets));
        value["later_offsets_are_exact"] = serde_json::json!(self.is_exact);
        value["absent_topics"] = serde_json::json!(self.absent);
        value
    }

    pub fn text(&self) -> String {
        let preview = &self.preview;
        let mut table = Table::new(&[
            "TOPIC",
            "PARTITIONS",
            "SIZE",
            "TO COPY",
            "LATER OFFSETS",
            "OPEN TRANSACTIONS",
        ]);
        for topic in &preview.topics {
            let bytes = topic.bytes.unwrap_or(0);
            table.row(vec![
                topic.name.clone(),
                topic.partitions.to_string(),
                size(bytes),
                size(bytes.saturating_sub(topic.inherited_bytes)),
                topic.later_offsets.to_string(),
                topic.open_transactions.to_string(),
            ]);
        }
        let totals = format!(
            "{}\nit has {}, the offsets of {}, {}, {}, {} and {}",
            preview.bucket.as_ref().map(describe).unwrap_or_default(),
            counted(preview.topics.len(), "topic"),
            counted(preview.groups.len(), "group"),
            counted(preview.users, "user"),
            counted(preview.acls, "ACL"),
            counted(preview.quotas, "quota"),
            counted(preview.settings, "setting"),
        );
        text::paragraphs([
            totals,
            table.to_string(),
            text::titled(
                "A restore loses:",
                self.lines().into_iter().map(|line| format!("  {line}")),
            ),
            text::omissions(&preview.not_copied, &preview.warnings),
            text::notes(&preview.not_copied),
        ])
    }

    fn lines(&self) -> Vec<String> {
        let time = self.preview.bucket.as_ref().and_then(|bucket| bucket.point_time_ms);
        let time = Timestamp(time.unwrap_or(-1)).utc();
        let mut lines = vec![match (self.sum(|topic| topic.later_offsets), self.is_exact) {
            (later, true) => format!(
                "everything after {time}: {} in the running cluster",
                counted(later, "offset")
            ),
            (0, false) => format!("everything after {time}; the bucket does not show how much that is"),
            (later, false) => format!("everything after {time}: at least {}", counted(later, "offset")),
        }];
        if let open @ 1.. = self.sum(|topic| topic.open_transactions.into()) {
            lines.push(format!(
                "the transactions that were open then ({open}, counted per partition), which are aborted"
            ));
        }
        lines.extend(self.absent.iter().flatten().map(|topic| format!("the topic {topic}")));
        lines
    }
}

async fn later_offsets(admin: &Admin, topic: &MirrorPreviewTopic, partitions: usize) -> Result<u64, AdminError> {
    let counts = stream::iter((0..).zip(0..partitions)).map(|(number, index)| async move {
        let end = admin
            .list_offset(&topic.name, PartitionId(number), OffsetSpec::Latest)
            .await?;
        let restored = topic.end_offsets.get(index).map_or(0, |end| end.0);
        Ok(u64::try_from(end.map_or(0, |end| end.offset.0) - restored).unwrap_or(0))
    });
    let counts = counts.buffer_unordered(CONCURRENT_PARTITIONS);
    counts
        .try_fold(0, |sum: u64, count| async move { Ok(sum.saturating_add(count)) })
        .await
}
