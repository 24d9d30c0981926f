//! Random histories of an application with four threads per process and up to two standbys: heartbeats and responses
//! get lost, old and new clients come and go, tasks warm up, and coordinators load compacted logs.

use super::*;
use crate::consumer::test_world::Dice;

const PROCESSES: [&str; 4] = ["a", "b", "c", "d"];
const THREADS_PER_PROCESS: usize = 4;
const PARTITIONS: usize = 9;

struct Application {
    seed: u64,
    dice: Dice,
    bench: Bench,
    threads: Vec<Thread>,
    started: usize,
    has_warmed_up: bool,
}

impl Application {
    fn step(&mut self) {
        let index = self.dice.below(self.threads.len().max(1) as u64) as usize;
        match self.dice.below(100) {
            _ if self.threads.is_empty() => self.start_thread(),
            0..6 => self.start_thread(),
            6..8 => drop(self.threads.swap_remove(index)),
            8..10 => {
                let mut thread = self.threads.swap_remove(index);
                thread.epoch = if thread.instance.is_some() { -2 } else { -1 };
                // The coordinator may have removed the member already.
                let _ = send(&mut self.bench, thread.request());
            }
            10 => self.fail_over(),
            11 => self.threads[index].lose_tasks(),
            12..20 => drop(self.bench.pass(Duration::from_millis(self.dice.below(3000)))),
            20..45 => self.threads[index].revoke(),
            45..50 => {
                let position = [[0, END], [END, END], [0, i64::MAX]][self.dice.below(3) as usize];
                self.threads[index].position = self.threads[index].position.and(Some(position));
            }
            _ => self.beat(index, 15),
        }
        self.has_warmed_up |= self.threads.iter().any(|it| !it.running.warmup.is_empty());
        self.check_ownership();
    }

    /// A static member may return in another process.
    fn start_thread(&mut self) {
        let process = PROCESSES[self.dice.below(PROCESSES.len() as u64) as usize];
        if self.threads.iter().filter(|it| it.process == process).count() < THREADS_PER_PROCESS {
            self.started += 1;
            let instance = format!("instance-{}", self.dice.below(6));
            let is_free = self.threads.iter().all(|it| it.instance.as_ref() != Some(&instance));
            self.threads.push(Thread {
                instance: is_free.then_some(instance),
                position: (process != "a").then_some([0, END]),
                ..Thread::new(&format!("{process}{}", self.started))
            });
        }
    }

    fn beat(&mut self, index: usize, loss_percent: u64) {
        let thread = &mut self.threads[index];
        let request = thread.request();
        let result = (!self.dice.chance(loss_percent)).then(|| send(&mut self.bench, request));
        match result.filter(|_| !self.dice.chance(loss_percent)) {
            None => thread.reported = None,
            Some(Ok(reply)) => thread.hear(&reply),
            Some(Err(refusal)) => {
                use ErrorCode::{FencedInstanceId, UnknownMemberId, UnreleasedInstanceId};
                let is_expected = matches!(refusal.error, UnknownMemberId | UnreleasedInstanceId | FencedInstanceId);
                assert!(is_expected, "seed {}: {refusal:?}", self.seed);
                thread.lose_tasks();
            }
        }
    }

    fn fail_over(&mut self) {
        let mut before = try_describe(&mut self.bench);
        for member in before.iter_mut().flat_map(|group| &mut group.members) {
            (member.offsets, member.end_offsets) = Default::default();
        }
        let end = self.dice.below(self.bench.log.len() as u64 + 1);
        let expired = self.dice.below(end + 1);
        fail_over(&mut self.bench, [expired as usize, end as usize]);
        assert_eq!(try_describe(&mut self.bench), before, "seed {}", self.seed);
    }

    /// A thread that the coordinator has removed may still run tasks; its commits are refused.
    fn check_ownership(&self) {
        let Some(group) = self.bench.shard.group(GROUP).and_then(AnyGroup::as_streams) else {
            return;
        };
        let roles = group.targets.values().flat_map(|target| target.values());
        let warmups = roles.filter(|role| **role == member::Role::Warmup).count();
        assert!(warmups <= 2, "seed {}: {warmups} warm-ups", self.seed);
        let (mut active, mut copies) = (BTreeSet::new(), BTreeSet::new());
        for thread in self
            .threads
            .iter()
            .filter(|it| group.members.contains_key(it.id.as_str()))
        {
            let own = names(&thread.running.active);
            for task in own.union(&(&names(&thread.running.standby) | &names(&thread.running.warmup))) {
                let is_only = copies.insert((&thread.process, task.clone()));
                assert!(is_only, "seed {}: {} has {task} twice", self.seed, thread.process);
            }
            for task in own {
                assert!(active.insert(task), "seed {}: a task is active twice", self.seed);
            }
        }
    }

    /// Without faults, and once the sessions of the dead threads have ended, every thread runs its target.
    fn check_recovery(&mut self) {
        self.start_thread();
        for thread in &mut self.threads {
            thread.position = thread.position.and(Some([END, END]));
        }
        for round in 0..24 {
            for index in 0..self.threads.len() {
                self.threads[index].revoke();
                self.beat(index, 0);
                self.check_ownership();
            }
            self.bench.pass(Duration::from_secs(if round < 6 { 10 } else { 0 }));
        }
        let group = described(&mut self.bench);
        assert_eq!(group.state, "Stable", "seed {}", self.seed);
        self.threads.sort_by(|one, other| one.id.cmp(&other.id));
        let running: Vec<_> = self.threads.iter().map(|it| (&it.id, &it.running)).collect();
        let targets: Vec<_> = group.members.iter().map(|it| (&it.member, &it.target)).collect();
        assert_eq!(running, targets, "seed {}", self.seed);
        let share = 2 * PARTITIONS / targets.len();
        for (id, target) in targets {
            let is_balanced = (share..=share + 1).contains(&names(&target.active).len());
            assert!(is_balanced && target.warmup.is_empty(), "seed {}: {id}", self.seed);
        }
        let endpoints = endpoints::list(
            self.bench.shard.group(GROUP).and_then(AnyGroup::as_streams).unwrap(),
            &layout::Layout::new(&word_count(), &self.bench.topics),
        );
        assert!(
            self.threads.iter().all(|it| it.endpoints == endpoints),
            "seed {}",
            self.seed
        );
    }
}

#[test]
fn no_task_is_held_twice_and_the_group_recovers() {
    let mut with_warmups = 0;
    // Seed 78 once changed the endpoints without changing their epoch.
    for seed in (0..9).chain([78]) {
        let mut application = Application {
            seed,
            dice: Dice::new(seed),
            bench: bench(PARTITIONS, seed as usize % 3),
            threads: Vec::new(),
            started: 0,
            has_warmed_up: false,
        };
        for _ in 0..1000 {
            application.step();
        }
        application.check_recovery();
        with_warmups += usize::from(application.has_warmed_up);
    }
    assert!(with_warmups >= 5);
}
