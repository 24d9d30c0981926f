//! Founding, writing, dying, restarting, and the fast election.

use std::time::{Duration, Instant};

use klamm_types::{ClusterId, NodeId};
use openraft::raft::TransferLeaderRequest;

use super::harness::{Cluster, LIMIT, free_address};
use crate::quorum::election;

#[test]
fn a_quorum_outlives_its_leaders() {
    let started = Instant::now();
    let mut cluster = Cluster::started(3);
    println!("founded in {:?}", started.elapsed());
    let mut broker = 10;
    for _ in 0..5 {
        let leader = cluster.wait_for_leader();
        cluster.write(broker);
        let killed = Instant::now();
        cluster.kill(leader);
        let index = cluster.write(broker + 1);
        println!("leader {leader} killed; written again after {:?}", killed.elapsed());
        cluster.start(leader, None);
        cluster.wait_for_applied(leader, index);
        broker += 2;
    }
    let images: Vec<_> = cluster
        .alive()
        .into_iter()
        .map(|id| cluster.controller(id).image())
        .collect();
    assert_eq!(images[0].brokers().len(), 10);
    assert_eq!(
        images[0].brokers().keys().collect::<Vec<_>>(),
        images[1].brokers().keys().collect::<Vec<_>>()
    );
}

#[test]
fn a_leader_that_stops_in_order_hands_over() {
    let mut cluster = Cluster::started(3);
    let leader = cluster.wait_for_leader();
    cluster.write(10);
    let stopped = Instant::now();
    cluster.stop(leader);
    let next = cluster.wait_for_leader();
    assert_ne!(next, leader);
    cluster.write(11);
    println!("handed over and written after {:?}", stopped.elapsed());
}

#[test]
fn everything_is_there_after_all_were_killed() {
    let mut cluster = Cluster::started(3);
    let index = cluster.write(10);
    let cluster_id = cluster.running(NodeId(1)).cluster_id;
    for id in cluster.alive() {
        cluster.kill(id);
    }
    cluster.start_all();
    cluster.wait_for_leader();
    for id in cluster.alive() {
        cluster.wait_for_applied(id, index);
        assert!(cluster.controller(id).image().broker(NodeId(10)).is_some());
        assert_eq!(cluster.running(id).cluster_id, cluster_id);
    }
}

#[test]
fn no_quorum_is_founded_where_stores_are_lost() {
    let mut cluster = Cluster::started(3);
    cluster.write(10);
    for id in cluster.alive() {
        cluster.kill(id);
        std::fs::remove_file(cluster.nodes[&id].folder.path().join("raft/db")).unwrap();
    }
    // The second time no store is damaged any more, but the nodes remember that one was lost.
    for _ in 0..2 {
        cluster.start_all();
        let node = cluster.controller(NodeId(1)).node.clone();
        let founded = cluster.on(NodeId(1), async move {
            // A quorum is founded within a tenth of this.
            tokio::time::timeout(Duration::from_millis(1_300), node.wait_running()).await
        });
        assert!(founded.is_err(), "an empty quorum was founded");
        assert!(cluster.controller(NodeId(3)).node.has_lost_its_store());
        cluster.alive().into_iter().for_each(|id| cluster.kill(id));
    }
}

#[test]
fn a_quorum_of_one_founds_itself() {
    let mut cluster = Cluster::new(1);
    cluster.start(NodeId(1), Some(ClusterId::from_u128(77)));
    cluster.wait_for_leader();
    let index = cluster.write(10);
    assert_eq!(cluster.running(NodeId(1)).cluster_id, ClusterId::from_u128(77));
    // No other member answers it, and it must go on acting as the controller.
    let mut acting = cluster.controller(NodeId(1)).node.acting.subscribe();
    cluster.on(NodeId(1), async move {
        let stopped = tokio::time::timeout(Duration::from_millis(1_300), acting.wait_for(Option::is_none));
        assert!(stopped.await.is_err(), "it stopped acting");
    });
    cluster.write(11);
    cluster.kill(NodeId(1));
    cluster.start(NodeId(1), None);
    cluster.wait_for_leader();
    cluster.wait_for_applied(NodeId(1), index);
}

#[test]
fn a_lost_quorum_is_rebuilt_from_a_snapshot_and_the_log_after_it() {
    let mut cluster = Cluster::started(3);
    let survivor = NodeId(2);
    let index = cluster.write(10);
    cluster.wait_for_applied(survivor, index);
    let raft = cluster.running(survivor).raft;
    cluster.on(survivor, async move { raft.trigger().snapshot().await.unwrap() });
    cluster.wait_for_metrics(survivor, "a snapshot is made", |metrics| metrics.snapshot.is_some());
    let after_snapshot = cluster.write(12);
    cluster.wait_for_applied(survivor, after_snapshot);
    let old = cluster.running(survivor);
    for id in cluster.alive() {
        cluster.kill(id);
    }
    let node = &cluster.nodes[&survivor];
    let plan = crate::recover::plan(node.folder.path(), survivor, &node.address).unwrap();
    assert_eq!(plan.cluster_id, old.cluster_id);
    assert!(
        plan.source
            .snapshot
            .as_ref()
            .is_some_and(|(_, last)| (index..after_snapshot).contains(last))
    );
    assert!(plan.source.last_index >= after_snapshot, "{plan}");
    plan.perform().unwrap();
    cluster.start(survivor, None);
    assert_eq!(cluster.wait_for_leader(), survivor);
    for broker in [10, 12] {
        assert!(cluster.controller(survivor).image().broker(NodeId(broker)).is_some());
    }
    let later = cluster.write(11);
    assert!(later > index + 1000, "entry {later} after entry {index}");
    // The others join with empty folders.
    cluster.wipe(NodeId(1));
    cluster.start(NodeId(1), None);
    cluster.wait_for_applied(NodeId(1), later);
}

/// The log still has its first entry, so the snapshot is not needed. One that another version wrote is not damaged.
#[test]
fn a_damaged_snapshot_does_not_keep_a_quorum_from_being_rebuilt() {
    let mut cluster = Cluster::started(1);
    let id = NodeId(1);
    let index = cluster.write(10);
    cluster.kill(id);
    let node = &cluster.nodes[&id];
    let snapshot = node.folder.path().join(crate::raft::snapshot::SNAPSHOT_FILE);
    let plan = || crate::recover::plan(node.folder.path(), id, &node.address);
    let mut later_version = crate::store::codec::seal(b"snapshot");
    later_version[0] += 1;
    std::fs::write(&snapshot, later_version).unwrap();
    assert!(matches!(plan(), Err(crate::recover::RecoverError::Unreadable(_))));
    std::fs::write(&snapshot, b"garbage").unwrap();
    let plan = plan().unwrap();
    assert_eq!(plan.source.snapshot, None);
    assert!(plan.source.last_index >= index, "{plan}");
    plan.perform().unwrap();
    cluster.start(id, None);
    cluster.wait_for_leader();
    assert!(cluster.controller(id).image().broker(NodeId(10)).is_some());
}

#[test]
fn brokers_are_told_apart_from_strangers() {
    let cluster = Cluster::started(1);
    let identity = klamm_transport::NodeIdentity::new(
        NodeId(5),
        klamm_types::Incarnation::from_u128(1),
        Some(ClusterId::from_u128(4)),
    );
    let _runtime = cluster.runtime.enter();
    let client =
        crate::ControllerClient::new(cluster.addresses.clone(), identity, klamm_transport::Dialer::default()).unwrap();
    let request = super::harness::registration(5, 1, "127.0.0.1:1");
    let refused = cluster.runtime.block_on(client.submit(request, LIMIT));
    assert!(matches!(refused, Err(crate::SubmitError::Refused(_))), "{refused:?}");
}

/// The leader cannot reach `lagging`, writes an entry, and dies. The other survivor must lead.
fn the_survivor_with_the_log_leads(leader: i32, lagging: i32) {
    let (leader, lagging) = (NodeId(leader), NodeId(lagging));
    let survivor = NodeId(6 - leader.0 - lagging.0);
    let mut cluster = Cluster::new(3);
    cluster.wrong.insert((leader, lagging), free_address());
    cluster.start_all();
    // The lagging node hears no leader, so on a busy machine it can bring about an election, and then catches up.
    let lags = (20..30).any(|broker| {
        cluster.make_leader(leader);
        let index = cluster.write(broker);
        cluster.wait_for_applied(survivor, index);
        *cluster.controller(lagging).node.feed.watch().borrow() < index
    });
    assert!(lags, "node {lagging} got every entry");
    let killed = Instant::now();
    cluster.kill(leader);
    assert_eq!(cluster.wait_for_leader(), survivor);
    let index = cluster.write(11);
    println!(
        "leader {leader} killed, {lagging} lagging: written after {:?}",
        killed.elapsed()
    );
    cluster.wait_for_applied(lagging, index);
}

#[test]
fn a_lagging_survivor_with_the_lower_id_does_not_lead() {
    the_survivor_with_the_log_leads(2, 1);
}

#[test]
fn a_lagging_survivor_with_the_higher_id_does_not_lead() {
    the_survivor_with_the_log_leads(2, 3);
}

/// The leader's own calls still pass, so Raft alone would never replace it.
#[test]
fn a_leader_that_no_follower_can_reach_steps_down() {
    let (mut cluster, leader, index) = Cluster::with_entry();
    let silent = std::net::TcpListener::bind(free_address()).unwrap();
    let followers: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    for &id in &followers {
        cluster
            .wrong
            .insert((id, leader), silent.local_addr().unwrap().to_string());
        cluster.kill(id);
        cluster.start(id, None);
        cluster.wait_for_applied(id, index);
    }
    let old = cluster.running(leader).raft_id;
    cluster.wait_for_metrics(followers[0], "another node leads", |metrics| {
        metrics.current_leader.is_some_and(|id| id != old)
    });
    let mut acting = cluster.controller(leader).node.acting.subscribe();
    cluster.on(leader, async move {
        assert!(acting.wait_for(Option::is_none).await.is_ok())
    });
    assert!(cluster.write(11) > index);
}

#[test]
fn a_living_leader_survives_rumours() {
    let cluster = Cluster::started(3);
    let leader = cluster.wait_for_leader();
    let led = cluster.running(leader);
    let vote = led.leadership();
    let followers: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    // Every follower is told repeatedly that the leader is dead. Each checks for itself.
    for _ in 0..20 {
        for id in &followers {
            cluster.controller(*id).node.hints.try_send(led.raft_id).ok();
        }
    }
    // One follower is made to believe it, and campaigns. The other's lease holds.
    let deceived = cluster.running(followers[0]);
    let dead = led.raft_id;
    cluster.on(followers[0], async move {
        let old = deceived.raft.with_raft_state(|state| *state.vote_ref()).await.unwrap();
        let last = election::last_flushed(&deceived.raft);
        let request = TransferLeaderRequest::new(old, dead, last);
        deceived.raft.handle_transfer_leader(request).await.unwrap().unwrap();
        for _ in 0..5 {
            deceived.raft.trigger().elect(true).await.unwrap();
        }
    });
    let index = cluster.write(10);
    for id in &followers {
        cluster.wait_for_applied(*id, index);
    }
    assert_eq!(cluster.running(leader).leadership(), vote, "the leader was deposed");
}

#[test]
fn a_leader_without_a_majority_stops_acting_until_it_has_one() {
    let (mut cluster, leader, index) = Cluster::with_entry();
    let followers: Vec<NodeId> = cluster.alive().into_iter().filter(|id| *id != leader).collect();
    for id in &followers {
        cluster.kill(*id);
    }
    let mut acting = cluster.controller(leader).node.acting.subscribe();
    cluster.on(leader, async move {
        assert!(acting.wait_for(Option::is_none).await.is_ok())
    });
    for id in &followers {
        cluster.start(*id, None);
    }
    cluster.wait_for_leader();
    assert!(cluster.write(11) > index);
}

#[test]
fn metadata_is_followed_from_survivors() {
    let (mut cluster, leader, first) = Cluster::with_entry();
    let client = cluster.client();
    let mut follower = {
        let _runtime = cluster.runtime.enter();
        client.follow_metadata(0)
    };
    cluster.kill(leader);
    let second = cluster.write(11);
    let mut seen = Vec::new();
    cluster.runtime.block_on(async {
        while seen.last().is_none_or(|index| *index < second) {
            let next = tokio::time::timeout(LIMIT, follower.next()).await;
            match next.unwrap().expect("the stream goes on") {
                crate::MetadataEvent::Snapshot(image) => seen.push(image.applied_index()),
                crate::MetadataEvent::Batch { index, .. } => seen.push(index),
                crate::MetadataEvent::Committed { .. } => {}
            }
        }
    });
    assert!(seen.is_sorted() && seen.contains(&first), "{seen:?}");
}
