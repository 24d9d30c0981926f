//! ShareFetch: checks, disconnects, quotas and leader hints. `klamm-testkit` tests deliveries on whole nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::BoxFuture;
use klamm_broker::access::AccessMode;
use klamm_broker::api::PartitionError;
use klamm_broker::backend::{ShareRequest, ShareResult, SharedRecords, Shares};
use klamm_metadata::access::{Operation, Permission, ResourceType};
use klamm_metadata::feature::SHARE_LEVEL;
use klamm_metadata::quota::Kind;
use klamm_sharing::Acquired;
use klamm_types::{ErrorCode, Offset, TopicId, TopicPartition};
use klamm_wire::ShareFetchRequest;
use klamm_wire::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use tokio::time::timeout;

use crate::client::{Client, Front};
use crate::fake::{Fake, FakeBackend};
use crate::world::{Part, World, hint, partition};

const TIMEOUT: Duration = Duration::from_secs(30);
const ACCEPT: i8 = 1;
const RENEW: i8 = 4;

#[derive(Default)]
pub struct FakeShares {
    requests: Vec<ShareRequest>,
    released: Vec<TopicPartition>,
    extended: Duration,
    /// The records that every fetch acquires.
    records: SharedRecords,
    is_waiting: bool,
}

impl Shares for FakeBackend {
    fn share(&self, request: ShareRequest) -> BoxFuture<'static, Vec<ShareResult>> {
        let fake = self.0.clone();
        fake.with(|state| state.shares.requests.push(request.clone()));
        Box::pin(async move {
            fake.until(|state| !state.shares.is_waiting).await;
            let state = fake.state.lock();
            let results = request.partitions.iter().map(|part| {
                let result = state.errors.get(&part.partition).cloned().map_or(Ok(()), Err);
                ShareResult {
                    partition: part.partition,
                    acknowledged: result.clone(),
                    fetched: result.map(|()| state.shares.records.clone()),
                }
            });
            results.collect()
        })
    }

    fn release_locks(&self, _: &Arc<str>, _: &Arc<str>, partitions: &[TopicPartition]) {
        self.0.with(|state| state.shares.released.extend(partitions));
    }

    fn extend_locks(&self, _: &Arc<str>, _: &Arc<str>, _: &[TopicPartition], pause: Duration) {
        self.0.with(|state| state.shares.extended += pause);
    }

    fn lock_duration(&self, _: &str) -> Duration {
        Duration::from_secs(30)
    }
}

/// Fetches the topics 1 to 3. Returns each partition's fetch error and acknowledgement error.
async fn fetch(
    client: &mut Client,
    member: &str,
    epoch: i32,
    kind: Option<i8>,
) -> Result<Vec<[ErrorCode; 2]>, ErrorCode> {
    let batch = kind.map(|kind| AcknowledgementBatch {
        acknowledge_types: vec![kind],
        ..Default::default()
    });
    let partition = FetchPartition {
        partition_index: 0,
        acknowledgement_batches: batch.into_iter().collect(),
    };
    let topics = (1..=3).map(|id| FetchTopic {
        topic_id: TopicId::from_u128(id).0,
        partitions: vec![partition.clone()],
    });
    let request = ShareFetchRequest {
        group_id: Some("g"),
        member_id: Some(member),
        share_session_epoch: epoch,
        topics: topics.collect(),
        ..Default::default()
    };
    let reply = client.call(&request, 2).await;
    let response = reply.read::<ShareFetchRequest<'_>>();
    let code = |code| ErrorCode::from_code(code).unwrap();
    let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
    match response.error_code {
        0 => Ok(partitions
            .map(|data| [data.error_code, data.acknowledge_error_code].map(code))
            .collect()),
        error => Err(code(error)),
    }
}

#[tokio::test]
async fn sessions_topics_and_renewals_are_checked() {
    use ErrorCode::{
        InvalidRequest, InvalidShareSessionEpoch, None as Fine, ShareSessionLimitReached,
        TopicAuthorizationFailed as Denied, UnknownTopicId as Unknown,
    };
    let mut world = World::three();
    world.level(SHARE_LEVEL);
    world.topic("open", 1, &[Part::of(&[1])]);
    world.topic("secret", 2, &[Part::of(&[1])]);
    for resource in [(ResourceType::Group, "g"), (ResourceType::Topic, "open")] {
        world.rule(Permission::Allow, Operation::Read, resource);
    }
    let front = Front::start_with(Fake::new(world), |settings| {
        settings.access.mode = AccessMode::On;
        settings.share_sessions_max = 1;
    })
    .await;
    let client = &mut front.client().await;
    assert_eq!(fetch(client, "", 0, None).await, Err(InvalidRequest));
    assert_eq!(fetch(client, "a", 0, Some(ACCEPT)).await, Err(InvalidRequest));
    assert_eq!(
        fetch(client, "a", 0, None).await,
        Ok(vec![[Fine, Fine], [Denied, Fine], [Unknown, Fine]])
    );
    assert_eq!(
        fetch(client, "a", 1, None).await,
        Ok(vec![[Denied, Fine], [Unknown, Fine]])
    );
    assert_eq!(fetch(client, "a", 1, None).await, Err(InvalidShareSessionEpoch));
    assert_eq!(
        fetch(client, "a", 2, Some(RENEW)).await,
        Ok(vec![[Fine, InvalidRequest], [Denied; 2], [Unknown; 2]])
    );
    assert_eq!(fetch(client, "b", 0, None).await, Err(ShareSessionLimitReached));
    assert_eq!(
        fetch(client, "a", -1, Some(ACCEPT)).await,
        Ok(vec![[Fine, Fine], [Fine, Denied], [Fine, Unknown]])
    );
    assert!(fetch(client, "b", 0, None).await.is_ok());
}

/// A topic whose fetches acquire one record of 5,000 bytes.
async fn front(level: u32) -> Front {
    let mut world = World::three();
    world.level(level);
    world.topic("t", 1, &[Part::of(&[1, 2])]);
    let front = Front::start_with(Fake::new(world), |settings| {
        settings.access.mode = AccessMode::On;
        settings.access.everyone_if_no_rule = true;
    })
    .await;
    let records = SharedRecords {
        last_attempt_waits: false,
        records: vec![vec![0; 5000].into()],
        acquired: vec![Acquired {
            offsets: Offset(0)..Offset(1),
            delivery_count: 1,
        }],
    };
    front.fake.with(|state| state.shares.records = records);
    front
}

fn request(share_session_epoch: i32) -> ShareFetchRequest<'static> {
    let topic = FetchTopic {
        topic_id: partition(0).topic.0,
        partitions: vec![FetchPartition::default()],
    };
    ShareFetchRequest {
        group_id: Some("g"),
        member_id: Some("a"),
        share_session_epoch,
        max_records: 10,
        topics: vec![topic],
        ..Default::default()
    }
}

async fn waiting_client(front: &Front) -> Client {
    front.fake.with(|state| state.shares.is_waiting = true);
    let mut client = front.client().await;
    client.send(&request(0), 2).await;
    timeout(TIMEOUT, front.fake.until(|state| !state.shares.requests.is_empty()))
        .await
        .unwrap();
    client
}

#[tokio::test]
async fn no_session_opens_before_the_upgrade() {
    let reply = front(SHARE_LEVEL - 1).await.call(&request(0), 2).await;
    let response = reply.read::<ShareFetchRequest<'_>>();
    assert_eq!(response.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(response.error_message.unwrap().contains("klamm cluster upgrade"));
}

#[tokio::test]
async fn a_closed_or_reset_connection_releases_its_locks_while_fetches_wait() {
    for linger in [None, Some(Duration::ZERO)] {
        let front = front(SHARE_LEVEL).await;
        let mut client = waiting_client(&front).await;
        client.send(&request(1), 2).await;
        socket2::SockRef::from(&client.stream).set_linger(linger).unwrap();
        drop(client);
        let released = front.fake.until(|state| state.shares.released == [partition(0)]);
        assert_eq!(timeout(TIMEOUT, released).await, Ok(()), "linger {linger:?}");
    }
}

#[tokio::test]
async fn a_byte_quota_withholds_records_but_not_acknowledgements() {
    let front = front(SHARE_LEVEL).await;
    crate::quotas::set(&front, Kind::ConsumerByteRate, Some(10.0));
    let mut client = front.client().await;
    let reply = client.call(&request(0), 2).await;
    let response = reply.read::<ShareFetchRequest<'_>>();
    let data = &response.responses[0].partitions[0];
    assert_eq!((response.throttle_time_ms, data.records.len()), (0, 5000));
    let acknowledged = timeout(TIMEOUT, fetch(&mut client, "a", 1, Some(ACCEPT))).await;
    assert_eq!(acknowledged.unwrap().unwrap()[0], [ErrorCode::None; 2]);
    client.call(&request(2), 2).await;
    // A new connection inherits the debt, and a new quota ends it.
    let mut client = front.client().await;
    client.call(&request(0), 2).await;
    crate::quotas::set(&front, Kind::ConsumerByteRate, Some(20.0));
    client.call(&request(1), 2).await;
    let requests = front.fake.with(|state| state.shares.requests.clone());
    let limits = requests
        .iter()
        .map(|request| (request.limits.max_records, request.limits.max_bytes));
    assert_eq!(Vec::from_iter(limits), [(10, 10), (0, 0), (0, 0), (0, 0), (10, 20)]);
}

#[tokio::test]
async fn a_time_quota_pauses_only_excess_requests_and_extends_the_locks() {
    let front = front(SHARE_LEVEL).await;
    crate::quotas::set(&front, Kind::RequestPercentage, Some(0.000_001));
    let (mut client, mut paused) = (front.client().await, Vec::new());
    for epoch in 0..5 {
        let reply = client.call(&request(epoch), 2).await;
        paused.push(reply.read::<ShareFetchRequest<'_>>().throttle_time_ms > 0);
        front.fake.with(|state| state.shares.records = SharedRecords::default());
    }
    assert_eq!(paused, [false, false, false, false, true]);
    let extended = front.fake.until(|state| !state.shares.extended.is_zero());
    assert_eq!(timeout(TIMEOUT, extended).await, Ok(()));
}

#[tokio::test]
async fn a_permission_withdrawn_during_the_wait_releases_the_records() {
    let front = front(SHARE_LEVEL).await;
    let mut client = waiting_client(&front).await;
    front.fake.with(|state| {
        state
            .world
            .rule(Permission::Deny, Operation::Read, (ResourceType::Topic, "t"));
        state.shares.is_waiting = false;
    });
    let reply = client.receive(2).await.unwrap();
    let response = reply.read::<ShareFetchRequest<'_>>();
    let data = &response.responses[0].partitions[0];
    assert_eq!(
        (data.error_code, data.records.len()),
        (ErrorCode::TopicAuthorizationFailed.code(), 0)
    );
    assert_eq!(front.fake.with(|state| state.shares.released.clone()), [partition(0)]);
}

#[tokio::test]
async fn a_deposed_leader_waits_until_it_can_name_its_successor() {
    let front = front(SHARE_LEVEL).await;
    let deposed = PartitionError {
        leader: Some(hint(1, 5)),
        ..ErrorCode::NotLeaderOrFollower.into()
    };
    front.fake.with(|state| state.errors.insert(partition(0), deposed));
    let mut client = front.client().await;
    client.send(&request(0), 1).await;
    timeout(TIMEOUT, front.fake.until(|state| state.image_awaited))
        .await
        .unwrap();
    front.fake.with(|state| state.world.elect(partition(0), 2));
    let reply = client.receive(1).await.unwrap();
    let response = reply.read::<ShareFetchRequest<'_>>();
    let leader = &response.responses[0].partitions[0].current_leader;
    assert_eq!(
        (leader.leader_id, leader.leader_epoch, response.node_endpoints[0].host),
        (2, 6, "h2")
    );
}
