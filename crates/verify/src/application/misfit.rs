//! Explains why a program answers no input: it is of a kind that the check cannot judge, or the flags do not match it.

use std::collections::BTreeSet;

use super::{Destination, History, Output};

/// A program may write a few records while it starts.
const STARTUP_RECORDS_MAX: usize = 20;

/// What the program's consumers have done so far.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reading {
    pub has_fetched_input: bool,
    pub subscriptions: BTreeSet<String>,
    /// Some consumers join no group while their topic is missing, and only ask for its metadata.
    pub awaits_other_topic: bool,
    /// A filter may rightly commit many inputs before its first output.
    pub is_filter: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Misfit {
    pub message: String,
    /// False if a program that is merely slow looks the same.
    pub is_evident: bool,
}

/// `None` once the program has fetched its input and written to every required destination.
pub fn misfit(history: &History, reading: &Reading) -> Option<Misfit> {
    if reading.has_fetched_input {
        without_outputs(history, reading)
    } else {
        Some(without_inputs(history, reading))
    }
}

fn without_inputs(history: &History, reading: &Reading) -> Misfit {
    let input = &history.route.input;
    let written: usize = history.other_topics().values().sum();
    let is_producer = !history.outputs.is_empty() || written > STARTUP_RECORDS_MAX;
    let (message, is_evident) = if reading.subscriptions.contains(input) {
        (
            format!("The program subscribes to {input}, but has not fetched from it."),
            false,
        )
    } else if !reading.subscriptions.is_empty() {
        let topics = listed(reading.subscriptions.iter().map(String::as_str));
        (
            format!("The program subscribes to {topics}, but --input is {input}."),
            true,
        )
    } else if is_producer {
        let rest = "The check cannot judge a pure producer, because it must send the inputs itself.";
        (
            format!("The program writes records, but has not read {input}. {rest}"),
            true,
        )
    } else if reading.awaits_other_topic {
        (
            format!("The program asks for other topics, but not for {input}, which --input names."),
            true,
        )
    } else {
        let rest = "It must connect to the brokers in KLAMM_BOOTSTRAP or {bootstrap}.";
        (format!("The program has not read {input}. {rest}"), false)
    };
    Misfit { message, is_evident }
}

fn without_outputs(history: &History, reading: &Reading) -> Option<Misfit> {
    let route = &history.route;
    let input = &route.input;
    let is_empty = |place: &Destination| history.outputs.iter().all(|output| output.destination != *place);
    let empty = route.required().find(is_empty)?;
    if history.outputs.iter().any(Output::is_dead_letter) {
        let message = "The program writes only dead letters. If it rejects the inputs, give them another --value.";
        return Some(Misfit {
            message: message.to_owned(),
            is_evident: true,
        });
    }
    let others = history.other_topics();
    let mut written = history
        .trace
        .iter()
        .filter(|entry| entry.is_write())
        .flat_map(|entry| &entry.records);
    let message = match route.output.as_ref().filter(|_| empty == Destination::Topic) {
        None => format!("The program reads {input}, but the command of --sink lists no id."),
        Some(output) if written.any(|range| range.topic == *output) => {
            let message = format!("The program writes to {output}, but has committed no transaction.");
            return Some(Misfit {
                message,
                is_evident: false,
            });
        }
        Some(output) if others.is_empty() => format!(
            "The program reads {input}, but writes nothing to {output}. If it writes to a database, replace --output \
             with --sink. If it drops the inputs, give them another --value."
        ),
        Some(output) => format!(
            "The program writes to {}, but --output is {output}.",
            listed(others.keys().copied())
        ),
    };
    // The first commit of a partition may only record the starting position.
    let commits = history.trace.iter().flat_map(|entry| entry.committed(input));
    let ends: BTreeSet<_> = commits.map(|range| (range.partition, range.offsets.end)).collect();
    let has_advanced = ends.iter().zip(ends.iter().skip(1)).any(|(one, next)| one.0 == next.0);
    let has_later_stage = others.keys().any(|&topic| reading.subscriptions.contains(topic));
    Some(Misfit {
        message,
        is_evident: has_advanced && !has_later_stage && !reading.is_filter,
    })
}

fn listed<'a>(names: impl Iterator<Item = &'a str>) -> String {
    names.collect::<Vec<_>>().join(", ")
}
