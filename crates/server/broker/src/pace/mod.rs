//! Slows down replicas that catch up, compaction, chores and the removal of files, so that producers get enough
//! processor time, network and disk.

pub mod background;
pub mod bursts;
pub mod chores;
pub mod turns;
