//! Mirrors topics from another cluster or from its bucket, at the same offsets. These tasks run in every broker and do the I/O for
//! `klamm-mirroring`, which makes the decisions.
//!
//! Each broker copies the partitions that it leads (`fetcher`), and one broker per link copies everything else
//! (`link`). The controller never contacts a source.

mod fetcher;
mod from_bucket;
mod leadership;
mod link;
mod local_client;
pub mod metrics;
mod progress;
mod seals;
mod service;
pub mod source;

pub use klamm_mirroring::topics::registry_write_refusal;
pub use progress::{PartitionProgress, Progress};
pub use service::Service;
