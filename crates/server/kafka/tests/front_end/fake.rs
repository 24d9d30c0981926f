//! A fake broker in memory: logs without replication, and replies that a test prepares.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{BoxFuture, FutureExt};
use klamm_broker::api::{
    AbortedTransaction, ActiveProducer, DeleteRecordsRequest, EpochEnd, EpochEndRequest, FetchRequest, FetchedData,
    FetchedPartition, ListOffsetRequest, ListedOffset, OffsetSpec, PartitionError, ProduceError, ProduceRequest,
    Produced,
};
use klamm_broker::backend::{
    Backend, DataDirectory, Groups, LocalNode, Metadata, MirrorSlot, NodeSetting, ProduceTicket, Producers, Quorum,
    QuorumDescription, Records, RequestError, SettingKind, ShareActivities, TransactionalOffsets, Transactions,
    VoterChange,
};
use klamm_coordinator::call::ListGroups;
use klamm_coordinator::reply::{CommittedTopic, ListedGroup};
use klamm_coordinator::{Call, Marker, Reply, transactions};
use klamm_metadata::Image;
use klamm_metadata_records::requests::{controller_reply, controller_request};
use klamm_record::Batch;
use klamm_transport::HangUps;
use klamm_types::{
    ClusterId, ErrorCode, HighWatermark, LeaderEpoch, LogStartOffset, NodeId, Offset, ProducerId, Timestamp,
    TopicPartition,
};
use parking_lot::Mutex;
use tokio::sync::{Notify, oneshot};

use crate::world::World;

type Acknowledge = oneshot::Sender<Result<Produced, ProduceError>>;

/// The state that tests set and check.
#[derive(Default)]
pub struct State {
    pub world: World,
    /// All batches, in the order in which they were produced.
    pub handed: Vec<ProduceRequest>,
    /// If set, batches are appended but wait for the test to acknowledge them.
    pub manual: bool,
    pub waiting: VecDeque<Acknowledge>,
    pub logs: BTreeMap<TopicPartition, Vec<Bytes>>,
    pub shares: crate::share_fetch::FakeShares,
    pub fetches: Vec<FetchRequest>,
    pub errors: BTreeMap<TopicPartition, PartitionError>,
    pub listed: BTreeMap<TopicPartition, Result<ListedOffset, PartitionError>>,
    pub lookups: Vec<ListOffsetRequest>,
    pub epoch_ends: BTreeMap<TopicPartition, Result<EpochEnd, PartitionError>>,
    /// The low watermarks of partitions; 0 for others.
    pub deletions: BTreeMap<TopicPartition, Result<LogStartOffset, PartitionError>>,
    pub deleted: Vec<DeleteRecordsRequest>,
    pub submitted: Vec<(controller_request::Request, Duration)>,
    pub replies: VecDeque<Result<controller_reply::Reply, RequestError>>,
    /// If set, a request without a prepared reply never gets an answer; otherwise it times out.
    pub submits_hang: bool,
    pub producer_ids: VecDeque<Result<ProducerId, ErrorCode>>,
    pub quorum: Option<QuorumDescription>,
    pub data_directory: DataDirectory,
    pub voter_changes: Vec<VoterChange>,
    pub coordinators: BTreeMap<String, NodeId>,
    pub calls: Vec<Call>,
    pub group_replies: VecDeque<Result<Reply, ErrorCode>>,
    pub aborted: Vec<AbortedTransaction>,
    pub transaction_calls: Vec<transactions::Call>,
    pub transaction_replies: VecDeque<Result<transactions::Reply, ErrorCode>>,
    pub transactional_offsets: Vec<TransactionalOffsets>,
    pub markers: Vec<(Marker, transactions::TransactionVersion, Vec<TopicPartition>)>,
    pub producers: Vec<ActiveProducer>,
    /// A request waits for a newer image.
    pub image_awaited: bool,
}

impl State {
    fn append(&mut self, request: ProduceRequest) -> BoxFuture<'static, Result<Produced, ProduceError>> {
        let refused = self.errors.get(&request.partition).cloned();
        self.handed.push(request.clone());
        if let Some(error) = refused {
            return std::future::ready(Err(error.into())).boxed();
        }
        let batch = match Batch::parse(request.records) {
            Ok(batch) => batch,
            Err(error) => return std::future::ready(Err(PartitionError::from(error.error_code()).into())).boxed(),
        };
        let batches = self.logs.entry(request.partition).or_default();
        let base_offset = end_of(batches);
        batches.push(batch.assigned(base_offset, LeaderEpoch(5)).into_bytes());
        let produced = produced(base_offset, end_of(batches));
        if !self.manual {
            return std::future::ready(Ok(produced)).boxed();
        }
        let (acknowledge, acknowledged) = oneshot::channel();
        self.waiting.push_back(acknowledge);
        async move {
            acknowledged
                .await
                .unwrap_or(Err(PartitionError::from(ErrorCode::NotLeaderOrFollower).into()))
        }
        .boxed()
    }
}

pub struct Fake {
    pub state: Mutex<State>,
    /// Notified of every change.
    pub changed: Notify,
    pub mirrors: MirrorSlot,
    pub hang_ups: HangUps,
}

pub const CLUSTER: u128 = 0x1234;

impl Fake {
    pub fn new(world: World) -> Arc<Self> {
        Arc::new(Self {
            state: Mutex::new(State {
                world,
                ..State::default()
            }),
            changed: Notify::new(),
            mirrors: MirrorSlot::default(),
            hang_ups: HangUps::default(),
        })
    }

    pub fn with<T>(&self, act: impl FnOnce(&mut State) -> T) -> T {
        let result = act(&mut self.state.lock());
        self.changed.notify_waiters();
        result
    }

    /// Waits until the state meets the condition.
    pub async fn until(&self, holds: impl Fn(&State) -> bool) {
        loop {
            let changed = self.changed.notified();
            let mut changed = std::pin::pin!(changed);
            changed.as_mut().enable();
            if holds(&self.state.lock()) {
                return;
            }
            changed.await;
        }
    }

    /// Acknowledges the oldest waiting batch, at this offset.
    pub fn acknowledge(&self, base_offset: i64) {
        let waiting = self.with(|state| state.waiting.pop_front()).unwrap();
        waiting
            .send(Ok(produced(Offset(base_offset), Offset(base_offset + 1))))
            .unwrap();
    }

    fn read(state: &State, request: &FetchRequest) -> (Vec<FetchedPartition>, bool) {
        let (mut bytes, mut failed) = (0, false);
        let read = |wanted: &klamm_broker::api::FetchPartition| {
            if let Some(error) = state.errors.get(&wanted.partition) {
                failed = true;
                return Err(error.clone());
            }
            let batches = state.logs.get(&wanted.partition).map_or(&[][..], Vec::as_slice);
            let end = end_of(batches);
            if wanted.fetch_offset < Offset(0) || wanted.fetch_offset > end {
                failed = true;
                return Err(ErrorCode::OffsetOutOfRange.into());
            }
            let mut records = Vec::new();
            for batch in batches {
                let header = Batch::parse(batch.clone()).unwrap();
                let first = bytes == 0;
                if header.next_offset() > wanted.fetch_offset && (first || bytes + batch.len() <= request.max_bytes) {
                    bytes += batch.len();
                    records.push(batch.clone());
                }
            }
            Ok(FetchedData {
                high_watermark: HighWatermark(end.0),
                last_stable_offset: end,
                log_start_offset: LogStartOffset(0),
                records,
                aborted: state.aborted.clone(),
                ..FetchedData::default()
            })
        };
        let results: Vec<_> = request.partitions.iter().map(read).collect();
        let answers = request.partitions.iter().zip(results);
        let answers = answers.map(|(wanted, result)| FetchedPartition {
            partition: wanted.partition,
            result,
        });
        let answers = answers.collect();
        (
            answers,
            failed || bytes >= request.min_bytes || request.partitions.is_empty(),
        )
    }
}

pub fn produced(base_offset: Offset, next_offset: Offset) -> Produced {
    Produced {
        base_offset,
        next_offset,
        leader_epoch: LeaderEpoch(5),
        log_append_time: Timestamp::NONE,
        log_start: LogStartOffset(0),
    }
}

fn end_of(batches: &[Bytes]) -> Offset {
    batches
        .last()
        .map_or(Offset(0), |last| Batch::parse(last.clone()).unwrap().next_offset())
}

/// The backend for tests, which can still access the fake itself.
pub struct FakeBackend(pub Arc<Fake>);

impl Backend for FakeBackend {
    fn mirrors(&self) -> &MirrorSlot {
        &self.0.mirrors
    }
}

impl LocalNode for FakeBackend {
    fn node_id(&self) -> NodeId {
        NodeId(1)
    }

    fn cluster_id(&self) -> String {
        ClusterId::from_u128(CLUSTER).to_string()
    }

    fn hang_ups(&self) -> HangUps {
        self.0.hang_ups.clone()
    }

    fn node_settings(&self) -> Vec<NodeSetting> {
        let setting = |name: &str, value: &str, kind| NodeSetting {
            name: name.to_owned(),
            value: Some(value.to_owned()),
            default: Some("0".to_owned()),
            kind,
            documentation: format!("What {name} means."),
        };
        vec![
            setting("node.id", "1", SettingKind::Int),
            setting("background.threads", "0", SettingKind::Int),
            setting("log.level", "warn", SettingKind::String),
        ]
    }

    fn describe_data_directories(&self) -> BoxFuture<'static, Vec<DataDirectory>> {
        let directory = self.0.with(|state| state.data_directory.clone());
        std::future::ready(vec![directory]).boxed()
    }
}

impl Metadata for FakeBackend {
    fn image(&self) -> Arc<Image> {
        self.0.with(|state| Arc::new(state.world.image.clone()))
    }

    fn newer_image(&self, index: u64) -> BoxFuture<'static, ()> {
        let fake = self.0.clone();
        fake.with(|state| state.image_awaited = true);
        async move { fake.until(|state| state.world.image.applied_index() > index).await }.boxed()
    }

    fn submit(
        &self,
        request: controller_request::Request,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<controller_reply::Reply, RequestError>> {
        let (reply, hang) = self.0.with(|state| {
            state.submitted.push((request, timeout));
            (state.replies.pop_front(), state.submits_hang)
        });
        match reply {
            Some(reply) => std::future::ready(reply).boxed(),
            None if hang => std::future::pending().boxed(),
            None => std::future::ready(Err(ErrorCode::RequestTimedOut.into())).boxed(),
        }
    }
}

impl Records for FakeBackend {
    fn produce(&self, batches: Vec<ProduceRequest>) -> BoxFuture<'static, ProduceTicket> {
        let outcomes = batches
            .into_iter()
            .map(|batch| self.0.with(|state| state.append(batch)));
        std::future::ready(futures_util::future::join_all(outcomes).boxed()).boxed()
    }

    fn fetch(&self, request: FetchRequest) -> BoxFuture<'static, Vec<FetchedPartition>> {
        let fake = self.0.clone();
        fake.with(|state| state.fetches.push(request.clone()));
        async move {
            let deadline = tokio::time::Instant::now() + request.max_wait;
            loop {
                let changed = fake.changed.notified();
                let mut changed = std::pin::pin!(changed);
                changed.as_mut().enable();
                let (answers, enough) = Fake::read(&fake.state.lock(), &request);
                if enough || tokio::time::timeout_at(deadline, changed).await.is_err() {
                    return answers;
                }
            }
        }
        .boxed()
    }

    fn list_offset(&self, request: ListOffsetRequest) -> BoxFuture<'static, Result<ListedOffset, PartitionError>> {
        let listed = self.0.with(|state| {
            state.lookups.push(request);
            let batches = state.logs.get(&request.partition).map_or(&[][..], Vec::as_slice);
            let offset = match request.spec {
                OffsetSpec::Earliest => Offset(0),
                _ => end_of(batches),
            };
            let plain = ListedOffset {
                offset,
                timestamp: Timestamp::NONE,
                leader_epoch: LeaderEpoch(5),
            };
            state.listed.get(&request.partition).cloned().unwrap_or(Ok(plain))
        });
        std::future::ready(listed).boxed()
    }

    fn epoch_end(&self, request: EpochEndRequest) -> BoxFuture<'static, Result<EpochEnd, PartitionError>> {
        let unknown = EpochEnd {
            epoch: LeaderEpoch::NONE,
            end_offset: Offset::NONE,
        };
        let end = self
            .0
            .with(|state| state.epoch_ends.get(&request.partition).cloned().unwrap_or(Ok(unknown)));
        std::future::ready(end).boxed()
    }

    fn delete_records(
        &self,
        request: DeleteRecordsRequest,
    ) -> BoxFuture<'static, Result<LogStartOffset, PartitionError>> {
        let deleted = self.0.with(|state| {
            state.deleted.push(request);
            let result = state.deletions.get(&request.partition).cloned();
            result.unwrap_or(Ok(LogStartOffset(0)))
        });
        std::future::ready(deleted).boxed()
    }
}

impl Producers for FakeBackend {
    fn allocate_producer_id(&self) -> BoxFuture<'static, Result<ProducerId, ErrorCode>> {
        let id = self.0.with(|state| state.producer_ids.pop_front());
        std::future::ready(id.unwrap_or(Err(ErrorCode::CoordinatorLoadInProgress))).boxed()
    }

    fn describe_producers(&self, _: TopicPartition) -> BoxFuture<'static, Result<Vec<ActiveProducer>, PartitionError>> {
        let producers = self.0.with(|state| state.producers.clone());
        std::future::ready(Ok(producers)).boxed()
    }
}

impl Groups for FakeBackend {
    fn locate_group(&self, group: &str) -> Result<NodeId, ErrorCode> {
        self.0
            .with(|state| state.coordinators.get(group).copied())
            .ok_or(ErrorCode::CoordinatorNotAvailable)
    }

    fn coordinate(&self, call: Call) -> BoxFuture<'static, Result<Reply, ErrorCode>> {
        let reply = self.0.with(|state| {
            state.calls.push(call);
            state
                .group_replies
                .pop_front()
                .unwrap_or(Err(ErrorCode::NotCoordinator))
        });
        std::future::ready(reply).boxed()
    }

    fn share_activity(&self, _: &str, partitions: Vec<TopicPartition>) -> BoxFuture<'static, ShareActivities> {
        std::future::ready(partitions.into_iter().map(crate::share_groups::activity).collect()).boxed()
    }

    fn list_groups(&self, filter: ListGroups) -> BoxFuture<'static, Result<Vec<ListedGroup>, ErrorCode>> {
        let answer = self.0.with(|state| {
            state.calls.push(Call::ListGroups(filter));
            match state.group_replies.pop_front() {
                Some(Ok(Reply::ListGroups(groups))) => Ok(groups),
                Some(Err(code)) => Err(code),
                _ => Ok(Vec::new()),
            }
        });
        std::future::ready(answer).boxed()
    }
}

impl Transactions for FakeBackend {
    fn locate_transaction(&self, transactional_id: &str) -> Result<NodeId, ErrorCode> {
        self.locate_group(transactional_id)
    }

    fn coordinate_transaction(
        &self,
        call: transactions::Call,
    ) -> BoxFuture<'static, Result<transactions::Reply, ErrorCode>> {
        let reply = self.0.with(|state| {
            state.transaction_calls.push(call);
            state.transaction_replies.pop_front()
        });
        std::future::ready(reply.unwrap_or(Err(ErrorCode::NotCoordinator))).boxed()
    }

    fn list_transactions(
        &self,
        filter: transactions::TransactionFilter,
    ) -> BoxFuture<'static, Result<transactions::Listed, ErrorCode>> {
        let reply = self.coordinate_transaction(transactions::Call::List(filter));
        async move {
            match reply.await? {
                transactions::Reply::List(listed) => Ok(listed),
                other => panic!("{other:?}"),
            }
        }
        .boxed()
    }

    fn commit_in_transaction(
        &self,
        offsets: TransactionalOffsets,
    ) -> BoxFuture<'static, Result<Vec<CommittedTopic>, ErrorCode>> {
        let committed = offsets.offsets.topics.iter().map(|topic| CommittedTopic {
            name: topic.name.clone(),
            id: topic.id,
            partitions: topic
                .partitions
                .iter()
                .map(|part| (part.partition, ErrorCode::None))
                .collect(),
        });
        let committed = committed.collect();
        self.0.with(|state| state.transactional_offsets.push(offsets));
        std::future::ready(Ok(committed)).boxed()
    }

    fn write_markers(
        &self,
        marker: Marker,
        transaction_version: transactions::TransactionVersion,
        partitions: Vec<TopicPartition>,
    ) -> BoxFuture<'static, Vec<ErrorCode>> {
        let codes = vec![ErrorCode::None; partitions.len()];
        self.0
            .with(|state| state.markers.push((marker, transaction_version, partitions)));
        std::future::ready(codes).boxed()
    }
}

impl Quorum for FakeBackend {
    fn describe_quorum(&self) -> BoxFuture<'static, Result<QuorumDescription, RequestError>> {
        let quorum = self.0.with(|state| state.quorum.clone());
        std::future::ready(quorum.ok_or(ErrorCode::RequestTimedOut.into())).boxed()
    }

    fn change_voters(&self, change: VoterChange) -> BoxFuture<'static, Result<(), RequestError>> {
        self.0.with(|state| state.voter_changes.push(change));
        std::future::ready(Ok(())).boxed()
    }
}
