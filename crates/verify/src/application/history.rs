//! The record of one check. Times are milliseconds since its start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use klamm_control::TraceEntry;
use serde::{Deserialize, Serialize};

use super::{Fault, Listing};

/// Everything that a check has sent, read and done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub seed: u64,
    pub route: Route,
    /// How many instances of the program ran at once.
    pub instances: usize,
    /// The inputs before this one are not judged, because instances that cannot run together have seen them.
    pub first_judged: usize,
    /// The acknowledged inputs. An input's id is its index.
    pub inputs: Vec<Input>,
    /// The inputs that must have an output. The program may skip earlier ones, because it starts at the end of the
    /// topic, and it may not have reached later ones.
    pub due: Range<usize>,
    /// The inputs whose transaction was aborted, and which should get no output.
    pub aborted: BTreeSet<usize>,
    /// The committed outputs, in the order in which they were read.
    pub outputs: Vec<Output>,
    /// A description of the first output that names no input.
    pub unmatched_example: Option<String>,
    /// How many outputs each input got when it was sent again without faults. Without a baseline, one is expected.
    pub baseline: Option<BTreeMap<usize, usize>>,
    pub timeline: Vec<Entry>,
    /// The program's writes and commits. An entry's id is a *moment*, which orders events without a clock.
    pub trace: Vec<TraceEntry>,
    /// The times at which the check began to replace a dead instance.
    pub restarts_ms: Vec<u64>,
    /// The inputs that were committed and had no output while the whole program was dead.
    pub stranded: BTreeSet<usize>,
    /// The faults that did not reach the program as intended, each with the reason.
    pub missed: BTreeMap<Fault, String>,
    /// Further cases that this run has not covered.
    pub limits: Vec<String>,
    /// Why the check gave up on the program.
    pub stall: Option<String>,
    /// Why the check cannot judge this kind of program.
    pub unsupported: Option<String>,
    /// Why the check itself could not finish.
    pub error: Option<String>,
    /// The last lines that the program printed.
    pub program_log: Vec<String>,
}

/// Where the program reads and writes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Route {
    pub input: String,
    pub output: Option<String>,
    pub has_sink: bool,
    pub dead_letters: Vec<String>,
}

/// The place of an output.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Destination {
    Topic,
    Sink,
    /// An index into [`Route::dead_letters`].
    DeadLetters(usize),
}

impl Route {
    /// Each input needs an output in all these destinations, or else a dead letter.
    pub fn required(&self) -> impl Iterator<Item = Destination> + use<> {
        let topic = self.output.as_ref().map(|_| Destination::Topic);
        topic.into_iter().chain(self.has_sink.then_some(Destination::Sink))
    }

    pub fn destination(&self, topic: &str) -> Option<Destination> {
        if self.output.as_deref() == Some(topic) {
            return Some(Destination::Topic);
        }
        let index = self.dead_letters.iter().position(|name| name == topic);
        index.map(Destination::DeadLetters)
    }
}

impl History {
    /// The outputs that name an input, each with the input's id.
    pub(super) fn matched(&self) -> impl Iterator<Item = (usize, &Output)> {
        let outputs = self.outputs.iter();
        outputs.filter_map(|output| Some((output.input.filter(|&id| id < self.inputs.len())?, output)))
    }

    /// How many outputs an input should have in each required destination.
    pub(super) fn expected(&self, input: usize) -> usize {
        let baseline = self.baseline.as_ref();
        baseline.map_or(1, |counts| counts.get(&input).copied().unwrap_or(0))
    }

    /// How many records the program has written to each topic that the check does not read.
    pub(super) fn other_topics(&self) -> BTreeMap<&str, usize> {
        let mut counts = BTreeMap::new();
        let writes = self.trace.iter().filter(|entry| entry.is_write());
        for range in writes.flat_map(|entry| &entry.records) {
            if self.route.destination(&range.topic).is_none() {
                *counts.entry(range.topic.as_str()).or_default() += range.offsets.clone().count();
            }
        }
        counts
    }

    /// A topic that the program writes and consumes, such as a repartition or retry topic. An input is safe there.
    pub(super) fn intermediate_topic(&self) -> Option<&str> {
        let mut written = self.other_topics().into_keys();
        written.find(|topic| self.trace.iter().any(|entry| entry.committed(topic).next().is_some()))
    }

    /// A transactional id that a producer took after `moment`, although another producer had taken it before.
    pub fn contested_transactional_id(&self, moment: u64) -> Option<&str> {
        let mut taken = BTreeSet::new();
        let mut starts = self.trace.iter().filter(|entry| entry.api == "InitProducerId");
        starts.find_map(|entry| {
            let id = entry.transactional_id.as_deref()?;
            (!taken.insert(id) && entry.id > moment).then_some(id)
        })
    }

    /// Forgets the rows that the sink has lost again, according to its last listing.
    pub fn keep_only_rows(&mut self, mut listing: Listing) {
        self.outputs.retain(|output| {
            let (Destination::Sink, Some(id)) = (output.destination, output.input) else {
                return true;
            };
            let left = listing.entry(id).or_default();
            std::mem::replace(left, left.saturating_sub(1)) > 0
        });
    }

    /// Adds a case to [`History::limits`], unless it is listed.
    pub fn limit(&mut self, case: String) {
        if !self.limits.contains(&case) {
            self.limits.push(case);
        }
    }
}

/// A record in the input topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Input {
    pub partition: i32,
    pub offset: i64,
    /// Inputs with the same number have the same key.
    pub key: usize,
    pub at_ms: u64,
}

/// A record in the output topic, a row in the sink, or a dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output {
    /// The id that the record names, which may not be the id of any input.
    pub input: Option<usize>,
    pub destination: Destination,
    /// Both are 0 in a sink.
    pub partition: i32,
    pub offset: i64,
    /// In a sink: a moment at which the row did not exist yet.
    pub absent_at: u64,
    pub at_ms: u64,
}

impl Output {
    pub fn is_dead_letter(&self) -> bool {
        matches!(self.destination, Destination::DeadLetters(_))
    }
}

/// A line of the timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub at_ms: u64,
    /// The fault that began at this time. A fault that did not reach the program is only described in the text.
    pub fault: Option<Fault>,
    pub text: String,
}
