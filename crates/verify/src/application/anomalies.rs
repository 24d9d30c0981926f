//! Finds the inputs that were lost, repeated, reordered or committed too early.

use std::collections::BTreeMap;

use super::evidence::Evidence;
use super::{Destination, Expectation, Guarantee, History, Kind, Order, Output};

/// What happened to one input, and when that became visible.
pub(super) struct Anomaly {
    pub kind: Kind,
    pub input: usize,
    pub at_ms: u64,
}

pub(super) fn anomalies(evidence: &Evidence<'_>, expectation: Expectation) -> Vec<Anomaly> {
    let history = evidence.history;
    let needs_late_commits = expectation.guarantee != Guarantee::AtMostOnce && history.intermediate_topic().is_none();
    let mut anomalies = lost(evidence);
    for (input, outputs) in evidence.outputs.iter().enumerate() {
        let mut note = |kind, at_ms: Option<u64>| anomalies.extend(at_ms.map(|at_ms| Anomaly { kind, input, at_ms }));
        note(Kind::Repeated, surplus(evidence, input).map(|output| output.at_ms));
        if history.aborted.contains(&input) {
            note(Kind::Aborted, outputs.first().map(|output| output.at_ms));
        } else if needs_late_commits && history.due.contains(&input) && evidence.is_finished_at(input, u64::MAX) {
            let early = evidence.commits[input].filter(|commit| !evidence.is_finished_at(input, commit.moment));
            note(Kind::EarlyCommit, early.map(|commit| commit.at_ms));
        }
    }
    anomalies.extend(reordered(history, expectation.order));
    anomalies.retain(|anomaly| anomaly.input >= history.first_judged);
    anomalies
}

/// A loss becomes visible when the program goes on to a later input of the same partition.
fn lost(evidence: &Evidence<'_>) -> Vec<Anomaly> {
    let history = evidence.history;
    let mut passed_at = BTreeMap::<i32, u64>::new();
    let mut lost = Vec::new();
    for (id, input) in history.inputs.iter().enumerate().rev() {
        // An unfinished check has not waited for the inputs that the program is still working on.
        let is_due = history.due.contains(&id) && (history.error.is_none() || evidence.commits[id].is_some());
        if is_due && !history.aborted.contains(&id) && !evidence.is_finished_at(id, u64::MAX) {
            let passed = passed_at.get(&input.partition).copied();
            lost.push(Anomaly {
                kind: Kind::Lost,
                input: id,
                at_ms: passed.unwrap_or(0).max(input.at_ms),
            });
        }
        if let Some(first) = evidence.outputs[id].first() {
            let passed = passed_at.entry(input.partition).or_insert(first.at_ms);
            *passed = first.at_ms.min(*passed);
        }
    }
    lost
}

/// An input's first surplus output. A dead letter takes the place of an output, so the two together are a repeat.
pub(super) fn surplus<'a>(evidence: &Evidence<'a>, input: usize) -> Option<&'a Output> {
    let expected = evidence.history.expected(input).max(1);
    let outputs = evidence.outputs[input].iter().copied();
    let required = || evidence.history.route.required();
    let repeat = required().find_map(|place| outputs.clone().filter(|one| one.destination == place).nth(expected));
    repeat.or_else(|| {
        let counts = required().map(|place| outputs.clone().filter(|one| one.destination == place).count());
        let letters = outputs.clone().filter(|output| output.is_dead_letter()).count();
        let is_repeated = counts.min()? + letters > expected;
        outputs.clone().next_back().filter(|_| is_repeated)
    })
}

/// Only an input's first answer counts: a repeat always comes after later inputs. Only the output topic has an order.
fn reordered(history: &History, order: Order) -> Vec<Anomaly> {
    let mut is_seen = vec![false; history.inputs.len()];
    for (id, output) in history.matched() {
        is_seen[id] |= output.is_dead_letter();
    }
    let mut latest = BTreeMap::new();
    let mut reordered = Vec::new();
    for (id, output) in history.matched() {
        if output.destination != Destination::Topic || std::mem::replace(&mut is_seen[id], true) {
            continue;
        }
        let input = &history.inputs[id];
        let key = (order == Order::Key).then_some(input.key);
        let latest = latest.entry((input.partition, key, output.partition)).or_insert(id);
        if id < *latest {
            reordered.push(Anomaly {
                kind: Kind::Reordered,
                input: id,
                at_ms: output.at_ms,
            });
        }
        *latest = id.max(*latest);
    }
    reordered
}
