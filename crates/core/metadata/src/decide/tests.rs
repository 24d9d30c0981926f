//! Tests of the decisions: tables of errors, scripts, and a long random history for each seed, with all commands in any
//! order. The invariants are checked after each entry, and two more that need the past: epochs only grow, and no clean
//! election chooses a replica that may lack committed records.

mod access;
mod configs;
mod create_topics;
mod deleted;
mod mirrors;
mod moves;
mod quotas;
mod registration;
pub(crate) mod script;
mod setup;
mod storage;
mod targets;
mod topics;

use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata_records::metadata::Cause;
use klamm_metadata_records::metadata::metadata_record::Record;
use klamm_types::{NodeId, PartitionId, TopicId};
use rand::rngs::StdRng;
use rand::seq::SliceRandom;
use rand::{RngExt, SeedableRng};

use self::script::{World, check_scripts, directory_id};
use crate::config::Durability;
use crate::image::{Image, PartitionState, Topic};

const STEPS: usize = 400;
const SEEDS: u64 = 40;

/// Runs a random test with new seeds. They are printed, so that a failure can be repeated.
pub(crate) fn run_with_seeds(count: u64, run: fn(u64)) {
    let first: u64 = rand::random();
    for seed in first..first.saturating_add(count) {
        println!("seed {seed}");
        run(seed);
    }
}

#[test]
fn random_histories_keep_the_invariants() {
    run_with_seeds(SEEDS, run);
}

#[test]
fn demotions_move_leaders_and_keep_enough_replicas() {
    check_scripts(include_str!("tests/demotions.txt"), World::new, World::run);
}

fn run(seed: u64) {
    let mut random = StdRng::seed_from_u64(seed);
    let mut world = World::with_brokers(4);
    world.run("create a partitions=3 rf=3");
    world.run("create b partitions=2 rf=3 klamm.durability=replicated");
    world.run("create c partitions=2 rf=2 min.insync.replicas=1");
    world.run("create d partitions=1 rf=3 unclean.leader.election.enable=true");
    let mut whole = WholeLogs::default();
    whole.follow(&Image::new(), &world.image, "", "the start");
    for step in 0..STEPS {
        let command = command(&mut random, &world.image);
        let before = world.image.clone();
        let outcome = world.run(&command);
        let story = format!("seed {seed} step {step}: {command} -> {outcome:?}");
        check_step(&before, &world.image, &story);
        whole.follow(&before, &world.image, &command, &story);
    }
    let parts = world.image.to_snapshot();
    assert_eq!(
        Image::from_snapshot(&parts).expect("a snapshot reads back"),
        world.image,
        "seed {seed}"
    );
}

fn command(random: &mut StdRng, image: &Image) -> String {
    let broker = random.random_range(1..=4);
    let places: Vec<(String, PartitionState)> = image
        .partitions()
        .map(|(topic, partition, state)| (format!("{}-{partition}", topic.name), state.clone()))
        .collect();
    let (place, state) = &places[random.random_range(0..places.len())];
    let fenced = image.broker(NodeId(broker)).is_none_or(|state| state.fenced);
    match random.random_range(0..27) {
        0..=3 => format!("fence {broker}").replace("fence", if fenced { "unfence" } else { "fence" }),
        4 => {
            let log = format!("log={place}:{}:{}", state.leader_epoch, random.random_range(0..100));
            let end = ["clean", "same-boot", "other-boot", "other-boot"][random.random_range(0..4)];
            let disk = ["", "", "", "dir=1 stored=-1", "stored=1", "damaged="][random.random_range(0..6)];
            let disk = if disk == "damaged=" {
                format!("damaged={place}")
            } else {
                disk.to_string()
            };
            format!("register {broker} {end} {log} {disk}")
        }
        5..=7 if fenced => format!("unfence {broker}"),
        5..=13 => alter(random, image, place, state),
        14 => format!("damage {broker} {place}"),
        15 => format!("shutdown {broker}"),
        16 => format!("prefer {place}"),
        17 => format!("operator {place}"),
        18 => {
            let (topic, _) = place.rsplit_once('-').expect("a place");
            format!("set {topic} min.insync.replicas={}", random.random_range(1..4))
        }
        19..=21 => {
            let mut target = ["1", "2", "3", "4"];
            target.shuffle(random);
            format!("move {place}={}", target[..random.random_range(1..=3)].join(","))
        }
        22 => format!("move {place}=cancel"),
        23 if image.is_disk_full(NodeId(broker)) => format!("freed {broker}"),
        23 => format!("full {broker}"),
        24..=25 => {
            let scope = ["leaders", "replicas", "-", "-"][random.random_range(0..4)];
            format!("set broker:{broker} klamm.demoted={scope}")
        }
        _ => "balance".into(),
    }
}

/// A valid request of the leader: itself and some live replicas, and sometimes without itself.
fn alter(random: &mut StdRng, image: &Image, place: &str, state: &PartitionState) -> String {
    let Some(leader) = state.leader else {
        return "balance".into();
    };
    let mut isr = Vec::new();
    for &replica in &state.replicas {
        let keep = if replica == leader { 95 } else { 60 };
        if random.random_range(0..100) < keep && image.is_alive(replica) {
            isr.push(replica.to_string());
        }
    }
    let lost = state
        .replicas
        .iter()
        .find(|replica| !isr.contains(&replica.to_string()));
    let lost = lost
        .filter(|_| random.random_range(0..10) == 0)
        .map_or(String::new(), |id| format!("lost={id}"));
    format!("alter {leader} {place} isr={} {lost}", isr.join(","))
}

fn check_step(before: &Image, after: &Image, story: &str) {
    let mut old: BTreeMap<(TopicId, PartitionId), &PartitionState> = BTreeMap::new();
    for (topic, partition, state) in before.partitions() {
        old.insert((topic.id, partition), state);
    }
    for (topic, partition, new) in after.partitions() {
        let Some(old) = old.get(&(topic.id, partition)) else {
            continue;
        };
        assert!(new.leader_epoch >= old.leader_epoch, "{story}");
        assert!(new.partition_epoch >= old.partition_epoch, "{story}");
        if new.leader != old.leader {
            assert!(
                new.leader_epoch > old.leader_epoch,
                "a leader epoch has one leader: {story}"
            );
        }
        if old.replicas.iter().any(|broker| !new.replicas.contains(broker)) {
            assert!(
                new.leader_epoch > old.leader_epoch,
                "a removal raises the leader epoch: {story}"
            );
        }
        if old.original().iter().any(|broker| !new.replicas.contains(broker)) {
            assert!(
                new.isr.len() >= after.effective_min_isr(topic, new),
                "a move ends with the minimum ISR: {story}"
            );
        }
        if *old != new {
            assert!(
                new.partition_epoch > old.partition_epoch,
                "every change is counted: {story}"
            );
        }
        if new.isr.len() < old.isr.len() && story.contains("klamm.demoted") {
            assert!(
                new.isr.len() >= after.effective_min_isr(topic, new).max(2),
                "a demotion leaves enough replicas: {story}"
            );
        }
        if new.leader.is_none() {
            let waiting = new
                .elr
                .iter()
                .chain(&new.isr)
                .any(|&broker| after.may_replica_lead(new, broker) && !new.contenders.contains(&broker));
            assert!(!waiting, "an eligible live replica leads: {story}");
        }
    }
}

/// A simple model to check the ELR rules: which replicas hold every record that may be committed by now. It knows what
/// happened to the disks, while the controller only knows what it was told.
#[derive(Default)]
struct WholeLogs {
    replicas: BTreeMap<(TopicId, PartitionId), BTreeSet<NodeId>>,
}

impl WholeLogs {
    fn follow(&mut self, before: &Image, after: &Image, command: &str, story: &str) {
        for (topic, partition, state) in after.partitions() {
            let place = (topic.id, partition);
            let Some(old) = before.partition(topic.id, partition) else {
                self.replicas.insert(place, state.isr.iter().copied().collect());
                continue;
            };
            let whole = self.replicas.entry(place).or_default();
            let name = format!("{}-{partition}", topic.name);
            let refused = command.starts_with("alter") && **old == *state;
            let lost = lost_records(before, topic, old, &name, command);
            if let Some(broker) = lost.filter(|_| !refused) {
                whole.remove(&broker);
            }
            if command.starts_with("alter") && command.contains(&name) {
                // The leader added them to the ISR because they had caught up.
                whole.extend(state.isr.iter().filter(|member| !old.isr.contains(member)));
            }
            whole.retain(|broker| state.replicas.contains(broker));
            let elected = state.leader.filter(|&leader| old.leader != Some(leader));
            if let Some(leader) = elected.filter(|leader| !whole.contains(leader)) {
                let candidates = old.isr.iter().chain(&old.elr).filter(|broker| whole.contains(broker));
                let candidates: Vec<_> = candidates.collect();
                let allowed = candidates.is_empty()
                    || command.starts_with("operator")
                    || after.allows_unclean_election(&topic.name);
                assert!(allowed, "{name} loses records that {candidates:?} had: {story}");
                assert_eq!((&state.isr, &state.elr), (&vec![leader], &vec![]), "{name}: {story}");
                *whole = BTreeSet::from([leader]);
            }
            if state.leader.is_some() && state.isr.len() >= after.effective_min_isr(topic, state) {
                whole.retain(|broker| state.isr.contains(broker));
            }
            for member in state.isr.iter().chain(&state.elr) {
                assert!(
                    whole.contains(member),
                    "{name}: {member} is in ISR or ELR and may lack records: {story}"
                );
            }
        }
    }
}

/// The broker whose log of this partition has lost records, according to the command alone.
fn lost_records(before: &Image, topic: &Topic, old: &PartitionState, name: &str, command: &str) -> Option<NodeId> {
    let words: Vec<&str> = command.split_whitespace().collect();
    let named = |key: &str| words.iter().find_map(|word| word.strip_prefix(key));
    let broker = NodeId(words.get(1).and_then(|word| word.parse().ok()).unwrap_or(0));
    let lost = match words.first() {
        Some(&"damage") => words.get(2) == Some(&name),
        Some(&"alter") if words.get(2) == Some(&name) => {
            return named("lost=").and_then(|id| id.parse().ok()).map(NodeId);
        }
        Some(&"register") => {
            let disk = directory_id(broker.0, named("dir=").map_or(0, |number| number.parse().unwrap()));
            let registered = before.broker(broker);
            let stored = named("stored=").and_then(|epoch| epoch.parse().ok());
            let current = registered.map_or(-1, |state| state.epoch.0);
            let lived = registered.map_or(-1, |state| state.last_unfenced_epoch.0);
            let old_disk = stored.unwrap_or(current) < lived || stored == Some(-1);
            let cache_lost = words.contains(&"other-boot") && before.durability(&topic.name) == Durability::Replicated;
            named("damaged=") == Some(name) || old_disk || cache_lost || old.directory_of(broker) != Some(disk)
        }
        _ => false,
    };
    lost.then_some(broker)
}

/// An election of a replica outside ISR and ELR is marked as possible loss in its record; no other is.
#[test]
fn clean_elections_stay_within_isr_and_elr() {
    let mut world = World::with_brokers(3);
    world.run("create t replicas=1,2,3 klamm.durability=replicated");
    world.run("fence 1");
    world.run("fence 2");
    world.run("fence 3");
    world.run("register 2 other-boot log=t-0:1:5");
    world.run("register 3 other-boot log=t-0:1:9");
    let epoch = world.image.broker(NodeId(3)).unwrap().epoch;
    let mut overlay = world.overlay();
    crate::decide::unfence(&mut overlay, NodeId(3), epoch, Cause::CaughtUp);
    let changes: Vec<(bool, i32, i64)> = overlay
        .records()
        .iter()
        .filter_map(|record| match &record.record {
            Some(Record::PartitionChange(change)) => {
                let decision = change.decision.clone().expect("changes carry a decision");
                Some((change.possible_loss, decision.cause, decision.decided_at_ms))
            }
            _ => None,
        })
        .collect();
    assert_eq!(changes, [(true, i32::from(Cause::LastKnownElection), 1_000)]);
}

#[test]
fn elections_and_lost_records() {
    check_scripts(include_str!("tests/elections.txt"), World::trusting, World::run);
    check_scripts(include_str!("tests/lost_records.txt"), World::trusting, World::run);
}

#[test]
fn old_copies() {
    check_scripts(include_str!("tests/old_copies.txt"), World::new, World::run);
}

#[test]
fn endorsements() {
    check_scripts(include_str!("tests/endorsements.txt"), World::new, World::run);
}

#[test]
fn passing_faults() {
    check_scripts(include_str!("tests/passing_faults.txt"), World::trusting, World::run);
}

#[test]
fn the_leaderships_of_a_dead_broker_spread_over_all_eligible_brokers() {
    // With three racks, the brokers in the dead broker's rack share no partition with it.
    for (racks, eligible) in [(1, 11), (3, 8)] {
        let mut world = World::new();
        for broker in 1..=12 {
            world.run(&format!("register {broker} rack={}", broker % racks));
            world.run(&format!("unfence {broker}"));
        }
        world.run("create t partitions=600 rf=3");
        for broker in 1..=12 {
            let replicas = world
                .image
                .partitions()
                .filter(|(_, _, state)| state.replicas.contains(&NodeId(broker)));
            assert!((149..=151).contains(&replicas.count()));
        }
        world.run("fence 5");
        let mut heirs = std::collections::BTreeMap::<_, usize>::new();
        for (_, _, state) in world
            .image
            .partitions()
            .filter(|(_, _, state)| state.replicas[0] == NodeId(5))
        {
            *heirs.entry(state.leader).or_default() += 1;
        }
        assert_eq!((heirs.len(), heirs.values().sum()), (eligible, 50), "{heirs:?}");
        assert!(heirs.values().all(|&count| count <= 50 / eligible + 2), "{heirs:?}");
    }
}
