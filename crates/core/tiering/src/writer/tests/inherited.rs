//! A partition that has inherited another cluster's objects.

use super::reader::finish;
use super::*;
use crate::PAGE_ENTRIES;
use crate::survey::{Evidence, rebuild};

/// The heir of so many records, and the other cluster's generation.
pub fn heir(records: i64) -> (World, Uuid) {
    let (mut world, _) = tiered(records);
    let (origin, url) = (world.generation, "s3://old".into());
    let inherit = |object: ObjectEntry| ObjectEntry {
        address: object.address.listed_in(&url),
        ..object
    };
    let objects = world.objects().into_iter().map(inherit).collect();
    let source = (objects, world.manifest().unwrap().epochs);
    world.generation = Uuid([9; 16]);
    let empty = Manifest::empty(PARTITION, world.policy.topic.clone(), Offset(0));
    let (pointer, written) = empty.inherit(source, (world.prefix(), world.epoch), 1).unwrap();
    world
        .store
        .extend(written.into_iter().map(|(key, bytes)| (key.to_string(), bytes)));
    world.pointer = pointer;
    (world, origin)
}

#[test]
fn inherited_objects_stay_until_their_cluster_is_declared_gone() {
    let (mut world, origin) = heir(50);
    let mut leader = world.elect();
    world.append(10);
    world.log_start = Offset(20);
    world.run(&mut leader, SETTLE);
    assert_eq!((world.tier(), world.oldest_stored()), (20..60, Some(0)));
    let lists = |world: &World| {
        world
            .store
            .keys()
            .filter(|key| key.starts_with(&origin.to_string()) && !key.ends_with(".data"))
            .count()
    };
    let before = lists(&world);
    world.policy.taken_over = [origin].into();
    world.run(&mut leader, 2);
    assert_eq!((world.oldest_stored(), lists(&world)), (Some(20), before));
    world.log_start = Offset(40);
    world.run(&mut leader, SETTLE);
    assert_eq!(world.oldest_stored(), Some(40));
}

#[test]
fn the_dependence_lasts_until_every_object_is_copied() {
    let (mut world, _) = heir(50);
    world.policy.copies_inherited = true;
    let key = world.objects()[1].address.key.to_string();
    let intact = world.store.insert(key.clone(), "damaged".into()).unwrap();
    let foreign = |world: &World| {
        world
            .objects()
            .iter()
            .filter(|object| object.address.bucket.is_some())
            .count()
    };
    let mut leader = world.elect();
    world.run(&mut leader, SETTLE);
    assert!(foreign(&world) == 1 && world.pointer.inherited_bytes > 0);
    assert!(leader.writer.status().problem.unwrap().contains(&key));
    assert!(world.store.keys().any(|key| key.ends_with(".inherited")));

    world.store.insert(key, intact);
    world.run(&mut leader, SETTLE);
    assert_eq!(
        (foreign(&world), world.pointer.inherited_bytes, world.tier()),
        (0, 0, 0..50)
    );
    assert_eq!(leader.writer.status().problem, None);
}

#[test]
fn no_single_list_is_the_only_one_with_an_inherited_object() {
    let (mut world, _) = heir(SEGMENT * (PAGE_ENTRIES as i64 + 1));
    let mut leader = world.elect();
    world.run(&mut leader, SETTLE);
    let (objects, wanted) = (world.objects(), world.pointer.log_start..world.pointer.end);
    let folder = world.prefix().to_string();
    let lists = Vec::from_iter(world.store.keys().filter(|key| key.starts_with(&folder)).cloned());
    assert_eq!(lists.len(), 4, "{lists:?}");
    for key in lists {
        let bytes = world.store.remove(&key).unwrap();
        let rebuilt = finish(rebuild(
            &world,
            world.prefix(),
            Some(wanted.clone()),
            None,
            &Evidence::default(),
        ));
        assert_eq!(rebuilt.unwrap().listing.objects, objects, "without {key}");
        world.store.insert(key, bytes);
    }
}

#[test]
fn expired_objects_are_copied_even_if_the_manifest_is_lost() {
    for log_start in [Offset(20), Offset(50)] {
        let (mut world, _) = heir(50);
        let inherited = world.objects().len();
        (world.log_start, world.pointer.log_start) = (log_start, log_start);
        world.policy.copies_inherited = true;
        let key = world.pointer.manifest.clone().unwrap();
        let mut leader = world.elect();
        world.tick(&mut leader);
        let Some(Effect::Store { id, .. }) = leader.effects.pop_front() else {
            panic!("the leader does not load its manifest")
        };
        let result = Err(StoreError::Lost("missing".to_owned()));
        world.step(&mut leader, Event::Stored { id, result });
        assert_eq!(leader.writer.manifest(), None, "from {log_start}");

        world.store.remove(&*key);
        let wanted = Some(log_start..world.pointer.end);
        let rebuilt = finish(rebuild(&world, world.prefix(), wanted, None, &Evidence::default()));
        world.store.insert(key.to_string(), rebuilt.unwrap().encode());
        world.policy.holds_deletions = true;
        let mut leader = world.elect();
        world.run(&mut leader, SETTLE);
        let folder = world.prefix().to_string();
        let is_copy = |key: &&String| key.starts_with(&folder) && key.ends_with(".data");
        let copies = world.store.keys().filter(is_copy).count();
        assert_eq!(
            (copies, world.pointer.inherited_bytes),
            (inherited, 0),
            "from {log_start}"
        );
    }
}
