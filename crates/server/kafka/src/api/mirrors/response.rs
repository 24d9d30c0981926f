//! Builds the responses to ManageMirror from the image and from the brokers' status.

use std::collections::BTreeMap;

use klamm_broker::backend::{BucketSource, MirrorPartitionStatus, MirrorPreview, MirrorStatus, NotCopied};
use klamm_metadata::Image;
use klamm_metadata::mirror::{Link, MirroredPartition, MirroredTopic};
use klamm_types::{Offset, PartitionId, TopicPartition};
use klamm_wire::ManageMirrorResponse;
use klamm_wire::manage_mirror_response::{
    AbortedData, MirrorData, NotCopiedData, PartitionData, PreviewTopicData, TopicData, WarningData,
};

const TEXT_CHARS_MAX: usize = 4096;

/// The source generations of the links to buckets as text, by link id.
pub(super) type BucketGenerations = BTreeMap<u64, String>;

pub(super) fn generations(image: &Image) -> BucketGenerations {
    let of = |link: &Link| Some((link.id, BucketSource::generation_of(link)?.to_string()));
    image.mirror_links().filter_map(|link| of(link)).collect()
}

pub(super) fn list<'a>(image: &'a Image, generations: &'a BucketGenerations) -> ManageMirrorResponse<'a> {
    ManageMirrorResponse {
        mirrors: image
            .mirror_links()
            .map(|link| mirror_data(image, generations, link, None))
            .collect(),
        ..Default::default()
    }
}

pub(super) fn mirror<'a>(
    image: &'a Image,
    generations: &'a BucketGenerations,
    link: &'a Link,
    status: &'a MirrorStatus,
) -> ManageMirrorResponse<'a> {
    ManageMirrorResponse {
        mirrors: vec![mirror_data(image, generations, link, Some(status))],
        not_copied: status.not_copied.iter().map(not_copied_data).collect(),
        warnings: status.warnings.iter().map(warning_data).collect(),
        ..Default::default()
    }
}

pub(super) fn preview(preview: &MirrorPreview) -> ManageMirrorResponse<'_> {
    let topics = preview.topics.iter().map(|topic| PreviewTopicData {
        name: &topic.name,
        partitions: topic.partitions,
        size_bytes: topic.bytes.map_or(-1, signed),
        inherited_bytes: signed(topic.inherited_bytes),
        end_offsets: topic.ends.iter().map(|end| end.0).collect(),
        later_offsets: signed(topic.later_offsets),
        open_transactions: topic.open_transactions.try_into().unwrap_or(i32::MAX),
    });
    let bucket = preview.bucket.as_ref();
    ManageMirrorResponse {
        preview_topics: topics.collect(),
        preview_groups: preview.groups.iter().map(String::as_str).collect(),
        preview_acls: signed(preview.acls),
        preview_users: signed(preview.users),
        preview_quotas: signed(preview.quotas),
        preview_settings: signed(preview.settings),
        preview_generation: bucket.map_or("", |bucket| &bucket.generation),
        preview_cluster_id: bucket.map_or("", |bucket| &bucket.cluster_id),
        preview_point_time_ms: bucket.and_then(|bucket| bucket.point_time).map_or(-1, |time| time.0),
        not_copied: preview.not_copied.iter().map(not_copied_data).collect(),
        warnings: preview.warnings.iter().map(warning_data).collect(),
        ..Default::default()
    }
}

/// Truncates a text that may quote the source, so that it fits a string of the protocol.
pub(super) fn text(text: &str) -> &str {
    text.char_indices()
        .nth(TEXT_CHARS_MAX)
        .map_or(text, |(end, _)| &text[..end])
}

/// Without a status, the topics have no partitions.
fn mirror_data<'a>(
    image: &'a Image,
    generations: &'a BucketGenerations,
    link: &'a Link,
    status: Option<&'a MirrorStatus>,
) -> MirrorData<'a> {
    let topics = image.topics_of_mirror(&link.name);
    let mut topics: Vec<_> = topics.filter_map(|topic| topic_data(image, topic, status)).collect();
    topics.sort_unstable_by_key(|topic| topic.name);
    let with_point = link.bucket.as_ref().filter(|bucket| !bucket.point.is_empty());
    MirrorData {
        name: &link.name,
        bootstrap_servers: &link.bootstrap_servers,
        config_path: &link.config_path,
        topic_pattern: link.pattern.as_str(),
        exclude_pattern: link.exclusion.as_str(),
        deleted_topics: status.map_or_else(Vec::new, |_| link.excluded.iter().map(|topic| &**topic).collect()),
        busy: status.is_some_and(|status| status.busy),
        copy_acls: link.copy_acls,
        rate: signed(link.rate),
        paused: link.paused,
        closed: link.closed,
        source_cluster_id: &link.source_cluster_id,
        created_at_ms: link.created_at_ms,
        error: status.and_then(|status| status.error.as_deref()).map(text),
        generation: generations.get(&link.id).map_or("", String::as_str),
        point_time_ms: with_point.map_or(-1, |bucket| bucket.point_time_ms),
        restores: link.restores(),
        topics,
    }
}

fn topic_data<'a>(image: &Image, topic: &'a MirroredTopic, status: Option<&'a MirrorStatus>) -> Option<TopicData<'a>> {
    let mut partitions = Vec::new();
    if let Some(status) = status {
        for partition in (0..).map(PartitionId).take(image.topic(topic.id)?.partitions.len()) {
            let live = status.partitions.get(&TopicPartition {
                topic: topic.id,
                partition,
            });
            partitions.push(partition_data(partition, topic.partition(partition), live));
        }
    }
    let refusal = Some(topic.message.as_str()).filter(|message| !message.is_empty());
    Some(TopicData {
        name: &topic.name,
        state: image.mirror_state(topic.id)? as i8,
        changed_at_ms: topic.changed_at.0,
        failed_over: topic.failed_over,
        message: topic.failure().or(refusal),
        partitions,
    })
}

fn partition_data<'a>(
    partition: PartitionId,
    stored: &'a MirroredPartition,
    live: Option<&'a MirrorPartitionStatus>,
) -> PartitionData<'a> {
    let offset = |offset: Option<Offset>| offset.map_or(-1, |offset| offset.0);
    let seal = stored.seal.as_ref();
    let aborted = seal.iter().flat_map(|seal| &seal.aborted).map(|open| AbortedData {
        producer_id: open.producer_id,
        first_offset: open.first_offset,
    });
    let skipped = stored.skipped.unwrap_or_default();
    PartitionData {
        partition_index: partition.0,
        end_offset: offset(live.and_then(|live| live.end)),
        source_end_offset: offset(live.and_then(|live| live.source_end)),
        recorded_source_end_offset: offset(stored.source_end),
        copied_end_offset: seal.map_or(-1, |seal| seal.copied_end_offset),
        caught_up_at_ms: stored.caught_up_at.map_or(-1, |at| at.0),
        bytes_per_second: live.map_or(0, |live| signed(live.bytes_per_second)),
        offsets_per_second: live.map_or(0, |live| signed(live.offsets_per_second)),
        failure: stored.failure.as_deref(),
        obstacle: live.and_then(|live| live.obstacle.as_deref()).map(text),
        skipped_start_offset: skipped.start_offset,
        skipped_end_offset: skipped.end_offset,
        skipped_offsets: skipped.offsets,
        aborted_count: seal.map_or(0, |seal| seal.aborted_count.try_into().unwrap_or(i32::MAX)),
        aborted: aborted.collect(),
    }
}

fn not_copied_data(item: &NotCopied) -> NotCopiedData<'_> {
    NotCopiedData {
        kind: &item.kind,
        name: text(&item.name),
        reason: text(&item.reason),
        blocks_promotion: item.blocks_promotion,
    }
}

fn warning_data(item: &NotCopied) -> WarningData<'_> {
    WarningData {
        kind: &item.kind,
        name: text(&item.name),
        reason: text(&item.reason),
    }
}

fn signed(number: u64) -> i64 {
    number.try_into().unwrap_or(i64::MAX)
}
