//! [`Backend`] for a real node: requests from the front end go to the partitions, or to the active controller.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use klamm_broker::api::{
    ActiveProducer, DeleteRecordsRequest, EpochEnd, EpochEndRequest, FetchRequest, FetchedPartition, ListOffsetRequest,
    ListedOffset, PartitionError, ProduceRequest,
};
use klamm_broker::backend::{
    Backend, DataDirectory, Groups, LocalNode, Metadata, MirrorSlot, NodeClock, NodeSetting, ProduceTicket, Producers,
    Quorum, QuorumDescription, Records, RequestError, SettingKind, ShareActivities, ShareRequest, ShareResult, Shares,
    StoredReplica, TransactionalOffsets, Transactions, VoterChange,
};
use klamm_broker::controllers::Controllers;
use klamm_broker::coordinator::Coordinators;
use klamm_broker::partitions::Partitions;
use klamm_broker::producer_ids::ProducerIds;
use klamm_broker::published_image::PublishedImage;
use klamm_controller::{ControllerClient, spans};
use klamm_coordinator::call::ListGroups;
use klamm_coordinator::reply::{CommittedTopic, ListedGroup};
use klamm_coordinator::transactions::{self, Listed, TransactionFilter, TransactionVersion};
use klamm_coordinator::{Call, Marker, Reply};
use klamm_metadata::Image;
use klamm_metadata_records::requests::{controller_reply, controller_request};
use klamm_trace::{Kind, Span, Tracer, current, within};
use klamm_transport::{HangUps, NodeIdentity};
use klamm_types::{ErrorCode, LogStartOffset, NodeId, ProducerId, TopicPartition};
use tokio::time::Instant;

use crate::config::NodeConfig;
use crate::lifecycle::directories::absolute;

pub(crate) struct NodeBackend {
    pub identity: NodeIdentity,
    /// The text of the cluster id, if the data directory has one.
    pub cluster_name: Option<String>,
    pub config: NodeConfig,
    pub partitions: Partitions,
    pub controllers: Arc<dyn Controllers>,
    pub client: ControllerClient,
    pub published: PublishedImage,
    pub producer_ids: ProducerIds,
    pub coordinators: Coordinators,
    pub mirrors: MirrorSlot,
    pub tracer: Tracer,
    pub clocks: Arc<crate::clocks::Clocks>,
    pub assessments: crate::latencies::Assessments,
}

impl NodeBackend {
    fn log_dirs(&self) -> String {
        let paths = self.config.data_dirs().into_iter();
        let paths: Vec<_> = paths.map(|path| absolute(&path).display().to_string()).collect();
        paths.join(",")
    }

    /// The node settings that tools look up under Kafka's names.
    fn kafka_aliases(&self) -> [NodeSetting; 2] {
        let alias = |name: &str, value, own: &str| NodeSetting {
            name: name.to_owned(),
            value,
            default: None,
            kind: SettingKind::String,
            documentation: format!("Kafka's name for {own}."),
        };
        [
            alias("broker.rack", self.config.rack.clone(), "rack"),
            alias("log.dirs", Some(self.log_dirs()), "data_dir and more_data_dirs"),
        ]
    }
}

impl Backend for NodeBackend {
    fn mirrors(&self) -> &MirrorSlot {
        &self.mirrors
    }

    fn scrub(&self) -> Option<&dyn klamm_broker::backend::Scrub> {
        Some(self.partitions.scrub())
    }

    fn backups(&self) -> Option<Arc<dyn klamm_broker::backend::Backups>> {
        self.coordinators.backups()
    }
}

impl LocalNode for NodeBackend {
    fn node_id(&self) -> NodeId {
        self.identity.node_id()
    }

    fn cluster_id(&self) -> String {
        let text = self
            .cluster_name
            .clone()
            .or_else(|| self.published.image().cluster_id_text());
        // Until the node has joined its cluster it is not registered anywhere, so no client is sent to it.
        text.unwrap_or_else(|| self.identity.cluster_id().unwrap_or_default().to_string())
    }

    fn tracer(&self) -> Tracer {
        self.tracer.clone()
    }

    fn clocks(&self) -> Vec<NodeClock> {
        self.clocks.describe()
    }

    fn broker_health(&self) -> Vec<klamm_broker::backend::BrokerHealth> {
        self.assessments.health(&self.published.image())
    }

    fn hang_ups(&self) -> HangUps {
        self.partitions.dialer().hang_ups().clone()
    }

    fn strands_clients(&self) -> BoxFuture<'_, ()> {
        // A blocked broker publishes its images late.
        Box::pin(
            self.assessments
                .strand_clients(self.node_id(), || self.partitions.image()),
        )
    }

    fn node_settings(&self) -> Vec<NodeSetting> {
        crate::described::entries(&self.config)
            .into_iter()
            .chain(self.config.listener_entries())
            .chain(self.kafka_aliases())
            .chain(crate::binary::entry())
            .chain(crate::doubts::entries(
                &self.published.image(),
                self.identity.node_id(),
                self.partitions.metrics(),
            ))
            .chain(self.clocks.full_controllers())
            .chain(crate::set_aside::entries(self.partitions.metrics()))
            .chain(crate::state_memory::entries(self.partitions.state_memory()))
            .chain(crate::validation_gaps::entries(
                &self.published.image(),
                self.partitions.validation(),
                self.config.authorization,
            ))
            .collect()
    }

    fn describe_data_directories(&self) -> BoxFuture<'static, Vec<DataDirectory>> {
        describe_directories(self.partitions.clone()).boxed()
    }
}

async fn describe_directories(partitions: Partitions) -> Vec<DataDirectory> {
    // The moves come first, so that a move that ends meanwhile is never missing from both of its directories.
    let (moves, mut directories, mut lengths) = (partitions.directory_moves(), Vec::new(), BTreeMap::new());
    for status in partitions.directories() {
        let replicas = match status.id.filter(|_| status.failure.is_none()) {
            Some(id) => partitions.statuses_in(id).await,
            None => None,
        };
        let is_silent = || replicas.is_none().then(|| "the disk does not respond".to_owned());
        let failure = status.failure.or_else(is_silent);
        let replicas = replicas.into_iter().flatten().map(|replica| {
            let length = replica.log_end_offset.0.abs_diff(replica.log_start_offset.0);
            lengths.insert(replica.partition, length);
            StoredReplica {
                partition: replica.partition,
                size_bytes: replica.size_bytes,
                future_lag: None,
            }
        });
        directories.push(DataDirectory {
            id: status.id,
            path: status.path.display().to_string(),
            total_bytes: status.room.map(|room| room.capacity),
            usable_bytes: status.room.map(|room| room.available),
            file_system: status.file_system,
            saturation_percent: status.saturation_percent,
            replicas: replicas.collect(),
            failure,
        });
    }
    for directory in directories.iter_mut().filter(|directory| directory.failure.is_none()) {
        let incoming = moves.iter().filter(|moving| Some(moving.target) == directory.id);
        directory.replicas.extend(incoming.map(|moving| StoredReplica {
            partition: moving.partition,
            size_bytes: moving.copied_bytes,
            future_lag: moving.lag.or(lengths.get(&moving.partition).copied()).or(Some(0)),
        }));
        directory.replicas.sort_by_key(|replica| replica.partition);
        directory.replicas.dedup_by_key(|replica| replica.partition);
    }
    directories
}

impl Metadata for NodeBackend {
    fn image(&self) -> Arc<Image> {
        self.published.image()
    }

    fn newer_image(&self, index: u64) -> BoxFuture<'static, ()> {
        let published = self.published.clone();
        async move { published.wait_for(index + 1).await }.boxed()
    }

    fn submit(
        &self,
        request: controller_request::Request,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<controller_reply::Reply, RequestError>> {
        let mut span = current().map(|parent| parent.child("ask the controller", Kind::Client));
        if let Some(span) = &mut span {
            span.set("klamm.request", spans::request_name(&request));
        }
        let until = Instant::now() + timeout;
        let decided = self.controllers.submit(request, timeout);
        let published = self.published.clone();
        let asked = async move {
            let decided = decided.await?;
            // The request has taken effect, but the next request here might not see it yet: the outcome counts as
            // unknown.
            let seen = tokio::time::timeout_at(until, published.wait_for(decided.applied_index)).await;
            seen.map_err(|_| RequestError {
                code: ErrorCode::RequestTimedOut,
                message: "this broker has not received the controller's decision yet".to_owned(),
            })?;
            Ok(decided.reply)
        };
        in_span(span, asked)
    }
}

impl Records for NodeBackend {
    fn produce(&self, batches: Vec<ProduceRequest>) -> BoxFuture<'static, ProduceTicket> {
        let partitions = self.partitions.clone();
        let handed = async move { partitions.produce_all(batches.into_iter()).await };
        handed.map(|tickets| tickets.wait().boxed()).boxed()
    }

    fn fetch(&self, request: FetchRequest) -> BoxFuture<'static, Vec<FetchedPartition>> {
        let partitions = self.partitions.clone();
        async move { partitions.fetch(request).await }.boxed()
    }

    fn list_offset(&self, request: ListOffsetRequest) -> BoxFuture<'static, Result<ListedOffset, PartitionError>> {
        let partitions = self.partitions.clone();
        async move { partitions.list_offset(request).await }.boxed()
    }

    fn epoch_end(&self, request: EpochEndRequest) -> BoxFuture<'static, Result<EpochEnd, PartitionError>> {
        let partitions = self.partitions.clone();
        async move { partitions.epoch_end(request).await }.boxed()
    }

    fn delete_records(
        &self,
        request: DeleteRecordsRequest,
    ) -> BoxFuture<'static, Result<LogStartOffset, PartitionError>> {
        let partitions = self.partitions.clone();
        async move { partitions.delete_records(request).await }.boxed()
    }
}

impl Shares for NodeBackend {
    fn share(&self, request: ShareRequest) -> BoxFuture<'static, Vec<ShareResult>> {
        self.partitions.share(request).boxed()
    }

    fn release_locks(&self, group: &Arc<str>, member: &Arc<str>, partitions: &[TopicPartition]) {
        self.partitions.release_locks(group, member, partitions);
    }

    fn extend_locks(&self, group: &Arc<str>, member: &Arc<str>, partitions: &[TopicPartition], pause: Duration) {
        self.partitions.extend_locks(group, member, partitions, pause);
    }

    fn lock_duration(&self, group: &str) -> Duration {
        self.partitions.image().share_config(group).lock_duration
    }
}

impl Producers for NodeBackend {
    fn allocate_producer_id(&self) -> BoxFuture<'static, Result<ProducerId, ErrorCode>> {
        let ids = self.producer_ids.clone();
        async move { ids.allocate().await }.boxed()
    }

    fn describe_producers(
        &self,
        partition: TopicPartition,
    ) -> BoxFuture<'static, Result<Vec<ActiveProducer>, PartitionError>> {
        let partitions = self.partitions.clone();
        async move { partitions.producers(partition).await }.boxed()
    }
}

impl Groups for NodeBackend {
    fn locate_group(&self, group: &str) -> Result<NodeId, ErrorCode> {
        self.coordinators.locate(group)
    }

    fn coordinate(&self, call: Call) -> BoxFuture<'static, Result<Reply, ErrorCode>> {
        let coordinators = self.coordinators.clone();
        let span = current().map(|parent| parent.child("coordinate", Kind::Internal));
        in_span(span, async move { coordinators.call(call).await })
    }

    fn share_activity(&self, group: &str, partitions: Vec<TopicPartition>) -> BoxFuture<'static, ShareActivities> {
        let (coordinators, group) = (self.coordinators.clone(), group.to_owned());
        async move { coordinators.share_activity(&group, &partitions).await }.boxed()
    }

    fn list_groups(&self, filter: ListGroups) -> BoxFuture<'static, Result<Vec<ListedGroup>, ErrorCode>> {
        let coordinators = self.coordinators.clone();
        async move { coordinators.list(filter).await }.boxed()
    }
}

impl Transactions for NodeBackend {
    fn locate_transaction(&self, transactional_id: &str) -> Result<NodeId, ErrorCode> {
        self.coordinators.locate_transaction(transactional_id)
    }

    fn coordinate_transaction(
        &self,
        call: transactions::Call,
    ) -> BoxFuture<'static, Result<transactions::Reply, ErrorCode>> {
        let coordinators = self.coordinators.clone();
        async move { coordinators.call_transaction(call).await }.boxed()
    }

    fn list_transactions(&self, filter: TransactionFilter) -> BoxFuture<'static, Result<Listed, ErrorCode>> {
        let coordinators = self.coordinators.clone();
        async move { coordinators.list_transactions(filter).await }.boxed()
    }

    fn commit_in_transaction(
        &self,
        offsets: TransactionalOffsets,
    ) -> BoxFuture<'static, Result<Vec<CommittedTopic>, ErrorCode>> {
        let coordinators = self.coordinators.clone();
        async move { coordinators.commit_in_transaction(offsets).await }.boxed()
    }

    fn write_markers(
        &self,
        marker: Marker,
        transaction_version: TransactionVersion,
        partitions: Vec<TopicPartition>,
    ) -> BoxFuture<'static, Vec<ErrorCode>> {
        let coordinators = self.coordinators.clone();
        async move {
            coordinators
                .write_markers(marker, transaction_version, &partitions)
                .await
        }
        .boxed()
    }
}

impl Quorum for NodeBackend {
    fn describe_quorum(&self) -> BoxFuture<'static, Result<QuorumDescription, RequestError>> {
        let client = self.client.clone();
        async move { super::quorum::describe(&client).await }.boxed()
    }

    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<(), RequestError>> {
        let client = self.client.clone();
        let (controllers, image) = (self.controllers.clone(), self.published.image());
        let removed = match &change {
            VoterChange::Remove { node, .. } | VoterChange::Unregister { node } => Some(*node),
            VoterChange::Add { .. } => None,
        };
        async move {
            super::quorum::change_voters(&client, &image, change).await?;
            if let Some(node) = removed {
                super::setup::forget_controller(controllers.as_ref(), &image, node).await;
            }
            Ok(())
        }
        .boxed()
    }
}

/// Runs a future within a span, if there is one. Without a span, the future is returned as it is.
fn in_span<T: 'static>(span: Option<Span>, asked: impl Future<Output = T> + Send + 'static) -> BoxFuture<'static, T> {
    match span {
        None => asked.boxed(),
        Some(span) => async move {
            let answer = within(span.parent(), asked).await;
            drop(span);
            answer
        }
        .boxed(),
    }
}
