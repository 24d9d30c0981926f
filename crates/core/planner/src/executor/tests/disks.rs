//! Plans and self-healing for brokers with several data directories.

use klamm_metadata_records::metadata::{Goal, GoalKind, PlanState};
use klamm_metadata_records::requests::PlanAction::{Cancel, Execute, Pause, Preview, Resume};
use klamm_types::ErrorCode;

use super::world::{GIB, World};
use super::{balance, remove};

fn drain(broker: i32, directory: &str) -> Option<Goal> {
    Some(Goal {
        kind: GoalKind::DrainDirectory.into(),
        broker,
        directory: directory.to_owned(),
        ..Goal::default()
    })
}

/// Three brokers with 12 replicas each. Broker 1 has just got two empty disks of these sizes, in GiB.
fn with_new_disks(capacities: [u64; 2]) -> World {
    let mut world = World::new(3, 3);
    world.mount(1, &[100, capacities[0], capacities[1]]);
    world.run(2);
    assert_eq!(world.disk_loads(1), [12, 0, 0]);
    world
}

fn finish(world: &mut World) {
    for _ in 0..40 {
        world.fail_over();
        world.run(1);
    }
    assert_eq!(world.plan().state(), PlanState::Done, "{}", world.plan().message);
    assert!(world.image.partitions().all(|(_, _, state)| state.isr.len() == 3));
}

#[test]
fn balancing_fills_disks_by_their_capacity_despite_a_pause_and_failovers() {
    let mut world = with_new_disks([100, 200]);
    let preview = world.ask(Preview, balance()).unwrap();
    assert_eq!(preview.bytes_total, 9 * GIB);
    world.ask(Execute, balance()).unwrap();
    while world.image.directory_targets().next().is_none() {
        world.run(1);
    }
    world.ask(Pause, None).unwrap();
    world.run(5);
    assert_eq!(world.disk_loads(1), [12, 0, 0]);
    world.ask(Resume, None).unwrap();
    finish(&mut world);
    assert_eq!((world.disk_loads(1), world.plan().bytes_done), (vec![3, 3, 6], 9 * GIB));
    assert_eq!(world.ask(Preview, balance()).unwrap().moves_total, 0);
}

#[test]
fn a_drained_directory_stays_cordoned_unless_the_plan_is_cancelled() {
    let mut world = with_new_disks([100, 100]);
    let mut refusal = |goal| world.ask(Execute, goal).unwrap_err().code;
    assert_eq!(refusal(drain(1, "/disk7")), ErrorCode::LogDirNotFound);
    assert_eq!(refusal(drain(2, "/disk0")), ErrorCode::InvalidRequest);
    let mut warnings = |path| world.ask(Preview, drain(1, path)).unwrap().warnings.concat();
    assert!(warnings("/disk0").contains("holds the node's metadata") && warnings("/disk1").is_empty());
    world.ask(Execute, drain(1, "/disk0/")).unwrap();
    world.run(1);
    assert_eq!(world.image.directory_targets().count(), 2);
    world.ask(Cancel, None).unwrap();
    assert_eq!(world.image.directory_targets().count(), 0);
    world.ask(Execute, drain(1, "/disk0")).unwrap();
    finish(&mut world);
    assert!(world.plan().message.contains("holds the node's metadata"));
    world.create("u", 20, 3);
    assert_eq!(world.disk_loads(1), [0, 16, 16]);
}

#[test]
fn replicas_that_fit_on_no_other_disk_go_to_other_brokers() {
    let mut world = with_new_disks([4, 4]);
    world.ask(Execute, drain(1, "/disk0")).unwrap();
    world.run(20);
    assert_eq!(world.disk_loads(1), [8, 2, 2]);
    assert!(world.plan().message.contains("has room"), "{}", world.plan().message);
    world.join(4);
    finish(&mut world);
    assert_eq!(
        (world.disk_loads(1), world.replicas()),
        (vec![0, 2, 2], vec![4, 12, 12, 8])
    );
}

#[test]
fn arriving_replicas_avoid_a_small_disk() {
    let mut world = World::new(3, 3);
    world.join(4);
    world.mount(4, &[100, 2]);
    world.ask(Execute, remove(1)).unwrap();
    finish(&mut world);
    assert_eq!(world.disk_loads(4), [12, 0]);
}

#[test]
fn self_healing_rebuilds_a_failed_disk_but_keeps_a_sole_replica() {
    let mut world = with_new_disks([100, 100]).with_healing();
    world.create("sole", 3, 1);
    let lost = world.disk_loads(1).iter().rposition(|&load| load == 1).unwrap();
    world.break_disk(1, 0);
    world.break_disk(1, lost);
    world.run(55);
    assert_eq!(world.image.latest_plan(), None);
    world.run(60);
    let loads = world.disk_loads(1);
    assert_eq!((loads[0], loads[lost], loads[3 - lost]), (0, 1, 12));
    let short = world
        .image
        .partitions()
        .filter(|(_, _, state)| state.is_under_replicated());
    assert_eq!(short.count(), 1);
    let decisions = world.decisions().join("\n");
    assert!(
        decisions.contains("broker 1 has had a disk offline for more than 60s"),
        "{decisions}"
    );
    assert!(decisions.contains("has no leader to copy from"), "{decisions}");
}

#[test]
fn self_healing_relieves_one_disk_within_its_broker() {
    let mut world = World::new(3, 3).with_healing();
    world.mount(1, &[13, 100]);
    world.run(30);
    assert_eq!((world.disk_loads(1), world.replicas()), (vec![10, 2], vec![12; 3]));
    assert_eq!(world.plan().state(), PlanState::Done);
}
