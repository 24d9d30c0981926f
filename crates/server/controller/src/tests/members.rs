//! Lost stores, new voters, removed voters, strangers, and changes of voters that stop between their two entries.

use std::collections::BTreeSet;

use klamm_types::{ClusterId, ErrorCode, NodeId};
use openraft::async_runtime::watch::WatchReceiver;
use tokio::sync::OwnedMutexGuard;

use super::copies::joins_again;
use super::harness::{Cluster, LIMIT};
use crate::quorum::describe::QuorumDescription;
use crate::raft::{Membership, Payload, RaftId};
use crate::{VoterAction, VoterChange};

pub fn voters(description: &QuorumDescription) -> Vec<NodeId> {
    let mut voters: Vec<NodeId> = description
        .members
        .iter()
        .filter(|member| member.is_voter)
        .map(|member| member.node_id)
        .collect();
    voters.sort();
    voters
}

pub fn describe(cluster: &Cluster) -> QuorumDescription {
    let client = cluster.client();
    cluster.runtime.block_on(client.describe_quorum(LIMIT)).unwrap()
}

fn change(cluster: &Cluster, node_id: NodeId, action: VoterAction) -> Result<(), ErrorCode> {
    let change = VoterChange {
        node_id,
        store_id: None,
        action,
    };
    let client = cluster.client();
    let changed = cluster.runtime.block_on(client.change_voters(change, LIMIT));
    changed.map_err(|error| error.code)
}

/// Three voters and node 4, which follows them.
fn with_a_follower() -> Cluster {
    let mut cluster = Cluster::started(3);
    cluster.add_node(NodeId(4));
    cluster.start(NodeId(4), None);
    let index = cluster.write(10);
    cluster.wait_for_applied(NodeId(4), index);
    cluster
}

#[test]
fn a_wiped_voter_returns_as_another() {
    let (mut cluster, leader, index) = Cluster::with_entry();
    let wiped = cluster.other_than(&[leader]);
    let old = cluster.running(wiped).raft_id;
    cluster.kill(wiped);
    cluster.wipe(wiped);
    cluster.start(wiped, None);
    joins_again(&mut cluster, wiped, old, index);
}

#[test]
fn voters_come_and_go() {
    let mut cluster = with_a_follower();
    let observers: Vec<NodeId> = describe(&cluster)
        .members
        .iter()
        .filter(|member| !member.is_voter)
        .map(|member| member.node_id)
        .collect();
    assert_eq!(observers, [NodeId(4)]);
    assert_eq!(change(&cluster, NodeId(4), VoterAction::Add), Ok(()));
    assert_eq!(
        change(&cluster, NodeId(4), VoterAction::Add),
        Err(ErrorCode::DuplicateVoter)
    );
    assert_eq!(voters(&describe(&cluster)), [1, 2, 3, 4].map(NodeId));
    assert_eq!(
        change(&cluster, NodeId(9), VoterAction::Remove),
        Err(ErrorCode::VoterNotFound)
    );
    let leader = describe(&cluster).leader.unwrap();
    let gone = cluster.other_than(&[leader, NodeId(4)]);
    assert_eq!(change(&cluster, gone, VoterAction::Remove), Ok(()));
    let description = describe(&cluster);
    assert!(!voters(&description).contains(&gone));
    // It is still alive, and goes on as an observer.
    let index = cluster.write(12);
    cluster.wait_for_applied(gone, index);
    let leading = description
        .members
        .iter()
        .find(|member| Some(member.node_id) == description.leader)
        .unwrap();
    assert!(leading.is_voter && leading.log_end_offset > 0 && leading.last_fetch.0 > 0);
    assert_eq!(
        change(&cluster, NodeId(4), VoterAction::Unregister),
        Err(ErrorCode::InvalidRequest)
    );
    cluster.kill(gone);
    for _ in 0..2 {
        assert_eq!(change(&cluster, gone, VoterAction::Unregister), Ok(()));
        assert!(describe(&cluster).members.iter().all(|member| member.node_id != gone));
    }
}

/// Such a removal used to stop the quorum for good. The leader's last heartbeats still show the dead nodes as alive.
#[test]
fn changes_that_rely_on_a_node_that_just_died_are_refused() {
    let mut cluster = with_a_follower();
    let leader = cluster.wait_for_leader();
    let dead = cluster.other_than(&[leader, NodeId(4)]);
    let live = cluster.other_than(&[leader, dead, NodeId(4)]);
    cluster.kill(dead);
    assert_eq!(
        change(&cluster, live, VoterAction::Remove),
        Err(ErrorCode::InvalidRequest)
    );
    cluster.kill(NodeId(4));
    assert_eq!(
        change(&cluster, NodeId(4), VoterAction::Add),
        Err(ErrorCode::InvalidRequest)
    );
    assert_eq!(voters(&describe(&cluster)), [1, 2, 3].map(NodeId));
    assert_eq!(change(&cluster, dead, VoterAction::Remove), Ok(()));
    cluster.write(11);
}

/// Its Raft keeps naming the leader that removed it, although that leader sends it nothing more.
#[test]
fn a_voter_that_was_removed_while_it_was_away_comes_back() {
    let (mut cluster, leader, index) = Cluster::with_entry();
    let away = cluster.other_than(&[leader]);
    cluster.wait_for_applied(away, index);
    let raft_id = cluster.running(away).raft_id;
    cluster.kill(away);
    let leading = cluster.running(leader);
    cluster.wait_for_metrics(leader, "the voter is missed", |metrics| {
        !crate::quorum::voters::is_alive(&leading, metrics, raft_id)
    });
    assert_eq!(change(&cluster, away, VoterAction::Remove), Ok(()));
    assert!(describe(&cluster).members.iter().all(|member| member.node_id != away));
    cluster.start(away, None);
    cluster.wait_for_metrics(leader, "it is a member again", |metrics| {
        metrics.membership_config.get_node(&raft_id).is_some()
    });
    let index = cluster.write(11);
    cluster.wait_for_applied(away, index);
}

/// A fresh store asks only the founders. They forward the request to the leader.
#[test]
fn a_wiped_founder_returns_while_a_later_node_leads() {
    let mut cluster = with_a_follower();
    assert_eq!(change(&cluster, NodeId(4), VoterAction::Add), Ok(()));
    cluster.make_leader(NodeId(4));
    cluster.kill(NodeId(3));
    cluster.wipe(NodeId(3));
    cluster.start(NodeId(3), None);
    let index = cluster.write(11);
    cluster.wait_for_applied(NodeId(3), index);
}

#[test]
fn a_controller_of_another_cluster_is_a_stranger() {
    let (mut cluster, leader, index) = Cluster::with_entry();
    let stranger = cluster.other_than(&[leader]);
    cluster.kill(stranger);
    cluster.wipe(stranger);
    cluster.start(stranger, Some(ClusterId::from_u128(4711)));
    // The others go on, and the node of another cluster is not accepted.
    let next = cluster.write(11);
    assert!(next > index);
    assert!(cluster.controller(stranger).node.running().is_none());
    let node = cluster.controller(stranger).node.clone();
    let address = cluster.addresses[&leader].clone();
    let refused = cluster.on(stranger, async move {
        crate::quorum::bootstrap::ask_to_join(&node, leader, &address).await
    });
    assert!(refused.is_err_and(|error| error.to_string().contains("cluster")));
}

fn raft_ids(cluster: &Cluster, nodes: &[i32]) -> BTreeSet<RaftId> {
    nodes.iter().map(|id| cluster.running(NodeId(*id)).raft_id).collect()
}

/// Makes the leader commit the first entry of a change to these voters. The change does not go on there until the guard
/// is dropped.
fn begin_change(cluster: &Cluster, leader: NodeId, new: BTreeSet<RaftId>) -> OwnedMutexGuard<()> {
    let running = cluster.running(leader);
    cluster.on(leader, async move {
        let turn = running.changing.clone().lock_owned().await;
        let before = running.membership().await.unwrap();
        let configs = vec![before.get_joint_config()[0].clone(), new];
        let members = before.nodes().map(|(id, member)| (*id, member.clone()));
        let members: std::collections::BTreeMap<_, _> = members.collect();
        let half = Membership::new(configs, members).unwrap();
        running.raft.append_membership(half, Payload::Blank, []).await.unwrap();
        turn
    })
}

/// Begins to make node 4 a voter. Returns the leader, the new voters, and the guard of [`begin_change`].
fn begin_addition(cluster: &Cluster) -> (NodeId, BTreeSet<RaftId>, OwnedMutexGuard<()>) {
    let (leader, new) = (cluster.wait_for_leader(), raft_ids(cluster, &[1, 2, 3, 4]));
    (leader, new.clone(), begin_change(cluster, leader, new))
}

fn wait_for_voters(cluster: &Cluster, voters: &BTreeSet<RaftId>) -> NodeId {
    let leader = cluster.wait_for_leader();
    cluster.wait_for_metrics(leader, "the change is ended", |metrics| {
        metrics.membership_config.get_joint_config().as_slice() == std::slice::from_ref(voters)
    });
    leader
}

#[test]
fn the_next_leader_finishes_an_addition() {
    let mut cluster = with_a_follower();
    let (leader, new, turn) = begin_addition(&cluster);
    let description = describe(&cluster);
    assert_eq!(voters(&description), [1, 2, 3].map(NodeId), "it is not complete");
    cluster.kill(leader);
    drop(turn);
    wait_for_voters(&cluster, &new);
    assert_eq!(voters(&describe(&cluster)), [1, 2, 3, 4].map(NodeId));
}

#[test]
fn the_next_leader_finishes_the_removal_of_the_dead_one() {
    let mut cluster = Cluster::started(3);
    cluster.write(10);
    let leader = cluster.wait_for_leader();
    let gone = cluster.running(leader).raft_id;
    let mut new = raft_ids(&cluster, &[1, 2, 3]);
    new.remove(&gone);
    let turn = begin_change(&cluster, leader, new.clone());
    cluster.kill(leader);
    drop(turn);
    let next = wait_for_voters(&cluster, &new);
    let members = cluster.running(next).raft.server_metrics();
    let members = members.borrow_watched().membership_config.clone();
    assert_eq!(
        members.get_node(&gone),
        None,
        "a dead voter that was removed is forgotten"
    );
}

/// As if an operator's call had been cancelled: its node is alive and leads, but no call is left to do the second step.
#[test]
fn a_leader_finishes_what_its_caller_gave_up() {
    let cluster = with_a_follower();
    let (_, new, turn) = begin_addition(&cluster);
    drop(turn);
    // The second call waits until the outcome of the first is known.
    let again = change(&cluster, NodeId(4), VoterAction::Add);
    assert_eq!(again, Err(ErrorCode::DuplicateVoter));
    wait_for_voters(&cluster, &new);
}

/// While two of four voters answer, which is no majority, the change cannot be finished.
#[test]
fn an_addition_is_finished_when_enough_voters_are_back() {
    let mut cluster = with_a_follower();
    let (leader, new, turn) = begin_addition(&cluster);
    let follower = cluster.other_than(&[leader, NodeId(4)]);
    cluster.kill(follower);
    cluster.kill(NodeId(4));
    let mut acting = cluster.controller(leader).node.acting.subscribe();
    cluster.on(leader, async move {
        assert!(acting.wait_for(Option::is_none).await.is_ok());
    });
    drop(turn);
    cluster.start(follower, None);
    wait_for_voters(&cluster, &new);
    cluster.write(11);
}
