//! Seals the partitions that this broker leads and reports them, until the metadata shows each seal.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_broker::mirror_port::MirrorPort;
use klamm_bucket::Buckets;
use klamm_metadata::mirror::{ABORTED_LISTED_MAX, AbortedSourceTransaction, Phase, Seal};
use klamm_metadata_records::requests::MirrorPartitionReport;
use klamm_mirroring::copier::Report;
use klamm_restore_points::survey::logs::committed_at;
use klamm_tiering::survey::found;
use klamm_types::{LeaderEpoch, ProducerId, TopicPartition};
use tokio::task::JoinSet;

use crate::from_bucket::{BucketError, Source};
use crate::leadership::{REPORTS_MAX, RETRY_PAUSE, led_partitions, report};

const SEAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(port: MirrorPort, buckets: Buckets) {
    let (mut running, mut attempts) = (BTreeSet::new(), JoinSet::new());
    loop {
        let image = port.image();
        for topic in image.mirrored_topics().filter(|topic| topic.phase == Phase::Sealing) {
            for (key, epoch) in led_partitions(&image, topic.id, port.node()) {
                if topic.partition(key.partition).seal.is_none() && running.insert(key) {
                    let (port, buckets) = (port.clone(), buckets.clone());
                    attempts.spawn(async move { (key, seal(&port, &buckets, key, epoch).await) });
                }
            }
        }
        let first = tokio::select! {
            () = port.newer_image(image.applied_index()) => continue,
            Some(attempt) = attempts.join_next() => attempt,
        };
        let finished = std::iter::once(first).chain(std::iter::from_fn(|| attempts.try_join_next()));
        let mut reports = Vec::new();
        for (key, sealed) in finished.take(REPORTS_MAX).flatten() {
            running.remove(&key);
            reports.extend(sealed);
        }
        if !reports.is_empty() {
            report(&port, reports).await;
        }
    }
}

/// The producers whose open transactions the source has committed. Only a tiered object records that; in a restore
/// point, an open transaction is committed nowhere. `None` asks for a retry.
async fn committed(port: &MirrorPort, buckets: &Buckets, key: TopicPartition) -> Option<BTreeSet<ProducerId>> {
    let image = port.image();
    let (topic, position) = (image.mirrored_topic(key.topic)?, port.position(key).await.ok()?);
    let link = image.mirror_link(&topic.link);
    let link = link.filter(|link| link.bucket.as_ref().is_some_and(|bucket| bucket.point.is_empty()));
    let Some(link) = link.filter(|_| position.last_stable_offset < position.log_end) else {
        return Some(BTreeSet::new());
    };
    let theirs = TopicPartition {
        topic: topic.source_topic_id?,
        ..key
    };
    let read = async {
        let source = Source::of(port, buckets, link)?;
        let view = source.view(link).await?;
        Ok::<_, BucketError>(found(
            committed_at(&source.open().await?, &view, theirs, position.log_end).await,
        )?)
    };
    match tokio::time::timeout(SEAL_TIMEOUT, read).await {
        Ok(Ok(committed)) => Some(committed.unwrap_or_default()),
        // A failover must work without its source.
        _ => topic.failed_over.then(BTreeSet::new),
    }
}

async fn seal(
    port: &MirrorPort,
    buckets: &Buckets,
    key: TopicPartition,
    epoch: LeaderEpoch,
) -> Option<MirrorPartitionReport> {
    let Some(committed) = committed(port, buckets, key).await else {
        tokio::time::sleep(RETRY_PAUSE).await;
        return None;
    };
    let sealed = match port.seal(key, epoch, committed, SEAL_TIMEOUT).await {
        Ok(sealed) => sealed,
        Err(error) => {
            tracing::debug!(partition = %key, code = %error.code, "sealing a mirrored partition failed; retrying");
            tokio::time::sleep(RETRY_PAUSE).await;
            return None;
        }
    };
    let aborted = sealed.aborted.iter().map(|transaction| AbortedSourceTransaction {
        producer_id: transaction.producer_id.0,
        first_offset: transaction.first_offset.0,
    });
    Some(MirrorPartitionReport {
        seal: Some(Seal {
            copied_end_offset: sealed.copied_end.0,
            aborted: aborted.take(ABORTED_LISTED_MAX).collect(),
            aborted_count: u32::try_from(sealed.aborted.len()).unwrap_or(u32::MAX),
        }),
        ..Report::default().to_message(key, epoch)
    })
}
