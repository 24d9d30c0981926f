//! Writers in a modelled world, through elections, outages and lost replies.

mod adoption;
mod inherited;
mod reader;
mod rollback;
mod world;

use klamm_types::{LeaderEpoch, Offset, Uuid};

use super::*;
use crate::{Address, ObjectEntry};
use world::{DELAY_SECONDS, Leader, PARTITION, SEGMENT, World, batch_bytes};

/// Long enough for every delayed deletion, and for a new leader's search for orphans.
const SETTLE: u64 = 3 * DELAY_SECONDS;

fn tiered(records: i64) -> (World, Leader) {
    let mut world = World::new();
    let mut leader = world.elect();
    world.append(records);
    world.run(&mut leader, 1);
    (world, leader)
}

#[test]
fn an_object_costs_two_puts_and_an_idle_partition_nothing() {
    let mut world = World::new();
    world.limits.page_entries = 256;
    let mut leader = world.elect();
    for _ in 0..50 {
        world.append(SEGMENT);
        world.run(&mut leader, 1);
    }
    let expected = [("commit", 51), ("put data", 50), ("put manifest", 51)];
    let costs = world
        .requests
        .iter()
        .filter(|(name, _)| !["delete", "list"].contains(&name.as_str()));
    assert_eq!(
        costs.map(|(name, count)| (name.as_str(), *count)).collect::<Vec<_>>(),
        expected
    );
    assert_eq!((world.tier(), world.pointer.bytes), (0..500, 500 * batch_bytes()));

    world.run(&mut leader, SETTLE);
    assert_eq!((world.garbage(), world.count("list")), (vec![], 1));
    world.requests.clear();
    world.run(&mut leader, 1000);
    assert!(world.requests.is_empty(), "{:?}", world.requests);
}

#[test]
fn retention_shares_the_manifests_of_uploads() {
    let (mut world, mut leader) = tiered(50);
    world.policy.retention.ms = Some(5500);
    world.policy.holds_deletions = true;
    world.requests.clear();
    for _ in 0..50 {
        world.append(SEGMENT);
        world.run(&mut leader, 2);
    }
    assert_eq!((world.tier(), world.count("put manifest")), (530..550, 50));
    world.run(&mut leader, 10);
    assert_eq!(world.manifest().unwrap().log_start, Offset(550));
}

#[test]
fn an_open_segment_is_uploaded_when_an_object_is_full_or_a_record_has_waited() {
    let mut world = World::new();
    world.limits.object_bytes = 4 * batch_bytes() as usize;
    let mut leader = world.elect();
    world.append(5);
    let appended = world.now().wall;
    world.run(&mut leader, 99);
    assert_eq!(world.tier(), 0..4);
    let status = leader.writer.status();
    assert_eq!(
        (status.waiting_bytes, status.waiting_since),
        (batch_bytes(), Some(appended))
    );

    // An election does not restart the wait.
    let mut leader = world.elect();
    world.run(&mut leader, 2);
    assert_eq!((world.tier(), leader.writer.status()), (0..5, Status::default()));
}

#[test]
fn a_hanging_transaction_stops_uploads_and_shows_as_waiting() {
    let mut world = World::new();
    world.open_transaction = Some(Offset(13));
    let mut leader = world.elect();
    world.append(40);
    world.run(&mut leader, 200);
    assert_eq!(world.tier(), 0..13);
    assert!(leader.writer.status().waiting_since.is_some());
    world.open_transaction = None;
    world.run(&mut leader, 1);
    assert_eq!(world.tier(), 0..40);
}

#[test]
fn the_topics_settings_can_delay_or_stop_uploads() {
    let mut world = World::new();
    world.policy.copy = Some(CopyRules {
        local_retention_ms: None,
        lag_ms: Some(500_000),
        lag_bytes: Some(20 * batch_bytes()),
    });
    let mut leader = world.elect();
    world.append(40);
    world.run(&mut leader, 499);
    assert_eq!((world.tier(), leader.writer.status().waiting_since), (0..20, None));
    world.run(&mut leader, 1);
    assert_eq!(world.tier(), 0..40);

    (world.policy.copy, world.policy.retention.bytes) = (None, Some(30 * batch_bytes()));
    world.append(20);
    world.run(&mut leader, 5);
    assert_eq!((world.tier(), leader.writer.status().waiting_bytes), (30..40, 0));
}

#[test]
fn a_leader_that_freezes_between_any_two_steps_leaves_only_garbage() {
    for steps in 0.. {
        let (mut world, mut first) = tiered(50);
        world.log_start = Offset(25);
        world.run(&mut first, DELAY_SECONDS);
        world.append(40);
        (0..DELAY_SECONDS).for_each(|_| world.tick(&mut first));
        let is_idle = !(0..steps).all(|_| world.serve(&mut first, 0));

        let mut second = world.elect();
        world.append(20);
        world.run(&mut second, 1);
        let revision = world.revision;
        world.run(&mut first, SETTLE);
        assert!(first.writer.has_ended() && world.revision == revision, "{steps}");
        world.run(&mut second, SETTLE);
        assert_eq!((world.tier(), world.garbage()), (25..110, vec![]), "{steps}");
        if is_idle {
            return assert!(steps > 10);
        }
    }
}

#[test]
fn after_a_lost_reply_the_leader_repeats_its_pointer_and_deletes_nothing() {
    let (mut world, mut leader) = tiered(20);
    world.run(&mut leader, SETTLE);
    world.loses_replies = true;
    world.append(10);
    world.run(&mut leader, 1);
    let (revision, deletions) = (world.revision, world.count("delete"));
    world.append(10);
    world.run(&mut leader, SETTLE);
    assert_eq!((world.revision, world.count("delete")), (revision, deletions));
    assert!(leader.writer.status().problem.is_some() && !leader.writer.has_ended());
    world.loses_replies = false;
    world.run(&mut leader, SETTLE);
    assert_eq!((world.tier(), world.count("put data")), (0..40, 4));
    assert_eq!(world.garbage(), [""; 0]);
}

#[test]
fn a_writer_ends_when_its_predecessors_commit_arrives_late() {
    let (mut world, mut first) = tiered(10);
    world.log_start = Offset(5);
    world.tick(&mut first);
    let mut second = world.writer();
    world.serve(&mut first, 0);
    world.run(&mut second, 1);
    assert!(second.writer.has_ended());
}

#[test]
fn retention_counts_each_byte_once_through_elections_and_failing_puts() {
    let mut world = World::new();
    // The first segment goes once 80 records follow it.
    world.policy.retention.bytes = Some(80 * batch_bytes());
    let mut leader = world.elect();
    for round in 0..89 {
        world.append(1);
        world.failing = [None, Some("put data"), Some("put"), Some("")][round / 3 % 4];
        if round % 7 == 0 {
            leader = world.elect();
        }
        world.run(&mut leader, 3);
    }
    world.failing = None;
    world.run(&mut leader, 200);
    assert_eq!(world.tier(), 0..89);
    world.append(1);
    world.run(&mut leader, 1);
    assert_eq!((world.tier(), world.pointer.bytes), (10..90, 80 * batch_bytes()));
}

#[test]
fn retention_passes_the_tiered_end_during_an_outage_and_uploads_resume_at_the_log_start() {
    let (mut world, _) = tiered(50);
    (world.failing, world.policy.retention.ms) = (Some(""), Some(100_000));
    // This leader has not even read the manifest.
    let mut leader = world.elect();
    world.append(25);
    world.run(&mut leader, 50);
    world.append(25);
    world.run(&mut leader, 52);
    assert_eq!((world.tier(), world.pointer.last_epoch), (70..70, LeaderEpoch::NONE));
    assert_eq!(leader.writer.status().problem.as_deref(), Some("503"));
    assert!(world.count("get manifest") < 20, "failures pause the requests");

    (world.failing, world.policy.retention.ms) = (None, None);
    world.run(&mut leader, SETTLE);
    assert_eq!((world.tier(), world.oldest_stored()), (70..100, Some(70)));
    assert_eq!((world.garbage(), leader.writer.status()), (vec![], Status::default()));
}

#[test]
fn deleted_records_reach_the_pointer_at_once_and_the_manifest_when_the_store_allows() {
    let (mut world, mut leader) = tiered(35);
    world.failing = Some("");
    for start in [14, 33] {
        world.log_start = Offset(start);
        world.run(&mut leader, 1);
        assert_eq!(world.tier(), start..start.max(30));
    }
    world.failing = None;
    world.append(5);
    world.run(&mut leader, 10);
    assert_eq!(
        (world.tier(), world.manifest().unwrap().log_start),
        (33..40, Offset(33))
    );
}

#[test]
fn expired_objects_stay_for_readers_and_backups_across_elections() {
    let (mut world, mut leader) = tiered(100);
    world.log_start = Offset(25);
    world.run(&mut leader, DELAY_SECONDS);
    assert_eq!(world.oldest_stored(), Some(0));
    assert_eq!(leader.writer.status().expired_bytes, 20 * batch_bytes());
    world.run(&mut leader, DELAY_SECONDS);
    assert_eq!(world.oldest_stored(), Some(20));

    // The newest restore point refers to the objects, however old that point is.
    let mut hold = BackupHold {
        keep_ms: 300_000,
        newest_point: world.now().wall,
        reading_round: 0,
        oldest_round: 0,
    };
    (world.policy.backups, world.log_start) = (Some(hold), Offset(75));
    for _ in 0..10 {
        world.run(&mut leader, SETTLE);
        leader = world.elect();
    }
    assert_eq!(world.oldest_stored(), Some(20));
    hold.newest_point = world.now().wall;
    (world.policy.backups, world.log_start) = (Some(hold), Offset(100));
    world.run(&mut leader, 300);
    hold.newest_point = world.now().wall;
    world.policy.backups = Some(hold);
    world.run(&mut leader, SETTLE);
    assert_eq!(world.oldest_stored(), Some(70));
    world.run(&mut leader, 200);
    assert_eq!((world.oldest_stored(), world.garbage()), (None, vec![]));
}

#[test]
fn the_search_for_orphans_spares_later_epochs_strangers_and_a_disabled_tier() {
    let (mut world, _) = tiered(100);
    let data = |epoch| KeyName::Data {
        epoch: LeaderEpoch(epoch),
        base: Offset(0),
        end: Offset(5),
    };
    let [old, current, later] = [1, 2, 3].map(|epoch| world.prefix().key(data(epoch), 0).to_string());
    let stranger = format!("{}notes.txt", world.prefix());
    for key in [&old, &current, &later, &stranger] {
        world.store.insert(key.clone(), "x".into());
    }
    world.policy.awaits_purge = true;
    let mut leader = world.elect();
    world.run(&mut leader, SETTLE);
    assert!(world.store.contains_key(&old));

    // Without all pages, the leader cannot know what is listed.
    (world.policy.awaits_purge, world.failing) = (false, Some("get page"));
    world.run(&mut leader, SETTLE);
    assert!(world.store.contains_key(&old));
    world.failing = None;
    world.run(&mut leader, SETTLE);
    assert_eq!(world.garbage(), [current, later, stranger]);
}

#[test]
fn a_hole_or_a_lost_manifest_stops_uploads_until_an_operator_deletes_the_records() {
    let (mut world, mut leader) = tiered(20);
    world.append(30);
    world.local_start = Offset(30);
    world.run(&mut leader, SETTLE);
    let problem = leader.writer.status().problem.unwrap();
    assert!(problem.starts_with("offsets 20 to 29 are neither") && world.tier() == (0..20));

    let mut leader = world.elect();
    let manifest = world.pointer.manifest.clone().unwrap();
    world.tick(&mut leader);
    let Some(Effect::Store { id, .. }) = leader.effects.pop_front() else {
        panic!()
    };
    let (result, mut effects) = (Err(StoreError::Lost(Address::own(manifest).to_string())), Vec::new());
    leader
        .writer
        .step(world.now(), Event::Stored { id, result }, &mut effects);
    assert_eq!(effects, [], "the tier is not replaced by an empty one");

    world.log_start = Offset(30);
    world.run(&mut leader, 5);
    assert_eq!(world.tier(), 30..50);
}

#[test]
fn an_empty_tier_begins_at_the_leaders_local_start() {
    let mut world = World::new();
    world.append(50);
    world.local_start = Offset(20);
    let mut leader = world.elect();
    world.run(&mut leader, 1);
    assert_eq!(world.tier(), 20..50);
}

#[test]
fn random_faults_lose_nothing_and_leave_no_garbage() {
    for seed in 0..40u64 {
        println!("seed {seed}");
        let mut state = seed;
        let mut draw = |bound: usize| {
            state = state
                .wrapping_mul(6_364_136_223_846_793_005)
                .wrapping_add(1_442_695_040_888_963_407);
            (state >> 33) as usize % bound
        };
        let mut world = World::new();
        world.limits.object_bytes = 7 * batch_bytes() as usize;
        world.policy.retention.bytes = Some(60 * batch_bytes());
        let mut leaders = vec![world.elect()];
        for _ in 0..600 {
            let chosen = if draw(4) == 0 {
                draw(leaders.len())
            } else {
                leaders.len() - 1
            };
            match draw(100) {
                0 => leaders.push(world.elect()),
                1..=3 => world.failing = [None, None, Some(""), Some("put data"), Some("delete")][draw(5)],
                4 => world.loses_replies = draw(3) == 0,
                5 => world.log_start = world.log_start.max(Offset(draw(world.batches.len() + 1) as i64)),
                6..=14 => world.append(draw(9) as i64),
                15..=40 => world.tick(&mut leaders[chosen]),
                _ => drop(world.serve(&mut leaders[chosen], draw(8))),
            }
        }
        (world.failing, world.loses_replies) = (None, false);
        let mut last = world.elect();
        world.run(&mut last, 200);
        let (end, Pointer { log_start, .. }) = (world.batches.len() as i64, world.pointer.clone());
        assert_eq!(world.tier().end, end);
        assert!(
            log_start <= world.log_start.max(Offset(end - 60)),
            "{log_start} of {end}"
        );
        assert_eq!(world.garbage(), [""; 0]);
        assert!(world.objects().iter().all(|object| object.end > log_start));
    }
}

#[test]
fn a_leader_that_lacks_tombstones_after_the_tiered_end_replaces_the_objects() {
    let (mut world, _) = tiered(50);
    let former = world.objects();
    let mut hold = BackupHold {
        keep_ms: 0,
        newest_point: world.now().wall,
        reading_round: 0,
        oldest_round: 0,
    };
    world.append(45);
    (world.recopy_offset, world.open_transaction) = (Offset(93), Some(Offset(80)));
    (world.limits.uploads_max, world.policy.backups) = (2, Some(hold));
    world.policy.retention.bytes = Some(95 * batch_bytes());
    let mut leader = world.elect();
    world.run(&mut leader, SETTLE);
    assert_eq!(
        world.objects(),
        former,
        "the new objects have not reached the recopy offset"
    );

    world.open_transaction = None;
    world.run(&mut leader, 1);
    let objects = world.objects();
    assert!(objects.iter().all(|object| !former.contains(object)));
    assert_eq!((world.tier(), world.pointer.bytes), (0..95, 95 * batch_bytes()));
    assert_eq!(world.manifest().unwrap().recopy_offset, Offset(93));

    let mut leader = world.elect();
    world.run(&mut leader, 10 * SETTLE);
    assert_eq!(world.objects(), objects);
    assert!(world.store.contains_key(&*former[0].address.key), "a point needs it");
    hold.newest_point = world.now().wall;
    world.policy.backups = Some(hold);
    world.run(&mut leader, SETTLE);
    assert_eq!(world.garbage(), [""; 0]);
}

#[test]
fn a_replacement_survives_failures_and_a_moving_log_start() {
    for (steps, log_start) in (0..30).flat_map(|steps| [(steps, 0), (steps, 25), (steps, 55), (steps, 90)]) {
        let (mut world, _) = tiered(50);
        let former = world.objects();
        world.append(50);
        world.recopy_offset = Offset(85);
        let mut leader = world.elect();
        world.run(&mut leader, 1);
        world.tick(&mut leader);
        (0..steps).for_each(|choice| _ = world.serve(&mut leader, choice));
        (world.log_start, world.failing) = (Offset(log_start), Some("put data"));
        world.tick(&mut leader);
        while world.serve(&mut leader, 1) {}
        world.failing = None;
        world.run(&mut leader, SETTLE);
        assert_eq!(world.tier(), log_start..100, "after {steps} steps");
        assert!(world.objects().iter().all(|object| !former.contains(object)));
    }
}
