//! Collects a link's status from the leaders of its partitions, from its task, and from the source.

use std::time::Duration;

use futures_util::future::join_all;
use klamm_broker::backend::{MirrorPartitionStatus, MirrorScope, MirrorStatus, NotCopied};
use klamm_client::IsolationLevel;
use klamm_client::admin::Mirror;
use klamm_metadata::Image;
use klamm_metadata::mirror::{Link, Phase};
use klamm_mirroring::omission::{Kind, Omission, left_behind, skipped, unrestored};
use klamm_mirroring::topics::is_followed;
use klamm_types::{NodeId, PartitionId, TopicPartition};
use tokio::time::timeout;

use super::cluster::{Offsets, Peer};
use super::{Links, listed};

/// The status matters most when a broker or the source is down, so it does not wait long for them.
const WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) async fn of_cluster(links: &Links, link: &Link) -> MirrorStatus {
    let others = links
        .others(MirrorScope::AllBrokers)
        .into_iter()
        .map(|broker| ask(links, link, broker));
    let (mut status, others, ends, unregistered) = tokio::join!(
        of_broker(links, link),
        join_all(others),
        timeout(WAIT_MAX, source_ends(links, link)),
        missing_subjects(links, link)
    );
    let image = links.port.image();
    for other in others.into_iter().flatten() {
        merge(&mut status, &image, other);
    }
    let topics = image.topics_of_mirror(&link.name);
    let failed = if link.restores() { unrestored } else { left_behind };
    let stored = topics.flat_map(|topic| failed(topic).into_iter().chain(skipped(&image, topic)));
    let (not_copied, warnings) = listed(stored.chain(unregistered).collect());
    status.not_copied.extend(not_copied);
    status.warnings.extend(warnings);
    status.not_copied.sort_by_key(|item| !item.blocks_promotion);
    // A copier's view of the source's end is outdated while the copier is paused or throttled.
    if let Ok(Some(ends)) = ends {
        for (key, partition) in &mut status.partitions {
            let named = image
                .topic(key.topic)
                .map(|topic| klamm_client::TopicPartition::new(topic.name.clone(), key.partition.0));
            partition.source_end = partition.source_end.max(named.and_then(|named| ends.get(&named).ok()));
        }
    }
    status
}

/// Copies are not validated, so a missing subject shows only when producers move to this cluster.
async fn missing_subjects(links: &Links, link: &Link) -> Vec<Omission> {
    let image = links.port.image();
    let mut topics = Vec::from_iter(image.validated_topics());
    topics.retain(|(name, config)| {
        !config.only_reports
            && image
                .mirrored_topic_by_name(name)
                .is_some_and(|topic| topic.link == link.name)
    });
    let warning = |(topic, subject): (&str, String)| {
        let reason = format!(
            "schema validation will refuse every write, because this cluster's registry lacks the subject {subject}"
        );
        Kind::Topic.warn(topic, reason)
    };
    links
        .port
        .schemas()
        .missing_subjects(&topics)
        .await
        .into_iter()
        .map(warning)
        .collect()
}

pub(super) async fn of_broker(links: &Links, link: &Link) -> MirrorStatus {
    let findings = links
        .tasks
        .lock()
        .get(&link.id)
        .map(|task| task.findings.lock().clone())
        .unwrap_or_default();
    let image = links.port.image();
    let mut led = Vec::new();
    for topic in image
        .topics_of_mirror(&link.name)
        .filter_map(|topic| image.topic(topic.id))
    {
        let keys = (0..).map(|index| TopicPartition {
            topic: topic.id,
            partition: PartitionId(index),
        });
        led.extend(
            keys.take(topic.partitions.len())
                .filter(|&key| links.port.leads(key).is_some()),
        );
    }
    let partitions = join_all(led.into_iter().map(|key| of_partition(links, key))).await;
    // This broker's image may lag, so a promotion counts from its start.
    let mut topics = image.topics_of_mirror(&link.name);
    let is_settling = topics.any(|topic| topic.phase != Phase::Copying && !findings.settled.contains(&topic.id));
    let runs_task = image.mirror_task_broker(&link.name) == Some(links.port.node());
    let (not_copied, warnings) = listed(findings.omitted);
    MirrorStatus {
        busy: runs_task && (is_settling || findings.link.as_deref() != Some(link)),
        error: findings.error.filter(|_| !link.paused && !link.closed),
        not_copied,
        warnings,
        partitions: partitions.into_iter().flatten().collect(),
    }
}

async fn of_partition(links: &Links, key: TopicPartition) -> Option<(TopicPartition, MirrorPartitionStatus)> {
    let position = links.port.position(key).await.ok()?;
    let mut status = MirrorPartitionStatus {
        end: Some(position.high_watermark.into()),
        ..Default::default()
    };
    if let Some(progress) = links.progress.partition(key) {
        status.source_end = progress.source_end;
        status.bytes_per_second = progress.bytes_per_second;
        status.offsets_per_second = progress.offsets_per_second;
        status.obstacle = progress.obstacle;
    }
    Some((key, status))
}

async fn ask(links: &Links, link: &Link, broker: NodeId) -> Option<Mirror> {
    let local = links.local().ok()?;
    timeout(
        WAIT_MAX,
        local.ask(local.client.admin().mirror_status_on(broker, &link.name)),
    )
    .await
    .ok()?
    .ok()
}

async fn source_ends(links: &Links, link: &Link) -> Option<Offsets> {
    let image = links.port.image();
    let topics = image.topics_of_mirror(&link.name).filter(|topic| is_followed(topic));
    let names: Vec<String> = topics.map(|topic| topic.name.to_string()).collect();
    if names.is_empty() || link.bucket.is_some() {
        return None;
    }
    // Only a client that works is put back.
    let cached = links.sources.lock().remove(&link.id);
    let source = match cached {
        Some(source) => source,
        None => Peer::source(link).await.ok()?,
    };
    let cluster = source.checked_metadata(link, &names).await.ok()?;
    links.sources.lock().insert(link.id, source.clone());
    Some(source.ends(&cluster, IsolationLevel::ReadUncommitted).await)
}

fn merge(status: &mut MirrorStatus, image: &Image, other: Mirror) {
    status.error = status.error.take().or(other.error);
    status.busy |= other.busy;
    let item = |item: klamm_client::admin::NotCopied| NotCopied {
        kind: item.kind,
        name: item.name,
        reason: item.reason,
        blocks_promotion: item.blocks_promotion,
    };
    status.not_copied.extend(other.not_copied.into_iter().map(item));
    status.warnings.extend(other.warnings.into_iter().map(item));
    for topic in other.topics {
        let Some(local) = image.topic_by_name(&topic.name) else {
            continue;
        };
        for led in topic
            .partitions
            .into_iter()
            .filter(|partition| partition.end_offset.is_some())
        {
            let partition = MirrorPartitionStatus {
                end: led.end_offset,
                source_end: led.source_end_offset,
                bytes_per_second: led.bytes_per_second,
                offsets_per_second: led.offsets_per_second,
                obstacle: led.obstacle,
            };
            status.partitions.insert(
                TopicPartition {
                    topic: local.id,
                    partition: led.partition,
                },
                partition,
            );
        }
    }
}
