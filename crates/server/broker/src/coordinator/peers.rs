//! Requests about transactions, share groups and backups to other brokers. Connections are kept open.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use klamm_coordinator::Marker;
use klamm_coordinator::transactions::TransactionVersion;
use klamm_proto::peer::v1 as proto;
use klamm_proto::peer::v1::peer_client::PeerClient;
use klamm_sharing::StoreRequest;
use klamm_transport::Dialer;
use klamm_types::{ErrorCode, NodeId, TopicPartition};
use parking_lot::Mutex;
use tonic::transport::Channel;

use super::PublishedImage;
use super::dead_letters;
use super::share_messages::{activity_of, outcome_of, request_message};
use super::share_store::Outcome;
use super::verification::Question;
use crate::api::PartitionError;
use crate::backend::ShareActivity;
use crate::grpc;

/// Longer than the other broker takes to answer that something takes too long.
const MARKERS_TIMEOUT: Duration = Duration::from_secs(4);
const VERIFY_TIMEOUT: Duration = Duration::from_secs(8);
const STORE_TIMEOUT: Duration = Duration::from_secs(8);
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(2);
/// The size of the largest request or reply.
pub(super) const MESSAGE_BYTES_MAX: usize = 64 << 20;

/// See the module.
pub(super) struct Peers {
    published: PublishedImage,
    dialer: Dialer,
    connections: Mutex<BTreeMap<NodeId, Connection>>,
}

struct Connection {
    address: String,
    client: PeerClient<Channel>,
}

impl Peers {
    pub fn new(published: PublishedImage, dialer: Dialer) -> Peers {
        Peers {
            published,
            dialer,
            connections: Mutex::default(),
        }
    }

    /// Has a leader write a marker. Returns a code for each partition.
    pub async fn write_markers(
        &self,
        leader: NodeId,
        marker: Marker,
        transaction_version: TransactionVersion,
        partitions: &[TopicPartition],
    ) -> Vec<ErrorCode> {
        let request = proto::WriteMarkersRequest {
            node_id: leader.0,
            producer_id: marker.producer.id.0,
            producer_epoch: i32::from(marker.producer.epoch.0),
            coordinator_epoch: marker.coordinator_epoch,
            commit: marker.outcome == klamm_coordinator::Outcome::Commit,
            transaction_version: transaction_version_number(transaction_version),
            partitions: partitions.iter().map(partition_message).collect(),
        };
        let written = self.ask(leader, MARKERS_TIMEOUT, async |mut client| {
            client.write_markers(request).await
        });
        match written.await {
            Ok(reply) if reply.error_codes.len() == partitions.len() => {
                reply.error_codes.into_iter().map(code_of).collect()
            }
            Ok(_) => vec![ErrorCode::UnknownServerError; partitions.len()],
            Err(code) => vec![code; partitions.len()],
        }
    }

    /// Has a leader append a batch of dead letters, and waits until the batch is committed.
    pub async fn write_dead_letters(
        &self,
        leader: NodeId,
        partition: TopicPartition,
        batch: Bytes,
    ) -> Result<(), PartitionError> {
        let request = proto::WriteDeadLettersRequest {
            node_id: leader.0,
            partition: Some(partition_message(&partition)),
            batch,
        };
        let timeout = dead_letters::WRITE_TIMEOUT + Duration::from_secs(1);
        let written = self.ask(leader, timeout, async |mut client| {
            client.write_dead_letters(request).await
        });
        let reply = written.await?;
        match code_of(reply.error_code) {
            ErrorCode::None => Ok(()),
            code => Err(PartitionError {
                message: Some(reply.error_message).filter(|message| !message.is_empty()),
                ..code.into()
            }),
        }
    }

    /// Asks the coordinator of a transactional id about a transaction.
    pub async fn verify(&self, coordinator: NodeId, question: &Question) -> Result<(), ErrorCode> {
        let topics = question
            .partitions
            .iter()
            .map(|(topic, partitions)| proto::NamedPartitions {
                topic: topic.clone(),
                partitions: partitions.iter().copied().collect(),
            });
        let request = proto::VerifyTransactionRequest {
            node_id: coordinator.0,
            transactional_id: question.id.clone(),
            producer_id: question.producer.id.0,
            producer_epoch: i32::from(question.producer.epoch.0),
            transaction_version: transaction_version_number(question.transaction_version),
            topics: topics.collect(),
        };
        let answered = self.ask(coordinator, VERIFY_TIMEOUT, async |mut client| {
            client.verify_transaction(request).await
        });
        match code_of(answered.await?.error_code) {
            ErrorCode::None => Ok(()),
            code => Err(code),
        }
    }

    /// Sends loads and writes to a share group's coordinator. `None` if no valid reply arrived.
    pub async fn store_share_state(
        &self,
        coordinator: NodeId,
        group: &str,
        requests: Vec<(TopicPartition, StoreRequest)>,
    ) -> Option<Vec<Outcome>> {
        let calls = requests.into_iter().map(|(partition, request)| proto::ShareStoreCall {
            partition: Some(partition_message(&partition)),
            request: Some(request_message(request)),
        });
        let request = proto::StoreShareStateRequest {
            node_id: coordinator.0,
            group: group.to_owned(),
            calls: calls.collect(),
        };
        let stored = self.ask(coordinator, STORE_TIMEOUT, async |mut client| {
            client.store_share_state(request).await
        });
        stored.await.ok()?.results.into_iter().map(outcome_of).collect()
    }

    /// Asks a leader about a share group. Returns a result for each partition.
    pub async fn share_activity(
        &self,
        leader: NodeId,
        group: &str,
        partitions: &[TopicPartition],
    ) -> Result<Vec<Result<ShareActivity, ErrorCode>>, ErrorCode> {
        let request = proto::DescribeShareActivityRequest {
            node_id: leader.0,
            group: group.to_owned(),
            partitions: partitions.iter().map(partition_message).collect(),
        };
        let described = self.ask(leader, ACTIVITY_TIMEOUT, async |mut client| {
            client.describe_share_activity(request).await
        });
        Ok(described.await?.partitions.into_iter().map(activity_of).collect())
    }

    /// Sends a step of a restore point to the broker that the request names.
    pub async fn backup(
        &self,
        request: proto::BackupRequest,
        timeout: Duration,
    ) -> Result<proto::BackupReply, ErrorCode> {
        let node = NodeId(request.node_id);
        self.ask(node, timeout, async |mut client| client.backup(request).await)
            .await
    }

    async fn ask<T>(
        &self,
        node: NodeId,
        timeout: Duration,
        call: impl AsyncFnOnce(PeerClient<Channel>) -> Result<tonic::Response<T>, tonic::Status>,
    ) -> Result<T, ErrorCode> {
        let client = self.client(node).ok_or(ErrorCode::CoordinatorNotAvailable)?;
        match tokio::time::timeout(timeout, call(client)).await {
            Ok(Ok(answer)) => Ok(answer.into_inner()),
            Ok(Err(status)) => {
                tracing::debug!(%node, error = status.message(), "a request to another broker failed");
                Err(ErrorCode::NetworkException)
            }
            Err(_) => Err(ErrorCode::RequestTimedOut),
        }
    }

    /// A client for this broker; `None` if the broker is unknown.
    fn client(&self, node: NodeId) -> Option<PeerClient<Channel>> {
        let image = self.published.image();
        let address = &image.broker(node)?.grpc_address;
        let mut connections = self.connections.lock();
        if let Some(known) = connections.get(&node)
            && known.address == *address
        {
            return Some(known.client.clone());
        }
        connections.retain(|known, _| image.broker(*known).is_some());
        let channel = grpc::data_channel(&self.dialer, node, address);
        let channel =
            channel.inspect_err(|error| tracing::warn!(%node, address, %error, "not the address of a broker"));
        let client = PeerClient::new(channel.ok()?).max_decoding_message_size(MESSAGE_BYTES_MAX);
        let connection = Connection {
            address: address.clone(),
            client: client.clone(),
        };
        connections.insert(node, connection);
        Some(client)
    }
}

fn partition_message(partition: &TopicPartition) -> proto::Partition {
    proto::Partition {
        topic_id: klamm_metadata_records::id_bytes(partition.topic.as_bytes()),
        partition: partition.partition.0,
    }
}

fn transaction_version_number(transaction_version: TransactionVersion) -> i32 {
    match transaction_version {
        TransactionVersion::V1 => proto::TransactionVersion::V1.into(),
        TransactionVersion::V2 => proto::TransactionVersion::V2.into(),
    }
}

pub(super) fn code_of(number: i32) -> ErrorCode {
    let code = i16::try_from(number).ok().and_then(ErrorCode::from_code);
    code.unwrap_or(ErrorCode::UnknownServerError)
}
