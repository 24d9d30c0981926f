//! A broker's decisions that span its replicas: which replicas to host and in which data directory, how fast to
//! copy them, and when to sync their logs.
//!
//! This crate does no I/O. `klamm-partition` carries the decisions out, for the broker and the simulation alike.

mod convergence;
mod directories;
pub mod directory_move;
mod disk_watch;
mod rates;
mod roster;
pub mod syncs;
mod throttles;
pub mod tier;
mod view;
pub mod writers;

pub use convergence::Convergence;
pub use directories::{RenameOutcome, directory_name, is_directory_stem};
pub use directory_move::{DirectoryMove, Placement};
pub use disk_watch::{Activity, Condition, DiskWatch};
pub use rates::Rates;
pub use roster::{Changes, Disposal, FoundLog, ImageSource, LeaderCounts, NamedPartition, Order, Roster, Switched};
pub use throttles::Throttles;
pub use view::{access_of, replication_settings, tier_of, view_of};
