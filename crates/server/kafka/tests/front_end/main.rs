//! The front end over real sockets, with a broker in memory behind it.

// The whole crate is a test: its helpers may unwrap as the tests themselves do.
#![allow(clippy::unwrap_used)]

mod access;
mod access_needs;
mod acls;
mod alone;
mod api_versions;
mod before_login;
mod client;
mod configs;
mod connections;
mod coordinator;
mod delete_records;
mod directories;
mod elections;
mod failover;
mod fake;
mod features;
mod fetch;
mod fetch_sessions;
mod garbage;
mod group_offsets;
mod groups;
mod inside;
mod limits;
mod metadata;
mod mirrors;
mod offsets;
mod produce;
mod prompts;
mod quorum;
mod quotas;
mod reassignments;
mod share_fetch;
mod share_groups;
mod streams_groups;
mod topic_changes;
mod topic_partitions;
mod transactions;
mod users;
mod world;
