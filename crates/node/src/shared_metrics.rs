//! A node's metrics for other nodes. They go over the gRPC port: a browser may reach only one node's HTTP port.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_proto::metrics::v1::metrics_client::MetricsClient;
use klamm_proto::metrics::v1::metrics_server::{Metrics, MetricsServer};
use klamm_proto::metrics::v1::{ReadReply, ReadRequest};
use klamm_types::NodeId;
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
    #[error("node {0} doesn't answer")]
    Silent(NodeId),
    #[error("the program of node {0} is too old to send its metrics to other nodes")]
    Old(NodeId),
}

/// Clones share the source of the text.
#[derive(Clone)]
pub(super) struct MetricsService {
    node: NodeId,
    text: Arc<OnceLock<MetricsText>>,
}

impl MetricsService {
    pub fn new(node: NodeId) -> MetricsService {
        let text = Arc::default();
        MetricsService { node, text }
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
}

impl Node {
    /// From now on other nodes get this text. Only the first call counts.
    pub fn share_metrics(&self, text: MetricsText) {
        let _ = self.shared_metrics.text.set(text);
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
