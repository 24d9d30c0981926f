//! The rules of a worker: when a log leaves its replica, in which order batches are appended, how long fetches wait,
//! and when compaction runs. The broker adds threads and channels to these rules, and the simulation adds delays.

mod backlog;
mod compaction;
mod compaction_holds;
mod fetches;
mod fetching;
mod slot;

pub use backlog::{Backlog, BacklogLimits, Turn, Turns};
pub use compaction::{Compaction, CompactionStep, store_recopy_offset};
pub use compaction_holds::CompactionHolds;
pub use fetches::{Caller, Fetch, FetchPart, FetchTerms, ResponseMemory, WaitingFetches};
pub use fetching::{AfterColdRead, ColdPart, FetchHost, continue_fetch, read_cold};
pub use slot::{LogJob, Truncations, Waiting};
