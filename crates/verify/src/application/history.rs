//! The record of one check. Times are milliseconds since its start.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::Fault;

/// Everything that a check has sent, read and done.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct History {
    pub seed: u64,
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
    /// The faults that did not reach the program as intended, each with the reason.
    pub missed: BTreeMap<Fault, String>,
    /// Further cases that this run has not covered.
    pub limits: Vec<String>,
    /// Why the check gave up on the program.
    pub stall: Option<String>,
    /// The last lines that the program printed.
    pub program_log: Vec<String>,
}

/// A record in the input topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Input {
    pub partition: i32,
    /// Inputs with the same number have the same key.
    pub key: usize,
    pub at_ms: u64,
}

/// A record in the output topic.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Output {
    /// The id that the record names, which may not be the id of any input.
    pub input: Option<usize>,
    pub partition: i32,
    pub at_ms: u64,
}

/// A line of the timeline.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    pub at_ms: u64,
    /// The fault that began at this time. A fault that did not reach the program is only described in the text.
    pub fault: Option<Fault>,
    pub text: String,
}
