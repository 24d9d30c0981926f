//! Follower fetching: when the leader redirects a consumer, and when the follower sends the consumer back.

use klamm_types::{ErrorCode, LeaderEpoch, NodeId, Offset};

use super::{ME, Stage, accepted, answered, subscribed};
use crate::{Effect, Event, Isolation, ReadFrom, RequestId, event};

#[test]
fn the_leader_redirects_only_to_in_sync_followers_that_hold_the_offset() {
    let choice = |stage: &Stage, nearby: &[i32], offset| {
        let nearby: Vec<_> = nearby.iter().copied().map(NodeId).collect();
        stage
            .replica
            .preferred_read_replica(&nearby, Offset(offset))
            .map(|node| node.0)
    };
    let mut stage = Stage::with_log(10, 8);
    stage.lead(5);
    assert_eq!(choice(&stage, &[2, 3], 5), None, "no follower has subscribed");
    for (node, start, end) in [(2, 0, 8), (3, 4, 10)] {
        stage.subscribe(node, 1, end, 1);
        stage.acknowledge_from(node, end, start);
    }
    assert_eq!(choice(&stage, &[2, 3], 8), Some(2));
    assert_eq!(choice(&stage, &[2, 3], 9), Some(3));
    assert_eq!(
        choice(&stage, &[3], 3),
        None,
        "the offset is below the follower's log start"
    );
    assert_eq!(choice(&stage, &[1, 2], 5), None, "the leader is in the rack");
    assert_eq!(choice(&stage, &[4], 5), None, "the rack has no replica");
    stage.image(|view| view.isr.retain(|node| node.0 != 2));
    assert_eq!(choice(&stage, &[2], 5), None);
    assert!(!stage.replica.defers_to_leader(Offset(11), ReadFrom::InSyncReplica));
}

#[test]
fn a_stale_follower_sends_its_consumers_back() {
    let check = |stage: &Stage| stage.replica.check_read(LeaderEpoch(5), ReadFrom::InSyncReplica);
    for is_cut_off in [true, false] {
        let mut stage = Stage::with_log(10, 10);
        let (subscription, ..) = subscribed(&stage.follow(2, 5));
        assert_eq!(check(&stage), Err(ErrorCode::NotLeaderOrFollower));
        stage.step(answered(subscription, accepted(10)));
        assert_eq!(check(&stage), Ok(()));
        let defers = |offset| stage.replica.defers_to_leader(Offset(offset), ReadFrom::InSyncReplica);
        assert_eq!([10, 11].map(defers), [false, true]);

        let request = RequestId(7);
        stage.step(Event::ParkFetch(event::ParkFetch {
            request,
            beyond: Offset(10),
            isolation: Isolation::ReadCommitted,
        }));
        let effects = if is_cut_off {
            stage.step(Event::StreamLost {
                leader: NodeId(2),
                subscription,
            })
        } else {
            stage.image(|view| view.isr.retain(|node| *node != ME))
        };
        assert_eq!(effects, [Effect::WakeFetch { request }]);
        assert_eq!(check(&stage), Err(ErrorCode::NotLeaderOrFollower));
    }
}
