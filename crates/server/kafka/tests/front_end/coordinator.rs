//! FindCoordinator in a new cluster.

use klamm_types::NodeId;
use klamm_wire::FindCoordinatorRequest;

use crate::group_offsets::front;
use crate::world::Part;

#[tokio::test]
async fn the_first_lookup_waits_for_the_internal_topic() {
    let front = front([]).await;
    let mut client = front.client().await;
    let ask = FindCoordinatorRequest {
        key: "g",
        ..Default::default()
    };
    client.send(&ask, 3).await;
    front.fake.until(|state| state.image_awaited).await;
    front.fake.with(|state| {
        state.coordinators.insert("g".to_owned(), NodeId(2));
        state.world.topic("__consumer_offsets", 77, &[Part::of(&[2])]);
    });
    let found = client.receive(3).await.unwrap();
    assert_eq!(found.read::<FindCoordinatorRequest<'_>>().node_id, 2);
}
