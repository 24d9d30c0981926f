//! The assignor on random topologies and groups.

use std::sync::Arc;

use super::super::assignor::{Assignee, assign};
use super::super::layout::Part;
use super::super::member::{Grant, Role, Target, Task};
use super::super::report::Report;
use super::*;
use crate::consumer::test_world::Dice;

/// Each member's process and target.
type Members = Vec<(String, Target)>;

fn parts(described: &[(i32, bool)]) -> Vec<Part> {
    let parts = described.iter().enumerate().map(|(id, &(tasks, is_stateful))| Part {
        subtopology: id.to_string().into(),
        tasks,
        is_stateful,
    });
    parts.collect()
}

fn newcomers(processes: &str) -> Members {
    processes.chars().map(|it| (it.to_string(), Target::new())).collect()
}

fn reassign(members: &Members, parts: &[Part], standbys: usize) -> Members {
    reassign_with(members, parts, &settings(standbys).streams, |_| None)
}

/// A process's zone is its first letter. `offset` gives the offset of a task's copies; `None` makes all clients old.
fn reassign_with(
    members: &Members,
    parts: &[Part],
    config: &StreamsConfig,
    mut offset: impl FnMut(Role) -> Option<i64>,
) -> Members {
    let details = members.iter().map(|(process, former)| {
        let profile = Profile {
            process: process.clone(),
            tags: vec![("zone".to_owned(), process[..1].to_owned())],
            reports_offsets: offset(Role::Warmup).is_some(),
            ..Profile::default()
        };
        let copies = former.iter().filter(|(_, role)| **role != Role::Active);
        let offsets: TaskOffsets = copies
            .filter_map(|(task, role)| Some((task.clone(), offset(*role)?)))
            .collect();
        let report = Report {
            end_offsets: Arc::new(offsets.keys().map(|task| (task.clone(), END)).collect()),
            offsets: Arc::new(offsets),
            ..Report::default()
        };
        let grants = former.keys().map(|task| (task.clone(), Grant::Standby));
        (profile, grants.collect(), report, former)
    });
    let details: Vec<_> = details.collect();
    let assignees = details.iter().map(|(profile, grants, report, former)| Assignee {
        profile,
        grants,
        report,
        former,
    });
    let targets = assign(&assignees.collect::<Vec<_>>(), parts, config);
    members
        .iter()
        .map(|(process, _)| process.clone())
        .zip(targets)
        .collect()
}

fn with_role(target: &Target, role: Role) -> BTreeSet<&Task> {
    target.keys().filter(|&task| target[task] == role).collect()
}

fn check(members: &Members, parts: &[Part], standbys: usize, seed: u64) {
    let processes: BTreeSet<&String> = members.iter().map(|(process, _)| process).collect();
    let mut holders: BTreeMap<&Task, BTreeMap<&String, Role>> = BTreeMap::new();
    for (process, target) in members {
        for (task, role) in target {
            let other = holders.entry(task).or_default().insert(process, *role);
            assert_eq!(other, None, "seed {seed}: {process} has {task:?} twice");
        }
    }
    assert_eq!(
        holders.len() as i32,
        parts.iter().map(|part| part.tasks).sum::<i32>(),
        "seed {seed}"
    );
    for (task, roles) in &holders {
        let is_stateful = parts
            .iter()
            .any(|it| it.subtopology == task.subtopology && it.is_stateful);
        let copies = 1 + usize::from(is_stateful) * standbys.min(processes.len() - 1);
        let owners = roles.values().filter(|role| **role == Role::Active).count();
        assert_eq!((owners, roles.len()), (1, copies), "seed {seed}: {task:?}");
    }
    for (process, target) in members {
        for (other_process, other) in members {
            let [active, other_active] = [target, other].map(|it| with_role(it, Role::Active).len());
            assert!(active <= other_active + 1, "seed {seed}: the active tasks are uneven");
            let could_move = |task: &Task| process == other_process || !holders[task].contains_key(other_process);
            let is_misplaced = with_role(target, Role::Standby).into_iter().any(could_move);
            assert!(
                target.len() <= other.len() + 1 || !is_misplaced,
                "seed {seed}: the standbys are uneven"
            );
        }
    }
}

#[test]
fn random_groups_are_balanced_and_sticky() {
    for seed in 0..100 {
        let mut dice = Dice::new(seed);
        let (mut members, mut described) = (newcomers("a"), vec![(1, true)]);
        for _ in 0..12 {
            match dice.below(6) {
                0 => described.push((1 + dice.below(12) as i32, dice.chance(60))),
                1 => described[0].0 = 1 + dice.below(12) as i32,
                2 if members.len() > 1 => drop(members.remove(dice.below(members.len() as u64) as usize)),
                _ => members.push((dice.below(4).to_string(), Target::new())),
            }
            let (parts, standbys) = (parts(&described), dice.below(3) as usize);
            let next = reassign(&members, &parts, standbys);
            check(&next, &parts, standbys, seed);
            assert_eq!(
                reassign(&next, &parts, standbys),
                next,
                "seed {seed}: an unchanged group moves tasks"
            );
            let all: BTreeSet<&Task> = next.iter().flat_map(|(_, target)| target.keys()).collect();
            for ((_, former), (_, target)) in members.iter().zip(&next) {
                let former = &with_role(former, Role::Active) & &all;
                let kept = former.intersection(&with_role(target, Role::Active)).count();
                assert!(
                    kept >= former.len().min(all.len() / next.len()),
                    "seed {seed}: an owner loses too much"
                );
            }
            members = next;
        }
    }
}

#[test]
fn a_failed_process_leaves_its_tasks_to_their_standbys() {
    let parts = parts(&[(6, true)]);
    let mut before = reassign(&newcomers("abc"), &parts, 1);
    before.pop();
    for ((_, former), (_, target)) in before.iter().zip(reassign(&before, &parts, 1)) {
        assert!(
            with_role(&target, Role::Active)
                .iter()
                .all(|&task| former.contains_key(task))
        );
    }
}

#[test]
fn processes_and_subtopologies_are_spread_evenly() {
    let spread = reassign(&newcomers("aaaabb"), &parts(&[(3, true)]), 0);
    assert_eq!(
        spread.iter().map(|(_, it)| it.len()).collect::<Vec<_>>(),
        [1, 1, 0, 0, 1, 0]
    );
    let parts = parts(&[(8, false), (2, true)]);
    let grown = [reassign(&newcomers("a"), &parts, 0), newcomers("b")].concat();
    for (_, target) in reassign(&grown, &parts, 0) {
        let stateful = target.keys().filter(|task| &*task.subtopology == "1");
        assert_eq!((target.len(), stateful.count()), (5, 1));
    }
}

#[test]
fn random_groups_reach_the_balance_without_a_cold_move() {
    for seed in 0..100 {
        let mut dice = Dice::new(seed);
        let parts = parts(&[true, false, true].map(|is_stateful| (1 + dice.below(9) as i32, is_stateful)));
        let config = StreamsConfig {
            warmup_replicas: 1 + dice.below(3) as usize,
            ..settings(dice.below(3) as usize).streams
        };
        let warmups =
            |members: &Members| -> usize { members.iter().map(|it| with_role(&it.1, Role::Warmup).len()).sum() };
        let mut members = newcomers("a");
        for step in 0.. {
            match dice.below(4) {
                _ if step >= 10 => {}
                0 if members.len() > 1 => drop(members.remove(dice.below(members.len() as u64) as usize)),
                _ => members.push((dice.below(4).to_string(), Target::new())),
            }
            let offset = |role| Some(END * i64::from(dice.chance(30) || (step >= 10 && role == Role::Warmup)));
            let next = reassign_with(&members, &parts, &config, offset);
            for (process, target) in &next {
                for task in with_role(target, Role::Active)
                    .into_iter()
                    .filter(|it| &*it.subtopology != "1")
                {
                    let holders = members.iter().filter_map(|it| Some((&it.0, *it.1.get(task)?)));
                    let holders: BTreeMap<_, _> = holders.collect();
                    let is_lost = holders.values().all(|role| *role == Role::Warmup);
                    assert!(is_lost || holders.contains_key(process), "seed {seed}: {task:?}");
                }
            }
            members = next;
            assert!(warmups(&members) <= config.warmup_replicas, "seed {seed}");
            assert!(step < 30, "seed {seed}: the warm-ups never end");
            if step >= 10 && warmups(&members) == 0 {
                break;
            }
        }
        check(&members, &parts, config.standby_replicas, seed);
    }
}

#[test]
fn the_copies_of_a_task_are_in_as_many_zones_as_possible() {
    for seed in 0..50 {
        let mut dice = Dice::new(seed);
        let (parts, standbys) = (parts(&[(1 + dice.below(12) as i32, true)]), 1 + dice.below(2) as usize);
        let config = StreamsConfig {
            rack_tags: vec!["zone".to_owned()],
            ..settings(standbys).streams
        };
        let mut members = Members::new();
        for _ in 0..8 {
            members.push((format!("{}-{}", dice.below(3), dice.below(3)), Target::new()));
            members = reassign_with(&members, &parts, &config, |_| None);
            assert_eq!(
                reassign_with(&members, &parts, &config, |_| None),
                members,
                "seed {seed}"
            );
            let all: BTreeSet<&str> = members.iter().map(|(process, _)| &process[..1]).collect();
            for partition in 0..parts[0].tasks {
                let holders = members.iter().filter(|it| it.1.contains_key(&task("0", partition)));
                let zones: BTreeSet<&str> = holders.map(|(process, _)| &process[..1]).collect();
                assert_eq!(zones.len(), all.len().min(standbys + 1), "seed {seed}");
            }
        }
    }
}
