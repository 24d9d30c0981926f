//! The metadata level that share groups need, and their lag.

use klamm_broker::api::topic_partition;
use klamm_broker::backend::ShareActivity;
use klamm_coordinator::Reply;
use klamm_coordinator::share::{Progress, Response};
use klamm_metadata::feature::SHARE_LEVEL;
use klamm_sharing::{DeliveryState, RecordState, StateRange};
use klamm_types::{ErrorCode, LeaderEpoch, Offset, TopicId, TopicPartition};
use klamm_wire::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup;
use klamm_wire::{AlterShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest, ShareGroupHeartbeatRequest};

use crate::group_offsets::front;

/// The fake leaders' answer. Only partition 0 has a leader.
pub fn activity(key: TopicPartition) -> (TopicPartition, Result<ShareActivity, ErrorCode>) {
    let activity = ShareActivity {
        log_start: Offset(22),
        end: Offset(100),
        in_flight: 3,
        redeliveries: 2,
        ..ShareActivity::default()
    };
    (
        key,
        (key.partition.0 == 0)
            .then_some(activity)
            .ok_or(ErrorCode::LeaderNotAvailable),
    )
}

#[tokio::test]
async fn no_share_group_is_created_before_the_upgrade() {
    let front = front([]).await;
    front.fake.with(|state| state.world.level(SHARE_LEVEL - 1));
    let join = ShareGroupHeartbeatRequest {
        group_id: "g",
        member_id: "m",
        subscribed_topic_names: Some(vec!["t"]),
        ..Default::default()
    };
    let reply = front.call(&join, 1).await;
    let refused = reply.read::<ShareGroupHeartbeatRequest<'_>>();
    assert_eq!(refused.error_code, ErrorCode::UnsupportedVersion.code());
    assert!(refused.error_message.unwrap().contains("klamm cluster upgrade"));
    let alter = AlterShareGroupOffsetsRequest {
        group_id: "g",
        topics: Vec::new(),
    };
    let reply = front.call(&alter, 0).await;
    assert_eq!(
        reply.read::<AlterShareGroupOffsetsRequest<'_>>().error_code,
        refused.error_code
    );
    assert!(front.fake.with(|state| state.calls.is_empty()));
}

#[tokio::test]
async fn lag_omits_finished_and_deleted_records_and_needs_a_leader() {
    let progress = Some(Progress {
        state: DeliveryState {
            start: Offset(10),
            written_in: LeaderEpoch(1),
            ranges: vec![StateRange {
                offsets: Offset(20)..Offset(25),
                state: RecordState::Finished,
                delivery_count: 0,
            }],
        },
        leader_epoch: LeaderEpoch(1),
    });
    let keys = (0..).map(|number| topic_partition(TopicId::from_u128(20), number));
    let stored = Response::Offsets(keys.zip([progress.clone(), progress, None]).collect());
    let front = front([Ok(Reply::Share(Box::new(Ok(stored))))]).await;
    front.fake.with(|state| state.world.level(SHARE_LEVEL));
    let groups = vec![
        DescribeShareGroupOffsetsRequestGroup {
            group_id: "g",
            topics: None
        };
        2
    ];
    let reply = front.call(&DescribeShareGroupOffsetsRequest { groups }, 1).await;
    let groups = reply.read::<DescribeShareGroupOffsetsRequest<'_>>().groups;
    assert_eq!(groups.len(), 1, "a repeated group is described once");
    let partitions = groups[0].topics[0].partitions.iter();
    let stalls = partitions.clone().map(|one| one.stall);
    assert_eq!(
        Vec::from_iter(stalls),
        [None, Some("the partition has no leader"), None]
    );
    let seen = partitions.map(|one| {
        (
            one.start_offset,
            one.lag,
            one.in_flight_count,
            one.redelivery_count,
            one.error_code,
        )
    });
    assert_eq!(
        Vec::from_iter(seen),
        [(22, 75, 3, 2, 0), (10, -1, -1, -1, 5), (-1, -1, -1, -1, 0)]
    );
}
