//! A broker's replicas on its disk: recovers, creates, writes, reads, syncs and retires their logs, as the cores of
//! `klamm-replication` and `klamm-hosting` decide.
//!
//! The broker's workers and the simulation drive their replicas through this crate, so the simulation tests the code
//! that brokers run. What differs between them (streams to other brokers, disk threads, answers to clients) stays with
//! the caller.

mod checkpoint;
mod checkpoint_offsets;
mod data_dir;
mod directory;
mod endorsement_file;
mod flusher;
mod future;
#[cfg(test)]
mod future_tests;
mod journals;
mod location;
mod open;
#[cfg(test)]
mod producer_tests;
mod read;
mod recovery;
mod reopen;
pub mod repair;
mod retention;
mod scrub_progress;
pub mod set_aside;
mod shared_journal;
mod step;
pub mod tier;
mod truncation;
pub mod worker;
mod write;

#[cfg(test)]
mod tests;

pub use checkpoint::Checkpoints;
pub use checkpoint_offsets::CheckpointOffsets;
pub use data_dir::{DataDir, HostError, Opened};
pub use directory::{DirectoryError, is_partition_name};
pub use endorsement_file::EndorsementFile;
pub use flusher::{DiskJob, DiskResult, FlushTask, Flusher, Logs};
pub use future::{FutureError, FutureReplica, HeldLog};
pub use journals::{ExternalJournal, JournalLayout, LastStop, UsableJournal};
pub use open::OpenError;
pub use read::{
    Budget, ColdFetch, ColdRead, Consumer, FetchPartition, FetchRead, Fetched, FetchedData, Fitting, Read, ReadFailure,
    Reader, Records, Search, SearchTarget, Searched, ShareBatches, ShareQuery, ShareRead, Sizes, TierProgress,
    TieredFetch, TieredRead, TieredSearch,
};
pub use recovery::{Recovered, RecoveredReplica, Recovery, RecoveryReport, Scan};
pub use reopen::{Shortfall, fault_of};
pub use retention::{Expired, delete_expired, log_config_for};
pub use scrub_progress::ScrubProgress;
pub use shared_journal::{JournalTask, SharedJournal};
pub use step::{Shell, admit, step, without_room};
pub use truncation::{Truncation, TruncationError};
pub use write::{advance_log_start, append, keep_producers, prepare_resume_point};
