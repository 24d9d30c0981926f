//! Prompts after a broker has gone silent. Broker 1 is the survivor.

use bytes::Bytes;
use klamm_broker::api::{PromptedClients, topic_partition};
use klamm_coordinator::{Producer, transactions};
use klamm_metadata::config::OFFSETS_TOPIC;
use klamm_metadata_records::metadata::Cause;
use klamm_record::{BatchBuilder, BatchOptions, ProducerStamp};
use klamm_types::{ErrorCode, ProducerEpoch, ProducerId, Sequence, Timestamp};
use klamm_wire::{AddOffsetsToTxnRequest, ApiVersionsRequest, EndTxnRequest, FetchRequest, ProduceRequest};

use crate::client::{Client, Front, Reply, no_topics};
use crate::fake::Fake;
use crate::fetch::{fetch_of, waiting_fetch};
use crate::produce::{batch, produce_of};
use crate::world::{Part, World, partition};

/// Broker 1 leads partition 0 of the topic, and broker 2 leads partition 1.
async fn front() -> Front {
    let mut world = World::three();
    world.topic("t", 1, &[Part::of(&[1, 2, 3]), Part::of(&[2, 1, 3])]);
    let change = |settings: &mut klamm_kafka::Settings| settings.prompted_clients = PromptedClients::Tested;
    let front = Front::start_with(Fake::new(world), change).await;
    front.fake.until(|state| state.image_awaited).await;
    front
}

/// Fences broker 2, and waits until the front end has noticed.
async fn fence(front: &Front, cause: Cause) {
    front.fake.with(|state| {
        state.image_awaited = false;
        state.world.elect(partition(1), 1);
        state.world.fence(2, cause);
    });
    front.fake.until(|state| state.image_awaited).await;
}

pub async fn connect(front: &Front, software: &str) -> Client {
    let mut client = front.client().await;
    let (name, version) = software.split_once(' ').unwrap();
    let hello = ApiVersionsRequest {
        client_software_name: name,
        client_software_version: version,
        ..Default::default()
    };
    client.call(&hello, 3).await;
    client
}

fn fetch_error(reply: &Reply) -> ErrorCode {
    ErrorCode::from_code(reply.read::<FetchRequest<'_>>().responses[0].partitions[0].error_code).unwrap()
}

async fn fetch(client: &mut Client, partition: i32) -> ErrorCode {
    fetch_error(&client.call(&fetch_of("t", partition, 0), 12).await)
}

fn idempotent(sequence: i32) -> Bytes {
    let mut builder = BatchBuilder::new(BatchOptions {
        producer: ProducerStamp {
            producer_id: ProducerId(7),
            producer_epoch: ProducerEpoch(0),
            base_sequence: Sequence(sequence),
        },
        ..BatchOptions::default()
    });
    builder.append(Timestamp(0), None, Some(b"v"), &[]).unwrap();
    builder.build().unwrap().into_bytes()
}

async fn produce(client: &mut Client, records: Bytes) -> ErrorCode {
    let reply = client.call(&produce_of("t", 0, records, -1), 11).await;
    let response = reply.read::<ProduceRequest<'_>>();
    let answer = &response.responses[0].partition_responses[0];
    assert_eq!(answer.current_leader.leader_id, -1, "a hint would replace the refresh");
    ErrorCode::from_code(answer.error_code).unwrap()
}

#[tokio::test]
async fn a_consumer_with_old_metadata_is_prompted_once_even_while_it_waits() {
    let front = front().await;
    let mut waiting = connect(&front, "kgo v1.22.3").await;
    let mut refreshed = connect(&front, "librdkafka 2.16.1").await;
    let mut redirected = connect(&front, "librdkafka 2.16.1").await;
    let mut unknown = connect(&front, "sarama v1.45.0").await;
    let mut harmed = connect(&front, "kafka-python 2.3.3").await;
    waiting.send(&waiting_fetch(0, 200_000), 12).await;
    front.fake.until(|state| !state.fetches.is_empty()).await;
    fence(&front, Cause::SessionTimeout).await;

    let prompt = waiting.receive(12).await.unwrap();
    assert_eq!(fetch_error(&prompt), ErrorCode::NotLeaderOrFollower);
    assert_eq!(fetch(&mut waiting, 0).await, ErrorCode::None);
    refreshed.call(&no_topics(), 12).await;
    assert_eq!(fetch(&mut refreshed, 0).await, ErrorCode::None);
    assert_eq!(fetch(&mut redirected, 1).await, ErrorCode::None);
    assert_eq!(fetch(&mut redirected, 0).await, ErrorCode::None);
    assert_eq!(fetch(&mut harmed, 0).await, ErrorCode::None);
    assert_eq!(fetch(&mut unknown, 0).await, ErrorCode::None);
    assert_eq!(
        fetch(&mut connect(&front, "kgo v1.22.3").await, 0).await,
        ErrorCode::None
    );
}

#[tokio::test]
async fn a_killed_broker_causes_no_prompt() {
    let front = front().await;
    let mut consumer = connect(&front, "librdkafka 2.16.1").await;
    fence(&front, Cause::ProcessEnded).await;
    assert_eq!(fetch(&mut consumer, 0).await, ErrorCode::None);
}

#[tokio::test]
async fn a_prompted_batch_is_neither_appended_nor_overtaken() {
    let front = front().await;
    let mut refused = connect(&front, "librdkafka 2.16.1").await;
    let mut disconnected = connect(&front, "kgo v1.22.3").await;
    let mut without_idempotence = connect(&front, "librdkafka 2.16.1").await;
    fence(&front, Cause::NoAnswer).await;

    disconnected.send(&produce_of("t", 0, idempotent(0), -1), 11).await;
    assert!(disconnected.is_closed().await);
    assert_eq!(
        produce(&mut refused, idempotent(0)).await,
        ErrorCode::NotLeaderOrFollower
    );
    assert_eq!(
        produce(&mut refused, idempotent(1)).await,
        ErrorCode::UnknownTopicOrPartition
    );
    assert!(front.fake.with(|state| state.handed.is_empty()));
    for sequence in 0..2 {
        assert_eq!(produce(&mut refused, idempotent(sequence)).await, ErrorCode::None);
    }
    assert_eq!(produce(&mut without_idempotence, batch(b"v")).await, ErrorCode::None);
}

async fn add_offsets(front: &Front, software: &str, producer_id: i64) -> Client {
    let mut client = connect(front, software).await;
    let added = transactions::Reply::AddPartitions(ErrorCode::None);
    front.fake.with(|state| state.transaction_replies.push_back(Ok(added)));
    let request = AddOffsetsToTxnRequest {
        transactional_id: "tx",
        group_id: "g",
        producer_id,
        ..Default::default()
    };
    assert_eq!(
        client
            .call(&request, 3)
            .await
            .read::<AddOffsetsToTxnRequest<'_>>()
            .error_code,
        0
    );
    client
}

#[tokio::test]
async fn a_producer_that_may_wait_for_a_former_group_coordinator_is_disconnected_until_it_commits() {
    let front = front().await;
    front.fake.with(|state| {
        let offsets = state.world.topic(OFFSETS_TOPIC, 2, &[Part::of(&[2, 1, 3])]);
        state.world.elect(topic_partition(offsets, 0), 1);
    });
    assert!(add_offsets(&front, "librdkafka 2.16.1", 1).await.is_closed().await);
    let ended = transactions::Reply::End(ErrorCode::None, Producer::NONE);
    front.fake.with(|state| state.transaction_replies.push_back(Ok(ended)));
    let commit = EndTxnRequest {
        transactional_id: "tx",
        producer_id: 1,
        committed: true,
        ..Default::default()
    };
    connect(&front, "librdkafka 2.16.1").await.call(&commit, 3).await;

    let spared = [
        add_offsets(&front, "librdkafka 2.16.1", 1).await,
        add_offsets(&front, "librdkafka 2.8.0", 2).await,
        add_offsets(&front, "apache-kafka-java 3.9.1", 3).await,
    ];
    // The checks of the earlier connections are due before this one.
    assert!(add_offsets(&front, "librdkafka 2.10.0", 4).await.is_closed().await);
    for mut client in spared {
        client.send(&no_topics(), 12).await;
        assert!(client.receive(12).await.is_some());
    }
}
