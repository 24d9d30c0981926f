//! Moves, cordons, full disks and the spread of leaders.

use std::collections::BTreeMap;

use klamm_types::NodeId;

use super::script::{World, check_scripts};
use crate::feature::OPERATIONS_LEVEL;

#[test]
fn moves_and_recoveries_that_missed_them() {
    check_scripts(include_str!("moves.txt"), World::trusting, World::run);
    check_scripts(include_str!("moved_logs.txt"), World::trusting, World::run);
}

#[test]
fn only_a_moved_log_raises_the_level_of_an_old_backup() {
    let mut world = World::at_level(4);
    world.run("start 2");
    world.run("create t replicas=1");
    assert_eq!(world.run("move t-0=2"), ["UNSUPPORTED_VERSION"]);
    assert_eq!(world.run("full 1"), ["UNSUPPORTED_VERSION"]);
    for command in ["recover backup", "register 1", "unfence 1"] {
        world.run(command);
    }
    assert_eq!((world.image.metadata_level(), world.partition("t-0").leader), (4, None));
    world.run("register 2 log=t-0:1:50");
    world.run("unfence 2");
    assert_eq!(world.image.metadata_level(), OPERATIONS_LEVEL);
    let state = world.partition("t-0");
    assert_eq!((state.leader, &state.replicas), (Some(NodeId(2)), &vec![NodeId(2)]));
}

#[test]
fn leaderships_spread_evenly_and_histories_stay_with_their_coordinators() {
    for command in ["fence 1", "shutdown 1", "full 1", "register 1"] {
        let mut world = World::with_brokers(4);
        for topic in ["t", "__consumer_offsets", "__klamm_group_history"] {
            world.run(&format!("create {topic} replicas={}", "1,2,3,4/".repeat(60)));
        }
        world.run(command);
        let mut counts = BTreeMap::new();
        for (_, _, state) in world.image.partitions() {
            *counts.entry(state.leader.unwrap().0).or_insert(0) += 1;
        }
        assert_eq!(counts, BTreeMap::from([(2, 60), (3, 60), (4, 60)]), "{command}");
        for number in 0..60 {
            let leader = |topic| world.partition(&format!("{topic}-{number}")).leader;
            assert_eq!(
                leader("__consumer_offsets"),
                leader("__klamm_group_history"),
                "{command}"
            );
        }
    }
}

#[test]
fn new_partitions_avoid_cordoned_brokers_and_ignore_a_move() {
    let mut world = World::with_brokers(4);
    for command in [
        "create t replicas=1,2",
        "move t-0=3,4",
        "set broker:1 cordoned.log.dirs=*",
        "grow t to=9",
    ] {
        world.run(command);
    }
    for number in 1..9 {
        let replicas = &world.partition(&format!("t-{number}")).replicas;
        assert!(replicas.len() == 2 && !replicas.contains(&NodeId(1)), "{replicas:?}");
    }
}

#[test]
fn the_history_tells_which_logs_may_hold_lost_records() {
    let mut world = World::with_brokers(2);
    world.run("create t replicas=1,2 min.insync.replicas=1 unclean.leader.election.enable=true");
    let id = world.overlay().partitions_where(|_, _| true)[0];
    for (command, clean_since, is_passed_over) in [
        ("fence 1", 0, false),
        ("unfence 1", 0, false),
        ("fence 2", 2, true),
        ("unfence 2", 2, true),
        ("alter 1 t-0 isr=1,2", 2, false),
    ] {
        world.run(command);
        let found = world.image.was_passed_over(id, klamm_types::NodeId(2));
        assert_eq!(
            (world.image.clean_since(id).0, found),
            (clean_since, is_passed_over),
            "{command}"
        );
    }
}

#[test]
fn an_election_after_a_recovery_passes_over_every_log_that_it_has_not_compared() {
    for (command, is_passed_over) in [
        ("register 2 log=t-0:0:40", false),
        ("register 2 log=t-0:0:90 damaged=t-0", true),
        ("unregister 2", true),
    ] {
        let mut world = World::with_brokers(2);
        for step in [
            "create t replicas=1,2",
            "recover",
            "register 1 log=t-0:0:50",
            command,
            "unfence 1",
        ] {
            world.run(step);
        }
        assert_eq!(world.partition("t-0").leader, Some(NodeId(1)), "{command}");
        let id = world.overlay().partitions_where(|_, _| true)[0];
        assert_eq!(world.image.was_passed_over(id, NodeId(2)), is_passed_over, "{command}");
    }
}

#[test]
fn no_replica_is_removed_before_a_recovery_has_compared_the_logs() {
    let mut world = World::with_brokers(3);
    for command in [
        "create t replicas=1,2 min.insync.replicas=1",
        "move t-0=2,3",
        "recover",
        "register 1 log=t-0:0:10",
    ] {
        world.run(command);
    }
    assert_eq!(world.partition("t-0").replicas.len(), 3);
}
