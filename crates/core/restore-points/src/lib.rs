//! The format of backups, and the decisions on how to take, keep and restore them.
//!
//! A *restore point* is the state of a whole cluster at a consistent *cut*: each transaction has all its commit markers
//! below the cut or none, and no group is ahead of its records. A restore therefore only aborts the open transactions.
//!
//! ```text
//! cut ──► the quorum grants a round ──► upload ──► store the point ──► the quorum commits it ··· sweep, verify
//! ```

pub mod cut;
pub mod damage;
mod format;
pub mod pack;
pub mod restore;
pub mod round;
pub mod schedule;
pub mod survey;
pub mod sweep;
pub mod upload;
pub mod verify;

pub use format::*;
