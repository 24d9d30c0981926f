//! Takes a consistent cut through all partitions, while producers and consumers go on.
//!
//! | step | why |
//! | --- | --- |
//! | Read the log starts. | Kafka Streams deletes the records that its group has committed. An earlier start keeps them. |
//! | Hold new commits, and wait for the markers of decided ones. | No transaction is half committed. |
//! | Read the ends, one [`Stage`] after the other. | No group is ahead of its records, and no record ahead of its schema. |
//! | Release the commits. | The hold has a timer too, so the coordinators must report that nothing has changed. |
//! | Confirm the layout with the quorum. | A deposed leader gives stale answers, and a new partition may hold a marker. |
//!
//! The hold only makes success likely. Safety rests on the checks, which need no clock.
//!
//! Nobody can read a partition without a leader, so no complete cut exists then. The cut goes through the other
//! partitions, and its point is *partial*.

mod layout;
#[cfg(test)]
mod model_test;

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use klamm_types::{LeaderEpoch, NodeId, Offset, PartitionId, TopicPartition};

use crate::Bounds;
pub use layout::{CutTopic, Layout, Leadership, Stage, is_listed};

/// The partitions to read at each broker.
pub type Reads = BTreeMap<NodeId, Vec<TopicPartition>>;

/// What the shell must do next. It MUST NOT begin a step before all brokers have answered the previous one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Like `Read`. The leaders also postpone compaction, which could remove a record because of one above the cut.
    Begin(Reads),
    /// Answered through [`Cutter::held`].
    Hold(BTreeSet<NodeId>),
    /// Answered through [`Cutter::read`].
    Read(Reads),
    /// Answered through [`Cutter::released`].
    Release(BTreeSet<NodeId>),
}

/// A leader's answer about one partition. A leader answers only once its high watermark has reached its own epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reading {
    pub leader_epoch: LeaderEpoch,
    pub bounds: Bounds,
    /// The size of the local log.
    pub log_bytes: u64,
}

/// A transaction coordinator's answer about one loaded shard.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Commits {
    pub leader_epoch: LeaderEpoch,
    /// Differs for each load of the shard, also within a leader epoch.
    pub load: u64,
    /// The commits that were decided since the load.
    pub decided: u64,
    /// The committed transactions that may still lack a marker.
    pub unfinished: u32,
}

/// Why there is no cut now.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("partition {0} has no leader")]
    NoLeader(String),
    #[error("the leader of partition {0} is not ready, or does not know its high watermark yet")]
    NotReady(String),
    #[error("the transaction coordinator of __transaction_state-{0} is not ready")]
    NoCoordinator(PartitionId),
    #[error(
        "a committed transaction in __transaction_state-{0} still lacks a marker; `klamm transaction list` shows it as \
         PrepareCommit"
    )]
    Unfinished(PartitionId),
    #[error("a transaction was committed while the partitions were read")]
    Committed,
    #[error("a leader or a topic changed while the partitions were read")]
    Changed,
}

/// One attempt at a cut.
#[derive(Debug)]
pub struct Cutter {
    layout: Layout,
    /// The first step is the one to answer.
    steps: VecDeque<Step>,
    starts: BTreeMap<TopicPartition, Offset>,
    held: Vec<Commits>,
    allows_gaps: bool,
    readings: BTreeMap<TopicPartition, Reading>,
}

/// A consistent cut.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Cut {
    pub layout: Layout,
    /// For every partition of the layout that has a leader, unless gaps were allowed.
    pub readings: BTreeMap<TopicPartition, Reading>,
}

impl Cutter {
    pub fn new(layout: Layout) -> Cutter {
        let (mut all, mut stages) = (Reads::new(), BTreeMap::<Stage, Reads>::new());
        for (key, stage, Leadership { leader, .. }) in layout.partitions() {
            all.entry(leader).or_default().push(key);
            stages.entry(stage).or_default().entry(leader).or_default().push(key);
        }
        let coordinators: BTreeSet<NodeId> = layout.shards.iter().map(|shard| shard.leader).collect();
        let mut steps = VecDeque::from([Step::Begin(all), Step::Hold(coordinators.clone())]);
        steps.extend(stages.into_values().map(Step::Read));
        steps.push_back(Step::Release(coordinators));
        Cutter {
            layout,
            steps,
            starts: BTreeMap::new(),
            held: Vec::new(),
            allows_gaps: false,
            readings: BTreeMap::new(),
        }
    }

    pub fn layout(&self) -> &Layout {
        &self.layout
    }

    /// Leaves out the partitions whose leaders are not ready, like those without a leader.
    pub fn allow_gaps(&mut self) {
        self.allows_gaps = true;
    }

    /// `None` once only [`Cutter::confirm`] is left.
    pub fn step(&self) -> Option<&Step> {
        self.steps.front()
    }

    /// Takes the answers to `Begin` or `Read`. After an error, here and below, the attempt is over.
    pub fn read(&mut self, answers: &BTreeMap<TopicPartition, Reading>) -> Result<(), Obstacle> {
        let Some(Step::Begin(reads) | Step::Read(reads)) = self.steps.front() else {
            panic!("the answer belongs to another step");
        };
        for &key in reads.values().flatten() {
            let leadership = self.layout.topics[&key.topic].leaders[key.partition.0 as usize];
            let epoch = leadership.map(|leadership| leadership.epoch);
            let found = answers.get(&key).filter(|found| Some(found.leader_epoch) == epoch);
            if found.is_none() && self.allows_gaps {
                continue;
            }
            let mut reading = *found.ok_or_else(|| Obstacle::NotReady(self.layout.name(key)))?;
            match self.starts.get(&key) {
                None => {
                    self.starts.insert(key, reading.bounds.log_start);
                }
                Some(&start) => {
                    reading.bounds.log_start = start;
                    self.readings.insert(key, reading);
                }
            }
        }
        self.steps.pop_front();
        Ok(())
    }

    pub fn held(&mut self, answers: &BTreeMap<(NodeId, PartitionId), Commits>) -> Result<(), Obstacle> {
        assert!(matches!(self.step(), Some(Step::Hold(_))), "the step is a hold");
        self.held = self.of_shards(answers)?;
        let mut numbered = (0..).map(PartitionId).zip(&self.held);
        if let Some((number, _)) = numbered.find(|(_, commits)| commits.unfinished > 0) {
            return Err(Obstacle::Unfinished(number));
        }
        self.steps.pop_front();
        Ok(())
    }

    pub fn released(&mut self, answers: &BTreeMap<(NodeId, PartitionId), Commits>) -> Result<(), Obstacle> {
        assert!(matches!(self.step(), Some(Step::Release(_))), "the step is a release");
        if self.of_shards(answers)? != self.held {
            return Err(Obstacle::Committed);
        }
        self.steps.pop_front();
        Ok(())
    }

    /// `current` MUST come from an image with an entry that the quorum has committed after the last step.
    pub fn confirm(self, current: &Layout) -> Result<Cut, Obstacle> {
        assert!(self.steps.is_empty(), "all steps have succeeded");
        let Cutter { layout, readings, .. } = self;
        if layout == *current {
            Ok(Cut { layout, readings })
        } else {
            Err(Obstacle::Changed)
        }
    }

    fn of_shards(&self, answers: &BTreeMap<(NodeId, PartitionId), Commits>) -> Result<Vec<Commits>, Obstacle> {
        let answer = |(number, shard): (PartitionId, &Leadership)| {
            let found = answers.get(&(shard.leader, number)).copied();
            found
                .filter(|found| found.leader_epoch == shard.epoch)
                .ok_or(Obstacle::NoCoordinator(number))
        };
        (0..).map(PartitionId).zip(&self.layout.shards).map(answer).collect()
    }
}
