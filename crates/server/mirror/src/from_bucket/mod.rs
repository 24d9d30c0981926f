//! The I/O of links whose source is a bucket: attached buckets and restores. `klamm-restore-points` makes the decisions.
//!
//! One broker runs a link's `task`, which creates the topics and seals them. Every leader runs a `fetcher`, with one
//! `copier` for each of its partitions.

mod caveats;
mod choice;
mod copier;
mod fetcher;
mod groups;
mod preview;
mod restore;
mod source;
mod task;
mod topics;

pub(crate) use choice::{check_access, check_takeover, find, origins_in};
pub(crate) use fetcher::run as fetch;
pub(crate) use preview::preview;
pub(crate) use source::{BucketError, Source, generation_of};
pub(crate) use task::run;
