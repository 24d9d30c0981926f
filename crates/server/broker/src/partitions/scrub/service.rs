//! Supplies batches for the repairs of other brokers. Each of their data directories sends one request at a time.

use std::sync::Arc;

use klamm_partition::repair::{Copied, CopyRequest, Wanted, start_copy};
use klamm_proto::repair::v1::repair_server::{Repair, RepairServer};
use klamm_proto::repair::v1::{FetchReply, FetchRequest};
use klamm_types::TopicPartition;
use tokio::sync::oneshot;
use tonic::{Request, Response, Status};

use super::messages::{from_request, to_reply};
use super::tend;
use crate::partitions::state::shared::Shared;

pub(crate) struct RepairService(Arc<Shared>);

impl RepairService {
    pub fn server(shared: Arc<Shared>) -> RepairServer<RepairService> {
        RepairServer::new(RepairService(shared))
    }

    async fn copy(&self, partition: TopicPartition, request: CopyRequest) -> Option<Copied> {
        let now = self.0.clock.moment();
        let started = tend(&self.0, partition, move |tending| {
            // A compaction would make a long copy begin again.
            if request.wanted == Wanted::WithoutAborted {
                tending.compaction.postpone(now);
            }
            (start_copy(tending.replica, tending.log, &request), None)
        });
        let job = match started.await? {
            Ok(job) => job,
            Err(reply) => return Some(reply),
        };
        let (directory, (reply, answer)) = (self.0.directory_of(partition), oneshot::channel());
        directory
            .threads
            .background
            .submit(move || drop(reply.send(job.run())))
            .ok()?;
        let copied = answer.await.ok()?;
        if copied == Copied::Unavailable {
            directory.scrubbing.repair(partition);
        }
        Some(copied)
    }
}

#[tonic::async_trait]
impl Repair for RepairService {
    async fn fetch(&self, request: Request<FetchRequest>) -> Result<Response<FetchReply>, Status> {
        let (request, node) = (request.into_inner(), self.0.config.node);
        if request.node_id != node.0 {
            return Err(Status::failed_precondition(format!(
                "this is node {node}, not {}",
                request.node_id
            )));
        }
        let (partition, request) =
            from_request(&request).ok_or_else(|| Status::invalid_argument("the request is malformed"))?;
        let reply = self.copy(partition, request).await.and_then(to_reply);
        reply
            .map(Response::new)
            .ok_or_else(|| Status::unavailable("the replica cannot be read at the moment"))
    }
}
