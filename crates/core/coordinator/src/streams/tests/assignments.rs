//! The assignor on random topologies and groups.

use super::super::assignor::{Assignee, assign};
use super::super::layout::Part;
use super::super::member::{Role, Target, Task};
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
    let assignees = members.iter().map(|(process, former)| Assignee { process, former });
    let targets = assign(&assignees.collect::<Vec<_>>(), parts, standbys);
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
