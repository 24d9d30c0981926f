//! Consumer groups against a cluster: the one that `KLAMM_TEST_BOOTSTRAP` names, or Klamm in this process. Each test is
//! run for both group protocols where both can do it, and passed over where the cluster lacks the protocol.

#![allow(clippy::unwrap_used, reason = "a failed unwrap is a failed test")]

mod administration;
mod commits;
mod dead_letters;
#[path = "../cluster/executor.rs"]
mod executor;
mod failover;
mod member;
mod processing;
mod programs;
mod readme;
mod rebalance;
#[path = "../cluster/support.rs"]
mod support;
mod tracking;
mod turmoil;
mod warnings;
