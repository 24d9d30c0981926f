//! Plans and self-healing from start to finish.

mod disks;
mod world;

use klamm_metadata::config::{HISTORY_TOPIC, OFFSETS_TOPIC};
use klamm_metadata::decide::recover_quorum;
use klamm_metadata_records::metadata::{Goal, GoalKind};
use klamm_metadata_records::requests::ManagePlanRequest;
use klamm_metadata_records::requests::PlanAction::{Cancel, Describe, Execute, Pause, Preview, Resume};
use klamm_metadata_records::requests::controller_request::Request;

use super::*;
use world::{GIB, World};

fn balance() -> Option<Goal> {
    Some(Goal {
        kind: GoalKind::Balance.into(),
        ..Goal::default()
    })
}

fn remove(broker: i32) -> Option<Goal> {
    Some(Goal {
        kind: GoalKind::RemoveBroker.into(),
        broker,
        ..Goal::default()
    })
}

fn factor(topic: &str, replication_factor: i32) -> Option<Goal> {
    Some(Goal {
        kind: GoalKind::ReplicationFactor.into(),
        topic: topic.into(),
        replication_factor,
        ..Goal::default()
    })
}

/// Three brokers with 12 replicas each, and an empty fourth broker.
fn grown() -> World {
    let mut world = World::new(3, 3);
    world.join(4);
    world
}

#[test]
fn a_plan_keeps_to_its_preview_despite_a_pause_and_failovers() {
    let mut world = grown();
    let preview = world.ask(Preview, balance()).unwrap();
    assert_eq!((preview.bytes_total, preview.time_left_ms), (9 * GIB, Some(92_160)));
    assert_eq!(world.image.latest_plan(), None);
    world.ask(Execute, balance()).unwrap();
    world.run(2);
    world.ask(Pause, None).unwrap();
    world.fail_over();
    world.run(10);
    let paused = world.ask(Describe, None).unwrap();
    assert_eq!(
        (paused.bytes_done, paused.bytes_total, paused.time_left_ms),
        (2 * GIB, 9 * GIB, None)
    );
    let gauges = world.executor.gauges(&world.image);
    assert_eq!((gauges.paused, gauges.remaining_bytes), (true, 7 * GIB));
    world.ask(Resume, None).unwrap();
    for _ in 0..10 {
        world.fail_over();
        world.run(1);
    }
    assert_eq!(
        (world.plan().state(), world.plan().bytes_done),
        (PlanState::Done, 9 * GIB)
    );
    assert_eq!((world.replicas(), world.leaders()), (vec![9; 4], vec![3; 4]));
}

#[test]
fn cancelling_rolls_back_lifts_the_cordon_and_voids_late_steps() {
    let mut world = grown();
    world.ask(Execute, remove(1)).unwrap();
    let Some(Action::Update(late)) = world.step() else {
        panic!("no moves started")
    };
    world.run(1);
    assert_eq!(world.replicas(), [12, 12, 12, 2]);
    assert!(world.image.is_cordoned(NodeId(1)));
    let cancel = ManagePlanRequest {
        action: Cancel.into(),
        token: 7,
        ..Default::default()
    };
    assert_eq!(world.manage(&cancel).unwrap(), world.manage(&cancel).unwrap());
    world.submit(Request::UpdatePlan(late));
    assert_eq!(world.replicas(), [12, 12, 12, 0]);
    assert!(!world.image.is_cordoned(NodeId(1)));
}

#[test]
fn the_active_controller_is_removed_while_topics_are_created() {
    let mut world = grown();
    world.quorum.leader = Some(NodeId(1));
    world.quorum.voters = (1..=3).map(NodeId).collect();
    world.quorum.alive = (1..=5).map(NodeId).collect();
    assert!(
        world
            .ask(Execute, remove(1))
            .unwrap_err()
            .message
            .contains("no other controller can take its seat")
    );
    world.quorum.observers = (4..=5).map(NodeId).collect();
    // The observers have just joined, and have not answered a heartbeat yet.
    world.quorum.alive = (1..=3).map(NodeId).collect();
    world.ask(Execute, remove(1)).unwrap();
    world.quorum.alive = (1..=5).map(NodeId).collect();
    for number in 0..20 {
        world.create(&format!("new-{number}"), 3, 2);
        world.run(1);
    }
    assert_eq!(world.plan().message, "broker 1 is removed and can be switched off");
    world.quorum.alive.remove(&NodeId(1));
    world.run(2);
    let (old, new) = (NodeId(1), NodeId(4));
    assert_eq!(
        world.quorum_changes,
        [
            Action::AddVoter(new),
            Action::Resign,
            Action::RemoveVoter(old),
            Action::ForgetObserver(old)
        ]
    );
    world.register(1, 1);
    assert_eq!(world.image.broker(old), None, "the old directory is refused");
    world.register(1, 9);
    assert!(world.image.broker(old).is_some() && !world.image.is_cordoned(old));
    assert_eq!(world.replicas()[0], 0);
}

fn with_three_voters() -> World {
    let mut world = grown();
    world.quorum.voters = [1, 2, 3].map(NodeId).into();
    world.quorum.alive = world.quorum.voters.clone();
    world
}

#[test]
fn a_running_broker_keeps_its_vote_on_request() {
    let kind = GoalKind::RemoveBrokerRole.into();
    let keep_vote = |broker| remove(broker).map(|goal| Goal { kind, ..goal });
    let mut world = with_three_voters();
    assert_eq!(
        world.ask(Execute, keep_vote(4)).unwrap_err().code,
        ErrorCode::VoterNotFound
    );
    world.ask(Execute, keep_vote(3)).unwrap();
    assert!(world.image.is_cordoned(NodeId(3)));
    world.run(20);
    assert_eq!((world.replicas(), world.quorum_changes), (vec![12; 3], vec![]));
}

#[test]
fn a_dedicated_controller_keeps_its_vote_and_a_dead_node_does_not() {
    let id = NodeId(3);
    let removal = vec![Action::RemoveVoter(id), Action::ForgetObserver(id)];
    for (is_dead, changes) in [(false, vec![]), (true, removal)] {
        let mut world = with_three_voters();
        world.kill(3);
        assert_eq!(
            world.ask(Execute, remove(3)).unwrap_err().code,
            ErrorCode::RequestTimedOut
        );
        if is_dead {
            world.quorum.alive.remove(&id);
        }
        world.run(3);
        world.ask(Execute, remove(3)).unwrap();
        // Neither a later outage of the node nor a failover changes the decision.
        world.quorum.alive.remove(&id);
        world.fail_over();
        world.run(20);
        assert_eq!((world.replicas(), world.quorum_changes), (vec![12; 3], changes));
    }
}

#[test]
fn impossible_requests_are_refused() {
    let mut world = World::new(3, 3);
    for (action, goal, code) in [
        (Execute, remove(1), ErrorCode::InvalidReplicationFactor),
        (Preview, remove(9), ErrorCode::BrokerIdNotRegistered),
        (Execute, factor("t", 4), ErrorCode::InvalidReplicationFactor),
        (Execute, factor("t", -1), ErrorCode::InvalidReplicationFactor),
        (Execute, factor("missing", 1), ErrorCode::UnknownTopicOrPartition),
        (Execute, None, ErrorCode::InvalidRequest),
        (Pause, None, ErrorCode::NoReassignmentInProgress),
    ] {
        assert_eq!(world.ask(action, goal).unwrap_err().code, code);
    }
    assert_eq!(world.ask(Execute, factor("t", 2)), world.ask(Execute, factor("t", 2)));
    assert_eq!(
        world.ask(Execute, balance()).unwrap_err().code,
        ErrorCode::ReassignmentInProgress
    );
}

#[test]
fn the_group_history_follows_the_offsets() {
    let mut world = World::new(1, 1);
    world.create(OFFSETS_TOPIC, 6, 1);
    if world.image.topic_by_name(HISTORY_TOPIC).is_none() {
        world.create(HISTORY_TOPIC, 6, 1);
    }
    world.join(2);
    world.join(3);
    assert_eq!(
        world.ask(Execute, factor(OFFSETS_TOPIC, 3)).unwrap().bytes_total,
        24 * GIB
    );
    world.run(10);
    assert_eq!(world.replicas(), [24, 12, 12]);
    world.ask(Execute, balance()).unwrap();
    world.run(10);
    assert_eq!((world.replicas(), world.leaders()), (vec![16; 3], vec![8; 3]));
}

#[test]
fn moves_to_a_dead_target_get_another_target() {
    let mut world = grown();
    world.join(5);
    world.ask(Execute, remove(1)).unwrap();
    world.run(1);
    world.kill(4);
    world.run(20);
    assert_eq!(world.plan().message, "broker 4 is down");
    world.run(25);
    assert_eq!(
        (world.replicas(), world.leaders()),
        (vec![12, 12, 0, 12], vec![4, 4, 0, 4])
    );
    assert_eq!(
        world
            .decisions()
            .iter()
            .filter(|text| text.starts_with("redirected"))
            .count(),
        2
    );
}

#[test]
fn a_small_disk_stays_above_its_low_mark() {
    let mut world = grown();
    world.capacities.insert(4, 7);
    world.ask(Execute, remove(1)).unwrap();
    for _ in 0..10 {
        world.fail_over();
        world.run(1);
    }
    assert_eq!(world.replicas(), [7, 12, 12, 5]);
    assert!(world.plan().message.starts_with("no live, uncordoned broker has room"));
    assert!(world.executor.gauges(&world.image).waiting);
    world.capacities.clear();
    world.run(15);
    assert_eq!(world.replicas(), [12; 3]);
}

#[test]
fn a_quorum_recovery_pauses_the_plan() {
    let mut world = grown();
    world.ask(Execute, remove(1)).unwrap();
    world.commit(|overlay| recover_quorum(overlay, 100));
    assert_eq!(world.plan().state(), PlanState::Paused);
}

#[test]
fn a_lost_broker_is_rebuilt_only_with_self_healing() {
    let mut world = World::new(4, 3);
    world.kill(4);
    world.run(1000);
    assert_eq!(world.image.latest_plan(), None);
    world.fail_over();
    let mut world = world.with_healing();
    world.run(90);
    assert_eq!(
        (world.replicas(), world.leaders()),
        (vec![12, 12, 12, 0], vec![4, 4, 4, 0])
    );
    let expected = [
        "self-healing is waiting: broker 4 is down, and has 60s to return before its replicas are rebuilt",
        "started the plan to rebuild lost replicas: broker 4 has been down for more than 60s",
    ];
    assert_eq!(world.decisions()[..2], expected);
    world.revive(4);
    world.run(90);
    assert_eq!(world.replicas(), [9; 4], "the empty broker gets its share");
}

#[test]
fn rolling_restarts_failovers_and_cold_starts_move_nothing() {
    let mut world = World::new(5, 3).with_healing();
    for id in 1..=5 {
        world.kill(id);
        world.run(50);
        world.fail_over();
        world.run(50);
        world.revive(id);
        world.run(2);
    }
    (1..=5).for_each(|id| world.kill(id));
    world.fail_over();
    world.run(200);
    assert!(world.executor.gauges(&world.image).waiting);
    for id in 1..=5 {
        world.revive(id);
        world.run(25);
    }
    world.run(200);
    assert_eq!(world.image.latest_plan(), None);
}

#[test]
fn the_last_eligible_replica_leads_when_it_returns_after_the_delay() {
    let mut world = World::new(5, 2).with_healing();
    let state = |world: &World| world.image.topic_by_name("t").unwrap().partitions[0].clone();
    let replicas = state(&world).replicas.clone();
    replicas.iter().for_each(|id| world.kill(id.0));
    world.run(120);
    assert!(
        world
            .decisions()
            .last()
            .unwrap()
            .ends_with("has no leader to copy from")
    );
    world.ask(Execute, remove(replicas[1].0)).unwrap();
    world.run(20);
    assert_eq!(world.plan().state(), PlanState::Running);
    assert_eq!(state(&world).replicas, replicas);
    assert!(state(&world).elr.contains(&replicas[1]));
    world.revive(replicas[1].0);
    assert_eq!(state(&world).leader, Some(replicas[1]));
    world.run(20);
    assert_eq!(world.plan().state(), PlanState::Done);
}

#[test]
fn a_nearly_full_disk_is_relieved_once_even_if_deleting_is_slow() {
    let mut world = World::new(4, 3).with_healing();
    world.capacities.insert(1, 10);
    world.fixed_free.insert(1, 1);
    world.run(200);
    world.fixed_free.clear();
    world.run(300);
    assert_eq!((world.replicas()[0], world.plan().id), (8, 1));
    assert_eq!(
        world.decisions()[0],
        "started the plan to relieve nearly full disks: broker 1 has a nearly full disk"
    );
}

#[test]
fn nothing_moves_if_all_disks_are_nearly_full() {
    let mut world = World::new(4, 3).with_healing();
    world.capacities = (1..=4).map(|id| (id, 10)).collect();
    world.run(300);
    assert_eq!((world.image.latest_plan(), world.decisions().len()), (None, 1));
    assert!(world.executor.gauges(&world.image).waiting);
}

#[test]
fn operators_overrule_self_healing() {
    let mut world = grown().with_healing();
    world.slow.insert(4);
    world.run(70);
    world.ask(Cancel, None).unwrap();
    world.run(50);
    assert_eq!(world.replicas()[3], 0);
    world.run(20);
    assert_eq!(world.replicas()[3], 2);
    world.set("cluster.self.healing", "false");
    world.run(1);
    assert_eq!(world.replicas()[3], 0);
    world.set("cluster.self.healing", "true");
    world.run(70);
    world.ask(Execute, remove(4)).unwrap();
    world.run(10);
    let states: Vec<_> = world.image.plans().map(|plan| plan.state()).collect();
    assert_eq!(states[2..], [PlanState::Cancelled, PlanState::Done]);
    assert_eq!(world.replicas(), [12; 3]);
}
