//! Controllers whose disks are old copies of themselves.

use std::time::{Duration, Instant};

use bytes::Bytes;
use futures_util::FutureExt;
use klamm_proto::quorum::v1::HelloRequest;
use klamm_transport::Dialer;
use klamm_types::{Incarnation, NodeId};
use tempfile::TempDir;

use super::harness::{Cluster, LIMIT};
use crate::peers::client;
use crate::quorum::fork;
use crate::quorum::voters::matched;
use crate::raft::convert::log_id_to_wire;
use crate::store::Identity;
use crate::store::identity::StoreAge;

/// The node was started again on an old copy, or on an empty disk. It must come back as a new member, and its vote must
/// count.
pub fn joins_again(cluster: &mut Cluster, id: NodeId, old: u64, index: u64) {
    cluster.wait_for_applied(id, index);
    let new = cluster.running(id).raft_id;
    assert!(new > old, "Raft id {new} after {old}");
    let leader = cluster.wait_for_leader();
    cluster.wait_for_metrics(leader, "the fresh store takes its place", |metrics| {
        let voters: Vec<u64> = metrics.membership_config.voter_ids().collect();
        metrics.membership_config.get_joint_config().len() == 1 && voters.contains(&new) && !voters.contains(&old)
    });
    assert!(cluster.controller(id).image().broker(NodeId(10)).is_some());
    cluster.kill(cluster.other_than(&[leader, id]));
    let index = cluster.write(20);
    cluster.wait_for_applied(id, index);
}

/// Node 1 leads. Node 3 is stopped, and a copy of its disk is kept.
fn with_copy_of_follower() -> (Cluster, NodeId, TempDir) {
    let (mut cluster, id) = (Cluster::started(3), NodeId(3));
    cluster.make_leader(NodeId(1));
    cluster.stop(id);
    let kept = cluster.keep(id);
    (cluster, id, kept)
}

/// Starts the node, and returns its Raft id once it runs.
fn started(cluster: &mut Cluster, id: NodeId) -> u64 {
    cluster.start(id, None);
    cluster.running(id).raft_id
}

/// Lets the node run on, kills it, and starts it again on the copy. Returns its old Raft id, and the index of an entry
/// that it had applied.
fn goes_back(cluster: &mut Cluster, id: NodeId, kept: TempDir) -> (u64, u64) {
    let old = started(cluster, id);
    let index = cluster.write(10);
    cluster.wait_for_applied(id, index);
    cluster.kill(id);
    cluster.start_from(id, kept);
    (old, index)
}

#[test]
fn a_follower_on_an_old_copy_joins_again() {
    let (mut cluster, id, kept) = with_copy_of_follower();
    let (old, index) = goes_back(&mut cluster, id, kept);
    joins_again(&mut cluster, id, old, index);
}

#[test]
fn a_former_leader_on_an_old_copy_joins_again() {
    let mut cluster = Cluster::started(3);
    let id = NodeId(1);
    cluster.stop(id);
    let kept = cluster.keep(id);
    let old = started(&mut cluster, id);
    cluster.make_leader(id);
    let index = cluster.write(10);
    cluster.kill(id);
    cluster.wait_for_leader();
    cluster.start_from(id, kept);
    joins_again(&mut cluster, id, old, index);
}

/// A copy made while the store ran can have the age at which the store was last seen. It is still recognized, by the
/// entries that the store had acknowledged.
#[test]
fn a_copy_of_the_same_age_is_known_by_the_entries_it_lacks() {
    let (mut cluster, id, kept) = with_copy_of_follower();
    let mut identity = Identity::read(kept.path()).unwrap().unwrap();
    identity.age += 1_000;
    identity.write(kept.path()).unwrap();
    let old = started(&mut cluster, id);
    let index = cluster.write(10);
    cluster.wait_for_metrics(NodeId(1), "the entry is acknowledged", |metrics| {
        matched(metrics, old).is_some_and(|id| id.index >= index)
    });
    cluster.kill(id);
    cluster.start_from(id, kept);
    joins_again(&mut cluster, id, old, index);
}

/// Only node 1 and the original store of node 3 have the entry. Nodes 2 and 3 are a majority, but must not act as one.
#[test]
fn an_old_copy_is_no_majority_with_a_voter_that_lacks_the_entry() {
    let mut cluster = Cluster::started(3);
    let (holder, behind, id) = (NodeId(1), NodeId(2), NodeId(3));
    cluster.stop(id);
    let kept = cluster.keep(id);
    let old = started(&mut cluster, id);
    cluster.make_leader(holder);
    let start = cluster.write(9);
    cluster.wait_for_applied(id, start);
    cluster.wait_for_applied(behind, start);
    cluster.kill(behind);
    let index = cluster.write(10);
    cluster.kill(holder);
    cluster.kill(id);
    cluster.restore(id, kept);
    cluster.start(behind, None);
    cluster.start(id, None);
    let until = Instant::now() + LIMIT;
    while !cluster.controller(id).node.has_lost_its_store() {
        assert!(Instant::now() < until, "the old copy is not known for what it is");
        let node = cluster.controller(id).node.clone();
        let takes_part = cluster.on(id, async move {
            let pause = Duration::from_millis(2);
            tokio::time::timeout(pause, node.wait_running()).await.is_ok()
        });
        assert!(!takes_part, "the old copy takes part");
    }
    for alive in [behind, id] {
        assert!(cluster.controller(alive).node.acting.borrow().is_none());
    }
    cluster.start(holder, None);
    joins_again(&mut cluster, id, old, index);
}

/// As above, but the copy is too young to be detected, and the holder of the entry restarts with the others.
#[test]
fn an_undetected_copy_elects_no_voter_that_lacks_a_committed_entry() {
    let (mut cluster, id, kept) = with_copy_of_follower();
    let (holder, behind) = (NodeId(1), NodeId(2));
    let mut identity = Identity::read(kept.path()).unwrap().unwrap();
    identity.age += 1_000;
    identity.write(kept.path()).unwrap();
    started(&mut cluster, id);
    let start = cluster.write(9);
    cluster.wait_for_applied(id, start);
    cluster.wait_for_applied(behind, start);
    cluster.kill(behind);
    cluster.write(10);
    // The sync of this entry also stores that the first one is committed.
    let index = cluster.write(11);
    cluster.wait_for_applied(holder, index);
    cluster.kill(id);
    cluster.kill(holder);
    cluster.restore(id, kept);
    cluster.start_all();
    cluster.running(id);
    let candidate = cluster.running(behind);
    cluster.on(behind, candidate.raft.trigger().elect(false)).unwrap();
    let leader = cluster.wait_for_leader();
    assert!(cluster.controller(leader).image().broker(NodeId(10)).is_some());
}

/// The copy looks like a fresh store and asks to join. The quorum knows its store id, and gives it the Raft id that the
/// store was given later.
#[test]
fn a_copy_made_before_anything_was_written_is_no_member_again() {
    let mut cluster = Cluster::started(3);
    let id = NodeId(4);
    cluster.add_node(id);
    let others = cluster.alive();
    for other in &others {
        cluster.kill(*other);
    }
    cluster.start(id, None);
    cluster.kill(id);
    let kept = cluster.keep(id);
    assert_eq!(Identity::read(kept.path()).unwrap().unwrap().raft_id, None);
    for other in others {
        cluster.start(other, None);
    }
    let (old, index) = goes_back(&mut cluster, id, kept);
    let new = cluster.running(id).raft_id;
    assert!(new > old, "Raft id {new} after {old}");
    cluster.wait_for_applied(id, index);
}

/// The node that runs when the copy starts does not know that it is old. The copy takes part until a node starts that
/// does.
#[test]
fn an_old_copy_ends_when_somebody_comes_who_knows() {
    let mut cluster = Cluster::started(3);
    let (knows, ignorant, id) = (NodeId(1), NodeId(2), NodeId(3));
    cluster.make_leader(knows);
    let index = cluster.write(10);
    cluster.wait_for_applied(ignorant, index);
    cluster.wait_for_applied(id, index);
    cluster.kill(ignorant);
    cluster.stop(id);
    let kept = cluster.keep(id);
    for _ in 0..2 {
        started(&mut cluster, id);
        cluster.kill(id);
    }
    let old = Identity::read(kept.path()).unwrap().unwrap().raft_id.unwrap();
    cluster.kill(knows);
    cluster.restore(id, kept);
    cluster.start(ignorant, None);
    assert_eq!(started(&mut cluster, id), old);
    cluster.wait_for_leader();
    cluster.start(knows, None);
    let failed = cluster.controller(id).failed();
    let reason = cluster.on(id, failed);
    assert!(reason.contains("outdated copy"), "{reason}");
    cluster.kill(id);
    cluster.start(id, None);
    joins_again(&mut cluster, id, old, index);
}

/// Only node 1 still has the entry. Its broker would truncate records if the node joined the others.
#[test]
fn a_node_stops_if_the_quorum_has_lost_a_committed_entry() {
    let (mut cluster, id, kept) = with_copy_of_follower();
    let (holder, behind) = (NodeId(1), NodeId(2));
    let mut identity = Identity::read(kept.path()).unwrap().unwrap();
    identity.age += 1_000;
    identity.write(kept.path()).unwrap();
    started(&mut cluster, id);
    cluster.kill(behind);
    let index = cluster.write(10);
    cluster.wait_for_applied(holder, index);
    let log = cluster.controller(holder).node.log().unwrap();
    cluster.on(holder, async move { log.sync().await }).unwrap();
    cluster.kill(holder);
    cluster.kill(id);
    cluster.start(behind, None);
    cluster.start_from(id, kept);
    let index = cluster.write(11);
    for forgetful in [behind, id] {
        cluster.wait_for_applied(forgetful, index);
    }
    for _ in 0..2 {
        cluster.start(holder, None);
        let controller = cluster.controller(holder).clone();
        let reason = cluster.on(holder, controller.failed());
        assert!(reason.contains("the quorum has gone back in time"), "{reason}");
        assert!(controller.wait_while_forked().now_or_never().is_none());
        drop(controller);
        cluster.kill(holder);
    }
    cluster.kill(id);
    cluster.start(id, None);
    cluster.wait_for_applied(id, cluster.write(12));
}

/// A forgetful node can win the same term twice, and then writes other records under the same log id.
#[test]
fn an_entry_with_the_same_id_and_other_records_is_a_fork() {
    let (cluster, id) = (Cluster::started(1), NodeId(1));
    cluster.wait_for_applied(id, cluster.write(10));
    let node = &cluster.controller(id).node;
    let own = cluster.on(id, fork::last_committed(node)).unwrap().unwrap();
    let ask = |committed_checksum: Option<u32>| {
        let request = HelloRequest {
            committed: committed_checksum.map(|_| log_id_to_wire(&own.id)),
            committed_checksum,
            ..Default::default()
        };
        let channel = async { Dialer::default().lazy(id, &cluster.addresses[&id]).unwrap() };
        let reply = cluster
            .runtime
            .block_on(async { client(channel.await).hello(request).await });
        let reply = reply.unwrap().into_inner();
        (reply.has_forked, reply.committed_checksum)
    };
    let checksum = own.checksum.unwrap();
    assert_eq!(ask(Some(checksum)), (false, own.checksum));
    assert_eq!(ask(Some(!checksum)), (true, own.checksum));
    assert_eq!(ask(None), (false, None));
}

/// Without this sync, a node that is killed would forget that its last entry is committed.
#[test]
fn an_idle_log_syncs_its_committed_index() {
    let (cluster, id) = (Cluster::started(1), NodeId(1));
    let sync_time = cluster.controller(id).node.log().unwrap().sync_time;
    // On a busy machine the sync can precede the reset, so the test makes several attempts.
    let has_synced = (10..20).any(|broker| {
        // With a single voter, the append is synced before the write returns, so any later sync is the idle sync.
        cluster.wait_for_applied(id, cluster.write(broker));
        sync_time.record(Duration::ZERO);
        let deadline = Instant::now() + LIMIT / 10;
        while sync_time.get().is_zero() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(5));
        }
        !sync_time.get().is_zero()
    });
    assert!(has_synced);
}

/// Otherwise a message to two nodes could have the third node's store set aside.
#[test]
fn a_stranger_cannot_tell_of_a_stores_age() {
    let mut cluster = Cluster::started(3);
    let id = NodeId(3);
    let old = cluster.running(id).raft_id;
    let told = StoreAge {
        raft_id: old,
        age: 1_000_000,
        incarnation: Incarnation::from_u128(7),
    };
    for cluster_id in [Bytes::new(), Bytes::from_static(&[7; 16])] {
        let hello = HelloRequest {
            node_id: id.0,
            cluster_id: cluster_id.clone(),
            store: Some(told.to_wire()),
            ..Default::default()
        };
        let address = &cluster.addresses[&NodeId(1)];
        let telling = async {
            client(Dialer::default().lazy(NodeId(1), address).unwrap())
                .hello(hello)
                .await
        };
        let reply = cluster.runtime.block_on(telling);
        assert_eq!(reply.is_ok(), cluster_id.is_empty(), "{reply:?}");
    }
    cluster.stop(id);
    assert_eq!(started(&mut cluster, id), old);
}
