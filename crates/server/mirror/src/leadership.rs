//! Finds the partitions that this broker leads, and sends their reports to the controller.

use std::time::Duration;

use klamm_broker::mirror_port::MirrorPort;
use klamm_metadata::Image;
use klamm_metadata_records::requests::controller_reply::Reply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_metadata_records::requests::{MirrorPartitionReport, ReportMirrorRequest};
use klamm_types::{LeaderEpoch, NodeId, PartitionId, TopicId, TopicPartition};

/// Partitions in one request, so that the resulting metadata entry stays small.
pub(crate) const REPORTS_MAX: usize = 500;
pub(crate) const RETRY_PAUSE: Duration = Duration::from_millis(100);
const REPORT_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) fn led_partitions(
    image: &Image,
    topic: TopicId,
    node: NodeId,
) -> impl Iterator<Item = (TopicPartition, LeaderEpoch)> {
    let states = image.topic(topic).into_iter().flat_map(|topic| &topic.partitions);
    let led = (0..)
        .map(PartitionId)
        .zip(states)
        .filter(move |(_, state)| state.leader == Some(node));
    led.map(move |(partition, state)| (TopicPartition { topic, partition }, state.leader_epoch))
}

/// Returns for each report whether it is committed. Pauses after a failure, so the caller may retry at once.
pub(crate) async fn report(port: &MirrorPort, partitions: Vec<MirrorPartitionReport>) -> Vec<bool> {
    let mut committed = vec![false; partitions.len()];
    let request = ReportMirrorRequest {
        broker: port.node().0,
        broker_epoch: port.image().broker(port.node()).map_or(-1, |broker| broker.epoch.0),
        partitions,
    };
    match port.submit(Request::ReportMirror(request), REPORT_TIMEOUT).await {
        Ok(Reply::ReportMirror(reply)) if reply.error_code == 0 => {
            for (is_committed, result) in committed.iter_mut().zip(&reply.partitions) {
                *is_committed = result.error_code == 0;
            }
        }
        outcome => tracing::info!(?outcome, "reporting on mirrored partitions failed; retrying"),
    }
    if committed.contains(&false) {
        tokio::time::sleep(RETRY_PAUSE).await;
    }
    committed
}
