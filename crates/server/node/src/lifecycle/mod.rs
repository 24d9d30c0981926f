//! The life cycle of data directories: their owner, their broker epochs, and how runs end.

pub mod credentials;
pub mod directories;
pub mod directory;
pub(crate) mod foreign;
