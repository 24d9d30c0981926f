//! A member in a random history: a process that sends calls, gets answers and crashes. Each protocol has its own model.
//! What the models share is here.

use std::collections::{BTreeMap, BTreeSet};

use klamm_types::{Moment, TopicId};
use rand::RngExt;
use rand::rngs::StdRng;

use super::{GROUP, TOPIC};
use crate::call::{Call, CommitOffsets, CommitPartition, CommitTopic, FetchOffsets, FetchTopic, Stability};
use crate::reply::Reply;

/// A process that is a member of the group. It knows the coordinator only through its calls.
pub trait Member {
    /// When it acts next if no answer arrives; `None` while it only waits.
    fn next_wake(&self) -> Option<Moment>;

    /// Lets it act. The simulated network may lose, duplicate and delay its calls, but keeps their order on a
    /// connection.
    fn wake(&mut self, now: Moment, random: &mut StdRng) -> Act;

    /// Delivers the result of a call. Answers to calls that it has given up are not delivered.
    fn hear(&mut self, now: Moment, call: &Call, answer: &Answer);

    /// The process crashes, and a new one takes its place.
    fn crash(&mut self, now: Moment);

    /// From now on it no longer acts at random, so that the group can become stable.
    fn act_no_more_at_random(&mut self);

    /// Stops it for good. It may send a last call to leave the group.
    fn stop(&mut self) -> Option<Call>;

    /// The partitions that it believes to own; `None` if it is sure to own none.
    fn claim(&self) -> Option<Claim>;
}

/// The actions of a member when it wakes up.
#[derive(Default)]
pub struct Act {
    pub calls: Vec<Call>,
    /// The records that it has processed, as partition and offset.
    pub processed: Vec<(i32, i64)>,
}

/// The result of a call.
#[derive(Clone, Debug)]
pub enum Answer {
    Reply(Reply),
    /// The shard was dropped in the meantime, so the broker answers instead.
    NotCoordinator,
    /// No answer arrived in time.
    Lost,
}

/// The partitions that a member owns in one epoch (a generation or a member epoch). No other member may own them in it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    /// The instance id of a static member, because its member id changes; otherwise the member id.
    pub owner: String,
    pub epoch: i32,
    pub partitions: BTreeSet<i32>,
}

/// A member as it names itself in calls about offsets.
pub struct Caller<'a> {
    pub member: &'a str,
    pub instance: Option<&'a str>,
    /// The generation or the member epoch.
    pub epoch: i32,
}

impl Caller<'_> {
    /// Asks for committed offsets. The coordinator ignores member and epoch in a classic group. The models use them to
    /// match answers.
    pub fn fetch(&self, partitions: Vec<i32>) -> Call {
        let topic = FetchTopic {
            name: TOPIC.to_owned(),
            id: TopicId::ZERO,
            partitions,
        };
        Call::FetchOffsets(FetchOffsets {
            group: GROUP.to_owned(),
            member: Some(self.member.to_owned()),
            member_epoch: self.epoch,
            topics: Some(vec![topic]),
            stability: Stability::Required,
        })
    }

    pub fn commit(&self, version: i16, positions: &BTreeMap<i32, i64>) -> Call {
        let partition = |(&partition, &offset): (&i32, &i64)| CommitPartition {
            partition,
            offset,
            leader_epoch: -1,
            metadata: None,
        };
        Call::CommitOffsets(Box::new(CommitOffsets {
            group: GROUP.to_owned(),
            generation: self.epoch,
            member: self.member.to_owned(),
            instance: self.instance.map(str::to_owned),
            retention_ms: -1,
            version,
            topics: vec![CommitTopic {
                name: TOPIC.to_owned(),
                id: TopicId::ZERO,
                partitions: positions.iter().map(partition).collect(),
            }],
        }))
    }
}

/// Processes up to two records of each partition.
pub fn process(positions: &mut BTreeMap<i32, i64>, random: &mut StdRng) -> Vec<(i32, i64)> {
    let mut processed = Vec::new();
    for (&partition, position) in positions {
        for _ in 0..random.random_range(0..3) {
            processed.push((partition, *position));
            *position += 1;
        }
    }
    processed
}
