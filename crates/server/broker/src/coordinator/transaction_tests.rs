//! Transactions over two brokers: producers, coordinators and partitions, while leaders change and markers are refused.

use std::sync::atomic::{AtomicI64, Ordering};

use arc_swap::ArcSwap;
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use klamm_coordinator::{Outcome, Producer};
use klamm_metadata_records::requests::AllocateProducerIdsReply;
use klamm_metadata_records::requests::controller_reply::Reply as ControllerReply;
use klamm_metadata_records::requests::controller_request::Request;
use klamm_record::{BatchBuilder, BatchOptions, ProducerStamp};
use klamm_types::{BrokerEpoch, Sequence, Timestamp};
use txn::{
    AddPartitions, Call as TxnCall, End, Init, Partitions as Added, Reply as TxnReply, State, TransactionVersion,
};

use super::tests::a_moment;
use super::*;
use crate::api::{Acks, Isolation, PartitionError, ProduceRequest, Transaction};
use crate::backend::RequestError;
use crate::controllers::Decided;
use crate::partitions::tests::harness::{Cluster, Meta, fetch_request, led, partition, values};

const TRANSACTIONS: u128 = 1;
const ORDERS: u128 = 2;
const OFFSETS: u128 = 3;

/// Gives out producer ids, and answers nothing else.
#[derive(Default)]
struct GivesIds(AtomicI64);

impl Controllers for GivesIds {
    fn submit(&self, _: Request, _: Duration) -> BoxFuture<'static, Result<Decided, RequestError>> {
        let reply = AllocateProducerIdsReply {
            first_producer_id: self.0.fetch_add(1000, Ordering::Relaxed),
            count: 1000,
            ..Default::default()
        };
        let decided = Decided {
            reply: ControllerReply::AllocateProducerIds(reply),
            applied_index: 0,
        };
        std::future::ready(Ok(decided)).boxed()
    }
}

/// One broker's coordinators, and the metadata that they see.
struct Broker {
    coordinators: Coordinators,
    image: Arc<ArcSwap<Image>>,
    index: watch::Sender<u64>,
}

/// Node 0 leads the partition of transactions, node 1 that of orders and that of groups.
struct Bench {
    cluster: Cluster,
    brokers: Vec<Broker>,
}

impl Bench {
    async fn new() -> Bench {
        let cluster = Cluster::start(2).await;
        let create = |meta: &mut Meta| {
            let one = [("min.insync.replicas", "1")];
            meta.create_topic(TRANSACTIONS, TRANSACTIONS_TOPIC, &[0, 1], &one);
            meta.create_topic(ORDERS, "orders", &[1, 0], &one);
            meta.create_topic(OFFSETS, OFFSETS_TOPIC, &[1, 0], &one);
        };
        cluster.change(create).await;
        led(cluster.node(0), partition(TRANSACTIONS, 0)).await;
        led(cluster.node(1), partition(ORDERS, 0)).await;
        let ids = Arc::new(GivesIds::default());
        let brokers = cluster.nodes.iter().map(|node| {
            let image = cluster.meta.lock().image();
            let (index, published) = watch::channel(image.applied_index());
            let (published, image) = PublishedImage::new(image, published);
            let coordinators = Coordinators::start(Parts {
                node: node.id,
                config: CoordinatorConfig {
                    commit_timeout: Duration::from_secs(20),
                    ..super::tests::config()
                },
                partitions: node.partitions.clone(),
                published,
                controllers: ids.clone(),
                producer_ids: ProducerIds::start(node.id, watch::channel(BrokerEpoch(1)).1, ids.clone()),
                data_runtime: Handle::current(),
            });
            assert!(node.coordinators.set(coordinators.clone()).is_ok());
            Broker {
                coordinators,
                image,
                index,
            }
        });
        let brokers = brokers.collect();
        Bench { cluster, brokers }
    }

    async fn change(&self, change: impl FnOnce(&mut Meta)) {
        self.cluster.change(change).await;
        let image = self.cluster.meta.lock().image();
        for broker in &self.brokers {
            broker.image.store(image.clone());
            broker.index.send_replace(image.applied_index());
        }
    }

    /// Asks the coordinator, wherever it is.
    async fn ask(&self, call: TxnCall) -> TxnReply {
        loop {
            for broker in &self.brokers {
                if let Ok(reply) = broker.coordinators.call_transaction(call.clone()).await {
                    return reply;
                }
            }
            a_moment().await;
        }
    }

    /// The first partition has a record of the producer's transaction.
    async fn with_open_transaction() -> (Bench, Producer) {
        let bench = Bench::new().await;
        let producer = bench.init().await;
        bench.produce(1, (producer, 0), "one", SECOND).await.unwrap();
        (bench, producer)
    }

    async fn init(&self) -> Producer {
        let call = Init {
            id: "tx".to_owned(),
            timeout_ms: 60_000,
            current: Producer::NONE,
            version: 4,
        };
        loop {
            match self.ask(TxnCall::Init(call.clone())).await {
                TxnReply::Init(ErrorCode::None, producer) => return producer,
                TxnReply::Init(ErrorCode::CoordinatorLoadInProgress, _) => a_moment().await,
                other => panic!("{other:?}"),
            }
        }
    }

    async fn add_orders(&self, producer: Producer) {
        let call = AddPartitions {
            id: "tx".to_owned(),
            producer,
            partitions: Added::from([("orders".to_owned(), [0].into())]),
            transaction_version: TransactionVersion::V1,
            version: 3,
            connection: None,
        };
        let reply = self.ask(TxnCall::AddPartitions(call)).await;
        assert_eq!(reply, TxnReply::AddPartitions(ErrorCode::None));
    }

    async fn end(&self, producer: Producer, outcome: Outcome, version: i16) -> Producer {
        let call = End {
            id: "tx".to_owned(),
            producer,
            outcome,
            version,
            connection: None,
        };
        match self.ask(TxnCall::End(call)).await {
            TxnReply::End(ErrorCode::None, next) => next,
            other => panic!("{other:?}"),
        }
    }

    /// Sends a record of the producer's transaction to the leader of orders.
    async fn produce(
        &self,
        leader: i32,
        (producer, sequence): (Producer, i32),
        value: &str,
        transaction_version: klamm_replication::TransactionVersion,
    ) -> Result<(), PartitionError> {
        let mut batch = BatchBuilder::new(BatchOptions {
            producer: ProducerStamp {
                producer_id: producer.id,
                producer_epoch: producer.epoch,
                base_sequence: Sequence(sequence),
            },
            transactional: true,
            ..BatchOptions::default()
        });
        let time = Timestamp(1_700_000_000_000);
        batch.append(time, None, Some(value.as_bytes()), &[]).unwrap();
        let request = ProduceRequest {
            partition: partition(ORDERS, 0),
            records: batch.build().unwrap().into_bytes(),
            acks: Acks::All,
            timeout: Duration::from_secs(20),
            transaction: Some(Transaction {
                transactional_id: "tx".into(),
                transaction_version,
            }),
            sender: None,
        };
        let ticket = self.cluster.node(leader).partitions.produce(request).await;
        ticket.wait().await.map(drop).map_err(|refused| refused.error)
    }

    async fn state(&self) -> State {
        let call = TxnCall::Describe { id: "tx".to_owned() };
        match self.ask(call).await {
            TxnReply::Describe(described) => described.state.unwrap(),
            other => panic!("{other:?}"),
        }
    }

    async fn ended(&self, ends_as: State) {
        while self.state().await != ends_as {
            a_moment().await;
        }
    }

    /// Waits for the end of the transaction, and returns the first batch that readers of committed records get.
    async fn committed(&self, leader: i32, ends_as: State) -> Vec<String> {
        self.ended(ends_as).await;
        let mut request = fetch_request(partition(ORDERS, 0), 0, Duration::from_secs(20));
        request.isolation = Isolation::ReadCommitted;
        let fetched = self.cluster.node(leader).partitions.fetch(request).await;
        let data = fetched[0].result.as_ref().unwrap();
        assert_eq!(data.last_stable_offset, data.high_watermark.into());
        values(&fetched[0])
    }

    async fn stop(self) {
        for broker in &self.brokers {
            broker.coordinators.stop();
        }
        self.cluster.stop().await;
    }
}

const FIRST: klamm_replication::TransactionVersion = klamm_replication::TransactionVersion::V1;
const SECOND: klamm_replication::TransactionVersion = klamm_replication::TransactionVersion::V2;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_producer_of_version_1_adds_partitions_itself() {
    let bench = Bench::new().await;
    let producer = bench.init().await;
    let early = bench.produce(1, (producer, 0), "early", FIRST).await.unwrap_err();
    assert_eq!(early.code, ErrorCode::TransactionAbortable);
    bench.add_orders(producer).await;
    bench.produce(1, (producer, 0), "one", FIRST).await.unwrap();
    let same = bench.end(producer, Outcome::Commit, 4).await;
    assert_eq!(same, producer);
    assert_eq!(bench.committed(1, State::CompleteCommit).await, ["one"]);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn for_version_2_the_leader_adds_its_partition() {
    let bench = Bench::new().await;
    let mut producer = bench.init().await;
    for _ in 0..3 {
        bench.produce(1, (producer, 0), "one", SECOND).await.unwrap();
        let next = bench.end(producer, Outcome::Commit, 5).await;
        assert_eq!(next.epoch.0, producer.epoch.0 + 1);
        bench.ended(State::CompleteCommit).await;
        let late = bench.produce(1, (producer, 1), "late", SECOND).await.unwrap_err();
        assert!(
            matches!(late.code, ErrorCode::InvalidProducerEpoch | ErrorCode::ProducerFenced),
            "{late:?}"
        );
        producer = next;
    }
    assert_eq!(bench.committed(1, State::CompleteCommit).await.first().unwrap(), "one");
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_next_coordinator_writes_the_markers_that_are_missing() {
    let (bench, producer) = Bench::with_open_transaction().await;
    // The leader refuses markers, because too few replicas are in sync.
    let too_few = |meta: &mut Meta| {
        meta.set_config("orders", "min.insync.replicas", "2");
        meta.change(partition(ORDERS, 0), None, &[1]);
    };
    bench.change(too_few).await;
    bench.end(producer, Outcome::Commit, 5).await;
    let other = |meta: &mut Meta| meta.change(partition(TRANSACTIONS, 0), Some(1), &[0, 1]);
    bench.change(other).await;
    assert_eq!(bench.state().await, State::PrepareCommit);
    let enough = |meta: &mut Meta| meta.set_config("orders", "min.insync.replicas", "1");
    bench.change(enough).await;
    assert_eq!(bench.committed(1, State::CompleteCommit).await, ["one"]);
    bench.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_outlives_the_leader_of_its_partition() {
    let (bench, producer) = Bench::with_open_transaction().await;
    let other = |meta: &mut Meta| meta.change(partition(ORDERS, 0), Some(0), &[0, 1]);
    bench.change(other).await;
    led(bench.cluster.node(0), partition(ORDERS, 0)).await;
    bench.produce(0, (producer, 1), "two", SECOND).await.unwrap();
    bench.end(producer, Outcome::Commit, 5).await;
    assert_eq!(bench.committed(0, State::CompleteCommit).await, ["one", "two"]);
    bench.stop().await;
}

/// The mirror's leader would refuse the marker until the promotion.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transaction_ends_although_a_mirror_has_replaced_its_topic() {
    let (bench, producer) = Bench::with_open_transaction().await;
    let replace = |meta: &mut Meta| {
        meta.remove_topic(ORDERS);
        meta.create_topic(9, "orders", &[1, 0], &[]);
        meta.start_mirroring(partition(9, 0));
    };
    bench.change(replace).await;
    bench.end(producer, Outcome::Abort, 5).await;
    bench.ended(State::CompleteAbort).await;
    bench.stop().await;
}
