//! The decisions of `klamm check`, which tests a program that reads a topic and writes a topic or a sink: which faults
//! strike, and which inputs were lost, repeated, reordered or committed too early.
//!
//! Nothing here does I/O. The command runs the program, injects the faults and records a [`History`].

mod anomalies;
mod causes;
mod evidence;
mod history;
mod id;
mod judge;
mod listing;
mod misfit;
mod report;
mod schedule;

#[cfg(test)]
mod tests;

pub use causes::Cause;
pub use history::{Destination, Entry, History, Input, Output, Route};
pub use id::IdSource;
pub use judge::{Expectation, Guarantee, Order, judge};
pub use listing::{Listing, ListingError, parse_listing};
pub use misfit::{Misfit, Reading, misfit};
pub use report::{Finding, Judgement, Kind, Report, Verdict};
pub use schedule::{Fault, Step, input_partition, schedule};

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
