//! Lays a topology over the cluster's topics: the partition counts, the tasks, and why the group is not ready.
//!
//! The counts must equal those of the classic protocol, or a migrated application could not use its topics. A
//! repartition topic has a fixed count or inherits its writers' largest input; copartitioning then aligns the counts.
//! No topic is ever resized.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::call::{Status, StatusCode};
use super::topology::{CopartitionGroup, InternalTopic, Subtopology, Topology};
use crate::fnv::Fnv;
use crate::topics::Topics;

/// Limit for the active tasks of a group.
pub(super) const TASKS_MAX: i64 = 20_000;
/// A status names at most this many topics.
const NAMES_MAX: usize = 10;

type Counts<'a> = BTreeMap<&'a str, i32>;

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Layout {
    /// The value of [`hash`] for the topics that this layout is based on.
    pub(super) hash: i64,
    /// The required count of every input and changelog; empty if the source topics determine none.
    pub(super) counts: BTreeMap<String, i32>,
    /// Empty unless the group is ready.
    pub(super) parts: Vec<Part>,
    /// Why the group is not ready.
    pub(super) problem: Option<Status>,
    pub(super) missing: Vec<InternalTopic>,
}

/// The tasks of one subtopology.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Part {
    pub(super) subtopology: Arc<str>,
    pub(super) tasks: i32,
    pub(super) is_stateful: bool,
}

impl Layout {
    pub(super) fn new(topology: &Topology, topics: &Topics) -> Layout {
        let mut layout = Layout {
            hash: hash(topology, topics),
            ..Layout::default()
        };
        layout.problem = layout.fill(topology, topics).err();
        layout
    }

    fn fill(&mut self, topology: &Topology, topics: &Topics) -> Result<(), Status> {
        let sources = topology.source_topics();
        let absent = sources.iter().copied().filter(|name| actual(topics, name).is_none());
        let absent: Vec<&str> = absent.collect();
        if !absent.is_empty() {
            return Err(Status {
                code: StatusCode::MissingSourceTopics,
                detail: format!("Source topics {} are missing.", listed(&absent)),
            });
        }
        let counts = required_counts(topology, topics).map_err(incorrect)?;
        self.counts = counts.iter().map(|(&name, &count)| (name.to_owned(), count)).collect();
        let changelogs = topology.subtopologies.iter().flat_map(|part| &part.changelogs);
        let (mut seen, mut missing) = (sources, Vec::new());
        for topic in topology.repartition_sources().chain(changelogs) {
            let (name, partitions) = (topic.name.as_str(), count_of(&counts, &topic.name));
            match actual(topics, name) {
                _ if !seen.insert(name) => {}
                None => missing.push(InternalTopic {
                    partitions,
                    ..topic.clone()
                }),
                Some(found) if found == partitions => {}
                Some(found) => {
                    return Err(incorrect(format!(
                        "Existing topic {name} has different number of partitions: expected {partitions}, found {found}"
                    )));
                }
            }
        }
        if !missing.is_empty() {
            let names: Vec<&str> = missing.iter().map(|topic| topic.name.as_str()).collect();
            let detail = format!("Internal topics are missing: {}", listed(&names));
            self.missing = missing;
            let code = StatusCode::MissingInternalTopics;
            return Err(Status { code, detail });
        }
        let parts = topology.subtopologies.iter().map(|part| Part {
            subtopology: Arc::from(part.id.as_str()),
            tasks: largest_input(part, &counts),
            is_stateful: !part.changelogs.is_empty(),
        });
        self.parts = parts.collect();
        Ok(())
    }
}

/// A hash of the ids and partition counts of the topology's topics.
pub(super) fn hash(topology: &Topology, topics: &Topics) -> i64 {
    let mut hash = Fnv::default();
    for name in topology.topics() {
        if let Some(topic) = topics.by_name(name) {
            hash.field(name.as_bytes());
            hash.field(&topic.id.0.0);
            hash.field(&(topic.partitions.len() as u64).to_be_bytes());
        }
    }
    hash.finish()
}

/// Checks that the counts follow from the source topics, whatever counts those have.
pub(super) fn check_derivable(topology: &Topology) -> Result<(), String> {
    let counts = inherit(topology, &given_counts(topology, |_| 1))?;
    check_tasks(topology, &counts)
}

fn required_counts<'a>(topology: &'a Topology, topics: &Topics) -> Result<Counts<'a>, String> {
    let given = given_counts(topology, |name| actual(topics, name).unwrap_or(1));
    let mut counts = inherit(topology, &given)?;
    keep_classic_counts(topology, topics, &given, &mut counts);
    let groups = topology.subtopologies.iter().flat_map(|part| {
        let groups = part.copartition_groups.iter();
        groups.map(move |group| members_of(part, group))
    });
    let groups: Vec<BTreeSet<&str>> = groups.collect();
    for group in &groups {
        let fixed = group.iter().find_map(|name| given.get(name).copied());
        let largest = group.iter().map(|name| count_of(&counts, name)).max();
        let flexible = group.iter().filter(|&name| !given.contains_key(name));
        counts.extend(flexible.map(|&name| (name, fixed.or(largest).unwrap_or(1))));
    }
    for group in &groups {
        let distinct: BTreeSet<i32> = group.iter().map(|name| count_of(&counts, name)).collect();
        if distinct.len() > 1 {
            let each = group.iter().map(|name| format!("{name}={}", count_of(&counts, name)));
            let each = listed(&each.collect::<Vec<String>>());
            return Err(format!(
                "Following topics do not have the same number of partitions: {each}"
            ));
        }
    }
    check_tasks(topology, &counts)?;
    let mut changelogs = Counts::new();
    for part in &topology.subtopologies {
        let tasks = largest_input(part, &counts);
        for changelog in &part.changelogs {
            let count = changelogs.entry(&changelog.name).or_default();
            *count = tasks.max(*count);
        }
    }
    // An input that doubles as a changelog keeps its own count.
    changelogs.extend(counts);
    Ok(changelogs)
}

/// The counts of the source topics, and the fixed counts of repartition topics.
fn given_counts(topology: &Topology, of_source: impl Fn(&str) -> i32) -> Counts<'_> {
    let sources = topology.source_topics().into_iter().map(|name| (name, of_source(name)));
    let fixed = topology.repartition_sources().filter(|topic| topic.partitions > 0);
    let fixed = fixed.map(|topic| (topic.name.as_str(), topic.partitions));
    sources.chain(fixed).collect()
}

/// Gives every other repartition topic the largest count that flows into it. The largest counts flow first, so each
/// subtopology is visited once, even in the cycle of a foreign-key join.
fn inherit<'a>(topology: &'a Topology, given: &Counts<'a>) -> Result<Counts<'a>, String> {
    let parts = topology.subtopologies.iter();
    let readers = parts.flat_map(|part| part.inputs().map(move |name| (name, part)));
    let readers: BTreeMap<&str, &Subtopology> = readers.collect();
    let mut origins: Vec<(&str, i32)> = given.iter().map(|(&name, &count)| (name, count)).collect();
    origins.sort_by_key(|&(_, count)| Reverse(count));
    let (mut counts, mut visited) = (given.clone(), BTreeSet::new());
    for (origin, count) in origins {
        let mut reached = vec![origin];
        while let Some(topic) = reached.pop() {
            let Some(&reader) = readers.get(topic).filter(|&&reader| visited.insert(&reader.id)) else {
                continue;
            };
            for sink in reader.repartition_sinks.iter().map(String::as_str) {
                if readers.contains_key(sink) && !counts.contains_key(sink) {
                    counts.insert(sink, count);
                    reached.push(sink);
                }
            }
        }
    }
    match readers.keys().find(|&name| !counts.contains_key(name)) {
        Some(name) => Err(format!(
            "no source topic or fixed count determines the partitions of {name}"
        )),
        None => Ok(counts),
    }
}

/// The classic protocol visits subtopologies in an arbitrary order, and overlooks inputs whose count it has not derived
/// yet. An existing topic therefore keeps a smaller count if such an order explains it.
fn keep_classic_counts<'a>(topology: &'a Topology, topics: &Topics, given: &Counts<'a>, counts: &mut Counts<'a>) {
    let mut least = Counts::new();
    for part in &topology.subtopologies {
        let never_overlooked = largest_input(part, given);
        for sink in &part.repartition_sinks {
            let count = least.entry(sink).or_default();
            *count = never_overlooked.max(*count);
        }
    }
    let possible: BTreeSet<i32> = given.values().copied().collect();
    for (name, count) in counts.iter_mut().filter(|(name, _)| !given.contains_key(*name)) {
        let range = count_of(&least, name)..*count;
        if let Some(found) = actual(topics, name).filter(|found| range.contains(found) && possible.contains(found)) {
            *count = found;
        }
    }
}

fn check_tasks(topology: &Topology, counts: &Counts<'_>) -> Result<(), String> {
    let parts = topology.subtopologies.iter();
    match parts.map(|part| i64::from(largest_input(part, counts))).sum::<i64>() {
        ..=TASKS_MAX => Ok(()),
        tasks => Err(format!(
            "the topology needs {tasks} tasks, but a group may have only {TASKS_MAX}"
        )),
    }
}

fn members_of<'a>(part: &'a Subtopology, group: &CopartitionGroup) -> BTreeSet<&'a str> {
    let index = |index: &i16| usize::try_from(*index).ok();
    let sources = group.source_topics.iter().filter_map(index);
    let sources = sources.filter_map(|index| part.source_topics.get(index));
    let repartitioned = group.repartition_sources.iter().filter_map(index);
    let repartitioned = repartitioned.filter_map(|index| Some(&part.repartition_sources.get(index)?.name));
    sources.chain(repartitioned).map(String::as_str).collect()
}

fn largest_input(part: &Subtopology, counts: &Counts<'_>) -> i32 {
    part.inputs().map(|name| count_of(counts, name)).max().unwrap_or(0)
}

fn count_of(counts: &Counts<'_>, name: &str) -> i32 {
    counts.get(name).copied().unwrap_or(0)
}

fn actual(topics: &Topics, name: &str) -> Option<i32> {
    i32::try_from(topics.by_name(name)?.partitions.len()).ok()
}

fn incorrect(detail: String) -> Status {
    let code = StatusCode::IncorrectlyPartitionedTopics;
    Status { code, detail }
}

fn listed(names: &[impl AsRef<str>]) -> String {
    let shown: Vec<&str> = names.iter().take(NAMES_MAX).map(AsRef::as_ref).collect();
    match names.len() - shown.len() {
        0 => shown.join(", "),
        more => format!("{} and {more} more", shown.join(", ")),
    }
}
