//! The delivery of one partition's records to one share group (KIP-932). Kafka calls this pair a *share-partition*.
//!
//! The partition's leader keeps the locks in a [`SharePartition`]. The group's coordinator keeps the durable state as a
//! [`Stored`] value. [`Holdings`] connects the share-partitions of a group on one broker. This crate makes their
//! decisions, and does no I/O.

mod cache;
mod event;
mod holdings;
mod keys;
mod letters;
mod partition;
mod stall;
mod stored;
mod window;

pub use cache::{OPENED_BYTES_MAX, Opened};
pub use event::{
    AcknowledgementBatch, AcquireMode, Acquired, Acquisition, Attempts, Backoff, Counters, DeadLetter, Effect, Event,
    Gauges, HotKey, LogOffsets, Member, OrderedAcquisition, OrderedRead, Read, Refusal, RequestId, Settings,
};
pub use holdings::{Admission, Holding, Holdings, Readiness};
pub use letters::{LetterBatch, PendingLetters};
pub use partition::{LEASE, SharePartition, WAITERS_MAX};
pub use stall::Stall;
pub use stored::{
    Cause, DeliveryState, RecordState, StateRange, StoreError, StoreReply, StoreRequest, Stored, WINDOW_MAX,
};
