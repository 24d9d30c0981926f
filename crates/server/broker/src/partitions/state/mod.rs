//! The state of a worker's partitions, the worker's commands, and the state that the whole data path shares.
//!
//! A module may use only the groups above its own; `tests/structure` checks that.

// Values and queues that know nothing of workers.
pub(crate) mod commit_trigger;
pub(crate) mod config;
pub(crate) mod fetches;
pub(crate) mod health;
pub(crate) mod inbox;
pub(crate) mod latencies;
pub(crate) mod mailbox;
pub(crate) mod placement;
pub(crate) mod produce_trace;
pub(crate) mod replies;
pub(crate) mod roles;
pub(crate) mod scrubbing;
pub(crate) mod share_call;
pub(crate) mod share_holdings;
pub(crate) mod shares;
pub(crate) mod slow_log;
pub(crate) mod unstored;
pub(crate) mod unverified;

// The messages to a worker.
pub(crate) mod command;

// The senders and holders of commands.
pub(crate) mod hosted;
pub(crate) mod hosting;
pub(crate) mod threads;
pub(crate) mod waiting_pushes;
pub(crate) mod workers;

// The state of one data directory, and of the moves between directories.
pub(crate) mod directory;
pub(crate) mod directory_moves;
pub(crate) mod disk_writes;

// The state of the whole broker.
pub(crate) mod shared;

// The state of one worker.
pub(crate) mod context;
