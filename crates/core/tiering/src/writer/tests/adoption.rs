//! The search for a manifest after a quorum recovery.

use super::*;

fn recover(world: &mut World) -> Leader {
    world.policy.ancestors = [world.generation].into();
    (world.generation, world.awaits_adoption) = (Uuid([3; 16]), true);
    world.elect()
}

/// The commit that would end the adoption.
fn first_commit(world: &mut World) -> Pointer {
    let mut leader = recover(world);
    world.tick(&mut leader);
    loop {
        if let Some(Effect::Commit(commit)) = leader.effects.front() {
            return commit.pointer.clone();
        }
        assert!(world.serve(&mut leader, 0), "the adoption has stalled");
    }
}

#[test]
fn after_a_quorum_recovery_the_leader_adopts_the_newest_manifest() {
    let (mut world, mut leader) = tiered(30);
    let backup = (world.pointer.clone(), world.revision);
    world.append(70);
    world.log_start = Offset(45);
    world.run(&mut leader, SETTLE);
    assert!(!world.store.contains_key(&**backup.0.manifest.as_ref().unwrap()));

    (world.pointer, world.revision) = backup;
    // The parent generation has written nothing.
    world.policy.ancestors = [world.generation, Uuid([2; 16])].into();
    (world.generation, world.awaits_adoption) = (Uuid([3; 16]), true);
    (world.log_start, world.local_start) = (Offset(0), Offset(90));
    let mut leader = world.elect();
    world.failing = Some("list");
    world.run(&mut leader, SETTLE);
    assert!(world.awaits_adoption);

    world.failing = None;
    world.append(10);
    world.run(&mut leader, SETTLE);
    assert_eq!(world.tier(), 45..110);
    (world.log_start, world.policy.holds_deletions) = (Offset(80), true);
    world.run(&mut leader, SETTLE);
    assert_eq!(world.oldest_stored(), Some(45));
    world.policy.holds_deletions = false;
    world.run(&mut leader, 1);
    assert_eq!(world.oldest_stored(), Some(80));
}

#[test]
fn an_adoption_asks_for_a_missing_manifest_unless_only_the_rest_of_a_purge_exists() {
    for (local_start, is_lost) in [(90, true), (0, false)] {
        let (mut world, mut leader) = tiered(100);
        world.log_start = Offset(45);
        world.run(&mut leader, SETTLE);
        world.store.retain(|key, _| !key.ends_with(".manifest"));
        (world.pointer, world.log_start, world.local_start) = (Pointer::default(), Offset(0), Offset(local_start));
        let mut leader = recover(&mut world);
        world.run(&mut leader, 5);
        assert_eq!((leader.writer.take_doubt(), world.awaits_adoption), (is_lost, is_lost));
        assert!(is_lost || world.tier() == (0..100));
    }
}

#[test]
fn an_adoption_asks_for_a_missing_manifest_if_the_pointer_or_the_log_proves_a_later_end() {
    for (has_pointer, local_start, is_lost) in [(true, 0, true), (false, 40, true), (false, 30, false)] {
        let (mut world, mut leader) = tiered(30);
        let older = world.store.clone();
        world.append(10);
        world.run(&mut leader, SETTLE);
        world.store.retain(|key, _| !key.ends_with(".manifest"));
        world.store.extend(older);
        world.local_start = Offset(local_start);
        if !has_pointer {
            world.pointer = Pointer::default();
        }
        let mut leader = recover(&mut world);
        world.run(&mut leader, 5);
        assert_eq!((leader.writer.take_doubt(), world.awaits_adoption), (is_lost, is_lost));
        assert_eq!(leader.writer.evidence().missing_manifest.is_some(), is_lost);
        assert!(is_lost || world.tier() == (0..40));
    }
}

#[test]
fn a_manifest_that_an_unclean_election_has_abandoned_is_only_the_last_resort() {
    for (rewritten, is_older_damaged, end) in [(0, false, 40), (1, false, 30), (20, false, 30), (1, true, 40)] {
        let (mut world, mut deposed) = tiered(30);
        world.run(&mut deposed, SETTLE);
        world.append(10);
        world.elect();
        world.run(&mut deposed, 1);
        assert_eq!(world.tier(), 0..30);
        world.batches.truncate(35);
        world.append(rewritten);
        if is_older_damaged {
            let key = world.pointer.manifest.as_ref().unwrap().to_string();
            world.store.insert(key, "damaged".into());
        }
        world.pointer = Pointer::default();
        assert_eq!(first_commit(&mut world).end, Offset(end), "{rewritten} new records");
    }
}

#[test]
fn a_pointer_that_a_reclaim_has_carried_over_stays_if_no_later_manifest_exists() {
    let (mut world, _) = tiered(30);
    (world.generation, world.falls_back_on_pointer) = (Uuid([2; 16]), true);
    assert_eq!(first_commit(&mut world), world.pointer);
}

#[test]
fn an_adoption_ignores_a_disabled_tier_that_awaits_its_purge() {
    for has_later_tier in [false, true] {
        let (mut world, _) = tiered(30);
        (world.pointer, world.revision) = (Pointer::default(), 0);
        let mut later = world.elect();
        (world.policy.awaits_purge, world.policy.purged_below) = (true, Some(world.epoch));
        if has_later_tier {
            world.append(10);
            world.run(&mut later, 1);
            world.pointer = Pointer::default();
        }
        assert_eq!(first_commit(&mut world).end.0, if has_later_tier { 40 } else { 0 });
    }
}

#[test]
fn an_heir_that_has_lost_both_lists_keeps_its_pointer() {
    let (mut world, _) = inherited::heir(50);
    world.store.retain(|key, _| key.ends_with(".data"));
    assert_eq!(first_commit(&mut world), world.pointer);
}
