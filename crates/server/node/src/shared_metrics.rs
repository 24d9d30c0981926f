//! A node's metrics for other nodes. They go over the gRPC port: a browser may reach only one node's HTTP port.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_broker::api::{PartitionRole, topic_partition};
use klamm_broker::partitions::Partitions;
use klamm_metadata_records::{id_bytes, uuid};
use klamm_proto::metrics::v1::metrics_client::MetricsClient;
use klamm_proto::metrics::v1::metrics_server::{Metrics, MetricsServer};
use klamm_proto::metrics::v1::{
    HighWatermarksReply, HighWatermarksRequest, PartitionHighWatermark, ReadReply, ReadRequest, ViolationsReply,
    ViolationsRequest,
};
use klamm_types::{NodeId, TopicId, TopicPartition};
use tokio::time::timeout;
use tonic::{Code, Request, Response, Status};

use super::Node;

const ANSWER_MAX: Duration = Duration::from_secs(3);
/// Each partition adds a few lines.
const TEXT_BYTES_MAX: usize = 32 << 20;

/// Writes all metrics of this process as text. `None` once the node has ended.
pub type MetricsText = Box<dyn Fn() -> BoxFuture<'static, Option<String>> + Send + Sync>;

/// Why there are no metrics of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NoMetrics {
    #[error("there is no broker {0}")]
    Unknown(NodeId),
    #[error("node {0} is not responding")]
    Silent(NodeId),
    #[error("node {0} runs a version that is too old to send its metrics to other nodes")]
    Old(NodeId),
}

/// Clones share the source of the text.
#[derive(Clone)]
pub(super) struct MetricsService {
    node: NodeId,
    text: Arc<OnceLock<MetricsText>>,
    /// `None` without the broker role.
    partitions: Option<Partitions>,
}

impl MetricsService {
    pub fn new(node: NodeId, partitions: Option<Partitions>) -> MetricsService {
        let text = Arc::default();
        MetricsService { node, text, partitions }
    }

    pub fn server(&self) -> MetricsServer<MetricsService> {
        MetricsServer::new(self.clone())
    }
}

#[tonic::async_trait]
impl Metrics for MetricsService {
    async fn read(&self, request: Request<ReadRequest>) -> Result<Response<ReadReply>, Status> {
        if request.get_ref().node_id != self.node.0 {
            return Err(Status::failed_precondition(format!("this is node {}", self.node)));
        }
        let not_running = || Status::unavailable("this node is starting or stopping");
        let text = self.text.get().ok_or_else(not_running)?().await;
        let text = text.ok_or_else(not_running)?;
        Ok(Response::new(ReadReply { text }))
    }

    async fn violations(&self, request: Request<ViolationsRequest>) -> Result<Response<ViolationsReply>, Status> {
        let topic = uuid("topic_id", &request.get_ref().topic_id)
            .map_err(|error| Status::invalid_argument(error.to_string()))?;
        let reply = self
            .partitions
            .as_ref()
            .map(|partitions| partitions.validation().violations.of(TopicId(topic)));
        Ok(Response::new(reply.unwrap_or_default()))
    }

    async fn high_watermarks(
        &self,
        request: Request<HighWatermarksRequest>,
    ) -> Result<Response<HighWatermarksReply>, Status> {
        let Some(partitions) = &self.partitions else {
            return Err(Status::failed_precondition("this node is not a broker"));
        };
        let mut statuses = partitions.statuses().await;
        let topics: BTreeSet<&[u8]> = request.get_ref().topic_ids.iter().map(|id| &id[..]).collect();
        statuses.retain(|status| {
            status.role == PartitionRole::Leader && topics.contains(&status.partition.topic.as_bytes()[..])
        });
        let partitions = statuses.iter().map(|status| PartitionHighWatermark {
            topic_id: id_bytes(status.partition.topic.as_bytes()),
            partition: status.partition.partition.0,
            offset: status.high_watermark.0,
            log_start_offset: status.log_start_offset.0,
        });
        Ok(Response::new(HighWatermarksReply {
            partitions: partitions.collect(),
        }))
    }
}

impl Node {
    /// From now on other nodes get this text. Only the first call counts.
    pub fn share_metrics(&self, text: MetricsText) {
        let _ = self.shared_metrics.text.set(text);
    }

    /// The readable offsets of the partitions that a broker leads in these topics. `None` if the request fails.
    pub(super) async fn high_watermarks_of(
        &self,
        node: NodeId,
        topics: BTreeSet<TopicId>,
    ) -> Option<Vec<(TopicPartition, Range<i64>)>> {
        let topic_ids = topics.iter().map(|topic| id_bytes(topic.as_bytes())).collect();
        let request = Request::new(HighWatermarksRequest { topic_ids });
        let reply = if node == self.id {
            self.shared_metrics.high_watermarks(request).await
        } else {
            let channel = self
                .inside
                .dialer
                .lazy(node, &self.image().broker(node)?.grpc_address)
                .ok()?;
            MetricsClient::new(channel).high_watermarks(request).await
        };
        let read = |end: PartitionHighWatermark| {
            let topic = TopicId(uuid("topic_id", &end.topic_id).ok()?);
            Some((topic_partition(topic, end.partition), end.log_start_offset..end.offset))
        };
        reply.ok()?.into_inner().partitions.into_iter().map(read).collect()
    }

    /// `None` if the broker is fenced or does not answer.
    pub(super) async fn violations_at(&self, node: NodeId, topic: TopicId) -> Option<ViolationsReply> {
        if node == self.id {
            return Some(self.validation()?.violations.of(topic));
        }
        let image = self.image();
        let broker = image.broker(node).filter(|_| image.is_alive(node))?;
        let mut client = MetricsClient::new(self.inside.dialer.lazy(node, &broker.grpc_address).ok()?);
        let request = ViolationsRequest {
            topic_id: id_bytes(topic.as_bytes()),
        };
        Some(
            timeout(ANSWER_MAX, client.violations(request))
                .await
                .ok()?
                .ok()?
                .into_inner(),
        )
    }

    /// What a broker shares with [`Node::share_metrics`].
    ///
    /// # Errors
    /// There is no such broker, or it doesn't answer.
    pub async fn metrics_of(&self, node: NodeId) -> Result<String, NoMetrics> {
        let image = self.image();
        let address = &image.broker(node).ok_or(NoMetrics::Unknown(node))?.grpc_address;
        let channel = self.inside.dialer.lazy(node, address);
        let client = MetricsClient::new(channel.map_err(|_| NoMetrics::Silent(node))?);
        let mut client = client.max_decoding_message_size(TEXT_BYTES_MAX);
        match timeout(ANSWER_MAX, client.read(ReadRequest { node_id: node.0 })).await {
            Ok(Ok(reply)) => Ok(reply.into_inner().text),
            Ok(Err(status)) if status.code() == Code::Unimplemented => Err(NoMetrics::Old(node)),
            Ok(Err(_)) | Err(_) => Err(NoMetrics::Silent(node)),
        }
    }
}
