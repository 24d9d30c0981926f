//! Slows down replicas that catch up, compaction and the removal of files, so that what producers wait for gets enough
//! processor time, network and disk.

pub mod background;
pub mod rounds;
pub mod turns;
