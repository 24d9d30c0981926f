//! Fetch sessions, over connections: what is asked for is remembered, and only news are answered.

use klamm_kafka::Settings;
use klamm_types::{ErrorCode, Uuid};
use klamm_wire::FetchRequest;
use klamm_wire::fetch_request::ForgottenTopic;

use crate::client::{Front, Reply, settings};
use crate::fake::Fake;
use crate::fetch::{asked, fetch_of};
use crate::produce::{batch, produce_of};
use crate::world::{Part, World};

const VERSION: i16 = 12;

async fn front(settings: Settings) -> Front {
    let mut world = World::three();
    world.topic("t", 1, &[Part::of(&[1]), Part::of(&[1]), Part::of(&[1])]);
    Front::start_with(Fake::new(world), |set| *set = settings).await
}

/// A full request for the three partitions of the topic, each from its start.
fn full(session_id: i32) -> FetchRequest<'static> {
    let mut request = fetch_of("t", 0, 0);
    request.topics[0].partitions.extend([asked(1, 0), asked(2, 0)]);
    (request.session_id, request.session_epoch) = (session_id, 0);
    request
}

fn incremental(session_id: i32, session_epoch: i32) -> FetchRequest<'static> {
    FetchRequest {
        topics: Vec::new(),
        session_id,
        session_epoch,
        ..full(0)
    }
}

/// The error code and session id of a response, and each of its partitions with its high watermark.
fn told(reply: &Reply) -> (i16, i32, Vec<(i32, i64)>) {
    let response = reply.read::<FetchRequest<'_>>();
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    let partitions = partitions.map(|partition| (partition.partition_index, partition.high_watermark));
    (response.error_code, response.session_id, partitions.collect())
}

#[tokio::test]
async fn a_response_tells_only_news() {
    let front = front(settings()).await;
    let (error, id, partitions) = told(&front.call(&full(0), VERSION).await);
    assert_eq!((error, partitions), (0, vec![(0, 0), (1, 0), (2, 0)]));
    assert!(id > 0);

    // Each request comes over another connection.
    assert_eq!(told(&front.call(&incremental(id, 1), VERSION).await), (0, id, vec![]));
    front.call(&produce_of("t", 1, batch(b"v"), -1), 9).await;
    let found = front.call(&incremental(id, 2), VERSION).await;
    assert_eq!(told(&found), (0, id, vec![(1, 1)]));

    // The consumer goes on behind the record, and drops a partition.
    let mut request = incremental(id, 3);
    request.topics = fetch_of("t", 1, 1).topics;
    request.forgotten_topics_data = vec![ForgottenTopic {
        topic: "t",
        topic_id: Uuid::ZERO,
        partitions: vec![2],
    }];
    assert_eq!(told(&front.call(&request, VERSION).await), (0, id, vec![]));
    let read = front
        .fake
        .with(|state| state.fetches.last().unwrap().partitions.clone());
    let read: Vec<_> = read
        .iter()
        .map(|part| (part.partition.partition.0, part.fetch_offset.0))
        .collect();
    assert_eq!(read, [(0, 0), (1, 1)]);

    // Errors are told each time.
    let partition = klamm_broker::api::topic_partition(klamm_types::TopicId::from_u128(1), 0);
    let error = ErrorCode::NotLeaderOrFollower.into();
    front.fake.with(|state| state.errors.insert(partition, error));
    for epoch in [4, 5] {
        let reply = front.call(&incremental(id, epoch), VERSION).await;
        assert_eq!(told(&reply), (0, id, vec![(0, -1)]));
    }
}

#[tokio::test]
async fn a_wrong_session_is_refused_and_a_full_request_begins_anew() {
    let front = front(settings()).await;
    let (_, id, _) = told(&front.call(&full(0), VERSION).await);
    for (id, epoch, version, code) in [
        (0, 1, VERSION, 70),
        (id ^ 1, 1, VERSION, 70),
        (id, 7, VERSION, 71),
        (id, 1, 13, 106),
    ] {
        let reply = front.call(&incremental(id, epoch), version).await;
        assert_eq!(told(&reply), (code, 0, vec![]), "{id} {epoch} {version}");
    }
    let (error, next, partitions) = told(&front.call(&full(id), VERSION).await);
    assert_eq!((error, partitions.len()), (0, 3));
    assert_ne!(next, 0);
    assert_eq!(told(&front.call(&incremental(id, 1), VERSION).await), (70, 0, vec![]));

    // The last request of a Java consumer ends its session and lists no partitions. It is answered at once.
    let mut last = incremental(next, -1);
    last.max_wait_ms = 60_000;
    assert_eq!(told(&front.call(&last, VERSION).await), (0, 0, vec![]));
    assert_eq!(told(&front.call(&incremental(next, 1), VERSION).await), (70, 0, vec![]));
}

#[tokio::test]
async fn without_room_for_sessions_every_request_lists_everything() {
    let none = Settings {
        fetch_sessions_max: 0,
        ..settings()
    };
    let front = front(none).await;
    for _ in 0..2 {
        let (error, id, partitions) = told(&front.call(&full(0), VERSION).await);
        assert_eq!((error, id, partitions.len()), (0, 0, 3));
    }
}
