//! The checks that ShareFetch passes before it reaches the broker. `klamm-testkit` tests deliveries on whole nodes.

use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{BoxFuture, FutureExt};
use klamm_broker::backend::{ShareRequest, ShareResult, SharedRecords, Shares};
use klamm_kafka::AccessMode;
use klamm_metadata::access::{Operation, Permission, ResourceType};
use klamm_metadata::feature::SHARE_LEVEL;
use klamm_types::{ErrorCode, TopicId, TopicPartition};
use klamm_wire::ShareFetchRequest;
use klamm_wire::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};

use crate::client::{Client, Front};
use crate::fake::{Fake, FakeBackend};
use crate::world::{Part, World};

const ACCEPT: i8 = 1;
const RENEW: i8 = 4;

/// Confirms every acknowledgement, and has no records.
impl Shares for FakeBackend {
    fn share(&self, request: ShareRequest) -> BoxFuture<'static, Vec<ShareResult>> {
        let results = request.partitions.iter().map(|part| ShareResult {
            partition: part.partition,
            acknowledged: Ok(()),
            fetched: Ok(SharedRecords::default()),
        });
        std::future::ready(results.collect()).boxed()
    }

    fn release_locks(&self, _: &Arc<str>, _: &Arc<str>, _: &[TopicPartition]) {}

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
