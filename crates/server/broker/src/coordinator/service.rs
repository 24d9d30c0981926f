//! Answers other brokers' requests about transactions, share groups and backups.

use std::sync::{Arc, OnceLock};

use klamm_coordinator::transactions::{Partitions, TransactionVersion};
use klamm_coordinator::{Marker, Outcome, Producer};
use klamm_proto::peer::v1 as proto;
use klamm_proto::peer::v1::peer_server::{Peer, PeerServer};
use klamm_types::{ErrorCode, PartitionId, ProducerEpoch, ProducerId, TopicId, TopicPartition};
use tonic::{Request, Response, Status};

use super::peers::MESSAGE_BYTES_MAX;
use super::share_messages::{activity_message, outcome_message, request_of};
use super::verification::Question;
use super::{Coordinators, Inner, backups, dead_letters, markers, share_activity, share_store, verification};

/// The coordinators of a node, once they have been started.
pub type Started = Arc<OnceLock<Coordinators>>;

/// See the module.
pub(crate) struct PeerService(Started);

impl PeerService {
    pub fn server(started: Started) -> PeerServer<PeerService> {
        PeerServer::new(PeerService(started)).max_decoding_message_size(MESSAGE_BYTES_MAX)
    }

    /// The coordinators, if they have started and this is the node that is meant.
    fn inner(&self, meant: i32) -> Result<&Inner, Status> {
        let started = self.0.get();
        let inner = &started.ok_or_else(|| Status::unavailable("the broker is starting"))?.0;
        if inner.node.0 == meant {
            Ok(inner)
        } else {
            Err(Status::failed_precondition(format!(
                "this is node {}, not {meant}",
                inner.node
            )))
        }
    }
}

#[tonic::async_trait]
impl Peer for PeerService {
    async fn backup(&self, request: Request<proto::BackupRequest>) -> Result<Response<proto::BackupReply>, Status> {
        let request = request.into_inner();
        let inner = self.inner(request.node_id)?;
        Ok(Response::new(backups::answer(inner, request).await))
    }

    async fn write_markers(
        &self,
        request: Request<proto::WriteMarkersRequest>,
    ) -> Result<Response<proto::WriteMarkersReply>, Status> {
        let request = request.into_inner();
        let inner = self.inner(request.node_id)?;
        let partitions: Option<Vec<TopicPartition>> = request.partitions.iter().map(partition_of).collect();
        let partitions = partitions.ok_or_else(|| Status::invalid_argument("a topic id must have 16 bytes"))?;
        let marker = Marker {
            producer: producer_of(request.producer_id, request.producer_epoch)?,
            coordinator_epoch: request.coordinator_epoch,
            outcome: if request.commit {
                Outcome::Commit
            } else {
                Outcome::Abort
            },
        };
        let transaction_version = transaction_version_of(request.transaction_version());
        let codes = markers::write(inner, marker, transaction_version, &partitions).await;
        Ok(Response::new(proto::WriteMarkersReply {
            error_codes: codes.into_iter().map(|code| i32::from(code.code())).collect(),
        }))
    }

    async fn write_dead_letters(
        &self,
        request: Request<proto::WriteDeadLettersRequest>,
    ) -> Result<Response<proto::WriteDeadLettersReply>, Status> {
        let request = request.into_inner();
        let inner = self.inner(request.node_id)?;
        let partition = request.partition.as_ref().and_then(partition_of);
        let partition = partition.ok_or_else(|| Status::invalid_argument("a topic id must have 16 bytes"))?;
        let outcome = dead_letters::append(inner, partition, request.batch).await;
        let error = outcome.err().unwrap_or(ErrorCode::None.into());
        Ok(Response::new(proto::WriteDeadLettersReply {
            error_code: i32::from(error.code.code()),
            error_message: error.message.unwrap_or_default(),
        }))
    }

    async fn verify_transaction(
        &self,
        request: Request<proto::VerifyTransactionRequest>,
    ) -> Result<Response<proto::VerifyTransactionReply>, Status> {
        let request = request.into_inner();
        let inner = self.inner(request.node_id)?;
        let mut partitions = Partitions::new();
        for topic in &request.topics {
            let of_topic = partitions.entry(topic.topic.clone()).or_default();
            of_topic.extend(&topic.partitions);
        }
        let question = Question {
            producer: producer_of(request.producer_id, request.producer_epoch)?,
            transaction_version: transaction_version_of(request.transaction_version()),
            id: request.transactional_id,
            partitions,
        };
        let answer = verification::ask_here(inner, &question).await;
        Ok(Response::new(proto::VerifyTransactionReply {
            error_code: i32::from(answer.err().unwrap_or(ErrorCode::None).code()),
        }))
    }

    async fn store_share_state(
        &self,
        request: Request<proto::StoreShareStateRequest>,
    ) -> Result<Response<proto::StoreShareStateReply>, Status> {
        let request = request.into_inner();
        let inner = self.inner(request.node_id)?;
        let read = |call: proto::ShareStoreCall| Some((partition_of(&call.partition?)?, request_of(call.request?)?));
        let calls: Option<Vec<_>> = request.calls.into_iter().map(read).collect();
        let calls = calls.ok_or_else(|| Status::invalid_argument("a load or write is malformed"))?;
        let outcomes = share_store::store_here(inner, &request.group, calls).await;
        Ok(Response::new(proto::StoreShareStateReply {
            results: outcomes.into_iter().map(outcome_message).collect(),
        }))
    }

    async fn describe_share_activity(
        &self,
        request: Request<proto::DescribeShareActivityRequest>,
    ) -> Result<Response<proto::DescribeShareActivityReply>, Status> {
        let request = request.into_inner();
        let inner = self.inner(request.node_id)?;
        let partitions: Option<Vec<TopicPartition>> = request.partitions.iter().map(partition_of).collect();
        let partitions = partitions.ok_or_else(|| Status::invalid_argument("a topic id must have 16 bytes"))?;
        let results = share_activity::collect_here(inner, &request.group, &partitions).await;
        Ok(Response::new(proto::DescribeShareActivityReply {
            partitions: results.into_iter().map(activity_message).collect(),
        }))
    }
}

fn partition_of(partition: &proto::Partition) -> Option<TopicPartition> {
    Some(TopicPartition {
        topic: TopicId::from_slice(&partition.topic_id)?,
        partition: PartitionId(partition.partition),
    })
}

fn producer_of(id: i64, epoch: i32) -> Result<Producer, Status> {
    let epoch = i16::try_from(epoch).map_err(|_| Status::invalid_argument("a producer epoch must fit in 16 bits"))?;
    Ok(Producer {
        id: ProducerId(id),
        epoch: ProducerEpoch(epoch),
    })
}

fn transaction_version_of(transaction_version: proto::TransactionVersion) -> TransactionVersion {
    match transaction_version {
        proto::TransactionVersion::V1 => TransactionVersion::V1,
        proto::TransactionVersion::V2 => TransactionVersion::V2,
    }
}
