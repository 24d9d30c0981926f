//! Seals the partitions that this broker leads and reports them, until the metadata shows each seal.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_broker::mirror_port::MirrorPort;
use klamm_metadata::mirror::{ABORTED_LISTED_MAX, AbortedSourceTransaction, Phase, Seal};
use klamm_metadata_records::requests::MirrorPartitionReport;
use klamm_mirroring::copier::Report;
use klamm_types::{LeaderEpoch, TopicPartition};
use tokio::task::JoinSet;

use crate::leadership::{REPORTS_MAX, RETRY_PAUSE, led_partitions, report};

const SEAL_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) async fn run(port: MirrorPort) {
    let (mut running, mut attempts) = (BTreeSet::new(), JoinSet::new());
    loop {
        let image = port.image();
        for topic in image.mirrored_topics().filter(|topic| topic.phase == Phase::Sealing) {
            for (key, epoch) in led_partitions(&image, topic.id, port.node()) {
                if topic.partition(key.partition).seal.is_none() && running.insert(key) {
                    let port = port.clone();
                    attempts.spawn(async move { (key, seal(&port, key, epoch).await) });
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

async fn seal(port: &MirrorPort, key: TopicPartition, epoch: LeaderEpoch) -> Option<MirrorPartitionReport> {
    let sealed = match port.seal(key, epoch, SEAL_TIMEOUT).await {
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
