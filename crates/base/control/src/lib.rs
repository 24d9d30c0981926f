//! The control interface of `klamm dev`, which `docs/reference/control.md` describes: its messages, a client, and a
//! launcher of temporary clusters. The `klamm dev` commands, `klamm check` and the testkit use this client.
//!
//! The operations themselves run in `klamm dev`, so this crate needs no Kafka client.

mod any_fault;
mod client;
mod cluster;
mod error;
mod faults;
mod launch;
mod slow;
mod topics;
mod trace;

pub use any_fault::{AnyFault, AnyFaultKind};
pub use client::{Access, Control};
pub use cluster::{Action, AddNode, Event, EventKind, Events, EventsAfter, Info, Node, Security, State, Target};
pub use error::{Code, Error, Problem};
pub use faults::{ClearFaults, Fault, FaultKind, Faults, InjectedFault, WaitForFault};
pub use launch::{DevCluster, Launch};
pub use slow::{SlowNode, SlowNodes};
pub use topics::{
    Aborted, CreatedTopic, Evict, Group, Header, Members, NewRecord, NewTopic, Position, Read, Record, Records, Topic,
    WaitForConsumers, WaitForGroup, Write,
};
pub use trace::{OffsetRange, ReadTrace, Trace, TraceEntry};

/// Request faults never hit a Kafka client with this id.
pub const OWN_CLIENT_ID: &str = "klamm-dev";
