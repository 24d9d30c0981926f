//! Quotas: throttle times, pauses, exemptions, and the filters of DescribeClientQuotas.

use std::time::{Duration, Instant};

use klamm_broker::grpc::kafka::Requester;
use klamm_metadata::feature::OPERATIONS_LEVEL;
use klamm_metadata::feature::STREAMS_LEVEL;
use klamm_metadata::quota::{Entity, Kind, Name};
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_types::ErrorCode;
use klamm_wire::create_topics_request::CreatableTopic;
use klamm_wire::describe_client_quotas_request::ComponentData;
use klamm_wire::fetch_request::{FetchPartition, FetchTopic};
use klamm_wire::{
    CreateTopicsRequest, DescribeClientQuotasRequest, FetchRequest, MetadataRequest, ProduceRequest, encode_request,
};
use tokio::io::AsyncWriteExt;
use tokio::time::timeout;

use crate::client::{Client, Front, no_topics};
use crate::fake::Fake;
use crate::produce::{batch, produce_of};
use crate::streams_groups::{ask_for, cause_for};
use crate::world::{Part, World};

/// Far below the throttle times of tiny quotas.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Sets the default quota of all users or all addresses.
pub fn set(front: &Front, kind: Kind, value: Option<f64>) {
    let mut entity = Entity::default();
    match kind {
        Kind::ConnectionCreationRate => entity.ip = Some(Name::Default),
        _ => entity.user = Some(Name::Default),
    }
    front
        .fake
        .with(|state| state.world.apply(Record::ClientQuota(entity.record(kind, value))));
}

async fn front(kind: Kind, value: f64) -> Front {
    let mut world = World::three();
    world.level(OPERATIONS_LEVEL);
    world.topic("t", 1, &[Part::of(&[1])]);
    let front = Front::start_with(Fake::new(world), |settings| {
        // Pauses are longer than this, and must not count as stalls.
        settings.stalled_max = Duration::from_millis(300);
        settings.request_bytes_max = 1 << 20;
        settings.request_memory_bytes_max = 2 << 20;
    })
    .await;
    set(&front, kind, Some(value));
    front
}

fn produce(bytes: usize, acks: i16) -> ProduceRequest<'static> {
    produce_of("t", 0, batch(&vec![0; bytes]), acks)
}

async fn produce_throttle(client: &mut Client, bytes: usize) -> i32 {
    client
        .call(&produce(bytes, 1), 9)
        .await
        .read::<ProduceRequest<'_>>()
        .throttle_time_ms
}

async fn wait_for_batches(front: &Front, count: usize) {
    timeout(TIMEOUT, front.fake.until(|state| state.handed.len() == count))
        .await
        .unwrap();
}

#[tokio::test]
async fn ten_connections_without_acknowledgements_share_a_quota_and_lose_nothing() {
    let front = front(Kind::ProducerByteRate, 200_000.0).await;
    let began = Instant::now();
    for _ in 0..10 {
        let mut client = front.client().await;
        for _ in 0..5 {
            client.send(&produce(10_000, 0), 9).await;
        }
    }
    wait_for_batches(&front, 50).await;
    // Of 500 kB, the burst covers 200 kB, and each connection's last request is not waited for.
    assert!(began.elapsed() >= Duration::from_secs(1), "{:?}", began.elapsed());
}

#[tokio::test]
async fn the_response_comes_at_once_and_removing_the_quota_ends_the_pause() {
    let front = front(Kind::ProducerByteRate, 10.0).await;
    let mut client = front.client().await;
    let throttle = timeout(TIMEOUT, produce_throttle(&mut client, 2000)).await.unwrap();
    assert!((170_000..220_000).contains(&throttle), "{throttle}");
    set(&front, Kind::ProducerByteRate, None);
    assert_eq!(timeout(TIMEOUT, produce_throttle(&mut client, 2000)).await, Ok(0));
}

#[tokio::test]
async fn reconnecting_does_not_end_a_pause() {
    let front = front(Kind::ProducerByteRate, 2000.0).await;
    let began = Instant::now();
    produce_throttle(&mut front.client().await, 3000).await;
    produce_throttle(&mut front.client().await, 1).await;
    assert!(began.elapsed() >= Duration::from_millis(500));
}

#[tokio::test]
async fn paused_connections_keep_at_most_a_quarter_of_the_request_memory() {
    let front = front(Kind::ProducerByteRate, 1.0).await;
    produce_throttle(&mut front.client().await, 1000).await;
    let mut clients = [front.client().await, front.client().await];
    for client in &mut clients {
        client.send(&produce(300_000, 1), 9).await;
    }
    // Only one of the two requests fits.
    let (first, _, mut other) =
        futures_util::future::select_all(clients.iter_mut().map(|client| Box::pin(client.receive(9)))).await;
    assert!(first.is_none());
    set(&front, Kind::ProducerByteRate, None);
    assert!(other.remove(0).await.is_some());
}

#[tokio::test]
async fn a_default_quota_spares_the_nodes_own_clients() {
    let front = front(Kind::ProducerByteRate, 1.0).await;
    let (mut near, far) = tokio::io::duplex(1 << 16);
    tokio::spawn(front.server.inside().serve(Box::new(far), Requester::Node));
    let request = encode_request(&produce(1000, 1), 9, 1, None).unwrap().into_bytes();
    near.write_all(&request.repeat(3)).await.unwrap();
    wait_for_batches(&front, 3).await;
}

#[tokio::test]
async fn a_consumer_whose_quota_is_below_its_fetch_size_gets_records() {
    let front = front(Kind::ConsumerByteRate, 100.0).await;
    assert_eq!(produce_throttle(&mut front.client().await, 3000).await, 0);
    let partitions = vec![FetchPartition {
        partition_max_bytes: 1 << 20,
        ..Default::default()
    }];
    let request = FetchRequest {
        min_bytes: 1 << 20,
        topics: vec![FetchTopic {
            topic: "t",
            partitions,
            ..Default::default()
        }],
        ..Default::default()
    };
    let reply = front.call(&request, 12).await;
    let response = reply.read::<FetchRequest<'_>>();
    assert!((20_000..32_000).contains(&response.throttle_time_ms), "{response:?}");
    assert!(response.responses[0].partitions[0].records.as_ref().unwrap().len() > 3000);
    let fetched = front.fake.with(|state| state.fetches.remove(0));
    assert_eq!((fetched.min_bytes, fetched.max_bytes), (100, 100));
}

#[tokio::test]
async fn request_time_is_throttled_for_at_most_a_second() {
    let front = front(Kind::RequestPercentage, 1e-9).await;
    let (mut client, began) = (front.client().await, Instant::now());
    let reply = client.call(&no_topics(), 12).await;
    assert!((1..=1000).contains(&reply.read::<MetadataRequest<'_>>().throttle_time_ms));
    // This version has no throttle time.
    client.call(&no_topics(), 1).await;
    assert!(began.elapsed() >= Duration::from_millis(999));
}

#[tokio::test]
async fn mutations_are_refused_for_new_clients_and_only_delayed_for_old_ones() {
    // The fake controller times out, and a change with an unknown outcome is charged.
    let (tried, refused) = (ErrorCode::RequestTimedOut, ErrorCode::ThrottlingQuotaExceeded);
    for (version, validate_only, second, throttle) in [
        (6, false, refused, 80_000..=89_000),
        (5, false, tried, 180_000..=189_000),
        (6, true, tried, 0..=0),
    ] {
        let front = front(Kind::ControllerMutationRate, 1.0).await;
        let topic = |name| CreatableTopic {
            name,
            num_partitions: 100,
            ..Default::default()
        };
        let request = CreateTopicsRequest {
            topics: vec![topic("a"), topic("b")],
            timeout_ms: 1000,
            validate_only,
        };
        let reply = front.call(&request, version).await;
        let response = reply.read::<CreateTopicsRequest<'_>>();
        let codes: Vec<_> = response.topics.iter().map(|topic| topic.error_code).collect();
        assert_eq!(codes, [tried.code(), second.code()]);
        assert!(throttle.contains(&response.throttle_time_ms), "{response:?}");
    }
}

#[tokio::test]
async fn the_internal_topics_of_streams_groups_count_as_mutations() {
    let front = front(Kind::ControllerMutationRate, 1.0).await;
    front.fake.with(|state| state.world.level(STREAMS_LEVEL));
    // The fake controller times out, and a change with an unknown outcome is charged.
    cause_for(&front, &["a"]).await;
    let detail = ask_for(&front, &["b"]).await;
    assert!(detail.ends_with("controller_mutation_rate is exceeded"), "{detail}");
}

#[tokio::test]
async fn connections_over_the_rate_are_delayed_and_then_closed() {
    let front = front(Kind::ConnectionCreationRate, 2.0).await;
    let began = Instant::now();
    let attempts = (0..30).map(|_| async {
        let mut client = front.client().await;
        client.send(&no_topics(), 12).await;
        client.receive(12).await
    });
    let served = futures_util::future::join_all(attempts).await.iter().flatten().count();
    assert!(
        served >= 3 && served as f64 <= 2.0 + 2.0 * began.elapsed().as_secs_f64(),
        "{served}"
    );
}

#[tokio::test]
async fn filters_select_entities() {
    let front = front(Kind::ProducerByteRate, 1.0).await;
    let pair = Entity {
        user: Some(Name::Exact("u".into())),
        client_id: Some(Name::Default),
        ip: None,
    };
    let record = Record::ClientQuota(pair.record(Kind::ProducerByteRate, Some(2.0)));
    front.fake.with(|state| state.world.apply(record));
    let invalid = ErrorCode::InvalidRequest.code();
    for (components, strict, expected) in [
        (vec![], false, Ok(vec![1.0, 2.0])),
        (vec![], true, Ok(vec![])),
        (vec![("user", 2, None)], true, Ok(vec![1.0])),
        (vec![("user", 1, None)], false, Ok(vec![1.0])),
        (vec![("user", 0, Some("u"))], false, Ok(vec![2.0])),
        (
            vec![("user", 0, Some("u")), ("client-id", 2, None)],
            true,
            Ok(vec![2.0]),
        ),
        (vec![("user", 0, None)], false, Err(invalid)),
        (vec![("user", 3, None)], false, Err(invalid)),
        (vec![("user", 2, None), ("user", 1, None)], false, Err(invalid)),
        (vec![("user", 2, None), ("ip", 2, None)], false, Err(invalid)),
        (
            vec![("group", 2, None)],
            false,
            Err(ErrorCode::UnsupportedVersion.code()),
        ),
    ] {
        let components = components
            .into_iter()
            .map(|(entity_type, match_type, r#match)| ComponentData {
                entity_type,
                match_type,
                r#match,
            });
        let request = DescribeClientQuotasRequest {
            components: components.collect(),
            strict,
        };
        let reply = front.call(&request, 1).await;
        let response = reply.read::<DescribeClientQuotasRequest<'_>>();
        if request.components.iter().any(|component| component.entity_type == "ip") {
            let message = response.error_message.unwrap();
            assert!(message.starts_with("Invalid entity filter"), "{message}");
        }
        let values = response
            .entries
            .map(|entries| entries.iter().map(|entry| entry.values[0].value.0).collect::<Vec<_>>());
        assert_eq!(values.ok_or(response.error_code), expected, "{request:?}");
    }
}
