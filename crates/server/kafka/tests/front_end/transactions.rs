//! The transaction APIs: what coordinators and partitions are asked, and how their answers are encoded in each version.

use std::collections::{BTreeMap, BTreeSet};

use klamm_broker::api::{AbortedTransaction, ActiveProducer, TransactionVersion};
use klamm_broker::coordinator::OFFSETS_TOPIC;
use klamm_coordinator::transactions::{self, AddPartitions, Call, End, Init, Partitions, Reply};
use klamm_coordinator::{Outcome, Producer};
use klamm_metadata::feature::TRANSACTIONS_LEVEL;
use klamm_types::{ErrorCode, Offset, ProducerEpoch, ProducerId, Sequence, Timestamp};
use klamm_wire::*;

use crate::client::Front;
use crate::fake::Fake;
use crate::world::{Part, World};

async fn front(replies: impl IntoIterator<Item = Reply>) -> Front {
    let mut world = World::three();
    world.level(TRANSACTIONS_LEVEL);
    world.topic("t", 20, &[Part::of(&[1]), Part::of(&[1])]);
    world.topic(OFFSETS_TOPIC, 21, &[Part::of(&[1])]);
    let fake = Fake::new(world);
    fake.with(|state| state.transaction_replies.extend(replies.into_iter().map(Ok)));
    Front::start(fake).await
}

fn last_call(front: &Front) -> Call {
    front.fake.with(|state| state.transaction_calls.pop().unwrap())
}

const PRODUCER: Producer = Producer {
    id: ProducerId(7),
    epoch: ProducerEpoch(3),
};

#[tokio::test]
async fn a_transactional_id_gives_a_producer_its_epoch() {
    let front = front([Reply::Init(ErrorCode::None, PRODUCER)]).await;
    let asked = InitProducerIdRequest {
        transactional_id: Some("tx"),
        transaction_timeout_ms: 60_000,
        ..Default::default()
    };
    let reply = front.call(&asked, 4).await;
    let reply = reply.read::<InitProducerIdRequest<'_>>();
    assert_eq!((reply.error_code, reply.producer_id, reply.producer_epoch), (0, 7, 3));
    let expected = Init {
        id: "tx".to_owned(),
        timeout_ms: 60_000,
        current: Producer::NONE,
        version: 4,
    };
    assert_eq!(last_call(&front), Call::Init(expected));
}

fn add(version: i16, topics: &[(&'static str, &[i32])]) -> AddPartitionsToTxnRequest<'static> {
    use add_partitions_to_txn_request::{AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction};
    let topics = topics.iter().map(|(name, partitions)| AddPartitionsToTxnTopic {
        name,
        partitions: partitions.to_vec(),
    });
    let topics = topics.collect();
    if version < 4 {
        return AddPartitionsToTxnRequest {
            v3_and_below_transactional_id: "tx",
            v3_and_below_producer_id: 7,
            v3_and_below_producer_epoch: 3,
            v3_and_below_topics: topics,
            ..Default::default()
        };
    }
    let transaction = AddPartitionsToTxnTransaction {
        transactional_id: "tx",
        producer_id: 7,
        producer_epoch: 3,
        verify_only: false,
        topics,
    };
    AddPartitionsToTxnRequest {
        transactions: vec![transaction],
        ..Default::default()
    }
}

/// The errors of all partitions, in order.
fn added(reply: &AddPartitionsToTxnResponse<'_>) -> Vec<(i32, i16)> {
    let old = reply.results_by_topic_v3_and_below.iter();
    let new = reply.results_by_transaction.iter().flat_map(|one| &one.topic_results);
    let partitions = old.chain(new).flat_map(|topic| &topic.results_by_partition);
    partitions
        .map(|one| (one.partition_index, one.partition_error_code))
        .collect()
}

#[tokio::test]
async fn partitions_are_added_together_or_not_at_all() {
    for version in 0..=5 {
        let front = front([Reply::AddPartitions(ErrorCode::None)]).await;
        let reply = front.call(&add(version, &[("t", &[0, 1])]), version).await;
        assert_eq!(added(&reply.read::<AddPartitionsToTxnRequest<'_>>()), [(0, 0), (1, 0)]);
        let expected = AddPartitions {
            id: "tx".to_owned(),
            producer: PRODUCER,
            partitions: Partitions::from([("t".to_owned(), BTreeSet::from([0, 1]))]),
            transaction_version: if version >= 4 {
                transactions::TransactionVersion::V2
            } else {
                transactions::TransactionVersion::V1
            },
            version,
            connection: Some(0),
        };
        assert_eq!(last_call(&front), Call::AddPartitions(expected));
        // One of them does not exist, so the coordinator is not asked.
        let reply = front.call(&add(version, &[("t", &[1, 2])]), version).await;
        assert_eq!(added(&reply.read::<AddPartitionsToTxnRequest<'_>>()), [(1, 55), (2, 3)]);
    }
}

#[tokio::test]
async fn the_end_of_a_transaction_gives_the_next_epoch() {
    let next = Producer {
        epoch: ProducerEpoch(4),
        ..PRODUCER
    };
    for (version, expected) in [(4, (0, -1, -1)), (5, (0, 7, 4))] {
        let front = front([Reply::End(ErrorCode::None, next)]).await;
        let asked = EndTxnRequest {
            transactional_id: "tx",
            producer_id: 7,
            producer_epoch: 3,
            committed: true,
        };
        let reply = front.call(&asked, version).await;
        let reply = reply.read::<EndTxnRequest<'_>>();
        assert_eq!((reply.error_code, reply.producer_id, reply.producer_epoch), expected);
        let expected = End {
            id: "tx".to_owned(),
            producer: PRODUCER,
            outcome: Outcome::Commit,
            version,
            connection: Some(0),
        };
        assert_eq!(last_call(&front), Call::End(expected));
    }
}

#[tokio::test]
async fn offsets_are_committed_in_the_transaction_that_the_request_names() {
    use txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    for (version, transaction_version) in [
        (4, transactions::TransactionVersion::V1),
        (5, transactions::TransactionVersion::V2),
    ] {
        let front = front([]).await;
        let offset = |partition_index| TxnOffsetCommitRequestPartition {
            partition_index,
            committed_offset: 11,
            ..Default::default()
        };
        let asked = TxnOffsetCommitRequest {
            transactional_id: "tx",
            group_id: "g",
            producer_id: 7,
            producer_epoch: 3,
            topics: vec![TxnOffsetCommitRequestTopic {
                name: "t",
                partitions: vec![offset(0), offset(9)],
                ..Default::default()
            }],
            ..Default::default()
        };
        let reply = front.call(&asked, version).await;
        let reply = reply.read::<TxnOffsetCommitRequest<'_>>();
        let codes: BTreeMap<i32, i16> = reply.topics[0]
            .partitions
            .iter()
            .map(|one| (one.partition_index, one.error_code))
            .collect();
        assert_eq!(codes, BTreeMap::from([(0, 0), (9, 3)]));
        let asked = front.fake.with(|state| state.transactional_offsets.pop().unwrap());
        assert_eq!(
            (asked.transaction_version, asked.producer),
            (transaction_version, PRODUCER)
        );
        assert_eq!(
            (asked.offsets.group.as_str(), asked.offsets.topics[0].partitions.len()),
            ("g", 1)
        );
    }
}

#[tokio::test]
async fn an_operator_can_end_a_transaction_and_see_who_has_one() {
    use write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
    let front = front([]).await;
    let marker = WritableTxnMarker {
        producer_id: 7,
        producer_epoch: 3,
        topics: vec![WritableTxnMarkerTopic {
            name: "t",
            partition_indexes: vec![1, 5],
        }],
        ..Default::default()
    };
    let asked = WriteTxnMarkersRequest { markers: vec![marker] };
    let reply = front.call(&asked, 1).await;
    let reply = reply.read::<WriteTxnMarkersRequest<'_>>();
    let mut codes: Vec<(i32, i16)> = reply.markers[0].topics[0]
        .partitions
        .iter()
        .map(|one| (one.partition_index, one.error_code))
        .collect();
    codes.sort_unstable();
    assert_eq!(codes, [(1, 0), (5, 3)]);
    let (marker, _, partitions) = front.fake.with(|state| state.markers.pop().unwrap());
    assert_eq!((marker.producer, marker.outcome), (PRODUCER, Outcome::Abort));
    assert_eq!(partitions.len(), 1);

    let producer = ActiveProducer {
        id: ProducerId(7),
        epoch: ProducerEpoch(3),
        last_sequence: Sequence(9),
        last_seen: Timestamp(2000),
        last_timestamp: Some(Timestamp(1000)),
        coordinator_epoch: -1,
        transaction_start: Some(Offset(5)),
    };
    front.fake.with(|state| state.producers.push(producer));
    let asked = DescribeProducersRequest {
        topics: vec![describe_producers_request::TopicRequest {
            name: "t",
            partition_indexes: vec![0],
        }],
    };
    let reply = front.call(&asked, 0).await;
    let reply = reply.read::<DescribeProducersRequest<'_>>();
    let seen = &reply.topics[0].partitions[0].active_producers[0];
    assert_eq!(
        (seen.producer_id, seen.last_sequence, seen.current_txn_start_offset),
        (7, 9, 5)
    );
    assert_eq!(seen.last_timestamp, 1000);
}

#[tokio::test]
async fn readers_of_committed_records_learn_of_aborted_transactions() {
    let front = front([]).await;
    let aborted = AbortedTransaction {
        producer_id: ProducerId(7),
        first_offset: Offset(3),
        last_offset: Offset(8),
        last_stable_offset: Offset(9),
    };
    front.fake.with(|state| state.aborted.push(aborted));
    let mut request = crate::fetch::fetch_of("t", 0, 0);
    request.isolation_level = 1;
    let reply = front.call(&request, 11).await;
    let reply = reply.read::<FetchRequest<'_>>();
    let told = reply.responses[0].partitions[0].aborted_transactions.as_ref().unwrap();
    assert_eq!((told[0].producer_id, told[0].first_offset), (7, 3));
}

#[tokio::test]
async fn a_batch_carries_its_transaction_to_the_partition() {
    for (version, transaction_version) in [(11, TransactionVersion::V1), (12, TransactionVersion::V2)] {
        let front = front([]).await;
        let mut request = crate::produce::produce_of("t", 0, crate::produce::batch(b"v"), -1);
        request.transactional_id = Some("tx");
        front.call(&request, version).await;
        let transaction = front
            .fake
            .with(|state| state.handed.pop().unwrap().transaction.unwrap());
        assert_eq!(
            (&*transaction.transactional_id, transaction.transaction_version),
            ("tx", transaction_version)
        );
    }
}

#[tokio::test]
async fn offsets_are_committed_by_topic_id() {
    use txn_offset_commit_request::{TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic};
    let front = front([]).await;
    let [unknown, known] = [19, 20].map(|id| klamm_types::TopicId::from_u128(id).0);
    let partitions = [9, 0].map(|partition_index| TxnOffsetCommitRequestPartition {
        partition_index,
        ..Default::default()
    });
    let topics = [unknown, known].map(|topic_id| TxnOffsetCommitRequestTopic {
        topic_id,
        partitions: partitions.to_vec(),
        ..Default::default()
    });
    let asked = TxnOffsetCommitRequest {
        transactional_id: "tx",
        group_id: "g",
        topics: topics.into(),
        ..Default::default()
    };
    let reply = front.call(&asked, 6).await;
    let topics = reply.read::<TxnOffsetCommitRequest<'_>>().topics;
    let codes: Vec<(_, Vec<_>)> = topics
        .iter()
        .map(|topic| {
            (
                topic.topic_id,
                topic.partitions.iter().map(|one| one.error_code).collect(),
            )
        })
        .collect();
    assert_eq!(codes, [(unknown, vec![100, 100]), (known, vec![3, 0])]);
    let offsets = front
        .fake
        .with(|state| state.transactional_offsets.pop().unwrap())
        .offsets;
    assert_eq!((offsets.version, offsets.topics[0].name.as_str()), (10, "t"));
}
