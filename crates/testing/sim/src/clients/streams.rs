//! A thread of a Kafka Streams application. It reads and commits like a [`super::consumer::Consumer`], but its heartbeats
//! are those of a streams group.
//!
//! One subtopology reads the producers' topic. A second one reads a modelled topic, so that there are more tasks than
//! threads. Both topics double as changelogs. The first process is an older client, which reports no task offsets.

use std::collections::BTreeSet;
use std::time::Duration;

use klamm_coordinator::Topics;
use klamm_coordinator::streams::{
    Assignment, Heartbeat, InternalTopic, Subtopology, Task, TaskIds, TaskOffsets, Topology,
};
use klamm_coordinator::topics::Topic;
use klamm_invariants::TaskClaim;
use klamm_types::TopicId;

use crate::metadata::TOPIC;
use crate::plan::{MS, Time};

pub const PROCESSES: usize = 3;
pub const THREADS_PER_PROCESS: usize = 2;

const MODELLED_TOPIC: &str = "modelled";
const MODELLED_PARTITIONS: usize = 6;
/// The subtopology that reads the producers' topic.
const READER: &str = "0";
/// So long that only the end of its session removes a member.
const REBALANCE_TIMEOUT_MS: i32 = 60_000;
/// How long a member surely stays in the group after it has sent an accepted heartbeat: most of a session.
const LEASE: Time = 300 * MS;
/// The end of every changelog. A standby or warm-up task restores one offset per heartbeat.
const END_OFFSET: i64 = 8;

/// See the module.
#[derive(Debug)]
pub struct Thread {
    process: String,
    tasks: Assignment,
    /// Like Java, the thread reports its tasks only after a change or a failure.
    reported: Option<Assignment>,
    /// `None` in an older client.
    offsets: Option<TaskOffsets>,
}

/// Adds the topic that exists only for the coordinator.
pub fn with_modelled_topic(mut topics: Topics) -> Topics {
    let topic = Topic {
        id: TopicId::from_u128(u128::MAX),
        partitions: vec![BTreeSet::new(); MODELLED_PARTITIONS],
    };
    topics.insert(MODELLED_TOPIC.to_owned(), topic);
    topics
}

impl Thread {
    pub fn new(process: usize) -> Thread {
        Thread {
            process: format!("process-{process}"),
            tasks: Assignment::default(),
            reported: None,
            offsets: (process > 0).then(TaskOffsets::new),
        }
    }

    pub fn heartbeat(&mut self, member: &str, member_epoch: i32) -> Heartbeat {
        let joins = member_epoch == 0;
        let has_news = self.reported.replace(self.tasks.clone()).as_ref() != Some(&self.tasks);
        let report = |tasks: &TaskIds| (joins || has_news).then(|| tasks.clone());
        self.restore();
        let ends = |offsets: &TaskOffsets| offsets.keys().map(|task| (task.clone(), END_OFFSET)).collect();
        Heartbeat {
            member: member.to_owned(),
            member_epoch,
            rebalance_timeout_ms: if joins { REBALANCE_TIMEOUT_MS } else { -1 },
            topology: joins.then(topology),
            process: joins.then(|| self.process.clone()),
            active: report(&self.tasks.active),
            standby: report(&self.tasks.standby),
            warmup: report(&self.tasks.warmup),
            offsets: self.offsets.clone(),
            end_offsets: self.offsets.as_ref().map(ends),
            ..Heartbeat::default()
        }
    }

    fn restore(&mut self) {
        let copies = self.copies();
        let Some(offsets) = &mut self.offsets else { return };
        let advanced = copies.into_iter().map(|(id, partition)| {
            let task = Task {
                subtopology: id.into(),
                partition,
            };
            let offset = offsets.get(&task).map_or(0, |offset| END_OFFSET.min(offset + 1));
            (task, offset)
        });
        *offsets = advanced.collect();
    }

    fn copies(&self) -> BTreeSet<(String, i32)> {
        &flatten(&self.tasks.standby) | &flatten(&self.tasks.warmup)
    }

    pub fn is_warming_up(&self) -> bool {
        !self.tasks.warmup.is_empty()
    }

    /// Makes the next heartbeat report the tasks.
    pub fn repeat_tasks(&mut self) {
        self.reported = None;
    }

    /// Runs exactly these tasks, and returns the partitions of the producers' topic that the thread now reads.
    pub fn run(&mut self, tasks: Assignment) -> BTreeSet<i32> {
        self.tasks = tasks;
        self.tasks.active.get(READER).cloned().unwrap_or_default()
    }

    /// `sent` is when the thread sent its last accepted heartbeat.
    pub fn claim(&self, sent: Time) -> TaskClaim {
        TaskClaim {
            process: self.process.clone(),
            active: flatten(&self.tasks.active),
            standby: self.copies(),
            until: Duration::from_micros(sent + LEASE),
        }
    }
}

fn flatten(tasks: &TaskIds) -> BTreeSet<(String, i32)> {
    let by_subtopology = tasks.iter();
    let tasks = by_subtopology.flat_map(|(id, partitions)| partitions.iter().map(move |&it| (id.clone(), it)));
    tasks.collect()
}

fn topology() -> Topology {
    let subtopology = |(id, topic): (&str, &str)| Subtopology {
        id: id.to_owned(),
        source_topics: vec![topic.to_owned()],
        changelogs: vec![InternalTopic {
            name: topic.to_owned(),
            ..InternalTopic::default()
        }],
        ..Subtopology::default()
    };
    Topology {
        epoch: 0,
        subtopologies: [(READER, TOPIC), ("1", MODELLED_TOPIC)].map(subtopology).into(),
    }
}
