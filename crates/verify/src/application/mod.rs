//! The decisions of `klamm check`, which tests a program that reads one topic and writes another: which faults strike,
//! and which inputs were lost, repeated or reordered in the output.
//!
//! Nothing here does I/O. The command runs the program, injects the faults and records a [`History`].

mod causes;
mod history;
mod id;
mod judge;
mod report;
mod schedule;

#[cfg(test)]
mod tests;

pub use causes::Cause;
pub use history::{Entry, History, Input, Output};
pub use id::IdSource;
pub use judge::{Expectation, Guarantee, Order, judge};
pub use report::{Finding, Judgement, Kind, Report, Verdict};
pub use schedule::{Fault, Step, schedule};

/// A name that is not one of the allowed ones.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("expected {0}")]
pub struct UnknownName(String);

/// The one of `all` that is displayed as `text`.
fn named<T: Copy + ToString>(all: &[T], text: &str) -> Result<T, UnknownName> {
    let found = all.iter().copied().find(|one| one.to_string() == text);
    found.ok_or_else(|| {
        let names: Vec<String> = all.iter().map(T::to_string).collect();
        UnknownName(format!("one of {}", names.join(", ")))
    })
}
