//! The `sticky` assignor.
//!
//! The members' numbers of active tasks differ by at most one. Within that share, a task stays with its owner, or else
//! goes to a process that has its state. Standbys stay too, unless a move spreads a task's copies over more racks or evens
//! out the members' totals. No process gets two copies of a task. Assigning an unchanged group again moves nothing.
//!
//! A stateful task that should move to a process without its state stays where the state is, and the chosen member gets
//! a warm-up task. The end of each warm-up causes a new assignment, so the group reaches the balance in steps. No plan is
//! stored: a move that waits for its turn is chosen again in each step.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use klamm_metadata::config::StreamsConfig;

use super::call::Profile;
use super::layout::Part;
use super::member::{Grants, Role, Target, Task};
use super::report::Report;

/// A member, with its target in the previous epoch.
pub(super) struct Assignee<'a> {
    pub(super) profile: &'a Profile,
    pub(super) grants: &'a Grants,
    pub(super) report: &'a Report,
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
    former_warmup: Option<usize>,
    /// The members that have reported state of the task, with the highest offset first.
    on_disk: BTreeSet<(Reverse<i64>, usize)>,
    owner: Option<usize>,
    standbys: Vec<usize>,
    warmup: Option<usize>,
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
    /// For each rack tag, a number that stands for its value.
    racks: Vec<Option<usize>>,
}

/// Returns one target per member, in the same order.
pub(super) fn assign(members: &[Assignee<'_>], parts: &[Part], config: &StreamsConfig) -> Vec<Target> {
    if members.is_empty() {
        return Vec::new();
    }
    let (mut slots, mut loads) = (slots(members, parts), Loads::new(members, &config.rack_tags));
    assign_active(&mut slots, &mut loads);
    if config.warmup_replicas > 0 {
        defer_moves(&mut slots, members, config);
    }
    let copies = config.standby_replicas.min(loads.processes.len() - 1);
    assign_standbys(&mut slots, &mut loads, copies);
    let mut targets = vec![Target::new(); members.len()];
    for slot in slots {
        let standbys = slot.standbys.into_iter().map(|member| (member, Role::Standby));
        let copies = standbys.chain(slot.warmup.map(|member| (member, Role::Warmup)));
        for (member, role) in copies.chain(slot.owner.map(|member| (member, Role::Active))) {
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
                former_warmup: None,
                on_disk: BTreeSet::new(),
                owner: None,
                standbys: Vec::new(),
                warmup: None,
            };
            slots.insert(task, slot);
        }
    }
    for (member, assignee) in members.iter().enumerate() {
        for (task, role) in assignee.former {
            match (slots.get_mut(task), role) {
                (Some(slot), Role::Active) => slot.former_owner = Some(member),
                (Some(slot), Role::Standby) => slot.former_standbys.push(member),
                (Some(slot), Role::Warmup) => slot.former_warmup = Some(member),
                (None, _) => {}
            }
        }
        for (task, &offset) in assignee.report.offsets.iter().filter(|(_, offset)| **offset > 0) {
            if let Some(slot) = slots.get_mut(task) {
                slot.on_disk.insert((Reverse(offset), member));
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
    // In this order, an owner with too many tasks keeps the same fraction of each subtopology, and gives up the
    // tasks that are warming up elsewhere.
    let mut interleaved: Vec<&mut Slot> = slots.iter_mut().collect();
    interleaved.sort_by_key(|slot| (slot.former_warmup.is_some(), slot.position));
    for slot in interleaved {
        if let Some(owner) = slot.former_owner {
            offer(slot, loads, owner);
        }
    }
    for slot in slots.iter_mut() {
        if let Some(member) = slot.former_warmup {
            offer(slot, loads, member);
            offer(slot, loads, loads.lightest_thread(loads.process_of[member]));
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
    for slot in slots.iter_mut().filter(|slot| slot.owner.is_none()) {
        for (_, member) in slot.on_disk.clone() {
            offer(slot, loads, loads.lightest_thread(loads.process_of[member]));
        }
    }
    for slot in slots {
        if let Some((_, member)) = loads.best(|_| Some(0)) {
            offer(slot, loads, member);
        }
    }
}

/// Leaves stateful tasks with their state, and starts as many warm-ups as the group allows. The loads remain those after
/// the moves, so that standbys go to their final places.
fn defer_moves(slots: &mut [Slot], members: &[Assignee<'_>], config: &StreamsConfig) {
    let mut moves = Vec::new();
    for slot in slots.iter_mut().filter(|slot| slot.is_stateful) {
        if let Some(chosen) = slot.owner
            && let Some(interim) = slot.interim_owner(members, chosen, config.acceptable_recovery_lag)
        {
            slot.owner = Some(interim);
            moves.push((slot, chosen));
        }
    }
    moves.sort_by_key(|(slot, _)| slot.former_warmup.is_none());
    for (slot, chosen) in moves.into_iter().take(config.warmup_replicas) {
        slot.warmup = Some(chosen);
    }
}

fn assign_standbys(slots: &mut [Slot], loads: &mut Loads, copies: usize) {
    let mut stateful: Vec<&mut Slot> = slots.iter_mut().filter(|slot| slot.is_stateful).collect();
    for slot in &mut stateful {
        let former = slot
            .former_standbys
            .iter()
            .chain(&slot.former_owner)
            .chain(&slot.former_warmup);
        let former: Vec<usize> = former.copied().collect();
        while slot.standbys.len() < copies
            && let Some(member) = slot.best_of(loads, former.iter().copied())
        {
            slot.add_standby(loads, member);
        }
    }
    for slot in &mut stateful {
        // After a warm-up, the interim owner becomes the missing standby.
        for _ in slot.standbys.len() + usize::from(slot.warmup.is_some())..copies {
            let with_state = slot.best_of(loads, slot.on_disk.iter().map(|&(_, member)| member));
            let any = || loads.best(|process| slot.overlap(loads, process, None));
            if let Some(member) = with_state.or_else(|| any().map(|(_, member)| member)) {
                slot.add_standby(loads, member);
            }
        }
    }
    // Every move lowers the overlap, or else the sum of the squared loads, so the loop ends.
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
    /// The member that runs the task until the chosen member has warmed up; `None` if the task moves at once.
    fn interim_owner(&self, members: &[Assignee<'_>], chosen: usize, acceptable_lag: i64) -> Option<usize> {
        let chosen = members[chosen].profile;
        let is_local = |member: &usize| members[*member].profile.process == chosen.process;
        let has_started = |member: &usize| members[*member].grants.contains_key(&self.task);
        let is_warm = |member: &usize| members[*member].report.is_warm(&self.task, acceptable_lag);
        let mut copies = self.former_standbys.iter().chain(&self.former_warmup);
        if !chosen.reports_offsets
            || self.former_owner.iter().any(is_local)
            || copies.any(|it| is_local(it) && is_warm(it))
        {
            return None;
        }
        let standbys = self.former_standbys.iter().copied().filter(has_started);
        let best_standby = standbys.max_by_key(|member| (is_warm(member), is_local(member)));
        self.former_owner
            .filter(has_started)
            .or(best_standby)
            .filter(|member| !is_local(member))
    }

    /// How many racks a standby in the process would share with the task's other copies; `None` if the process has a copy.
    fn overlap(&self, loads: &Loads, process: usize, leaving: Option<usize>) -> Option<usize> {
        if self.warmup.is_some_and(|member| loads.process_of[member] == process) {
            return None;
        }
        let holders = self
            .owner
            .iter()
            .chain(&self.standbys)
            .filter(|&&member| Some(member) != leaving);
        let others = holders.map(|&member| loads.process_of[member]);
        others
            .map(|other| (other != process).then(|| loads.shared_racks(process, other)))
            .sum()
    }

    /// The first of the members with the least overlap.
    fn best_of(&self, loads: &Loads, members: impl Iterator<Item = usize>) -> Option<usize> {
        let eligible = members.filter_map(|it| Some((self.overlap(loads, loads.process_of[it], None)?, it)));
        eligible.min_by_key(|&(overlap, _)| overlap).map(|(_, member)| member)
    }

    fn add_standby(&mut self, loads: &mut Loads, member: usize) {
        self.standbys.push(member);
        loads.set(member, loads.of_member[member] + 1);
    }

    /// Moves the standby if another member has less overlap, or the same overlap and at least two tasks fewer.
    fn move_standby(&mut self, loads: &mut Loads, index: usize) -> bool {
        let from = self.standbys[index];
        let overlap = |process| self.overlap(loads, process, Some(from));
        let present = (overlap(loads.process_of[from]), loads.of_member[from]);
        let is_better = |&(overlap, to): &(usize, usize)| (Some(overlap), loads.of_member[to] + 1) < present;
        let Some((_, to)) = loads.best(overlap).filter(is_better) else {
            return false;
        };
        self.standbys[index] = to;
        loads.set(from, loads.of_member[from] - 1);
        loads.set(to, loads.of_member[to] + 1);
        true
    }
}

impl Loads {
    fn new(members: &[Assignee<'_>], rack_tags: &[String]) -> Loads {
        let mut numbers = BTreeMap::new();
        let process_of: Vec<usize> = members
            .iter()
            .map(|it| number(&mut numbers, &it.profile.process))
            .collect();
        let mut processes = vec![Process::default(); numbers.len()];
        let mut racks = BTreeMap::new();
        for (member, &process) in process_of.iter().enumerate() {
            processes[process].threads.insert((0, member));
            let values = rack_tags.iter().map(|key| members[member].profile.tag(key));
            processes[process].racks = values.map(|value| Some(number(&mut racks, value?))).collect();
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

    /// A process without a tag may be in any rack.
    fn shared_racks(&self, one: usize, other: usize) -> usize {
        let pairs = self.processes[one].racks.iter().zip(&self.processes[other].racks);
        pairs
            .filter(|(one, other)| one == other || one.is_none() || other.is_none())
            .count()
    }

    /// The least overlap of an eligible process, and the member with the fewest tasks among those processes.
    fn best(&self, overlap: impl Fn(usize) -> Option<usize>) -> Option<(usize, usize)> {
        let mut best = None;
        for &(_, _, process) in &self.ranking {
            let Some(overlap) = overlap(process) else { continue };
            if best.is_none_or(|(least, _)| overlap < least) {
                best = Some((overlap, self.lightest_thread(process)));
            }
            if overlap == 0 {
                break;
            }
        }
        best
    }
}

/// Numbers names in the order of their first use.
fn number<'a>(numbers: &mut BTreeMap<&'a str, usize>, name: &'a str) -> usize {
    let next = numbers.len();
    *numbers.entry(name).or_insert(next)
}
