//! A rebuild beside abandoned histories, whose objects have the same offsets and leader epochs as the tier's.

use super::reader::finish;
use super::*;
use crate::survey::{Evidence, adoptable, rebuild, rebuild_for_reader};

const FIRST: Uuid = Uuid([1; 16]);
const SIBLING: Uuid = Uuid([2; 16]);
const CURRENT: Uuid = Uuid([3; 16]);

/// A tier that was rolled back twice to offset 10, and has got so many records since.
fn rolled_back(records: i64) -> World {
    let (mut world, _) = tiered(10);
    let snapshot = (world.pointer.clone(), world.revision, world.epoch);
    for (generation, records) in [(FIRST, 70), (SIBLING, 80), (CURRENT, records)] {
        (world.pointer, world.revision, world.epoch) = snapshot.clone();
        world.generation = generation;
        world.policy.ancestors.extend((generation != FIRST).then_some(FIRST));
        world.batches.truncate(10);
        let mut leader = world.elect();
        world.append(records);
        world.run(&mut leader, 1);
    }
    // A later leader's search for orphans must spare the fork.
    let mut leader = world.elect();
    world.run(&mut leader, SETTLE);
    world
}

fn keys(objects: &[ObjectEntry]) -> Vec<&str> {
    objects.iter().map(|object| &*object.address.key).collect()
}

fn lose_lists(world: &mut World) {
    let folder = world.prefix().to_string();
    let is_list = |key: &str| key.ends_with(".manifest") || key.ends_with(".page");
    world.store.retain(|key, _| !(key.starts_with(&folder) && is_list(key)));
}

#[test]
fn an_adoption_and_a_reader_find_the_current_history_without_its_manifest() {
    for records in [0, 50] {
        let mut world = rolled_back(records);
        let objects = world.objects();
        lose_lists(&mut world);
        let evidence = Evidence::default();
        let key = finish(adoptable(&world, &[CURRENT, SIBLING, FIRST], PARTITION, &evidence));
        assert_eq!(PartitionPrefix::of(&key.unwrap().unwrap()), Some(world.prefix()));
        let adopted = finish(rebuild(&world, world.prefix(), None, None, &evidence));
        for rebuilt in [adopted, finish(rebuild_for_reader(&world, world.prefix()))] {
            assert_eq!(
                keys(&rebuilt.unwrap().listing.objects),
                keys(&objects),
                "{records} records"
            );
        }
    }
}

#[test]
fn an_abandoned_object_never_replaces_a_lost_one() {
    for lost in 1..5 {
        let mut world = rolled_back(50);
        let (objects, wanted) = (world.objects(), Offset(0)..world.pointer.end);
        lose_lists(&mut world);
        world.store.remove(&*objects[lost].address.key);
        let rebuilt = finish(rebuild(
            &world,
            world.prefix(),
            Some(wanted),
            None,
            &Evidence::default(),
        ));
        assert!(matches!(rebuilt, Err(StoreError::Lost(_))), "{rebuilt:?}");
        let read = finish(rebuild_for_reader(&world, world.prefix())).unwrap();
        assert!(
            !world.store.contains_key(keys(&read.listing.objects)[lost]),
            "object {lost}"
        );
    }
}

#[test]
fn a_rebuild_follows_an_adoption_into_another_branch() {
    let mut world = rolled_back(20);
    // The recovered metadata are older than the reclaim, so the adopted generation is a sibling.
    world.policy.ancestors = [CURRENT].into();
    (world.generation, world.awaits_adoption) = (Uuid([4; 16]), true);
    let mut leader = world.elect();
    world.policy.ancestors = [FIRST].into();
    world.append(20);
    world.run(&mut leader, 2);
    let objects = world.objects();
    assert_eq!(world.tier(), 0..50);
    lose_lists(&mut world);
    let rebuilt = finish(rebuild_for_reader(&world, world.prefix())).unwrap();
    assert_eq!(keys(&rebuilt.listing.objects), keys(&objects));
}

#[test]
fn the_fork_does_not_wait_for_a_manifest_that_the_abandoned_history_has_deleted() {
    let (mut world, mut leader) = tiered(10);
    let (objects, snapshot) = (world.objects(), (world.pointer.clone(), world.revision));
    world.append(30);
    world.run(&mut leader, SETTLE);
    (world.pointer, world.revision) = snapshot;
    (world.generation, world.policy.ancestors) = (CURRENT, [FIRST].into());
    let mut leader = world.elect();
    // The world checks the committed manifest only outside an adoption.
    world.awaits_adoption = true;
    world.run(&mut leader, 2);
    assert!(leader.writer.take_doubt());
    let key = finish(adoptable(&world, &[CURRENT, FIRST], PARTITION, &Evidence::default()));
    assert_eq!(PartitionPrefix::of(&key.unwrap().unwrap()), Some(world.prefix()));
    let rebuilt = finish(rebuild_for_reader(&world, world.prefix())).unwrap();
    assert_eq!(keys(&rebuilt.listing.objects), keys(&objects));
}
