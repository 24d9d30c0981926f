//! Runs the cutter against a modelled cluster in which anything can happen between two answers, and holds expire at
//! will. Every cut that it accepts must be consistent. A flaw blinds one of its checks, and some seed must then fail.

use klamm_types::TopicId;

use super::*;

const SEEDS: u64 = 4000;
const NODE: NodeId = NodeId(1);
/// Each log is a topic with one partition. Later logs are created during a run.
const GROUPS: usize = 0;
const SCHEMAS: usize = 1;
const INPUT: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    IgnoreUnfinished,
    IgnoreDecided,
    IgnoreReload,
    IgnoreShardEpoch,
    IgnoreLeaderEpoch,
    TrustNewLeader,
    IgnoreElections,
    IgnoreNewTopics,
    ReadGroupsLast,
    ReadSchemasFirst,
    ReadStartsLate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Item {
    /// A record, and the number of schemas when it was written.
    Record(usize),
    /// The group's offset in the input.
    Position(usize),
    Commit(usize),
}

/// A leader may lag behind the quorum's epoch, and then answers with the state in which it was deposed.
struct Office<T> {
    deposed: Vec<T>,
    answering: usize,
}

struct Log {
    items: Vec<Item>,
    start: usize,
    office: Office<usize>,
    /// The high watermark of a new leader, until it has caught up.
    lagging: Option<usize>,
}

struct World {
    random: u64,
    flaw: Option<Flaw>,
    logs: Vec<Log>,
    /// The logs of each committed transaction, and those that still lack its marker.
    transactions: Vec<(BTreeSet<usize>, Vec<usize>)>,
    position: usize,
    shard: Office<Commits>,
    load: u64,
    decided: u64,
    is_held: bool,
}

impl<T> Office<T> {
    fn new() -> Office<T> {
        let (deposed, answering) = (Vec::new(), 0);
        Office { deposed, answering }
    }

    fn leadership(&self) -> Leadership {
        let epoch = LeaderEpoch(self.deposed.len() as i32);
        Leadership { leader: NODE, epoch }
    }
}

fn new_log() -> Log {
    Log {
        items: Vec::new(),
        start: 0,
        office: Office::new(),
        lagging: None,
    }
}

fn key(log: usize) -> TopicPartition {
    TopicPartition {
        topic: TopicId::from_u128(log as u128),
        partition: PartitionId(0),
    }
}

impl World {
    fn new(seed: u64, flaw: Option<Flaw>) -> World {
        World {
            random: seed,
            flaw,
            logs: (0..4).map(|_| new_log()).collect(),
            transactions: Vec::new(),
            position: 0,
            shard: Office::new(),
            load: 0,
            decided: 0,
            is_held: false,
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random = self
            .random
            .wrapping_mul(6_364_136_223_846_793_005)
            .wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn has(&self, flaw: Flaw) -> bool {
        self.flaw == Some(flaw)
    }

    fn pass_time(&mut self) {
        for _ in 0..self.below(8) {
            let log = self.below(self.logs.len());
            match self.below(100) {
                0..15 => self.commit(log),
                15..45 => self.write_marker(),
                45..65 => self.produce(),
                65..75 => {
                    self.position = self.logs[INPUT].items.len();
                    self.logs[GROUPS].items.push(Item::Position(self.position));
                }
                75..80 => self.logs[INPUT].start = self.position,
                80..84 => self.is_held = false,
                84..88 => (self.load, self.decided) = (self.load + 1, 0),
                88 => self.logs.push(new_log()),
                89 => self.elect(log),
                90 => {
                    let last = self.commits();
                    self.shard.deposed.push(last);
                    (self.load, self.decided, self.is_held) = (self.load + 1, 0, false);
                }
                91..94 => self.shard.answering = self.shard.deposed.len(),
                94..97 => self.logs[log].office.answering = self.logs[log].office.deposed.len(),
                _ => self.logs[log].lagging = None,
            }
        }
    }

    fn commit(&mut self, log: usize) {
        if !self.is_held {
            let logs = BTreeSet::from([log, self.below(self.logs.len())]);
            self.transactions.push((logs.clone(), logs.into_iter().collect()));
            self.decided += 1;
        }
    }

    fn write_marker(&mut self) {
        let mut numbered = self.transactions.iter_mut().enumerate();
        if let Some((number, log)) = numbered.find_map(|(number, (_, left))| Some((number, left.pop()?))) {
            self.logs[log].items.push(Item::Commit(number));
        }
    }

    fn produce(&mut self) {
        if self.below(3) == 0 {
            self.logs[SCHEMAS].items.push(Item::Record(0));
        }
        let schemas = self.logs[SCHEMAS].items.len();
        self.logs[INPUT].items.push(Item::Record(schemas));
    }

    fn elect(&mut self, log: usize) {
        let log = &mut self.logs[log];
        log.office.deposed.push(log.items.len());
        log.office.answering = log.office.deposed.len() - self.random as usize % 2;
        log.lagging = Some(log.items.len().saturating_sub(2));
    }

    fn commits(&self) -> Commits {
        let unfinished = self.transactions.iter().filter(|(_, left)| !left.is_empty());
        Commits {
            leader_epoch: self.shard.leadership().epoch,
            load: self.load,
            decided: self.decided,
            unfinished: unfinished.count() as u32,
        }
    }

    fn layout(&self) -> Layout {
        let topic = |(number, log): (usize, &Log)| {
            let stage = match number {
                GROUPS if self.has(Flaw::ReadGroupsLast) => Stage::Schemas,
                GROUPS => Stage::Groups,
                SCHEMAS if self.has(Flaw::ReadSchemasFirst) => Stage::Groups,
                SCHEMAS => Stage::Schemas,
                _ => Stage::Records,
            };
            let (name, leaders) = (format!("log{number}").into(), vec![Some(log.office.leadership())]);
            (key(number).topic, CutTopic { name, stage, leaders })
        };
        Layout {
            topics: self.logs.iter().enumerate().map(topic).collect(),
            shards: vec![self.shard.leadership()],
        }
    }

    fn read(&mut self, reads: &Reads) -> BTreeMap<TopicPartition, Reading> {
        let mut answers = BTreeMap::new();
        for &key in reads.values().flatten() {
            self.pass_time();
            let log = &self.logs[key.topic.0.to_u128() as usize];
            let end = match (log.office.deposed.get(log.office.answering), log.lagging) {
                (Some(&stale), _) => stale,
                (None, Some(lagging)) if self.has(Flaw::TrustNewLeader) => lagging,
                (None, Some(_)) => continue,
                (None, None) => log.items.len(),
            };
            let reading = Reading {
                leader_epoch: if self.has(Flaw::IgnoreLeaderEpoch) {
                    log.office.leadership().epoch
                } else {
                    LeaderEpoch(log.office.answering as i32)
                },
                bounds: Bounds {
                    log_start: Offset(log.start as i64),
                    end: Offset(end as i64),
                    ..Bounds::default()
                },
                log_bytes: 0,
            };
            answers.insert(key, reading);
        }
        answers
    }

    fn ask_shard(&mut self) -> BTreeMap<(NodeId, PartitionId), Commits> {
        self.pass_time();
        let mut commits = self
            .shard
            .deposed
            .get(self.shard.answering)
            .copied()
            .unwrap_or(self.commits());
        match self.flaw {
            Some(Flaw::IgnoreUnfinished) => commits.unfinished = 0,
            Some(Flaw::IgnoreDecided) => commits.decided = 0,
            Some(Flaw::IgnoreReload) => commits.load = 0,
            Some(Flaw::IgnoreShardEpoch) => commits.leader_epoch = self.shard.leadership().epoch,
            _ => {}
        }
        [((NODE, PartitionId(0)), commits)].into()
    }

    fn cut(&mut self) -> Result<Cut, Obstacle> {
        let layout = self.layout();
        let (mut cutter, mut latest) = (Cutter::new(layout.clone()), BTreeMap::new());
        while let Some(step) = cutter.step().cloned() {
            match step {
                Step::Begin(reads) | Step::Read(reads) => {
                    let answers = self.read(&reads);
                    cutter.read(&answers)?;
                    latest.extend(answers);
                }
                Step::Hold(_) => {
                    self.is_held = self.shard.answering == self.shard.deposed.len();
                    cutter.held(&self.ask_shard())?;
                }
                Step::Release(_) => cutter.released(&self.ask_shard())?,
            }
        }
        let mut current = self.layout();
        match self.flaw {
            Some(Flaw::IgnoreNewTopics) => current.topics.retain(|id, _| layout.topics.contains_key(id)),
            Some(Flaw::IgnoreElections) if current.topics.len() == layout.topics.len() => current = layout,
            _ => {}
        }
        let mut cut = cutter.confirm(&current)?;
        if self.has(Flaw::ReadStartsLate) {
            cut.readings = latest;
        }
        Ok(cut)
    }

    /// `committed` has the length of each log before the attempt.
    fn check(&self, cut: &Cut, committed: &[usize]) -> Result<(), &'static str> {
        let require = |holds: bool, fault| if holds { Ok(()) } else { Err(fault) };
        let bounds = |log| {
            cut.readings
                .get(&key(log))
                .map_or(Bounds::default(), |reading| reading.bounds)
        };
        let kept = |log: usize| &self.logs[log].items[..bounds(log).end.0 as usize];
        for (log, &length) in committed.iter().enumerate() {
            require(kept(log).len() >= length, "an earlier record is missing")?;
        }
        for (number, (logs, _)) in self.transactions.iter().enumerate() {
            let markers = logs
                .iter()
                .filter(|&&log| kept(log).contains(&Item::Commit(number)))
                .count();
            require(markers == 0 || markers == logs.len(), "a transaction is torn")?;
        }
        let position = kept(GROUPS).iter().rev().find_map(|item| match item {
            Item::Position(offset) => Some(Offset(*offset as i64)),
            _ => None,
        });
        let (position, input) = (position.unwrap_or_default(), bounds(INPUT));
        require(position <= input.end, "the group is ahead of its records")?;
        require(position >= input.log_start, "the group's next records are missing")?;
        let lacks_schema = |item: &Item| matches!(item, Item::Record(schemas) if *schemas > kept(SCHEMAS).len());
        require(!kept(INPUT).iter().any(lacks_schema), "a record lacks its schema")
    }
}

/// `None` if the cutter has refused the cut.
fn run(seed: u64, flaw: Option<Flaw>) -> Option<Result<(), &'static str>> {
    let mut world = World::new(seed, flaw);
    for _ in 0..4 {
        world.pass_time();
    }
    let committed: Vec<usize> = world.logs.iter().map(|log| log.items.len()).collect();
    let cut = world.cut().ok()?;
    Some(world.check(&cut, &committed))
}

#[test]
fn every_accepted_cut_is_consistent() {
    let mut accepted = 0;
    for seed in 0..SEEDS {
        let outcome = run(seed, None);
        assert!(
            outcome.is_none_or(|checked| checked.is_ok()),
            "seed {seed}: {outcome:?}"
        );
        accepted += u64::from(outcome.is_some());
    }
    assert!(accepted > SEEDS / 50, "only {accepted} cuts were accepted");
}

#[test]
fn every_check_is_needed() {
    let torn = "a transaction is torn";
    let flaws = [
        (Flaw::IgnoreUnfinished, torn),
        (Flaw::IgnoreDecided, torn),
        (Flaw::IgnoreReload, torn),
        (Flaw::IgnoreShardEpoch, torn),
        (Flaw::IgnoreLeaderEpoch, torn),
        (Flaw::TrustNewLeader, torn),
        (Flaw::IgnoreElections, torn),
        (Flaw::IgnoreNewTopics, torn),
        (Flaw::ReadGroupsLast, "the group is ahead of its records"),
        (Flaw::ReadSchemasFirst, "a record lacks its schema"),
        (Flaw::ReadStartsLate, "the group's next records are missing"),
    ];
    for (flaw, fault) in flaws {
        let is_caught = (0..SEEDS * 5).any(|seed| run(seed, Some(flaw)) == Some(Err(fault)));
        assert!(is_caught, "no seed shows that with {flaw:?}, {fault}");
    }
}
