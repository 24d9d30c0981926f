//! Mirrors and dry runs as JSON. Unknown numbers are null.

use klamm_client::Offset;
use klamm_client::admin::{BucketSource, Mirror, MirrorPartition, MirrorPreview, MirrorTopic, NotCopied};
use serde_json::{Value, json};

pub fn mirror(mirror: &Mirror) -> Value {
    json!({
        "mirror": mirror.name,
        "from": mirror.bootstrap_servers,
        "from_config": mirror.config_path,
        "source_cluster_id": mirror.source_cluster_id,
        "bucket": mirror.bucket.as_ref().map(bucket),
        "restores": mirror.restores,
        "topics_pattern": mirror.topic_pattern,
        "exclude_pattern": mirror.exclude_pattern,
        "acls": mirror.copy_acls,
        "rate_limit": mirror.rate,
        "paused": mirror.paused,
        "closed": mirror.closed,
        "error": mirror.error,
        "topics": mirror.topics.iter().map(topic).collect::<Value>(),
        "not_copied": items(&mirror.not_copied),
        "warnings": items(&mirror.warnings),
    })
}

pub fn bucket(source: &BucketSource) -> Value {
    json!({"generation": source.generation, "cluster_id": source.cluster_id, "point_time_ms": source.point_time_ms})
}

fn topic(topic: &MirrorTopic) -> Value {
    json!({
        "topic": topic.name,
        "state": topic.state.to_string(),
        "lag": topic.lag(),
        "bytes_per_second": topic.bytes_per_second(),
        "time_left_ms": topic.time_left().map(|left| left.as_millis()),
        "failed_over": topic.failed_over,
        "message": topic.message,
        "partitions": topic.partitions.iter().map(partition).collect::<Value>(),
    })
}

fn partition(partition: &MirrorPartition) -> Value {
    let number = |offset: Option<Offset>| offset.map(|offset| offset.0);
    let aborted = partition
        .aborted
        .iter()
        .map(|(producer, first)| json!({"producer_id": producer.0, "first_offset": first.0}));
    let skipped = partition.skipped.map(|range| {
        json!({"start_offset": range.start_offset.0, "end_offset": range.end_offset.0, "offsets": range.offsets})
    });
    json!({
        "partition": partition.partition.0,
        "end_offset": number(partition.end_offset),
        "source_end_offset": number(partition.source_end_offset.or(partition.recorded_source_end_offset)),
        "lag": partition.lag(),
        "caught_up_at_ms": partition.caught_up_at_ms,
        "error": partition.failure.as_ref().or(partition.obstacle.as_ref()),
        "copied_end_offset": number(partition.copied_end_offset),
        "aborted_count": partition.aborted_count,
        "aborted": aborted.collect::<Value>(),
        "skipped": skipped,
    })
}

pub fn preview(name: &str, preview: &MirrorPreview) -> Value {
    let topics = preview.topics.iter().map(|topic| {
        let mut value = json!({"topic": topic.name, "partitions": topic.partitions, "bytes": topic.bytes});
        if preview.bucket.is_some() {
            value["inherited_bytes"] = json!(topic.inherited_bytes);
            value["end_offsets"] = topic.end_offsets.iter().map(|end| end.0).collect();
            value["later_offsets"] = json!(topic.later_offsets);
            value["open_transactions"] = json!(topic.open_transactions);
        }
        value
    });
    json!({
        "bucket": preview.bucket.as_ref().map(bucket),
        "users": preview.users,
        "quotas": preview.quotas,
        "settings": preview.settings,
        "mirror": name,
        "bytes": total_bytes(preview),
        "topics": topics.collect::<Value>(),
        "groups": preview.groups,
        "acls": preview.acls,
        "not_copied": items(&preview.not_copied),
        "warnings": items(&preview.warnings),
    })
}

pub fn total_bytes(preview: &MirrorPreview) -> Option<u64> {
    preview
        .topics
        .iter()
        .try_fold(0_u64, |sum, topic| sum.checked_add(topic.bytes?))
}

pub fn items(items: &[NotCopied]) -> Value {
    items
        .iter()
        .map(|item| json!({"kind": item.kind, "name": item.name, "reason": item.reason, "blocks_promotion": item.blocks_promotion}))
        .collect()
}
