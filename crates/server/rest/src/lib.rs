//! Producing over HTTP, with the routes of Confluent's REST Proxy v2 and v3.
//!
//! Each caller has an ordinary idempotent producer, so the brokers apply the caller's ACLs and quotas and the topic's schema
//! validation. A record is reported as written only after `acks=all`. Logins are the HTTP port's job.

// The compiler looks through the client's futures, which contain each other, to see that threads can share them.
#![recursion_limit = "256"]

mod body;
mod call;
mod encoding;
mod error;
mod limits;
mod media;
mod memory;
mod metadata;
pub mod metrics;
mod partitions;
mod pipeline;
mod route;
mod subjects;
mod v2;
mod v3;

pub use body::DecodedBody;
pub use call::{Account, Call, Caller, Proxy, Settings};
pub use klamm_validation::STACK_BYTES;
pub use route::is_route;
