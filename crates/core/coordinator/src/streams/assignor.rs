//! The `sticky` assignor.
//!
//! The members' numbers of active tasks differ by at most one. Within that share, a task stays with its owner, or else
//! goes to a process that has a standby of it. Standbys stay too, unless a move evens out the members' totals. No
//! process gets two copies of a task. Assigning an unchanged group again moves nothing.

use std::collections::{BTreeMap, BTreeSet};

use super::layout::Part;
use super::member::{Role, Target, Task};

/// A member, with its target in the previous epoch.
pub(super) struct Assignee<'a> {
    pub(super) process: &'a str,
    pub(super) former: &'a Target,
}

/// A task, and the members that had or get it. Members and processes are indexes.
struct Slot {
    task: Task,
    is_stateful: bool,
    /// The task's position within its subtopology, scaled to the same range for all subtopologies.
    position: i64,
    former_owner: Option<usize>,
    former_standbys: Vec<usize>,
    owner: Option<usize>,
    standbys: Vec<usize>,
}

/// How many tasks the members have so far.
struct Loads {
    process_of: Vec<usize>,
    of_member: Vec<usize>,
    processes: Vec<Process>,
    /// The result of [`Loads::rank`] for each process.
    ranking: BTreeSet<(usize, u64, usize)>,
}

#[derive(Clone, Default)]
struct Process {
    /// The members with their loads.
    threads: BTreeSet<(usize, usize)>,
    tasks: usize,
}

/// Returns one target per member, in the same order.
pub(super) fn assign(members: &[Assignee<'_>], parts: &[Part], standby_replicas: usize) -> Vec<Target> {
    if members.is_empty() {
        return Vec::new();
    }
    let (mut slots, mut loads) = (slots(members, parts), Loads::new(members));
    assign_active(&mut slots, &mut loads);
    let copies = standby_replicas.min(loads.processes.len() - 1);
    assign_standbys(&mut slots, &mut loads, copies);
    let mut targets = vec![Target::new(); members.len()];
    for slot in slots {
        let standbys = slot.standbys.into_iter().map(|member| (member, Role::Standby));
        for (member, role) in standbys.chain(slot.owner.map(|member| (member, Role::Active))) {
            targets[member].insert(slot.task.clone(), role);
        }
    }
    targets
}

/// Stateful tasks come first, so that they are spread most evenly.
fn slots(members: &[Assignee<'_>], parts: &[Part]) -> Vec<Slot> {
    let mut slots = BTreeMap::new();
    for part in parts {
        for partition in 0..part.tasks {
            let subtopology = part.subtopology.clone();
            let task = Task { subtopology, partition };
            let slot = Slot {
                task: task.clone(),
                is_stateful: part.is_stateful,
                position: (i64::from(partition) << 31) / i64::from(part.tasks),
                former_owner: None,
                former_standbys: Vec::new(),
                owner: None,
                standbys: Vec::new(),
            };
            slots.insert(task, slot);
        }
    }
    for (member, assignee) in members.iter().enumerate() {
        for (task, role) in assignee.former {
            match (slots.get_mut(task), role) {
                (Some(slot), Role::Active) => slot.former_owner = Some(member),
                (Some(slot), Role::Standby) => slot.former_standbys.push(member),
                (None, _) => {}
            }
        }
    }
    let mut slots: Vec<Slot> = slots.into_values().collect();
    slots.sort_by_key(|slot| !slot.is_stateful);
    slots
}

fn assign_active(slots: &mut [Slot], loads: &mut Loads) {
    let members = loads.of_member.len();
    // Every member gets `share` tasks, and `extras` members get one more.
    let (share, mut extras) = (slots.len() / members, slots.len() % members);
    let mut offer = |slot: &mut Slot, loads: &mut Loads, member: usize| {
        let load = loads.of_member[member];
        if slot.owner.is_none() && (load < share || (load == share && extras > 0)) {
            extras -= usize::from(load == share);
            slot.owner = Some(member);
            loads.set(member, load + 1);
        }
    };
    // In this order, an owner with too many tasks keeps the same fraction of each subtopology.
    let mut interleaved: Vec<&mut Slot> = slots.iter_mut().collect();
    interleaved.sort_by_key(|slot| slot.position);
    for slot in interleaved {
        if let Some(owner) = slot.former_owner {
            offer(slot, loads, owner);
        }
    }
    for slot in slots.iter_mut().filter(|slot| slot.owner.is_none()) {
        let mut holders = slot.former_standbys.clone();
        holders.sort_by_key(|&member| loads.of_member[member]);
        // The other threads of a process can use its state directory too.
        let processes = holders.iter().chain(&slot.former_owner).map(|&it| loads.process_of[it]);
        let siblings: Vec<usize> = processes.map(|process| loads.lightest_thread(process)).collect();
        for member in holders.into_iter().chain(siblings) {
            offer(slot, loads, member);
        }
    }
    for slot in slots {
        if let Some(member) = loads.lightest(|_| true) {
            offer(slot, loads, member);
        }
    }
}

fn assign_standbys(slots: &mut [Slot], loads: &mut Loads, copies: usize) {
    let mut stateful: Vec<&mut Slot> = slots.iter_mut().filter(|slot| slot.is_stateful).collect();
    for slot in &mut stateful {
        for member in slot.former_standbys.clone().into_iter().chain(slot.former_owner) {
            if slot.standbys.len() < copies && !slot.is_in(loads, loads.process_of[member]) {
                slot.add_standby(loads, member);
            }
        }
    }
    for slot in &mut stateful {
        while slot.standbys.len() < copies
            && let Some(member) = loads.lightest(|process| !slot.is_in(loads, process))
        {
            slot.add_standby(loads, member);
        }
    }
    // Every move lowers the sum of the squared loads, so the loop ends.
    let mut has_moved = true;
    while has_moved {
        has_moved = false;
        for slot in &mut stateful {
            for index in 0..slot.standbys.len() {
                has_moved |= slot.move_standby(loads, index);
            }
        }
    }
}

impl Slot {
    fn is_in(&self, loads: &Loads, process: usize) -> bool {
        let mut holders = self.owner.iter().chain(&self.standbys);
        holders.any(|&member| loads.process_of[member] == process)
    }

    fn add_standby(&mut self, loads: &mut Loads, member: usize) {
        self.standbys.push(member);
        loads.set(member, loads.of_member[member] + 1);
    }

    /// Moves the standby if another member that may hold it has at least two tasks fewer.
    fn move_standby(&mut self, loads: &mut Loads, index: usize) -> bool {
        let from = self.standbys[index];
        let to = loads.lightest(|process| process == loads.process_of[from] || !self.is_in(loads, process));
        let Some(to) = to.filter(|&to| loads.of_member[to] + 1 < loads.of_member[from]) else {
            return false;
        };
        self.standbys[index] = to;
        loads.set(from, loads.of_member[from] - 1);
        loads.set(to, loads.of_member[to] + 1);
        true
    }
}

impl Loads {
    fn new(members: &[Assignee<'_>]) -> Loads {
        let mut numbers = BTreeMap::new();
        let number = |member: &Assignee<'_>| {
            let next = numbers.len();
            *numbers.entry(member.process.to_owned()).or_insert(next)
        };
        let process_of: Vec<usize> = members.iter().map(number).collect();
        let mut processes = vec![Process::default(); numbers.len()];
        for (member, &process) in process_of.iter().enumerate() {
            processes[process].threads.insert((0, member));
        }
        Loads {
            process_of,
            of_member: vec![0; members.len()],
            ranking: (0..processes.len()).map(|process| (0, 0, process)).collect(),
            processes,
        }
    }

    fn set(&mut self, member: usize, load: usize) {
        let number = self.process_of[member];
        self.ranking.remove(&self.rank(number));
        let former = std::mem::replace(&mut self.of_member[member], load);
        let process = &mut self.processes[number];
        process.threads.remove(&(former, member));
        process.threads.insert((load, member));
        process.tasks = process.tasks + load - former;
        self.ranking.insert(self.rank(number));
    }

    /// Orders processes by the load of their lightest thread, and then by their tasks per thread.
    fn rank(&self, number: usize) -> (usize, u64, usize) {
        let process = &self.processes[number];
        let per_thread = ((process.tasks as u64) << 32) / process.threads.len() as u64;
        (self.of_member[self.lightest_thread(number)], per_thread, number)
    }

    fn lightest_thread(&self, process: usize) -> usize {
        let lightest = self.processes[process].threads.first();
        lightest.expect("a process is known through its members").1
    }

    /// The member with the fewest tasks in the eligible processes.
    fn lightest(&self, is_eligible: impl Fn(usize) -> bool) -> Option<usize> {
        let &(_, _, process) = self.ranking.iter().find(|&&(_, _, process)| is_eligible(process))?;
        Some(self.lightest_thread(process))
    }
}
