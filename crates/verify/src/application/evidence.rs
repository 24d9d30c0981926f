//! Derives from the trace when each input was committed, and when each output was safe.
//!
//! A correct program sends a commit only after the acknowledgement of its outputs, so the trace has them in that order
//! however slow the machine is. In a transaction, both take effect with the request that ends the transaction.
//! A write that the trace lacks counts as timely, and a commit that has not succeeded does not count.

use std::collections::{BTreeMap, BTreeSet};

use klamm_control::TraceEntry;

use super::{Destination, History, Output};

/// A history, indexed by input.
pub(super) struct Evidence<'a> {
    pub history: &'a History,
    /// The outputs of each input, in the order in which they were read.
    pub outputs: Vec<Vec<&'a Output>>,
    /// The first commit of each input. If several groups read the input, the slowest one counts.
    pub commits: Vec<Option<Commit>>,
    /// By destination, partition and offset.
    writes: BTreeMap<(Destination, i32, i64), Write<'a>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Commit {
    pub moment: u64,
    pub at_ms: u64,
    pub is_transactional: bool,
    /// The latest input of the partition that this commit covers.
    pub last_input: usize,
}

struct Write<'a> {
    moment: u64,
    request: &'a TraceEntry,
}

/// The arrivals of EndTxn requests, by transactional id and moment.
struct Ends<'a>(BTreeMap<(&'a str, u64), &'a TraceEntry>);

impl<'a> Evidence<'a> {
    pub fn new(history: &'a History) -> Evidence<'a> {
        let mut outputs = vec![Vec::new(); history.inputs.len()];
        for (input, output) in history.matched() {
            outputs[input].push(output);
        }
        let ends = Ends::new(history);
        Evidence {
            history,
            outputs,
            commits: commits(history, &ends),
            writes: writes(history, &ends),
        }
    }

    /// Whether the outputs that were safe at `moment` may have sufficed for this input.
    pub fn is_finished_at(&self, input: usize, moment: u64) -> bool {
        let safe = self.outputs[input]
            .iter()
            .filter(|output| self.safe_from(output) <= moment);
        let count = |destination| safe.clone().filter(|output| output.destination == destination).count();
        let mut required = self.history.route.required();
        safe.clone().any(|output| output.is_dead_letter())
            || required.all(|destination| count(destination) >= self.history.expected(input))
    }

    /// The earliest moment at which an output can have been safe.
    fn safe_from(&self, output: &Output) -> u64 {
        match output.destination {
            Destination::Sink => output.absent_at + 1,
            _ => self.write(output).map_or(0, |write| write.moment),
        }
    }

    /// The request that wrote an output, if the trace has it.
    pub fn request(&self, output: &Output) -> Option<&'a TraceEntry> {
        Some(self.write(output)?.request)
    }

    fn write(&self, output: &Output) -> Option<&Write<'a>> {
        self.writes.get(&(output.destination, output.partition, output.offset))
    }
}

impl<'a> Ends<'a> {
    fn new(history: &'a History) -> Ends<'a> {
        let ends = history
            .trace
            .iter()
            .filter(|entry| entry.api == "EndTxn" && !entry.succeeded);
        let keyed = ends.filter_map(|end| Some(((end.transactional_id.as_deref()?, end.id), end)));
        Ends(keyed.collect())
    }

    /// The entry with which a request takes effect: the request's own, or the end of its transaction.
    fn effect_of(&self, entry: &'a TraceEntry) -> Option<&'a TraceEntry> {
        let Some(id) = entry.transactional_id.as_deref() else {
            return Some(entry);
        };
        Some(self.0.range((id, entry.id)..(id, u64::MAX)).next()?.1)
    }
}

fn writes<'a>(history: &'a History, ends: &Ends<'a>) -> BTreeMap<(Destination, i32, i64), Write<'a>> {
    let mut writes = BTreeMap::new();
    for request in history.trace.iter().filter(|entry| entry.is_write()) {
        let moment = ends.effect_of(request).unwrap_or(request).id;
        for range in &request.records {
            let Some(destination) = history.route.destination(&range.topic) else {
                continue;
            };
            for offset in range.offsets.clone() {
                // A retry is acknowledged again.
                writes
                    .entry((destination, range.partition, offset))
                    .or_insert(Write { moment, request });
            }
        }
    }
    writes
}

fn commits<'a>(history: &'a History, ends: &Ends<'a>) -> Vec<Option<Commit>> {
    let successes = history.trace.iter().filter(|entry| entry.succeeded);
    let successes: BTreeSet<&str> = successes.map(|entry| entry.request.as_str()).collect();
    let has_succeeded = |entry: &TraceEntry| successes.contains(entry.request.as_str());
    let inputs = history.inputs.iter().enumerate();
    let inputs: BTreeMap<_, _> = inputs
        .map(|(id, input)| ((input.partition, input.offset), id))
        .collect();
    let mut uncommitted = BTreeMap::new();
    let mut commits = vec![None; history.inputs.len()];
    for arrival in history
        .trace
        .iter()
        .filter(|entry| !entry.succeeded && has_succeeded(entry))
    {
        let is_transactional = arrival.transactional_id.is_some();
        let is_effective = |end: &&TraceEntry| {
            !is_transactional || end.commits && end.producer == arrival.producer && has_succeeded(end)
        };
        let Some(effect) = ends.effect_of(arrival).filter(is_effective) else {
            continue;
        };
        for range in arrival
            .committed(&history.route.input)
            .filter(|range| !range.offsets.is_empty())
        {
            let open = uncommitted.entry(&arrival.group).or_insert_with(|| inputs.clone());
            let covered = (range.partition, range.offsets.start)..(range.partition, range.offsets.end);
            let covered: Vec<_> = open.range(covered).map(|(&place, &id)| (place, id)).collect();
            let commit = covered.last().map(|&(_, last_input)| Commit {
                moment: effect.id,
                at_ms: effect.at_ms,
                is_transactional,
                last_input,
            });
            for (place, id) in covered {
                open.remove(&place);
                commits[id] = commit.max(commits[id]);
            }
        }
    }
    commits
}
