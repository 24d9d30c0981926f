//! The group coordinator: the groups and offsets of one partition of `__consumer_offsets`, and how requests change
//! them.
//!
//! Pure: no runtime, no I/O, no clock, no randomness. Time and random bits arrive with the event, and maps are ordered.
//! The broker owns the partition's log: it passes this crate the records that it reads, appends the records that are
//! decided here, and answers callers once those are committed.
//!
//! ```text
//!  load:   record ──► Shard::replay            (every record of the partition, then Shard::start)
//!  serve:  event ──► Shard::decide ──► Decision { changes, replies, history }
//!                         │ &self         │
//!                         └───────────────┴──► Shard::apply (at append) ··· replies when the append is committed
//!          (Serving: rounds of decisions, and which callers wait for which append)
//! ```
//!
//! `decide` changes nothing. A [`Change`] is either a [`Record`], which goes to the log, or a [`Transient`], which is
//! lost when the coordinator changes (which calls wait for an answer, when a session ends). Only `apply` writes either.
//! If an append is refused or leadership is lost, the shard is dropped and loaded again.
//!
//! * [`call`] and [`reply`]: requests and responses, independent of their encoding;
//! * [`record`]: the records of the partition, to and from bytes;
//! * [`draft`]: building a decision;
//! * [`topics`]: the topics of the cluster as groups see them;
//! * [`shard`]: all groups and offsets of one partition;
//! * [`loading`] and [`serving`]: how a shard works with the log: how far it must read first, and which answer waits
//!   for which append;
//! * [`group`]: the kinds of group, and their changes; [`classic`], [`consumer`], [`share`] and [`streams`]: their
//!   protocols;
//! * [`offsets`]: committed offsets; [`resets`]: undoing an offset reset;
//! * [`memory`]: the size of all this state, and the growth that a full budget refuses;
//! * [`history`]: why groups rebalanced and members were removed.

pub mod batch;
pub mod batches;
pub mod call;
pub mod classic;
pub mod consumer;
pub mod draft;
mod fnv;
pub mod group;
pub mod history;
pub mod loading;
#[cfg(test)]
mod logged;
pub mod memory;
pub mod offsets;
pub mod record;
pub mod reply;
pub mod resets;
mod served;
pub mod serving;
pub mod settings;
pub mod shard;
pub mod share;
pub mod streams;
#[cfg(test)]
mod test_histories;
#[cfg(test)]
mod test_transactions;
#[cfg(test)]
mod testing;
mod timers;
pub mod topics;
pub mod transactions;

pub use batch::{BatchKind, Marker, Outcome, Producer};
pub use call::{Call, CallId, Client};
pub use draft::Decision;
pub use group::{Change, Transient};
pub use loading::Loading;
pub use memory::Memory;
pub use record::Record;
pub use reply::Reply;
pub use serving::{Coordinator, Serving};
pub use settings::{MigrationPolicy, Settings};
pub use shard::{At, Event, Shard, TopicsAge};
pub use topics::Topics;
