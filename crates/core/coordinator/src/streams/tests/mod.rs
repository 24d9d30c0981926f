//! Tests of streams groups, and the stream threads that they use. The threads behave like Java's.

mod assignments;
mod descriptions;
mod members;
mod model;
mod offsets;
mod topologies;
mod warmups;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use klamm_metadata::config::StreamsConfig;
use klamm_types::ErrorCode;

use super::*;
use crate::call::Call;
use crate::record::from_batch_record;
use crate::reply::Reply;
use crate::settings::Settings;
use crate::testing::{self, Bench};
use crate::topics::Topics;

const GROUP: &str = "app";
const REBALANCE_TIMEOUT: Duration = Duration::from_secs(300);
/// The end of every changelog.
const END: i64 = 1_000_000;

fn settings(standby_replicas: usize) -> Settings {
    Settings {
        streams_initial_rebalance_delay: Duration::ZERO,
        streams: StreamsConfig {
            standby_replicas,
            ..StreamsConfig::default()
        },
        ..Settings::default()
    }
}

/// Topics by name and partition count.
fn topics(counts: &[(&str, usize)]) -> Topics {
    let numbered = counts.iter().zip(1..).map(|(&(name, count), id)| (name, id, count));
    testing::topics(&numbered.collect::<Vec<_>>())
}

/// The topics of [`word_count`].
fn word_topics(partitions: usize) -> Topics {
    topics(&["lines", "words", "counts"].map(|name| (name, partitions)))
}

fn bench(partitions: usize, standby_replicas: usize) -> Bench {
    Bench::new(settings(standby_replicas), word_topics(partitions))
}

fn internal(name: &str, partitions: i32) -> InternalTopic {
    InternalTopic {
        name: name.to_owned(),
        partitions,
        ..InternalTopic::default()
    }
}

/// A subtopology from words: `topic` is a source, `<topic` or `<topic:count` a repartition source, `>topic` a sink,
/// `+topic` a changelog, and `=` copartitions all inputs.
fn part(id: usize, description: &str) -> Subtopology {
    let mut part = Subtopology {
        id: id.to_string(),
        ..Subtopology::default()
    };
    for word in description.split_whitespace() {
        let (name, count) = word[1..].split_once(':').unwrap_or((&word[1..], "0"));
        match &word[..1] {
            "<" => part.repartition_sources.push(internal(name, count.parse().unwrap())),
            ">" => part.repartition_sinks.push(name.to_owned()),
            "+" => part.changelogs.push(internal(name, count.parse().unwrap())),
            "=" => part.copartition_groups.push(CopartitionGroup {
                source_topics: (0..).take(part.source_topics.len()).collect(),
                source_patterns: Vec::new(),
                repartition_sources: (0..).take(part.repartition_sources.len()).collect(),
            }),
            _ => part.source_topics.push(word.to_owned()),
        }
    }
    part
}

/// The descriptions of the subtopologies are separated by `|`.
fn topology(description: &str) -> Topology {
    let parts = description.split('|').enumerate();
    Topology {
        epoch: 0,
        subtopologies: parts.map(|(id, description)| part(id, description)).collect(),
    }
}

fn word_count() -> Topology {
    topology("lines >words | <words +counts")
}

fn task(subtopology: &str, partition: i32) -> Task {
    let subtopology = subtopology.into();
    Task { subtopology, partition }
}

/// Tasks in Kafka's notation, such as `0_1`.
fn names(tasks: &TaskIds) -> BTreeSet<String> {
    let by_subtopology = tasks.iter();
    let names = by_subtopology.flat_map(|(id, partitions)| partitions.iter().map(move |it| format!("{id}_{it}")));
    names.collect()
}

#[derive(Clone, Debug)]
struct Thread {
    id: String,
    process: String,
    instance: Option<String>,
    topology: Topology,
    epoch: i32,
    assigned: Assignment,
    /// Includes the tasks that the thread has yet to revoke.
    running: Assignment,
    /// `None` after a failed request.
    reported: Option<Assignment>,
    /// The offset and end offset of every standby and warm-up task; `None` in a client of version 0.
    position: Option<[i64; 2]>,
    statuses: Vec<StatusCode>,
    endpoints_epoch: i32,
    endpoints: Vec<EndpointPartitions>,
}

impl Thread {
    /// The first letter of the id names the process, which is also the endpoint's host.
    fn new(id: &str) -> Thread {
        Thread {
            id: id.to_owned(),
            process: id[..1].to_owned(),
            instance: None,
            topology: word_count(),
            epoch: 0,
            assigned: Assignment::default(),
            running: Assignment::default(),
            reported: None,
            position: None,
            statuses: Vec::new(),
            endpoints_epoch: -1,
            endpoints: Vec::new(),
        }
    }

    /// A thread that reports task offsets, and has no state yet.
    fn cold(id: &str) -> Thread {
        Thread {
            position: Some([0, END]),
            ..Thread::new(id)
        }
    }

    fn offsets(&self, offset: i64) -> TaskOffsets {
        let copies = self.running.standby.iter().chain(&self.running.warmup);
        copies
            .flat_map(|(id, partitions)| partitions.iter().map(move |&it| (task(id, it), offset)))
            .collect()
    }

    fn with(id: &str, topology: Topology) -> Thread {
        Thread {
            topology,
            ..Thread::new(id)
        }
    }

    fn request(&mut self) -> Heartbeat {
        let joins = self.epoch == 0;
        let has_news = self.reported.replace(self.running.clone()).as_ref() != Some(&self.running);
        let report = |tasks: &TaskIds| (joins || has_news).then(|| tasks.clone());
        let (host, port) = (self.process.clone(), 8080);
        Heartbeat {
            member: self.id.clone(),
            member_epoch: self.epoch,
            endpoints_epoch: self.endpoints_epoch,
            instance: self.instance.clone(),
            client: testing::client("client"),
            rebalance_timeout_ms: if joins {
                REBALANCE_TIMEOUT.as_millis() as i32
            } else {
                -1
            },
            topology: joins.then(|| self.topology.clone()),
            active: report(&self.running.active),
            standby: report(&self.running.standby),
            warmup: report(&self.running.warmup),
            version: self.position.is_some().into(),
            offsets: self.position.map(|[offset, _]| self.offsets(offset)),
            end_offsets: self.position.map(|[_, end]| self.offsets(end)),
            process: joins.then(|| self.process.clone()),
            endpoint: joins.then_some(Endpoint { host, port }),
            tags: joins.then(|| vec![("zone".to_owned(), "north".to_owned())]),
            ..Heartbeat::default()
        }
    }

    /// Starts new tasks at once, but stops none, which is the hardest case for the coordinator.
    fn hear(&mut self, reply: &HeartbeatReply) {
        (self.epoch, self.endpoints_epoch) = (reply.member_epoch, reply.endpoints_epoch);
        self.statuses = reply.statuses.iter().map(|status| status.code).collect();
        self.endpoints = reply.endpoints.as_ref().unwrap_or(&self.endpoints).clone();
        let Some(assignment) = &reply.assignment else { return };
        self.assigned = assignment.clone();
        for (running, assigned) in [
            (&mut self.running.active, &assignment.active),
            (&mut self.running.standby, &assignment.standby),
            (&mut self.running.warmup, &assignment.warmup),
        ] {
            for (id, partitions) in assigned {
                running.entry(id.clone()).or_default().extend(partitions);
            }
        }
    }

    fn revoke(&mut self) {
        self.running = self.assigned.clone();
    }

    /// Sends a heartbeat that must be accepted, and revokes nothing.
    fn beat(&mut self, bench: &mut Bench) -> HeartbeatReply {
        let reply = send(bench, self.request()).unwrap();
        self.hear(&reply);
        reply
    }

    fn leave(&mut self, bench: &mut Bench, epoch: i32) {
        self.epoch = epoch;
        assert_eq!(self.beat(bench).member_epoch, epoch);
    }

    fn lose_tasks(&mut self) {
        (self.epoch, self.assigned) = (0, Assignment::default());
        self.revoke();
    }
}

fn send(bench: &mut Bench, heartbeat: Heartbeat) -> Result<HeartbeatReply, Refusal> {
    let records = bench.log.len();
    let (group, heartbeat) = (GROUP.to_owned(), Box::new(heartbeat));
    let Reply::StreamsHeartbeat(result) = bench.answer(Call::StreamsHeartbeat { group, heartbeat }) else {
        panic!("a heartbeat gets a heartbeat's response");
    };
    assert!(result.is_ok() || bench.log.len() == records, "a refusal stores nothing");
    *result
}

fn refusal(bench: &mut Bench, heartbeat: Heartbeat) -> ErrorCode {
    send(bench, heartbeat).unwrap_err().error
}

fn try_describe(bench: &mut Bench) -> Result<Described, Refusal> {
    let group = GROUP.to_owned();
    let Reply::DescribeStreamsGroup(result) = bench.answer(Call::DescribeStreamsGroup { group }) else {
        panic!("a description is expected");
    };
    *result
}

fn described(bench: &mut Bench) -> Described {
    try_describe(bench).unwrap()
}

/// Lets the threads send heartbeats and revoke tasks until nothing is left to do.
fn settle(bench: &mut Bench, threads: &mut [Thread]) {
    for _ in 0..8 {
        for thread in threads.iter_mut() {
            thread.revoke();
            thread.beat(bench);
        }
    }
    assert_eq!(described(bench).state, "Stable");
}

/// A stable group.
fn started<const N: usize>(bench: &mut Bench, ids: [&str; N]) -> [Thread; N] {
    let mut threads = ids.map(Thread::new);
    settle(bench, &mut threads);
    threads
}

/// Another coordinator loads the log from its bytes. Below `end`, compaction has removed superseded records, and
/// below `expired`, tombstones too.
fn fail_over(bench: &mut Bench, [expired, end]: [usize; 2]) {
    let encoded: Vec<_> = bench.log.iter().map(|record| record.to_bytes().unwrap()).collect();
    let newest: BTreeMap<_, _> = encoded.iter().take(end).map(|(key, _)| key).zip(0..).collect();
    let mut log = Vec::new();
    for (offset, (key, value)) in encoded.iter().enumerate() {
        let record = from_batch_record(Some(key), value.as_ref()).unwrap().unwrap();
        assert_eq!(record, bench.log[offset]);
        if offset >= end || (newest[key] == offset && (offset >= expired || value.is_some())) {
            log.push(record);
        }
    }
    bench.log = log;
    bench.reload();
}
