//! A broker's decisions that span its replicas: which replicas to host, and when to sync their logs.
//!
//! This crate does no I/O. `klamm-partition` carries the decisions out, for the broker and the simulation alike.

mod roster;
pub mod syncs;
mod view;

pub use roster::{Changes, Disposal, ImageSource, LeaderCounts, NamedPartition, Order, Roster, directory_name};
pub use view::{replication_settings, view_of};
