//! Requests between broker 2's hang-up and its failover. Broker 1 is the survivor.

use std::time::Duration;

use klamm_metadata_records::metadata::Cause;
use klamm_types::{NodeId, TopicId, TopicPartition};
use klamm_wire::metadata_request::MetadataRequestTopic;
use klamm_wire::{FindCoordinatorRequest, ListGroupsRequest, MetadataRequest};

use crate::client::{Client, Front, Reply, no_topics};
use crate::fake::Fake;
use crate::fetch::fetch_of;
use crate::produce::{batch, produce_of};
use crate::prompts::connect;
use crate::world::{Part, World, partition};

const SUSPECT: NodeId = NodeId(2);
/// A request that is held by mistake hangs its test.
const FOREVER: Duration = Duration::from_secs(3600);

async fn front(hold: Duration) -> Front {
    let mut world = World::three();
    world.topic("t", 1, &[Part::of(&[2, 1, 3])]);
    world.topic("aside", 2, &[Part::of(&[1, 3])]);
    let front = Front::start_with(Fake::new(world), |settings| settings.failover_hold = hold).await;
    front.fake.hang_ups.note(SUSPECT);
    front
}

fn metadata_of(topic: &str) -> MetadataRequest<'_> {
    let topic = MetadataRequestTopic {
        name: Some(topic),
        ..Default::default()
    };
    MetadataRequest {
        topics: Some(vec![topic]),
        ..no_topics()
    }
}

fn leader(reply: &Reply) -> i32 {
    reply.read::<MetadataRequest<'_>>().topics[0].partitions[0].leader_id
}

async fn held(front: &Front, request: &impl klamm_wire::Request, version: i16) -> Client {
    let mut client = front.client().await;
    front.fake.with(|state| state.image_awaited = false);
    client.send(request, version).await;
    front.fake.until(|state| state.image_awaited).await;
    client
}

fn fail_over(front: &Front, cause: Cause) {
    front.fake.with(|state| {
        state.world.elect(partition(0), 1);
        state.world.fence(SUSPECT.0, cause);
    });
}

#[tokio::test]
async fn only_requests_that_concern_the_suspect_wait_for_the_failover() {
    let front = front(FOREVER).await;
    let mut asking = held(&front, &metadata_of("t"), 12).await;
    let mut producer = held(&front, &produce_of("t", 0, batch(b"v"), -1), 12).await;
    let mut consumer = held(&front, &fetch_of("t", 0, 0), 12).await;
    assert!(
        front
            .fake
            .with(|state| state.handed.is_empty() && state.fetches.is_empty())
    );
    assert_eq!(leader(&front.call(&metadata_of("aside"), 12).await), 1);
    front.call(&produce_of("aside", 0, batch(b"v"), -1), 12).await;
    let mut own = connect(&front, "klamm 0.1.4").await;
    assert_eq!(leader(&own.call(&metadata_of("t"), 12).await), 2);

    fail_over(&front, Cause::ProcessEnded);
    assert_eq!(leader(&asking.receive(12).await.unwrap()), 1);
    assert!(producer.receive(12).await.is_some() && consumer.receive(12).await.is_some());
}

#[tokio::test]
async fn a_lookup_waits_only_if_the_suspect_is_the_coordinator() {
    let front = front(FOREVER).await;
    let [group, transaction] = [0, 1].map(|key_type| FindCoordinatorRequest {
        key_type,
        key: "g",
        ..Default::default()
    });
    front.fake.with(|state| {
        state.world.topic("__consumer_offsets", 3, &[Part::of(&[2, 1])]);
        state.world.topic("__transaction_state", 4, &[Part::of(&[1, 2])]);
        state.coordinators.insert("g".to_owned(), SUSPECT);
    });
    front.call(&transaction, 3).await;
    let mut asking = held(&front, &group, 3).await;
    front.fake.with(|state| {
        state.coordinators.insert("g".to_owned(), NodeId(1));
        state.world.elect(
            TopicPartition {
                topic: TopicId::from_u128(3),
                ..partition(0)
            },
            1,
        );
    });
    let found = asking.receive(3).await.unwrap();
    assert_eq!(found.read::<FindCoordinatorRequest<'_>>().node_id, 1);
}

#[tokio::test]
async fn a_hold_ends_when_the_suspect_answers_or_at_the_deadline() {
    let patient = front(FOREVER).await;
    let mut asking = held(&patient, &metadata_of("t"), 12).await;
    patient.fake.hang_ups.clear(SUSPECT);
    assert_eq!(leader(&asking.receive(12).await.unwrap()), 2);

    let hasty = front(Duration::from_millis(50)).await;
    assert_eq!(leader(&hasty.call(&metadata_of("t"), 12).await), 2);
    hasty.fake.hang_ups.note(SUSPECT);
    hasty.fake.with(|state| state.image_awaited = false);
    hasty.call(&metadata_of("t"), 12).await;
    assert!(
        !hasty.fake.with(|state| state.image_awaited),
        "one deadline per incident"
    );
}

async fn lists_suspect(client: &mut Client, request: &MetadataRequest<'_>) -> bool {
    let reply = client.call(request, 12).await;
    let response = reply.read::<MetadataRequest<'_>>();
    assert_eq!(response.controller_id, 1);
    response.brokers.iter().any(|broker| broker.node_id == SUSPECT.0)
}

#[tokio::test]
async fn a_killed_broker_is_listed_only_for_the_clients_that_gain() {
    let all_topics = MetadataRequest {
        topics: None,
        ..no_topics()
    };
    for (software, cause, hold, is_listed) in [
        ("librdkafka 2.10.0", Cause::ProcessEnded, FOREVER, true),
        ("librdkafka 2.10.0", Cause::ProcessEnded, Duration::ZERO, false),
        ("librdkafka 2.10.0", Cause::NoAnswer, FOREVER, false),
        ("librdkafka 2.8.0", Cause::ProcessEnded, FOREVER, false),
        ("apache-kafka-java 2.10.0", Cause::ProcessEnded, FOREVER, false),
    ] {
        let front = front(hold).await;
        let mut early = connect(&front, software).await;
        fail_over(&front, cause);
        assert_eq!(lists_suspect(&mut early, &metadata_of("t")).await, is_listed);
        early.call(&ListGroupsRequest::default(), 4).await;
        assert!(!lists_suspect(&mut early, &metadata_of("t")).await);

        let mut client = connect(&front, software).await;
        assert!(!lists_suspect(&mut client, &metadata_of("t")).await, "an admin client");
        client.call(&fetch_of("t", 0, 0), 12).await;
        assert_eq!(
            lists_suspect(&mut client, &metadata_of("t")).await,
            is_listed,
            "{software} {cause:?}"
        );
        for other in [&metadata_of("aside"), &no_topics(), &all_topics] {
            assert!(!lists_suspect(&mut client, other).await);
        }
    }
}
